//! `ringbeat cluster add-node`, `remove-node` and `replace-node`: a change of nodes in a running cluster, from one member.
//!
//! The core has the order of the steps. This node's file is written first, so a second run finds the change there and completes it.

pub(crate) mod add_link;
mod all_files;
pub(super) mod edit;
pub(crate) mod key_rotation;
mod link_edit;
mod login;
mod member;
mod new_addresses;
mod new_ports;
mod newcomer;
mod options;
mod plan;
pub(crate) mod reboot;
pub(crate) mod reload_all;
mod rename;
pub(crate) mod reset_store;
mod secrets;
mod shrink;
pub(crate) mod timeout;

use std::time::Duration;

use ringbeat_cluster::slots::bits;
use ringbeat_config::{Config, KeyChange, Port};
use ringbeat_control::{ChangedKey, MemberState, QuorumReport, ReloadReport};
use ringbeat_core::node::admin::{self, HostAction, HostStep, LeaverError};
use serde::Serialize;

use self::edit::NodeListEdit;
use self::login::{connect, local_shell, log_in};
use self::member::{Member, NodeRow};
use self::newcomer::{Membership, Newcomer, NextCluster};
use self::options::ChangeRequest;
pub(crate) use self::options::{CommonOptions, NodeChangeVerb};
pub(super) use self::plan::is_named;
use self::plan::{ChangePlan, refusal};
use self::rename::NodeRename;
use self::shrink::Shrink;
use super::error::{ErrorKind, SetupError};
use super::instance::sharing_note;
use super::shell::NodeShell;
use super::survey::{self, NodeFacts};
use super::verify::{ask, check_store};
use super::wiring::Consent;
use super::{confirm, existing, files, reservation};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::poll;
use crate::table::one_line;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// For the news of a clean shutdown to reach this node.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(10);
const FENCING_NOTE: &str = "fence devices are not changed: give each new machine its own, and remove or correct those of \
    a replaced one, which would power off the wrong machine";
const ENABLE_FENCING_STEP: &str =
    "remove stonith_enabled = false, with which a majority would start shared storage beside a lost node";
const RENAMED_FENCING_NOTE: &str = "a fence device keeps the plug by which it knows the machine; if you rename the machine \
    there too, change the plug with `ringbeat stonith set`";

/// The result, as `-o json` prints it.
#[derive(Serialize)]
struct ChangeReport {
    /// `planned` or `done`.
    outcome: &'static str,
    nodes: Vec<String>,
    #[serde(flatten)]
    plan: ChangePlan,
}

/// A change that has passed all checks.
struct NodeChange {
    output: Output,
    /// The nodes that reload, this one first, each with its new file. Only this one if no file changes.
    members: Vec<(Member, String)>,
    newcomers: Vec<Newcomer>,
    /// The nodes to stop.
    leavers: Vec<(String, NodeShell)>,
    /// The only leaver and the only newcomer are one machine.
    rename: Option<NodeRename>,
    key: Vec<u8>,
    next: Config,
    needs_reload: bool,
    /// A node that is removed cannot be reached, and so keeps the key.
    rotates_key: bool,
    /// For the login to the nodes that only a key rotation needs.
    user: Option<String>,
    /// Only a pair waits for a confirmation in place of the fencing that it has turned off.
    enables_fencing: bool,
    /// The changes that an interrupted run has written to this node's file.
    pending: Vec<ChangedKey>,
}

pub(crate) fn run(output: Output, verb: &NodeChangeVerb) -> Result<Exit, Failure> {
    let request = verb.request()?;
    let (plan, next): (ChangePlan, Config) = if let Some(mut shrink) = Shrink::prepare(output, &request)? {
        let plan: ChangePlan = shrink.plan();
        output.narrate(|_| plan.render());
        if !request.common.check {
            shrink.carry_out(output, &request)?;
        }
        (plan, shrink.next)
    } else {
        let mut change = NodeChange::prepare(output, &request)?;
        let mut plan = change.plan();
        plan.notes.extend(change.configuration_notes()?);
        output.narrate(|_| plan.render());
        if !request.common.check {
            if !request.common.yes {
                confirm(output)?;
            }
            change.carry_out(request.common.wait.0)?;
        }
        (plan, change.next)
    };
    let nodes = next.nodes().iter().map(|node| node.name().to_owned()).collect();
    let report = ChangeReport { outcome: if request.common.check { "planned" } else { "done" }, nodes, plan };
    output.value(&report, |report, _| {
        if request.common.check {
            "Nothing was changed (--check).\n".to_owned()
        } else {
            format!("Cluster {} now has the nodes {}.\n", report.plan.cluster, report.nodes.join(", "))
        }
    })?;
    Ok(Exit::Fine)
}

