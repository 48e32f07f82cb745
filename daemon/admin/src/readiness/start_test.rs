//! The request with which a drill has nodes repeat their readiness checks at once.
//!
//! It travels as a configuration to validate, which consists of one comment. So it needs the right to run programs, and a daemon of
//! an earlier release finds no obstacle.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

const PREFIX: &str = "# ringbeat start test ";

/// Asks whether resources could start. Each obstacle is an error finding; a node that needs more time answers with a warning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartTest {
    /// A repeated request with the same id gets the result of the first.
    pub id: u64,
    /// By node.
    pub resources: BTreeMap<String, BTreeSet<String>>,
}

impl StartTest {
    /// The text for `inspect`.
    pub fn encode(&self) -> String {
        format!("{PREFIX}{}\n", serde_json::json!(self))
    }

    /// None for any other text.
    pub fn decode(text: &str) -> Option<Self> {
        serde_json::from_str(text.strip_prefix(PREFIX)?).ok()
    }
}
