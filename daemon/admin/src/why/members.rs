//! Asks every member for its timelines, and joins them so that the answer is the same on all nodes.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use jiff::Timestamp;
use ringbeat_control::{Event, EventRecord};
use serde::{Deserialize, Serialize};

use super::{CauseKind, Change, Outcome, node_changes, resource_changes};
use crate::event_filter::is_of_resource;
use crate::event_log::time_of;

/// Smaller differences between the nodes' clocks are the ring's own delay, in ms.
const SKEW_MIN_MS: i64 = 200;
/// A node without quorum notices a partition up to this much earlier or later than the others, in ms.
const PARTITION_MS: i64 = 5000;

/// What `why` wants to know.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct HistoryQuery {
    /// The node; none if it asks about `resources`.
    pub node: Option<String>,
    /// Resources or floating IPs.
    pub resources: Vec<String>,
    /// The most changes.
    pub count: usize,
    /// Later events are ignored, in ms since 1970.
    pub until_ms: Option<i64>,
}

/// One node's answer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct NodeHistory {
    /// Its clock when the ring delivered the query, in ms since 1970.
    pub now_ms: i64,
    /// Newest first.
    pub changes: Vec<Change>,
}

impl HistoryQuery {
    /// Whether an event can be part of the answer.
    pub fn needs(&self, record: &EventRecord) -> bool {
        let is_own = || self.resources.iter().any(|name| is_of_resource(record, name));
        let is_relevant = match &record.details {
            Event::LinkLate
            | Event::LinkDown
            | Event::LinkUp { .. }
            | Event::PeerStalled
            | Event::RingFormed => false,
            Event::ResourceStarted { from: Some(from) } if self.node.as_ref() == Some(from) => true,
            Event::Ordered { .. }
            | Event::Done { .. }
            | Event::ResourceStarted { .. }
            | Event::ResourceStopped => record.resource.is_none() || is_own(),
            Event::AddressAdded { .. } | Event::AddressRemoved => is_own(),
            _ => true,
        };
        is_relevant && self.until_ms.is_none_or(|until_ms| time_of(record).as_millisecond() <= until_ms)
    }

    /// The changes in those events of the node `own` that it [needs](Self::needs).
    pub fn answer(&self, events: &[EventRecord], own: &str) -> Vec<Change> {
        match &self.node {
            Some(node) => node_changes(events, node, own, self.count),
            None => resource_changes(events, &self.resources, own, self.count),
        }
    }
}

/// A change on the common clock.
struct Account {
    change: Change,
    begin_ms: i64,
    end_ms: i64,
    /// What was subtracted from its node's clock. A query that the ring delivered late looks like skew, too.
    skew_ms: i64,
    /// Its node had lost quorum.
    is_minority: bool,
}

impl Account {
    fn new(change: Change, skew_ms: i64) -> Self {
        let ms = |time: &str| {
            time.parse::<Timestamp>().unwrap_or_default().as_millisecond().saturating_sub(skew_ms)
        };
        let is_minority = change.timeline.iter().any(|step| step.kind == "quorum_lost");
        Self { begin_ms: ms(&change.time), end_ms: ms(&change.ended), skew_ms, is_minority, change }
    }

    /// Its node has seen an action, a departure or a fencing, and nothing that led to it. So it is after a stall.
    fn lacks_evidence(&self) -> bool {
        !matches!(self.change.cause_kind, CauseKind::Event | CauseKind::CutOff)
    }

    fn blames_fencing(&self) -> bool {
        self.change.cause_kind == CauseKind::Fencing
    }

    fn is_first_join(&self) -> bool {
        self.change.outcome == Outcome::FirstJoin
    }

    /// Its node heard no peer, so it knows less than another node without quorum.
    fn was_cut_off(&self) -> bool {
        self.change.cause_kind == CauseKind::CutOff
    }

    /// Whether it has only the result of an action that another node has seen earlier. A node learns of those when it returns.
    fn repeats(&self, other: &Self) -> bool {
        let has_action = |account: &Self| account.change.timeline.iter().any(|step| step.kind == "ordered");
        // The two may differ in where they think that the resource was before.
        let has_same_result: bool = match &self.change.outcome {
            started @ Outcome::Started { .. } => *started == other.change.outcome,
            _ => self.change.summary == other.change.summary,
        };
        let is_earlier_elsewhere: bool =
            other.change.seen_from != self.change.seen_from && other.end_ms < self.begin_ms;
        is_earlier_elsewhere && has_same_result && has_action(other) && !has_action(self)
    }

