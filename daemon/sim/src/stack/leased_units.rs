//! A systemd unit that the lease protects.

use ringbeat_core::failover::Key;
use ringbeat_core::mutation::Mutation;
use ringbeat_policy::desired::{Desired, Fence};

use super::scenes::{caught, holds};
use super::{Seed, outages};
use crate::world::plan::{Fault, MS};
use crate::world::promises::undisturbed::Steady;
use crate::world::story::Deed;

const UNIT: &str = "[[resource]]
    name = 'jobs'
    kind = 'systemd'
    agent = 'jobs'
    meta = { fence = 'lease' }
    operations = [{ action = 'monitor', interval_ms = 10000 }]";

fn add_unit(desired: &mut Desired) {
    desired.resources.extend(toml::from_str::<Desired>(UNIT).unwrap().resources);
}

/// The random histories of the whole stack. In some, the unit changes between fencing and the lease.
fn random(number: u64) -> Seed {
    let seed: Seed = Seed::with_reloads(number).edit(0, add_unit);
    let toggle = |desired: &mut Desired| {
        let fence: &mut Option<Fence> = &mut desired.resources.last_mut().unwrap().meta.fence;
        *fence = fence.xor(Some(Fence::Lease));
    };
    match number % 8 {
        0 => seed.edit(1, toggle),
        1 => seed.edit(0, toggle).edit(1, toggle),
        _ => seed,
    }
}

/// Those with a few lasting faults, in which service is due.
fn lasting(number: u64) -> Seed {
    outages::seed(number).edit(0, add_unit)
}

/// Three nodes without fencing, whose grace period is the unit's takeover delay. The unit starts on n0.
fn quiet(number: u64, grace_ms: u64) -> Seed {
    Seed::quiet(number, 3, UNIT).edit(0, |desired| {
        (desired.cluster.stonith_enabled, desired.fence_devices) = (false, Vec::new());
        desired.cluster.grace_period_ms = grace_ms;
    })
}

/// Its node is cut off for longer than the delay, and returns.
fn replaced(number: u64) -> Seed {
    quiet(number, 200).with([(1500 + number % 23, 700, Fault::Parted(0b001))])
}

/// Outages that are shorter than the delay.
fn blips(number: u64) -> Seed {
    let slot: u8 = (number / 4 % 3) as u8;
    let faults = [Fault::Parted(1 << slot), Fault::Freeze(slot), Fault::Kill(slot), Fault::Pause(slot)];
    let mut seed: Seed =
        quiet(number, 2500).with([(1500, 30 + number * 37 % 900, faults[(number % 4) as usize])]);
    seed.story.steady = Some((1500 * MS, Steady::Resources));
    seed
}

/// The unit is restarted outside its slice, and then cut off.
fn escaped(number: u64) -> Seed {
    let mut seed: Seed = Seed::quiet(number, 3, UNIT).with([(2000, 1000, Fault::Parted(0b001))]);
    seed.story.deeds.push((1500 * MS, Deed::RestartByHand(0)));
    seed
}

#[test]
fn leased_units_keep_their_promises() {
    holds(60, random);
}

#[test]
fn leased_units_serve_during_outages() {
    holds(60, lasting);
}

#[test]
fn another_node_starts_the_unit_after_the_delay_without_fencing() {
    for number in 0..4 {
        for (at_ms, holders) in [(1400, [true, false]), (1680, [false, false]), (2100, [false, true])] {
            let (world, key) = (replaced(number).at(at_ms, Mutation::None), Key::of("jobs"));
            let serving = [world.serves(0, &key), world.serves(1, &key) || world.serves(2, &key)];
            assert_eq!(serving, holders, "seed {number} at {at_ms} ms");
        }
    }
    holds(20, replaced);
}

#[test]
fn a_short_outage_restarts_no_unit() {
    holds(48, blips);
}

#[test]
fn an_escaped_unit_is_fenced() {
    holds(10, escaped);
}

caught! {
    escape_of_a_unit_ignored: single_active by EscapeIgnored in escaped;
}
