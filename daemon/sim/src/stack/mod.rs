//! Long histories with resources: they run or do not, devices fence nodes, fail or lie, and disks lose what they had.

mod bursts;
mod coordinator;
mod databases;
mod defaults;
mod devices;
mod engine_change;
mod exclusions;
mod fencing;
mod gateways;
mod grace;
mod guests;
mod holds;
mod layouts;
mod leased_units;
mod migrations;
mod misbehaviour;
mod mutants;
mod operations;
mod outages;
mod pauses;
mod postgres;
mod primaries;
mod protection;
mod readiness;
mod rehearsals;
mod reloads;
mod restarts;
mod saved_state;
mod scenes;
mod scripts;
mod silences;
mod slow_watchdog;
mod startup;
mod statements;
mod survivors;
mod takeovers;
mod tie_vote;

use ringbeat_core::mutation::Mutation;

use crate::invariants::Broken;
use crate::runner::{shrink_by, shrink_list, sweep};
use crate::splitmix::SplitMix;
use crate::table::Functions;
use crate::tally::Tally;
use crate::world::World;
use crate::world::plan::{Fault, MS, Plan};
use crate::world::story::{self, Story};

/// Histories by default.
const HISTORIES: u64 = 500;
/// One history in so many is about live migrations, which are rare in the others.
const GUESTS: u64 = 5;
/// Of a thousand histories, those with a reload.
const RELOADS_PERMILLE: u64 = 200;
/// Of a thousand reloads, those that are interrupted.
const ABANDONED_PERMILLE: u64 = 300;

/// One history: what is wrong with it, and its trace.
fn history(seed: &Seed, mutation: Mutation, tally: &mut Tally) -> (Vec<Broken>, Vec<String>) {
    let mut world =
        World::new(seed.plan.clone(), seed.story.clone(), mutation, Functions::whole(), seed.dice.clone());
    world.run();
    tally.add(&world);
    (world.verdict(), world.trace)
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

    /// In some histories all nodes reload another lease length, or the service network fails.
    fn with_reloads(number: u64) -> Self {
        let (mut seed, mut dice) = (Self::new(number), SplitMix::new(number));
        let plan = &mut seed.plan;
        if dice.permille(RELOADS_PERMILLE) {
            (plan.next, plan.next_rule) = (Some(plan.votes.clone()), plan.rule());
            plan.reloaded = Some(([5, 10, 20][dice.index(3)] * MS, Vec::new()));
            let trouble_ns = plan.trouble_ns;
            plan.faults
                .extend((0..plan.nodes).map(|slot| (dice.within(0, trouble_ns), MS, Fault::Reload(slot))));
        }
        seed.story.add_network(&mut dice, &seed.plan);
        if seed.plan.reloaded.is_some() && dice.permille(ABANDONED_PERMILLE) {
            seed.plan.abandon(&mut dice);
        }
        seed
    }
}

/// The same history with as little as it takes to break the same promise.
fn shrink(mut best: Seed, promise: &str) -> String {
    let run = |seed: &Seed| history(seed, Mutation::None, &mut Tally::default());
    let fails = |seed: &Seed| run(seed).0.iter().any(|(name, _)| *name == promise);
    shrink_list(&mut best, |seed| &mut seed.plan.faults, fails);
    shrink_list(&mut best, |seed| &mut seed.story.deeds, fails);
    shrink_list(&mut best, |seed| &mut seed.story.traps, fails);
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
    simpler.into_iter().for_each(|simplify| shrink_by(&mut best, simplify, fails));
    let (broken, trace) = run(&best);
    format!("{}\n{:?} {}\n{broken:#?}", trace.join("\n"), best.plan, best.story)
}

#[test]
fn the_stack_keeps_its_promises() {
    let mut tally = Tally::default();
    sweep(
        HISTORIES,
        |number| history(&Seed::with_reloads(number), Mutation::None, &mut tally),
        |number, promise| shrink(Seed::with_reloads(number), promise),
    );
    println!("{tally:?}");
    assert!(tally.histories < HISTORIES || tally.met.has_all(), "not all was met");
}
