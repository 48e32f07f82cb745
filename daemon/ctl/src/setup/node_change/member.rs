//! A node that is in the cluster already, reached through its shell and its own `ringbeat` command.

use std::time::Duration;

use ringbeat_config::{Config, Profile};
use ringbeat_control::{QuorumReport, ReloadReport, Status, StoreState, code};
use ringbeat_policy::desired::Desired;
use serde::Deserialize;

use super::super::error::{ErrorKind, SetupError};
use super::super::files::{self, WriteMode};
use super::super::install::{STOP_TIMEOUT, with_journal};
use super::super::shell::NodeShell;
use super::super::survey::ExistingConfig;
use super::super::verify::{ask, failure, query};
use super::edit;
use super::login::hostname;
use crate::poll;

/// For a daemon to finish the previous change, or to learn that a node has left.
const RELOAD_RETRY_TIME: Duration = Duration::from_secs(5);
const RENAME_HELP: &str =
    "if its host name has changed, run `ringbeat cluster replace-node OLD NEW` on another node";

/// A row of `ringbeat node`.
#[derive(Deserialize)]
pub(super) struct NodeRow {
    pub(super) name: String,
    pub(super) state: String,
    pub(super) flags: Vec<String>,
}

#[derive(Deserialize)]
struct StoreAnswer {
    standing: String,
    value: Option<String>,
}

/// A node that stays.
pub(super) struct Member {
    pub(super) name: String,
    pub(super) shell: NodeShell,
    /// Its ringbeat.toml before the change.
    pub(super) text: String,
    pub(super) config: Config,
}

impl Member {
    /// Reads the node's file, which must be the one that its daemon runs with, apart from a change of nodes.
    pub(super) fn survey(shell: NodeShell) -> Result<Self, SetupError> {
        Self::survey_during(shell, |key| {
            // A link loses these keys for a witness that is elsewhere.
            ["node.", "quorum.", "cluster.version"].iter().any(|prefix| key.starts_with(prefix))
                || key.starts_with("link.") && (key.ends_with(".network") || key.ends_with(".interface"))
        })
    }

    /// The same, apart from the keys that an interrupted run of the command may have changed.
    pub(super) fn survey_during(
        mut shell: NodeShell,
        may_differ: fn(&str) -> bool,
    ) -> Result<Self, SetupError> {
        let target = shell.target.clone();
        let pending: ReloadReport = ask(&mut shell, "reload --check").map_err(|mut error| {
            error.help = format!("`ringbeat reload --check` must succeed on {target}; {RENAME_HELP}");
            error
        })?;
        check_default_file(&shell, &pending)?;
        if let Some(change) = pending.applied.iter().find(|change| !may_differ(&change.key)) {
            let message =
                format!("{target}: {} has changed in {} since the last reload", change.key, pending.file);
            return Err(SetupError::new(
                ErrorKind::Refused,
                message,
                "run `ringbeat reload` there, or undo the edit",
            ));
        }
        Self::read(shell)
    }

    /// Reads the node's file, whatever its daemon runs with.
    pub(super) fn read(mut shell: NodeShell) -> Result<Self, SetupError> {
        let (hostname, path): (String, String) = (hostname(&mut shell)?, shell.instance.config_path());
        let text = String::from_utf8_lossy(&files::read(&mut shell, &path)?.unwrap_or_default()).into_owned();
        let parse = |shell: &NodeShell, profile: Profile| {
            Config::parse_with_default(&text, &path, Some(&hostname), profile).map_err(|cause| {
                let mut error: SetupError = shell.error(&format!("read {path}")).quoting(&cause.to_string());
                error.help = format!("{}; {RENAME_HELP}", error.help);
                error
            })
        };
        let mut config: Config = parse(&shell, Profile::default())?;
        // Without a timeout in the file, the daemon has chosen the profile.
        if config.has_default_timing()
            && query::<Status>(&mut shell, "status")?.is_ok_and(|status| status.pause_wait.is_some())
        {
            config = parse(&shell, Profile::Guest)?;
        }
        Ok(Self { name: config.own().name().to_owned(), shell, text, config })
    }

    /// Refuses to go on if the file was edited since the survey.
    pub(super) fn check_unchanged(&mut self) -> Result<(), SetupError> {
        let path: String = self.shell.instance.config_path();
        if files::read(&mut self.shell, &path)?.as_deref() == Some(self.text.as_bytes()) {
            return Ok(());
        }
        let message = format!("{}: {path} was edited while this command ran", self.name);
        Err(SetupError::new(ErrorKind::Refused, message, "check the file, and run the same command again"))
    }

