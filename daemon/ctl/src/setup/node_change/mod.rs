//! `ringbeat cluster add-node`, `remove-node` and `replace-node`: a change of nodes in a running cluster, from one member.
//!
//! The core has the order of the steps. This node's file is written first, so a second run finds the change there and completes it.

pub(crate) mod add_link;
mod all_files;
mod edit;
pub(crate) mod key_rotation;
mod link_edit;
mod member;
mod new_ports;
mod options;
mod plan;
pub(crate) mod reload_all;
mod secrets;
pub(crate) mod timeout;

use std::path::Path;
use std::time::Duration;

use ringbeat_cluster::slots::bits;
use ringbeat_config::{CONFIG_PATH, Config, KeyChange, Port};
use ringbeat_control::{ChangedKey, MemberState, QuorumReport, ReloadReport};
use ringbeat_core::node::admin::{self, HostAction, HostStep, LeaverError};
use serde::Serialize;

use self::edit::NodeListEdit;
use self::member::{Member, NodeRow};
use self::options::ChangeRequest;
pub(crate) use self::options::{CommonOptions, NodeChangeVerb};
use self::plan::{ChangePlan, refusal};
use super::error::{ErrorKind, SetupError};
use super::files::{self, STATE_PATH};
use super::options::SshTarget;
use super::plan::NodeAction;
use super::shell::NodeShell;
use super::survey::{self, ExistingConfig, NodeFacts};
use super::verify::{ask, check_store};
use super::wiring::Consent;
use super::{confirm, existing, install, reservation};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::output::Output;
use crate::poll;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// For the news of a clean shutdown to reach this node.
const DEPARTURE_TIMEOUT: Duration = Duration::from_secs(10);
const FENCING_NOTE: &str = "fence devices are not changed: give each new machine its own, and remove or correct those of \
    a replaced one, which would power off the wrong machine";

/// The result, as `-o json` prints it.
#[derive(Serialize)]
struct ChangeReport {
    /// `planned` or `done`.
    outcome: &'static str,
    nodes: Vec<String>,
    #[serde(flatten)]
    plan: ChangePlan,
}

/// A machine that joins.
struct Newcomer {
    shell: NodeShell,
    facts: NodeFacts,
    name: String,
    text: String,
    /// It was removed from this cluster, and still has its state from then.
    is_returning: bool,
    /// It was off during its removal, and still has its file.
    is_unretired: bool,
}

/// A change that has passed all checks.
struct NodeChange {
    output: Output,
    /// The nodes that reload, this one first, each with its new file. Only this one if no file changes.
    members: Vec<(Member, String)>,
    newcomers: Vec<Newcomer>,
    /// The nodes to stop.
    leavers: Vec<(String, NodeShell)>,
    key: Vec<u8>,
    next: Config,
    needs_reload: bool,
    /// A node that is removed cannot be reached, and so keeps the key.
    rotates_key: bool,
    /// The changes that an interrupted run has written to this node's file.
    pending: Vec<ChangedKey>,
}

