//! What `ringbeatd --list-ports` and `--probe-ports` print about a node's Ethernet ports, for `cluster setup`, `add-link` and
//! `qualify`. A node may run another release than the command, so every field has a default.

use serde::{Deserialize, Serialize};

/// The daemon keeps the CPUs out of idle states that take longer than this to leave, in µs. That allows C1 and C1E.
pub const IDLE_EXIT_MAX_US: u32 = 10;
/// It does so if a link's interval is at most this long, as at the profiles `fast` and `metal`, in µs.
pub const FAST_INTERVAL_US: u32 = 1000;

/// The file by which `ringbeatd --reserve-ports` keeps NetworkManager off the ports.
pub const NETWORK_MANAGER_FILE: &str = "/etc/NetworkManager/conf.d/90-ringbeat.conf";
/// The same for systemd-networkd, which uses the first file that matches.
pub const NETWORKD_FILE: &str = "/etc/systemd/network/00-ringbeat.network";

/// A service that configures the host's interfaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PortManager {
    /// By default it tries DHCP on each port with a carrier.
    NetworkManager,
    /// systemd-networkd, for the ports that a `.network` file matches.
    Networkd,
}

impl PortManager {
    /// Both.
    pub const ALL: [Self; 2] = [Self::NetworkManager, Self::Networkd];

    /// The name of its unit, without `.service`.
    pub const fn name(self) -> &'static str {
        match self {
            Self::NetworkManager => "NetworkManager",
            Self::Networkd => "systemd-networkd",
        }
    }
}

/// A port that both the daemon and a manager configure.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ManagedPort {
    /// As `ip link` shows it.
    pub interface: String,
    /// That manager.
    pub manager: PortManager,
}

/// The answer of `ringbeatd --list-ports`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostPorts {
    /// Its Ethernet interfaces.
    pub ports: Vec<PortFacts>,
    /// None without a cpuidle driver.
    pub idle: Option<IdleState>,
    /// irqbalance is running.
    pub has_irqbalance: bool,
}

impl HostPorts {
    /// The port with this name.
    pub fn port(&self, name: &str) -> Option<&PortFacts> {
        self.ports.iter().find(|port| port.name == name)
    }

    /// The NICs that carry an interface: itself, or those below a bond, bridge or VLAN.
    pub fn nics_of(&self, name: &str) -> Vec<&PortFacts> {
        let mut found: Vec<&PortFacts> = self.port(name).into_iter().collect();
        // The kernel stacks at most eight devices.
        for _ in 0..8 {
            let below = |port: &&'_ PortFacts| {
                port.lower.iter().filter_map(|lower| self.port(lower)).collect::<Vec<_>>()
            };
            found = found
                .iter()
                .flat_map(|port| if port.lower.is_empty() { vec![*port] } else { below(port) })
                .collect();
        }
        found
    }
}

/// One interface. A setting is `None` if its driver lacks it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PortFacts {
    /// As `ip link` shows it.
    pub name: String,
    /// As `ethtool --driver` shows it.
    pub driver: String,
    /// The device's address, such as `0000:03:00.1`.
    pub bus: String,
    /// The members of a bond or bridge, or the parent of a VLAN.
    pub lower: Vec<String>,
    /// It has no address, route or other user, and sends nothing.
    pub is_unused: bool,
    /// Administratively.
    pub is_up: bool,
    /// Whether it has a carrier.
    pub has_carrier: bool,
    /// A NIC for twisted pair.
    pub is_copper: bool,
    /// In Mbit/s.
    pub speed: Option<u32>,
    /// Usually a failed negotiation.
    pub is_half_duplex: bool,
    /// Interrupt moderation.
    pub moderation: Option<Moderation>,
    /// Energy-efficient Ethernet.
    pub energy_saving: Option<EnergySaving>,
    /// Its busiest interrupt.
    pub interrupt: Option<Interrupt>,
}

impl PortFacts {
    /// The PCI device without its function, which the ports of one card share.
    pub fn card(&self) -> Option<&str> {
        self.bus
            .rsplit_once('.')
            .map(|(card, _)| card)
            .filter(|card| card.matches(':').count() == 2 && !card.contains('-'))
    }
}

/// For how long a NIC holds a received frame back.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Moderation {
    /// `rx-usecs`. For some of Intel's drivers, 1 to 3 choose an adaptive mode.
    pub rx_usecs: u32,
    /// `adaptive-rx`; none if the driver lacks it.
    pub is_adaptive: Option<bool>,
}

impl Moderation {
    /// The same driver's setting without any delay.
    #[must_use]
    pub fn turned_off(self) -> Self {
        Self { rx_usecs: 0, is_adaptive: self.is_adaptive.map(|_| false) }
    }

    /// Whether this driver holds frames back for 1 µs at most.
    pub fn is_off(self, driver: &str) -> bool {
        let is_one_a_mode: bool =
            matches!(driver, "e1000" | "e1000e" | "igb" | "igbvf" | "igc" | "ixgbe" | "ixgbevf");
        self.is_adaptive != Some(true) && self.rx_usecs <= u32::from(!is_one_a_mode)
    }
}

/// The state of energy-efficient Ethernet.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EnergySaving {
    /// The port offers it.
    pub is_enabled: bool,
    /// The other end has agreed.
    pub is_active: bool,
}

/// An interrupt of a NIC.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Interrupt {
    /// As in /proc/interrupts.
    pub number: u32,
    /// The CPU that handles it.
    pub cpu: u32,
    /// Set if other devices keep that CPU far busier than another.
    pub quieter_cpu: Option<u32>,
    /// The busiest other interrupt on its CPU.
    pub neighbour: String,
}

/// The deepest idle state that the CPUs may enter now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IdleState {
    /// Such as `C6`.
    pub name: String,
    /// The time to leave it, in µs.
    pub exit_us: u32,
}

/// One entry in the answer of `ringbeatd --probe-ports`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ProbedPort {
    /// As `ip link` shows it.
    pub name: String,
    /// At the end of the probe.
    pub has_carrier: bool,
    /// The ports whose frames it has received, each with the number that its node was given.
    pub hears: Vec<(u8, String)>,
    /// It has received ARP packets of a machine that took no part in the probe.
    pub hears_other_hosts: bool,
    /// An interface of the same node that has an address, was not probed, and has received its frames.
    pub heard_by: Option<String>,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_nics_below_a_vlan_on_a_bond_are_found() {
        let port = |name: &str, lower: &[&str], bus: &str| PortFacts {
            name: name.to_owned(),
            lower: lower.iter().map(|name| (*name).to_owned()).collect(),
            bus: bus.to_owned(),
            ..PortFacts::default()
        };
        let ports = vec![
            port("v", &["b"], ""),
            port("b", &["x", "y"], ""),
            port("x", &[], "0000:03:00.1"),
            port("y", &[], "usb-0000:00:14.0-1.2"),
        ];
        let host = HostPorts { ports, ..HostPorts::default() };
        assert_eq!(
            host.nics_of("v").iter().map(|nic| nic.card()).collect::<Vec<_>>(),
            [Some("0000:03:00"), None]
        );
    }
}
