//! `HA_RSCTMP`: the directory in which OCF agents keep their state.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::{Path, PathBuf};

use ringbeat_control::SOCKET_PATH;
use ringbeat_core::node::state_files::RuntimeFile;

/// The agents' own default. Every user can enter it, and it has the state of resources that Pacemaker has started.
const STANDARD: &str = "/run/resource-agents";

/// The directory for the daemon with this control socket. Further daemons on a host keep theirs apart, beside their sockets.
pub(super) fn directory(control: &Path) -> PathBuf {
    let own = RuntimeFile::Agents.beside(control);
    if control == Path::new(SOCKET_PATH)
        && let Err(error) = link(&own, Path::new(STANDARD))
    {
        tracing::warn!(%error, "cannot use {STANDARD}; agents keep their state in {}", own.display());
    }
    fs::read_link(&own).unwrap_or(own)
}

/// Older releases use `own`. The link lets them find the state after a downgrade. If one of them has created the directory, its
/// resources may still run, so the directory stays in use until the next boot.
fn link(own: &Path, standard: &Path) -> io::Result<()> {
    if own.symlink_metadata().is_ok() {
        return Ok(());
    }
    DirBuilder::new().recursive(true).mode(0o1755).create(standard)?;
    symlink(standard, own)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_directory_of_an_older_release_stays_in_use() {
        let run = tempfile::tempdir().expect("a directory");
        let [old, new, standard] = ["old", "new", "standard"].map(|name| run.path().join(name));
        fs::create_dir(old.with_extension("agents")).expect("a directory");
        for control in [&old, &new] {
            link(&RuntimeFile::Agents.beside(control), &standard).expect("a link");
        }
        assert_eq!([directory(&old), directory(&new)], [old.with_extension("agents"), standard]);
    }
}
