//! A larger cluster on one machine: how soon it forms, whether it is calm, and how soon the others agree when a daemon is
//! killed. Its daemons share the machine's cores, so the figures are of the machine as much as of the protocol.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use ringbeat_control::{Client, EventRecord};
use serde::Serialize;

use super::{
    BenchArgs, Quantiles,
    calm::{self, Calm},
    machine::{Machine, MachineReport, busy_pct, drift},
    prober::{
        ordinary::{BELOW_DAEMONS, PingClient},
        probed,
    },
    watch::{Watch, wait_for_peers},
};
use crate::{Cut, Lab, LabSpec, Links, StartOptions, boottime_ns};

/// What does not come for so long does not come.
const PATIENCE: Duration = Duration::from_secs(30);
/// The longest time for which the CPU is measured, with and without the cluster.
const IDLE_MAX: Duration = Duration::from_secs(5);
/// More real-time daemons than this leave no CPU for the benchmark itself.
const REALTIME_NODES_MAX: u8 = 32;
/// Crashes of the address's holder, at most.
const CRASHES_MAX: usize = 10;

/// The result.
#[derive(Debug, Serialize)]
pub(super) struct Scaled {
    profile: String,
    nodes: u8,
    links: u8,
    /// `cluster.realtime`.
    realtime: bool,
    /// From the start of the first daemon until the ring of all turns on the slowest.
    formed_ms: f64,
    /// The largest daemon.
    rss_mib: f64,
    /// The machine's busy time at rest less its baseline, for each node, in percent of a core.
    cpu_pct_per_node: f64,
    /// What was told without any fault.
    calm: Calm,
    /// From the kill of a daemon until the view without it is installed on the slowest survivor.
    view_after_kill_ms: Quantiles,
    /// The same until its ring turns.
    ring_after_kill_ms: Quantiles,
    /// From that daemon's next start until the ring of all turns on the slowest of the others.
    rejoin_ms: Quantiles,
    /// From a crash of the address's holder until a client gets an answer from another node; at most ten runs.
    address_after_crash_ms: Quantiles,
    runs: usize,
    machine: MachineReport,
}

/// The results of several sizes.
#[derive(Debug, Serialize)]
pub(super) struct SizeCurve {
    interval_ms: u16,
    clusters: Vec<Scaled>,
}

/// Measures one cluster of each size.
pub(super) fn sizes(
    args: &BenchArgs,
    (sizes, links): (&[u8], u8),
    interval_ms: u16,
    seconds: u64,
    runs: usize,
) -> Result<SizeCurve> {
    let measure = |&nodes: &u8| {
        run(args, (nodes, links), Some(interval_ms), seconds, runs)
            .with_context(|| format!("with {nodes} nodes"))
    };
    Ok(SizeCurve { interval_ms, clusters: sizes.iter().map(measure).collect::<Result<_>>()? })
}

/// Measures all of it.
pub(super) fn run(
    args: &BenchArgs,
    (nodes, links): (u8, u8),
    interval_ms: Option<u16>,
    seconds: u64,
    runs: usize,
) -> Result<Scaled> {
    ensure!(nodes > 2, "a cluster of {nodes} nodes has no survivors who could agree");
    let mut spec = LabSpec {
        name: args.name.clone(),
        profile: args.profile.clone(),
        nodes,
        links,
        link_extra: interval_ms
            .map(|ms| ("interval_us".to_owned(), format!("{ms}000")))
            .into_iter()
            .collect(),
        cluster_extra: [("realtime".to_owned(), (nodes <= REALTIME_NODES_MAX).to_string())].into(),
        ..LabSpec::default()
    };
    if nodes > REALTIME_NODES_MAX {
        // Without real-time priority, so many daemons wait seconds for a core.
        spec.cluster_extra.insert("daemon_stall_ms".to_owned(), "10000".to_owned());
    }
    let lab = Lab::up(spec)?;
    let measured = measure(args, &lab, seconds, runs);
    lab.down()?;
    measured
}

