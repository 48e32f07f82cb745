//! The choice: which of the nodes belong together, as a pure function of all rows.
//!
//! A group is a set of nodes that all hear one another, both ways. Of all groups the best comes first: one with a sole
//! survivor, then a quorate one, then more votes, more nodes that hold something, more nodes that do not step back, more members of
//! the highest quorate view that any row names, lower ids.
//! Those left out choose among themselves. So every node that knows the same rows makes the same choice, whatever the
//! graph, and one-way cuts and partial partitions give one answer.
//!
//! A node more never makes a group worse, so only groups that cannot grow are looked at (Bron and Kerbosch 1973, with
//! a pivot). There can be very many of them: after [`MEMBERSHIP_STEPS`] the best so far is taken, and a greedy one.

use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::view::View;

use super::row::Row;
use crate::limits::MEMBERSHIP_STEPS;
use crate::quorum::{Rule, Voters};
pub use crate::slots::bits;

/// What the choice looks at.
#[derive(Clone, Copy, Debug)]
pub struct Known<'a> {
    /// The rows, by slot.
    pub rows: &'a [Option<Row>],
    /// Slots whose row is of a life that is known to be over: it hears nobody and holds nothing.
    pub over: u64,
    /// The votes of each slot.
    pub voters: &'a Voters,
    /// Which groups are quorate, whatever was before.
    pub rule: &'a Rule,
}

/// The order of groups; a greater one is better.
type Rank = ((bool, bool), u32, (u32, u32), u32, u64);

impl Known<'_> {
    /// The group of the node in `own`; that node alone if there is no row of it.
    pub fn group_of(&self, own: u8) -> u64 {
        self.best_group_with(1 << own) | 1 << own
    }

    fn first_group(&self) -> u64 {
        self.best_group_with(u64::MAX)
    }

    /// The best group that has one of these nodes; 0 if none has a row.
    fn best_group_with(&self, wanted: u64) -> u64 {
        let edges = self.edges();
        let latest = self.latest();
        // A node that returns from a stall still says that it runs resources, though the others have gone on without it.
        let is_outdated = |row: &Row| row.holds == Row::RUNS_RESOURCES && !latest.has(row.slot);
        let holders = self.present().filter(|row| row.holds != 0 && !is_outdated(row));
        let holders = holders.fold(0, |set, row| set | 1 << row.slot);
        let survivors = self.present().filter(|row| row.is_survivor());
        let survivors = survivors.fold(0, |set, row| set | 1 << row.slot);
        // All nodes must make the same choice, or none is installed.
        let is_heeded = self.present().all(|row| row.heeds_steps_back);
        let idle = self.present().filter(|row| is_heeded && row.steps_back());
        let idle = idle.fold(0, |set, row| set | 1 << row.slot);
        let mut present = self.rows.iter().flatten().fold(0u64, |set, row| set | 1 << row.slot);
        while present & wanted != 0 {
            let rank = |group: u64| self.rank(group, survivors, (holders, idle), latest.members);
            let group = best(&edges, present, rank);
            if group & wanted != 0 || group == 0 {
                return group;
            }
            present &= !group;
        }
        0
    }

    /// The nodes outside the latest view, if they would push a member out of a quorum that works without them. Otherwise 0.
    /// `choice` is the result of [`Self::group_of`].
    pub fn displacing_newcomers(&self, choice: u64) -> u64 {
        let members: u64 = self.latest().members;
        let newcomers: u64 = self.present().fold(0, |set, row| set | 1 << row.slot) & !members;
        if newcomers == 0 || members & !choice == 0 || self.present().any(Row::is_survivor) {
            return 0;
        }
        let (with, without): (u64, u64) =
            (self.first_group(), Self { over: self.over | newcomers, ..*self }.first_group());
        let works: bool =
            without & !members == 0 && self.rule.prefers(self.voters, without, self.voters.of(without));
        if works && without & !with != 0 { newcomers } else { 0 }
    }

    /// The view that groups are held against: the highest quorate one that any row names. A node that stands alone has
    /// the highest id of all for it, and must not tip the scales; so where none is quorate, more votes go first, and then
    /// more members: company may have no votes.
    fn latest(&self) -> View {
        let views = self.rows.iter().flatten().map(|row| row.installed);
        let latest = views.max_by_key(|view| {
            let votes = self.voters.of(view.members);
            let quorate = self.rule.prefers(self.voters, view.members, votes);
            (quorate, if quorate { (0, 0) } else { (votes, view.members.count_ones()) }, *view)
        });
        latest.unwrap_or_default()
    }

    fn present(&self) -> impl Iterator<Item = &Row> {
        self.rows.iter().flatten().filter(|row| self.over >> row.slot & 1 == 0)
    }

    fn rank(&self, group: u64, survivors: u64, (holders, idle): (u64, u64), latest: u64) -> Rank {
        let votes = self.voters.of(group);
        let quorate = self.rule.prefers(self.voters, group, votes);
        // Among groups of one size, as two servers and a server with its witness are, this prefers that without an idle node.
        let serving = if idle == 0 { 0 } else { (group & !idle).count_ones() };
        let kept = ((group & holders).count_ones(), serving);
        // A weaker view is that of the nodes which the choice leaves over. If it broke the tie, each choice would cause the other.
        let latest_votes = self.voters.of(latest);
        let counts =
            self.rule.prefers(self.voters, latest, latest_votes) || !quorate && latest_votes >= votes;
        let latest = if counts { latest } else { 0 };
        // Slot 0 in the highest bit: of two sets, the one with the lowest slot that differs is greater.
        ((group & survivors != 0, quorate), votes, kept, (group & latest).count_ones(), group.reverse_bits())
    }

    /// For each slot those that it hears and that hear it.
    fn edges(&self) -> [u64; NODES_MAX] {
        let mut heard = [0; NODES_MAX];
        for row in self.present() {
            heard[usize::from(row.slot)] = row.heard & !(1 << row.slot);
        }
        let hearers = turned(heard);
        let mut edges = [0; NODES_MAX];
        let mut left = self.present().fold(0u64, |set, row| set | 1 << row.slot);
        // Those of one configuration at a time; mostly there is one.
        while let Some(first) = bits(left).next().and_then(|slot| self.rows[usize::from(slot)]) {
            let of = |is: &dyn Fn(&Row) -> bool| {
                self.present().filter(|row| is(row)).fold(0, |set, row| set | 1 << row.slot)
            };
            let (alike, fitting) = (of(&|row| row.kind() == first.kind()), of(&|row| row.fits(&first)));
            for slot in bits(alike) {
                let at = usize::from(slot);
                edges[at] = heard[at] & hearers[at] & fitting;
            }
            left &= !alike;
        }
        edges
    }
}

