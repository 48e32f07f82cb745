//! `remove-node --off` for a majority of the votes, after a recovery.
//!
//! No joint quorum leads from the old voters to the new ones. So each remaining daemon stops, forgets the old voters, and starts
//! as a node of a new set, which has quorum once all its nodes run it. The sole survivor serves until the end, and is the last.
//! A second run therefore still finds the old voters there.

use ringbeat_cluster::membership::VoterOverlap;
use ringbeat_config::{Config, KeyChange};
use ringbeat_control::{ChangedKey, QuorumReport, Status};

use super::super::confirm;
use super::super::error::{ErrorKind, SetupError};
use super::super::install::{STOP_TIMEOUT, with_journal};
use super::super::shell::NodeShell;
use super::super::verify::{ask, query};
use super::edit::NodeListEdit;
use super::key_rotation;
use super::login::{local_shell, log_in};
use super::member::{self, Member};
use super::options::ChangeRequest;
use super::plan::{self, ChangePlan};
use crate::failure::Failure;
use crate::output::Output;

/// A removal that has passed all checks.
pub(super) struct Shrink {
    /// The nodes that stay, this one last.
    members: Vec<Member>,
    /// The new file of each.
    texts: Vec<String>,
    pub(super) next: Config,
}

impl Shrink {
    /// None for any other change.
    pub(super) fn prepare(output: Output, request: &ChangeRequest<'_>) -> Result<Option<Self>, SetupError> {
        if !request.is_off || !request.add.is_empty() {
            return Ok(None);
        }
        let mut own: Member = Member::read(local_shell()?)?;
        let quorum: QuorumReport = ask(&mut own.shell, "quorum")?;
        if !quorum.quorate || quorum.survivor.as_ref() != Some(&own.name) || quorum.change.is_some() {
            return Ok(None);
        }
        let edit: NodeListEdit = plan::node_list_edit(request, &own.config, &quorum, &[], &[], None)?;
        let version: u64 = ask::<Status>(&mut own.shell, "status")?.config_version + 1;
        let (text, next) = plan::edited(&edit, &own.text, &own.config, version)?;
        if VoterOverlap::between(&plan::voters(&quorum), &next.voters()) != VoterOverlap::TooSmall {
            return Ok(None);
        }

        let others = next.nodes().iter().filter(|node| node.id() != next.own().id()).map(|node| {
            let user: Option<&str> = request.common.user.as_deref();
            let mut member: Member =
                Member::read(log_in(output, user, next.cluster().name(), (node.name(), node.witness()))?)?;
            member::check_can_reset(&mut member.shell)?;
            let (text, config) = plan::edited(&edit, &member.text, &member.config, version)?;
            plan::check_alike(&next, &config).map(|()| (member, text))
        });
        let (members, texts) = SetupError::collect(others)?.into_iter().chain([(own, text)]).unzip();
        Ok(Some(Self { members, texts, next }))
    }

    pub(super) fn plan(&self) -> ChangePlan {
        let own: usize = self.members.len() - 1;
        let changes = self.members[own].config.changes_to(&self.next).into_iter();
        let names: String =
            self.members.iter().map(|member| member.name.as_str()).collect::<Vec<&str>>().join(", ");
        let outage: &str =
            "a majority of the votes leaves, so all resources stop, and start again some seconds later";
        ChangePlan {
            cluster: self.next.cluster().name().to_owned(),
            changes: changes
                .map(|KeyChange { key, before, after }| ChangedKey { key, before, after })
                .collect(),
            steps: ["write ringbeat.toml, then stop and start ringbeatd", "replace the cluster key"]
                .map(|step| format!("{step} on {names}"))
                .into(),
            notes: [outage].into_iter().chain(plan::notes(&self.next)).map(str::to_owned).collect(),
            config: self.texts[own].clone(),
        }
    }

    pub(super) fn carry_out(&mut self, output: Output, request: &ChangeRequest<'_>) -> Result<(), Failure> {
        if !request.common.yes {
            confirm(output)?;
        }
        SetupError::collect(self.members.iter_mut().map(Member::check_unchanged))?;
        for (member, text) in self.members.iter_mut().zip(&self.texts) {
            let running = query::<Status>(&mut member.shell, "status")?;
            if !running.is_ok_and(|status| status.config_version == self.next.cluster().version()) {
                output.narrate(|_| format!("Restarting {}\n", member.name));
                member.write(text)?;
                restart_with_new_voters(&mut member.shell)?;
            }
        }

        output.narrate(|_| "Waiting for the change to complete\n".to_owned());
        let problems: String = member::wait_in_force(&mut self.members, &self.next, request.common.wait.0)?;
        if !problems.is_empty() {
            let message: String = format!(
                "the nodes are removed, and there is no quorum after {} s",
                request.common.wait.0.as_secs()
            );
            let help: &str = "see `ringbeat doctor`; once there is quorum, run `ringbeat key rotate`";
            return Err(SetupError::new(ErrorKind::NoQuorum, message, help).quoting(&problems).into());
        }
        output.narrate(|_| "Replacing the cluster key\n".to_owned());
        let mut shells: Vec<&mut NodeShell> =
            self.members.iter_mut().map(|member| &mut member.shell).collect();
        Ok(key_rotation::replace_key(output, &mut shells, &self.next)?)
    }
}

/// One script, which goes on if the command is interrupted, so that no daemon is left stopped.
fn restart_with_new_voters(shell: &mut NodeShell) -> Result<(), SetupError> {
    let (unit, reset): (String, String) =
        (shell.instance.unit(), shell.instance.command("ringbeatd --reset voters"));
    let script: String = format!(
        "trap '' HUP INT PIPE\nsystemctl stop {unit}\n{reset} >/dev/null\nsystemctl reset-failed {unit} 2>/dev/null || :\nsystemctl start {unit}"
    );
    let task: &str = "restart ringbeatd with the new voters";
    let restarted = shell.run(task, &script, STOP_TIMEOUT)?;
    if restarted.succeeded {
        return Ok(());
    }
    let error: SetupError = shell.error(task).quoting(&restarted.stderr);
    Err(with_journal(shell, error))
}
