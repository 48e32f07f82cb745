//! Debian's keepalived and its import go through the same events, in two labs. After each event, both must have the same
//! holders, and have run the same notify scripts.

use std::{
    collections::BTreeMap,
    fs,
    os::unix::fs::PermissionsExt as _,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use ringbeat_lab::{Cut, Lab, LabSpec, Links, ProcessId, StartOptions};
use rustix::process::Signal;

use super::{NODES, imports::start_keepalived};
use crate::{
    Ctx,
    support::{expect::wait_for, node_config::all_quorate},
};

/// `soft` is a check with a weight, and `hard` one without. `uplink` is a tracked interface, and `cable` carries the
/// heartbeats and the addresses. `frames` are dropped by the switch, with the carrier up. That comes last, because the
/// holders may differ afterwards.
const EVENTS: &str = "
    n1 soft down, n1 soft up, n2 soft down, n1 soft down, n2 soft up, n1 soft up,
    n1 hard down, n2 hard down, n1 hard up, n2 hard up,
    n1 uplink down, n2 uplink down, n2 uplink up, n1 uplink up,
    n2 cable down, n2 cable up, n2 cable down, n2 cable up, n1 cable down, n1 cable up,
    n2 daemon down, n2 daemon up, n1 daemon down, n1 daemon up,
    n2 power down, n2 power up, n1 power down, n1 power up,
    n2 power down, n1 daemon down, n1 daemon up, n1 hard down, n1 hard up, n1 power down, n2 power up, n1 power up,
    n1 soft down, n2 cable down, n2 cable up, n1 soft up,
    n2 hard down, n1 daemon down, n2 daemon down, n2 daemon up, n1 daemon up, n2 hard up,
    n1 uplink down, n1 uplink up, n2 frames down, n2 frames up";
/// Longer than keepalived takes for a check, the preempt delay and three adverts.
const QUIET: Duration = Duration::from_millis(4500);
const TIMEOUT: Duration = Duration::from_secs(10);

/// For each node, its floating IPs, and the notifications of each instance since the event.
type Outcome = BTreeMap<String, Vec<String>>;

/// The pair under one engine.
struct EnginePair {
    lab: Lab,
    /// The processes by node; none under Ringbeat.
    keepalived: Option<BTreeMap<String, ProcessId>>,
}

impl EnginePair {
    fn new(ctx: &Ctx, name: &str) -> Result<Self> {
        let spec = LabSpec { name: ctx.name(name), nodes: 2, links: 1, addresses: Vec::new(), ..ctx.spec() };
        let lab = Lab::up(spec)?;
        fs::write(lab.dir().join("keepalived.conf"), include_str!("comparison.conf"))?;
        let notify = lab.dir().join("notify");
        // keepalived runs its scripts in parallel. Their process ids have the order of the states.
        fs::write(
            &notify,
            "#!/bin/sh\nread node < /proc/sys/kernel/hostname\necho $$ $node $1 $2 $3 >> $0.log\n",
        )?;
        fs::set_permissions(notify, fs::Permissions::from_mode(0o755))?;
        Ok(Self { lab, keepalived: None })
    }

    fn run(&self, node: &str, script: &str) -> Result<String> {
        let script = format!("cd {}; {script}", self.lab.dir().display());
        let output = self.lab.node(node)?.output("sh", &["-ec", &script])?;
        ensure!(output.status.success(), "{node}: `{script}` failed: {output:?}");
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    fn start(&mut self, name: &str) -> Result<()> {
        let node = self.lab.node(name)?;
        match &mut self.keepalived {
            Some(processes) => {
                processes.insert(
                    name.to_owned(),
                    start_keepalived(&node, &self.lab.dir().join("keepalived.conf"))?,
                );
            }
            None => _ = node.start(&StartOptions::default())?,
        }
        Ok(())
    }

    fn stop(&self, node: &str) -> Result<()> {
        let Some(processes) = &self.keepalived else { return self.lab.node(node)?.stop(TIMEOUT).map(drop) };
        processes[node].signal(Signal::TERM)?;
        ensure!(processes[node].wait_dead(TIMEOUT), "keepalived on {node} does not stop");
        Ok(())
    }

    fn apply(&mut self, event: &str) -> Result<()> {
        fs::write(self.lab.dir().join("notify.log"), "")?;
        match event.split(' ').collect::<Vec<_>>()[..] {
            [node, check @ ("soft" | "hard"), "down"] => {
                self.run(node, &format!("touch {node}.{check}")).map(drop)
            }
            [node, check @ ("soft" | "hard"), "up"] => {
                self.run(node, &format!("rm {node}.{check}")).map(drop)
            }
            [node, "uplink", state] => self.run("switch", &format!("ip link set {node}l0 {state}")).map(drop),
            [node, "cable", state] => self.run("switch", &format!("ip link set {node}s {state}")).map(drop),
            [node, "frames", "down"] => self.lab.cut(&Cut::node(node).links(Links::Service)).map(drop),
            [_, "frames", "up"] => self.lab.heal(None).map(drop),
            [node, "daemon", "down"] => self.stop(node),
            [node, "daemon", "up"] => self.start(node),
            [node, "power", "down"] => self.lab.turn_off(node).map(drop),
            [node, "power", "up"] => self.lab.boot(node).and_then(|()| self.start(node)),
            _ => bail!("unknown event {event:?}"),
        }
    }

    fn outcome(&self) -> Result<Outcome> {
        let mut outcome = Outcome::new();
        for node in self.lab.nodes().filter(|node| !node.is_crashed()) {
            let shown = self.run(node.name(), "ip -brief address show to 10.78.0.200/29")?;
            let mut held: Vec<String> = shown.split_whitespace().skip(2).map(str::to_owned).collect();
            held.sort();
            outcome.insert(format!("{} holds", node.name()), held);
        }
        let log = fs::read_to_string(self.lab.dir().join("notify.log")).unwrap_or_default();
        let mut lines: Vec<_> = log.lines().filter_map(|line| line.split_once(' ')).collect();
        lines.sort_by_key(|(pid, _)| pid.parse::<u32>().ok());
        for (_, line) in lines {
            let (instance, state) = line.rsplit_once(' ').context("a notification without a state")?;
            // A lab node loses its carrier a moment before its power.
            if !self.lab.nodes().any(|node| node.is_crashed() && instance.starts_with(node.name())) {
                outcome.entry(instance.to_owned()).or_default().push(state.to_owned());
            }
        }
        Ok(outcome)
    }
}

/// Either node may win a partition, as the migration page explains. Each instance must still end with one holder and one
/// backup, and those that preempt with the same ones.
fn after_partition(outcome: Outcome) -> Outcome {
    let mut ends = Outcome::new();
    for (key, values) in outcome {
        let (node, subject) = key.split_once(' ').unwrap_or_default();
        let last = values.last().filter(|state| *state != "MASTER").map(|state| format!("{subject} {state}"));
        for fact in if subject == "holds" { values } else { Vec::from_iter(last) } {
            let stays = ["staying", ".202/", "mixed", ".203/"].iter().any(|it| fact.contains(it));
            ends.entry(fact).or_default().push(if stays { "one node" } else { node }.to_owned());
        }
    }
    ends
}

/// VRRP passes through BACKUP on its way to MASTER, which the migration page also explains.
fn without_backup(states: &[String]) -> &[String] {
    if states == ["BACKUP", "MASTER"] { &states[1..] } else { states }
}

/// Waits until both engines agree and are quiet. Returns the differences, if there are any at the timeout.
fn differences(keepalived: &EnginePair, ringbeat: &EnginePair, event: &str) -> Result<Vec<String>> {
    let start = Instant::now();
    sleep(QUIET);
    let mut before = None;
    loop {
        let outcomes = [keepalived.outcome()?, ringbeat.outcome()?];
        let [expected, found] =
            if event.ends_with("frames up") { outcomes.map(after_partition) } else { outcomes };
        let keys = expected.keys().chain(found.keys().filter(|key| !expected.contains_key(*key)));
        let differences: Vec<String> = keys
            .filter_map(|key| {
                let [expected, found] =
                    [&expected, &found].map(|it| it.get(key).cloned().unwrap_or_default());
                let text = format!("{key}: keepalived {expected:?}, Ringbeat {found:?}");
                (expected != found && without_backup(&expected) != found).then_some(text)
            })
            .collect();
        let now = Some((expected, found));
        if differences.is_empty() && before == now || start.elapsed() > TIMEOUT {
            return Ok(differences);
        }
        before = now;
        sleep(Duration::from_millis(500));
    }
}

pub(super) fn same_events(ctx: &mut Ctx) -> Result<()> {
    let mut keepalived = EnginePair { keepalived: Some(BTreeMap::new()), ..EnginePair::new(ctx, "k")? };
    // Started together, n2 can be master for a moment.
    keepalived.start("n1")?;
    wait_for(TIMEOUT, "n1 is master", || Ok(keepalived.outcome()?["n1 holds"].len() == 6))?;
    keepalived.start("n2")?;
    let mut ringbeat = EnginePair::new(ctx, "r")?;
    let nodes = "--node n1=10.78.0.1 --node n2=10.78.0.2 --availability-first";
    ringbeat.run("n1", &format!("ringbeat import keepalived.conf {nodes} --write converted"))?;
    NODES
        .iter()
        .try_for_each(|node| ringbeat.run(node, "cp converted/ringbeat.toml /etc/ringbeat").map(drop))?;
    ringbeat.lab.start_all()?;
    all_quorate(&ringbeat.lab)?;
    ringbeat.run("n1", "ringbeat config apply converted/cluster.toml --wait")?;
    let at_start = differences(&keepalived, &ringbeat, "start")?;
    ensure!(at_start.is_empty(), "the engines differ at their start: {at_start:#?}");
    let outcome = keepalived.outcome()?;
    ensure!(outcome["n1 holds"].len() == 6 && outcome.contains_key("n2 GROUP gateway"), "{outcome:?}");

    let mut differing = Vec::new();
    for (event, number) in EVENTS.split(',').map(str::trim).zip(1..) {
        ctx.step(&format!("{number}: {event}"));
        keepalived.apply(event)?;
        ringbeat.apply(event)?;
        let found = differences(&keepalived, &ringbeat, event)?;
        found.iter().for_each(|difference| ctx.step(&format!("    {difference}")));
        differing.extend((!found.is_empty()).then_some(number));
    }
    ensure!(differing.is_empty(), "the engines differ after the events {differing:?}");
    keepalived.lab.down()?;
    ringbeat.lab.down()
}
