//! A node that still answers heartbeats is left out of the view, or its daemon is replaced before any peer misses it.

use ringbeat_cluster::membership::choice::bits;
use ringbeat_common::lease::{LAPSE_MAX_US, Words as _};
use ringbeat_core::mutation::{ClusterMutation, Mutation};

use super::Seed;
use super::holds::ADDRESS;
use super::scenes::holds;
use crate::invariants::Broken;
use crate::runner::{assert_caught, sweep};
use crate::world::BEGIN_NS;
use crate::world::plan::{Fault, MS};

const INTERVAL_MS: u64 = 20;

/// The daemon of n2 hangs, or one member stops hearing it. The address is on n0.
fn answering_node(number: u64) -> Seed {
    let home: &str = "location = [{ name = 'a', resource = 'ip', node = 'n0', score = 50 }]\n";
    let fault: Fault = [Fault::Pause(2), Fault::Oneway(2, 0), Fault::Oneway(2, 1)][(number % 3) as usize];
    let mut seed: Seed =
        Seed::quiet(number, 3, &format!("{home}{ADDRESS}")).with([(1500 + number % 97, 1800, fault)]);
    seed.plan.interval_ns = INTERVAL_MS * MS;
    seed
}

/// The simulated kernel sends no extra probe for a new view, so its first grants can be up to an interval late.
#[test]
fn the_holder_keeps_its_lease() {
    holds(60, answering_node);
    let longest_lapse_ms = |mutation| {
        let lapses = (0..12).map(|number| {
            let world = answering_node(number).at(3200, mutation);
            assert_eq!(world.nodes[0].membership().installed().view.members.count_ones(), 2, "seed {number}");
            world.nodes[0].kernel.table.load(LAPSE_MAX_US) / 1000
        });
        lapses.max().unwrap()
    };
    let lapses_ms =
        [Mutation::None, Mutation::Cluster(ClusterMutation::ExcludedAtOnce)].map(longest_lapse_ms);
    assert!(lapses_ms[0] < INTERVAL_MS && lapses_ms[1] > INTERVAL_MS, "{lapses_ms:?}");
}

/// The daemon of a standby is killed and started again at once. A timeout has 20 intervals, as in virtual machines.
fn back_at_once(number: u64) -> Seed {
    let nodes = 2 + (number % 4) as u8;
    let holder = (number / 4) as u8 % nodes;
    let home = format!("location = [{{ name = 'a', resource = 'ip', node = 'n{holder}', score = 50 }}]\n");
    let mut seed = Seed::quiet(number, nodes, &format!("{home}{ADDRESS}"));
    let standby = (holder + 1 + seed.dice.index(usize::from(nodes) - 1) as u8) % nodes;
    let kill = (
        seed.dice.within(1500, 1600) * MS,
        seed.dice.within(0, 3 * seed.plan.interval_ns),
        Fault::Kill(standby),
    );
    seed.plan.faults.push(kill);
    // With `two_node`, the holder has no tie-breaking vote to fall back on.
    seed.plan.two_node = nodes == 2 && seed.dice.permille(500);
    // More than two nodes do not depend on the notice.
    seed.plan.has_crash_notice = nodes == 2 || seed.dice.permille(300);
    (seed.plan.extra_count, seed.plan.trouble_ns) = (15, 2500 * MS);
    seed
}

/// The same in a pair that depends on the notice of the crash, where the new daemon would be up before the next heartbeat.
fn back_before_a_heartbeat(number: u64) -> Seed {
    let mut seed = back_at_once(4 * number);
    seed.plan.two_node = true;
    seed.plan.faults[0].1 /= 12;
    seed
}

/// Runs a history with one fault. It also breaks `lease_kept` if any other node has no lease for longer than the limit, and
/// `member_kept` if a view of those nodes lacks one of them.
pub(super) fn judge_leases(seed: Seed, limit_us: u64, mutation: Mutation) -> (Vec<Broken>, Vec<String>) {
    let (at_ns, _, fault) = seed.plan.faults[0];
    let mut world = seed.at(at_ns / MS, mutation);
    let healthy = world.slots(|slot| Some(slot) != fault.kind().1);
    let before = world.nodes[0].membership().installed().view;
    world.run_until(BEGIN_NS + world.plan.trouble_ns);
    let logs = world.logs.iter().filter(|log| healthy >> log.slot & 1 == 1);
    if let Some(view) =
        logs.flat_map(|log| &log.installed).find(|view| **view > before && healthy & !view.members != 0)
    {
        world.wrong.push(("member_kept", format!("{view:?} leaves out a healthy node")));
    }
    for slot in bits(healthy) {
        let lapse_us = world.nodes[usize::from(slot)].kernel.table.load(LAPSE_MAX_US);
        if lapse_us > limit_us {
            world.wrong.push(("lease_kept", format!("{slot} had no lease for {lapse_us} µs")));
        }
    }
    world.run();
    (world.verdict(), world.trace)
}

#[test]
fn a_daemon_that_is_back_at_once_silences_no_peer() {
    let replaced = (back_at_once as fn(u64) -> Seed, Mutation::Cluster(ClusterMutation::ReplacedAtOnce));
    for (seed_of, mutation) in [replaced, (back_before_a_heartbeat, Mutation::CrashUnnoticed)] {
        let history = |number, mutation| {
            let seed = seed_of(number);
            let interval_us = seed.plan.interval_ns / 1000;
            judge_leases(seed, interval_us, mutation)
        };
        sweep(
            200,
            |number| history(number, Mutation::None),
            |number, _| history(number, Mutation::None).1.join("\n"),
        );
        assert_caught("lease_kept", 200, |number| history(number, mutation).0);
    }
}
