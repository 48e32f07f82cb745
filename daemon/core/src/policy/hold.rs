//! Holds: the maintenance of the cluster, a node or a resource, and `is_managed = false`.
//!
//! A hold protects the instance that serves. Ringbeat's own gate, floating IP or record must not become the cause of an outage:
//!
//! * A *leftover* is a gated instance of a resource that serves on another node. It would keep the gate of its node shut, and
//!   prevent the next failover, so it is stopped in spite of the hold.
//! * A floating IP ends with its daemon. One that has to run with a held instance, its *anchor*, waits for that node and is
//!   started there again. The daemon itself puts back those that no plan would start: see `node::controller::resumption`.
//!
//! A migration phase holds resources by these same marks. A drill yields to later commands in `node::admin::precedence`.

use std::collections::BTreeSet;

use super::board::{Board, HostId, Reason, Record, Unit, UnitId};
use super::desired::{Action, Kind, Meta, MultipleActive, Role};
use super::status::Instance;
use crate::mutation::Mutation;

/// Why the cluster does not start or stop a resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceHold {
    /// It is still monitored.
    Unmanaged,
    /// It is not monitored either.
    Maintenance,
}

impl ResourceHold {
    /// The hold by a resource's effective meta attributes. `is_maintained`: the cluster, or the node in question, is in maintenance.
    pub fn of(meta: &Meta, is_maintained: bool) -> Option<Self> {
        if is_maintained || meta.maintenance == Some(true) {
            Some(Self::Maintenance)
        } else {
            (meta.is_managed == Some(false)).then_some(Self::Unmanaged)
        }
    }
}

fn is_stopping(instance: &Instance) -> bool {
    instance.in_flight == Some(Action::Stop)
}

impl<'a> Board<'a> {
    fn has_holds(&self) -> bool {
        self.hosts.iter().any(|host| host.maintenance) || self.units.iter().any(|unit| unit.hold.is_some())
    }

    /// Whether a hold keeps the cluster from acting on the instance on this host.
    pub(super) fn is_held_on(&self, single: UnitId, host: HostId) -> bool {
        let unit: &Unit = &self.units[single];
        (unit.hold.is_some() || self.hosts[host].maintenance) && !unit.leftovers.contains(&host)
    }

