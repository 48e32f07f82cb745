//! Kernels that lack a feature, as the lab's daemon plays them, and the daemon under a service manager.
//!
//! The virtual machines run the real kernels; here each missing feature meets the faults and the two-holder check.

use std::{fs, os::unix::net::UnixDatagram, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{
    Cut, Lab, LabSpec, Node, ProcessState, StartOptions,
    bench::failover::{Scenario, run_in, services::apply},
    web::{PROCESS, ask, shop},
};
use rustix::process::Signal;

use crate::{
    ALL, ALONE, Broken, Ctx, Test,
    support::{
        commands::{command, shell},
        expect::{PATIENCE, all_up, cluster, link, status, wait, wait_or_broken},
        floating_ip::{ADDRESS, runs},
        resources::{LONG, answers, stays},
    },
};

macro_rules! test {
    ($name:literal, $run:expr) => {
        Test { name: concat!("kernels/", $name), needs: ALL, timeout: LONG, run: $run }
    };
}

/// Runs alone, because two real-time probers at full rate leave other tests no CPU time.
macro_rules! fault {
    ($name:literal, $features:expr, $scenario:expr) => {
        Test { needs: ALONE, ..test!($name, |ctx| one_holder(ctx, $features, $scenario)) }
    };
}

/// What these kernels lack.
const LINUX_5_10: &str = "bpf_atomics,xdp_frags,bpf_timer,tcx";
const LINUX_5_14: &str = "xdp_frags,bpf_timer,tcx";

pub(super) const TESTS: &[Test] = &[
    fault!("no_atomics_holder_killed", LINUX_5_10, Scenario::Kill),
    fault!("no_atomics_holder_frozen", LINUX_5_10, Scenario::Freeze),
    fault!("no_timer_holder_cut", LINUX_5_14, Scenario::Cut),
    test!("no_timer_keeps_xdp", no_timer_keeps_xdp),
    test!("restart_signal_without_a_timer", |ctx| restart_signal(ctx, LINUX_5_14)),
    fault!("no_xdp_no_tcx_holder_cut", "xdp,tcx,crash_evidence", Scenario::Cut),
    fault!("no_xdp_holder_restarted_at_once", "xdp", Scenario::Restart),
    fault!("no_tcx_holder_killed", "tcx", Scenario::Kill),
    fault!("no_tcx_holder_frozen", "tcx", Scenario::FreezeAll),
    test!("no_crash_evidence", no_crash_evidence),
    test!("no_xdp_serves", no_xdp_serves),
    test!("no_gate_is_refused", no_gate_is_refused),
    test!("deleted_filters_return", deleted_filters_return),
    test!("gate_stays_in_front", gate_stays_in_front),
    test!("container_ports_keep_their_qdisc", container_ports_keep_their_qdisc),
    test!("restart_signal", |ctx| restart_signal(ctx, "")),
    test!("restart_signal_on_a_lesser_kernel", |ctx| restart_signal(ctx, "tcx,crash_evidence")),
    test!("restart_signal_falls_back", restart_signal_falls_back),
    test!("services_have_no_real_time_limits", no_real_time_limits),
];

pub(super) fn without(ctx: &Ctx, features: &str) -> LabSpec {
    LabSpec { without: features.to_owned(), ..ctx.spec() }
}

/// A cluster that serves the web shop.
fn serving(ctx: &Ctx, spec: LabSpec) -> Result<Lab> {
    let lab = cluster(ctx, LabSpec { addresses: Vec::new(), ..spec })?;
    apply(&lab.node("n1")?, &shop()?)?;
    wait("the service answers", || Ok(answers(&lab)?.is_some()))?;
    Ok(lab)
}

fn doctor_says(node: &Node<'_>, line: &str) -> Result<()> {
    let (_, said) = command(node, &["doctor"])?;
    ensure!(said.contains(line), "doctor does not say {line:?}: {said}");
    Ok(())
}

fn one_holder(ctx: &Ctx, features: &str, scenario: Scenario) -> Result<()> {
    let seen = run_in(without(ctx, features), scenario, runs(), false)?;
    ensure!(seen.double_answers == 0, Broken(format!("two nodes served the address: {:?}", seen.wrong)));
    ensure!(seen.missed == 0, "no node took over in {} runs", seen.missed);
    Ok(())
}

/// A thread finds late peers, a lapsed lease and the faults of a test session.
fn no_timer_keeps_xdp(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, without(ctx, LINUX_5_14))?;
    crate::support::floating_ip::whole(&lab)?;
    let n1 = lab.node("n1")?;
    ensure!(link(&n1, 0)?.mode.name() == "native", "XDP is lost, too");
    doctor_says(&n1, "kernel: ok: bpf_timer: missing, so a thread checks")?;
    let (code, said) = command(&n1, &["bench", "--runs", "3"])?;
    ensure!(code == 0, "{said}");
    lab.cut(&Cut::node("n1"))?;
    for kind in ["peer_down", "lease_lost"] {
        wait(kind, || Ok(command(&n1, &["events", "--kind", kind])?.1.contains(kind)))?;
    }
    lab.down()
}

