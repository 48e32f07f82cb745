//! Finds the nodes of a cluster whose configuration file lists none, and agrees on the list that they keep.
//!
//! A node keeps at most one cluster's list, and a new list has quorum only after all its nodes have run it together.
//! So two lists with a node in common never both have quorum. Two lists without one are prevented by `expected_votes`,
//! or by the administrator who confirms the nodes. `docs/design/discovery.md` has the argument.
//!
//! The driver passes each packet to [`Discovery::receive`], and calls [`Discovery::tick`] a few times a second. Any
//! list that this machine returns takes effect only through [`Discovery::keep`], after the driver has persisted it.

mod list;
mod wire;

use core::net::IpAddr;
use std::collections::BTreeMap;

use ringbeat_common::limits::NODES_MAX;
use thiserror::Error;

pub use self::list::{ListedNode, NodeList, NodeRecord};
pub use self::wire::{Announcement, DiscoveryKey, Stamp, append_tag};
use crate::mutation::Mutation;

/// Between two announcements of a node without a list, in ns.
const SEARCH_INTERVAL_NS: u64 = 250_000_000;
/// The same with a list.
const KEPT_INTERVAL_NS: u64 = 1_000_000_000;
/// An echo proves for this long that its sender is alive, in ns.
pub const FRESH_NS: u64 = 5_000_000_000;
/// The nodes heard must be unchanged for this long before they count, in ns. An existing cluster has answered by then.
pub const SETTLE_NS: u64 = 2 * KEPT_INTERVAL_NS + SEARCH_INTERVAL_NS;
/// Bounds the tables of peers and stamps.
const PEERS_MAX: usize = 2 * NODES_MAX;

/// Why a list cannot be made.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum DiscoveryError {
    /// `confirm` with a list.
    #[error(
        "the node list is already confirmed; change it with `ringbeat cluster add` or `ringbeat cluster remove`"
    )]
    Confirmed,
    /// A change without a list, or on a node that is not in it.
    #[error("this node is not in a confirmed node list; see `ringbeat cluster nodes`")]
    NotMember,
    /// A node has just started or stopped.
    #[error("the nodes found have just changed; try again in a few seconds")]
    Unsettled,
    /// A peer hears other nodes.
    #[error(
        "{0} has not found the same nodes as this node; try again, or check the network between the nodes"
    )]
    Disagrees(String),
    /// A peer has a list.
    #[error("{0} already has a confirmed node list; see `ringbeat cluster nodes` there")]
    PeerHasList(String),
    /// Two machines with one name.
    #[error("{} and {} both have the host name {name}; rename one, and restart ringbeatd there", addresses[0], addresses[1])]
    SameName {
        /// The name.
        name: String,
        /// Their first addresses.
        addresses: [IpAddr; 2],
    },
    /// A peer has other links.
    #[error("{0} has another number of rings; use the same corosync.conf on all nodes")]
    OtherLinks(String),
    /// No slot is left.
    #[error("a cluster can have at most {NODES_MAX} nodes")]
    TooManyNodes,
    /// `add` of a node that does not wait for it.
    #[error(
        "no node named {0} is waiting to be added; start ringbeatd there, and see `ringbeat cluster nodes`"
    )]
    NotWaiting(String),
    /// `remove` of a node that is not listed.
    #[error("no node named {0} is in the node list; see `ringbeat cluster nodes`")]
    NotListed(String),
    /// `remove` of a node that runs.
    #[error("{0} is running; stop ringbeatd there, wait 5 s, and run this command on another node")]
    StillRunning(String),
}

/// A node whose announcements are fresh.
#[derive(Clone, Debug)]
struct Peer {
    newest: Announcement,
    /// The local time that it echoed.
    proof_ns: u64,
}

/// The newest announcement of a session, fresh or not.
#[derive(Clone, Copy, Debug)]
struct Sighting {
    sent_ns: u64,
    received_ns: u64,
    kept: u64,
}

/// The state machine.
#[derive(Clone, Debug)]
pub struct Discovery {
    own: NodeRecord,
    session: u64,
    expected_votes: Option<u32>,
    kept: Option<NodeList>,
    running: Option<NodeList>,
    /// By first address.
    peers: BTreeMap<IpAddr, Peer>,
    /// By session.
    sightings: BTreeMap<u64, Sighting>,
    /// This node and the peers without a list, and since when.
    heard: NodeList,
    heard_since_ns: u64,
    announce_ns: u64,
    mutation: Mutation,
}

impl Discovery {
    /// `own` must be valid, and `session` random. `kept` is the persisted list.
    pub fn new(
        own: NodeRecord,
        session: u64,
        expected_votes: Option<u32>,
        kept: Option<NodeList>,
        now_ns: u64,
    ) -> Self {
        Self {
            heard: NodeList::first(vec![own.clone()]),
            own,
            session,
            expected_votes,
            kept,
            running: None,
            peers: BTreeMap::new(),
            sightings: BTreeMap::new(),
            heard_since_ns: now_ns,
            announce_ns: now_ns,
            mutation: Mutation::None,
        }
    }

