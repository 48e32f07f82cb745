//! A minute of simulator seeds that the commit id chooses, so that CI does not run the same histories forever.
//!
//! A finding is printed and fails nothing: it is seldom caused by the commit that happens to meet it.

use std::process::Command;

use anyhow::Result;

use super::unit;
use crate::process::{self, Workspace};
use crate::sim::{self, SimArgs};

const SECONDS: u64 = 60;
/// Only there to end a history that hangs, or the shrinking of a long one.
const TIMEOUT: &str = "5m";

pub(super) fn run(workspace: &Workspace) -> Result<()> {
    let commit: Option<String> = process::output_of(workspace.program("git").args(["rev-parse", "HEAD"]));
    let Some(first_seed) = commit.as_deref().and_then(first_seed) else {
        println!("note: no new seeds were run, because this is not a git checkout");
        return Ok(());
    };
    let executable = unit::simulator(workspace)?;
    let simulator = || -> Command {
        let mut command = workspace.program("timeout");
        command.args(["--foreground", TIMEOUT]).arg(&executable);
        command
    };
    for (name, mut command) in sim::commands(&SimArgs::sweep(first_seed, SECONDS), simulator)? {
        let output = command.output()?;
        let text: String = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        if let Some((count, _)) = text.lines().find_map(|line| line.split_once(" histories in ")) {
            println!("{name}: {count} histories from seed {first_seed}");
        }
        if !output.status.success() {
            for finding in findings(&name, first_seed, &text) {
                println!("note: new seed failed, not blocking: {finding}");
            }
        }
    }
    Ok(())
}

/// Ten digits keep two commits' seeds apart, and leave room for the simulators' own offsets.
fn first_seed(commit: &str) -> Option<u64> {
    u64::from_str_radix(commit.get(..10)?, 16).ok()
}

/// What a failed sweep has printed, as commands that replay it. A panic or a hang names no seed.
fn findings(simulator: &str, first_seed: u64, output: &str) -> Vec<String> {
    let replay = format!("cargo xtask sim --only {simulator}");
    let broken = output.lines().filter_map(|line| line.strip_prefix("seed ")?.split_once(": "));
    let mut findings: Vec<String> =
        broken.map(|(seed, how)| format!("`{replay} --seed {seed}`: {how}")).collect();
    if findings.is_empty() {
        let panic: &str =
            output.lines().find(|line| line.contains("panicked at")).unwrap_or("it did not finish");
        findings.push(format!("`{replay} --seeds {first_seed}.. --minutes 1`: {panic}"));
    }
    findings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_commit_chooses_the_seeds() {
        assert_eq!(first_seed("00000001ffabcdef\n"), Some(511));
        assert_eq!(first_seed("HEAD"), None);
    }

    #[test]
    fn each_failure_comes_with_its_replay() {
        assert_eq!(
            findings("stack", 5, "running 1 test\nseed 7: service: web is down\n9 histories in 10 s"),
            ["`cargo xtask sim --only stack --seed 7`: service: web is down"]
        );
        assert_eq!(
            findings("ring", 5, "thread 'a' panicked at a.rs"),
            ["`cargo xtask sim --only ring --seeds 5.. --minutes 1`: thread 'a' panicked at a.rs"]
        );
    }
}
