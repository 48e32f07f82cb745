//! Messages under random faults: a program on each node sends and checks (`ringbeat cpg verify`), while nodes are cut, parted,
//! paused, killed and crashed.
//!
//! Programs whose daemon dies tell what they have found so far, and others take their places once it is back. What counts is
//! what none of them may ever find: a message that is lost, comes twice, out of order, or damaged.

use std::{
    collections::BTreeMap,
    process::{Child, Stdio},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use serde::{Deserialize, Serialize};

use super::{
    BenchArgs,
    machine::{Machine, MachineReport},
};
use crate::{Cut, Direction, Lab, LabSpec, StartOptions, violation::after_violations};

/// How long a daemon may take to start, and a program to end.
const PATIENCE: Duration = Duration::from_secs(30);
/// How often progress is shown.
const PROGRESS: Duration = Duration::from_secs(30);
/// A program runs on for so long after its last message, to hear all of it.
const TAIL: Duration = Duration::from_secs(1);
/// Violations that are told in words.
const TOLD_MAX: usize = 20;

/// The result.
#[derive(Debug, Serialize)]
pub(super) struct Soaked {
    profile: String,
    load: usize,
    seconds: u64,
    #[serde(flatten)]
    found: Found,
    machine: MachineReport,
}

/// What all programs have found together.
#[derive(Debug, Default, Serialize)]
pub struct Found {
    /// Programs that have run.
    programs: u64,
    sent: u64,
    /// How many messages were delivered.
    pub delivered: u64,
    bytes: u64,
    /// Changes of members, as they were told.
    configurations: u64,
    /// Sums over the order of messages that were compared.
    pub compared: u64,
    /// Messages that were lost, came twice, out of order or damaged.
    pub violations: u64,
    /// The first of them.
    pub what: Vec<String>,
    /// How often each fault was made.
    faults: BTreeMap<&'static str, u64>,
}

/// What one program tells.
#[derive(Debug, Deserialize)]
struct Told {
    sent: u64,
    delivered: u64,
    bytes: u64,
    configurations: u64,
    compared: u64,
    violations: u64,
    what: Vec<String>,
}

/// Makes a lab and lets it run for so long.
pub(super) fn run(args: &BenchArgs, seconds: u64) -> Result<Soaked> {
    let spec = LabSpec { name: args.name.clone(), profile: args.profile.clone(), ..LabSpec::default() };
    let machine = Machine::start(!args.cold, args.load, args.hogs)?;
    let lab = Lab::up(spec)?;
    let found = lab.start_all().and_then(|()| soak(&lab, Duration::from_secs(seconds), 500));
    lab.down()?;
    Ok(Soaked {
        profile: args.profile.clone(),
        load: args.load,
        seconds,
        found: found?,
        machine: machine.report()?,
    })
}

/// Lets programs on all nodes of a running lab send `rate` messages a second each and check them, under faults.
pub fn soak(lab: &Lab, time: Duration, rate: u32) -> Result<Found> {
    let mut soak =
        Soak { lab, end: Instant::now() + time, rate, running: BTreeMap::new(), found: Found::default() };
    let names: Vec<String> = lab.nodes().map(|node| node.name().to_owned()).collect();
    for name in &names {
        soak.launch(name)?;
    }
    let (mut dice, mut shown) = (Dice(7), Instant::now());
    while Instant::now() < soak.end {
        let victim = &names[dice.below(names.len() as u64) as usize];
        soak.strike(victim, &mut dice)
            .map_err(|error| after_violations(soak.found.violations as usize, error))?;
        thread::sleep(Duration::from_millis(100 + dice.below(900)));
        if shown.elapsed() > PROGRESS {
            shown = Instant::now();
            let left = soak.end.saturating_duration_since(shown).as_secs();
            eprintln!("{left} s to go, {} violations in programs that have ended", soak.found.violations);
        }
    }
    for name in &names {
        soak.gather(name, false).map_err(|error| after_violations(soak.found.violations as usize, error))?;
    }
    Ok(soak.found)
}

struct Soak<'a> {
    lab: &'a Lab,
    end: Instant,
    rate: u32,
    running: BTreeMap<String, Child>,
    found: Found,
}

