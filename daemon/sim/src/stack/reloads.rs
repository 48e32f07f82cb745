//! Changes of the timeout that meet other routine acts.

use ringbeat_policy::desired::NoQuorumPolicy;

use super::Seed;
use super::holds::ADDRESS;
use super::scenes::{FENCED, caught, holds};
use crate::world::plan::{Fault, MS};
use crate::world::promises::undisturbed::Steady;
use crate::world::story::Deed;

/// A healthy cluster whose next configuration has another timeout. A node without quorum fences itself.
fn cluster(number: u64, nodes: u8) -> Seed {
    let mut seed = Seed::quiet(number, nodes, &format!("{FENCED}{ADDRESS}"))
        .edit(0, |desired| desired.cluster.no_quorum_policy = NoQuorumPolicy::Suicide);
    let plan = &mut seed.plan;
    (plan.next, plan.next_rule) = (Some(plan.votes.clone()), plan.rule());
    plan.reloaded = Some(([2, 20, 40][seed.dice.index(3)] * MS, Vec::new()));
    seed
}

/// One of two nodes shuts down shortly before, during or shortly after the change, and stays away.
fn shutdown(number: u64) -> Seed {
    let mut seed = cluster(number, 2);
    let reloads = [0, 1].map(|slot| (seed.dice.within(2500, 2600), 1, Fault::Reload(slot)));
    let leaver = seed.dice.index(2) as u8;
    seed.story.deeds.push((seed.dice.within(2450, 2900) * MS, Deed::Leave(leaver)));
    (seed.story.leaver, seed.plan.trouble_ns) = (Some(leaver), 5000 * MS);
    seed.with(reloads)
}

/// The files are written, and no daemon is reloaded. Then daemons are restarted gracefully, which must disturb nothing.
fn unloaded(number: u64) -> Seed {
    let mut seed = cluster(number, 2 + (number % 3) as u8);
    for _ in 0..seed.dice.within(1, 5) {
        let slot = seed.dice.index(seed.plan.nodes.into()) as u8;
        seed.story.deeds.push((seed.dice.within(2500, 4000) * MS, Deed::Restart(slot)));
    }
    (seed.story.steady, seed.plan.is_abandoned) = (Some((2500 * MS, Steady::Everything)), true);
    seed.plan.trouble_ns = 5500 * MS;
    let files = (0..seed.plan.nodes).map(|slot| (2000, 1, Fault::Written(slot)));
    seed.with(files)
}

#[test]
fn a_file_that_was_never_reloaded_is_no_trap() {
    holds(200, unloaded);
}

#[test]
fn a_shutdown_during_a_change_leaves_a_survivor() {
    holds(200, shutdown);
}

caught! {
    left_while_joint: needless_fencing by LeftWhileJoint in shutdown;
    terms_at_start: undisturbed by TermsAtStart in unloaded;
}
