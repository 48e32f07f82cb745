//! Finds out whether this node is cut off from the clients of a floating IP, although its interface has a carrier.
//!
//! Silence alone proves nothing, because the router may be dead or a filter may drop the probes. So a node that gets no answers asks
//! its peers over the heartbeat links. It is *cut off* once a peer has had an answer since the question, and this node still gets
//! none. `docs/design/connectivity.md` has the reasons.
//!
//! No safety rests on this module. It only says which node should hold an address, and the lease keeps it on one.

mod evidence;
mod faults;
mod message;
mod network;
mod targets;

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use ipnet::IpNet;
use ringbeat_cluster::membership::row::Row;
use ringbeat_cluster::slots::bits;
use ringbeat_policy::desired::is_link_local;
use ringbeat_policy::signal::{FaultyPort, PortFault};

pub use self::evidence::SHARED_OUTAGE_WAIT_NS;
use self::faults::KnownFaults;
pub use self::faults::{NetworkFault, NetworkFaultKind};
pub use self::message::is_connectivity_message;
use self::message::{NetworkMessage, PortState};
use self::network::{ClientNetwork, Context};
use super::interface::{Host, Output};
use super::lifecycle::Lifecycle;
use super::{SECOND, scope};
use crate::mutation::Mutation;
use crate::node::messages::ToController;
use crate::node::supervisor::Supervisor;

/// The most interfaces that are watched.
pub const CLIENT_NETWORKS_MAX: usize = 64;
/// A node that is cut off steps back in the choice of members once it has been idle for this long.
const IDLE_NS: u64 = SECOND;
/// For this long after a stall, only a probe shows that a port works.
const STALE_NS: u64 = SECOND;

/// A watched interface of this node, for `status`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WatchedInterface {
    /// Its name.
    pub name: String,
    /// Whether a default gateway has ever answered there.
    pub has_router: bool,
    /// The other nodes that can be probed there; 0 if no host has ever answered.
    pub neighbours: u32,
}

/// The client networks of this node, and what the peers have said of theirs.
#[derive(Debug, Default)]
pub(super) struct Connectivity {
    /// The floating IPs of both kinds, each with the interface that it names, if any.
    configured: Vec<(IpAddr, String)>,
    resources: Option<Vec<(IpAddr, String)>>,
    grace_ns: u64,
    /// The interface of each floating IP, and the host's networks by which they were chosen; none if they are to be chosen again.
    interfaces: BTreeMap<IpAddr, String>,
    own_networks: Option<Vec<(IpNet, String)>>,
    /// By interface: its lowest floating IP, and its subnets that have floating IPs.
    wanted: BTreeMap<String, (IpAddr, Vec<IpNet>)>,
    networks: BTreeMap<String, ClientNetwork>,
    /// The interfaces that were watched until they lost their carrier.
    unplugged: BTreeSet<String>,
    faults: KnownFaults,
    /// The peers whose machines are heard.
    peers: u64,
    /// What the controller was last told: the faults, and whether a client network is silent here.
    reported: Option<Vec<FaultyPort>>,
    is_deaf: bool,
    idle_since_ns: Option<u64>,
    /// When a stall of this node has ended, if that was less than [`STALE_NS`] ago.
    stalled_ns: Option<u64>,
}

impl Connectivity {
    pub(super) fn set_configured(&mut self, addresses: Vec<(IpAddr, String)>) {
        (self.configured, self.own_networks) = (addresses, None);
    }

    pub(super) fn set_resources(&mut self, addresses: Vec<(IpAddr, String)>, grace_ns: u64) {
        (self.resources, self.grace_ns, self.own_networks) = (Some(addresses), grace_ns, None);
    }

    /// Follows the interfaces. One without a carrier is not watched, because its floating IPs fail anyway.
    pub(super) fn check_interfaces(&mut self, host: &mut impl Host) {
        if self.configured.is_empty() && self.resources.iter().all(Vec::is_empty) && self.wanted.is_empty() {
            return;
        }
        let own_networks = host.own_networks();
        if self.own_networks.as_ref() != Some(&own_networks) {
            self.choose_interfaces(&own_networks);
            self.own_networks = Some(own_networks);
        }
        let mut before = std::mem::take(&mut self.networks);
        self.unplugged.retain(|name| self.wanted.contains_key(name));
        for (name, (floating, subnets)) in self.wanted.iter().take(CLIENT_NETWORKS_MAX) {
            let mut network = match (before.remove(name), host.client_interface(name)) {
                (Some(mut network), Some(interface)) => {
                    network.targets.interface = interface;
                    network
                }
                (None, Some(interface)) => ClientNetwork::new(name.clone(), *floating, interface),
                // Plugging the cable in again need not have mended the port.
                (Some(network), None) if network.is_cut_off() => network,
                (network, None) => {
                    self.unplugged.extend(network.map(|_| name.clone()));
                    continue;
                }
            };
            self.unplugged.remove(name);
            // The standby of a pair of gateways may route through the floating IP itself.
            let routers = &mut network.targets.interface.routers;
            routers.retain(|router| !self.interfaces.contains_key(&scope::scoped(*router, name)));
            network.floating = *floating;
            network.subnets.clone_from(subnets);
            self.networks.insert(name.clone(), network);
        }
    }

