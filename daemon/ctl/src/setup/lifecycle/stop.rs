//! Stops daemons. If no node remains, resources stop first, in their order and while there is quorum.

use ringbeat_admin::resource_index::ResourceIndex;
use ringbeat_admin::span::Span;
use ringbeat_cluster::quorum::Voters;
use ringbeat_control::admin::{Operation, OperationCause, OperationState};
use ringbeat_control::{InstanceState, QuorumNode, QuorumReport, StateReport, StoreState};
use ringbeat_policy::{Plan, Task};
use serde::Deserialize;

use super::NodeSelection;
use super::nodes::SelectedNodes;
use crate::operation::{self, OperationChannel};
use crate::output::Output;
use crate::setup::error::{ErrorKind, SetupError};
use crate::setup::install;
use crate::setup::shell::{NodeShell, on_all};
use crate::setup::verify::{ask, query};

/// The needed part of `ringbeat resources`.
#[derive(Deserialize)]
struct ResourceList {
    resources: Vec<ResourceRow>,
}

#[derive(Deserialize)]
struct ResourceRow {
    resource: String,
    node: Option<String>,
    state: String,
}

pub(super) fn run(
    output: Output,
    nodes: &mut SelectedNodes,
    selection: &NodeSelection,
    force: bool,
) -> Result<(), SetupError> {
    match prepare(output, nodes, selection.wait) {
        Err(error) if force => output.warn(&error.to_string()),
        prepared => prepared?,
    }
    output.narrate(|_| format!("Stopping {}\n", nodes.names.join(", ")));
    let (last, others) = nodes.shells.split_at_mut(1);
    for shells in [others, last] {
        on_all(shells, |_, shell| install::stop(shell))?;
    }
    Ok(())
}

/// Checks that the remaining nodes keep quorum, or stops the resources if no node remains to run them.
fn prepare(output: Output, nodes: &mut SelectedNodes, wait: Span) -> Result<(), SetupError> {
    let reports = on_all(&mut nodes.shells, |_, shell| query::<QuorumReport>(shell, "quorum"))?;
    if let Some(index) =
        (0..reports.len()).find(|at| reports[*at].is_ok() && !nodes.is_witness(&nodes.names[*at]))
    {
        check_managed(&mut nodes.shells[index], &nodes.names)?;
    }
    let mut reports = reports.into_iter().enumerate();
    let Some((index, quorum)) =
        reports.find_map(|(index, it)| Some((index, it.ok().filter(|it| it.quorate)?)))
    else {
        return Ok(());
    };
    let members = quorum.nodes.iter().filter(|node| node.member);
    let (leaving, staying): (Vec<_>, Vec<_>) = members.partition(|node| nodes.names.contains(&node.name));
    if staying.iter().any(|node| !nodes.is_witness(&node.name)) {
        check_quorum_without(&mut nodes.shells[index], &quorum, &nodes.names).map_err(|mut error| {
            error.help.push_str("; use --all for the whole cluster, or add --force");
            error
        })?;
        warn_of_stranded(output, &mut nodes.shells[index], &nodes.names)?;
    } else if leaving.iter().filter(|node| !nodes.is_witness(&node.name)).count() > 1 {
        let runs_resources =
            |name: &String| !nodes.is_witness(name) && leaving.iter().any(|it| it.name == *name);
        let index = nodes.names.iter().position(runs_resources).unwrap_or(index);
        stop_resources(output, &mut nodes.shells[index], wait)?;
    }
    Ok(())
}

/// Refuses a clean shutdown of these nodes if the others would lose quorum. `quorum` is the report of the shell's node.
pub(in crate::setup) fn check_quorum_without(
    shell: &mut NodeShell,
    quorum: &QuorumReport,
    names: &[String],
) -> Result<(), SetupError> {
    let leaving = quorum.nodes.iter().filter(|node| node.member && names.contains(&node.name));
    let votes: u32 = quorum.total_votes.saturating_sub(leaving.map(|node| node.votes).sum());
    if votes >= quorum.quorum || leaves_sole_survivor(shell, quorum, votes)? {
        return Ok(());
    }
    let message: String =
        format!("the remaining nodes would lose quorum, with {votes} of {} votes needed", quorum.quorum);
    Err(SetupError::new(ErrorKind::Refused, message, "nothing was changed"))
}