fn measure(args: &BenchArgs, lab: &Lab, seconds: u64, runs: usize) -> Result<Scaled> {
    let names: Vec<String> = lab.nodes().map(|node| node.name().to_owned()).collect();
    let idle = IDLE_MAX.min(Duration::from_secs(seconds));
    let baseline_pct = busy_pct(idle)?;
    let started_ns = boottime_ns();
    lab.start_all()?;
    let all = watches(lab, &names)?;
    let formed_ms = slowest(&all, "ring_formed", started_ns, names.len())?;
    drop(all);
    eprintln!("{} nodes in one ring after {formed_ms:.0} ms", names.len());
    let calm = calm::measure(args, lab, seconds)?;
    eprintln!("{seconds} s without a fault are over");
    let cpu_pct_per_node = (busy_pct(idle)? - baseline_pct).max(0.0) / names.len() as f64;
    let machine = Machine::start(!args.cold, args.load, args.hogs)?;
    let (mut views, mut rings, mut rejoins) = (Vec::new(), Vec::new(), Vec::new());
    for run in 0..runs {
        for node in lab.nodes() {
            wait_for_peers(&node, "up", PATIENCE)?;
        }
        drift(run);
        // The lowest is who proposes, so its turn comes, too.
        let (victim, others) = (&names[run % names.len()], without(&names, run % names.len()));
        let watches = watches(lab, &others)?;
        let node = lab.node(victim)?;
        let killed_ns = node.kill()?;
        views.push(slowest(&watches, "install", killed_ns, others.len())?);
        rings.push(slowest(&watches, "ring_formed", killed_ns, others.len())?);
        let back_ns = node.start(&StartOptions::default())?;
        rejoins.push(slowest(&watches, "ring_formed", back_ns, names.len())?);
        node.wait_ready(PATIENCE)?;
    }
    eprintln!("{runs} daemons were killed and have rejoined");
    let takeovers = (0..runs.min(CRASHES_MAX)).map(|run| crash_holder(lab, run)).collect::<Result<_>>()?;
    let mut rss_kib = 0;
    for node in lab.nodes() {
        rss_kib = rss_kib.max(Client::connect(&node.socket()?)?.stats()?.rss_kib);
    }
    Ok(Scaled {
        profile: args.profile.clone(),
        nodes: lab.spec().nodes,
        links: lab.spec().links,
        realtime: lab.spec().nodes <= REALTIME_NODES_MAX,
        formed_ms,
        rss_mib: rss_kib as f64 / 1024.0,
        cpu_pct_per_node,
        calm,
        view_after_kill_ms: Quantiles::of(views),
        ring_after_kill_ms: Quantiles::of(rings),
        rejoin_ms: Quantiles::of(rejoins),
        address_after_crash_ms: Quantiles::of(takeovers),
        runs,
        machine: machine.report()?,
    })
}

/// Returns the milliseconds until another node answers for the address, and brings the holder back.
fn crash_holder(lab: &Lab, run: usize) -> Result<f64> {
    lab.nodes().try_for_each(|node| wait_for_peers(&node, "up", PATIENCE))?;
    // The view with the last victim follows its heartbeats.
    thread::sleep(Duration::from_millis(500));
    let client = PingClient::start(lab, probed(lab)?, BELOW_DAEMONS)?;
    let holder_other_than = |old: Option<u8>| {
        let end = Instant::now() + PATIENCE;
        loop {
            thread::sleep(Duration::from_millis(10));
            match client.holder() {
                Some(id) if Some(id) != old => return Ok(id),
                _ => ensure!(Instant::now() < end, "no node answers for the address in {PATIENCE:?}"),
            }
        }
    };
    let id = holder_other_than(None)?;
    let victim = lab.node(&format!("n{id}"))?;
    drift(run);
    let crash_ns = lab.cut(&Cut::node(victim.name()).links(Links::All))?;
    victim.pause()?;
    holder_other_than(Some(id))?;
    let takeover_ns =
        client.finish()?.takeover_ns(id, crash_ns).context("the address moved before the crash")?;
    lab.turn_off(victim.name())?;
    victim.start(&StartOptions::default())?;
    victim.wait_ready(PATIENCE)?;
    Ok((takeover_ns - crash_ns) as f64 / 1e6)
}

fn without(names: &[String], place: usize) -> Vec<String> {
    let others = names.iter().enumerate().filter(|(at, _)| *at != place);
    others.map(|(_, name)| name.clone()).collect()
}

/// What these nodes tell from now on, their newest events first.
pub(super) fn watches(lab: &Lab, names: &[impl AsRef<str>]) -> Result<Vec<Watch>> {
    names.iter().map(|name| lab.node(name.as_ref()).and_then(|node| Watch::on(&node))).collect()
}

/// When the last of them told this of a view of so many members, in ms after `since_ns`.
pub(super) fn slowest(watches: &[Watch], kind: &str, since_ns: u64, members: usize) -> Result<f64> {
    let mut slowest = 0.0_f64;
    for watch in watches {
        let is_it = |event: &EventRecord| {
            let count = event.view.as_ref().map_or(0, |view| view.matches(',').count() + 1);
            event.kind == kind && event.stamp_ns >= since_ns && count == members
        };
        let event = watch.next(PATIENCE, is_it)?;
        let event = event.with_context(|| format!("no {kind} of {members} was told"))?;
        slowest = slowest.max((event.stamp_ns - since_ns) as f64 / 1e6);
    }
    Ok(slowest)
}
