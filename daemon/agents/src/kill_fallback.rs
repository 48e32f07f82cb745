//! Kills the processes of a cgroup one by one, on kernels without `cgroup.kill` (before Linux 5.14).

use std::collections::BTreeSet;
use std::path::Path;
use std::{fs, io};

use rustix::process::{Pid, Signal, kill_process};

use crate::cgroup::Cgroup;

/// Only forks that began before the freeze need a second pass. The bound is for a cgroup that could not be frozen.
const PASSES_MAX: usize = 8;

/// Sends SIGKILL to every process in the cgroup and below, and does not wait.
pub(crate) fn kill_each(path: &Path) -> io::Result<()> {
    // A frozen process cannot fork, or exit and free its PID for another. SIGKILL still ends it.
    let freeze = path.join("cgroup.freeze");
    let frozen = fs::write(&freeze, "1");
    let mut killed = BTreeSet::new();
    for _ in 0..PASSES_MAX {
        let before = killed.len();
        kill_new(path, &mut killed);
        if killed.len() == before {
            break;
        }
    }
    // A start that is still under way would otherwise block its thread in vfork.
    frozen.and_then(|()| fs::write(&freeze, "0"))
}

fn kill_new(path: &Path, killed: &mut BTreeSet<i32>) {
    let listed = fs::read_to_string(path.join("cgroup.procs")).unwrap_or_default();
    let new = listed.lines().filter_map(|line| line.parse().ok()).filter(|pid| killed.insert(*pid));
    // A process of another PID namespace is listed as 0, which is no `Pid`.
    for pid in new.filter_map(Pid::from_raw) {
        // It may have ended already.
        let _ = kill_process(pid, Signal::KILL);
    }
    for child in Cgroup::children(path) {
        kill_new(child.path(), killed);
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::process::{Command, Stdio};
    use std::time::{Duration, Instant};

    use super::*;
    use crate::cgroup::{KILL_PATIENCE, Tree, populated};

    #[test]
    fn detached_processes_in_a_nested_cgroup_are_killed() {
        let Ok(tree) = Tree::find(&format!("ringbeat-kill-{}", std::process::id())) else { return };
        let script = "echo $$ > cgroup.procs; for i in 1 2 3; do setsid sleep 60 & done; echo; wait";
        let mut command = Command::new("sh");
        command.args(["-ec", script]).current_dir(tree.leased()).stdout(Stdio::piped());
        let mut shell = command.spawn().unwrap();
        shell.stdout.take().unwrap().read_exact(&mut [0]).unwrap();
        assert!(populated(tree.path()));

        kill_each(tree.path()).unwrap();
        let deadline = Instant::now() + KILL_PATIENCE;
        while populated(tree.path()) {
            assert!(Instant::now() < deadline, "a process is left");
            std::thread::sleep(Duration::from_millis(5));
        }
        assert!(!shell.wait().unwrap().success());
        tree.tidy();
    }
}
