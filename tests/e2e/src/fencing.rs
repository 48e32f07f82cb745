//! A power switch that really ends nodes, and its fence agent, which can fail, hang and lie.
//!
//! Whatever a device does, what needs fencing starts nowhere else before its node is off. Deliberately not here: two nodes that
//! fence one another, and why a node is fenced; those have tests of their own.

use std::time::Duration;

use anyhow::{Result, ensure};
use ringbeat_control::FencingOutcome;
use ringbeat_lab::{Cut, Lab, LabSpec, StartOptions, bench::failover::services::apply};
use ringbeat_policy::desired::Role;

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        commands::{prints, ringbeat},
        expect::{all_up, quiet, wait},
        fence_device::Fence,
        resources::{Agent, LONG, report},
        sheet::{Sheet, settled},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test {
        name: "fencing/next_level_after_one_that_fails",
        needs: ALL,
        timeout: LONG,
        run: |ctx| next_level(ctx, "fail", "fail off, work off, work status"),
    },
    Test {
        name: "fencing/next_level_after_one_that_hangs",
        needs: ALL,
        timeout: LONG,
        run: |ctx| next_level(ctx, "hang", "hang off, work off, work status"),
    },
    Test {
        name: "fencing/next_level_after_one_that_lies",
        needs: ALL,
        timeout: LONG,
        run: |ctx| next_level(ctx, "lie", "lie off, lie status, work off, work status"),
    },
    Test { name: "fencing/next_try_after_one_that_hangs", needs: ALL, timeout: LONG, run: next_try },
    Test { name: "fencing/a_blind_device_is_believed", needs: ALL, timeout: LONG, run: blind },
    Test { name: "fencing/a_heard_node_is_not_off", needs: ALL, timeout: LONG, run: still_heard },
    Test { name: "fencing/off_and_on_by_hand", needs: ALL, timeout: LONG, run: by_hand },
    Test { name: "fencing/stays_off_the_second_time", needs: ALL, timeout: LONG, run: stays_off },
    Test { name: "fencing/unseen_until_a_start_waits", needs: ALL, timeout: LONG, run: unseen },
    Test { name: "fencing/back_within_the_delay", needs: ALL, timeout: LONG, run: back_within_the_delay },
];
/// So long an agent may take here.
const AGENT_PATIENCE: Duration = Duration::from_secs(3);

/// A disk that runs on n3, and goes on there when n3 loses the others.
struct Disk {
    lab: Lab,
    fence: Fence,
    sheet: Sheet,
    _agent: Agent,
}

impl Disk {
    /// There are these devices, each a level of its own. They do what their names say; `more` is said of each.
    fn up(ctx: &Ctx, devices: &[&str], more: &str) -> Result<Self> {
        let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
        all_up(&lab)?;
        let (fence, sheet) = (Fence::new(&lab)?, Sheet::new(&lab, "disk")?);
        let agent = sheet.plain_agent(ctx)?;
        let device = |does: &&str| {
            format!(
                "[[fence_device]]\nname = \"{does}\"\nagent = {:?}\n\
                 parameters = {{ does = \"{does}\" }}\n{more}\n",
                fence.agent()
            )
        };
        let desired = format!(
            "[cluster]\ngrace_period_ms = 0\nno_quorum_policy = \"freeze\"\nstonith_timeout_ms = {}\n\
             [[resource]]\nname = \"disk\"\nkind = \"ocf\"\nagent = \"{}\"\n\
             [[location]]\nname = \"there\"\nresource = \"disk\"\nnode = \"n3\"\nscore = 100\n{}",
            AGENT_PATIENCE.as_millis(),
            agent.name(),
            devices.iter().map(device).collect::<String>()
        );
        apply(&lab.node("n1")?, &desired)?;
        let disk = Self { lab, fence, sheet, _agent: agent };
        wait("it runs on n3", || Ok(disk.runs_on()? == ["n3"]))?;
        Ok(disk)
    }

    /// Where it runs by what n1 knows, once nothing is left to do.
    fn runs_on(&self) -> Result<Vec<String>> {
        settled(&self.lab.node("n1")?, "disk", Role::Started)
    }

