//! The checks of `ringbeat doctor`. Each finding that is not good says how to fix it.

mod client_networks;
mod cluster;
mod databases;
mod datapath;
mod devices;
mod host;
mod kernel;
mod login_sessions;
mod node;
mod nodes;
mod pauses;
mod placement;
mod reachability;
mod readiness;
mod safety;

use serde::Serialize;

pub use self::client_networks::client_network_finding;
pub use self::cluster::{cluster_findings, host_fault_findings};
pub use self::devices::device_findings;
pub use self::kernel::kernel_findings;
pub use self::node::NodeCheck;
pub use self::nodes::node_findings;
pub use self::placement::placement_findings;
pub use self::readiness::readiness_findings;
pub use self::safety::{lease_finding, safety_findings};

/// The result of a check.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Health {
    /// As it should be.
    Good,
    /// It works, with a risk or a limit.
    Warning,
    /// Something that users rely on does not work.
    Bad,
}

impl Health {
    /// Parses the word in `ringbeat -o json doctor`. A newer release's word counts as a warning.
    pub fn of(word: &str) -> Self {
        match word {
            "good" => Self::Good,
            "bad" => Self::Bad,
            _ => Self::Warning,
        }
    }
}

/// A check and its result.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    /// The check's name.
    pub check: String,
    /// Its result.
    pub health: Health,
    /// What was found.
    pub found: String,
    /// How to fix it; a good finding with advice is a note.
    pub advice: String,
}

impl Finding {
    /// A finding with its advice.
    pub fn new(check: &str, health: Health, found: impl Into<String>, advice: impl Into<String>) -> Self {
        Self { check: check.to_owned(), health, found: found.into(), advice: advice.into() }
    }

    /// A check that has passed.
    pub fn good(check: &str, found: impl Into<String>) -> Self {
        Self::new(check, Health::Good, found, "")
    }
}