impl NodeChange {
    /// Surveys all nodes, and changes none.
    fn prepare(output: Output, request: &ChangeRequest<'_>) -> Result<Self, Failure> {
        let mut own = Member::survey(local_shell()?)?;
        let quorum: QuorumReport = ask(&mut own.shell, "quorum")?;
        let pending: ReloadReport = ask(&mut own.shell, "reload --check")?;
        let (cluster, user): (String, Option<&str>) =
            (own.config.cluster().name().to_owned(), request.common.user.as_deref());
        let mut shells = SetupError::collect(request.add.iter().map(|target| connect(output, target)))?;
        let replaces_witness: bool =
            quorum.nodes.iter().any(|node| node.witness && request.remove.contains(&node.name));
        let is_witness: bool = request.role.map_or(replaces_witness, |(_, is_witness)| is_witness);
        let machines: Vec<NodeFacts> = SetupError::collect(shells.iter_mut().map(|shell| {
            let authkey = own.config.cluster().authkey();
            if is_witness {
                survey::witness(shell, &cluster, authkey)
            } else {
                survey::installation(shell, authkey)
            }
        }))?;
        existing::check_names(&machines)?;
        let rename: Option<NodeRename> =
            NodeRename::find(request, &cluster, &quorum, &mut shells, &machines)?;
        let consent: Consent = Consent::of(request.common.yes, request.common.check);
        let mut ports: Vec<Vec<Port>> = Vec::new();
        for (shell, machine) in shells.iter_mut().zip(&machines) {
            let keeps_ports: bool = rename.is_some() || machine.instance.is_shared();
            ports.push(if keeps_ports {
                Vec::new()
            } else {
                new_ports::find(output, &mut own, shell, machine, consent)?
            });
        }
        let renamed = rename.as_ref().map(|rename| rename.former.own());
        let edit = plan::node_list_edit(request, &own.config, &quorum, &machines, &ports, renamed)?;

        let version = own.config.cluster().version();
        let is_edited = plan::edited(&edit, &own.text, &own.config, version)?.1 == own.config;
        let is_under_way = quorum.change.is_some() || !pending.applied.is_empty();
        if is_under_way && !is_edited {
            let help =
                "see `ringbeat quorum` and `ringbeat reload --check`; complete that change, or undo it";
            return Err(
                refusal("another change of nodes, votes or quorum options is not complete", help).into()
            );
        }
        let version = version + u64::from(!is_edited);
        let (text, next) = plan::edited(&edit, &own.text, &own.config, version)?;
        let needs_reload = is_under_way || !is_edited;
        if needs_reload {
            plan::check_votes(&quorum, &next)?;
        }
        if !is_edited && let Some(standing) = own.unsettled_store()? {
            let message = format!("the configuration store is not settled (its state: {standing})");
            return Err(refusal(
                message,
                "try again in a moment; `ringbeat doctor` shows the cause if it lasts",
            )
            .into());
        }

        let key_path: String = next.cluster().authkey().display().to_string();
        let key = files::read(&mut own.shell, &key_path)?.unwrap_or_default();
        let is_off: bool = request.is_off && rename.is_none();
        let is_retired: bool = rename.as_ref().is_some_and(|rename| rename.is_installed);
        let leaving =
            quorum.nodes.iter().filter(|node| edit.remove.contains(&node.id) && !is_off && !is_retired);
        let leavers = SetupError::collect(leaving.map(|node| {
            check_leaver(&mut own, &node.name, node.member)?;
            let shell: NodeShell = if rename.is_some() {
                shells[0].reopen()?
            } else {
                log_in(output, user, &cluster, (&node.name, node.witness)).map_err(|mut error| {
                    error.help.push_str("; if the machine is off for good, add --off");
                    error
                })?
            };
            Ok((node.name.clone(), shell))
        }))?;
        let newcomers = shells.into_iter().zip(machines).zip(&edit.add).map(|((shell, facts), entry)| {
            let membership: Membership = if rename.is_some() && !is_retired {
                Membership::Renamed
            } else if quorum.nodes.iter().any(|node| node.name == entry.name) {
                Membership::Voter
            } else {
                Membership::Outside
            };
            Newcomer::new(
                shell,
                facts,
                &entry.name,
                membership,
                NextCluster { text: &text, config: &next, key: &key },
            )
        });
        let newcomers: Vec<Newcomer> = SetupError::collect(newcomers)?;
        let others = quorum.nodes.iter().filter(|node| needs_reload && stays(&edit, &own.config, node.id));
        let others = SetupError::collect(others.map(|node| {
            if !node.member {
                let help = "all nodes that stay must be up: start it, or remove it too with --off";
                return Err(refusal(format!("{} is not in the membership", node.name), help));
            }
            let member = Member::survey(log_in(output, user, &cluster, (&node.name, node.witness))?)?;
            let (text, config) = plan::edited(&edit, &member.text, &member.config, version)?;
            plan::check_alike(&next, &config).map(|()| (member, text))
        }))?;
        let enables_fencing: bool = own.config.is_even_pair()
            && next.voters().all() > own.config.voters().all()
            && !next.is_even_pair()
            && own.desired()?.is_some_and(|desired| {
                !desired.cluster.stonith_enabled
                    && !desired.cluster.is_availability_first(own.config.quorum().two_node)
            });
        let members = [(own, text)].into_iter().chain(others).collect();
        let rotates_key: bool = is_off && !request.remove.is_empty();
        Ok(Self {
            output,
            members,
            newcomers,
            leavers,
            rename,
            key,
            next,
            needs_reload,
            rotates_key,
            user: user.map(str::to_owned),
            enables_fencing,
            pending: pending.applied,
        })
    }

