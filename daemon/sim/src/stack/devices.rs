//! Fence devices that allow one session at a time: their tests, and fencings beside them.

use ringbeat_core::mutation::{ClusterMutation, Mutation};
use ringbeat_policy::desired::FenceDevice;

use crate::stack::Seed;
use crate::stack::scenes::{FENCED, caught, holds};
use crate::world::plan::{Fault, MS};
use crate::world::story::Deed;

/// One device for all nodes, or one entry for each outlet of the same switch. Their tests never rest.
fn one_session(number: u64) -> Seed {
    let outlet = |slot: u8| -> FenceDevice {
        let text = format!(
            "name = 'pdu{slot}'\nagent = 'fence_dummy'\nnodes = ['n{slot}']\nparameters = {{ ip = 'pdu', plug = {slot} }}"
        );
        toml::from_str(&text).expect("a device")
    };
    let mut seed = Seed::quiet(number, 3, FENCED).edit(0, |desired| {
        if number % 2 == 1 {
            desired.fence_devices = (0..3).map(outlet).collect();
        }
        for device in &mut desired.fence_devices {
            device.monitor_interval_ms = Some(1000);
        }
    });
    seed.story.session_ns = Some(seed.dice.within(600, 1500) * MS);
    seed.plan.trouble_ns = 14_000 * MS;
    seed
}

fn fenced_during_tests(number: u64) -> Seed {
    let mut seed = one_session(number);
    let at_ms = seed.dice.within(1000, 6000);
    seed.story.must_fence = true;
    seed.with([(at_ms, 8000, Fault::Crash(0))])
}

/// The node that fences is no tester, so it holds no ticket. Its power-on outlasts a test and its confirmation.
fn fenced_by_hand(number: u64) -> Seed {
    let mut seed = one_session(2 * number);
    seed.story.session_ns = Some(1900 * MS);
    seed.story.deeds.push((seed.dice.within(1000, 6000) * MS, Deed::Fence(2, 0)));
    seed
}

#[test]
fn each_tester_gets_its_turn() {
    for number in 0..4 {
        let world = one_session(number).at(14_000, Mutation::None);
        assert_eq!(world.wrong, []);
        assert_eq!(world.upper.switch.testers, if number % 2 == 1 { 0b111 } else { 0b011 });
    }
}

#[test]
fn a_fencing_goes_before_the_tests() {
    holds(40, fenced_during_tests);
    holds(20, fenced_by_hand);
}

#[test]
fn every_member_learns_of_a_dead_device() {
    let mut seed = one_session(0);
    seed.story.devices.fails = 1000;
    let world = seed.at(14_000, Mutation::None);
    for (slot, node) in (0..).zip(&world.nodes) {
        let tests = node.daemon.failover.reporter(None, world.local_ns(slot)).sample().facts.device_tests;
        assert_eq!(tests.into_values().collect::<Vec<_>>(), [false, false]);
    }
}

caught! {
    device_tests_unordered: healthy_device by DeviceTestsUnordered in one_session;
    device_test_unyielding: test_yields by DeviceTestUnyielding in fenced_during_tests;
    power_on_unannounced: healthy_device by PowerOnUnannounced in fenced_by_hand;
}

/// The firewall of the holder outlasts its reboot.
#[test]
fn a_node_with_a_blocked_ring_port_does_not_rejoin() {
    let rejoins = |mutation: Mutation| {
        let mut seed: Seed =
            Seed::quiet(0, 3, FENCED).with([1, 2].map(|peer| (1000, 20_000, Fault::RingOnly(peer, 0))));
        seed.plan.trouble_ns = 21_000 * MS;
        let world = seed.at(20_000, mutation);
        assert!(mutation != Mutation::None || world.wrong.is_empty(), "{:?}", world.wrong);
        let later_boots: Vec<_> = world.logs.iter().filter(|log| log.slot == 0).skip(1).collect();
        assert!(!later_boots.is_empty(), "it was not fenced");
        later_boots.iter().flat_map(|log| &log.installed).any(|view| view.members != 1)
    };
    assert!(!rejoins(Mutation::None));
    assert!(rejoins(Mutation::Cluster(ClusterMutation::RingBlockForgotten)));
}

/// The token goes from n0 to n1, so n1 is the first to see each of n0's requests for a retransmission.
#[test]
fn a_block_against_the_direction_of_the_token_costs_no_member() {
    let mut seed: Seed = Seed::quiet(0, 3, FENCED).with([(1, 20_000, Fault::RingOnly(1, 0))]);
    seed.plan.trouble_ns = 21_000 * MS;
    let world = seed.at(15_000, Mutation::None);
    assert!(world.wrong.is_empty(), "{:?}", world.wrong);
    assert_eq!(world.logs.len(), 3, "a node was fenced");
    assert!(
        world.nodes.iter().all(|node| node.ring().is_operational() && node.ring().view().members == 0b111)
    );
    assert!(world.upper.machines.iter().any(|machine| !machine.agents.running.is_empty()));
}
