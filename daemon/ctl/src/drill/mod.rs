//! `ringbeat cluster drill`: plans the steps, asks, and reports. The coordinator carries out each step, and restores the placement.

mod outage;
mod readiness;
mod step;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};

use clap::Args;
use ringbeat_admin::error::EditError;
use ringbeat_admin::outlook::short_list;
use ringbeat_admin::outlook::{FINAL_DEMOTION, Outlook};
use ringbeat_admin::resource_index::ResourceIndex;
use ringbeat_admin::span::Span;
use ringbeat_control::{ClientError, FailoverPhase, code};
use ringbeat_core::node::admin::{RefusalReason, drill_restarts, plan_drill};
use ringbeat_policy::Status;
use ringbeat_policy::desired::{Desired, OperationPhase};
use ringbeat_policy::scene::holders;
use serde::Serialize;

use self::step::{DrillStep, StepResult};
use crate::bench::refusal;
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::operation::catch_interrupts;
use crate::table::Column::{Left, Right};
use crate::table::{Cell, Screen, Table, Tone, one_line};

#[derive(Debug, Args)]
pub(crate) struct DrillOptions {
    /// Resources, groups or promotable clones [default: all; none with --fence].
    #[arg(value_name = "RESOURCE")]
    resources: Vec<String>,
    /// Move only to this node; repeatable.
    #[arg(long, value_name = "NODE")]
    to: Vec<String>,
    /// Empty this node and fence it; repeatable.
    #[arg(long, value_name = "NODE")]
    fence: Vec<String>,
    /// Only show the steps.
    #[arg(long)]
    check: bool,
    /// Do not ask for confirmation; required in scripts.
    #[arg(long)]
    yes: bool,
    /// How long to wait for one step.
    #[arg(long, value_name = "TIME", default_value = "15m")]
    timeout: Span,
}

/// The result, as `-o json` prints it.
#[derive(Debug, Serialize)]
struct DrillReport {
    steps: Vec<DrillStep>,
    /// The resources that are not where they were.
    displaced: Vec<String>,
}

pub(crate) fn run(cluster: Cluster<'_>, options: &DrillOptions) -> Result<Exit, Failure> {
    let view = cluster.view()?;
    let desired = view.desired()?;
    let status = view.known_status()?;
    if desired.migration.is_some() {
        return Err(refusal("another engine runs the resources", "run `ringbeat cluster takeover` first"));
    } else if !status.quorate || view.phase() == FailoverPhase::Apart {
        return Err(refusal("the cluster has no quorum", "see `ringbeat mon`"));
    }
    let mut report = DrillReport { steps: plan(&cluster, desired, status, options)?, displaced: Vec::new() };
    match readiness::skip_unready(&cluster, &mut report.steps, options.timeout.0, &AtomicBool::new(false)) {
        Err(Failure::Client(ClientError::Refused(reply))) if options.check && reply.code == code::DENIED => {
            cluster.output.narrate(|_| {
                "The readiness of the nodes was not checked, because that needs root.\n".to_owned()
            });
        }
        checked => checked?,
    }
    let is_possible = report.steps.iter().any(|it| it.result == StepResult::Planned);
    if options.check || !is_possible {
        cluster.output.value(&report, |it, _| it.preview() + "Nothing was changed.\n")?;
        return Ok(if is_possible && report.is_ready() { Exit::Fine } else { Exit::NotAsWanted });
    }
    cluster.output.confirm(&report.preview(), options.yes)?;
    let is_interrupted = catch_interrupts()?;
    let before = holders(desired, cluster.view()?.known_status()?);
    for step in report.steps.iter_mut().filter(|it| it.result == StepResult::Planned) {
        cluster.output.narrate(|_| one_line(&step.name()) + "\n");
        if let Err(failure) = step.run(cluster, desired, options.timeout.0, &is_interrupted) {
            (step.result, step.reason) = (StepResult::Failed, Some(failure.message()));
        }
        if step.is_unready && !is_interrupted.load(Ordering::Relaxed) {
            continue;
        }
        let status = cluster.view().ok().and_then(|view| view.status);
        let after = status.map(|status| holders(desired, &status)).unwrap_or_default();
        report.displaced = before
            .iter()
            .filter(|(name, node)| after.get(*name) != Some(node))
            .map(|it| it.0.clone())
            .collect();
        // Further outages would not help.
        if step.result != StepResult::Passed
            || !report.displaced.is_empty()
            || is_interrupted.load(Ordering::Relaxed)
        {
            break;
        }
    }
    cluster.output.value(&report, DrillReport::render)?;
    let is_done = |it: &DrillStep| {
        it.result == StepResult::Passed || it.result == StepResult::Skipped && it.resource.is_some()
    };
    Ok(if report.steps.iter().all(is_done) && report.is_ready() && report.displaced.is_empty() {
        Exit::Fine
    } else {
        Exit::NotAsWanted
    })
}

