//! A change that somebody was told is committed is in the state at the end, whatever has happened since. If the nodes
//! refuse to go on, each disk that has had it since then still has it.

use ringbeat_cluster::state::Outcome;

use crate::adversaries::state::log::Log;

pub(crate) fn broken(log: &Log) -> Option<String> {
    let Some(last) = log.last else { return log.overwritten.clone() };
    let told = log.answers.iter().filter_map(|answer| match answer.outcome {
        Outcome::Committed { version } => Some(version),
        Outcome::Stale { .. } | Outcome::Unknown => None,
    });
    let lost = told
        .chain(log.commits.iter().map(|commit| commit.version))
        .find(|version| !log.has(last, *version))?;
    Some(format!("{lost:?} was committed, and is not in {last:?}"))
}
