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

use core::net::IpAddr;
use std::collections::BTreeSet;

use super::board::{Board, Cause, Host, HostId, Reason, Record, Unit, UnitId};
use super::desired::{Action, Kind, Meta, MultipleActive, NoQuorumPolicy, OnFail, Role};
use super::status::Instance;
use super::ties::TieGraph;
use super::turn::Turn;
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
        if !self.has_holds() || self.mutation == Mutation::LeftoverHeld {
            return;
        }
        let colocations: TieGraph = self.colocations();
        let served: BTreeSet<IpAddr> = self.served_addresses();
        for single in 0..self.units.len() {
            self.find_unheld(single);
            let mut instances: Vec<Record<'a>> = self.gated_instances(single);
            if !self.has_quorum() || !instances.iter().any(|record| self.is_held_on(single, record.host)) {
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
                let is_renamed: bool = self.hosts[record.host].silent
                    && record.instance.addresses.iter().any(|address| served.contains(address));
                if rank > 0 || is_renamed {
                    self.add_leftover(single, record.host, &colocations);
                }
            }
        }
    }

    /// A resource that also runs on a node in maintenance is left alone, because either instance may be the one that serves.
    /// That ends for an instance on another node which has failed, or which may not stay there.
    fn find_unheld(&mut self, single: UnitId) {
        if self.units[single].hold.is_some() || self.units[single].copy.is_some() {
            return;
        }
        let mut instances: Vec<Record<'a>> = self.records_of(single);
        instances.retain(|record| self.counts(single, *record));
        let is_migrating: bool = instances
            .iter()
            .any(|record| matches!(record.instance.in_flight, Some(Action::MigrateTo | Action::MigrateFrom)));
        if is_migrating || !instances.iter().any(|record| self.hosts[record.host].maintenance) {
            return;
        }
        let lacks_quorum: bool =
            !self.has_quorum() && self.desired.cluster.no_quorum_policy != NoQuorumPolicy::Freeze;
        for Record { host, instance } in instances {
            let node: &Host<'_> = &self.hosts[host];
            let on_fail: Option<OnFail> =
                self.units[single].resource.and_then(|resource| self.on_fail(resource, instance));
            let is_free: bool = self.is_here(host)
                && !node.maintenance
                && !self.is_waiting(single, host)
                && on_fail != Some(OnFail::Block);
            // The rule for gated instances picks one by itself.
            let is_decided: bool = self.has_quorum() && self.gated_instances(single).len() > 1;
            let has_failed: bool = is_free
                && on_fail.is_some()
                && instance.migration.is_none()
                && !self.has_running_dependent(single);
            let must_go: bool = has_failed || lacks_quorum || node.leaving || node.standby.is_some();
            if is_free && must_go && !is_decided {
                self.units[single].leftovers.insert(host);
            }
        }
    }

    /// Whether a held resource is only on record for nodes that are lost. It then keeps no floating IP from another node.
    pub(super) fn is_held_in_vain(&self, single: UnitId) -> bool {
        let unit: &Unit = &self.units[single];
        unit.hold.is_some()
            && unit.active.iter().all(|host| !self.is_here(*host) && !self.hosts[*host].excused)
    }

    /// Whether a held instance counts as promoted only because its probe has failed. That must not demote the one that serves.
    pub(super) fn is_false_primary(&self, single: UnitId, record: Record<'_>) -> bool {
        let is_in_doubt: bool = record.instance.role == Role::Promoted
            && record.instance.failed.is_some()
            && self.is_held_on(single, record.host);
        let serves = |other: &Record<'_>| {
            self.is_here(other.host)
                && other.instance.role == Role::Promoted
                && other.instance.failed.is_none()
        };
        is_in_doubt
            && self.copies(single).is_some_and(|(_, copies)| {
                self.records_of(single).into_iter().filter(serves).count() >= copies.promoted as usize
            })
    }

    fn has_running_dependent(&self, single: UnitId) -> bool {
        let turns: Vec<Turn> = self.turns();
        let mut dependents = turns
            .iter()
            .filter(|turn| turn.firsts.iter().any(|set| set.contains(&single)))
            .flat_map(|turn| &turn.thens);
        dependents.any(|then| self.records_of(*then).into_iter().any(|record| self.counts(*then, record)))
    }

    /// Without link-local ones, which two links may share.
    fn served_addresses(&self) -> BTreeSet<IpAddr> {
        let serving = self.records.iter().flatten().filter(|record| {
            self.is_here(record.host) && !self.hosts[record.host].silent && !is_stopping(record.instance)
        });
        let addresses = serving.flat_map(|record| record.instance.addresses.iter().copied());
        addresses.filter(|address| !matches!(address, IpAddr::V6(v6) if v6.is_unicast_link_local())).collect()
    }

    fn add_leftover(&mut self, single: UnitId, host: HostId, colocations: &TieGraph) {
        let mut leaving: Vec<UnitId> = vec![single];
        if self.hosts[host].silent && self.units[single].hold.is_none() {
            // A group that has begun to fail over must not end up on two nodes.
            let can_follow = |other: &UnitId| {
                self.units[*other].hold.is_none()
                    && matches!(self.gated_instances(*other)[..], [only] if only.host == host)
            };
            leaving.extend(colocations.closure([single]).into_iter().filter(can_follow));
        }
        for single in leaving {
            let failure = self.record(single, host).and_then(|instance| instance.failed);
            // A stop that has failed is not repeated, and fences no node, until the hold ends.
            if failure.is_none_or(|failed| failed.action != Action::Stop) {
                self.units[single].leftovers.insert(host);
            }
        }
    }

    /// The singles that have to run on the same node. Of a clone only the promoted instance is bound to one node.
    fn colocations(&self) -> TieGraph {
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
        TieGraph::new(ties.collect())
    }

    /// Runs after activity is added.
    pub(super) fn find_anchors(&mut self) {
        if !self.has_holds() || self.mutation == Mutation::AddressNotRestored {
            return;
        }
        let colocations: TieGraph = self.colocations();
        let mut seen: BTreeSet<UnitId> = BTreeSet::new();
        for single in 0..self.units.len() {
            if !self.units[single].has_gate || !self.units[single].managed || seen.contains(&single) {
                continue;
            }
            let colocated: BTreeSet<UnitId> = colocations.closure([single]);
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
        let instance: &Instance = self.record(single, host)?;
        let has_started: bool = instance.in_flight != Some(Action::Start)
            && instance.failed.is_none_or(|failed| failed.action != Action::Start);
        let stays: bool = has_started && self.hosts[host].fence.is_none() && !is_stopping(instance);
        (stays && self.is_held_on(single, host)).then_some(host)
    }

    /// Whether a floating IP is about to join its anchor.
    pub(super) fn joins_anchor(&self, single: UnitId) -> bool {
        let unit: &Unit = &self.units[single];
        self.is_address(single) && unit.anchor.is_some_and(|(_, host)| unit.host == Some(host))
    }

    pub(super) fn is_address(&self, single: UnitId) -> bool {
        self.units[single].resource.is_some_and(|number| self.resources[number].kind == Some(Kind::Address))
    }

    /// Places a single by an anchor on a node in maintenance. Returns false if the usual rules decide.
    pub(super) fn place_by_anchor(&mut self, single: UnitId) -> bool {
        let unit: &Unit = &self.units[single];
        let Some((anchor, host)) = unit.anchor.filter(|(_, host)| self.hosts[*host].maintenance) else {
            return false;
        };
        let is_away: bool = !self.is_here(host) || self.hosts[host].leaving;
        // To its dependents, every node in maintenance counts as banned.
        let mut own_scores = unit.ledger.iter().filter(|entry| !matches!(entry.cause, Cause::Leads(_)));
        let is_banned: bool =
            own_scores.any(|entry| entry.score.is_never() && entry.host.is_none_or(|banned| banned == host));
        let is_allowed: bool = unit.scores[host].is_some() && !is_banned && !self.hosts[host].outdated;
        if is_away && unit.active.is_empty() {
            self.finish(single, None, Reason::Anchored(anchor), true);
        } else if !is_away && self.is_address(single) && is_allowed {
            self.finish(single, Some(host), Reason::Anchored(anchor), true);
        } else {
            return false;
        }
        true
    }
}
