//! Capacity: what resources need and hosts have room for, where the placement strategy asks for it.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use super::board::{Board, Cause, HostId, Shape, UnitId};
use super::desired::PlacementStrategy;
use super::lean::{Leaning, Manner};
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
        let mut together = Vec::new();
        self.gather_bound(unit, unit, &mut together);
        let open = together.iter().copied().filter(|other| *other == unit || self.units[*other].open);
        let singles: std::collections::BTreeSet<UnitId> =
            open.flat_map(|other| self.singles(other)).collect();
        let all = self.need(singles.into_iter().filter(|single| self.units[*single].open));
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
        for host in hosts {
            if !self.has_room(host, need) {
                self.units[unit].add(host, Score::MINUS_INFINITY, Cause::Capacity);
            }
        }
        emptiest.filter(|_| !fits_all)
    }

    /// All that must be on the same host as a unit.
    fn gather_bound(&self, unit: UnitId, origin: UnitId, found: &mut Vec<UnitId>) {
        if found.contains(&unit) {
            return;
        }
        found.push(unit);
        for member in &self.units[unit].members {
            if self.units[unit].shape == Shape::Group {
                self.gather_bound(*member, origin, found);
            }
        }
        let cloned = |unit: UnitId| matches!(self.units[unit].shape, Shape::Clone(_));
        let strict = |number: &&usize| {
            let bond = &self.bonds[**number];
            bond.score.is_always() && bond.role.is_none() && bond.leader_role.is_none()
        };
        for number in self.units[unit].follows.iter().filter(strict) {
            let leader = self.bonds[*number].leader;
            if leader != origin && !cloned(leader) {
                self.gather_bound(leader, origin, found);
            }
        }
        for number in self.units[unit].leads.iter().filter(strict) {
            let follower = self.bonds[*number].follower;
            if follower != origin && !cloned(follower) && !cloned(unit) {
                self.gather_bound(follower, origin, found);
            }
        }
    }

    fn need(&self, units: impl IntoIterator<Item = UnitId>) -> BTreeMap<String, i64> {
        let mut need = BTreeMap::new();
        for unit in units {
            let Some(resource) = self.units[unit].resource else { continue };
            for (name, amount) in &self.resources[resource].utilization {
                let sum: &mut i64 = need.entry(name.clone()).or_default();
                *sum = sum.saturating_add(*amount);
            }
        }
        need
    }

    fn has_room(&self, host: HostId, need: &BTreeMap<String, i64>) -> bool {
        let room = &self.hosts[host].room;
        need.iter().all(|(name, amount)| *amount <= room.get(name.as_str()).copied().unwrap_or(0))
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
            let mut leaning = Leaning::new(found.scores.clone());
            let manner = Manner { leaders: true, ..Manner::default() };
            let mut path = vec![*unit];
            for number in &found.follows {
                let bond = &self.bonds[*number];
                let manner = Manner { optional: true, ..manner };
                self.lean(
                    bond.leader,
                    &mut leaning,
                    bond.attribute.as_deref(),
                    bond.score,
                    manner,
                    &mut path,
                );
            }
            let present = found.active.first().and_then(|host| leaning.scores[*host]);
            let scores: Vec<Option<Score>> = order.iter().map(|host| leaning.scores[*host]).collect();
            keyed.push(((found.priority, present.unwrap_or(Score::MINUS_INFINITY), scores), *unit));
        }
        keyed.sort_by(|(one, _), (two, _)| two.cmp(one));
        self.top = keyed.into_iter().map(|(_, unit)| unit).collect();
    }
}
