//! Adds up events for the snapshot, so that totals outlast the bounded event list.

use std::collections::BTreeMap;

use ringbeat_common::histogram::{bucket, upper_ns};
use ringbeat_control::{Event, EventRecord, EventTotals};
use ringbeat_policy::desired::RESOURCES_MAX;

/// Events that report a failure after missed heartbeats.
pub(super) const DETECTIONS: [&str; 2] = ["link_down", "peer_down"];

/// Running totals of one daemon's events.
#[derive(Clone, Debug, Default)]
pub struct EventCounter {
    pub(super) totals: EventTotals,
    /// When each peer last came up, in ms since 1970.
    joined_ms: BTreeMap<String, u64>,
    starts: MoveCounter,
    promotions: MoveCounter,
}

/// By resource: the id of the node that it was last seen on, and how often that has changed.
#[derive(Clone, Debug, Default)]
struct MoveCounter(BTreeMap<String, (Option<u8>, u64)>);

impl MoveCounter {
    fn note(&mut self, event: &EventRecord) {
        let Some(resource) = &event.resource else { return };
        if let Some((node, moves)) = self.0.get_mut(resource) {
            *moves += u64::from(std::mem::replace(node, event.node_id) != event.node_id);
            return;
        }
        // Removed resources would pile up. To Prometheus this is a counter reset.
        if self.0.len() >= 2 * RESOURCES_MAX {
            self.0.clear();
        }
        self.0.insert(resource.clone(), (event.node_id, 0));
    }

    fn moves(&self, resource: &str) -> u64 {
        self.0.get(resource).map_or(0, |(_, moves)| *moves)
    }
}

impl EventCounter {
    /// Counts one event.
    pub fn count(&mut self, event: &EventRecord) {
        *self.totals.kinds.entry(event.kind.clone()).or_default() += 1;
        match (&event.details, &event.node) {
            (Event::PeerUp, Some(node)) => {
                let time = event.wall.parse::<jiff::Timestamp>().unwrap_or_default();
                self.joined_ms.insert(node.clone(), time.as_millisecond().unsigned_abs());
            }
            (Event::ResourceStarted { .. }, _) => self.starts.note(event),
            (Event::Done { action }, _) if action == "promote" => self.promotions.note(event),
            _ if DETECTIONS.contains(&event.kind.as_str()) && event.evidence.heard_ns != 0 => {
                let latency_ns = event.told_ns.saturating_sub(event.evidence.heard_ns);
                let times = self.totals.detection.entry(event.kind.clone()).or_default();
                times.sum_ns += latency_ns;
                let (bound, buckets) = (upper_ns(bucket(latency_ns)), &mut times.buckets.0);
                match buckets.binary_search_by_key(&bound, |(known, _)| *known) {
                    Ok(at) => buckets[at].1 += 1,
                    Err(at) => buckets.insert(at, (bound, 1)),
                }
            }
            _ => {}
        }
    }

    /// Notes events that were dropped before they could be counted.
    pub fn miss(&mut self, events: u64) {
        self.totals.missed += events;
    }

    pub(super) fn joined_ms(&self, node: &str) -> u64 {
        self.joined_ms.get(node).copied().unwrap_or_default()
    }

    /// Instances of a clone start on many nodes, so only its promotions count.
    pub(super) fn failovers(&self, resource: &str, is_clone: bool) -> u64 {
        if is_clone { &self.promotions } else { &self.starts }.moves(resource)
    }
}
