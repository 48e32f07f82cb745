//! The profile `guest`: a crash fails over after half a second, a pause moves nothing, and a file without a timeout gets the profile.

use std::{
    fs,
    io::{Read as _, Write as _},
    net::{TcpListener, TcpStream},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::PauseWaitReport;
use ringbeat_lab::{
    Cut, Lab, LabSpec, Links, Node, StartOptions,
    bench::failover::{series::changed_since, services::apply},
    boottime_ns, web,
};

use crate::{
    ALL, ALONE, Ctx, Test,
    support::{
        commands::{prints, ringbeat},
        expect::{PATIENCE, all_up, link, quiet, status, wait},
        floating_ip::{ADDRESS, holder, whole},
        holder_watch::Watch,
        node_config::{configure, hand_over},
        pinger::Pinger,
        resources::{LONG, answers, is_at_rest},
    },
};

/// Those that time a pause or an outage run alone, because another lab's interfaces delay the adding of an address.
pub(super) const TESTS: &[Test] = &[
    Test { name: "guests/short_pause_and_crash", needs: ALONE, timeout: LONG, run: short_pause_and_crash },
    Test { name: "guests/learned_wait", needs: ALONE, timeout: LONG, run: learned_wait },
    Test { name: "guests/history", needs: ALL, timeout: LONG, run: history },
    Test { name: "guests/slow_hypervisor", needs: ALONE, timeout: LONG, run: slow_hypervisor },
    Test { name: "guests/set_timeout_stays", needs: ALL, timeout: LONG, run: set_timeout_stays },
    Test { name: "guests/one_guest_in_a_new_cluster", needs: ALL, timeout: LONG, run: one_guest_at_first },
    Test { name: "guests/one_guest_in_a_running_cluster", needs: ALONE, timeout: LONG, run: one_guest_later },
];

/// Virtual machines whose files set no timeout.
fn spec(ctx: &Ctx, hypervisor: &str) -> LabSpec {
    LabSpec { profile: LabSpec::UNSET.to_owned(), hypervisor: Some(hypervisor.to_owned()), ..ctx.spec() }
}

/// A cluster with an `[[address]]` and the web server behind an `address` resource.
fn serving(ctx: &Ctx, spec: LabSpec) -> Result<Lab> {
    let lab = ctx.running(spec)?;
    all_up(&lab)?;
    whole(&lab)?;
    apply(&lab.node("n1")?, &web::shop()?)?;
    wait("the web server answers on n1", || Ok(answers(&lab)?.is_some_and(|node| node == "n1")))?;
    ensure!(holder(&lab)? == "n1", "n1 does not hold the [[address]]");
    wait("nothing is left to do", || is_at_rest(&lab.node("n1")?))?;
    Ok(lab)
}

/// No process of the node runs, and no frame passes, for so long. Returns when the cluster is whole again.
fn pause(lab: &Lab, name: &str, length_ms: u64) -> Result<()> {
    let node = lab.node(name)?;
    let begin_ns = lab.cut(&Cut::node(name).links(Links::All))?;
    node.freeze()?;
    thread::sleep(
        Duration::from_millis(length_ms).saturating_sub(Duration::from_nanos(boottime_ns() - begin_ns)),
    );
    lab.heal(None)?;
    node.thaw()?;
    all_up(lab)?;
    whole(lab)
}

fn pause_wait(node: &Node<'_>) -> Result<PauseWaitReport> {
    status(node)?.pause_wait.with_context(|| format!("{} does not have the profile guest", node.name()))
}

fn all_wait(lab: &Lab, is_wanted: impl Fn(u32) -> bool) -> Result<()> {
    lab.nodes().try_for_each(|node| {
        wait(&format!("{} has the wait", node.name()), || Ok(is_wanted(pause_wait(&node)?.wait_ms)))
            .with_context(|| format!("{:?}", pause_wait(&node)))
    })
}

/// Pauses n1, and fails if it has left the view, a resource was restarted, or a connection to either floating IP is broken.
fn pause_moves_nothing(lab: &Lab, length_ms: u64) -> Result<()> {
    let n1 = lab.node("n1")?;
    let listener = n1.in_network(|| TcpListener::bind("0.0.0.0:0"))??;
    let port = listener.local_addr()?.port();
    let mut connections = Vec::new();
    for address in [ADDRESS, web::ADDRESS] {
        connections
            .push((lab.client().in_network(|| TcpStream::connect((address, port)))??, listener.accept()?.0));
    }
    let departures = || anyhow::Ok(lab.node("n2")?.log_tail(usize::MAX)?.matches("(n1 left)").count());
    let (before, begin_ns) = (departures()?, boottime_ns());
    pause(lab, "n1", length_ms)?;
    quiet();
    for (mut client, mut server) in connections {
        client.set_read_timeout(Some(PATIENCE))?;
        server.write_all(b"!")?;
        client.read_exact(&mut [0]).context("the connection is broken")?;
    }
    let changed = changed_since(lab, begin_ns)?;
    ensure!(changed.is_empty(), "a pause of {length_ms} ms has restarted {changed:?}");
    ensure!(departures()? == before, "a pause of {length_ms} ms has put n1 out of the view");
    Ok(())
}

/// Crashes n1, and returns for how long the `address` resource did not answer, in ms.
fn crash_outage_ms(lab: &Lab) -> Result<u128> {
    let mut pinger = Pinger::start(&lab.client(), web::ADDRESS.parse()?)?;
    lab.crash("n1")?;
    wait("another node answers", || Ok(answers(lab)?.is_some_and(|node| node != "n1")))?;
    Ok(pinger.outage()?.as_millis())
}

fn short_pause_and_crash(ctx: &mut Ctx) -> Result<()> {
    let lab = serving(ctx, spec(ctx, "kvm"))?;
    let (watch, n2) = (Watch::on(&lab)?, lab.node("n2")?);
    ensure!(link(&n2, 0)?.profile == "guest", "{:?}", link(&n2, 0)?);
    for _ in 0..3 {
        pause_moves_nothing(&lab, 450)?;
        ringbeat(&n2, "resource cleanup", 0)?;
        all_wait(&lab, |ms| ms == 0)?;
    }
    let outage_ms = crash_outage_ms(&lab)?;
    ctx.step(&format!("a crash has cost {outage_ms} ms"));
    watch.one_holder()?;
    ensure!(outage_ms < 900, "a crash has cost {outage_ms} ms");
    watch.judge(lab)
}

/// The pause of a standby lengthens the wait for the holder.
fn learned_wait(ctx: &mut Ctx) -> Result<()> {
    let lab = serving(ctx, spec(ctx, "kvm"))?;
    let (watch, n2) = (Watch::on(&lab)?, lab.node("n2")?);
    pause(&lab, "n3", 1200)?;
    all_wait(&lab, |ms| (1600..2100).contains(&ms))?;
    let events = ringbeat(&n2, "events", 0)?;
    ensure!(!events.contains("damped"), "n3 was held down after its pause:\n{events}");
    prints(&n2, "doctor", &["a failover waits until a node has been silent for", "n3 was paused for 1"])?;

    ctx.step("a pause within the wait");
    pause_moves_nothing(&lab, 1100)?;

    ctx.step("a crash costs the wait");
    let wait_ms = u128::from(pause_wait(&n2)?.wait_ms);
    let outage_ms = crash_outage_ms(&lab)?;
    watch.one_holder()?;
    ensure!(
        (wait_ms - 150..wait_ms + 400).contains(&outage_ms),
        "{outage_ms} ms with a wait of {wait_ms} ms"
    );
    prints(&n2, "why web", &[&format!("n1 has been silent for {wait_ms} ms, because n3 was once paused")])?;
    watch.judge(lab)
}

/// Only a pause enters the history, and only a cleanup removes it.
fn history(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(spec(ctx, "kvm"))?;
    let (n1, n2, n3) = (lab.node("n1")?, lab.node("n2")?, lab.node("n3")?);
    whole(&lab)?;

    ctx.step("a fault of the network, and a graceful restart");
    lab.cut(&Cut::node("n3"))?;
    thread::sleep(Duration::from_millis(1200));
    lab.heal(None)?;
    all_up(&lab)?;
    whole(&lab)?;
    hand_over(&n2)?;
    all_wait(&lab, |ms| ms == 0)?;

    ctx.step("a pause outlasts a crash of all nodes, and the loss of one file");
    pause(&lab, "n3", 1000)?;
    all_wait(&lab, |ms| ms > 1000)?;
    wait("all have stored it", || Ok(lab.nodes().all(|node| node.var().join("pauses").exists())))?;
    let learned = pause_wait(&n3)?.wait_ms;
    lab.nodes().try_for_each(|node| lab.turn_off(node.name()).map(drop))?;
    fs::remove_file(n2.var().join("pauses"))?;
    lab.start_all()?;
    whole(&lab)?;
    all_wait(&lab, |ms| ms == learned)?;

    ctx.step("a node that has missed the cleanup does not bring the pause back");
    n3.stop(PATIENCE)?;
    ringbeat(&n1, "resource cleanup", 0)?;
    n3.start(&StartOptions::default())?;
    whole(&lab)?;
    all_wait(&lab, |ms| ms == 0)?;
    lab.down()
}

fn slow_hypervisor(ctx: &mut Ctx) -> Result<()> {
    let lab = serving(ctx, spec(ctx, "vmware"))?;
    all_wait(&lab, |ms| ms == 1000)?;
    prints(&lab.node("n2")?, "doctor", &["silent for 1000 ms, because this hypervisor"])?;
    pause_moves_nothing(&lab, 750)?;
    lab.down()
}

fn set_timeout_stays(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { profile: "wan".to_owned(), ..spec(ctx, "vmware") })?;
    whole(&lab)?;
    pause(&lab, "n3", 1000)?;
    for node in lab.nodes() {
        ensure!(link(&node, 0)?.profile == "wan", "{:?}", link(&node, 0)?);
        ensure!(status(&node)?.pause_wait.is_none(), "{} waits for pauses", node.name());
    }
    lab.down()
}

