//! The incarnation of this daemon: a counter that survives everything but a restored disk, and a random salt for that.
//!
//! The new counter is on disk before anything is sent under it.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use thiserror::Error;

use crate::disk::persist::StateFile;

/// Why there is no incarnation to run as.
#[derive(Debug, Error)]
pub enum IncarnationError {
    /// The state folder or file is not usable.
    #[error("{path}: {source}")]
    Disk {
        /// Which.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The file holds something else.
    #[error(
        "{path} is damaged: expected a counter, found {found:?}; read this node's incarnation with \
         `ringbeat peers` on another node and write a higher number to the file, or remove the file if this \
         node is new"
    )]
    Spoiled {
        /// Which.
        path: PathBuf,
        /// What it holds, its beginning.
        found: String,
    },
    /// Every number has been used.
    #[error("the incarnation counter in {path} is exhausted; give the node a new id")]
    Exhausted {
        /// Which.
        path: PathBuf,
    },
    /// The kernel gave no randomness.
    #[error("cannot get random bytes for the incarnation: {0}")]
    Salt(getrandom::Error),
}

/// The next incarnation: the counter after the one in the state folder in the upper half, a fresh salt in the lower.
pub fn next(state: &Path) -> Result<u64, IncarnationError> {
    let path = state.join("incarnation");
    let disk = |source| IncarnationError::Disk { path: path.clone(), source };
    fs::create_dir_all(state).map_err(disk)?;
    let file = StateFile::durable(&path);
    let before = match file.read().map_err(disk)? {
        Some(text) => text.trim().parse::<u32>().map_err(|_| IncarnationError::Spoiled {
            path: path.clone(),
            found: text.chars().take(40).collect(),
        })?,
        None => 0,
    };
    let counter = before.checked_add(1).ok_or_else(|| IncarnationError::Exhausted { path: path.clone() })?;
    file.write(&format!("{counter}\n")).map_err(disk)?;
    let salt = getrandom::u32().map_err(IncarnationError::Salt)?;
    Ok(u64::from(counter) << 32 | u64::from(salt))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rises_with_every_start_and_never_repeats() {
        let folder = tempfile::tempdir().expect("a folder");
        let state = folder.path().join("state");
        let first = next(&state).expect("new");
        let second = next(&state).expect("again");
        assert_eq!((first >> 32, second >> 32), (1, 2));
        fs::write(state.join("incarnation"), "1\n").expect("a restored disk");
        let third = next(&state).expect("again");
        assert_eq!(third >> 32, 2);
        assert_ne!(third, second, "the salt tells them apart");
    }

    #[test]
    fn a_spoiled_file_is_refused_and_kept() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("incarnation");
        fs::write(&path, "seven").expect("written");
        let error = next(folder.path()).expect_err("spoiled");
        assert!(error.to_string().contains("seven"), "{error}");
        assert_eq!(fs::read_to_string(&path).expect("kept"), "seven");
        fs::write(&path, u32::MAX.to_string()).expect("written");
        assert!(matches!(next(folder.path()), Err(IncarnationError::Exhausted { .. })));
    }
}
