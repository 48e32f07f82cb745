//! The policy engine from outside.

mod policy;
