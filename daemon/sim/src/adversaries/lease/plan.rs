//! What a history is made of: the cluster, and how often what goes wrong. All of it comes from the seed.

use std::sync::Arc;

use ringbeat_common::lease::{Ballot, DRIFT_MAX_PERCENT};
use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::view::View;

use crate::splitmix::SplitMix;

/// One probe interval, in true ns.
pub(crate) const INTERVAL_NS: u64 = 1_000_000;
/// Resources of a history at most.
pub(crate) const RESOURCES_MAX: usize = 3;

/// A fault that the adversary starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    OneWayCut,
    NodeCut,
    Pause,
    Freeze,
    Suspend,
    Kill,
    Reboot,
    TableLost,
    HandOver,
    HandOverLate,
    Release,
    Slew,
    /// Another machine takes the node's place, with its disk, and the old one runs on behind a cut.
    Replaced,
}

/// All of them.
pub(crate) const FAULTS: [Fault; 13] = [
    Fault::OneWayCut,
    Fault::NodeCut,
    Fault::Pause,
    Fault::Freeze,
    Fault::Suspend,
    Fault::Kill,
    Fault::Reboot,
    Fault::TableLost,
    Fault::HandOver,
    Fault::HandOverLate,
    Fault::Release,
    Fault::Slew,
    Fault::Replaced,
];

/// What is taken out of the world around the rule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mutation {
    None,
    /// A started daemon forgets which epochs were announced.
    EpochsRepeat,
    /// A view is installed as soon as it is announced here.
    InstallEarly,
    /// A start without pins does not wait.
    QuietSkipped,
    /// A daemon that dies while it waits leaves nothing of the wait.
    QuietForgotten,
    /// The gate does not look at the latch.
    LatchIgnored,
    /// A daemon that finds pins clears the promises.
    PromisesForgotten,
    /// Frames of and to any life are taken.
    OldLives,
    /// A program reads the generation after the view.
    GenerationLast,
    /// A program that completes a probe reads the latch before the clock.
    LatchFirst,
    /// A hand-over is adopted after its time.
    LateAdopted,
    /// A hand-over goes on with what was let go of.
    ReleasedAdopted,
    /// A daemon that finds pins leaves the gates as they are.
    AdoptedOpen,
    /// A release lets go of the gates after it was said.
    ReleaseSaidFirst,
    /// The gate does not look at the end of the lease.
    EndIgnored,
    /// A node's clock stands while it is suspended.
    ClockStops,
    /// Frames that return an old stamp are taken for fresh.
    StaleTaken,
    /// Frames whose number does not rise are taken.
    ReplaysTaken,
    /// A node announces lower ids, too.
    IdsFall,
    /// A node installs any view that it has announced, not only the last one.
    InstallOlder,
    /// What another life of a member has announced counts.
    OldAcks,
    /// A view is said to be announced before it is.
    AnnounceSaidFirst,
    /// The granter does not look at its latch.
    GranterIgnoresLatch,
    /// A daemon that takes over does not announce anew.
    TakenOverSilently,
    /// The gate lets pass whoever has a lease, owner or not.
    GateOfAnybody,
    /// Services are started, and their gates opened, before all members have said what they run.
    ReportsSkipped,
    /// The last view that was installed counts, whatever votes it has.
    FrontOfAnyView,
    /// The votes after count alone as soon as somebody has counted both.
    DoneEarly,
}

