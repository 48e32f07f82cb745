//! What a node still knows of absent nodes after its daemon has restarted.
//!
//! After a graceful restart the pages are exact: nothing is ordered in a view before this node has reported in it.
//!
//! After any other start, only pages of nodes whose daemon has ended count. A new daemon starts nothing before it has the
//! cluster configuration, and it gets that only in a view that a majority has stored. So each member reports the last view in
//! which the node may have rejoined. A member that has forgotten reports the last view in its store.

use std::collections::BTreeMap;

use ringbeat_common::view::View;

use super::bound::BLANK;
use super::{Book, Node, Report};
use crate::failover::message::{Fact, Record, Standing};

/// What this daemon was given before its first view.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Recalled {
    /// The last view in this node's store; none if the store has lost its data.
    store_view: Option<View>,
    /// The slots whose pages are as new as that view.
    stored: u64,
    /// The slots whose pages come from a graceful restart.
    exact: u64,
}

impl Node {
    /// It was fenced or has shut down, and cannot have started anything since.
    pub(super) fn has_ended(&self) -> bool {
        let Standing { is_fenced, ref traits, rejoined, seen, .. } = self.standing;
        (is_fenced || traits.is_released) && rejoined <= seen
    }
}

/// A member that has forgotten names the last view in its store. That is void if another member merged the reports of that view,
/// because its pages include all that was forgotten.
/// Only the newest such view counts, so that two members cannot void each other's doubts.
pub(super) fn drop_known_view(reports: &mut BTreeMap<u8, Report>) {
    let newest = reports.values().filter_map(|report| report.merged_view).max();
    for report in reports.values_mut().filter(|report| report.merged_view != newest) {
        for node in report.nodes.values_mut().filter(|it| Some(it.standing.rejoined) == newest) {
            node.standing.rejoined = View::NONE;
        }
    }
}

impl Book {
    /// The first view of this daemon begins.
    pub(super) fn doubt_absent(&mut self, view: View) {
        let Recalled { store_view, stored, exact } = self.recalled;
        for (slot, node) in self.nodes.iter_mut().filter(|(slot, _)| exact >> **slot & 1 == 0) {
            node.standing.doubt = view;
            if stored >> slot & 1 == 0 {
                node.standing.rejoined = store_view.unwrap_or(view);
            }
        }
    }

    /// Takes the pages of [`Self::ended_pages`] that are as new as `store_view`.
    pub(in crate::failover::status) fn recall_stored(&mut self, store_view: View, facts: Vec<Fact>) {
        self.recalled.stored = self.recall(facts);
        self.recalled.store_view = Some(store_view);
    }

    /// Takes [`Self::saved_facts`] of the previous daemon.
    pub(in crate::failover::status) fn recall_exact(&mut self, facts: Vec<Fact>) {
        self.recalled.exact = self.recall(facts);
    }

    /// Returns the slots that have got a page.
    fn recall(&mut self, facts: impl IntoIterator<Item = Fact>) -> u64 {
        let mut slots = 0;
        for fact in facts {
            match fact {
                Fact::Node(slot, standing) => {
                    if let Some(node) = self.nodes.get_mut(&slot) {
                        *node = Node { standing: *standing, ..Node::default() };
                        slots |= 1 << slot;
                    }
                }
                Fact::Record(slot, key, record) => {
                    self.nodes.entry(slot).and_modify(|node| node.records.insert(key, record));
                }
                Fact::Locks(view, locks) => self.locks = (view, locks),
                Fact::Losses(slot, losses) => self.hear_losses(slot, losses),
                Fact::Sender { .. }
                | Fact::Fencing(_)
                | Fact::Absence(..)
                | Fact::Watchdog(..)
                | Fact::Pages(_) => {}
            }
        }
        slots
    }

    /// The pages of the absent nodes whose daemon has ended.
    pub(in crate::failover::status) fn ended_pages(&self) -> Vec<Fact> {
        self.pages(|slot, node| !self.view.has(slot) && node.has_ended())
    }

    /// What a graceful restart keeps.
    pub(in crate::failover::status) fn saved_facts(&self) -> Vec<Fact> {
        let absent = if self.view.is_some() { !self.view.members } else { self.recalled.exact };
        let mut facts = self.pages(|slot, _| absent >> slot & 1 != 0);
        facts.push(Fact::Locks(self.locks.0, self.locks.1.clone()));
        facts.extend(self.losses.iter().map(|(slot, losses)| Fact::Losses(*slot, *losses)));
        facts
    }

    /// The same of the other members. The ring may have taken orders for them that this machine has not got any more, so what
    /// runs there counts as unknown, unless another member of the view remembers.
    pub(in crate::failover::status) fn member_pages(&self, own: u8) -> Vec<Fact> {
        let mut facts = self.pages(|slot, _| slot != own && self.view.has(slot) && self.is_whole());
        for fact in &mut facts {
            if let Fact::Node(_, standing) = fact {
                standing.traits.searched = BLANK;
            }
        }
        facts
    }

    fn pages(&self, is_wanted: impl Fn(u8, &Node) -> bool) -> Vec<Fact> {
        // A missing record reads as stopped.
        let matters =
            |it: &Record| it.is_active() || it.is_refused || it.may_arrive || it.failures().is_some();
        let mut facts = Vec::new();
        for (slot, node) in self.nodes.iter().filter(|(slot, node)| is_wanted(**slot, node)) {
            facts.push(Fact::Node(*slot, Box::new(self.recollection(node))));
            // On a lost node, a stale record may hide a resource that was started by hand.
            let is_lost = !self.view.has(*slot) && !node.has_ended();
            let records = node.records.iter().filter(|(_, it)| matters(it) || is_lost && it.stale.is_some());
            facts.extend(records.map(|(key, record)| Fact::Record(*slot, key.clone(), record.clone())));
        }
        facts
    }
}
