//! The grace period and takeover delays: which resources stay as they are while a node is unreachable.
//!
//! A waiting resource counts as running where it was, and is treated as unmanaged. Nothing that is grouped, colocated or
//! ordered with it is therefore stopped or moved. The fencing of its node stays in the plan, so that every start still depends
//! on it, and [`Wait::defers_fencing`] tells the coordinator not to dispatch it yet.
//!
//! Safety does not rest on this file: waiting only postpones actions. The clocks are in `failover::status::absence`.

use std::collections::BTreeMap;

use super::board::{Board, HostId, Record, Shape, UnitId};
use super::desired::{Fence, OnFail, PlacementStrategy, Role};
use super::plan::Wait;
use super::signal::SignalKind;
use super::status::{Instance, NodeState};

/// After an outage of the whole network, nodes rejoin one by one. The first majority waits at most this long for the rest, in ms.
pub const REJOIN_MS: u64 = 500;

/// A cluster that starts waits this long before it fences a node that it has not seen, in ms. It is Pacemaker's `dc-deadtime`.
pub const BOOT_WAIT_MS: u64 = 20_000;

/// A resource, by its index in [`Board::resources`], on a host.
type Placed = (usize, HostId);

impl Board<'_> {
    /// Decides which resources wait, and which fencing is deferred. Runs after hosts are judged, before activity is added.
    pub(super) fn apply_grace(&mut self) {
        for host in 0..self.hosts.len() {
            let Some(elapsed_ms) = self.hosts[host].unreachable_ms else { continue };
            let delays = self.takeover_delays(host);
            let (limits, fence_ms) = if self.is_here(host) {
                (self.freeze_limits(host, &delays), self.self_fence_delay(host))
            } else if self.is_powered_off(host) {
                if let Some(reason) = &mut self.hosts[host].fence {
                    reason.push_str("; its fence device reports it as off, so the grace period is cut short");
                }
                (delays, 0)
            } else {
                let fence_ms = self.fence_delay(host, &delays);
                (delays, fence_ms)
            };
            let fence_ms = Some(fence_ms).filter(|ms| *ms > elapsed_ms && self.hosts[host].fence.is_some());
            if self.is_here(host) && fence_ms.is_some() {
                // The node goes on as a member, and may regain quorum.
                self.hosts[host].fence = None;
            }
            let waiting = limits.into_iter().filter(|(_, limit_ms)| *limit_ms > elapsed_ms);
            let waiting: BTreeMap<usize, u64> = waiting.collect();
            self.waiting.extend(waiting.keys().map(|resource| (*resource, host)));
            if let Some(next_ms) = waiting.into_values().chain(fence_ms).min() {
                self.waits.push(Wait {
                    node: self.hosts[host].name.to_string(),
                    remaining_ms: next_ms - elapsed_ms,
                    defers_fencing: fence_ms.is_some(),
                });
            }
        }
    }

    /// Marks the singles that a short outage must not restart.
    pub(super) fn mark_costly(&mut self) {
        let grace_ms = self.desired.cluster.grace_period_ms;
        for single in 0..self.units.len() {
            let usual_ms = if self.is_cheap(single) { 0 } else { grace_ms };
            let unit = &mut self.units[single];
            unit.costly = unit.shape == Shape::Single && unit.takeover_delay_ms.unwrap_or(usual_ms) > 0;
        }
        let is_costly =
            |board: &Self, unit: UnitId| board.singles(unit).iter().any(|it| board.units[*it].costly);
        let mut open: Vec<UnitId> = (0..self.units.len()).filter(|unit| is_costly(self, *unit)).collect();
        while let Some(follower) = open.pop() {
            let bonds = self.units[follower].follows.iter().map(|number| &self.bonds[*number]);
            let leaders =
                bonds.filter(|bond| bond.score.is_always()).flat_map(|bond| self.singles(bond.leader));
            for leader in leaders.collect::<Vec<UnitId>>() {
                if !std::mem::replace(&mut self.units[leader].costly, true) {
                    open.push(leader);
                    open.extend(self.units[leader].parent);
                }
            }
        }
    }

    /// Whether a takeover costs neither a fencing nor a replica, and no restart of a unit.
    fn is_cheap(&self, single: UnitId) -> bool {
        self.units[single].fence == Fence::Lease && !self.is_leased_agent(single)
    }

    /// Among hosts with the best score, costly resources are balanced against one another only. Otherwise an address that moves
    /// during a short outage would push a database off its node to even out the resource counts.
    pub(super) fn balance_costly(&self, unit: UnitId, order: &mut [HostId]) {
        let (found, present) = (&self.units[unit], self.present_host(unit));
        let strategy = self.desired.cluster.placement_strategy;
        let is_counted = matches!(strategy, PlacementStrategy::Default | PlacementStrategy::Utilization);
        let Some(&best) = order.first().filter(|best| Some(**best) != present) else { return };
        if found.costly && found.copy.is_none() && is_counted {
            let is_equal =
                |host: &&HostId| self.available(**host) && found.scores[**host] == found.scores[best];
            let equals = order.iter().take_while(is_equal).count();
            order[..equals].sort_by_key(|host| (self.hosts[*host].costly_load, Some(*host) != present));
        }
    }

    /// A single waits on this host.
    pub(super) fn is_waiting(&self, single: UnitId, host: HostId) -> bool {
        let placed: Option<Placed> = self.units[single].resource.map(|resource| (resource, host));
        placed.is_some_and(|placed| self.waiting.contains(&placed))
    }

    /// The fencing of this host is in the plan, and is not due yet.
    pub(super) fn is_fencing_deferred(&self, host: HostId) -> bool {
        self.waits.iter().any(|wait| wait.defers_fencing && wait.node == self.hosts[host].name)
    }

    /// One single for each managed resource that is active on a host, with its records there.
    fn active_on(&self, host: HostId) -> impl Iterator<Item = (UnitId, usize, &Instance)> {
        let units = self.units.iter().enumerate();
        let firsts = units.filter(|(_, unit)| unit.managed && unit.copy.unwrap_or(0) == 0);
        firsts.filter_map(|(id, unit)| Some((id, unit.resource?))).flat_map(move |(id, resource)| {
            let records = self.records[resource].iter();
            let records = records.filter(move |it| it.host == host && it.instance.role.is_active());
            records.map(move |record| (id, resource, record.instance))
        })
    }

    /// For each resource on a host: how long the host may be unreachable before the resource is taken over, in ms.
    fn takeover_delays(&self, host: HostId) -> BTreeMap<usize, u64> {
        let grace_ms = self.desired.cluster.grace_period_ms;
        let least_ms = grace_ms.min(self.hosts[host].rejoin_ms);
        let mut delays = BTreeMap::new();
        for (single, resource, instance) in self.active_on(host) {
            let unit = &self.units[single];
            let is_lost = !self.is_here(host);
            // Maintenance does not keep a primary that its gate has silenced from being replaced.
            let is_excused: bool = self.hosts[host].excused && !self.is_leased_agent(single);
            if unit.orphan || is_lost && (is_excused || self.is_taken_over(single, instance)) {
                continue;
            }
            let is_cheap = self.is_cheap(single) && instance.role != Role::Promoted;
            let own_ms = unit.takeover_delay_ms.unwrap_or(if is_cheap { 0 } else { grace_ms });
            let fence_ms = if self.outlives_loss(single, instance) { grace_ms } else { 0 };
            let delay_ms: &mut u64 = delays.entry(resource).or_default();
            *delay_ms = own_ms.max(fence_ms).max(least_ms).max(*delay_ms);
        }
        while self.share_delays(&mut delays) {}
        delays
    }

    /// Resources that must run on one node wait for the slowest of them. Returns whether a delay grew.
    fn share_delays(&self, delays: &mut BTreeMap<usize, u64>) -> bool {
        let resources = |unit: UnitId| -> Vec<usize> {
            self.singles(unit).into_iter().filter_map(|single| self.units[single].resource).collect()
        };
        let mut has_grown = false;
        for bond in self.bonds.iter().filter(|bond| bond.score.is_always() && bond.attribute.is_none()) {
            let (followers, leaders) = (resources(bond.follower), resources(bond.leader));
            // A follower of a clone can move to any other instance, unless it needs the promoted one.
            let is_tied = !matches!(self.units[bond.leader].shape, Shape::Clone(_))
                || bond.leader_role == Some(Role::Promoted);
            let ways = [(&followers, &leaders), (&leaders, &followers)];
            for (from, to) in ways.into_iter().take(1 + usize::from(is_tied)) {
                let longest_ms = from.iter().filter_map(|it| delays.get(it).copied()).max().unwrap_or(0);
                for resource in to {
                    if let Some(delay_ms) = delays.get_mut(resource).filter(|it| **it < longest_ms) {
                        (*delay_ms, has_grown) = (longest_ms, true);
                    }
                }
            }
        }
        has_grown
    }

    /// Members already run as many instances as there may be, so the one on the lost node is stale.
    fn is_taken_over(&self, single: UnitId, lost: &Instance) -> bool {
        let records = self.units[single].resource.map_or(&[][..], |resource| &self.records[resource]);
        let is_rival = |it: &&Record<'_>| self.is_here(it.host) && it.instance.copy == lost.copy;
        let count =
            |role: Role| records.iter().filter(is_rival).filter(|it| it.instance.role >= role).count();
        match self.copies(single) {
            Some((_, copies)) if !copies.unique => {
                count(Role::Started) >= copies.most
                    || lost.role == Role::Promoted && count(Role::Promoted) >= copies.promoted as usize
            }
            _ => count(Role::Started) > 0,
        }
    }

    /// Whether a member has it from the fence devices that this lost host is off.
    fn is_powered_off(&self, host: HostId) -> bool {
        let name = SignalKind::PoweredOff.about(self.hosts[host].name);
        self.status.nodes.iter().any(|node| node.state == NodeState::Online && node.signal(&name).is_some())
    }

    /// How long a lost host may be unreachable before it is fenced, in ms.
    fn fence_delay(&self, host: HostId, delays: &BTreeMap<usize, u64>) -> u64 {
        let (found, grace_ms) = (&self.hosts[host], self.desired.cluster.grace_period_ms);
        let is_unknown = found.state == NodeState::Unseen || !found.probed || !self.status.majority;
        let boot_ms = if found.rejoin_ms > REJOIN_MS { found.rejoin_ms } else { 0 };
        let fenced = self.active_on(host).filter(|(single, _, it)| self.outlives_loss(*single, it));
        let own = fenced.map(|(_, resource, instance)| match self.on_fail(resource, instance) {
            // The node was to be fenced before it was lost.
            Some(OnFail::Fence) => 0,
            _ => delays.get(&resource).copied().unwrap_or(grace_ms),
        });
        let due_ms = own.chain(is_unknown.then_some(grace_ms.max(boot_ms))).min().unwrap_or(grace_ms);
        match self.turn_wait_ms() {
            0 => due_ms,
            // The side with the first turn may wait for the whole grace period.
            wait_ms => due_ms.max(grace_ms).saturating_add(wait_ms),
        }
    }

    /// The same for a member that has no quorum. A node that is shutting down does not wait.
    fn self_fence_delay(&self, host: HostId) -> u64 {
        if self.has_quorum() || self.hosts[host].leaving { 0 } else { self.desired.cluster.grace_period_ms }
    }

    /// For each resource on a member without quorum: how long it is left alone, in ms. A resource that neither the lease nor
    /// fencing protects must stop no later than the other side starts it, and takes its group along.
    fn freeze_limits(&self, host: HostId, delays: &BTreeMap<usize, u64>) -> BTreeMap<usize, u64> {
        let grace_ms = self.self_fence_delay(host);
        let mut by_top: BTreeMap<UnitId, u64> = BTreeMap::new();
        for (single, resource, instance) in self.active_on(host) {
            let is_protected =
                self.units[single].fence == Fence::Lease || self.outlives_loss(single, instance);
            let own_ms = if is_protected { grace_ms } else { delays.get(&resource).copied().unwrap_or(0) };
            let limit_ms = by_top.entry(self.outermost(single)).or_insert(grace_ms);
            *limit_ms = own_ms.min(*limit_ms);
        }
        self.active_on(host)
            .map(|(single, resource, _)| (resource, by_top[&self.outermost(single)]))
            .collect()
    }
}
