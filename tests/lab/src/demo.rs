//! The demo: three nodes, live links, faults and their timelines, in half a minute.
//!
//! Everything that is shown is read from the running daemons; the times are differences of stamps of one clock, since
//! all nodes of a lab share the machine's. A moment that must be there and is not makes it fail. Deliberately not here: a
//! fault that is only told.

use std::{
    collections::{BTreeMap, BTreeSet},
    num::NonZeroUsize,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};
use ringbeat_common::{
    lease::{GATES, Stamped, UNTIL},
    maps::{Latch, LeaseTable},
};
use ringbeat_control::{Client, EventRecord};

use crate::{
    Cut, Lab, LabSpec, Node, StartOptions,
    bench::{
        prober::{Answer, Prober, probed},
        watch::{Watch, wait_for_peers},
    },
    boottime_ns, remove,
};

mod clients;
mod shop;

const PATIENCE: Duration = Duration::from_secs(20);
/// How long a fault may take to be told.
const TELLING: Duration = Duration::from_secs(3);

/// Arguments of `demo`.
#[derive(Debug, clap::Args)]
pub struct DemoArgs {
    /// Heartbeat profile of the links
    #[arg(long, default_value = "fast")]
    profile: String,
    /// Name of the lab
    #[arg(long, default_value = "demo")]
    name: String,
    /// Keep the lab running also if the demo fails
    #[arg(long)]
    keep: bool,
    /// Remove the lab afterwards
    #[arg(long, conflicts_with = "keep")]
    pub remove: bool,
    /// Crash the web server's node this many times, and report the median
    #[arg(long, default_value = "1")]
    crashes: NonZeroUsize,
}

/// Shows the whole story once.
pub fn run(args: &DemoArgs) -> Result<()> {
    if remove(&args.name)? {
        println!("(removed an existing lab named {})", args.name);
    }
    let lab =
        Lab::up(LabSpec { name: args.name.clone(), profile: args.profile.clone(), ..LabSpec::default() })?;
    let shown = show(&lab, args.crashes);
    match &shown {
        Ok(active) if !args.remove => print_next_steps(&args.name, active),
        Err(_) if args.keep => println!("\nThe lab was kept: cargo xtask lab --name {} status", args.name),
        _ => {
            lab.down()?;
            println!("\nThe lab has been removed.");
        }
    }
    shown.map(drop)
}

/// With the summary, this fits a terminal of 80 by 24. `active` runs the web server.
fn print_next_steps(lab: &str, active: &str) {
    let standby: &str = if active == "n1" { "n2" } else { "n1" };
    println!("\nThe cluster is still running, with the web server on {active}. Try:");
    for (command, purpose) in [
        (format!("exec {standby} -- ringbeat mon -1"), "status"),
        (format!("exec {standby} -- ringbeat top"), "live heartbeats"),
        (format!("exec {standby} -- ringbeat bench"), "detection time"),
        (format!("crash {active}"), "power failure"),
        (format!("exec {standby} -- ringbeat why web"), "why it moved"),
        (format!("start {active}"), "boot it again"),
        ("down".to_owned(), "remove the lab"),
    ] {
        println!("  cargo xtask lab --name {lab} {command:<28} # {purpose}");
    }
}

