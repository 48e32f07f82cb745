//! The life of the daemon's process: its command line, its start and stop, its log and its scheduling.

pub mod command;
pub mod exit;
pub(crate) mod logging;
pub(crate) mod scheduling;
pub mod start;
pub mod stop;
pub(crate) mod witness;
