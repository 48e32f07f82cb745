//! A file system for each node's database, which can be full, and loses what was not synced when its node loses power.

use std::{fs::File, os::fd::AsRawFd as _, path::PathBuf, process::Command};

use anyhow::{Result, ensure};

use super::{Cluster, NODES};

const FILLER: &str = "filler";

/// Outside all nodes.
fn on_machine(script: &str) -> Result<String> {
    let output = Command::new("sh").args(["-ec", script]).output()?;
    ensure!(output.status.success(), "{script}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}

impl Cluster {
    fn image(&self, node: &str) -> PathBuf {
        self.lab.dir().join(format!("disks/{node}.image"))
    }

    fn data_directory(&self) -> &'static str {
        self.installation.directories[0]
    }

    pub(super) fn add_data_disks(&mut self) -> Result<()> {
        self.has_data_disks = true;
        for node in NODES {
            on_machine(&format!("mkfs.ext4 -q -m 0 {:?} 2G", self.image(node)))?;
            self.mount_data_disk(node)?;
        }
        Ok(())
    }

    /// Each boot has a new loop device, because the file system of the last one may not be gone yet. A node has no such device in
    /// its `/dev`.
    pub(super) fn mount_data_disk(&self, node: &str) -> Result<()> {
        let (image, directory) = (self.image(node), self.data_directory());
        let file: PathBuf = image.with_extension("device");
        let device: String = on_machine(&format!(
            "device=$(losetup --find --show {image:?}); rm -f {file:?}; cp -a $device {file:?}; echo $device"
        ))?;
        let mounted = self.shell(
            node,
            true,
            &format!("mount {file:?} {directory}; chown {} {directory}", self.installation.user),
        );
        // It stays until the file system is unmounted.
        on_machine(&format!("losetup --detach {device}"))?;
        mounted.map(drop)
    }

    /// Turns a node off. Its data disk takes no further write, not even of its journal.
    pub(super) fn cut_power(&self, node: &str) -> Result<()> {
        let directory: PathBuf =
            self.lab.node(node)?.root()?.join(self.data_directory().trim_start_matches('/'));
        let disk: Option<File> = self.has_data_disks.then(|| File::open(directory)).transpose()?;
        self.lab.turn_off(node)?;
        if let Some(disk) = disk {
            on_machine(&format!(
                "xfs_io -x -c shutdown /proc/{}/fd/{}",
                std::process::id(),
                disk.as_raw_fd()
            ))?;
        }
        Ok(())
    }

    /// Leaves so much of the disk free, in MiB.
    pub(super) fn narrow_data_disk(&self, node: &str, free_mib: u32) -> Result<()> {
        let directory: &str = self.data_directory();
        let length: String = format!("$(($(df -m --output=avail {directory} | tail -1) - {free_mib}))M");
        self.shell(node, true, &format!("fallocate -l {length} {directory}/{FILLER}")).map(drop)
    }

    /// PostgreSQL has room in its present WAL segment, so a primary is made to need new ones.
    pub(super) fn fill_data_disk(&self, node: &str) -> Result<()> {
        let filler: String = format!("{}/{FILLER}", self.data_directory());
        self.shell(
            node,
            true,
            &format!("fallocate -l 3G {filler} || true; cat /dev/zero > {filler}.rest || true"),
        )?;
        let switch: &str = "for round in 1 2 3 4 5 6; do timeout 2 psql -qc \"SELECT pg_logical_emit_message(false, 'a', 'b'), pg_switch_wal()\"; done; true";
        NODES.iter().try_for_each(|node| self.shell(node, false, switch).map(drop))
    }

    /// Without the sync, a power cut would bring the filler back.
    pub(super) fn free_data_disk(&self, node: &str) -> Result<()> {
        self.shell(node, true, &format!("cd {}; rm -f {FILLER}*; sync .", self.data_directory())).map(drop)
    }
}
