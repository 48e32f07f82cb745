//! The grace period: short outages cause no fencing and no restart, and long ones still lead to a takeover.

use std::{
    fs, thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{
    Cut, Lab, LabSpec,
    bench::{
        failover::{
            series::{blips, changed_since, faults},
            services::apply,
        },
        machine::Machine,
    },
    boottime_ns, web,
};
use ringbeat_policy::desired::Role;

use crate::{
    ALL, Broken, Ctx, PACKAGES, PACKAGES_ALONE, Test,
    support::{
        commands::{command, prints},
        expect::{all_up, wait, wait_for},
        fence_device::Fence,
        node_config::configure,
        resources::LONG,
        sheet::{Sheet, settled},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "grace/blip_series", needs: PACKAGES_ALONE, timeout: LONG, run: blip_series },
    Test { name: "grace/fault_series", needs: ALL, timeout: LONG, run: fault_series },
    Test {
        name: "grace/watchdog_with_a_witness",
        needs: PACKAGES,
        timeout: LONG,
        run: watchdog_with_a_witness,
    },
    Test { name: "grace/watchdog_of_two_is_refused", needs: ALL, timeout: LONG, run: watchdog_of_two },
    Test { name: "grace/ends_for_a_node_that_is_off", needs: ALL, timeout: LONG, run: node_that_is_off },
];

const GRACE: Duration = Duration::from_secs(3);
const WATCHDOG: &str = "stonith_watchdog_timeout_ms = 2000";

fn blip_series(ctx: &mut Ctx) -> Result<()> {
    let report = blips(ctx.spec(), &Machine::start(false, 0, 0)?, 1, 12)?;
    ctx.step(&format!("{report:?}"));
    ensure!(report.double_answers == 0, Broken(format!("{:?}", report.wrong)));
    ensure!(report.fencings == 0, Broken(format!("fenced within the grace period: {:#?}", report.wrong)));
    ensure!(report.wrong.is_empty(), "{:#?}", report.wrong);
    ensure!(report.port_blips > 2 && report.network_blips > 2, "both kinds occur");
    ensure!(report.answers_again_ms.p50 < 100.0, "the address is back late: {:?}", report.answers_again_ms);
    Ok(())
}

fn fault_series(ctx: &mut Ctx) -> Result<()> {
    let report = faults(ctx.spec(), &Machine::start(false, 0, 0)?, 1, 10)?;
    ctx.step(&format!("{report:?}"));
    ensure!(report.double_answers == 0, Broken(format!("{:?}", report.wrong)));
    ensure!(report.missed == 0 && report.answers > 0, "{:#?}", report.wrong);
    Ok(())
}

/// Nodes whose watchdogs are plain files that grow with each feeding; the third one, if any, is a witness.
fn with_watchdogs(ctx: &Ctx, nodes: u8) -> Result<Lab> {
    let lab = Lab::up(LabSpec { nodes, addresses: Vec::new(), ..ctx.spec() })?;
    for node in lab.nodes() {
        let path = lab.dir().join(format!("{}.watchdog", node.name()));
        fs::write(&path, "")?;
        configure(&node, |text| {
            let text = text.replacen("[cluster]\n", &format!("[cluster]\nwatchdog = {path:?}\n"), 1);
            text.replacen("name = \"n3\"\n", "name = \"n3\"\nwitness = true\n", 1)
        })?;
    }
    lab.start_all()?;
    all_up(&lab)?;
    Ok(lab)
}

/// Two nodes and a witness, no fence device. The device's timeout of one second is shorter than the grace period.
fn watchdog_with_a_witness(ctx: &mut Ctx) -> Result<()> {
    let lab = with_watchdogs(ctx, 3)?;
    let address = web::address()
        .replace("stonith_enabled = false", &format!("{WATCHDOG}\nno_quorum_policy = \"freeze\""));
    let disk = "[[resource]]\nname = \"disk\"\nkind = \"ocf\"\nagent = \"heartbeat:Dummy\"\n";
    let group = "[[group]]\nname = \"shop\"\nmembers = [\"address\", \"disk\"]\n";
    apply(&lab.node("n1")?, &format!("{address}{disk}{group}"))?;
    let runs_on = |node: &str| Ok(settled(&lab.node("n2")?, "disk", Role::Started)? == [node]);
    let fed = |node: &str| anyhow::Ok(fs::metadata(lab.dir().join(format!("{node}.watchdog")))?.len());
    wait("the disk runs on n1", || runs_on("n1"))?;
    wait("both watchdogs are fed", || Ok(fed("n1")? > 6 && fed("n2")? > 6))?;

    ctx.step("a blip of two seconds");
    let begin_ns = lab.cut(&Cut::node("n1"))?;
    for _ in 0..2 {
        let before = fed("n1")?;
        thread::sleep(Duration::from_secs(1));
        ensure!(fed("n1")? > before, Broken("n1 would have been reset within the grace period".to_owned()));
    }
    lab.heal(None)?;
    wait("n1 is back with the disk", || runs_on("n1"))?;
    let changed = changed_since(&lab, begin_ns)?;
    ensure!(changed.is_empty(), "restarted: {changed:?}");

    ctx.step("n1 stays away");
    let begin_ns = lab.cut(&Cut::node("n1"))?;
    let last = std::cell::Cell::new((fed("n1")?, Instant::now()));
    wait_for(LONG / 2, "the disk starts on n2", || {
        let changed = changed_since(&lab, begin_ns)?;
        let is_early = Duration::from_nanos(boottime_ns() - begin_ns) < GRACE;
        ensure!(changed.is_empty() || !is_early, "{changed:?} did not wait");
        let is_started = changed.iter().any(|name| name == "disk");
        let size = fed("n1")?;
        if size != last.get().0 {
            last.set((size, Instant::now()));
        }
        Ok(is_started)
    })?;
    let (waited, unfed) = (Duration::from_nanos(boottime_ns() - begin_ns), last.get().1.elapsed());
    ctx.step(&format!("taken over after {waited:?}, {unfed:?} after the last feeding"));
    ensure!(unfed >= Duration::from_secs(2), Broken(format!("n1 may still run: it was fed {unfed:?} ago")));
    wait("the disk runs on n2", || runs_on("n2"))?;
    lab.down()
}

fn watchdog_of_two(ctx: &mut Ctx) -> Result<()> {
    let lab = with_watchdogs(ctx, 2)?;
    let file = lab.dir().join("wanted.toml");
    fs::write(&file, format!("[cluster]\n{WATCHDOG}\n"))?;
    let (code, output) = command(&lab.node("n1")?, &["config", "apply", file.to_str().context("a path")?])?;
    ctx.step(&output);
    ensure!(code != 0 && output.contains("add a witness"), "exit code {code}: {output}");
    lab.down()
}

/// The fence device is asked in both outages, and only its answer "off" ends the grace period.
fn node_that_is_off(ctx: &mut Ctx) -> Result<()> {
    let lab =
        ctx.running(LabSpec { addresses: Vec::new(), profile: LabSpec::RELAXED.to_owned(), ..ctx.spec() })?;
    all_up(&lab)?;
    let (fence, sheet, n1) = (Fence::with_status(&lab)?, Sheet::new(&lab, "disk")?, lab.node("n1")?);
    let agent = sheet.plain_agent(ctx)?;
    let desired = format!(
        "[cluster]\ngrace_period_ms = 10000\nno_quorum_policy = \"freeze\"\n\
         [[resource]]\nname = \"disk\"\nkind = \"ocf\"\nagent = \"{}\"\n\
         [[location]]\nname = \"there\"\nresource = \"disk\"\nnode = \"n3\"\nscore = 100\n\
         [[fence_device]]\nname = \"switch\"\nagent = {:?}\n",
        agent.name(),
        fence.agent()
    );
    apply(&n1, &desired)?;
    let runs_on = || settled(&n1, "disk", Role::Started);
    let queries = || anyhow::Ok(fence.asked()?.iter().filter(|it| it.ends_with("status")).count());
    wait("the disk runs on n3", || Ok(runs_on()? == ["n3"]))?;

    ctx.step("n3 is cut off, and has power");
    let (before, begin_ns) = (queries()?, lab.cut(&Cut::node("n3"))?);
    wait("the device is asked", || Ok(queries()? > before))?;
    thread::sleep(Duration::from_secs(1));
    lab.heal(None)?;
    all_up(&lab)?;
    wait("n3 is back with the disk", || Ok(runs_on()? == ["n3"]))?;
    ensure!(!fence.wants("n3"), Broken("n3 was fenced within the grace period".to_owned()));
    let changed = changed_since(&lab, begin_ns)?;
    ensure!(changed.is_empty(), "restarted: {changed:?}");

    ctx.step("n3 loses its power");
    let begin_ns = fence.lose_power(&lab, "n3")?;
    wait("the disk runs elsewhere", || Ok(runs_on()?.iter().any(|node| node != "n3")))?;
    let waited = Duration::from_nanos(boottime_ns() - begin_ns);
    ctx.step(&format!("taken over after {waited:?}"));
    sheet.one_started()?;
    ensure!(fence.wants("n3"), Broken("the disk has started without a fencing".to_owned()));
    ensure!(waited < Duration::from_secs(5), "the takeover has waited {waited:?} for a node that is off");
    prints(&n1, "why disk", &["its fence device reports it as off"])?;
    lab.down()
}
