//! Downloads and images that are kept between runs.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::path::{Path, PathBuf};
use std::time::Instant;

use anyhow::{Context as _, Result};

use crate::host::ScratchDirectory;

/// The directory of cached entries, scratch directories and logs.
#[derive(Debug)]
pub(crate) struct CacheDirectory {
    path: PathBuf,
}

impl CacheDirectory {
    pub(crate) fn open(path: &Path) -> Result<Self> {
        fs::create_dir_all(path).with_context(|| format!("cannot create {}", path.display()))?;
        Ok(Self { path: path.canonicalize()? })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Returns the entry that was made from `inputs`, and calls `make` with an empty directory if there is none.
    /// An entry appears by a rename, so an interrupted run leaves no partial one.
    pub(crate) fn entry(
        &self,
        name: &str,
        inputs: impl Hash,
        make: impl FnOnce(&Path) -> Result<()>,
    ) -> Result<PathBuf> {
        let mut hasher = DefaultHasher::new();
        inputs.hash(&mut hasher);
        let entry = self.path.join(format!("{name}-{:016x}", hasher.finish()));
        let lock = File::create(self.path.join(format!(".{name}.lock")))?;
        lock.lock().context("cannot lock the cache")?;
        if !entry.exists() {
            eprintln!("preparing {name}");
            let started = Instant::now();
            let scratch = ScratchDirectory::new(&self.path, name)?;
            let partial = scratch.path().join("entry");
            fs::create_dir(&partial)?;
            make(&partial).with_context(|| format!("cannot prepare {name}"))?;
            fs::rename(&partial, &entry)?;
            eprintln!("prepared {name} in {} s", started.elapsed().as_secs());
        }
        Ok(entry)
    }
}

#[cfg(test)]
mod tests {
    use anyhow::bail;

    use super::*;

    #[test]
    fn only_a_complete_entry_with_the_same_inputs_is_reused() {
        let scratch = ScratchDirectory::new(&std::env::temp_dir(), "ringbeat-vm-cache").unwrap();
        let cache = CacheDirectory::open(scratch.path()).unwrap();
        assert!(cache.entry("a", 1, |_| bail!("failed")).is_err());
        let entry = cache.entry("a", 1, |dir| Ok(fs::write(dir.join("file"), "")?)).unwrap();
        assert!(entry.join("file").exists());
        assert_eq!(cache.entry("a", 1, |_| bail!("made twice")).unwrap(), entry);
        assert_ne!(cache.entry("a", 2, |_| Ok(())).unwrap(), entry);
    }
}
