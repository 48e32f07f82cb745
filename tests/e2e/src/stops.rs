//! A stop that fails, or that nobody sees the end of: what it was to end may still run, so it starts nowhere else before its node
//! is off. Where nobody can turn that off, it is left alone, and people are told.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use ringbeat_lab::{Cut, Lab, LabSpec, Node, StartOptions, bench::failover::services::apply};
use ringbeat_policy::desired::Role;

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        expect::{all_up, wait},
        fence_device::Fence,
        resources::{Agent, LONG, WATCH},
        sheet::{Sheet, settled},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "stops/fail_and_end_the_node", needs: ALL, timeout: LONG, run: fail_and_end_the_node },
    Test { name: "stops/fail_without_a_device", needs: ALL, timeout: LONG, run: fail_without_a_device },
    Test { name: "stops/hang_on_a_lost_node", needs: ALL, timeout: LONG, run: hang_on_a_lost_node },
];

/// A disk that runs on n2, and can be sent elsewhere.
struct Disk {
    lab: Lab,
    fence: Fence,
    sheet: Sheet,
    agent: Agent,
}

impl Disk {
    fn up(ctx: &Ctx, has_device: bool) -> Result<Self> {
        let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
        all_up(&lab)?;
        let (fence, sheet) = (Fence::new(&lab)?, Sheet::new(&lab, "disk")?);
        let agent = sheet.plain_agent(ctx)?;
        fence.hold("n2")?;
        let disk = Self { lab, fence, sheet, agent };
        disk.send(has_device, "n2")?;
        disk.runs_on("n2")?;
        Ok(disk)
    }

    fn node(&self, name: &str) -> Result<Node<'_>> {
        self.lab.node(name)
    }

    fn send(&self, has_device: bool, node: &str) -> Result<()> {
        let device = format!("[[fence_device]]\nname = \"power\"\nagent = {:?}\n", self.fence.agent());
        let desired = format!(
            "[[resource]]\nname = \"disk\"\nkind = \"ocf\"\nagent = \"{}\"\n\
             [[location]]\nname = \"there\"\nresource = \"disk\"\nnode = \"{node}\"\nscore = 100\n{}",
            self.agent.name(),
            if has_device { &device } else { "" }
        );
        apply(&self.node("n1")?, &desired).map(drop)
    }

    /// It runs there, and nothing is left to do.
    fn runs_on(&self, node: &str) -> Result<()> {
        let n1 = self.node("n1")?;
        wait(&format!("it runs on {node}"), || Ok(settled(&n1, "disk", Role::Started)? == [node]))
    }

    /// Nobody starts it for a while.
    fn waits(&self) -> Result<()> {
        let end = Instant::now() + WATCH;
        while Instant::now() < end {
            self.sheet.one_started()?;
            thread::sleep(Duration::from_millis(10));
        }
        Ok(())
    }

    /// The fence device takes its time over what it is asked for, and then all that ran on the node ends.
    fn ends(&self, node: &str) -> Result<()> {
        let requested = wait(&format!("{node} is to be fenced"), || Ok(self.fence.wants(node)));
        self.waits()?;
        requested?;
        self.fence.let_go(node)
    }

    /// What `ringbeat resources` says.
    fn told(&self) -> Result<String> {
        let output = self.node("n3")?.output("ringbeat", &["resources"])?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }
}

fn fail_and_end_the_node(ctx: &mut Ctx) -> Result<()> {
    let disk = Disk::up(ctx, true)?;
    disk.sheet.fails("n2", "stop", true)?;
    disk.send(true, "n3")?;
    disk.sheet.wait(0, "n2 ends stop 1")?;
    disk.ends("n2")?;
    disk.runs_on("n3")?;
    ctx.step("it comes back, and nothing moves");
    disk.fence.begin_anew("n2")?;
    disk.node("n2")?.start(&StartOptions::default())?;
    all_up(&disk.lab)?;
    disk.runs_on("n3")?;
    ensure!(!disk.fence.wants("n2"), Broken("it is to be fenced again".to_owned()));
    disk.sheet.one_started()?;
    disk.lab.down()
}

/// It is said what stands in the way, until somebody has mended it and cleans up.
fn fail_without_a_device(ctx: &mut Ctx) -> Result<()> {
    let disk = Disk::up(ctx, false)?;
    disk.sheet.fails("n2", "stop", true)?;
    disk.send(false, "n3")?;
    disk.sheet.wait(0, "n2 ends stop 1")?;
    let reported =
        wait("people are told", || Ok(disk.told()?.contains("no fence device is configured for n2")));
    ctx.step(&disk.told()?);
    disk.waits()?;
    reported?;
    disk.sheet.fails("n2", "stop", false)?;
    let cleaned = disk.node("n3")?.output("ringbeat", &["resource", "cleanup", "disk"])?;
    ensure!(cleaned.status.success(), "{cleaned:?}");
    disk.runs_on("n3")?;
    disk.sheet.one_started()?;
    disk.lab.down()
}

/// The others lose a node while it stops the disk. That it has come to an end there, nobody can know.
fn hang_on_a_lost_node(ctx: &mut Ctx) -> Result<()> {
    let disk = Disk::up(ctx, true)?;
    disk.sheet.hold("stop")?;
    disk.send(true, "n3")?;
    disk.sheet.wait(0, "n2 begins stop")?;
    disk.lab.cut(&Cut::node("n2"))?;
    disk.ends("n2")?;
    disk.sheet.let_go("stop")?;
    disk.runs_on("n3")?;
    disk.sheet.one_started()?;
    disk.lab.down()
}
