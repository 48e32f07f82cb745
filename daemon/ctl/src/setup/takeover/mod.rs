//! `ringbeat cluster takeover`: the preview and the confirmation. `exchange` carries out the steps.

mod exchange;
mod hosts;
mod keepalived;
mod members;
mod pacemaker;
mod presence;

use std::collections::BTreeMap;

use clap::Args;
use ringbeat_admin::former_engine::TakeoverAnswer;
use ringbeat_admin::outlook::{Outlook, short_list};
use ringbeat_admin::span::Span;
use ringbeat_core::node::admin::takeover::{EngineKind, ResourceOwner};
use ringbeat_policy::Status;
use ringbeat_policy::desired::{Desired, Kind};
use ringbeat_policy::scene::{holders, is_cloned};
use serde::Serialize;

use self::exchange::EngineExchange;
use self::hosts::EngineHosts;
use super::error::{ErrorKind, SetupError};
use crate::cluster::Cluster;
use crate::desired::change::wait;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::table::one_line;

#[derive(Debug, Args)]
pub(crate) struct TakeoverOptions {
    /// Give the resources back to the former engine, and resume the trial.
    #[arg(long)]
    undo: bool,
    /// Only show the preview.
    #[arg(long)]
    check: bool,
    /// Do not ask for confirmation; required in scripts.
    #[arg(long)]
    yes: bool,
    /// Go on despite the warnings of the preview, so that resources may move; or repeat an unfinished takeover without all nodes.
    #[arg(long)]
    force: bool,
    /// Log in as this user, who needs passwordless sudo [default: as ssh does].
    #[arg(long)]
    user: Option<String>,
    /// How long one step may take.
    #[arg(long, value_name = "TIME", default_value = "5m")]
    timeout: Span,
}

/// The cluster when the command begins.
struct ClusterState {
    desired: Desired,
    owner: ResourceOwner,
    status: Status,
    /// The node of each address, of each service in a group with one, and of each VRRP instance without one.
    holders: BTreeMap<String, String>,
    /// The nodes that were lost during an earlier run.
    absent: Vec<String>,
    is_forced: bool,
}

/// The host steps for one engine. Each can be repeated.
trait FormerEngine {
    fn kind(&self) -> EngineKind;
    fn name(&self) -> &'static str {
        self.kind().name()
    }
    /// Whether it might stop the resources if it started while a node is down.
    fn needs_all_nodes(&self) -> bool;
    /// Adds the holders that a trial cannot observe.
    fn find_holders(&self, _: &mut EngineHosts, _: &mut ClusterState) -> Result<(), SetupError> {
        Ok(())
    }
    /// Why resources might not stay as they are.
    fn objections(
        &self,
        hosts: &mut EngineHosts,
        state: &ClusterState,
        is_undo: bool,
    ) -> Result<Vec<String>, SetupError>;
    /// Prepares its stop, while it still runs.
    fn suspend(&self, hosts: &mut EngineHosts) -> Result<(), SetupError>;
    /// Stops it where it would take over from a holder.
    fn stop_standbys(&self, _: &mut EngineHosts, _: &ClusterState) -> Result<(), SetupError> {
        Ok(())
    }
    /// Stops it on the other nodes, and leaves the resources running.
    fn stop_holders(&self, hosts: &mut EngineHosts, state: &ClusterState) -> Result<(), SetupError>;
    /// Returns once it has the resources where they are.
    fn start(&self, hosts: &mut EngineHosts, state: &ClusterState) -> Result<(), SetupError>;
    /// Lets it fail over again.
    fn resume(&self, hosts: &mut EngineHosts, state: &ClusterState) -> Result<(), SetupError>;
}

/// The result, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct TakeoverReport {
    /// `planned`, `taken_over` or `undone`.
    outcome: &'static str,
    engine: &'static str,
    nodes: Vec<String>,
    /// By resource.
    holders: BTreeMap<String, String>,
    /// The services that Ringbeat starts, or stops on the way back.
    services: Vec<String>,
    objections: Vec<String>,
}

fn refusal(message: impl AsRef<str>, help: &str) -> SetupError {
    SetupError::new(ErrorKind::Refused, message, help)
}

fn absent_nodes(cluster: &Cluster<'_>) -> Result<Vec<String>, Failure> {
    let nodes = cluster.client()?.quorum()?.nodes.into_iter();
    Ok(nodes.filter(|it| !it.member && !it.witness).map(|it| it.name).collect())
}

impl TakeoverOptions {
    const fn aim(&self) -> ResourceOwner {
        if self.undo { ResourceOwner::Former } else { ResourceOwner::Ringbeat }
    }
}

/// What an earlier run has left.
#[derive(Clone, Copy, PartialEq, Eq)]
enum EarlierRun {
    Nothing,
    EndedByDaemons,
    Unfinished,
}