    /// Whether another node has seen these steps within a longer change, and only that node knows what led to them.
    fn is_unexplained_part_of(&self, other: &Self) -> bool {
        let is_within: bool = other.begin_ms <= self.begin_ms && self.end_ms <= other.end_ms;
        let knows_more: bool = self.lacks_evidence() && !other.lacks_evidence() && !other.is_minority;
        other.change.seen_from != self.change.seen_from && is_within && knows_more
    }

    /// Whether two nodes describe one change.
    fn is_same(&self, other: &Self) -> bool {
        let gap_ms = (self.begin_ms - other.end_ms).max(other.begin_ms - self.end_ms);
        let uncorrected_ms =
            (self.end_ms.saturating_add(self.skew_ms) - other.end_ms.saturating_add(other.skew_ms)).abs();
        self.change.seen_from != other.change.seen_from
            && (gap_ms <= 0
                || self.change.summary == other.change.summary
                    && gap_ms.min(uncorrected_ms) <= 2 * SKEW_MIN_MS
                || (self.is_minority || other.is_minority)
                    && self.is_first_join() == other.is_first_join()
                    && (self.begin_ms - other.begin_ms).abs() <= PARTITION_MS)
    }
}

/// The changes of all nodes, newest first. Each is told by the node that knows most about it.
pub fn join(query: &HistoryQuery, histories: BTreeMap<String, NodeHistory>) -> Vec<Change> {
    let base_ms = histories.values().next().map_or(0, |history| history.now_ms);
    let has_subject = query.node.as_ref().is_some_and(|node| histories.contains_key(node));
    let mut accounts = Vec::new();
    for NodeHistory { now_ms, changes } in histories.into_values() {
        let skew_ms = Some(now_ms.saturating_sub(base_ms)).filter(|it| it.abs() >= SKEW_MIN_MS).unwrap_or(0);
        accounts.extend(changes.into_iter().map(|change| Account::new(change, skew_ms)));
    }
    let is_subject = |it: &Account| query.node.as_ref() == Some(&it.change.seen_from);
    // A node that has stalled through a peer's fault sees only the fencing, which explains nothing of that peer.
    let is_circular = |account: &Account| query.node.is_some() && account.blames_fencing();
    // The best account comes first. The keys, in their order: a node is a poor witness of its own absence; a fencing does not explain
    // itself; a node with quorum saw more than one without, and that one more than a node that heard no peer; any cause is better than
    // none, and an event better than a guess; then the longer account.
    accounts.sort_by_key(|it| {
        (
            is_subject(it),
            is_circular(it),
            it.is_minority,
            it.was_cut_off(),
            it.change.cause_kind == CauseKind::Unrecorded,
            it.lacks_evidence(),
            Reverse((it.change.timeline.len(), it.change.summary.len())),
        )
    });
    let mut chosen: Vec<&Account> = Vec::new();
    for account in &accounts {
        // To a node that is cut off, all others look lost.
        let is_illusion = has_subject
            && account.is_minority
            && !is_subject(account)
            && !accounts.iter().any(|it| {
                is_subject(it)
                    && !it.is_minority
                    && it.end_ms + SKEW_MIN_MS >= account.begin_ms
                    && it.begin_ms <= account.end_ms + SKEW_MIN_MS
            });
        // A node that was really left out has an account of that, or all its peers have.
        let is_unexplained: bool = has_subject && account.change.cause_kind == CauseKind::UnexplainedAbsence;
        let is_late: bool = accounts.iter().any(|other| account.repeats(other));
        let is_unconfirmed: bool =
            (is_unexplained || is_late) && !accounts.iter().any(|other| other.is_same(account));
        if !is_illusion && !is_unconfirmed && !chosen.iter().any(|it| it.is_same(account)) {
            chosen.push(account);
        }
    }
    chosen.sort_by_key(|it| Reverse(it.end_ms));
    let mut changes: Vec<Change> = Vec::new();
    for account in chosen.into_iter().take(query.count) {
        let mut change: Change = account.change.clone();
        // Another account may name the fault behind a fencing. That of a resource has to agree on the outcome.
        let explains = |other: &&Account| {
            let has_same_outcome: bool =
                query.node.is_some() || other.change.summary == account.change.summary;
            other.is_same(account) && has_same_outcome && !other.blames_fencing()
        };
        if account.blames_fencing()
            && let Some(other) = accounts.iter().find(explains)
        {
            (change.cause, change.cause_kind) = (other.change.cause.clone(), other.change.cause_kind);
        } else if query.node.is_none()
            && let Some(other) = accounts.iter().find(|other| account.is_unexplained_part_of(other))
        {
            (change.cause, change.cause_kind) = (other.change.cause.clone(), other.change.cause_kind);
        }
        changes.push(change);
    }
    changes
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::why::Step;

    /// Each change has its second, its summary and the kinds of its steps.
    fn history(node: &str, skew_s: i64, changes: &[(i64, &str, &[&str])]) -> (String, NodeHistory) {
        let time = |second| Timestamp::from_second(second + skew_s).unwrap().to_string();
        let step = |kind: &&str| Step { offset_ms: 0.0, kind: (*kind).to_owned(), message: String::new() };
        let changes = changes.iter().map(|(second, summary, kinds)| Change {
            time: time(*second),
            ended: time(*second),
            seen_from: node.to_owned(),
            summary: (*summary).to_owned(),
            outcome: if summary.ends_with("the cluster") { Outcome::FirstJoin } else { Outcome::Other },
            cause: String::new(),
            cause_kind: CauseKind::Inferred,
            timeline: kinds.iter().map(step).collect(),
        });
        (node.to_owned(), NodeHistory { now_ms: skew_s * 1000, changes: changes.collect() })
    }

    fn joined(node: Option<&str>, histories: [(String, NodeHistory); 2]) -> Vec<String> {
        let query = HistoryQuery { node: node.map(str::to_owned), count: 9, ..HistoryQuery::default() };
        join(&query, histories.into()).iter().map(|it| format!("{}: {}", it.seen_from, it.summary)).collect()
    }

    #[test]
    fn a_loss_soon_after_the_first_join_is_a_change_of_its_own() {
        let joined_first = history("n1", 0, &[(1, "n3 joined the cluster", &["install"])]);
        let lost = history("n2", 0, &[(4, "n3 was lost", &["peer_down", "quorum_lost"])]);
        assert_eq!(
            joined(Some("n3"), [joined_first, lost]),
            ["n2: n3 was lost", "n1: n3 joined the cluster"]
        );
    }

    #[test]
    fn each_change_is_told_once_whatever_the_clocks_say() {
        for skew_s in [0, -3600, 7] {
            let cut_off = history(
                "n1",
                0,
                &[
                    (101, "stopped", &["quorum_lost", "a"]),
                    (50, "restarted", &["a"]),
                    (10, "started", &["a"]),
                ],
            );
            let majority = history("n2", skew_s, &[(100, "moved", &["a"]), (10, "started", &["a", "b"])]);
            assert_eq!(joined(None, [cut_off, majority]), ["n2: moved", "n1: restarted", "n2: started"]);
        }
    }

    #[test]
    fn a_result_that_a_node_learns_late_is_no_new_change() {
        let present = || history("n1", 0, &[(10, "started", &["ordered"])]);
        assert_eq!(joined(None, [present(), history("n2", 0, &[(20, "started", &[])])]), ["n1: started"]);
        assert_eq!(joined(None, [present(), history("n2", 0, &[(20, "started", &["ordered"])])]).len(), 2);
    }

    #[test]
    fn the_cause_is_that_of_the_node_which_knows_most() {
        let cause = |causes: [(&str, &str, CauseKind); 2]| {
            let histories = causes.map(|(node, cause, kind)| {
                let (name, mut history) = history(node, 0, &[(10, "n1 was fenced", &["quorum_lost"])]);
                (history.changes[0].cause, history.changes[0].cause_kind) = (cause.to_owned(), kind);
                (name, history)
            });
            let query = HistoryQuery { node: Some("n1".to_owned()), count: 9, ..HistoryQuery::default() };
            let mut histories = BTreeMap::from(histories);
            if let Some(own) = histories.get_mut("n1") {
                own.changes[0].timeline.clear();
            }
            join(&query, histories).remove(0).cause
        };
        assert_eq!(
            cause([("n2", "a long sentence", CauseKind::CutOff), ("n3", "a stall", CauseKind::Event)]),
            "a stall"
        );
        assert_eq!(
            cause([("n2", "a fencing", CauseKind::Fencing), ("n1", "a crash", CauseKind::Inferred)]),
            "a crash"
        );
    }

    #[test]
    fn a_late_query_does_not_repeat_a_change() {
        let mut histories = ["n1", "n2"].map(|node| history(node, 0, &[(10, "started", &[])]));
        histories[1].1.now_ms += 2000;
        assert_eq!(joined(None, histories), ["n1: started"]);
    }

    #[test]
    fn a_node_that_was_cut_off_does_not_blame_a_healthy_one() {
        let lost = || history("n1", 0, &[(100, "lost", &["quorum_lost"])]);
        assert_eq!(joined(Some("n2"), [lost(), history("n2", 0, &[(10, "started", &[])])]), ["n2: started"]);
        assert_eq!(joined(Some("n2"), [lost(), history("n2", 0, &[(100, "started", &[])])]), ["n1: lost"]);
    }
}
