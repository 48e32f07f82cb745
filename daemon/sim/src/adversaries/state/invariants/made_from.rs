//! A change follows the version that it was made from, and no other.

use crate::adversaries::state::log::Log;

pub(crate) fn broken(log: &Log) -> Option<String> {
    let (before, entry) = log.entries.values().find(|(before, entry)| *before != entry.change.from)?;
    Some(format!("{entry:?} stands after {before:?}"))
}
