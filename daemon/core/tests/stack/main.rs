//! The whole stack: each node runs the real machines of views, lease, ring, state, quorum, failover and fencing together, and
//! what they decide happens: resources run or do not, devices end nodes, fail or lie, disks lose what they had.
//!
//! Clocks, network, kernels and all that goes wrong below are those of [`cluster`](../cluster/main.rs); agents are those of
//! [`failover`](../failover/main.rs), and what the state promises is looked for as in [`state`](../state/main.rs).
//! `cargo xtask sim --only stack` runs this with many seeds; `RINGBEAT_SEED=123 cargo test --release -p ringbeat-core --test
//! stack -- --nocapture` runs one history and prints it.

#[path = "../cluster/above.rs"]
mod above;
#[path = "../failover/agents.rs"]
mod agents;
#[path = "../lease/clock.rs"]
#[expect(dead_code, reason = "the lease's own simulation has clocks that stand")]
mod clock;
#[path = "../cluster/daemon.rs"]
mod daemon;
mod deeds;
mod desk;
#[path = "../cluster/faults.rs"]
mod faults;
mod hands;
#[path = "../invariants/mod.rs"]
mod invariants;
#[path = "../cluster/kernel.rs"]
mod kernel;
#[path = "../state/log.rs"]
mod log;
mod machine;
mod mutants;
#[path = "../cluster/node.rs"]
mod node;
#[path = "../invariants/one_holder.rs"]
mod one_holder;
#[path = "../cluster/plan.rs"]
#[expect(dead_code, reason = "clusters without failover are faster, and shorter")]
mod plan;
mod promises;
#[path = "../cluster/service.rs"]
mod service;
#[path = "../sim/settings.rs"]
mod settings;
#[path = "../sim/splitmix.rs"]
mod splitmix;
#[path = "../state/invariants/mod.rs"]
mod state_promises;
#[path = "../sim/stopwatch.rs"]
mod stopwatch;
mod store;
mod story;
mod survivors;
#[path = "../lease/table.rs"]
#[expect(dead_code, reason = "the lease's own simulation counts wrongly, too")]
mod table;
mod upper;
#[path = "../failover/wanted.rs"]
mod wanted;
#[path = "../cluster/wires.rs"]
mod wires;
mod worker;
#[path = "../cluster/world.rs"]
mod world;

use std::time::Duration;

use ringbeat_core::mutation::Mutation;

use crate::invariants::{Broken, History};
use crate::plan::{Fault, MS, Plan};
use crate::settings::{seeds, setting};
use crate::splitmix::SplitMix;
use crate::stopwatch::Stopwatch;
use crate::story::Story;
use crate::table::Functions;
use crate::upper::{Met, Upper};
use crate::world::World;

/// Histories by default.
const HISTORIES: u64 = 500;
/// One history in so many is about live migrations, which are rare in the others.
const GUESTS: u64 = 5;

/// What a series has met.
#[derive(Debug, Default)]
struct Tally {
    histories: u64,
    views: u64,
    heartbeats: u64,
    met: Met,
    faults: [u64; Fault::KINDS],
    stable_max_ms: u64,
    stable_sum_ms: u64,
}

impl Tally {
    fn add(&mut self, world: &World) {
        let (counts, met) = (&world.counts, &world.upper.met);
        self.histories += 1;
        self.views += counts.views;
        self.heartbeats += counts.heartbeats;
        self.faults.iter_mut().zip(counts.met).for_each(|(sum, met)| *sum += met);
        self.stable_max_ms = self.stable_max_ms.max(counts.stable_ns / MS);
        self.stable_sum_ms += counts.stable_ns / MS;
        self.met.add(met);
    }
}

/// One history: what is wrong with it, and its trace.
fn history(seed: &Seed, mutation: Mutation, tally: &mut Tally) -> (Vec<Broken>, Vec<String>) {
    let upper = Upper::new(seed.story.clone(), &seed.plan);
    let mut world = World::new(seed.plan.clone(), upper, mutation, Functions::whole(), seed.dice.clone());
    world.run();
    tally.add(&world);
    let mut broken = std::mem::take(&mut world.wrong);
    let has_ended = broken.iter().all(|(promise, _)| *promise == "progress");
    broken.extend(invariants::broken(&History::new(&world.logs), has_ended));
    if broken.is_empty() {
        let committed = world.nodes[0].part.replica.committed();
        world.upper.log.last = committed.map(|entry| entry.version);
    }
    broken.extend(state_promises::broken(&world.upper.log));
    (broken, world.trace)
}

