//! What the members tell `cluster takeover`.

use ringbeat_core::node::admin::takeover::TakeoverStage;
use ringbeat_policy::desired::MigrationPhase;
use serde::{Deserialize, Serialize};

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
}