impl Soak<'_> {
    fn launch(&mut self, name: &str) -> Result<()> {
        let left = self.end.saturating_duration_since(Instant::now()).as_secs_f64();
        let node = self.lab.node(name)?;
        let mut command = node.command("ringbeat")?;
        let (rate, seconds) = (format!("--rate={}", self.rate), format!("--seconds={left:.3}"));
        command.args(["-o", "json", "cpg", "verify", &rate, &seconds]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        self.found.programs += 1;
        self.running.insert(name.to_owned(), node.spawn(&mut command)?);
        Ok(())
    }

    /// One fault, and its mending.
    fn strike(&mut self, victim: &str, dice: &mut Dice) -> Result<()> {
        let lasts = Duration::from_millis(200 + dice.below(600));
        let fault = match dice.below(12) {
            0 | 1 => {
                self.lab.cut(&Cut::node(victim).link(dice.below(2) as u8))?;
                "link_cut"
            }
            2 | 3 => {
                self.lab.cut(&Cut::node(victim))?;
                "all_links_cut"
            }
            4 => {
                self.lab.cut(&Cut::node(victim).direction(Direction::In))?;
                "deaf"
            }
            5 => {
                self.lab.cut(&Cut::node(victim).direction(Direction::Out))?;
                "mute"
            }
            6 | 7 => {
                let other = self.lab.nodes().map(|node| node.name().to_owned()).find(|name| name != victim);
                self.lab.cut(&Cut::node(victim).peer(&other.context("a lab of one node")?))?;
                "cut_from_one"
            }
            8 | 9 => {
                self.lab.node(victim)?.pause()?;
                thread::sleep(lasts);
                self.lab.node(victim)?.resume()?;
                "paused"
            }
            10 => {
                self.lab.node(victim)?.kill()?;
                self.replace(victim)?;
                "killed"
            }
            _ => {
                self.lab.crash(victim)?;
                self.replace(victim)?;
                "crashed"
            }
        };
        *self.found.faults.entry(fault).or_insert(0) += 1;
        thread::sleep(lasts);
        self.lab.heal(None)?;
        Ok(())
    }

    /// The daemon of a node is dead: its program ends, another daemon comes, and another program.
    fn replace(&mut self, name: &str) -> Result<()> {
        self.gather(name, true)?;
        let node = self.lab.node(name)?;
        node.start(&StartOptions::default())?;
        node.wait_ready(PATIENCE)?;
        self.launch(name)
    }

    /// Waits for a program, and adds up what it has found.
    fn gather(&mut self, name: &str, its_daemon_is_dead: bool) -> Result<()> {
        let Some(mut child) = self.running.remove(name) else { return Ok(()) };
        let end = self.end.max(Instant::now()) + TAIL + PATIENCE;
        while child.try_wait()?.is_none() {
            if Instant::now() > end {
                child.kill()?;
            }
            thread::sleep(Duration::from_millis(5));
        }
        let output = child.wait_with_output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        let said = || format!("{name}: {}: {text}{}", output.status, String::from_utf8_lossy(&output.stderr));
        // With its daemon dead it tells its report first, and then why it ends: two values.
        let told = serde_json::Deserializer::from_str(&text).into_iter::<Told>().next();
        if its_daemon_is_dead && told.as_ref().is_none_or(Result::is_err) {
            // It had not joined yet.
            return Ok(());
        }
        let told = told.with_context(said)?.with_context(said)?;
        ensure!(output.status.success() || its_daemon_is_dead || told.violations > 0, "{}", said());
        let found = &mut self.found;
        found.sent += told.sent;
        found.delivered += told.delivered;
        found.bytes += told.bytes;
        found.configurations += told.configurations;
        found.compared += told.compared;
        found.violations += told.violations;
        let room = TOLD_MAX.saturating_sub(found.what.len());
        found.what.extend(told.what.into_iter().take(room).map(|what| format!("{name}: {what}")));
        Ok(())
    }
}

/// Numbers from a seed.
struct Dice(u64);

impl Dice {
    const fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % end
    }
}
