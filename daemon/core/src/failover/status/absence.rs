//! How long each node has been unreachable, for the grace period and takeover delays (`policy::grace`).
//!
//! Every member keeps the clocks, so a new coordinator has them too. A lost node's clock runs only while this node has
//! quorum: during an outage of the whole network no node can tell which side is at fault. From message version 5 on, members
//! report their clocks when a view begins and adopt the largest reading. A reading is time that one member has measured, so it
//! never shortens the wait, and a coordinator that restarts again and again cannot make the wait endless.

use std::collections::BTreeMap;

use ringbeat_common::view::View;
use ringbeat_policy::desired::{NoQuorumPolicy, Properties};
use ringbeat_policy::status::{NodeState, Status};
use ringbeat_policy::{BOOT_WAIT_MS, REJOIN_MS, longest_turn_wait_ms};

use super::book::Book;
use crate::failover::catalogue::Catalogue;
use crate::failover::context::NodeContext;
use crate::failover::message::{Fact, Reading};
use crate::mutation::Mutation;

const MS: u64 = 1_000_000;
/// A node that is lost again within this time of its return is flapping, and its absences add up. In ns.
const STABLE_NS: u64 = 1000 * MS;
/// A flapping node gets this many grace periods in all.
const FLAPPING_PERIODS: u64 = 10;
/// After an outage, a node is awaited for this many leases plus twice the outage: hold-downs grow with the one, and the spread of
/// returning switch ports with the other. At the default profile that is always [`REJOIN_MS`].
const REJOIN_LEASES: u64 = 25;

#[derive(Clone, Copy, Debug, Default)]
struct Clock {
    /// As of `at_ns`.
    reading: Reading,
    at_ns: u64,
    is_running: bool,
    /// When the node came back; none while it is away.
    back_ns: Option<u64>,
    /// It went missing while no view had quorum.
    may_rejoin: bool,
    /// How long this node was without quorum then, in ns.
    outage_ns: u64,
}

impl Clock {
    fn read(&self, now_ns: u64) -> Reading {
        let more_ns = if self.is_running { now_ns.saturating_sub(self.at_ns) } else { 0 };
        let Reading { seen, current_ns, total_ns } = self.reading;
        Reading {
            seen,
            current_ns: current_ns.saturating_add(more_ns),
            total_ns: total_ns.saturating_add(more_ns),
        }
    }

    fn pause(&mut self, now_ns: u64) {
        (self.reading, self.at_ns, self.is_running) = (self.read(now_ns), now_ns, false);
    }

    /// Returns whether a new absence begins.
    fn run(&mut self, now_ns: u64) -> bool {
        self.pause(now_ns);
        self.is_running = true;
        let Some(back_ns) = self.back_ns.take() else { return false };
        if now_ns.saturating_sub(back_ns) >= STABLE_NS {
            self.reading.total_ns = 0;
        }
        true
    }

    /// One long absence, such as a reboot, does not make a node flapping.
    fn limit_absence(&mut self, longest_ns: u64, now_ns: u64) {
        self.pause(now_ns);
        let surplus_ns: u64 = self.reading.current_ns.saturating_sub(longest_ns);
        self.reading.total_ns = self.reading.total_ns.saturating_sub(surplus_ns);
    }

    fn come_back(&mut self, view: View, now_ns: u64) {
        self.pause(now_ns);
        (self.reading.seen, self.reading.current_ns, self.may_rejoin) = (view, 0, false);
        self.back_ns.get_or_insert(now_ns);
    }

    /// Takes over another member's reading of a lost node, if that is of a later absence or is larger.
    fn adopt(&mut self, other: Reading, now_ns: u64) {
        let own = self.read(now_ns);
        if other.seen > own.seen {
            (self.reading, self.may_rejoin) = (other, false);
        } else if other.seen == own.seen {
            let (current_ns, total_ns) =
                (own.current_ns.max(other.current_ns), own.total_ns.max(other.total_ns));
            self.reading = Reading { current_ns, total_ns, ..own };
        } else {
            self.reading = own;
        }
        self.at_ns = now_ns;
    }
}

