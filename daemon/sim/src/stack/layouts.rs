//! Nodes that are on only some of the links, such as two servers with a direct cable and a witness on the LAN.

use ringbeat_policy::Score;
use ringbeat_policy::desired::NoQuorumPolicy;

use super::scenes::{caught, holds};
use super::{Seed, outages};
use crate::world::plan::{Fault, MS};
use crate::world::story::Deed;

const LAN: u8 = 0;
const CABLE: u8 = 1;
const WITNESS: u8 = 2;
/// The second server holds the address, because the lower id would win a tie.
const ADDRESS: &str = "location = [{ name = 'there', resource = 'ip', node = 'n1', score = 50 }]\n\
    [[resource]]\nname = 'ip'\nkind = 'address'\nparameters = { address = '192.0.2.1/24', interface = 'eth0' }";

/// After these faults at 1000 ms, `holder` serves from `from_ms` on.
fn pair(number: u64, faults: &[Fault], holder: u8, from_ms: u64) -> Seed {
    let mut seed: Seed =
        Seed::quiet(number, 3, ADDRESS).with(faults.iter().map(|fault| (1000, 9000, *fault)));
    seed = seed.edit(0, |desired| {
        desired.cluster.stonith_enabled = false;
        desired.cluster.no_quorum_policy = NoQuorumPolicy::Stop;
        desired.fence_devices.clear();
        desired.defaults.resource_stickiness = Some(Score::new(100));
    });
    seed.plan.links = 2;
    seed.plan.absent[usize::from(CABLE)] = 1 << WITNESS;
    seed.story.witness = Some(WITNESS);
    seed.story.witness_entries_max = 2048;
    seed.story.holders = (from_ms..3400).step_by(50).map(|at_ms| (at_ms * MS, holder)).collect();
    seed
}

fn one_failure(number: u64) -> Seed {
    match number % 7 {
        0 => pair(number, &[Fault::Link(CABLE, 0b001)], 1, 900),
        1 => pair(number, &[Fault::Link(LAN, 0b001), Fault::Link(LAN, 0b010)], 1, 2000),
        2 => pair(number, &[Fault::Link(LAN, 0b010)], 1, 2000),
        3 => pair(number, &[Fault::Link(LAN, 0b001)], 1, 2000),
        4 => pair(number, &[Fault::Crash(WITNESS)], 1, 2000),
        5 => pair(number, &[Fault::Crash(0)], 1, 2000),
        _ => pair(number, &[Fault::Crash(1)], 0, 2500),
    }
}

/// The servers lose each other on both links, and each still reaches the witness.
fn servers_apart(number: u64) -> Seed {
    let mut seed: Seed = pair(number, &[Fault::Oneway(0, 1), Fault::Oneway(1, 0)], 1, 2000);
    if number % 2 == 1 {
        seed.story.deeds.push((600 * MS, Deed::Restart(1)));
    }
    seed
}

/// The random outages, in clusters whose last nodes lack the second link.
fn random(number: u64) -> Seed {
    let mut seed: Seed = outages::seed(number);
    seed.plan.links = 2;
    seed.plan.absent[usize::from(CABLE)] = ((1 << seed.plan.nodes) - 1) & !0b11;
    seed
}

#[test]
fn a_pair_with_a_cable_and_a_witness_survives_any_one_failure() {
    holds(140, one_failure);
}

#[test]
fn the_server_that_serves_keeps_the_witness() {
    holds(100, servers_apart);
}

#[test]
fn outages_with_partial_links_keep_their_promises() {
    holds(400, random);
}

caught! {
    serving_untold: expected_holder by ServingUntold in servers_apart;
}
