//! The machine under the bench: kept warm, loaded on purpose, and watched, so that its own stalls are told from ours.

use std::{
    fs,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    thread::{self, JoinHandle},
    time::Duration,
};

use anyhow::{Context, Result};
use ringbeatd::sys::realtime::{Share, enter_deadline};
use rustix::thread::{ClockId, clock_nanosleep_absolute};
use rustix::time::{Timespec, clock_gettime};
use serde::Serialize;

use super::{awake::Awake, softirqs::Softirqs};
use crate::sys::{
    clock::boottime_ns,
    sched::{cores, enter_fifo, pin_to},
};

/// A core that stands still for so long has stalled.
const STALL_NS: u64 = 2_000_000;
/// How often the monitor looks.
const LOOK_NS: u64 = 500_000;
/// The monitor's share where it has no core of its own: the shortest period, so that it comes first.
const MONITOR_SHARE: Share = Share { runtime_ns: 20_000, period_ns: 200_000 };
/// The monitor's priority: above all that it watches.
const MONITOR_PRIORITY: i32 = 98;
const HOG_PRIORITY: i32 = 50;
/// Of the fields of /proc/stat (USER_HZ).
const TICKS_PER_S: f64 = 100.0;
/// Stalls that are told one by one.
const STALLS_SHOWN: usize = 20;

/// What stood still.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum What {
    /// A core, or all of them: not even the highest priority ran.
    Core,
    /// Frames or timers that were due, put off by the kernel.
    Softirqs,
}

/// A while in which the machine did not do what was due.
#[derive(Debug, Clone, Copy, Serialize)]
pub struct Stall {
    /// When it ended, by the boot-time clock.
    pub(super) until_ns: u64,
    /// How long it was.
    pub(crate) ms: f64,
    /// What stood still.
    pub(super) of: What,
    /// Where; none if it was all of them.
    pub(super) core: Option<usize>,
}

impl Stall {
    /// When it began.
    pub(super) const fn since_ns(&self) -> u64 {
        self.until_ns.saturating_sub((self.ms * 1e6) as u64)
    }
}

/// The heartbeats that these stalls can have cost: one for each whole interval. Stalls of several cores at once count once.
pub fn beats_within(mut stalls: Vec<Stall>, interval_ms: f64) -> u64 {
    stalls.sort_by_key(Stall::since_ns);
    let mut periods: Vec<std::ops::Range<u64>> = Vec::new();
    for stall in stalls {
        match periods.last_mut() {
            Some(last) if stall.since_ns() <= last.end => last.end = last.end.max(stall.until_ns),
            _ => periods.push(stall.since_ns()..stall.until_ns),
        }
    }
    periods.iter().map(|period| (period.end - period.start) / (interval_ms * 1e6) as u64).sum()
}

/// How much of an outage a stall during it explains: its length and, if it has cost a heartbeat, one interval to regain the
/// lease.
pub fn explained_ms(stall_ms: Option<f64>, interval_ms: f64) -> f64 {
    match stall_ms {
        Some(stall_ms) if stall_ms >= interval_ms => stall_ms + interval_ms,
        stall_ms => stall_ms.unwrap_or(0.0),
    }
}

/// What is told of the machine beside each result.
#[derive(Debug, Clone, Serialize)]
pub(super) struct MachineReport {
    cores: usize,
    warm: bool,
    busy_loops: usize,
    fifo_hogs: usize,
    loadavg: f64,
    steal_pct: f64,
    pub(super) stalls: usize,
    pub(super) stall_max_ms: f64,
    /// Softirqs that were delayed by 2 ms or more. Only `calm` watches them.
    softirq_stalls: Option<usize>,
    softirq_stall_max_ms: Option<f64>,
    /// The longest ones of both.
    longest: Vec<Stall>,
}

impl MachineReport {
    /// Over the last minute, at the end.
    pub(super) const fn load(&self) -> f64 {
        self.loadavg
    }

    /// Time that the host kept to itself.
    pub(super) const fn steal(&self) -> f64 {
        self.steal_pct
    }

    /// Both periods as one: the stalls of both, and the worse of their conditions.
    pub(super) fn merged(mut self, other: Self) -> Self {
        self.longest.extend(other.longest);
        self.longest.sort_by(|one, other| other.ms.total_cmp(&one.ms));
        self.longest.truncate(STALLS_SHOWN);
        Self {
            warm: self.warm || other.warm,
            busy_loops: self.busy_loops.max(other.busy_loops),
            fifo_hogs: self.fifo_hogs.max(other.fifo_hogs),
            loadavg: self.loadavg.max(other.loadavg),
            steal_pct: self.steal_pct.max(other.steal_pct),
            stalls: self.stalls + other.stalls,
            stall_max_ms: self.stall_max_ms.max(other.stall_max_ms),
            ..self
        }
    }
}

/// Threads that work or watch until this is dropped.
pub struct Machine {
    stop: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
    stalls: Arc<Mutex<Vec<Stall>>>,
    softirqs: Option<Softirqs>,
    before: Ticks,
    awake: Option<Awake>,
    busy_loops: usize,
    fifo_hogs: usize,
}

