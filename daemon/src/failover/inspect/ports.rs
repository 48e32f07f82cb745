//! Learns the ports of the resources that run here, and finds the ports of the others that are taken here.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::ops::RangeInclusive;
use std::os::unix::fs::MetadataExt as _;

use ringbeat_agents::listeners::{ListenPort, ListenSocket, ServicePorts, listen_sockets};
use ringbeat_agents::{Agent, Check, Tree};
use ringbeat_core::failover::Key;
use ringbeat_failover_node::orders::agent_of;
use ringbeat_policy::desired::{Desired, Kind, Resource};

use crate::failover::Host;

/// A health report is one message of the ring.
const RESOURCE_PORTS_MAX: usize = 16;
const NODE_PORTS_MAX: usize = 256;
/// The kernel's default range. A host that widens it includes the fixed ports of its services.
const EPHEMERAL: RangeInclusive<u16> = 32768..=60999;

/// The listening sockets of this machine at one moment, each with its resource if it has one.
#[derive(Default)]
pub(super) struct PortTable(Vec<(ListenSocket, Option<String>)>);

impl PortTable {
    /// It is empty while another engine has the resources, because their sockets would look foreign.
    pub(super) fn read(desired: &Desired, host: &Host) -> Self {
        let resources = || desired.resources.iter().map(|resource| desired.whole(resource));
        if desired.migration.is_some() || resources().all(|resource| resource.kind == Some(Kind::Address)) {
            return Self::default();
        }
        let sockets: Vec<ListenSocket> = [false, true].into_iter().flat_map(listen_sockets).collect();
        let mut owners: BTreeMap<u64, String> = host.cgroups.as_ref().map(Tree::owners).unwrap_or_default();
        for resource in resources() {
            if let Some(id) = unit_cgroup(&resource) {
                owners.insert(id, resource.name.clone());
            }
        }
        let owner =
            |socket: &ListenSocket| owners.get(&socket.cgroup?).map(|instance| Key::of(instance).resource);
        Self(sockets.iter().map(|socket| (*socket, owner(socket))).collect())
    }

    /// The ports that the resources on this node would need on another.
    pub(super) fn of_resources(&self) -> ServicePorts {
        let mut ports = ServicePorts::new();
        let mut count: usize = 0;
        for (socket, owner) in &self.0 {
            let Some(name) = owner else { continue };
            // The kernel chooses a free port anywhere. One that is shared here can be shared there.
            if EPHEMERAL.contains(&socket.port.address.port())
                || self.rivals(name, socket.port).next().is_some()
            {
                continue;
            }
            let own: &mut BTreeSet<ListenPort> = ports.entry(name.clone()).or_default();
            if own.len() < RESOURCE_PORTS_MAX && count < NODE_PORTS_MAX && own.insert(socket.port) {
                count += 1;
            }
        }
        ports
    }

    /// Why a resource could not listen here. `learned` has its ports on other nodes.
    pub(super) fn obstacle(
        &self,
        resource: &Resource,
        desired: &Desired,
        learned: &ServicePorts,
    ) -> Option<String> {
        let ports = learned.get(&resource.name).into_iter().flatten().copied();
        for port in ports.chain(checked_port(resource)) {
            for owner in self.rivals(&resource.name, port) {
                match owner {
                    None => return Some(format!("another process listens on {port}")),
                    Some(other) if !are_kept_apart(desired, [&resource.name, other]) => {
                        return Some(format!("{other} listens on {port}"));
                    }
                    Some(_) => {}
                }
            }
        }
        None
    }

    /// The owners of the sockets on a port that are not this resource's.
    fn rivals(&self, name: &str, port: ListenPort) -> impl Iterator<Item = Option<&str>> {
        let conflicting = self.0.iter().filter(move |(socket, _)| socket.port.conflicts_with(&port));
        conflicting.map(|(_, owner)| owner.as_deref()).filter(move |owner| *owner != Some(name))
    }
}

/// Whether the planner would move one resource away before it starts the other.
fn are_kept_apart(desired: &Desired, names: [&str; 2]) -> bool {
    desired.colocations.iter().filter(|colocation| colocation.score.is_never()).any(|colocation| {
        let named = colocation
            .resource
            .iter()
            .chain(&colocation.with)
            .chain(colocation.sets.iter().flat_map(|set| &set.resources));
        let outermost: Vec<&str> = named.map(|name| desired.outermost_name(name)).collect();
        names.iter().all(|name| outermost.contains(&desired.outermost_name(name)))
    })
}

/// An HTTP check may lead through a proxy, so its port need not be the service's.
fn checked_port(resource: &Resource) -> Option<ListenPort> {
    let Ok(Agent::Service(service)) = agent_of(resource) else { return None };
    match service.check? {
        Check::Tcp(address) => ListenPort::answering(address),
        _ => None,
    }
}

/// The id of the cgroup of a running unit, in the slice that systemd gives it by default, or in that of the lease.
fn unit_cgroup(resource: &Resource) -> Option<u64> {
    let Ok(Agent::Systemd(unit)) = agent_of(resource) else { return None };
    let stem: &str = unit.strip_suffix(".service").unwrap_or(&unit);
    let slice: String = stem
        .split_once('@')
        .map(|(template, _)| format!("system-{}.slice/", template.replace('-', r"\x2d")))
        .unwrap_or_default();
    let find = |slice: &str| fs::metadata(format!("/sys/fs/cgroup/system.slice/{slice}{stem}.service")).ok();
    find(&slice)
        .or_else(|| find(&format!("{}/", ringbeat_agents::LEASED_SLICE)))
        .map(|directory| directory.ino())
}
