//! Instances of promotable OCF resources that were running when their machine went down.
//!
//! Some agents can neither monitor nor stop what a crash has left on disk, as PAF on a former primary. A failed stop would have
//! the node fenced, at every boot. But the boot has stopped the resource already. So while nothing of it has run since, a failed
//! stop counts as done, and a start is refused until the agent finds the resource cleanly stopped. Other resources get no such
//! trust: a boot can mount a file system or start a virtual machine again, outside the resource's cgroup.
//!
//! Two empty files prove that state. One is on disk while the resource may be running. The other is in the agents' state
//! directory, which a boot empties.

use std::cell::Cell;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use crate::Settings;
use crate::home::Home;
use crate::order::{Action, Agent, Code, Order, Outcome, Role};

/// The folder of the volatile files, in the agents' state directory.
const THIS_BOOT: &str = ".ringbeat";
/// How pgsql refuses a former primary. It goes on to advise a forced start, which would serve diverged data.
const PGSQL_LOCKED: &str = "My data may be inconsistent";

/// What is known of a resource since the machine has booted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum BootState {
    /// It ran before the boot, and its agent has reported only errors since.
    Crashed {
        /// The agent has called it a failed primary.
        was_primary: bool,
    },
    /// It may be running, and the files say so.
    Active,
    /// It is not known to have run.
    Inactive,
}

/// The state of one resource.
pub(crate) struct CrashRecord {
    durable: PathBuf,
    volatile: PathBuf,
    /// None until the first action.
    state: Cell<Option<BootState>>,
}

impl CrashRecord {
    pub(crate) fn new(resource: &str, settings: &Settings) -> Self {
        Self {
            durable: settings.agents_active.join(resource),
            volatile: settings.agents_state.join(THIS_BOOT).join(resource),
            state: Cell::new(None),
        }
    }

    /// Carries out an action by `call`. `status` reads the cluster status that agents see.
    pub(crate) async fn carry_out(
        &self,
        home: &Home,
        order: &Order,
        status: impl Fn() -> String,
        mut call: impl AsyncFnMut(&Order) -> Outcome,
    ) -> Outcome {
        let is_query: bool = matches!(order.action, Action::MetaData | Action::ValidateAll);
        if is_query || !order.is_promotable() || !matches!(order.agent, Agent::Ocf { .. }) {
            return call(order).await;
        }
        let is_crashed = || matches!(self.state(), BootState::Crashed { .. }) && home.is_empty();

        // A start might leave something behind that no stop can remove, so the agent must first find the resource stopped.
        if order.action == Action::Start && is_crashed() {
            let action = Action::Monitor { role: Role::Started, depth: 0 };
            let probe: Outcome = call(&Order { action, ..order.clone() }).await;
            if probe.code == Code::Cancelled {
                return Outcome { action: order.action, ..probe };
            }
            if !is_verdict(probe.code) && !runs_unmanaged(order) {
                let reason: String =
                    needs_rebuild(order, "it was running when this node went down", &probe.reason);
                return Outcome { code: Code::Installed, reason, ..Outcome::of(order, 0) };
            }
        }
        // PAF recovers a crashed primary in a notification, and then promotes it without an election.
        let is_primary: bool = self.state() == BootState::Crashed { was_primary: true };
        if order.action == Action::Notify
            && is_primary
            && is_crashed()
            && has_successor(&status(), &order.resource)
        {
            return Outcome { code: Code::Success, ..Outcome::of(order, 0) };
        }

        if matches!(order.action, Action::Start | Action::Promote | Action::MigrateFrom) {
            self.set_active();
        }
        let mut outcome: Outcome = call(order).await;
        let has_failed: bool = outcome.exit_status.is_some() && !is_verdict(outcome.code);
        match order.action {
            Action::Stop | Action::Demote if has_failed && is_crashed() && !runs_unmanaged(order) => {
                tracing::warn!(
                    resource = order.resource,
                    reason = outcome.reason,
                    "the agent's {} has failed, and counts as done: the resource has not run since the node booted",
                    order.action.name()
                );
                (outcome.code, outcome.exit_status, outcome.reason) = (Code::Success, None, String::new());
            }
            Action::Stop if is_verdict(outcome.code) => self.set_inactive(),
            Action::Monitor { .. } if outcome.code.is_running() => self.set_active(),
            Action::Monitor { .. } if matches!(self.state(), BootState::Crashed { .. }) => match outcome.code
            {
                Code::NotRunning => self.set_inactive(),
                code => {
                    self.state.set(Some(BootState::Crashed { was_primary: code == Code::FailedPromoted }))
                }
            },
            Action::Start if outcome.reason.starts_with(PGSQL_LOCKED) => {
                let cause = "it was the primary, and its data may have diverged";
                outcome.reason = needs_rebuild(order, cause, PGSQL_LOCKED);
            }
            _ => {}
        }
        outcome
    }

