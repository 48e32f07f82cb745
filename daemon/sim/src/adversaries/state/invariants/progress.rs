//! Once nothing goes wrong any more, a change comes about, and all nodes know of it.

use crate::adversaries::state::log::Log;

pub(crate) fn broken(log: &Log) -> Option<String> {
    log.stuck.clone()
}
