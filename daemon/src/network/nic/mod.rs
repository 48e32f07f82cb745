//! The NICs below the links: their settings, the addresses of `ports`, their managers, and where their cables lead.

mod addresses;
mod facts;
mod idle;
mod interrupts;
mod managers;
mod moderation;
mod refusal;
mod reservation;
mod tuning;
mod wires;

use ringbeat_config::Config;

pub(super) use self::addresses::PortAddresses;
pub(super) use self::facts::CopperPorts;
pub(crate) use self::facts::list_ports;
pub(super) use self::idle::IdleLimit;
pub(super) use self::managers::managed_ports;
pub(super) use self::refusal::explain_refusal;
pub(crate) use self::reservation::reserve_ports;
pub(super) use self::tuning::{NicTuner, TunedNic};
pub(crate) use self::wires::{ProbeRequest, probe_ports};

/// Undoes `tune` and `ports`, after a clean shutdown or for `--clear-pins`. The network thread changes neither afterwards.
pub(crate) fn release_nics(config: &Config) {
    tuning::restore_all(config);
    addresses::remove_all(config);
}
