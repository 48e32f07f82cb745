//! The record that ties the compiled BPF programs to their sources, in the format of sha256sum(1).
//!
//! `cargo xtask bpf` writes it, and the build script refuses programs that do not match it.

use std::fmt::Write as _;
use std::path::Path;
use std::{fs, io};

use sha2::{Digest as _, Sha256};

/// The compiled programs. Like all paths here, it is relative to the workspace.
pub(crate) const OBJECTS: &str = "ebpf/object/compiled";
/// The record.
pub(crate) const RECORD: &str = "ebpf/object/SHA256SUMS";
/// The files and directories that determine the programs.
pub(crate) const SOURCES: [&str; 5] =
    ["common/Cargo.toml", "common/src", "ebpf/Cargo.toml", "ebpf/src", "rust-toolchain.toml"];
/// The names of the crates that are linked into the programs start with one of these.
const CRATES: [&str; 4] = ["aya-ebpf", "aya-log-common", "aya-log-ebpf", "ringbeat-common"];

/// The record of the tree as it is.
pub(crate) fn current(root: &Path) -> io::Result<String> {
    let mut record = String::new();
    let lock = fs::read_to_string(root.join("Cargo.lock"))?;
    for package in lock.split("[[package]]") {
        let mut values = package.split('"').skip(1).step_by(2);
        if let (Some(name), Some(version)) = (values.next(), values.next())
            && CRATES.iter().any(|start| name.starts_with(start))
        {
            _ = writeln!(record, "# {name} {version}");
        }
    }
    for path in SOURCES.into_iter().chain([OBJECTS]) {
        append(root, Path::new(path), &mut record)?;
    }
    Ok(record)
}

/// The first file or crate that differs from the stored record.
pub(crate) fn first_change(root: &Path) -> io::Result<Option<String>> {
    let (current, stored) = (current(root)?, fs::read_to_string(root.join(RECORD))?);
    let absent = |one: &str, other: &str| {
        let line = one.lines().find(|line| !other.lines().any(|it| it == *line))?;
        line.split_once(' ').map(|(_, name)| name.trim().to_owned())
    };
    Ok(absent(&current, &stored).or_else(|| absent(&stored, &current)))
}

fn append(root: &Path, path: &Path, record: &mut String) -> io::Result<()> {
    let full = root.join(path);
    if !full.is_dir() {
        for byte in Sha256::digest(fs::read(full)?) {
            _ = write!(record, "{byte:02x}");
        }
        _ = writeln!(record, "  {}", path.display());
        return Ok(());
    }
    let mut paths: Vec<_> =
        fs::read_dir(full)?.map(|entry| Ok(path.join(entry?.file_name()))).collect::<io::Result<_>>()?;
    paths.sort();
    // An editor's backup and swap files are no sources.
    paths.retain(|path| {
        path.extension().is_some_and(|it| it == "rs" || it == "o") || root.join(path).is_dir()
    });
    paths.iter().try_for_each(|path| append(root, path, record))
}