    fn goes_elsewhere(&self) -> Result<()> {
        wait("it runs elsewhere", || Ok(self.runs_on()?.iter().any(|node| node != "n3")))
    }
}

/// The first device does not do its work. Nothing starts elsewhere before the second one has.
fn next_level(ctx: &Ctx, does: &str, asked: &str) -> Result<()> {
    let disk = Disk::up(ctx, &[does, "work"], "attempts = 1")?;
    disk.lab.cut(&Cut::node("n3"))?;
    disk.goes_elsewhere()?;
    disk.sheet.one_started()?;
    let found = disk.fence.asked()?.join(", ");
    ensure!(found.starts_with(asked), "the devices were asked otherwise: {found}");
    disk.lab.down()
}

/// The only device takes longer than it may. Nothing starts elsewhere before it has done its work at another try.
fn next_try(ctx: &mut Ctx) -> Result<()> {
    let disk = Disk::up(ctx, &["work"], "")?;
    disk.fence.hold("n3")?;
    disk.lab.cut(&Cut::node("n3"))?;
    let tried = wait("it is tried again", || Ok(disk.fence.asked()?.len() > 1));
    disk.sheet.one_started()?;
    tried?;
    disk.fence.let_go("n3")?;
    disk.goes_elsewhere()?;
    disk.sheet.one_started()?;
    disk.lab.down()
}

/// A device that cannot tell whether a node has power is taken at its word, and so is one that lies about that, too. Nobody can promise
/// anything then: the disk runs on two nodes.
fn blind(ctx: &mut Ctx) -> Result<()> {
    let disk = Disk::up(ctx, &["lie"], "is_blind = true")?;
    disk.lab.cut(&Cut::node("n3"))?;
    disk.goes_elsewhere()?;
    let asked = disk.fence.asked()?;
    ensure!(!asked.iter().any(|it| it == "lie status"), "a blind device was asked for the power: {asked:?}");
    let found = disk.sheet.one_started();
    ensure!(found.is_err_and(|error| error.is::<Broken>()), "the lie was found out: the page says otherwise");
    disk.lab.down()
}

/// `ringbeat fence` turns a node off, and it stays so until somebody has it turned on.
fn by_hand(ctx: &mut Ctx) -> Result<()> {
    let disk = Disk::up(ctx, &["work"], "")?;
    let (n1, n3) = (disk.lab.node("n1")?, disk.lab.node("n3")?);
    let fence = |how: &str| {
        n1.output("ringbeat", &["fence", "n3", "--reason", "its fan is loud", how, "--yes", "--wait"])
    };
    let refused = fence("--on")?;
    let said = String::from_utf8_lossy(&refused.stderr).into_owned();
    ensure!(!refused.status.success() && said.contains("is a cluster member"), "{refused:?}");
    let off = fence("--off")?;
    ensure!(off.status.success(), "{off:?}");
    disk.goes_elsewhere()?;
    disk.sheet.one_started()?;
    quiet();
    ensure!(!disk.fence.has_power("n3"), Broken("it was turned on again".to_owned()));
    let on = fence("--on")?;
    ensure!(on.status.success() && disk.fence.has_power("n3"), "{on:?}");
    n3.start(&StartOptions::default())?;
    all_up(&disk.lab)?;
    disk.lab.down()
}

/// The first time the node is spared. The next time it is turned off, and that is the end of it.
fn back_within_the_delay(ctx: &mut Ctx) -> Result<()> {
    let disk = Disk::up(ctx, &["work"], "delay_ms = 8000")?;
    let n1 = disk.lab.node("n1")?;
    let is_pending = || Ok(report(&n1)?.0.fencings.iter().any(|it| it.outcome == FencingOutcome::Pending));
    let goes_and_comes = || {
        disk.lab.cut(&Cut::node("n3"))?;
        wait("it is to be fenced", is_pending)?;
        disk.lab.heal(None)?;
        all_up(&disk.lab)
    };
    goes_and_comes()?;
    wait("that is called off", || Ok(!is_pending()?))?;
    ensure!(!disk.fence.wants("n3"), Broken("it was fenced, though it was back".to_owned()));
    wait("it runs on", || Ok(disk.runs_on()? == ["n3"]))?;
    goes_and_comes()?;
    disk.goes_elsewhere()?;
    disk.sheet.one_started()?;
    let asked = disk.fence.asked()?;
    ensure!(asked.iter().filter(|it| *it == "work off").count() == 1, "not once: {asked:?}");
    disk.lab.down()
}