/// Returns the node that runs the web server at the end.
fn show(lab: &Lab, crashes: NonZeroUsize) -> Result<String> {
    let mut story = Vec::new();
    println!("Three nodes, two heartbeat links each, profile {}.\n", lab.spec().profile);
    lab.start_all()?;
    all_up(lab)?;
    println!("All nodes are up. One second of heartbeats:\n");
    thread::sleep(Duration::from_secs(1));
    links(lab)?;

    let fault =
        Fault { title: "n2's daemon is killed (SIGKILL)", kind: "peer_gone", about: "n2", by: &["n1", "n3"] };
    fault.happens(lab, &mut story, || lab.node("n2")?.kill())?;
    println!("  Its kernel still answers and reports the crash, so the peers need no timeout.");
    let dead = lab.node("n2")?.daemon()?.is_none_or(|daemon| daemon.wait_dead(PATIENCE));
    ensure!(dead, "the killed daemon is still running");
    lab.node("n2")?.start(&StartOptions::default())?;
    all_up(lab)?;
    println!("  Daemon restarted; all nodes are up.");

    let fault = Fault { title: "n3 loses power", kind: "peer_down", about: "n3", by: &["n1", "n2"] };
    fault.happens(lab, &mut story, || lab.crash("n3"))?;
    lab.boot("n3")?;
    lab.node("n3")?.start(&StartOptions::default())?;
    all_up(lab)?;
    println!("  Rebooted; all nodes are up.");

    let sent = lost(lab, "n1", 1, "n2")?;
    let fault = Fault { title: "link 0 of n2 is cut", kind: "link_late", about: "n2", by: &["n1", "n3"] };
    fault.happens(lab, &mut story, || lab.cut(&Cut::node("n2").link(0)))?;
    thread::sleep(Duration::from_millis(200));
    let lost = lost(lab, "n1", 1, "n2")? - sent;
    println!("  n2 stays up through link 1, where {lost} heartbeats were lost. No node is reported down.");
    let fault =
        Fault { title: "link 1 of n2 is cut, too", kind: "peer_down", about: "n2", by: &["n1", "n3"] };
    fault.happens(lab, &mut story, || lab.cut(&Cut::node("n2").link(1)))?;
    lab.heal(None)?;
    all_up(lab)?;
    println!("  Links restored; all nodes are up after the flap damping delay.");

    let fault =
        Fault { title: "n1's daemon hangs (SIGSTOP)", kind: "peer_stalled", about: "n1", by: &["n2", "n3"] };
    fault.happens(lab, &mut story, || lab.node("n1")?.pause())?;
    lab.node("n1")?.resume()?;
    println!("  Its kernel keeps answering, so n1 is reported as stalled, not as down.");
    all_up(lab)?;

    println!("\nThe floating IP {}, probed 5,000 times a second on each node:", probed(lab)?);
    let killed = Move {
        title: "the active node's daemon is killed",
        fault: "SIGKILL to the daemon",
        ends: End::Latch,
    };
    let held = killed.happens(lab, &mut story, |lab, holder| lab.node(holder)?.kill())?;
    let dead = lab.node(&held)?.daemon()?.is_none_or(|daemon| daemon.wait_dead(PATIENCE));
    ensure!(dead, "the killed daemon is still running");
    lab.node(&held)?.start(&StartOptions::default())?;
    all_up(lab)?;
    println!("  Daemon restarted; the floating IP does not move back.");
    let vanished =
        Move { title: "the active node loses power", fault: "all its links are down", ends: End::Grants };
    let held = vanished.happens(lab, &mut story, |lab, holder| lab.crash(holder))?;
    lab.boot(&held)?;
    lab.node(&held)?.start(&StartOptions::default())?;
    all_up(lab)?;
    println!("  Rebooted; the floating IP does not move back.");

    let active: String = shop::show(lab, crashes, &mut story)?;

    println!("\nSummary at profile {}, measured from each fault:", lab.spec().profile);
    for line in &story {
        println!("{line}");
    }
    if cfg!(debug_assertions) {
        println!("This is a development build; `cargo xtask bench` measures the release build.");
    }
    Ok(active)
}

/// The name of the node that serves the address now.
fn holder(lab: &Lab) -> Result<String> {
    let end = Instant::now() + PATIENCE;
    loop {
        for node in lab.nodes() {
            let status = client(&node)?.status()?;
            if status.addresses.iter().any(|address| address.here == "open") {
                return Ok(status.node_name);
            }
        }
        ensure!(Instant::now() < end, "no node holds the floating IP");
        thread::sleep(Duration::from_millis(20));
    }
}

/// What every move of the address has. Where a daemon is killed, its lease is out before anybody else knows.
pub const MOMENTS: [&str; 7] =
    ["fault", "detected", "reported", "announced", "lease ended", "gate opened", "first answer"];

/// The address moves because something happens to its holder.
struct Move {
    title: &'static str,
    fault: &'static str,
    ends: End,
}

/// What ends the lease of a holder.
#[derive(Clone, Copy)]
enum End {
    /// Its kernel sees its daemon go.
    Latch,
    /// Nobody grants it any more.
    Grants,
}

