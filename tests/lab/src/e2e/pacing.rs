//! Who sends the probes and when, and what wakes a daemon at rest.

use std::{
    fs,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_common::pacing::PacerState;

use super::{
    ALL, Ctx, TIMEOUT, Test,
    address::{AWAY_MS, holder, patient, whole},
    expect::{Ears, PATIENCE, all_up, client, cluster, edge, wait},
    state::shell,
    views::configure,
};
use crate::{Lab, LabSpec, Node, StartOptions};

pub(super) const TESTS: &[Test] = &[
    Test { name: "pacing/kernel", needs: ALL, timeout: TIMEOUT, run: kernel },
    Test { name: "pacing/restart_and_reload", needs: ALL, timeout: TIMEOUT, run: restart_and_reload },
    Test { name: "pacing/ipv6_to_a_socket", needs: ALL, timeout: TIMEOUT, run: ipv6_to_a_socket },
    Test { name: "pacing/routine_messages", needs: ALL, timeout: TIMEOUT, run: routine_messages },
];

const INTERVAL_NS: u64 = 5_000_000;
const WINDOW: Duration = Duration::from_millis(400);
const LOOP: &str = "$(ls /sys/class/net | grep rbpace)";

fn paced(ctx: &Ctx) -> LabSpec {
    LabSpec {
        links: 1,
        cluster_extra: [("kernel_pacing".to_owned(), "true".to_owned())].into(),
        ..ctx.spec()
    }
}

/// How often a thread of the daemon has gone to sleep.
fn sleeps(node: &Node<'_>, thread: &str) -> Result<u64> {
    let tasks = fs::read_dir(format!("/proc/{}/task", node.daemon()?.context("no daemon")?.pid))?.flatten();
    let mut texts = tasks.filter_map(|it| fs::read_to_string(it.path().join("status")).ok());
    let text: String =
        texts.find(|it| it.starts_with(&format!("Name:\t{thread}\n"))).context("no such thread")?;
    Ok(text
        .lines()
        .find_map(|it| it.strip_prefix("voluntary_ctxt_switches:\t"))
        .context("no count")?
        .parse()?)
}

/// Waits until n2 answers a probe of n1 in each interval, and n1's thread sleeps or does not.
fn is_probed(lab: &Lab, by_kernel: bool) -> Result<()> {
    let n1 = lab.node("n1")?;
    let counts = || anyhow::Ok((edge(&n1, 0, "n2")?.answered, sleeps(&n1, "ringbeat-probe")?));
    wait(if by_kernel { "the kernel probes" } else { "the thread probes" }, || {
        let (before, began) = (counts()?, Instant::now());
        sleep(WINDOW);
        let (after, beats) = (counts()?, began.elapsed().as_nanos() as u64 / INTERVAL_NS);
        Ok((after.0 - before.0).abs_diff(beats) < beats / 10
            && (after.1 - before.1 < beats / 10) == by_kernel)
    })
}

fn kernel(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, paced(ctx))?;
    let n1 = lab.node("n1")?;
    is_probed(&lab, true)?;
    let beat_ns = |name: &str| anyhow::Ok(lab.node(name)?.pinned::<PacerState>("PACER")?.copy(0).beat_ns);
    for name in ["n2", "n3"] {
        wait("the beats are aligned", || {
            Ok((beat_ns(name)?.abs_diff(beat_ns("n1")?) + INTERVAL_NS / 10) % INTERVAL_NS < INTERVAL_NS / 5)
        })?;
    }
    ctx.step("the thread stands in for a broken loop");
    let mut ears = Ears::on(&lab, &["n1", "n2"])?;
    shell(&n1, &format!("ip link set {LOOP} down"))?;
    is_probed(&lab, false)?;
    shell(&n1, &format!("ip link set {LOOP} up"))?;
    is_probed(&lab, true)?;
    ears.told_only(&[], &[])?;
    ensure!(super::expect::link(&n1, 0)?.beats_skipped > 0, "the loop's gap was not counted");
    ctx.step("a stalled holder is replaced, and a dead one leaves no loop");
    whole(&lab)?;
    let held = lab.node(&holder(&lab)?)?;
    let other = lab.nodes().find(|it| it.name() != held.name()).context("no other node")?;
    held.pause()?;
    wait("the address moves", || {
        Ok(super::expect::status(&other)?.addresses[0].holder.as_ref().is_some_and(|it| it != held.name()))
    })?;
    held.kill()?;
    wait("the loop is gone", || Ok(shell(&held, &format!("test -z \"{LOOP}\"")).is_ok()))?;
    lab.down()
}

