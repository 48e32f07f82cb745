//! Each promise has a clause without which some history breaks it.

use ringbeat_common::lease::{self, Counted, Rule, Whole};

use crate::cluster::{Tally, Without, history, plan_of};
use crate::runner::assert_caught;
use crate::table::Functions;
use crate::world::plan::{Fault, MS, Plan};

/// Histories in which a missing clause must show.
const BOUND: u64 = 3000;

/// The lease's rule, and who owned an address goes on until it installs the next view.
#[derive(Clone, Copy, Debug)]
struct ClosedLate;

impl Rule for ClosedLate {
    const CLOSE_AT_ANNOUNCE: bool = false;
}

/// The lease's rule, and what was promised to others is not waited for.
#[derive(Clone, Copy, Debug)]
struct GrantedEarly;

impl Rule for GrantedEarly {
    const GRANT_WAITS: bool = false;
    const OWN_VOTE_WAITS: bool = false;
}

/// The lowest of three nodes is cut off again and again, and gets its addresses back; messages come late, and clocks are as
/// wrong as they may be.
fn moving(plan: &mut Plan) {
    (plan.nodes, plan.links, plan.resources, plan.failback) = (3, 1, 1, true);
    (plan.votes, plan.drift, plan.slow_permille) = (vec![1; 3], 110_000, 0);
    (plan.loss_permille, plan.late_permille, plan.talk_ns) = (0, 200, 20 * MS);
    plan.faults = (0..5).map(|at| ((40 + 70 * at) * MS, 30 * MS, Fault::Parted(0b001))).collect();
    plan.list_change = None;
    (plan.trouble_ns, plan.lasting, plan.next, plan.reloaded) = (400 * MS, None, None, None);
}

/// Three nodes, and nothing goes wrong.
fn calm(plan: &mut Plan) {
    moving(plan);
    plan.faults.clear();
    (plan.late_permille, plan.interval_ns) = (0, 2 * MS);
}

/// The ring's frames do not reach the last of three nodes for a long time.
fn firewalled(plan: &mut Plan) {
    calm(plan);
    plan.faults = [0, 1].map(|from| (200 * MS, 2600 * MS, Fault::RingOnly(from, 2))).to_vec();
    plan.trouble_ns = 2900 * MS;
}

/// The same of two nodes, of which neither can do without the other.
fn firewalled_pair(plan: &mut Plan) {
    firewalled(plan);
    (plan.nodes, plan.votes, plan.faults) =
        (2, vec![1; 2], vec![(200 * MS, 2600 * MS, Fault::RingOnly(0, 1))]);
    // So there is no tie-breaking vote.
    plan.has_ungated_clients = true;
}

/// The last of three nodes gets a majority of the votes by a reload, and is cut off during the joint view. The other two crash
/// before their disks record that view, and so return with the old votes, of which they have a majority.
fn votes_interrupted(plan: &mut Plan) {
    calm(plan);
    (plan.next, plan.next_rule) = (Some(vec![1, 1, 3]), plan.rule());
    plan.reloaded = Some((plan.interval_ns, vec![0]));
    for slot in [0, 1] {
        plan.faults.push((300 * MS, MS, Fault::Reload(slot)));
        plan.faults.push((340 * MS, 100 * MS, Fault::DiskHangs(slot)));
        plan.faults.push((420 * MS, 30 * MS, Fault::Crash(slot)));
    }
    plan.faults.extend([(350 * MS, MS, Fault::Reload(2)), (400 * MS, 700 * MS, Fault::Parted(0b100))]);
    plan.trouble_ns = 1100 * MS;
}

/// The same, but the new majority is the address's holder. Its daemon stalls, so only its lease can close its gate.
fn holder_gets_the_votes(plan: &mut Plan) {
    votes_interrupted(plan);
    plan.next = Some(vec![3, 1, 1]);
    for (_, _, fault) in &mut plan.faults {
        *fault = match *fault {
            Fault::Reload(slot) => Fault::Reload(2 - slot),
            Fault::DiskHangs(slot) => Fault::DiskHangs(2 - slot),
            Fault::Crash(slot) => Fault::Crash(2 - slot),
            _ => Fault::Parted(0b001),
        };
    }
    plan.faults.push((399 * MS, 600 * MS, Fault::Pause(0)));
}

