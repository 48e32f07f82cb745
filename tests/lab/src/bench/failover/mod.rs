//! The address under faults: from the fault to the first answer of another node, how long it was silent, and whether
//! two nodes ever answered.
//!
//! Each run is one fault and its mending, and what is judged is the whole of it: a node that comes back too early
//! would answer then.

pub mod monitors;
mod scenario;
pub mod series;
pub mod services;
mod tenures;

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, bail, ensure};
use ringbeat_common::limits::SERVICE_GATE;
use ringbeat_control::{Client, FailoverPhase, Stats, Status};
use serde::Serialize;

pub use self::scenario::{Expected, Scenario};
pub use self::tenures::Tenures;
use self::{monitors::Monitored, scenario::Strike, tenures::Verdict};
use super::{
    BenchArgs, Quantiles,
    machine::{Machine, MachineReport, drift},
    prober::{Prober, probed},
    watch::wait_for_peers,
};
use crate::{Lab, LabSpec, Node, SkewedClock, StartOptions, boottime_ns, violation::after_violations, web};

/// An address that nobody answers for so long is missed.
const PATIENCE: Duration = Duration::from_secs(3);
/// How long all may take to stand as before: labs beside one another wait for the kernel, which takes down the networks of
/// nodes that have crashed one after the other.
const HEALING: Duration = Duration::from_secs(60);
/// For so long is looked on after the address has moved, and after all is mended.
const LOOK_ON: Duration = Duration::from_millis(40);
/// A silence that is longer is told with its run.
const SILENCE_TOLD_MS: f64 = 3.0;
/// The offsets of skewed clocks, in ns: an hour.
const OFFSET_NS: i64 = 3_600_000_000_000;
/// Their rates, in parts in a million.
const RATES_PPM: [i32; 3] = [-100_000, 0, 100_000];

/// The result.
#[derive(Debug, Serialize)]
pub struct Failover {
    scenario: Scenario,
    profile: String,
    load: usize,
    runs: usize,
    skewed: bool,
    /// Runs without a required takeover in 3 s.
    pub missed: usize,
    /// Runs in which another node answered, where none had to.
    pub moved: usize,
    /// From the fault to the first answer of another node.
    answered_ms: Quantiles,
    /// Tenures of gates of two nodes that overlap, by their own logs, and answers that no tenure of their node covers.
    pub double_answers: usize,
    /// The longest time between two answers in a run; where the address moves, until the fault is mended.
    longest_silence_ms: Quantiles,
    /// The longest time in a run in which no request was answered: the same without what the machine stood still.
    pub longest_unanswered_ms: Quantiles,
    /// The longest time in a run from a request to the next answer: late answers count, too.
    longest_wait_ms: Quantiles,
    /// The longest time in a run in which the client could not send. It runs below the daemons' priority,
    /// except in the scenario `other`.
    longest_unasked_ms: Quantiles,
    /// From the last packet that passed the former holder's gate to the first that passed the next one's.
    gate_gap_ms: Quantiles,
    /// Packets that the gates dropped.
    gate_dropped: u64,
    /// Leases that expired and returned.
    lease_lapses: u64,
    /// Answers that were checked.
    answers: usize,
    /// Requests to each node, in a second.
    asked_per_s: f64,
    machine: MachineReport,
    /// Runs that took more than twice the median, and silences above 3 ms of an address that stays; with the machine's
    /// stall at that time, if there was one.
    outliers: Vec<Outlier>,
    /// What was wrong, in words; empty if all is well.
    pub wrong: Vec<String>,
}

impl Failover {
    /// The outages in ms that exceed `most_ms` by more than a stall during them explains.
    pub fn unexcused_above(&self, most_ms: f64, interval_ms: f64) -> Vec<f64> {
        let is_too_long = |outlier: &&Outlier| {
            let waived_ms: f64 = super::machine::explained_ms(outlier.stall_in_silence_ms, interval_ms);
            outlier.gaps.unanswered_ms > most_ms + waived_ms
        };
        self.outliers.iter().filter(is_too_long).map(|outlier| outlier.gaps.unanswered_ms).collect()
    }
}

#[derive(Debug, Serialize)]
struct Outlier {
    run: usize,
    answered_ms: Option<f64>,
    #[serde(flatten)]
    gaps: Gaps,
    stall_ms: Option<f64>,
    /// The same of those that lay in its longest silence.
    stall_in_silence_ms: Option<f64>,
}

