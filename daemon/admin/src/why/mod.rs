//! `ringbeat why`: the changes of a resource or a node, each as a timeline from the evidence to the action.
//!
//! Each timeline is derived from one node's events, by its own clock. `members` joins the timelines of all nodes.

mod members;
mod node;
mod released;
mod resource;
#[cfg(test)]
mod tests;

use ringbeat_control::{Event, EventRecord, ScriptEvent};
use serde::{Deserialize, Serialize};

pub use self::members::{HistoryQuery, NodeHistory, join};
pub use self::node::node_changes;
pub use self::resource::resource_changes;
use crate::event_log::time_of;
use crate::silence::{PHASE_MAX_MS, silence_mark, silenced_node};

/// Evidence older than this, in ms, is not what caused a change of membership.
const EVIDENCE_AGE_MAX_MS: f64 = 30_000.0;
/// Nor is evidence that comes this much later.
const EVIDENCE_DELAY_MAX_MS: f64 = 1000.0;

/// One change, with its cause.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(from = "released::ReceivedChange")]
pub struct Change {
    /// When it began, in RFC 3339.
    pub time: String,
    /// When its last step was recorded.
    pub ended: String,
    /// The node that recorded it.
    pub seen_from: String,
    /// The outcome.
    pub summary: String,
    /// The same, for programs.
    pub outcome: Outcome,
    /// What set it off.
    pub cause: String,
    /// How much that cause explains.
    pub cause_kind: CauseKind,
    /// The events, oldest first.
    pub timeline: Vec<Step>,
}

/// What a node knows of the cause of a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum CauseKind {
    /// An event that it has seen: a failure, a silence, a command.
    Event,
    /// A silence, after which it has heard no peer at all. The fault may be its own.
    CutOff,
    /// Only that a node has left the membership.
    Departure,
    /// Only that a node was fenced.
    Fencing,
    /// A peer that it kept hearing was left out.
    UnexplainedAbsence,
    /// No event: the planner's reason, or a conclusion from what the log lacks.
    Inferred,
    /// Nothing.
    Unrecorded,
}

/// How a change has ended, as far as the joining of accounts depends on it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Outcome {
    /// A node has joined, and the log has no absence before that.
    FirstJoin,
    /// A resource has started.
    Started {
        /// Which.
        resource: String,
        /// Where.
        node: String,
    },
    /// Anything else.
    Other,
}

impl Outcome {
    fn of(record: &EventRecord) -> Self {
        match (&record.details, record.resource.clone().zip(record.node.clone())) {
            (Event::ResourceStarted { .. }, Some((resource, node))) => Self::Started { resource, node },
            _ => Self::Other,
        }
    }
}

/// A sentence, and its kind.
type Cause = (String, CauseKind);

/// An event of the node `own` as a sentence for a reader on any node.
fn message(record: &EventRecord, own: &str) -> String {
    let text: String = record.message().to_string();
    if matches!(record.details, Event::Alone | Event::NotAlone) {
        text.replacen("this node", own, 1)
    } else {
        text
    }
}

/// One line of a timeline.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// Since the first step.
    pub offset_ms: f64,
    /// The event's kind, or `last_heartbeat`.
    pub kind: String,
    /// The event as a sentence.
    pub message: String,
}

impl Change {
    /// `steps` are indices into `events`, in any order, and at least one.
    fn new(
        (events, own): (&[EventRecord], &str),
        mut steps: Vec<usize>,
        (summary, outcome): (String, Outcome),
        (cause, cause_kind): Cause,
    ) -> Self {
        steps.sort_unstable();
        steps.dedup();
        let first = &events[steps[0]];
        let mut timeline: Vec<Step> = Vec::new();
        let heard_ns = first.evidence.heard_ns;
        let mut start_ms = 0.0;
        if let (Event::PeerDown { .. }, Some(node), 1..) = (&first.details, &first.node, heard_ns) {
            start_ms = first.stamp_ns.saturating_sub(heard_ns) as f64 / 1e6;
            let message = format!("last heartbeat from {node}");
            timeline.push(Step { offset_ms: 0.0, kind: "last_heartbeat".to_owned(), message });
        }
        for record in steps.iter().map(|at| &events[*at]) {
            let offset_ms = ((start_ms + elapsed_ms(first, record)) * 1000.0).round() / 1000.0;
            timeline.push(Step { offset_ms, kind: record.kind.clone(), message: message(record, own) });
        }
        // The kernel stamps some events before the daemon records others.
        timeline.sort_by(|one, other| one.offset_ms.total_cmp(&other.offset_ms));
        let ended = events[steps[steps.len() - 1]].wall.clone();
        Self {
            time: first.wall.clone(),
            ended,
            seen_from: own.to_owned(),
            summary,
            outcome,
            cause,
            cause_kind,
            timeline,
        }
    }
}

