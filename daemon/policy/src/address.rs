//! Addresses change their names: what one resource is to hold may still be held by another one.
//!
//! All else is kept single by its name. An address is one thing whatever it is called: it was renamed, two were
//! swapped, or a node comes back with what others have under a new name. So it is started only once everything else has
//! let go of it, and not at all where that will not happen. Deliberately not here: the same address twice in one desired
//! state; that is refused.

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};

use super::board::{Board, Cause, HostId, Shape, UnitId};
use super::course::{Course, bar};
use super::desired::{Kind, NODE_ADDRESSES_MAX, Resource};
use super::score::Score;
use super::steps::Drawing;

impl Board<'_> {
    /// Those that may hold an address, and where.
    fn holders(&self, address: IpAddr) -> impl Iterator<Item = (UnitId, HostId)> + '_ {
        self.address_holders.get_or_init(|| self.find_holders()).get(&address).into_iter().flatten().copied()
    }

    fn find_holders(&self) -> BTreeMap<IpAddr, Vec<(UnitId, HostId)>> {
        let mut holders: BTreeMap<IpAddr, Vec<(UnitId, HostId)>> = BTreeMap::new();
        for (unit, found) in self.units.iter().enumerate().filter(|(_, found)| found.resource.is_some()) {
            for host in &found.active {
                let told = self.record(unit, *host).map_or(&[][..], |instance| &instance.addresses);
                let mut addresses: BTreeSet<IpAddr> = told.iter().copied().collect();
                if addresses.is_empty() {
                    addresses.extend(self.address(unit));
                }
                for address in addresses {
                    holders.entry(address).or_default().push((unit, *host));
                }
            }
        }
        holders
    }

    /// The other units that may hold the address of `unit` on the same link, and where.
    fn rivals(&self, unit: UnitId, address: IpAddr) -> impl Iterator<Item = (UnitId, HostId)> + '_ {
        self.holders(address).filter(move |(other, host)| {
            let is_as_configured =
                self.record(*other, *host).is_some_and(|it| it.role.is_active() && it.changed.is_none());
            let both = self.units[unit].resource.zip(self.units[*other].resource);
            let is_apart =
                both.is_some_and(|(one, two)| self.resources[one].is_on_other_link(&self.resources[two]));
            *other != unit && !(is_as_configured && is_apart)
        })
    }

    /// The address that a unit is to hold.
    fn address(&self, unit: UnitId) -> Option<IpAddr> {
        self.resources[self.units[unit].resource?].address()
    }

    /// Keeps an address, and its group, away from nodes that hold as many as they can. Those that run there keep their places.
    pub(super) fn fit_addresses(&mut self, unit: UnitId) {
        if self.resources.len() <= NODE_ADDRESSES_MAX {
            return;
        }
        let is_address = |unit: &UnitId| {
            self.units[*unit].resource.is_some_and(|it| self.resources[it].kind == Some(Kind::Address))
        };
        let count = || (0..self.units.len()).filter(is_address).count();
        if *self.address_count.get_or_init(count) <= NODE_ADDRESSES_MAX {
            return;
        }
        let group = self.units[unit].parent.filter(|parent| self.units[*parent].shape == Shape::Group);
        let has_address: bool =
            is_address(&unit) || group.is_some_and(|group| self.units[group].members.iter().any(is_address));
        if !has_address {
            return;
        }
        let (mut together, mut taken) = (0, vec![0; self.hosts.len()]);
        for other in (0..self.units.len()).filter(is_address) {
            let found = &self.units[other];
            if other == unit || found.open && group.is_some() && found.parent == group {
                together += 1;
            } else if let Some(host) = if found.open { found.active.first().copied() } else { found.host } {
                taken[host] += 1;
            }
        }
        let hosts = (0..self.hosts.len()).filter(|host| self.welcomes(*host, self.units[unit].scores[*host]));
        let hosts: Vec<HostId> = hosts.collect();
        let fits = |host: &HostId, need: usize| need == 0 || taken[*host] + need <= NODE_ADDRESSES_MAX;
        let need = if hosts.iter().any(|host| fits(host, together)) {
            together
        } else {
            usize::from(is_address(&unit))
        };
        for host in hosts.into_iter().filter(|host| !fits(host, need)) {
            self.units[unit].add(host, Score::MINUS_INFINITY, Cause::AddressLimit);
        }
    }

    /// Something is to hold, or holds, what this one holds and is not configured to any more.
    pub(super) fn is_replaced(&self, orphan: UnitId) -> bool {
        let is_other = |unit: UnitId| unit != orphan && !self.units[unit].orphan;
        let configured = self.resources.iter().filter_map(|resource| Resource::address(resource));
        configured.into_iter().any(|address| {
            self.holders(address).any(|(unit, _)| unit == orphan)
                && self.holders(address).any(|(unit, _)| is_other(unit))
        })
    }

    /// Keeps addresses from starting that something else has and does not let go of. Says whether that is news.
    pub(super) fn apply_addresses(&self, courses: &mut [Course]) -> bool {
        let mut changed = false;
        for unit in 0..self.units.len() {
            let Some(address) = self.address(unit).filter(|_| self.is_to_start(unit, &courses[unit])) else {
                continue;
            };
            let other = self
                .rivals(unit, address)
                .find(|(other, host)| !self.lets_go(*other, *host, &courses[*other]));
            if let Some((other, _)) = other {
                changed |= bar(&mut courses[unit], Some(other), false);
                courses[unit].is_taken = true;
            }
        }
        changed
    }

    /// It is not there yet, or has to start anew.
    fn is_to_start(&self, unit: UnitId, course: &Course) -> bool {
        let found = &self.units[unit];
        let rests = course.host.is_some_and(|host| found.active.contains(&host)) && course.restart.is_none();
        course.host.is_some() && found.managed && course.held.is_none() && !rests
    }

    /// It is stopped there, or its host is fenced.
    fn lets_go(&self, unit: UnitId, host: HostId, course: &Course) -> bool {
        let is_free = self.units[unit].managed && course.held.is_none();
        let leaves = course.host != Some(host) || course.restart.is_some();
        is_free && leaves && (self.is_here(host) || self.hosts[host].fence.is_some())
    }
}

impl Drawing<'_, '_> {
    /// An address starts once everything else that has it was stopped.
    pub(super) fn add_heirs(&mut self) {
        for unit in 0..self.board.units.len() {
            let Some(address) = self.board.address(unit).filter(|_| !self.deeds[unit].starts.is_empty())
            else {
                continue;
            };
            let others: Vec<UnitId> = self.board.rivals(unit, address).map(|(other, _)| other).collect();
            for other in others {
                for stop in self.deeds[other].stops.clone() {
                    for start in self.deeds[unit].starts.clone() {
                        self.graph.firm(stop, start);
                    }
                }
            }
        }
    }
}