pub(crate) fn run(output: Output, verb: &NodeChangeVerb) -> Result<Exit, Failure> {
    let request = verb.request().map_err(usage)?;
    let mut change = NodeChange::prepare(output, &request)?;
    let mut plan = change.plan();
    if let Some(desired) = change.members[0].0.desired()? {
        if !change.newcomers.is_empty() && !desired.fence_devices.is_empty() {
            plan.notes.push(FENCING_NOTE.to_owned());
        }
        plan.notes.extend(plan::constraint_note(&desired, &change.next));
        let present: Vec<&str> = change.members[0].0.config.nodes().iter().map(|node| node.name()).collect();
        plan.notes.extend(plan::parameter_note(&desired, &present, &change.next));
    }
    output.narrate(|_| plan.render());
    if !request.common.check {
        if !request.common.yes {
            confirm(output)?;
        }
        change.carry_out(request.common.wait.0)?;
    }
    let nodes = change.next.nodes().iter().map(|node| node.name().to_owned()).collect();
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

fn usage(message: String) -> SetupError {
    SetupError::new(ErrorKind::Usage, message, "see --help")
}

fn local_shell() -> Result<NodeShell, SetupError> {
    NodeShell::open(&"localhost".parse().map_err(|help: &str| usage(help.to_owned()))?, true, true)
}

fn connect(output: Output, target: &SshTarget) -> Result<NodeShell, SetupError> {
    output.narrate(|_| format!("Checking {target}\n"));
    NodeShell::open(target, false, true)
}

impl NodeChange {
    /// Surveys all nodes, and changes none.
    fn prepare(output: Output, request: &ChangeRequest<'_>) -> Result<Self, Failure> {
        let login = |name: &str| request.common.login(name).map_err(usage);
        let mut own = Member::survey(local_shell()?)?;
        let quorum: QuorumReport = ask(&mut own.shell, "quorum")?;
        let pending: ReloadReport = ask(&mut own.shell, "reload --check")?;
        let mut shells = SetupError::collect(request.add.iter().map(|target| connect(output, target)))?;
        let machines = SetupError::collect(shells.iter_mut().map(survey::installation))?;
        existing::check_names(&machines)?;
        let consent: Consent = Consent::of(request.common.yes, request.common.check);
        let mut ports: Vec<Vec<Port>> = Vec::new();
        for (shell, machine) in shells.iter_mut().zip(&machines) {
            ports.push(new_ports::find(output, &mut own, shell, machine, consent)?);
        }
        let edit = plan::node_list_edit(request, &own.config, &quorum, &machines, &ports)?;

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
        let newcomers =
            shells.into_iter().zip(machines).zip(&edit.add).map(|((mut shell, mut facts), entry)| {
                facts.key = files::read(&mut shell, &key_path)?;
                let has_key: bool = facts.key.as_ref() == Some(&key);
                let is_voter: bool = quorum.nodes.iter().any(|node| node.name == entry.name);
                // Its key was replaced when it was removed, so a key proves nothing.
                let is_unretired: bool = !is_voter && is_former_file(&facts.config, &next);
                if is_unretired {
                    member::check_idle(&mut shell)?;
                    // As the machine will be once it is retired.
                    facts.config = ExistingConfig::Missing;
                    facts.was_removed = true;
                    facts.is_running = false;
                    facts.is_enabled = false;
                    facts.key.take_if(|_| !has_key);
                }
                let is_returning: bool =
                    facts.was_removed && facts.config == ExistingConfig::Missing && (has_key || is_unretired);
                facts.has_state &= !is_returning;
                Ok(Newcomer {
                    shell,
                    facts,
                    is_returning,
                    is_unretired,
                    name: entry.name.clone(),
                    text: edit::for_node(&text, &entry.name),
                })
            });
        let newcomers: Vec<Newcomer> = SetupError::collect(newcomers)?;
        SetupError::collect(newcomers.iter().map(|newcomer| newcomer.check(&next, &key)))?;
        let leaving = quorum.nodes.iter().filter(|node| edit.remove.contains(&node.id) && !request.is_off);
        let leavers = SetupError::collect(leaving.map(|node| {
            check_leaver(&mut own, &node.name, node.member)?;
            let shell = connect(output, &login(&node.name)?).map_err(|mut error| {
                error.help.push_str("; if the machine is off for good, add --off");
                error
            })?;
            Ok((node.name.clone(), checked_host(shell, &node.name)?))
        }))?;
        let others = quorum.nodes.iter().filter(|node| needs_reload && stays(&edit, &own.config, node.id));
        let others = SetupError::collect(others.map(|node| {
            if !node.member {
                let help = "all nodes that stay must be up: start it, or remove it too with --off";
                return Err(refusal(format!("{} is not in the membership", node.name), help));
            }
            let member = Member::survey(checked_host(connect(output, &login(&node.name)?)?, &node.name)?)?;
            let (text, config) = plan::edited(&edit, &member.text, &member.config, version)?;
            plan::check_alike(&next, &config).map(|()| (member, text))
        }))?;
        let members = [(own, text)].into_iter().chain(others).collect();
        let rotates_key: bool = request.is_off && needs_reload && !edit.remove.is_empty();
        Ok(Self {
            output,
            members,
            newcomers,
            leavers,
            key,
            next,
            needs_reload,
            rotates_key,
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
            members.iter().chain(&newcomers).copied().filter(|_| self.rotates_key).collect();
        let steps = [
            ("move the resources away, then stop and disable ringbeatd", &leavers),
            ("rename ringbeat.toml to ringbeat.toml.removed", &leavers),
            ("write ringbeat.toml", &members),
            ("stop ringbeatd of the former member, and rename its ringbeat.toml", &unretired),
            ("set aside the state from before the removal", &returning),
            ("install the key and ringbeat.toml, then enable and start ringbeatd", &newcomers),
            ("reload ringbeatd", &members),
            ("delete the cluster key and the stored configuration", &leavers),
            ("replace the cluster key", &rekeyed),
        ];
        let steps = steps.into_iter().filter(|(_, nodes)| !nodes.is_empty());
        ChangePlan {
            cluster: self.next.cluster().name().to_owned(),
            changes: self.pending.iter().cloned().chain(changes).collect(),
            steps: steps.map(|(step, nodes)| format!("{step} on {}", nodes.join(", "))).collect(),
            notes: plan::notes(&self.next).into_iter().map(str::to_owned).collect(),
            config: text.clone(),
        }
    }

    fn carry_out(&mut self, timeout: Duration) -> Result<(), SetupError> {
        self.check_unchanged()?;
        let mut stopped = Vec::new();
        let result =
            self.steps().try_for_each(|step| self.take(step, &mut stopped)).and_then(|()| self.wait(timeout));
        result.map_err(|mut error| {
            if !stopped.is_empty() {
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
        for (_, shell) in &mut self.leavers {
            secrets::delete(shell, &self.next)?;
        }
        if self.rotates_key {
            self.output.narrate(|_| "Replacing the cluster key\n".to_owned());
            let members = self.members.iter_mut().map(|(member, _)| &mut member.shell);
            let mut shells: Vec<&mut NodeShell> =
                members.chain(self.newcomers.iter_mut().map(|it| &mut it.shell)).collect();
            key_rotation::replace_key(self.output, &mut shells, &self.next)?;
        }
        Ok(())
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
                member::stop(shell).map(|()| stopped.push(name.clone()))
            }
            HostAction::Retire => {
                let (name, shell) = &mut self.leavers[at];
                let check = || check_leaver(&mut self.members[0].0, name, false);
                poll::retry_while(DEPARTURE_TIMEOUT, POLL_INTERVAL, check, Result::is_err)?;
                member::retire(shell)
            }
            HostAction::SetStateAside => {
                let Newcomer { shell, facts, is_unretired, .. } = &mut self.newcomers[at];
                if *is_unretired {
                    member::stop(shell)?;
                    member::retire(shell)?;
                    if facts.key.is_none() {
                        secrets::set_key_aside(shell, &self.next)?;
                    }
                }
                member::set_state_aside(shell)
            }
            HostAction::Install => {
                let Newcomer { shell, facts, text, name, .. } = &mut self.newcomers[at];
                install::write_files(
                    shell,
                    facts,
                    &NodeAction::needed(facts),
                    text,
                    (&self.next.cluster().authkey().to_string_lossy(), &self.key),
                )?;
                reservation::reserve(shell, &self.next, name)
            }
            HostAction::StartDaemon => {
                let Newcomer { shell, facts, name, .. } = &mut self.newcomers[at];
                self.output.narrate(|_| format!("Starting {name}\n"));
                install::start(shell, &NodeAction::needed(facts))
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

impl Newcomer {
    /// Refuses a machine on which something would be overwritten or adopted.
    fn check(&self, next: &Config, key: &[u8]) -> Result<(), SetupError> {
        if next.cluster().state() != Path::new(STATE_PATH) {
            let help = format!("copy the key and an edited {CONFIG_PATH} by hand, and run `ringbeat reload`");
            return Err(refusal("cluster.state is not the default path", help));
        }
        existing::check_nodes(
            std::slice::from_ref(&self.facts),
            &ExistingConfig::parse(Some(self.text.as_bytes())),
        )?;
        if self.facts.key.as_ref().is_some_and(|own| own != key) {
            let message = format!(
                "{}: {} differs from this cluster's key",
                self.name,
                next.cluster().authkey().display()
            );
            return Err(SetupError::new(ErrorKind::Exists, message, "remove that file, unless it is in use"));
        }
        Ok(())
    }
}

/// Whether a machine has an earlier version of this cluster's file.
fn is_former_file(found: &ExistingConfig, next: &Config) -> bool {
    let ExistingConfig::Parsed(file) = found else { return false };
    let value = |key: &str| file.get("cluster")?.get(key);
    let version: i64 = value("version").and_then(toml::Value::as_integer).unwrap_or(1);
    value("name").and_then(toml::Value::as_str) == Some(next.cluster().name())
        && version.unsigned_abs() < next.cluster().version()
}

/// Whether a voter is another node than this one, and is neither removed nor replaced.
fn stays(edit: &NodeListEdit, own: &Config, id: u8) -> bool {
    id != own.own().id() && !edit.remove.contains(&id) && edit.add.iter().all(|entry| entry.id != id)
}

/// Refuses a machine that ssh reaches under a node's name, but that is another one.
fn checked_host(mut shell: NodeShell, name: &str) -> Result<NodeShell, SetupError> {
    let hostname = shell.check("read the host name", "uname -n")?;
    let text = files::read(&mut shell, CONFIG_PATH)?.unwrap_or_default();
    let config = Config::parse(&String::from_utf8_lossy(&text), CONFIG_PATH, Some(hostname.trim()));
    if config.map_or_else(|_| plan::is_named(name, hostname.trim()), |config| config.own().name() == name) {
        return Ok(shell);
    }
    let message =
        format!("`ssh {}` leads to {}, which is not the node {name}", shell.target, hostname.trim());
    Err(refusal(message, "fix the name resolution, or set HostName in ~/.ssh/config"))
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