fn plan(
    cluster: &Cluster<'_>,
    desired: &Desired,
    status: &Status,
    options: &DrillOptions,
) -> Result<Vec<DrillStep>, Failure> {
    let (index, holding) = (ResourceIndex::new(desired), holders(desired, status));
    if let Some(name) = options.resources.iter().find(|it| desired.primitives_of(it).is_empty()) {
        return Err(EditError::no_such_resource(name, desired.resources.iter().map(|it| &it.name)).into());
    }
    let known = |names: &[String]| {
        names.iter().map(|it| crate::node::known(cluster, it)).collect::<Result<Vec<String>, Failure>>()
    };
    let (targets, fenced) = (known(&options.to)?, known(&options.fence)?);
    let planned = |resource: Option<&String>, node: &String| {
        let mut step = DrillStep { resource: resource.cloned(), node: node.clone(), ..DrillStep::default() };
        match plan_drill(step.operation(), desired, status) {
            Ok(operation) => {
                step.restarted = drill_restarts(&operation, desired, status);
                step.destinations = readiness::destinations(&operation, desired, status);
                let outlook = Outlook::of_operation(&operation, &[OperationPhase::Stopping], desired, status);
                let is_named =
                    |name: &str| options.resources.iter().any(|it| desired.primitives_of(it).contains(name));
                if let Some((name, _)) = outlook.final_demotions(desired).find(|(name, _)| !is_named(name)) {
                    step.skip(format!("{name}: {FINAL_DEMOTION}; name it to drill it anyway"));
                }
                (step.homes, step.arriving) = (operation.homes, operation.running);
            }
            Err(RefusalReason::NotMovable(name, why)) => {
                step.is_unready =
                    status.nodes.iter().any(|target| target.name == *node && target.has_claim_error());
                step.skip(format!("{name}: {why}"));
            }
            Err(other) => step.skip(format!("{other:?}")),
        }
        step
    };
    let is_chosen = |name: &String| match &options.resources[..] {
        [] => fenced.is_empty(),
        named => named.iter().any(|it| desired.primitives_of(it).contains(name)),
    };
    let mut steps: Vec<DrillStep> = Vec::new();
    let mut covered: BTreeSet<(String, &String)> = BTreeSet::new();
    // What follows a promoted role moves with it.
    let mut held: Vec<(&String, &String)> = holding.iter().filter(|it| is_chosen(it.0)).collect();
    held.sort_by_key(|(name, _)| (index.clone_of(name).is_none(), index.position(name)));
    for (name, home) in held {
        let whole =
            index.clone_of(name).map(|it| &it.name).or(index.group(name).map(|it| &it.name)).unwrap_or(name);
        for node in status
            .nodes
            .iter()
            .map(|it| &it.name)
            .filter(|it| *it != home && (targets.is_empty() || targets.contains(it)))
        {
            if !covered.contains(&(name.clone(), node)) {
                let step = planned(Some(whole), node);
                covered.extend(
                    desired
                        .primitives_of(whole)
                        .into_iter()
                        .chain(step.arriving.clone())
                        .map(|it| (it, node)),
                );
                steps.push(step);
            }
        }
    }
    for node in &fenced {
        check_fencing(cluster, desired, node)?;
        steps.push(planned(None, node));
    }
    Ok(steps)
}