fn restart_and_reload(ctx: &mut Ctx) -> Result<()> {
    let mut spec = paced(ctx);
    patient(&mut spec);
    let lab = cluster(ctx, spec)?;
    let n1 = lab.node("n1")?;
    is_probed(&lab, true)?;
    let mut ears = Ears::on(&lab, &["n2"])?;
    client(&n1)?.handover(AWAY_MS - 1000)?;
    n1.stop(PATIENCE)?;
    n1.start(&StartOptions::default())?;
    n1.wait_ready(PATIENCE)?;
    ensure!(super::expect::status(&n1)?.adopted.is_some(), "the restart was not graceful");
    is_probed(&lab, true)?;
    ctx.step("a count of 3 ends the loop, and a count of 4 brings it back");
    for (old, new, loops) in [
        ("profile = \"lan\"", "interval_us = 20000\ncount = 3", 0),
        ("interval_us = 20000\ncount = 3", "profile = \"lan\"", 1),
    ] {
        for node in lab.nodes() {
            configure(&node, |text| {
                let lines: Vec<&str> = text.lines().filter(|it| !it.starts_with("version =")).collect();
                lines
                    .join("\n")
                    .replace(old, new)
                    .replace("[cluster]\n", &format!("[cluster]\nversion = {}\n", 2 + loops))
            })?;
            client(&node)?.reload(false)?;
        }
        wait("the loop follows", || {
            Ok(shell(&n1, &format!("set -- $(echo {LOOP}); test $# = {loops}")).is_ok())
        })?;
        sleep(WINDOW);
    }
    is_probed(&lab, true)?;
    ensure!(ears.of("n2")?.told()?.iter().all(|it| it.kind != "peer_down"), "n2 has lost a peer");
    lab.down()
}

/// Only a socket verifies the UDP checksum and the destination of the copies.
fn ipv6_to_a_socket(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(LabSpec { nodes: 2, ipv6: true, without: "tcx".to_owned(), ..paced(ctx) })?;
    configure(&lab.node("n2")?, |text| text.replace("[cluster]\n", "[cluster]\ndatapath = 'socket'\n"))?;
    lab.start_all()?;
    all_up(&lab)?;
    is_probed(&lab, true)?;
    ctx.step("the copies follow a new MAC address within the timeout");
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    shell(&n2, "echo 1 >/proc/sys/net/ipv6/conf/hb0/ndisc_notify")?;
    let lost = || edge(&n1, 0, "n2").map(|it| it.sent.saturating_sub(it.answered));
    let before: u64 = lost()?;
    for last in 1..=6 {
        shell(&n2, &format!("ip link set hb0 address 02:00:00:77:00:0{last}"))?;
        sleep(Duration::from_millis(230));
    }
    let lost: u64 = lost()?.saturating_sub(before);
    ensure!(lost < 40, "{lost} probes went to old addresses");
    lab.down()
}

/// Five peers send about 40 messages a second, and the main loop has about 30 rounds of its own.
fn routine_messages(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(
        ctx,
        LabSpec { nodes: 6, links: 1, profile: "wan".to_owned(), addresses: Vec::new(), ..ctx.spec() },
    )?;
    whole(&lab)?;
    let n1 = lab.node("n1")?;
    let view = super::expect::status(&n1)?.view;
    wait("the main loop sleeps through routine messages", || {
        let before: u64 = sleeps(&n1, "ringbeatd")?;
        sleep(Duration::from_secs(2));
        Ok(sleeps(&n1, "ringbeatd")? - before < 70)
    })?;
    ensure!(super::expect::status(&n1)?.view == view, "the view has changed");
    lab.down()
}
