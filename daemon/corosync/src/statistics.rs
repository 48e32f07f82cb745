//! The daemon's counters. They come from the main loop, so the server asks for them and serves other clients meanwhile.

use std::time::{Duration, Instant};

use ringbeat_control::{LinkReport, PeerTimings, RingReport};

use crate::Engine;

/// After so long without an answer, clients get the previous counters.
const TIMEOUT: Duration = Duration::from_secs(1);

/// One reading.
#[derive(Debug, Default)]
pub struct Statistics {
    /// The heartbeats of each link.
    pub links: Vec<LinkReport>,
    /// Their histograms.
    pub timings: Vec<PeerTimings>,
    /// The ring.
    pub ring: RingReport,
}

/// The latest reading.
#[derive(Debug, Default)]
pub(crate) struct StatisticsCache {
    pub(crate) latest: Statistics,
    received: Option<Instant>,
    requested: Option<Instant>,
}

impl StatisticsCache {
    /// How old the counters may be when they are read.
    pub(crate) const READ_AGE: Duration = Duration::from_millis(250);
    /// The same when they are only tracked.
    pub(crate) const TRACKED_AGE: Duration = Duration::from_millis(1500);

    /// Asks for a new reading if the latest is older than `age`. Returns whether a reader can go on.
    pub(crate) fn refresh(&mut self, age: Duration, now: Instant, engine: &dyn Engine) -> bool {
        if self.received.is_some_and(|at| now < at + age) {
            return true;
        }
        if self.requested.is_none() {
            engine.request_statistics();
        }
        now >= *self.requested.get_or_insert(now) + TIMEOUT
    }

    /// Takes the daemon's answer.
    pub(crate) fn receive(&mut self, reading: Option<Statistics>, now: Instant) {
        (self.received, self.requested) = (Some(now), None);
        if let Some(reading) = reading {
            self.latest = reading;
        }
    }
}
