//! Random series of faults on a cluster with default settings, with a client that probes the floating IP on every node.
//!
//! `blips` interrupts the heartbeat network for less than the grace period: nothing may be fenced, and nothing that waits may be
//! restarted. `faults` mixes the scenarios of the failover bench. In both, the gates' logs must never show two holders.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::Result;
use ringbeat_common::limits::SERVICE_GATE;
use ringbeat_control::Client;
use serde::Serialize;

use super::{Bench, Expected, HEALING, LOOK_ON, Scenario, Tenures, desired, desired_spec, services::apply};
use crate::{
    Cut, Lab, LabSpec,
    bench::{
        Quantiles,
        machine::{Machine, MachineReport},
        prober::Prober,
        watch::wait_for_peers,
    },
    lab::{logs::SavedLogs, root},
    web,
};

/// The shortest and the longest blip, in ms.
const BLIP_MS: (u64, u64) = (5, 2500);
/// A node that is cut again sooner than a second after its return counts as flapping.
const STABLE: Duration = Duration::from_millis(1100);
/// Resources that must ride out every blip: an agent's, and a service in its group.
const WAITING: [&str; 2] = ["database", "worker"];
/// The agent of the first.
pub const DUMMY_AGENT: &str = "/usr/lib/ocf/resource.d/heartbeat/Dummy";
/// More events than one blip causes on a node.
const EVENTS: u32 = 1000;

const FAULTS: [Scenario; 17] = [
    Scenario::Kill,
    Scenario::Crash,
    Scenario::Cut,
    Scenario::Oneway,
    Scenario::Deaf,
    Scenario::Freeze,
    Scenario::FreezeAll,
    Scenario::Pause,
    Scenario::Peer,
    Scenario::Alone,
    Scenario::Handover,
    Scenario::Stop,
    Scenario::Standby,
    Scenario::Apply,
    Scenario::Restart,
    Scenario::Reboot,
    Scenario::Other,
];

/// `SplitMix64`: the same seed gives the same series.
pub struct Random(pub u64);

impl Random {
    /// The next number below `bound`.
    pub fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        (mixed ^ mixed >> 31) % bound
    }

    /// Half are spread evenly, and half evenly by their logarithm, so that blips near the detection time occur too.
    fn blip(&mut self) -> Duration {
        let (least_ms, most_ms) = (BLIP_MS.0 as f64, BLIP_MS.1 as f64);
        let part = self.below(10_001) as f64 / 10_000.0;
        let is_even = self.below(2) == 0;
        let ms = if is_even {
            least_ms + part * (most_ms - least_ms)
        } else {
            least_ms * (most_ms / least_ms).powf(part)
        };
        Duration::from_secs_f64(ms / 1000.0)
    }
}

/// The result of `bench blips`.
#[derive(Debug, Default, Serialize)]
pub struct BlipReport {
    seed: u64,
    profile: String,
    /// Blips of one node's ports, and of the whole network.
    pub port_blips: usize,
    /// How many blips hit the whole network.
    pub network_blips: usize,
    /// Calls of the fence agent to power a node off.
    pub fencings: usize,
    /// Blips after which a waiting resource was stopped or started.
    pub(crate) waiting_restarted: usize,
    /// Blips of the whole network after which any resource was.
    pub(crate) network_restarted: usize,
    /// Overlapping tenures of two nodes, and answers outside any tenure.
    pub double_answers: usize,
    /// From the end of a blip of the whole network to the end of the address's last silence.
    pub answers_again_ms: Quantiles,
    /// The address's longest silence in a blip of one node's ports.
    port_silence_ms: Quantiles,
    machine: Option<MachineReport>,
    /// One line for each violation.
    pub wrong: Vec<String>,
}

/// The result of `bench faults`.
#[derive(Debug, Default, Serialize)]
pub struct FaultReport {
    seed: u64,
    profile: String,
    /// How often each scenario ran.
    faults: BTreeMap<String, usize>,
    /// Faults after which no other node answered, though one had to.
    pub missed: usize,
    /// Overlapping tenures of two nodes, and answers outside any tenure.
    pub double_answers: usize,
    /// How many answers the client got.
    pub answers: usize,
    /// From a fault that moves the address to the first answer of another node.
    answered_ms: Quantiles,
    machine: Option<MachineReport>,
    /// One line for each violation.
    pub wrong: Vec<String>,
}