/// When something of a move was, what, and in whose words.
type Moment = (u64, &'static str, String);

impl Move {
    /// Strikes the holder and prints how the address moves; gives who held it before. Fails if a moment is missing.
    fn happens(
        &self,
        lab: &Lab,
        story: &mut Vec<String>,
        strike: impl FnOnce(&Lab, &str) -> Result<u64>,
    ) -> Result<String> {
        let held = holder(lab)?;
        println!("\n== {} ({held})", self.title);
        let node = lab.node(&held)?;
        let id = node.id()?;
        // Taken while the node lives: the maps stand in the kernel, also when their programs have no daemon.
        let (lease, latch) = (node.pinned::<LeaseTable>("LEASE")?, node.pinned::<Latch>("LATCH")?);
        let prober = Prober::start(lab, probed(lab)?)?;
        thread::sleep(Duration::from_millis(200));
        let fault_ns = strike(lab, &held)?;
        let end = Instant::now() + TELLING;
        let first = loop {
            if let Some(first) = prober.first_of_others(id, fault_ns) {
                break first;
            }
            ensure!(Instant::now() < end, "no other node answered within {TELLING:?}");
            thread::sleep(Duration::from_millis(2));
        };
        thread::sleep(Duration::from_millis(50));
        let answers = prober.answers();
        drop(prober);
        let next = format!("n{}", first.node);
        let mut moments =
            told_of(&client(&lab.node(&next)?)?.events(None, None)?, &held, &next, fault_ns, first);
        // Who hears of it from another one may go along before its own kernel says so.
        for other in lab.nodes().filter(|node| ![held.as_str(), &next].contains(&node.name())) {
            let told = told_of(&client(&other)?.events(None, None)?, &held, other.name(), fault_ns, first);
            moments.extend(told.into_iter().filter(|(_, name, _)| ["detected", "reported"].contains(name)));
        }
        moments.push((fault_ns, "fault", format!("{held}: {}", self.fault)));
        moments.push((first.received_ns, "first answer", format!("{next} answers the client")));
        let last = answers.iter().filter(|answer| answer.node == id).map(|answer| answer.received_ns).max();
        moments.extend(last.map(|last_ns| (last_ns, "", format!("{held}: last answer to the client"))));
        moments.extend(self.lease_out(&held, &lease.copy(0), &latch.copy(0)));
        moments.sort_by_key(|(at_ns, ..)| *at_ns);
        // Of two survivors the first one's word counts.
        let mut named = BTreeSet::new();
        for (_, name, _) in &mut moments {
            *name = if named.insert(*name) { name } else { "" };
        }
        for (at_ns, name, text) in &moments {
            println!("  {:>9.3} ms  {name:<12}  {text}", (*at_ns as f64 - fault_ns as f64) / 1e6);
        }
        let late =
            answers.iter().filter(|answer| answer.node != first.node && answer.sent_ns > first.received_ns);
        println!("  {} answers from any other node after that.", late.count());
        check(&moments)?;
        let ms = (first.received_ns - fault_ns) as f64 / 1e6;
        story.push(format!("{ms:>7.1} ms  {} ({held}): answered by {next}", self.title));
        Ok(held)
    }

    /// When the holder's lease was over, by its own kernel's word. While its daemon lives that is when the grants of its
    /// view, and what was carried over from the view before, have run out.
    fn lease_out(&self, held: &str, lease: &LeaseTable, latch: &Latch) -> Option<Moment> {
        let (at_ns, text) = match self.ends {
            End::Latch => (latch.gone_ns, "the kernel detects the daemon's exit and closes the gate"),
            End::Grants => {
                let granted_us = Stamped(lease.words[UNTIL]).us();
                (granted_us.max(lease.words[GATES + 1]) * 1000, "the lease has expired")
            }
        };
        (at_ns != 0).then(|| (at_ns, "lease ended", format!("{held}: {text}")))
    }
}

/// What the next holder told of a move.
fn told_of(events: &[EventRecord], held: &str, next: &str, fault_ns: u64, first: Answer) -> Vec<Moment> {
    let mut moments = Vec::new();
    for event in events.iter().filter(|event| (fault_ns..=first.received_ns).contains(&event.stamp_ns)) {
        let view = event.view.as_deref().unwrap_or_default();
        let (name, text) = match event.kind.as_str() {
            "peer_gone" | "peer_down" if event.node.as_deref() == Some(held) => {
                let evidence = if event.evidence.by_timer {
                    "heartbeat timeout"
                } else {
                    "the peer's kernel reports the crash"
                };
                moments.push((event.told_ns, "reported", format!("{next}: {} {held}", event.kind)));
                ("detected", format!("{next}: detected in the kernel: {evidence}"))
            }
            "announce" => {
                if let Some(wait_ns) = waited_ns(event).filter(|wait_ns| *wait_ns > 0) {
                    let over_ns = event.stamp_ns + wait_ns;
                    moments.push((
                        over_ns,
                        "",
                        format!("{next}: the lease that it granted to {held} has expired"),
                    ));
                }
                ("announced", format!("{next}: view {view}: stops renewing the leases of non-members"))
            }
            "install" => ("", format!("{next}: view installed, confirmed by all members")),
            "address_added" => ("", format!("{next}: floating IP added to its interface")),
            "lease_gained" => ("", format!("{next}: a majority grants it the lease")),
            "gate_opened" => ("gate opened", format!("{next}: traffic passes")),
            _ => continue,
        };
        moments.push((event.stamp_ns, name, text));
    }
    moments
}

/// Holds a move to its moments: none is missing, and the next gate opens only when the old lease is out.
fn check(moments: &[Moment]) -> Result<()> {
    let at = |wanted: &str| moments.iter().find(|(_, name, _)| *name == wanted).map(|(at_ns, ..)| *at_ns);
    let missing: Vec<&str> = MOMENTS.into_iter().filter(|name| at(name).is_none()).collect();
    ensure!(missing.is_empty(), "not seen: {}", missing.join(", "));
    ensure!(at("lease ended") <= at("gate opened"), "the next gate opened before the old lease was out");
    // Where a daemon is killed its lease is out before anybody else knows.
    for [earlier, later] in [
        ["fault", "detected"],
        ["detected", "reported"],
        ["detected", "announced"],
        ["announced", "gate opened"],
        ["gate opened", "first answer"],
    ] {
        ensure!(at(earlier) <= at(later), "{later} came before {earlier}");
    }
    Ok(())
}

/// How long grants had to wait, as an announcement tells it.
fn waited_ns(event: &EventRecord) -> Option<u64> {
    let ms: f64 = event.text.as_ref()?.strip_prefix("grants wait ")?.strip_suffix(" ms")?.parse().ok()?;
    Some((ms * 1e6) as u64)
}

/// A fault, and who must tell it how.
struct Fault<'a> {
    title: &'a str,
    kind: &'a str,
    about: &'a str,
    by: &'a [&'a str],
}