/// Who hears a slot, for each, from whom each slot hears: 64 by 64 bits, mirrored by halves, quarters and so on.
fn turned(mut sets: [u64; NODES_MAX]) -> [u64; NODES_MAX] {
    let (mut width, mut low) = (32, u64::from(u32::MAX));
    while width != 0 {
        for at in (0..NODES_MAX).filter(|at| at & width == 0) {
            let swapped = (sets[at] >> width ^ sets[at + width]) & low;
            sets[at + width] ^= swapped;
            sets[at] ^= swapped << width;
        }
        width /= 2;
        low ^= low << width;
    }
    sets
}

fn best(edges: &[u64; NODES_MAX], present: u64, rank: impl Fn(u64) -> Rank) -> u64 {
    let mut search = Search { edges, rank, best: None, steps: 0 };
    // Who has company in all others is in every group that cannot grow: mostly that is everybody, and the search over.
    let with_all = bits(present).filter(|slot| present & !edges[usize::from(*slot)] == 1 << slot);
    let with_all = with_all.fold(0, |set, slot| set | 1 << slot);
    search.consider(with_all | greedy(edges, present & !with_all));
    search.grow(with_all, present & !with_all, 0);
    search.best.map_or(0, |(_, group)| group)
}

/// A group made by always taking the node that most of those left hear.
fn greedy(edges: &[u64; NODES_MAX], present: u64) -> u64 {
    let (mut group, mut left) = (0, present);
    while left != 0 {
        let most = bits(left)
            .max_by_key(|slot| ((edges[usize::from(*slot)] & left).count_ones(), std::cmp::Reverse(*slot)));
        let Some(slot) = most else { break };
        group |= 1 << slot;
        left &= edges[usize::from(slot)];
    }
    group
}

