//! What `cluster takeover` asks the members.
//!
//! The query travels as a configuration to validate, which consists of one comment. So it needs the right to run programs, and a
//! daemon of an earlier release gives no answer.

use ringbeat_core::node::admin::migration::TakeoverStage;
use ringbeat_core::policy::desired::MigrationPhase;
use serde::{Deserialize, Serialize};

const PREFIX: &str = "# ringbeat takeover query ";
/// The characters of an answer that fit into one finding.
const PART_CHARS: usize = 100;

/// Asks how far each member is.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TakeoverQuery {
    /// The node that is to test the fence devices.
    pub tester: Option<String>,
    /// A repeated query with the same id gets the result of the first one's test.
    pub id: u64,
}

impl TakeoverQuery {
    /// The text for `inspect`.
    pub fn encode(&self) -> String {
        format!("{PREFIX}{}\n", serde_json::json!(self))
    }

    /// None for any other text.
    pub fn decode(text: &str) -> Option<Self> {
        serde_json::from_str(text.strip_prefix(PREFIX)?).ok()
    }
}

/// One member's answer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct TakeoverAnswer {
    /// The phase that it has applied.
    pub phase: Option<MigrationPhase>,
    /// How far its host steps are.
    pub stage: Option<TakeoverStage>,
    /// A takeover has disabled the former engine there.
    pub is_engine_disabled: bool,
    /// That engine runs.
    pub is_engine_running: bool,
    /// A command runs there.
    pub has_command: bool,
    /// Why the daemon's last host step has failed.
    pub step_error: Option<String>,
    /// None until it has tested the fence devices.
    pub fencing_errors: Option<Vec<String>>,
    /// In spite of those, each tested node has a fence level whose devices work.
    pub has_working_levels: bool,
}

impl TakeoverAnswer {
    /// Whether host steps remain.
    pub fn is_unfinished(&self) -> bool {
        self.stage.is_some_and(|stage| stage != TakeoverStage::Ended)
    }

    /// The texts of its findings.
    pub fn encode(&self) -> Vec<String> {
        let characters: Vec<char> = serde_json::json!(self).to_string().chars().collect();
        characters.chunks(PART_CHARS).map(String::from_iter).collect()
    }

    /// Takes those texts, joined.
    pub fn decode(text: &str) -> Option<Self> {
        serde_json::from_str(text).ok()
    }
}
