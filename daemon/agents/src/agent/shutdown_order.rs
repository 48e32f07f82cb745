//! The drop-in that makes systemd leave a unit to the cluster at shutdown.
//!
//! With `Before=` the daemon's unit, systemd stops the unit only after the daemon has ended. That delays the daemon's own stop job too,
//! so the drop-in must be gone before each stop.

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;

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

    fn directory_of(&self, unit: &str) -> PathBuf {
        self.directory.join(format!("{}.d", unit.replace('/', "-")))
    }

    pub(super) fn is_written(&self, unit: &str) -> bool {
        self.directory_of(unit).join(DROP_IN_NAME).exists()
    }

    /// Whether the drop-in would close an ordering cycle, which systemd breaks by dropping any job in it.
    pub(super) fn contradicts(&self, after: &[String]) -> bool {
        after
            .iter()
            .any(|unit| [self.daemon_unit, "multi-user.target", "graphical.target"].contains(&unit.as_str()))
    }

    pub(super) fn write(&self, unit: &str) -> io::Result<()> {
        let directory: PathBuf = self.directory_of(unit);
        let draft: PathBuf = directory.join(format!(".{DROP_IN_NAME}.new"));
        fs::create_dir_all(&directory)?;
        fs::write(
            &draft,
            format!("# Present while Ringbeat runs this unit.\n[Unit]\nBefore={}\n", self.daemon_unit),
        )?;
        fs::set_permissions(&draft, Permissions::from_mode(0o644))?;
        fs::rename(draft, directory.join(DROP_IN_NAME))
    }

    /// Whether there was a drop-in.
    pub(super) fn remove(&self, unit: &str) -> bool {
        fs::remove_file(self.directory_of(unit).join(DROP_IN_NAME)).is_ok()
    }
}
