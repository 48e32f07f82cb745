//! What this machine leaves for the next daemon, and takes from the previous one before its first view.

use ringbeat_common::view::View;
use serde::{Deserialize, Serialize};

use super::record::Record;
use super::wire::{Fact, Message};
use super::{Failover, Key};
use crate::mutation::Mutation;
use crate::protocol::{OPERATIONS, Versions};

/// The last version that the previous release reads. It lacks the marks of stale records.
const STORED_PROTOCOL: u8 = 7;

/// A report as it is sent in the ring, with its version and its view. Files keep it, so every later build has to read it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct StoredReport(Vec<u8>);

impl StoredReport {
    fn new(view: View, facts: Vec<Fact>) -> Self {
        Self(Message::Report { is_last: true, facts }.to_bytes(STORED_PROTOCOL, view).into())
    }

    /// Keeps the marks of other nodes' stale records: a node that is lost with one has to be fenced.
    fn with_marks(view: View, own: u8, facts: Vec<Fact>) -> Self {
        if facts
            .iter()
            .any(|it| matches!(it, Fact::Record(slot, _, record) if *slot != own && record.stale.is_some()))
        {
            Self(Message::Report { is_last: true, facts }.to_bytes(OPERATIONS, view).into())
        } else {
            Self::new(view, facts)
        }
    }

    /// None if it is empty, damaged or of a later build.
    fn read(&self) -> Option<(View, Vec<Fact>)> {
        let protocol = self.0.get(1).copied().filter(|it| *it <= Versions::OWN.newest)?;
        match Message::from_bytes(protocol, self.0.clone().into())? {
            (view, Message::Report { facts, .. }) => Some((view, facts)),
            _ => None,
        }
    }
}

/// What the state directory says of absent nodes.
#[derive(Clone, Debug, Default)]
pub struct StoredAbsence {
    /// The last view in the store; none if the store has no vote.
    pub store_view: Option<View>,
    /// The last [`Failover::changed_absence`] that was written.
    /// None if the file has something else, which has to be replaced.
    pub report: Option<StoredReport>,
    /// The slots that a sole survivor of release 0.2.0 knew to be off.
    pub off: u64,
}

/// What a graceful restart keeps, beside the node's attributes.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct SavedState {
    /// Absent nodes, locks, counts of losses, and this node's own records.
    report: StoredReport,
    /// The resources in a crash loop.
    crash_loops: Vec<String>,
    /// The other members of the last view, in case one is lost during the restart.
    #[serde(default)]
    members: StoredReport,
    /// When this node lost quorum, in ns since the boot.
    #[serde(default)]
    quorum_lost_ns: Option<u64>,
    #[serde(default)]
    had_quorum: bool,
}

/// Tracks whether the report of absent nodes has to be written anew.
#[derive(Clone, Debug, Default)]
pub(super) struct AbsenceReport {
    pub(super) is_outdated: bool,
    last: Option<StoredReport>,
}

impl Failover {
    /// Takes what the state directory says of absent nodes.
    pub fn recall_absent(&mut self, stored: StoredAbsence) {
        if let Some(store_view) = stored.store_view {
            // In a later view this node may have seen them come back.
            let is_current =
                |view: &View| store_view <= *view || self.member.mutation == Mutation::AbsenceTrusted;
            let facts = stored
                .report
                .as_ref()
                .and_then(StoredReport::read)
                .filter(|(view, _)| is_current(view))
                .unwrap_or_default()
                .1;
            self.member.book.recall_stored(store_view, facts, stored.off);
        }
        self.absent.is_outdated |= stored.report.is_none();
        self.absent.last = stored.report;
    }

    /// The absent nodes that have shut down or were fenced, once after each change. Nothing waits for the write.
    pub fn changed_absence(&mut self) -> Option<StoredReport> {
        if !self.member.book.is_whole() || !std::mem::take(&mut self.absent.is_outdated) {
            return None;
        }
        let facts = self.member.book.ended_pages();
        let report = if facts.is_empty() {
            StoredReport::default()
        } else {
            StoredReport::new(self.member.view, facts)
        };
        (self.absent.last.replace(report.clone()).as_ref() != Some(&report)).then_some(report)
    }

    /// The state for a graceful restart. It holds only if this machine takes no input afterwards.
    pub fn save(&self) -> SavedState {
        let is_kept = |it: &Record| {
            it.failures().is_some() || it.failed.is_some() || it.untold.is_some() || it.promotion.is_some()
        };
        let records = self.member.own.records.iter().filter(|(_, record)| is_kept(record));
        let mut facts = self.member.book.saved_facts();
        facts.extend(
            records.map(|(key, record)| Fact::Record(self.member.config.own, key.clone(), record.clone())),
        );
        let (view, own) = (self.member.view, self.member.config.own);
        SavedState {
            report: StoredReport::with_marks(view, own, facts),
            members: StoredReport::new(view, self.member.book.member_pages(own)),
            had_quorum: self.member.own.traits.had_quorum,
            quorum_lost_ns: self.absences.quorum_lost_ns(),
            crash_loops: self.member().crash_loops().map(Key::name).collect(),
        }
    }

    /// Takes the state of a graceful restart, after [`Self::recall_absent`] and the resources that were left running.
    pub fn restore(&mut self, saved: &SavedState) {
        let mut others = saved.members.read().unwrap_or_default().1;
        self.member.own.traits.had_quorum |= saved.had_quorum;
        self.absences.restore(saved.quorum_lost_ns);
        for fact in saved.report.read().unwrap_or_default().1 {
            match fact {
                Fact::Record(slot, key, mut record) if slot == self.member.config.own => {
                    record.promotion.take_if(|_| self.member.mutation == Mutation::ScoresForgotten);
                    self.member.own.records.entry(key).or_default().restore(&record);
                }
                fact => others.push(fact),
            }
        }
        self.member.book.recall_exact(others);
        saved.crash_loops.iter().for_each(|name| self.member.own.crash_loops.restore(Key::of(name)));
    }
}

impl Record {
    /// Takes what no probe can find out again.
    fn restore(&mut self, saved: &Self) {
        (self.fail_count, self.last_failure) = (saved.fail_count, saved.last_failure);
        (self.start_failed, self.hard_error) = (saved.start_failed, saved.hard_error);
        (self.untold, self.promotion) = (saved.untold, saved.promotion);
        if saved.failure().is_some() && saved.in_flight.is_none() && self.is_active() == saved.is_active() {
            (self.role, self.failed) = (saved.role, saved.failed);
        }
    }
}