/// Waits until the daemons have ended an earlier run.
fn end_earlier_run(cluster: &Cluster<'_>, options: &TakeoverOptions) -> Result<EarlierRun, Failure> {
    let answers = members::without_command(cluster)?;
    let has_owner: bool = ResourceOwner::of(cluster.desired()?.migration_phase()).is_some();
    let has_stage: bool = answers.values().any(|answer| answer.stage.is_some());
    if has_owner && !answers.values().any(|answer| answer.is_unfinished()) {
        return Ok(if has_stage { EarlierRun::EndedByDaemons } else { EarlierRun::Nothing });
    }
    if !has_stage {
        let absent: Vec<String> = absent_nodes(cluster)?;
        if options.check || !absent.is_empty() && !options.force {
            return Err(refusal(
                "a takeover by an earlier release has not ended",
                "run the command without --check; add --force if a node is down",
            )
            .into());
        }
        cluster.output.confirm("This ends the unfinished takeover of an earlier release.\n", options.yes)?;
        let (mut hosts, engine) = EngineHosts::connect(cluster, options, &absent)?;
        engine.suspend(&mut hosts)?;
        hosts.infer_stages(absent.is_empty())?;
    }
    members::await_owner(cluster, options.timeout.0);
    Ok(EarlierRun::Unfinished)
}

/// Whether the command has something to do outside a trial. After `cluster trial --stop` it must not touch the other engine.
fn has_work_without_trial(cluster: &Cluster<'_>, options: &TakeoverOptions) -> Result<bool, Failure> {
    let answers = members::without_command(cluster)?;
    if options.undo {
        return Ok(answers.values().any(|answer| answer.is_engine_disabled)
            || answers.values().all(|answer| answer.stage.is_none()));
    }
    let is_left = |answer: &TakeoverAnswer| {
        answer.is_engine_disabled && (answer.stage.is_some() || answer.is_engine_running)
    };
    Ok(!cluster.desired()?.resources.is_empty() && answers.values().any(is_left))
}

impl ClusterState {
    fn read(cluster: &Cluster<'_>, options: &TakeoverOptions, earlier: EarlierRun) -> Result<Self, Failure> {
        let absent = absent_nodes(cluster)?;
        if absent.is_empty() && !wait(cluster, None, options.timeout)?.0 {
            return Err(refusal("the cluster has pending actions", "see `ringbeat mon`").into());
        }
        let view = cluster.view()?;
        let desired = view.desired()?.clone();
        let Some(owner) = ResourceOwner::of(desired.migration_phase()) else {
            let help = "start ringbeatd of this release on all nodes; `ringbeat cluster recover --help` covers nodes that are gone for good";
            return Err(refusal("the daemons cannot end the unfinished takeover", help).into());
        };
        let has_reached_aim: bool =
            owner == options.aim() && (earlier != EarlierRun::Nothing || !options.undo);
        let is_unfinished: bool = earlier == EarlierRun::Unfinished || options.undo && desired.is_trial();
        if !(absent.is_empty() || has_reached_aim || is_unfinished && options.force) {
            let help = if is_unfinished {
                "start ringbeatd on all nodes; if they are down, add --force"
            } else {
                "start ringbeatd on all nodes"
            };
            return Err(refusal(format!("{}: not a cluster member", short_list(absent)), help).into());
        }
        let status = view.known_status()?.clone();
        let mut state = Self {
            holders: holders(&desired, &status),
            desired,
            owner,
            status,
            absent,
            is_forced: options.force,
        };
        let is_kept = |name: &String| {
            let group = state.desired.groups.iter().find(|it| it.members.contains(name));
            match state.kind(name) {
                Some(Kind::Address) => !is_cloned(&state.desired, name),
                Some(Kind::Service) => {
                    state.is_election(name)
                        || group.is_some_and(|it| {
                            it.members.iter().any(|it| state.kind(it) == Some(Kind::Address))
                        })
                }
                _ => false,
            }
        };
        state.holders = state.holders.clone().into_iter().filter(|it| is_kept(&it.0)).collect();
        Ok(state)
    }

    fn kind(&self, name: &str) -> Option<Kind> {
        let own = name.split(':').next()?;
        self.desired.resources.iter().find(|it| it.name == own).and_then(|it| self.desired.whole(it).kind)
    }

    /// Whether it is the import of a VRRP instance without addresses.
    fn is_election(&self, name: &str) -> bool {
        ringbeat_import::keepalived::is_election(&self.desired, name)
    }

    /// What Ringbeat would do to the resources of this status.
    fn disagreements(&self, status: &Status) -> Vec<String> {
        let steps = Outlook::new(&self.desired, status).steps.into_iter();
        let running = holders(&self.desired, status);
        let is_felt = |name: &String| {
            self.kind(name) != Some(Kind::Service) || self.is_election(name) && running.contains_key(name)
        };
        let felt = steps.filter(|it| it.resource.as_ref().is_none_or(is_felt));
        felt.map(|it| format!("Ringbeat would {}: {}", it.line(), it.reason)).collect()
    }
}