/// The longest of a run, as [`Failover`] tells them.
#[derive(Clone, Copy, Debug, Serialize)]
struct Gaps {
    silence_ms: f64,
    /// From when until when.
    #[serde(skip)]
    silence_ns: (u64, u64),
    unanswered_ms: f64,
    wait_ms: f64,
    unasked_ms: f64,
}

impl Gaps {
    fn of(prober: &Prober) -> Self {
        let answers = prober.answers();
        let silences = answers.windows(2).map(|pair| (pair[0].received_ns, pair[1].received_ns));
        let (since_ns, until_ns) =
            silences.max_by_key(|(since_ns, until_ns)| until_ns - since_ns).unwrap_or_default();
        let ms = |ns: u64| ns as f64 / 1e6;
        Self {
            silence_ms: ms(until_ns - since_ns),
            silence_ns: (since_ns, until_ns),
            unanswered_ms: ms(prober.longest_unanswered_ns()),
            wait_ms: ms(prober.longest_wait_ns()),
            unasked_ms: ms(prober.longest_unasked_ns()),
        }
    }
}

/// Runs the scenario so often.
pub(super) fn run(
    args: &BenchArgs,
    scenario: Scenario,
    runs: usize,
    skewed: bool,
) -> Result<Monitored<Failover>> {
    let spec = LabSpec { name: args.name.clone(), profile: args.profile.clone(), ..LabSpec::default() };
    let lab = Lab::up(spec)?;
    let machine = Machine::start(!args.cold, args.load, args.hogs)?;
    let bench = Bench { lab: &lab, scenario, skewed, address: probed(&lab)?, is_desired: false };
    let result = monitors::around(args.is_monitored(), &lab, || bench.measure(&machine, args.load, runs));
    series::end(lab, result.as_ref().is_ok_and(|it| it.result.wrong.is_empty()))?;
    result
}

/// The same with an address of the desired state.
pub(super) fn run_desired(
    args: &BenchArgs,
    scenario: Scenario,
    runs: usize,
    skewed: bool,
) -> Result<Monitored<Failover>> {
    let lab = Lab::up(desired_spec(LabSpec {
        name: args.name.clone(),
        profile: args.profile.clone(),
        ..LabSpec::default()
    }))?;
    let machine = Machine::start(!args.cold, args.load, args.hogs)?;
    let bench = desired(&lab, scenario, skewed)?;
    let result = monitors::around(args.is_monitored(), &lab, || bench.measure(&machine, args.load, runs));
    series::end(lab, result.as_ref().is_ok_and(|it| it.result.wrong.is_empty()))?;
    result
}

/// The same in a lab of the caller's, on a machine as it is.
pub fn run_desired_in(spec: LabSpec, scenario: Scenario, runs: usize, skewed: bool) -> Result<Failover> {
    let lab = Lab::up(desired_spec(spec))?;
    let machine = Machine::start(false, 0, 0)?;
    let result = desired(&lab, scenario, skewed)?.measure(&machine, 0, runs);
    lab.down()?;
    result
}

/// Waits until all nodes are in one view and idle, and one runs the resource `address`.
pub(super) fn settle_desired(lab: &Lab) -> Result<()> {
    desired(lab, Scenario::Crash, false)?.settle().map(drop)
}

/// Waits until the takeover of a resource is prepared. If it is not within a second, the unprepared one is measured.
pub(super) fn wait_prepared(lab: &Lab, resource: &str) -> Result<()> {
    let end = Instant::now() + Duration::from_secs(1);
    for node in lab.nodes() {
        let mut client = Client::connect(&node.socket()?)?;
        while !client.failover()?.successors.contains_key(resource) && Instant::now() < end {
            thread::sleep(Duration::from_millis(10));
        }
    }
    Ok(())
}

fn desired_spec(spec: LabSpec) -> LabSpec {
    LabSpec { addresses: Vec::new(), ..spec }
}

fn desired(lab: &Lab, scenario: Scenario, skewed: bool) -> Result<Bench<'_>> {
    Ok(Bench { lab, scenario, skewed, address: web::ADDRESS.parse()?, is_desired: true })
}

