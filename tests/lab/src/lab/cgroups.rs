//! Each node has a control group of its own: the services of labs side by side have the same names.
//!
//! Deliberately not here: control groups of version 1, which the daemons do not use.

use std::{
    fs, io,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

use rustix::process::{Pid, Signal, kill_process};

/// The last processes of a node take their time to leave their groups.
const LOOK: Duration = Duration::from_millis(10);
const LOOKS: usize = 100;

/// Moves this process, and with it all that it starts from now on, into the node's group. Without control groups of version 2
/// there is none.
pub(super) fn enter(home: &Path) -> io::Result<()> {
    let Some(group) = group(home) else { return Ok(()) };
    fs::create_dir_all(&group)?;
    fs::write(group.join("cgroup.procs"), "0")
}

/// Moves this process, which came into the node from outside, to where process 1 of the node is.
pub(super) fn follow() -> io::Result<()> {
    let first = fs::read_to_string("/proc/1/cgroup")?;
    let path = first.lines().find_map(|line| line.strip_prefix("0::/"));
    let (Some(mount), Some(path)) = (mount(), path) else { return Ok(()) };
    fs::write(mount.join(path).join("cgroup.procs"), "0")
}

/// Removes the group of a node whose processes have all ended, with all groups below it.
pub(super) fn remove(home: &Path) {
    let Some(group) = group(home) else { return };
    for _ in 0..LOOKS {
        remove_all(&group);
        if !group.exists() {
            return;
        }
        thread::sleep(LOOK);
    }
}

/// Kills all processes in and below a group, and removes it.
pub(crate) fn destroy(group: &Path) -> anyhow::Result<()> {
    for _ in 0..30 * LOOKS {
        kill_all(group);
        remove_all(group);
        if !group.exists() {
            return Ok(());
        }
        thread::sleep(LOOK);
    }
    anyhow::bail!("cannot remove the cgroup {}: a process in it does not exit", group.display())
}

fn kill_all(group: &Path) {
    if fs::write(group.join("cgroup.kill"), "1").is_ok() {
        return;
    }
    // Before Linux 5.14.
    let pids = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
    for pid in pids.lines().filter_map(|pid| Pid::from_raw(pid.parse().ok()?)) {
        let _ = kill_process(pid, Signal::KILL);
    }
    let children = fs::read_dir(group).into_iter().flatten().flatten().map(|child| child.path());
    children.filter(|child| child.is_dir()).for_each(|child| kill_all(&child));
}

fn remove_all(group: &Path) {
    for child in fs::read_dir(group).into_iter().flatten().flatten() {
        if child.file_type().is_ok_and(|kind| kind.is_dir()) {
            remove_all(&child.path());
        }
    }
    // One that somebody still dies in is for the next look.
    let _ = fs::remove_dir(group);
}

/// The folder of a node's group.
pub(super) fn group(home: &Path) -> Option<PathBuf> {
    let parent = mount()?.join(crate::sandbox::current().unwrap_or_default());
    Some(parent.join(home.display().to_string().trim_matches('/').replace('/', "_")))
}

/// Where cgroup v2 is mounted.
pub fn mount() -> Option<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    mounts.lines().find_map(|line| {
        // proc(5): the fifth field is the place; after a lonely hyphen comes the type.
        let (front, back) = line.split_once(" - ")?;
        back.starts_with("cgroup2 ").then(|| front.split(' ').nth(4))?.map(PathBuf::from)
    })
}
