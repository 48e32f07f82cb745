//! `ringbeat bench crash`: real failures. The cluster carries out each one as an operation, and this command only measures.

mod plan;
mod report;
mod stages;

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use clap::Args;
use ringbeat_admin::measure::FailureStamps;
use ringbeat_admin::outlook::short_list;
use ringbeat_admin::span::Span;
use ringbeat_cluster::protocol;
use ringbeat_control::admin::{Operation, OperationCause, OperationReport, OperationState};
use ringbeat_policy::scene::holders;

use self::plan::CrashPlan;
use self::report::CrashReport;
use self::stages::RunStages;
use super::client_probe::ClientProbe;
use super::latency::Latency;
use super::report::{HostWatch, ReportOptions, Series};
use super::{LiveFigures, refusal, time_limit};
use crate::cluster::Cluster;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::operation::{self, OperationChannel as _, catch_interrupts};
use crate::wait::Trigger;

/// Each probe is a connection that the service has to accept.
const TCP_INTERVAL_MIN_US: u64 = 5000;
/// One run takes no longer: a silence, the node's return, and the move back.
const RUN_TIMEOUT: Duration = Duration::from_secs(180);
/// For the resources that are ordered after the moved ones, and for the monitors that follow a start.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Args)]
pub(super) struct CrashOptions {
    /// Silence the node that runs this resource or group [default: the first floating IP]
    resource: Option<String>,
    /// Number of failures [default: as many as --duration allows]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    runs: Option<u32>,
    /// Begin no failure after this time [default: 60s without --runs]
    #[arg(long, value_name = "TIME")]
    duration: Option<Span>,
    /// Length of each silence, 30s at most [default: two timeouts and 300ms]
    #[arg(long, value_name = "TIME")]
    silence: Option<Span>,
    /// Measure the service: connect to this port of the floating IP, and do not ping it
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    tcp: Option<u16>,
    /// Only show the plan
    #[arg(long)]
    check: bool,
    /// Do not ask for confirmation; required in scripts
    #[arg(long)]
    yes: bool,
    #[command(flatten)]
    report: ReportOptions,
}

pub(super) fn run(cluster: Cluster<'_>, options: &CrashOptions) -> Result<Exit, Failure> {
    if options.duration.is_some_and(|duration| duration.0 < Duration::from_secs(1)) {
        return Err(refusal("the duration is too short", "give --duration 1s or more, or --runs 1"));
    }
    let earlier: Vec<Series> = options.report.prepare()?;
    let plan: CrashPlan = CrashPlan::new(cluster, options)?;
    // A daemon of 0.5.0 would ping instead.
    if options.tcp.is_some() && cluster.client()?.status()?.ring.protocol < protocol::TYPED_REQUESTS.into() {
        return Err(refusal("--tcp needs this release on all nodes", "finish the rolling upgrade"));
    }
    let limit: Option<Duration> = time_limit(options.runs, options.duration);
    let preview: String = plan.text(options.runs, limit);
    if options.check {
        cluster.output.value(&plan, |_, _| format!("{preview}Nothing was changed.\n"))?;
        return Ok(Exit::Fine);
    }
    cluster.output.confirm(&preview, options.yes)?;
    // The confirmation may have taken minutes.
    if CrashPlan::new(cluster, options)? != plan {
        return Err(refusal(
            "the cluster has changed since the plan was shown; nothing was changed",
            "run the command again",
        ));
    }
    let (is_interrupted, hosts) = (catch_interrupts()?, HostWatch::begin(&cluster));
    let probing = (plan.probe_interval_us().max(options.tcp.map_or(0, |_| TCP_INTERVAL_MIN_US)), options.tcp);
    let probe = ClientProbe::start(cluster, plan.address, &plan.bystanders, probing)?;
    if let (Some(_), Some(why)) = (options.tcp, &probe.obstacle) {
        return Err(refusal(
            format!("the service cannot be probed: {why}"),
            "check the port and the firewalls; nothing was changed",
        ));
    }
    let (live, began) = (LiveFigures::new(), Instant::now());
    let (mut runs, mut failure): (Vec<RunStages>, Option<Failure>) = (Vec::new(), None);
    loop {
        let time_share: f64 = limit.map_or(0.0, |limit| began.elapsed().as_secs_f64() / limit.as_secs_f64());
        let share: f64 =
            time_share.max(options.runs.map_or(0.0, |wanted| runs.len() as f64 / f64::from(wanted)));
        if share >= 1.0 && !runs.is_empty() || is_interrupted.load(Ordering::Relaxed) {
            break;
        }
        live.show(share, figures(&runs));
        if let Err(error) = fail_once(cluster, &plan, &probe, &mut runs) {
            failure = Some(error);
            break;
        }
    }
    drop(live);
    if runs.is_empty() {
        return Err(
            failure.unwrap_or_else(|| refusal("interrupted before the first failure", "nothing was changed"))
        );
    }
    let reason = |failure: Failure| {
        [Some(failure.message()), failure.help()].into_iter().flatten().collect::<Vec<_>>().join("; ")
    };
    let mut report =
        CrashReport::new(plan, runs, (probe.facts(), probe.obstacle.clone()), failure.map(reason));
    drop(probe);
    (report.summary.hosts, report.summary.interrupted) =
        (hosts.end(&cluster), is_interrupted.load(Ordering::Relaxed));
    options.report.publish(cluster.output, &report, &report.document(earlier))?;
    Ok(if report.has_passed() { Exit::Fine } else { Exit::NotAsWanted })
}

