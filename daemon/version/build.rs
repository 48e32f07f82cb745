//! Finds the commit of this build: in `RINGBEAT_COMMIT`, in an archive that git has made, or in the checkout.

use std::env;
use std::path::Path;
use std::process::Command;

/// `git archive` replaces this with the commit; see .gitattributes.
const ARCHIVED: &str = "$Format:%H$";
const DIGITS: usize = 8;

fn main() {
    println!("cargo:rerun-if-env-changed=RINGBEAT_COMMIT");
    let given = env::var("RINGBEAT_COMMIT").ok().filter(|commit| !commit.is_empty());
    let archived = || (!ARCHIVED.starts_with('$')).then(|| ARCHIVED.to_owned());
    let commit = given.or_else(archived).or_else(checked_out).unwrap_or_else(|| "unknown".to_owned());
    println!("cargo:rustc-env=RINGBEAT_BUILT_COMMIT={}", commit.chars().take(DIGITS).collect::<String>());
}

fn checked_out() -> Option<String> {
    // Sources that were unpacked inside another repository must not get that one's commit.
    if !Path::new("../../.git").exists() {
        return None;
    }
    // A new commit changes one of these. Cargo would run this script on every build if it watched a missing file.
    let branch = git(&["symbolic-ref", "HEAD"]);
    for name in ["HEAD", "logs/HEAD"].into_iter().chain(branch.as_deref()) {
        if let Some(path) = git(&["rev-parse", "--git-path", name]).filter(|path| Path::new(path).exists()) {
            println!("cargo:rerun-if-changed={path}");
        }
    }
    git(&["rev-parse", "HEAD"])
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
