//! Ringbeat beside keepalived, Pacemaker on Corosync, and BIRD's BFD: the same lab, faults and client for each.
//!
//! The engines take turns, so that a change in the machine's speed affects all of them. Only one lab stands at a time.

mod chart;
mod engine;
mod faults;
mod holder_stall;
mod regression;
mod results;
mod steady;
mod tables;
mod targets;
mod tcp;
mod tolerance;

use std::{
    fs,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use clap::{Args, ValueEnum, value_parser};
use serde::Serialize;

pub(super) use self::regression::{RegressionArgs, regression};
pub use self::tcp::answer_tcp;
use self::{
    engine::EngineName,
    faults::Fault,
    results::{EngineResult, MessageRates},
    targets::TargetResult,
};
use super::{
    BenchArgs, Format, libcpg,
    machine::{Machine, MachineReport},
};
use crate::{Lab, LabSpec, lab::program, sys::sched::cores};

/// How long a cluster may take to form, or to take a node back.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// Busy loops for each core, where the machine is loaded.
const LOAD: usize = 2;

/// Arguments of `bench peers`.
#[derive(Clone, Debug, Args)]
pub(super) struct PeersArgs {
    /// Only these engines, separated by commas
    #[arg(long, value_enum, value_delimiter = ',')]
    engines: Vec<EngineName>,
    /// Only these measures, separated by commas
    #[arg(long, value_enum, value_delimiter = ',')]
    measures: Vec<Measure>,
    /// Faults of each kind for each engine; a p99 needs 300
    #[arg(long, default_value_t = 9, value_parser = value_parser!(u16).range(1..))]
    runs: u16,
    /// The same for Pacemaker and keepalived-default, where a fault takes seconds; at most --runs
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u16).range(1..))]
    slow_runs: u16,
    /// Seconds for each engine and each of idle, load and hogs
    #[arg(long, default_value_t = 6, value_parser = value_parser!(u16).range(1..))]
    seconds: u16,
    /// Seconds under load, if not --seconds; rare lease lapses need 600
    #[arg(long, value_parser = value_parser!(u16).range(1..))]
    load_seconds: Option<u16>,
    /// Turns of each engine, over which the faults and seconds are divided
    #[arg(long, default_value_t = 3, value_parser = value_parser!(u16).range(1..))]
    turns: u16,
    /// A further key of Ringbeat's `[cluster]`; may be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = setting)]
    set: Vec<(String, String)>,
    /// The folder for peers.json and peers.svg [default: target/bench]
    #[arg(long, value_name = "FOLDER")]
    out: Option<PathBuf>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum Measure {
    /// The holder crashes: detection, and the outages of the address and of a TCP service
    Crash,
    /// The same when its daemon is killed
    Kill,
    /// The same as crash, with two busy loops for each core
    LoadedCrash,
    /// The same as crash, with 10,000 unrelated TCP sockets on each node
    CrowdedCrash,
    /// The longest silence of the holder that raises no alarm
    Tolerance,
    /// Failovers after stalls of 3 to 300 ms of the holder's machine alone
    HolderStall,
    /// False alarms with two busy loops for each core
    Load,
    /// False alarms with a real-time busy loop on each core
    Hogs,
    /// CPU and memory at rest
    Idle,
    /// Ordered messages through libcpg, on Ringbeat and on Corosync
    Messages,
}

fn setting(text: &str) -> Result<(String, String)> {
    text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned())).context("expected KEY=VALUE")
}

impl PeersArgs {
    fn has(&self, measure: Measure) -> bool {
        self.measures.is_empty() || self.measures.contains(&measure)
    }

    fn engines(&self) -> Vec<EngineName> {
        let all = EngineName::value_variants().iter().copied();
        all.filter(|name| self.engines.is_empty() || self.engines.contains(name)).collect()
    }

    /// The numbers of an engine's faults in one turn.
    fn runs(&self, name: EngineName, turn: u16) -> impl Iterator<Item = usize> + use<> {
        let runs = if name.is_slow() { self.slow_runs.min(self.runs) } else { self.runs };
        (usize::from(turn)..usize::from(runs)).step_by(self.turns.into())
    }

    fn period(&self, measure: Measure) -> Duration {
        let seconds = self.load_seconds.filter(|_| measure == Measure::Load).unwrap_or(self.seconds);
        Duration::from_secs(seconds.into()) / u32::from(self.turns)
    }
}