/// The time between two events. The boot clock is finer than the wall clock, but it starts again when the machine does.
fn elapsed_ms(from: &EventRecord, to: &EventRecord) -> f64 {
    let between = |from: u64, to: u64| (i128::from(to) - i128::from(from)) as f64 / 1e6;
    let by_wall = time_of(to).duration_since(time_of(from)).as_secs_f64() * 1000.0;
    let is_same_boot = (between(from.told_ns, to.told_ns) - by_wall).abs() < 5000.0;
    if is_same_boot { between(from.stamp_ns, to.stamp_ns) } else { by_wall }
}

/// The event that explains why `node` is missing from the membership installed at `install`.
fn evidence(events: &[EventRecord], install: usize, node: &str) -> Option<usize> {
    let is_within = |at: &usize, limit_ms: f64| {
        elapsed_ms(&events[*at], &events[install]).abs() < limit_ms && !shows_presence(&events[*at], node)
    };
    let before = (0..install).rev().take_while(|at| is_within(at, EVIDENCE_AGE_MAX_MS));
    // Another node's proposal can arrive before this node has any evidence of its own.
    let mut after = (install + 1..events.len()).take_while(|at| is_within(at, EVIDENCE_DELAY_MAX_MS));
    // A node that is being fenced falls silent, whatever it was left out for.
    let is_silenced = |at: usize| {
        matches!(events[at].details, Event::PeerDown { .. })
            && events[install..at]
                .iter()
                .any(|record| dispatches_fencing(record, node) && !was_silent_before(&events[at], record))
    };
    // Without a link of its own this node cannot blame the peer.
    let alone: Option<usize> = before.clone().find(|at| events[*at].details == Event::Alone);
    alone
        .or_else(|| before.filter(|at| shows_absence(&events[*at], node)).last())
        .or_else(|| after.find(|at| shows_absence(&events[*at], node) && !is_silenced(*at)))
        .or_else(|| lost_link(events, install))
}

/// Whether the silence that `down` reports began long before `other`. A node that has stalled detects a crash that late.
fn was_silent_before(down: &EventRecord, other: &EventRecord) -> bool {
    let heard_ns: u64 = down.evidence.heard_ns;
    heard_ns != 0 && other.stamp_ns.saturating_sub(heard_ns) as f64 / 1e6 > EVIDENCE_DELAY_MAX_MS
}

/// The loss of an own link right before a membership. A peer that is on no other link is not reported as silent then.
fn lost_link(events: &[EventRecord], install: usize) -> Option<usize> {
    let is_recent = |at: &usize| elapsed_ms(&events[*at], &events[install]) < EVIDENCE_DELAY_MAX_MS;
    (0..install).rev().take_while(is_recent).find(|at| events[*at].details == Event::OwnLinkDown)
}

fn dispatches_fencing(record: &EventRecord, node: &str) -> bool {
    matches!(&record.details, Event::Ordered { action, target, .. } if action == "fence" && target.as_deref() == Some(node))
}

/// Whether evidence beyond this event belongs to another absence of `node`.
fn shows_presence(record: &EventRecord, node: &str) -> bool {
    match &record.details {
        Event::NotAlone | Event::DaemonStarted { .. } => true,
        Event::PeerUp | Event::PeerRunning { .. } | Event::RingReachable => {
            record.node.as_deref() == Some(node)
        }
        Event::Install { joined, .. } => joined.iter().any(|name| name == node),
        _ => false,
    }
}

fn shows_absence(record: &EventRecord, node: &str) -> bool {
    record.node.as_deref() == Some(node)
        && matches!(
            record.details,
            Event::PeerDown { .. }
                | Event::PeerGone
                | Event::PeerFailed
                | Event::PeerLeaving
                | Event::PeerLeft
                | Event::PeerRestarted { .. }
                | Event::RingUnreachable { .. }
                | Event::ConfigDiffers { .. }
                | Event::DuplicatePeer { .. }
                | Event::Fenced
        )
}

