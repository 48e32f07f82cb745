//! Common steps of the groups with disks and fencing: the cluster, and writers whose synced lines must survive.

use anyhow::{Result, ensure};

use crate::cluster::TestCluster;

pub(super) const INSTALL_FENCE_AGENT: &str = "install /usr/local/lib/vm-fence /usr/sbin/fence_guest";
/// More than can be in flight when a fault begins.
const NEW_LINES_MIN: usize = 5;

/// Starts Ringbeat with a longer timeout than `cluster setup` allows.
pub(super) fn start_cluster(cluster: &mut TestCluster) -> Result<()> {
    start_cluster_with(cluster, "")
}

/// The same with more keys in `[cluster]`.
pub(super) fn start_cluster_with(cluster: &mut TestCluster, keys: &str) -> Result<()> {
    cluster.run_all("dpkg --install ringbeat_*.deb")?;
    let config = include_str!("../../guest/storage.toml").replace("[cluster]", &format!("[cluster]\n{keys}"));
    cluster.run_all(&format!("cat > /etc/ringbeat/ringbeat.toml <<'EOF'\n{config}EOF"))?;
    cluster
        .run(1, "ringbeat keygen; for n in n2 n3; do scp -p /etc/ringbeat/authkey $n:/etc/ringbeat; done")?;
    cluster.run_all("echo START=yes > /etc/default/ringbeat; systemctl start ringbeatd")?;
    cluster.wait_for_members()
}

/// Applies a cluster configuration. The guests' files are synced first, because they must survive a fencing.
pub(super) fn apply(cluster: &mut TestCluster, configuration: &str) -> Result<()> {
    cluster.run_all("sync")?;
    cluster.run(1, &format!("cat > cluster.toml <<'EOF'\n{configuration}\nEOF"))?;
    // On a busy host the command can time out.
    cluster.wait_until(|cluster| cluster.run(1, "ringbeat config apply cluster.toml")).map(drop)
}

/// The command that starts `guest/writer` on `/mnt/lines`.
pub(super) fn writer(mode: &str) -> String {
    format!(
        "echo 0 > /run/synced; systemd-run --unit writer python3 /usr/local/lib/vm-writer /mnt/lines {mode}"
    )
}

/// Waits until a guest's writer has synced more lines. Returns how many it has synced in all.
pub(super) fn wait_for_writes(cluster: &mut TestCluster, node: usize) -> Result<usize> {
    let before: usize = cluster.run(node, "systemctl --quiet is-active writer; cat /run/synced")?.parse()?;
    let check = format!("synced=$(< /run/synced); echo $synced; [ $synced -ge {} ]", before + NEW_LINES_MIN);
    Ok(cluster.wait_for_command(node, &check)?.parse()?)
}

/// Fails unless the file has a guest's first `synced` lines, once each and in order.
pub(super) fn ensure_lines(file: &str, node: usize, synced: usize) -> Result<()> {
    let prefix = format!("n{node} ");
    let mut numbers = file.lines().filter_map(|line| line.strip_prefix(&prefix));
    for wanted in 1..=synced {
        let found = numbers.next();
        ensure!(found == Some(&wanted.to_string()), "line {wanted} of {synced} from n{node} is {found:?}");
    }
    println!("      all {synced} synced lines of n{node} are in the file");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lost_or_repeated_line_is_detected() {
        ensure_lines("n1 1\nn2 1\nn1 2\nn1 3", 1, 2).unwrap();
        for file in ["n1 1\nn2 2", "n1 1\nn1 3", "n1 1\nn1 1\nn1 2", "n1 1\n\0\0n1 2"] {
            assert!(ensure_lines(file, 1, 2).is_err(), "{file:?}");
        }
    }
}
