//! This node's answer to `ringbeat why` on any member.

use std::sync::atomic::{AtomicUsize, Ordering};

use ringbeat_admin::event_log;
use ringbeat_admin::why::{HistoryQuery, NodeHistory};
use ringbeat_control::Client;
use ringbeat_core::failover::inspection::{Finding, Question};

use crate::failover::Host;
use crate::messages::{FailoverDoor, FailoverMessage};
use crate::sys::clock::wall_ns;

/// The daemon's memory is locked, and the answer is one message of the ring.
const EVENTS_MAX: usize = 4000;
const ANSWER_BYTES_MAX: usize = 48 << 10;
/// On a hung disk each query leaves its thread behind.
const RUNNING_MAX: usize = 4;
static RUNNING: AtomicUsize = AtomicUsize::new(0);

/// A node that cannot read its history does not answer, and `why` reports that.
pub(super) fn start(host: Host, door: FailoverDoor, question: Question, query: HistoryQuery) {
    let now_ms = (wall_ns() / 1_000_000).cast_signed();
    let search = move || {
        if RUNNING.fetch_add(1, Ordering::Relaxed) < RUNNING_MAX
            && let Some(what) = answer(&host, &query, now_ms)
        {
            door.tell(FailoverMessage::Checked {
                question,
                findings: vec![Finding { what, ..Finding::default() }],
            });
        }
        RUNNING.fetch_sub(1, Ordering::Relaxed);
    };
    if let Err(error) =
        std::thread::Builder::new().name("ringbeat-why".to_owned()).stack_size(256 << 10).spawn(search)
    {
        tracing::info!(%error, "cannot start a thread to search the event log");
    }
}

fn answer(host: &Host, query: &HistoryQuery, now_ms: i64) -> Option<String> {
    let logged = event_log::read_latest(&event_log::directory(&host.state), EVENTS_MAX, |it| query.needs(it));
    let mut client = Client::connect(&host.control).ok()?;
    let mut recent = client.events(None, None).ok()?;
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
