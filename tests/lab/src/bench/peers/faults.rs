//! One fault of the holder, as the survivors and the outside client see it, and its repair.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use rustix::process::{Signal, pidfd_send_signal};
use serde::Serialize;

use super::{
    engine::{EngineName, FailureWatch, processes},
    tcp::{self, TcpClients},
    wait_until,
};
use crate::{
    Cut, Lab, Links, Node,
    bench::{
        machine::Machine,
        prober::ordinary::{ABOVE_HOGS, PingClient},
    },
    boottime_ns, web,
};

/// Before a fault. The kernel removes the last victim's network meanwhile, under a lock that adding an address needs.
const REST: Duration = Duration::from_millis(300);
/// What has not happened in this time is missed.
const TIMEOUT: Duration = Duration::from_secs(5);
const SLOW_TIMEOUT: Duration = Duration::from_secs(30);
/// For how long the blocked client may still be reset after the busy one has recovered.
const RESET_WINDOW: Duration = Duration::from_millis(100);
const POLL: Duration = Duration::from_millis(10);
/// Attempts at a fault, if a false alarm comes just before it.
const ATTEMPTS: usize = 5;
/// A report of the victim in this time before the fault is a false alarm that may not have ended.
const FALSE_ALARM_WINDOW_NS: u64 = 300_000_000;
/// The victim of an engine without an address.
const DEFAULT_VICTIM: u8 = 2;
/// The multiples of the golden ratio spread evenly over a heartbeat interval, however few they are.
pub(super) const PHASE_STEP: f64 = 0.618_033_988_75;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Fault {
    /// The switch drops all frames of the node, and its processes stop.
    Crash,
    /// SIGKILL to all processes of the daemon.
    Kill,
}

/// The times of one fault, from its stamp. A time is absent if the thing did not happen or does not apply.
#[derive(Debug, Clone, Default, Serialize)]
pub(super) struct FaultSample {
    pub(super) victim: String,
    /// To the first survivor's report.
    pub(super) detection_ms: Option<f64>,
    /// To the first ping that another node answered.
    pub(super) address_ms: Option<f64>,
    /// The longest time without an answer. It is shorter than `address_ms` if the victim goes on answering.
    pub(super) unanswered_ms: Option<f64>,
    /// To the busy TCP client's first answer from another node.
    pub(super) tcp_ms: Option<f64>,
    /// To the failure of the blocked TCP client's read.
    pub(super) reset_ms: Option<f64>,
    /// The machine's longest stall before the takeover.
    pub(super) stall_ms: Option<f64>,
    /// Earlier attempts, discarded because of a false alarm.
    pub(super) repeated: usize,
}

/// Makes one fault in a settled cluster. Returns the victim too, which needs a [`repair`].
pub(super) fn measure<'lab>(
    lab: &'lab Lab,
    name: EngineName,
    machine: &Machine,
    fault: Fault,
    run: usize,
) -> Result<(Node<'lab>, FaultSample)> {
    let rest = REST
        + name.engine().connection_delay()
        + name.engine().heartbeat().mul_f64(((run as f64 + 1.0) * PHASE_STEP).fract());
    for repeated in 0..ATTEMPTS {
        match attempt(lab, name, machine, fault, rest)? {
            (victim, Some(sample)) => return Ok((victim, FaultSample { repeated, ..sample })),
            (victim, None) => repair(lab, name, &victim)?,
        }
    }
    bail!(
        "a false alarm preceded the fault in {ATTEMPTS} attempts: the machine stalls too long for these timers"
    )
}

/// Reboots the victim, and waits until the cluster has settled.
pub(super) fn repair(lab: &Lab, name: EngineName, victim: &Node<'_>) -> Result<()> {
    lab.turn_off(victim.name())?;
    lab.boot(victim.name())?;
    if name.has_address() {
        tcp::start_server(victim)?;
    }
    name.engine().start_node(lab, victim)?;
    name.engine().settle(lab)
}

