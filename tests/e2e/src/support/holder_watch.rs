//! Watches a floating IP throughout a test, and fails it if two nodes serve.

use std::fmt::Write as _;

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{
    Lab, LabSpec, Node, ProcessState, StartOptions,
    bench::{
        failover::{Tenures, services::apply},
        machine::{Machine, explained_ms},
        prober::{Prober, probed},
    },
    boottime_ns,
    sys::clock::is_guest,
};

use super::{
    commands::ringbeat,
    expect::{LAN_INTERVAL_MS, PATIENCE, client, quiet, status, wait, wait_or_broken},
    floating_ip::holder,
    node_config::{configure, hand_over, is_done},
    resources::{double, runs_on},
};
use crate::{Broken, Ctx};

/// Who serves the address: as a client sees it, and by the gates' own logs.
pub(crate) struct Watch {
    pub(crate) tenures: Tenures,
    pub(crate) prober: Prober,
    /// None in a guest, whose emulated processor would seem to stall all the time.
    machine: Option<Machine>,
}

impl Watch {
    pub(crate) fn on(lab: &Lab) -> Result<Self> {
        let tenures = Tenures::watch(0, false);
        tenures.refresh(lab)?;
        let machine: Option<Machine> = (!is_guest()).then(Machine::watch_coarsely).transpose()?;
        Ok(Self { tenures, prober: Prober::watch(lab, probed(lab)?)?, machine })
    }

    /// Fails if the address was silent for longer than `most_ms` at `lan`. A stall of the machine ends leases, so it is
    /// taken off the one silence that it overlaps.
    pub(crate) fn no_silence_above(&self, most_ms: u64) -> Result<()> {
        for silence in self.prober.silences().context("nobody ever answered")? {
            let silent_ms: u64 = (silence.end - silence.start) / 1_000_000;
            let stall_ms: Option<f64> =
                self.machine.as_ref().and_then(|machine| machine.stalled_ms(silence.start, silence.end));
            ensure!(
                silent_ms <= most_ms + explained_ms(stall_ms, LAN_INTERVAL_MS) as u64,
                "nobody answered for {silent_ms} ms, in which the machine stalled for {:.0} ms",
                stall_ms.unwrap_or(0.0)
            );
        }
        Ok(())
    }

    /// A node's daemon is started, and its gates are watched from then on.
    pub(crate) fn start(&self, lab: &Lab, name: &str) -> Result<()> {
        let node = lab.node(name)?;
        node.start(&StartOptions::default())?;
        node.wait_ready(PATIENCE)?;
        self.tenures.refresh(lab)
    }

    /// Waits until no node that runs has a lease or an open gate; from then on nobody answers for the address.
    pub(crate) fn nobody_serves(&self, lab: &Lab) -> Result<()> {
        wait_or_broken("no gate is open anywhere", || {
            for node in lab.nodes().filter(|node| is_running(node)) {
                let said = status(&node)?;
                if said.lease.valid || said.addresses.iter().any(|address| address.here == "open") {
                    return Ok(false);
                }
            }
            Ok(true)
        })?;
        let since_ns = boottime_ns();
        quiet();
        let late = self.prober.answers().into_iter().find(|answer| answer.sent_ns > since_ns);
        ensure!(late.is_none(), Broken(format!("served without a majority: {late:?}")));
        Ok(())
    }

    /// The verdict of [`Self::judge`] so far. Call it before a check that a stall can fail.
    pub(crate) fn one_holder(&self) -> Result<()> {
        let verdict = self.tenures.judge(&self.prober.answers())?;
        ensure!(verdict.double() == 0, Broken(format!("two nodes served the address: {verdict:?}")));
        Ok(())
    }

    /// Never did two nodes serve it at once, and none past its gate.
    pub(crate) fn judge(self, lab: Lab) -> Result<()> {
        self.one_holder()?;
        // A test whose address is silent most of the time may end in the moment in which the gate opens.
        wait("a client has got an answer, without which this shows nothing", || {
            Ok(!self.prober.answers().is_empty())
        })?;
        self.one_holder()?;
        drop(self);
        lab.down()
    }
}

pub(crate) fn is_running(node: &Node<'_>) -> bool {
    node.daemon_state().is_ok_and(|state| state != ProcessState::Dead)
}

pub(crate) const NAMES: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];
/// The longest time without an answer from the address: less than a failover takes.
const SILENCE_MS: u64 = 20;
const SERVICE: &str =
    "[[resource]]\nname = 'idle'\nkind = 'service'\nparameters = { command = ['/bin/sleep', '1000'] }\n";
pub(crate) const WATCHED: &str = "10.78.0.100/24";

/// What the tests vary in ringbeat.toml.
pub(crate) struct Settings {
    pub(crate) version: u32,
    pub(crate) nodes: usize,
    pub(crate) links: Vec<u8>,
    pub(crate) profile: &'static str,
    pub(crate) addresses: Vec<&'static str>,
}

impl Settings {
    pub(crate) fn text(&self) -> String {
        let Self { version, profile, .. } = self;
        let mut text = format!("[cluster]\nname = \"lab\"\nversion = {version}\ndaemon_stall_ms = 5000\n");
        for id in &self.links {
            _ = writeln!(text, "\n[[link]]\nid = {id}\ninterface = \"hb{id}\"\nprofile = \"{profile}\"");
            _ = writeln!(text, "network = \"10.77.{id}.0/24\"");
        }
        for id in 1..=self.nodes {
            let addresses: Vec<String> = self.links.iter().map(|link| format!("10.77.{link}.{id}")).collect();
            _ = writeln!(text, "\n[[node]]\nid = {id}\nname = \"n{id}\"\naddresses = {addresses:?}");
        }
        for address in &self.addresses {
            _ = writeln!(text, "\n[[address]]\naddress = \"{address}\"\ninterface = \"svc0\"");
        }
        text
    }
}

