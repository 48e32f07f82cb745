//! The Ringbeat daemon: the shell around the pure core.
//!
//! The way through: the plane (kernel or sockets) gives events, `runtime`, `ring` and `failover` each feed one machine of
//! `ringbeat_core::node` and carry out what it says, `frontend` tells it, `control` answers who asks. Everything that can
//! fail in a new place is tried in `start`, before the plane opens.
#![deny(unsafe_code)]

pub mod address;
pub mod agreed;
pub mod carrier;
pub mod command;
mod connections;
pub mod control;
pub mod corosync;
mod corosync_conf;
mod departures;
mod discovery;
pub mod electorate;
pub mod exit;
pub mod failover;
pub mod freezer;
pub mod frontend;
mod identity;
pub mod incarnation;
pub mod keys;
mod logging;
pub mod messages;
pub mod meter;
pub mod netlink;
pub mod network;
pub mod pacemaker;
pub mod persist;
pub mod plane;
pub mod protocol;
mod read_only;
pub mod reload;
mod request;
pub mod reserve;
pub mod ring;
mod route_export;
pub mod runtime;
pub(crate) mod scheduling;
mod silence;
pub mod sockets;
mod source;
pub mod standing;
pub mod start;
pub mod state;
pub mod stop;
pub mod sys;
mod witness;