/// The result.
#[derive(Debug, Serialize)]
struct Comparison {
    turns: u16,
    kernel: String,
    engines: Vec<EngineResult>,
    messages: MessageRates,
    targets: Vec<TargetResult>,
    /// Turns that ended early. Their figures up to then count.
    errors: Vec<String>,
    /// Over all periods with a stall monitor, which an idle period has not.
    machine: Option<MachineReport>,
}

/// Whether this machine has keepalived and BIRD.
pub fn is_installed() -> bool {
    [EngineName::KeepalivedFast, EngineName::BirdFast].iter().all(|name| name.engine().version().is_ok())
}

/// Measures, writes the files and prints the result. Fails after that if a turn has failed.
pub(super) fn run(args: &BenchArgs, options: &PeersArgs) -> Result<()> {
    ensure!(
        args.load == 0 && args.hogs == 0,
        "`bench peers` sets the load itself: use --measures loaded-crash,load,hogs in place of --load and --hogs"
    );
    let out = match &options.out {
        Some(out) => out.clone(),
        None => {
            program("ringbeat-lab")?.ancestors().nth(2).context("no target folder: use --out")?.join("bench")
        }
    };
    fs::create_dir_all(&out).with_context(|| format!("cannot create {}: check --out", out.display()))?;
    let comparison = Session::new(args, options).compare()?;
    let json = Some(serde_json::to_string_pretty(&comparison)? + "\n");
    match args.output {
        Format::Json => super::print(args, &comparison)?,
        Format::Text => print!("{}", tables::render(&comparison)),
    }
    for (name, text) in [("peers.json", json), ("peers.svg", chart::render(&comparison.engines))] {
        let (path, Some(text)) = (out.join(name), text) else { continue };
        fs::write(&path, text).with_context(|| format!("cannot write {}", path.display()))?;
        eprintln!("wrote {}", path.display());
    }
    ensure!(comparison.errors.is_empty(), "the results are incomplete:\n{}", comparison.errors.join("\n"));
    Ok(())
}

/// One run of the command.
struct Session<'a> {
    args: &'a BenchArgs,
    options: &'a PeersArgs,
    /// What each engine's lab is made from.
    plain: LabSpec,
    machine: Option<MachineReport>,
}

impl<'a> Session<'a> {
    fn new(args: &'a BenchArgs, options: &'a PeersArgs) -> Self {
        let plain = LabSpec {
            name: args.name.clone(),
            cluster_extra: options.set.iter().cloned().collect(),
            ..LabSpec::default()
        };
        Self { args, options, plain, machine: None }
    }

    fn messages(&mut self, engine: crate::Engine, samples: &mut libcpg::Samples) -> Result<()> {
        let machine = Machine::start(!self.args.cold, 0, 0)?;
        libcpg::turn(self.plain.clone(), engine, samples)?;
        self.note(machine.report()?);
        Ok(())
    }

    fn compare(mut self) -> Result<Comparison> {
        let (options, names, start) = (self.options, self.options.engines(), Instant::now());
        let engines = names.iter().map(|&name| Ok(EngineResult::new(name, name.engine().version()?)));
        let mut engines = engines.collect::<Result<Vec<_>>>()?;
        let mut rings = [
            (crate::Engine::Ringbeat, names.iter().any(|name| name.is_ringbeat())),
            (crate::Engine::Corosync, names.iter().any(|name| name.is_pacemaker())),
        ]
        .map(|(ring, is_chosen)| {
            (ring, (is_chosen && options.has(Measure::Messages)).then(libcpg::Samples::default))
        });
        if rings.iter().any(|(_, samples)| samples.is_some()) {
            libcpg::require_installed()?;
        } else {
            ensure!(
                options.measures.iter().any(|measure| *measure != Measure::Messages)
                    || options.measures.is_empty(),
                "only Ringbeat and Corosync order messages: add a ringbeat or pacemaker engine to --engines"
            );
        }
        let mut errors = Vec::new();
        for turn in 0..options.turns {
            let mut attempt = |what: String, work: &mut dyn FnMut() -> Result<()>| {
                let what = format!("turn {} of {}, {what}", turn + 1, options.turns);
                eprintln!("{:4} s  {what}", start.elapsed().as_secs());
                if let Err(error) = work() {
                    eprintln!("        failed: {error:#}");
                    errors.push(format!("{what}: {error:#}"));
                }
            };
            let baseline = options
                .has(Measure::Idle)
                .then(|| steady::baseline(options.period(Measure::Idle)))
                .transpose()?;
            for result in engines.iter_mut().filter(|_| options.measures != [Measure::Messages]) {
                attempt(result.engine.to_string(), &mut || self.turn(result, turn, baseline));
            }
            for (ring, samples) in &mut rings {
                let Some(samples) = samples else { continue };
                attempt(format!("messages on {ring:?}"), &mut || self.messages(*ring, samples));
            }
        }
        let is_complete = |samples: &libcpg::Samples| samples.iter().all(|samples| !samples.is_empty());
        let [ringbeat, corosync] =
            rings.map(|(_, samples)| samples.filter(is_complete).map(libcpg::EngineResult::of));
        let messages = MessageRates { ringbeat, corosync };
        Ok(Comparison {
            turns: options.turns,
            kernel: rustix::system::uname().release().to_string_lossy().into_owned(),
            targets: targets::evaluate(&engines, &messages),
            engines,
            messages,
            errors,
            machine: self.machine,
        })
    }

