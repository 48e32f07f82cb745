//! The measurements that `top` and `bench` ask the daemons for.
//!
//! A request travels as a configuration to validate, and each node answers with one finding that holds JSON. An older release
//! finds an error instead. This is no released interface.

mod history;

use std::collections::BTreeMap;
use std::net::IpAddr;

use ringbeat_control::{Client, ClientError, InspectionReport};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use self::history::{EdgeHistory, EdgeRecorder, EdgeSecond, HistorySpan, NodeHistory, PLOT_LEVELS};

/// The text of a request begins with this.
pub const MEASURE_PREFIX: &str = "measure {";

/// A question for the meters of the nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "snake_case")]
pub enum MeasureRequest {
    /// Each node answers with a [`NodeHearing`].
    Links {
        /// Only the daemon that is asked answers, without the ring.
        is_local: bool,
    },
    /// One node answers with a [`NodeHistory`].
    History {
        /// None for the daemon that is asked, without the ring.
        node: Option<String>,
        /// None for the shortest span that shows all that is recorded.
        span: Option<HistorySpan>,
        /// The width of the plots.
        columns: u16,
    },
    /// Each node answers with its [`HostFacts`].
    Host,
    /// A silence is about to begin. The prober answers with a `Result<(), String>`: whether the address answers its probes.
    Arm {
        /// The floating IP whose announcement is to be stamped.
        address: Option<IpAddr>,
        /// Any other probe ends.
        probe: Option<ProbeOrder>,
    },
    /// Each node answers with its [`FailureStamps`] since [`Self::Arm`].
    Stamps {
        /// The node that was silent.
        silenced: String,
    },
}

/// Has a node probe the address of a benchmark.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeOrder {
    /// The prober.
    pub node: String,
    /// By ARP, and not by ping.
    pub is_arp: bool,
    /// The time between two probes.
    pub interval_us: u64,
}

impl MeasureRequest {
    /// The text for `inspect`.
    pub fn encode(&self) -> String {
        format!("measure {}", serde_json::json!(self))
    }

    /// None for any other text, and for a request of a later release.
    pub fn decode(text: &str) -> Option<Self> {
        serde_json::from_str(text.strip_prefix("measure ")?).ok()
    }

    /// Whether it changes nothing and sends no packet to a service.
    pub const fn is_read_only(&self) -> bool {
        matches!(self, Self::Links { .. } | Self::History { .. } | Self::Host)
    }

    /// Whether only the daemon that is asked answers.
    pub const fn is_local(&self) -> bool {
        matches!(self, Self::Links { is_local: true } | Self::History { node: None, .. })
    }

    /// The answers by node. A node that is absent, too old or not concerned has none.
    ///
    /// # Errors
    /// The daemon does not answer.
    pub fn ask<T: DeserializeOwned>(&self, client: &mut Client) -> Result<BTreeMap<String, T>, ClientError> {
        let report: InspectionReport = client.inspect(&self.encode())?;
        let answers = report.findings.into_iter().filter(|finding| !finding.is_error);
        Ok(answers
            .filter_map(|finding| Some((finding.node, serde_json::from_str(&finding.what).ok()?)))
            .collect())
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_is_recognised_and_is_no_configuration() {
        for request in [MeasureRequest::Host, MeasureRequest::Arm { address: None, probe: None }] {
            let text = request.encode();
            assert!(text.starts_with(MEASURE_PREFIX) && crate::validate::parse(&text).is_err(), "{text}");
            assert_eq!(MeasureRequest::decode(&text), Some(request));
        }
    }
}