/// The first device switches nothing and has no status. The node's kernel goes on answering, so the next level is used.
fn still_heard(ctx: &mut Ctx) -> Result<()> {
    let disk = Disk::up(ctx, &["lie", "work"], "is_blind = true\nattempts = 1")?;
    disk.lab.node("n3")?.kill()?;
    disk.goes_elsewhere()?;
    disk.sheet.one_started()?;
    let found = disk.fence.asked()?.join(", ");
    ensure!(found.starts_with("lie off, work off"), "the devices were asked otherwise: {found}");
    disk.lab.down()
}

/// After its crash, n3 can neither monitor nor stop the disk. It is repaired as docs/how-to/troubleshooting.md says.
fn stays_off(ctx: &mut Ctx) -> Result<()> {
    let disk = Disk::up(ctx, &["work"], "")?;
    let (n1, n3) = (disk.lab.node("n1")?, disk.lab.node("n3")?);
    let breaks = |fails| ["monitor", "stop"].into_iter().try_for_each(|it| disk.sheet.fails("n3", it, fails));
    ringbeat(&n1, "resource defaults set resource_stickiness=200", 0)?;
    disk.lab.crash("n3")?;
    breaks(true)?;
    disk.goes_elsewhere()?;
    wait("n3 has power again", || Ok(disk.fence.has_power("n3")))?;
    let before = disk.sheet.lines()?.len();
    n3.start(&StartOptions::default())?;
    prints(&n1, "mon -1", &["n3 stays off: disk failed there soon after", "`ringbeat node maintenance n3`"])?;
    quiet();
    ensure!(!disk.fence.has_power("n3"), Broken("n3 was powered on again".to_owned()));

    ctx.step("the repair");
    ringbeat(&n1, "node maintenance n3", 0)?;
    ringbeat(&n1, "fence n3 --on --reason repair --wait", 0)?;
    n3.start(&StartOptions::default())?;
    prints(&n1, "mon -1", &["3 of 3 nodes online", "resource has failures: disk"])?;
    breaks(false)?;
    ringbeat(&n1, "resource cleanup disk", 0)?;
    ringbeat(&n1, "node unmaintenance n3 --wait", 0)?;
    ensure!(disk.fence.has_power("n3") && disk.runs_on()?.len() == 1, "the repair has failed");
    let lines = disk.sheet.since(before)?;
    let is_disturbed = lines.iter().any(|line| !line.starts_with("n3 "));
    ensure!(!is_disturbed, Broken(format!("the healthy instance was disturbed: {lines:#?}")));
    disk.lab.down()
}

/// All nodes lose power while the disk is disabled, and n3 does not boot.
fn unseen(ctx: &mut Ctx) -> Result<()> {
    let disk = Disk::up(ctx, &["work"], "")?;
    let n1 = disk.lab.node("n1")?;
    ringbeat(&n1, "resource disable disk --wait", 0)?;
    disk.fence.hold("n3")?;
    ["n3", "n2", "n1"].into_iter().try_for_each(|node| disk.lab.crash(node).map(drop))?;
    for node in ["n1", "n2"] {
        disk.lab.boot(node)?;
        disk.lab.node(node)?.start(&StartOptions::default())?;
    }
    wait("the cluster is at rest", || Ok(disk.runs_on()?.is_empty()))?;
    quiet();
    ensure!(!disk.fence.wants("n3"), Broken("n3 is fenced, and no start waits for that".to_owned()));

    ctx.step("a start waits for n3");
    let before = disk.sheet.lines()?.len();
    ringbeat(&n1, "resource enable disk", 0)?;
    wait("n3 is to be fenced", || Ok(disk.fence.wants("n3")))?;
    quiet();
    ensure!(disk.sheet.since(before)?.is_empty(), Broken("the disk starts before n3 is off".to_owned()));
    disk.fence.let_go("n3")?;
    disk.goes_elsewhere()?;
    disk.lab.down()
}