    /// The cluster configuration, if this release can read it.
    pub(super) fn desired(&mut self) -> Result<Option<Desired>, SetupError> {
        let store: StoreAnswer = ask(&mut self.shell, "config show")?;
        Ok(crate::desired::parse_stored(&store.value.unwrap_or_default()).ok())
    }

    pub(super) fn write(&mut self, text: &str) -> Result<(), SetupError> {
        let path: String = self.shell.instance.config_path();
        files::write(&mut self.shell, &path, text.as_bytes(), WriteMode::Replace)
    }

    /// Reloads the daemon, or only checks that it could. A refusal for the daemon's state may pass, and is tried again.
    pub(super) fn reload(&mut self, check: bool) -> Result<(), SetupError> {
        let verb = if check { "reload --check" } else { "reload" };
        let answer = poll::retry_while(
            RELOAD_RETRY_TIME,
            super::POLL_INTERVAL,
            || query::<ReloadReport>(&mut self.shell, verb),
            |answer| matches!(answer, Ok(Err(output)) if is_wrong_state(output)),
        )?;
        answer.map(drop).map_err(|output| failure(&self.shell, verb, &output))
    }

    /// Whether a reload would change its `ports`. The daemon is asked, because an interrupted run may have written the file.
    pub(super) fn runs_with_other_ports(&mut self) -> Result<bool, SetupError> {
        let pending: ReloadReport = ask(&mut self.shell, "reload --check")?;
        Ok(pending.applied.iter().any(|change| change.key == format!("node.{}.ports", self.name)))
    }

    /// The state of the configuration store, unless it accepts changes.
    pub(super) fn unsettled_store(&mut self) -> Result<Option<String>, SetupError> {
        let store: StoreAnswer = ask(&mut self.shell, "config show")?;
        Ok(Some(store.standing).filter(|standing| StoreState::of(standing) != StoreState::Settled))
    }
}

/// Refuses a daemon that runs from another file than the one that these commands edit.
pub(super) fn check_default_file(shell: &NodeShell, pending: &ReloadReport) -> Result<(), SetupError> {
    let (target, path) = (&shell.target, shell.instance.config_path());
    if pending.file != path {
        let message = format!("{target}: ringbeatd runs from {}, not from {path}", pending.file);
        let help = "edit that file on all nodes and run `ringbeat reload` on each; for a corosync.conf without a \
                        node list, use `ringbeat cluster add` and `remove`";
        return Err(SetupError::new(ErrorKind::Refused, message, help));
    }
    Ok(())
}

/// Whether `ringbeat -o json` failed with that error code. Warnings may surround the line of JSON.
fn is_wrong_state(output: &str) -> bool {
    output.lines().any(|line| {
        serde_json::from_str::<serde_json::Value>(line)
            .is_ok_and(|answer| answer["error"]["code"] == code::WRONG_STATE)
    })
}

/// What the node still lacks until exactly the nodes of `config` vote, and `members` are in its quorate view.
pub(super) fn problem(
    shell: &mut NodeShell,
    config: &Config,
    members: &[&str],
) -> Result<Option<String>, SetupError> {
    let Ok(quorum) = query::<QuorumReport>(shell, "quorum")? else {
        let error = shell.error("complete the change: ringbeatd does not answer");
        return Err(with_journal(shell, error));
    };
    let is_member = |name: &&str| quorum.nodes.iter().any(|node| node.name == *name && node.member);
    let absent: Vec<&str> = members.iter().copied().filter(|name| !is_member(name)).collect();
    let voters = quorum.nodes.iter().map(|node| node.name.as_str());
    Ok(if let Some(change) = &quorum.change {
        Some(crate::render::change_progress(change))
    } else if !voters.eq(config.nodes().iter().map(|node| node.name())) {
        Some("it runs with another node list".to_owned())
    } else if !absent.is_empty() {
        Some(format!("not in its membership: {}", absent.join(", ")))
    } else {
        (!quorum.quorate).then(|| format!("no quorum: {}", quorum.why))
    })
}

/// Polls all members until `problem_of` finds nothing on any. Returns a line for each problem that is left after the timeout.
pub(super) fn wait_for_all(
    members: &mut [Member],
    timeout: Duration,
    mut problems_of: impl FnMut(&mut Member) -> Result<Vec<String>, SetupError>,
) -> Result<String, SetupError> {
    let lines = || {
        let mut lines: String = String::new();
        for member in members.iter_mut() {
            lines.extend(problems_of(member)?.iter().map(|problem| format!("{}: {problem}\n", member.name)));
        }
        Ok(lines)
    };
    poll::retry_while(timeout, super::POLL_INTERVAL, lines, |lines| {
        lines.as_ref().is_ok_and(|lines| !lines.is_empty())
    })
}

