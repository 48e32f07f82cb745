//! `ringbeat key rotate`: takes all nodes through the three steps of a key change, over ssh.
//!
//! The nodes' key files are the only state. No node uses a key before all accept it, so they show how far an interrupted run has come.

use std::path::Path;
use std::time::Duration;

use ringbeat_config::Config;
use ringbeat_control::KeysReport;
use serde::Serialize;

use super::super::confirm;
use super::super::error::SetupError;
use super::super::files::{self, WriteMode, shell_path};
use super::super::shell::NodeShell;
use super::super::verify::ask;
use super::all_files;
use super::member::Member;
use super::options::CommonOptions;
use super::plan::refusal;
use crate::cluster::POLL_INTERVAL;
use crate::failure::Failure;
use crate::output::Output;
use crate::poll;

/// For the nodes to hear of each other's keys.
const STEP_RETRY_TIME: Duration = Duration::from_secs(10);

/// How far the nodes are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RotationPhase {
    /// Each has one key.
    Idle,
    /// The node at this position accepts a next key, and none uses that.
    Adding(usize),
    /// Some use the new key, and still accept the former.
    Switching,
}

impl RotationPhase {
    fn of(reports: &[KeysReport]) -> Self {
        if reports.iter().any(|report| report.former.is_some()) {
            Self::Switching
        } else {
            reports.iter().position(|report| report.next.is_some()).map_or(Self::Idle, Self::Adding)
        }
    }
}

/// The result, as `-o json` prints it.
#[derive(Serialize)]
struct RotationReport {
    /// `planned` or `done`.
    outcome: &'static str,
    /// The rotation had been begun before.
    was_begun: bool,
    /// The fingerprint of the key in use.
    used: String,
}

pub(crate) fn run(output: Output, options: &CommonOptions) -> Result<(), Failure> {
    let (mut members, own): (Vec<Member>, usize) = all_files::survey(output, options, |_| true)?;
    let config: Config = members[own].config.clone();
    if let Some(other) =
        members.iter().find(|it| it.config.cluster().authkey() != Path::new(&key_path(&it.shell, &config)))
    {
        let help: &str = "use `ringbeat key add`, `key use` and `key drop` on every node";
        return Err(refusal(format!("{} has its key in another file", other.name), help).into());
    }
    let names: String = members.iter().map(|member| member.name.as_str()).collect::<Vec<&str>>().join(", ");
    let mut shells: Vec<&mut NodeShell> = members.iter_mut().map(|member| &mut member.shell).collect();
    let was_begun: bool = RotationPhase::of(&survey(&mut shells)?) != RotationPhase::Idle;
    output.narrate(|_| {
        let first: &str =
            if was_begun { "complete the rotation that is in progress" } else { "create a key" };
        format!(
            "\nwill {first}\nwill make {names} accept the new key, then use it, then drop the former one\n\n"
        )
    });
    if !options.check {
        if !options.yes {
            confirm(output)?;
        }
        rotate(output, &mut shells, &config, options.wait.0).map_err(|mut error| {
            error.help =
                "the cluster keeps running; see `ringbeat key status`, and run this command again".to_owned();
            error
        })?;
    }
    let used: String = ask::<KeysReport>(shells[own], "key status")?.used;
    let report = RotationReport { outcome: if options.check { "planned" } else { "done" }, was_begun, used };
    output.value(&report, |report, _| {
        if options.check {
            "Nothing was changed (--check).\n".to_owned()
        } else {
            format!("All nodes use the key {}, and accept no other.\n", report.used)
        }
    })
}

/// Replaces the key after the removal of a node that cannot be reached. That node may also have the key of a rotation in progress.
pub(super) fn replace_key(
    output: Output,
    shells: &mut [&mut NodeShell],
    config: &Config,
) -> Result<(), SetupError> {
    let mut replace = || {
        if RotationPhase::of(&survey(shells)?) != RotationPhase::Idle {
            rotate(output, shells, config, STEP_RETRY_TIME)?;
        }
        rotate(output, shells, config, STEP_RETRY_TIME)
    };
    replace().map_err(|mut error: SetupError| {
        error.help =
            "the node is removed, but may still have a valid key; run `ringbeat key rotate`".to_owned();
        error
    })
}

