//! The events of tracks and notify scripts.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_control::ScriptEvent;
use ringbeat_core::node::controller::Controller;

use crate::failures::cut;

/// An event, on its way to the journal.
#[derive(Clone, Debug)]
pub struct ScriptNotice {
    /// Its kind.
    pub event: ScriptEvent,
    /// The node that ran the script.
    pub slot: u8,
    /// The resource of a notify script.
    pub resource: Option<String>,
    /// The track or ping check.
    pub check: Option<String>,
    /// The sentence.
    pub text: String,
}

/// A notify script on this node has ended.
pub fn notify_notice(
    resource: String,
    script: &str,
    result: Result<(), String>,
    controller: &Controller,
) -> ScriptNotice {
    let (slot, node) = (controller.nodes().own, controller.nodes().own_name());
    let (event, outcome) = match result {
        Ok(()) => (ScriptEvent::NotifyDone, format!("succeeded on {node}")),
        Err(error) => (ScriptEvent::NotifyFailed, format!("failed on {node}: {}", cut(&error))),
    };
    let text = format!("the notify script {script} of {resource} {outcome}");
    ScriptNotice { event, slot, resource: Some(resource), check: None, text }
}

/// The changes between two reports of a node's tracks. A track without a result has no entry, and a failing one has its error.
pub(crate) fn track_notices(
    (slot, node): (u8, &str),
    before: &BTreeMap<String, Option<String>>,
    after: &BTreeMap<String, Option<String>>,
) -> Vec<ScriptNotice> {
    let notices = after.iter().filter_map(|(track, error)| {
        let (event, text) = match (before.get(track).is_some_and(Option::is_some), error) {
            (false, Some(error)) => {
                (ScriptEvent::TrackFailed, format!("track {track} fails on {node}: {error}"))
            }
            (true, None) => (ScriptEvent::TrackPassed, format!("track {track} passes on {node} again")),
            _ => return None,
        };
        Some(ScriptNotice { event, slot, resource: None, check: Some(track.clone()), text })
    });
    notices.collect()
}

/// The changes between two reports of a node's failing ping checks.
pub(crate) fn ping_notices(
    (slot, node): (u8, &str),
    before: &BTreeSet<String>,
    after: &BTreeSet<String>,
) -> Vec<ScriptNotice> {
    let failed = after.difference(before).map(|name| {
        (ScriptEvent::PingFailed, name, format!("ping check {name} fails on {node}: no address answers"))
    });
    let passed = before
        .difference(after)
        .map(|name| (ScriptEvent::PingPassed, name, format!("ping check {name} no longer fails on {node}")));
    failed
        .chain(passed)
        .map(|(event, name, text)| ScriptNotice {
            event,
            slot,
            resource: None,
            check: Some(name.clone()),
            text,
        })
        .collect()
}
