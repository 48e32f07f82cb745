//! The ordered ring in simulated worlds: loss, repetition, delay, cuts, pauses, crashes and restarts, under views as an
//! adversary likes them. What extended virtual synchrony promises must hold in each; `crate::invariants` has a file for each promise.
//!
//! `RINGBEAT_SEED=123 cargo test -p ringbeat-sim ring::the_promises -- --nocapture` runs one history and prints it;
//! `RINGBEAT_SEEDS=0..100000` runs more than usual, `RINGBEAT_NODES=16` rings of so many nodes. Each clause of the machine, left out, must be missed.

mod world;

use ringbeat_core::mutation::Mutation;

use crate::adversaries::ring::world::{Plan, World};
use crate::invariants;
use crate::invariants::{Broken, History};
use crate::runner::Stopwatch;
use crate::runner::{seeds, setting};
use crate::splitmix::SplitMix;

/// Histories by default.
const HISTORIES: u64 = 5000;
/// Histories in which a missing clause must show.
const BOUND: u64 = 20_000;

/// What a series has met.
#[derive(Debug, Default)]
struct Tally {
    histories: u64,
    stays: u64,
    messages: u64,
    transitional: u64,
    safe_transitional: u64,
    parted: u64,
    merged: u64,
    lost: u64,
    crashes: u64,
    frames: u64,
    slowest_ms: u64,
}

impl Tally {
    fn add(&mut self, history: &History<'_>) {
        for stay in &history.stays {
            self.stays += 1;
            self.messages += stay.messages.len() as u64;
            self.transitional += (stay.messages.len() - stay.regular) as u64;
            self.safe_transitional +=
                stay.messages[stay.regular..].iter().filter(|body| body.safe).count() as u64;
            self.parted += u64::from(stay.together.is_some_and(|together| together != stay.view.members));
            let merged = stay.next.zip(stay.together).is_some_and(|(next, set)| next.members & !set != 0);
            self.merged += u64::from(merged);
        }
    }
}

fn plan_of(seed: u64) -> (Plan, SplitMix) {
    let mut dice = SplitMix::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x7269_6e67);
    (Plan::new(&mut dice, setting("RINGBEAT_NODES").map(|nodes| nodes as u8)), dice)
}

/// One history: what is wrong with it, and its trace if that is wanted.
fn history(seed: u64, mutation: Mutation, is_loud: bool, tally: &mut Tally) -> (Vec<Broken>, Vec<String>) {
    let (plan, dice) = plan_of(seed);
    planned(plan, dice, mutation, is_loud, tally)
}

fn planned(
    plan: Plan,
    dice: SplitMix,
    mutation: Mutation,
    is_loud: bool,
    tally: &mut Tally,
) -> (Vec<Broken>, Vec<String>) {
    let text = format!("{plan:?}");
    let mut world = World::new(plan, mutation, dice);
    if is_loud {
        world.trace = Some(vec![text]);
    }
    let apart = world.run();
    tally.histories += 1;
    tally.lost += world.lost;
    tally.frames += world.frames;
    tally.slowest_ms = tally.slowest_ms.max(world.took_ns / 1_000_000);
    tally.crashes += world.logs.iter().filter(|log| log.has_died).count() as u64;
    let history = History::new(&world.logs);
    tally.add(&history);
    let mut broken = invariants::broken(&history, true);
    broken.extend(world.wrong.take().map(|wrong| ("frame", wrong)));
    broken.extend(apart.map(|apart| ("progress", apart)));
    (broken, world.trace.take().unwrap_or_default())
}

/// The same history with as little as it takes to break the same promise, and its trace.
fn shrink(seed: u64, promise: &str, mutation: Mutation) -> (Vec<Broken>, Vec<String>) {
    let (mut least, dice) = plan_of(seed);
    let run = |plan: &Plan| {
        let told = planned(plan.clone(), dice.clone(), mutation, true, &mut Tally::default());
        told.0.iter().any(|(name, _)| *name == promise).then_some(told)
    };
    let mut best = run(&least).unwrap_or_default();
    let simpler: [fn(&mut Plan); 13] = [
        |plan| plan.loss_permille = 0,
        |plan| plan.late_permille = 0,
        |plan| plan.twice_permille = 0,
        |plan| plan.crashes = 0,
        |plan| plan.pauses = 0,
        |plan| plan.cuts = 0,
        |plan| plan.paths = 0,
        |plan| plan.snatches = 0,
        |plan| plan.safe_permille = 0,
        |plan| plan.answers_permille = 0,
        |plan| plan.follows_permille = 0,
        |plan| plan.nodes = 2.max(plan.nodes - 1),
        |plan| plan.trouble_ns /= 2,
    ];
    // What is not needed any more may make something else needless.
    let mut is_less = true;
    while std::mem::take(&mut is_less) {
        for simplify in simpler {
            let mut less = least.clone();
            simplify(&mut less);
            if let Some(still) = run(&less).filter(|_| less != least) {
                (least, best, is_less) = (less, still, true);
            }
        }
    }
    best
}

