//! The former engine on one node, as that node's daemon observes it.

use ringbeat_policy::desired::MigrationPhase;
use serde::{Deserialize, Serialize};

/// An engine from which Ringbeat can take over.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum EngineKind {
    /// It cannot be suspended, so it may move addresses for as long as it runs.
    Keepalived,
    /// It is suspended by its maintenance mode.
    Pacemaker,
}

impl EngineKind {
    /// Both.
    pub const ALL: [Self; 2] = [Self::Keepalived, Self::Pacemaker];

    /// Its name, and that of its unit.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Keepalived => "keepalived",
            Self::Pacemaker => "pacemaker",
        }
    }
}

/// How far the host steps are on a node. It is on the node's disk until a command has completed them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TakeoverStage {
    /// The former engine may be disabled and suspended.
    Prepared,
    /// Ringbeat has found all resources. The engine is stopped nowhere until all nodes have this stage.
    Verified,
    /// The engine has been stopped on all standbys.
    Retired,
    /// The lone node of a pair has put the engine back to work, and could not store that.
    Resumed,
    /// The daemon has taken the last step.
    Ended,
}

impl TakeoverStage {
    /// The word in the file.
    pub const fn word(self) -> &'static str {
        match self {
            Self::Prepared => "prepared",
            Self::Verified => "verified",
            Self::Retired => "retired",
            Self::Resumed => "resumed",
            Self::Ended => "ended",
        }
    }

    /// The stage with this word.
    pub fn parse(word: &str) -> Option<Self> {
        [Self::Prepared, Self::Verified, Self::Retired, Self::Resumed, Self::Ended]
            .into_iter()
            .find(|stage| stage.word() == word)
    }
}

/// What a node reports of the former engine.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct EngineState {
    /// None if no takeover has touched an engine on this node.
    pub kind: Option<EngineKind>,
    /// It runs here, suspended or not.
    pub is_running: bool,
    /// A takeover has disabled it, and no way back has followed.
    pub is_disabled: bool,
    /// None outside a takeover.
    pub stage: Option<TakeoverStage>,
    /// A command may take host steps here. It needs these nodes.
    pub claim: Option<Vec<String>>,
    /// A host step is under way.
    pub is_busy: bool,
    /// A command runs on this node.
    pub has_command: bool,
    /// The phase that this node has applied.
    pub phase: Option<MigrationPhase>,
    /// Why the daemon's last step has failed.
    pub error: Option<String>,
}

impl EngineState {
    /// Whether host steps remain on this node.
    pub fn is_unfinished(&self) -> bool {
        self.stage.is_some_and(|stage| stage != TakeoverStage::Ended)
    }
}
