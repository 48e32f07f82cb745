//! GFS2 on the shared disk, with `dlm_controld` under Pacemaker on Ringbeat.
//!
//! All guests append to one file under a POSIX lock. `dlm_controld` passes those locks through a process group.

use anyhow::{Result, ensure};

use super::{corosync, storage};
use crate::cluster::{NODES, TestCluster, other_than};

/// The survivors' clocks drift, so one detects the loss first. The lowest id wins the tie against that survivor,
/// which must not form a view alone.
const VICTIM: usize = 1;
const SURVIVORS: [usize; 2] = [2, 3];
/// The links that udev would make.
const DLM_DEVICES: &str = "mkdir /dev/misc; ln -s ../dlm-control ../dlm-monitor ../dlm_plock /dev/misc";

pub(super) fn set_up(cluster: &mut TestCluster) -> Result<()> {
    corosync::prepare(cluster, include_str!("../../guest/gfs2.conf"))?;
    cluster.run_all(storage::INSTALL_FENCE_AGENT)?;
    cluster.run_all(DLM_DEVICES)?;
    cluster.run(1, "mkfs.gfs2 -O -p lock_dlm -t guests:shared -j 3 -J 16 /dev/vdd")?;
    cluster.run_all("ringbeat-corosync enable; systemctl start pacemaker")?;
    corosync::wait_online(cluster, "ringbeatd")?;
    let xml = include_str!("../../guest/gfs2.xml");
    cluster.run(1, &format!("cibadmin --modify --allow-create --scope configuration --xml-text '{xml}'"))?;
    for node in NODES {
        cluster.wait_for_command(node, "grep ' /mnt gfs2 rw' /proc/mounts")?;
    }
    cluster.run_all("dlm_tool ls | grep -E '^members +1 2 3 *$'")?;
    cluster.run_all(&storage::writer("share"))?;
    for node in NODES {
        let synced = storage::wait_for_writes(cluster, node)?;
        storage::ensure_lines(&cluster.run(other_than(node), "cat /mnt/lines")?, node, synced)?;
    }
    Ok(())
}

/// One node panics while all write. It is powered off, the others replay its journal and go on, and fsck is clean.
pub(super) fn crash(cluster: &mut TestCluster) -> Result<()> {
    let mut synced = vec![(VICTIM, storage::wait_for_writes(cluster, VICTIM)?)];
    cluster.guest(VICTIM).crash()?;
    cluster.wait_until_off(VICTIM)?;
    for node in SURVIVORS {
        synced.push((node, storage::wait_for_writes(cluster, node)?));
    }
    cluster.run_on(
        SURVIVORS,
        &format!("dlm_tool ls | grep -E '^members +{} {} *$'", SURVIVORS[0], SURVIVORS[1]),
    )?;
    let log = cluster.run_on(SURVIVORS, "dmesg | grep gfs2")?.join("\n");
    ensure!(log.contains("Replaying journal"), "no survivor has replayed the journal:\n{log}");

    cluster.run_on(SURVIVORS, "systemctl stop writer")?;
    cluster
        .run(SURVIVORS[0], "crm_resource --resource storage --meta --set-parameter target-role -v Stopped")?;
    for node in SURVIVORS {
        cluster.wait_for_command(node, "! grep gfs2 /proc/mounts && ! pgrep dlm_controld")?;
    }
    let status = cluster.run(SURVIVORS[0], "crm_mon --one-shot")?;
    ensure!(!status.contains("Failed Resource Actions"), "an action has failed:\n{status}");
    cluster.run(SURVIVORS[0], "blockdev --flushbufs /dev/vdd; fsck.gfs2 -n /dev/vdd")?;
    let file = cluster
        .run(SURVIVORS[0], "mount -o ro,lockproto=lock_nolock /dev/vdd /mnt; cat /mnt/lines; umount /mnt")?;
    synced.into_iter().try_for_each(|(node, synced)| storage::ensure_lines(&file, node, synced))
}
