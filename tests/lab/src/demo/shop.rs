//! A real service: a web server behind an address, which the cluster runs through the death of its process, of its node, and
//! a partition. A client asks it a thousand times a second.

use std::{
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};

use super::{PATIENCE, TELLING, all_up, client};
use crate::{
    Cut, Lab, StartOptions,
    bench::failover::services::apply,
    boottime_ns,
    web::{DIE, ask, request, shop},
};

/// Between two questions of the client.
const EVERY: Duration = Duration::from_millis(1);

/// Starts the service, and shows what becomes of it.
pub(super) fn show(lab: &Lab, story: &mut Vec<String>) -> Result<()> {
    let desired = shop()?;
    println!("\nThe cluster configuration (ringbeat config apply):\n");
    desired.lines().for_each(|line| println!("  {line}"));
    let asked_ns = boottime_ns();
    apply(&lab.node("n1")?, &desired)?;
    let held = answered(lab)?;
    let ms = (boottime_ns() - asked_ns) as f64 / 1e6;
    println!("\n  {held} answers http://10.78.0.77:8080/, {ms:.0} ms after the change was applied.");

    happens(lab, story, "the web server's process dies", |lab, _| {
        ask(lab, DIE)?;
        Ok(boottime_ns())
    })?;
    let held = happens(lab, story, "the web server's node loses power", Lab::crash)?;
    lab.boot(&held)?;
    lab.node(&held)?.start(&StartOptions::default())?;
    all_up(lab)?;
    happens(lab, story, "its node is cut off from the other nodes, but not from the client", |lab, held| {
        lab.cut(&Cut::node(held))
    })?;
    lab.heal(None)?;
    all_up(lab)?;
    println!("  Links restored; the service does not move back: {} answers.", answered(lab)?);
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

/// Lets it happen to who serves, and prints what follows; gives who served before.
fn happens(
    lab: &Lab,
    story: &mut Vec<String>,
    title: &str,
    strike: impl FnOnce(&Lab, &str) -> Result<u64>,
) -> Result<String> {
    let held = answered(lab)?;
    println!("\n== {title} ({held})");
    let asking = Asking::start(lab)?;
    thread::sleep(Duration::from_millis(50));
    let fault_ns = strike(lab, &held)?;
    let end = Instant::now() + TELLING;
    let (last_ns, first) = loop {
        if let Some(found) = asking.gap(fault_ns) {
            break found;
        }
        ensure!(Instant::now() < end, "the service does not answer again within {TELLING:?}");
        thread::sleep(Duration::from_millis(2));
    };
    drop(asking);
    let (first_ns, next) = first;
    let mut moments = vec![
        (fault_ns, "the fault".to_owned()),
        (last_ns, format!("{held}: last answer to the client")),
        (first_ns, format!("{next}: answers the client")),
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
    for event in client(&lab.node(&next)?)?.events(None, None)? {
        if (fault_ns.min(last_ns)..=first_ns).contains(&event.stamp_ns)
            && kinds.contains(&event.kind.as_str())
        {
            let about = [event.resource, event.text].into_iter().flatten().collect::<Vec<_>>().join(": ");
            moments.push((event.stamp_ns, format!("{next}: {} {about}", event.kind.replace('_', " "))));
        }
    }
    moments.sort_by_key(|(at_ns, _)| *at_ns);
    for (at_ns, text) in moments {
        println!("  {:>9.3} ms  {text}", (at_ns as f64 - fault_ns as f64) / 1e6);
    }
    let ms = first_ns.saturating_sub(fault_ns) as f64 / 1e6;
    story.push(format!("{ms:>7.1} ms  {title} ({held}): answered by {next}"));
    Ok(held)
}

/// An answer, and when it was there.
type Answer = (u64, String);

/// All that was asked, each with what came of it.
type Answers = Mutex<Vec<(u64, Option<String>)>>;

/// Asks until it is dropped.
struct Asking {
    stop: Arc<AtomicBool>,
    answers: Arc<Answers>,
    thread: Option<JoinHandle<()>>,
}

impl Asking {
    fn start(lab: &Lab) -> Result<Self> {
        let stop = Arc::new(AtomicBool::new(false));
        let answers = Arc::<Answers>::default();
        let (ends, into) = (Arc::clone(&stop), Arc::clone(&answers));
        // A thread stays in the network that it is started in.
        let thread = lab.client().in_network(move || {
            thread::spawn(move || {
                while !ends.load(Ordering::Relaxed) {
                    let answer = request("/").unwrap_or_default();
                    into.lock().unwrap_or_else(PoisonError::into_inner).push((boottime_ns(), answer));
                    thread::sleep(EVERY);
                }
            })
        })?;
        Ok(Self { stop, answers, thread: Some(thread) })
    }

    /// The last answer before the service was gone, and the first after it; none as long as it is.
    fn gap(&self, fault_ns: u64) -> Option<(u64, Answer)> {
        let answers = self.answers.lock().unwrap_or_else(PoisonError::into_inner);
        let before = answers.iter().take_while(|(at_ns, _)| *at_ns <= fault_ns).last()?.1.clone();
        // It is gone when it does not answer, or when another one does.
        let after = answers.iter().position(|(at_ns, answer)| *at_ns > fault_ns && *answer != before);
        let (last, rest) = answers.split_at(after?);
        let last_ns = last.iter().rev().find(|(_, answer)| answer.is_some())?.0;
        let first = rest.iter().find_map(|(at_ns, answer)| Some((*at_ns, answer.clone()?)))?;
        Some((last_ns, first))
    }
}

impl Drop for Asking {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        let _ = self.thread.take().map(JoinHandle::join);
    }
}