    fn plan(&self) -> ChangePlan {
        let (own, text) = &self.members[0];
        let changes = own.config.changes_to(&self.next).into_iter();
        let changes = changes.map(|KeyChange { key, before, after }| ChangedKey { key, before, after });
        let leavers: Vec<&str> = self.leavers.iter().map(|(name, _)| name.as_str()).collect();
        let newcomers: Vec<&str> = self.newcomers.iter().map(|it| it.name.as_str()).collect();
        let members = self.members.iter().filter(|_| self.needs_reload);
        let members: Vec<&str> = members.map(|(member, _)| member.name.as_str()).collect();
        let returning: Vec<&str> =
            self.newcomers.iter().filter(|it| it.is_returning).map(|it| it.name.as_str()).collect();
        let unretired: Vec<&str> =
            self.newcomers.iter().filter(|node| node.is_unretired).map(|node| node.name.as_str()).collect();
        let rekeyed: Vec<&str> =
            self.next.nodes().iter().map(|node| node.name()).filter(|_| self.rotates_key).collect();
        let (renamed, removed): (Vec<&str>, Vec<&str>) = leavers.iter().partition(|_| self.rename.is_some());
        let steps = [
            ("move the resources away, then stop and disable ringbeatd", &leavers),
            ("rename ringbeat.toml to ringbeat.toml.removed", &leavers),
            ("write ringbeat.toml", &members),
            ("put the new name into the constraints, settings and fence devices that depend", &renamed),
            ("stop ringbeatd of the former member, and rename its ringbeat.toml", &unretired),
            ("set aside the state from before the removal", &returning),
            ("install the key and ringbeat.toml, then enable and start ringbeatd", &newcomers),
            ("reload ringbeatd", &members),
            ("delete the cluster key and the stored configuration", &removed),
            ("replace the cluster key", &rekeyed),
        ];
        let steps = steps.into_iter().filter(|(_, nodes)| !nodes.is_empty());
        let fencing: Option<String> = self.enables_fencing.then(|| ENABLE_FENCING_STEP.to_owned());
        let sharing = self.newcomers.iter().filter_map(|node| sharing_note(&node.facts.instance, &node.name));
        ChangePlan {
            cluster: self.next.cluster().name().to_owned(),
            changes: self.pending.iter().cloned().chain(changes).collect(),
            steps: fencing
                .into_iter()
                .chain(steps.map(|(step, nodes)| format!("{step} on {}", nodes.join(", "))))
                .collect(),
            notes: plan::notes(&self.next).into_iter().map(str::to_owned).chain(sharing).collect(),
            config: text.clone(),
        }
    }

    /// What the change leaves to do in the cluster configuration.
    fn configuration_notes(&mut self) -> Result<Vec<String>, SetupError> {
        let Some(desired) = self.members[0].0.desired()? else { return Ok(Vec::new()) };
        let mut notes: Vec<String> = Vec::new();
        if !self.newcomers.is_empty() && !desired.fence_devices.is_empty() {
            notes.push(if self.rename.is_some() { RENAMED_FENCING_NOTE } else { FENCING_NOTE }.to_owned());
        }
        if self.rename.is_none() {
            notes.extend(plan::constraint_note(&desired, &self.next));
        }
        let present: Vec<&str> = self.members[0].0.config.nodes().iter().map(|node| node.name()).collect();
        notes.extend(plan::parameter_note(&desired, &present, &self.next));
        Ok(notes)
    }

