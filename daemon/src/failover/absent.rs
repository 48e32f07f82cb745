//! The state file `absent`: the nodes that have shut down or were fenced, so that a restart does not lead to their fencing.
//!
//! It is one line of JSON. Release 0.2.0 wrote one node id on each line, and only on a sole survivor.

use std::path::{Path, PathBuf};

use ringbeat_common::limits::NODES_MAX;
use ringbeat_core::failover::{StoredAbsence, StoredReport};
use serde::{Deserialize, Serialize};

use crate::disk::persist::StateFile;
use crate::messages::{MainMessage, StateNow};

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

    /// Also returns the request to replace a list of release 0.2.0, which could not say when it ceased to hold.
    pub(super) fn read(&self, store: &StateNow) -> (StoredAbsence, Option<MainMessage>) {
        let text = StateFile::durable(&self.0).text();
        let stored = |report: StoredReport| StoredAbsence { store_view: store.last_view, report };
        if text.trim().is_empty() {
            return (stored(StoredReport::default()), None);
        }
        if let Ok(ids) = text.split_whitespace().map(str::parse).collect::<Result<Vec<usize>, _>>() {
            let slots =
                ids.iter().filter(|id| (1..=NODES_MAX).contains(id)).fold(0, |set, id| set | 1 << (id - 1));
            let view = store.last_view.filter(|_| store.condition.role.is_sole);
            let report = view.map(|view| StoredReport::of_fenced(view, slots)).unwrap_or_default();
            return (stored(report.clone()), Some(self.write(report)));
        }
        match serde_json::from_str(&text) {
            Ok(Content { report }) => (stored(report), None),
            Err(error) => {
                tracing::error!(
                    %error,
                    file = %self.0.display(),
                    "cannot read which nodes are off, so an absent node may be fenced; delete the file"
                );
                (stored(StoredReport::default()), None)
            }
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
        std::fs::write(folder.path().join("absent"), "0\n3\n64\n65\n").unwrap();
        let (file, mut store) = (AbsentFile::new(folder.path()), StateDoor::without_ring().now());
        let view = ringbeat_common::view::View::new(7, 0, 1, 5000, 1);
        store.last_view = Some(view);
        assert_eq!(file.read(&store).0.report, StoredReport::default());
        store.condition.role.is_sole = true;
        let (stored, replacement) = file.read(&store);
        assert_eq!(stored.report, StoredReport::of_fenced(view, 1 << 63 | 0b100));
        assert!(replacement.is_some());
    }
}
