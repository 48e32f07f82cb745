//! Starts daemons, and waits for the whole cluster.

use std::time::Duration;

use ringbeat_control::admin::{Operation, OperationState};
use ringbeat_control::{ChangeReport, FailoverPhase, QuorumReport, StateReport, StoreState};
use serde_json::Value;

use super::NodeSelection;
use super::nodes::SelectedNodes;
use crate::operation::{self, OperationChannel};
use crate::output::Output;
use crate::poll;
use crate::setup::error::{ErrorKind, SetupError};
use crate::setup::install;
use crate::setup::plan::NodeAction;
use crate::setup::shell::{NodeShell, on_all};
use crate::setup::verify::{ask, check_store, query};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) fn run(
    output: Output,
    nodes: &mut SelectedNodes,
    selection: &NodeSelection,
) -> Result<(), SetupError> {
    output.narrate(|_| format!("Starting {}\n", nodes.names.join(", ")));
    let (first, others) = nodes.shells.split_at_mut(1);
    for shells in [first, others] {
        on_all(shells, |_, shell| install::start(shell, &[NodeAction::Start]))?;
    }
    if !selection.all {
        // The other nodes may be started later, so there may be no quorum to wait for.
        return Ok(());
    }
    output.narrate(|_| "Waiting for quorum and resources\n".to_owned());
    let asked = nodes.names.iter().position(|name| !nodes.is_witness(name)).unwrap_or(0);
    let problem = poll::retry_while(
        selection.wait.0,
        POLL_INTERVAL,
        || advance(&mut nodes.shells[asked], &nodes.names),
        |problem| matches!(problem, Ok(Some(_))),
    )?;
    if let Some(problem) = problem {
        let message = format!("after {} s, {problem}", selection.wait.0.as_secs());
        return Err(SetupError::new(
            ErrorKind::NoQuorum,
            message,
            "the daemons keep running; see `ringbeat doctor`",
        ));
    }
    let overview: Value = ask(&mut nodes.shells[0], "resources")?;
    if overview["resources"].as_array().into_iter().flatten().any(|row| row["is_well"] == false) {
        output.warn("not all resources run as configured; see `ringbeat resources`");
    }
    let text = ask::<StateReport>(&mut nodes.shells[0], "config show")?.value.unwrap_or_default();
    if crate::desired::parse_stored(&text).is_ok_and(|it| it.cluster.stop_all_resources) {
        output.warn("no resource runs until `ringbeat property unset stop_all_resources`");
    }
    Ok(())
}

/// What the cluster still lacks. Lets the resources run once all nodes have joined.
fn advance(shell: &mut NodeShell, names: &[String]) -> Result<Option<String>, SetupError> {
    let quorum: QuorumReport = ask(shell, "quorum")?;
    if let Some(node) = quorum.nodes.iter().find(|node| !node.member && names.contains(&node.name)) {
        return Ok(Some(format!("{} has not joined", node.name)));
    }
    let store: StateReport = ask(shell, "config history")?;
    if store.standing != StoreState::Settled {
        check_store(shell)?;
        return Ok(Some(format!("the configuration store is {}", store.standing)));
    }
    // A daemon does this at its start, but after an interrupted stop none may have started.
    let report = shell.send(&operation::begin(Operation::StartCluster, "cluster start --all"))?;
    if report.state != OperationState::Done {
        return Ok(Some(report.line()));
    }
    if is_stopped_by_property(&store.changes) {
        let _ = query::<Value>(
            shell,
            "property unset stop_all_resources --reason 'the cluster has started again'",
        )?;
        return Ok(Some("stop_all_resources is still set".to_owned()));
    }
    let overview: Value = ask(shell, "resources")?;
    let phase = FailoverPhase::of(overview["standing"].as_str().unwrap_or_default());
    let is_idle = (phase.is_settled() || phase == FailoverPhase::Witness)
        && overview["version"].as_str() == store.version.as_deref();
    Ok((!is_idle).then(|| "the cluster still has pending actions".to_owned()))
}

/// Releases up to 0.3.0 stopped a cluster by setting `stop_all_resources` with a certain reason. A later change may have set or
/// removed the property, and then it is the administrator's.
fn is_stopped_by_property(changes: &[ChangeReport]) -> bool {
    let may_set = |change: &&ChangeReport| {
        change.reason.starts_with("config ")
            || change.reason.to_lowercase().replace('-', "_").contains("stop_all_resources")
    };
    changes
        .iter()
        .rfind(may_set)
        .is_some_and(|change| change.reason.ends_with("until the cluster starts again"))
}
