//! What was started on this node, and by which definition, for the next daemon.
//!
//! A cgroup tells that processes are left, and not how to stop them in good order; a mounted file system has none at all. So each
//! resource has a file beside the control socket, which goes with the machine's boot as the resource does. Whoever finds none, or cannot
//! read it, has cgroups and probes to go by. Deliberately not here: addresses, which end with their daemon or are handed over.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use ringbeat_core::failover::{Act, Ended, Key};
use ringbeat_core::policy::desired::{Kind, Resource};
use ringbeat_core::policy::plan::Task;
use serde::{Deserialize, Serialize};

use super::orders::name_of;

/// One file.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Start {
    /// It was seen to run.
    pub(super) is_finished: bool,
    pub(super) resource: Resource,
}

/// The folder.
pub(super) struct Starts(PathBuf);

impl Starts {
    pub(super) fn new(control: &Path) -> Self {
        Self(control.with_extension("starts"))
    }

    /// All that can be read, by the names that agents know.
    pub(super) fn read(&self) -> BTreeMap<String, Start> {
        let one = |file: fs::DirEntry| {
            let name = file.file_name().to_str()?.strip_suffix(".toml")?.to_owned();
            Some((name, toml::from_str(&fs::read_to_string(file.path()).ok()?).ok()?))
        };
        fs::read_dir(&self.0).into_iter().flatten().flatten().filter_map(one).collect()
    }

    /// An act is about to begin.
    pub(super) fn begin(&self, act: &Act) {
        match act.task {
            Task::Start => self.write(act, false),
            // From here on only a probe can tell where it is.
            Task::MigrateTo => self.forget(&act.key),
            _ => {}
        }
    }

    /// It has ended.
    pub(super) fn end(&self, act: &Act, ended: Ended) {
        let runs = matches!(ended, Ended::Well | Ended::Promoted);
        if act.task == Task::Start && ended == Ended::Refused {
            // Its agent would refuse the stop, too, and the next daemon would not know that that is harmless.
            self.forget(&act.key);
        } else if act.task == Task::Start
            || runs && matches!(act.task, Task::Probe | Task::MigrateFrom | Task::Reload)
        {
            self.write(act, runs);
        }
    }

    /// It does not run here.
    pub(super) fn forget(&self, key: &Key) {
        let _ = fs::remove_file(self.path(key));
    }

    fn write(&self, act: &Act, is_finished: bool) {
        if act.resource.kind == Some(Kind::Address) {
            return;
        }
        let (start, fresh) =
            (Start { is_finished, resource: Resource::clone(&act.resource) }, self.0.join("new"));
        let write = || {
            // Parameters may be secrets.
            DirBuilder::new().recursive(true).mode(0o700).create(&self.0)?;
            fs::write(&fresh, toml::to_string(&start).map_err(io::Error::other)?)?;
            fs::rename(&fresh, self.path(&act.key))
        };
        if let Err(error) = write() {
            self.forget(&act.key);
            tracing::warn!(%error, resource = act.key.resource, folder = %self.0.display(), "the next daemon will not know how it was started");
        }
    }

    fn path(&self, key: &Key) -> PathBuf {
        self.0.join(format!("{}.toml", name_of(key)))
    }
}