/// One node's clocks.
#[derive(Clone, Debug, Default)]
pub(super) struct Absences {
    /// The view, and whether it may act, as the clocks last saw them.
    state: (View, bool),
    /// The view before the present one could not act.
    was_cut_off: bool,
    /// Of other nodes, by slot.
    peers: BTreeMap<u8, Clock>,
    /// Nodes that were lost until the present view; a bit for each.
    returned: u64,
    /// This node's time without quorum. Its total is what the other side has counted, so outages of the whole network do not add up.
    own: Clock,
    /// The same of the other members of a view without quorum, as they have reported it.
    members: BTreeMap<u8, Clock>,
}

impl Absences {
    /// Starts and stops the clocks if the view or its quorum has changed.
    pub(super) fn track_absences(&mut self, context: &NodeContext, now_ns: u64) {
        let policy = context.catalogue.as_ref().map(|known| known.desired.cluster.no_quorum_policy);
        let (view, may_act) = (context.view, context.quorate || policy == Some(NoQuorumPolicy::Ignore));
        let all = &mut *self;
        let (before, could_act) = std::mem::replace(&mut all.state, (view, may_act));
        if (before, could_act) == (view, may_act) {
            return;
        }
        if view != before {
            (all.was_cut_off, all.returned) = (!could_act, 0);
            all.members.clear();
        }
        let grace_ms: u64 = context.catalogue.as_ref().map_or_else(
            || Properties::default().grace_period_ms,
            |known| known.desired.cluster.grace_period_ms,
        );
        all.peers.retain(|slot, _| context.config.peers.contains_key(slot));
        for slot in context.config.peers.keys().filter(|slot| **slot != context.config.own) {
            let clock = all.peers.entry(*slot).or_default();
            if view.has(*slot) {
                all.returned |= u64::from(clock.is_running) << slot;
                if context.mutation != Mutation::LongAbsenceFlaps {
                    clock.limit_absence(grace_ms.saturating_mul(MS), now_ns);
                }
                clock.come_back(view, now_ns);
            } else if !may_act {
                clock.pause(now_ns);
            } else if clock.run(now_ns) {
                clock.may_rejoin = all.was_cut_off && context.mutation != Mutation::RejoinUnawaited;
                clock.outage_ns = all.own.read(now_ns).current_ns;
            }
        }
        if may_act {
            if all.own.is_running {
                all.own.pause(now_ns);
                all.own.reading.total_ns = 0;
            }
            all.own.come_back(view, now_ns);
        } else {
            all.own.run(now_ns);
        }
    }

    /// When this node lost quorum; none while it has quorum.
    pub(super) fn quorum_lost_ns(&self) -> Option<u64> {
        self.own.is_running.then(|| self.own.at_ns.saturating_sub(self.own.reading.current_ns))
    }

    /// A graceful restart does not begin the grace period anew.
    pub(super) fn restore(&mut self, quorum_lost_ns: Option<u64>) {
        (self.own.at_ns, self.own.is_running) = (quorum_lost_ns.unwrap_or(0), quorum_lost_ns.is_some());
    }

    /// This node's clocks, for its report.
    pub(super) fn absence_facts(&self, context: &NodeContext, now_ns: u64) -> Vec<Fact> {
        let all = self;
        if context.mutation == Mutation::AbsenceUnshared {
            return Vec::new();
        }
        let peers =
            all.peers.iter().filter(|(slot, _)| !context.view.has(**slot) || all.returned >> **slot & 1 != 0);
        let peers = peers.map(|(slot, clock)| (*slot, clock.read(now_ns))).filter(|(_, it)| it.total_ns != 0);
        let own = all.own.is_running.then(|| (context.config.own, self.own.read(now_ns)));
        peers.chain(own).map(|(slot, reading)| Fact::Absence(slot, reading)).collect()
    }

