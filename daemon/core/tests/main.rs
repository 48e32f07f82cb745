//! The policy engine and the ring from outside.

mod policy;
mod scenarios;