fn all_are_guests(lab: &Lab) -> Result<()> {
    wait("all have the profile guest", || {
        lab.nodes().try_fold(true, |all, node| Ok(all && link(&node, 0)?.profile == "guest"))
    })?;
    whole(lab)
}

fn one_guest_at_first(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(LabSpec { hypervisor: None, ..spec(ctx, "") })?;
    let n1 = lab.node("n1")?;
    fs::write(lab.node("n2")?.etc().join("hypervisor"), "kvm")?;
    lab.start_all()?;
    all_are_guests(&lab)?;
    holder(&lab)?;

    ctx.step("a physical machine keeps the profile through a reload and a restart");
    ringbeat(&n1, "reload", 0)?;
    hand_over(&n1)?;
    ensure!(link(&n1, 0)?.profile == "guest", "{:?}", link(&n1, 0)?);
    whole(&lab)?;
    lab.down()
}

/// It is the same when the nodes of a release without the profile are upgraded.
fn one_guest_later(ctx: &mut Ctx) -> Result<()> {
    let lab = serving(ctx, LabSpec { hypervisor: None, ..spec(ctx, "") })?;
    let (watch, n3) = (Watch::on(&lab)?, lab.node("n3")?);
    ensure!(link(&n3, 0)?.profile == "lan", "{:?}", link(&n3, 0)?);
    let begin_ns = boottime_ns();
    fs::write(n3.etc().join("hypervisor"), "kvm")?;
    hand_over(&n3)?;
    all_are_guests(&lab)?;
    let changed = changed_since(&lab, begin_ns)?;
    ensure!(changed.is_empty(), "the change of the profile has restarted {changed:?}");
    pause_moves_nothing(&lab, 400)?;

    ctx.step("a timeout in the files ends the profile");
    for node in lab.nodes() {
        configure(&node, |text| text.replace("[[link]]\n", "[[link]]\nprofile = \"wan\"\n"))?;
        ringbeat(&node, "reload", 0)?;
    }
    wait("no node waits for pauses", || {
        lab.nodes().try_fold(true, |all, node| Ok(all && status(&node)?.pause_wait.is_none()))
    })?;
    whole(&lab)?;
    watch.judge(lab)
}
