//! A daemon that has just started looks after its node, although no majority can confirm its configuration.

use anyhow::{Result, ensure};
use ringbeat_lab::{Cut, Lab, LabSpec, bench::failover::services::apply};
use ringbeat_policy::desired::Role;
use rustix::process::Signal;

use crate::{
    ALL, Ctx, Test,
    support::{
        daemon_process::{end, start},
        expect::{all_up, status, wait},
        fence_device::Fence,
        node_config::{configure, forget_config_in_force},
        resources::{Agent, LONG},
        sheet::{Sheet, settled},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test {
        name: "new_daemon/restart_without_quorum",
        needs: ALL,
        timeout: LONG,
        run: |ctx| without_quorum(ctx, Signal::INT),
    },
    Test {
        name: "new_daemon/crash_without_quorum",
        needs: ALL,
        timeout: LONG,
        run: |ctx| without_quorum(ctx, Signal::KILL),
    },
    Test {
        name: "new_daemon/holder_lost_in_restart",
        needs: ALL,
        timeout: LONG,
        run: holder_lost_in_restart,
    },
    Test { name: "new_daemon/hears_its_peer", needs: ALL, timeout: LONG, run: hears_its_peer },
];

/// A cluster that runs `db` on n1.
struct Database {
    lab: Lab,
    sheet: Sheet,
    _fence: Fence,
    _agent: Agent,
}

impl Database {
    fn up(ctx: &Ctx, nodes: u8, properties: &str) -> Result<Self> {
        let lab = Lab::up(LabSpec { nodes, addresses: Vec::new(), ..ctx.spec() })?;
        for node in lab.nodes() {
            configure(&node, |text| format!("{text}\n[quorum]\ntwo_node = {}\n", nodes == 2))?;
            start(&node)?;
        }
        all_up(&lab)?;
        let (fence, sheet) = (Fence::new(&lab)?, Sheet::new(&lab, "db")?);
        let agent = sheet.plain_agent(ctx)?;
        let text = format!(
            "cluster = {{ {properties} }}\nresource = [{{ name = 'db', kind = 'ocf', agent = '{}' }}]\n\
             location = [{{ name = 'home', resource = 'db', node = 'n1', score = 100 }}]\n\
             fence_device = [{{ name = 'power', agent = {:?} }}]\n",
            agent.name(),
            fence.agent()
        );
        apply(&lab.node("n1")?, &text)?;
        wait("db runs on n1", || Ok(settled(&lab.node("n2")?, "db", Role::Started)? == ["n1"]))?;
        Ok(Self { lab, sheet, _fence: fence, _agent: agent })
    }
}

fn without_quorum(ctx: &Ctx, signal: Signal) -> Result<()> {
    let db = Database::up(ctx, 3, "stonith_enabled = false, grace_period_ms = 1000")?;
    let n1 = db.lab.node("n1")?;
    end(&n1, signal)?;
    db.lab.cut(&Cut::node("n1"))?;
    let before = db.sheet.lines()?.len();
    start(&n1)?;
    db.sheet.wait(before, "n1 ends stop 0")?;
    db.lab.down()
}

/// Without startup fencing, only the previous daemon's knowledge says that n1 has to be fenced.
fn holder_lost_in_restart(ctx: &mut Ctx) -> Result<()> {
    let db = Database::up(
        ctx,
        2,
        "startup_fencing = false, grace_period_ms = 500, priority_fencing_delay_ms = 200",
    )?;
    let n2 = db.lab.node("n2")?;
    end(&n2, Signal::INT)?;
    db.lab.crash("n1")?;
    start(&n2)?;
    db.sheet.wait(0, "n2 ends start 0")?;
    db.sheet.one_started()?;
    db.lab.down()
}

fn hears_its_peer(ctx: &mut Ctx) -> Result<()> {
    let db = Database::up(ctx, 2, "stonith_enabled = false, no_quorum_policy = 'ignore'")?;
    let n2 = db.lab.node("n2")?;
    n2.stop(LONG)?;
    configure(&n2, |text| {
        text.replace("profile = \"lan\"", "profile = \"wan\"").replace("version = 1", "version = 2")
    })?;
    forget_config_in_force(&n2)?;
    start(&n2)?;
    // A node that is alone serves after 3 s.
    std::thread::sleep(std::time::Duration::from_secs(5));
    ensure!(status(&n2)?.peers_up == 1, "n2 does not hear n1");
    db.sheet.one_started()?;
    db.lab.down()
}
