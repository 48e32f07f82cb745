//! The Ringbeat daemon: the shell around the pure core.
//!
//! The way through: the plane (kernel or sockets) gives events, `runtime`, `ring` and `failover` each feed one machine of
//! `ringbeat_core::node` and carry out what it says, `frontend` tells it, `control` answers who asks. Everything that can
//! fail in a new place is tried in `process::start`, before the plane opens.
#![deny(unsafe_code)]

pub mod address;
pub mod configuration;
pub mod control;
pub mod corosync;
mod discovery;
pub mod disk;
pub mod failover;
mod faults;
pub mod freezer;
pub mod frontend;
pub mod messages;
pub mod meter;
pub mod netstack;
pub mod network;
pub mod pacemaker;
pub mod plane;
pub mod process;
pub mod ring;
mod route_export;
pub mod runtime;
pub mod sys;