    /// The same without one of its clauses, for the tests of the tests.
    #[doc(hidden)]
    #[must_use]
    pub fn mutated(self, mutation: Mutation) -> Self {
        Self { mutation, ..self }
    }

    /// Takes an authentic packet. Returns a list to persist, if it carries one that supersedes this node's.
    pub fn receive(&mut self, mut packet: Announcement, now_ns: u64) -> Option<NodeList> {
        let Stamp { session, sent_ns } = packet.stamp;
        let seen = self.sightings.get(&session);
        if session == self.session || seen.is_some_and(|seen| seen.sent_ns >= sent_ns) {
            return None;
        }
        let echo = packet.echoes.iter().find(|echo| echo.session == self.session).map(|echo| echo.sent_ns);
        let proof_ns = match self.mutation {
            Mutation::DiscoveryReplayed => Some(now_ns),
            _ => echo.filter(|echo_ns| *echo_ns <= now_ns && now_ns - echo_ns < FRESH_NS),
        };
        if seen.is_some() || self.sightings.len() < PEERS_MAX {
            self.sightings.insert(session, Sighting { sent_ns, received_ns: now_ns, kept: packet.kept });
        }
        // Up to here the packet may be a recording, so it has only earned an echo.
        let (proof_ns, address) = (proof_ns?, packet.sender.addresses[0]);
        let is_late =
            self.peers.get(&address).map_or(self.peers.len() >= PEERS_MAX, |it| it.proof_ns > proof_ns);
        if is_late || address == self.own.addresses[0] {
            return None;
        }
        let offered = packet.list.clone().filter(|list| list.find(&packet.sender).is_some());
        if packet.list.is_none() {
            let before = self.peers.remove(&address).and_then(|peer| peer.newest.list);
            packet.list = before.filter(|list| list.digest() == packet.kept);
        }
        self.peers.insert(address, Peer { newest: packet, proof_ns });
        self.update_heard(now_ns);
        offered.filter(|list| self.is_superseded_by(list))
    }

    fn is_superseded_by(&self, list: &NodeList) -> bool {
        let Some(kept) = &self.kept else { return true };
        // Of two changes that were made at once, all nodes take the same one.
        let is_later = (list.version, list.digest()) > (kept.version, kept.digest());
        is_later && (list.origin == kept.origin || self.mutation == Mutation::DiscoveryOriginIgnored)
    }

    /// Forgets silent nodes. Returns the announcement to send, if one is due.
    pub fn tick(&mut self, now_ns: u64) -> Option<Announcement> {
        self.update_heard(now_ns);
        self.sightings.retain(|_, seen| now_ns.saturating_sub(seen.received_ns) < FRESH_NS);
        if now_ns < self.announce_ns {
            return None;
        }
        self.announce_ns = now_ns + if self.kept.is_some() { KEPT_INTERVAL_NS } else { SEARCH_INTERVAL_NS };
        let kept = self.kept.as_ref().map_or(0, NodeList::digest);
        let is_lacking = self.sightings.values().any(|seen| seen.kept != kept);
        let echo = |(session, seen): (&u64, &Sighting)| Stamp { session: *session, sent_ns: seen.sent_ns };
        Some(Announcement {
            stamp: Stamp { session: self.session, sent_ns: now_ns },
            heard: self.heard.digest(),
            running: self.running.as_ref().map_or(0, NodeList::digest),
            kept,
            expected_votes: self.expected_votes.unwrap_or(0),
            sender: self.own.clone(),
            echoes: self.sightings.iter().map(echo).collect(),
            list: self.kept.clone().filter(|_| is_lacking),
        })
    }

    fn update_heard(&mut self, now_ns: u64) {
        self.peers.retain(|_, peer| now_ns.saturating_sub(peer.proof_ns) < FRESH_NS);
        let candidates = self.packets().filter(|it| it.kept == 0 && self.has_same_links(&it.sender));
        let heard = NodeList::first(candidates.map(|it| &it.sender).chain([&self.own]).cloned().collect());
        if heard != self.heard {
            (self.heard, self.heard_since_ns) = (heard, now_ns);
        }
    }

    fn packets(&self) -> impl Iterator<Item = &Announcement> {
        self.peers.values().map(|peer| &peer.newest)
    }

    fn has_same_links(&self, record: &NodeRecord) -> bool {
        record.addresses.len() == self.own.addresses.len()
    }

    /// The list has been persisted.
    pub fn keep(&mut self, list: NodeList) {
        (self.kept, self.announce_ns) = (Some(list), 0);
    }

    /// The daemon runs this list until it exits.
    pub fn run(&mut self, list: NodeList) {
        self.running = Some(list);
    }

    /// The first list, if the nodes heard are settled and all of them agree.
    pub fn confirm(&self, now_ns: u64) -> Result<NodeList, DiscoveryError> {
        if self.kept.is_some() {
            return Err(DiscoveryError::Confirmed);
        }
        self.obstacle().map_or(Ok(()), Err)?;
        if now_ns < self.heard_since_ns + SETTLE_NS {
            return Err(DiscoveryError::Unsettled);
        }
        let digest = self.heard.digest();
        match self.packets().find(|it| it.heard != digest) {
            Some(other) => Err(DiscoveryError::Disagrees(other.sender.name.clone())),
            None => Ok(self.heard.clone()),
        }
    }

