//! Nodes that end themselves: by a watchdog that nobody feeds, and by their own hand where there is no quorum.
//!
//! Plain files stand in for the watchdogs. They show their time and when they were fed, and reset nothing.

use std::{
    fs,
    net::Ipv4Addr,
    os::unix::fs::PermissionsExt as _,
    path::PathBuf,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{
    Cut, Lab, LabSpec, ProcessState,
    bench::{failover::services::apply, prober::Prober},
    boottime_ns,
    web::{ADDRESS, shop},
};
use ringbeat_policy::desired::Role;

use crate::{
    ALL, Broken, Ctx, PACKAGES, Test,
    support::{
        expect::{all_up, quiet, status, wait, wait_or_broken},
        node_config::{AWAY_MS, configure, hand_over, restart},
        resources::{LONG, answers, double, holder, is_at_rest, runs_on, stays},
        sheet::{Sheet, settled},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test {
        name: "services/ended_by_its_watchdog",
        needs: PACKAGES,
        timeout: LONG,
        run: ended_by_its_watchdog,
    },
    Test {
        name: "services/watchdog_of_a_new_daemon",
        needs: ALL,
        timeout: LONG,
        run: watchdog_of_a_new_daemon,
    },
    Test { name: "services/watchdog_handed_over", needs: ALL, timeout: LONG, run: handed_over },
    Test { name: "services/watchdog_of_an_idle_node", needs: PACKAGES, timeout: LONG, run: of_an_idle_node },
    Test { name: "services/watchdog_without_a_state", needs: ALL, timeout: LONG, run: without_a_state },
    Test { name: "services/watchdog_that_never_stops", needs: PACKAGES, timeout: LONG, run: never_stops },
    Test { name: "services/ends_itself_without_quorum", needs: ALL, timeout: LONG, run: ends_itself },
    Test { name: "stops/fail_and_starve_the_watchdog", needs: ALL, timeout: LONG, run: starved_for_a_stop },
];

/// What the desired state says of the watchdogs.
const TIMEOUT: Duration = Duration::from_secs(2);

/// A lab whose nodes have such watchdogs.
fn watched(ctx: &Ctx) -> Result<Lab> {
    let mut spec = LabSpec { addresses: Vec::new(), ..ctx.spec() };
    spec.cluster_extra.insert("daemon_stall_ms".to_owned(), AWAY_MS.to_string());
    let lab = Lab::up(spec)?;
    for node in lab.nodes() {
        let path = device(&lab, node.name());
        fs::write(&path, "")?;
        configure(&node, |text| {
            text.replacen("[cluster]\n", &format!("[cluster]\nwatchdog = {path:?}\n"), 1)
        })?;
    }
    lab.start_all()?;
    all_up(&lab)?;
    Ok(lab)
}

fn device(lab: &Lab, node: &str) -> PathBuf {
    lab.dir().join(format!("{node}.watchdog"))
}

/// All that was written to it: its time where it was armed, a line for each meal, and a V where it was disarmed.
fn written(lab: &Lab, node: &str) -> Result<Vec<u8>> {
    Ok(fs::read(device(lab, node))?)
}

/// The time that a node has given its device.
fn set_to(lab: &Lab, node: &str) -> Result<Duration> {
    let text = String::from_utf8(written(lab, node)?)?;
    let seconds =
        text.rsplit(['\n', 'V']).find_map(|line| line.strip_suffix(" s")).context("it was never armed")?;
    Ok(Duration::from_secs(seconds.parse()?))
}

/// Waits until it was fed some more times.
fn is_fed(lab: &Lab, node: &str) -> Result<()> {
    // The one that comes with the arming does not count.
    let meals = || anyhow::Ok(written(lab, node)?.windows(3).filter(|bytes| bytes == b"\n\n\n").count());
    let before = meals()?;
    wait(&format!("{node} feeds its watchdog"), || Ok(meals()? > before + 2))
}

fn starves(lab: &Lab, node: &str) -> Result<()> {
    wait_or_broken("nobody feeds its watchdog", || {
        let before = written(lab, node)?;
        quiet();
        Ok(written(lab, node)? == before)
    })
}

/// A disk that only fencing keeps single. Without quorum it runs on: whoever stops it may go on feeding the watchdog.
fn disk(agent: &str, cluster: &str) -> String {
    format!(
        "[cluster]\ngrace_period_ms = 0\nno_quorum_policy = \"freeze\"\n{cluster}\n\
         [[resource]]\nname = \"disk\"\nkind = \"ocf\"\nagent = \"{agent}\"\n"
    )
}

/// In `cluster`: it wants the watchdogs to be armed.
fn armed() -> String {
    format!("stonith_watchdog_timeout_ms = {}", TIMEOUT.as_millis())
}

/// What needs fencing waits until a machine would have been reset, and a node that is stopped in order disarms its watchdog.
fn ended_by_its_watchdog(ctx: &mut Ctx) -> Result<()> {
    let lab = watched(ctx)?;
    apply(&lab.node("n1")?, &disk("heartbeat:Dummy", &armed()))?;
    let on = |of: &str| runs_on(&lab.node(of)?, "disk");
    let (held, other) = holder(&lab, "disk")?;
    lab.nodes().try_for_each(|node| is_fed(&lab, node.name()))?;
    lab.cut(&Cut::node(&held))?;
    let (mut last, mut since) = (written(&lab, &held)?, Instant::now());
    let end = since + LONG / 2;
    loop {
        let is_started = on(&other)?.iter().any(|node| *node != held);
        // Looked at after that: it cannot have been fed later than is known here.
        let fed = written(&lab, &held)?;
        if fed != last {
            (last, since) = (fed, Instant::now());
        }
        if is_started {
            break;
        }
        ensure!(Instant::now() < end, "it was never started elsewhere");
        thread::sleep(Duration::from_millis(5));
    }
    let hungry = since.elapsed();
    ctx.step(&format!("started elsewhere {hungry:?} after the last meal was seen"));
    // Its daemon may die in the last moment, and then the kernel feeds it once more.
    ensure!(
        hungry >= 2 * set_to(&lab, &held)?,
        Broken(format!("its machine may run: it was fed {hungry:?} ago"))
    );
    lab.crash(&held)?;
    let next = on(&other)?.into_iter().find(|node| *node != held).context("it runs")?;
    lab.node(&next)?.stop(LONG)?;
    ensure!(written(&lab, &next)?.ends_with(b"V"), Broken(format!("{next} has left its watchdog armed")));
    ensure!(!written(&lab, &held)?.contains(&b'V'), Broken(format!("{held} has disarmed its watchdog")));
    lab.down()
}

/// A daemon that starts anew does not know what its node runs before it has looked, and an agent lets it wait for that. Until then the
/// watchdog goes hungry without a lease. When nobody wants it any more it is disarmed once all have heard so, whatever runs.
fn watchdog_of_a_new_daemon(ctx: &mut Ctx) -> Result<()> {
    let lab = watched(ctx)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    let sheet = Sheet::new(&lab, "disk")?;
    let agent = sheet.plain_agent(ctx)?;
    let desired = |cluster: &str| {
        // The look must not run out of time: whatever is there then has to be cleared away.
        let disk = disk(&agent.name(), &format!("operation_timeout_ms = 120000\n{cluster}"));
        disk + "[[location]]\nname = \"there\"\nresource = \"disk\"\nnode = \"n1\"\nscore = 100\n"
    };
    apply(&n1, &desired(&armed()))?;
    wait("it runs on n1", || Ok(settled(&n1, "disk", Role::Started)? == ["n1"]))?;
    let from = sheet.lines()?.len();
    sheet.hold("monitor")?;
    restart(&n3)?;
    sheet.wait(from, "n3 waits monitor")?;
    is_fed(&lab, "n3")?;

    ctx.step("n3 has no lease");
    lab.cut(&Cut::node("n3"))?;
    starves(&lab, "n3")?;
    lab.heal(None)?;
    all_up(&lab)?;
    is_fed(&lab, "n3")?;

    ctx.step("nobody wants watchdogs any more");
    apply(&n1, &desired(""))?;
    wait("all disarm theirs", || {
        let ends: Vec<bool> =
            lab.nodes().map(|node| Ok(written(&lab, node.name())?.ends_with(b"V"))).collect::<Result<_>>()?;
        Ok(ends.iter().all(|is_disarmed| *is_disarmed))
    })?;
    sheet.let_go("monitor")?;
    lab.down()
}

/// It stays armed through a planned restart, and guards what runs there afterwards as it did before.
fn handed_over(ctx: &mut Ctx) -> Result<()> {
    let lab = watched(ctx)?;
    let sheet = Sheet::new(&lab, "disk")?;
    let agent = sheet.plain_agent(ctx)?;
    apply(&lab.node("n1")?, &disk(&agent.name(), &armed()))?;
    let (held, other) = holder(&lab, "disk")?;
    let node = lab.node(&held)?;
    let runs = || wait("it runs there", || Ok(settled(&node, "disk", Role::Started)? == [held.as_str()]));
    runs()?;
    is_fed(&lab, &held)?;
    let lines = sheet.lines()?;
    hand_over(&node)?;
    is_fed(&lab, &held)?;
    runs()?;
    ensure!(sheet.lines()? == lines, "the disk was not left alone: {:#?}", sheet.lines()?);
    lab.cut(&Cut::node(&held))?;
    starves(&lab, &held)?;
    ensure!(!written(&lab, &held)?.contains(&b'V'), Broken(format!("{held} has disarmed its watchdog")));
    lab.turn_off(&held)?;
    wait("the others count on it", || {
        Ok(runs_on(&lab.node(&other)?, "disk")?.iter().any(|node| *node != held))
    })?;
    lab.down()
}

/// A machine on which nothing needs fencing is not reset for being alone, and one that starts alone arms nothing.
fn of_an_idle_node(ctx: &mut Ctx) -> Result<()> {
    let lab = watched(ctx)?;
    apply(&lab.node("n1")?, &disk("heartbeat:Dummy", &armed()))?;
    let (_, idle) = holder(&lab, "disk")?;
    let node = lab.node(&idle)?;
    wait("it has looked for the disk", || is_at_rest(&node))?;
    is_fed(&lab, &idle)?;
    lab.cut(&Cut::node(&idle))?;
    wait("it has no lease", || Ok(!status(&node)?.lease.valid))?;
    is_fed(&lab, &idle)?;

    ctx.step("its daemon dies, and the next one has no lease to begin with");
    restart(&node)?;
    let before = written(&lab, &idle)?;
    quiet();
    ensure!(written(&lab, &idle)? == before, Broken(format!("{idle} has touched its watchdog")));
    lab.heal(None)?;
    is_fed(&lab, &idle)?;
    lab.down()
}

/// The stores are gone, so the next daemons never learn whether it is wanted. They feed it, and a planned stop resets no machine.
fn without_a_state(ctx: &mut Ctx) -> Result<()> {
    let lab = watched(ctx)?;
    apply(&lab.node("n1")?, &format!("[cluster]\n{}", armed()))?;
    lab.nodes().try_for_each(|node| is_fed(&lab, node.name()))?;
    for node in lab.nodes() {
        node.kill()?;
        wait("its daemon is dead", || Ok(node.daemon_state()? == ProcessState::Dead))?;
        fs::remove_file(node.var().join("state.redb"))?;
    }
    lab.start_all()?;
    all_up(&lab)?;
    is_fed(&lab, "n3")?;
    lab.node("n3")?.stop(LONG)?;
    ensure!(written(&lab, "n3")?.ends_with(b"V"), Broken("n3 has left its watchdog armed".to_owned()));
    lab.down()
}

/// Else a file without the timeout would reset all such machines at once.
fn never_stops(ctx: &mut Ctx) -> Result<()> {
    let lab = watched(ctx)?;
    apply(&lab.node("n1")?, &disk("heartbeat:Dummy", &armed()))?;
    let (held, other) = holder(&lab, "disk")?;
    fs::set_permissions(device(&lab, &held), fs::Permissions::from_mode(0o1600))?;
    is_fed(&lab, &held)?;
    apply(&lab.node("n1")?, &disk("heartbeat:Dummy", ""))?;
    wait("another one is disarmed", || Ok(written(&lab, &other)?.ends_with(b"V")))?;
    is_fed(&lab, &held)?;
    ctx.step("nobody counts on it, so it is fed without a lease, too");
    lab.cut(&Cut::node(&held))?;
    is_fed(&lab, &held)?;
    lab.down()
}

/// There is no fence device. The node has its lease, and stops feeding all the same; the test is its hardware.
fn starved_for_a_stop(ctx: &mut Ctx) -> Result<()> {
    let lab = watched(ctx)?;
    let sheet = Sheet::new(&lab, "disk")?;
    let agent = sheet.plain_agent(ctx)?;
    let desired = disk(&agent.name(), &armed());
    apply(&lab.node("n1")?, &desired)?;
    let (held, other) = holder(&lab, "disk")?;
    is_fed(&lab, &held)?;
    sheet.fails(&held, "stop", true)?;
    apply(&lab.node(&other)?, &format!("{desired}[[node]]\nname = \"{held}\"\nstandby = true\n"))?;
    starves(&lab, &held)?;
    ensure!(
        lab.node(&held)?.daemon_state()? != ProcessState::Dead,
        Broken("its next daemon would feed it".to_owned())
    );
    is_fed(&lab, &other)?;
    lab.turn_off(&held)?;
    sheet.write(&format!("{held} dies"))?;
    wait("it runs elsewhere", || Ok(runs_on(&lab.node(&other)?, "disk")?.iter().any(|node| *node != held)))?;
    sheet.one_started()?;
    lab.down()
}

/// The holder is cut off from the others, and clients still reach it. Under `suicide` its daemon ends, and with it all that it served.
fn ends_itself(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let policy = "[cluster]\nno_quorum_policy = \"suicide\"\n";
    apply(&lab.node("n1")?, &shop()?.replacen("[cluster]\n", policy, 1))?;
    wait("the service answers", || Ok(answers(&lab)?.is_some()))?;
    let held = answers(&lab)?.context("somebody answers")?;
    let (node, prober) = (lab.node(&held)?, Prober::watch(&lab, ADDRESS.parse::<Ipv4Addr>()?)?);
    wait("the client hears it", || Ok(!prober.answers().is_empty()))?;
    lab.cut(&Cut::node(&held))?;
    wait_or_broken("its daemon ends", || Ok(node.daemon_state()? == ProcessState::Dead))?;
    let since_ns = boottime_ns();
    let stayed = wait("another one answers", || Ok(answers(&lab)?.is_some_and(|node| node != held)))
        .and_then(|()| stays(&lab, &answers(&lab)?));
    for other in lab.nodes().filter(|node| node.name() != held) {
        ensure!(
            other.daemon_state()? != ProcessState::Dead,
            Broken(format!("{} has ended, too", other.name()))
        );
    }
    let (told, id) = (prober.answers(), node.id()?);
    let late = told.iter().find(|answer| answer.node == id && answer.sent_ns > since_ns);
    ensure!(late.is_none(), Broken(format!("{held} served without a daemon: {late:?}")));
    // `double` holds only for an address that has moved once.
    stayed?;
    let double = double(&told);
    ensure!(double.is_none(), Broken(format!("two nodes served the address: {double:?}")));
    drop(prober);
    lab.down()
}