/// Runs `runs` blips in a new lab.
pub fn blips(spec: LabSpec, machine: &Machine, seed: u64, runs: usize) -> Result<BlipReport> {
    let lab = Lab::up(desired_spec(spec))?;
    let report = run_blips(&lab, seed, runs);
    end(lab, report.as_ref().is_ok_and(|report| report.wrong.is_empty()))?;
    Ok(BlipReport { machine: Some(machine.report()?), ..report? })
}

/// Runs `runs` faults in a new lab.
pub fn faults(spec: LabSpec, machine: &Machine, seed: u64, runs: usize) -> Result<FaultReport> {
    let lab = Lab::up(desired_spec(spec))?;
    let report = run_faults(&lab, seed, runs);
    end(lab, report.as_ref().is_ok_and(|report| report.wrong.is_empty()))?;
    Ok(FaultReport { machine: Some(machine.report()?), ..report? })
}

/// Ends the lab. The logs of a series that has failed are copied out of its folder first.
pub(super) fn end(lab: Lab, has_passed: bool) -> Result<()> {
    if !has_passed {
        let kept = root().join(format!("logs-{}-{}", lab.spec().name, std::process::id()));
        match SavedLogs(kept.clone()).add(lab.dir()) {
            Ok(()) => eprintln!("the nodes' logs are kept in {}", kept.display()),
            Err(error) => eprintln!("cannot keep the nodes' logs in {}: {error}", kept.display()),
        }
    }
    lab.down()
}

fn start(lab: &Lab, configuration: &str) -> Result<()> {
    lab.start_all()?;
    for node in lab.nodes() {
        wait_for_peers(&node, "up", HEALING)?;
    }
    apply(&lab.node("n1")?, configuration).map(drop)
}

/// The web shop, a database with a worker, and a fence device that only logs its calls to `calls`.
fn blip_configuration(lab: &Lab, calls: &Path) -> Result<String> {
    let agent = lab.dir().join("fence-agent");
    fs::write(calls, "")?;
    fs::write(
        &agent,
        format!("#!/bin/sh\ngrep -Ex 'action=(off|reboot)' >> '{}' && exit 1\nexit 0\n", calls.display()),
    )?;
    fs::set_permissions(&agent, fs::Permissions::from_mode(0o755))?;
    let shop = web::shop()?.replace("stonith_enabled = false\n", "");
    Ok(format!(
        r#"{shop}
[[resource]]
name = "database"
kind = "ocf"
agent = "heartbeat:Dummy"

[[resource]]
name = "worker"
kind = "service"
parameters = {{ command = ["/bin/sleep", "1000000"] }}

[[group]]
name = "backend"
members = ["database", "worker"]

[[fence_device]]
name = "power"
agent = "{}"
"#,
        agent.display()
    ))
}

