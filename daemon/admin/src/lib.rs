//! Administration of a cluster, shared by the `ringbeat` command and the daemon.
//!
//! The library works on values and connections that the caller provides. It opens no socket and prints nothing.

#![forbid(unsafe_code)]

pub mod canonical;
pub mod difference;
pub mod doctor;
pub mod draft;
pub mod edits;
pub mod error;
pub mod event_filter;
pub mod event_log;
pub mod former_engine;
pub mod holds;
pub mod inspection;
pub mod marks;
pub mod measure;
pub mod moves;
pub mod outlook;
pub mod overview;
pub mod ports;
pub mod presence;
pub mod readiness;
pub mod redact;
pub mod replacement;
pub mod replicas;
pub mod resource_index;
pub mod settings;
pub mod shell;
pub mod silence;
pub mod snapshot;
pub mod span;
pub mod stored;
pub mod validate;
pub mod view;
pub mod warnings;
pub mod why;
