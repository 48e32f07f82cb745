//! Messages through Debian's libcpg, on Ringbeat and on the machine's Corosync in turns. Both encrypt.

use std::{
    process::Stdio,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use serde::Serialize;

use super::{
    BenchArgs, Quantiles,
    machine::{Machine, MachineReport},
};
use crate::{
    CorosyncSpec, Engine, Lab, LabSpec,
    library_clients::{self, SPEED},
    pacemaker,
};

const FLOOD_SECONDS: &str = "3";
const ROUND_TRIPS: &str = "2000";

/// The result.
#[derive(Debug, Serialize)]
pub(super) struct Comparison {
    turns: usize,
    ringbeat: EngineResult,
    corosync: EngineResult,
    machine: MachineReport,
}

/// Over all turns.
#[derive(Debug, Serialize)]
pub(super) struct EngineResult {
    /// One node sends, and the slower of the other two counts.
    pub(super) messages_per_s_1_kib: Quantiles,
    pub(super) messages_per_s_16_kib: Quantiles,
    /// From a message of 64 bytes to another node's answer.
    pub(super) round_trip_us: Quantiles,
}

/// In the order of [`EngineResult`]'s fields.
pub(super) type Samples = [Vec<f64>; 3];

impl EngineResult {
    pub(super) fn of(samples: Samples) -> Self {
        let [messages_per_s_1_kib, messages_per_s_16_kib, round_trip_us] = samples.map(Quantiles::of);
        Self { messages_per_s_1_kib, messages_per_s_16_kib, round_trip_us }
    }
}

pub(super) fn run(args: &BenchArgs, turns: usize) -> Result<Comparison> {
    require_installed()?;
    let machine = Machine::start(!args.cold, args.load, args.hogs)?;
    let mut samples: [Samples; 2] = Default::default();
    for _ in 0..turns {
        for (engine, samples) in [Engine::Ringbeat, Engine::Corosync].into_iter().zip(&mut samples) {
            turn(LabSpec { name: args.name.clone(), ..LabSpec::default() }, engine, samples)?;
        }
    }
    let [ringbeat, corosync] = samples.map(EngineResult::of);
    Ok(Comparison { turns, ringbeat, corosync, machine: machine.report()? })
}

pub(super) fn require_installed() -> Result<()> {
    let is_installed = pacemaker::is_installed() && library_clients::can_compile();
    ensure!(is_installed, "Corosync or its headers are missing: `cargo xtask setup` installs them");
    Ok(())
}

/// Measures one engine once.
pub(super) fn turn(plain: LabSpec, engine: Engine, samples: &mut Samples) -> Result<()> {
    let corosync = Some(CorosyncSpec { engine, ..CorosyncSpec::default() });
    let lab = Lab::up(LabSpec { corosync, ..plain })?;
    let measured = measure(&lab, samples);
    lab.down()?;
    measured
}

fn measure(lab: &Lab, [short, long, round_trips]: &mut Samples) -> Result<()> {
    let program = SPEED.compile(lab)?;
    lab.start_all()?;
    let end = Instant::now() + pacemaker::TIMEOUT;
    while !pacemaker::run(&lab.node("n1")?, "corosync-quorumtool -l").is_ok_and(|text| text.contains("n3")) {
        ensure!(Instant::now() < end, "the cluster does not form");
        thread::sleep(Duration::from_millis(100));
    }
    // Both engines find the path MTU after the cluster has formed.
    thread::sleep(Duration::from_secs(3));
    for (size, rates) in [("1024", short), ("16384", long)] {
        let printed = play(lab, &program, &[&["flood", size, FLOOD_SECONDS], &["listen"], &["listen"]])?;
        rates.extend(printed.into_iter().reduce(f64::min));
    }
    round_trips.extend(play(lab, &program, &[&["ping", "64", ROUND_TRIPS], &["echo"]])?);
    Ok(())
}

/// Runs one role on each node, and returns the numbers that they print.
fn play(lab: &Lab, program: &str, roles: &[&[&str]]) -> Result<Vec<f64>> {
    let mut children = Vec::new();
    for (node, role) in lab.nodes().zip(roles) {
        let mut command = node.command(program)?;
        children.push(node.spawn(command.arg(roles.len().to_string()).args(*role).stdout(Stdio::piped()))?);
    }
    let mut numbers = Vec::new();
    for child in children {
        let output = child.wait_with_output()?;
        ensure!(output.status.success(), "a client of {roles:?} failed: {}", output.status);
        for line in String::from_utf8_lossy(&output.stdout).lines() {
            numbers.push(line.parse()?);
        }
    }
    Ok(numbers)
}
