//! Which glibc the binaries need.

use std::fmt;
use std::path::Path;

use anyhow::Result;

use super::files::output;
use super::stage::BINARIES;
use crate::process::Workspace;

/// The oldest glibc that the packages run on.
pub(super) const BASELINE: GlibcVersion = GlibcVersion(2, 28);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct GlibcVersion(u32, u32);

impl fmt::Display for GlibcVersion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}.{}", self.0, self.1)
    }
}

/// Never below [`BASELINE`].
pub(super) fn needed(workspace: &Workspace, bin_dir: &Path) -> Result<GlibcVersion> {
    let mut readelf = workspace.program("readelf");
    readelf.args(["--version-info", "--wide"]).args(BINARIES.map(|name| bin_dir.join(name)));
    Ok(highest(&String::from_utf8_lossy(&output(&mut readelf)?)))
}

fn highest(listing: &str) -> GlibcVersion {
    let version = |word: &str| match word.strip_prefix("GLIBC_")? {
        "ABI_DT_RELR" => Some(GlibcVersion(2, 36)),
        numbers => {
            let mut numbers = numbers.split('.').map(str::parse);
            Some(GlibcVersion(numbers.next()?.ok()?, numbers.next()?.ok()?))
        }
    };
    listing.split_whitespace().filter_map(version).fold(BASELINE, Ord::max)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_compared_as_numbers() {
        assert_eq!(highest("Name: GLIBC_2.9 Name: GLIBC_2.3.4 Name: GCC_4.2.0"), BASELINE);
        assert_eq!(highest("Name: GLIBC_2.34 Flags: none\nName: GLIBC_2.4"), GlibcVersion(2, 34));
        assert!(highest("Name: GLIBC_ABI_DT_RELR") > BASELINE);
    }
}
