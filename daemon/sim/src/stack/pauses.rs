//! A virtual machine is paused, and its clock misses the pause.

use crate::stack::Seed;
use crate::stack::scenes::{caught, holds};
use crate::world::plan::Fault;

const HISTORIES: u64 = 200;
const ADDRESS: &str = "resource = [{ name = 'ip', kind = 'address', parameters = { address = '192.0.2.1/24', interface = 'eth0' } }]";

fn seed(number: u64) -> Seed {
    let mut seed = Seed::quiet(number, 3 + (number % 2) as u8, ADDRESS);
    let (slot, at_ms, lasts_ms) =
        (seed.dice.index(2) as u8, seed.dice.within(800, 1200), seed.dice.within(5, 1500));
    let cut = seed.dice.permille(300).then_some((at_ms, lasts_ms + 500, Fault::Parted(1 << slot)));
    seed.story.misses_pauses = true;
    seed.with([(at_ms, lasts_ms, Fault::Freeze(slot))]).with(cut)
}

#[test]
fn a_missed_pause_ends_the_lease() {
    holds(HISTORIES, seed);
}

caught! {
    pause_unnoticed: single_active by PauseUnnoticed in seed;
}
