//! The pages list the files that the daemon writes.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use ringbeat_core::node::state_files::{DurableFile, RuntimeFile};

const INTERNAL: &str = include_str!("../../FILES.md");
const MANUAL: &str = include_str!("../../../docs/reference/files.md");

/// The names in the first columns of a page's tables.
fn listed(page: &str) -> impl Iterator<Item = &str> {
    let cells = page.lines().filter_map(|line| line.strip_prefix('|')?.split('|').next());
    cells.flat_map(|cell| cell.split('`').skip(1).step_by(2))
}

#[test]
fn the_runtime_files_are_those_of_the_page() {
    let named = listed(INTERNAL).filter(|name| name.starts_with("control.") && *name != "control.sock");
    let files = RuntimeFile::ALL.map(|file| file.beside(Path::new("control.sock")));
    assert_eq!(named.map(PathBuf::from).collect::<BTreeSet<_>>(), files.into());
}

#[test]
fn each_durable_file_is_on_a_page() {
    for file in DurableFile::ALL {
        assert!(
            listed(INTERNAL).chain(listed(MANUAL)).any(|name| Path::new(name).ends_with(file.name())),
            "{file:?}"
        );
    }
}
