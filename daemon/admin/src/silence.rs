//! Recognises a benchmark's silences among a node's events, so that no tool takes them for faults.

use ringbeat_cluster::state::OWN_AUTHOR;
use ringbeat_control::{Event, EventRecord};
use ringbeat_core::node::admin::{SILENCE_END_REASON, SILENCE_MAX_MS, SILENCE_REASON};

use crate::event_log::time_of;

/// The longest time from the mark of a silence to the node's return, in ms.
pub const PHASE_MAX_MS: u64 = SILENCE_MAX_MS as u64 + 15_000;
/// A slow link may be heard so long after the node has rejoined over another one, in ms.
pub const LAST_LINK_MS: u64 = 2000;

/// A change of the configuration by which the cluster begins or ends a silence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SilenceMark<'a> {
    /// This node is about to fall silent.
    Begin(&'a str),
    /// It is back, or overdue.
    End,
}

impl<'a> SilenceMark<'a> {
    /// None for any other event.
    pub fn of(event: &'a Event) -> Option<Self> {
        let Event::ConfigChanged { author, reason, .. } = event else { return None };
        let mut phases = reason.split("; ").filter(|_| author == OWN_AUTHOR);
        let begin: Option<Self> =
            phases.clone().find_map(|phase| phase.strip_prefix(SILENCE_REASON)).map(Self::Begin);
        begin.or_else(|| phases.any(|phase| phase.starts_with(SILENCE_END_REASON)).then_some(Self::End))
    }
}

/// For each event, the node that a benchmark was silencing at that time. `after_ms` extends each silence.
pub fn silenced_nodes(events: &[EventRecord], after_ms: u64) -> Vec<Option<&str>> {
    let mut current: Option<(&str, i64)> = None;
    let mut nodes: Vec<Option<&str>> = Vec::with_capacity(events.len());
    for record in events {
        let now_ms = || time_of(record).as_millisecond();
        match SilenceMark::of(&record.details) {
            Some(SilenceMark::Begin(node)) => current = Some((node, now_ms() + PHASE_MAX_MS.cast_signed())),
            Some(SilenceMark::End) => {
                current =
                    current.map(|(node, until_ms)| (node, until_ms.min(now_ms() + after_ms.cast_signed())));
            }
            None => {}
        }
        current = current.filter(|(_, until_ms)| now_ms() < *until_ms);
        nodes.push(current.map(|(node, _)| node));
    }
    nodes
}
