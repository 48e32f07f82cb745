//! Each promise has a clause without which some history breaks it.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringbeat_core::mutation::Mutation;
use ringbeat_core::policy::desired::{Kind, NoQuorumPolicy, Resource, Role};

use crate::adversaries::failover::plan::{Fault, MS, Plan};
use crate::adversaries::failover::{Without, history, plan_of};

/// Histories in which a missing clause must show.
const BOUND: u64 = 5000;

/// Three nodes with one resource, and nothing goes wrong but what is said here. Without quorum they keep what they
/// have.
pub(crate) fn simple(plan: &mut Plan, faults: &[(u64, Fault)]) {
    for desired in &mut plan.desired {
        let desired = Arc::make_mut(desired);
        desired.resources.truncate(1);
        desired.groups.clear();
        desired.clones.clear();
        desired.orders.clear();
        desired.colocations.clear();
        desired.locations.clear();
        desired.resources[0].meta.target_role = None;
        desired.cluster.no_quorum_policy = NoQuorumPolicy::Freeze;
        (desired.cluster.grace_period_ms, desired.defaults.takeover_delay_ms) = (0, None);
    }
    (plan.nodes, plan.witness, plan.calm_ns) = (3, None, 3500 * MS);
    (plan.failing_permille, plan.hanging_permille, plan.unfenced_permille) = (0, 0, 0);
    plan.faults = faults.iter().map(|(at_ms, fault)| (at_ms * MS, *fault)).collect();
}

/// A node is cut off just when it starts something.
fn cut_off(plan: &mut Plan) {
    let later_ms = plan.calm_ns / MS % 60;
    simple(plan, &[(1500, Fault::Change), (1500 + later_ms, Fault::Parted(0b001, 500))]);
    plan.late_ns = 20 * MS;
}

/// The coordinator stands still just when it starts something that only the lease keeps single.
fn frozen(plan: &mut Plan) {
    let later_ms = plan.calm_ns / MS % 60;
    simple(plan, &[(1500, Fault::Change), (1500 + later_ms, Fault::Freeze(0, 200))]);
    for desired in &mut plan.desired {
        let resource = &mut Arc::make_mut(desired).resources[0];
        (resource.kind, resource.agent) = (Some(Kind::Service), None);
    }
    plan.late_ns = 20 * MS;
}

/// The first node runs nothing, and is cut off. The second one leaves, so the third one gets what it had; then that one
/// is cut off, and the second one, which has forgotten, is with the first one, which never knew.
fn forgotten(plan: &mut Plan) {
    let faults = [
        (800, Fault::Crash(0)),
        (2000, Fault::Parted(0b001, 2000)),
        (2050, Fault::Leave(1)),
        (2200, Fault::Parted(0b100, 1000)),
    ];
    simple(plan, &faults);
    plan.late_ns = MS;
}

/// The first node is cut off, so the second one gets what it had. Then the witness, which keeps no record, changes sides.
fn witnessed(plan: &mut Plan) {
    simple(plan, &[(1500, Fault::Parted(0b001, 900)), (2000, Fault::Parted(0b010, 1400))]);
    (plan.witness, plan.witness_entries_max, plan.late_ns) = (Some(2), 0, MS);
}

/// A node is cut off for long, nobody can fence it, and its watchdog is not armed.
fn unwatched(plan: &mut Plan) {
    simple(plan, &[(1500, Fault::Parted(0b001, 1900))]);
    (plan.unfenced_permille, plan.armed, plan.watchdog_ms) = (1000, 0, 200);
    for desired in &mut plan.desired {
        Arc::make_mut(desired).cluster.stonith_watchdog_timeout_ms = 200;
    }
}

/// The holder of an address is cut off, and keeps it. Meanwhile it gets another name, and another holder.
fn renamed(plan: &mut Plan) {
    // If the others have already started it under the old name, that name alone keeps the gate shut.
    let later_ms = 1 + plan.calm_ns / MS % 60;
    simple(plan, &[(1500, Fault::Parted(0b001, 900)), (1500 + later_ms, Fault::Change)]);
    for (desired, name) in plan.desired.iter_mut().zip(["old", "new"]) {
        let desired = Arc::make_mut(desired);
        // Else it would be stopped before it can meet the others.
        desired.cluster.stop_orphan_resources = false;
        desired.resources[0] = Resource {
            name: name.to_string(),
            kind: Some(Kind::Address),
            parameters: [("address", "192.0.2.1/24"), ("interface", "eth0")]
                .map(|(name, value)| (name.to_string(), value.into()))
                .into(),
            ..Resource::default()
        };
    }
}