    fn state(&self) -> BootState {
        let state: BootState = self.state.get().unwrap_or_else(|| {
            let is_of_earlier_boot = self.durable.exists() && matches!(self.volatile.try_exists(), Ok(false));
            if is_of_earlier_boot { BootState::Crashed { was_primary: false } } else { BootState::Inactive }
        });
        self.state.set(Some(state));
        state
    }

    fn set_active(&self) {
        if self.state.replace(Some(BootState::Active)) == Some(BootState::Active) {
            return;
        }
        // Without the volatile file, the next daemon would take the durable one for that of an earlier boot.
        if create(&self.volatile).is_err() {
            return self.remove_durable();
        }
        // No action waits for the disk. Without the file, a failed stop has the node fenced as usual.
        let durable: PathBuf = self.durable.clone();
        tokio::task::spawn_blocking(move || create(&durable).and_then(|file| file.sync_all()));
    }

    fn set_inactive(&self) {
        self.state.set(Some(BootState::Inactive));
        let _ = create(&self.volatile);
        self.remove_durable();
    }

    fn remove_durable(&self) {
        let durable: PathBuf = self.durable.clone();
        tokio::task::spawn_blocking(move || fs::remove_file(durable));
    }
}

fn create(path: &Path) -> io::Result<File> {
    path.parent().map_or(Ok(()), fs::create_dir_all)?;
    File::create(path)
}

/// Whether the agent knows the state of its resource.
const fn is_verdict(code: Code) -> bool {
    code.is_running() || matches!(code, Code::NotRunning)
}

fn needs_rebuild(order: &Order, cause: &str, agent_says: &str) -> String {
    let name: &str = order.resource.split(':').next().unwrap_or_default();
    format!(
        "needs a rebuild: {cause}. Replace or repair its data on this node (\"Rebuild a node\" in the manual), then run \
         `ringbeat resource cleanup {name}`. The agent says: {agent_says}"
    )
}

/// Whether a daemon works in a directory that a parameter names, as a database server does that a unit has started at boot.
fn runs_unmanaged(order: &Order) -> bool {
    let named = order.parameters.values().filter(|value| value.starts_with('/'));
    let directories: Vec<PathBuf> = named
        .filter_map(|value| fs::canonicalize(value).ok())
        .filter(|path| path.parent().is_some())
        .collect();
    let identity = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    fs::read_dir("/proc").into_iter().flatten().flatten().any(|process| {
        let link: PathBuf = process.path().join("cwd");
        // A container may have another directory at the same path.
        let is_inside: bool = fs::read_link(&link)
            .is_ok_and(|path| directories.contains(&path) && identity(&path) == identity(&link));
        is_inside && !has_terminal(&process.path())
    })
}

/// An administrator's shell has one.
fn has_terminal(process: &Path) -> bool {
    let stat: String = fs::read_to_string(process.join("stat")).unwrap_or_default();
    let terminal: Option<&str> =
        stat.rsplit_once(')').and_then(|(_, fields)| fields.split_whitespace().nth(4));
    terminal.is_some_and(|number| number != "0")
}

/// Whether another node is promoted, or has been: its permanent promotion score has reached that of this former primary.
fn has_successor(status: &str, resource: &str) -> bool {
    let (mut own, mut own_score, mut other_score): (&str, Option<i64>, Option<i64>) = ("", None, None);
    let attribute: String = format!("master-{resource}=");
    for line in status.lines() {
        match line.split(' ').collect::<Vec<&str>>()[..] {
            ["own", node] => own = node,
            ["active", name, node, "Promoted"] if name == resource && node != own => return true,
            ["+nodes", node, setting] => {
                match setting.strip_prefix(&attribute).and_then(|it| it.parse().ok()) {
                    Some(score) if node == own => own_score = Some(score),
                    score => other_score = other_score.max(score),
                }
            }
            _ => {}
        }
    }
    other_score.is_some() && other_score >= own_score
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_successor_counts_also_while_it_is_away() {
        let has = |lines: &str| has_successor(&format!("own n1\n+nodes n1 master-db=1001\n{lines}"), "db");
        assert!(!has("+nodes n2 master-db=1000\n+nodes n2 master-web=2000\nactive db n1 Promoted\n"));
        assert!(has("+nodes n2 master-db=1000\nactive db n2 Promoted\n"));
        assert!(has("+nodes n2 master-db=1001\n+nodes n3 master-db=1000\n"));
    }
}
