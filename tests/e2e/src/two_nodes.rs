//! Two nodes, fence devices, an address and a service behind it: the cluster that most people have.
//!
//! Whoever is left serves once the other one is off, not before, and never beside it. Clients ask the address all the time,
//! and the nodes lose one another on their heartbeat links alone, so that both could answer.

mod commands;
mod comparison;
mod imports;
mod tie_vote;

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{
    Cut, Lab, LabSpec, StartOptions,
    bench::{failover::services::apply, prober::Prober},
    web::{ADDRESS, shop},
};

use crate::{
    ALL, Broken, Ctx, PACKAGES, SWEEP, Test,
    support::{
        commands::{prints, ringbeat},
        expect::{all_up, client, wait, wait_or_broken},
        fence_device::Fence,
        node_config::{all_quorate, configure},
        resources::{LONG, WATCH, answers, double, stays},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "two_nodes/crashed", needs: ALL, timeout: LONG, run: crashed },
    Test { name: "two_nodes/built_by_commands", needs: PACKAGES, timeout: LONG, run: commands::fenced_pair },
    Test { name: "two_nodes/edited_by_commands", needs: ALL, timeout: LONG, run: commands::edits },
    Test { name: "two_nodes/repaired_by_commands", needs: PACKAGES, timeout: LONG, run: commands::repairs },
    Test { name: "two_nodes/parted", needs: ALL, timeout: LONG, run: parted },
    Test { name: "two_nodes/holder_fences_first", needs: ALL, timeout: LONG, run: holder_fences_first },
    Test { name: "two_nodes/idle_node_lost", needs: ALL, timeout: LONG, run: tie_vote::resources },
    Test { name: "two_nodes/idle_beside_an_entry", needs: ALL, timeout: LONG, run: tie_vote::address_entry },
    Test { name: "two_nodes/left_in_order", needs: ALL, timeout: LONG, run: left_in_order },
    Test { name: "two_nodes/changed_alone", needs: ALL, timeout: LONG, run: changed_alone },
    Test { name: "two_nodes/with_a_quorum_device", needs: ALL, timeout: LONG, run: with_a_device },
    Test { name: "two_nodes/from_keepalived", needs: PACKAGES, timeout: LONG, run: imports::keepalived },
    Test { name: "two_nodes/from_heartbeat", needs: ALL, timeout: LONG, run: imports::heartbeat },
    Test {
        name: "two_nodes/like_keepalived",
        needs: SWEEP,
        timeout: Duration::from_mins(15),
        run: comparison::same_events,
    },
];

const NODES: [&str; 2] = ["n1", "n2"];

/// Two nodes of which either is quorate alone, and the shop on one of them. Their power switch lets the test look before it does
/// anything.
struct Pair {
    lab: Lab,
    fence: Fence,
    prober: Prober,
}

impl Pair {
    fn up(ctx: &Ctx) -> Result<Self> {
        // The default turn would only make these tests longer.
        Self::under(ctx, "two_node = true", "priority_fencing_delay_ms = 200")
    }

    fn under(ctx: &Ctx, rule: &str, properties: &str) -> Result<Self> {
        let lab = Lab::up(LabSpec { nodes: 2, addresses: Vec::new(), ..ctx.spec() })?;
        for node in lab.nodes() {
            configure(&node, |text| format!("{text}\n[quorum]\n{rule}\n"))?;
        }
        lab.start_all()?;
        all_up(&lab)?;
        all_quorate(&lab)?;
        let fence = Fence::new(&lab)?;
        NODES.iter().try_for_each(|node| fence.hold(node))?;
        let desired = shop()?.replace("stonith_enabled = false", properties);
        let agent = fence.agent();
        apply(
            &lab.node("n1")?,
            &format!("{desired}\n[[fence_device]]\nname = \"power\"\nagent = {agent:?}\n"),
        )?;
        wait("the service answers", || Ok(answers(&lab)?.is_some()))?;
        let prober = Prober::watch(&lab, ADDRESS.parse::<Ipv4Addr>()?)?;
        Ok(Self { lab, fence, prober })
    }

    /// Who serves, and who does not.
    fn roles(&self) -> Result<(String, String)> {
        let held = answers(&self.lab)?.context("somebody answers")?;
        let other = if held == "n1" { "n2" } else { "n1" };
        Ok((held, other.to_owned()))
    }