    /// An address that names no interface is on the one with the smallest network that contains it.
    fn choose_interfaces(&mut self, own_networks: &[(IpNet, String)]) {
        self.interfaces.clear();
        self.wanted.clear();
        for (address, named) in self.configured.iter().chain(self.resources.iter().flatten()) {
            let around = own_networks.iter().filter(|(own, _)| named.is_empty() && own.contains(address));
            let found = around.max_by_key(|(own, _)| own.prefix_len());
            let name = found.map_or(named, |(_, name)| name);
            if name.is_empty() {
                continue;
            }
            let (lowest, subnets) = self.wanted.entry(name.clone()).or_insert((*address, Vec::new()));
            *lowest = (*lowest).min(*address);
            if let Some(subnet) = found.map(|(own, _)| own.trunc()).filter(|it| !subnets.contains(it)) {
                subnets.push(subnet);
            }
            self.interfaces.insert(*address, name.clone());
        }
    }

    pub(super) fn receive(&mut self, from: u8, bytes: &[u8], table: &mut Lifecycle, host: &mut impl Host) {
        let Some(message) = NetworkMessage::from_bytes(bytes) else { return };
        self.faults.set(from, &message.interface, message.state, table.now_ns, &mut table.outputs);
        let mut context = self.context(table, host);
        if message.question.is_some() && !self.has_stalled(context.now_ns) {
            self.take_answers(&mut context);
        }
        if let Some(network) = self.interfaces.get(&message.floating).and_then(|it| self.networks.get_mut(it))
        {
            network.receive(from, message, &mut context);
        } else if message.wants_reply {
            context.outbox.extend(offer_addresses(message, context.host).map(|reply| (1 << from, reply)));
        }
        send(context.outbox, &mut table.outputs);
    }

    pub(super) fn tick(&mut self, table: &mut Lifecycle, supervisor: &Supervisor, host: &mut impl Host) {
        let (now_ns, own, detector) = (table.now_ns, supervisor.own_slot(), supervisor.detector());
        let peers = (detector.heard() | detector.heard_without_daemon()) & !(1 << own);
        let new_peers = peers & !std::mem::replace(&mut self.peers, peers);
        self.faults.expire(peers | 1 << own, now_ns);
        if self.networks.is_empty() && self.resources.is_none() {
            return;
        }

        // After a stall, the heartbeats and the waiting answers are as old as the stall.
        if self.has_stalled(now_ns) {
            host.take_answers();
            self.stalled_ns = Some(now_ns);
        }
        self.stalled_ns.take_if(|stalled_ns| now_ns >= *stalled_ns + STALE_NS);
        let is_fresh = self.stalled_ns.is_none();
        let links = bits(peers).filter(|_| is_fresh).fold(0, |links, slot| links | detector.links_of(slot));
        for network in self.networks.values_mut() {
            let link = network.targets.interface.link.as_ref().map(|link| link.id);
            let timeout_ns = link.and_then(|id| supervisor.link_timeout_ns(id)).unwrap_or(u64::MAX);
            network.set_heartbeats(link.is_some_and(|id| links >> id & 1 == 1), timeout_ns, now_ns);
        }
        let mut context = self.context(table, host);
        if self.networks.values().any(|network| network.next_timeout(peers) <= now_ns) {
            self.take_answers(&mut context);
        }
        for (name, network) in &mut self.networks {
            // The verdict may fall in this round, and its message has to say whether this node is a holder.
            network.is_holder = (network.is_cut_off() || network.proven_peers().1 != 0)
                && table.records.values().any(|it| it.is_held() && it.interface == *name);
            network.tick(&mut context);
            // Announcements were lost in the silence, and the switch may have forgotten a virtual MAC address.
            if network.take_end_of_outage() {
                table.announce(|record| record.interface == *name, ..);
            }
            if new_peers != 0 {
                network.meet(new_peers, &mut context);
            }
            self.faults.set(own, name, network.state(peers, now_ns), now_ns, &mut table.outputs);
        }
        // The peers record the event before the controller's signal moves anything.
        send(context.outbox, &mut table.outputs);
        self.report(now_ns, &mut table.outputs);
        let is_deaf = !self.unplugged.is_empty() || self.networks.values().any(|it| it.is_deaf(now_ns));
        if std::mem::replace(&mut self.is_deaf, is_deaf) != is_deaf {
            table.outputs.push_back(Output::Controller(ToController::ClientsLost(is_deaf)));
        }

        let is_idle = supervisor.is_idle()
            && self.networks.values().any(ClientNetwork::is_cut_off)
            && supervisor.gates().iter().all(|gate| !gate.owned)
            && table.mutation != Mutation::CutOffKeepsPlace;
        self.idle_since_ns = is_idle.then(|| self.idle_since_ns.unwrap_or(now_ns));
    }

    pub(super) fn next_timeout(&self) -> u64 {
        self.networks.values().map(|network| network.next_wakeup(self.peers)).min().unwrap_or(u64::MAX)
    }

