//! The targets, and the order in which they are listed: from the wire to the desk.

mod cib;
mod client;
mod config;
mod control;
mod corosync_conf;
mod discovery;
mod failover;
mod groups;
mod ha_cf;
mod heartbeat;
mod keepalived_conf;
mod membership;
mod ring;
mod sealed;
mod state;

/// One way in.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// As `cargo xtask fuzz` knows it; the file of the same name says what it is.
    pub name: &'static str,
    /// Takes one input. It panics where something is wrong.
    pub run: fn(&[u8]),
    /// Good inputs, by the real encoders.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

macro_rules! target {
    ($name:ident) => {
        Target { name: stringify!($name), run: $name::run, seeds: $name::seeds }
    };
}

/// All of them.
pub const TARGETS: [Target; 15] = [
    target!(heartbeat),
    target!(discovery),
    target!(membership),
    target!(sealed),
    target!(ring),
    target!(groups),
    target!(state),
    target!(failover),
    target!(client),
    target!(control),
    target!(config),
    target!(corosync_conf),
    target!(keepalived_conf),
    target!(ha_cf),
    target!(cib),
];
