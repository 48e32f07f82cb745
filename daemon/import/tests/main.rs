//! The converters, with other engines' files.

mod cib;
mod corosync;
mod glue;
mod heartbeat;
mod keepalived;
mod listing;
mod node_names;