/// XDP stays, and a dead daemon is detected as a stalled one is.
fn no_crash_evidence(ctx: &mut Ctx) -> Result<()> {
    let lab = serving(ctx, without(ctx, "crash_evidence"))?;
    let held = answers(&lab)?.context("a node answers")?;
    let node = lab.node(&held)?;
    ensure!(link(&node, 0)?.mode.name() == "native", "XDP is lost, too");
    doctor_says(&node, "kernel: warning: crash_evidence: missing, so a dead daemon is detected by timeout")?;
    doctor_says(&node, "kernel: ok: graceful_restart: available")?;
    node.kill()?;
    wait("another node answers", || Ok(answers(&lab)?.is_some_and(|node| node != held)))?;
    stays(&lab, &answers(&lab)?)?;
    lab.down()
}

/// Sockets carry the heartbeats, and an address with its service fails over all the same.
fn no_xdp_serves(ctx: &mut Ctx) -> Result<()> {
    let lab = serving(ctx, without(ctx, "xdp"))?;
    let held = answers(&lab)?.context("a node answers")?;
    let node = lab.node(&held)?;
    ensure!(link(&node, 0)?.mode.name() == "socket", "{:?}", link(&node, 0)?);
    doctor_says(&node, "kernel: warning: xdp: missing, so heartbeats use sockets")?;
    doctor_says(&node, "kernel: ok: address_gate: available")?;
    ensure!(command(&node, &["handover"])?.0 != 0, "sockets cannot answer while no daemon runs");
    lab.crash(&held)?;
    wait("another node answers", || Ok(answers(&lab)?.is_some_and(|node| node != held)))?;
    lab.down()
}

fn no_gate_is_refused(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, LabSpec { addresses: Vec::new(), ..without(ctx, "address_gate") })?;
    let n1 = lab.node("n1")?;
    crate::support::floating_ip::whole(&lab)?;
    let (code, said) = crate::support::config_apply::command(&n1, &shop()?, &[])?;
    let reason = "address: this node cannot hold a floating IP: program gate_local";
    ensure!(code != 0 && said.contains(reason) && !said.contains("web:"), "{code}: {said}");
    ensure!(link(&n1, 0)?.mode.name() == "native", "XDP is lost, too");
    lab.down()
}

fn filters(node: &Node<'_>, interface: &str) -> Result<String> {
    let script = format!("tc filter show dev {interface} ingress; tc filter show dev {interface} egress");
    Ok(String::from_utf8_lossy(&node.output("sh", &["-c", &script])?.stdout).into_owned())
}

