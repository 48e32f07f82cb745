//! A runtime drop-in of a systemd unit (systemd.unit(5)).

use std::fs::{self, Permissions};
use std::io;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

/// One file, whether it exists or not.
pub(crate) struct DropIn {
    directory: PathBuf,
    name: &'static str,
}

impl DropIn {
    /// `units` is systemd's directory of runtime units.
    pub(crate) fn new(units: &Path, unit: &str, name: &'static str) -> Self {
        Self { directory: units.join(format!("{}.d", unit.replace('/', "-"))), name }
    }

    pub(crate) fn exists(&self) -> bool {
        self.directory.join(self.name).exists()
    }

    pub(crate) fn write(&self, settings: &str) -> io::Result<()> {
        let draft: PathBuf = self.directory.join(format!(".{}.new", self.name));
        fs::create_dir_all(&self.directory)?;
        fs::write(&draft, format!("# Present while Ringbeat runs this unit.\n{settings}"))?;
        fs::set_permissions(&draft, Permissions::from_mode(0o644))?;
        fs::rename(draft, self.directory.join(self.name))
    }

    /// Whether there was one.
    pub(crate) fn remove(&self) -> bool {
        fs::remove_file(self.directory.join(self.name)).is_ok()
    }
}
