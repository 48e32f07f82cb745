//! `ringbeatd --list-ports`: this node's Ethernet interfaces, whether they are free, and the settings that add latency.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::time::Duration;

use ringbeat_admin::ports::{HostPorts, PortFacts};

use super::super::interface::Interface;
use super::super::interfaces::Interfaces;
use super::interrupts::{InterruptTable, device_directory};
use crate::netstack::carrier::{self, NO_CARRIER};
use crate::netstack::netlink::{Ethtool, Netlink, NetlinkError};
use crate::sys::socket::{interface_bus, interface_driver};

/// A port that sends more than so many packets in this time has a user. LLDP sends fewer.
const TRAFFIC_WATCH: Duration = Duration::from_millis(250);
const QUIET_PACKETS_MAX: u64 = 2;
/// That of 224.0.0.1.
const ALL_HOSTS_MAC: &str = "01005e000001";

/// Changes nothing.
pub(crate) fn list_ports() -> Result<HostPorts, NetlinkError> {
    let interfaces: Interfaces = Interfaces::read()?;
    let (mut ethtool, interrupts) = (Ethtool::open().ok(), InterruptTable::read());
    let mut ports: Vec<PortFacts> = Vec::new();
    for interface in interfaces.all.iter().filter(|interface| interface.is_ethernet && !interface.is_local) {
        let Interface { name, ifindex, .. } = interface;
        let fault: Option<&str> = carrier::fault(name);
        let members = interfaces.all.iter().filter(|other| other.master == Some(*ifindex));
        let parent: Option<&Interface> = interface.parent.and_then(|parent| interfaces.by_index(parent));
        let mut port = PortFacts {
            name: name.clone(),
            driver: interface_driver(name).unwrap_or_default(),
            bus: interface_bus(name).unwrap_or_default(),
            lower: members.chain(parent).map(|lower| lower.name.clone()).collect(),
            is_unused: has_no_user(&interfaces, interface),
            is_up: is_up(fault),
            has_carrier: fault.is_none(),
            ..PortFacts::default()
        };
        // Software devices make their speed and port type up.
        if let Some(ethtool) = ethtool.as_mut().filter(|_| interface.kind.is_empty()) {
            let speed: Option<(u32, bool)> = ethtool.speed(*ifindex);
            port.is_copper = ethtool.is_copper(*ifindex);
            (port.speed, port.is_half_duplex) =
                (speed.map(|speed| speed.0), speed.is_some_and(|speed| speed.1));
            port.moderation = ethtool.moderation(*ifindex);
            port.energy_saving = ethtool.energy_saving(*ifindex);
            port.interrupt = interrupts.busiest_of(name, *ifindex);
        }
        ports.push(port);
    }
    exclude_senders(&mut ports);
    Ok(HostPorts {
        ports,
        idle: super::idle::deepest_state(),
        has_irqbalance: super::managers::is_running("irqbalance"),
    })
}

/// A veth counts as a port, because containers and test beds get their NICs that way.
fn has_no_user(interfaces: &Interfaces, port: &Interface) -> bool {
    let is_stacked: bool = !matches!(port.kind.as_str(), "" | "veth")
        || port.master.is_some()
        || interfaces.all.iter().any(|other| other.parent == Some(port.ifindex));
    let is_automatic = |address: &ipnet::IpNet| matches!(address, ipnet::IpNet::V6(net) if net.addr().is_unicast_link_local());
    let has_address: bool = interfaces
        .addresses
        .iter()
        .any(|(address, ifindex)| *ifindex == port.ifindex && !is_automatic(address));
    if is_stacked || has_address || port.is_tapped || has_foreign_child(port) {
        return false;
    }
    let directory = device_directory(&port.name, port.ifindex);
    let is_wireless: bool = directory.as_ref().is_some_and(|directory| directory.join("wireless").exists());
    // A virtual function on its host waits for a guest. In that guest it has no `physfn`.
    let is_of_sriov = |directory: &Path| {
        directory.join("device/physfn").exists()
            || fs::read_to_string(directory.join("device/sriov_numvfs"))
                .is_ok_and(|count| count.trim() != "0")
    };
    !is_wireless
        && !directory.as_deref().is_some_and(is_of_sriov)
        && matches!(Netlink::has_routes(port.ifindex), Ok(false))
}

/// Whether a macvlan, ipvlan or VLAN in another network namespace uses the port.
///
/// No listing of this namespace shows such a child. But each interface that is up joins the group of all hosts, and a child passes its
/// groups on to its parent, which counts their users.
fn has_foreign_child(port: &Interface) -> bool {
    let table: String = fs::read_to_string("/proc/thread-self/net/dev_mcast").unwrap_or_default();
    let users: Option<u32> =
        table.lines().find_map(|line| match line.split_whitespace().collect::<Vec<&str>>()[..] {
            [_, name, users, _, ALL_HOSTS_MAC] if name == port.name => users.parse().ok(),
            _ => None,
        });
    users.is_some_and(|users| users > u32::from(is_up(carrier::fault(&port.name))))
}

fn is_up(fault: Option<&str>) -> bool {
    fault.is_none_or(|fault| fault == NO_CARRIER)
}

/// PPPoE and programs with packet sockets use a port without configuring it.
fn exclude_senders(ports: &mut [PortFacts]) {
    let mut watched: Vec<&mut PortFacts> =
        ports.iter_mut().filter(|port| port.is_unused && port.has_carrier).collect();
    if watched.is_empty() {
        return;
    }
    let sent = |port: &PortFacts| {
        let all: u64 = carrier::sent_packets(&port.name).unwrap_or(0);
        all.saturating_sub(sent_icmpv6(&port.name).unwrap_or(0))
    };
    let before: Vec<u64> = watched.iter().map(|port| sent(port)).collect();
    std::thread::sleep(TRAFFIC_WATCH);
    for (port, before) in watched.iter_mut().zip(before) {
        port.is_unused = sent(port).saturating_sub(before) <= QUIET_PACKETS_MAX;
    }
}

/// The kernel sends a burst of these when a port gets its carrier: duplicate address detection, MLD and router solicitations.
fn sent_icmpv6(interface: &str) -> Option<u64> {
    let table: String = fs::read_to_string(format!("/proc/thread-self/net/dev_snmp6/{interface}")).ok()?;
    table.lines().find_map(|line| line.strip_prefix("Icmp6OutMsgs"))?.trim().parse().ok()
}

/// Which interfaces are copper ports. Each is asked once, because that may wait for its firmware.
#[derive(Default)]
pub(in crate::network) struct CopperPorts(BTreeMap<u32, bool>);

impl CopperPorts {
    pub(in crate::network) fn has(&mut self, ifindex: u32) -> bool {
        let ask = || Ethtool::open().is_ok_and(|mut ethtool| ethtool.is_copper(ifindex));
        *self.0.entry(ifindex).or_insert_with(ask)
    }
}
