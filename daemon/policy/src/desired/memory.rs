//! What the cluster remembers of its own past: failures that count, nodes that were lost, whom it has fenced, and what runs without a
//! lease.
//!
//! It stands behind the text of the desired state, beside the [notes](super::notes) of agents, so it outlasts every node. What is
//! true now the nodes tell one another; this is for those who have forgotten it. Deliberately not here: who writes it down, and
//! when; that is the coordinator's.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::resource::is_default;
use super::value::Moment;
use crate::status::{Failed, HardError};

/// Fencings that are remembered, the last ones.
pub const FENCINGS_MAX: usize = 128;
/// Resources that are remembered of a node's last fencing.
const FENCED_RESOURCES_MAX: usize = 32;
/// Resources on one node whose failures are remembered, those that failed last.
pub const FAILURES_MAX: usize = 256;

/// All of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Memory {
    /// By node, then by resource, with the number of the copy as in `web:1`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub failures: BTreeMap<String, BTreeMap<String, Failures>>,
    /// By node, if [`node_failure_threshold`](super::Properties::node_failure_threshold) is set.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub losses: BTreeMap<String, Losses>,
    /// By node: resources that no lease ends there, though it is to keep them single by now.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub unleased: BTreeMap<String, BTreeSet<String>>,
    /// The oldest first.
    #[serde(default, rename = "fencing", skip_serializing_if = "Vec::is_empty")]
    pub fencings: Vec<Fencing>,
}

/// Failures of one resource on one node since somebody cleaned up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Failures {
    /// How many.
    pub count: u32,
    /// It did not start there.
    #[serde(default, skip_serializing_if = "is_default")]
    pub start_failed: bool,
    /// When it last failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<Moment>,
    /// The operation whose `on_fail` still holds, though the resource has been stopped: `stop`, or `standby`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lasting: Option<Failed>,
    /// The ban by its agent's exit code. Release 0.1.0 ignores this key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hard_error: Option<HardError>,
}

/// How often a node was lost since somebody cleaned up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Losses {
    /// Rises with every change: of two that are known the higher one counts.
    pub serial: u64,
    /// How many.
    pub count: u32,
    /// When it was last lost.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last: Option<Moment>,
}

/// A node that was fenced, or could not be.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fencing {
    /// Epoch of the view in which that was told, and its number there: no two have the same.
    pub id: String,
    /// Whom.
    pub node: String,
    /// Who did it.
    pub by: String,
    /// When it ended, in ms since 1970 by the clock of who wrote it down.
    pub time_ms: u64,
    /// It is off.
    pub is_dead: bool,
    /// Why it was wanted.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub why: String,
    /// How it was done, or why not.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub how: String,
    /// The resources that may have run there, the failed ones first. Only a node's last fencing keeps them.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<String>,
    /// The node was not powered on again, because a reboot had not helped.
    #[serde(default, skip_serializing_if = "is_default")]
    pub stays_off: bool,
}

impl Memory {
    /// The last fencing of a node that has succeeded.
    pub fn last_fencing(&self, node: &str) -> Option<&Fencing> {
        self.fencings.iter().rfind(|fencing| fencing.is_dead && fencing.node == node)
    }

    /// There is nothing to remember.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// No more than there is room for: the oldest go.
    pub fn bound(&mut self) {
        let surplus = self.fencings.len().saturating_sub(FENCINGS_MAX);
        self.fencings.drain(..surplus);
        let mut fenced_later = BTreeSet::new();
        for fencing in self.fencings.iter_mut().rev().filter(|fencing| fencing.is_dead) {
            let is_last = fenced_later.insert(fencing.node.clone());
            fencing.resources.truncate(if is_last { FENCED_RESOURCES_MAX } else { 0 });
        }
        for failures in self.failures.values_mut().filter(|failures| failures.len() > FAILURES_MAX) {
            let mut moments: Vec<Option<Moment>> = failures.values().map(|one| one.last).collect();
            moments.sort_unstable();
            let oldest = moments[moments.len() - FAILURES_MAX];
            failures.retain(|_, one| one.last >= oldest);
            while failures.len() > FAILURES_MAX {
                failures.pop_last();
            }
        }
        self.failures.retain(|_, failures| !failures.is_empty());
        self.unleased.retain(|_, resources| !resources.is_empty());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_ones_are_kept() {
        let failures = |number: u64| {
            (
                format!("r{number:04}"),
                Failures { count: 1, last: Some(Moment(number)), ..Failures::default() },
            )
        };
        let fencing = |number: usize| Fencing { id: number.to_string(), ..Fencing::default() };
        let mut memory = Memory {
            failures: [("n1".to_string(), (0..FAILURES_MAX as u64 + 9).map(failures).collect())].into(),
            losses: BTreeMap::new(),
            unleased: [("n1".to_string(), BTreeSet::new())].into(),
            fencings: (0..FENCINGS_MAX + 3).map(fencing).collect(),
        };
        memory.bound();
        assert_eq!((memory.fencings.len(), memory.fencings[0].id.as_str()), (FENCINGS_MAX, "3"));
        let kept = &memory.failures["n1"];
        assert_eq!(
            (kept.len(), kept.contains_key("r0008"), kept.contains_key("r0009")),
            (FAILURES_MAX, false, true)
        );
        assert!(memory.unleased.is_empty());
    }
}