struct Search<'a, F> {
    edges: &'a [u64; NODES_MAX],
    rank: F,
    best: Option<(Rank, u64)>,
    steps: u32,
}

impl<F: Fn(u64) -> Rank> Search<'_, F> {
    fn consider(&mut self, group: u64) {
        let rank = (self.rank)(group);
        if self.best.is_none_or(|(best, _)| rank > best) {
            self.best = Some((rank, group));
        }
    }

    /// All groups of `group`, some of `left`, and none of `done`.
    fn grow(&mut self, group: u64, mut left: u64, mut done: u64) {
        self.steps += 1;
        if left == 0 {
            if done == 0 && group != 0 {
                self.consider(group);
            }
            return;
        }
        let pivot = bits(left | done).max_by_key(|slot| (self.edges[usize::from(*slot)] & left).count_ones());
        let of_pivot = pivot.map_or(0, |slot| self.edges[usize::from(slot)]);
        for slot in bits(left & !of_pivot) {
            if self.steps > MEMBERSHIP_STEPS {
                return;
            }
            let near = self.edges[usize::from(slot)];
            self.grow(group | 1 << slot, left & near, done & near);
            left &= !(1 << slot);
            done |= 1 << slot;
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::quorum::TieBreaker;

    /// Rows of a graph given by each node's set.
    fn rows(heard: &[u64]) -> Vec<Option<Row>> {
        let row = |(slot, heard): (usize, &u64)| {
            Some(Row {
                slot: slot as u8,
                heard: heard | 1 << slot,
                incarnation: 1,
                number: 1,
                ..Row::default()
            })
        };
        heard.iter().enumerate().map(row).collect()
    }

    fn group(rows: &[Option<Row>], own: u8) -> u64 {
        group_by(&Rule::default(), rows, own)
    }

    fn group_by(rule: &Rule, rows: &[Option<Row>], own: u8) -> u64 {
        let voters = Voters::new((0..rows.len() as u8).map(|slot| (slot, 1)));
        Known { rows, over: 0, voters: &voters, rule }.group_of(own)
    }

    #[test]
    fn all_who_hear_one_another_are_together() {
        let rows = rows(&[0b111, 0b111, 0b111]);
        for own in 0..3 {
            assert_eq!(group(&rows, own), 0b111);
        }
    }

    #[test]
    fn a_cut_between_two_leaves_the_lower_pair() {
        // 0 and 2 do not hear one another; 1 hears both.
        let rows = rows(&[0b011, 0b111, 0b110]);
        assert_eq!([0, 1, 2].map(|own| group(&rows, own)), [0b011, 0b011, 0b100]);
    }

    #[test]
    fn a_one_way_cut_counts_as_a_cut() {
        let rows = rows(&[0b111, 0b111, 0b110]);
        assert_eq!([0, 1, 2].map(|own| group(&rows, own)), [0b011, 0b011, 0b100]);
    }

    #[test]
    fn a_holder_and_then_the_last_view_decide_between_equals() {
        let mut rows = rows(&[0b011, 0b111, 0b110]);
        if let Some(row) = &mut rows[0] {
            row.installed = View::new(4, 0, 0b110, 5, 1);
        }
        assert_eq!(group(&rows, 1), 0b110, "the members of the last view stay");
        if let Some(row) = &mut rows[0] {
            row.holds = 1;
        }
        assert_eq!(group(&rows, 1), 0b011, "the holder stays");
    }

    #[test]
    fn resources_count_only_on_a_member_of_the_latest_view() {
        for (members, wanted) in [(0b111, 0b110), (0b011, 0b011)] {
            let mut rows = rows(&[0b011, 0b111, 0b110]);
            rows[1].as_mut().expect("a row").installed = View::new(4, 0, members, 5, 1);
            rows[2].as_mut().expect("a row").holds = Row::RUNS_RESOURCES;
            assert_eq!(group(&rows, 1), wanted);
        }
    }

    #[test]
    fn who_stands_alone_draws_nobody_away_that_has_no_votes() {
        // 0 and 1 do not hear one another, and neither has a quorum with node 2.
        let voters = Voters::new([(0, 1), (1, 1), (2, 0)]);
        let mut rows = rows(&[0b101, 0b110, 0b111]);
        let views =
            [View::new(2, 0, 0b101, 5, 1), View::new(3, 1, 0b010, 5, 1), View::new(2, 0, 0b101, 5, 1)];
        for (row, view) in rows.iter_mut().flatten().zip(views) {
            row.installed = view;
        }
        let known = Known { rows: &rows, over: 0, voters: &voters, rule: &Rule::default() };
        assert_eq!([0, 1, 2].map(|own| known.group_of(own)), [0b101, 0b010, 0b101]);
    }

    #[test]
    fn half_with_the_node_that_breaks_ties_comes_first() {
        // Two pairs that share node 1; node 3 breaks ties.
        let rows = rows(&[0b0011, 0b1011, 0b0100, 0b1010]);
        assert_eq!(group(&rows, 1), 0b0011, "by ids");
        let highest = Rule { auto_tie_breaker: Some(TieBreaker::Highest), ..Rule::default() };
        assert_eq!([0, 1, 3].map(|own| group_by(&highest, &rows, own)), [0b0001, 0b1010, 0b1010]);
    }

    #[test]
    fn a_node_steps_back_only_if_all_nodes_heed_that() {
        for (is_witness_new, wanted) in [(true, 0b110), (false, 0b011)] {
            let mut rows = rows(&[0b011, 0b111, 0b110]);
            for row in rows.iter_mut().flatten() {
                row.heeds_steps_back = row.slot != 2 || is_witness_new;
                row.able = if row.slot == 0 { Row::STEPS_BACK } else { 0 };
            }
            assert_eq!(group(&rows, 1), wanted);
        }
    }

    #[test]
    fn another_configuration_is_no_company() {
        let mut rows = rows(&[0b111, 0b111, 0b111]);
        if let Some(row) = &mut rows[1] {
            row.config = 2;
        }
        assert_eq!([0, 1, 2].map(|own| group(&rows, own)), [0b101, 0b010, 0b101]);
    }

    #[test]
    fn the_worst_graph_is_given_up_in_time() {
        // 64 nodes in 21 triples that miss one another: 3^21 groups.
        let heard: Vec<u64> =
            (0..64u32).map(|slot| if slot == 63 { !0 } else { !(0b111 << (slot / 3 * 3)) }).collect();
        let rows = rows(&heard);
        let chosen = group(&rows, 0);
        assert_eq!(chosen, group(&rows, 3), "both the same");
        assert_eq!(chosen.count_ones(), 22);
    }

    proptest! {
        #[test]
        fn who_hears_is_who_is_heard_turned_around(heard in proptest::array::uniform32(any::<[u64; 2]>())) {
            let mut sets = [0; NODES_MAX];
            sets.copy_from_slice(heard.as_flattened());
            let hearers = turned(sets);
            for (slot, by) in (0..NODES_MAX).flat_map(|slot| (0..NODES_MAX).map(move |by| (slot, by))) {
                prop_assert_eq!(sets[by] >> slot & 1, hearers[slot] >> by & 1);
            }
        }

        /// Whatever the graph: a group is whole, every node is in exactly one, and all of it agree.
        #[test]
        fn choices_agree(heard in proptest::collection::vec(0u64..256, 1..8)) {
            let count = heard.len();
            let rows = rows(&heard);
            let groups: Vec<u64> = (0..count as u8).map(|own| group(&rows, own)).collect();
            for (own, set) in groups.iter().enumerate() {
                prop_assert!(set >> own & 1 != 0);
                for slot in bits(*set) {
                    prop_assert_eq!(groups[usize::from(slot)], *set, "all of a group agree");
                    for other in bits(*set) {
                        let hears = |a: u8, b: u8| rows[usize::from(a)].is_some_and(|row| row.hears(b));
                        prop_assert!(hears(slot, other) && hears(other, slot));
                    }
                }
            }
        }
    }
}
