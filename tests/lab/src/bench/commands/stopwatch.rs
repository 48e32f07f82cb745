//! Measures one step: its wall time, the CPU time of its command, and what the daemons use beyond their rate at rest.

use std::io;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::{Client, StoreState, WaitCondition};
use serde::Serialize;

use crate::bench::Quantiles;
use crate::bench::watch::wait_for_peers;
use crate::sys::process::in_own_session;
use crate::sys::{cpu_time, terminal};
use crate::{Lab, Node};

pub(super) const TIMEOUT: Duration = Duration::from_secs(300);
/// The daemons are back at rest after a window of this length with little more than their usual CPU time.
const WINDOW: Duration = Duration::from_millis(150);
const REST_FACTOR: f64 = 2.0;
const WINDOWS_MAX: usize = 100;
const SETTLE_SECONDS_MAX: usize = 10;
/// A screen has drawn its first page by then.
const SCREEN_START: Duration = Duration::from_millis(1500);

/// One row of the result. Each time is the median of the runs, in ms; for a step at rest, in ms per second.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Measurement {
    pub(super) step: String,
    pub(super) wall_ms: Option<f64>,
    pub(super) command_cpu_ms: Option<f64>,
    /// Of all daemons together, without their agents and services, until they are at rest again.
    pub(super) daemons_cpu_ms: Option<f64>,
}

pub(super) struct Stopwatch<'lab> {
    pub(super) lab: &'lab Lab,
    /// Where the commands run.
    pub(super) node: Node<'lab>,
    pub(super) runs: usize,
    watch_time: Duration,
    /// The CPU time of all daemons at rest, in ms per second.
    rest_rate: f64,
    measurements: Vec<Measurement>,
}

pub(super) fn ms(duration: Duration) -> f64 {
    duration.as_secs_f64() * 1000.0
}

pub(super) fn median(samples: impl IntoIterator<Item = f64>) -> Option<f64> {
    let samples: Vec<f64> = samples.into_iter().collect();
    (!samples.is_empty()).then(|| Quantiles::of(samples).p50)
}

impl<'lab> Stopwatch<'lab> {
    /// Waits until the cluster accepts changes.
    pub(super) fn new(lab: &'lab Lab, runs: u16, seconds: u16) -> Result<Self> {
        let (runs, watch_time) = (usize::from(runs), Duration::from_secs(seconds.into()));
        let stopwatch =
            Self { lab, node: lab.node("n1")?, runs, watch_time, rest_rate: 0.0, measurements: Vec::new() };
        stopwatch.await_members()?;
        Ok(stopwatch)
    }

    pub(super) fn finish(self) -> Vec<Measurement> {
        self.measurements
    }

    pub(super) fn client(&self) -> Result<Client> {
        Ok(Client::connect_within(&self.node.socket()?, TIMEOUT)?)
    }

    pub(super) fn record(&mut self, measurement: Measurement) {
        eprintln!("  {}: {}", measurement.step, super::table::cell(&measurement));
        self.measurements.push(measurement);
    }

    /// Waits until all nodes are members, and the cluster has nothing left to do.
    pub(super) fn await_members(&self) -> Result<()> {
        self.lab.nodes().try_for_each(|node| wait_for_peers(&node, "up", TIMEOUT))?;
        let began = Instant::now();
        loop {
            let mut client: Client = self.client()?;
            if client.quorum()?.nodes.iter().all(|node| node.member)
                && client.state(None)?.standing == StoreState::Settled
            {
                return self.await_quiet();
            }
            ensure!(began.elapsed() < TIMEOUT, "the nodes have not joined in {TIMEOUT:?}");
            thread::sleep(WINDOW);
        }
    }

    pub(super) fn await_quiet(&self) -> Result<()> {
        self.client()?
            .wait(WaitCondition::Quiet, TIMEOUT, || true)?
            .context("the cluster stays busy")
            .map(drop)
    }