impl Fault<'_> {
    /// Lets it happen and prints its timeline.
    fn happens(
        &self,
        lab: &Lab,
        story: &mut Vec<String>,
        strike: impl FnOnce() -> Result<u64>,
    ) -> Result<()> {
        println!("\n== {}", self.title);
        let watches = self.by.iter().map(|name| Ok((*name, Watch::on(&lab.node(name)?)?)));
        let watches = watches.collect::<Result<Vec<_>>>()?;
        thread::sleep(Duration::from_millis(30));
        let fault_ns = strike()?;
        let mut lines = vec![(fault_ns, "fault".to_owned())];
        let mut slowest_ns = fault_ns;
        for (by, watch) in watches {
            let is_it = |event: &EventRecord| {
                event.kind == self.kind
                    && event.node.as_deref() == Some(self.about)
                    && event.stamp_ns >= fault_ns
            };
            let Some(event) = watch.next(TELLING, is_it)? else {
                bail!("{by} did not report {} for {} within {TELLING:?}", self.kind, self.about);
            };
            let evidence =
                if event.evidence.by_timer { "heartbeat timeout" } else { "the peer's own report" };
            lines.push((event.stamp_ns, format!("{by}: detected in the kernel, by {evidence}")));
            lines.push((event.told_ns, format!("{by}: reported {} {}", self.kind, self.about)));
            slowest_ns = slowest_ns.max(event.told_ns);
        }
        let ms = |at_ns: u64| (at_ns - fault_ns) as f64 / 1e6;
        lines.sort_by_key(|(at_ns, _)| *at_ns);
        lines.iter().for_each(|(at_ns, text)| println!("  {:>9.3} ms  {text}", ms(*at_ns)));
        story.push(format!("{:>7.1} ms  {}: both peers report {}", ms(slowest_ns), self.title, self.kind));
        Ok(())
    }
}

