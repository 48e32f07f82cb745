//! A cluster without faults: what it costs when idle, and which false alarms it raises on a stressed machine.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;
use serde::Serialize;

use super::{
    engine::{EngineName, processes},
    wait_until,
};
use crate::{
    Lab,
    bench::{
        machine::{Machine, MachineReport, Stall, busy_pct},
        prober::ordinary::{ABOVE_HOGS, PingClient},
        softirqs::IdleSoftirqs,
    },
    boottime_ns, web,
};

/// For the work that follows a start, such as announcements and disk writes.
const AFTER_START: Duration = Duration::from_secs(1);
/// For daemons that the stress has starved to write their reports.
const AFTER_STRESS: Duration = Duration::from_millis(300);
/// Ringbeat keeps a bounded number of events.
const POLL: Duration = Duration::from_millis(500);

/// The cost of one node.
#[derive(Debug, Clone, Copy, Serialize)]
pub(super) struct IdleCost {
    /// The machine's busy time less its baseline, in percent of a core, without the warming loops; at least
    /// `threads_pct`. Plus the softirqs of idle cores, in which the kernel's timer runs.
    pub(super) cpu_pct: f64,
    /// The time of the engine's threads alone, without interrupts and short-lived processes.
    pub(super) threads_pct: f64,
    /// The same on the node where it is highest, such as a VRRP master, plus one node's share of those softirqs.
    pub(super) busiest_pct: f64,
    /// Summed over the processes, so a shared page counts once for each.
    pub(super) rss_mib: f64,
    /// The same with shared pages divided among their users, which include the other nodes.
    pub(super) pss_mib: f64,
}

/// In percent of a core.
#[derive(Debug, Clone, Copy)]
pub(super) struct MachineLoad {
    busy_pct: f64,
    idle_softirqs_pct: f64,
}

impl MachineLoad {
    fn measure(softirqs: &IdleSoftirqs, period: Duration) -> Result<Self> {
        let (before_ns, busy_pct) = (softirqs.total_ns()?, busy_pct(period)?);
        Ok(Self {
            busy_pct,
            idle_softirqs_pct: (softirqs.total_ns()? - before_ns) as f64 * 100.0 / period.as_nanos() as f64,
        })
    }
}

/// Without a lab, once the kernel has removed the last one.
pub(super) fn baseline(period: Duration) -> Result<MachineLoad> {
    thread::sleep(AFTER_START);
    MachineLoad::measure(&IdleSoftirqs::start()?, period)
}

pub(super) fn idle_cost(lab: &Lab, period: Duration, baseline: MachineLoad) -> Result<IdleCost> {
    thread::sleep(AFTER_START);
    let (softirqs, mut all) = (IdleSoftirqs::start()?, Vec::new());
    for (index, node) in lab.nodes().enumerate() {
        let timed = processes(&node)?.into_iter();
        all.extend(timed.filter_map(|(process, _)| Some((index, process, process.cpu_time_ns().ok()?))));
    }
    let load = MachineLoad::measure(&softirqs, period)?;
    let (mut ran_ns, mut rss_kib, mut pss_kib) = (vec![0; lab.nodes().count()], 0, 0);
    for (index, process, before_ns) in all.into_iter().filter(|(_, process, _)| process.is_alive()) {
        ran_ns[index] += process.cpu_time_ns()?.saturating_sub(before_ns);
        rss_kib += process.memory_kib("Rss")?;
        pss_kib += process.memory_kib("Pss")?;
    }
    let nodes = f64::from(lab.spec().nodes);
    let percent = |ns: u64| ns as f64 * 100.0 / period.as_nanos() as f64;
    let threads_pct = percent(ran_ns.iter().sum()) / nodes;
    let softirqs_pct: f64 = (load.idle_softirqs_pct - baseline.idle_softirqs_pct).max(0.0) / nodes;
    Ok(IdleCost {
        // Other work on the machine during the baseline must not make an engine look cheaper than its threads are.
        cpu_pct: ((load.busy_pct - baseline.busy_pct) / nodes).max(threads_pct) + softirqs_pct,
        threads_pct,
        busiest_pct: percent(ran_ns.into_iter().max().unwrap_or(0)) + softirqs_pct,
        rss_mib: rss_kib as f64 / 1024.0 / nodes,
        pss_mib: pss_kib as f64 / 1024.0 / nodes,
    })
}

