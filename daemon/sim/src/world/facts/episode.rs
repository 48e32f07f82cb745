//! The reasons that the cluster has had to act since it was last healthy and at rest.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringbeat_policy::desired::{Desired, NoQuorumPolicy};

use super::changes::ChangeScope;
use super::holds::has_holds;
use crate::exemptions::Exemption;
use crate::world::World;
use crate::world::plan::{Fault, MS};

/// A healthy cluster in which nothing has happened for so long, beyond its configured delays, has nothing left to do.
const REST_NS: u64 = 2000 * MS;

#[derive(Debug, Default)]
pub(crate) struct Episode {
    /// The nodes that some partition with quorum has lacked; all, if there was none.
    pub(crate) impaired: u64,
    /// Something has failed, or the quorum was at stake. A benchmark's silence and a clean shutdown are no failures.
    pub(crate) has_failure: bool,
    /// The nodes that have lost their links to another.
    pub(crate) cut: u64,
    /// The nodes whose daemon has died or stalled, or that an administrator has asked to fence.
    pub(crate) dead: u64,
    /// The nodes that were asked to shut down.
    pub(crate) leaving: u64,
    /// Those of them that had no configuration yet, and so nothing to probe.
    pub(crate) unconfigured: u64,
    /// The nodes that were in a graceful restart when another daemon started, which they could not accept.
    pub(crate) interrupted: u64,
    /// See [`World::starved`].
    pub(crate) starved: u64,
    /// The nodes that have run something without a gate.
    pub(crate) ungated: u64,
    /// A machine has stalled, so its timeouts are longer for a while; or a daemon has, and delays the next view.
    pub(crate) has_stall: bool,
    pub(crate) changes: ChangeScope,
    /// The configurations that have been replaced. A node that is cut off may still act on one.
    pub(crate) replaced: Vec<Arc<Desired>>,
    /// The resources that have run twice.
    pub(crate) doubled: BTreeSet<String>,
    /// By resource and source: the target of a live migration, until its last step, the stop on the source.
    pub(crate) migrations: BTreeMap<(String, u8), u8>,
}

impl World {
    pub(super) fn observe_episode(&mut self) {
        let (all, starved) = (self.slots(|_| true), self.starved());
        let common: u64 = self.facts.common() | self.facts.pair.holder.map_or(0, |holder| 1 << holder.slot);
        let ungated = self.slots(|slot| self.upper.machines[usize::from(slot)].has_ungated());
        let armed = self.slots(|slot| self.upper.machines[usize::from(slot)].watchdog.is_some());
        let leaving = self.slots(|slot| self.nodes[usize::from(slot)].daemon.is_leaving);
        // A node that shuts down may take the quorum along at any moment.
        let awaits_recovery = self.upper.machines.iter().any(|it| it.disk > 0 && !it.record.has_vote);
        let has_quorum = leaving == 0
            || self.pair().is_some() && !Exemption::LostStore.excuses(awaits_recovery)
            || self.plan.has_quorum(common & !leaving);
        let ignores_quorum =
            self.facts.desired().is_some_and(|it| it.cluster.no_quorum_policy == NoQuorumPolicy::Ignore);
        let network = &self.facts.network;
        let is_duel = (self.plan.two_node || ignores_quorum) && network.cliques.len() > 1;
        // A stall ends, or is given up on, at another time for each peer too. So does a crash while timeouts are being changed.
        let is_apart = |one: u8, other: u8| {
            self.wires.between(self.plan.links, one, other) == 0
                || !self.wires.lets_ring(one, other)
                || !self.wires.lets_ring(other, one)
                || self.stands_still(other)
                || self.plan.reloaded.is_some() && !self.nodes[usize::from(other)].is_up
        };
        let cut = if self.in_force.is_empty() {
            0
        } else {
            self.slots(|one| (0..self.plan.nodes).any(|other| other != one && is_apart(one, other)))
        };
        let delay_ms = self.facts.desired().and_then(|it| it.defaults.failback_delay_ms).unwrap_or(0);
        let rest_ns = REST_NS + delay_ms * MS;
        let is_restarting =
            self.facts.operations.iter().any(|it| !it.phase.has_ended() && !it.stops_cluster());
        let has_fault: bool = self.in_force.iter().any(|fault| {
            let is_clean_exit: bool =
                matches!(self.plan.faults[*fault].2, Fault::Leave(slot) if leaving >> slot & 1 == 1);
            !is_clean_exit && !self.upper.admin.silence_faults.contains(fault)
        });
        let (facts, is_healthy) = (&mut self.facts, common == all && starved == 0 && self.upper.wishes == 0);
        if is_healthy && !is_restarting && !self.upper.is_doubled && self.now_ns > facts.changed_ns + rest_ns
        {
            let ended: Episode = std::mem::take(&mut facts.episode);
            facts.watched = armed;
            facts.rested_ns = self.now_ns;
            // A hold postpones the effect of changes.
            if facts.desired().is_some_and(has_holds) {
                facts.episode.changes = ended.changes;
            }
        }
        facts.watched &= !(common & facts.episode.dead | leaving);
        // Partitions that all may act fence each other.
        facts.episode.impaired |= if is_duel || !has_quorum { all } else { all & !common };
        facts.episode.dead |= all & !facts.network.running & !leaving;
        // A shutdown that leaves an unmanaged resource running is not clean.
        let is_unclean: bool = facts.episode.dead | ungated & !facts.network.running != 0;
        facts.episode.has_failure |= has_fault || is_duel || !has_quorum || is_unclean;
        facts.episode.has_stall |= self.frozen | self.paused != 0;
        facts.episode.cut |= cut;
        facts.episode.leaving |= leaving;
        facts.episode.starved |= starved;
        facts.episode.ungated |= ungated;
    }
}