/// The same in a lab of the caller's, on a machine as it is.
pub fn run_in(spec: LabSpec, scenario: Scenario, runs: usize, skewed: bool) -> Result<Failover> {
    let lab = Lab::up(spec)?;
    let machine = Machine::start(false, 0, 0)?;
    let result = Bench { lab: &lab, scenario, skewed, address: probed(&lab)?, is_desired: false }
        .measure(&machine, 0, runs);
    lab.down()?;
    result
}

struct Bench<'a> {
    lab: &'a Lab,
    scenario: Scenario,
    skewed: bool,
    address: Ipv4Addr,
    /// It is one of the desired state, and none of the configuration file.
    is_desired: bool,
}

/// What one run gave.
struct Seen {
    /// The client's gaps count from here.
    begin_ns: u64,
    fault_ns: u64,
    end_ns: u64,
    answered_ms: Option<f64>,
    gaps: Gaps,
    gap_ms: Option<f64>,
    dropped: u64,
    lapses: u64,
    answers: usize,
    verdict: Verdict,
    /// What the daemons told, if something was wrong.
    story: String,
}

impl Bench<'_> {
    fn measure(&self, machine: &Machine, load: usize, runs: usize) -> Result<Failover> {
        for node in self.lab.nodes() {
            self.strike(&node)?.start()?;
        }
        if self.is_desired {
            for node in self.lab.nodes() {
                wait_for_peers(&node, "up", HEALING)?;
            }
            services::apply(&self.lab.node("n1")?, &web::address())?;
        }
        // Where the daemons' own pace is what counts, the client must not take their processors.
        let start = if self.scenario == Scenario::Other { Prober::insist } else { Prober::start };
        let prober = start(self.lab, self.address)?;
        let tenures = Tenures::watch(if self.is_desired { SERVICE_GATE } else { 0 }, self.skewed);
        let mut all = Vec::new();
        let failed = |all: &[Seen], error| {
            let earlier: usize = all.iter().map(|seen| seen.verdict.double()).sum();
            // Overlaps only: the log of a node that has just booted may not be known yet.
            after_violations(earlier + tenures.judge(&[]).map_or(0, |verdict| verdict.double()), error)
        };
        for run in 0..runs {
            let holder = self.settle().map_err(|error| failed(&all, error))?;
            // The gate opens before the address is added, which can wait for the RTNL lock.
            prober.wait_for_answer(HEALING).map_err(|error| failed(&all, error))?;
            tenures.refresh(self.lab)?;
            drift(run);
            // In this order: no answer is to outlast its tenure.
            tenures.forget();
            prober.forget();
            thread::sleep(LOOK_ON);
            let seen = self.one(&prober, &tenures, &holder).map_err(|error| failed(&all, error))?;
            all.push(seen);
            ensure!(prober.is_alive(), "the client has died in run {run}");
        }
        Ok(Failover { asked_per_s: prober.asked_per_s(), ..self.result(&all, machine, load)? })
    }

    /// One fault, looked at from the client and by the gates' own logs, and mended.
    fn one(&self, prober: &Prober, tenures: &Tenures, holder: &str) -> Result<Seen> {
        let victim = self.scenario.victim(self.lab, holder)?;
        let (node, held_by) = (self.lab.node(&victim)?, self.lab.node(holder)?.id()?);
        let (dropped, lapses) = (self.dropped()?, self.lapses());
        let strike = self.strike(&node)?;
        let fault_ns = strike.strike(self.scenario)?;
        // A node that is back already has a log of its own.
        tenures.refresh(self.lab)?;
        let expected = self.scenario.expected();
        let end = Instant::now() + PATIENCE;
        let mut first = prober.first_of_others(held_by, fault_ns);
        while first.is_none() && expected == Expected::Moves && Instant::now() < end {
            thread::sleep(Duration::from_millis(1));
            first = prober.first_of_others(held_by, fault_ns);
        }
        thread::sleep(LOOK_ON);
        let moved = (Gaps::of(prober), tenures.last_pass_ns(held_by)?);
        let next_ns = first.map(|first| tenures.first_pass_ns(first.node)).transpose()?.flatten();
        strike.mend(self.scenario, fault_ns)?;
        self.settle()?;
        tenures.refresh(self.lab)?;
        thread::sleep(LOOK_ON);
        let (gaps, last_ns) = if expected == Expected::Stays { (Gaps::of(prober), None) } else { moved };
        let gap_ns = next_ns.zip(last_ns).map(|(next, last)| next as f64 - last as f64);
        let first = first.or_else(|| prober.first_of_others(held_by, fault_ns));
        let answers = prober.answers();
        let verdict = tenures.judge(&answers)?;
        let story = if verdict == Verdict::default() {
            String::new()
        } else {
            format!("{:?}; {}", tenures.all()?, self.story())
        };
        Ok(Seen {
            story,
            begin_ns: answers.first().map_or(fault_ns, |answer| answer.sent_ns),
            fault_ns,
            end_ns: boottime_ns(),
            answered_ms: first.map(|first| (first.received_ns - fault_ns) as f64 / 1e6),
            gaps,
            gap_ms: gap_ns.map(|ns| ns / 1e6),
            dropped: grown(&dropped, &self.dropped()?),
            lapses: grown(&lapses, &self.lapses()),
            answers: answers.len(),
            verdict,
        })
    }

    fn result(&self, all: &[Seen], machine: &Machine, load: usize) -> Result<Failover> {
        let expected = self.scenario.expected();
        let of = |value: fn(&Seen) -> Option<f64>| Quantiles::of(all.iter().filter_map(value).collect());
        let answered_ms = of(|seen| seen.answered_ms);
        let odd = |seen: &&(usize, &Seen)| match expected {
            Expected::Stays => seen.1.gaps.silence_ms > SILENCE_TOLD_MS,
            _ => seen.1.answered_ms.is_some_and(|ms| ms > 2.0 * answered_ms.p50),
        };
        let numbered: Vec<(usize, &Seen)> = all.iter().enumerate().collect();
        let outliers = numbered.iter().filter(odd).map(|&(run, seen)| {
            let until_ns = seen.answered_ms.map_or(seen.end_ns, |ms| seen.fault_ns + (ms * 1e6) as u64);
            let since_ns = if expected == Expected::Stays { seen.begin_ns } else { seen.fault_ns };
            Outlier {
                run,
                answered_ms: seen.answered_ms,
                gaps: seen.gaps,
                stall_ms: machine.stalled_ms(since_ns, until_ns),
                stall_in_silence_ms: machine.stalled_ms(seen.gaps.silence_ns.0, seen.gaps.silence_ns.1),
            }
        });
        let wrong = numbered.iter().filter(|(_, seen)| seen.verdict != Verdict::default());
        let moved = all.iter().filter(|seen| seen.answered_ms.is_some()).count();
        Ok(Failover {
            scenario: self.scenario,
            profile: self.lab.spec().profile.clone(),
            load,
            runs: all.len(),
            skewed: self.skewed,
            missed: if expected == Expected::Moves { all.len() - moved } else { 0 },
            moved: if expected == Expected::Stays { moved } else { 0 },
            answered_ms,
            double_answers: all.iter().map(|seen| seen.verdict.double()).sum(),
            longest_silence_ms: of(|seen| Some(seen.gaps.silence_ms)),
            longest_unanswered_ms: of(|seen| Some(seen.gaps.unanswered_ms)),
            longest_wait_ms: of(|seen| Some(seen.gaps.wait_ms)),
            longest_unasked_ms: of(|seen| Some(seen.gaps.unasked_ms)),
            gate_gap_ms: of(|seen| seen.gap_ms),
            gate_dropped: all.iter().map(|seen| seen.dropped).sum(),
            lease_lapses: all.iter().map(|seen| seen.lapses).sum(),
            answers: all.iter().map(|seen| seen.answers).sum(),
            asked_per_s: 0.0,
            machine: machine.report()?,
            outliers: outliers.collect(),
            wrong: wrong
                .map(|(run, seen)| format!("run {run}: {:?}; {}", seen.verdict, seen.story))
                .collect(),
        })
    }

    fn strike<'a>(&'a self, node: &'a Node<'a>) -> Result<Strike<'a>> {
        Ok(Strike { lab: self.lab, node, options: options(node, self.skewed)? })
    }

    /// Waits until all are in one view, and one holds the address with an open gate; gives its name.
    fn settle(&self) -> Result<String> {
        let end = Instant::now() + HEALING;
        for node in self.lab.nodes() {
            wait_for_peers(&node, "up", HEALING)?;
        }
        loop {
            if self.scenario == Scenario::Nic {
                // The address of the node's own went with the interface; the service address came to another.
                thread::sleep(LOOK_ON);
            }
            let all: Vec<Status> = self.lab.nodes().map(|node| status(&node)).collect::<Result<_>>()?;
            let first = all.first().and_then(|status| status.view.clone());
            let whole = all.iter().all(|status| {
                let members = status.view.as_ref().map_or(0, |view| view.members.len());
                status.view == first
                    && members == all.len()
                    && status.lease.valid
                    && status.announced.is_none()
            });
            let holder = if self.is_desired { self.runs_on()? } else { holder_of(&all) };
            match holder {
                Some(holder) if whole => return Ok(holder),
                _ if Instant::now() > end => bail!("no whole view with a holder after {HEALING:?}: {all:?}"),
                _ => thread::sleep(Duration::from_millis(5)),
            }
        }
    }

    /// The last events of all nodes that tell who served the address.
    fn story(&self) -> String {
        const KINDS: [&str; 13] = [
            "peer_up",
            "peer_down",
            "announce",
            "ring_lost",
            "install",
            "lease_gained",
            "lease_lost",
            "gate_opened",
            "gate_closed",
            "ordered",
            "resource_started",
            "resource_stopped",
            "resource_failed",
        ];
        let mut lines = Vec::new();
        for node in self.lab.nodes() {
            let events = Client::connect(&node.socket().unwrap_or_default())
                .and_then(|mut it| it.events(None, Some(60)));
            for event in events.unwrap_or_default() {
                if KINDS.contains(&event.kind.as_str()) {
                    let text = event.text.or(event.view).unwrap_or_default();
                    let about = event.node.unwrap_or_default();
                    lines.push((event.stamp_ns, format!("{}: {} {about} {text}", node.name(), event.kind)));
                }
            }
        }
        lines.sort();
        lines.into_iter().map(|(at_ns, line)| format!("{at_ns} {line}")).collect::<Vec<_>>().join("; ")
    }

    /// The node that runs the address, once all agree on one and nothing is under way.
    fn runs_on(&self) -> Result<Option<String>> {
        let mut all = BTreeSet::new();
        for node in self.lab.nodes() {
            let report = Client::connect(&node.socket()?)?.failover()?;
            let status = report.status.filter(|_| report.standing == FailoverPhase::Idle);
            all.insert(status.map(|status| services::runs_on(&status, "address")).transpose()?.flatten());
        }
        Ok(all.pop_first().flatten().filter(|_| all.is_empty()))
    }

    /// Lapses of each node that answers, in the life that it has.
    fn lapses(&self) -> BTreeMap<String, u64> {
        let each = self.lab.nodes().filter_map(|node| {
            let status = status(&node).ok()?;
            Some((status.incarnation, status.lease.lapses))
        });
        each.collect()
    }

    /// Packets that its gates have dropped, of each node that answers.
    fn dropped(&self) -> Result<BTreeMap<String, u64>> {
        let each = self.lab.nodes().filter_map(|node| {
            let dropped = stats(&node).ok()?.gates.iter().map(|gate| gate.dropped).sum::<u64>();
            Some((node.name().to_owned(), dropped))
        });
        Ok(each.collect())
    }
}

