//! What all roles read and none changes: the node configuration, the view and the cluster configuration.

use std::sync::Arc;

use ringbeat_cluster::protocol::Versions;
use ringbeat_common::view::View;
use ringbeat_policy::desired::{Desired, Moment};

use super::catalogue::{Catalogue, Shelf};
use super::interface::{Authority, Config};
use super::message::{ByResource, Version};
use crate::mutation::Mutation;

/// The inputs that [`Failover`](super::Failover) keeps for its roles.
#[derive(Clone, Debug)]
pub(super) struct NodeContext {
    pub(super) config: Config,
    pub(super) mutation: Mutation,
    /// What the calendar showed, and when.
    pub(super) calendar: (Moment, u64),
    /// The version of messages that the ring speaks.
    pub(super) protocol: u8,
    pub(super) view: View,
    pub(super) quorate: bool,
    /// See [`Input::Survivor`](super::Input::Survivor).
    pub(super) has_survivor: bool,
    /// See [`Input::TieBreak`](super::Input::TieBreak).
    pub(super) breaks_tie: bool,
    /// See [`Input::SurvivorLost`](super::Input::SurvivorLost).
    pub(super) has_lost_survivor: bool,
    /// See [`Input::ClientsLost`](super::Input::ClientsLost).
    pub(super) has_lost_clients: bool,
    /// See [`Input::Admitted`](super::Input::Admitted).
    pub(super) admitted: View,
    pub(super) authority: Authority,
    /// The configuration is transitional: what comes is heard, and nothing is done.
    pub(super) is_over: bool,
    /// The last desired state that this build can read.
    pub(super) catalogue: Option<Arc<Catalogue>>,
    /// What it can read of a later one.
    pub(super) partial: Option<Arc<Catalogue>>,
    /// The first version that this build cannot read, and the version that it uses instead. The executor reports both.
    pub(super) unread: Version,
    pub(super) instead: Version,
}

impl NodeContext {
    pub(super) fn new(config: Config, mutation: Mutation) -> Self {
        let mut context = Self {
            config,
            mutation,
            calendar: (Moment(0), 0),
            protocol: Versions::OWN.newest,
            view: View::NONE,
            quorate: false,
            has_survivor: false,
            breaks_tie: false,
            has_lost_survivor: false,
            has_lost_clients: false,
            admitted: View::NONE,
            authority: Authority::default(),
            is_over: true,
            catalogue: None,
            partial: None,
            unread: Version::default(),
            instead: Version::default(),
        };
        if context.is_new_witness() {
            // It reports that it can read no configuration, so that another member coordinates.
            context.unread = Version { view: View::NONE, index: 1 };
        }
        context
    }

    /// A cluster configuration as the present nodes interpret it.
    pub(super) fn index(&self, version: Version, desired: Arc<Desired>) -> Arc<Catalogue> {
        Arc::new(Catalogue::new(version, desired, self.config.is_pair))
    }

    /// The same desired state means something else now.
    pub(super) fn catalogue_anew(&mut self) {
        self.catalogue =
            self.catalogue.as_ref().map(|known| self.index(known.version, Arc::clone(&known.desired)));
        self.partial =
            self.partial.as_ref().map(|known| self.index(known.version, Arc::clone(&known.desired)));
    }

    /// Takes a configuration that this build can read, and returns the previous one.
    pub(super) fn set_readable(&mut self, catalogue: Arc<Catalogue>) -> Option<Arc<Catalogue>> {
        self.partial = None;
        self.instead = Version::default();
        if !self.is_new_witness() {
            self.unread = Version::default();
        }
        self.catalogue.replace(catalogue)
    }

    /// Takes the readable part of another one. `last` is the newest readable one on disk.
    pub(super) fn set_unreadable(&mut self, partial: Arc<Catalogue>, last: Option<(Version, Arc<Desired>)>) {
        let known = self.catalogue.as_ref().filter(|_| !self.is_unconfirmed() || last.is_none());
        let known = known.map(|catalogue| (catalogue.version, Arc::clone(&catalogue.desired)));
        let mut instead = Version::default();
        if let Some((before, last)) = known.or(last) {
            instead = before;
            // What agents have written down, and what has failed, is true whatever is wanted.
            let desired = Arc::new(Desired { notes: partial.desired.notes.clone(), ..Desired::clone(&last) });
            self.catalogue = Some(self.index(before, desired));
        }
        if self.unread == Version::default() || self.instead != instead {
            self.unread = partial.version;
            self.instead = instead;
        }
        self.partial = Some(partial);
    }

    pub(super) fn shelf(&self) -> Shelf<'_> {
        Shelf { whole: self.catalogue.as_deref(), partial: self.partial.as_deref() }
    }

    /// This daemon is a witness, and by the configuration that is still in force it is none.
    pub(super) fn is_new_witness(&self) -> bool {
        self.config.is_witness() && self.config.peers.get(&self.config.own).is_some_and(|own| !own.is_witness)
    }

    pub(super) fn written_on(&self, slot: u8) -> Option<&ByResource> {
        let memory = &self.catalogue.as_ref()?.desired.notes.memory;
        memory.failures.get(&self.config.peers.get(&slot)?.name)
    }

    pub(super) fn moment(&self, now_ns: u64) -> Moment {
        let (moment, at_ns) = self.calendar;
        Moment(moment.0 + now_ns.saturating_sub(at_ns) / 1_000_000_000)
    }

    /// Slots and names of the configured nodes that are no witnesses.
    pub(super) fn resource_nodes(&self) -> impl Iterator<Item = (u8, &str)> {
        self.config.peers.iter().filter(|(_, peer)| !peer.is_witness).map(|(slot, peer)| (*slot, &*peer.name))
    }

    /// The node that a benchmark silences, as a set.
    pub(super) fn silenced_slots(&self) -> u64 {
        let silenced: Option<&str> =
            self.catalogue.as_ref().and_then(|catalogue| catalogue.desired.cluster.silenced.as_deref());
        let Some(silenced) = silenced else { return 0 };
        self.resource_nodes().find(|(_, name)| *name == silenced).map_or(0, |(slot, _)| 1 << slot)
    }

    /// Whether this daemon has had no committed configuration yet.
    pub(super) fn is_unconfirmed(&self) -> bool {
        self.catalogue.as_ref().is_none_or(|it| it.version == Version::UNCONFIRMED)
    }
}
