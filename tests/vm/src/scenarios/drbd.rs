//! Follows docs/how-to/drbd-nfs.md. n3 is also the NFS client, and writes to one locked file through all scenarios.

use anyhow::{Result, ensure};

use super::storage;
use crate::cluster::TestCluster;
use crate::page::{CLIENT, PageSection};

const PAGE: &str = include_str!("../../../../docs/how-to/drbd-nfs.md");
const SERVERS: [usize; 2] = [1, 2];
/// The page assumes that fencing is set up.
const FENCING: &str = r#"[cluster]
stonith_action = "off"
grace_period_ms = 10000
operation_timeout_ms = 180000

[[fence_device]]
name = "power"
agent = "fence_guest"
"#;
/// By default DRBD drops a peer that does not answer within 0.5 s.
const SLOW_DRBD: &str = "echo 'global { usage-count no; }
    common { net { timeout 140; ping-timeout 140; ping-int 15; connect-int 15; } }' > /etc/drbd.d/global_common.conf";
/// The NIC with DRBD's addresses.
const REPLICATION_NIC: &str = "jumbo";

pub(super) fn set_up(cluster: &mut TestCluster) -> Result<()> {
    storage::start_cluster(cluster)?;
    cluster.run_all(storage::INSTALL_FENCE_AGENT)?;
    cluster.run_all(SLOW_DRBD)?;
    PageSection::find(PAGE, "Prepare DRBD")?.follow(cluster)?;
    PageSection::find(PAGE, "Prepare NFS")?.follow(cluster)?;
    let resources = PageSection::find(PAGE, "Configure the cluster")?.blocks("toml");
    storage::apply(cluster, &format!("{FENCING}\n{resources}"))?;
    let (primary, _) = wait_until_mirrored(cluster)?;
    PageSection::find(PAGE, "Mount the export")?.follow(cluster)?;
    cluster.run(CLIENT, &storage::writer("hold"))?;
    ensure_serves(cluster, primary)
}

/// Waits until both disks are up to date, no node is banned and all resources run. Returns the primary and its peer.
fn wait_until_mirrored(cluster: &mut TestCluster) -> Result<(usize, usize)> {
    cluster.wait_for_command(1, "grep ds:UpToDate/UpToDate /proc/drbd")?;
    cluster.wait_for_command(1, "grep Primary /proc/drbd")?;
    cluster.wait_for_command(CLIENT, "list=$(ringbeat constraint); ! grep drbd-fence <<< $list")?;
    let resources = cluster.wait_for_command(
        CLIENT,
        r#"list=$(ringbeat resources); echo "$list"; [[ $list = *"cluster: idle"* ]]"#,
    )?;
    ensure!(!resources.contains("failed"), "an action has failed:\n{resources}");
    let roles = cluster.run_on(SERVERS, "drbdadm role r0")?;
    ensure!(roles.iter().all(|roles| roles.contains("Primary")), "there is no primary:\n{resources}");
    Ok(if roles[0].starts_with("Primary") { (1, 2) } else { (2, 1) })
}

/// The client writes on, and this node has its lock and every line that it has synced.
fn ensure_serves(cluster: &mut TestCluster, node: usize) -> Result<()> {
    let synced = storage::wait_for_writes(cluster, CLIENT)?;
    cluster.run(node, "grep -E 'type: (lock|deleg)' /proc/fs/nfsd/clients/*/states")?;
    storage::ensure_lines(&cluster.run(node, "cat /srv/nfs/export/lines")?, CLIENT, synced)
}

fn wait_for_ban(cluster: &mut TestCluster, node: usize) -> Result<()> {
    let check = format!("ringbeat constraint | grep '^drbd-fence-r0 .* mirror as promoted on n{node}'");
    cluster.wait_for_command(CLIENT, &check).map(drop)
}

pub(super) fn switch_over(cluster: &mut TestCluster) -> Result<()> {
    let (primary, peer) = wait_until_mirrored(cluster)?;
    PageSection::find(PAGE, "Switch over")?.replace("n2", &format!("n{peer}")).follow(cluster)?;
    ensure!(wait_until_mirrored(cluster)? == (peer, primary), "n{primary} is still the primary");
    ensure_serves(cluster, peer)
}

/// The primary's kernel panics. The node is powered off, and stays banned until it has resynchronised.
pub(super) fn crash(cluster: &mut TestCluster) -> Result<()> {
    let (primary, peer) = wait_until_mirrored(cluster)?;
    cluster.guest(primary).crash()?;
    cluster.wait_for_command(peer, "grep ro:Primary/ /proc/drbd")?;
    cluster.guest(primary).ensure_off()?;
    wait_for_ban(cluster, primary)?;
    ensure_serves(cluster, peer)?;
    cluster.power_on()?;
    ensure!(wait_until_mirrored(cluster)? == (peer, primary), "the export has moved back to n{primary}");
    ensure_serves(cluster, peer)
}

/// The primary writes on without replication, and crashes. Only the ban keeps its peer from serving stale data.
pub(super) fn stale_peer(cluster: &mut TestCluster) -> Result<()> {
    let (primary, peer) = wait_until_mirrored(cluster)?;
    cluster.run(peer, &format!("ip link set {REPLICATION_NIC} down"))?;
    wait_for_ban(cluster, peer)?;
    ensure_serves(cluster, primary)?;
    cluster.guest(primary).crash()?;
    cluster.wait_until_off(primary)?;
    cluster.wait_for_command(
        CLIENT,
        &format!(
            r#"list=$(ringbeat resources) || true; echo "$list"
            [[ $list = *"cluster: idle"* ]] && ! grep -E ' n{primary} +(lost|promoted|started) ' <<< $list"#
        ),
    )?;
    // DRBD and its agent still rate the peer's disk as good.
    cluster.run(peer, &format!("ringbeat attribute list n{peer} | grep -E 'master-drbd .* 10000?\\b'"))?;
    cluster.run(peer, "! drbdadm primary r0")?;
    cluster.run(peer, "grep 'ro:Secondary/Unknown ds:UpToDate/DUnknown' /proc/drbd")?;
    cluster.run(peer, &format!("journalctl --sync; journalctl -t ringbeat-drbd | grep 'bans n{peer}'"))?;

    cluster.run(peer, &format!("ip link set {REPLICATION_NIC} up"))?;
    cluster.power_on()?;
    let (serving, _) = wait_until_mirrored(cluster)?;
    ensure_serves(cluster, serving)?;
    if serving == peer { Ok(()) } else { switch_over(cluster) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_page_has_the_sections_that_are_followed() {
        for heading in ["Prepare DRBD", "Prepare NFS", "Mount the export", "Switch over"] {
            assert!(PageSection::find(PAGE, heading).unwrap().commands().is_ok(), "{heading}");
        }
        assert!(
            PageSection::find(PAGE, "Configure the cluster").unwrap().blocks("toml").contains("linbit:drbd")
        );
    }
}
