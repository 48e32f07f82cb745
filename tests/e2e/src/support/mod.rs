//! Functions and fixtures that several groups of tests share. No group imports another.

pub(crate) mod commands;
pub(crate) mod config_apply;
pub(crate) mod daemon_process;
pub(crate) mod disturbances;
pub(crate) mod drivers;
pub(crate) mod expect;
pub(crate) mod fence_device;
pub(crate) mod floating_ip;
pub(crate) mod forge;
pub(crate) mod holder_watch;
pub(crate) mod host_tools;
pub(crate) mod node_config;
pub(crate) mod page;
pub(crate) mod pinger;
pub(crate) mod process_groups;
pub(crate) mod remote_hosts;
pub(crate) mod resources;
pub(crate) mod sample_service;
pub(crate) mod sheet;
pub(crate) mod store;
pub(crate) mod systemd;
pub(crate) mod wire;