    fn carry_out(&mut self, timeout: Duration) -> Result<(), SetupError> {
        self.check_unchanged()?;
        if self.enables_fencing {
            let script: &str = "ringbeat property unset stonith_enabled --reason 'cluster add-node'";
            self.members[0].0.shell.check("turn fencing on", script)?;
        }
        let mut stopped = Vec::new();
        let result =
            self.steps().try_for_each(|step| self.take(step, &mut stopped)).and_then(|()| self.wait(timeout));
        result.map_err(|mut error| {
            if !stopped.is_empty() && self.rename.is_none() {
                error.help.push_str(&format!(
                    "\n        ringbeatd is stopped and disabled on {}. To keep such a node instead, put it back into \
                     ringbeat.toml where it is missing, and reload there; on the node, rename ringbeat.toml.removed \
                     back, and run `systemctl enable --now ringbeatd`",
                    stopped.join(", ")
                ));
            }
            error
        })?;

        // Only now, because until here the way back needs them.
        if self.rename.is_none() {
            for (_, shell) in &mut self.leavers {
                secrets::delete(shell, &self.next)?;
            }
        }
        if self.rotates_key { self.replace_key() } else { Ok(()) }
    }

    fn replace_key(&mut self) -> Result<(), SetupError> {
        self.output.narrate(|_| "Replacing the cluster key\n".to_owned());
        // A machine that is installed again under its name needs no other node, which may be down.
        let is_connected = |name: &str| {
            self.members.iter().any(|(member, _)| member.name == name)
                || self.newcomers.iter().any(|it| it.name == name)
        };
        let others = self.next.nodes().iter().filter(|node| !is_connected(node.name())).map(|node| {
            log_in(
                self.output,
                self.user.as_deref(),
                self.next.cluster().name(),
                (node.name(), node.witness()),
            )
        });
        let mut others: Vec<NodeShell> = match SetupError::collect(others) {
            Ok(shells) => shells,
            Err(error) => {
                eprintln!(
                    "ringbeat: warning: the old machine's key is still valid; run `ringbeat key rotate` once all nodes are up: {}",
                    one_line(&error.to_string())
                );
                return Ok(());
            }
        };
        let members = self.members.iter_mut().map(|(member, _)| &mut member.shell);
        let mut shells: Vec<&mut NodeShell> =
            members.chain(self.newcomers.iter_mut().map(|it| &mut it.shell)).chain(&mut others).collect();
        key_rotation::replace_key(self.output, &mut shells, &self.next)
    }

    fn check_unchanged(&mut self) -> Result<(), SetupError> {
        SetupError::collect(self.members.iter_mut().map(|(member, _)| member.check_unchanged())).map(drop)
    }

    /// In these steps a node is a position in its own list, because a new machine can have the slot of the one that it replaces.
    fn steps(&self) -> impl Iterator<Item = HostStep> + use<> {
        let all = |count: usize| (0..count).fold(0, |set, at| set | 1 << at);
        let returning = self.newcomers.iter().enumerate().filter(|(_, it)| it.is_returning);
        let change = admin::NodeChange {
            leavers: all(self.leavers.len()),
            members: if self.needs_reload { all(self.members.len()) } else { 0 },
            newcomers: all(self.newcomers.len()),
            returning: returning.fold(0, |set, (at, _)| set | 1 << at),
        };
        change.steps()
    }

    fn take(&mut self, step: HostStep, stopped: &mut Vec<String>) -> Result<(), SetupError> {
        if step.action == HostAction::WriteFile {
            return self.write_files();
        }
        bits(step.nodes).map(usize::from).try_for_each(|at| match step.action {
            HostAction::StopDaemon => {
                let (name, shell) = &mut self.leavers[at];
                self.output.narrate(|_| format!("Stopping {name}\n"));
                member::pin_name(shell, name)?;
                member::stop(shell).map(|()| stopped.push(name.clone()))
            }
            HostAction::Retire => {
                let (name, shell) = &mut self.leavers[at];
                let check = || check_leaver(&mut self.members[0].0, name, false);
                poll::retry_while(DEPARTURE_TIMEOUT, POLL_INTERVAL, check, Result::is_err)?;
                member::retire(shell)?;
                if self.rename.is_some() { Ok(()) } else { reservation::release(shell) }
            }
            HostAction::SetStateAside => {
                if let Some(rename) = &self.rename {
                    let server = self.members.iter().position(|(member, _)| !member.config.own().witness());
                    rename.update_configuration(
                        &mut self.members[server.unwrap_or(0)].0,
                        &self.newcomers[at].name,
                    )?;
                }
                self.newcomers[at].set_state_aside(&self.next)
            }
            HostAction::Install => self.newcomers[at].install(&self.next, &self.key),
            HostAction::StartDaemon => {
                self.output.narrate(|_| format!("Starting {}\n", self.newcomers[at].name));
                self.newcomers[at].start()
            }
            HostAction::Reload => {
                self.output.narrate(|_| format!("Reloading {}\n", self.members[at].0.name));
                self.members[at].0.reload(false)
            }
            other => unreachable!("{other:?} is no step of a change of nodes"),
        })
    }

