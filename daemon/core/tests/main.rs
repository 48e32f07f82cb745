//! The policy engine and the ring from outside.

mod files;
mod policy;
mod scenarios;
