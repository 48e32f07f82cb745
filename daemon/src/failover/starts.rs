//! What was started on this node, and by which definition, for the next daemon.
//!
//! A cgroup tells that processes are left, and not how to stop them in good order; a mounted file system has none at all. So each
//! resource has a file beside the control socket, which counts until the machine's next boot. Whoever finds none, or cannot
//! read it, has cgroups and probes to go by. Deliberately not here: what is noted when ([`StartNote`]).

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use ringbeat_core::failover::{Act, Ended, Key, StartNote};
use ringbeat_core::node::state_files::RuntimeFile;
use ringbeat_policy::desired::{Kind, Resource};
use serde::{Deserialize, Serialize};

use crate::disk::persist::{BOOT_ID, StateFile};

/// One file.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Start {
    /// It was seen to run.
    pub(super) is_finished: bool,
    /// In which boot of the machine, if that is known.
    boot: Option<String>,
    pub(super) resource: Resource,
}

/// The folder.
pub(crate) struct Starts {
    folder: PathBuf,
    boot: Option<String>,
}

impl Starts {
    pub(crate) fn new(control: &Path) -> Self {
        Self { folder: RuntimeFile::Starts.beside(control), boot: fs::read_to_string(BOOT_ID).ok() }
    }

    /// All that can be read, by the names that agents know.
    pub(super) fn read(&self) -> BTreeMap<String, Start> {
        let one = |file: fs::DirEntry| {
            let name = file.file_name().to_str()?.strip_suffix(".toml")?.to_owned();
            let start: Start = toml::from_str(&fs::read_to_string(file.path()).ok()?).ok()?;
            let is_over = matches!((&start.boot, &self.boot), (Some(then), Some(now)) if then != now);
            (!is_over).then_some((name, start))
        };
        fs::read_dir(&self.folder).into_iter().flatten().flatten().filter_map(one).collect()
    }

    /// The files of what an agent or systemd has started, and nobody has stopped.
    pub(crate) fn of_agents(&self) -> Vec<PathBuf> {
        let is_foreign = |start: &Start| !matches!(start.resource.kind, Some(Kind::Address | Kind::Service));
        self.read()
            .iter()
            .filter(|(_, start)| is_foreign(start))
            .map(|(name, _)| self.path(&Key::of(name)))
            .collect()
    }

    /// An act has ended so; none: it is about to begin.
    pub(super) fn note(&self, act: &Act, ended: Option<Ended>) {
        match StartNote::of(act, ended) {
            StartNote::Keep => {}
            StartNote::Write { is_finished } => self.write(&act.key, &act.resource, is_finished),
            StartNote::Forget => self.forget(&act.key),
        }
    }

    /// It does not run here.
    pub(super) fn forget(&self, key: &Key) {
        let _ = fs::remove_file(self.path(key));
    }

    fn write(&self, key: &Key, resource: &Resource, is_finished: bool) {
        let start = Start { is_finished, boot: self.boot.clone(), resource: resource.clone() };
        let write = || {
            // Parameters may be secrets.
            DirBuilder::new().recursive(true).mode(0o700).create(&self.folder)?;
            StateFile::volatile(self.path(key)).write(&toml::to_string(&start).map_err(io::Error::other)?)
        };
        if let Err(error) = write() {
            self.forget(key);
            tracing::warn!(%error, resource = key.resource, folder = %self.folder.display(), "cannot save the resource's start parameters; they will be unknown after ringbeatd restarts");
        }
    }

    fn path(&self, key: &Key) -> PathBuf {
        self.folder.join(format!("{}.toml", key.name()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_note_counts_unless_it_is_of_another_boot() {
        let folder = tempfile::tempdir().expect("a folder");
        let starts = || Starts::new(&folder.path().join("control"));
        for (name, boot) in [("this", starts().boot), ("former", Some("1".to_owned())), ("unknown", None)] {
            Starts { boot, ..starts() }.write(&Key::of(name), &Resource::default(), false);
        }
        assert_eq!(starts().read().into_keys().collect::<Vec<_>>(), ["this", "unknown"]);
    }
}
