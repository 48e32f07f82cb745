//! The node list on disk, `nodes.toml`, and the state directory of provisional runs.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use ringbeat_cluster::discovery::{NodeList, NodeRecord};
use serde::{Deserialize, Serialize};

use crate::disk::persist::StateFile;
use crate::process::exit::{Exit, Refusal};

const HEAD: &str =
    "# The nodes found by discovery. Do not edit or copy this file; see `ringbeat cluster nodes`.\n";
/// The counters that must keep rising from one provisional run to the next.
const COUNTERS: [&str; 2] = ["incarnation", "views"];

/// The contents of `nodes.toml`.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct StoredList {
    /// This node's id; none if it is not in the list.
    own: Option<u8>,
    #[serde(flatten)]
    pub(super) list: NodeList,
}

impl StoredList {
    pub(super) fn own(&self) -> Option<&NodeRecord> {
        self.list.nodes.iter().find(|node| Some(node.id) == self.own).map(|node| &node.record)
    }
}

pub(super) fn path(state: &Path) -> PathBuf {
    state.join("nodes.toml")
}

pub(super) fn read(state: &Path) -> Result<Option<StoredList>, Refusal> {
    let path = path(state);
    let text = match fs::read_to_string(&path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(Refusal::because(Exit::State, format!("{}: {error}", path.display()))),
        Ok(text) => text,
    };
    let stored = toml::from_str::<StoredList>(&text).ok();
    let stored = stored.filter(|it| it.list.is_valid() && it.own.is_some() == it.own().is_some());
    stored.map(Some).ok_or_else(|| {
        let text = "is damaged; remove it, and this node fetches the node list from its peers";
        Refusal::because(Exit::State, format!("{} {text}", path.display()))
    })
}

pub(super) fn write(state: &Path, list: &NodeList, own: &NodeRecord) -> Result<(), String> {
    let stored = StoredList { own: list.find(own).map(|node| node.id), list: list.clone() };
    let text = toml::to_string(&stored).map_err(io::Error::other);
    let written = text.and_then(|text| StateFile::durable(path(state)).write(&format!("{HEAD}{text}")));
    written.map_err(|error| format!("cannot write {}: {error}", path(state).display()))
}

pub(super) fn provisional(state: &Path) -> PathBuf {
    state.join("provisional")
}

/// Removes what provisional runs have stored, so that no record of their voters binds the next list.
pub(super) fn clear_provisional(state: &Path, keeps_counters: bool) -> Result<(), Refusal> {
    let folder = provisional(state);
    let clear = || {
        if !keeps_counters {
            return fs::remove_dir_all(&folder);
        }
        for entry in fs::read_dir(&folder)? {
            let entry = entry?;
            if entry.file_type()?.is_dir() {
                fs::remove_dir_all(entry.path())?;
            } else if !COUNTERS.iter().any(|name| entry.file_name() == *name) {
                fs::remove_file(entry.path())?;
            }
        }
        Ok(())
    };
    match clear() {
        Err(error) if error.kind() != io::ErrorKind::NotFound => {
            Err(Refusal::because(Exit::State, format!("cannot clear {}: {error}", folder.display())))
        }
        _ => Ok(()),
    }
}