/// How a history goes.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) nodes: usize,
    pub(crate) links: usize,
    pub(crate) resources: usize,
    /// How votes are counted before a change of them, while it lasts, and after it.
    pub(crate) ballots: [Arc<Ballot>; 3],
    /// There is such a change.
    pub(crate) changes: bool,
    pub(crate) lease_us: u32,
    pub(crate) lease_long_us: u32,
    pub(crate) end_ns: u64,
    pub(crate) loss_permille: u64,
    pub(crate) late_permille: u64,
    pub(crate) twice_permille: u64,
    pub(crate) fault_every_ns: u64,
    pub(crate) propose_every_ns: u64,
    /// How often a run or the daemon is held up, per point where it can be.
    pub(crate) held_permille: u64,
    /// The same for a run that has heard that a peer is gone.
    pub(crate) held_ended_permille: u64,
    /// A daemon that lets go is held up in it.
    pub(crate) slow_release: bool,
    /// Daemons come back, and handshakes are done, within an interval.
    pub(crate) quick: bool,
    /// A service is run that no view gives to anybody. Epochs then rise with every announcement, as membership has it.
    pub(crate) services: bool,
    /// Clocks at their limits only.
    pub(crate) extremes: bool,
    /// How far clocks are off, and how far the daemons assume, in percent.
    pub(crate) drift: (u8, u8),
    /// Weights of [`FAULTS`].
    pub(crate) weights: [u64; FAULTS.len()],
}

impl Plan {
    pub(crate) fn new(dice: &mut SplitMix) -> Self {
        let nodes = match dice.within(0, 100) {
            0..15 => 2,
            15..60 => 3,
            60..80 => 4,
            80..93 => 5,
            _ => 6 + dice.index(4),
        };
        let mut votes = [0; NODES_MAX];
        let odd = dice.permille(250);
        for votes in &mut votes[..nodes] {
            *votes = if odd { dice.within(0, 4) as u8 } else { 1 };
        }
        if votes.iter().all(|votes| *votes == 0) {
            votes[0] = 1;
        }
        let lease_us = 1000 * dice.within(3, 6) as u32;
        let mut weights = [4, 6, 4, 5, 3, 6, 2, 2, 2, 1, 2, 3, 1];
        for weight in &mut weights {
            // Each history has its own mixture, and some have none of a kind.
            *weight *= dice.within(0, 4);
        }
        weights[1] += 1;
        let calm = dice.permille(500);
        let held_permille = if dice.permille(300) { dice.within(5, 100) } else { 0 };
        Self {
            nodes,
            links: if nodes > 5 { 1 } else { [1, 1, 2, 2, 3][dice.index(5)] },
            resources: 1 + dice.index(RESOURCES_MAX),
            ballots: ballots(&votes, &votes),
            changes: false,
            lease_us,
            lease_long_us: lease_us * 3 / 2,
            end_ns: INTERVAL_NS * dice.within(30, 61),
            loss_permille: if calm { 10 } else { dice.within(0, 300) },
            late_permille: if calm { 10 } else { dice.within(0, 200) },
            twice_permille: dice.within(0, 60),
            fault_every_ns: INTERVAL_NS * dice.within(3, 12),
            propose_every_ns: INTERVAL_NS * dice.within(1, 6),
            held_permille,
            held_ended_permille: held_permille * dice.within(1, 6),
            slow_release: false,
            quick: dice.permille(300),
            services: false,
            extremes: dice.permille(300),
            drift: (DRIFT_MAX_PERCENT, DRIFT_MAX_PERCENT),
            weights,
        }
    }

    /// How votes are counted under a view.
    pub(crate) fn ballot(&self, view: &View) -> &Arc<Ballot> {
        &self.ballots[view.config().clamp(1, 3) as usize - 1]
    }

    /// No fault of this kind.
    pub(crate) fn never(&mut self, fault: Fault) {
        for (weight, kind) in self.weights.iter_mut().zip(FAULTS) {
            if kind == fault {
                *weight = 0;
            }
        }
    }

    /// More of these faults than of all others.
    pub(crate) fn favour(&mut self, faults: &[Fault]) {
        for (weight, fault) in self.weights.iter_mut().zip(FAULTS) {
            if faults.contains(&fault) {
                *weight = 40;
            }
        }
    }
}

/// Views of version 1 are counted by the votes before, those of version 3 by the votes after, and those in between by both.
pub(crate) fn ballots(before: &[u8; NODES_MAX], after: &[u8; NODES_MAX]) -> [Arc<Ballot>; 3] {
    [Ballot::majority(before), Ballot::joint(before, after), Ballot::majority(after)].map(Arc::new)
}
