//! The changes of a node: each absence from the cluster, from the evidence to the return.

use ringbeat_control::{Event, EventRecord};

use super::{
    Cause, CauseKind, Change, EVIDENCE_DELAY_MAX_MS, Outcome, cause_of, elapsed_ms, evidence, has_quorum,
    takeover_steps,
};

/// Resource events in one timeline, so that a node with a thousand resources still fits a screen.
const MOVES_MAX: usize = 10;
/// The cause of an absence for which a node has no evidence of its own.
const NO_EVIDENCE: &str =
    "answered heartbeats, but could not stay a member; check the firewalls, and its links to the other nodes";

/// The last `count` changes of `node` as the events of `own` show them, newest first.
pub fn node_changes(events: &[EventRecord], node: &str, own: &str, count: usize) -> Vec<Change> {
    let change =
        |at| if node == own { own_change(events, at, own) } else { peer_change(events, at, node, own) };
    (0..events.len()).rev().filter_map(change).take(count).collect()
}

fn has_joined(record: &EventRecord, node: &str) -> bool {
    matches!(&record.details, Event::Install { joined, .. } if joined.iter().any(|name| name == node))
}

fn has_left(record: &EventRecord, node: &str) -> bool {
    matches!(&record.details, Event::Install { left, .. } if left.iter().any(|name| name == node))
}

fn peer_change(events: &[EventRecord], at: usize, node: &str, own: &str) -> Option<Change> {
    if has_joined(&events[at], node) {
        // A return is the end of the absence before it. Only the first join that the log has stands alone.
        let is_first = !events[..at].iter().rev().any(|it| has_left(it, node) || has_joined(it, node));
        let summary = (format!("{node} joined the cluster"), Outcome::FirstJoin);
        let cause: Cause = (format!("{node} answers heartbeats"), CauseKind::Inferred);
        return is_first.then(|| Change::new((events, own), vec![at], summary, cause));
    }
    if !has_left(&events[at], node) {
        return None;
    }
    let back = (at..events.len()).find(|at| has_joined(&events[*at], node));
    let end = back.unwrap_or(events.len());
    let run_end = (at..end)
        .find(|at| matches!(events[*at].details, Event::DaemonStopping | Event::DaemonStarted { .. }));
    let cause = evidence(events, at, node).unwrap_or(at);
    if cause == at && back.is_some_and(|back| is_regrouping(events, at, back)) {
        return None;
    }
    let mut steps = takeover_steps(events, (cause, at, run_end.unwrap_or(end)), node);
    let is_move = |at: &usize| matches!(&events[*at].details, Event::ResourceStarted { from: Some(from) } if from == node);
    steps.extend((at..end).filter(is_move).take(MOVES_MAX).chain([cause]).chain(back));
    let is_fenced = steps.iter().any(|at| events[*at].details == Event::Fenced);
    let cause: usize = fault_after_return(events, &steps, cause, node).unwrap_or(cause);
    steps.push(cause);
    let how = match (&events[cause].details, is_fenced) {
        (_, true) => "was fenced",
        (Event::PeerLeaving | Event::PeerLeft, false) => "left the cluster",
        _ => "was lost",
    };
    let then = if back.is_some() { "has rejoined" } else { "has not rejoined" };
    let cause: Cause = if cause == at {
        (format!("{node} {NO_EVIDENCE}"), CauseKind::UnexplainedAbsence)
    } else {
        cause_of(events, cause, own)
    };
    let summary: String = if cause.1 == CauseKind::CutOff && !is_fenced {
        format!("{own} lost contact with {node}, which {then}")
    } else {
        format!("{node} {how} and {then}")
    };
    Some(Change::new((events, own), steps, (summary, Outcome::Other), cause))
}

/// The reason for the fencing among `steps`, if the node had only been unheard at `cause`, and its kernel has answered since.
fn fault_after_return(events: &[EventRecord], steps: &[usize], cause: usize, node: &str) -> Option<usize> {
    if !matches!(events[cause].details, Event::PeerDown { .. } | Event::Alone) {
        return None;
    }
    let fencing: usize =
        steps.iter().copied().rfind(|at| matches!(events[*at].details, Event::Ordered { .. }))?;
    (cause..fencing)
        .filter(|at| events[*at].node.as_deref() == Some(node))
        .find(|at| matches!(events[*at].details, Event::PeerFailed | Event::PeerGone))
}

/// Whether a peer was left out only while nodes without quorum found each other. They hear a newcomer one after the other.
fn is_regrouping(events: &[EventRecord], left: usize, back: usize) -> bool {
    let is_brief: bool = elapsed_ms(&events[left], &events[back]) < EVIDENCE_DELAY_MAX_MS;
    is_brief && !has_quorum(&events[..left])
}

/// A node sees its own absence as a start of its daemon, or as the loss of quorum.
fn own_change(events: &[EventRecord], at: usize, own: &str) -> Option<Change> {
    let record = &events[at];
    let node = record.node.as_deref()?;
    let is_end =
        |at: &usize| matches!(events[*at].details, Event::QuorumGained { .. } | Event::DaemonStarted { .. });
    let end = (at + 1..events.len()).find(is_end);
    let gained = end.filter(|end| matches!(events[*end].details, Event::QuorumGained { .. }));
    let is_shutdown = |at: &usize| {
        matches!(
            events[*at].details,
            Event::DaemonStopping | Event::Handover { .. } | Event::DaemonStarted { .. }
        )
    };
    let shutdown = || {
        let last = (0..at).rev().find(is_shutdown)?;
        (!matches!(events[last].details, Event::DaemonStarted { .. })).then_some(last)
    };
    let (cause, summary) = match &record.details {
        Event::DaemonStarted { .. } => (shutdown(), record.message().to_string()),
        Event::DaemonStopping
            if !events[at + 1..].iter().any(|it| matches!(it.details, Event::DaemonStarted { .. })) =>
        {
            (Some(at), format!("{node} is shutting down or has shut down"))
        }
        Event::QuorumLost { .. }
            if shutdown().is_none_or(|at| events[at].details != Event::DaemonStopping) =>
        {
            let install = (0..at).rev().find(|at| matches!(events[*at].details, Event::Install { .. }))?;
            let Event::Install { left, .. } = &events[install].details else { return None };
            let causes: Vec<usize> = left.iter().filter_map(|peer| evidence(events, install, peer)).collect();
            let cause = causes.iter().copied().max().unwrap_or(at);
            let first = causes.iter().copied().min().unwrap_or(install);
            let lease =
                (first..end.unwrap_or(events.len())).find(|at| events[*at].details == Event::LeaseLost);
            let steps = causes.into_iter().chain([install, at]).chain(lease).chain(gained).collect();
            let then = if gained.is_some() { " and has regained it" } else { "" };
            return Some(Change::new(
                (events, own),
                steps,
                (format!("{node} lost quorum{then}"), Outcome::Other),
                cause_of(events, cause, own),
            ));
        }
        _ => return None,
    };
    let inferred = |text: &str| (text.to_owned(), CauseKind::Inferred);
    let steps: Vec<usize> = [at].into_iter().chain(cause).chain(gained).collect();
    let cause: Cause = match cause {
        Some(cause) => cause_of(events, cause, own),
        None if at == 0 => inferred("the log begins with this start"),
        None => inferred("the daemon before it did not shut down cleanly (a crash, a reset or fencing)"),
    };
    Some(Change::new((events, own), steps, (summary, Outcome::Other), cause))
}
