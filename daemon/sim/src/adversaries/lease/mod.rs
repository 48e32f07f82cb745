//! The lease in simulated worlds: the functions of `ringbeat_common::lease` under skewed clocks, loss, delay, replays,
//! cuts, pauses, kills and reboots, with arbitrary views. No two nodes may ever pass the gate of one resource.
//!
//! `RINGBEAT_SEED=123 cargo test -p ringbeat-sim no_two_nodes -- --nocapture` runs one history and prints
//! it; `RINGBEAT_SEEDS=1000000` runs more than usual. Each clause of the rule, left out, must be missed.

mod adversary;
mod daemon;
mod kernel;
mod mutants;
mod plan;
mod services;
mod tally;
mod world;

use crate::adversaries::lease::plan::{Mutation, Plan};
use crate::adversaries::lease::tally::{ALL, Met, Tally};
use crate::adversaries::lease::world::World;
use crate::runner::setting;
use crate::splitmix::SplitMix;
use crate::table::Functions;

/// Histories by default.
const HISTORIES: u64 = 30_000;

/// The same, with services.
const HISTORIES_WITH_SERVICES: u64 = 10_000;

/// The same, with votes that change.
const HISTORIES_WITH_CHANGES: u64 = 15_000;

/// What a series of histories has in common.
#[derive(Clone, Copy)]
struct Series {
    functions: Functions,
    mutation: Mutation,
    tune: fn(&mut Plan),
}

impl Series {
    /// One history; the violation, with its trace if that is wanted.
    fn history(&self, seed: u64, is_loud: bool, tally: &mut Tally) -> Option<(String, Vec<String>)> {
        let mut dice = SplitMix::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x006c_6561_7365);
        let mut plan = Plan::new(&mut dice);
        (self.tune)(&mut plan);
        let held = plan.held_permille != 0;
        for (met, is_met) in [(Met::NineNodes, plan.nodes == 9), (Met::ThreeLinks, plan.links == 3)] {
            if is_met {
                tally.met(met);
            }
        }
        let text = format!("{plan:?}");
        let mut world = World::new(plan, self.mutation, self.functions, dice, tally);
        if is_loud {
            world.trace = Some(vec![text]);
        }
        let took_over = world.run();
        let violation = world.violation.take();
        let trace = world.trace.take().unwrap_or_default();
        let (services, changed) = (world.services, world.changed);
        tally.services.add(&services);
        tally.changed.iter_mut().zip(changed).for_each(|(sum, more)| *sum += more);
        tally.histories += 1;
        tally.with_takeover += u64::from(took_over);
        tally.interleaved += u64::from(held);
        if is_loud && violation.is_none() {
            println!("{}", trace.join("\n"));
        }
        violation.map(|violation| (violation, trace))
    }

    /// The first violation among so many histories, and how many there are; only the first if no number is wanted.
    fn violations(&self, histories: u64, all: bool) -> (Option<u64>, u64) {
        let mut tally = Tally::new();
        let (mut first, mut count) = (None, 0);
        for seed in 0..histories {
            if self.history(seed, false, &mut tally).is_some() {
                first = first.or(Some(seed));
                count += 1;
                if !all {
                    break;
                }
            }
        }
        (first, count)
    }
}

fn whole() -> Series {
    Series { functions: Functions::whole(), mutation: Mutation::None, tune: |_| {} }
}

/// Fails at a violation. There is no tally of the single history `RINGBEAT_SEED`.
fn run_all(series: Series, histories: u64) -> Option<Tally> {
    let replay = |seed: u64| {
        if let Some((violation, trace)) = series.history(seed, true, &mut Tally::new()) {
            panic!("seed {seed}: {violation}\n{}", trace.join("\n"));
        }
    };
    if let Some(seed) = setting("RINGBEAT_SEED") {
        replay(seed);
        return None;
    }
    let seeds = crate::runner::seeds(histories);
    let half = |part: u64| {
        let seeds = seeds.clone();
        move || {
            let mut tally = Tally::new();
            let failed = seeds
                .filter(|seed| seed % 2 == part)
                .find(|seed| series.history(*seed, false, &mut tally).is_some());
            (tally, failed)
        }
    };
    let (one, two) = (std::thread::spawn(half(0)), std::thread::spawn(half(1)));
    let ((mut tally, one), (other, two)) = (one.join().expect("no panic"), two.join().expect("no panic"));
    tally.add(&other);
    if let Some(seed) = one.or(two) {
        replay(seed);
        panic!("seed {seed} failed only the first time");
    }
    Some(tally)
}

#[test]
fn no_two_nodes_ever_pass_for_one_resource() {
    let Some(tally) = run_all(whole(), HISTORIES) else { return };
    println!(
        "{} histories, {} with a takeover, {} word by word",
        tally.histories, tally.with_takeover, tally.interleaved
    );
    for &met in ALL {
        println!("{:>20} {:>10}", format!("{met:?}"), tally.of(met));
    }
    for &met in ALL {
        assert!(tally.of(met) > 0, "{met:?} never came");
    }
    assert!(tally.with_takeover * 2 >= tally.histories, "too few takeovers");
    assert!(tally.interleaved * 10 >= tally.histories, "too few interleaved");
}

/// What the desired state runs has no owner by a view: the members of each say what they run, and one of them is told to start
/// what nobody does.
#[test]
fn no_two_nodes_ever_pass_for_one_service() {
    let series = Series { tune: mutants::serving, ..whole() };
    let Some(tally) = run_all(series, HISTORIES_WITH_SERVICES) else { return };
    println!("{} histories, {:?}", tally.histories, tally.services);
    assert!(tally.services.is_met(), "not all has come: {:?}", tally.services);
    assert!(tally.services.moved * 4 >= tally.histories, "too few takeovers: {:?}", tally.services);
}

/// Views are counted by the votes before a change of them, by both, or by those after it, as each node may, in any order.
#[test]
fn no_two_nodes_ever_pass_while_votes_change() {
    let series = Series { tune: mutants::changing, ..whole() };
    let Some(tally) = run_all(series, HISTORIES_WITH_CHANGES) else { return };
    println!("{} histories, views installed before, in and after: {:?}", tally.histories, tally.changed);
    assert!(
        tally.changed.iter().all(|met| *met > tally.histories / 2),
        "not all was met: {:?}",
        tally.changed
    );
    assert!(tally.with_takeover * 4 >= tally.histories, "too few takeovers: {}", tally.with_takeover);
}
