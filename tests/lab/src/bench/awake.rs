//! Keeps the cores awake while something is measured: a core that sleeps deeply takes its time to wake, and that would be
//! measured, too.
//!
//! One loop a core, in SCHED_IDLE, in a process of its own, which is in a control group that is idle as a whole
//! (`cpu.idle`). SCHED_IDLE alone stands back only within its own session: between sessions the kernel shares cores by
//! group (sched(7), "The autogroup feature"), and a loop of the bench would take as much of each core as a node does.

use std::{
    fs,
    path::{Path, PathBuf},
    thread,
};

use anyhow::{Context as _, Result};

use super::subprocess::{self, Subprocess};
use crate::sys::sched::{cores, enter_idle, pin_to};

/// One for all benches that run at the time: the last one that ends removes it.
const GROUP: &str = "ringbeat-awake";

/// The process with the loops. It ends with this.
pub(super) struct Awake {
    process: Subprocess,
}

impl Awake {
    /// Starts it.
    pub(super) fn start() -> Result<Self> {
        Ok(Self { process: Subprocess::start(&["keep-awake"]).context("cannot keep the cores awake")? })
    }
}

impl Drop for Awake {
    fn drop(&mut self) {
        self.process.end();
        remove_group();
    }
}

/// Removes the loops' group, unless others are still in it.
pub(crate) fn remove_group() {
    let Ok(group) = cpu_mount().map(|mount| mount.join(GROUP)) else { return };
    // After an interruption the loops take a moment to exit.
    for _ in 0..20 {
        if !group.exists() || fs::remove_dir(&group).is_ok() {
            return;
        }
        thread::sleep(std::time::Duration::from_millis(10));
    }
}

/// The process itself: until its input ends.
pub fn keep_awake() -> Result<()> {
    let group = cpu_mount()?.join(GROUP);
    fs::create_dir_all(&group).with_context(|| format!("cannot make {}", group.display()))?;
    fs::write(group.join("cpu.idle"), "1").context("cannot make a control group idle")?;
    fs::write(group.join("cgroup.procs"), "0").context("cannot enter the idle control group")?;
    enter_idle().context("cannot enter SCHED_IDLE")?;
    for core in 0..cores() {
        thread::spawn(move || {
            if let Err(error) = pin_to(core) {
                eprintln!("core {core} may fall asleep: {error}");
                return;
            }
            loop {
                std::hint::spin_loop();
            }
        });
    }
    Ok(subprocess::serve()?)
}

/// The mount point of the cgroups that have the `cpu` controller.
pub(crate) fn cpu_mount() -> Result<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mountinfo")?;
    let place = mounts.lines().find_map(shares_cores);
    place.context("this machine has no control groups that share its cores (controller `cpu`)")
}

/// The place of a line of proc_pid_mountinfo(5), if the groups there have shares of the cores.
fn shares_cores(line: &str) -> Option<PathBuf> {
    let (front, back) = line.split_once(" - ")?;
    let place = Path::new(front.split(' ').nth(4)?);
    let (kind, options) = back.split_once(' ')?;
    let shares = match kind {
        "cgroup" => options.split([' ', ',']).any(|option| option == "cpu"),
        "cgroup2" => {
            let given = fs::read_to_string(place.join("cgroup.subtree_control")).unwrap_or_default();
            given.split_whitespace().any(|controller| controller == "cpu")
        }
        _ => false,
    };
    shares.then(|| place.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_groups_that_share_cores_are_found() {
        let line = |kind: &str| format!("45 28 0:30 / /groups/cpu rw,relatime shared:9 - {kind}");
        assert_eq!(shares_cores(&line("cgroup cgroup rw,cpu,cpuacct")), Some("/groups/cpu".into()));
        assert_eq!(shares_cores(&line("cgroup cgroup rw,cpuacct")), None);
        assert_eq!(shares_cores(&line("cgroup cgroup rw,cpuset")), None);
        assert_eq!(shares_cores(&line("tmpfs cpu rw,cpu")), None);
        assert_eq!(shares_cores("nothing of that kind"), None);
    }
}
