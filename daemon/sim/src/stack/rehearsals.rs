//! Drills and trials during faults.

use std::sync::Arc;

use ringbeat_core::mutation::Mutation;
use ringbeat_policy::desired::Migration;
use ringbeat_policy::score::Score;

use crate::splitmix::SplitMix;
use crate::stack::scenes::{FENCED, LEASED, caught, holds};
use crate::stack::{Seed, outages};
use crate::world::administrator::Command;
use crate::world::plan::MS;
use crate::world::promises::undisturbed::Steady;
use crate::world::story::Deed;

/// Each fault may come in any phase of a drill.
fn drill(number: u64) -> Seed {
    let (mut seed, mut dice) = (outages::seed(number), SplitMix::new(number ^ 0x6472_696c));
    for at_ns in seed.plan.faults.iter().map(|it| it.0).collect::<Vec<u64>>() {
        let [slot, node, which] = [(); 3].map(|()| dice.index(seed.plan.nodes.into()) as u8);
        let command = if dice.permille(200) && slot != node {
            Command::FencingDrill(node)
        } else {
            Command::Drill(which, node)
        };
        seed.story.deeds.push((
            at_ns.saturating_sub(dice.within(0, 1600 * MS)).max(1500 * MS),
            Deed::Command(slot, command),
        ));
        seed.story
            .deeds
            .extend(number.is_multiple_of(4).then_some((at_ns, Deed::Command(slot, Command::AbortDrill))));
    }
    seed
}

fn quiet_drill(number: u64) -> Seed {
    let mut seed = Seed::quiet(number, 3, [FENCED, LEASED][number as usize % 2])
        .edit(0, |it| it.defaults.resource_stickiness = Some(Score::INFINITY));
    let command = if number.is_multiple_of(3) { Command::FencingDrill(0) } else { Command::Drill(0, 2) };
    (seed.story.deeds, seed.plan.trouble_ns) = (vec![(1000 * MS, Deed::Command(1, command))], 19_000 * MS);
    seed
}

/// Nothing is started, stopped, notified or fenced until the last configuration ends the trial.
fn trial(number: u64) -> Seed {
    let mut seed = outages::seed(number);
    seed.story
        .desired
        .iter_mut()
        .rev()
        .skip(1)
        .for_each(|it| Arc::make_mut(it).migration = Some(Migration::default()));
    seed.story.deeds.retain(|it| !matches!(it.1, Deed::Fence(..)));
    seed.story.steady = Some((0, Steady::Everything));
    seed
}

#[test]
fn drills_keep_all_promises() {
    holds(300, drill);
}

#[test]
fn a_drill_restores_the_placement() {
    holds(30, quiet_drill);
}

#[test]
fn a_trial_touches_nothing() {
    holds(150, trial);
}

/// A takeover relies on these holders.
#[test]
fn every_member_knows_where_the_other_engine_runs_a_resource() {
    let mut seed =
        Seed::quiet(0, 3, FENCED).edit(0, |desired| desired.migration = Some(Migration::default()));
    seed.story.deeds.push((1000 * MS, Deed::Restart(0)));
    let world = seed.at(3000, Mutation::None);
    for (slot, node) in (0..).zip(&world.nodes) {
        let status =
            node.daemon.failover.reporter(None, world.local_ns(slot)).sample().status.expect("a status");
        assert_eq!(status.instances.iter().map(|instance| &instance.node).collect::<Vec<_>>(), ["n0"]);
        assert!(status.nodes.iter().all(|node| node.attributes.contains_key("site")));
    }
}

caught! {
    drill_unrestored: drill_restores by DrillUnrestored in quiet_drill;
    trial_ignored: undisturbed by TrialIgnored in trial;
}
