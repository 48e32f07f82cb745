//! `ringbeat resource restart` and `refresh`: operations of the daemon that change no configuration.

use std::time::{Duration, Instant};

use clap::Args;
use ringbeat_admin::edits;
use ringbeat_admin::error::EditError;
use ringbeat_admin::outlook::{FINAL_DEMOTION, Outlook};
use ringbeat_admin::span::Span;
use ringbeat_control::admin::{AdminAction, Operation, OperationCause, OperationReport, OperationState};
use ringbeat_core::node::admin::plan_restart;
use ringbeat_policy::desired::{OperationKind, OperationPhase, Role, StoredOperation};
use serde::Serialize;

use crate::cluster::Cluster;
use crate::desired::aim::Aim;
use crate::desired::change::{Applied, Change, Manner, Outcome, outcome_text};
use crate::exit::Exit;
use crate::failure::Failure;
use crate::node;
use crate::operation::{self, OperationChannel, accepted};
use crate::rolling_restart;

/// How long the commands wait unless told otherwise.
pub(crate) const TIMEOUT: Span = Span(Duration::from_secs(300));

#[derive(Debug, Args)]
pub(crate) struct RestartOptions {
    /// The resource, group or clone.
    name: String,
    /// For a clone: restart only the instance on this node.
    node: Option<String>,
    #[command(flatten)]
    manner: Manner,
}

#[derive(Debug, Args)]
pub(crate) struct RefreshOptions {
    /// The resource, group or clone [default: all].
    name: Option<String>,
    /// Only on this node.
    #[arg(long)]
    node: Option<String>,
    /// Also wait for the actions that follow, at most TIME (default 5m).
    #[arg(long, value_name = "TIME", num_args = 0..=1, require_equals = true, default_missing_value = "5m")]
    wait: Option<Span>,
}

#[derive(Debug, Serialize)]
struct Refreshed {
    operation: OperationReport,
    #[serde(skip_serializing_if = "Option::is_none")]
    outcome: Option<Outcome>,
}

pub(crate) fn refresh(
    mut cluster: Cluster<'_>,
    RefreshOptions { name, node, wait }: &RefreshOptions,
) -> Result<Exit, Failure> {
    let (since, output) = (Instant::now(), cluster.output);
    let request = operation::begin(Operation::Refresh { name: name.clone(), node: node.clone() }, "");
    let begun = accepted(cluster.request(&request)?)?;
    let operation = cluster.follow(begun, wait.unwrap_or(TIMEOUT).0, |it| output.progress(it))?;
    output.progress("");
    let rest = wait.map(|it| Span(it.0.saturating_sub(since.elapsed())));
    let outcome =
        rest.map(|it| Outcome::of(&cluster, None, it, name.as_slice(), Aim::Configured)).transpose()?;
    let exit = match operation.state {
        OperationState::Done => outcome.as_ref().map_or(Exit::Fine, Outcome::exit),
        _ => Exit::NotAsWanted,
    };
    output.value(&Refreshed { operation, outcome }, |it, screen| {
        format!(
            "{}\n{}",
            it.operation.line(),
            it.outcome.as_ref().map(|it| outcome_text(it, screen)).unwrap_or_default()
        )
    })?;
    Ok(exit)
}

pub(crate) fn restart(mut cluster: Cluster<'_>, case: &RestartOptions) -> Result<Exit, Failure> {
    let (name, desired) = (case.name.as_str(), cluster.desired()?);
    if desired.primitives_of(name).is_empty() {
        return Err(EditError::no_such_resource(name, desired.resources.iter().map(|it| &it.name)).into());
    }
    let before = edits::own_meta(&desired, name).target_role;
    if before.or(edits::inherited(&desired, name).target_role) == Some(Role::Stopped) {
        return Err(Failure::Wish {
            what: format!("{name} is disabled"),
            help: format!("start it with `ringbeat resource enable {name}`"),
        });
    }
    let mut node = case.node.as_deref().map(|it| node::known(&cluster, it)).transpose()?;
    if node.is_none() {
        node = rolling_restart::restart_replicas(cluster, &desired, name, &case.manner)?;
    }
    let words =
        format!("resource restart {name} {}", node.as_deref().unwrap_or_default()).trim_end().to_owned();
    let patience = case.manner.wait.unwrap_or(TIMEOUT);
    let manner = Manner { wait: Some(patience), ..case.manner.clone() };
    let mut change = Change { cluster, manner: &manner, words, about: vec![name.to_owned()] };
    let mut preview = Applied::unchanged();
    if let Some(status) = &cluster.view()?.status {
        let kind = OperationKind::RestartResource(name.to_owned());
        let planned = plan_restart(
            StoredOperation { node: node.clone(), ..StoredOperation::new(0, kind) },
            &desired,
            status,
        );
        let phases = [OperationPhase::Stopping, OperationPhase::Starting, OperationPhase::Done];
        let mut outlook = Outlook::of_operation(&planned, &phases, &desired, status);
        if let Some((primary, node)) = outlook.final_demotions(&desired).next().filter(|_| !manner.force) {
            return Err(Failure::Wish {
                what: format!(
                    "nothing was changed: this would demote {primary} on {node}, and {FINAL_DEMOTION}"
                ),
                help: format!(
                    "restart each replica with `ringbeat resource restart {primary} NODE`; add --force to include the primary"
                ),
            });
        }
        // The planner's own reasons would name constraints that only the operation has.
        outlook.steps.iter_mut().for_each(|step| "restart".clone_into(&mut step.reason));
        preview.set_outlook(outlook, &desired);
        // A rival that runs only while the resource is stopped need not come back.
        let runs =
            |name: &String| status.instances.iter().any(|it| it.resource == *name && it.role.is_active());
        change.about.extend(preview.affected().filter(runs));
    }
    let operation = match node.clone() {
        Some(node) => Operation::RestartInstance { name: name.to_owned(), node },
        None => Operation::RestartResource { name: name.to_owned() },
    };
    if manner.check {
        let checked = cluster.send(&AdminAction::Check { operation })?;
        if checked.cause == Some(OperationCause::Configuration) {
            accepted(checked)?;
        }
        return change.finish(preview);
    }
    let begun = cluster.request(&operation::begin(operation, &change.reason()))?;
    let since = Instant::now();
    let report = cluster.follow(accepted(begun)?, patience.0, |it| change.cluster.output.progress(it))?;
    cluster.output.progress("");
    preview.version = cluster.client()?.state(None)?.version;
    preview.operation = Some(report.clone());
    let rest = Manner { wait: Some(Span(patience.0.saturating_sub(since.elapsed()))), ..manner.clone() };
    let exit = Change { manner: &rest, ..change }.finish(preview)?;
    if report.state == OperationState::Done {
        return Ok(exit);
    }
    cluster.output.warn(&report.line());
    Ok(Exit::NotAsWanted)
}
