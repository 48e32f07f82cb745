//! The stored operations, and this node's changes to them.
//!
//! A new operation counts once this node has seen it committed. A later phase counts without a commit if none can be had, because a resource
//! must not stay stopped for lack of a disk or a peer.

use std::collections::BTreeMap;

use ringbeat_policy::desired::{OperationPhase, StoredOperation};

use super::Requester;

/// A phase waits so long for its commit, in ns. Without that wait, the next coordinator would repeat the phase before.
const PHASE_WAIT_NS: u64 = 2_000_000_000;
/// A new operation is withdrawn after so long, in ns. Later it would come as a surprise.
const BEGIN_WAIT_NS: u64 = 4_000_000_000;
/// So many operations stay stored after their end, for the commands that wait for them.
const ENDED_MAX: usize = 32;
/// The same for the steps of drills, whose results readiness shows.
const DRILLS_MAX: usize = 256;

#[derive(Debug, Default)]
pub(super) struct OperationJournal {
    stored: Vec<StoredOperation>,
    /// Those in force on this node, the oldest first.
    pub(super) current: Vec<StoredOperation>,
    /// Next phases by id, each with the end of its wait.
    next: BTreeMap<u64, (StoredOperation, u64)>,
    new: Vec<(StoredOperation, Requester, u64)>,
    /// Those who have asked for operations that are stored as requested.
    requesters: BTreeMap<u64, Requester>,
}

fn is_ahead(own: &StoredOperation, stored: &StoredOperation) -> bool {
    // The command judges a drill at the client, and so can fail it after its end.
    let is_overruled: bool =
        own.is_drill() && (stored.phase, own.phase) == (OperationPhase::Done, OperationPhase::NotStarted);
    own.id == stored.id && own.phase > stored.phase && (!stored.phase.has_ended() || is_overruled)
}

impl OperationJournal {
    pub(super) fn load(&mut self, stored: &[StoredOperation]) {
        let merged = stored.iter().map(|it| self.current.iter().find(|own| is_ahead(own, it)).unwrap_or(it));
        (self.current, self.stored) = (merged.cloned().collect(), stored.to_vec());
        self.next.retain(|_, (own, _)| stored.iter().any(|it| is_ahead(own, it)));
        self.requesters
            .retain(|id, _| stored.iter().any(|it| it.id == *id && it.phase == OperationPhase::Requested));
    }

    /// Lets the new operations begin whose request is committed.
    pub(super) fn confirm(&mut self, now_ns: u64) {
        let committed = self.new.extract_if(.., |(own, ..)| self.stored.iter().any(|it| it.id == own.id));
        for (operation, by, _) in committed.collect::<Vec<_>>() {
            // The steps of a drill would push the administrator's changes out of the history.
            self.requesters.extend((!operation.is_drill()).then_some((operation.id, by)));
            self.advance(operation, now_ns);
        }
    }

    pub(super) fn add(&mut self, operation: StoredOperation, by: Requester, now_ns: u64) {
        self.new.push((operation, by, now_ns + BEGIN_WAIT_NS));
    }

    pub(super) fn advance(&mut self, operation: StoredOperation, now_ns: u64) {
        let (next, _) = self.next.entry(operation.id).or_insert((operation.clone(), now_ns + PHASE_WAIT_NS));
        if is_ahead(&operation, next) {
            *next = operation;
        }
    }

    /// Puts the phases in force that wait no longer.
    pub(super) fn enact(&mut self, can_commit: bool, now_ns: u64) {
        for (_, (next, _)) in self.next.extract_if(.., |_, (_, at_ns)| !can_commit || *at_ns <= now_ns) {
            self.current.iter_mut().filter(|it| is_ahead(&next, it)).for_each(|it| it.clone_from(&next));
        }
    }

    /// Returns whether a new operation was given up.
    pub(super) fn expire(&mut self, now_ns: u64) -> bool {
        self.new.extract_if(.., |(.., at_ns)| *at_ns <= now_ns).count() > 0
    }

    /// Whether this node is about to put a later phase of an operation in force.
    pub(super) fn has_next_phase(&self, id: u64) -> bool {
        self.next.contains_key(&id)
    }

    pub(super) fn uncommitted(&self) -> impl Iterator<Item = &StoredOperation> {
        self.new.iter().map(|(operation, ..)| operation)
    }

    pub(super) fn active(&self) -> impl Iterator<Item = &StoredOperation> {
        self.current.iter().filter(|it| !it.phase.has_ended())
    }

    /// The phases that are in force without a commit.
    pub(super) fn ahead(&self) -> Vec<StoredOperation> {
        self.current.iter().filter(|it| !self.stored.contains(it)).cloned().collect()
    }

    /// What is to be stored, if that differs.
    pub(super) fn proposal(&self) -> Option<(Vec<StoredOperation>, Option<Requester>)> {
        if self.next.is_empty() && self.new.is_empty() && self.current == self.stored {
            return None;
        }
        let latest = self.current.iter().map(|it| {
            self.next.get(&it.id).filter(|(next, _)| is_ahead(next, it)).map_or(it, |(next, _)| next)
        });
        let (mut all, active): (Vec<_>, Vec<_>) = latest.cloned().partition(|it| it.phase.has_ended());
        let mut drills: Vec<StoredOperation> = Vec::new();
        for drill in all.extract_if(.., |it| it.is_drill() && it.phase != OperationPhase::Cancelled) {
            drills.retain(|earlier| {
                let are_silences: bool = earlier.is_silence() && drill.is_silence();
                !are_silences && (&earlier.kind, &earlier.node) != (&drill.kind, &drill.node)
            });
            drills.push(drill);
        }
        let kept = drills.split_off(drills.len().saturating_sub(DRILLS_MAX));
        all.splice(..all.len().saturating_sub(ENDED_MAX), kept);
        all.extend(active);
        all.extend(
            self.uncommitted().map(|it| StoredOperation { phase: OperationPhase::Requested, ..it.clone() }),
        );
        Some((all, self.requesters.values().next().cloned()))
    }

    pub(super) fn next_timeout(&self) -> Option<u64> {
        self.new.iter().map(|it| it.2).chain(self.next.values().map(|it| it.1)).min()
    }
}
