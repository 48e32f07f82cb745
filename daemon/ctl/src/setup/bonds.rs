//! Finds a bond whose failover the heartbeat timeout has to cover, from the output of `ip -d -j link`. Pure.

use std::time::Duration;

use ringbeat_common::limits::LEASE_MAX_NS;
use ringbeat_control::BondReport;
use serde::Deserialize as _;
use serde_json::Value;

use super::links::PlannedLink;
use super::survey::NodeFacts;

/// The kernel's limit for stacked devices.
const DEPTH_MAX: usize = 8;

/// Of the bonds that carry all links of their node, the one with the slowest failover.
pub(super) fn slowest(nodes: &[NodeFacts], links: &[PlannedLink]) -> Option<BondReport> {
    let common = |(index, node): (usize, &NodeFacts)| {
        let addresses = links.iter().filter_map(|link| link.addresses[index].as_ref());
        let bonds = addresses.map(|address| below(&node.devices, &address.interface, DEPTH_MAX));
        let mut bond: BondReport =
            bonds.reduce(|one, other| one.filter(|it| Some(it) == other.as_ref()))??;
        if node.ports.nics_of(&bond.name).iter().any(|nic| nic.is_copper) {
            bond.carrier_delay = BondReport::COPPER_DELAY_MS;
        }
        Some(bond)
    };
    nodes.iter().enumerate().filter_map(common).max_by_key(BondReport::failover_ms)
}

/// The timeout for a bond, or the longest that there is.
pub(super) fn timeout(bond: &BondReport) -> Duration {
    Duration::from_millis(bond.timeout_ms()).min(Duration::from_nanos(LEASE_MAX_NS))
}

/// The timeout that releases before 0.5.0 chose.
pub(super) fn timeout_without_carrier(bond: &BondReport) -> Duration {
    let mut bond: BondReport = bond.clone();
    bond.carrier_delay = 0;
    timeout(&bond)
}

fn below(devices: &[Value], name: &str, depth: usize) -> Option<BondReport> {
    let device: &Value = devices.iter().find(|it| it["ifname"] == name)?;
    let (kind, data) = (&device["linkinfo"]["info_kind"], &device["linkinfo"]["info_data"]);
    if kind == "bond" && data["mode"] != "broadcast" {
        let mut bond = BondReport::deserialize(data).ok()?;
        name.clone_into(&mut bond.name);
        return Some(bond);
    }
    let ports = devices.iter().filter(|it| it["master"] == name).map(|it| &it["ifname"]);
    ports.chain([&device["link"]]).find_map(|lower| below(devices, lower.as_str()?, depth.checked_sub(1)?))
}
