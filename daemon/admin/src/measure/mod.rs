//! The answers to a [`MeasureRequest`](ringbeat_control::MeasureRequest), for `top` and `bench`.

mod history;

use serde::{Deserialize, Serialize};

pub use self::history::{EdgeHistory, EdgeRecorder, EdgeSecond, NodeHistory, PLOT_LEVELS};

/// The error of a node that has sent its probes to an address, and got no reply.
pub const NO_ANSWER: &str = "it gets no answer";

/// How one node has heard its peers in the last seconds, for each link that it is on.
pub type NodeHearing = Vec<LinkHearing>;

/// One link of a [`NodeHearing`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LinkHearing {
    /// Its id.
    pub link: u8,
    /// Its timeout.
    pub timeout_us: u64,
    /// The peers that are on it.
    pub peers: Vec<PeerHearing>,
}

/// One peer on one link. The keys are short, because a large cluster sends thousands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerHearing {
    /// The peer's id.
    #[serde(rename = "n")]
    pub id: u8,
    /// Whether it is heard.
    #[serde(rename = "s")]
    pub state: Hearing,
    /// The median round trip of the last second.
    #[serde(rename = "r")]
    pub round_trip_us: u32,
    /// The longest silence.
    #[serde(rename = "g")]
    pub silence_us: u32,
    /// The share of unanswered probes.
    #[serde(rename = "l")]
    pub loss_permille: u16,
}

/// Whether a peer's heartbeats arrive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Hearing {
    /// They do, and prove that it hears this node.
    Up,
    /// They do, but it does not hear this node.
    OneWay,
    /// They do not.
    #[default]
    Down,
}

/// What a report says of a machine.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostFacts {
    /// Of its daemon.
    pub release: String,
    /// The kernel's release.
    pub kernel: String,
    /// Its CPUs.
    pub cpus: usize,
    /// The load average of the last minute.
    pub load: f64,
    /// The longest stall since its daemon started.
    pub stall_max_ms: f64,
    /// All stalls since then.
    pub stalls: u64,
    /// Its links.
    pub links: Vec<LinkFacts>,
}

/// One link of [`HostFacts`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct LinkFacts {
    /// Its id.
    pub link: u8,
    /// Its interface.
    pub interface: String,
    /// That interface's driver.
    pub driver: String,
    /// Where its heartbeats are handled.
    pub hook: String,
    /// The time between two heartbeats.
    pub interval_ms: f64,
    /// Its timeout.
    pub timeout_ms: f64,
}

/// One node's times in a silence, by its own clock, in ns.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct FailureStamps {
    /// This node's clock less that of the silenced node, within half a round trip.
    pub clock_offset_ns: Option<i64>,
    /// On the silenced node: the begin of the silence.
    pub silenced_ns: Option<u64>,
    /// The daemon has learnt that the node is silent on all links.
    pub detected_ns: Option<u64>,
    /// It has installed a view without the node.
    pub view_ns: Option<u64>,
    /// It has the lease of that view.
    pub lease_ns: Option<u64>,
    /// It has announced the address.
    pub announced_ns: Option<u64>,
    /// The resources that have started on it since that view, each with its time.
    #[serde(default)]
    pub starts: Vec<(String, u64)>,
    /// On the prober: the gaps of the address, the oldest first.
    pub gaps: Vec<ClientGap>,
    /// On the prober: the probe still runs and gets answers, so no gap is missing.
    pub is_answered: bool,
}

/// An outage at the prober, in ns.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientGap {
    /// The first answer after it.
    pub to_ns: u64,
    /// Its length.
    pub outage_ns: u64,
    /// The prober's longest stall in it.
    #[serde(default)]
    pub stall_ns: u64,
}
