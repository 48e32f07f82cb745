//! Capacity: what resources need and hosts have room for, where the placement strategy asks for it.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::board::{Board, Cause, HostId, Shape, UnitId};
use super::desired::PlacementStrategy;
use super::merge::{Direction, ScoreMerge};
use super::score::Score;

impl Board<'_> {
    /// Keeps a resource away from hosts without room for it.
    ///
    /// If some host has room for it and for all that must be with it, only such hosts are left; else those with room
    /// for it alone, and the emptiest of all is the one to prefer.
    pub(super) fn fit_capacity(&mut self, unit: UnitId) -> Option<HostId> {
        self.fit_addresses(unit);
        if self.desired.cluster.placement_strategy == PlacementStrategy::Default {
            return None;
        }
        let all = self.need(self.colocated(unit).into_iter().filter(|other| self.units[*other].open));
        let alone = self.need([unit]);
        let hosts: Vec<HostId> = (0..self.hosts.len())
            .filter(|host| self.welcomes(*host, self.units[unit].scores[*host]))
            .collect();
        let fits_all = hosts.iter().any(|host| self.has_room(*host, &all));
        let need = if fits_all { &all } else { &alone };
        let emptiest = hosts.iter().copied().reduce(|best, host| match self.more_room(host, best) {
            Ordering::Less => host,
            _ => best,
        });
        let full: Vec<HostId> = hosts.into_iter().filter(|host| !self.has_room(*host, need)).collect();
        for host in full {
            self.units[unit].add(host, Score::MINUS_INFINITY, Cause::Capacity);
        }
        emptiest.filter(|_| !fits_all)
    }

    /// A unit, and all that must be on the same host.
    fn colocated(&self, unit: UnitId) -> Vec<UnitId> {
        let (mut found, mut seen) = (vec![unit], vec![false; self.units.len()]);
        seen[unit] = true;
        self.copies(unit).into_iter().for_each(|(clone, _)| seen[clone] = true);
        let mut next = 0;
        while let Some(unit) = found.get(next).map(|unit| &self.units[*unit]) {
            next += 1;
            let bonds = unit.follows.iter().chain(&unit.leads).map(|number| &self.bonds[*number]);
            let bonds =
                bonds.filter(|it| it.score.is_always() && it.role.is_none() && it.leader_role.is_none());
            let is_clone = |other: &UnitId| matches!(self.units[*other].shape, Shape::Clone(_));
            let primaries = bonds.clone().map(|bond| bond.leader).filter(|leader| !is_clone(leader));
            // One instance of a dependent clone has to fit beside it.
            let members = unit.members.iter().copied().filter(|member| self.units[*member].open);
            let members = members.take(if matches!(unit.shape, Shape::Clone(_)) { 1 } else { usize::MAX });
            let others = primaries.chain(bonds.map(|bond| bond.follower)).chain(members);
            found.extend(others.filter(|other| !std::mem::replace(&mut seen[*other], true)));
        }
        found
    }

    fn need(&self, units: impl IntoIterator<Item = UnitId>) -> BTreeMap<&str, i64> {
        let mut need = BTreeMap::new();
        for unit in units {
            let Some(resource) = self.units[unit].resource else { continue };
            for (name, amount) in &self.resources[resource].utilization {
                let sum: &mut i64 = need.entry(name.as_str()).or_default();
                *sum = sum.saturating_add(*amount);
            }
        }
        need
    }

    fn has_room(&self, host: HostId, need: &BTreeMap<&str, i64>) -> bool {
        let room = &self.hosts[host].room;
        need.iter().all(|(name, amount)| *amount <= room.get(name).copied().unwrap_or(0))
    }

    /// `Less` if the first host has more of more kinds of room than the second.
    pub(super) fn more_room(&self, one: HostId, two: HostId) -> Ordering {
        let (one, two) = (&self.hosts[one].room, &self.hosts[two].room);
        let names: std::collections::BTreeSet<&&str> = one.keys().chain(two.keys()).collect();
        let of = |room: &BTreeMap<&str, i64>, name: &str| room.get(name).copied().unwrap_or(0);
        let sum: i32 = names.into_iter().map(|name| of(two, name).cmp(&of(one, name)) as i32).sum();
        sum.cmp(&0)
    }

    /// Takes room from a host, or gives it back.
    pub(super) fn use_capacity(&mut self, unit: UnitId, host: HostId, sign: i64) {
        let Some(resource) = self.units[unit].resource else { return };
        for (name, amount) in &self.resources[resource].utilization {
            if let Some(room) = self.hosts[host].room.get_mut(name.as_str()) {
                *room = room.saturating_sub(amount.saturating_mul(sign));
            }
        }
    }

    /// Where room counts, whoever wants its host most goes first.
    pub(super) fn sort_by_need(&mut self) {
        let order = self.by_preference(&vec![Some(Score::ZERO); self.hosts.len()], None);
        let mut keyed: Vec<_> = Vec::new();
        for unit in &self.top {
            let found = &self.units[*unit];
            // The last member of a group leads to all others, and to the group's primaries.
            let last = found.members.last().copied().filter(|_| found.shape == Shape::Group).unwrap_or(*unit);
            let (scores, bonds) = (self.units[last].scores.clone(), &self.units[last].follows);
            let mut merge = ScoreMerge::new(self, last, scores, Direction::Primaries, bonds);
            bonds.iter().for_each(|number| merge.add(self, *number));
            let present = found.active.first().and_then(|host| merge.scores[*host]);
            let scores: Vec<Option<Score>> = order.iter().map(|host| merge.scores[*host]).collect();
            keyed.push(((found.priority, present.unwrap_or(Score::MINUS_INFINITY), scores), *unit));
        }
        keyed.sort_by(|(one, _), (two, _)| two.cmp(one));
        self.top = keyed.into_iter().map(|(_, unit)| unit).collect();
    }
}
