//! The clients' network: a switch whose ports can fail while their carriers stay, perhaps a router, and the probes of the nodes.

use std::net::IpAddr;

use ipnet::IpNet;
use ringbeat_core::node::floating::{ClientInterface, ClientLink};

use super::World;
use super::plan::{Fault, MS, Plan, US};

const ROUTER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(192, 0, 2, 254));

/// How the nodes are connected to the clients.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct ClientLayout {
    /// The heartbeat link that runs over this network.
    pub(crate) link: Option<u8>,
    pub(crate) has_router: bool,
    /// The switch passes no probe from one node to another, as in a private VLAN.
    pub(crate) isolates_nodes: bool,
}

pub(crate) fn node_address(slot: u8) -> IpAddr {
    [192, 0, 2, 190 + slot].into()
}

/// A node's interface, without its index. None in the histories that do not model this network.
pub(crate) fn interface_of(plan: &Plan, slot: u8) -> Option<ClientInterface> {
    let layout = plan.clients?;
    let peers =
        || (0..plan.nodes).filter(|peer| *peer != slot).map(|peer| (peer, node_address(peer))).collect();
    Some(ClientInterface {
        ifindex: 0,
        addresses: vec![IpNet::new_assert(node_address(slot), 24)],
        routers: layout.has_router.then_some(ROUTER).into_iter().collect(),
        link: layout.link.map(|id| ClientLink { id, peers: peers() }),
    })
}

impl World {
    fn has_port(&self, slot: u8) -> bool {
        self.upper.machines[usize::from(slot)].host.outages == 0
            && self.faults().all(|it| it != Fault::Port(slot))
    }

    /// Whether frames pass between a node and the clients, which are on the router's switch.
    pub(crate) fn reaches_clients(&self, slot: u8) -> bool {
        self.has_port(slot)
            && !self.faults().any(|it| matches!(it, Fault::Uplink(side) if side >> slot & 1 == 1))
    }

    pub(crate) fn reaches_router(&self, slot: u8) -> bool {
        self.plan.clients.is_some_and(|layout| layout.has_router)
            && self.reaches_clients(slot)
            && self.faults().all(|it| it != Fault::Router)
    }

    /// Whether one node's probe of another is answered.
    pub(crate) fn reaches_node(&self, from: u8, to: u8) -> bool {
        let is_parted =
            |fault: Fault| matches!(fault, Fault::Uplink(side) if (side >> from ^ side >> to) & 1 == 1);
        self.plan.clients.is_some_and(|layout| !layout.isolates_nodes)
            && self.has_port(from)
            && self.has_port(to)
            && !self.faults().any(is_parted)
            && self.nodes[usize::from(to)].is_up
            && self.frozen >> to & 1 == 0
    }

    /// Decides which of the probes that a node has just sent are answered, and when. A router answers on a slow CPU.
    pub(crate) fn send_probes(&mut self, slot: u8) {
        for target in std::mem::take(&mut self.upper.machines[usize::from(slot)].host.probes) {
            let node = (0..self.plan.nodes).find(|node| node_address(*node) == target);
            let is_reached =
                node.map_or_else(|| self.reaches_router(slot), |node| self.reaches_node(slot, node));
            if is_reached && !self.dice.permille(2 * self.plan.loss_permille) {
                let wait_ns = self.dice.within(50 * US, if node.is_some() { 300 * US } else { 8 * MS });
                let at_ns = self.local_ns(slot) + wait_ns;
                self.upper.machines[usize::from(slot)].host.answers.push((at_ns, target));
            }
        }
    }
}
