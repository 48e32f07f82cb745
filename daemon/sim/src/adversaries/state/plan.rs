//! What a history is like.

use ringbeat_cluster::membership::electorate::Electorate;

use crate::adversaries::state::rings::NODES;
use crate::splitmix::SplitMix;

/// How often what happens, of a thousand steps where it does not say otherwise.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    /// Slots that vote at first.
    pub(crate) votes: Vec<(u8, u8)>,
    /// Steps of trouble.
    pub(crate) steps: u64,
    /// Bytes of a piece, and the most of a value.
    pub(crate) piece: usize,
    pub(crate) value: u64,
    pub(crate) views: u64,
    /// Of a thousand views, those that have all nodes.
    pub(crate) whole: u64,
    pub(crate) crashes: u64,
    pub(crate) restarts: u64,
    pub(crate) changes: u64,
    /// Of a thousand changes, those that are made from a version that was not the last.
    pub(crate) stale: u64,
    /// Of a thousand crashes, those after which the store is empty, and those after which only the reserved epochs
    /// are gone.
    pub(crate) empty: u64,
    pub(crate) epochless: u64,
    /// Of a thousand times that a disk could be done, those that it is, for each node.
    pub(crate) disks: Vec<u64>,
    /// Of ten thousand steps.
    pub(crate) electorates: u64,
    pub(crate) fences: u64,
    /// A slot whose node has been in another cluster before.
    pub(crate) stranger: Option<u8>,
}

impl Plan {
    pub(crate) fn new(dice: &mut SplitMix) -> Self {
        let often =
            |dice: &mut SplitMix, most: u64| if dice.permille(400) { 0 } else { dice.within(0, most) };
        if dice.permille(100) {
            return Self::torn(dice);
        }
        let nodes = if dice.permille(300) { 2 } else { dice.within(1, 6) as u8 };
        let disk = |dice: &mut SplitMix| match dice.within(0, 4) {
            0 => dice.within(1, 30),
            _ => dice.within(100, 1000),
        };
        Self {
            votes: votes(nodes, dice),
            steps: dice.within(200, 2500),
            piece: dice.within(20, 400) as usize,
            value: if dice.permille(300) { 300 } else { 20 },
            views: dice.within(2, 40),
            whole: dice.within(0, 700),
            crashes: often(dice, 12),
            restarts: dice.within(2, 40),
            changes: dice.within(5, 80),
            stale: often(dice, 200),
            empty: often(dice, 250),
            epochless: often(dice, 100),
            disks: (0..NODES).map(|_| disk(dice)).collect(),
            electorates: if dice.permille(750) { 0 } else { dice.within(5, 60) },
            stranger: dice.permille(150).then(|| dice.within(nodes.into(), NODES as u64) as u8),
            fences: if nodes == 2 { dice.within(20, 300) } else { 0 },
        }
    }
}

impl Plan {
    /// Five nodes, one view of some of them after the other, and changes that hardly come about before the next one.
    fn torn(dice: &mut SplitMix) -> Self {
        Self {
            votes: (0..5).map(|slot| (slot, 1)).collect(),
            steps: 2500,
            piece: 400,
            value: 20,
            views: dice.within(15, 40),
            whole: 50,
            crashes: dice.within(0, 4),
            restarts: 40,
            changes: 60,
            stale: 0,
            empty: 0,
            epochless: 0,
            disks: vec![dice.within(300, 1000); NODES],
            electorates: 0,
            fences: 0,
            stranger: None,
        }
    }
}

/// Votes of the first nodes, most have one.
fn votes(nodes: u8, dice: &mut SplitMix) -> Vec<(u8, u8)> {
    let is_even = nodes == 2 || dice.permille(700);
    let mut votes: Vec<_> =
        (0..nodes).map(|slot| (slot, if is_even { 1 } else { dice.within(0, 4) as u8 })).collect();
    if votes.iter().all(|(_, votes)| *votes == 0) {
        votes[0].1 = 1;
    }
    votes
}

/// Another electorate, whose start the nodes would not refuse.
pub(crate) fn next(before: &Electorate, dice: &mut SplitMix) -> Option<Electorate> {
    let mut votes = before.votes().to_vec();
    for _ in 0..dice.within(1, 4) {
        let slot = dice.index(NODES) as u8;
        match votes.iter().position(|(there, _)| *there == slot) {
            Some(at) => {
                votes.remove(at);
            }
            None => votes.push((slot, 1)),
        }
    }
    let next = Electorate::new(votes);
    let is_some = next.votes().iter().any(|(_, votes)| *votes > 0);
    (is_some && next != *before && before.stranded(&next).is_none()).then_some(next)
}