    /// Nobody serves, and goes on so for a while.
    fn nobody_serves(&self) -> Result<()> {
        let end = Instant::now() + WATCH;
        while Instant::now() < end {
            let answer = answers(&self.lab)?;
            ensure!(answer.is_none(), Broken(format!("{answer:?} serves, and the other one is not off")));
        }
        Ok(())
    }

    fn serves(&self, node: &str) -> Result<()> {
        wait(&format!("{node} answers"), || Ok(answers(&self.lab)?.as_deref() == Some(node)))
    }

    /// A node that was off starts, and changes nothing.
    fn comes_back(&self, node: &str) -> Result<()> {
        let serving = answers(&self.lab)?;
        self.lab.heal(None)?;
        self.lab.boot(node)?;
        for node in NODES {
            self.fence.begin_anew(node)?;
            self.fence.hold(node)?;
        }
        self.lab.node(node)?.start(&StartOptions::default())?;
        all_up(&self.lab)?;
        all_quorate(&self.lab)?;
        stays(&self.lab, &serving)
    }

    /// So far no client has heard two nodes.
    fn judge(&self) -> Result<()> {
        let answers = self.prober.answers();
        ensure!(!answers.is_empty(), "nobody ever answered: this shows nothing");
        let double = double(&answers);
        ensure!(double.is_none(), Broken(format!("two nodes served the address: {double:?}")));
        self.prober.forget();
        Ok(())
    }

    fn down(self) -> Result<()> {
        drop(self.prober);
        self.lab.down()
    }
}

/// The holder is gone. Its device works, then fails, until it is mended or somebody vouches for the node.
fn crashed(ctx: &mut Ctx) -> Result<()> {
    let pair = Pair::up(ctx)?;
    let (held, other) = pair.roles()?;
    pair.lab.crash(&held)?;
    let requested = wait("it is to be fenced", || Ok(pair.fence.wants(&held)));
    pair.nobody_serves()?;
    requested?;
    pair.fence.let_go(&held)?;
    pair.serves(&other)?;
    pair.judge()?;
    pair.comes_back(&held)?;

    ctx.step("nobody is taken for off who takes part");
    let (held, other) = pair.roles()?;
    let vouch = ["fence", &held, "--reason", "no power", "--confirm", "--yes"];
    let vouched = pair.lab.node(&other)?.output("ringbeat", &vouch)?;
    let said = String::from_utf8_lossy(&vouched.stderr).into_owned();
    ensure!(!vouched.status.success() && said.contains("is a cluster member"), "{vouched:?}");

    ctx.step("the device fails");
    pair.fence.is_broken(&held)?;
    pair.lab.crash(&held)?;
    let node = pair.lab.node(&other)?;
    let failed = wait("fencing has failed", || {
        let events = client(&node)?.events(None, None)?;
        Ok(events.iter().any(|event| event.kind == "fencing_failed"))
    });
    pair.nobody_serves()?;
    failed?;
    let vouched = node.output("ringbeat", &vouch)?;
    ensure!(vouched.status.success(), "{vouched:?}");
    pair.serves(&other)?;
    pair.judge()?;
    pair.comes_back(&held)?;
    pair.down()
}

/// They lose one another, and each has the other one fenced. Whoever served goes on until it is off.
fn parted(ctx: &mut Ctx) -> Result<()> {
    let pair = Pair::up(ctx)?;
    for loser_held in [true, false] {
        ctx.step(if loser_held { "the holder loses" } else { "the holder wins" });
        let (held, other) = pair.roles()?;
        let cut_ns = pair.lab.cut(&Cut::node(&held))?;
        let stayed = wait("each wants the other one to be off", || {
            Ok(pair.fence.wants(&held) && pair.fence.wants(&other))
        })
        .and_then(|()| stays(&pair.lab, &Some(held.clone())));
        let (id, heard) = (pair.lab.node(&other)?.id()?, pair.prober.answers());
        let early = heard.iter().find(|answer| answer.node == id && answer.sent_ns > cut_ns);
        ensure!(early.is_none(), Broken(format!("{other} serves, and {held} is not off: {early:?}")));
        stayed?;
        let (loser, winner) = if loser_held { (&held, &other) } else { (&other, &held) };
        pair.fence.let_go(loser)?;
        pair.serves(winner)?;
        pair.judge()?;
        pair.comes_back(loser)?;
    }
    pair.down()
}