/// Agents say at each look how much they want to be promoted.
fn noisy(plan: &mut Plan) {
    plan.is_noisy = true;
}

/// The first node cannot read the second state until all is well, and coordinates from then on.
fn mixed(plan: &mut Plan) {
    plan.blind = 0b1;
    plan.faults.push((plan.calm_ns - 100 * MS, Fault::Change));
}

/// Two nodes lose one another, and then both are to start what ran nowhere.
fn halves(plan: &mut Plan) {
    simple(plan, &[(1500, Fault::Parted(0b01, 900)), (1600, Fault::Change)]);
    (plan.nodes, plan.is_pair, plan.armed) = (2, true, 0);
    Arc::make_mut(&mut plan.desired[0]).resources[0].meta.target_role = Some(Role::Stopped);
}

pub(crate) fn misses(promise: &str, without: Without, tune: fn(&mut Plan)) {
    misses_from(0, promise, without, tune);
}

/// The same where few histories show it: the search begins shortly before one that is known to.
fn misses_from(first: u64, promise: &str, without: Without, tune: fn(&mut Plan)) {
    let mut others = BTreeSet::new();
    for seed in first..first + BOUND {
        let (mut plan, dice) = plan_of(seed);
        tune(&mut plan);
        let world = history(plan, dice, without, false);
        if let Some((_, how)) = world.wrong.iter().find(|(name, _)| *name == promise) {
            let how = how.lines().next().unwrap_or_default();
            return println!("{without:?}: {promise}, at seed {seed}: {how}; before that {others:?}");
        }
        others.extend(world.wrong.iter().map(|(name, _)| *name));
    }
    panic!("{promise} holds {without:?} in {BOUND} histories; broken are {others:?}");
}

macro_rules! missed {
    ($($test:ident: $promise:ident by $mutation:ident $(in $tune:ident)? $(, from $first:literal)?;)*) => {
        $(
            #[test]
            fn $test() {
                let tune: &[fn(&mut Plan)] = &[$($tune)?];
                let without = Without { mutation: Mutation::$mutation, look: false };
                let first: &[u64] = &[$($first)?];
                let first = first.first().copied().unwrap_or(0);
                misses_from(first, stringify!($promise), without, tune.first().copied().unwrap_or(|_| {}));
            }
        )*
    };
}

missed! {
    old_orders_obeyed: nothing_old by OldOrdersObeyed;
    former_obeyed: single_active by FormerObeyed in mixed, from 460;
    orders_overtaken: single_active by OrdersOvertaken in noisy, from 290;
    ordered_unsafe: fence_before_start by OrderedUnsafe in cut_off;
    planned_early: single_active by PlannedEarly, from 2970;
    doubt_forgotten: fence_before_start by DoubtForgotten in forgotten;
    forgotten_untold: fence_before_start by ForgottenUntold in witnessed;
    own_memory_kept: same_status by OwnMemoryKept;
    lost_is_clean: fence_before_start by LostIsClean;
    flight_forgotten: single_active by FlightForgotten;
    surprises_ignored: progress by SurprisesIgnored;
    opened_early: single_served by OpenedEarly;
    name_alone: single_served by NameAlone in renamed;
    turn_ignored: in_turn by TurnIgnored;
    unarmed_counts: fence_before_start by UnarmedCounts in unwatched;
    others_idle: fence_before_start by OthersIdle in halves;
}

/// What `forgotten_untold` shows is the mutation's doing: few drawn histories have a witness that changes sides.
#[test]
fn a_witness_that_says_so_may_forget() {
    for seed in crate::runner::seeds(BOUND / 10) {
        let (mut plan, dice) = plan_of(seed);
        witnessed(&mut plan);
        let world = history(plan, dice, Without::default(), false);
        assert!(world.wrong.is_empty(), "seed {seed}: {:?}", world.wrong);
    }
}

/// A daemon that stood still obeys what has come meanwhile, though the others have gone on.
#[test]
fn view_not_looked_at() {
    misses("single_active", Without { look: true, ..Without::default() }, frozen);
}