/// The same, until exactly the nodes of `config` vote, and all are in one quorate view.
pub(super) fn wait_in_force(
    members: &mut [Member],
    config: &Config,
    timeout: Duration,
) -> Result<String, SetupError> {
    let names: Vec<&str> = config.nodes().iter().map(ringbeat_config::Node::name).collect();
    wait_for_all(members, timeout, |member| Ok(Vec::from_iter(problem(&mut member.shell, config, &names)?)))
}

/// Writes the node's name into its file if its host name no longer leads there. Later steps and runs know the machine by that.
pub(super) fn pin_name(shell: &mut NodeShell, name: &str) -> Result<(), SetupError> {
    let path: String = shell.instance.config_path();
    let Some(contents) = files::read(shell, &path)? else { return Ok(()) };
    if ExistingConfig::parse(Some(&contents)).for_host(&hostname(shell)?).is_some() {
        return Ok(());
    }
    let text: String = edit::for_node(&String::from_utf8_lossy(&contents), name, true);
    files::write(shell, &path, text.as_bytes(), WriteMode::Replace)
}

/// Refuses a former member that has quorum, as in a copy of this cluster.
pub(super) fn check_idle(shell: &mut NodeShell) -> Result<(), SetupError> {
    if query::<QuorumReport>(shell, "quorum")?.is_ok_and(|quorum| quorum.quorate) {
        let message: String =
            format!("{}: this former member has quorum, and may run resources", shell.target);
        return Err(SetupError::new(
            ErrorKind::Refused,
            message,
            "check `ringbeat mon -1` there, stop its ringbeatd, and repeat this command",
        ));
    }
    Ok(())
}

/// Refuses a node whose daemon would be left stopped, because its release has no `--reset`.
pub(super) fn check_can_reset(shell: &mut NodeShell) -> Result<(), SetupError> {
    shell.check("reset the state", "ringbeatd --reset store --help").map(drop).map_err(|mut error| {
        error.help = "nothing was changed; upgrade Ringbeat on that node first".to_owned();
        error
    })
}

/// Shuts a node down cleanly, which moves its resources.
pub(super) fn stop(shell: &mut NodeShell) -> Result<(), SetupError> {
    let task = "stop ringbeatd";
    let output =
        shell.run(task, &format!("systemctl disable --now {}", shell.instance.unit()), STOP_TIMEOUT)?;
    if output.succeeded { Ok(()) } else { Err(shell.error(task).quoting(&output.stderr)) }
}

/// Keeps a stopped node from answering heartbeats and from starting again, because its id may be given out anew.
pub(super) fn retire(shell: &mut NodeShell) -> Result<(), SetupError> {
    let (file, clear_pins) =
        (files::shell_path(&shell.instance.config_path()), shell.instance.command("ringbeatd --clear-pins"));
    let script = format!("if [ -e {file} ]; then {clear_pins}; mv -f {file} {file}.removed; fi");
    shell.check("retire the node", &script).map(drop)
}

/// A removed node returns as a new one, because its id and the voters may have changed.
pub(super) fn set_state_aside(shell: &mut NodeShell) -> Result<(), SetupError> {
    let script = format!(
        r#"cd {} || exit 0
former=$(mktemp -d former-removed-XXXXXX)
for file in *; do case $file in *.stage) rm -- "$file" ;; former-* | lost+found) ;; *) mv -- "$file" "$former" ;; esac; done"#,
        files::shell_path(&shell.instance.state_path())
    );
    shell.check("set the former state aside", &script).map(drop)
}

#[cfg(test)]
mod tests {
    use ringbeat_control::{ClientError, ErrorReply};

    use super::*;
    use crate::failure::Failure;

    #[test]
    fn a_reload_is_retried_by_its_error_code() {
        let output = |code: &str, message: &str| {
            let failure = Failure::Client(ClientError::Refused(ErrorReply::new(code, message)));
            format!("a warning\n{}\nanother\n", serde_json::json!({ "error": failure.report() }))
        };
        assert!(is_wrong_state(&output(code::WRONG_STATE, "a change is in progress")));
        assert!(!is_wrong_state(&output(code::INVALID_CONFIG, "unknown key `wrong_state`")));
    }
}
