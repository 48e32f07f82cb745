//! This node's answer to `ringbeat why` on any member.

use ringbeat_admin::event_log;
use ringbeat_admin::why::{HistoryQuery, NodeHistory};
use ringbeat_control::{Client, EventLogReport, Request};
use ringbeat_core::failover::inspection::Finding;

use crate::failover::Host;

/// The daemon's memory is locked, and the answer is one message of the ring.
const EVENTS_MAX: usize = 4000;
const ANSWER_BYTES_MAX: usize = 48 << 10;
/// Of the events in memory, only the latest can be missing from a log that works.
const UNWRITTEN_MAX: u32 = 256;

/// A node that cannot read its history does not answer, and `why` reports that.
pub(super) fn answer(host: &Host, query: &HistoryQuery, now_ms: i64) -> Option<Vec<Finding>> {
    let what: Option<String> = search(host, query, now_ms);
    // The heap of this thread would keep the events, in locked memory.
    crate::sys::resident::trim_heaps();
    Some(vec![Finding { what: what?, ..Finding::default() }])
}

fn search(host: &Host, query: &HistoryQuery, now_ms: i64) -> Option<String> {
    let logged = event_log::read_latest(&event_log::directory(&host.state), EVENTS_MAX, |it| query.needs(it));
    let mut client = Client::connect(&host.control).ok()?;
    let log: EventLogReport = client.ask(Request::EventLog).ok()?;
    let is_whole: bool = logged.is_ok() && log.error.is_none() && log.lost == 0;
    let mut recent =
        client.events(None, Some(if is_whole { UNWRITTEN_MAX } else { EVENTS_MAX as u32 })).ok()?;
    recent.retain(|event| query.needs(event));
    let events = event_log::merge(logged.unwrap_or_default(), recent);
    let mut changes = query.answer(&events, &client.status().ok()?.node_name);
    let mut bytes = 0;
    changes.retain(|change| {
        bytes += serde_json::to_vec(change).map_or(0, |text| text.len());
        bytes <= ANSWER_BYTES_MAX
    });
    serde_json::to_string(&NodeHistory { now_ms, changes }).ok()
}