#[test]
fn the_promises_are_kept() {
    if let Some(seed) = setting("RINGBEAT_SEED") {
        let (broken, trace) = history(seed, Mutation::None, true, &mut Tally::default());
        assert!(broken.is_empty(), "{}\nseed {seed}: {broken:#?}", trace.join("\n"));
        return println!("{}\nseed {seed}: nothing is broken", trace.join("\n"));
    }
    let mut tally = Tally::default();
    let (most, watch) = (setting("RINGBEAT_MINUTES"), Stopwatch::start());
    for seed in seeds(HISTORIES) {
        if watch.is_over(most) {
            break;
        }
        let (broken, _) = history(seed, Mutation::None, false, &mut tally);
        if let Some((promise, _)) = broken.first() {
            let (broken, trace) = shrink(seed, promise, Mutation::None);
            panic!("seed {seed}, shrunk: {}\nseed {seed}: {broken:#?}", trace.join("\n"));
        }
    }
    println!("{tally:?}, in {:.0} s", watch.passed().as_secs_f64());
    let Tally { stays, messages, transitional, safe_transitional, parted, merged, lost, crashes, .. } = tally;
    let some = tally.histories < 1000;
    for met in [stays, messages, transitional, safe_transitional, parted, merged, lost, crashes] {
        assert!(some || met > 0, "hardly a history: {tally:?}");
    }
}

#[test]
fn a_seed_that_fails_is_shrunk() {
    let fails = |seed: u64| {
        let (broken, trace) = history(seed, Mutation::OwnFirst, true, &mut Tally::default());
        broken.iter().any(|(name, _)| *name == "total_order").then_some((seed, trace.len()))
    };
    let (seed, lines) = (0..BOUND).find_map(fails).expect("some seed breaks it");
    let (broken, trace) = shrink(seed, "total_order", Mutation::OwnFirst);
    assert!(broken.iter().any(|(name, _)| *name == "total_order"), "{broken:?}");
    assert!(trace.len() > 1 && trace.len() < lines, "{} lines of {lines}", trace.len());
    assert!(trace[0].contains("paths: 0"), "no path has to change for this: {}", trace[0]);
}

/// Without a clause, some history must break just this promise; others may be broken, too.
/// The search begins at a seed, for some show once in thousands of histories.
fn misses(promise: &str, mutation: Mutation, first: u64) {
    let mut others = std::collections::BTreeSet::new();
    for seed in first..first + BOUND {
        let (broken, _) = history(seed, mutation, false, &mut Tally::default());
        if let Some((_, how)) = broken.iter().find(|(name, _)| *name == promise) {
            return println!("{mutation:?}: {promise}, at seed {seed}: {how}; before that {others:?}");
        }
        others.extend(broken.iter().map(|(name, _)| *name));
    }
    panic!("{promise} holds without {mutation:?} in {BOUND} histories; broken are {others:?}");
}

macro_rules! missed {
    ($($test:ident: $promise:ident by $mutation:ident from $first:literal;)*) => {
        $(
            #[test]
            fn $test() {
                misses(stringify!($promise), Mutation::$mutation, $first);
            }
        )*
    };
}

missed! {
    safe_at_once: safe_delivery by SafeAtOnce from 0;
    safe_once: safe_delivery by SafeOnce from 0;
    obligation_forgotten: safe_delivery by ObligationForgotten from 14_900;
    own_first: total_order by OwnFirst from 0;
    gap_ignored: causal_order by GapIgnored from 0;
    cut_kept: self_delivery by CutKept from 0;
    token_twice: agreement by TokenTwice from 0;
    visited_twice: safe_delivery by VisitedTwice from 1_900;
    stay_is_visit: safe_delivery by StayIsVisit from 35_200;
    ring_early: agreement by RingEarly from 0;
    nothing_given: agreement by NothingGiven from 0;
    any_ring: within_view by AnyRing from 700;
    flag_late: agreement by FlagLate from 0;
    rest_again: no_duplication by RestAgain from 0;
    together_guessed: transitional_sets by TogetherGuessed from 0;
}