    /// A fault that keeps the nodes heard from being confirmed until an administrator fixes it.
    pub fn obstacle(&self) -> Option<DiscoveryError> {
        let of = |packet: &Announcement| match packet.kept {
            0 if self.has_same_links(&packet.sender) => None,
            0 => Some(DiscoveryError::OtherLinks(packet.sender.name.clone())),
            _ => Some(DiscoveryError::PeerHasList(packet.sender.name.clone())),
        };
        self.packets().find_map(of).or_else(|| self.heard.check().err())
    }

    /// The first list, if it needs no administrator because it has all expected votes. Only its first node decides.
    pub fn complete(&self, now_ns: u64) -> Option<NodeList> {
        let expected = self.expected_votes?;
        let list = self.confirm(now_ns).ok()?;
        let votes: u32 = list.nodes.iter().map(|node| u32::from(node.record.votes)).sum();
        let is_enough = votes >= expected || self.mutation == Mutation::DiscoveryKeptEarly;
        let is_agreed = self.packets().all(|it| it.expected_votes == expected);
        (is_enough && is_agreed && list.nodes[0].record == self.own).then_some(list)
    }

    /// The list to run without quorum, if the daemon is to start or restart with one.
    ///
    /// A node that only fell silent causes no restart: it is offline, as in any cluster.
    pub fn provisional(&self, now_ns: u64) -> Option<&NodeList> {
        let is_ready = self.kept.is_none() && now_ns >= self.heard_since_ns + SETTLE_NS;
        let is_outdated = match &self.running {
            // Beside a peer that still runs another list, this node would be cut off on a healthy network.
            None => self.packets().all(|it| [0, self.heard.digest()].contains(&it.running)),
            Some(running) => {
                let wanted = |it: &Announcement| if it.running == 0 { it.heard } else { it.running };
                let differs =
                    |it: &Announcement| running.find(&it.sender).is_none() || wanted(it) != running.digest();
                *running != self.heard && self.packets().any(differs)
            }
        };
        (is_ready && is_outdated && self.heard.check().is_ok()).then_some(&self.heard)
    }

    /// The next list, with a node that is waiting.
    pub fn add(&self, name: &str) -> Result<NodeList, DiscoveryError> {
        let list = self.membership().ok_or(DiscoveryError::NotMember)?;
        let record = self.waiting().find(|record| record.name.eq_ignore_ascii_case(name));
        let record = record.ok_or_else(|| DiscoveryError::NotWaiting(name.to_owned()))?;
        if !self.has_same_links(record) {
            return Err(DiscoveryError::OtherLinks(record.name.clone()));
        }
        list.with(record.clone())
    }

    /// The next list, without a node that is not heard.
    pub fn remove(&self, name: &str) -> Result<NodeList, DiscoveryError> {
        let list = self.membership().ok_or(DiscoveryError::NotMember)?;
        let node = list.nodes.iter().find(|node| node.record.name.eq_ignore_ascii_case(name));
        let node = node.ok_or_else(|| DiscoveryError::NotListed(name.to_owned()))?;
        if self.hears(&node.record) {
            return Err(DiscoveryError::StillRunning(node.record.name.clone()));
        }
        Ok(list.without(node.id))
    }

    /// This node.
    pub const fn own(&self) -> &NodeRecord {
        &self.own
    }

    /// The persisted list.
    pub const fn kept(&self) -> Option<&NodeList> {
        self.kept.as_ref()
    }

    /// The persisted list, if this node is in it.
    pub fn membership(&self) -> Option<&NodeList> {
        self.kept.as_ref().filter(|list| list.find(&self.own).is_some())
    }

    /// The list that the daemon runs.
    pub const fn running(&self) -> Option<&NodeList> {
        self.running.as_ref()
    }

    /// This node and the peers without a list.
    pub const fn heard(&self) -> &NodeList {
        &self.heard
    }

    /// Whether a node is this one, or has proved within [`FRESH_NS`] that it is alive.
    pub fn hears(&self, record: &NodeRecord) -> bool {
        record.is(&self.own) || self.packets().any(|it| it.sender.is(record))
    }

    /// Peers that are neither in the persisted list nor in another cluster.
    pub fn waiting(&self) -> impl Iterator<Item = &NodeRecord> {
        let is_outside = |it: &&Announcement| {
            self.kept.as_ref().is_some_and(|kept| kept.find(&it.sender).is_none()) && !self.is_foreign(it)
        };
        self.packets().filter(is_outside).map(|it| &it.sender)
    }

    /// Peers that keep the list of another cluster.
    pub fn foreign(&self) -> impl Iterator<Item = &NodeRecord> {
        self.packets().filter(|it| self.is_foreign(it)).map(|it| &it.sender)
    }

    fn is_foreign(&self, packet: &Announcement) -> bool {
        packet.list.as_ref().zip(self.kept.as_ref()).is_some_and(|(other, kept)| other.origin != kept.origin)
    }
}