#[test]
fn an_interrupted_change_of_votes_leaves_one_holder() {
    for (seed, tune) in
        (0..10).flat_map(|seed| [votes_interrupted, holder_gets_the_votes].map(|tune| (seed, tune)))
    {
        let (mut plan, dice) = plan_of(seed);
        tune(&mut plan);
        assert_eq!(history(plan, dice, Without::nothing(), &mut Tally::default()).0, [], "seed {seed}");
    }
}

#[test]
fn a_blocked_ring_port_costs_neither_the_ring_nor_the_lease() {
    for (seed, tune) in (0..10).flat_map(|seed| [firewalled, firewalled_pair].map(|tune| (seed, tune))) {
        let (mut plan, dice) = plan_of(seed);
        tune(&mut plan);
        assert_eq!(history(plan, dice, Without::nothing(), &mut Tally::default()).0, [], "seed {seed}");
    }
}

/// Without a clause, some history must break just this promise; others may be broken, too.
fn misses(promise: &str, without: Without, tune: fn(&mut Plan)) {
    assert_caught(promise, BOUND, |seed| {
        let (mut plan, dice) = plan_of(seed);
        tune(&mut plan);
        history(plan, dice, without, &mut Tally::default()).0
    });
}

macro_rules! missed {
    ($($test:ident: $promise:ident by $mutation:ident $(in $tune:ident)?;)*) => {
        $(
            #[test]
            fn $test() {
                let without = Without { mutation: crate::mutations::$mutation.into(), ..Without::nothing() };
                let tune: &[fn(&mut Plan)] = &[$($tune)?];
                misses(stringify!($promise), without, tune.first().copied().unwrap_or(|_| {}));
            }
        )*
    };
}

missed! {
    roll_ignored: group_members by RollIgnored;
    ghosts_kept: group_company by GhostsKept;
    nothing_given: agreement by NothingGiven;
    ring_kept_when_lost: progress by RingKeptWhenLost;
    proposer_unnamed: view_agreement by ProposerUnnamed;
    ceiling_forgotten: rising by CeilingForgotten;
    install_early: one_holder by InstallEarly in moving;
    sent_before_announce: one_holder by SentBeforeAnnounce in moving;
    never_joint: one_holder by NeverJoint in holder_gets_the_votes;
    parted_early: one_holder by PartedEarly in votes_interrupted;
    reload_impatient: reload_waits by ReloadImpatient;
    terms_at_start: progress by TermsAtStart;
    ring_block_kept: ring_goes_on by RingBlockKept in firewalled;
    opened_unannounced: neighbour_cache by OpenedUnannounced in calm;
    ring_splits_all: served by RingSplitsAll in firewalled_pair;
}

#[test]
fn gates_closed_late() {
    misses("one_holder", Without { functions: Functions::of::<ClosedLate>(), ..Without::nothing() }, moving);
}

#[test]
fn granted_early() {
    misses(
        "one_holder",
        Without { functions: Functions::of::<GrantedEarly>(), ..Without::nothing() },
        moving,
    );
}

#[test]
fn nothing_counted() {
    let mut functions = Functions::whole();
    functions.count = |_, _, _, _, _, _| Counted::Same;
    misses("served", Without { functions, ..Without::nothing() }, calm);
}

/// The lease is 10 ms long, and now and then no grant is counted for a little longer.
#[test]
fn counted_with_gaps() {
    let mut functions = Functions::whole();
    functions.count = |words, serving, slot, view, stamp_ns, now_ns| {
        if now_ns / MS % 50 < 12 {
            return Counted::Same;
        }
        lease::count::<Whole, _>(words, serving, slot, view, stamp_ns, now_ns)
    };
    misses("kept", Without { functions, ..Without::nothing() }, calm);
}