    /// One engine's share of all measures, in a lab of its own.
    fn turn(
        &mut self,
        result: &mut EngineResult,
        turn: u16,
        baseline: Option<steady::MachineLoad>,
    ) -> Result<()> {
        let plain = LabSpec { addresses: Vec::new(), ..self.plain.clone() };
        let lab = Lab::up(result.engine.engine().spec(plain))?;
        let measured = self.measure(&lab, result, turn, baseline);
        lab.down()?;
        measured
    }

    fn measure(
        &mut self,
        lab: &Lab,
        result: &mut EngineResult,
        turn: u16,
        baseline: Option<steady::MachineLoad>,
    ) -> Result<()> {
        let (options, name, warm) = (self.options, result.engine, !self.args.cold);
        if name.has_address() {
            lab.nodes().try_for_each(|node| tcp::start_server(&node))?;
        }
        name.engine().start_cluster(lab)?;
        name.engine().settle(lab)?;
        if let Some(baseline) = baseline {
            result.add_idle(steady::idle_cost(lab, options.period(Measure::Idle), baseline)?);
        }
        for (measure, fault, load, series) in [
            (Measure::Crash, Fault::Crash, 0, &mut result.crash),
            (Measure::Kill, Fault::Kill, 0, &mut result.kill),
            (Measure::LoadedCrash, Fault::Crash, LOAD, &mut result.loaded_crash),
            (Measure::CrowdedCrash, Fault::Crash, 0, &mut result.crowded_crash),
        ] {
            for run in options.runs(name, turn).filter(|_| options.has(measure)) {
                let sockets = (measure == Measure::CrowdedCrash).then(|| tcp::crowd(lab)).transpose()?;
                // The repair runs without the load, which would only prolong it.
                let machine = Machine::start(warm, load, 0)?;
                let (victim, sample) = faults::measure(lab, name, &machine, fault, run)?;
                self.note(machine.report()?);
                drop((machine, sockets));
                series.get_or_insert_default().add(name, sample);
                faults::repair(lab, name, &victim)?;
            }
        }
        for (measure, load, hogs, alarms) in [
            (Measure::Load, LOAD, 0, &mut result.under_load),
            (Measure::Hogs, 0, cores(), &mut result.under_hogs),
        ] {
            if options.has(measure) {
                // Hogs keep the cores awake. For a starved warming loop the kernel would suspend all real-time threads.
                let stress = || Machine::start(warm && hogs == 0, load, hogs);
                self.note(alarms.get_or_insert_default().measure(
                    lab,
                    name,
                    options.period(measure),
                    stress,
                )?);
            }
        }
        if options.has(Measure::Tolerance) && (turn == 0 || !name.is_slow()) {
            let _machine = Machine::start(warm, 0, 0)?;
            result.tolerances_ms.push(tolerance::measure(lab, name)?);
        }
        if options.has(Measure::HolderStall) && name.has_address() {
            let _machine = Machine::start(warm, 0, 0)?;
            for run in options.runs(name, turn) {
                result.holder_stalls.get_or_insert_default().measure(lab, name, run)?;
            }
        }
        Ok(())
    }

    fn note(&mut self, report: MachineReport) {
        self.machine = self.machine.take().into_iter().chain([report]).reduce(MachineReport::merged);
    }
}

/// Polls until a condition holds.
fn wait_until(what: &str, mut holds: impl FnMut() -> Result<bool>) -> Result<()> {
    let end = Instant::now() + SETTLE_TIMEOUT;
    while !holds()? {
        ensure!(Instant::now() < end, "not within {SETTLE_TIMEOUT:?}: {what}");
        thread::sleep(Duration::from_millis(10));
    }
    Ok(())
}
