//! The freezer's side: which cgroups it freezes.
//!
//! It freezes each service and each unit by itself, because a frozen parent would keep one that is being stopped from thawing. The
//! cgroups of OCF agents and of health checks are never frozen.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use rustix::event::{PollFd, PollFlags, Timespec, poll};
use rustix::fs::{XattrFlags, getxattr, setxattr};
use rustix::process::{Pid, PidfdFlags, Signal, getpid, pidfd_open, pidfd_send_signal};
use rustix::time::{ClockId, clock_gettime};

use super::FreezeState;
use super::unit_stops::UnitStops;
use crate::cgroup::{Cgroup, path_of, started_at};
use crate::leased_unit::SLICE;
use crate::service::keeper::CGROUP;

/// On the cgroup of a service: until when its stop may run without a lease, in ms of the boot-time clock.
const EXEMPT_UNTIL: &str = "user.ringbeat.stopping";
/// On the daemon's cgroup, and followed by the name of its tree: the id and the start time of the freezer's process. The tree itself
/// would not do, because systemd removes it at a restart if only units run.
const FREEZER: &str = "user.ringbeat.freezer";
/// A killed freezer has ended within this time.
const EXIT_WAIT: Timespec = Timespec { tv_sec: 1, tv_nsec: 0 };

/// The services and units of one node.
pub struct FreezableCgroups {
    leased: PathBuf,
    slices: Vec<PathBuf>,
    unit_stops: UnitStops,
    /// None until this process has written it.
    state: Option<FreezeState>,
}

impl FreezableCgroups {
    /// For the services below the gated cgroup `leased`. Starts a thread, which inherits the caller's scheduling.
    pub fn new(leased: PathBuf) -> io::Result<Self> {
        Ok(Self { leased, slices: Vec::new(), unit_stops: UnitStops::start()?, state: None })
    }

    /// Kills the freezer of an earlier daemon, which leaves everything as it is, and takes its place.
    pub fn take_over(&self) {
        let Some((tree, daemon)) = self.leased.parent().and_then(|tree| tree.file_name().zip(tree.parent()))
        else {
            return;
        };
        let attribute: String = format!("{FREEZER}.{}", tree.display());
        if let Some([pid, started]) = numbers(daemon, &attribute).as_deref()
            && let Some(pid) = i32::try_from(*pid).ok().and_then(Pid::from_raw)
            && let Ok(former) = pidfd_open(pid, PidfdFlags::empty())
            && started_at(pid.as_raw_nonzero().get()) == Some(*started)
            && pidfd_send_signal(&former, Signal::KILL).is_ok()
        {
            let _ = poll(&mut [PollFd::new(&former, PollFlags::IN)], Some(&EXIT_WAIT));
        }
        let own: i32 = getpid().as_raw_nonzero().get();
        let name: String = format!("{own} {}", started_at(own).unwrap_or_default());
        let _ = setxattr(daemon, attribute.as_str(), name.as_bytes(), XattrFlags::empty());
    }

    /// Finds the slice of units among the cgroups that have the gate.
    pub fn find_slices(&mut self, gated: &BTreeSet<u64>) {
        self.slices =
            gated.iter().filter_map(|id| path_of(*id).ok()).filter(|path| path.ends_with(SLICE)).collect();
    }

    /// Freezes all services but those that are being stopped, which it thaws. Returns whether one is frozen.
    pub fn freeze_services(&self) -> bool {
        let mut is_any_frozen: bool = false;
        for service in self.services() {
            // Until the label is set, the process may not have executed its program, and holds the daemon's descriptors.
            let is_due: bool =
                service.label().is_some() && !is_exempt(service.path()) && service.is_populated();
            is_any_frozen |= set_frozen(service.path(), is_due) && is_due;
        }
        is_any_frozen
    }

    /// The same for units.
    pub fn freeze_units(&mut self) -> bool {
        let units: Vec<Cgroup> = self.units();
        let stopping: &BTreeSet<u64> = self.unit_stops.among(&units);
        let mut is_any_frozen: bool = false;
        for unit in &units {
            let is_due: bool = unit.is_populated() && unit.id().is_some_and(|id| !stopping.contains(&id));
            is_any_frozen |= set_frozen(unit.path(), is_due) && is_due;
        }
        is_any_frozen
    }

    /// Thaws all services and units.
    pub fn thaw(&mut self) {
        for cgroup in self.services().iter().chain(&self.units()) {
            set_frozen(cgroup.path(), false);
        }
        self.unit_stops.forget();
    }

    /// Tells the daemon. Returns the previous state.
    pub fn publish(&mut self, state: FreezeState) -> Option<FreezeState> {
        if self.state != Some(state) {
            state.write(&self.leased);
        }
        self.state.replace(state)
    }

    fn services(&self) -> Vec<Cgroup> {
        let resources = fs::read_dir(&self.leased).into_iter().flatten().flatten();
        let resources = resources.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        resources.filter_map(|resource| Cgroup::open(resource.path().join(CGROUP)).ok()).collect()
    }

    fn units(&self) -> Vec<Cgroup> {
        self.slices.iter().flat_map(|slice| Cgroup::children(slice)).collect()
    }
}

/// Thaws a service, and keeps the freezer from it for so long. The limit is for a daemon that dies during the stop.
pub(super) fn exempt(service: &Path, patience: Duration) {
    let until_ms: u128 = u128::from(boot_ms()) + patience.as_millis();
    let _ = setxattr(service, EXEMPT_UNTIL, until_ms.to_string().as_bytes(), XattrFlags::empty());
    // If the freezer freezes it again just now, it thaws it in its next pass.
    set_frozen(service, false);
}

fn is_exempt(service: &Path) -> bool {
    matches!(numbers(service, EXEMPT_UNTIL).as_deref(), Some([until_ms]) if boot_ms() < *until_ms)
}

/// False if the cgroup is gone.
fn set_frozen(cgroup: &Path, is_frozen: bool) -> bool {
    let (file, wanted): (PathBuf, &[u8]) =
        (cgroup.join("cgroup.freeze"), if is_frozen { b"1\n" } else { b"0\n" });
    // A write takes the lock of all cgroups, and a read does not.
    fs::read(&file).is_ok_and(|now| now == wanted || fs::write(&file, wanted).is_ok())
}

/// The numbers in an extended attribute.
fn numbers(cgroup: &Path, name: &str) -> Option<Vec<u64>> {
    let mut text = [0; 64];
    let length: usize = getxattr(cgroup, name, &mut text[..]).ok()?;
    str::from_utf8(text.get(..length)?).ok()?.split(' ').map(|word| word.parse().ok()).collect()
}

fn boot_ms() -> u64 {
    let now: Timespec = clock_gettime(ClockId::Boottime);
    now.tv_sec.unsigned_abs() * 1000 + now.tv_nsec.unsigned_abs() / 1_000_000
}
