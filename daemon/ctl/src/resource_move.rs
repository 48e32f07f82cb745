//! `ringbeat resource move`. The daemon carries a move out as an operation, so an interrupted command leaves nothing behind.

use std::time::{Duration, Instant};

use clap::Args;
use ringbeat_admin::error::EditError;
use ringbeat_admin::marks::{self, Wish};
use ringbeat_admin::moves::MovePlanner;
use ringbeat_admin::outlook::Outlook;
use ringbeat_admin::span::Span;
use ringbeat_admin::view::ClusterView;
use ringbeat_control::admin::{AdminAction, Operation, OperationCause, OperationState};
use ringbeat_control::{ClientError, code};
use ringbeat_policy::desired::{Desired, OperationKind, OperationPhase, StoredOperation};
use ringbeat_policy::score::Score;
use ringbeat_policy::status::Status;

use crate::cluster::Cluster;
use crate::desired::aim::Aim;
use crate::desired::change::{Change, Manner};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::node;
use crate::operation::{self, OperationChannel, accepted};
use crate::wait::Trigger;

/// A new operation is stored within this time, or never.
const STORE_TIMEOUT: Duration = Duration::from_secs(10);
/// A replica that has just started, or has a new primary, gets its promotion score within this time unless it lags.
const REPLICA_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug, Args)]
pub(crate) struct MoveOptions {
    /// The resource, group or clone.
    name: String,
    /// The target [default: the best other node].
    node: Option<String>,
    /// Keep it there by a constraint, for this duration, such as 1h30m.
    #[arg(long = "for", value_name = "TIME")]
    lasting: Option<Span>,
    /// Keep it there by a constraint, until `clear`.
    #[arg(long, conflicts_with = "lasting")]
    keep: bool,
    /// Move the promoted role [default without a node, for a promotable clone].
    #[arg(long)]
    promoted: bool,
    #[command(flatten)]
    manner: Manner,
}

pub(crate) fn run(cluster: Cluster<'_>, options: &MoveOptions) -> Result<Exit, Failure> {
    let name: &str = &options.name;
    let named = options.node.as_deref().map(|node| node::known(&cluster, node)).transpose()?;
    let is_pinned: bool = options.keep || options.lasting.is_some();
    if let Some(node) = named.as_deref().filter(|_| is_pinned) {
        return pin(cluster, options, (node, options.promoted), Score::INFINITY);
    }

    let mut view = cluster.view()?;
    view.refuse_witness()?;
    let desired: &Desired = view.desired()?;
    if desired.primitives_of(name).is_empty() {
        return Err(EditError::no_such_resource(name, desired.resources.iter().map(|it| &it.name)).into());
    }
    let clone = desired.primitives_of(name).first().and_then(|first| desired.clone_of(first));
    let promoted: bool = options.promoted || named.is_none() && clone.is_some_and(|clone| clone.promotable);

    // The wait for a replica counts against the time of `--wait`.
    let options: &mut MoveOptions = &mut options.clone();
    if promoted
        && !options.manner.check
        && let Some(patience) = &mut options.manner.wait
    {
        let since = Instant::now();
        view = await_replica(&cluster, name, named.as_deref(), patience.0.min(REPLICA_TIMEOUT))?;
        patience.0 = patience.0.saturating_sub(Duration::from_secs(since.elapsed().as_secs()));
    }

    let (mut desired, status) = (view.desired()?.clone(), view.known_status()?);
    marks::forget_move(&mut desired, name, named.as_deref());
    let planner = MovePlanner { desired: &desired, status, name, promoted };
    // Where nothing moves now, only a constraint can say where the resource belongs.
    if let Some(node) = named.as_deref().filter(|_| desired.is_trial() || planner.is_stopped()) {
        return pin(cluster, options, (node, promoted), Score::INFINITY);
    }
    let Some(node) = named.or_else(|| planner.best_target()) else {
        return Ok(impossible(&cluster, &format!("{name} does not run, or no other node can run it"), name));
    };
    if !planner.can_reach(&node) {
        return Ok(impossible(
            &cluster,
            &format!("{name} cannot move to {node}: {}", planner.obstacle(&node)),
            name,
        ));
    }

    let request = Operation::Move { name: name.to_owned(), node: node.clone(), promoted };
    let score = if is_pinned || !is_known_to_all(cluster, &request)? {
        Some(Score::INFINITY)
    } else {
        planner.needed_score(&node)
    };
    match score {
        Some(score) => pin(cluster, options, (&node, promoted), score),
        None => carry_out(cluster, options, (&node, promoted), (&desired, status)),
    }
}

