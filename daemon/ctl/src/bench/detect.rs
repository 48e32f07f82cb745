//! `ringbeat bench`: the time from a peer falling silent to the kernel's verdict and to the daemon's event.
//!
//! In each run the peer drops the test probes from a chosen time on. These times are spread evenly over the
//! heartbeat interval. Test probes yield to the real heartbeats.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use ringbeat_config::Timing;
use ringbeat_control::{DatapathHook, Mode, TestSample, TestTarget, TestTargetReport};
use serde::Serialize;

use super::latency::{Bucket, Latency, histogram};
use super::report::{HostWatch, Series};
use super::session::{self, Skipped, TestPlan};
use super::simulated::SimulatedReport;
use super::{BenchOptions, LiveFigures, time_limit, to_ms};
use crate::cluster::Cluster;
use crate::desired::change::now;
use crate::exit::Exit;
use crate::failure::Failure;
use crate::operation::catch_interrupts;

/// A peer that completes no run for this long, plus [`STUCK_DEADLINES`], is given up.
const STUCK: Duration = Duration::from_secs(5);
const STUCK_DEADLINES: u32 = 5;
const USUAL_RUNS: u32 = 300;
const TEXT_BUCKETS: u64 = 14;

/// The runs of one timing.
#[derive(Debug, Serialize)]
pub(super) struct DetectionReport {
    pub(super) cluster: String,
    pub(super) node: String,
    /// When the benchmark ended, in UTC.
    pub(super) time: String,
    /// The most runs that were asked for, for each peer.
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
    let earlier: Vec<Series> = options.report.prepare()?;
    let timings: Vec<Option<Timing>> = if options.profiles.is_empty() {
        vec![None]
    } else {
        options.profiles.iter().copied().map(Some).collect()
    };
    let sessions: Vec<Vec<Vec<TestTarget>>> =
        timings.iter().map(|timing| plan.batches(&[*timing], |_, _| true)).collect();
    let count: usize = sessions.iter().map(Vec::len).sum::<usize>().max(1);
    let (hosts, is_interrupted) = (HostWatch::begin(cluster), catch_interrupts()?);
    let mut progress = Progress {
        runs: options.runs.unwrap_or(USUAL_RUNS),
        each: time_limit(options.runs, options.duration).map(|limit| limit / count as u32),
        sessions: (0, count),
        live: LiveFigures::new(),
        is_interrupted: &is_interrupted,
    };
    let mut measured: Vec<DetectionReport> = Vec::new();
    for batches in sessions {
        let mut peers: Vec<PeerResult> = Vec::new();
        for batch in batches {
            peers.extend(progress.measure(cluster, &mut plan, &batch)?);
        }
        if !peers.is_empty() {
            measured.push(DetectionReport::new(
                (plan.cluster.clone(), plan.node.clone()),
                progress.runs,
                peers,
                Vec::new(),
            ));
        }
    }
    drop(progress);
    if measured.is_empty() {
        return Err(plan.nothing_tested());
    }
    let config = crate::node_config::load(cluster.config).ok();
    let drift_percent: Option<u8> = config.as_ref().and_then(|config| config.cluster().clock_drift_percent());
    let has_drift_wait: bool = config.is_some_and(|config| config.has_drift_wait());
    let configured_ms: f64 =
        plan.links.iter().map(|link| link.deadline_us).max().unwrap_or(0) as f64 / 1000.0;
    measured[0].skipped = plan.skipped;
    let mut report = SimulatedReport::new(measured, configured_ms, drift_percent, has_drift_wait);
    (report.summary.hosts, report.summary.interrupted) =
        (hosts.end(cluster), is_interrupted.load(Ordering::Relaxed));
    options.report.publish(cluster.output, &report, &report.document(earlier))?;
    Ok(if report.first.skipped.is_empty() { Exit::Fine } else { Exit::NotAsWanted })
}

/// What ends a session, and how far the benchmark is.
struct Progress<'a> {
    runs: u32,
    /// The time limit of one session.
    each: Option<Duration>,
    /// Those that are done, and all.
    sessions: (usize, usize),
    live: LiveFigures,
    is_interrupted: &'a AtomicBool,
}

impl Progress<'_> {
    /// Runs one session. Faults are spread evenly for any number of runs, so it may end at any time.
    fn measure(
        &mut self,
        cluster: &Cluster<'_>,
        plan: &mut TestPlan,
        batch: &[TestTarget],
    ) -> Result<Vec<PeerResult>, Failure> {
        let is_interrupted = || self.is_interrupted.load(Ordering::Relaxed);
        if is_interrupted() {
            plan.skip_interrupted(batch);
            return Ok(Vec::new());
        }
        let (began, runs) = (Instant::now(), self.runs as usize);
        let (mut last, mut is_stuck): ((usize, Instant), bool) = ((0, began), false);
        let results = session::run(cluster, batch, self.runs, |results| {
            let tested = || results.iter().filter(|target| target.skipped.is_none());
            let (done, least) =
                (results.iter().map(completed).sum(), tested().map(completed).min().unwrap_or(runs));
            if done != last.0 {
                last = (done, Instant::now());
            }
            let time_share: f64 =
                self.each.map_or(0.0, |each| began.elapsed().as_secs_f64() / each.as_secs_f64());
            let share: f64 = time_share.max(least as f64 / runs as f64).min(1.0);
            let latency =
                Latency::of(results.iter().flat_map(last_link_samples).map(|sample| sample.event_ns));
            let figures: String = format!("{done} simulated failures: {}", latency.short_text());
            self.live.show((self.sessions.0 as f64 + share) / self.sessions.1 as f64, figures);
            is_stuck = last.1.elapsed() > stuck_after(results);
            share >= 1.0 && least != 0 || is_stuck || is_interrupted()
        })?;
        self.sessions.0 += 1;
        let mut peers: Vec<PeerResult> = Vec::new();
        for (target, result) in batch.iter().zip(results) {
            let reason: Option<&str> = match completed(&result) {
                done if done >= runs => None,
                _ if result.skipped.is_some() => result.skipped.as_deref(),
                _ if is_stuck => Some("it does not answer test probes in time"),
                0 => Some("interrupted before its first run"),
                _ => None,
            };
            plan.skipped.extend(reason.map(|reason| Skipped {
                peer: target.peer.clone(),
                link: None,
                reason: reason.to_owned(),
            }));
            if completed(&result) != 0 {
                peers.push(peer_result(plan, target, result));
            }
        }
        Ok(peers)
    }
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

/// Of each run, the sample of the link that timed out last.
fn last_link_samples(result: &TestTargetReport) -> impl Iterator<Item = TestSample> {
    let last_link = |run: usize| {
        result.links.iter().filter_map(|link| link.samples.get(run)).max_by_key(|sample| sample.event_ns)
    };
    (0..completed(result)).filter_map(last_link).copied()
}

fn peer_result(plan: &TestPlan, target: &TestTarget, result: TestTargetReport) -> PeerResult {
    let samples: Vec<TestSample> = last_link_samples(&result).collect();
    let links = plan.links.iter().filter(|link| target.links.contains(&link.id));
    let links = links.zip(result.links).map(|(link, tested)| LinkResult {
        link: link.id,
        interface: link.interface.clone(),
        mode: link.mode,
        hook: link.datapath.hook,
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
