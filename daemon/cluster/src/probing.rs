//! Lets two nodes divide their links between them, so that each link carries one exchange in an interval instead of two.
//!
//! A node skips a probe only if the peer's probe has arrived on that link in its place. So this needs no agreement, and a peer
//! that restarts or runs an older release is probed as needed. The lease's proof assumes nothing about when frames are sent.

use ringbeat_common::limits::{LINKS_MAX, NODES_MAX};
use ringbeat_common::maps::Counters;
pub use ringbeat_common::pacing::HOLD_NS;
use ringbeat_common::pacing::{ProbeHistory, ProbeTurn};

use crate::detector::LinkTimes;

/// Slower links cost little. They would also stay unused for over 100 ms, in which one send error marks a link as refused.
const INTERVAL_MAX_NS: u64 = 5_000_000;
/// A timeout of fewer intervals has none to spare for noticing a loss.
const COUNT_MIN: u64 = 4;

#[derive(Clone, Copy, Debug, Default)]
struct Peer {
    cells: [ProbeHistory; LINKS_MAX],
    hold_until_ns: u64,
}

/// Decides which probes are sent. A change of the links needs a new one.
#[derive(Clone, Debug)]
pub struct ProbePolicy {
    own: u8,
    /// A bit for each link's id; 0 if the links are not divided.
    links: u32,
    hold_ns: u64,
    interval_ns: u64,
    peers: Vec<Peer>,
}

impl ProbePolicy {
    /// `hold_ns` is [`HOLD_NS`], except in simulations.
    pub fn new(own: u8, links: &[LinkTimes], hold_ns: u64) -> Self {
        let fits = |it: &LinkTimes| {
            (it.interval_ns, it.deadline_ns) == (links[0].interval_ns, links[0].deadline_ns)
                && it.interval_ns <= INTERVAL_MAX_NS
                && it.deadline_ns >= COUNT_MIN * it.interval_ns
        };
        let is_divided = links.len() > 1 && links.iter().all(fits);
        let interval_ns = links.first().map_or(0, |it| it.interval_ns);
        let links = if is_divided { links.iter().fold(0, |set, it| set | 1 << it.link) } else { 0 };
        Self {
            own,
            links,
            hold_ns,
            interval_ns,
            peers: vec![Peer::default(); if is_divided { NODES_MAX } else { 0 }],
        }
    }

    /// Whether this beat of a link probes the peer in `slot`. To be asked at every beat, also if the link cannot send.
    pub fn should_probe(&mut self, link: u8, slot: u8, counters: Counters, now_ns: u64) -> bool {
        let turn = ProbeTurn {
            is_own: self.is_own_turn(link, slot),
            now_ns,
            interval_ns: self.interval_ns,
            hold_ns: self.hold_ns,
        };
        let Some(peer) = self.peers.get_mut(usize::from(slot)) else { return true };
        peer.cells[usize::from(link) % LINKS_MAX].should_probe(turn, &counters, &mut peer.hold_until_ns)
    }

    /// Each node keeps a link, because only its own probes renew its lease with a current timestamp.
    const fn is_own_turn(&self, link: u8, slot: u8) -> bool {
        self.links == 0
            || (self.links & ((1 << link) - 1)).count_ones().is_multiple_of(2) == (self.own < slot)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: u64 = 1_000_000;

    struct Pair {
        links: Vec<LinkTimes>,
        policies: [ProbePolicy; 2],
        counters: [[Counters; LINKS_MAX]; 2],
        now_ns: u64,
    }

    impl Pair {
        /// Links by id, interval and count, some time after the start.
        fn new(links: &[(u8, u64, u64)]) -> Self {
            let times = |&(link, ms, count)| LinkTimes {
                link,
                interval_ns: ms * MS,
                deadline_ns: ms * MS * count,
                margin_ns: 0,
            };
            let links: Vec<_> = links.iter().map(times).collect();
            let policies = [0, 1].map(|own| ProbePolicy::new(own, &links, 100 * MS));
            let mut pair = Self { links, policies, counters: Default::default(), now_ns: 0 };
            pair.run(200, |_, _| true);
            pair
        }

        /// The probes that each node sends on each link.
        fn run(&mut self, beats: u32, arrives: fn(usize, u8) -> bool) -> [Vec<u32>; 2] {
            let mut sent = [0, 1].map(|_| vec![0; self.links.len()]);
            for (own, peer) in (0..beats).flat_map(|_| [(0, 1), (1, 0)]) {
                self.now_ns += MS / 2;
                for (at, &LinkTimes { link, .. }) in self.links.iter().enumerate() {
                    let id = usize::from(link);
                    if self.policies[own].should_probe(link, peer as u8, self.counters[own][id], self.now_ns)
                    {
                        sent[own][at] += 1;
                        self.counters[own][id].answers += u64::from(arrives(own, link));
                        self.counters[peer][id].probes_answered += u64::from(arrives(own, link));
                    }
                }
            }
            sent
        }
    }

    #[test]
    fn each_node_keeps_a_link_whatever_their_ids() {
        assert_eq!(Pair::new(&[(0, 1, 5), (1, 1, 5)]).run(32, |_, _| true), [[32, 2], [2, 32]]);
        let mut three = Pair::new(&[(6, 5, 4), (2, 5, 4), (4, 5, 4)]);
        assert_eq!(three.run(32, |_, _| true), [[32, 32, 2], [2, 2, 32]]);
    }

    #[test]
    fn single_unequal_slow_and_tight_links_are_not_divided() {
        for links in
            [&[(0, 1, 5)][..], &[(0, 1, 5), (1, 5, 4)], &[(0, 7, 5), (1, 7, 5)], &[(0, 5, 3), (1, 5, 3)]]
        {
            assert!(
                Pair::new(links).run(32, |_, _| true).concat().iter().all(|sent| *sent == 32),
                "{links:?}"
            );
        }
    }

    #[test]
    fn a_cut_brings_back_all_probes_until_the_hold_is_over() {
        let mut pair = Pair::new(&[(0, 1, 5), (1, 1, 5)]);
        pair.run(1, |_, link| link != 0);
        assert_eq!(pair.run(300, |_, link| link != 0), [[300; 2]; 2]);
        assert_eq!(pair.run(100, |_, _| true), [[100; 2]; 2]);
        assert_eq!(pair.run(32, |_, _| true), [[32, 2], [2, 32]]);
    }

    #[test]
    fn a_peer_that_only_answers_is_probed_on_all_links() {
        let mut pair = Pair::new(&[(0, 1, 5), (1, 1, 5)]);
        pair.run(1, |own, _| own == 0);
        assert_eq!(pair.run(32, |own, _| own == 0)[0], [32, 32]);
    }

    #[test]
    fn a_probe_that_proves_nothing_counts_as_a_loss() {
        let mut pair = Pair::new(&[(0, 1, 5), (1, 1, 5)]);
        pair.counters[0][1].unproven += 1;
        assert_eq!(pair.run(32, |_, _| true)[0], [32, 32]);
        assert_eq!(pair.run(32, |_, _| true)[0], [32, 2], "a single loss is soon forgotten");
    }
}
