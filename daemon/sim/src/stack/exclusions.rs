//! A node that still answers heartbeats is left out of the view.

use ringbeat_common::lease::{LAPSE_MAX_US, Words as _};
use ringbeat_core::mutation::Mutation;

use super::Seed;
use super::holds::ADDRESS;
use super::scenes::holds;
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
    let lapses_ms = [Mutation::None, Mutation::ExcludedAtOnce].map(longest_lapse_ms);
    assert!(lapses_ms[0] < INTERVAL_MS && lapses_ms[1] > INTERVAL_MS, "{lapses_ms:?}");
}
