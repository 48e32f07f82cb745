//! The state file `recovery`: the latest recovery that this node knows of, and whether its survivor may still go on alone.

use std::path::Path;

use ringbeat_cluster::membership::RecoveryMark;

use crate::disk::persist::StateFile;
use crate::disk::reserve::Reserve;

const NAME: &str = "recovery";

/// A damaged file counts as none: the other nodes' rows have the mark too.
pub(super) fn read(state: &Path) -> RecoveryMark {
    serde_json::from_str(&StateFile::durable(state.join(NAME)).text()).unwrap_or_default()
}

pub(super) fn write(state: &Path, mark: RecoveryMark, reserve: &Reserve) {
    reserve.write(state.join(NAME), serde_json::to_string(&mark).unwrap_or_default() + "\n");
}
