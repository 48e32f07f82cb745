//! The node configuration: its file, its reload, and what is derived from it and from the key.

pub mod agreed;
pub(crate) mod corosync_conf;
pub(crate) mod guest;
pub mod keys;
pub mod reload;
pub(crate) mod source;
pub(crate) mod start_watch;