/// What a seed means.
#[derive(Clone, Debug)]
struct Seed {
    plan: Plan,
    story: Story,
    dice: SplitMix,
}

impl Seed {
    fn new(seed: u64) -> Self {
        let mut dice = SplitMix::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x7374_6163);
        let mut plan = story::plan(&mut dice);
        let story = if seed % GUESTS == GUESTS - 1 {
            Story::of_a_guest(&mut dice, &mut plan)
        } else {
            Story::new(&mut dice, &plan)
        };
        Self { plan, story, dice }
    }
}

/// The same history with as little as it takes to break the same promise.
fn shrink(seed: &Seed, promise: &str) -> (Seed, Vec<Broken>, Vec<String>) {
    let run = |seed: &Seed| {
        let (broken, trace) = history(seed, Mutation::None, &mut Tally::default());
        broken.iter().any(|(name, _)| *name == promise).then(|| (seed.clone(), broken, trace))
    };
    let Some(mut best) = run(seed) else { return (seed.clone(), Vec::new(), Vec::new()) };
    let mut at = 0;
    while at < best.0.plan.faults.len() {
        let mut less = best.0.clone();
        less.plan.faults.remove(at);
        match run(&less) {
            Some(still) => best = still,
            None => at += 1,
        }
    }
    at = 0;
    while at < best.0.story.deeds.len() {
        let mut less = best.0.clone();
        less.story.deeds.remove(at);
        match run(&less) {
            Some(still) => best = still,
            None => at += 1,
        }
    }
    at = 0;
    while at < best.0.story.traps.len() {
        let mut less = best.0.clone();
        less.story.traps.remove(at);
        match run(&less) {
            Some(still) => best = still,
            None => at += 1,
        }
    }
    let simpler: [fn(&mut Seed); 8] = [
        |seed| seed.plan.loss_permille = 0,
        |seed| seed.plan.late_permille = 0,
        |seed| seed.plan.twice_permille = 0,
        |seed| seed.plan.slow_permille = 0,
        |seed| seed.plan.drift = 0,
        |seed| seed.story.agents = story::Odds::default(),
        |seed| seed.story.devices = story::Odds::default(),
        |seed| seed.story.late_permille = 0,
    ];
    for simplify in simpler {
        let mut less = best.0.clone();
        simplify(&mut less);
        best = run(&less).unwrap_or(best);
    }
    best
}

#[test]
fn the_stack_keeps_its_promises() {
    if let Some(number) = setting("RINGBEAT_SEED") {
        let seed = Seed::new(number);
        let (broken, trace) = history(&seed, Mutation::None, &mut Tally::default());
        println!("{}\nseed {number}: {:?}", trace.join("\n"), seed.plan);
        assert!(broken.is_empty(), "seed {number}: {broken:#?}");
        return;
    }
    let (mut tally, watch, most) = (Tally::default(), Stopwatch::start(), setting("RINGBEAT_MINUTES"));
    let mut told = Duration::ZERO;
    for number in seeds(HISTORIES) {
        if watch.is_over(most) {
            break;
        }
        let seed = Seed::new(number);
        let (broken, _) = history(&seed, Mutation::None, &mut tally);
        if let Some((promise, _)) = broken.first() {
            let (seed, broken, trace) = shrink(&seed, promise);
            panic!(
                "{}\nseed {number}, shrunk: {:?} {:?}\n{broken:#?}",
                trace.join("\n"),
                seed.plan,
                seed.story
            );
        }
        if watch.passed() > told + Duration::from_secs(10) {
            told = watch.passed();
            eprintln!("{} histories in {:.0} s", tally.histories, told.as_secs_f64());
        }
    }
    let rate = tally.histories as f64 * 60.0 / watch.passed().as_secs_f64();
    println!("{tally:?}; {rate:.0} a minute");
    assert!(tally.histories < HISTORIES || tally.met.has_all(), "not all was met");
}

/// The target of a migration is cut off, and its daemon restarted: the next one knows nothing of the guest, and must not feed the watchdog.
#[test]
fn a_new_daemon_takes_nothing_for_harmless() {
    assert_eq!(history(&Seed::new(2674), Mutation::None, &mut Tally::default()).0, []);
}