/// What happened under one kind of stress, over all turns.
#[derive(Debug, Clone, Copy, Default, Serialize)]
pub(super) struct FalseAlarms {
    pub(super) seconds: f64,
    /// Reports of any node that another has failed.
    pub(super) reports: usize,
    /// Of all nodes.
    pub(super) lease_lapses: Option<u64>,
    /// How often the client's answers changed to another node.
    pub(super) moves: Option<usize>,
    /// The longest time in which the address did not answer.
    pub(super) unanswered_ms: Option<f64>,
    pub(super) stall_max_ms: f64,
    /// Stalls of the machine that were longer than the engine's timeout less one heartbeat. On the holder's own machine, each could be a failover.
    pub(super) stalls_over_tolerance: usize,
}

impl FalseAlarms {
    /// Adds one period on the machine that `stress` starts, and leaves the cluster settled.
    pub(super) fn measure(
        &mut self,
        lab: &Lab,
        name: EngineName,
        period: Duration,
        stress: impl FnOnce() -> Result<Machine>,
    ) -> Result<MachineReport> {
        let engine = name.engine();
        let ping = name.has_address().then(|| PingClient::start(lab, web::ADDRESS.parse()?, ABOVE_HOGS));
        let ping = ping.transpose()?;
        wait_until("the address answers", || Ok(ping.as_ref().is_none_or(|ping| ping.holder().is_some())))?;
        let mut watches = lab.nodes().map(|node| engine.watch(lab, &node)).collect::<Result<Vec<_>>>()?;
        let mut count = || watches.iter_mut().map(|watch| Ok(watch.reports()?.len())).sum::<Result<usize>>();
        let (since_ns, lapses) = (boottime_ns(), engine.lease_lapses(lab)?);
        let (machine, start) = (stress()?, Instant::now());
        while let Some(left) = period.checked_sub(start.elapsed()) {
            thread::sleep(left.min(POLL));
            self.reports += count()?;
        }
        let report = machine.report()?;
        self.stall_max_ms = self.stall_max_ms.max(machine.stalled_ms(0, u64::MAX).unwrap_or_default());
        self.stalls_over_tolerance +=
            count_longer(machine.stalls(), engine.timeout().saturating_sub(engine.heartbeat()));
        drop(machine);
        self.seconds += start.elapsed().as_secs_f64();
        thread::sleep(AFTER_STRESS);
        self.reports += count()?;
        if let Some((before, after)) = lapses.zip(engine.lease_lapses(lab)?) {
            *self.lease_lapses.get_or_insert(0) += after.saturating_sub(before);
        }
        if let Some(log) = ping.map(PingClient::finish).transpose()? {
            *self.moves.get_or_insert(0) += log.moves();
            let longest_ms = self.unanswered_ms.get_or_insert(0.0);
            *longest_ms = longest_ms.max(log.longest_unanswered_ns(since_ns) as f64 / 1e6);
        }
        engine.settle(lab)?;
        Ok(report)
    }
}

/// Stalls of several cores that overlap count as one.
fn count_longer(mut stalls: Vec<Stall>, tolerance: Duration) -> usize {
    stalls.retain(|stall| stall.ms > tolerance.as_secs_f64() * 1e3);
    stalls.sort_by_key(Stall::since_ns);
    let (mut count, mut until_ns): (usize, u64) = (0, 0);
    for stall in stalls {
        count += usize::from(stall.since_ns() > until_ns);
        until_ns = until_ns.max(stall.until_ns);
    }
    count
}
