//! The file as it is written: serde shapes with the place of each value, and the reading of them.
//!
//! Here text becomes [`RawConfig`], or an error about its form: syntax, unknown and missing keys, wrong types. What
//! the values mean is checked in [`validate`](crate::validate); no default is filled in here. Whole numbers are read as
//! `i128`, so that "too large" is told as a range and not as a type.

use serde::Deserialize;
use toml::Spanned;

use crate::corosync::RawCorosync;
use crate::error::{ConfigError, Place, Source};
use crate::lenient::{self, Problem, ReadError};
use crate::logging::RawLogging;

/// The whole file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawConfig {
    pub(crate) cluster: Spanned<RawCluster>,
    pub(crate) ring: Option<RawRing>,
    pub(crate) quorum: Option<Spanned<RawQuorum>>,
    pub(crate) http: Option<RawHttp>,
    pub(crate) corosync: Option<RawCorosync>,
    pub(crate) logging: Option<RawLogging>,
    #[serde(default)]
    pub(crate) link: Vec<RawLink>,
    #[serde(default)]
    pub(crate) node: Vec<RawNode>,
    #[serde(default)]
    pub(crate) address: Vec<RawService>,
}

/// `[cluster]`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawCluster {
    pub(crate) name: Spanned<String>,
    pub(crate) version: Option<Spanned<i128>>,
    pub(crate) authkey: Option<Spanned<String>>,
    pub(crate) state: Option<Spanned<String>>,
    pub(crate) control: Option<Spanned<String>>,
    pub(crate) datapath: Option<Spanned<String>>,
    pub(crate) daemon_stall_ms: Option<Spanned<i128>>,
    pub(crate) gate_slack_us: Option<Spanned<i128>>,
    pub(crate) clock_drift_percent: Option<Spanned<i128>>,
    pub(crate) node: Option<Spanned<String>>,
    pub(crate) kernel_pacing: Option<bool>,
    pub(crate) realtime: Option<bool>,
    pub(crate) watchdog: Option<Spanned<String>>,
    pub(crate) sysrq: Option<Spanned<String>>,
}

/// `[http]`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawHttp {
    pub(crate) listen: Option<Spanned<String>>,
}

/// `[ring]`.
#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawRing {
    pub(crate) cipher: Option<Spanned<String>>,
    pub(crate) link_mode: Option<Spanned<String>>,
    pub(crate) port: Option<Spanned<i128>>,
    pub(crate) token_ms: Option<Spanned<i128>>,
    pub(crate) token_retransmits_before_loss_const: Option<Spanned<i128>>,
    pub(crate) token_retransmit_us: Option<Spanned<i128>>,
    pub(crate) hold_ms: Option<Spanned<i128>>,
    pub(crate) join_ms: Option<Spanned<i128>>,
    pub(crate) send_join_ms: Option<Spanned<i128>>,
    pub(crate) consensus_ms: Option<Spanned<i128>>,
    pub(crate) merge_ms: Option<Spanned<i128>>,
    pub(crate) downcheck_ms: Option<Spanned<i128>>,
    pub(crate) fail_recv_const: Option<Spanned<i128>>,
    pub(crate) seqno_unchanged_const: Option<Spanned<i128>>,
    pub(crate) window_size: Option<Spanned<i128>>,
    pub(crate) max_messages: Option<Spanned<i128>>,
    pub(crate) miss_count_const: Option<Spanned<i128>>,
    pub(crate) max_network_delay_us: Option<Spanned<i128>>,
    pub(crate) netmtu: Option<Spanned<i128>>,
}

/// `[quorum]`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawQuorum {
    pub(crate) expected_votes: Option<Spanned<i128>>,
    pub(crate) two_node: Option<Spanned<bool>>,
    pub(crate) wait_for_all: Option<Spanned<bool>>,
    pub(crate) last_man_standing: Option<Spanned<bool>>,
    pub(crate) last_man_standing_window_ms: Option<Spanned<i128>>,
    pub(crate) auto_tie_breaker: Option<Spanned<bool>>,
    pub(crate) auto_tie_breaker_node: Option<Spanned<String>>,
    pub(crate) expected_votes_tracking: Option<Spanned<bool>>,
    pub(crate) allow_downscale: Option<Spanned<bool>>,
    pub(crate) device: Option<RawDevice>,
}

/// `[quorum.device]`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawDevice {
    pub(crate) votes: Option<Spanned<i128>>,
    pub(crate) timeout_ms: Option<Spanned<i128>>,
    pub(crate) sync_timeout_ms: Option<Spanned<i128>>,
    pub(crate) master_wins: Option<Spanned<bool>>,
}

/// One `[[link]]`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawLink {
    pub(crate) id: Spanned<i128>,
    pub(crate) interface: Option<Spanned<String>>,
    pub(crate) network: Option<Spanned<String>>,
    pub(crate) port: Option<Spanned<i128>>,
    pub(crate) profile: Option<Spanned<String>>,
    pub(crate) interval_us: Option<Spanned<i128>>,
    pub(crate) count: Option<Spanned<i128>>,
    pub(crate) priority: Option<Spanned<i128>>,
    pub(crate) mcastaddr: Option<Spanned<String>>,
    pub(crate) ttl: Option<Spanned<i128>>,
    pub(crate) ring_port: Option<Spanned<i128>>,
    pub(crate) tune: Option<bool>,
}

/// One `[[node]]`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawNode {
    pub(crate) id: Spanned<i128>,
    pub(crate) name: Spanned<String>,
    pub(crate) addresses: Spanned<Vec<Spanned<String>>>,
    pub(crate) votes: Option<Spanned<i128>>,
    pub(crate) witness: Option<bool>,
    pub(crate) nodeid: Option<Spanned<i128>>,
    pub(crate) corosync_name: Option<Spanned<String>>,
    #[serde(default)]
    pub(crate) ports: Vec<RawPort>,
}

/// One entry of a node's `ports`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawPort {
    pub(crate) link: Spanned<i128>,
    pub(crate) interface: Spanned<String>,
    pub(crate) peer: Option<Spanned<String>>,
}

/// One `[[address]]`.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct RawService {
    pub(crate) address: Spanned<String>,
    pub(crate) interface: Option<Spanned<String>>,
    pub(crate) failback: Option<bool>,
    pub(crate) reset_connections: Option<bool>,
}

impl RawConfig {
    /// Reads the text, or tells what is wrong with its form and where.
    pub(crate) fn read(source: &Source) -> Result<Self, ConfigError> {
        lenient::read(source.inner()).map(|reading| reading.value).map_err(|error| refusal(source, error))
    }
}

fn refusal(source: &Source, ReadError { problem, key, span }: ReadError) -> ConfigError {
    let at = |label: &str| Place::new(source, span.clone().unwrap_or(0..0), label);
    match problem {
        Problem::Syntax(message) => ConfigError::Syntax { message, at: at("here") },
        Problem::UnknownKey(key, known) => {
            let known = known.iter().map(|&known| known.to_owned()).collect();
            ConfigError::UnknownKey { key, known, at: at("not a key of this table") }
        }
        Problem::MissingKey(key @ "cluster") => ConfigError::MissingKey {
            key: key.to_owned(),
            at: Place::new(source, 0..0, "no [cluster] in this file"),
        },
        Problem::MissingKey(key) => ConfigError::MissingKey { key: key.to_owned(), at: at("in this table") },
        Problem::WrongType { found, expected } => {
            ConfigError::WrongType { key, found, at: at(&format!("must be {expected}")), expected }
        }
        Problem::Unclear { cause, help } => ConfigError::Unclear { key, cause, help, at: at("here") },
    }
}