/// The node whose silence in a benchmark explains an event. A node that was fenced instead of returning had a real fault.
fn benchmark_behind(events: &[EventRecord], at: usize) -> Option<String> {
    let Event::PeerDown { .. } = events[at].details else { return None };
    let node: String = silenced_node(&events[..=at])?;
    let silenced: &str = &node;
    let is_of_silenced = |record: &EventRecord| record.node.as_deref() == Some(silenced);
    let mut since_mark =
        events[..at].iter().rev().take_while(|earlier| silence_mark(&earlier.details).is_none());
    let is_own_silence: bool =
        since_mark.any(|earlier| ScriptEvent::of(earlier) == Some(ScriptEvent::Silenced));
    let mut absence = events[at..].iter().take_while(|later| !shows_presence(later, silenced));
    let has_failed: bool = absence.any(|later| {
        let is_restart: bool = matches!(later.details, Event::Fenced | Event::PeerRestarted { .. });
        is_restart && is_of_silenced(later) || elapsed_ms(&events[at], later) > PHASE_MAX_MS as f64
    });
    (is_own_silence || is_of_silenced(&events[at]) && !has_failed).then(|| node.clone())
}

/// An event as a cause. A node that is left alone cannot tell its peers' failure from that of its own network.
fn cause_of(events: &[EventRecord], at: usize, own: &str) -> Cause {
    let record: &EventRecord = &events[at];
    if let Some(node) = benchmark_behind(events, at) {
        return (format!("`ringbeat bench crash` silenced {node}: {}", record.message()), CauseKind::Event);
    }
    // A takeover proves a working network, and so does a peer's word that it is leaving.
    let proves_network = |later: &EventRecord| {
        matches!(
            later.details,
            Event::ResourceStarted { .. } | Event::PeerLeaving | Event::PeerLeft | Event::PeerGone
        )
    };
    let mut following = events[at..]
        .iter()
        .take_while(|later| elapsed_ms(record, later) < EVIDENCE_DELAY_MAX_MS && !proves_network(later));
    let is_alone =
        |later: &EventRecord| matches!(&later.details, Event::Install { members, .. } if members.len() == 1);
    let is_cut_off: bool = matches!(record.details, Event::PeerDown { .. })
        && following.clone().any(is_alone)
        && following.any(|later| matches!(later.details, Event::QuorumLost { .. }));
    if is_cut_off {
        return (format!("{own} lost contact with all peers: {}", record.message()), CauseKind::CutOff);
    }
    let kind: CauseKind = match &record.details {
        Event::Fenced => CauseKind::Fencing,
        Event::Install { left, .. } if !left.is_empty() => CauseKind::Departure,
        _ => CauseKind::Event,
    };
    (message(record, own), kind)
}

/// Whether an event is a step from the loss of `node` to the takeover of its resources.
fn is_takeover_step(record: &EventRecord, node: &str) -> bool {
    match &record.details {
        Event::Install { left, .. } => left.iter().any(|name| name == node),
        Event::Announce { grant_wait_us } => *grant_wait_us > 0,
        Event::QuorumLost { .. } | Event::LeaseLost | Event::LeaseGained | Event::SoleSurvivor { .. } => true,
        Event::Ordered { .. } => dispatches_fencing(record, node),
        Event::FailoverWaits { .. } | Event::Fenced | Event::FencingFailed { .. } => {
            record.node.as_deref() == Some(node)
        }
        _ => false,
    }
}

/// The takeover steps from `install` back to its announcement, and on to `end`. Later memberships add no lease steps.
fn takeover_steps(
    events: &[EventRecord],
    (begin, install, end): (usize, usize, usize),
    node: &str,
) -> Vec<usize> {
    let next =
        (install + 1..end).find(|at| matches!(events[*at].details, Event::Announce { .. })).unwrap_or(end);
    let is_step = |at: &usize| {
        let is_of_lease = matches!(events[*at].details, Event::Announce { .. } | Event::LeaseGained);
        is_takeover_step(&events[*at], node) && (*at < next || !is_of_lease)
    };
    (begin.min(install)..end.max(install + 1)).filter(is_step).collect()
}

/// What the node `own` cannot know, if its events end without quorum.
pub fn caveat(events: &[EventRecord], own: &str) -> Option<String> {
    (!has_quorum(events))
        .then(|| format!("{own} has no quorum, so it cannot know what the absent nodes have done since"))
}

/// Whether a node has quorum after these events.
fn has_quorum(events: &[EventRecord]) -> bool {
    let last: Option<bool> = events.iter().rev().find_map(|record| match record.details {
        Event::QuorumGained { .. } => Some(true),
        Event::QuorumLost { .. } | Event::DaemonStarted { graceful: false, .. } => Some(false),
        _ => None,
    });
    last.unwrap_or(true)
}