fn all_up(lab: &Lab) -> Result<()> {
    lab.nodes().try_for_each(|node| wait_for_peers(&node, "up", PATIENCE))
}

fn client(node: &Node<'_>) -> Result<Client> {
    Ok(Client::connect(&node.socket()?)?)
}

fn links(lab: &Lab) -> Result<()> {
    println!("  from  link  to    mode     round trip p50 / p99 / max us   jitter p50 us   beats   lost");
    for node in lab.nodes() {
        for link in client(&node)?.link()? {
            for edge in &link.peers {
                let (trip, jitter) = (edge.round_trip_us, edge.jitter_us.p50);
                println!(
                    "  {:<5} {:<5} {:<5} {:<8} {:>10.1} /{:>6.1} /{:>7.1} {jitter:>16.1} {:>9} {:>6}",
                    node.name(),
                    link.id,
                    edge.name,
                    link.mode,
                    trip.p50,
                    trip.p99,
                    trip.max,
                    edge.sent,
                    edge.lost
                );
            }
        }
    }
    let started = boottime_ns();
    let ages: BTreeMap<String, u64> = lab
        .nodes()
        .map(|node| Ok((node.name().to_owned(), client(&node)?.stats()?.rss_kib)))
        .collect::<Result<_>>()?;
    let asked_ms = (boottime_ns() - started) as f64 / 1e6;
    let rss: Vec<String> =
        ages.iter().map(|(name, kib)| format!("{name} {:.1} MiB", *kib as f64 / 1024.0)).collect();
    println!("\n  daemons: {} (queried all three in {asked_ms:.1} ms)", rss.join(", "));
    Ok(())
}

/// Probes lost from a node to a peer on a link.
fn lost(lab: &Lab, from: &str, link: u8, to: &str) -> Result<u64> {
    let links = client(&lab.node(from)?)?.link()?;
    let link = links.into_iter().find(|one| one.id == link).context("no such link")?;
    Ok(link.peers.into_iter().find(|edge| edge.name == to).context("no such peer")?.lost)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_move_without_one_of_its_moments_is_none() {
        let whole: Vec<Moment> =
            MOMENTS.iter().zip(1..).map(|(name, at_ns)| (at_ns, *name, String::new())).collect();
        check(&whole).expect("whole");
        for name in MOMENTS {
            let rest: Vec<Moment> = whole.iter().filter(|moment| moment.1 != name).cloned().collect();
            assert_eq!(check(&rest).expect_err(name).to_string(), format!("not seen: {name}"));
        }
        let mut early = whole;
        early[4].0 = 9;
        assert!(check(&early).expect_err("two leases").to_string().contains("before the old lease"));
    }

    #[test]
    fn the_lease_is_out_when_the_last_of_it_is() {
        let killed = Move { title: "", fault: "", ends: End::Latch };
        let vanished = Move { title: "", fault: "", ends: End::Grants };
        let mut lease = LeaseTable { words: [0; ringbeat_common::lease::LEASE_WORDS] };
        let latch = Latch { gone_ns: 7, ..Latch::default() };
        assert!(vanished.lease_out("n1", &lease, &latch).is_none(), "never granted");
        assert!(killed.lease_out("n1", &lease, &Latch::default()).is_none(), "it lives");
        lease.words[UNTIL] = Stamped::new(3, 20).0;
        lease.words[GATES + 1] = 30;
        assert_eq!(vanished.lease_out("n1", &lease, &latch).map(|(at_ns, ..)| at_ns), Some(30_000));
        assert_eq!(killed.lease_out("n1", &lease, &latch).map(|(at_ns, ..)| at_ns), Some(7));
    }
}
