//! Gives a node's state directory a small file system of its own, and keeps it full.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Result, ensure};
use rustix::fs::{FallocateFlags, fallocate};
use rustix::mount::{UnmountFlags, unmount};

use super::{Lab, Node};

const FILL_INTERVAL: Duration = Duration::from_millis(5);

/// The file system of a state disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FileSystem {
    /// In memory.
    Tmpfs,
    /// ext4 on a loop device.
    Ext4,
    /// XFS on a loop device.
    Xfs,
}

impl Lab {
    /// Boots every node with such a disk, which outlives later boots. No daemon may run yet.
    pub fn mount_state_disks(&self, kind: FileSystem) -> Result<()> {
        let mount = match kind {
            FileSystem::Tmpfs => "mount -t tmpfs -o size=64m,nr_inodes=256 state var",
            // No blocks are kept for root, which the daemon is.
            FileSystem::Ext4 => "mkfs.ext4 -q -m 0 -b 4096 -N 256 disk 64M && mount -o loop disk var",
            FileSystem::Xfs => "truncate -s 300M disk && mkfs.xfs -q disk && mount -o loop disk var",
        };
        let script = format!("cp -a var var.kept && {mount} && cp -a var.kept/. var");
        for node in self.nodes() {
            let done = Command::new("sh").args(["-c", &script]).current_dir(node.home()).output()?;
            ensure!(done.status.success(), "{script}: {}", String::from_utf8_lossy(&done.stderr));
            self.boot(node.name())?;
        }
        Ok(())
    }
}

/// Unmounts the disk of a node that is to be removed, if it has one.
pub(super) fn remove(home: &Path) {
    let _ = unmount(home.join("var"), UnmountFlags::DETACH);
}

/// A log writer that takes every block and inode that becomes free. Dropping it frees them.
pub struct DiskFiller {
    folder: PathBuf,
    is_over: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

impl DiskFiller {
    /// The disk is full when this returns.
    pub fn start(node: &Node<'_>) -> Result<Self> {
        let is_mounted = fs::metadata(node.var())?.dev() != fs::metadata(node.home())?.dev();
        ensure!(is_mounted, "{} has no state disk of its own", node.name());
        let (folder, is_over) = (node.var().join("logs"), Arc::new(AtomicBool::new(false)));
        fs::create_dir(&folder)?;
        let (log, logs, mut length, mut count) = (File::create(folder.join("log"))?, folder.clone(), 0, 0);
        let mut fill = move || {
            for bytes in [1 << 20, 4096] {
                while fallocate(&log, FallocateFlags::empty(), length, bytes).is_ok() {
                    length += bytes;
                }
            }
            while File::create(logs.join(count.to_string())).is_ok() {
                count += 1;
            }
        };
        fill();
        let ends = Arc::clone(&is_over);
        let thread = thread::spawn(move || {
            while !ends.load(Ordering::Relaxed) {
                fill();
                thread::sleep(FILL_INTERVAL);
            }
        });
        Ok(Self { folder, is_over, thread: Some(thread) })
    }
}

impl Drop for DiskFiller {
    fn drop(&mut self) {
        self.is_over.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
        let _ = fs::remove_dir_all(&self.folder);
    }
}
