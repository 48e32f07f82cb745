//! What the controller may ask about this node and its resources.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use ringbeat_policy::desired::{Action, Fence, Resource, Role};
use ringbeat_policy::hold::ResourceHold;
use ringbeat_policy::signal::{NodeSignal, SignalKind, SignalName};

use super::context::NodeContext;
use super::executor::Executor;
use super::interface::Authority;
use super::message::{Definition, Key, Record, Traits};
use super::status::StatusSource;
use crate::mutation::Mutation;

/// Read access to this node's resources and to the cluster status.
#[derive(Clone, Copy)]
pub struct Member<'a> {
    pub(super) context: &'a NodeContext,
    pub(super) executor: &'a Executor,
    pub(super) source: StatusSource<'a>,
}

impl<'a> Member<'a> {
    /// Slots and names of the configured nodes that are no witnesses.
    pub fn resource_nodes(self) -> impl Iterator<Item = (u8, &'a str)> {
        self.context.resource_nodes()
    }

    /// The slot of the coordinator; none: there is no view, or there are only witnesses in it.
    pub fn coordinator(self) -> Option<u8> {
        self.source.coordinator()
    }

    /// This node's turn to fence; none if partitions take no turns.
    pub fn fence_turn(self) -> Option<u32> {
        self.source.fence_turn()
    }

    /// Whether this daemon has had no committed configuration yet.
    pub fn is_unconfirmed(self) -> bool {
        self.context.is_unconfirmed()
    }

