//! Placement: one unit after the other gets the best host that is left for it.
//!
//! Before a resource is placed, whoever it follows is placed, and whoever follows it is heard. The best host has the
//! highest score; of equal ones the one with most room (if that counts), then with the fewest resources, then the one
//! where the resource runs, then the first by name.

use std::cmp::Ordering;

use super::board::{Board, Cause, HostId, Reason, Shape, UnitId};
use super::bond::Bond;
use super::desired::{Discovery, Fence, MultipleActive, NoQuorumPolicy, PlacementStrategy, Role};
use super::merge::{Direction, ScoreMerge};
use super::score::Score;
use super::status::{Instance, NodeState};

/// Placements that may wait for one another on the stack.
const DEPTH_MAX: u32 = 64;

impl Board<'_> {
    pub(super) fn place_all(&mut self) {
        self.inherit_colocations();
        if self.desired.cluster.placement_strategy != PlacementStrategy::Default {
            self.sort_by_need();
        }
        for unit in self.top.clone() {
            self.place(unit, None);
        }
    }

    /// Places a unit, unless it is placed already or being placed.
    pub(super) fn place(&mut self, unit: UnitId, prefer: Option<HostId>) -> Option<HostId> {
        if !self.units[unit].open {
            return self.place_of(unit);
        }
        if self.units[unit].busy {
            return None;
        }
        match self.units[unit].shape.clone() {
            Shape::Single => self.place_single(unit, prefer),
            Shape::Group => self.place_group(unit, prefer),
            Shape::Clone(copies) => {
                self.place_copies(unit, &copies);
                None
            }
        }
    }

    fn place_group(&mut self, unit: UnitId, prefer: Option<HostId>) -> Option<HostId> {
        self.units[unit].busy = true;
        for member in self.units[unit].members.clone() {
            self.place(member, prefer);
        }
        let unit_mut = &mut self.units[unit];
        unit_mut.busy = false;
        unit_mut.open = false;
        self.place_of(unit)
    }

    /// Places the primary of a colocation. The far end of a long chain is placed in a loop, to bound the recursion.
    pub(super) fn place_primary(&mut self, primary: UnitId) {
        let units = match self.depth.cmp(&DEPTH_MAX) {
            _ if !self.units[primary].open => return,
            Ordering::Less => vec![primary],
            Ordering::Equal => self.primaries_first(primary),
            // The loop has placed it already, unless the colocations form a cycle.
            Ordering::Greater => return,
        };
        self.depth += 1;
        for unit in units {
            self.place(unit, None);
        }
        self.depth -= 1;
    }

    /// The unplaced units that `unit` depends on, and itself, each after its primaries.
    fn primaries_first(&self, unit: UnitId) -> Vec<UnitId> {
        let (mut order, mut seen) = (Vec::new(), vec![false; self.units.len()]);
        let mut stack = vec![(self.outermost(unit), false)];
        while let Some((top, is_expanded)) = stack.pop() {
            if is_expanded {
                order.push(top);
            } else if self.units[top].open
                && !self.units[top].busy
                && !std::mem::replace(&mut seen[top], true)
            {
                stack.push((top, true));
                let bonds = self.singles(top).into_iter().flat_map(|single| &self.units[single].follows);
                stack.extend(bonds.rev().map(|number| (self.outermost(self.bonds[*number].leader), false)));
            }
        }
        order
    }

    fn place_single(&mut self, unit: UnitId, prefer: Option<HostId>) -> Option<HostId> {
        // A member or a copy is placed with its whole.
        if let Some(parent) = self.units[unit].parent
            && !self.units[parent].busy
        {
            self.place(parent, prefer);
            if !self.units[unit].open {
                return self.units[unit].host;
            }
        }
        self.units[unit].busy = true;
        // Mandatory colocations come first, so that an optional one cannot take the last node that they allow.
        for mandatory in [true, false] {
            let is_due = |bond: &Bond| (bond.score.is_always() || bond.score.is_never()) == mandatory;
            for number in self.units[unit].follows.clone() {
                if is_due(&self.bonds[number]) {
                    self.apply_primary(unit, number, mandatory);
                }
            }
            self.merge_dependents(unit, |board, bond| is_due(bond) && board.has_influence(bond, bond.leader));
        }
        self.rescue_by_dependents(unit);
        self.settle(unit, prefer);
        self.units[unit].busy = false;
        self.units[unit].host
    }

    /// Places the primary of a colocation, and applies the result to the scores of the dependent.
    fn apply_primary(&mut self, unit: UnitId, number: usize, is_mandatory: bool) {
        let leader = self.bonds[number].leader;
        self.place_primary(leader);
        // A wish must not keep it from running at all.
        let revocable = self.bonds[number].role == Some(Role::Promoted) || !is_mandatory;
        let before = revocable.then(|| (self.units[unit].scores.clone(), self.units[unit].ledger.len()));
        self.follow(unit, leader, number);
        if let Some((scores, length)) = before
            && !self.any_welcomes(&self.units[unit].scores)
        {
            self.units[unit].scores = scores;
            self.units[unit].ledger.truncate(length);
        }
    }

    /// Dependents without influence do not move what runs. But if it could start for them alone, it must not be stopped for want of
    /// them: it would start again at once.
    pub(super) fn rescue_by_dependents(&mut self, unit: UnitId) {
        if !self.units[unit].active.is_empty() && !self.any_welcomes(&self.units[unit].scores) {
            self.merge_dependents(unit, |board, bond| !bond.influence && board.has_say(bond));
        }
    }

    /// Adds the scores of the dependents in the chosen colocations to those of a unit.
    pub(super) fn merge_dependents(&mut self, unit: UnitId, is_chosen: impl Fn(&Self, &Bond) -> bool) {
        let mut bonds = self.units[unit].leads.clone();
        bonds.retain(|number| is_chosen(self, &self.bonds[*number]));
        if bonds.is_empty() || self.is_decided(unit) {
            return;
        }
        let mut merge =
            ScoreMerge::new(self, unit, self.units[unit].scores.clone(), Direction::Dependents, &bonds);
        for number in bonds {
            merge.add(self, number);
            self.take_over(unit, merge.scores.clone(), Cause::Leads(number));
        }
    }

    /// A resource has one node left, and no dependent can take that away. Skipping their scores keeps long chains linear.
    fn is_decided(&self, unit: UnitId) -> bool {
        let found = &self.units[unit];
        let mut left = found.scores.iter().flatten().filter(|score| !score.is_never());
        found.shape == Shape::Single
            && left.next().is_none_or(|score| *score >= Score::ZERO)
            && left.next().is_none()
    }

    /// Takes new scores, and notes what changed and why.
    pub(super) fn take_over(&mut self, unit: UnitId, scores: Vec<Option<Score>>, cause: Cause) {
        let found = &mut self.units[unit];
        for (host, (before, after)) in found.scores.iter().zip(&scores).enumerate() {
            if let (Some(before), Some(after)) = (before, after)
                && before != after
            {
                let change = i64::from(after.value()) - i64::from(before.value());
                let score = if after.is_never() { *after } else { Score::new(change) };
                found.ledger.push(super::board::Entry { host: Some(host), score, cause });
            }
        }
        found.scores = scores;
    }

    /// Now that all scores are there: the host, or none.
    fn settle(&mut self, unit: UnitId, prefer: Option<HostId>) {
        let cluster = &self.desired.cluster;
        let quorum = self.has_quorum();
        let policy = cluster.no_quorum_policy;
        let found = &mut self.units[unit];
        let demoted = found.role >= Role::Unpromoted && policy == NoQuorumPolicy::Demote;
        let stop = if found.next == Some(Role::Stopped) {
            Some((Reason::TargetRole, Cause::TargetRole))
        } else if found.given_up {
            Some((Reason::GivenUp, Cause::GivenUp))
        } else if found.active.len() > 1 && found.multiple == MultipleActive::StopOnly {
            Some((Reason::Nowhere, Cause::TooActive))
        } else {
            None
        };
        if let Some((_, cause)) = stop {
            self.ban(unit, cause);
        }
        let found = &self.units[unit];
        let present = found.active.first().copied();
        if !found.managed {
            let plain = if found.waiting { Reason::Grace } else { Reason::Unmanaged };
            let reason = if found.blocked.is_some() { Reason::Blocked } else { plain };
            self.units[unit].next = Some(self.units[unit].role);
            return self.finish(unit, present, reason, true);
        }
        if found.orphan {
            let keep = !cluster.stop_orphan_resources && found.copy.is_none() && !self.is_replaced(unit);
            return self.finish(unit, present.filter(|_| keep), Reason::Orphan, keep);
        }
        if cluster.stop_all_resources {
            return self.finish(unit, None, Reason::AllStopped, true);
        }
        if self.units[unit].active.iter().any(|host| self.is_out_of_reach(*host)) {
            return self.finish(unit, None, Reason::OutOfReach, true);
        }
        if present.is_none() && self.may_run_on_blocked(unit) {
            return self.finish(unit, None, Reason::OutOfReach, true);
        }
        if present.is_none() && stop.is_none() && self.start_awaits_peer(unit) {
            return self.finish(unit, None, Reason::TieOnly, true);
        }
        if present.is_none() && stop.is_none() && self.may_run_on_pending(unit) {
            return self.finish(unit, None, Reason::Unprobed, true);
        }
        if !quorum {
            // Nothing starts without quorum, so what may go on does so where it is.
            let keeps = policy == NoQuorumPolicy::Freeze || demoted;
            let here = present.filter(|host| keeps && self.welcomes(*host, self.units[unit].scores[*host]));
            if demoted {
                self.units[unit].next = Some(Role::Unpromoted);
            }
            let reason = if policy == NoQuorumPolicy::Freeze { Reason::Frozen } else { Reason::NoQuorum };
            return self.finish(unit, here, reason, true);
        }
        if self.lacks_lease(unit) {
            let here = present.filter(|host| self.welcomes(*host, self.units[unit].scores[*host]));
            let reason = stop.map_or(Reason::NoLease, |(reason, _)| reason);
            return self.finish(unit, here, reason, true);
        }
        if stop.is_none() && self.place_by_anchor(unit) {
            return;
        }
        if let Some(host) = self.serving(unit) {
            return self.finish(unit, Some(host), Reason::Serves, false);
        }
        let prefer = prefer.or(self.fit_capacity(unit));
        // A migration cannot be turned round. Where it would rather be is for the next plan to say.
        let found = &self.units[unit];
        if let Some(host) = found.bound_for.filter(|host| self.welcomes(*host, found.scores[*host])) {
            return self.finish(unit, Some(host), Reason::Bound, false);
        }
        let (host, reason) = self.choose(unit, prefer);
        let reason = stop.map_or(reason, |(reason, _)| reason);
        self.finish(unit, host, reason, false);
    }

    /// Of what runs twice, and only the lease kept single: the host on which it serves, if it may stay there. Where it
    /// would rather be is for the next plan to say.
    fn serving(&self, unit: UnitId) -> Option<HostId> {
        let found = &self.units[unit];
        let [first, .., last] = found.active[..] else { return None };
        let yields = found.has_gate && found.multiple == MultipleActive::StopUnexpected;
        let differ = !self.hosts[first].silent && self.hosts[last].silent;
        (yields && differ && self.welcomes(first, found.scores[first])).then_some(first)
    }

    /// The host takes part in the installed view.
    pub(super) fn is_here(&self, host: HostId) -> bool {
        matches!(self.hosts[host].state, NodeState::Online | NodeState::Pending)
    }

    /// A node that cannot be probed yet may be running it.
    fn may_run_on_pending(&self, unit: UnitId) -> bool {
        let is_unknown = |host: HostId| {
            let found = &self.hosts[host];
            let is_sought = self.units[unit].discovery[host] != Discovery::Never;
            found.state == NodeState::Pending
                && !found.probed
                && is_sought
                && self.record(unit, host).is_none()
        };
        self.desired.cluster.enable_startup_probes && (0..self.hosts.len()).any(is_unknown)
    }

    /// It has no gate, and nobody knows what runs on a node whose daemon has ended and that cannot be fenced.
    pub(super) fn may_run_on_blocked(&self, unit: UnitId) -> bool {
        let is_unknown = |host: HostId| {
            let is_sought = self.units[unit].discovery[host] != Discovery::Never;
            (self.hosts[host].left_blocked || self.may_be_renamed(unit, host))
                && !self.hosts[host].probed
                && is_sought
                && self.is_out_of_reach(host)
        };
        self.units[unit].fence == Fence::Required && (0..self.hosts.len()).any(is_unknown)
    }

    /// It is new to a node that has left in maintenance, and may be what runs there under a name that was removed or changed.
    fn may_be_renamed(&self, unit: UnitId, host: HostId) -> bool {
        let is_former = |it: &Instance| {
            it.node == self.hosts[host].name
                && it.role.is_active()
                && (it.changed.is_some()
                    || self.desired.resources.iter().all(|known| known.name != it.resource))
        };
        self.hosts[host].excused
            && self.record(unit, host).is_none()
            && self.status.instances.iter().any(is_former)
    }

    /// It was lost and may run things, and cannot be fenced.
    pub(super) fn is_out_of_reach(&self, host: HostId) -> bool {
        !self.is_here(host) && self.hosts[host].fence.is_none()
    }

    fn choose(&self, unit: UnitId, prefer: Option<HostId>) -> (Option<HostId>, Reason) {
        let found = &self.units[unit];
        let mut order = self.by_preference(&found.scores, found.active.first().copied());
        self.balance_costly(unit, &mut order);
        let Some(&best) = order.first() else { return (None, Reason::Nowhere) };
        let score = found.scores[best];
        if let Some(prefer) = prefer
            && found.scores[prefer] >= score
            && self.welcomes(prefer, found.scores[prefer])
        {
            return (Some(prefer), Reason::Best);
        }
        if !self.welcomes(best, score) {
            return (None, Reason::Nowhere);
        }
        let equals: Vec<HostId> = order
            .iter()
            .copied()
            .filter(|host| found.scores[*host] == score && self.available(*host))
            .collect();
        // Numbered copies were given their own hosts before.
        let numbered = self.copies(unit).is_some_and(|(_, copies)| copies.unique);
        let present = found.active.first().copied().filter(|host| equals.contains(host));
        let possible = (0..self.hosts.len()).filter(|host| self.welcomes(*host, found.scores[*host])).count();
        match present {
            Some(present) if !numbered && score > Some(Score::ZERO) => {
                let stays = if equals.len() > 1 { Reason::Stays } else { Reason::Best };
                (Some(present), if possible == 1 { Reason::Only } else { stays })
            }
            _ if possible == 1 => (Some(best), Reason::Only),
            _ if equals.len() > 1 && found.active.contains(&best) => (Some(best), Reason::Stays),
            _ if equals.len() > 1 => (Some(best), Reason::Even),
            _ => (Some(best), Reason::Best),
        }
    }

    /// The hosts of a table, the best first.
    pub(super) fn by_preference(&self, scores: &[Option<Score>], present: Option<HostId>) -> Vec<HostId> {
        let strategy = self.desired.cluster.placement_strategy;
        let worth = |host: HostId| match scores[host] {
            Some(score) if self.available(host) => score,
            _ => Score::MINUS_INFINITY,
        };
        let mut hosts: Vec<HostId> = (0..self.hosts.len()).filter(|host| scores[*host].is_some()).collect();
        hosts.sort_by(|one, two| {
            let order = worth(*two).cmp(&worth(*one));
            if strategy == PlacementStrategy::Minimal {
                return order.then(one.cmp(two));
            }
            let balanced = strategy == PlacementStrategy::Balanced;
            let room = if balanced { self.more_room(*one, *two) } else { Ordering::Equal };
            let load = self.hosts[*one].load.cmp(&self.hosts[*two].load);
            let there = (present == Some(*two)).cmp(&(present == Some(*one)));
            order.then(room).then(load).then(there).then(one.cmp(two))
        });
        hosts
    }

    /// Writes the place down; without `force` only on a host that can take it.
    pub(super) fn finish(&mut self, unit: UnitId, host: Option<HostId>, reason: Reason, force: bool) {
        let fits = |host: &HostId| force || self.welcomes(*host, self.units[unit].scores[*host]);
        let host = host.filter(fits);
        self.withdraw(unit);
        let found = &mut self.units[unit];
        found.open = false;
        found.reason = if host.is_none() && reason == Reason::Best { Reason::Nowhere } else { reason };
        found.host = host;
        match host {
            Some(host) => {
                self.hosts[host].load += 1;
                self.hosts[host].costly_load += u32::from(found.costly);
                self.use_capacity(unit, host, 1);
            }
            None => found.next = Some(Role::Stopped),
        }
    }

    /// Takes a place back.
    pub(super) fn withdraw(&mut self, unit: UnitId) {
        if let Some(host) = self.units[unit].host.take() {
            self.hosts[host].load -= 1;
            self.hosts[host].costly_load -= u32::from(self.units[unit].costly);
            self.use_capacity(unit, host, -1);
            self.units[unit].open = true;
        }
    }
}
