//! Each node has a control group of its own: the services of labs side by side have the same names.
//!
//! Deliberately not here: control groups of version 1, which the daemons do not use.

use std::{
    fs, io,
    path::{Path, PathBuf},
    thread,
    time::Duration,
};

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
    Some(mount()?.join(home.display().to_string().trim_matches('/').replace('/', "_")))
}

fn mount() -> Option<PathBuf> {
    let mounts = fs::read_to_string("/proc/self/mountinfo").ok()?;
    mounts.lines().find_map(|line| {
        // proc(5): the fifth field is the place; after a lonely hyphen comes the type.
        let (front, back) = line.split_once(" - ")?;
        back.starts_with("cgroup2 ").then(|| front.split(' ').nth(4))?.map(PathBuf::from)
    })
}
