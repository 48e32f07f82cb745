//! What a daemon may do before a majority has confirmed its configuration, and a fence device that switches the wrong machine.

use ringbeat_core::mutation::{ClusterMutation, Mutation};
use ringbeat_policy::desired::NoQuorumPolicy;

use crate::stack::Seed;
use crate::stack::scenes::{FENCED, caught, holds};
use crate::world::plan::{Fault, MS};
use crate::world::promises::undisturbed::Steady;
use crate::world::story::Deed;

const ADDRESS: &str = "location = [{ name = 'there', resource = 'ip', node = 'n0', score = 50 }]\n\
    [[resource]]\nname = 'ip'\nkind = 'address'\nparameters = { address = '192.0.2.1/24', interface = 'eth0' }";

/// The holder's daemon crashes while the peer's store fails, so the next daemon never learns of a commit.
fn crash_beside_a_failed_store(number: u64) -> Seed {
    let seed = Seed::quiet(number, 2, ADDRESS)
        .with([(1000, 9000, Fault::StoreFails(1)), (1500, 100, Fault::Kill(0))]);
    let mut seed = seed.edit(0, |desired| desired.cluster.grace_period_ms = 3000);
    (seed.plan.two_node, seed.story.holders) = (true, vec![(3400 * MS, 0)]);
    seed
}

/// An idle node's daemon crashes, and starts behind a cut. It needs no quorum, and must neither fence the others nor start anything.
fn start_behind_a_cut(number: u64) -> Seed {
    let seed = Seed::quiet(number, 3, FENCED)
        .with([(1000, 200, Fault::Kill(2)), (1050, 9000, Fault::Parted(0b100))]);
    let mut seed = seed.edit(0, |desired| {
        desired.cluster.no_quorum_policy = NoQuorumPolicy::Ignore;
        // Or the majority would power the node off before its daemon starts.
        desired.fence_devices[0].nodes = vec!["n0".to_owned(), "n1".to_owned()];
    });
    seed.story.steady = Some((1000 * MS, Steady::Resources));
    seed
}

/// An idle node is cut off and restarted, and agents fail. A failed probe must not let it start the resource.
fn failed_probe(number: u64) -> Seed {
    let mut seed = Seed::quiet(number, 3, FENCED).with([(1000, 9000, Fault::Parted(0b100))]);
    seed.story.deeds.push((1500 * MS, Deed::Restart(2)));
    seed.story.agents.fails = 250;
    seed
}

/// The primary's daemon is restarted, and its probe may fail, so that the role is unknown.
fn unknown_role(number: u64) -> Seed {
    let resource = format!(
        "{}[[clone]]\nname = 'all'\nof = 'r0'\npromotable = true",
        FENCED.replace("Dummy", "Stateful")
    );
    let mut seed = Seed::quiet(number, 2, &resource);
    seed.story.deeds.extend([1000, 1800, 2600].map(|at_ms| (at_ms * MS, Deed::Restart(0))));
    seed.story.agents.fails = 150;
    seed
}

/// The holder's daemon dies or stalls, and its kernel goes on answering.
fn wrong_outlet(number: u64) -> Seed {
    let fault = [Fault::Kill(0), Fault::Pause(0)][number as usize % 2];
    let mut seed = Seed::quiet(number, 3, FENCED).with([(1000, 9000, fault)]);
    (seed.story.has_wrong_outlet, seed.plan.trouble_ns) = (true, 9000 * MS);
    seed
}

/// A node is lost while another one restarts gracefully. In odd histories it runs a resource too, so it weighs as much as the holder.
fn loss_during_a_restart(number: u64) -> Seed {
    let resources: String = format!("{}\n{}", ADDRESS.replace("n0", "n2"), ["", FENCED][number as usize % 2]);
    let mut seed = Seed::quiet(number, 3, &resources).with([(1010, 9000, Fault::Crash(0))]);
    seed.story.deeds.push((1000 * MS, Deed::Restart(1)));
    seed.story.holders = (1000..2000).step_by(10).map(|at_ms| (at_ms * MS, 2)).collect();
    seed
}

/// Quorum is lost while two daemons are away. One of them has never stored the configuration, so it cannot probe its clone instance.
fn restart_without_a_configuration(number: u64) -> Seed {
    let resource = format!("{FENCED}[[clone]]\nname = 'all'\nof = 'r0'");
    let seed = Seed::quiet(number, 4, &resource).with([
        (40, 1160, Fault::DiskHangs(3)),
        (1000, 100, Fault::Kill(0)),
        (1000, 400, Fault::Kill(3)),
        (1000, 9000, Fault::Crash(1)),
        (1000, 9000, Fault::Crash(2)),
    ]);
    seed.edit(0, |desired| desired.cluster.no_quorum_policy = NoQuorumPolicy::Stop)
}

/// A node with two votes boots at 1500 ms, and does not hear the first member for so long.
fn late_handshake(number: u64, late_ms: u64) -> Seed {
    let mut seed: Seed = Seed::quiet(number, 4, ADDRESS)
        .with([(1000, 500, Fault::Crash(3)), (1400, 100 + late_ms, Fault::Oneway(0, 3))]);
    (seed.plan.votes[3], seed.plan.interval_ns) = (2, 5 * MS);
    seed
}

#[test]
fn a_joining_node_displaces_a_member_only_after_a_wait() {
    for number in 0..3 {
        let is_expelled = |(late_ms, mutation)| {
            let mut world = late_handshake(number, late_ms).at(1400, mutation);
            (0..100).any(|_| {
                world.run_until(world.now_ns + 10 * MS);
                !world.nodes[1].membership().installed().view.has(0)
            })
        };
        let cases = [
            (150, Mutation::None),
            (150, Mutation::Cluster(ClusterMutation::NewcomerDisplaces)),
            (2000, Mutation::None),
        ];
        assert_eq!(cases.map(is_expelled), [false, true, true], "seed {number}");
    }
}

#[test]
fn a_member_that_cannot_probe_delays_no_stop_without_quorum() {
    holds(30, restart_without_a_configuration);
}

#[test]
fn a_holder_serves_through_a_loss_during_a_restart() {
    holds(30, loss_during_a_restart);
}

#[test]
fn a_new_daemon_does_no_less_and_no_more_than_it_may() {
    [crash_beside_a_failed_store, start_behind_a_cut].into_iter().for_each(|seed| holds(30, seed));
}

#[test]
fn a_failed_probe_starts_and_promotes_nothing_twice() {
    [failed_probe, unknown_role].into_iter().for_each(|seed| holds(200, seed));
}

#[test]
fn a_power_off_does_not_count_while_its_target_is_heard() {
    holds(30, wrong_outlet);
}

caught! {
    stop_awaits_probes: stopped_without_quorum by StopAwaitsProbes in restart_without_a_configuration;
    restart_unawaited: expected_holder by RestartUnawaited in loss_during_a_restart;
    stored_trusted: undisturbed by StoredTrusted in start_behind_a_cut;
    power_off_trusted: fence_before_start by PowerOffTrusted in wrong_outlet;
}
