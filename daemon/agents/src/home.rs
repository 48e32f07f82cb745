//! What a resource has on this machine: its cgroups, behind the gate and in the open.
//!
//! It has one of them at a time, by what is ordered. If that changes while it runs, it is found where it is, and starts
//! anew where it belongs.

use std::collections::BTreeSet;
use std::io;
use std::path::PathBuf;

use tokio::sync::Mutex;
use tokio::time::timeout;

use crate::cgroup::{Cgroup, KILL_PATIENCE, Tree, parent_of, populated};
use crate::freeze::FreezeWatch;
use crate::orphans::Orphans;
use crate::port_watch::PortWatch;
use crate::run::AT_WORK;
use crate::service::rivals::CheckRivals;

/// The name of the cgroup of a monitor's run ends in this.
pub(crate) const MONITOR_END: &str = "-monitor";
/// Main processes are looked for among so many. A database may have thousands of workers.
const SCANNED_MAX: usize = 256;

/// One resource's.
pub(crate) struct Home {
    resource: String,
    /// None: there are no cgroups on this machine.
    places: Option<Places>,
    /// Whoever holds it runs the program that says whether the service is well.
    pub(crate) check: Mutex<()>,
    pub(crate) orphans: Orphans,
    pub(crate) rivals: CheckRivals,
    pub(crate) freeze: FreezeWatch,
    pub(crate) ports: PortWatch,
}

struct Places {
    open: PathBuf,
    /// None for a fence device.
    gated: Option<PathBuf>,
}

impl Places {
    fn all(&self) -> impl Iterator<Item = &PathBuf> {
        self.gated.iter().chain([&self.open])
    }
}

impl Home {
    pub(crate) fn new(resource: &str, is_device: bool, tree: Option<&Tree>) -> Self {
        let places = tree.map(|tree| {
            if is_device {
                Places { open: tree.device(resource), gated: None }
            } else {
                Places { open: tree.resource(resource, false), gated: Some(tree.resource(resource, true)) }
            }
        });
        let orphans = Orphans::new(
            tree.filter(|_| !is_device).and_then(|tree| tree.id_file(resource)),
            tree.and_then(|tree| tree.observer.clone()),
        );
        Self {
            resource: resource.to_owned(),
            places,
            check: Mutex::new(()),
            orphans,
            rivals: CheckRivals::default(),
            freeze: FreezeWatch::new(tree),
            ports: PortWatch::default(),
        }
    }

    /// The place for one more cgroup of the resource. None where there are none.
    pub(crate) fn room(&self, name: &str, is_gated: bool) -> io::Result<Option<PathBuf>> {
        let Some(places) = &self.places else { return Ok(None) };
        let path = places.gated.as_ref().filter(|_| is_gated).unwrap_or(&places.open);
        Cgroup::make(path.clone())?;
        Ok(Some(path.join(name)))
    }

    /// Those of this name that are there, each with whether it is behind the gate.
    pub(crate) fn find(&self, name: &str) -> Vec<(Cgroup, bool)> {
        let Some(places) = &self.places else { return Vec::new() };
        let there =
            |path: &PathBuf| Some((Cgroup::open(path.join(name)).ok()?, places.gated.as_ref() == Some(path)));
        places.all().filter_map(there).collect()
    }

    /// Ends the runs that a former daemon has left in the middle: nobody will hear how they end, and the next action must not
    /// meet them. What those have started that came to their end stays.
    pub(crate) async fn end_strays(&self) {
        for stray in self.places.iter().flat_map(Places::all).flat_map(|path| Cgroup::children(path)) {
            if stray.label().as_deref() == Some(AT_WORK) {
                tracing::warn!(
                    resource = self.resource,
                    "killing an action that the previous daemon left running"
                );
                if !stray.clear().await {
                    tracing::warn!(resource = self.resource, "some of its processes survived SIGKILL");
                }
            }
        }
    }

    /// Ends all that is in the cgroups of this name. True when nothing is left.
    pub(crate) async fn end(&self, name: &str) -> bool {
        let mut is_clear = true;
        for (cgroup, _) in self.find(name) {
            is_clear &= cgroup.clear().await;
        }
        // What could not be opened was not found.
        is_clear && !self.has_processes(name)
    }

    /// Ends all that runs of the resource, whoever has started it. True when nothing is left.
    pub(crate) async fn clear(&self) -> bool {
        let mut is_clear = true;
        for cgroup in self.places.iter().flat_map(Places::all).flat_map(|path| Cgroup::children(path)) {
            is_clear &= cgroup.clear().await;
        }
        // A program that was to check the service has been called off, and may not have been in any cgroup yet.
        is_clear && timeout(KILL_PATIENCE, self.check.lock()).await.is_ok()
    }

    /// Sends SIGKILL to all that runs of the resource, and does not wait.
    pub(crate) fn kill(&self) {
        for cgroup in self.places.iter().flat_map(Places::all).flat_map(|path| Cgroup::children(path)) {
            let _ = cgroup.kill();
        }
    }

    /// Whether a process is in the cgroups of this name.
    pub(crate) fn has_processes(&self, name: &str) -> bool {
        self.places.iter().flat_map(Places::all).any(|path| populated(&path.join(name)))
    }

    /// The processes that an agent has left running, without their descendants. What a monitor has left is no part of the service.
    pub(crate) fn main_processes(&self) -> Vec<i32> {
        let runs = self.places.iter().flat_map(Places::all).flat_map(|path| Cgroup::children(path));
        let pids: Vec<i32> = runs.filter(|run| !is_monitor(run)).flat_map(|run| run.pids()).collect();
        let all: BTreeSet<i32> = pids.iter().copied().collect();
        // The kernel lists a cgroup's processes in the order in which they have joined it.
        let oldest = pids.into_iter().take(SCANNED_MAX);
        oldest.filter(|pid| parent_of(*pid).is_some_and(|parent| !all.contains(&parent))).collect()
    }

    /// The ids of the cgroups in which a service runs, or an agent has left processes.
    pub(crate) fn run_ids(&self) -> Vec<u64> {
        let runs = self.places.iter().flat_map(Places::all).flat_map(|path| Cgroup::children(path));
        runs.filter(|run| !is_monitor(run)).filter_map(|run| run.id()).collect()
    }

    /// The cgroups behind the gate in which an agent has left processes, without those of monitors.
    pub(crate) fn gated_runs(&self) -> Vec<Cgroup> {
        let runs =
            self.places.iter().flat_map(|places| &places.gated).flat_map(|path| Cgroup::children(path));
        runs.filter(|run| !is_monitor(run) && run.is_populated()).collect()
    }

    /// Whether a process that an agent has started is outside the gate.
    pub(crate) fn runs_in_the_open(&self) -> bool {
        self.places.as_ref().is_some_and(|places| populated(&places.open))
    }

    /// Whether no process of the resource is left.
    pub(crate) fn is_empty(&self) -> bool {
        !self.places.iter().flat_map(Places::all).any(|path| populated(path))
    }

    /// Takes away what is empty.
    pub(crate) fn tidy(&self) {
        for path in self.places.iter().flat_map(Places::all) {
            Cgroup::remove_if_empty(path);
        }
    }
}

fn is_monitor(run: &Cgroup) -> bool {
    run.path().to_str().is_some_and(|path| path.ends_with(MONITOR_END))
}
