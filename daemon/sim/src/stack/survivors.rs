//! Histories in which a node goes on alone: one of two, and the last of three after a recovery.

use ringbeat_core::mutation::{ClusterMutation, Mutation};

use crate::splitmix::SplitMix;
use crate::stack::scenes::{FENCED, caught, holds};
use crate::stack::{Seed, Tally, history};
use crate::world::plan::{Fault, MS};
use crate::world::story::{self, Deed, Odds, Story};

const HISTORIES: u64 = 150;

/// A cluster with one `[[address]]`, in which nothing goes wrong yet.
fn quiet(seed: u64, nodes: u8) -> Seed {
    let mut dice = SplitMix::new(seed ^ 0x736f_6c65);
    let mut plan = story::plan(&mut dice);
    (plan.nodes, plan.votes, plan.resources) = (nodes, vec![1; usize::from(nodes)], 1);
    (plan.two_node, plan.trouble_ns, plan.slow_permille) =
        (nodes == 2 && seed.is_multiple_of(2), 5000 * MS, 0);
    plan.faults.clear();
    let story = Story::new(&mut dice, &plan);
    let story =
        Story { witness: None, deeds: Vec::new(), traps: Vec::new(), armed: 0, late_permille: 0, ..story };
    Seed { plan, story, dice }
}

/// Two nodes that shut down, crash and lose each other in turn. Their fence devices mostly fail.
fn pair(number: u64) -> Seed {
    let mut seed = quiet(number, 2);
    seed.story.devices = Odds { fails: 900, hangs: 0, lies: 0 };
    let dice = &mut seed.dice;
    let is_scripted = number.is_multiple_of(3);
    if is_scripted {
        // Node 1 returns to the survivor without getting the state, and hears its daemon die. That restarts behind a cut.
        let faults = [
            (600, 200, Fault::Leave(1)),
            (750, 700, Fault::RingOnly(0, 1)),
            (1200, 300, Fault::Kill(0)),
            (1350, 1000, Fault::Parted(1)),
        ];
        let jittered = faults
            .map(|(at_ms, lasts_ms, fault)| (dice.within(at_ms, at_ms + 50) * MS, lasts_ms * MS, fault));
        seed.plan.faults.extend(jittered);
    }
    for _ in 0..if is_scripted { dice.within(0, 4) } else { dice.within(4, 14) } {
        let slot = dice.index(2) as u8;
        let faults =
            [Fault::Kill(slot), Fault::Leave(slot), Fault::Parted(1), Fault::RingOnly(slot, 1 - slot)];
        let fault = if dice.permille(100) { Fault::Crash(slot) } else { faults[dice.index(faults.len())] };
        seed.plan.faults.push((dice.within(400, 4000) * MS, dice.within(1, 1200) * MS, fault));
    }
    seed
}

/// Node 0 is cut off, and the others go through more views than it does. They crash, and node 0 is recovered and changed.
fn last_of_three(number: u64) -> Seed {
    let mut seed = quiet(number, 3);
    seed.story.devices = Odds { fails: 1000, hangs: 0, lies: 0 };
    seed.story.agents = Odds::default();
    seed.plan.loss_permille = 0;
    let faults = [
        (600, 1500, Fault::Parted(1)),
        (800, 50, Fault::Leave(2)),
        (2000, 2500, Fault::Crash(1)),
        (2000, 2500, Fault::Crash(2)),
    ];
    seed.plan.faults = faults.map(|(at_ms, lasts_ms, fault)| (at_ms * MS, lasts_ms * MS, fault)).to_vec();
    seed.story.deeds = vec![(2400 * MS, Deed::Recover(0)), (2800 * MS, Deed::Apply(0))];
    seed
}

/// The same, and the others come back without a way to the survivor's ring: they get its epochs, and not its state.
fn firewalled_survivor(number: u64) -> Seed {
    let mut seed = last_of_three(number);
    seed.plan.faults.extend([1, 2].map(|from| (4400 * MS, 2500 * MS, Fault::RingOnly(from, 0))));
    seed.plan.trouble_ns = 7000 * MS;
    seed
}

/// The same, and the survivor's daemon dies meanwhile: the others settle on their old state under those epochs.
fn interrupted_return(number: u64) -> Seed {
    let mut seed = firewalled_survivor(number);
    seed.plan.faults.push((5500 * MS, 1000 * MS, Fault::Kill(0)));
    // Their return to service is an administrator's risk; only the state is looked at.
    (seed.plan.resources, seed.story.desired) = (0, vec![std::sync::Arc::default(); 2]);
    seed
}

