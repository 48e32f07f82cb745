//! What has really happened in a history: who is powered, who hears whom, which disk writes and which action has failed.
//!
//! The promises are judged by this, never by what a daemon believes.

mod changes;
mod episode;
mod failures;
pub(crate) mod holds;
mod network;
mod partitions;
pub(crate) mod ports;

use std::sync::Arc;

use ringbeat_cluster::state::Place;
use ringbeat_policy::desired::{Desired, StoredOperation};

pub(crate) use self::episode::Episode;
pub(crate) use self::failures::{Failures, related};
pub(crate) use self::network::Connectivity;
pub(crate) use self::partitions::{PairHistory, Partition};
use super::World;
use super::plan::Plan;
use crate::exemptions::Exemption;

pub(crate) struct Facts {
    pub(crate) network: Connectivity,
    pub(crate) pair: PairHistory,
    /// The sets of nodes that may provide service.
    pub(crate) partitions: Vec<Partition>,
    pub(crate) episode: Episode,
    pub(crate) failures: Failures,
    pub(crate) holds: holds::HoldFacts,
    pub(crate) ports: ports::PortFacts,
    /// The replaced configurations by which some node may still act, or still runs a resource without its gate.
    pub(crate) unapplied: Vec<Arc<Desired>>,
    /// An administrator has declared a majority off.
    pub(crate) has_recovered: bool,
    /// The latest configuration that was committed.
    pub(crate) configuration: Option<(Place, Arc<Desired>)>,
    /// The last version that has changed more than the notes.
    pub(crate) changed_version: Place,
    /// The operations in it.
    pub(crate) operations: Vec<StoredOperation>,
    /// When a fault last began or ended, or an administrator, an agent or a fence device did something.
    pub(crate) changed_ns: u64,
    /// The nodes whose watchdog was armed when the cluster was last at rest, and that have not rejoined since.
    pub(crate) watched: u64,
    /// When that was.
    pub(crate) rested_ns: u64,
    /// When each node's daemon last started, other than by a graceful restart.
    pub(crate) started_ns: Vec<u64>,
    /// The nodes with which each has exchanged reports since.
    pub(crate) seen: Vec<u64>,
    /// When each node's disk last took all writes.
    pub(crate) written_ns: Vec<u64>,
    /// When the service interface of each node last lost its carrier, or got it back.
    pub(crate) carrier_ns: Vec<u64>,
}

impl Facts {
    pub(crate) fn new(plan: &Plan) -> Self {
        let nodes = usize::from(plan.nodes);
        Self {
            network: Connectivity::new(nodes),
            pair: PairHistory::default(),
            partitions: Vec::new(),
            episode: Episode::default(),
            holds: holds::HoldFacts::default(),
            ports: ports::PortFacts::default(),
            unapplied: Vec::new(),
            failures: Failures::default(),
            has_recovered: false,
            configuration: None,
            changed_version: Place::NONE,
            operations: Vec::new(),
            watched: 0,
            seen: vec![0; nodes],
            rested_ns: 0,
            changed_ns: super::BEGIN_NS,
            started_ns: vec![super::BEGIN_NS; nodes],
            written_ns: vec![0; nodes],
            carrier_ns: vec![0; nodes],
        }
    }

    pub(crate) fn desired(&self) -> Option<&Desired> {
        self.configuration.as_ref().map(|(_, desired)| &**desired)
    }

    /// The nodes that are in every partition which may provide service.
    pub(crate) fn common(&self) -> u64 {
        self.partitions
            .iter()
            .map(|partition| partition.members)
            .reduce(|all, members| all & members)
            .unwrap_or(0)
    }

    /// Whether the user has accepted a risk, in the latest configuration or in one that some node still follows.
    pub(crate) fn accepts(&self, risk: impl Fn(&Desired) -> bool) -> bool {
        self.desired().is_some_and(&risk)
            || Exemption::NewProtection.excuses(self.unapplied.iter().any(|former| risk(former)))
    }
}

impl World {
    /// The nodes of which something is true.
    pub(crate) fn slots(&self, holds: impl Fn(u8) -> bool) -> u64 {
        (0..self.plan.nodes).filter(|slot| holds(*slot)).fold(0, |set, slot| set | 1 << slot)
    }

    /// Something happens that takes so long, and that the cluster cannot hurry.
    pub(crate) fn busy_for(&mut self, time_ns: u64) {
        self.facts.changed_ns = self.facts.changed_ns.max(self.now_ns + time_ns);
    }

    /// Brings the facts up to date.
    pub(crate) fn observe(&mut self) {
        for slot in 0..self.plan.nodes {
            if !self.has_failed_disk(slot) {
                self.facts.written_ns[usize::from(slot)] = self.now_ns;
            }
        }
        self.observe_network();
        if self.plan.clients.is_some() {
            self.observe_ports();
        }
        if self.upper.story.has_resources() {
            for (seen, node) in self.facts.seen.iter_mut().zip(&self.nodes) {
                let controller = node.daemon.failover.controller();
                if controller.machine().member().has_all_reports() {
                    *seen |= controller.view().members;
                }
            }
            self.observe_pair();
            self.facts.partitions = partitions::find(self);
            self.observe_episode();
            self.observe_applied();
            self.observe_holds();
            super::promises::last_word::observe(self);
        }
    }

    /// The nodes whose disk has failed before it could take what the start of some daemon needs.
    pub(crate) fn starved(&self) -> u64 {
        let started_ns = self.facts.started_ns.iter().copied().max().unwrap_or_default();
        let needed_ns = started_ns.max(self.facts.network.met_ns) + partitions::SETTLED_NS;
        // A graceful restart can delay the view with a new daemon, and so its writes.
        let needed_ns = if self.facts.episode.interrupted == 0 { needed_ns } else { u64::MAX };
        self.slots(|slot| self.has_failed_disk(slot) && self.facts.written_ns[usize::from(slot)] < needed_ns)
    }
}
