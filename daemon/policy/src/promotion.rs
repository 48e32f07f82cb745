//! Promotion: which copies of a clone become promoted.
//!
//! The agent's own promotion score on a host counts, then location constraints with `role = "promoted"`, then bonds
//! by role. A copy for which neither an agent nor a constraint speaks is not promoted.

use std::cmp::Reverse;

use super::board::{Board, Cause, Copies, HostId, Reason, Shape, UnitId};
use super::desired::{Fence, NoQuorumPolicy, Role};
use super::merge::{Direction, ScoreMerge};
use super::score::Score;
use crate::mutation::Mutation;

impl Board<'_> {
    /// Copies like hosts where they could be promoted.
    pub(super) fn add_promotion_scores(&mut self, clone: UnitId) {
        for copy in self.units[clone].members.clone() {
            for host in 0..self.hosts.len() {
                if !self.available(host) || self.units[copy].scores[host].is_none() {
                    continue;
                }
                let score = self.promotion_score(copy, host).unwrap_or_default();
                if score > Score::ZERO {
                    // The first member speaks for its group.
                    let speaker = self.units[copy].members.first().copied().unwrap_or(copy);
                    self.units[speaker].add(host, score, Cause::Promotion);
                    if speaker != copy {
                        self.units[copy].add(host, score, Cause::Promotion);
                    }
                }
                let unit = &mut self.units[copy];
                unit.priority = unit.priority.max(score);
            }
        }
    }

    /// What the agents of a copy say about a host; none: nothing.
    fn promotion_score(&self, copy: UnitId, host: HostId) -> Option<Score> {
        let found = &self.units[copy];
        if found.shape == Shape::Group {
            let scores = found.members.iter().filter_map(|member| self.promotion_score(*member, host));
            return scores.reduce(Score::plus);
        }
        // Copies are alike: whatever one says of a host counts for all.
        let allowed = found.scores[host].is_some_and(|score| score >= Score::ZERO);
        if !allowed {
            return None;
        }
        self.record(copy, host)?.promotion_score
    }

    /// What the agents on a host say of a copy that was placed there.
    fn agent_score(&self, copy: UnitId, host: HostId) -> Option<Score> {
        let singles = self.singles(copy).into_iter();
        singles.filter_map(|single| self.record(single, host)?.promotion_score).reduce(Score::plus)
    }

    /// Chooses the copies to promote, and gives all copies their role.
    pub(super) fn choose_promoted(&mut self, clone: UnitId, copies: &Copies) {
        for copy in self.units[clone].members.clone() {
            self.rate(clone, copy);
        }
        let mut order = self.by_rank(clone);
        let outranked: Vec<UnitId> = self.outranked_primaries(clone, copies.promoted);
        order.sort_by_key(|copy| outranked.contains(copy));
        // Those that are left as they are have their places already, whatever their rank.
        order.sort_by_cached_key(|copy| self.singles(*copy).iter().all(|single| self.units[*single].managed));
        let mut promoted = vec![0; self.hosts.len()];
        let mut count = order.iter().filter(|copy| self.is_promoted_on_blocked(**copy)).count() as u32;
        for copy in order {
            let host = self.place_of(copy);
            let chosen = host.filter(|host| {
                let managed = self.singles(copy).iter().all(|single| self.units[*single].managed);
                let room = count < copies.promoted && promoted[*host] < copies.promoted_on_host;
                if managed {
                    let can =
                        self.units[copy].priority >= Score::ZERO && self.units[copy].rank >= Score::ZERO;
                    can && room && self.available(*host) && self.may_promote(copy)
                } else {
                    // Nobody takes it away from a copy that is left as it is.
                    self.role_of(copy) == Role::Promoted
                }
            });
            if let Some(host) = chosen {
                promoted[host] += 1;
                count += 1;
            }
            for single in self.singles(copy) {
                let unit = &mut self.units[single];
                if !unit.managed {
                    continue;
                }
                unit.next = Some(match (unit.host, chosen) {
                    (None, _) => Role::Stopped,
                    (Some(_), None) => Role::Unpromoted,
                    (Some(_), Some(_)) => unit.next.unwrap_or(Role::Promoted),
                });
            }
        }
    }

    fn may_promote(&self, copy: UnitId) -> bool {
        let frozen = !self.has_quorum() && self.desired.cluster.no_quorum_policy == NoQuorumPolicy::Freeze;
        let is_unsure = self.singles(copy).iter().any(|single| self.may_run_on_blocked(*single));
        let waits = self.singles(copy).iter().any(|single| self.promotion_awaits_peer(*single));
        !frozen && !is_unsure && !waits && !self.has_unknown_role(self.outermost(copy))
            || self.role_of(copy) == Role::Promoted
    }

    /// An instance runs on a node that was lost before its new daemon had probed the role, and that is not fenced.
    fn has_unknown_role(&self, clone: UnitId) -> bool {
        self.singles(clone).into_iter().any(|single| {
            let mut lost = self.units[single].active.iter().filter(|host| self.is_out_of_reach(**host));
            lost.any(|host| self.record(single, *host).is_some_and(|it| it.role == Role::Started))
        })
    }

    /// It has lost its place, and stays promoted on a lost node: one whose daemon has ended, or where it runs outside its gate.
    fn is_promoted_on_blocked(&self, copy: UnitId) -> bool {
        let is_blocked = |single: UnitId, host: HostId| {
            let has_escaped: bool = self.units[single].fence == Fence::Lease
                && self.record(single, host).is_some_and(|instance| instance.unleased)
                && self.mutation != Mutation::EscapedReplaced;
            (self.hosts[host].left_blocked || has_escaped) && self.is_out_of_reach(host)
        };
        self.place_of(copy).is_none()
            && self.role_of(copy) == Role::Promoted
            && self
                .singles(copy)
                .iter()
                .any(|single| self.units[*single].active.iter().any(|host| is_blocked(*single, *host)))
    }

    /// How much speaks for promoting a copy where it was placed.
    fn rate(&mut self, clone: UnitId, copy: UnitId) {
        self.units[copy].rank = Score::MINUS_INFINITY;
        let Some(host) = self.place_of(copy) else {
            self.units[copy].priority = Score::MINUS_INFINITY;
            return;
        };
        self.units[copy].priority = match self.next_of(copy) {
            // It must not be promoted.
            Some(Role::Unpromoted | Role::Stopped) => Score::MINUS_INFINITY,
            _ => self.agent_score(copy, host).unwrap_or(Score::new(-1)),
        };
        let locations = self.units[clone].promoted_locations.iter().filter(|(place, _)| *place == host);
        self.units[copy].priority =
            locations.fold(self.units[copy].priority, |sum, (_, score)| sum.plus(*score));
        for number in self.units[clone].follows.clone() {
            if self.bonds[number].role.is_some() {
                let leader = self.bonds[number].leader;
                self.follow_by_rank(copy, leader, number);
            }
        }
        self.units[copy].rank = self.units[copy].priority;
    }

    /// Bonds by role change the rank of a copy; a group has the rank of its first member.
    fn follow_by_rank(&mut self, copy: UnitId, leader: UnitId, number: usize) {
        let Some(first) = self.units[copy].members.first().copied() else {
            return self.follow(copy, leader, number);
        };
        let rank = self.units[copy].priority;
        let own = std::mem::replace(&mut self.units[first].priority, rank);
        self.follow(first, leader, number);
        self.units[copy].priority = std::mem::replace(&mut self.units[first].priority, own);
    }

    /// The copies, whoever should be promoted first in front; those bound to the promoted copy have a say.
    fn by_rank(&mut self, clone: UnitId) -> Vec<UnitId> {
        let mut scores = self.units[clone].scores.clone();
        let members = self.units[clone].members.clone();
        for copy in &members {
            let rank = self.units[*copy].rank;
            if let (Some(host), true) = (self.place_of(*copy), rank >= Score::ZERO) {
                scores[host] = scores[host].map(|score| score.plus(rank));
            }
        }
        // The clone's own primaries have counted in `rate`.
        let mut bonds = self.units[clone].leads.clone();
        bonds.retain(|number| {
            let bond = &self.bonds[*number];
            bond.leader_role == Some(Role::Promoted) && self.has_influence(bond, clone)
        });
        let mut merge = ScoreMerge::new(self, clone, scores, Direction::Dependents, &bonds);
        bonds.iter().for_each(|number| merge.add(self, *number));
        for copy in &members {
            let host = self.place_of(*copy);
            let unit = &mut self.units[*copy];
            if let (Some(host), true) = (host, unit.rank >= Score::ZERO) {
                unit.rank = merge.scores[host].unwrap_or(Score::MINUS_INFINITY);
            }
        }
        let mut order = members;
        order.sort_by_cached_key(|copy| {
            let unit = &self.units[*copy];
            let untouched = self.role_of(*copy) == Role::Promoted && unit.reason == Reason::Unmanaged;
            (!untouched, Reverse(unit.rank), Reverse(self.role_of(*copy)), self.turn(clone, *copy))
        });
        order
    }
}
