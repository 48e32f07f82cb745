//! Monitoring interfaces. Nothing here runs on a real-time thread.

pub mod snapshot;
