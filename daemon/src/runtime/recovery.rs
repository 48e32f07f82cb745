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

/// The sole survivor that this node would wait for after a reboot.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct StoredSurvivor {
    slot: Option<u8>,
    /// The number of the write that ends its role.
    ending: Option<u64>,
}

impl StoredSurvivor {
    pub(super) const fn of(mark: RecoveryMark) -> Self {
        Self { slot: mark.slot(), ending: None }
    }

    pub(super) fn write(&mut self, state: &Path, mark: RecoveryMark, reserve: &Reserve) {
        let number: u64 =
            reserve.write(state.join(NAME), serde_json::to_string(&mark).unwrap_or_default() + "\n");
        *self = match mark.slot() {
            Some(_) => Self::of(mark),
            None => Self { slot: self.slot(reserve), ending: Some(number) },
        };
    }

    pub(super) fn slot(self, reserve: &Reserve) -> Option<u8> {
        self.slot.filter(|_| self.ending.is_none_or(|number| !reserve.is_written(number)))
    }
}