/// With default settings the idle node waits, although it has the lower id. The holder's device is slow.
fn holder_fences_first(ctx: &mut Ctx) -> Result<()> {
    let pair = Pair::under(ctx, "two_node = true", "")?;
    let n1 = pair.lab.node("n1")?;
    ringbeat(&n1, "resource move shop n2 --wait", 0)?;
    pair.serves("n2")?;
    prints(&n1, "doctor", &["if n2 fails, address, web would start on n1 after 13."])?;
    pair.prober.forget();
    pair.lab.cut(&Cut::node("n2"))?;
    wait("n2 fences n1", || Ok(pair.fence.wants("n1")))?;
    stays(&pair.lab, &Some("n2".to_owned()))?;
    ensure!(!pair.fence.wants("n2"), Broken("the nodes fence each other".to_owned()));
    pair.fence.let_go("n1")?;
    pair.serves("n2")?;
    pair.judge()?;
    drop(n1);
    pair.down()
}

/// Who says that it goes needs no fencing.
fn left_in_order(ctx: &mut Ctx) -> Result<()> {
    let pair = Pair::up(ctx)?;
    let (held, other) = pair.roles()?;
    pair.lab.node(&held)?.stop(LONG)?;
    let served = pair.serves(&other);
    ensure!(!pair.fence.wants(&held), Broken("it is fenced, though it has left".to_owned()));
    served?;
    let node = pair.lab.node(&other)?;
    wait("it can be changed", || Ok(node.output("ringbeat", &["node", "standby", &held])?.status.success()))?;
    ctx.step("the survivor restarts, and still fences no node");
    node.stop(LONG)?;
    node.start(&StartOptions::default())?;
    let served = pair.serves(&other);
    ensure!(!pair.fence.wants(&held), Broken("a node that had shut down cleanly is fenced".to_owned()));
    served?;
    pair.judge()?;
    pair.down()
}

/// Whoever is left changes what is wanted once the other one is off, and not before; that one has it when it is back.
fn changed_alone(ctx: &mut Ctx) -> Result<()> {
    let pair = Pair::up(ctx)?;
    let (held, other) = pair.roles()?;
    let node = pair.lab.node(&other)?;
    let standby = || node.output("ringbeat", &["node", "standby", &held]);
    pair.lab.crash(&held)?;
    let requested = wait("it is to be fenced", || Ok(pair.fence.wants(&held)));
    let refused = standby()?;
    ensure!(
        !refused.status.success(),
        Broken(format!("the other one may have changed it, too: {refused:?}"))
    );
    requested?;
    pair.fence.let_go(&held)?;
    pair.serves(&other)?;
    wait("it is changed", || Ok(standby()?.status.success()))?;
    pair.comes_back(&held)?;
    let back = pair.lab.node(&held)?;
    wait("the change is there", || {
        Ok(client(&back)?.state(None)?.value.is_some_and(|wanted| wanted.contains("standby = true")))
    })?;
    pair.judge()?;
    pair.down()
}

/// The idle one dies. Nothing is done while the device is asked, and what it answers is acted on.
fn with_a_device(ctx: &mut Ctx) -> Result<()> {
    let pair =
        Pair::under(ctx, "device.votes = 1\ndevice.timeout_ms = 60000\ndevice.sync_timeout_ms = 60000", "")?;
    let (held, other) = pair.roles()?;
    let node = pair.lab.node(&held)?;
    let says = |word| {
        let view = client(&node)?.quorum()?.view.context("no view")?;
        node.output("ringbeat", &["quorum", "device", word, "--view", &view.epoch.to_string()])
    };
    pair.lab.crash(&other)?;
    wait("it is alone", || Ok(!client(&node)?.quorum()?.quorate))?;
    let stayed = stays(&pair.lab, &Some(held.clone()));
    ensure!(!pair.fence.wants(&other), Broken("it fences without a quorum".to_owned()));
    stayed?;
    says("yes")?;
    wait("the other one is to be fenced", || Ok(pair.fence.wants(&other)))?;
    pair.fence.let_go(&other)?;
    stays(&pair.lab, &Some(held.clone()))?;
    says("no")?;
    wait_or_broken("it stops", || Ok(answers(&pair.lab)?.is_none()))?;
    pair.down()
}