/// Waits while a primary runs and no replica can take its place, or not the one on `node`. Returns the last view.
fn await_replica(
    cluster: &Cluster<'_>,
    name: &str,
    node: Option<&str>,
    timeout: Duration,
) -> Result<ClusterView, Failure> {
    let (_, view) = cluster.wait_until(Trigger::Change, timeout, |view| {
        let (mut desired, status) = (view.desired()?.clone(), view.known_status()?);
        marks::forget_move(&mut desired, name, node);
        let primary = MovePlanner { desired: &desired, status, name, promoted: true };
        let replicas = MovePlanner { promoted: false, ..primary };
        let is_waiting: bool = !primary.nodes(status).is_empty()
            && node.map_or_else(
                || primary.best_target().is_none(),
                |node| !primary.can_reach(node) && replicas.can_reach(node),
            );
        cluster.output.progress(if is_waiting { "waiting for the replicas" } else { "" });
        Ok(!is_waiting)
    })?;
    cluster.output.progress("");
    Ok(view)
}

fn impossible(cluster: &Cluster<'_>, why: &str, name: &str) -> Exit {
    cluster.output.warn(&format!("nothing was changed: {why}; see `ringbeat explain {name}`"));
    Exit::NotAsWanted
}

/// False during a rolling upgrade.
fn is_known_to_all(mut cluster: Cluster<'_>, request: &Operation) -> Result<bool, Failure> {
    match cluster.request(&AdminAction::Check { operation: request.clone() }) {
        Err(Failure::Client(ClientError::Refused(reply))) if reply.code == code::BAD_REQUEST => Ok(false),
        // The group `ringbeat` may preview a move.
        Err(Failure::Client(ClientError::Refused(reply))) if reply.code == code::DENIED => Ok(true),
        answer => Ok(answer?.cause != Some(OperationCause::OlderRelease)),
    }
}

fn change<'a>(cluster: Cluster<'a>, manner: &'a Manner, name: &str, node: &str) -> Change<'a> {
    Change { cluster, manner, words: format!("resource move {name} {node}"), about: vec![name.to_owned()] }
}

/// Moves it by a constraint that stays.
fn pin(
    cluster: Cluster<'_>,
    options: &MoveOptions,
    (node, promoted): (&str, bool),
    score: Score,
) -> Result<Exit, Failure> {
    let MoveOptions { name, lasting, manner, .. } = options;
    let (wish, change) =
        (Wish { resource: name, node, lasting: *lasting, promoted }, change(cluster, manner, name, node));
    let applied = change.commit(|draft, ground| marks::move_to(draft, ground, wish, score))?;
    let exit = change.finish_for(applied, Aim::On { node, promoted })?;
    if lasting.is_none() && !manner.check && cluster.output.is_text() {
        let cause = if score == Score::INFINITY {
            String::new()
        } else {
            format!("{name} would move back by itself, so ")
        };
        cluster
            .output
            .narrate(|_| format!("{cause}the constraint stays until `ringbeat resource clear {name}`\n"));
    }
    Ok(exit)
}

fn carry_out(
    mut cluster: Cluster<'_>,
    MoveOptions { name, manner, .. }: &MoveOptions,
    (node, promoted): (&str, bool),
    (desired, status): (&Desired, &Status),
) -> Result<Exit, Failure> {
    let change = change(cluster, manner, name, node);
    let mut applied = change.commit(|draft, ground| marks::clear_for_move(draft, ground, name, node))?;
    let kind = OperationKind::Move { name: name.clone(), promoted };
    let planned = StoredOperation { node: Some(node.to_owned()), ..StoredOperation::new(0, kind) };
    applied
        .set_outlook(Outlook::of_operation(&planned, &[OperationPhase::Stopping], desired, status), desired);
    if manner.check {
        return change.finish(applied);
    }

    let request = operation::begin(
        Operation::Move { name: name.clone(), node: node.to_owned(), promoted },
        &change.reason(),
    );
    let begun = accepted(cluster.request(&request)?)?;
    let since = Instant::now();
    let report = match manner.wait {
        Some(patience) => cluster.follow(begun, patience.0, |text| change.cluster.output.progress(text))?,
        None => cluster.follow_until(
            begun,
            STORE_TIMEOUT,
            |_| {},
            |it| it.cause != Some(OperationCause::Store),
        )?,
    };
    cluster.output.progress("");
    applied.version = cluster.client()?.state(None)?.version;
    applied.operation = Some(report.clone());
    let rest =
        Manner { wait: manner.wait.map(|it| Span(it.0.saturating_sub(since.elapsed()))), ..manner.clone() };
    let exit = Change { manner: &rest, ..change }.finish_for(applied, Aim::On { node, promoted })?;
    if report.state == OperationState::Failed || report.cause == Some(OperationCause::Store) {
        cluster.output.warn(&report.line());
        return Ok(Exit::NotAsWanted);
    }
    Ok(exit)
}
