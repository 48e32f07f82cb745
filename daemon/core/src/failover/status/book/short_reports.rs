//! Short reports: after the loss of a node, members report only how their records differ from the pages that they have.
//!
//! A short report names a digest of each page that its sender had when the view began. Once all members have reported, each
//! compares the same digests, and so comes to the same result:
//!
//! * Where all members have the sender's page, each completes the report from its own copy.
//! * Otherwise the sender follows its report with that page, and the book is whole only when all such pages are there.
//!
//! Either way the merge gets what full reports would have brought. `docs/design/failover.md` has the reasons.

use std::collections::BTreeMap;

use ringbeat_cluster::slots::bits;

use crate::failover::message::{Fact, PageDigests, Records};
use crate::mutation::Mutation;

/// The pages behind the short reports of one view.
#[derive(Clone, Debug, Default)]
pub(super) struct ShortReports {
    /// Whether this member's report is short.
    is_short: bool,
    /// If so, its pages when the view began, unless it has forgotten them.
    kept: BTreeMap<u8, Records>,
    /// See [`PageDigests::records_max`].
    records_max: Option<u64>,
    /// By member.
    announced: BTreeMap<u8, PageDigests>,
    /// By member, the slots of the pages that it has to send. None until all members have reported.
    owed: Option<BTreeMap<u8, u64>>,
    /// Those pages, by member and slot.
    received: BTreeMap<(u8, u8), Records>,
}

impl ShortReports {
    /// For a member whose own report is short.
    pub(super) fn keeping(kept: BTreeMap<u8, Records>, entries_max: Option<usize>) -> Self {
        Self { is_short: true, kept, records_max: entries_max.map(|most| most as u64), ..Self::default() }
    }

    pub(super) fn kept(&self, slot: u8) -> Option<&Records> {
        self.kept.get(&slot)
    }

    /// What this member says in place of the pages of these slots; none if it reports in full.
    pub(super) fn announcement(&self, shortened: u64) -> Option<PageDigests> {
        self.is_short.then(|| PageDigests {
            digests: self.kept.iter().map(|(slot, page)| (*slot, page.digest())).collect(),
            shortened,
            left_out: bits(shortened).filter_map(|slot| self.kept(slot)).map(|page| page.len() as u64).sum(),
            records_max: self.records_max,
        })
    }

    pub(super) fn announce(&mut self, member: u8, pages: PageDigests) {
        self.announced.insert(member, pages);
    }

    /// Whether all reports are complete, so that further parts are pages.
    pub(super) const fn awaits_pages(&self) -> bool {
        self.owed.is_some()
    }

    /// All members have reported. Returns those that have to send pages; a bit for each.
    pub(super) fn find_debtors(&mut self, members: u64, mutation: Mutation) -> u64 {
        let left_out: u64 = self.left_out();
        let is_shared = |sender: &PageDigests, slot: u8| {
            let has_it = |other: &PageDigests| {
                other.records_max.is_some_and(|most| left_out > most)
                    || other.digests.get(&slot) == sender.digests.get(&slot)
            };
            mutation == Mutation::PagesAssumed
                || bits(members).all(|member| self.announced.get(&member).is_some_and(has_it))
        };
        let mut owed: BTreeMap<u8, u64> = BTreeMap::new();
        for (member, sender) in &self.announced {
            for slot in bits(sender.shortened).filter(|slot| !is_shared(sender, *slot)) {
                *owed.entry(*member).or_default() |= 1 << slot;
            }
        }
        self.owed.insert(owed).keys().fold(0, |debtors, member| debtors | 1 << member)
    }

    /// The pages that this member has to send; none if it owes none.
    pub(super) fn owed_by(&self, own: u8) -> Option<Vec<Fact>> {
        let slots: u64 = *self.owed.as_ref()?.get(&own)?;
        let mut facts: Vec<Fact> = Vec::new();
        for slot in bits(slots) {
            let page = self.kept(slot).into_iter().flatten();
            facts.extend(page.map(|(key, record)| Fact::Record(slot, key.clone(), record.clone())));
        }
        Some(facts)
    }

    pub(super) fn receive(&mut self, member: u8, facts: Vec<Fact>) {
        for fact in facts {
            if let Fact::Record(slot, key, record) = fact {
                self.received.entry((member, slot)).or_default().insert(key, record);
            }
        }
    }

    /// How many more records the reports so far would have if they were full.
    pub(super) fn left_out(&self) -> u64 {
        self.announced.values().fold(0, |sum, pages| sum.saturating_add(pages.left_out))
    }

    /// Whether this member is a witness that gets no pages, because it would forget them.
    pub(super) fn is_too_much(&self) -> bool {
        self.records_max.is_some_and(|most| self.left_out() > most)
    }

    pub(super) fn forget_received(&mut self) {
        self.received.clear();
    }

    /// The member's report has the whole of its own page after all.
    pub(super) fn drop_own_page(&mut self, member: u8) {
        if let Some(pages) = self.announced.get_mut(&member) {
            pages.shortened &= !(1 << member);
        }
    }

    /// The page behind each shortened part of a report, by member and slot.
    pub(super) fn into_pages(mut self) -> Vec<(u8, u8, Records)> {
        let mut pages: Vec<(u8, u8, Records)> = Vec::new();
        for (member, announced) in &self.announced {
            let owed: u64 = self.owed.as_ref().and_then(|owed| owed.get(member)).copied().unwrap_or(0);
            for slot in bits(announced.shortened) {
                let page: Option<Records> = if owed >> slot & 1 == 1 {
                    self.received.remove(&(*member, slot))
                } else {
                    self.kept.get(&slot).cloned()
                };
                pages.push((*member, slot, page.unwrap_or_default()));
            }
        }
        pages
    }
}