fn run_blips(lab: &Lab, seed: u64, runs: usize) -> Result<BlipReport> {
    // A resource that never starts is never restarted, and the series would pass.
    anyhow::ensure!(Path::new(DUMMY_AGENT).exists(), "{DUMMY_AGENT} is missing; run `cargo xtask setup`");
    let calls = lab.dir().join("fence-calls");
    start(lab, &blip_configuration(lab, &calls)?)?;
    let bench = desired(lab, Scenario::Alone, false)?;
    let (prober, tenures) = (Prober::start(lab, bench.address)?, Tenures::watch(SERVICE_GATE, false));
    let names: Vec<String> = lab.nodes().map(|node| node.name().to_owned()).collect();
    let mut report = BlipReport { seed, profile: lab.spec().profile.clone(), ..BlipReport::default() };
    let (mut random, mut again_ms, mut silences_ms) = (Random(seed), Vec::new(), Vec::new());
    let mut back: BTreeMap<&str, Instant> = BTreeMap::new();
    bench.settle()?;
    for run in 0..runs {
        let victim =
            (random.below(2) == 0).then(|| names[random.below(names.len() as u64) as usize].as_str());
        let length = random.blip();
        if let Some(since) = victim.and_then(|victim| back.get(victim)) {
            thread::sleep(STABLE.saturating_sub(since.elapsed()));
        }
        tenures.refresh(lab)?;
        tenures.forget();
        prober.forget();
        thread::sleep(LOOK_ON);
        let begin_ns = match victim {
            Some(victim) => lab.cut(&Cut::node(victim))?,
            None => isolate_all(lab, &names)?,
        };
        thread::sleep(length);
        let end_ns = lab.heal(None)?;
        // A blip near the detection time may take effect only now.
        thread::sleep(3 * LOOK_ON);
        bench.settle()?;
        back.extend(victim.map(|victim| (victim, Instant::now())));
        thread::sleep(LOOK_ON);

        let what = format!("blip {run} of {} for {length:.0?}", victim.unwrap_or("the whole network"));
        let verdict = tenures.judge(&prober.answers())?;
        let changed = changed_since(lab, begin_ns)?;
        let is_restarted = changed.iter().any(|name| WAITING.contains(&name.as_str()));
        let fencings = fs::read_to_string(&calls)?.lines().count();
        let is_wrong = is_restarted || victim.is_none() && !changed.is_empty();
        if is_wrong || verdict.double() != 0 || fencings != report.fencings {
            let story = bench.story();
            report
                .wrong
                .push(format!("{what}: restarted {changed:?}, {fencings} fencings, {verdict:?}; {story}"));
        }
        report.fencings = fencings;
        report.double_answers += verdict.double();
        report.waiting_restarted += usize::from(is_restarted);
        if victim.is_some() {
            report.port_blips += 1;
            silences_ms.push(prober.longest_unanswered_ns() as f64 / 1e6);
        } else {
            report.network_blips += 1;
            report.network_restarted += usize::from(!changed.is_empty());
            again_ms.push(prober.answered_since_ns().saturating_sub(end_ns) as f64 / 1e6);
        }
    }
    Ok(BlipReport {
        answers_again_ms: Quantiles::of(again_ms),
        port_silence_ms: Quantiles::of(silences_ms),
        ..report
    })
}

fn isolate_all(lab: &Lab, names: &[String]) -> Result<u64> {
    let groups: Vec<[&str; 1]> = names.iter().map(|name| [name.as_str()]).collect();
    lab.partition(&groups.iter().map(|group| &group[..]).collect::<Vec<_>>())
}

/// The resources that any node has seen start, stop or fail since then.
pub fn changed_since(lab: &Lab, since_ns: u64) -> Result<Vec<String>> {
    let mut names = Vec::new();
    for node in lab.nodes() {
        let events = Client::connect(&node.socket()?)?.events(None, Some(EVENTS))?;
        let changes = events.into_iter().filter(|event| {
            let kinds = ["resource_started", "resource_stopped", "resource_failed"];
            event.stamp_ns >= since_ns && kinds.contains(&event.kind.as_str())
        });
        names.extend(changes.filter_map(|event| event.resource));
    }
    names.sort();
    names.dedup();
    Ok(names)
}

fn run_faults(lab: &Lab, seed: u64, runs: usize) -> Result<FaultReport> {
    start(lab, &web::address())?;
    let (prober, tenures) = (Prober::start(lab, web::ADDRESS.parse()?)?, Tenures::watch(SERVICE_GATE, false));
    let mut report = FaultReport { seed, profile: lab.spec().profile.clone(), ..FaultReport::default() };
    let (mut random, mut answered_ms) = (Random(seed), Vec::new());
    for run in 0..runs {
        let scenario = FAULTS[random.below(FAULTS.len() as u64) as usize];
        let bench: Bench<'_> = desired(lab, scenario, false)?;
        let holder = bench.settle()?;
        tenures.refresh(lab)?;
        tenures.forget();
        prober.forget();
        // The fault falls anywhere between two heartbeats.
        thread::sleep(LOOK_ON + Duration::from_micros(random.below(20_000)));
        let seen = bench.one(&prober, &tenures, &holder)?;
        let must_move = scenario.expected() == Expected::Moves;
        let is_missed = must_move && seen.answered_ms.is_none();
        if is_missed || seen.verdict.double() != 0 {
            report.wrong.push(format!(
                "fault {run}, {scenario:?} of {holder}: {:?}; {}",
                seen.verdict,
                bench.story()
            ));
        }
        *report.faults.entry(format!("{scenario:?}")).or_default() += 1;
        report.missed += usize::from(is_missed);
        report.double_answers += seen.verdict.double();
        report.answers += seen.answers;
        answered_ms.extend(seen.answered_ms.filter(|_| must_move));
    }
    Ok(FaultReport { answered_ms: Quantiles::of(answered_ms), ..report })
}
