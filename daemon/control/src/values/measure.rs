//! What `top` and `bench` ask the daemons' meters.

use std::collections::BTreeMap;
use std::net::IpAddr;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::admin::{AdminAction, MemberAnswers};
use crate::{Client, ClientError};

/// A question for the meters of the nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "ask", rename_all = "snake_case")]
pub enum MeasureRequest {
    /// Each node answers with a `NodeHearing`.
    Links {
        /// Only the daemon that is asked answers, without the ring.
        is_local: bool,
    },
    /// One node answers with a `NodeHistory`.
    History {
        /// None for the daemon that is asked, without the ring.
        node: Option<String>,
        /// None for the shortest span that shows all that is recorded.
        span: Option<HistorySpan>,
        /// The width of the plots.
        columns: u16,
    },
    /// Each node answers with its `HostFacts`.
    Host,
    /// A silence is about to begin. The prober answers with a `Result<(), String>`: whether the address answers its probes.
    Arm {
        /// The floating IP whose announcement is to be stamped.
        address: Option<IpAddr>,
        /// Any other probe ends.
        probe: Option<ProbeOrder>,
    },
    /// Each node answers with its `FailureStamps` since [`Self::Arm`].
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
    /// By connections to this port, and by neither of those.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tcp_port: Option<u16>,
    /// The time between two probes.
    pub interval_us: u64,
}

impl MeasureRequest {
    /// Whether it changes nothing and sends no packet to a service.
    pub const fn is_read_only(&self) -> bool {
        matches!(self, Self::Links { .. } | Self::History { .. } | Self::Host)
    }

    /// Whether only the daemon that is asked answers.
    pub const fn is_local(&self) -> bool {
        matches!(self, Self::Links { is_local: true } | Self::History { node: None, .. })
    }

    /// The answers by node. A node that is absent or not concerned has none.
    ///
    /// # Errors
    /// The daemon does not answer.
    pub fn ask<T: DeserializeOwned>(&self, client: &mut Client) -> Result<BTreeMap<String, T>, ClientError> {
        let all: MemberAnswers<T> = client.admin(&AdminAction::Measure { question: self.clone() })?;
        Ok(all.answers)
    }
}

/// How far back a history goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HistorySpan {
    /// Two minutes.
    #[default]
    Minutes,
    /// Two hours.
    Hours,
    /// 24 hours.
    Day,
}

impl HistorySpan {
    /// The shortest first.
    pub const ALL: [Self; 3] = [Self::Minutes, Self::Hours, Self::Day];

    /// The seconds of a bucket, and the number of buckets.
    pub const fn ring(self) -> (u32, usize) {
        match self {
            Self::Minutes => (1, 120),
            Self::Hours => (60, 120),
            Self::Day => (600, 144),
        }
    }

    /// Its length.
    pub const fn seconds(self) -> u32 {
        self.ring().0 * self.ring().1 as u32
    }

    /// The longest one of which so many seconds of data fill a quarter, or else the shortest.
    pub fn fitting(seconds: u32) -> Self {
        Self::ALL.into_iter().rfind(|span| span.seconds() / 4 <= seconds).unwrap_or(Self::Minutes)
    }
}
