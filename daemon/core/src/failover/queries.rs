//! What the controller may ask about this node and its resources.

use core::net::IpAddr;
use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use super::catalogue::Version;
use super::member::Member;
use super::record::{Key, Record};
use crate::mutation::Mutation;
use crate::policy::desired::{Action, Fence, Resource, Role};

impl Member {
    /// Slots and names of the configured nodes that are no witnesses.
    pub fn resource_nodes(&self) -> impl Iterator<Item = (u8, &str)> {
        self.config.peers.iter().filter(|(_, peer)| !peer.is_witness).map(|(slot, peer)| (*slot, &*peer.name))
    }

    /// The names of the nodes whose watchdogs are armed.
    pub fn armed_nodes(&self) -> impl Iterator<Item = &str> {
        let is_armed =
            |slot: &u8| self.book.nodes.get(slot).is_some_and(|node| node.standing.traits.is_armed);
        self.resource_nodes().filter(move |(slot, _)| is_armed(slot)).map(|(_, name)| name)
    }

    /// Somebody works on this node: what runs here is to be left alone, whatever is said of it.
    pub fn is_maintained(&self) -> bool {
        let known = self.known();
        let mut nodes = known.iter().flat_map(|known| &known.desired.nodes);
        let own = self.config.peers.get(&self.config.own);
        own.is_some_and(|own| nodes.any(|node| node.name == own.name && node.maintenance))
    }

    /// Whether the view has quorum.
    pub const fn is_quorate(&self) -> bool {
        self.quorate
    }

    /// Whether all members have said what they run.
    pub fn has_all_reports(&self) -> bool {
        self.book.is_whole()
    }

    /// Whether the lease rests on a sole survivor.
    pub const fn has_survivor(&self) -> bool {
        self.has_survivor
    }

    /// The version of messages that all members speak.
    pub const fn protocol(&self) -> u8 {
        self.protocol
    }

    /// The votes of a set of nodes.
    pub fn votes_of(&self, slots: u64) -> u32 {
        self.config.peers.iter().filter(|(slot, _)| slots >> **slot & 1 == 1).map(|(_, it)| it.votes).sum()
    }

    /// Whether this node has quorum, and its gate of services is not shut.
    pub const fn is_serving(&self) -> bool {
        self.quorate && !self.own.traits.is_silent
    }

    /// Whether the gate of services is shut, because other nodes may have gone on without this one.
    pub const fn is_silent(&self) -> bool {
        self.own.traits.is_silent
    }

    /// Whether another member has reported that it runs a resource that must be single.
    pub fn runs_elsewhere(&self, key: &Key) -> bool {
        let is_single =
            self.catalogue.as_ref().is_some_and(|it| it.lone(&key.resource) == Some(Role::Started));
        is_single && self.book.is_whole() && self.book.runners(key).any(|(slot, _)| slot != self.config.own)
    }

