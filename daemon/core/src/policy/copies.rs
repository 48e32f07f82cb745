//! Clones: their copies are spread over the hosts, as evenly as scores allow.
//!
//! First copies stay where they run, as many on a host as an even spread gives it; then the rest are placed. So a clone
//! does not shuffle its copies.

use std::cmp::Reverse;

use super::board::{Board, Cause, Copies, HostId, Reason, Shape, Unit, UnitId};
use super::lean::{Leaning, Manner};
use super::score::Score;

/// How copies are placed: what is the same for all of them.
struct Spread {
    clone: UnitId,
    /// Not every host gets a copy, so what others want decides which do.
    selective: bool,
    on_host: u32,
}

impl Board<'_> {
    pub(super) fn place_copies(&mut self, clone: UnitId, copies: &Copies) {
        if copies.promotable {
            self.add_promotion_scores(clone);
        }
        self.units[clone].busy = true;
        for number in self.units[clone].follows.clone() {
            self.place(self.bonds[number].leader, None);
        }
        for number in self.units[clone].leads.clone() {
            let bond = &self.bonds[number];
            if self.has_influence(bond, bond.leader) {
                self.listen(clone, number, Manner { optional: true, kind: true, leaders: false });
            }
        }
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
        let available = (0..self.hosts.len()).filter(|host| self.available(*host)).count();
        let spread = Spread { clone, selective: copies.most < available, on_host: copies.on_host };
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
            placed += usize::from(self.place_copy(&spread, *copy, Some(host)));
        }
        for copy in &order {
            if !self.units[*copy].open {
                continue;
            }
            if placed >= copies.most {
                self.ban(*copy, Cause::CopiesFull);
                self.close(*copy, Reason::Enough);
            } else {
                placed += usize::from(self.place_copy(&spread, *copy, None));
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
        entries.any(|entry| matches!(entry.cause, Cause::Failures(_) | Cause::StartFailed))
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
    fn turn(&self, clone: UnitId, copy: UnitId) -> impl Ord + use<> {
        let found = &self.units[copy];
        let host = found.active.first().copied();
        let disliked = host.is_some_and(|host| found.scores[host].is_none_or(|score| score < Score::ZERO));
        let host = host.filter(|_| !disliked);
        let unable =
            host.is_some_and(|host| !self.available(host) || self.units[clone].scores[host].is_none());
        let wish = host.map_or(Score::ZERO, |host| self.wish_for(clone, host));
        let many = found.active.len().max(1);
        let failed = host.is_some() && self.has_failed(copy);
        (many, disliked, Reverse(found.priority), host.is_none(), unable, failed, Reverse(wish), found.copy)
    }

    /// What units bound to a clone think of one host.
    fn wish_for(&self, clone: UnitId, host: HostId) -> Score {
        let mut scores = vec![None; self.hosts.len()];
        scores[host] = Some(Score::ZERO);
        let mut leaning = Leaning::new(scores);
        let found = &self.units[clone];
        for number in &found.follows {
            let bond = &self.bonds[*number];
            let mut path = vec![clone];
            let attribute = bond.attribute.as_deref();
            self.lean(bond.leader, &mut leaning, attribute, bond.score, Manner::default(), &mut path);
        }
        for number in &found.leads {
            let bond = &self.bonds[*number];
            if self.has_influence(bond, clone) {
                let manner = Manner { kind: true, ..Manner::default() };
                let attribute = bond.attribute.as_deref();
                self.lean(bond.follower, &mut leaning, attribute, bond.score, manner, &mut vec![clone]);
            }
        }
        leaning.scores[host].unwrap_or_default()
    }

    /// Places one copy; with `prefer` there or not at all yet.
    fn place_copy(&mut self, spread: &Spread, copy: UnitId, prefer: Option<HostId>) -> bool {
        let before = self.snapshot(copy);
        self.inherit_bonds(spread, copy);
        if prefer.is_some_and(|host| self.units[copy].scores[host].is_none_or(|score| score < Score::ZERO)) {
            self.restore(before);
            return false;
        }
        for host in 0..self.hosts.len() {
            if self.units[copy].scores[host].is_none() {
                continue;
            }
            let clone = &self.units[spread.clone];
            let limit = match clone.scores[host] {
                _ if !self.available(host) || self.units[copy].orphan => Some(Score::MINUS_INFINITY),
                None => Some(Score::MINUS_INFINITY),
                Some(_) if clone.taken[host] >= spread.on_host => Some(Score::MINUS_INFINITY),
                Some(score) => (score < Score::ZERO).then_some(score),
            };
            if let Some(score) = limit {
                self.add(copy, host, score, Cause::CopiesFull);
            }
        }
        let host = self.place(copy, prefer);
        if prefer.is_some() && host != prefer {
            self.restore(before);
            return false;
        }
        if let Some(host) = host {
            self.units[spread.clone].taken[host] += 1;
        }
        host.is_some()
    }

    /// What the clone is bound to, each copy is. Where every host gets a copy, only what must be counts.
    fn inherit_bonds(&mut self, spread: &Spread, copy: UnitId) {
        let clone = &self.units[spread.clone];
        let counts = |number: &usize| spread.selective || self.bonds[*number].score < Score::ZERO;
        let strict = |number: &usize| self.bonds[*number].score.is_always();
        let follows: Vec<usize> =
            clone.follows.iter().copied().filter(|bond| counts(bond) || strict(bond)).collect();
        let influence = |number: &usize| self.has_influence(&self.bonds[*number], copy);
        let leads: Vec<usize> =
            clone.leads.iter().copied().filter(|bond| counts(bond) && influence(bond)).collect();
        let unit = &mut self.units[copy];
        unit.follows.extend(follows);
        unit.leads.extend(leads);
        let (mut follows, mut leads) = (std::mem::take(&mut unit.follows), std::mem::take(&mut unit.leads));
        self.sort_by_other(&mut follows, |bond| bond.leader);
        self.sort_by_other(&mut leads, |bond| bond.follower);
        self.units[copy].follows = follows;
        self.units[copy].leads = leads;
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
