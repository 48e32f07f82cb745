//! A version is one change everywhere, and of two states that were committed one has come from the other: there is no
//! fork.

use ringbeat_cluster::state::Place;

use crate::adversaries::state::log::Log;

pub(crate) fn broken(log: &Log) -> Option<String> {
    if let Some(forked) = &log.forked {
        return Some(forked.clone());
    }
    let mut tip = Place::NONE;
    for commit in &log.commits {
        let (later, earlier) = (tip.max(commit.version), tip.min(commit.version));
        if earlier != Place::NONE && !log.has(later, earlier) {
            return Some(format!(
                "{commit:?}, and {tip:?} was committed before: neither has come from the other"
            ));
        }
        tip = later;
    }
    None
}