/// Classic tc filters can be deleted, unlike tcx links.
fn deleted_filters_return(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, without(ctx, "tcx"))?;
    crate::support::floating_ip::whole(&lab)?;
    let held = crate::support::floating_ip::holder(&lab)?;
    let node = lab.node(&held)?;
    shell(&node, "tc qdisc del dev svc0 clsact && tc qdisc del dev hb0 clsact")?;
    wait("the filters are back", || {
        let (service, heartbeat) = (filters(&node, "svc0")?, filters(&node, "hb0")?);
        Ok(["gate_in", "gate_out"].iter().all(|it| service.contains(it))
            && heartbeat.contains("ringbeat:egress"))
    })?;

    ctx.step("an ingress qdisc keeps the gate away: the address has to go");
    node.pause()?;
    shell(&node, "tc qdisc del dev svc0 clsact && tc qdisc add dev svc0 ingress")?;
    node.resume()?;
    wait("it says why", || {
        Ok(status(&node)?.addresses[0].error.as_ref().is_some_and(|why| why.contains("`ingress` qdisc")))
    })?;
    wait("another node holds it", || Ok(crate::support::floating_ip::holder(&lab)? != held))?;

    ctx.step("the next holder is frozen and cut off: its filters close");
    let next = crate::support::floating_ip::holder(&lab)?;
    let other = lab.nodes().find(|it| it.name() != held && it.name() != next).context("a third node")?;
    lab.node(&next)?.pause()?;
    lab.cut(&Cut::node(&next))?;
    other.stop(PATIENCE)?;
    wait_or_broken("the address is silent", || {
        Ok(!crate::support::floating_ip::answers(&lab.client(), ADDRESS)?)
    })?;
    for interface in ["svc0", "hb0", "hb1"] {
        let left = filters(&other, interface)?;
        ensure!(!left.contains("ringbeat"), "a clean stop leaves filters on {interface}: {left}");
    }
    lab.down()
}

/// Within one priority the newest filter runs first, and this one accepts every packet, as Cilium's does.
fn gate_stays_in_front(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, without(ctx, "tcx"))?;
    crate::support::floating_ip::whole(&lab)?;
    let node = lab.node(&crate::support::floating_ip::holder(&lab)?)?;
    for hook in ["ingress", "egress"] {
        shell(
            &node,
            &format!(
                "tc filter add dev svc0 {hook} protocol all prio 1 handle 1 bpf bytecode '1,6 0 0 0' da"
            ),
        )?;
        wait("the other filter is the last", || {
            let listed = crate::support::commands::output(&node, &format!("tc filter show dev svc0 {hook}"))?;
            Ok(listed
                .lines()
                .rfind(|line| line.contains("handle"))
                .is_some_and(|line| line.contains("bytecode")))
        })?;
    }
    ensure!(crate::support::floating_ip::answers(&lab.client(), ADDRESS)?, "the address is silent");
    // The address stays on the interface, so only the gate can silence it.
    for other in lab.nodes() {
        other.kill()?;
    }
    wait_or_broken("the address is silent", || {
        Ok(!crate::support::floating_ip::answers(&lab.client(), ADDRESS)?)
    })?;
    lab.down()
}

/// A container's bandwidth limit needs the place that `clsact` would take.
fn container_ports_keep_their_qdisc(ctx: &mut Ctx) -> Result<()> {
    let lab = serving(ctx, without(ctx, "tcx"))?;
    let held = answers(&lab)?.context("a node answers")?;
    for node in lab.nodes() {
        shell(
            &node,
            "ip link add pod up type veth peer name inside && sleep 0.3 && tc qdisc add dev pod ingress",
        )?;
    }
    lab.crash(&held)?;
    wait("another node answers", || Ok(answers(&lab)?.is_some_and(|node| node != held)))?;
    lab.down()
}

