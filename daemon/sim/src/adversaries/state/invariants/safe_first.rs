//! No change has its place in a view before all members of that view have received it.

use crate::adversaries::state::log::Log;

pub(crate) fn broken(log: &Log) -> Option<String> {
    log.early.map(|(slot, version)| format!("{slot} has taken {version:?}, which some member lacks"))
}
