//! What this node makes of a desired state that was committed.
//!
//! All nodes get the same text, and one of another build may not be able to read it. It says so, starts nothing that follows from it, and can
//! still be told to look for what runs there, and to stop it: so it gives away what it has, as in standby. Whoever can read it coordinates. If
//! nobody can, all go on by the state before. Deliberately not here: the text.

use std::sync::Arc;

use super::Failover;
use super::book::News;
use super::catalogue::{Catalogue, Version};
use super::wire::Message;
use crate::policy::desired::Desired;

impl Failover {
    pub(super) fn desire(&mut self, version: Version, value: Arc<Desired>) {
        self.watch.configure(&value.cluster);
        let last = self.member.catalogue.as_ref().filter(|_| !self.member.is_unconfirmed());
        let news = last.map_or(News::Fact, |last| last.news(&value));
        self.desk.hear(news);
        if news != News::Nothing {
            self.takeovers.withdraw_starts(&mut self.member);
        }
        let catalogue = Catalogue::new(version, value, self.member.config.is_pair, self.member.protocol);
        for news in self.member.own.learn(&catalogue, &mut self.member.outputs) {
            self.member.tell_news(Some(news));
        }
        self.past
            .removed_on_absent(&self.member, &catalogue)
            .into_iter()
            .for_each(|cleanup| self.by_hand.wish_cleanup(cleanup));
        self.member.catalogue.iter().for_each(|before| self.member.protection.note(before, &catalogue));
        let (before, catalogue) = (self.member.catalogue.clone(), Arc::new(catalogue));
        if before.as_ref().is_some_and(|it| !it.desired.fences_alike(&catalogue.desired)) {
            self.retry_fencing();
        }
        (self.member.catalogue, self.member.partial) = (Some(Arc::clone(&catalogue)), None);
        self.member.own.traits.instead = Version::default();
        if !self.member.is_new_witness()
            && std::mem::take(&mut self.member.own.traits.unread) != Version::default()
        {
            self.member.submit(&Message::Traits(self.member.own.traits.clone()));
        }
        self.past.note_written(&mut self.member);
        let written = self.member.written_on(self.member.config.own).cloned().unwrap_or_default();
        let mut updates = self.member.own.recall(&written, version != Version::UNCONFIRMED);
        updates.extend(self.member.own.forget_outdated(before.as_deref(), &catalogue));
        self.member.own.name = self
            .member
            .config
            .peers
            .get(&self.member.config.own)
            .map(|it| it.name.clone())
            .unwrap_or_default();
        updates.extend(self.member.own.mark_unmanaged(&catalogue));
        for update in updates {
            self.member.tell_news(Some(update));
        }
        self.member.obey_held();
    }

    /// A state that this build cannot read: it goes on by the one before, starts nothing, and can still be told to look for what runs
    /// here, and to stop it.
    pub(super) fn misread(
        &mut self,
        (version, value): (Version, Arc<Desired>),
        last: Option<(Version, Arc<Desired>)>,
    ) {
        self.takeovers.drop_standby(&mut self.member);
        // A lost node may have armed its watchdog by it.
        self.watch.configure(&value.cluster);
        let known = self
            .member
            .catalogue
            .as_ref()
            .filter(|_| !self.member.is_unconfirmed() || last.is_none())
            .map(|catalogue| (catalogue.version, Arc::clone(&catalogue.desired)));
        let mut instead = Version::default();
        if let Some((before, last)) = known.or(last) {
            instead = before;
            // What agents have written down, and what has failed, is true whatever is wanted.
            let desired = Arc::new(Desired { notes: value.notes.clone(), ..Desired::clone(&last) });
            self.member.catalogue = Some(Arc::new(Catalogue::new(
                before,
                desired,
                self.member.config.is_pair,
                self.member.protocol,
            )));
            self.past.note_written(&mut self.member);
        }
        let traits = &mut self.member.own.traits;
        if traits.unread == Version::default() || traits.instead != instead {
            (traits.unread, traits.instead) = (version, instead);
            self.member.submit(&Message::Traits(self.member.own.traits.clone()));
        }
        let partial = Catalogue::new(version, value, self.member.config.is_pair, self.member.protocol);
        for news in self.member.own.adopt(&partial) {
            self.member.tell_news(Some(news));
        }
        self.member.partial = Some(Arc::new(partial));
        self.member.obey_held();
    }
}
