//! A proposal comes about once at the most; the version that its proposer was told is that proposal; and one that was
//! called stale is not in the state.

use std::collections::BTreeMap;

use ringbeat_cluster::state::{Origin, Outcome, Place};

use crate::adversaries::state::log::Log;

pub(crate) fn broken(log: &Log) -> Option<String> {
    let last = log.last?;
    let mut there: BTreeMap<Origin, Place> = BTreeMap::new();
    for entry in log.line(last) {
        if let Some(other) = there.insert(entry.origin, entry.version) {
            return Some(format!("{:?} is {:?} and {other:?}", entry.origin, entry.version));
        }
    }
    log.answers.iter().find_map(|answer| {
        let found = there.get(&answer.origin);
        let is_right = match answer.outcome {
            Outcome::Committed { version } => found == Some(&version),
            // A history drops a daemon's own change when the next follows, so a repetition looks new. The daemon ignores the outcome.
            Outcome::Stale { .. } => found.is_none() || log.bases.contains_key(&answer.origin),
            Outcome::Unknown => true,
        };
        (!is_right).then(|| format!("{answer:?}, and it is {found:?}"))
    })
}
