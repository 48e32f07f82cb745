//! Recognises a file's format by its contents.

use std::path::Path;

use crate::error::{ImportError, Location};
use crate::listing::source_command;
use crate::text::{FILE_BYTES_MAX, decode, read_bytes};

/// The formats that can be imported.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    /// corosync.conf of Corosync 1.x, 2.x or 3.x.
    Corosync,
    /// Pacemaker's CIB, as `cibadmin --query` prints it.
    Cib,
    /// keepalived.conf.
    Keepalived,
    /// Heartbeat's ha.cf.
    HaCf,
    /// Heartbeat's haresources.
    Haresources,
}

impl Format {
    /// The largest file of any format, in bytes.
    pub const BYTES_MAX: usize = 16 << 20;

    /// Only a CIB can be that large, because of its operation history.
    pub(crate) fn bytes_max(format: Option<Self>) -> usize {
        if format == Some(Self::Cib) { Self::BYTES_MAX } else { FILE_BYTES_MAX }
    }

    /// The format of a decoded text. A syntax error does not hide it, so that the error can be reported with its line.
    pub fn of(text: &str) -> Option<Self> {
        if text.trim_start().starts_with('<') {
            return (text.contains("<cib") || text.contains("<configuration")).then_some(Self::Cib);
        }
        let is_section = |line: &str| {
            let rest = ["totem", "nodelist", "quorum"].iter().find_map(|name| line.strip_prefix(name));
            rest.is_some_and(|rest| {
                rest.is_empty() || rest.trim_start_matches([' ', '\t', ':']).starts_with('{')
            })
        };
        if is_toml(text) {
            None
        } else if text.lines().map(str::trim).any(is_section) {
            Some(Self::Corosync)
        } else if crate::keepalived::is_keepalived(text) {
            Some(Self::Keepalived)
        } else if source_command(text).is_some() {
            None
        } else if crate::heartbeat::is_ha_cf(text) {
            Some(Self::HaCf)
        } else {
            crate::heartbeat::is_haresources(text).then_some(Self::Haresources)
        }
    }

    /// The format of a regular file. Nothing else is opened, because a pipe can be read only once.
    pub fn of_file(path: &Path) -> Option<Self> {
        let bytes = path.is_file().then(|| read_bytes(path))?.ok()?;
        Self::of(&decode(&bytes, "").ok()?)
    }

    /// As [`Format::of`], with an error for a text in no known format.
    pub fn require(text: &str, file: &str) -> Result<Self, ImportError> {
        Self::of(text).ok_or_else(|| {
if let Some(command) = source_command(text) {
let message = format!("this looks like the output of `{command}`, which cannot be imported");
let help = "run `cibadmin -Q > cib.xml` on a node of the cluster, and import that file";
return Location::of_file(file).error("import.unknown_format", message, help);
}
let message = if text.trim().is_empty() {
                "the file is empty"
            } else {
                "the file's format is not recognised"
            };
            let help = if is_toml(text) {
                "this looks like TOML, which needs no import: validate it with `ringbeat config check`"
            } else {
                "the supported formats are corosync.conf, which has a `totem {` section, the output of `cibadmin --query`, \
                 keepalived.conf, and ha.cf. A haresources file is also read from the directory of ha.cf"
            };
            Location::of_file(file).error("import.unknown_format", message, help)
        })
    }
}

fn is_toml(text: &str) -> bool {
    let first = text.lines().map(str::trim).find(|line| !line.is_empty() && !line.starts_with('#'));
    first.is_some_and(|line| line.starts_with('['))
}