    /// Resources that are kept from this node because they ran here, failed, and did not come up again.
    pub fn crash_loops(self) -> impl Iterator<Item = &'a Key> {
        self.executor.crash_loops()
    }

    /// Something may run on this node that fencing keeps single, whether it was started here or not: what migrates comes by the
    /// action of another node, and a monitor may find what somebody has started by hand. Without a lease the watchdog must starve then.
    pub fn needs_fencing(self) -> bool {
        self.context.mutation != Mutation::GuestsUnwatched && self.executor.needs_fencing(self.source.known())
    }

    /// The names of the nodes whose watchdogs are armed.
    pub fn armed_nodes(self) -> impl Iterator<Item = &'a str> {
        let is_armed = move |slot: &u8| {
            self.source.book.nodes.get(slot).is_some_and(|node| node.standing.traits.is_armed)
        };
        self.context.resource_nodes().filter(move |(slot, _)| is_armed(slot)).map(|(_, name)| name)
    }

    /// Somebody works on this node: what runs here is to be left alone, whatever is said of it.
    pub fn is_maintained(self) -> bool {
        let known = self.source.known();
        let mut nodes = known.iter().flat_map(|known| &known.desired.nodes);
        let own = self.context.config.peers.get(&self.context.config.own);
        own.is_some_and(|own| nodes.any(|node| node.name == own.name && node.maintenance))
    }

    /// The hold on this node's instance of a resource.
    pub fn hold(self, name: &str) -> Option<ResourceHold> {
        ResourceHold::of(&self.source.known()?.resource(name)?.meta, self.is_maintained())
    }

    /// The floating IPs that have failed here after their start, and that no action is recovering.
    pub fn lost_addresses(self) -> impl Iterator<Item = (&'a Key, &'a Resource)> {
        self.executor.lost_addresses()
    }

    /// Whether the view has quorum.
    pub const fn is_quorate(self) -> bool {
        self.context.quorate
    }

    /// Whether all members have said what they run.
    pub fn has_all_reports(self) -> bool {
        self.source.book.is_whole()
    }

    /// Whether the lease rests on a sole survivor.
    pub const fn has_survivor(self) -> bool {
        self.context.has_survivor && !self.context.breaks_tie
    }

    /// Whether an absent node may still have the lease for a primary.
    pub fn awaits_former_leases(self) -> bool {
        self.source.awaits_former_leases()
    }

    /// The version of messages that all members speak.
    pub const fn protocol(self) -> u8 {
        self.context.protocol
    }

    /// The votes of a set of nodes.
    pub fn votes_of(self, slots: u64) -> u32 {
        self.context
            .config
            .peers
            .iter()
            .filter(|(slot, _)| slots >> **slot & 1 == 1)
            .map(|(_, it)| it.votes)
            .sum()
    }

    /// Whether this node has quorum, and its gate of services is not shut.
    pub const fn is_serving(self) -> bool {
        self.context.quorate && !self.executor.traits().is_silent
    }

    /// Whether the gate of services is shut, because other nodes may have gone on without this one.
    pub const fn is_silent(self) -> bool {
        self.executor.traits().is_silent
    }

    /// Whether another member has reported that it runs a resource that must be single.
    pub fn runs_elsewhere(self, key: &Key) -> bool {
        let is_single =
            self.context.catalogue.as_ref().is_some_and(|it| it.lone(&key.resource) == Some(Role::Started));
        is_single
            && self.source.book.is_whole()
            && self.source.book.runners(key).any(|(slot, _)| slot != self.context.config.own)
    }

    /// This node's signals of one kind.
    pub fn signals(self, kind: SignalKind) -> impl Iterator<Item = NodeSignal> + use<'a> {
        signals_in(self.executor.traits(), kind)
    }

    /// Those of all other members.
    pub fn others_signals(self, kind: SignalKind) -> impl Iterator<Item = NodeSignal> + use<'a> {
        self.others_traits().flat_map(move |traits| signals_in(traits, kind))
    }

    /// This node's signal of this name.
    pub fn signal(self, name: &SignalName) -> Option<NodeSignal> {
        NodeSignal::decode(name.attribute(), self.attributes().get(name.attribute())?)
    }

    /// Whether another member has a signal.
    pub fn has_signal_elsewhere(self, name: &SignalName) -> bool {
        self.others_traits().any(|traits| traits.attributes.contains_key(name.attribute()))
    }

    fn others_traits(self) -> impl Iterator<Item = &'a Traits> {
        let is_other = move |slot: u8| slot != self.context.config.own && self.context.view.has(slot);
        let others = self.source.book.nodes.iter().filter(move |(slot, _)| is_other(**slot));
        others.map(|(_, node)| &node.standing.traits)
    }

    /// Whether the other members of a view with quorum have got this signal of this node.
    pub fn has_shown_signal(self, name: &SignalName) -> bool {
        let own = self
            .source
            .book
            .nodes
            .get(&self.context.config.own)
            .filter(|_| self.source.book.is_whole() && !self.context.is_over);
        self.context.quorate
            && self.context.view.members.count_ones() > 1
            && own.is_some_and(|node| node.standing.traits.attributes.contains_key(name.attribute()))
    }

    /// Whether the members take a resource for running on this node.
    pub fn is_reported_here(self, key: &Key) -> bool {
        self.source.book.runners(key).any(|(slot, _)| slot == self.context.config.own)
    }

    /// Whether all members have reported, and none runs or starts a resource.
    pub fn runs_nowhere(self, key: &Key) -> bool {
        self.source.book.is_whole() && self.source.book.runners(key).next().is_none()
    }

    /// Whether another member holds an address that this node has reported, under any name.
    pub fn is_held_elsewhere(self, key: &Key) -> bool {
        self.runs_elsewhere(key)
            || self.source.book.is_whole()
                && self.executor.records().get(key).is_some_and(|it| self.shares_address(&[(key, it)]))
    }

    /// Whether another member may hold an address of one of these records on the same link.
    pub(super) fn shares_address(self, records: &[(&Key, &Record)]) -> bool {
        let configured = |(key, record): (&Key, &Record)| {
            self.context
                .catalogue
                .as_ref()
                .filter(|it| it.digest(&key.resource) == record.definition)?
                .resource(&key.resource)
        };
        let mut holders: BTreeMap<IpAddr, Vec<(&Key, &Record)>> = BTreeMap::new();
        for own in records {
            for address in &own.1.addresses {
                holders.entry(*address).or_default().push(*own);
            }
        }
        let others = self.source.book.pages_beside(self.context.config.own).flatten();
        let mut others = others.filter(|(_, record)| !record.addresses.is_empty() && record.is_active());
        !holders.is_empty()
            && others.any(|other| {
                other.1.addresses.iter().filter_map(|address| holders.get(address)).flatten().any(|own| {
                    configured(*own)
                        .zip(configured(other))
                        .is_none_or(|(one, two)| !one.is_on_other_link(two))
                })
            })
    }

    /// Whether something has started on this node that runs on only one.
    pub fn is_holder(self) -> bool {
        self.executor.is_holder(self.context.catalogue.as_deref())
    }

    /// Whether this node is known to run nothing, so that it can be lost without a fencing.
    pub fn is_idle(self) -> bool {
        let mut records = self.executor.records().values();
        self.has_probed_all() && records.all(|record| !record.role.is_active() && record.in_flight.is_none())
    }

    /// The attributes that this node has, and tells the others.
    pub fn attributes(self) -> &'a BTreeMap<String, String> {
        &self.executor.traits().attributes
    }

    /// A resource of the desired state with what its template says, and what keeps it single.
    pub fn definition(self, name: &str) -> Option<(Arc<Resource>, Fence)> {
        let catalogue = self.source.known()?;
        Some((Arc::clone(catalogue.resource(name)?), catalogue.fence(name)?))
    }

    /// Something may run on this node.
    pub fn may_run(self, key: &Key) -> bool {
        self.executor.records().get(key).is_some_and(Record::is_active)
    }

    /// The resource has started on this node, and has not failed.
    pub fn is_started(self, key: &Key) -> bool {
        self.executor
            .records()
            .get(key)
            .is_some_and(|record| record.role.is_active() && record.failed.is_none())
    }

    /// The same for a resource with this address that is not being stopped.
    pub fn holds(self, key: &Key, address: IpAddr) -> bool {
        let has_it = |it: &Record| it.in_flight != Some(Action::Stop) && it.addresses.contains(&address);
        self.is_started(key) && self.executor.records().get(key).is_some_and(has_it)
    }

    /// Whether this node may have the address under this name.
    pub fn may_hold(self, key: &Key, address: IpAddr) -> bool {
        self.executor.records().get(key).is_some_and(|it| it.addresses.contains(&address))
    }

    /// Whether this node serves, and knows enough to put back an address of the previous daemon.
    pub fn may_resume(self) -> bool {
        self.is_serving() && self.source.book.is_whole() && !self.context.is_frozen()
    }

    /// Whether the coordinator has let this node shut down, which it does only after all probes.
    pub const fn is_released(self) -> bool {
        self.executor.traits().is_released
    }

    /// The other members that can run resources: no witnesses, and neither in standby nor in maintenance.
    pub fn other_nodes(self) -> impl Iterator<Item = u8> {
        let nodes = move || self.context.catalogue.iter().flat_map(|known| &known.desired.nodes);
        self.context
            .resource_nodes()
            .filter(move |(slot, _)| *slot != self.context.config.own && self.context.view.has(*slot))
            .filter(move |(_, name)| !nodes().any(|it| it.name == *name && (it.standby || it.maintenance)))
            .map(|(slot, _)| slot)
    }

    /// Whether a member has reported this signal.
    pub fn has_signal_on(self, slot: u8, name: &SignalName) -> bool {
        self.source
            .book
            .nodes
            .get(&slot)
            .is_some_and(|node| node.standing.traits.attributes.contains_key(name.attribute()))
    }

    /// Whether a resource is kept from a member because it did not start there.
    pub fn has_failed_start_on(self, slot: u8, key: &Key) -> bool {
        self.source.book.nodes.get(&slot).and_then(|it| it.records.get(key)).is_some_and(|it| it.start_failed)
    }

    /// What may run on this node.
    pub fn running(self) -> impl Iterator<Item = &'a Key> {
        self.executor.records().iter().filter(|(_, record)| record.is_active()).map(|(key, _)| key)
    }

    /// What is kept from this node because it did not start here, in this life or in one before.
    pub fn failed_starts(self) -> impl Iterator<Item = &'a Key> {
        self.executor.records().unusual().filter(|(_, record)| record.start_failed).map(|(key, _)| key)
    }

    /// Whether a resource in a crash loop had run here for a while before it was given up.
    pub fn has_served(self, key: &Key) -> bool {
        self.executor.has_served(key)
    }

    /// What has failed on this node and does not run here, though no start has failed.
    pub fn failed_runs(self) -> impl Iterator<Item = &'a Key> {
        let has_failed = |it: &Record| it.fail_count > 0 && !it.start_failed && !it.is_active();
        self.executor.records().unusual().filter(move |(_, record)| has_failed(record)).map(|(key, _)| key)
    }

    /// All that this node does not know of by itself was looked for here since it started.
    pub fn is_searched(self) -> bool {
        self.source.known().is_some_and(|catalogue| self.executor.traits().searched == catalogue.foreign)
    }

    /// Whether every resource with an agent has a result here. The coordinator says so only with its next plan, which may be late.
    pub fn has_probed_all(self) -> bool {
        let has_result = |name: &str| {
            self.executor
                .records()
                .get(&Key::of(name))
                .is_some_and(|it| it.definition != Definition::Missing && it.in_flight.is_none())
        };
        self.source
            .known()
            .is_some_and(|known| known.fences().all(|(name, _)| !known.is_foreign(name) || has_result(name)))
    }

    /// Two nodes have all votes, in equal parts. Neither keeps its lease without the other, so watchdogs would reset both.
    pub fn is_even_pair(self) -> bool {
        let votes: Vec<u32> =
            self.context.config.peers.values().map(|it| it.votes).filter(|it| *it != 0).collect();
        matches!(votes[..], [one, other] if one == other)
    }

    /// As it was last given.
    pub const fn authority(self) -> Authority {
        self.context.authority
    }

    /// Whether there is a reason to use the stored configuration. A node that has merely booted has none, and its probes could
    /// fail because its network or storage is not up yet.
    pub fn needs_configuration(self) -> bool {
        self.context.authority.was_active
            || self.executor.has_active()
            || self.executor.awaits_release()
            || self.context.authority.is_presumed
    }

    /// The parameters that running resources can reload, by node and resource.
    pub fn reloadable(self) -> BTreeMap<String, BTreeMap<String, Vec<String>>> {
        let mut all: BTreeMap<String, BTreeMap<String, Vec<String>>> = BTreeMap::new();
        for ((slot, key), terms) in &self.source.book.terms {
            if let Some(peer) = self.context.config.peers.get(slot) {
                all.entry(peer.name.clone())
                    .or_default()
                    .insert(key.resource.clone(), terms.reloadable.clone());
            }
        }
        all
    }
}

fn signals_in(traits: &Traits, kind: SignalKind) -> impl Iterator<Item = NodeSignal> {
    let from = traits.attributes.range::<str, _>((Bound::Included(kind.prefix()), Bound::Unbounded));
    from.take_while(move |(name, _)| name.starts_with(kind.prefix()))
        .filter_map(|(name, value)| NodeSignal::decode(name, value))
}
