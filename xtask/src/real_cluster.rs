//! Refuses to test on a node of a real cluster. Tests occupy every core at real-time priority, which could get it fenced.

use std::fs;
use std::path::Path;

use anyhow::{Result, bail};

const DAEMONS: [&str; 7] =
    ["ringbeatd", "corosync", "corosync-qnetd", "pacemakerd", "pacemaker-remot", "sbd", "keepalived"];
/// A node in maintenance runs resources without a daemon. No package ships these files.
const KEYS: [&str; 3] = ["etc/ringbeat/authkey", "etc/corosync/authkey", "etc/ha.d/authkeys"];
/// Part of the name of every cgroup of a lab or a sandbox.
const LAB: &str = "ringbeat-lab";

pub(crate) fn refuse() -> Result<()> {
    match evidence(Path::new("/")) {
        Some(found) => bail!(
            "this machine is a cluster node: {found}. The tests' load could get it fenced; run them on another machine"
        ),
        None => Ok(()),
    }
}

fn evidence(root: &Path) -> Option<String> {
    let mut processes = fs::read_dir(root.join("proc")).into_iter().flatten().flatten();
    let daemon = processes.find_map(|process| {
        let read = |file| fs::read_to_string(process.path().join(file)).ok();
        let name = read("comm")?.trim_end().to_owned();
        let is_real = DAEMONS.contains(&name.as_str()) && !read("cgroup")?.contains(LAB);
        is_real.then(|| format!("{name} is running as process {}", process.file_name().display()))
    });
    daemon.or_else(|| {
        KEYS.iter().find(|key| root.join(key).exists()).map(|key| format!("it has the key /{key}"))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_daemon_outside_the_labs_or_a_key_is_evidence() {
        let root = tempfile::tempdir().unwrap();
        let after = |path: &str, text: &str| {
            let path = root.path().join(path);
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(path, text).unwrap();
            evidence(root.path())
        };
        after("etc/corosync/corosync.conf", "Debian's sample");
        after("proc/7/comm", "corosync\n");
        assert_eq!(after("proc/7/cgroup", "0::/src_target_ringbeat-lab_demo_n1\n"), None);
        assert_eq!(after("etc/ringbeat/authkey", "").unwrap(), "it has the key /etc/ringbeat/authkey");
        let found = after("proc/7/cgroup", "0::/system.slice/corosync.service\n");
        assert_eq!(found.unwrap(), "corosync is running as process 7");
    }
}