    fn has_stalled(&self, now_ns: u64) -> bool {
        self.networks.values().any(|network| network.is_overdue(now_ns))
    }

    /// Whether the first verdict on some network is about to come.
    fn is_checking(&self) -> bool {
        self.peers != 0 && self.networks.values().any(ClientNetwork::is_unchecked)
    }

    /// Whether the choice of members should prefer other nodes to this one.
    pub(super) fn steps_back(&self, now_ns: u64) -> bool {
        self.idle_since_ns.is_some_and(|since_ns| now_ns >= since_ns + IDLE_NS)
    }

    /// The `[[address]]` entries that this node leaves to others, as a bit for each gate.
    pub(super) fn yielded_gates(&self, supervisor: &Supervisor, now_ns: u64) -> u64 {
        let rows = |slots: u64| bits(slots & self.peers).filter_map(|slot| supervisor.membership().row(slot));
        let mut yielded = 0;
        for (gate, ((address, _), state)) in self.configured.iter().zip(supervisor.gates()).enumerate() {
            let Some(network) = self.interfaces.get(address).and_then(|it| self.networks.get(it)) else {
                continue;
            };
            if network.fault(0, now_ns).is_none() {
                continue;
            }
            let (connected, better) = network.proven_peers();
            let is_able = |row: &Row| row.able >> gate & 1 == 1;
            let yields = if state.owned {
                let members = supervisor.membership().installed().view.members;
                network.is_cut_off() && rows(better & members).any(is_able)
            } else {
                rows(connected).any(is_able)
                    || rows(u64::MAX).any(|row| is_able(row) && row.holds >> gate & 1 == 1)
            };
            yielded |= u64::from(yields) << gate;
        }
        yielded
    }

    pub(super) fn faults(&self) -> impl Iterator<Item = NetworkFault> {
        self.faults.all()
    }

    pub(super) fn watched(&self) -> impl Iterator<Item = WatchedInterface> {
        self.networks.iter().map(|(name, network)| {
            let (has_answer, has_router) = network.answers();
            let is_neighbour = |slot: &u8| !network.targets.neighbours(1 << slot, 0).is_empty();
            let neighbours = if has_answer { bits(u64::MAX).filter(is_neighbour).count() as u32 } else { 0 };
            WatchedInterface { name: name.clone(), has_router, neighbours }
        })
    }

    const fn context<'a, H>(&self, table: &Lifecycle, host: &'a mut H) -> Context<'a, H> {
        Context {
            host,
            peers: self.peers,
            mutation: table.mutation,
            now_ns: table.now_ns,
            outbox: Vec::new(),
        }
    }

    fn take_answers(&mut self, context: &mut Context<'_, impl Host>) {
        for (ifindex, responder) in context.host.take_answers() {
            if let Some(network) =
                self.networks.values_mut().find(|it| it.targets.interface.ifindex == ifindex)
            {
                network.take_answer(responder, context);
            }
        }
    }

    /// Until the first report, the controller keeps the signals of the previous daemon, or says that its ports are unchecked.
    fn report(&mut self, now_ns: u64, outputs: &mut VecDeque<Output>) {
        if self.resources.is_none() || self.reported.is_none() && self.is_checking() {
            return;
        }
        let port = |(name, network): (&String, &ClientNetwork)| {
            let fault: PortFault = network.fault(self.grace_ns, now_ns)?;
            Some(FaultyPort { interface: name.clone(), fault, subnets: network.subnets.clone() })
        };
        let ports: Vec<FaultyPort> = self.networks.iter().filter_map(port).collect();
        if self.reported.as_ref() != Some(&ports) {
            outputs.push_back(Output::Controller(ToController::FaultyPorts(ports.clone())));
            self.reported = Some(ports);
        }
    }
}

/// A witness knows no floating IP, but it can be probed in any network that it shares with the sender.
fn offer_addresses(message: NetworkMessage, host: &impl Host) -> Option<NetworkMessage> {
    let is_shared =
        |own: &IpNet| !is_link_local(own.addr()) && message.addresses.iter().any(|it| own.contains(it));
    let shared = host.own_networks().into_iter().filter(|(own, _)| is_shared(own));
    let addresses: Vec<IpAddr> = shared.map(|(own, _)| own.addr()).collect();
    (!addresses.is_empty()).then(|| NetworkMessage {
        floating: message.floating,
        interface: String::new(),
        state: PortState::Unknown,
        wants_reply: false,
        question: None,
        proof: None,
        addresses,
        routers: Vec::new(),
    })
}

fn send(outbox: Vec<(u64, NetworkMessage)>, outputs: &mut VecDeque<Output>) {
    for (to, message) in outbox.into_iter().filter(|(to, _)| *to != 0) {
        let is_routine = message.question.is_none_or(|question| !question.is_urgent)
            && message.proof.is_none()
            && !message.state.is_cut_off()
            && message.state != PortState::Unknown
            && !message.wants_reply;
        outputs.push_back(Output::Send { to, bytes: message.to_bytes(), is_routine });
    }
}
