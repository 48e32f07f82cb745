//! Finds the new floating IPs of a change that other hosts use.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use ringbeat_core::failover::inspection::Finding;
use ringbeat_policy::desired::{Desired, Resource, Role};

use crate::address::conflict::find_users;
use crate::address::wire::mac_text;
use crate::failover::Host;
use crate::netstack::carrier::LOOPBACK;
use crate::sys::socket::interface_index;
use ringbeat_core::node::controller::place_of;

/// Probes the network for each address but those of `in_use`, for which a node of the cluster may answer. This takes a while.
pub(super) fn conflicts(wanted: &Desired, host: &Host, in_use: &BTreeSet<IpAddr>) -> Vec<Finding> {
    let mut by_interface: BTreeMap<u32, BTreeMap<IpAddr, &Resource>> = BTreeMap::new();
    for resource in
        wanted.resources.iter().filter(|it| it.has_conflict_probes() && wanted.migration.is_none())
    {
        let Some(address) = resource.address().filter(|address| !in_use.contains(address)) else { continue };
        let interface =
            place_of(resource).and_then(|(_, named)| host.interfaces.choose(Some(&named), address));
        if let Some(ifindex) =
            interface.ok().and_then(|name| interface_index(&name).ok()).filter(|it| *it != LOOPBACK)
        {
            by_interface.entry(ifindex).or_default().insert(address, resource);
        }
    }
    // All at once: the node that asks does not wait for one VLAN after the other.
    std::thread::scope(|scope| {
        let threads = by_interface.iter().filter_map(|(ifindex, resources)| {
            let thread = std::thread::Builder::new().name("ringbeat-look".to_owned());
            thread.spawn_scoped(scope, || on_interface(*ifindex, resources)).ok()
        });
        let threads: Vec<_> = threads.collect();
        threads.into_iter().filter_map(|thread| thread.join().ok()).flatten().collect()
    })
}

fn on_interface(ifindex: u32, resources: &BTreeMap<IpAddr, &Resource>) -> Vec<Finding> {
    let users = find_users(ifindex, &resources.keys().copied().collect());
    let users =
        users.inspect_err(|error| tracing::debug!(ifindex, %error, "cannot probe for address conflicts"));
    let finding = |(address, mac): (IpAddr, [u8; 6])| {
        let resource = resources[&address];
        let what = format!("address conflict: the host with MAC address {} uses {address}", mac_text(mac));
        let hint = "choose another address, or remove it from that host; beside another engine, use `ringbeat cluster trial`";
        // A stopped resource may be the first step of a migration from that host.
        let is_error = resource.meta.target_role != Some(Role::Stopped);
        Finding { is_error, of: resource.name.clone(), what, hint: hint.to_owned() }
    };
    users.unwrap_or_default().into_iter().map(finding).collect()
}
