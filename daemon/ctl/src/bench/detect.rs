//! `ringbeat bench`: the time from a peer falling silent to the kernel's verdict and to the daemon's event.
//!
//! In each run the peer drops the test probes from a chosen time on. These times are spread evenly over the
//! heartbeat interval. Test probes yield to the real heartbeats.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use ringbeat_config::Profile;
use ringbeat_control::{DatapathHook, Mode, TestSample, TestTarget, TestTargetReport};
use serde::Serialize;

use super::latency::{Bucket, Latency, histogram, histogram_text};
use super::session::{self, Skipped, TestPlan};
use super::{BenchOptions, html, progress_bar, to_ms};
use crate::cluster::Cluster;
use crate::desired::change::now;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::table::Column::{Left, Right};
use crate::table::{Cell, Screen, Table, one_line};

/// A peer that completes no run for this long, plus [`STUCK_DEADLINES`], is given up.
const STUCK: Duration = Duration::from_secs(5);
const STUCK_DEADLINES: u32 = 5;
const TEXT_BUCKETS: u64 = 14;

/// The result, as `-o json` prints it.
#[derive(Debug, Serialize)]
pub(super) struct DetectionReport {
    pub(super) cluster: String,
    pub(super) node: String,
    /// When the benchmark ended, in UTC.
    pub(super) time: String,
    /// Runs that were asked for, for each peer.
    pub(super) runs: u32,
    /// All runs of all peers.
    #[serde(flatten)]
    pub(super) total: Detection,
    /// Of the daemon's events in all runs.
    pub(super) histogram: Vec<Bucket>,
    pub(super) peers: Vec<PeerResult>,
    pub(super) skipped: Vec<Skipped>,
}

/// The latencies of some runs.
#[derive(Debug, Serialize)]
pub(super) struct Detection {
    pub(super) completed: usize,
    pub(super) verdict_ms: Latency,
    pub(super) event_ms: Latency,
    /// Runs in which a stall of this node had extended the timeout.
    pub(super) stalled: usize,
    /// Timeouts without a simulated failure.
    pub(super) false_alarms: u64,
    #[serde(skip)]
    pub(super) samples: Vec<TestSample>,
}

/// A peer is lost when its last link times out.
#[derive(Debug, Serialize)]
pub(super) struct PeerResult {
    pub(super) peer: String,
    #[serde(flatten)]
    pub(super) all_links: Detection,
    /// The daemon's event of each run, in order.
    pub(super) samples_ms: Vec<f64>,
    pub(super) links: Vec<LinkResult>,
}

#[derive(Debug, Serialize)]
pub(super) struct LinkResult {
    pub(super) link: u8,
    pub(super) interface: String,
    pub(super) mode: Mode,
    pub(super) hook: DatapathHook,
    pub(super) interval_ms: f64,
    pub(super) timeout_ms: f64,
    #[serde(flatten)]
    pub(super) detection: Detection,
}

impl Detection {
    pub(super) fn new(samples: Vec<TestSample>, false_alarms: u64) -> Self {
        Self {
            completed: samples.len(),
            verdict_ms: Latency::of(samples.iter().map(|sample| sample.verdict_ns)),
            event_ms: Latency::of(samples.iter().map(|sample| sample.event_ns)),
            stalled: samples.iter().filter(|sample| sample.credit_ns != 0).count(),
            false_alarms,
            samples,
        }
    }
}

pub(super) fn run(cluster: &Cluster<'_>, options: &BenchOptions) -> Result<Exit, Failure> {
    let mut plan = TestPlan::new(cluster, &options.selection)?;
    options.html.as_deref().map(html::check_writable).transpose()?;
    let profile = Profile::ALL.into_iter().find(|it| Some(it.name()) == options.profile.as_deref());
    let (runs, mut peers) = (options.runs, Vec::new());
    let bar = progress_bar(u64::from(runs) * plan.peers.len() as u64, "runs");
    for batch in plan.batches(&[profile], |_, _| true) {
        let (before, mut last) = (bar.position(), (0, Instant::now()));
        let results = session::run(cluster, &batch, runs, |results| {
            let done =
                |it: &TestTargetReport| if it.skipped.is_some() { runs as usize } else { completed(it) };
            let done: usize = results.iter().map(done).sum();
            bar.set_position(before + done as u64);
            if done != last.0 {
                last = (done, Instant::now());
            }
            done == runs as usize * results.len() || last.1.elapsed() > stuck_after(results)
        })?;
        for (target, result) in batch.iter().zip(results) {
            if completed(&result) < runs as usize {
                let reason =
                    result.skipped.clone().unwrap_or_else(|| "it does not answer test probes in time".into());
                plan.skipped.push(Skipped { peer: target.peer.clone(), link: None, reason });
            }
            peers.extend((completed(&result) != 0).then(|| peer_result(&plan, target, result)));
        }
    }
    drop(bar);
    if peers.is_empty() {
        return Err(plan.nothing_tested());
    }
    let report = DetectionReport::new((plan.cluster, plan.node), runs, peers, plan.skipped);
    // The file is written even if the reader of the standard output has gone.
    let printed = cluster.output.value(&report, text);
    options.html.as_deref().map(|path| html::write(path, &report)).transpose()?;
    printed.map(|()| if report.skipped.is_empty() { Exit::Fine } else { Exit::NotAsWanted })
}

