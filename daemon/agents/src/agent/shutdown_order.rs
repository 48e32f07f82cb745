//! The drop-in that makes systemd leave a unit to the cluster at shutdown.
//!
//! With `Before=` the daemon's unit, systemd stops the unit only after the daemon has ended. That delays the daemon's own stop job too,
//! so the drop-in must be gone before each stop.

use std::path::PathBuf;
use std::{fs, io};

use super::drop_in::DropIn;

pub(super) const DROP_IN_NAME: &str = "50-ringbeat.conf";

/// Where drop-ins go, and the unit that they name.
#[derive(Clone, Debug)]
pub struct ShutdownOrder {
    /// systemd's directory of runtime units.
    pub directory: PathBuf,
    /// The unit that runs the daemon.
    pub daemon_unit: &'static str,
}

impl ShutdownOrder {
    /// For this process, which may run in place of Corosync.
    pub fn of_this_daemon() -> Self {
        let cgroups: String = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let replaces_corosync: bool = cgroups.split(['/', '\n']).any(|name| name == "corosync.service");
        let daemon_unit: &str = if replaces_corosync { "corosync.service" } else { "ringbeatd.service" };
        Self { directory: "/run/systemd/system".into(), daemon_unit }
    }

    fn drop_in(&self, unit: &str) -> DropIn {
        DropIn::new(&self.directory, unit, DROP_IN_NAME)
    }

    pub(super) fn is_written(&self, unit: &str) -> bool {
        self.drop_in(unit).exists()
    }

    /// Whether the drop-in would close an ordering cycle, which systemd breaks by dropping any job in it.
    pub(super) fn contradicts(&self, after: &[String]) -> bool {
        after
            .iter()
            .any(|unit| [self.daemon_unit, "multi-user.target", "graphical.target"].contains(&unit.as_str()))
    }

    pub(super) fn write(&self, unit: &str) -> io::Result<()> {
        self.drop_in(unit).write(&format!("[Unit]\nBefore={}\n", self.daemon_unit))
    }

    /// Whether there was a drop-in.
    pub(super) fn remove(&self, unit: &str) -> bool {
        self.drop_in(unit).remove()
    }
}
