//! The control socket: its server, its requests, and who may send which.

pub(crate) mod connections;
pub(crate) mod departures;
pub(crate) mod read_only;
pub(crate) mod request;
pub mod server;
pub mod state;
