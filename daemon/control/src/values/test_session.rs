//! Test sessions, which `ringbeat bench` and `ringbeat tune` run beside the real heartbeats.

use serde::{Deserialize, Serialize};

/// Links that one session can watch, summed over its targets.
pub const TEST_LINKS_MAX: usize = 64;
/// Test probes per second that one session may send.
pub const TEST_PROBES_PER_SECOND_MAX: u64 = 48_000;
/// A session that is not polled for this long ends.
pub const TEST_POLL_TIMEOUT_MS: u64 = 2000;

/// What a client asks of a test session. A node runs one session at a time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
pub enum TestStep {
    /// Starts a session.
    Start {
        /// What to watch.
        targets: Vec<TestTarget>,
        /// How often each target falls silent; 0 only counts false alarms.
        runs: u32,
    },
    /// Collects the results so far, and extends the session by [`TEST_POLL_TIMEOUT_MS`].
    Poll {
        /// The session.
        id: u64,
    },
    /// Collects the last results and ends the session.
    Stop {
        /// The session.
        id: u64,
    },
}

/// A peer on some links, which fall silent together.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TestTarget {
    /// The peer's name.
    pub peer: String,
    /// The ids of the links.
    pub links: Vec<u8>,
    /// The profile to test, or since 0.5.0 a timeout such as `50ms`; none for the configured timing of each link.
    #[serde(default)]
    pub profile: Option<String>,
}

/// The answer to every [`TestStep`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TestReport {
    /// The session.
    pub id: u64,
    /// In the order of the request.
    pub targets: Vec<TestTargetReport>,
}

/// The results of one [`TestTarget`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TestTargetReport {
    /// Why the target is not tested, or no longer.
    pub skipped: Option<String>,
    /// It was stopped to protect the real heartbeats, and not because of the peer's state.
    pub is_backed_off: bool,
    /// How often all its links were late at once without a fault.
    pub false_alarms: u64,
    /// In the order of the request.
    pub links: Vec<TestLinkReport>,
}

/// The results of one link of a [`TestTarget`]. Counters run from the start of the session.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TestLinkReport {
    /// The probe interval.
    pub interval_us: u64,
    /// Interval × count.
    pub deadline_us: u64,
    /// Probes sent.
    pub sent: u64,
    /// Answers received.
    pub answered: u64,
    /// How often the link was late without a fault.
    pub false_alarms: u64,
    /// The longest time between two proofs of life.
    pub silence_max_ns: u64,
    /// Stalls of this node that lasted a whole deadline.
    pub stalls: u64,
    /// The longest stall of this node.
    pub stall_max_ns: u64,
    /// The runs since the last poll. All links of a target have the same runs, in the same order.
    pub samples: Vec<TestSample>,
}

/// One detection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TestSample {
    /// From the fault to the timer's verdict.
    pub verdict_ns: u64,
    /// From the fault until the daemon's main loop had the event.
    pub event_ns: u64,
    /// By how much a stall of this node had widened the deadline.
    pub credit_ns: u64,
}
