//! Monitoring interfaces. Nothing here runs on a real-time thread.

mod alerts;
pub(crate) mod event_log;
pub mod events;
pub mod http;
pub mod journal;
pub mod snapshot;
