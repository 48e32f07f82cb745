//! Random histories in which fencing could do more harm than the fault: partitions that can fence each other, a failure that
//! outlasts a reboot, and a node that boots late.

use ringbeat_policy::FENCE_TURN_MS;
use ringbeat_policy::desired::{NoQuorumPolicy, Role};

use crate::splitmix::SplitMix;
use crate::stack::Seed;
use crate::stack::scenes::{FENCED, caught, holds};
use crate::world::clients::ClientLayout;
use crate::world::plan::{Fault, MS};
use crate::world::promises::undisturbed::Steady;
use crate::world::story::Deed;

/// The cluster is at rest by then.
const FAULT_MS: u64 = 1500;
/// Longer than any history.
const LASTING_MS: u64 = 100_000;
const ADDRESS: &str = "[[resource]]\nname = 'ip'\nkind = 'address'\nmeta.fence = 'required'\n\
                       parameters = { address = '192.0.2.1/24', interface = 'eth0' }\n";

/// A cluster with the default `no_quorum_policy`, and a group `all` that prefers the node `home`.
fn cluster(number: u64, nodes: u8, home: u8, resources: &[(&str, &str)]) -> Seed {
    let (names, tables): (Vec<&str>, String) = resources.iter().copied().unzip();
    let text = format!(
        "group = [{{ name = 'all', members = {names:?} }}]\n\
         location = [{{ name = 'home', resource = 'all', node = 'n{home}', score = 50 }}]\n{tables}"
    );
    let mut seed = Seed::quiet(number, nodes, &text);
    (seed.plan.interval_ns, seed.plan.two_node) = (20 * MS, nodes == 2);
    seed.edit(0, |desired| desired.cluster.no_quorum_policy = NoQuorumPolicy::Stop)
}

/// The cluster falls apart: at rest, in the middle of a move, or just after a blip or a graceful restart.
fn split(number: u64) -> Seed {
    let dice = &mut SplitMix::new(number ^ 0x7370_6c69);
    let nodes = [2, 2, 2, 2, 2, 2, 3, 4][dice.index(8)];
    let home = dice.index(nodes.into()) as u8;
    let other = (home + 1) % nodes;
    let resources = [("ip", ADDRESS), ("r0", FENCED)];
    let ignores_quorum = nodes > 2 || dice.permille(150);
    // Most histories have short turns, because they cost less.
    let (grace_ms, turn_ms) = if dice.permille(150) { (3000, 0) } else { (600 * dice.within(0, 2), 1000) };
    let mut seed = cluster(number, nodes, home, &resources[..1 + dice.index(2)])
        .edit(0, |desired| {
            (desired.cluster.grace_period_ms, desired.cluster.priority_fencing_delay_ms) =
                (grace_ms, turn_ms);
            if ignores_quorum {
                desired.cluster.no_quorum_policy = NoQuorumPolicy::Ignore;
            }
        })
        .edit(1, |desired| desired.locations[0].node = Some(format!("n{other}")));
    seed.plan.two_node = !ignores_quorum;
    (seed.story.keeps_power_off, seed.story.agents_ms) = (true, 2);

    let sides = Fault::Parted(if nodes == 4 { 1 << home | 1 << other } else { 1 << home });
    let mut cut_ns = FAULT_MS * MS;
    let end_ms = FAULT_MS + grace_ms + 2000 + 3 * if turn_ms == 0 { FENCE_TURN_MS } else { turn_ms };
    match dice.index(8) {
        0 | 1 if nodes != 3 => seed.story.holders = vec![(end_ms * MS, home)],
        2 => {
            seed.story.deeds.push((cut_ns, Deed::Restart(dice.index(nodes.into()) as u8)));
            cut_ns += dice.within(0, 300 * MS);
        }
        3 if grace_ms != 0 => {
            seed.plan.faults.push((cut_ns, 200 * MS, sides));
            cut_ns += dice.within(200 * MS, 400 * MS);
        }
        _ => {
            seed.story.deeds.push((cut_ns, Deed::Apply(1)));
            cut_ns += dice.within(0, 20 * MS);
        }
    }
    let cut = if nodes == 2 && dice.permille(300) { Fault::Oneway(other, home) } else { sides };
    seed.plan.faults.push((cut_ns, LASTING_MS * MS, cut));
    seed.plan.trouble_ns = end_ms * MS;
    seed
}

/// A node whose disk fails returns from a shutdown, and gets the resources. Its peer is still the sole survivor when they part.
fn unstored_return(number: u64) -> Seed {
    let (home, cut_ms) = ((number % 2) as u8, FAULT_MS + 6000);
    let mut seed = cluster(number, 2, home, &[("ip", ADDRESS)])
        .with([(FAULT_MS, LASTING_MS, Fault::StoreFails(home)), (cut_ms, LASTING_MS, Fault::Parted(1))])
        .edit(0, |desired| {
            (desired.cluster.grace_period_ms, desired.cluster.priority_fencing_delay_ms) = (600, 1000);
        });
    seed.story.deeds.push(((FAULT_MS + 500) * MS, Deed::Leave(home)));
    seed.plan.trouble_ns = (cut_ms + 5000) * MS;
    seed
}

