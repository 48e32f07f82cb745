//! Makes a node's state directory refuse every write, also through open files, as a failed disk does. It needs ext4.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};

use super::Node;

/// In the lab's folder: some files may be immutable, and could not be removed.
const MARK: &str = "read-only";

impl Node<'_> {
    /// Sets or clears the immutable flag on all of the state directory.
    pub fn set_read_only(&self, is_read_only: bool) -> Result<()> {
        fs::write(self.home().with_file_name(MARK), "")?;
        // A temporary file of the daemon may vanish meanwhile, so only the result counts.
        let done = Command::new("chattr")
            .args(["-R", if is_read_only { "+i" } else { "-i" }])
            .arg(self.var())
            .output()?;
        let probe = self.var().join("probe");
        let is_writable = fs::write(&probe, "").and_then(|()| fs::remove_file(&probe)).is_ok();
        ensure!(is_writable != is_read_only, "chattr: {}", String::from_utf8_lossy(&done.stderr));
        Ok(())
    }
}

/// Clears the flag in a lab that is to be removed.
pub(super) fn clear(lab: &Path) {
    if lab.join(MARK).exists() {
        let _ = Command::new("chattr").args(["-R", "-i"]).arg(lab).output();
    }
}
