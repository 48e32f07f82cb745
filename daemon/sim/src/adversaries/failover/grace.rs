//! Histories about the grace period: short outages are ridden out, and the wait always ends.

use std::sync::Arc;

use ringbeat_core::mutation::Mutation;
use ringbeat_core::policy::desired::{Desired, Kind, Location, NoQuorumPolicy};
use ringbeat_core::policy::score::Score;

use crate::adversaries::failover::mutants::{misses, simple};
use crate::adversaries::failover::plan::{Fault, MS, Plan};
use crate::adversaries::failover::{Without, history, plan_of};
use crate::runner::seeds;

fn configure(plan: &mut Plan, change: impl Fn(&mut Desired)) {
    plan.desired.iter_mut().for_each(|desired| change(Arc::make_mut(desired)));
}

/// Any cluster, and nothing but outages of up to 2.5 s under the default grace period.
fn blips(plan: &mut Plan) {
    let blip = |(number, (at_ns, _)): (u64, &(u64, Fault))| {
        let ms = 5 + at_ns % 2496;
        let fault =
            if (at_ns / MS).is_multiple_of(2) { Fault::Blackout(ms) } else { Fault::Parted(at_ns >> 8, ms) };
        ((4000 + 4000 * number) * MS, fault)
    };
    plan.faults = (0..4).zip(&plan.faults).map(blip).collect();
    plan.calm_ns = (4000 + 4000 * plan.faults.len() as u64) * MS;
    (plan.failing_permille, plan.hanging_permille, plan.is_noisy, plan.has_only_blips) = (0, 0, false, true);
    configure(plan, |desired| {
        (desired.cluster.grace_period_ms, desired.cluster.node_failure_threshold) = (3000, 0);
        desired.defaults.takeover_delay_ms = None;
        // Whatever is ordered after a service restarts when that moves.
        if desired.resources.get(1).is_some_and(|first| first.kind == Some(Kind::Service)) {
            desired.orders.clear();
        }
    });
}

/// The third node runs a resource that needs fencing, and has to be fenced before all is well again.
fn lost_for_good(plan: &mut Plan, grace_ms: u64, faults: &[(u64, Fault)]) {
    simple(plan, faults);
    (plan.calm_ns, plan.late_ns, plan.armed, plan.must_fence) = (14_000 * MS, MS, 0, true);
    configure(plan, |desired| {
        (desired.cluster.grace_period_ms, desired.cluster.node_failure_threshold) = (grace_ms, 0);
        let resource = &mut desired.resources[0];
        (resource.kind, resource.agent) = (Some(Kind::Ocf), Some("heartbeat:Dummy".to_string()));
        let (resource, node, score) = (resource.name.clone(), Some("n2".to_string()), Some(Score::new(100)));
        desired.locations.push(Location {
            name: "there".to_string(),
            resource,
            node,
            score,
            ..Location::default()
        });
    });
}

/// It is always back in time, and never for long.
fn flapping(plan: &mut Plan) {
    let faults: Vec<_> = (0..45).map(|number| (2000 + 250 * number, Fault::Parted(0b100, 200))).collect();
    lost_for_good(plan, 300, &faults);
}

/// No daemon of the two others lives as long as the grace period.
fn restarting_coordinator(plan: &mut Plan) {
    let kills = (0..17).map(|number| (2100 + 700 * number, Fault::Kill(number as u8 % 2)));
    let faults: Vec<_> = std::iter::once((2000, Fault::Parted(0b100, 20_000))).chain(kills).collect();
    lost_for_good(plan, 1500, &faults);
}

/// Only its watchdog can fence a node, and is fed through the grace period.
fn extended_watchdog(plan: &mut Plan) {
    simple(plan, &[(1500, Fault::Parted(0b001, 4000))]);
    (plan.unfenced_permille, plan.armed, plan.watchdog_ms, plan.calm_ns) = (1000, 0b111, 200, 6000 * MS);
    configure(plan, |desired| {
        (desired.cluster.stonith_watchdog_timeout_ms, desired.cluster.grace_period_ms) = (200, 1500);
        desired.cluster.no_quorum_policy = NoQuorumPolicy::Freeze;
    });
}

fn holds(tune: fn(&mut Plan), histories: u64) {
    for seed in seeds(histories) {
        let (mut plan, dice) = plan_of(seed);
        tune(&mut plan);
        if !history(plan.clone(), dice.clone(), Without::default(), false).wrong.is_empty() {
            let world = history(plan, dice, Without::default(), true);
            panic!(
                "{}\nseed {seed}: {:?}\n{:?}",
                world.trace.unwrap_or_default().join("\n"),
                world.plan,
                world.wrong
            );
        }
    }
}

#[test]
fn short_outages_are_ridden_out() {
    holds(blips, 200);
}

#[test]
fn the_wait_ends() {
    holds(flapping, 30);
    holds(restarting_coordinator, 30);
}

#[test]
fn an_extended_watchdog_is_waited_for() {
    holds(extended_watchdog, 100);
}

#[test]
fn each_rule_is_needed() {
    type Tune = fn(&mut Plan);
    let cases: [(&str, Mutation, Tune); 6] = [
        ("undisturbed", Mutation::FencedAtOnce, blips),
        ("undisturbed", Mutation::StoppedAtOnce, blips),
        ("undisturbed", Mutation::RejoinUnawaited, blips),
        ("fenced_in_time", Mutation::FlappingForgiven, flapping),
        ("fenced_in_time", Mutation::AbsenceUnshared, restarting_coordinator),
        ("fence_before_start", Mutation::ExtensionUnawaited, extended_watchdog),
    ];
    for (promise, mutation, tune) in cases {
        misses(promise, Without { mutation, look: false }, tune);
    }
}
