//! The steps of `bench commands`, in their order. Each checks its exit code or its answer, so that no error is timed.

use std::fs;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::{Client, EventRecord, SnapshotUpdate};

use super::shape::{LONER_ADDRESS, LONER_SERVICE, Layout, ROAMER, ROAMER_SERVICE, SLEEP};
use super::stopwatch::{Measurement, Stopwatch, TIMEOUT, median, ms};
use crate::StartOptions;
use crate::bench::failover::monitors::http;

const FILE: &str = "/etc/ringbeat/bench.toml";
/// The daemon shares a snapshot for a second.
const SNAPSHOT_AGE: Duration = Duration::from_millis(1100);
const POLL: Duration = Duration::from_millis(100);
const SUCCESS: &[i32] = &[0];
/// A lab's nodes cause warnings, such as that they have no fence device.
const ANY_VERDICT: &[i32] = &[0, 1];

pub(super) fn all(watch: &mut Stopwatch<'_>, layout: &Layout) -> Result<()> {
    fs::write(watch.node.etc().join("bench.toml"), layout.text())?;
    watch.rest("at rest without resources, per second")?;
    command(watch, "--version", "--version", SUCCESS)?;
    command(watch, "config check", &format!("config check {FILE}"), SUCCESS)?;
    command(watch, "config apply --check, all new", &format!("config apply {FILE} --check"), SUCCESS)?;
    let apply = |watch: &Stopwatch<'_>, _| watch.ringbeat(&format!("config apply {FILE} --wait"), SUCCESS);
    watch.time(("config apply --wait, all new", 1), |_, _| Ok(()), apply)?;
    watch.rest("at rest, per second")?;
    reads(watch)?;
    watch.screen("mon")?;
    watch.screen("top")?;
    changes(watch, layout)?;
    change_on_screen(watch)?;
    failover(watch, layout)?;
    let standby = |watch: &Stopwatch<'_>, _| watch.ringbeat("node standby n2 --wait", SUCCESS);
    watch.time(("node standby --wait, a full node", 1), |_, _| Ok(()), standby)
}

/// A command that can be repeated as it is.
fn command(watch: &mut Stopwatch<'_>, step: &str, words: &str, codes: &[i32]) -> Result<()> {
    watch.time((step, watch.runs), |_, _| Ok(()), |watch, _| watch.ringbeat(words, codes))
}

/// A change, which `undo` takes back between two runs and after the last.
fn change(watch: &mut Stopwatch<'_>, step: &str, words: &str, undo: &str) -> Result<()> {
    let prepare = |watch: &Stopwatch<'_>, run| if run == 0 { Ok(()) } else { watch.ringbeat(undo, SUCCESS) };
    watch.time((step, watch.runs), prepare, |watch, _| watch.ringbeat(words, SUCCESS))?;
    watch.ringbeat(undo, SUCCESS)
}

fn reads(watch: &mut Stopwatch<'_>) -> Result<()> {
    for words in ["status", "resource list", "config show", "events -n 10", "simulate failover --kill n2"] {
        command(watch, words, words, SUCCESS)?;
    }
    for verb in ["explain", "why"] {
        command(watch, verb, &format!("{verb} {ROAMER}"), SUCCESS)?;
    }
    command(watch, "doctor", "doctor", ANY_VERDICT)?;
    let report =
        |watch: &Stopwatch<'_>, run| watch.ringbeat(&format!("report /run/report-{run}.tgz"), SUCCESS);
    watch.time(("report", watch.runs), |_, _| Ok(()), report)?;

    // These read the snapshot, and must not find the last run's.
    let expire = |_: &Stopwatch<'_>, _| {
        thread::sleep(SNAPSHOT_AGE);
        Ok(())
    };
    watch.time(("mon -1", watch.runs), expire, |watch, _| watch.ringbeat("mon -1", ANY_VERDICT))?;
    watch.ringbeat(&format!("resource move {ROAMER} n1 --wait"), SUCCESS)?;
    let is_here = |watch: &Stopwatch<'_>, _| watch.ringbeat(&format!("resource is-here {ROAMER}"), SUCCESS);
    watch.time(("resource is-here", watch.runs), expire, is_here)?;
    for (step, path) in
        [("GET /resources/NAME", format!("/resources/{ROAMER}")), ("GET /metrics", "/metrics".to_owned())]
    {
        watch.time((step, watch.runs), expire, |watch, _| {
            let (status, body) = http(&watch.node, &format!("GET {path}"))?;
            ensure!(status == 200, "{status}: {body}");
            Ok(())
        })?;
    }
    Ok(())
}