/// Returns the victim, and no sample if a false alarm preceded the fault.
fn attempt<'lab>(
    lab: &'lab Lab,
    name: EngineName,
    machine: &Machine,
    fault: Fault,
    rest: Duration,
) -> Result<(Node<'lab>, Option<FaultSample>)> {
    let engine = name.engine();
    let clients = name.has_address().then(|| start_clients(lab)).transpose()?;
    let id = clients.as_ref().and_then(|(ping, _)| ping.holder()).unwrap_or(DEFAULT_VICTIM);
    let victim = lab.node(&format!("n{id}"))?;
    let survivors = lab.nodes().filter(|node| node.name() != victim.name());
    let mut watches = survivors.map(|node| engine.watch(lab, &node)).collect::<Result<Vec<_>>>()?;
    let fault_ns = strike(lab, &victim, engine.daemon(), fault, rest)?;

    let end = Instant::now() + if name.is_slow() { SLOW_TIMEOUT } else { TIMEOUT };
    let since = |at_ns: u64| Some(at_ns.checked_sub(fault_ns)? as f64 / 1e6);
    let mut sample = FaultSample { victim: victim.name().to_owned(), ..FaultSample::default() };
    if let Some((ping, tcp)) = clients {
        while (ping.holder() == Some(id) || tcp.recovered_ns().is_none()) && Instant::now() < end {
            thread::sleep(POLL);
        }
        thread::sleep(RESET_WINDOW);
        let log = ping.finish()?;
        if log.holder_at(fault_ns) != Some(id) || tcp.recovered_ns().is_some_and(|at_ns| at_ns < fault_ns) {
            return Ok((victim, None));
        }
        sample.address_ms = log.takeover_ns(id, fault_ns).and_then(since);
        sample.unanswered_ms = Some(log.longest_unanswered_ns(fault_ns) as f64 / 1e6);
        sample.tcp_ms = tcp.recovered_ns().and_then(since);
        sample.reset_ms = tcp.reset_ns().and_then(since);
    }
    let first_ns = first_report(&mut watches, id, fault_ns - FALSE_ALARM_WINDOW_NS, end)?;
    if first_ns.is_some_and(|at_ns| at_ns < fault_ns) {
        return Ok((victim, None));
    }
    sample.detection_ms = first_ns.and_then(since);
    let took_ms = sample.address_ms.or(sample.detection_ms).unwrap_or_default();
    sample.stall_ms = machine.stalled_ms(fault_ns, fault_ns + (took_ms * 1e6) as u64);
    Ok((victim, Some(sample)))
}

fn start_clients(lab: &Lab) -> Result<(PingClient, TcpClients)> {
    let address = web::ADDRESS.parse()?;
    let ping = PingClient::start(lab, address, ABOVE_HOGS)?;
    wait_until("the address answers", || Ok(ping.holder().is_some()))?;
    Ok((ping, TcpClients::start(lab, address)?))
}

/// Makes the fault after a rest, and returns its stamp. The processes are looked up first, so that the fault itself takes no
/// CPU from the survivors.
fn strike(lab: &Lab, victim: &Node<'_>, daemon: &str, fault: Fault, rest: Duration) -> Result<u64> {
    let mut targets = processes(victim)?;
    targets.retain(|(_, name)| fault == Fault::Crash || name == daemon);
    let targets: Vec<_> = targets.iter().filter_map(|(process, _)| process.open().ok()).collect();
    ensure!(!targets.is_empty(), "{daemon} does not run on {}", victim.name());
    thread::sleep(rest);
    if fault == Fault::Crash {
        let fault_ns = lab.cut(&Cut::node(victim.name()).links(Links::All))?;
        // A short-lived process may have ended since.
        targets.iter().for_each(|process| _ = pidfd_send_signal(process, Signal::STOP));
        return Ok(fault_ns);
    }
    // keepalived's parent would restart its child, and the child would shut down cleanly if the parent died first.
    for parent in &targets[..targets.len() - 1] {
        pidfd_send_signal(parent, Signal::STOP)?;
    }
    let fault_ns = boottime_ns();
    for process in targets.iter().rev() {
        pidfd_send_signal(process, Signal::KILL).with_context(|| format!("cannot kill {daemon}"))?;
    }
    Ok(fault_ns)
}

fn first_report(
    watches: &mut [Box<dyn FailureWatch>],
    victim: u8,
    from_ns: u64,
    end: Instant,
) -> Result<Option<u64>> {
    loop {
        let mut reports = Vec::new();
        for watch in watches.iter_mut() {
            reports.extend(watch.reports()?);
        }
        let of_victim = reports.into_iter().filter(|it| it.node.is_none_or(|node| node == victim));
        let first = of_victim.map(|it| it.at_ns).filter(|at_ns| *at_ns >= from_ns).min();
        if first.is_some() || Instant::now() >= end {
            return Ok(first);
        }
        thread::sleep(POLL);
    }
}