/// The others return while the survivor's disk refuses every write. It is rebooted, and comes up behind a cut.
fn failed_disk(number: u64) -> Seed {
    let mut seed = last_of_three(number);
    let faults =
        [(4300, 1900, Fault::DiskFails(0)), (6000, 1000, Fault::Crash(0)), (6500, 2500, Fault::Parted(1))];
    seed.plan.faults.extend(faults.map(|(at_ms, lasts_ms, fault)| (at_ms * MS, lasts_ms * MS, fault)));
    seed.story.deeds.extend([5000, 7500].map(|at_ms| (at_ms * MS, Deed::Apply(0))));
    seed.plan.trouble_ns = 9500 * MS;
    seed
}

/// A node is alone behind a blocked ring port, and an administrator there declares the others off.
fn mistaken_recovery(number: u64) -> Seed {
    let slot = (number % 3) as u8;
    let blocked = [1, 2].map(|step| (600, 4000, Fault::RingOnly((slot + step) % 3, slot)));
    let mut seed = Seed::quiet(number, 3, FENCED).with(blocked);
    seed.story.devices.fails = 1000;
    seed.story.deeds.push((seed.dice.within(3500, 4000) * MS, Deed::Recover(slot)));
    (seed.plan.resources, seed.plan.trouble_ns) = (1, 5000 * MS);
    // Only a view that is announced at once can overtake the loss of the ring.
    seed.plan.has_ungated_clients = number % 2 == 1;
    seed
}

/// One of two daemons dies without fencing, and its agent's resource runs on.
fn ungated(number: u64) -> Seed {
    let mut seed = Seed::quiet(number, 2, FENCED).edit(0, |desired| desired.cluster.stonith_enabled = false);
    seed.plan.two_node = false;
    seed.with([(1500, 1500, Fault::Kill((number % 2) as u8))])
}

#[test]
fn no_node_acts_on_authority_that_it_cannot_prove() {
    [mistaken_recovery, ungated].into_iter().for_each(|seed| holds(50, seed));
}

caught! {
    survivor_outrun: one_line by SurvivorOutrun in failed_disk;
    heard_confirmed: truly_off by HeardConfirmed in mistaken_recovery;
    ring_loss_missed: ring_goes_on by RingLossMissed in |number| mistaken_recovery(number + 120);
    ungated_started: fence_before_start by UngatedStarted in ungated;
}

/// The promises that some history breaks.
fn broken(seeds: fn(u64) -> Seed, histories: u64, mutation: Mutation) -> Vec<(u64, &'static str, String)> {
    let mut tally = Tally::default();
    let of_seed = |number| {
        history(&seeds(number), mutation, &mut tally).0.into_iter().map(move |it| (number, it.0, it.1))
    };
    let broken = (0..histories).flat_map(of_seed).collect();
    assert!(tally.met.survived >= histories / 2, "hardly a survivor: {tally:?}");
    broken
}

#[test]
fn two_nodes_never_both_go_on_alone() {
    holds(5 * HISTORIES, pair);
}

#[test]
fn a_node_that_is_not_current_must_not_go_on_alone() {
    let broken = broken(pair, HISTORIES, Mutation::Cluster(ClusterMutation::StaleSurvives));
    assert!(broken.iter().any(|(_, promise, _)| *promise == "one_holder"), "{broken:?}");
}

#[test]
fn a_survivor_behind_a_firewall_is_not_served_beside() {
    assert_eq!(broken(firewalled_survivor, 10, Mutation::None), []);
}

#[test]
fn a_recovery_outranks_later_epochs() {
    holds(50, interrupted_return);
}

#[test]
fn a_recovery_outlasts_the_return_of_the_others() {
    assert_eq!(broken(last_of_three, 20, Mutation::None), []);
    let broken = broken(last_of_three, 20, Mutation::Cluster(ClusterMutation::RecoveryInPlace));
    assert!(broken.iter().any(|(_, promise, _)| *promise == "kept"), "{broken:?}");
}

#[test]
fn the_others_wait_until_a_survivor_has_given_up_its_role_on_disk() {
    holds(50, failed_disk);
    for mutation in [
        Mutation::Cluster(ClusterMutation::GivenUpInMemory),
        Mutation::Cluster(ClusterMutation::SurvivorForgotten),
    ] {
        let broken = broken(failed_disk, 10, mutation);
        assert!(broken.iter().any(|(_, promise, _)| *promise == "one_holder"), "{mutation:?}: {broken:?}");
    }
}