    /// The names of the other members' attributes that have this prefix, without it.
    pub fn others_attributes<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        let is_other = |slot: u8| slot != self.config.own && self.view.has(slot);
        let others = self.book.nodes.iter().filter(move |(slot, _)| is_other(**slot));
        others.flat_map(move |(_, node)| {
            let from =
                node.standing.traits.attributes.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
            from.map_while(move |(name, _)| name.strip_prefix(prefix))
        })
    }

    /// Whether the other members of a view with quorum have got this attribute of this node.
    pub fn has_shown_attribute(&self, name: &str) -> bool {
        let own = self.book.nodes.get(&self.config.own).filter(|_| self.book.is_whole() && !self.is_over);
        self.quorate
            && self.view.members.count_ones() > 1
            && own.is_some_and(|it| it.standing.traits.attributes.contains_key(name))
    }

    /// Whether the members take a resource for running on this node.
    pub fn is_reported_here(&self, key: &Key) -> bool {
        self.book.runners(key).any(|(slot, _)| slot == self.config.own)
    }

    /// Whether all members have reported, and none runs or starts a resource.
    pub fn runs_nowhere(&self, key: &Key) -> bool {
        self.book.is_whole() && self.book.runners(key).next().is_none()
    }

    /// Whether another member holds an address that this node has reported, under any name.
    pub fn is_held_elsewhere(&self, key: &Key) -> bool {
        self.runs_elsewhere(key)
            || self.book.is_whole()
                && self.own.records.get(key).is_some_and(|it| self.shares_address(key, it))
    }

    /// Whether another member may hold an address of this record on the same link.
    pub(super) fn shares_address(&self, key: &Key, record: &Record) -> bool {
        let configured = |key: &Key, record: &Record| {
            self.catalogue
                .as_ref()
                .filter(|it| it.digest(&key.resource) == record.definition)?
                .resource(&key.resource)
        };
        record.addresses.iter().any(|address| {
            let mut others =
                self.book.active_beside(self.config.own).filter(|(_, it)| it.addresses.contains(address));
            others.any(|(other, theirs)| {
                configured(key, record)
                    .zip(configured(other, theirs))
                    .is_none_or(|(one, two)| !one.is_on_other_link(two))
            })
        })
    }

    /// Whether something has started on this node that runs on only one.
    pub fn is_holder(&self) -> bool {
        let lone =
            |key: &Key| self.catalogue.as_ref().map_or(Some(Role::Started), |it| it.lone(&key.resource));
        self.own
            .records
            .iter()
            .any(|(key, record)| self.is_started(key) && lone(key).is_some_and(|it| record.reaches(it)))
    }

    /// The attributes that this node has, and tells the others.
    pub fn attributes(&self) -> &BTreeMap<String, String> {
        &self.own.traits.attributes
    }

    /// A resource of the desired state with what its template says, and what keeps it single.
    pub fn definition(&self, name: &str) -> Option<(Arc<Resource>, Fence)> {
        let catalogue = self.known()?;
        Some((Arc::clone(catalogue.resource(name)?), catalogue.fence(name)?))
    }

    /// Something may run on this node.
    pub fn may_run(&self, key: &Key) -> bool {
        self.own.records.get(key).is_some_and(Record::is_active)
    }

    /// The resource has started on this node, and has not failed.
    pub fn is_started(&self, key: &Key) -> bool {
        self.own.records.get(key).is_some_and(|record| record.role.is_active() && record.failed.is_none())
    }

    /// The same for a resource with this address that is not being stopped.
    pub fn holds(&self, key: &Key, address: IpAddr) -> bool {
        let has_it = |it: &Record| it.in_flight != Some(Action::Stop) && it.addresses.contains(&address);
        self.is_started(key) && self.own.records.get(key).is_some_and(has_it)
    }

    /// Whether this node may have the address under this name.
    pub fn may_hold(&self, key: &Key, address: IpAddr) -> bool {
        self.own.records.get(key).is_some_and(|it| it.addresses.contains(&address))
    }

    /// Whether this node serves, and knows enough to put back an address of the previous daemon.
    pub fn may_resume(&self) -> bool {
        self.is_serving() && self.book.is_whole() && !self.is_frozen()
    }

    /// Whether the coordinator has let this node shut down, which it does only after all probes.
    pub const fn is_released(&self) -> bool {
        self.own.traits.is_released
    }

    /// The other members that can run resources: no witnesses, and neither in standby nor in maintenance.
    pub fn other_nodes(&self) -> impl Iterator<Item = u8> {
        let nodes = || self.catalogue.iter().flat_map(|known| &known.desired.nodes);
        self.resource_nodes()
            .filter(|(slot, _)| *slot != self.config.own && self.view.has(*slot))
            .filter(move |(_, name)| !nodes().any(|it| it.name == *name && (it.standby || it.maintenance)))
            .map(|(slot, _)| slot)
    }

    /// Whether a member has reported this attribute.
    pub fn has_attribute_on(&self, slot: u8, name: &str) -> bool {
        self.book.nodes.get(&slot).is_some_and(|it| it.standing.traits.attributes.contains_key(name))
    }

    /// Whether a resource is kept from a member because it did not start there.
    pub fn has_failed_start_on(&self, slot: u8, key: &Key) -> bool {
        self.book.nodes.get(&slot).and_then(|it| it.records.get(key)).is_some_and(|it| it.start_failed)
    }

    /// What may run on this node.
    pub fn running(&self) -> impl Iterator<Item = &Key> {
        self.own.records.iter().filter(|(_, record)| record.is_active()).map(|(key, _)| key)
    }

    /// What is kept from this node because it did not start here, in this life or in one before.
    pub fn failed_starts(&self) -> impl Iterator<Item = &Key> {
        self.own.records.iter().filter(|(_, record)| record.start_failed).map(|(key, _)| key)
    }

    /// What has failed on this node and does not run here, though no start has failed.
    pub fn failed_runs(&self) -> impl Iterator<Item = &Key> {
        let has_failed = |it: &Record| it.fail_count > 0 && !it.start_failed && !it.is_active();
        self.own.records.iter().filter(move |(_, record)| has_failed(record)).map(|(key, _)| key)
    }

    /// All that this node does not know of by itself was looked for here since it started.
    pub fn is_searched(&self) -> bool {
        self.known().is_some_and(|catalogue| self.own.traits.searched == catalogue.foreign)
    }

    /// Whether every resource with an agent has a result here. The coordinator says so only with its next plan, which may be late.
    pub fn has_probed_all(&self) -> bool {
        let has_result = |name: &str| {
            self.own
                .records
                .get(&Key::of(name))
                .is_some_and(|it| it.definition != 0 && it.in_flight.is_none())
        };
        self.known()
            .is_some_and(|known| known.fences().all(|(name, _)| !known.is_foreign(name) || has_result(name)))
    }

    /// The slot of the coordinator; none: there is no view, or there are only witnesses in it.
    pub fn coordinator(&self) -> Option<u8> {
        let peers = self.config.peers.iter().filter(|(_, peer)| !peer.is_witness);
        let members = peers.map(|(slot, _)| *slot).filter(|slot| self.view.has(*slot));
        // Whoever was away would bring back what was wanted before, until it has heard of the rest. Who cannot read that plans only if
        // nobody can: then all go on by what was wanted before.
        let version = |slot: &u8| match self.book.nodes.get(slot).map(|node| &node.standing.traits) {
            Some(traits) if traits.unread != Version::default() => traits.instead,
            _ => self.book.versions.get(slot).copied().unwrap_or_default(),
        };
        members.min_by_key(|slot| (self.cannot_read(*slot), std::cmp::Reverse(version(slot)), *slot))
    }

    /// Two nodes have all votes, in equal parts. Neither keeps its lease without the other, so watchdogs would reset both.
    pub fn is_even_pair(&self) -> bool {
        let votes: Vec<u32> = self.config.peers.values().map(|it| it.votes).filter(|it| *it != 0).collect();
        matches!(votes[..], [one, other] if one == other)
    }

    /// Something may run on this node that fencing keeps single, whether it was started here or not: what migrates comes by the
    /// action of another node, and a monitor may find what somebody has started by hand. Without a lease the watchdog must starve then.
    pub fn needs_fencing(&self) -> bool {
        let known = self.known();
        // This runs after every input, so the common case compares no names.
        if !known.as_ref().is_some_and(|known| known.has_fenced) && !self.own.may_need_fencing() {
            return false;
        }
        // Both maps are sorted by name, so one pass replaces a lookup for each resource.
        let mut configured = known.iter().flat_map(|known| known.fences()).peekable();
        let needs = |(key, record): (&Key, &Record)| {
            while configured.next_if(|(name, _)| *name < key.resource.as_str()).is_some() {}
            let fence = configured.peek().filter(|(name, _)| *name == key.resource).map(|(_, fence)| *fence);
            match fence.or_else(|| self.own.fence(key)) {
                Some(Fence::Required) => true,
                // What was started without a lease stays so, whatever is wanted by now.
                Some(Fence::Lease) => record.is_unleased,
                Some(Fence::None) | None => false,
            }
        };
        let mut active = self.own.records.iter().filter(|(_, record)| record.is_active());
        self.mutation != Mutation::GuestsUnwatched && active.any(needs)
    }
}