/// Three nodes on link 0, with an address and a service that must not notice any change.
pub(crate) struct Serving {
    pub(crate) lab: Lab,
    pub(crate) watch: Watch,
    pub(crate) settings: Settings,
    holder: String,
    /// The address stays first in the list, so the logs of the first gate are about it alone.
    pub(crate) keeps_gate: bool,
}

impl Serving {
    /// The lab has `machines` nodes and two networks. n1 holds the address.
    pub(crate) fn start(ctx: &Ctx, machines: u8) -> Result<Self> {
        let settings =
            Settings { version: 1, nodes: 3, links: vec![0], profile: "lan", addresses: vec![WATCHED] };
        let lab = Lab::up(LabSpec { nodes: machines, config: Some(settings.text()), ..ctx.spec() })?;
        for name in &NAMES[..3] {
            lab.node(name)?.start(&ringbeat_lab::StartOptions::default())?;
        }
        is_done(&lab, &NAMES[..3], 3)?;
        // The first view can lack n1. Tests remove and crash the others, which would then rightly move the address.
        let first_holder: String = holder(&lab)?;
        if first_holder != "n1" {
            let node = lab.node(&first_holder)?;
            node.stop(PATIENCE)?;
            wait("n1 has the address", || Ok(holder(&lab)? == "n1"))?;
            node.start(&StartOptions::default())?;
            node.wait_ready(PATIENCE)?;
            is_done(&lab, &NAMES[..3], 3)?;
        }
        let n1 = lab.node("n1")?;
        apply(&n1, SERVICE)?;
        wait("the service runs", || Ok(runs_on(&n1, "idle")?.len() == 1))?;
        let (watch, holder) = (Watch::on(&lab)?, holder(&lab)?);
        watch.prober.wait_for_answer(PATIENCE)?;
        Ok(Self { lab, watch, settings, holder, keeps_gate: true })
    }

    /// Writes the next version to all nodes.
    pub(crate) fn write(&mut self, change: impl FnOnce(&mut Settings)) -> Result<()> {
        change(&mut self.settings);
        self.settings.version += 1;
        self.lab.nodes().try_for_each(|node| configure(&node, |_| self.settings.text()))
    }

    /// Reloads the first three nodes, with a pause in which they differ, and waits for the end of the change.
    pub(crate) fn reload(&self, key: &str) -> Result<()> {
        for name in &NAMES[..3] {
            let printed = ringbeat(&self.lab.node(name)?, "reload", 0)?;
            ensure!(printed.contains(key) && !printed.contains("need a restart"), "{name}: {printed}");
            if *name == "n1" {
                quiet();
            }
        }
        let members = &NAMES[..self.settings.nodes];
        is_done(&self.lab, members, u32::try_from(members.len())?)?;
        self.is_undisturbed()
    }

    pub(crate) fn is_undisturbed(&self) -> Result<()> {
        if self.keeps_gate {
            self.watch.one_holder()?;
        }
        let silent_ms = self.watch.prober.longest_unanswered_ns() / 1_000_000;
        println!("- the longest silence so far is {silent_ms} ms");
        self.watch.no_silence_above(SILENCE_MS)?;
        let mut starts = 0;
        for name in &NAMES[..2] {
            let node = self.lab.node(name)?;
            let events = client(&node)?.events(None, None)?;
            let bad = ["resource_stopped", "resource_failed", "service_died", "service_restarted"];
            let found = events.iter().find(|event| bad.contains(&event.kind.as_str()));
            ensure!(found.is_none(), "{name}: {found:?}");
            starts = starts.max(events.iter().filter(|event| event.kind == "resource_started").count());
        }
        ensure!(starts == 1, "the service has started {starts} times");
        let said = status(&self.lab.node(&self.holder)?)?;
        let is_held = said.addresses.iter().any(|it| it.address == WATCHED && it.here == "open");
        ensure!(is_held, "the address has left {}: {:?}", self.holder, said.addresses);
        Ok(())
    }

    /// The cluster configuration can still change, and a graceful restart finds what the reloads have left.
    pub(crate) fn finish(self) -> Result<()> {
        let n1 = self.lab.node("n1")?;
        apply(&n1, &(SERVICE.to_owned() + &SERVICE.replace("idle", "later")))?;
        wait("a new service runs", || Ok(runs_on(&n1, "later")?.len() == 1))?;
        let starts = client(&n1)?.events(None, None)?.into_iter().filter(|it| it.kind == "resource_started");
        let starts = starts.filter(|it| it.resource.as_deref() == Some("idle")).count();
        ensure!(starts == 1, "the service has started {starts} times");
        hand_over(&self.lab.node("n2")?)?;
        self.judge()
    }

    /// The prober asks every node, so its answers show a second holder where the gates' logs cannot.
    pub(crate) fn judge(self) -> Result<()> {
        let found = double(&self.watch.prober.answers());
        ensure!(found.is_none(), Broken(format!("two nodes served the address: {found:?}")));
        if self.keeps_gate {
            return self.watch.judge(self.lab);
        }
        drop(self.watch);
        self.lab.down()
    }
}
