//! Administration of a cluster, shared by the `ringbeat` command and the daemon.
//!
//! Everything here is a function of values that the caller has fetched. The library opens no socket and prints nothing.

#![forbid(unsafe_code)]

pub mod canonical;
pub mod difference;
pub mod draft;
pub mod edits;
pub mod error;
pub mod inspection;
pub mod marks;
pub mod outlook;
pub mod overview;
pub mod resource_index;
pub mod settings;
pub mod snapshot;
pub mod span;
pub mod validate;