    fn daemons_cpu_ms(&self) -> Result<f64> {
        let of_node = |node: Node<'_>| {
            let daemon = node.daemon()?.with_context(|| format!("{} has no daemon", node.name()))?;
            Ok(ms(cpu_time::of_process(daemon.pid)?))
        };
        self.lab.nodes().map(of_node).sum()
    }

    /// The CPU time of the daemons over a period from now, in ms per second.
    fn daemons_rate(&self, period: Duration) -> Result<f64> {
        let (began, before_ms) = (Instant::now(), self.daemons_cpu_ms()?);
        thread::sleep(period);
        Ok((self.daemons_cpu_ms()? - before_ms) / began.elapsed().as_secs_f64())
    }

    /// Waits for the work that follows a command, such as new prepared plans.
    pub(super) fn await_rest(&self) -> Result<()> {
        for _ in 0..WINDOWS_MAX {
            if self.daemons_rate(WINDOW)? <= self.rest_rate * REST_FACTOR {
                break;
            }
        }
        Ok(())
    }

    /// Measures the rate at rest, which the later steps subtract.
    pub(super) fn rest(&mut self, step: &str) -> Result<()> {
        // The rate falls for a while after a change, as the coordinator prepares its failovers.
        let mut rate: f64 = f64::INFINITY;
        for _ in 0..SETTLE_SECONDS_MAX {
            let before: f64 = std::mem::replace(&mut rate, self.daemons_rate(Duration::from_secs(1))?);
            if rate >= before {
                break;
            }
        }
        self.rest_rate = self.daemons_rate(self.watch_time)?;
        self.record(Measurement {
            step: step.to_owned(),
            daemons_cpu_ms: Some(self.rest_rate),
            ..Measurement::default()
        });
        Ok(())
    }

    /// Runs `ringbeat` with these words, which must end with one of the exit codes.
    pub(super) fn ringbeat(&self, words: &str, codes: &[i32]) -> Result<()> {
        let output = self.node.output("ringbeat", &words.split(' ').collect::<Vec<&str>>())?;
        if output.status.code().is_some_and(|code| codes.contains(&code)) {
            return Ok(());
        }
        let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
        let end: &str = &text[text.ceil_char_boundary(text.len().saturating_sub(2000))..];
        anyhow::bail!("`ringbeat {words}`: {}: {end}", output.status)
    }

    /// Times `work` so often. `prepare` precedes each run, and is not timed. Both get the number of the run.
    pub(super) fn time(
        &mut self,
        (step, runs): (&str, usize),
        prepare: impl Fn(&Self, usize) -> Result<()>,
        work: impl Fn(&Self, usize) -> Result<()>,
    ) -> Result<()> {
        let mut samples: Vec<[f64; 3]> = Vec::new();
        for run in 0..runs {
            prepare(self, run).with_context(|| format!("before {step}"))?;
            self.await_rest()?;
            let (daemons_ms, children) = (self.daemons_cpu_ms()?, cpu_time::of_children()?);
            let began = Instant::now();
            work(self, run).with_context(|| step.to_owned())?;
            let (wall, command) = (began.elapsed(), cpu_time::of_children()? - children);
            self.await_rest()?;
            let used_ms: f64 =
                self.daemons_cpu_ms()? - daemons_ms - self.rest_rate * began.elapsed().as_secs_f64();
            samples.push([ms(wall), ms(command), used_ms.max(0.0)]);
        }
        let [wall_ms, command_cpu_ms, daemons_cpu_ms] =
            [0, 1, 2].map(|column| median(samples.iter().map(|sample| sample[column])));
        self.record(Measurement { step: step.to_owned(), wall_ms, command_cpu_ms, daemons_cpu_ms });
        Ok(())
    }

    /// Measures a full screen while nothing changes.
    pub(super) fn screen(&mut self, verb: &str) -> Result<()> {
        let (mut drawn, terminal) = terminal::open(132, 43)?;
        let mut command = self.node.command("ringbeat")?;
        command.arg(verb).env("TERM", "xterm");
        command.stdin(terminal.try_clone()?).stdout(terminal.try_clone()?).stderr(terminal);
        let mut child = self.node.spawn(in_own_session(&mut command))?;
        // The reader ends once no process has the terminal open.
        drop(command);
        let reader = thread::spawn(move || drop(io::copy(&mut drawn, &mut io::sink())));
        thread::sleep(SCREEN_START);
        let rates = self.await_rest().and_then(|()| {
            let before: Duration = cpu_time::of_process(child.id())?;
            let daemons: f64 = self.daemons_rate(self.watch_time)?;
            let own: Duration = cpu_time::of_process(child.id())? - before;
            ensure!(child.try_wait()?.is_none(), "`ringbeat {verb}` has ended by itself");
            Ok((ms(own) / self.watch_time.as_secs_f64(), (daemons - self.rest_rate).max(0.0)))
        });
        _ = child.kill();
        child.wait()?;
        _ = reader.join();
        let (own, daemons) = rates?;
        let step = format!("{verb} on a terminal, per second");
        self.record(Measurement {
            step,
            wall_ms: None,
            command_cpu_ms: Some(own),
            daemons_cpu_ms: Some(daemons),
        });
        Ok(())
    }
}
