//! The grace period: short outages are ridden out, and the wait always ends.

use crate::stack::Seed;
use crate::stack::scenes::{FENCED, LEASED, caught, holds};
use crate::world::plan::{Fault, MS};
use crate::world::promises::undisturbed::Steady;

/// Outages of up to 2.5 s under the default grace period: of the whole network, or of some nodes.
fn blips(number: u64) -> Seed {
    let resources = format!("{FENCED}{}", LEASED.replace("r0", "r1"));
    let mut seed = Seed::quiet(number, 2 + (number / 2 % 4) as u8, &resources).edit(0, |desired| {
        (desired.cluster.grace_period_ms, desired.cluster.no_quorum_policy) = (3000, Default::default());
    });
    let is_blackout = number.is_multiple_of(2);
    for at_ms in [1500, 5500] {
        let (lasts_ms, dice) = (seed.dice.within(if is_blackout { 200 } else { 5 }, 2500), &mut seed.dice);
        let sides = if is_blackout {
            (0..seed.plan.nodes).map(|slot| 1 << slot).collect()
        } else {
            vec![dice.next()]
        };
        let faults: Vec<_> = sides
            .into_iter()
            .map(|side| (at_ms, lasts_ms + dice.within(0, 60), Fault::Parted(side)))
            .collect();
        seed = seed.with(faults);
    }
    seed.plan.trouble_ns = 9500 * MS;
    // One of two nodes keeps quorum by the tie-breaking vote, so it takes over like a majority.
    let has_no_quorum = is_blackout && seed.plan.nodes > 2;
    seed.story.steady = Some((1500 * MS, if has_no_quorum { Steady::Resources } else { Steady::Fenced }));
    seed
}

/// Node 2 runs a resource that needs fencing, and has to be fenced before the faults end.
fn lost_for_good(number: u64, grace_ms: u64) -> Seed {
    let resources =
        format!("{FENCED}[[location]]\nname = 'there'\nresource = 'r0'\nnode = 'n2'\nscore = 100");
    let mut seed =
        Seed::quiet(number, 3, &resources).edit(0, |desired| desired.cluster.grace_period_ms = grace_ms);
    (seed.plan.trouble_ns, seed.story.must_fence) = (14_000 * MS, true);
    seed
}

/// It is always back in time, and never for long.
fn flapping(number: u64) -> Seed {
    lost_for_good(number, 400).with((0..40).map(|count| (2000 + 300 * count, 200, Fault::Parted(0b100))))
}

/// No daemon of the two others lives as long as the grace period.
fn restarting_coordinator(number: u64) -> Seed {
    let kills = (0..17).map(|count| (2200 + 700 * count, 50, Fault::Kill(count as u8 % 2)));
    lost_for_good(number, 1500).with(kills).with([(2000, 20_000, Fault::Parted(0b100))])
}

/// Only its watchdog can fence a node, and is fed through the grace period.
fn extended_watchdog(number: u64) -> Seed {
    let mut seed =
        Seed::quiet(number, 3, FENCED).with([(1500, 7000, Fault::Parted(0b001))]).edit(0, |desired| {
            (desired.cluster.stonith_watchdog_timeout_ms, desired.cluster.grace_period_ms) = (2000, 2500);
        });
    (seed.story.devices.fails, seed.story.armed, seed.plan.trouble_ns) = (1000, 0b111, 8600 * MS);
    seed
}

/// The holder loses power, and its device says so long before the grace period is over. After its boot it takes the address back, and
/// is cut off for a moment with its power on.
fn powered_off(number: u64) -> Seed {
    let resources: &str = "[[resource]]\nname = 'ip'\nkind = 'address'\nmeta = { fence = 'required' }\n\
                           parameters = { address = '192.0.2.1/24', interface = 'eth0' }\n\
                           [[location]]\nname = 'there'\nresource = 'ip'\nnode = 'n2'\nscore = 100";
    let mut seed =
        Seed::quiet(number, 3, resources).edit(0, |desired| desired.cluster.grace_period_ms = 20_000);
    let blip_ms: u64 = seed.dice.within(100, 1500);
    seed.plan.trouble_ns = 9000 * MS;
    seed.story.holders = vec![(1900 * MS, 2), (6900 * MS, 2)];
    seed.story.steady = Some((6900 * MS, Steady::Fenced));
    seed.with([(2000, 20_000, Fault::Crash(2)), (7000, blip_ms, Fault::Parted(0b100))])
}

#[test]
fn a_node_that_is_off_has_no_grace_period() {
    holds(50, powered_off);
}

#[test]
fn short_outages_are_ridden_out() {
    holds(200, blips);
}

#[test]
fn the_wait_ends() {
    holds(30, flapping);
    holds(30, restarting_coordinator);
}

#[test]
fn an_extended_watchdog_is_waited_for() {
    holds(50, extended_watchdog);
}

caught! {
    fenced_at_once: undisturbed by FencedAtOnce in blips;
    power_status_ignored: undisturbed by PowerStatusIgnored in blips;
    power_off_remembered: undisturbed by PowerOffRemembered in powered_off;
    stopped_at_once: undisturbed by StoppedAtOnce in blips;
    rejoin_unawaited: undisturbed by RejoinUnawaited in blips;
    flapping_forgiven: fenced_in_time by FlappingForgiven in flapping;
    absence_unshared: fenced_in_time by AbsenceUnshared in restarting_coordinator;
    extension_unawaited: fence_before_start by ExtensionUnawaited in extended_watchdog;
}
