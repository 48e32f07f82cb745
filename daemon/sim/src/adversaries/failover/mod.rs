//! Failover in simulated clusters: an adversary chooses the views, agents fail and hang, machines die in the middle.
//!
//! Views and the order of messages are given as the ring promises them, so this is about the coordinator alone;
//! `cluster` has the machines below it. `cargo xtask sim --only failover` runs this with many seeds; `RINGBEAT_SEED=123 cargo test
//! -p ringbeat-sim failover::services_ -- --nocapture` runs one history of each kind and prints it.

pub(crate) mod agents;
mod crash_loops;
mod grace;
mod invariants;
mod mutants;
mod plan;
mod refused_starts;
mod ring;
mod unfence;
pub(crate) mod wanted;
mod world;

use std::collections::BTreeSet;

use ringbeat_core::mutation::Mutation;

use crate::adversaries::failover::invariants::Broken;
use crate::adversaries::failover::plan::{MS, Plan};
use crate::adversaries::failover::world::{Counts, World};
use crate::runner::Stopwatch;
use crate::runner::{seeds, setting};
use crate::splitmix::SplitMix;

/// Histories by default.
const HISTORIES: u64 = 3000;

/// How a history is drawn.
type Draw = fn(&mut SplitMix) -> Plan;

/// What is taken out.
#[derive(Clone, Copy, Debug, Default)]
struct Without {
    mutation: Mutation,
    /// The driver's look at the view before it acts.
    look: bool,
}

fn plan_of(seed: u64) -> (Plan, SplitMix) {
    drawn(Plan::new, seed)
}

fn drawn(draw: Draw, seed: u64) -> (Plan, SplitMix) {
    let mut dice = SplitMix::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x6661_696c);
    (draw(&mut dice), dice)
}

fn history(plan: Plan, dice: SplitMix, without: Without, is_traced: bool) -> World {
    let mut world = World::new(plan, dice, without.mutation, without.look, is_traced);
    world.run();
    world
}

/// The same history with as few faults as it takes to break the same promise.
fn shrink(draw: Draw, seed: u64, promise: &str) -> (Plan, Vec<Broken>, Vec<String>) {
    let ((mut plan, dice), without) = (drawn(draw, seed), Without::default());
    let breaks = |plan: &Plan| {
        let world = history(plan.clone(), dice.clone(), without, false);
        world.wrong.iter().any(|(name, _)| *name == promise)
    };
    let mut at = 0;
    while at < plan.faults.len() {
        let mut less = plan.clone();
        less.faults.remove(at);
        if breaks(&less) { plan = less } else { at += 1 }
    }
    let simpler: [fn(&mut Plan); 4] = [
        |plan| plan.failing_permille = 0,
        |plan| plan.hanging_permille = 0,
        |plan| plan.unfenced_permille = 0,
        |plan| plan.late_ns = MS,
    ];
    for simplify in simpler {
        let mut less = plan.clone();
        simplify(&mut less);
        if breaks(&less) {
            plan = less;
        }
    }
    let world = history(plan.clone(), dice, without, true);
    (plan, world.wrong, world.trace.unwrap_or_default())
}

#[test]
fn services_survive() {
    survive(Plan::new);
}

/// Of two nodes either goes on alone, and nothing ever runs on both.
#[test]
fn services_of_a_pair_survive() {
    survive(Plan::pair);
}

/// Whoever cannot read what is wanted gives away what it has, and coordinates nothing.
#[test]
fn services_of_mixed_builds_survive() {
    survive(Plan::mixed);
}

/// Histories of which none breaks a promise.
fn survive(draw: Draw) {
    if let Some(seed) = setting("RINGBEAT_SEED") {
        let (plan, dice) = drawn(draw, seed);
        let world = history(plan, dice, Without::default(), true);
        println!("{}\n{:?}", world.trace.unwrap_or_default().join("\n"), world.counts);
        return assert!(world.wrong.is_empty(), "seed {seed}: {:?}", world.wrong);
    }
    let (watch, most) = (Stopwatch::start(), setting("RINGBEAT_MINUTES"));
    let (mut all, mut met, mut histories) = (Counts::default(), BTreeSet::new(), 0u64);
    let mut armed = 0;
    for seed in seeds(HISTORIES) {
        if watch.is_over(most) {
            break;
        }
        let (plan, dice) = drawn(draw, seed);
        let world = history(plan, dice, Without::default(), false);
        if let Some((promise, _)) = world.wrong.first() {
            let (plan, wrong, trace) = shrink(draw, seed, promise);
            let wrong: Vec<String> = wrong.iter().map(|(name, how)| format!("{name}: {how}")).collect();
            panic!("{}\nseed {seed}, shrunk: {plan:?}\n{}", trace.join("\n"), wrong.join("\n"));
        }
        histories += 1;
        met.extend(world::kinds(&world.plan));
        armed |= world.plan.armed;
        let counts = world.counts;
        all.views += counts.views;
        all.acts += counts.acts;
        all.refused += counts.refused;
        all.fenced += counts.fenced;
        all.compared += counts.compared;
        all.shut += counts.shut;
        all.watched += counts.watched;
        all.events += counts.events;
        all.settled_ns = all.settled_ns.max(counts.settled_ns);
        all.acts_calm = all.acts_calm.max(counts.acts_calm);
    }
    println!("{histories} histories: {all:?}");
    if histories >= 1000 {
        let much = all.refused > 0
            && all.shut > histories
            && (all.watched > 0 || armed == 0)
            && all.fenced > histories / 10
            && all.acts > 10 * histories;
        assert!(met.len() == 9 && much, "not all was met: {met:?}, {all:?}");
    }
}