/// An idle one of three nodes that ignore quorum is cut off.
fn idle_minority(number: u64) -> Seed {
    let (home, end_ms) = ((number % 3) as u8, FAULT_MS + 7000);
    let mut seed = cluster(number, 3, home, &[("ip", ADDRESS), ("r0", FENCED)])
        .with([(FAULT_MS, LASTING_MS, Fault::Parted(1 << ((home + 1) % 3)))])
        .edit(0, |desired| {
            (desired.cluster.grace_period_ms, desired.cluster.priority_fencing_delay_ms) = (600, 1000);
            desired.cluster.no_quorum_policy = NoQuorumPolicy::Ignore;
        });
    (seed.story.keeps_power_off, seed.story.holders) = (true, vec![(end_ms * MS, home)]);
    seed.plan.trouble_ns = end_ms * MS;
    seed
}

/// The only link of a pair is the clients' network, and one of its ports fails. The fence devices are on another network.
fn failed_port(number: u64) -> Seed {
    let (home, failed, end_ms) = ((number % 2) as u8, (number / 2 % 2) as u8, 9000);
    let mut seed = cluster(number, 2, home, &[("ip", ADDRESS), ("r0", FENCED)])
        .with([(2 * FAULT_MS, LASTING_MS, Fault::Port(failed))])
        .edit(0, |desired| {
            (desired.cluster.grace_period_ms, desired.cluster.priority_fencing_delay_ms) = (1200, 1000);
        });
    seed.plan.links = 1;
    seed.plan.clients = Some(ClientLayout { link: Some(0), has_router: true, isolates_nodes: false });
    (seed.story.keeps_power_off, seed.story.holders) = (true, vec![(end_ms * MS, 1 - failed)]);
    seed.plan.trouble_ns = end_ms * MS;
    seed
}

/// The holder crashes, and from then on its agent can neither probe nor stop the resource.
fn corruption(number: u64) -> Seed {
    let dice = &mut SplitMix::new(number ^ 0x636f_7272);
    let nodes = dice.within(2, 5) as u8;
    let (home, grace_ms) = (dice.index(nodes.into()) as u8, 600 * dice.within(0, 2));
    let resources = [("ip", ADDRESS), ("r0", FENCED)];
    let mut seed = cluster(number, nodes, home, &resources[dice.index(2)..])
        .with([(FAULT_MS, LASTING_MS, Fault::Crash(home))])
        .edit(0, |desired| {
            (desired.cluster.grace_period_ms, desired.cluster.priority_fencing_delay_ms) = (grace_ms, 1000);
            desired.defaults.resource_stickiness = Some(ringbeat_policy::Score::new(100));
        });
    (seed.story.corrupted_by_crash, seed.plan.trouble_ns) = (Some(home), 9000 * MS);
    seed
}

/// All nodes go down while the resource is disabled, and one stays away. It is fenced only if the resource is enabled meanwhile.
fn late_boot(number: u64) -> Seed {
    let dice = &mut SplitMix::new(number ^ 0x6c61_7465);
    let nodes = dice.within(3, 6) as u8;
    let late = dice.index(nodes.into()) as u8;
    // With a grace period, the cluster waits 20 s for the node.
    let (grace_ms, end_ms) = if dice.permille(150) { (3000, 25_000) } else { (0, 5000) };
    let mut seed = cluster(number, nodes, late, &[("r0", FENCED)])
        .edit(0, |desired| {
            desired.cluster.grace_period_ms = grace_ms;
            desired.resources[0].meta.target_role = Some(Role::Stopped);
        })
        .edit(1, |desired| desired.resources[0].meta.target_role = None)
        .with((0..nodes).map(|slot| {
            (FAULT_MS, if slot == late { LASTING_MS } else { dice.within(100, 900) }, Fault::Crash(slot))
        }));
    if dice.permille(300) {
        seed.story.deeds.push((3500 * MS, Deed::Apply(1)));
        seed.story.must_fence = true;
    } else {
        seed.story.steady = Some((FAULT_MS * MS, Steady::Resources));
    }
    seed.plan.trouble_ns = end_ms * MS;
    seed
}

#[test]
fn one_side_survives_a_split() {
    holds(500, split);
}

#[test]
fn a_failure_that_outlasts_a_reboot_costs_two_fencings() {
    holds(100, corruption);
}

#[test]
fn a_late_node_is_fenced_only_for_a_start() {
    holds(100, late_boot);
}

#[test]
fn an_idle_minority_does_not_fence_the_holder() {
    holds(30, idle_minority);
}

#[test]
fn the_node_that_reaches_the_clients_survives() {
    holds(60, failed_port);
}

#[test]
fn a_sole_survivor_fences_first() {
    holds(20, unstored_return);
}

caught! {
    survivor_ranked: one_survivor by SurvivorRanked in unstored_return;
    deaf_fences_first: expected_holder by DeafFencesFirst in failed_port;
    idle_minority_spared: expected_holder by IdleMinoritySpared in idle_minority;
    fence_turn_skipped: one_survivor by FenceTurnSkipped in split;
    fence_order_assumed: one_survivor by FenceOrderAssumed in split;
    serving_unranked: expected_holder by ServingUnranked in split;
    fenced_again: fenced_again by FencedAgain in corruption;
    relapse_restarts: healthy_instance by RelapseRestarts in corruption;
    unseen_always_fenced: undisturbed by UnseenAlwaysFenced in late_boot;
}