    /// Writes the members' files, and takes them back if a daemon would refuse its own.
    fn write_files(&mut self) -> Result<(), SetupError> {
        self.check_unchanged()?;
        self.output.narrate(|_| "Writing files\n".to_owned());
        let mut changed: Vec<_> =
            self.members.iter_mut().filter(|(member, text)| member.text != *text).collect();
        changed.iter_mut().try_for_each(|(member, text)| member.write(text))?;
        let checks = changed.iter_mut().map(|(member, _)| member.reload(true));
        if let Err(error) = SetupError::collect(checks) {
            changed.iter_mut().rev().try_for_each(|(member, _)| member.write(&member.text.clone()))?;
            return Err(error);
        }
        Ok(())
    }

    /// Waits until the new nodes count alone, and the next change could follow.
    fn wait(&mut self, timeout: Duration) -> Result<(), SetupError> {
        self.output.narrate(|_| "Waiting for the change to complete\n".to_owned());
        let problems = poll::retry_while(
            timeout,
            POLL_INTERVAL,
            || self.problems(),
            |problems| problems.as_ref().is_ok_and(|lines| !lines.is_empty()),
        )?;
        if problems.is_empty() {
            return Ok(());
        }
        let message = format!("the change is not complete after {} s", timeout.as_secs());
        let help = "check the firewall and `ringbeat link` on the new nodes. The daemons keep trying, and \
                    `ringbeat quorum` shows their progress";
        Err(SetupError::new(ErrorKind::NoQuorum, message, help).quoting(&problems))
    }

    /// A line for each node that is not done.
    fn problems(&mut self) -> Result<String, SetupError> {
        let members = self.members.iter_mut().map(|(member, _)| (member.name.as_str(), &mut member.shell));
        let newcomers = self.newcomers.iter_mut().map(|it| (it.name.as_str(), &mut it.shell));
        let (names, shells): (Vec<&str>, Vec<_>) = members.chain(newcomers).unzip();
        let mut lines = String::new();
        for (name, shell) in names.iter().zip(shells) {
            lines.extend(member::problem(shell, &self.next, &names)?.map(|it| format!("{name}: {it}\n")));
        }
        if lines.is_empty() {
            let store = self.members[0].0.unsettled_store()?;
            if store.is_some() {
                check_store(&mut self.members[0].0.shell)?;
            }
            lines.extend(store.map(|standing| format!("the configuration store is {standing}\n")));
        }
        Ok(lines)
    }
}

/// Whether a voter is another node than this one, and is neither removed nor replaced.
fn stays(edit: &NodeListEdit, own: &Config, id: u8) -> bool {
    id != own.own().id() && !edit.remove.contains(&id) && edit.add.iter().all(|entry| entry.id != id)
}

/// Refuses to drop a node that may still run resources.
fn check_leaver(own: &mut Member, name: &str, may_run: bool) -> Result<(), SetupError> {
    let rows: Vec<NodeRow> = ask(&mut own.shell, "node")?;
    let Some(row) = rows.iter().find(|row| row.name == name) else { return Ok(()) };
    match admin::check_leaver(
        row.flags.iter().any(|flag| flag == "maintenance"),
        row.state == MemberState::Offline.name(),
        may_run,
    ) {
        Err(LeaverError::InMaintenance) => Err(refusal(
            format!("{name} is in maintenance, so its resources would keep running"),
            "end the maintenance with `ringbeat node unmaintenance`",
        )),
        Err(LeaverError::Unclean) => Err(refusal(
            format!(
                "{name} has not shut down cleanly, and may still run resources (its state: {})",
                row.state
            ),
            "fence it, or power it off for good and add --off",
        )),
        Ok(()) => Ok(()),
    }
}