fn survey(shells: &mut [&mut NodeShell]) -> Result<Vec<KeysReport>, SetupError> {
    shells.iter_mut().map(|shell| ask(shell, "key status")).collect()
}

/// Completes the rotation in progress, or makes a whole one.
fn rotate(
    output: Output,
    shells: &mut [&mut NodeShell],
    config: &Config,
    timeout: Duration,
) -> Result<(), SetupError> {
    let key: Option<Vec<u8>> = match RotationPhase::of(&survey(shells)?) {
        RotationPhase::Idle => Some(new_key(shells[0], config)?),
        RotationPhase::Adding(position) => {
            let next: String = key_path(shells[position], config) + ".next";
            Some(read_key(shells[position], &next)?)
        }
        RotationPhase::Switching => None,
    };
    if let Some(key) = key {
        output.narrate(|_| "Step 1: adding the new key\n".to_owned());
        for shell in shells.iter_mut() {
            add_key(shell, config, &key)?;
        }
    }

    // A daemon refuses a step until it has heard that its peers have made the one before.
    let take_step = |shell: &mut NodeShell, step: &str| {
        poll::retry_while(timeout, POLL_INTERVAL, || ask::<KeysReport>(shell, step), Result::is_err)
    };
    for shell in shells.iter_mut() {
        let keys: KeysReport = ask(shell, "key status")?;
        if keys.next.is_some() {
            let name: &str = keys.nodes.iter().find(|node| node.own).map_or("a node", |node| &node.name);
            output.narrate(|_| format!("Step 2: {name} uses the new key\n"));
            take_step(shell, "key use")?;
        }
    }
    output.narrate(|_| "Step 3: dropping the former key\n".to_owned());
    for shell in shells.iter_mut() {
        take_step(shell, "key drop")?;
    }
    Ok(())
}

fn new_key(shell: &mut NodeShell, config: &Config) -> Result<Vec<u8>, SetupError> {
    let copy: String = copy_path(shell, config);
    shell.check("create a key", &format!("rm -f {0}; ringbeat keygen --path {0}", shell_path(&copy)))?;
    read_key(shell, &copy)
}

fn read_key(shell: &mut NodeShell, path: &str) -> Result<Vec<u8>, SetupError> {
    files::read(shell, path)?.ok_or_else(|| shell.error(&format!("find {path}")))
}

fn add_key(shell: &mut NodeShell, config: &Config, key: &[u8]) -> Result<(), SetupError> {
    let copy: String = copy_path(shell, config);
    let file: String = shell_path(&copy);
    shell.check("delete an unused key", &format!("rm -f {file}"))?;
    files::write(shell, &copy, key, WriteMode::Create { permissions: 0o400 })?;
    let added: Result<KeysReport, SetupError> = ask(shell, &format!("key add {file}"));
    shell.check("delete the key's copy", &format!("rm -f {file}"))?;
    added.map(drop)
}

/// The file of the key in use.
fn key_path(shell: &NodeShell, config: &Config) -> String {
    shell.instance.key_path(config.cluster().authkey())
}

/// The file from which `key add` reads.
fn copy_path(shell: &NodeShell, config: &Config) -> String {
    key_path(shell, config) + ".to_come"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_keys_show_how_far_a_rotation_has_come() {
        let report = |(has_next, has_former): (bool, bool)| KeysReport {
            next: has_next.then(String::new),
            former: has_former.then(String::new),
            ..KeysReport::default()
        };
        for (nodes, phase) in [
            ([(false, false), (false, false)], RotationPhase::Idle),
            ([(false, false), (true, false)], RotationPhase::Adding(1)),
            ([(false, true), (true, false)], RotationPhase::Switching),
            ([(false, false), (false, true)], RotationPhase::Switching),
        ] {
            assert_eq!(RotationPhase::of(&nodes.map(report)), phase);
        }
    }
}
