//! From a node's crash to Pacemaker's notification, on Ringbeat and on the machine's Corosync in turns.
//!
//! The end is the moment at which the slower survivor's pacemaker-controld logs the node as lost. The log's own
//! timestamps come from a coarse clock, so a thread waits for the line with inotify.

use std::{collections::BTreeMap, fs, thread, time::Duration};

use anyhow::{Result, ensure};
use serde::Serialize;

use super::{
    BenchArgs, Quantiles,
    log_tail::LogTail,
    machine::{Machine, MachineReport, drift},
};
use crate::{
    COROSYNC_CONF, CorosyncSpec, Cut, Engine, Lab, LabSpec, Links, PACEMAKER_LOG,
    pacemaker::{self, wait_idle},
};

const NODES: [&str; 3] = ["n1", "n2", "n3"];
const VICTIM: &str = "n2";
const SURVIVORS: [&str; 2] = ["n1", "n3"];
/// Crashes in one engine's turn. Only one lab stands at a time, so that neither engine disturbs the other.
const TURN: usize = 5;
/// A crash that Pacemaker has not logged in this time is missed.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Pacemaker writes its CIB to disk after a join.
const REST: Duration = Duration::from_millis(500);

/// The result.
#[derive(Debug, Serialize)]
pub(super) struct Comparison {
    runs: usize,
    ringbeat: EngineResult,
    corosync: EngineResult,
    /// Corosync's median divided by Ringbeat's.
    ratio: f64,
    machine: MachineReport,
}

#[derive(Debug, Default, Serialize)]
struct EngineResult {
    token_ms: u32,
    /// From the crash until the slower survivor's Pacemaker logs it.
    notified_ms: Quantiles,
    /// Crashes that were not logged in 5 s.
    missed: usize,
    /// How often a survivor's Pacemaker lost a node that had not crashed.
    false_losses: usize,
    #[serde(skip)]
    samples: Vec<f64>,
}

/// Crashes a node so often under each engine.
pub(super) fn run(
    args: &BenchArgs,
    runs: usize,
    token_ms: u32,
    corosync_token_ms: u32,
) -> Result<Comparison> {
    ensure!(pacemaker::is_installed(), "Pacemaker or Corosync is missing: `cargo xtask setup` installs them");
    let machine = Machine::start(!args.cold, args.load, args.hogs)?;
    let mut ringbeat = EngineResult { token_ms, ..EngineResult::default() };
    let mut corosync = EngineResult { token_ms: corosync_token_ms, ..EngineResult::default() };
    for first in (0..runs).step_by(TURN) {
        for (engine, result) in [(Engine::Ringbeat, &mut ringbeat), (Engine::Corosync, &mut corosync)] {
            let totem = short_token(result.token_ms);
            let spec = CorosyncSpec { engine, pacemaker: true, totem, ..CorosyncSpec::default() };
            let lab =
                Lab::up(LabSpec { name: args.name.clone(), corosync: Some(spec), ..LabSpec::default() })?;
            let measured = turn(&lab, first..runs.min(first + TURN), result);
            lab.down()?;
            measured?;
            result.notified_ms = Quantiles::of(result.samples.clone());
        }
    }
    let ratio = corosync.notified_ms.p50 / ringbeat.notified_ms.p50;
    Ok(Comparison { runs, ringbeat, corosync, ratio, machine: machine.report()? })
}

fn turn(lab: &Lab, runs: std::ops::Range<usize>, result: &mut EngineResult) -> Result<()> {
    set_knet_pings(lab)?;
    lab.start_all()?;
    let mut true_losses = 0;
    for run in runs {
        if lab.node(VICTIM)?.is_crashed() {
            wait_idle(lab, &SURVIVORS, "after the crash", |_| true)?;
            pacemaker::start(&lab.node(VICTIM)?)?;
        }
        wait_idle(lab, &NODES, "before the crash", |_| true)?;
        thread::sleep(REST);
        let delays = crash(lab, run)?;
        true_losses += delays.len();
        if delays.len() == SURVIVORS.len() {
            result.samples.push(delays.into_iter().fold(0.0, f64::max));
        } else {
            result.missed += 1;
        }
    }
    let mut losses = 0;
    for name in SURVIVORS {
        let log = fs::read(lab.node(name)?.file(PACEMAKER_LOG))?;
        losses += String::from_utf8_lossy(&log).lines().filter_map(lost_node).count();
    }
    result.false_losses += losses - true_losses;
    Ok(())
}

/// The `totem` keys for this token timeout. Corosync also needs [`set_knet_pings`].
#[must_use]
pub fn short_token(token_ms: u32) -> BTreeMap<String, String> {
    // With its default of 4 retransmits, Corosync refuses a token timeout below 126 ms.
    let totem = [("token", token_ms), ("token_coefficient", 0), ("token_retransmits_before_loss_const", 3)];
    totem.map(|(key, value)| (key.to_owned(), value.to_string())).into()
}

/// Corosync derives knet's ping timeout from the token timeout. At 100 ms its healthy links then go down again and again.
pub fn set_knet_pings(lab: &Lab) -> Result<()> {
    let interface = |link| {
        format!("interface {{\nlinknumber: {link}\nknet_ping_interval: 200\nknet_ping_timeout: 1000\n}}\n")
    };
    let interfaces: String = (0..lab.spec().links).map(interface).collect();
    for node in lab.nodes() {
        let path = node.file(COROSYNC_CONF);
        let text = fs::read_to_string(&path)?.replacen("totem {\n", &format!("totem {{\n{interfaces}"), 1);
        fs::write(path, text)?;
    }
    Ok(())
}

/// Returns the milliseconds until each survivor that noticed the crash logged it.
fn crash(lab: &Lab, run: usize) -> Result<Vec<f64>> {
    let tails = SURVIVORS.map(|name| LogTail::open(&lab.node(name)?.file(PACEMAKER_LOG)));
    let tails = tails.into_iter().collect::<Result<Vec<_>>>()?;
    drift(run);
    let crash_ns = lab.cut(&Cut::node(VICTIM).links(Links::All))?;
    // The survivors cannot tell this from a loss of power. Killing the node's processes now would take their CPU.
    lab.node(VICTIM)?.freeze()?;
    let mut delays = Vec::new();
    for tail in tails {
        let logged_ns = tail.wait_for(TIMEOUT, |line| lost_node(line) == Some(VICTIM))?;
        delays.extend(logged_ns.and_then(|ns| ns.checked_sub(crash_ns)).map(|ns| ns as f64 / 1e6));
    }
    lab.turn_off(VICTIM)?;
    Ok(delays)
}

/// The node that pacemaker-controld reports as lost in this line of its log.
pub(super) fn lost_node(line: &str) -> Option<&str> {
    let (before, _) = line.split_once(" state is now lost")?;
    before.rsplit(' ').next().filter(|_| before.contains(" pacemaker-controld "))
}

#[cfg(test)]
mod tests {
    use super::lost_node;

    #[test]
    fn only_the_controller_counts() {
        let line = "Dec 26 23:12:04.905 n1 pacemaker-controld  [19] (update_peer_state_iter) \tnotice: \
                    Node n3 state is now lost | nodeid=3 previous=member";
        assert_eq!(lost_node(line), Some("n3"));
        assert_eq!(lost_node(&line.replace("controld", "attrd")), None);
        assert_eq!(lost_node(&line.replace("lost", "member")), None);
    }
}
