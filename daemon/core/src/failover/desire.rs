//! What this node makes of a desired state that was committed.
//!
//! All nodes get the same text, and one of another build may not be able to read it. It says so, starts nothing that follows from it, and can
//! still be told to look for what runs there, and to stop it: so it gives away what it has, as in standby. Whoever can read it coordinates. If
//! nobody can, all go on by the state before. Deliberately not here: the text.

use std::sync::Arc;

use ringbeat_common::view::View;

use super::Failover;
use super::book::News;
use super::catalogue::{Catalogue, Version};
use super::wire::{Message, Order};
use crate::policy::desired::Desired;

impl Failover {
    pub(super) fn desire(&mut self, version: Version, value: Arc<Desired>) {
        self.watch.configure(&value.cluster);
        let news = self.catalogue.as_ref().map_or(News::Fact, |last| last.news(&value));
        self.desk.hear(news);
        if news != News::Nothing {
            self.withdraw_starts();
        }
        let catalogue = Catalogue::new(version, value, self.config.is_pair, self.protocol);
        for news in self.own.learn(&catalogue, &mut self.outputs) {
            self.tell_news(Some(news));
        }
        self.forget_removed_on_absent(&catalogue);
        let catalogue = Arc::new(catalogue);
        (self.catalogue, self.partial) = (Some(Arc::clone(&catalogue)), None);
        self.own.traits.instead = Version::default();
        if !self.is_new_witness() && std::mem::take(&mut self.own.traits.unread) != Version::default() {
            self.submit(&Message::Traits(self.own.traits.clone()));
        }
        self.note_written();
        let written = self.written_on(self.config.own).cloned().unwrap_or_default();
        let mut updates = self.own.recall(&written, true);
        updates.extend(self.own.forget_removed(&catalogue));
        for update in updates {
            self.tell_news(Some(update));
        }
        self.obey_held();
    }

    /// A state that this build cannot read: it goes on by the one before, starts nothing, and can still be told to look for what runs
    /// here, and to stop it.
    pub(super) fn misread(
        &mut self,
        (version, value): (Version, Arc<Desired>),
        last: Option<(Version, Arc<Desired>)>,
    ) {
        self.drop_standby();
        // A lost node may have armed its watchdog by it.
        self.watch.configure(&value.cluster);
        let known =
            self.catalogue.as_ref().map(|catalogue| (catalogue.version, Arc::clone(&catalogue.desired)));
        let mut instead = Version::default();
        if let Some((before, last)) = known.or(last) {
            instead = before;
            // What agents have written down, and what has failed, is true whatever is wanted.
            let desired = Arc::new(Desired { notes: value.notes.clone(), ..Desired::clone(&last) });
            self.catalogue =
                Some(Arc::new(Catalogue::new(before, desired, self.config.is_pair, self.protocol)));
            self.note_written();
        }
        let traits = &mut self.own.traits;
        if traits.unread == Version::default() || traits.instead != instead {
            (traits.unread, traits.instead) = (version, instead);
            self.submit(&Message::Traits(self.own.traits.clone()));
        }
        let partial = Catalogue::new(version, value, self.config.is_pair, self.protocol);
        for news in self.own.adopt(&partial) {
            self.tell_news(Some(news));
        }
        self.partial = Some(Arc::new(partial));
        self.obey_held();
    }

    /// This daemon is a witness, and by the configuration that is still in force it is none.
    fn is_new_witness(&self) -> bool {
        self.config.is_witness() && self.config.peers.get(&self.config.own).is_some_and(|own| !own.is_witness)
    }

    /// Such a one tells the others that it can read no state, and has gone: so another one coordinates, and orders nothing there. It runs
    /// nothing, or its daemon would not have started.
    pub(super) fn stand_aside(&mut self) {
        if self.is_new_witness() {
            (self.own.traits.unread, self.own.traits.is_released) =
                (Version { view: View::NONE, index: 1 }, true);
        }
    }

    /// A member can read no state and has gone, as a new witness says of itself: it has no fence device to offer.
    pub(super) fn is_aside(&self, slot: u8) -> bool {
        self.cannot_read(slot)
            && self.book.nodes.get(&slot).is_some_and(|node| node.standing.traits.is_released)
    }

    fn obey_held(&mut self) {
        for order in self.own.take_held().into_iter().filter(|_| !self.is_over).collect::<Vec<Order>>() {
            self.obey(order);
        }
    }

    /// The desired state that the coordinator plans by, as far as this node can read it.
    pub(super) fn known(&self) -> Option<Arc<Catalogue>> {
        let is_followed = self.coordinator().is_some_and(|slot| !self.cannot_read(slot));
        let (first, second) =
            if is_followed { (&self.partial, &self.catalogue) } else { (&self.catalogue, &self.partial) };
        first.clone().or_else(|| second.clone())
    }

    /// A member's build cannot read the desired state.
    pub(super) fn cannot_read(&self, slot: u8) -> bool {
        let traits = self.book.nodes.get(&slot).map(|node| &node.standing.traits);
        traits.is_some_and(|traits| traits.unread != Version::default())
    }
}