    /// The instances on members, if all but one of them can be stopped without harm.
    fn gated_instances(&self, single: UnitId) -> Vec<Record<'a>> {
        let unit: &Unit = &self.units[single];
        if !unit.has_gate || unit.copy.is_some() || unit.multiple != MultipleActive::StopUnexpected {
            return Vec::new();
        }
        let mut records: Vec<Record<'a>> = self.records_of(single);
        records.retain(|record| self.is_here(record.host) && self.counts(single, *record));
        records
    }

    /// Runs before activity is added, because a leftover does not make its resource unmanaged.
    pub(super) fn find_leftovers(&mut self) {
        if !self.has_holds() || !self.has_quorum() || self.mutation == Mutation::LeftoverHeld {
            return;
        }
        for single in 0..self.units.len() {
            let mut instances: Vec<Record<'a>> = self.gated_instances(single);
            if !instances.iter().any(|record| self.is_held_on(single, record.host)) {
                continue;
            }
            // The first one stays.
            instances.sort_by_key(|&Record { host, instance }| {
                (
                    is_stopping(instance),
                    self.hosts[host].silent,
                    instance.failed.is_some(),
                    !self.hosts[host].maintenance,
                )
            });
            for (rank, record) in instances.into_iter().enumerate() {
                if rank > 0 || self.is_served_under_other_name(record) {
                    self.add_leftover(single, record.host);
                }
            }
        }
    }

    fn is_served_under_other_name(&self, own: Record<'_>) -> bool {
        let serves_it = |other: &Record<'_>| {
            let is_serving: bool =
                self.is_here(other.host) && !self.hosts[other.host].silent && !is_stopping(other.instance);
            // Two links may have the same link-local address.
            let is_same: bool = own.instance.addresses.iter().any(|address| {
                other.instance.addresses.contains(address)
                    && !matches!(address, std::net::IpAddr::V6(v6) if v6.is_unicast_link_local())
            });
            is_serving && is_same
        };
        self.hosts[own.host].silent && self.records.iter().flatten().any(serves_it)
    }

    fn add_leftover(&mut self, single: UnitId, host: HostId) {
        let mut leaving: Vec<UnitId> = vec![single];
        if self.hosts[host].silent && self.units[single].hold.is_none() {
            // A group that has begun to fail over must not end up on two nodes.
            let can_follow = |other: &UnitId| {
                self.units[*other].hold.is_none()
                    && matches!(self.gated_instances(*other)[..], [only] if only.host == host)
            };
            leaving.extend(self.colocated_with(single).into_iter().filter(can_follow));
        }
        for single in leaving {
            let failure = self.record(single, host).and_then(|instance| instance.failed);
            // A stop that has failed is not repeated, and fences no node, until the hold ends.
            if failure.is_none_or(|failed| failed.action != Action::Stop) {
                self.units[single].leftovers.insert(host);
            }
        }
    }

    /// A single, and all that have to run on the same node. Of a clone only the promoted instance is bound to one node.
    fn colocated_with(&self, single: UnitId) -> BTreeSet<UnitId> {
        let bound = |unit: UnitId, role: Option<Role>| -> Vec<UnitId> {
            let mut singles: Vec<UnitId> = self.singles(unit);
            singles.retain(|single| {
                let unit: &Unit = &self.units[*single];
                unit.copy.is_none() || role == Some(Role::Promoted) && unit.role == Role::Promoted
            });
            singles
        };
        let mandatory = self.bonds.iter().filter(|bond| bond.score.is_always() && bond.attribute.is_none());
        let ties = mandatory
            .map(|bond| [bound(bond.follower, bond.role), bound(bond.leader, bond.leader_role)].concat());
        super::ties::closure(BTreeSet::from([single]), &ties.collect::<Vec<Vec<UnitId>>>())
    }

    /// Runs after activity is added.
    pub(super) fn find_anchors(&mut self) {
        if !self.has_holds() || self.mutation == Mutation::AddressNotRestored {
            return;
        }
        let mut seen: BTreeSet<UnitId> = BTreeSet::new();
        for single in 0..self.units.len() {
            if !self.units[single].has_gate || !self.units[single].managed || seen.contains(&single) {
                continue;
            }
            let colocated: BTreeSet<UnitId> = self.colocated_with(single);
            seen.extend(&colocated);
            let mut anchors = colocated.iter().filter_map(|other| Some((*other, self.held_host(*other)?)));
            let Some((anchor, host)) = anchors.next() else { continue };
            if anchors.any(|(_, other)| other != host) {
                continue;
            }
            for other in colocated {
                let unit: &mut Unit = &mut self.units[other];
                if unit.has_gate && unit.managed && unit.copy.is_none() && !unit.active.contains(&host) {
                    unit.anchor = Some((anchor, host));
                }
            }
        }
    }

    /// The host of a single's only instance, if a hold protects that.
    fn held_host(&self, single: UnitId) -> Option<HostId> {
        let [host] = self.units[single].active[..] else { return None };
        let stays: bool = self.hosts[host].fence.is_none() && !is_stopping(self.record(single, host)?);
        (stays && self.is_held_on(single, host)).then_some(host)
    }

    /// Places a single by its anchor. Returns false if the usual rules decide.
    pub(super) fn place_by_anchor(&mut self, single: UnitId) -> bool {
        let unit: &Unit = &self.units[single];
        let Some((anchor, host)) = unit.anchor else { return false };
        let is_away: bool = !self.is_here(host) || self.hosts[host].leaving;
        let is_address: bool =
            unit.resource.is_some_and(|number| self.resources[number].kind == Some(Kind::Address));
        let is_allowed: bool =
            unit.scores[host].is_some_and(|score| !score.is_never()) && !self.hosts[host].outdated;
        // A standby takes effect when the node's maintenance ends.
        let is_wanted: bool = self.hosts[host].maintenance || self.hosts[host].standby.is_none();
        if is_away && self.hosts[host].maintenance && unit.active.is_empty() {
            self.finish(single, None, Reason::Anchored(anchor), true);
        } else if !is_away && is_address && is_allowed && is_wanted {
            self.finish(single, Some(host), Reason::Anchored(anchor), true);
        } else {
            return false;
        }
        true
    }
}
