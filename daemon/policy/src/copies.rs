//! Clones: their copies are spread over the hosts, as evenly as scores allow.
//!
//! First copies stay where they run, as many on a host as an even spread gives it; then the rest are placed. So a clone
//! does not shuffle its copies.

use std::cmp::Reverse;

use super::board::{Board, Cause, Copies, HostId, Reason, Shape, Unit, UnitId};
use super::merge::{Direction, ScoreMerge};
use super::score::Score;

impl Board<'_> {
    pub(super) fn place_copies(&mut self, clone: UnitId, copies: &Copies) {
        if copies.promotable {
            self.add_promotion_scores(clone);
        }
        self.units[clone].busy = true;
        for number in self.units[clone].follows.clone() {
            self.place_primary(self.bonds[number].leader);
        }
        self.merge_dependents(clone, |board, bond| board.has_influence(bond, bond.leader));
        self.rescue_by_dependents(clone);
        self.spread(clone, copies);
        self.keep_in_place(clone);
        if copies.promotable {
            self.choose_promoted(clone, copies);
        }
        let unit = &mut self.units[clone];
        unit.busy = false;
        unit.open = false;
    }

    fn spread(&mut self, clone: UnitId, copies: &Copies) {
        let is_usable = |host: &HostId| self.available(*host) && self.units[clone].scores[*host].is_some();
        let available = (0..self.hosts.len()).filter(is_usable).count();
        let even = u32::try_from(copies.most.checked_div(available).unwrap_or(0).max(1)).unwrap_or(u32::MAX);
        let mut order: Vec<UnitId> = self.units[clone].members.clone();
        order.sort_by_cached_key(|copy| self.turn(clone, *copy));
        let mut placed = 0;
        for copy in &order {
            let found = &self.units[*copy];
            let Some(host) = found.active.first().copied().filter(|_| !self.has_failed(*copy)) else {
                continue;
            };
            let enough = placed >= copies.most || self.units[clone].taken[host] >= even;
            if enough || !self.available(host) || found.orphan {
                continue;
            }
            placed += usize::from(self.keep_instance(clone, copies, *copy, host, copies.most - placed));
        }
        for copy in &order {
            if !self.units[*copy].open {
                continue;
            }
            if placed >= copies.most {
                self.ban(*copy, Cause::CopiesFull);
                self.close(*copy, Reason::Enough);
            } else if let Some(host) = self.place_instance(clone, copies, *copy, None) {
                self.units[clone].taken[host] += 1;
                placed += 1;
            }
        }
    }

    /// Copies change places for nothing: if a host gets a copy, it is the one that runs there.
    fn keep_in_place(&mut self, clone: UnitId) {
        let copies = self.units[clone].members.clone();
        for copy in &copies {
            let Some(present) = self.present_host(*copy) else { continue };
            if self.place_of(*copy) == Some(present) || self.has_failed_on(*copy, present) {
                continue;
            }
            let is_over = |single: &UnitId| self.units[*single].given_up || self.units[*single].orphan;
            if self.singles(*copy).iter().any(is_over) {
                continue;
            }
            let comes = |other: &&UnitId| {
                self.place_of(**other) == Some(present) && !self.units[**other].active.contains(&present)
            };
            let Some(other) = copies.iter().find(comes) else { continue };
            for (one, two) in self.singles(*copy).into_iter().zip(self.singles(*other)) {
                self.change_places(one, two);
                let placed = self.units[two].host.is_some();
                self.units[one].reason = Reason::Stays;
                self.units[two].reason = if placed { Reason::Even } else { Reason::Enough };
            }
        }
    }

    /// A numbered copy may have failed too often where another has not.
    fn has_failed_on(&self, copy: UnitId, host: HostId) -> bool {
        let entries = self.singles(copy).into_iter().flat_map(|single| &self.units[single].ledger);
        let mut entries = entries.filter(|entry| entry.host == Some(host));
        entries.any(|entry| matches!(entry.cause, Cause::Failures(_) | Cause::StartFailed | Cause::HardError))
    }

    fn change_places(&mut self, one: UnitId, two: UnitId) {
        let (low, high) = (one.min(two), one.max(two));
        let (before, after) = self.units.split_at_mut(high);
        let (one, two) = (&mut before[low], &mut after[0]);
        std::mem::swap(&mut one.host, &mut two.host);
        std::mem::swap(&mut one.next, &mut two.next);
        std::mem::swap(&mut one.scores, &mut two.scores);
        std::mem::swap(&mut one.ledger, &mut two.ledger);
    }

    /// A copy that is not needed: it is stopped where it runs, unless nobody may touch it.
    fn close(&mut self, copy: UnitId, reason: Reason) {
        for single in self.singles(copy) {
            let found = &self.units[single];
            if found.managed {
                self.finish(single, None, reason, true);
            } else {
                let (host, role) = (found.active.first().copied(), found.role);
                self.units[single].next = Some(role);
                self.finish(single, host, Reason::Unmanaged, true);
            }
        }
        self.units[copy].open = false;
    }

    fn has_failed(&self, unit: UnitId) -> bool {
        self.singles(unit).iter().any(|single| self.units[*single].failed)
    }

    /// Whose turn it is: those that are well where they run go first.
    pub(super) fn turn(&self, clone: UnitId, copy: UnitId) -> impl Ord + use<> {
        let found = &self.units[copy];
        let host = found.active.first().copied();
        let disliked = host.is_some_and(|host| found.scores[host].is_none_or(|score| score < Score::ZERO));
        let host = host.filter(|_| !disliked);
        let unable =
            host.is_some_and(|host| !self.available(host) || self.units[clone].scores[host].is_none());
        let wish = host.map_or(Score::ZERO, |host| self.wish_for(clone, host));
        let many = found.active.len().max(1);
        let failed = host.is_some() && self.has_failed(copy);
        // Where instances are too many, those on the best nodes stay.
        let has_surplus = self.copies(clone).is_some_and(|(_, it)| self.units[clone].members.len() > it.most);
        let score = host.filter(|_| has_surplus).and_then(|host| self.units[clone].scores[host]);
        (
            many,
            disliked,
            Reverse(found.priority),
            host.is_none(),
            unable,
            failed,
            Reverse((wish, score)),
            found.copy,
        )
    }

    /// What units bound to a clone think of one host.
    fn wish_for(&self, clone: UnitId, host: HostId) -> Score {
        let mut scores = vec![None; self.hosts.len()];
        scores[host] = Some(Score::ZERO);
        let found = &self.units[clone];
        let mut leads = found.leads.clone();
        leads.retain(|number| self.has_influence(&self.bonds[*number], clone));
        for (direction, bonds) in [(Direction::Primaries, &found.follows), (Direction::Dependents, &leads)] {
            let mut merge = ScoreMerge::new(self, clone, scores, direction, bonds);
            bonds.iter().for_each(|number| merge.add(self, *number));
            scores = merge.scores;
        }
        scores[host].unwrap_or_default()
    }

    /// Keeps an instance on its node, unless better nodes would take all `unplaced` instances. Returns whether it stays.
    fn keep_instance(
        &mut self,
        clone: UnitId,
        copies: &Copies,
        instance: UnitId,
        current: HostId,
        unplaced: usize,
    ) -> bool {
        if !self.welcomes(current, self.units[instance].scores[current]) {
            return false;
        }
        let taken = self.units[clone].taken.clone();
        let (mut reserved, mut stays) = (0, false);
        while reserved < unplaced && !stays {
            let before = self.snapshot(instance);
            let host = self.place_instance(clone, copies, instance, Some(current));
            stays = host == Some(current);
            if !stays {
                self.restore(before);
                // The better node is reserved for other instances. An unmanaged one goes nowhere else, however full its node is.
                let free =
                    host.map_or(0, |host| copies.on_host.saturating_sub(self.units[clone].taken[host]));
                let Some(host) = host.filter(|_| free > 0) else { break };
                self.units[clone].taken[host] += free;
                reserved += free as usize;
            }
        }
        self.units[clone].taken = taken;
        self.units[clone].taken[current] += u32::from(stays);
        stays
    }

    /// Places one instance on a node that its clone allows and has not filled.
    fn place_instance(
        &mut self,
        clone: UnitId,
        copies: &Copies,
        instance: UnitId,
        prefer: Option<HostId>,
    ) -> Option<HostId> {
        for host in 0..self.hosts.len() {
            let (whole, found) = (&self.units[clone], &self.units[instance]);
            let has_room = self.welcomes(host, whole.scores[host]) && whole.taken[host] < copies.on_host;
            if found.scores[host].is_some() && (found.orphan || !has_room) {
                self.add(instance, host, Score::MINUS_INFINITY, Cause::CopiesFull);
            }
        }
        self.place(instance, prefer)
    }

    /// A copy as it is, with all that is in it.
    fn snapshot(&self, copy: UnitId) -> Vec<(UnitId, Unit)> {
        let members = &self.units[copy].members;
        let units = std::iter::once(copy).chain(members.iter().copied());
        units.map(|unit| (unit, self.units[unit].clone())).collect()
    }

    /// Takes back what was tried.
    fn restore(&mut self, before: Vec<(UnitId, Unit)>) {
        for (unit, found) in before {
            if self.units[unit].shape == Shape::Single {
                self.withdraw(unit);
            }
            self.units[unit] = found;
        }
    }
}