    /// A member's reading of the clock for `slot`.
    pub(super) fn hear_absence(
        &mut self,
        context: &NodeContext,
        from: u8,
        slot: u8,
        reading: Reading,
        now_ns: u64,
    ) {
        let all = &mut *self;
        if from == context.config.own {
            return;
        }
        if slot == from {
            all.members.insert(slot, Clock { reading, at_ns: now_ns, is_running: true, ..Clock::default() });
            return;
        }
        let clock = if slot == context.config.own { Some(&mut all.own) } else { all.peers.get_mut(&slot) };
        match clock {
            Some(clock) if context.view.has(slot) => {
                clock.reading.total_ns = clock.reading.total_ns.max(reading.total_ns)
            }
            Some(clock) => clock.adopt(reading, now_ns),
            None => {}
        }
    }

    /// All members have reported. A lost node may have been in a view that this node has missed: its absence began after that.
    pub(super) fn date_absences(&mut self, context: &NodeContext, book: &Book, now_ns: u64) {
        for (slot, clock) in self.peers.iter_mut().filter(|(slot, _)| !context.view.has(**slot)) {
            if let Some(node) = book.nodes.get(slot) {
                clock.adopt(Reading { seen: node.standing.seen, ..Reading::default() }, now_ns);
            }
        }
    }

    /// Tells the planner which nodes have been unreachable for less than the longest delay.
    pub(super) fn add_absences(
        &self,
        context: &NodeContext,
        book: &Book,
        status: &mut Status,
        catalogue: &Catalogue,
        now_ns: u64,
    ) {
        let (all, may_act) = (self, self.state.1);
        let spare_ns = catalogue.desired.cluster.grace_period_ms.saturating_mul((FLAPPING_PERIODS - 1) * MS);
        let longest_ms =
            catalogue.longest_delay_ms.saturating_add(longest_turn_wait_ms(&catalogue.desired, status));
        for (slot, peer) in &context.config.peers {
            let Some(node) = status.nodes.iter_mut().find(|node| node.name == peer.name) else { continue };
            let lost = all.peers.get(slot).filter(|_| may_act && !context.view.has(*slot));
            let reading = match (node.state, lost) {
                (NodeState::Unclean | NodeState::Unseen, Some(clock)) => clock.read(now_ns),
                (NodeState::Online, _) if !may_act && context.mutation != Mutation::StoppedAtOnce => {
                    all.members.get(slot).map_or_else(|| self.own.read(now_ns), |clock| clock.read(now_ns))
                }
                _ => continue,
            };
            let flapping_ns = reading.total_ns.saturating_sub(spare_ns);
            let flapping_ns = if context.mutation == Mutation::FlappingForgiven { 0 } else { flapping_ns };
            let is_silenced: bool = context.silenced_slots() >> slot & 1 == 1;
            let elapsed_ms = if is_silenced { 0 } else { reading.current_ns.max(flapping_ns) / MS };
            if elapsed_ms < BOOT_WAIT_MS
                && node.state == NodeState::Unseen
                && may_be_booting(context, book, *slot, catalogue)
            {
                (node.unreachable_ms, node.may_rejoin, node.rejoin_ms) =
                    (Some(elapsed_ms), true, Some(BOOT_WAIT_MS));
            } else if elapsed_ms < longest_ms {
                node.unreachable_ms = Some(elapsed_ms);
                node.may_rejoin = lost.is_some_and(|clock| clock.may_rejoin);
                let rejoin_ms = REJOIN_LEASES * u64::from(context.view.lease_us()) / 1000
                    + 2 * lost.map_or(0, |clock| clock.outage_ns / MS);
                node.rejoin_ms = Some(rejoin_ms).filter(|ms| node.may_rejoin && *ms < REJOIN_MS);
            }
        }
    }
}

/// The cluster has just started, and no member has seen this node since.
fn may_be_booting(context: &NodeContext, book: &Book, slot: u8, catalogue: &Catalogue) -> bool {
    catalogue.desired.cluster.grace_period_ms != 0
        && !context.authority.was_active
        && book.nodes.get(&slot).is_some_and(|it| !it.standing.seen.is_some())
}
