//! Which cluster the state directory belongs to. The state of another one is set aside at the start, and never deleted.
//!
//! The name and the nodes are in the file `electorate`. The file `cluster` has the ids of the keys.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use ringbeat_config::{Config, KeySet};
use ringbeat_core::node::admin::IdentityChange;
use serde::{Deserialize, Serialize};

use crate::configuration::keys::Keys;
use crate::disk::electorate;
use crate::disk::persist::StateFile;
use crate::process::exit::{Exit, Refusal};
use crate::sys::clock::wall_ns;
use crate::sys::host::hostname;

const FILE: &str = "cluster";
const UUID: &str = "totem.cluster_uuid";
/// The files that belong to one cluster. Those that identify it move last, so an interrupted move is repeated.
pub(super) const CLUSTER_FILES: [&str; 11] = [
    "state.redb",
    "former-keepalived.stage",
    "former-pacemaker.stage",
    "legacy-agents",
    "quorum",
    "absent",
    "recovery",
    "corosync.toml",
    "nodes.toml",
    "electorate",
    FILE,
];

/// The file `cluster`.
#[derive(Serialize, Deserialize)]
struct KeyIds {
    /// The ids are derived with it.
    name: String,
    keys: Vec<u64>,
}

/// The path and the text of the file `cluster`.
pub(crate) fn key_file(config: &Config, keys: &Keys) -> (PathBuf, String) {
    let ids = KeyIds { name: config.cluster().name().to_owned(), keys: keys.held().all().collect() };
    (config.cluster().state().join(FILE), serde_json::to_string(&ids).unwrap_or_default() + "\n")
}

/// Records the keys with which the daemon starts.
pub(crate) fn record_keys(config: &Config, keys: &Keys) -> Result<(), Refusal> {
    let (path, text) = key_file(config, keys);
    let file = StateFile::durable(&path);
    let written = if file.text() == text { Ok(()) } else { file.write(&text) };
    written.map_err(|error| Refusal::because(Exit::State, format!("{}: {error}", path.display())))
}

/// The name of the cluster whose state a directory has.
pub(super) fn recorded_name(directory: &Path) -> Option<String> {
    read_key_ids(directory).map(|ids| ids.name)
}

fn read_key_ids(directory: &Path) -> Option<KeyIds> {
    serde_json::from_str(&StateFile::durable(directory.join(FILE)).text()).ok()
}

/// The cluster that a daemon is about to start in.
pub(crate) struct ClusterIdentity<'a> {
    pub(crate) state: &'a Path,
    pub(crate) name: &'a str,
    pub(crate) keys: &'a KeySet,
    /// None while discovery has yet to find the nodes.
    pub(crate) config: Option<&'a Config>,
}

impl<'a> ClusterIdentity<'a> {
    pub(crate) fn of(config: &'a Config, keys: &'a KeySet) -> Self {
        Self { state: config.cluster().state(), name: config.cluster().name(), keys, config: Some(config) }
    }

    /// The name of the cluster that the state belongs to, if that is another one.
    pub(crate) fn former(&self) -> Option<String> {
        let ids: Option<KeyIds> = read_key_ids(self.state);
        let saved = electorate::saved_config(self.state, hostname().as_deref());
        let name =
            saved.as_ref().map(|it| it.cluster().name()).or(ids.as_ref().map(|it| it.name.as_str()))?;
        let has_other_key = ids.as_ref().is_some_and(|ids| {
            !Keys::derive(self.keys, &ids.name).held().all().any(|id| ids.keys.contains(&id))
        });
        let nodes = |it: &Config| {
            it.nodes().iter().map(|node| (node.id(), node.name().to_owned())).collect::<Vec<_>>()
        };
        let both = saved.as_ref().zip(self.config);
        let has_other_nodes = both.is_some_and(|(saved, next)| nodes(saved) != nodes(next));
        // In a converted corosync.conf the version may be raised for any change.
        let is_successor = both.is_some_and(|(saved, next)| {
            next.corosync().is_none() && next.cluster().version() > saved.cluster().version()
        });
        let uuids = both.and_then(|(saved, next)| saved.cmap_value(UUID).zip(next.cmap_value(UUID)));
        let has_other_uuid = uuids.is_some_and(|(saved, next)| saved != next);
        let is_sample = |it: &Config| {
            let is_loopback =
                it.own().addresses().iter().all(|at| at.ip().is_some_and(|ip| ip.is_loopback()));
            it.corosync().is_some() && name == "debian" && it.nodes().len() == 1 && is_loopback
        };
        let change = IdentityChange {
            name: name != self.name,
            key: has_other_key,
            nodes: has_other_nodes,
            uuid: has_other_uuid,
            is_successor,
            was_sample: saved.as_ref().is_some_and(is_sample),
        };
        change.is_other_cluster().then(|| name.to_owned())
    }

    /// Moves the state of another cluster into a new directory, and says so. The caller holds the lock of the state directory.
    pub(crate) fn set_former_aside(&self) -> Result<Option<String>, Refusal> {
        let Some(name) = self.former() else { return Ok(None) };
        let folder: PathBuf = former_directory(self.state, &name);
        set_all_aside(self.state, &folder).map_err(|error| {
            let text = format!(
                "cannot move the state of the former cluster {name} to {}: {error}",
                folder.display()
            );
            Refusal::because(Exit::State, text)
        })?;
        let text = format!(
            "the state directory belonged to another cluster, {name}; its files are now in {}, and this node has \
             started without a cluster configuration",
            folder.display()
        );
        tracing::warn!("{text}");
        Ok(Some(text))
    }
}

/// A new name for a directory with files that are set aside.
pub(super) fn former_directory(state: &Path, name: &str) -> PathBuf {
    state.join(format!("former-{name}-{}", wall_ns() / 1_000_000))
}

pub(super) fn set_all_aside(state: &Path, folder: &Path) -> io::Result<()> {
    fs::create_dir(folder)?;
    // The store needs its epochs. They stay here too, because leases of the former cluster may not have expired.
    allow_missing(fs::copy(state.join("views"), folder.join("views")).map(drop))?;
    move_files(&CLUSTER_FILES, state, folder)
}

/// Moves those of the files that exist, durably.
pub(super) fn move_files(names: &[&str], from: &Path, to: &Path) -> io::Result<()> {
    for name in names {
        allow_missing(fs::rename(from.join(name), to.join(name)))?;
    }
    [to, from].into_iter().try_for_each(|it| File::open(it)?.sync_all())
}

fn allow_missing(result: io::Result<()>) -> io::Result<()> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}
