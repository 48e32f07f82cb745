//! The random histories of small clusters, with further faults and commands right beside the others.
//!
//! Rare failures mostly need two or three events within one change of the view. Here that is the usual case.

use super::Seed;
use super::scenes::holds;
use crate::splitmix::SplitMix;
use crate::world::plan::{Fault, MS};
use crate::world::story::Deed;

const NODES_MAX: u8 = 4;

fn seed(number: u64) -> Seed {
    let mut dice = SplitMix::new(number ^ 0x6275_7273);
    let mut seed: Seed = std::iter::repeat_with(|| Seed::with_reloads(dice.next()))
        .find(|seed| seed.plan.nodes <= NODES_MAX)
        .expect("a small cluster");
    let mut times_ns: Vec<u64> = seed
        .plan
        .faults
        .iter()
        .map(|fault| fault.0)
        .chain(seed.story.deeds.iter().map(|deed| deed.0))
        .collect();
    times_ns.push(seed.plan.trouble_ns / 2);
    for _ in 0..dice.within(2, 6) {
        let gap_ns: u64 = [5, 50, 500][dice.index(3)] * MS;
        let at_ns: u64 =
            (times_ns[dice.index(times_ns.len())] + dice.within(0, gap_ns)).min(seed.plan.trouble_ns);
        let slot: u8 = dice.index(seed.plan.nodes.into()) as u8;
        let longest_ns: u64 = [2, 100, 400, 3000][dice.index(4)] * MS;
        times_ns.push(at_ns);
        match dice.index(6) {
            0 => seed.story.deeds.push((at_ns, Deed::Leave(slot))),
            1 => seed.story.deeds.push((at_ns, Deed::Restart(slot))),
            2 => seed.story.deeds.push((at_ns, Deed::Apply(dice.index(seed.story.desired.len())))),
            _ => seed.plan.faults.push((
                at_ns,
                dice.within(0, longest_ns),
                Fault::new(&mut dice, seed.plan.nodes, seed.plan.links),
            )),
        }
    }
    seed
}

#[test]
fn bursts_keep_their_promises() {
    holds(500, seed);
}
