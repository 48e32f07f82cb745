//! When probes are sent, and what wakes a daemon at rest.

use std::{
    fs,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_common::frame::Kind;
use ringbeat_lab::{Lab, LabSpec, Node, StartOptions};

use crate::{
    ALL, Ctx, TIMEOUT, Test,
    support::{
        commands::shell,
        expect::{Ears, PATIENCE, all_up, client, cluster, edge, logs, wait},
        floating_ip::{AWAY_MS, holder, patient, whole},
        forge::record,
        node_config::configure,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "pacing/aligned_beats", needs: ALL, timeout: TIMEOUT, run: aligned_beats },
    Test { name: "pacing/obsolete_key", needs: ALL, timeout: TIMEOUT, run: obsolete_key },
    Test { name: "pacing/ipv6_to_a_socket", needs: ALL, timeout: TIMEOUT, run: ipv6_to_a_socket },
    Test { name: "pacing/routine_messages", needs: ALL, timeout: TIMEOUT, run: routine_messages },
    Test { name: "pacing/rest", needs: ALL, timeout: TIMEOUT, run: rest },
];

const INTERVAL_NS: u64 = 5_000_000;
const WINDOW: Duration = Duration::from_millis(400);

/// How often the daemon's threads with the chosen names have gone to sleep.
fn sleeps(node: &Node<'_>, is_chosen: impl Fn(&str) -> bool) -> Result<u64> {
    let tasks = fs::read_dir(format!("/proc/{}/task", node.daemon()?.context("no daemon")?.pid))?.flatten();
    let count = |text: String| -> Option<u64> {
        let field = |name: &str| text.lines().find_map(|it| it.strip_prefix(name));
        field("Name:\t").filter(|name| is_chosen(name))?;
        field("voluntary_ctxt_switches:\t")?.parse().ok()
    };
    let texts = tasks.filter_map(|it| fs::read_to_string(it.path().join("status")).ok());
    texts.filter_map(count).reduce(|sum, count| sum + count).context("no such thread")
}

/// Waits until n2 answers a probe of n1 in each interval.
fn is_probed(lab: &Lab) -> Result<()> {
    let n1 = lab.node("n1")?;
    wait("n1 probes once an interval", || {
        let before: u64 = edge(&n1, 0, "n2")?.answered;
        let began = Instant::now();
        sleep(WINDOW);
        let answered: u64 = edge(&n1, 0, "n2")?.answered - before;
        let beats: u64 = began.elapsed().as_nanos() as u64 / INTERVAL_NS;
        Ok(answered.abs_diff(beats) < beats / 10)
    })
}

/// When the node's probes left it, during a short capture.
fn departures_ns(node: &Node<'_>) -> Result<Vec<u64>> {
    let ((), frames) = record(&node.packets("hb0")?, || {
        sleep(WINDOW / 4);
        Ok(())
    })?;
    let mac: [u8; 6] = node.mac(0)?;
    let probes =
        frames.iter().filter(|(frame, packet)| frame.kind() == Kind::Probe as u8 && packet[6..12] == mac);
    Ok(probes.map(|(frame, _)| frame.stamp()).collect())
}

/// Waits until most probes of each other node leave within a tenth of an interval of n1's beat.
fn are_aligned(lab: &Lab) -> Result<()> {
    for node in lab.nodes().skip(1) {
        wait(&format!("{} follows the beat of n1", node.name()), || {
            let leader_ns: u64 = *departures_ns(&lab.node("n1")?)?.last().context("n1 sends no probe")?;
            let is_in_step =
                |at_ns: &&u64| (**at_ns - leader_ns + INTERVAL_NS / 10) % INTERVAL_NS < INTERVAL_NS / 5;
            let departures: Vec<u64> = departures_ns(&node)?;
            Ok(2 * departures.iter().filter(is_in_step).count() > departures.len())
        })?;
    }
    Ok(())
}

fn aligned_beats(ctx: &mut Ctx) -> Result<()> {
    let mut spec = LabSpec { links: 1, ..ctx.spec() };
    patient(&mut spec);
    let lab = cluster(ctx, spec)?;
    are_aligned(&lab)?;
    ctx.step("the leader's next daemon has another phase");
    let n1 = lab.node("n1")?;
    let mut ears = Ears::on(&lab, &["n2"])?;
    client(&n1)?.handover(AWAY_MS - 1000)?;
    n1.stop(PATIENCE)?;
    n1.start(&StartOptions::default())?;
    n1.wait_ready(PATIENCE)?;
    ensure!(crate::support::expect::status(&n1)?.adopted.is_some(), "the restart was not graceful");
    is_probed(&lab)?;
    are_aligned(&lab)?;
    ensure!(ears.of("n2")?.told()?.iter().all(|event| event.kind != "peer_down"), "n2 has lost a peer");
    lab.down()
}

/// The daemon, `config check` and a reload warn of `kernel_pacing`, and following the advice needs no restart.
fn obsolete_key(ctx: &mut Ctx) -> Result<()> {
    const WARNING: &str = "`kernel_pacing` has no effect";
    let cluster_extra = [("kernel_pacing".to_owned(), "true".to_owned())].into();
    let lab = cluster(ctx, LabSpec { links: 1, cluster_extra, ..ctx.spec() })?;
    let n1 = lab.node("n1")?;
    is_probed(&lab)?;
    logs(&n1, WARNING)?;
    let check = n1.output("ringbeat", &["config", "check"])?;
    ensure!(check.status.success() && String::from_utf8_lossy(&check.stderr).contains(WARNING), "{check:?}");
    let reload = client(&n1)?.reload(false)?;
    ensure!(reload.warnings.concat().contains(WARNING), "{reload:?}");
    ctx.step("the key is removed");
    configure(&n1, |text| text.replace("kernel_pacing = true\n", ""))?;
    let reload = client(&n1)?.reload(false)?;
    ensure!(reload.warnings.is_empty() && reload.needs_restart.is_empty(), "{reload:?}");
    whole(&lab)?;
    lab.down()
}

/// Only a socket verifies the UDP checksum and the destination of a probe.
fn ipv6_to_a_socket(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(LabSpec { nodes: 2, links: 1, ipv6: true, without: "tcx".to_owned(), ..ctx.spec() })?;
    configure(&lab.node("n2")?, |text| text.replace("[cluster]\n", "[cluster]\ndatapath = 'socket'\n"))?;
    lab.start_all()?;
    all_up(&lab)?;
    is_probed(&lab)?;
    ctx.step("the probes follow a new MAC address within the timeout");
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

/// Five peers send about 40 messages a second, and the main loop has about 30 wake-ups of its own.
fn routine_messages(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(
        ctx,
        LabSpec { nodes: 6, links: 1, profile: "wan".to_owned(), addresses: Vec::new(), ..ctx.spec() },
    )?;
    whole(&lab)?;
    let n1 = lab.node("n1")?;
    let view = crate::support::expect::status(&n1)?.view;
    wait("the main loop sleeps through routine messages", || {
        let before: u64 = sleeps(&n1, |name| name == "ringbeatd")?;
        sleep(Duration::from_secs(2));
        Ok(sleeps(&n1, |name| name == "ringbeatd")? - before < 70)
    })?;
    ensure!(crate::support::expect::status(&n1)?.view == view, "the view has changed");
    lab.down()
}

/// The wake-ups in a second of a node that holds a floating IP, at a timeout of 500 ms.
fn rest(ctx: &mut Ctx) -> Result<()> {
    const NAMES: [&str; 5] = ["heartbeats", "main loop", "resets", "all other threads", "kernel timer"];
    const LIMITS: [u64; 5] = [11, 35, 1, 25, 22];
    const THREADS: [&str; 3] = ["ringbeat-probe", "ringbeatd", "ringbeat-reset"];
    let lab = cluster(ctx, LabSpec { links: 1, profile: "wan".to_owned(), ..ctx.spec() })?;
    whole(&lab)?;
    let node = lab.node(&holder(&lab)?)?;
    let count = || -> Result<[u64; 5]> {
        let [probe, main, reset] = THREADS.map(|thread| sleeps(&node, |name| name == thread));
        let others: u64 = sleeps(&node, |name| !THREADS.contains(&name))?;
        Ok([probe?, main?, reset?, others, client(&node)?.stats()?.ticks])
    };
    wait("the node is at rest", || {
        let (began, before) = (Instant::now(), count()?);
        sleep(Duration::from_secs(3));
        let after: [u64; 5] = count()?;
        let elapsed_ms: u64 = began.elapsed().as_millis() as u64;
        let rates: [u64; 5] =
            std::array::from_fn(|at| after[at].saturating_sub(before[at]) * 1000 / elapsed_ms);
        ctx.step(&format!("in a second: {:?}", NAMES.iter().zip(rates).collect::<Vec<_>>()));
        Ok(rates.iter().zip(LIMITS).all(|(rate, limit)| *rate <= limit))
    })?;
    lab.down()
}
