//! Nobody is told that a change is committed before it is on enough disks.

use ringbeat_cluster::state::Outcome;

use crate::adversaries::state::log::Log;

pub(crate) fn broken(log: &Log) -> Option<String> {
    if let Some(commit) = log.commits.iter().find(|commit| !commit.is_durable) {
        return Some(format!("{commit:?}"));
    }
    let early = |answer: &&crate::adversaries::state::log::Answer| {
        matches!(answer.outcome, Outcome::Committed { .. }) && !answer.is_durable
    };
    log.answers.iter().find(early).map(|answer| format!("{answer:?}"))
}
