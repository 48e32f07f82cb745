//! The state behind the screen of `ringbeat top`.

use std::collections::{BTreeMap, VecDeque};

use ringbeat_control::{ClusterSnapshot, EventRecord, PeerTimings};

pub(super) const EVENTS_KEPT: usize = 500;
/// More samples than a sparkline has columns.
const SAMPLES_KEPT: usize = 240;
/// Snapshots come faster during a failover. Samples stay about a second apart.
const SAMPLE_MS: u64 = 900;

/// The heartbeats of one peer on one link during about one second, in ns. A value is none if no heartbeat arrived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TimingSample {
    /// The median.
    pub(super) round_trip: Option<u64>,
    /// The 99th percentile.
    pub(super) jitter: Option<u64>,
    /// The longest gap between two heartbeats.
    pub(super) silence: Option<u64>,
}

/// A part of the screen that scrolls.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Pane {
    Links,
    Resources,
    Events,
}

#[derive(Debug)]
pub(super) struct TopModel {
    pub(super) snapshot: ClusterSnapshot,
    /// Why `snapshot` is no longer updated.
    pub(super) error: Option<String>,
    /// By link and peer, newest first.
    pub(super) samples: BTreeMap<(u8, String), VecDeque<TimingSample>>,
    /// The time and the histograms of the last sample.
    sampled: (u64, Vec<PeerTimings>),
    /// By link and peer: the heartbeats that were lost before `top` started.
    pub(super) lost_before: BTreeMap<(u8, String), u64>,
    /// Newest first.
    pub(super) events: VecDeque<EventRecord>,
    pub(super) focus: Pane,
    /// The first visible line of each pane.
    offsets: [usize; 3],
}

impl TopModel {
    pub(super) fn new(snapshot: ClusterSnapshot) -> Self {
        let lost = snapshot
            .links
            .iter()
            .flat_map(|link| link.peers.iter().map(|peer| ((link.id, peer.name.clone()), peer.lost)));
        Self {
            lost_before: lost.collect(),
            sampled: (snapshot.time_ms, snapshot.timings.clone()),
            snapshot,
            error: None,
            samples: BTreeMap::new(),
            events: VecDeque::new(),
            focus: Pane::Resources,
            offsets: [0; 3],
        }
    }

    pub(super) fn update(&mut self, snapshot: ClusterSnapshot) {
        // A new daemon's histograms start from zero.
        if snapshot.status.incarnation != self.snapshot.status.incarnation {
            self.sampled.1.clear();
            self.lost_before.clear();
        }
        if snapshot.time_ms.abs_diff(self.sampled.0) >= SAMPLE_MS {
            let none = PeerTimings::default();
            for now in &snapshot.timings {
                let before = self
                    .sampled
                    .1
                    .iter()
                    .find(|it| it.link == now.link && it.peer == now.peer)
                    .unwrap_or(&none);
                let samples = self.samples.entry((now.link, now.peer.clone())).or_default();
                samples.push_front(TimingSample {
                    round_trip: now.round_trip.since(&before.round_trip).quantile_ns(500),
                    jitter: now.jitter.since(&before.jitter).quantile_ns(990),
                    silence: now.silence.since(&before.silence).quantile_ns(1000),
                });
                samples.truncate(SAMPLES_KEPT);
            }
            self.sampled = (snapshot.time_ms, snapshot.timings.clone());
        }
        (self.snapshot, self.error) = (snapshot, None);
    }

    pub(super) fn push_event(&mut self, event: EventRecord) {
        self.events.push_front(event);
        self.events.truncate(EVENTS_KEPT);
        // A reader who has scrolled keeps the same lines in view.
        let offset = &mut self.offsets[Pane::Events as usize];
        *offset = offset.saturating_add(usize::from(*offset != 0));
    }

    pub(super) fn focus_next(&mut self) {
        self.focus = match self.focus {
            Pane::Links => Pane::Resources,
            Pane::Resources => Pane::Events,
            Pane::Events => Pane::Links,
        };
    }

    pub(super) fn scroll(&mut self, lines: isize) {
        let offset = &mut self.offsets[self.focus as usize];
        *offset = offset.saturating_add_signed(lines);
    }

    /// The lines of a pane that are in view, when it has `total` and room for `room`.
    pub(super) fn window(&mut self, pane: Pane, total: usize, room: usize) -> std::ops::Range<usize> {
        let offset = &mut self.offsets[pane as usize];
        *offset = (*offset).min(total.saturating_sub(room));
        *offset..total.min(*offset + room)
    }
}
