//! The profile `guest`: a crash is recovered from after the timeout, and only the nodes' own pauses make a failover wait longer.

use ringbeat_core::node::supervisor::GuestConfig;

use crate::stack::Seed;
use crate::stack::scenes::{FENCED, caught, holds};
use crate::world::plan::{Fault, MS};
use crate::world::promises::undisturbed::Steady;
use crate::world::story::Deed;

const HISTORIES: u64 = 100;
const ADDRESS: &str = "[[resource]]\nname = 'ip'\nkind = 'address'\nparameters = { address = '192.0.2.1/24', interface = 'eth0' }\n";
/// By then the cluster has started, and node 0 holds everything.
const READY_MS: u64 = 4000;
/// The promises end 625 ms after the last heartbeat, and a simulated node takes up to an interval for its first grants.
const FAILOVER_MS: u64 = 750;

/// Three to five guests with an `[[address]]` and these resources. In every other history their clocks miss the pauses.
fn guests(number: u64, resources: &str) -> Seed {
    let mut seed = Seed::quiet(number, 3 + (number / 2 % 3) as u8, resources)
        .edit(0, |desired| desired.cluster.grace_period_ms = 3000);
    (seed.plan.interval_ns, seed.plan.guest) = (100 * MS, Some(GuestConfig::default()));
    (seed.plan.resources, seed.plan.links) = (1, 1 + u8::from(seed.dice.permille(500)));
    (seed.plan.trouble_ns, seed.story.misses_pauses) = (16_000 * MS, number % 2 == 1);
    seed
}

/// Any node but the holder.
fn bystander(seed: &mut Seed) -> u8 {
    seed.dice.within(1, seed.plan.nodes.into()) as u8
}

/// Without any history, the timeout covers a live migration.
fn short_pause(number: u64) -> Seed {
    let mut seed = guests(number, ADDRESS);
    let (at_ms, lasts_ms) = (READY_MS + seed.dice.within(0, 100), seed.dice.within(50, 490));
    seed.story.steady = Some((READY_MS * MS, Steady::Everything));
    seed.with([(at_ms, lasts_ms, Fault::Freeze(0))])
}

/// Another node's pause has lengthened the wait. Then the holder's is as long or longer, also after that node has rebooted.
fn second_pause(number: u64) -> Seed {
    let mut seed = guests(number, ADDRESS);
    let (first, first_ms) = (bystander(&mut seed), seed.dice.within(700, 1650));
    let (at_ms, lasts_ms) =
        (12_000 + seed.dice.within(0, 100), seed.dice.within(first_ms, first_ms * 3 / 2 - 250));
    let reboot = seed.dice.permille(300).then_some((6500, 300, Fault::Crash(first)));
    seed.story.steady = Some((READY_MS * MS, Steady::Everything));
    seed.story.holders = vec![((at_ms + lasts_ms + 150) * MS, 0)];
    seed.with([(READY_MS, first_ms, Fault::Freeze(first)), (at_ms, lasts_ms, Fault::Freeze(0))]).with(reboot)
}

/// The first long pause ends within the address's own takeover delay, after the others have left the holder out.
fn pause_within_a_delay(number: u64) -> Seed {
    let mut seed = guests(number, &format!("{ADDRESS}meta = {{ takeover_delay_ms = 1500 }}\n"));
    // An `[[address]]` would fail over, and a clock that has missed the pause keeps its gate open until the first frame.
    seed.plan.resources = 0;
    let (at_ms, lasts_ms) = (READY_MS + seed.dice.within(0, 100), seed.dice.within(700, 1700));
    seed.story.steady = Some((READY_MS * MS, Steady::Resources));
    seed.story.holders = vec![((at_ms + lasts_ms + 350) * MS, 0)];
    seed.with([(at_ms, lasts_ms, Fault::Freeze(0))])
}

/// The holder crashes after a fault of the network, after a pause, or after a pause and a cleanup.
fn crash(number: u64) -> Seed {
    let mut seed = guests(number, ADDRESS);
    let (other, lasts_ms, at_ms) =
        (bystander(&mut seed), seed.dice.within(700, 3000), 12_000 + seed.dice.within(0, 100));
    let (fault, wait_ms): (Fault, u64) = match seed.dice.index(3) {
        0 => (Fault::Parted(1 << other), FAILOVER_MS),
        1 => (Fault::Freeze(other), ((lasts_ms + 50) * 3 / 2).min(2500) + 150),
        _ => {
            seed.story.deeds.push((10_000 * MS, Deed::Cleanup));
            (Fault::Freeze(other), FAILOVER_MS)
        }
    };
    seed.story.holders = vec![((at_ms + wait_ms) * MS, 1)];
    seed.with([(READY_MS, lasts_ms, fault), (at_ms, 3500, Fault::Crash(0))])
}

/// With a timeout of 2 s and the default grace period, a node had 5.4 s to return. That holds for a watchdog too.
fn outage_before_fencing(number: u64) -> Seed {
    let mut seed = guests(number, FENCED);
    if seed.dice.permille(500) {
        seed = seed.edit(0, |desired| desired.cluster.stonith_watchdog_timeout_ms = 2000);
        seed.story.armed = (1 << seed.plan.nodes) - 1;
    }
    let lasts_ms: u64 = seed.dice.within(3500, 4900);
    seed.story.steady = Some((READY_MS * MS, Steady::Fenced));
    seed.with([(READY_MS, lasts_ms, Fault::Parted(1))])
}

/// Pauses among other faults, which may come during a wait.
fn storm(number: u64) -> Seed {
    let mut seed = guests(number, &format!("{ADDRESS}{FENCED}"));
    seed.story.misses_pauses = false;
    let mut at_ms: u64 = READY_MS;
    for _ in 0..5 {
        let (slot, lasts_ms) = (seed.dice.index(seed.plan.nodes.into()) as u8, seed.dice.within(200, 2500));
        let faults = [Fault::Kill(slot), Fault::Crash(slot), Fault::Parted(1 << slot), Fault::Leave(slot)];
        let fault: Fault = faults.get(seed.dice.index(8)).copied().unwrap_or(Fault::Freeze(slot));
        seed = seed.with([(at_ms, lasts_ms, fault)]);
        at_ms += seed.dice.within(100, 2500);
    }
    seed
}

#[test]
fn a_pause_within_the_wait_moves_nothing() {
    holds(HISTORIES, short_pause);
    holds(HISTORIES, second_pause);
}

#[test]
fn a_node_that_was_paused_is_not_held_down() {
    holds(HISTORIES, pause_within_a_delay);
}

#[test]
fn only_a_remembered_pause_delays_the_failover_after_a_crash() {
    holds(HISTORIES, crash);
}

#[test]
fn nothing_is_fenced_sooner_than_with_two_seconds() {
    holds(HISTORIES, outage_before_fencing);
}

#[test]
fn faults_during_a_wait_break_no_promise() {
    holds(HISTORIES, storm);
}

caught! {
    pause_unawaited: undisturbed by PauseUnawaited in second_pause;
    missed_pause_unseen: one_holder by MissedPauseUnseen in second_pause;
    paused_held_down: expected_holder by PausedHeldDown in pause_within_a_delay;
    guest_fenced_early: undisturbed by GuestFencedEarly in outage_before_fencing;
}
