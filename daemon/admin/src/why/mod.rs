//! `ringbeat why`: the changes of a resource or a node, each as a timeline from the evidence to the action.
//!
//! Each timeline is derived from one node's events, by its own clock. `members` joins the timelines of all nodes.

mod members;
mod node;
mod resource;
#[cfg(test)]
mod tests;

use ringbeat_control::{Event, EventRecord};
use serde::{Deserialize, Serialize};

pub use self::members::{HistoryQuery, NodeHistory, join};
pub use self::node::node_changes;
pub use self::resource::resource_changes;
use crate::event_log::time_of;

/// Evidence older than this, in ms, is not what caused a change of membership.
const EVIDENCE_AGE_MAX_MS: f64 = 30_000.0;

/// The cause of a change whose beginning a node has not seen.
const NO_CAUSE: &str = "no cause was recorded";

/// One change, with its cause.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Change {
    /// When it began, in RFC 3339.
    pub time: String,
    /// When its last step was recorded.
    pub ended: String,
    /// The node that recorded it.
    pub seen_from: String,
    /// The outcome.
    pub summary: String,
    /// What set it off.
    pub cause: String,
    /// The events, oldest first.
    pub timeline: Vec<Step>,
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
    fn new(events: &[EventRecord], mut steps: Vec<usize>, summary: String, cause: String) -> Self {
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
            timeline.push(Step {
                offset_ms,
                kind: record.kind.clone(),
                message: record.message().to_string(),
            });
        }
        // The kernel stamps some events before the daemon records others.
        timeline.sort_by(|one, other| one.offset_ms.total_cmp(&other.offset_ms));
        let ended = events[steps[steps.len() - 1]].wall.clone();
        Self { time: first.wall.clone(), ended, seen_from: String::new(), summary, cause, timeline }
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
    let recent =
        (0..install).rev().take_while(|at| elapsed_ms(&events[*at], &events[install]) < EVIDENCE_AGE_MAX_MS);
    let mut found = None;
    for at in recent {
        let is_of_node = events[at].node.as_deref() == Some(node);
        match &events[at].details {
            // Without a link of its own this node cannot blame the peer.
            Event::Alone => return Some(at),
            Event::NotAlone | Event::DaemonStarted { .. } => break,
            Event::PeerUp | Event::PeerRunning { .. } | Event::RingReachable if is_of_node => break,
            Event::Install { joined, .. } if joined.iter().any(|name| name == node) => break,
            Event::PeerDown { .. }
            | Event::PeerGone
            | Event::PeerFailed
            | Event::PeerLeaving
            | Event::PeerRestarted { .. }
            | Event::RingUnreachable { .. }
            | Event::ConfigDiffers { .. }
            | Event::DuplicatePeer { .. }
            | Event::Fenced
                if is_of_node =>
            {
                found = Some(at);
            }
            _ => {}
        }
    }
    found
}

/// Whether an event is a step from the loss of `node` to the takeover of its resources.
fn is_takeover_step(record: &EventRecord, node: &str) -> bool {
    match &record.details {
        Event::Install { left, .. } => left.iter().any(|name| name == node),
        Event::Announce { grant_wait_us } => *grant_wait_us > 0,
        Event::QuorumLost { .. } | Event::LeaseLost | Event::LeaseGained | Event::SoleSurvivor { .. } => true,
        Event::Ordered { action, target, .. } => action == "fence" && target.as_deref() == Some(node),
        Event::Fenced | Event::FencingFailed { .. } => record.node.as_deref() == Some(node),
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
    (begin..end.max(install + 1)).filter(is_step).collect()
}
