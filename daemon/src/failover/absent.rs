//! The state file `absent`: the nodes that the sole survivor knows to run nothing, so that it does not fence them after its restart.
//!
//! One line for each node's id. A node is struck out, durably, before this node reports in a view with it. No resource starts in a
//! view before all members have reported, so the file never names a node that runs one.

use std::path::Path;

use ringbeat_common::limits::NODES_MAX;
use ringbeat_core::membership::choice::bits;

use crate::persist::StateFile;

/// The file, and the slots that it names.
#[derive(Debug)]
pub(super) struct AbsentNodes {
    file: StateFile,
    slots: u64,
}

impl AbsentNodes {
    /// A line that cannot be read names no node.
    pub(super) fn open(state: &Path) -> Self {
        let file = StateFile::durable(state.join("absent"));
        let text = file.text();
        let ids = text.lines().filter_map(|line| line.trim().parse::<usize>().ok());
        let slots = ids.filter(|id| (1..=NODES_MAX).contains(id)).fold(0, |set, id| set | 1 << (id - 1));
        Self { file, slots }
    }

    pub(super) const fn slots(&self) -> u64 {
        self.slots
    }

    pub(super) fn set(&mut self, slots: u64) {
        if std::mem::replace(&mut self.slots, slots) == slots {
            return;
        }
        let text: String = bits(slots).map(|slot| format!("{}\n", slot + 1)).collect();
        if let Err(error) = self.file.write(&text) {
            // On a full disk this still works, and costs no more than a fencing after the next restart.
            self.file.remove();
            tracing::warn!(%error, path = %self.file.path().display(), "cannot record the absent nodes");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_valid_ids_are_read_back() {
        let folder = tempfile::tempdir().expect("a folder");
        AbsentNodes::open(folder.path()).set(1 << 63 | 0b10);
        assert_eq!(AbsentNodes::open(folder.path()).slots(), 1 << 63 | 0b10);
        std::fs::write(folder.path().join("absent"), "0\n3\n65\nn2\n").expect("written");
        assert_eq!(AbsentNodes::open(folder.path()).slots(), 0b100);
    }
}