impl DetectionReport {
    pub(super) fn new(
        (cluster, node): (String, String),
        runs: u32,
        peers: Vec<PeerResult>,
        skipped: Vec<Skipped>,
    ) -> Self {
        let samples: Vec<TestSample> =
            peers.iter().flat_map(|peer| &peer.all_links.samples).copied().collect();
        let histogram = histogram(samples.iter().map(|sample| sample.event_ns), TEXT_BUCKETS);
        let total = Detection::new(samples, peers.iter().map(|peer| peer.all_links.false_alarms).sum());
        let time = now().to_string();
        Self { cluster, node, time, runs, total, histogram, peers, skipped }
    }

    /// What a reader must know beside the figures.
    pub(super) fn notes(&self) -> Vec<String> {
        let mut notes: Vec<String> = self.skipped.iter().map(Skipped::line).collect();
        let stalled = self.total.stalled;
        if stalled != 0 {
            notes.push(format!(
                "In {stalled} of {} runs a stall of this machine extended the timeout.",
                self.total.completed
            ));
        }
        let links = self.peers.iter().flat_map(|peer| &peer.links);
        let false_alarms: u64 = links.map(|link| link.detection.false_alarms).sum();
        if false_alarms != 0 {
            notes.push(format!(
                "Link timeouts without a simulated failure: {false_alarms}. See `ringbeat tune`."
            ));
        }
        notes
    }
}

fn completed(target: &TestTargetReport) -> usize {
    target.links.first().map_or(0, |link| link.samples.len())
}

fn stuck_after(results: &[TestTargetReport]) -> Duration {
    let deadline_us = results.iter().flat_map(|target| &target.links).map(|link| link.deadline_us).max();
    STUCK + STUCK_DEADLINES * Duration::from_micros(deadline_us.unwrap_or(0))
}

fn peer_result(plan: &TestPlan, target: &TestTarget, result: TestTargetReport) -> PeerResult {
    let last_link = |run| {
        result.links.iter().filter_map(|it| it.samples.get(run)).max_by_key(|it: &&TestSample| it.event_ns)
    };
    let samples: Vec<TestSample> = (0..completed(&result)).filter_map(last_link).copied().collect();
    let links = plan.links.iter().filter(|link| target.links.contains(&link.id));
    let links = links.zip(result.links).map(|(link, tested)| LinkResult {
        link: link.id,
        interface: link.interface.clone(),
        mode: link.mode,
        hook: link.hook(),
        interval_ms: to_ms(tested.interval_us * 1000),
        timeout_ms: to_ms(tested.deadline_us * 1000),
        detection: Detection::new(tested.samples, tested.false_alarms),
    });
    PeerResult {
        peer: target.peer.clone(),
        samples_ms: samples.iter().map(|sample| to_ms(sample.event_ns)).collect(),
        all_links: Detection::new(samples, result.false_alarms),
        links: links.collect(),
    }
}

fn text(report: &DetectionReport, screen: Screen) -> String {
    let head =
        [Left("PEER"), Left("LINK"), Left("MODE"), Right("TIMEOUT"), Right("RUNS"), Right("KERNEL p50")];
    let tail = [Right("p99"), Right("max"), Right("EVENT p50"), Right("p99"), Right("max")];
    let mut table = Table::new(head.into_iter().chain(tail)).spare(&["MODE", "RUNS", "TIMEOUT"]);
    let mut push = |names: [Cell; 4], it: &Detection| {
        let figures = [it.verdict_ms, it.event_ms].into_iter().flat_map(|it| [it.p50, it.p99, it.max]);
        let figures = figures.map(|ms| Cell::decimal(ms, 2));
        table.push(names.into_iter().chain([it.completed.to_string().into()]).chain(figures));
    };
    for peer in &report.peers {
        for link in &peer.links {
            let (name, timeout) = (format!("{} {}", link.link, link.interface), link.timeout_ms.to_string());
            push([&peer.peer, &name, link.hook.name(), &timeout].map(Cell::from), &link.detection);
        }
        if peer.links.len() > 1 {
            push([&peer.peer, "all", "-", "-"].map(Cell::from), &peer.all_links);
        }
    }
    let Latency { p50, p99, max, .. } = report.total.event_ms;
    let mut text = format!(
        "Time from a peer's failure to the kernel's verdict and the daemon's event\non {}, in ms\n\n{}\n\
         Peer reported as lost: p50 {p50:.2} ms, p99 {p99:.2} ms, max {max:.2} ms\n{}",
        one_line(&report.node),
        table.render(screen),
        histogram_text(&report.histogram)
    );
    for (index, note) in report.notes().iter().enumerate() {
        let _ = writeln!(text, "{}{note}", if index == 0 { "\n" } else { "" });
    }
    text
}
