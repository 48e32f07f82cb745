//! tidy, the link check, and rustfmt and clippy on the files added since the first release.
//!
//! `cargo xtask verify` gives all files to rustfmt and clippy.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::moved;
use super::report::Tally;
use crate::process::{self, Workspace};
use crate::{bpf, links, sources, tidy};

/// Files that this commit has are not checked.
const FIRST_RELEASE: &str = "653cc45";

/// Counts each of the four as one test.
pub(super) fn run(workspace: &Workspace) -> Result<Tally> {
    let new = new_files(workspace)?;
    let mut tally = Tally::of_one(rustfmt(workspace, &new)?);
    tally.add(Tally::of_one(tidy::run(workspace)?));
    tally.add(Tally::of_one(links::run(workspace)?));
    let mut clippy = workspace.cargo();
    clippy.args(["clippy", "--locked", "--all-targets", "--workspace", "--exclude", "ringbeat-ebpf"]);
    if !new.iter().any(|file| file.starts_with("benches/")) {
        clippy.args(["--exclude", "ringbeat-benches"]);
    }
    let mut is_clean = has_no_findings(&mut clippy, &new)?;
    if new.iter().any(|file| file.starts_with("ebpf/src/")) {
        is_clean &= has_no_findings(&mut bpf::cargo(workspace, "clippy"), &new)?;
    }
    tally.add(Tally::of_one(is_clean));
    Ok(tally)
}

/// All Rust files in a shallow clone, which cannot tell the old ones.
fn new_files(workspace: &Workspace) -> Result<BTreeSet<String>> {
    let listing =
        process::output_of(workspace.program("git").args(["ls-tree", "-r", "--name-only", FIRST_RELEASE]));
    let listing = listing.unwrap_or_default();
    let old: BTreeSet<String> = listing.lines().map(moved::present_path).collect();
    let paths = sources::list(workspace)?.into_iter().map(|source| source.path);
    Ok(paths.filter(|path| path.ends_with(".rs") && !old.contains(path.as_str())).collect())
}

fn rustfmt(workspace: &Workspace, new: &BTreeSet<String>) -> Result<bool> {
    let output = workspace.cargo().args(["fmt", "--all", "--check", "--", "-l"]).output()?;
    let listed = String::from_utf8_lossy(&output.stdout);
    ensure!(output.status.success() || !listed.is_empty(), "{}", String::from_utf8_lossy(&output.stderr));
    let is_new = |line: &&str| new.iter().any(|file| Path::new(line).ends_with(file));
    let unformatted: Vec<&str> = listed.lines().filter(is_new).collect();
    for file in &unformatted {
        println!("{file}: not formatted; run `cargo fmt --all`");
    }
    Ok(unformatted.is_empty())
}

fn has_no_findings(clippy: &mut Command, new: &BTreeSet<String>) -> Result<bool> {
    // A set, because a file is checked once as code and once as a test.
    let mut findings = BTreeSet::new();
    let status = process::streamed(clippy.args(["--quiet", "--message-format", "json"]), |line| {
        findings.extend(finding_of(line, new));
        false
    })?;
    findings.iter().for_each(|finding| print!("{finding}"));
    Ok(status.success() && findings.is_empty())
}

/// The text of an error, or of a warning in a new file.
fn finding_of(line: &str, new: &BTreeSet<String>) -> Option<String> {
    let line: Value = serde_json::from_str(line).ok()?;
    let message = &line["message"];
    let is_new = |span: &Value| {
        span["is_primary"] == true && span["file_name"].as_str().is_some_and(|file| new.contains(file))
    };
    let counts = message["level"] == "error" || message["spans"].as_array()?.iter().any(is_new);
    message["rendered"].as_str().filter(|_| counts).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_warning_counts_in_a_new_file_only() {
        let new = BTreeSet::from(["daemon/tests/new.rs".to_owned()]);
        let counts = |level: &str, file: &str| {
            let spans = json!([{ "is_primary": true, "file_name": file }]);
            let line = json!({ "message": { "level": level, "spans": spans, "rendered": "text" } });
            finding_of(&line.to_string(), &new).is_some()
        };
        assert!(counts("warning", "daemon/tests/new.rs") && !counts("warning", "daemon/src/old.rs"));
        assert!(counts("error", "daemon/src/old.rs"));
    }
}