/// What `systemctl restart` does to a unit of `Type=notify`, with a socket of the test's in the place of systemd's.
fn restart_signal(ctx: &Ctx, features: &str) -> Result<()> {
    let lab = Lab::up(LabSpec { addresses: Vec::new(), ..without(ctx, features) })?;
    let options = as_notify_unit();
    let mut managers = Vec::new();
    for node in lab.nodes() {
        managers.push(UnixDatagram::bind(node.root()?.join("run/notify"))?);
        node.start(&options)?;
    }
    all_up(&lab)?;
    apply(&lab.node("n1")?, &shop()?)?;
    wait("the service answers", || Ok(answers(&lab)?.is_some()))?;
    let (held, process) = (answers(&lab)?, ask(&lab, PROCESS)?);
    let node = lab.node(held.as_deref().context("a node answers")?)?;
    let manager = &managers[usize::from(node.id()?) - 1];
    manager.set_read_timeout(Some(PATIENCE))?;
    // The watchdog's 400 ms are extended by `daemon_stall_ms`, for which the peers wait.
    for wanted in ["READY=1\n", "WATCHDOG_USEC=1400000\n", "WATCHDOG=1\n"] {
        let mut said = [0; 64];
        let mut length = manager.recv(&mut said)?;
        while said.starts_with(b"STATUS=") {
            length = manager.recv(&mut said)?;
        }
        ensure!(&said[..length] == wanted.as_bytes(), "{:?}, not {wanted:?}", String::from_utf8_lossy(&said));
    }
    drop(managers);

    node.signal(Signal::HUP)?;
    wait("SIGHUP reloads", || Ok(node.log_tail(200)?.contains("reloaded version 1")))?;
    node.signal(Signal::INT)?;
    wait("the daemon exits", || Ok(node.daemon_state()? == ProcessState::Dead))?;
    // Longer than `daemon_stall_ms`, as after an upgrade on a busy machine.
    std::thread::sleep(Duration::from_secs(3));
    ensure!(ask(&lab, PROCESS)?.is_none_or(|it| Some(it) == process), "the service has moved");
    node.start(&options)?;
    node.wait_ready(PATIENCE)?;
    ensure!(status(&node)?.adopted.is_some(), "it was no graceful restart");
    wait("the cluster is at rest", || crate::support::resources::is_at_rest(&node))?;
    stays(&lab, &held)?;
    wait("the same process serves", || Ok(ask(&lab, PROCESS)? == process))?;
    lab.down()
}

fn as_notify_unit() -> StartOptions {
    let script = "NOTIFY_SOCKET=/run/notify WATCHDOG_USEC=400000 WATCHDOG_PID=$$ exec \"$@\"";
    StartOptions { prefix: ["sh", "-c", script, "-"].map(str::to_owned).to_vec(), ..StartOptions::default() }
}

/// A restart that no daemon could complete is a clean shutdown: peers must not take the node for failed.
fn restart_signal_falls_back(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, LabSpec { links: 1, ..ctx.spec() })?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let file = n2.etc().join("ringbeat.toml");
    let good = fs::read_to_string(&file)?;
    n2.stop(PATIENCE)?;
    let to_loopback = "ip address del 10.77.0.2/24 dev hb0 && ip address add 10.77.0.2/32 dev lo && ip route add 10.77.0.0/24 dev hb0";
    for (text, network, reason) in [
        (good.replace("[cluster]", "[cluster"), "true", "would refuse to start"),
        (good.replace("[[link]]", "[[link]]\nport = 6000"), "true", "a link has changed"),
        (good.replace("[cluster]", "[cluster]\ndatapath = 'socket'"), "true", "the datapath has changed"),
        (good.replace("interface = \"hb0\"", ""), to_loopback, "answered only on sockets"),
    ] {
        ctx.step(reason);
        fs::write(&file, if network == "true" { &good } else { &text })?;
        shell(&n2, network)?;
        n2.start(&as_notify_unit())?;
        n2.wait_ready(PATIENCE)?;
        crate::support::floating_ip::whole(&lab)?;
        fs::write(&file, &text)?;
        n2.signal(Signal::INT)?;
        wait("the daemon exits", || Ok(n2.daemon_state()? == ProcessState::Dead))?;
        ensure!(n2.log_tail(40)?.contains(reason), "{}", n2.log_tail(40)?);
        crate::support::expect::is_called(&n1, "n2", "left")?;
    }
    lab.down()
}

fn no_real_time_limits(ctx: &mut Ctx) -> Result<()> {
    let lab = serving(ctx, ctx.spec())?;
    let node = lab.node(&answers(&lab)?.context("a node answers")?)?;
    let limit = |path: std::path::PathBuf| -> Result<Vec<String>> {
        let limits = fs::read_to_string(path)?;
        let line = limits.lines().find_map(|line| line.strip_prefix("Max realtime timeout"));
        Ok(line.context("no such limit")?.split_whitespace().take(2).map(str::to_owned).collect())
    };
    let daemon = node.daemon()?.context("a daemon")?.pid;
    ensure!(limit(format!("/proc/{daemon}/limits").into())?[0] == "800000", "the daemon has no budget");
    let service = ask(&lab, PROCESS)?.context("the service answers")?;
    let inherited = limit(node.root()?.join(format!("proc/{service}/limits")))?;
    ensure!(inherited == limit("/proc/self/limits".into())?, "the service has {inherited:?}");
    lab.down()
}
