//! A real service: a web server behind an address, which the cluster runs through the death of its process, of its node, and
//! a partition. One client connects a thousand times a second, and another is blocked in a read.

use std::{
    io::ErrorKind,
    num::NonZeroUsize,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};

use super::{
    PATIENCE, TELLING, all_up, client,
    clients::{Attempt, BlockedClient, SteadyClient},
};
use crate::{
    Cut, Lab, StartOptions,
    bench::failover::services::apply,
    boottime_ns,
    web::{DIE, ask, shop},
};

/// The blocked client's connection has reached the other nodes' lists by then.
const REPLICATION: Duration = Duration::from_millis(400);
/// An attempt that takes longer has waited for a retransmission.
const RETRANSMISSION_NS: u64 = 200_000_000;
const SETTLE_TIMEOUT: Duration = Duration::from_secs(10);

/// Starts the service, and shows what becomes of it. Returns the node that serves at the end.
pub(super) fn show(lab: &Lab, crashes: NonZeroUsize, story: &mut Vec<String>) -> Result<String> {
    let desired = shop()?;
    println!("\nThe cluster configuration (ringbeat config apply):\n");
    desired.lines().for_each(|line| println!("  {line}"));
    let asked_ns = boottime_ns();
    apply(&lab.node("n1")?, &desired)?;
    let held = answered(lab)?;
    let ms = (boottime_ns() - asked_ns) as f64 / 1e6;
    println!("\n  {held} answers http://10.78.0.77:8080/, {ms:.0} ms after the change was applied.");

    happens(lab, story, "the web server's process dies", true, |lab, _| {
        ask(lab, DIE)?;
        Ok(boottime_ns())
    })?;
    let mut times = Vec::new();
    for _ in 0..crashes.get() {
        let (held, ms) = happens(lab, story, "the web server's node loses power", false, Lab::crash)?;
        times.push(ms);
        lab.boot(&held)?;
        lab.node(&held)?.start(&StartOptions::default())?;
        all_up(lab)?;
    }
    if crashes.get() > 1 {
        // One line for all of them keeps the summary on one screen.
        story.truncate(story.len() - times.len());
        times.sort_by(f64::total_cmp);
        story.push(format!(
            "{:>7.1} ms  the web server's node loses power: median of {crashes} crashes",
            times[(times.len() - 1) / 2]
        ));
    }
    happens(lab, story, "its node loses its peers, but not its clients", false, |lab, held| {
        lab.cut(&Cut::node(held))
    })?;
    lab.heal(None)?;
    all_up(lab)?;
    await_health(lab)?;
    let active: String = answered(lab)?;
    println!("  Links restored; the service does not move back: {active} answers.");
    Ok(active)
}

/// The node that has returned still has to stop its gated instances, and `mon` warns until then. A warning that lasts
/// is left for the user to see.
fn await_health(lab: &Lab) -> Result<()> {
    let deadline: Instant = Instant::now() + SETTLE_TIMEOUT;
    for node in lab.nodes() {
        while Instant::now() < deadline && !node.output("ringbeat", &["mon", "-1"])?.status.success() {
            thread::sleep(Duration::from_millis(100));
        }
    }
    Ok(())
}

/// The node that answers, waited for.
fn answered(lab: &Lab) -> Result<String> {
    let end = Instant::now() + PATIENCE;
    loop {
        if let Some(node) = ask(lab, "/")? {
            return Ok(node);
        }
        ensure!(Instant::now() < end, "the service does not answer within {PATIENCE:?}");
    }
}

/// Strikes the serving node, prints the timeline, and returns that node and the outage in ms. A service that `stays` is restarted in place.
fn happens(
    lab: &Lab,
    story: &mut Vec<String>,
    title: &str,
    stays: bool,
    strike: impl FnOnce(&Lab, &str) -> Result<u64>,
) -> Result<(String, f64)> {
    let held = answered(lab)?;
    println!("\n== {title} ({held})");
    let blocked = BlockedClient::start(lab)?;
    let mut steady = SteadyClient::start(lab)?;
    thread::sleep(REPLICATION);
    let fault_ns = strike(lab, &held)?;
    let end = Instant::now() + TELLING;
    while first_answer(&steady.attempts(), &held, fault_ns, stays).is_none() && Instant::now() < end {
        thread::sleep(Duration::from_millis(20));
    }
    steady.finish();
    let attempts = steady.attempts();
    let (first_ns, next) = first_answer(&attempts, &held, fault_ns, stays)
        .with_context(|| format!("the service does not answer again within {TELLING:?}"))?;
    let earlier = attempts.iter().filter(|it| it.result.is_ok() && it.ended_ns < first_ns);
    let last_ns = earlier.map(|it| it.ended_ns).max().context("no answer before the fault")?;
    let (ended_ns, how) = blocked.end()?;
    let mut moments = vec![
        (fault_ns, "the fault".to_owned()),
        (last_ns, format!("{held}: last answer to the client")),
        (ended_ns, format!("the client that is blocked in a read: connection {how}")),
        (first_ns, format!("{next}: answers a new connection")),
    ];
    let kinds = [
        "peer_down",
        "install",
        "ring_formed",
        "ordered",
        "service_died",
        "service_restarted",
        "resource_started",
    ];
    for event in client(&lab.node(next)?)?.events(None, None)? {
        if (fault_ns.min(last_ns)..=first_ns).contains(&event.stamp_ns)
            && kinds.contains(&event.kind.as_str())
        {
            moments.push((event.stamp_ns, format!("{next}: {}", event.message())));
        }
    }
    moments.sort_by_key(|(at_ns, _)| *at_ns);
    for (at_ns, text) in moments {
        println!("  {:>9.3} ms  {text}", (at_ns as f64 - fault_ns as f64) / 1e6);
    }
    let refused = attempts.iter().filter(|it| it.result == Err(ErrorKind::ConnectionRefused)).count();
    let lost: Vec<_> = attempts.iter().filter(|it| it.ended_ns - it.started_ns > RETRANSMISSION_NS).collect();
    println!("  {refused} connections were refused at once while the web server started.");
    if let Some(last) = lost.iter().max_by_key(|it| it.started_ns) {
        let at_ms = (last.started_ns as f64 - fault_ns as f64) / 1e6;
        let waited_ms = (last.ended_ns - last.started_ns) / 1_000_000;
        println!("  {} were lost on the way to {held}. The last began at {at_ms:.1} ms,", lost.len());
        println!("  and waited {waited_ms} ms for the client's own retransmission or timeout.");
    }
    let ms = first_ns.saturating_sub(fault_ns) as f64 / 1e6;
    story.push(format!("{ms:>7.1} ms  {title} ({held}): answered by {next}"));
    Ok((held, ms))
}

/// When the service answered again, and from which node.
fn first_answer<'a>(
    attempts: &'a [Attempt],
    held: &str,
    fault_ns: u64,
    stays: bool,
) -> Option<(u64, &'a str)> {
    let answers = attempts.iter().filter_map(|it| Some((it, it.result.as_deref().ok()?)));
    let new = answers.filter(|(it, node)| if stays { it.started_ns > fault_ns } else { *node != held });
    new.map(|(it, node)| (it.ended_ns, node)).min()
}