impl Machine {
    /// Warms, loads and watches: `load` busy loops a core, `hogs` real-time ones.
    pub fn start(warm: bool, load: usize, hogs: usize) -> Result<Self> {
        Self::start_polling(LOOK_NS, warm, load, hogs)
    }

    /// Only watches, at a quarter of the cost. A stall may read up to 2 ms too short.
    pub fn watch_coarsely() -> Result<Self> {
        Self::start_polling(4 * LOOK_NS, false, 0, 0)
    }

    fn start_polling(period_ns: u64, warm: bool, load: usize, hogs: usize) -> Result<Self> {
        let mut machine = Self {
            stop: Arc::new(AtomicBool::new(false)),
            threads: Vec::new(),
            stalls: Arc::default(),
            softirqs: None,
            before: Ticks::read()?,
            awake: if warm { keep_awake() } else { None },
            busy_loops: load * cores(),
            fifo_hogs: hogs,
        };
        for core in 0..cores() {
            if hogs == 0 {
                let stalls = Arc::clone(&machine.stalls);
                machine.spawn(move |stop| watch(Some(core), period_ns, &stalls, stop));
            }
        }
        if hogs > 0 {
            // Each core's own would stand still with the hogs, for 50 ms of each second, by the kernel's rule.
            let stalls = Arc::clone(&machine.stalls);
            machine.spawn(move |stop| watch(None, period_ns, &stalls, stop));
        }
        for _ in 0..machine.busy_loops {
            machine.spawn(spin);
        }
        for hog in 0..hogs {
            machine.spawn(move |stop| hog_core(hog % cores(), stop));
        }
        Ok(machine)
    }

    fn spawn(&mut self, work: impl FnOnce(&AtomicBool) + Send + 'static) {
        let stop = Arc::clone(&self.stop);
        self.threads.push(thread::spawn(move || work(&stop)));
    }

    /// Watches softirqs, too. It costs a little of each.
    pub(super) fn watch_softirqs(&mut self) -> Result<()> {
        self.softirqs = Softirqs::start()?;
        Ok(())
    }

    /// Takes up what the watch over softirqs has seen; to be called now and then.
    pub(super) fn look(&self) {
        let seen = self.softirqs.as_ref().map(Softirqs::drain).unwrap_or_default();
        self.stalls.lock().unwrap_or_else(PoisonError::into_inner).extend(seen);
    }

    /// The stalls so far.
    pub fn stalls(&self) -> Vec<Stall> {
        self.look();
        self.stalls.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The longest stall that lay, at least in part, between these two, by the boot-time clock; in ms.
    pub fn stalled_ms(&self, from_ns: u64, until_ns: u64) -> Option<f64> {
        let overlaps = self.stalls().into_iter().filter(|stall| {
            stall.until_ns > from_ns && stall.until_ns.saturating_sub((stall.ms * 1e6) as u64) <= until_ns
        });
        overlaps.map(|stall| stall.ms).max_by(f64::total_cmp)
    }

    /// What is told of the machine.
    pub(super) fn report(&self) -> Result<MachineReport> {
        let mut longest = self.stalls();
        longest.sort_by(|one, other| other.ms.total_cmp(&one.ms));
        let count = |what: What| {
            let mut of = longest.iter().filter(|stall| stall.of == what);
            let first = of.next();
            (first.map_or(0, |_| 1 + of.count()), first.map_or(0.0, |stall| stall.ms))
        };
        let (stalls, stall_max_ms) = count(What::Core);
        let softirqs = self.softirqs.as_ref().map(|_| count(What::Softirqs));
        longest.truncate(STALLS_SHOWN);
        Ok(MachineReport {
            cores: cores(),
            warm: self.awake.is_some(),
            busy_loops: self.busy_loops,
            fifo_hogs: self.fifo_hogs,
            loadavg: loadavg()?,
            steal_pct: Ticks::read()?.since(self.before).steal_pct(),
            stalls,
            stall_max_ms,
            softirq_stalls: softirqs.map(|(stalls, _)| stalls),
            softirq_stall_max_ms: softirqs.map(|(_, longest)| longest),
            longest,
        })
    }
}

impl Drop for Machine {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
        for thread in self.threads.drain(..) {
            let _ = thread.join();
        }
    }
}

/// A machine that cannot give such loops a place behind all others is measured as it is, and the report says that it was not warm.
fn keep_awake() -> Option<Awake> {
    Awake::start().inspect_err(|error| eprintln!("cores may fall asleep: {error:#}")).ok()
}

/// A real-time busy loop.
fn hog_core(core: usize, stop: &AtomicBool) {
    if let Err(error) = pin_to(core).and_then(|()| enter_fifo(HOG_PRIORITY)) {
        eprintln!("a hog has no real-time priority, there is less load than was asked for: {error}");
        return;
    }
    spin(stop);
}

