//! A watchdog behind a BMC, whose arming returns long after the daemon has gone on.

use ringbeat_core::mutation::Mutation;

use super::Seed;
use super::scenes::{FENCED, holds};
use crate::world::plan::{Fault, MS};
use crate::world::story::Deed;

/// A node shuts down, restarts, is cut off or loses its daemon, before or after the arming returns.
fn seed(number: u64) -> Seed {
    let at_ms: u64 = 400 + number / 4 % 10 * 150;
    let mut seed: Seed =
        Seed::quiet(number, 3, FENCED).edit(0, |desired| desired.cluster.stonith_watchdog_timeout_ms = 4000);
    (seed.story.armed, seed.story.arming_ns) = (0b111, 1000 * MS);
    match number % 4 {
        0 => {
            seed.story.deeds.push((at_ms * MS, Deed::Leave(1)));
            seed.story.leaver = Some(1);
            seed
        }
        1 => seed.with([(at_ms, 9000, Fault::Kill(0))]),
        2 => seed.with([(at_ms, 9000, Fault::Oneway(0, 1)), (at_ms, 9000, Fault::Oneway(0, 2))]),
        _ => {
            seed.story.deeds.push((at_ms * MS, Deed::Restart(0)));
            seed
        }
    }
}

#[test]
fn a_slow_watchdog_keeps_the_promises() {
    holds(200, seed);
}

#[test]
fn a_clean_shutdown_during_the_arming_disarms_it() {
    let is_armed = |mutation| seed(0).at(1500, mutation).upper.machines[1].watchdog.is_some();
    assert_eq!([Mutation::None, Mutation::ArmingForgotten].map(is_armed), [false, true]);
}