pub(crate) fn run(cluster: Cluster<'_>, options: &TakeoverOptions) -> Result<Exit, Failure> {
    let earlier: EarlierRun = end_earlier_run(&cluster, options)?;
    let mut state = ClusterState::read(&cluster, options, earlier)?;
    if state.desired.migration.is_none() && !has_work_without_trial(&cluster, options)? {
        return Err(
            refusal("the cluster is not in a trial", "begin with `ringbeat cluster trial FILE`").into()
        );
    }
    let (mut hosts, engine) = EngineHosts::connect(&cluster, options, &state.absent)?;
    if options.undo && state.owner != options.aim() && engine.needs_all_nodes() && !state.absent.is_empty() {
        return Err(refusal(
            format!("{} needs all nodes for its start", engine.name()),
            "start the absent nodes; Ringbeat runs the resources meanwhile",
        )
        .into());
    }
    engine.find_holders(&mut hosts, &mut state)?;
    let mut report = TakeoverReport::new(&cluster, &state, &mut hosts, engine, options.undo)?;
    let mut is_refused = !report.objections.is_empty() && !options.force;
    if options.check && !options.undo {
        // The takeover itself begins with this test.
        let result: members::FencingErrors =
            members::fencing_errors(&cluster, &state.desired, &hosts.names, hosts.timeout)?;
        is_refused |= result.is_refused(options.force);
        report.objections.extend(result.errors);
    }
    let preview = report.preview(options.undo);
    if options.check {
        cluster.output.value(&report, |_, _| preview + "Nothing was changed (--check).\n")?;
        return Ok(if is_refused { Exit::NotAsWanted } else { Exit::Fine });
    } else if is_refused {
        let help = "correct the cluster configuration or the placement, or accept this with --force";
        return Err(refusal("the engines disagree; nothing was changed", help)
            .quoting(&report.objections.join("\n"))
            .into());
    }
    cluster.output.confirm(&preview, options.yes)?;
    if !options.yes {
        let before = std::mem::replace(&mut state, ClusterState::read(&cluster, options, earlier)?);
        engine.find_holders(&mut hosts, &mut state)?;
        if before.desired != state.desired
            || TakeoverReport::new(&cluster, &state, &mut hosts, engine, options.undo)?.preview(options.undo)
                != preview
        {
            return Err(refusal("the cluster has changed since the preview", "run the command again").into());
        }
    }
    EngineExchange::new(cluster, state, hosts, engine)?.run(options.aim())?;
    let last = if options.undo {
        report.outcome = "undone";
        format!("{} runs the resources again, and Ringbeat is on trial.\n", report.engine)
    } else {
        report.outcome = "taken_over";
        "Ringbeat runs the resources. `ringbeat cluster drill` tests their failover.\n".to_owned()
    };
    cluster.output.value(&report, |_, _| last)?;
    Ok(Exit::Fine)
}

impl TakeoverReport {
    fn new(
        cluster: &Cluster<'_>,
        state: &ClusterState,
        hosts: &mut EngineHosts,
        engine: &dyn FormerEngine,
        is_undo: bool,
    ) -> Result<Self, Failure> {
        let ClusterState { desired, status, .. } = state;
        let is_service = |name: &String| {
            state.kind(name) == Some(Kind::Service)
                && !(state.is_election(name) && state.holders.contains_key(name))
        };
        let mut objections: Vec<String> = Vec::new();
        if !is_undo && desired.is_trial() {
            objections = state.disagreements(status);
            objections.extend(members::absent_witnesses(cluster)?);
        }
        // A run that the daemons have completed has passed these.
        if is_undo != desired.is_trial() {
            objections.extend(engine.objections(hosts, state, is_undo)?);
        }
        Ok(Self {
            outcome: "planned",
            engine: engine.name(),
            nodes: hosts.equipped.clone(),
            holders: holders(desired, status)
                .into_iter()
                .chain(state.holders.clone())
                .filter(|it| !is_service(&it.0))
                .collect(),
            services: desired.resources.iter().map(|it| it.name.clone()).filter(is_service).collect(),
            objections,
        })
    }

    fn preview(&self, is_undo: bool) -> String {
        let (engine, nodes) = (self.engine, self.nodes.join(", "));
        let mut lines = vec![if is_undo {
            format!("This starts {engine} on {nodes}, and gives the resources back to it.")
        } else {
            format!("This stops and disables {engine} on {nodes}, and Ringbeat takes over.")
        }];
        lines.extend(self.holders.iter().map(|(name, node)| format!("  {name} stays on {node}")));
        lines.extend(
            self.services.iter().map(|name| format!("  {name} {}", if is_undo { "stops" } else { "starts" })),
        );
        lines.extend(self.objections.iter().map(|it| format!("warning: {it}")));
        lines.push("Failover pauses until the command has ended or a node is lost.".to_owned());
        lines.iter().map(|it| one_line(it) + "\n").collect()
    }
}