fn changes(watch: &mut Stopwatch<'_>, layout: &Layout) -> Result<()> {
    let check = format!("config apply {FILE} --check --exit-code");
    command(watch, "config apply --check, no change", &check, SUCCESS)?;
    command(watch, "config apply, no change", &format!("config apply {FILE}"), SUCCESS)?;
    command(watch, "resource cleanup --wait", &format!("resource cleanup {ROAMER_SERVICE} --wait"), SUCCESS)?;
    let there_and_back = |watch: &Stopwatch<'_>, run: usize| {
        watch.ringbeat(&format!("resource move {ROAMER} {} --wait", ["n3", "n1"][run % 2]), SUCCESS)
    };
    watch.time(("resource move --wait", watch.runs), |_, _| Ok(()), there_and_back)?;
    command(watch, "resource restart --wait", &format!("resource restart {ROAMER_SERVICE} --wait"), SUCCESS)?;
    let (disable, enable) =
        (format!("resource disable {ROAMER} --wait"), format!("resource enable {ROAMER} --wait"));
    change(watch, "resource disable --wait", &disable, &enable)?;
    let add = format!("resource add any-new service --wait -- {}", SLEEP.join(" "));
    change(watch, "resource add --wait", &add, "resource remove any-new --yes --wait")?;
    change(watch, "attribute set", "attribute set rack=a --node n1", "attribute unset rack --node n1")?;
    let acknowledge: &str = "property set acknowledged=node_standby";
    change(watch, "acknowledge a warning", acknowledge, "property unset acknowledged")?;
    let last: String = layout.last_node();
    let (standby, back) = (format!("node standby {last} --wait"), format!("node unstandby {last} --wait"));
    change(watch, "node standby --wait, two resources", &standby, &back)
}

/// From the start of a command until a follower has its effect.
fn change_on_screen(watch: &mut Stopwatch<'_>) -> Result<()> {
    let mut times_ms: Vec<f64> = Vec::new();
    for _ in 0..watch.runs {
        let mut updates = watch.client()?.follow_updates();
        updates.next().context("no snapshot")??;
        thread::sleep(SNAPSHOT_AGE);
        let began = Instant::now();
        watch.ringbeat("node maintenance n3", SUCCESS)?;
        loop {
            ensure!(began.elapsed() < TIMEOUT, "no snapshot shows the maintenance");
            if let SnapshotUpdate::Changed(snapshot) = updates.next().context("no update")??
                && snapshot.nodes.iter().any(|node| node.maintenance)
            {
                break;
            }
        }
        times_ms.push(ms(began.elapsed()));
        drop(updates);
        watch.ringbeat("node unmaintenance n3 --wait", SUCCESS)?;
    }
    let step: String = "a command's start until mon has its change".to_owned();
    watch.record(Measurement { step, wall_ms: median(times_ms), ..Measurement::default() });
    Ok(())
}

/// The daemon of the last node is killed. Both times are between two events of the node that takes over.
fn failover(watch: &mut Stopwatch<'_>, layout: &Layout) -> Result<()> {
    let victim = watch.lab.node(&layout.last_node())?;
    let mut runs: Vec<[f64; 2]> = Vec::new();
    for _ in 0..watch.runs {
        await_prepared(watch)?;
        watch.await_rest()?;
        let since: u64 = watch.client()?.stats()?.events_told;
        let killed_ns: u64 = victim.kill()?;
        let heir = watch.lab.node(&await_start(watch, since)?)?;
        watch.await_quiet()?;
        let mut events: Vec<EventRecord> = Client::connect(&heir.socket()?)?.events(None, Some(2000))?;
        events.retain(|event| event.stamp_ns > killed_ns);
        let stamp_ns = |kind: &str, resource: Option<&str>| {
            let is_it = |event: &&EventRecord| {
                event.kind == kind && resource.is_none_or(|name| event.resource.as_deref() == Some(name))
            };
            let event =
                events.iter().find(is_it).with_context(|| format!("{} has no event {kind}", heir.name()))?;
            Ok::<f64, anyhow::Error>(event.stamp_ns as f64)
        };
        let view_ns: f64 = stamp_ns("install", None)?;
        let ends_ns = [stamp_ns("address_added", None)?, stamp_ns("resource_started", Some(LONER_SERVICE))?];
        runs.push(ends_ns.map(|end_ns| (end_ns - view_ns) / 1e6));
        victim.start(&StartOptions::default())?;
        victim.wait_ready(TIMEOUT)?;
        watch.await_members()?;
    }
    for (column, what) in ["address", "service"].into_iter().enumerate() {
        let step = format!("failover of two: new view to the {what}");
        watch.record(Measurement {
            step,
            wall_ms: median(runs.iter().map(|run| run[column])),
            ..Measurement::default()
        });
    }
    Ok(())
}

fn await_prepared(watch: &Stopwatch<'_>) -> Result<()> {
    let began = Instant::now();
    while !watch.client()?.failover()?.successors.contains_key(LONER_ADDRESS) {
        ensure!(began.elapsed() < TIMEOUT, "the failover of {LONER_ADDRESS} is not prepared");
        thread::sleep(POLL);
    }
    Ok(())
}

/// Returns the node on which the service has started. It asks rarely, because that takes CPU time from the failover.
fn await_start(watch: &Stopwatch<'_>, since: u64) -> Result<String> {
    let began = Instant::now();
    loop {
        thread::sleep(POLL);
        let is_start = |event: &EventRecord| {
            event.kind == "resource_started" && event.resource.as_deref() == Some(LONER_SERVICE)
        };
        if let Some(event) = watch.client()?.events(Some(since), None)?.into_iter().find(is_start) {
            return event.node.context("the event names no node");
        }
        ensure!(began.elapsed() < TIMEOUT, "{LONER_SERVICE} has not moved");
    }
}