/// A busy loop.
fn spin(stop: &AtomicBool) {
    while !stop.load(Ordering::Relaxed) {
        std::hint::spin_loop();
    }
}

/// Sleeps in short steps at the highest priority; waking late means that the core stood still, or, without one, that no
/// core ran it, though it is before all others (SCHED_DEADLINE).
fn watch(core: Option<usize>, period_ns: u64, stalls: &Mutex<Vec<Stall>>, stop: &AtomicBool) {
    let is_first = match core {
        Some(core) => pin_to(core).is_ok() && enter_fifo(MONITOR_PRIORITY).is_ok(),
        None => enter_deadline([MONITOR_SHARE].into_iter()).is_ok(),
    };
    if !is_first {
        eprintln!("the stall monitor has no real-time priority: its stalls are not the machine's alone");
    }
    let mut planned = monotonic_ns();
    while !stop.load(Ordering::Relaxed) {
        planned += period_ns;
        let at = Timespec {
            tv_sec: (planned / 1_000_000_000).cast_signed(),
            tv_nsec: (planned % 1_000_000_000).cast_signed(),
        };
        let _ = clock_nanosleep_absolute(ClockId::Monotonic, &at);
        let late = monotonic_ns().saturating_sub(planned);
        if late > STALL_NS {
            let stall = Stall { until_ns: boottime_ns(), ms: late as f64 / 1e6, of: What::Core, core };
            stalls.lock().unwrap_or_else(PoisonError::into_inner).push(stall);
            planned += late;
        }
    }
}

fn monotonic_ns() -> u64 {
    let now = clock_gettime(rustix::time::ClockId::Monotonic);
    u64::try_from(now.tv_sec).unwrap_or(0) * 1_000_000_000 + u64::try_from(now.tv_nsec).unwrap_or(0)
}

/// The load of the last minute.
pub(super) fn loadavg() -> Result<f64> {
    let loads = fs::read_to_string("/proc/loadavg")?;
    Ok(loads.split(' ').next().and_then(|load| load.parse().ok()).unwrap_or_default())
}

/// The machine's CPU time. What a core did while it was not idle is sampled by its tick, and short work that keeps step with
/// that is seen always or never; since when it was idle the kernel measures (`get_cpu_idle_time_us`), where it stops the tick
/// of idle cores. So busy is all that was not idle.
#[derive(Debug, Clone, Copy)]
pub(super) struct Ticks {
    /// By the clock, of all cores, in hundredths of a second.
    all: f64,
    idle: u64,
    steal: u64,
}

impl Ticks {
    /// Now.
    pub(super) fn read() -> Result<Self> {
        let text = fs::read_to_string("/proc/stat")?;
        let line = text.lines().next().context("/proc/stat is empty")?;
        let ticks: Vec<u64> = line.split_whitespace().skip(1).filter_map(|word| word.parse().ok()).collect();
        let at = |index: usize| ticks.get(index).copied().unwrap_or_default();
        let all = monotonic_ns() as f64 / 1e9 * TICKS_PER_S * cores() as f64;
        Ok(Self { all, idle: at(3) + at(4), steal: at(7) })
    }

    /// From then to this.
    pub(super) fn since(self, then: Self) -> Self {
        Self { all: self.all - then.all, idle: self.idle - then.idle, steal: self.steal - then.steal }
    }

    /// Of all, in percent.
    pub(super) fn steal_pct(self) -> f64 {
        if self.all > 0.0 { self.steal as f64 * 100.0 / self.all } else { 0.0 }
    }

    /// Busy time, in hundredths of one core; what was stolen is nobody's here.
    pub(super) fn busy_pct_of_core(self) -> f64 {
        if self.all <= 0.0 {
            return 0.0;
        }
        let busy = self.all - (self.idle + self.steal) as f64;
        busy.max(0.0) * 100.0 * cores() as f64 / self.all
    }
}

/// The machine's busy time over the next period, in percent of a core.
pub(super) fn busy_pct(period: Duration) -> Result<f64> {
    let before = Ticks::read()?;
    thread::sleep(period);
    Ok(Ticks::read()?.since(before).busy_pct_of_core())
}

/// Sleeps a little, by a length that a counter varies, so that faults do not keep step with the beat.
pub(super) fn drift(run: usize) {
    // Steps of 137 µs over 4 ms: no multiple of any profile's interval.
    thread::sleep(Duration::from_micros(20_000 + (run as u64 * 137) % 4000));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_costs_one_beat_for_each_interval() {
        let stall =
            |until_ms: u64, ms| Stall { until_ns: until_ms * 1_000_000, ms, of: What::Core, core: None };
        assert_eq!(beats_within(vec![stall(100, 4.0), stall(200, 4.0)], 5.0), 0);
        assert_eq!(beats_within(vec![stall(200, 12.0), stall(100, 5.0)], 5.0), 3);
        assert_eq!(beats_within(vec![stall(100, 12.0), stall(101, 12.0)], 5.0), 2);
    }
}
