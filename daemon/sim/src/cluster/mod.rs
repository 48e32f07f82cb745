//! Short histories without resources: views, the lease of `[[address]]` entries, the ring and process groups.
//!
//! `RINGBEAT_NODES=64` makes clusters of so many nodes. After `RINGBEAT_LASTING=1000` of a thousand histories the network stays
//! torn, and in `RINGBEAT_CHANGES=1000` of a thousand votes change by restarts. `RINGBEAT_RELOADS` is the share of reloads in the rest.

mod found;
mod mutants;
mod node_changes;
mod reloads;
mod rings;
mod scale;

use ringbeat_core::mutation::Mutation;

use crate::invariants::Broken;
use crate::runner::{setting, shrink_by, shrink_list, sweep};
use crate::splitmix::SplitMix;
use crate::table::Functions;
use crate::tally::Tally;
use crate::world::World;
use crate::world::plan::{Fault, ListChange, MS, Plan};
use crate::world::story::Story;

/// Histories by default.
const HISTORIES: u64 = 3000;
/// Of a thousand histories, those after which some nodes never reach one another again.
const LASTING_PERMILLE: u64 = 50;
/// Of a thousand histories, those in which votes change.
const CHANGES_PERMILLE: u64 = 200;
/// Of a thousand other histories, those in which all nodes reload.
const RELOADS_PERMILLE: u64 = 300;
/// Of a thousand reloads, those that add or remove a node.
const LIST_CHANGES_PERMILLE: u64 = 400;
/// Of a thousand other reloads, those that are interrupted.
const ABANDONED_PERMILLE: u64 = 400;

/// What is taken out of the machines, or of the lease's rule.
#[derive(Clone, Copy)]
struct Without {
    mutation: Mutation,
    functions: Functions,
}

impl Without {
    fn nothing() -> Self {
        Self { mutation: Mutation::None, functions: Functions::whole() }
    }
}

/// One history: what is wrong with it, and its trace.
fn history(plan: Plan, dice: SplitMix, without: Without, tally: &mut Tally) -> (Vec<Broken>, Vec<String>) {
    let mut world = World::new(plan, Story::default(), without.mutation, without.functions, dice);
    world.run();
    tally.add(&world);
    (world.verdict(), world.trace)
}

fn plan_of(seed: u64) -> (Plan, SplitMix) {
    let mut dice = SplitMix::new(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) ^ 0x636c_7573);
    let plan = Plan::new(&mut dice, setting("RINGBEAT_NODES").map(|nodes| nodes as u8));
    // Dice of its own: what else a seed means stays as it was.
    let mut ends = SplitMix::new(seed ^ 0x656e_6473);
    let permille = setting("RINGBEAT_LASTING").unwrap_or(LASTING_PERMILLE);
    let lasting = ends.permille(permille).then(|| ends.next());
    let mut plan = Plan { lasting, ..plan };
    let mut turns = SplitMix::new(seed ^ 0x766f_7465);
    let permille = setting("RINGBEAT_CHANGES").unwrap_or(CHANGES_PERMILLE);
    // Where some never hear one another again, a change may never begin.
    if lasting.is_none() && turns.permille(permille) {
        plan.change_votes(&mut turns);
    } else if lasting.is_none() && turns.permille(setting("RINGBEAT_RELOADS").unwrap_or(RELOADS_PERMILLE)) {
        plan.reload(&mut turns);
        if plan.nodes > 2 && turns.permille(LIST_CHANGES_PERMILLE) {
            plan.change_list([ListChange::Adds, ListChange::Removes][turns.index(2)]);
        } else if plan.nodes == 2 && turns.permille(LIST_CHANGES_PERMILLE) {
            plan.change_list(ListChange::Adds);
        } else if turns.permille(ABANDONED_PERMILLE) {
            plan.abandon(&mut turns);
        }
    }
    (plan, dice)
}

/// The same history with as little as it takes to break the same promise.
fn shrink((mut best, dice): (Plan, SplitMix), promise: &str) -> String {
    let run = |plan: &Plan| history(plan.clone(), dice.clone(), Without::nothing(), &mut Tally::default());
    let fails = |plan: &Plan| run(plan).0.iter().any(|(name, _)| *name == promise);
    shrink_list(&mut best, |plan| &mut plan.faults, fails);
    let simpler: [fn(&mut Plan); 10] = [
        |plan| plan.lasting = None,
        |plan| {
            (plan.next, plan.reloaded, plan.list_change) = (None, None, None);
            plan.faults.retain(|(_, _, what)| {
                !matches!(what, Fault::Configure(_) | Fault::Reload(_) | Fault::Written(_))
            });
        },
        |plan| plan.loss_permille = 0,
        |plan| plan.late_permille = 0,
        |plan| plan.twice_permille = 0,
        |plan| plan.drift = 0,
        |plan| plan.resources = plan.resources.min(1),
        |plan| plan.failback = false,
        |plan| plan.votes.fill(1),
        |plan| plan.talk_ns = 100 * MS,
    ];
    simpler.into_iter().for_each(|simplify| shrink_by(&mut best, simplify, fails));
    let (broken, trace) = run(&best);
    format!("{}\n{best:?}\n{broken:#?}", trace.join("\n"))
}

#[test]
fn clusters_keep_their_promises() {
    let mut tally = Tally::default();
    let one = |seed| {
        let (plan, dice) = plan_of(seed);
        history(plan, dice, Without::nothing(), &mut tally)
    };
    sweep(HISTORIES, one, |seed, promise| shrink(plan_of(seed), promise));
    println!("{tally:?}");
    if tally.histories >= 1000 && setting("RINGBEAT_NODES").is_none() {
        let all = tally.faults.iter().all(|met| *met > 0);
        assert!(
            all && tally.messages > 0
                && tally.changes > 0
                && tally.lost > 0
                && tally.apart > 0
                && tally.moved > tally.histories / 4,
            "not all was met: {tally:?}"
        );
    }
}
