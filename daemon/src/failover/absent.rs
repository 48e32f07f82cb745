//! The state file `absent`: the nodes that have shut down or were fenced, so that a restart does not lead to their fencing.
//!
//! It is one line of JSON. Release 0.2.0 wrote one node id on each line, and only on a sole survivor.

use std::path::{Path, PathBuf};

use ringbeat_common::limits::NODES_MAX;
use ringbeat_core::failover::{StoredAbsence, StoredReport};
use serde::{Deserialize, Serialize};

use crate::messages::{MainMessage, StateNow};
use crate::persist::StateFile;

#[derive(Serialize, Deserialize)]
struct Content {
    report: StoredReport,
}

/// The file.
pub(super) struct AbsentFile(PathBuf);

impl AbsentFile {
    pub(super) fn new(state: &Path) -> Self {
        Self(state.join("absent"))
    }

    /// What cannot be read names no node, which costs at most a fencing.
    pub(super) fn read(&self, store: &StateNow) -> StoredAbsence {
        let text = StateFile::durable(&self.0).text();
        let ids = text.lines().filter_map(|line| line.trim().parse::<usize>().ok());
        let ids = ids.filter(|id| store.condition.role.is_sole && (1..=NODES_MAX).contains(id));
        StoredAbsence {
            store_view: store.last_view,
            report: serde_json::from_str(&text)
                .map(|it: Content| it.report)
                .ok()
                .or(text.is_empty().then(StoredReport::default)),
            off: ids.fold(0, |set, id| set | 1 << (id - 1)),
        }
    }

    /// The request to replace it.
    pub(super) fn write(&self, report: StoredReport) -> MainMessage {
        let text = serde_json::to_string(&Content { report }).unwrap_or_default() + "\n";
        MainMessage::Write { path: self.0.clone(), text }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::StateDoor;

    #[test]
    fn the_list_of_release_0_2_0_counts_on_a_sole_survivor_only() {
        let folder = tempfile::tempdir().unwrap();
        std::fs::write(folder.path().join("absent"), "0\n3\n64\n65\nn2\n").unwrap();
        let (file, mut store) = (AbsentFile::new(folder.path()), StateDoor::without_ring().now());
        assert_eq!(file.read(&store).off, 0);
        store.condition.role.is_sole = true;
        assert_eq!(file.read(&store).off, 1 << 63 | 0b100);
        assert_eq!(file.read(&store).report, None, "it is replaced in the first view");
    }
}