/// Whether one node of a pair remains, and keeps quorum once its peer has shut down cleanly.
fn leaves_sole_survivor(
    shell: &mut NodeShell,
    quorum: &QuorumReport,
    remaining_votes: u32,
) -> Result<bool, SetupError> {
    let voters: Voters = Voters::new(quorum.nodes.iter().map(|node| (node.id - 1, node.votes as u8)));
    let is_paired_member = |node: &&QuorumNode| node.member && voters.partner_of(node.id - 1).is_some();
    let is_pair: bool = quorum.nodes.iter().filter(is_paired_member).count() == 2;
    let one_remains: bool = 2 * remaining_votes == voters.all();
    // A quorum device still decides between two nodes.
    let counts_only_nodes: bool =
        quorum.expected_votes == voters.all() && !quorum.flags.iter().any(|flag| flag == "Qdevice");
    if !is_pair || !one_remains || !counts_only_nodes || quorum.change.is_some() {
        return Ok(false);
    }
    // The survivor must have the current cluster configuration.
    let store: StateReport = ask(shell, "config show")?;
    Ok(store.standing == StoreState::Settled)
}

fn stop_resources(output: Output, shell: &mut NodeShell, wait: Span) -> Result<(), SetupError> {
    let begun = shell.request(&operation::begin(Operation::StopCluster, "cluster stop --all"))?;
    if begun.state == OperationState::Refused {
        let help = format!("nothing was changed; {}", begun.next_step.unwrap_or_default());
        return Err(SetupError::new(ErrorKind::Refused, begun.text, &help));
    }
    output.narrate(|_| "Stopping all resources\n".to_owned());
    let report = shell.follow(begun, wait.0, |text| output.narrate(|_| format!("  {text}\n")))?;
    if report.state == OperationState::Done || report.cause == Some(OperationCause::StopDaemons) {
        return Ok(());
    }
    let help = "no daemon was stopped. Add --force to go on, or start the other resources again with \
                `ringbeat cluster start --all`";
    Err(SetupError::new(ErrorKind::NoQuorum, "some resources have not stopped", help).quoting(&report.line()))
}

/// A daemon that stops leaves unmanaged resources running, and nothing would watch them.
fn check_managed(shell: &mut NodeShell, leaving: &[String]) -> Result<(), SetupError> {
    let text = query::<StateReport>(shell, "config show")?.ok().and_then(|it| it.value).unwrap_or_default();
    let (Ok(desired), Ok(list)) =
        (crate::desired::parse_stored(&text), query::<ResourceList>(shell, "resources")?)
    else {
        return Ok(());
    };
    let index = ResourceIndex::new(&desired);
    let lines =
        list.resources.iter().filter(|row| row.state != InstanceState::Stopped.name()).filter_map(|row| {
            let node = row.node.as_ref().filter(|node| leaving.contains(node))?;
            let is_maintained = desired.cluster.maintenance_mode
                || desired.nodes.iter().any(|it| it.name == *node && it.maintenance);
            (is_maintained || index.is_unmanaged(row.resource.split(':').next()?))
                .then(|| format!("{} on {node}\n", row.resource))
        });
    let lines: String = lines.collect();
    let help = "nothing was changed; end the maintenance or manage them again, or add --force";
    let error = SetupError::new(ErrorKind::Refused, "unmanaged resources would keep running", help);
    if lines.is_empty() { Ok(()) } else { Err(error.quoting(&lines)) }
}

fn warn_of_stranded(output: Output, shell: &mut NodeShell, leaving: &[String]) -> Result<(), SetupError> {
    #[derive(Deserialize)]
    struct Simulation {
        plans: Vec<Plan>,
    }
    let simulation =
        query::<Simulation>(shell, &format!("simulate failover --leave '{}'", leaving.join(",")))?;
    for plan in simulation.iter().filter_map(|it| it.plans.first()) {
        let stopped = plan
            .steps
            .iter()
            .filter(|step| step.task == Task::Stop)
            .filter_map(|step| step.resource.as_ref());
        for name in stopped.filter(|name| plan.of(name).all(|place| place.node.is_none())) {
            output.warn(&format!("{name} stops, because no remaining node can run it"));
        }
    }
    Ok(())
}