fn check_fencing(cluster: &Cluster<'_>, desired: &Desired, node: &str) -> Result<(), Failure> {
    let forecasts = cluster.client()?.snapshot()?.readiness;
    let mut effects = forecasts.iter().filter(|it| it.node == node).flat_map(|it| &it.effects);
    if node == cluster.own()? {
        Err(refusal(format!("{node} cannot watch its own fencing"), "run the command on another node"))
    } else if desired.fence_levels(node).iter().all(Vec::is_empty)
        && desired.cluster.stonith_watchdog_timeout_ms == 0
    {
        Err(refusal(format!("{node} has no fence device"), "see `ringbeat stonith`"))
    } else {
        effects
            .find(|it| it.is_outage())
            .map_or(Ok(()), |it| Err(refusal(format!("without {node}, {it}"), "see `ringbeat doctor`")))
    }
}

impl DrillReport {
    fn is_ready(&self) -> bool {
        self.steps.iter().all(|step| !step.is_unready)
    }

    fn preview(&self) -> String {
        let line = |it: &DrillStep| match &it.reason {
            Some(reason) => format!("  {}: skipped, because of {reason}", it.name()),
            None if it.homes.is_empty() => format!("  {}", it.name()),
            None => format!(
                "  {}: interrupts {} twice",
                it.name(),
                short_list(it.homes.keys().cloned().collect())
            ),
        };
        let others = |it: &DrillStep| match short_list(it.restarted.iter().cloned().collect()) {
            names if names.is_empty() => names,
            names => format!("; restarts {names}"),
        };
        let lines: String = self.steps.iter().map(|it| one_line(&(line(it) + &others(it))) + "\n").collect();
        let fences = self.steps.iter().any(|it| it.resource.is_none());
        match lines.is_empty() {
            true => "No resource runs on just one node and can move to another.\n".to_owned(),
            false if fences => {
                format!("The steps:\n{lines}A device that is wired wrongly resets another machine.\n")
            }
            false => format!("The steps:\n{lines}"),
        }
    }

    fn render(&self, screen: Screen) -> String {
        let mut table = Table::new([
            Left("STEP"),
            Right("OUTAGE ms"),
            Right("BACK ms"),
            Right("CLIENT ms"),
            Left("RESULT"),
        ]);
        let mut notes = String::new();
        for step in &self.steps {
            let result = match step.result {
                StepResult::Passed => Cell::toned("passed", Tone::Good),
                StepResult::Failed => Cell::toned("failed", Tone::Bad),
                StepResult::Skipped => Cell::toned("skipped", Tone::Warning),
                StepResult::Cancelled => Cell::toned("cancelled", Tone::Warning),
                StepResult::Planned => Cell::toned("not run", Tone::Warning),
            };
            table.push([
                step.name().into(),
                Cell::maybe_decimal(step.outage_ms, 1),
                Cell::maybe_decimal(step.return_outage_ms, 1),
                Cell::maybe_decimal(step.client_outage_ms(), 1),
                result,
            ]);
            notes.extend(step.reason.iter().map(|it| one_line(&format!("{}: {it}", step.name())) + "\n"));
        }
        if let Some(why) = self.steps.iter().find_map(|step| step.probe_obstacle.as_ref()) {
            notes.push_str(&one_line(&format!("Not probed as by a client: {why}.")));
            notes.push('\n');
        }
        if self.steps.iter().any(|step| step.probe.is_some()) {
            notes.push_str("CLIENT is the longest outage of the floating IP, probed from a third node.\n");
        }
        let last = match &self.displaced[..] {
            [] => "All resources are where they were.".to_owned(),
            names if self.steps.iter().any(|step| step.is_abandoned) => {
                format!("Not moved back: {}; see `ringbeat mon`.", one_line(&short_list(names.to_vec())))
            }
            names => format!("Not back yet: {}; see `ringbeat mon`.", one_line(&short_list(names.to_vec()))),
        };
        format!(
            "\n{}{notes}{last}\nAfter a crash, detection and fencing add to the outage; see `ringbeat bench crash`.\n",
            table.render(screen)
        )
    }
}
