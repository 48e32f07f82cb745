//! Recognises a benchmark's silences among a node's events, so that no tool takes them for faults.

use ringbeat_cluster::state::OWN_AUTHOR;
use ringbeat_control::{Event, EventRecord, SilenceMark};
use ringbeat_core::node::admin::SILENCE_MAX_MS;

use crate::event_log::time_of;

/// The longest time from the mark of a silence to the node's return, in ms.
pub const PHASE_MAX_MS: u64 = SILENCE_MAX_MS as u64 + 15_000;
/// A slow link may be heard so long after the node has rejoined over another one, in ms.
pub const LAST_LINK_MS: u64 = 2000;

/// None for an event that neither begins nor ends a silence.
pub fn silence_mark(event: &Event) -> Option<SilenceMark> {
    let Event::ConfigChanged { author, reason, silence, .. } = event else { return None };
    silence.clone().or_else(|| released_mark(reason).filter(|_| author == OWN_AUTHOR))
}

/// The logs of release 0.5.0 have only the reason of the change.
fn released_mark(reason: &str) -> Option<SilenceMark> {
    let mut phases = reason.split("; ");
    let begin = phases.clone().find_map(|phase| phase.strip_prefix("a benchmark silences "));
    let begin: Option<SilenceMark> = begin.map(|node| SilenceMark::Begin(node.to_owned()));
    begin.or_else(|| {
        phases.any(|phase| phase.starts_with("a benchmark has tested ")).then_some(SilenceMark::End)
    })
}

/// The node that a benchmark was silencing at the time of the last of these events.
pub fn silenced_node(events: &[EventRecord]) -> Option<String> {
    let (mark, begun) =
        events.iter().rev().find_map(|record| Some((silence_mark(&record.details)?, record)))?;
    let SilenceMark::Begin(node) = mark else { return None };
    let age_ms: i64 = time_of(events.last()?).as_millisecond() - time_of(begun).as_millisecond();
    (age_ms < PHASE_MAX_MS.cast_signed()).then_some(node)
}