/// The node whose gate is open.
fn holder_of(all: &[Status]) -> Option<String> {
    let open = all.iter().find(|status| status.addresses.iter().any(|address| address.here == "open"));
    open.map(|status| status.node_name.clone())
}

/// By how much the counts of those that are in both have grown.
fn grown(before: &BTreeMap<String, u64>, after: &BTreeMap<String, u64>) -> u64 {
    after.iter().filter_map(|(name, count)| Some(count.saturating_sub(*before.get(name)?))).sum()
}

/// How a node's daemon is started.
fn options(node: &Node<'_>, skewed: bool) -> Result<StartOptions> {
    let clock = if skewed { Some(clock_of(node.id()?)) } else { None };
    Ok(StartOptions { clock, ..StartOptions::default() })
}

/// The clock of a node in a skewed lab.
fn clock_of(node: u8) -> SkewedClock {
    let at = usize::from(node - 1) % RATES_PPM.len();
    SkewedClock { offset_ns: OFFSET_NS * i64::from(node), rate_ppm: RATES_PPM[at] }
}

fn status(node: &Node<'_>) -> Result<Status> {
    Ok(Client::connect(&node.socket()?)?.status()?)
}

fn stats(node: &Node<'_>) -> Result<Stats> {
    Ok(Client::connect(&node.socket()?)?.stats()?)
}
