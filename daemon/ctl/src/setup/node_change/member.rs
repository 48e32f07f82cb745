//! A node that is in the cluster already, reached through its shell and its own `ringbeat` command.

use std::time::Duration;

use ringbeat_config::{CONFIG_PATH, Config, Profile};
use ringbeat_control::{QuorumReport, ReloadReport, Status, StoreState, code};
use ringbeat_policy::desired::Desired;
use serde::Deserialize;

use super::super::error::{ErrorKind, SetupError};
use super::super::files::{self, WriteMode};
use super::super::install::{STOP_TIMEOUT, with_journal};
use super::super::reservation;
use super::super::shell::NodeShell;
use super::super::verify::{ask, failure, query};
use crate::poll;

/// For a daemon to finish the previous change, or to learn that a node has left.
const RELOAD_RETRY_TIME: Duration = Duration::from_secs(5);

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
            ["node.", "quorum.", "cluster.version"].iter().any(|prefix| key.starts_with(prefix))
        })
    }

    /// The same, apart from the keys that an interrupted run of the command may have changed.
    pub(super) fn survey_during(
        mut shell: NodeShell,
        may_differ: fn(&str) -> bool,
    ) -> Result<Self, SetupError> {
        let target = shell.target.clone();
        let pending: ReloadReport = ask(&mut shell, "reload --check").map_err(|mut error| {
            error.help = format!("`ringbeat reload --check` must succeed on {target}");
            error
        })?;
        check_default_file(&shell, &pending)?;
        if let Some(change) = pending.applied.iter().find(|change| !may_differ(&change.key)) {
            let message =
                format!("{target}: {} has changed in {CONFIG_PATH} since the last reload", change.key);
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
        let hostname = shell.check("read the host name", "uname -n")?;
        let text =
            String::from_utf8_lossy(&files::read(&mut shell, CONFIG_PATH)?.unwrap_or_default()).into_owned();
        let parse = |shell: &NodeShell, profile: Profile| {
            Config::parse_with_default(&text, CONFIG_PATH, Some(hostname.trim()), profile)
                .map_err(|error| shell.error(&format!("read {CONFIG_PATH}")).quoting(&error.to_string()))
        };
        let mut config: Config = parse(&shell, Profile::default())?;
        // Without a timeout in the file, the daemon has chosen the profile.
        if config.has_default_timing() && ask::<Status>(&mut shell, "status")?.pause_wait.is_some() {
            config = parse(&shell, Profile::Guest)?;
        }
        Ok(Self { name: config.own().name().to_owned(), shell, text, config })
    }

    /// Refuses to go on if the file was edited since the survey.
    pub(super) fn check_unchanged(&mut self) -> Result<(), SetupError> {
        if files::read(&mut self.shell, CONFIG_PATH)?.as_deref() == Some(self.text.as_bytes()) {
            return Ok(());
        }
        let message = format!("{}: {CONFIG_PATH} was edited while this command ran", self.name);
        Err(SetupError::new(ErrorKind::Refused, message, "check the file, and run the same command again"))
    }

    /// The cluster configuration, if this release can read it.
    pub(super) fn desired(&mut self) -> Result<Option<Desired>, SetupError> {
        let store: StoreAnswer = ask(&mut self.shell, "config show")?;
        Ok(crate::desired::parse_stored(&store.value.unwrap_or_default()).ok())
    }

    pub(super) fn write(&mut self, text: &str) -> Result<(), SetupError> {
        files::write(&mut self.shell, CONFIG_PATH, text.as_bytes(), WriteMode::Replace)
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
    let target = &shell.target;
    if pending.file != CONFIG_PATH {
        let message = format!("{target}: ringbeatd runs from {}, not from {CONFIG_PATH}", pending.file);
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

/// Shuts a node down cleanly, which moves its resources.
pub(super) fn stop(shell: &mut NodeShell) -> Result<(), SetupError> {
    let task = "stop ringbeatd";
    let output = shell.run(task, "systemctl disable --now ringbeatd", STOP_TIMEOUT)?;
    if output.succeeded { Ok(()) } else { Err(shell.error(task).quoting(&output.stderr)) }
}

/// Keeps a stopped node from answering heartbeats and from starting again, because its id may be given out anew.
pub(super) fn retire(shell: &mut NodeShell) -> Result<(), SetupError> {
    let file = files::shell_path(CONFIG_PATH);
    let script = format!("if [ -e {file} ]; then ringbeatd --clear-pins; mv -f {file} {file}.removed; fi");
    shell.check("retire the node", &script)?;
    reservation::release(shell)
}

/// A removed node returns as a new one, because its id and the voters may have changed.
pub(super) fn set_state_aside(shell: &mut NodeShell) -> Result<(), SetupError> {
    let script = format!(
        r#"cd {} || exit 0
former=$(mktemp -d former-removed-XXXXXX)
for file in *; do case $file in *.stage) rm -- "$file" ;; former-* | lost+found) ;; *) mv -- "$file" "$former" ;; esac; done"#,
        files::shell_path(files::STATE_PATH)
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
