//! Resources without options that die, die again and again, or cannot start for a while. Each default has a mutation that undoes it.

use ringbeat_core::mutation::{Mutation, PolicyMutation};
use ringbeat_policy::desired::WINDOW_FAILURES_MAX;

use super::Seed;
use super::scenes::{caught, holds};
use crate::world::World;
use crate::world::administrator::Command;
use crate::world::plan::{Fault, MS};
use crate::world::story::Deed;

const SEEDS: u64 = 3;
const KINDS: [&str; 3] = [
    "kind = 'ocf', agent = 'heartbeat:Dummy'",
    "kind = 'systemd', agent = 'web'",
    "kind = 'lsb', agent = 'web'",
];
const SERVICE: &str = "kind = 'service', parameters = { command = '/bin/sleep' }";

/// Three nodes, and resources of one kind with these names.
fn cluster(number: u64, kind: &str, names: &[&str]) -> Seed {
    let resources: Vec<String> = names.iter().map(|name| format!("{{ name = '{name}', {kind} }}")).collect();
    Seed::quiet(number, 3, &format!("resource = [{}]", resources.join(", ")))
}

fn at(mut seed: Seed, ms: u64, mutation: Mutation) -> World {
    seed.plan.trouble_ns = (ms + 1000) * MS;
    seed.at(ms, mutation)
}

/// The nodes on which a resource's process runs.
fn nodes_of(world: &World, name: &str) -> u64 {
    world.slots(|slot| {
        world.upper.machines[usize::from(slot)].agents.running.keys().any(|key| key.resource == name)
    })
}

#[test]
fn a_resource_without_operations_is_restarted_after_its_death() {
    for (number, kind) in (0..).zip(KINDS) {
        let nodes = [Mutation::None, Mutation::Policy(PolicyMutation::Unmonitored)].map(|mutation| {
            let mut seed = cluster(number, kind, &["web"]);
            seed.story.deeds = vec![(3000 * MS, Deed::Die(0, 0))];
            nodes_of(&at(seed, 15_000, mutation), "web")
        });
        assert_eq!(nodes, [0b001, 0], "{kind}");
    }
}

#[test]
fn a_resource_that_dies_every_half_minute_moves() {
    for (number, kind) in (0..).zip(KINDS) {
        let nodes = [Mutation::None, Mutation::RepeatsIgnored].map(|mutation| {
            let mut seed = cluster(number, kind, &["web"]);
            let deaths = WINDOW_FAILURES_MAX as u64;
            seed.story.deeds = (1..=deaths).map(|death| (death * 35_000 * MS, Deed::Die(0, 0))).collect();
            nodes_of(&at(seed, deaths * 35_000 + 12_000, mutation), "web")
        });
        assert_eq!(nodes, [0b010, 0b001], "{kind}");
    }
}

#[test]
fn a_resource_starts_after_its_dependency_has_come_late() {
    for (number, kind) in (0..).zip(KINDS.into_iter().chain([SERVICE])) {
        let counts = [Mutation::None, Mutation::StartsNotRetried].map(|mutation| {
            let mut seed = cluster(number, kind, &["web"]);
            // The first new attempts fail too.
            seed.story.dependency_ns = 45_000 * MS;
            nodes_of(&at(seed, 105_000, mutation), "web").count_ones()
        });
        assert_eq!(counts, [1, 0], "{kind}");
    }
}

/// A node with some of five services crashes, and returns.
fn crash_and_return(number: u64) -> Seed {
    let crash = Fault::Crash((number % 3) as u8);
    cluster(number, SERVICE, &["mail", "shop", "wiki", "chat", "news"]).with([(2500, 500, crash)])
}

#[test]
fn a_node_s_crash_and_return_move_only_its_own_resources() {
    holds(30, crash_and_return);
}

caught! {
    balancing_moves_healthy_resources: needless_stop by StickinessZero in crash_and_return;
}

#[test]
fn a_moved_resource_stays_through_a_restart_and_does_not_return_after_a_failover() {
    for number in 0..SEEDS {
        let nodes = [3500, 5500, 12_000].map(|ms| {
            let mut seed = cluster(number, SERVICE, &["web"]).with([(6000, 1000, Fault::Crash(2))]);
            seed.story.deeds = [(2500, Command::Move(0, 2)), (4000, Command::Restart(0))]
                .map(|(ms, command)| (ms * MS, Deed::Command(1, command)))
                .into();
            nodes_of(&at(seed, ms, Mutation::None), "web")
        });
        assert_eq!(nodes, [0b100, 0b100, 0b001]);
    }
}