fn figures(runs: &[RunStages]) -> String {
    let outages: Vec<f64> = runs.iter().filter_map(|run| run.outage_ms).collect();
    let (name, samples_ms): (&str, Vec<f64>) = if outages.is_empty() {
        ("detection", runs.iter().filter_map(|run| run.detection_ms).collect())
    } else {
        ("outage", outages)
    };
    if samples_ms.is_empty() {
        return "the first failure is under way".to_owned();
    }
    format!("{}: {name} {}", report::failure_count(runs.len()), Latency::of_ms(samples_ms).short_text())
}

/// Adds one run, or returns an error. After an error no further failure should follow, even if this one was measured.
fn fail_once(
    mut cluster: Cluster<'_>,
    plan: &CrashPlan,
    probe: &ClientProbe<'_>,
    runs: &mut Vec<RunStages>,
) -> Result<(), Failure> {
    if !runs.is_empty() {
        plan::await_readiness(cluster, &plan.node, SETTLE_TIMEOUT)?;
    }
    probe
        .arm()?
        .map_err(|why| refusal(format!("the floating IP cannot be probed: {why}"), "see `ringbeat mon`"))?;
    let request =
        operation::begin(Operation::Silence { node: plan.node.clone(), ms: plan.silence_ms }, "bench crash");
    let begun: OperationReport = operation::accepted(cluster.request(&request)?)?;
    let ended: OperationReport = cluster.follow(begun, RUN_TIMEOUT, |_| ())?;
    let prober: Option<String> = probe.facts().map(|facts| facts.node);
    let stamps: BTreeMap<String, FailureStamps> = probe.stamps(&plan.node)?;
    let run: Option<RunStages> = RunStages::new(plan, &stamps, prober.as_deref());
    let is_measured: bool = run.is_some();
    runs.extend(run);
    if ended.state == OperationState::Waiting && ended.cause == Some(OperationCause::StartDaemons) {
        let node: &str = &plan.node;
        let what: String = format!("{node} has not returned in time, and is treated as a failed node");
        return Err(refusal(what, format!("see `ringbeat why {node}`")));
    }
    if ended.state != OperationState::Done {
        return Err(refusal(ended.text, ended.next_step.unwrap_or_else(|| "see `ringbeat mon`".to_owned())));
    }
    let mut displaced: Vec<String> = Vec::new();
    cluster.wait_until(Trigger::Change, SETTLE_TIMEOUT, |view| {
        let now = holders(view.desired()?, view.known_status()?);
        displaced = plan
            .placement
            .iter()
            .filter(|(name, node)| now.get(*name) != Some(node))
            .map(|(name, _)| name.clone())
            .collect();
        Ok(displaced.is_empty())
    })?;
    if !displaced.is_empty() {
        let what: String = format!("not back on their former nodes: {}", short_list(displaced));
        return Err(refusal(what, "see `ringbeat mon`"));
    }
    if !is_measured {
        let what: String = format!(
            "{} fell silent, but the failure was not measured: a node has not reported its times",
            plan.node
        );
        return Err(refusal(what, format!("run `ringbeat doctor` on {} and {}", plan.node, plan.successor)));
    }
    match prober.filter(|prober| stamps.get(prober).is_some_and(|client| !client.is_answered)) {
        Some(prober) => Err(refusal(
            format!("{} does not answer {prober} after the move back", plan.resource),
            format!("check the firewall and the routes of {}", plan.node),
        )),
        None => Ok(()),
    }
}
