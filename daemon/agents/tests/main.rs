//! Real agents, services and units.

mod checks;
mod common;
mod environment;
mod exits;
mod fence;
mod fence_metadata;
mod ocf;
mod orders;
mod script;
mod service;
mod systemd;
