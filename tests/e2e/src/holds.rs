//! Maintenance, a drill or a slow start costs no other resource its service, and the administrator's last command stands.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::admin::{AdminAction, Operation, OperationReport};
use ringbeat_control::{FencingOutcome, StoreState};
use ringbeat_lab::{Lab, LabSpec, bench::failover::services::apply, web};

use crate::{
    ALL, Broken, Ctx, Need, Test,
    support::{
        commands::{finish, prints, ringbeat, shell, spawn},
        daemon_process::{PATIENCE, start},
        expect::{all_up, client, wait, wait_for},
        fence_device::Fence,
        resources::{self, Agent, LONG, answers, cleared_away, is_at_rest, runs_on},
        sheet::Sheet,
    },
};

const SLOW: &[Need] = &[Need::Root, Need::Bpf, Need::Daemon, Need::Time];

pub(super) const TESTS: &[Test] = &[
    Test {
        name: "holds/failover_beside_maintenance",
        needs: ALL,
        timeout: LONG,
        run: failover_beside_maintenance,
    },
    Test {
        name: "holds/move_ends_drill",
        needs: ALL,
        timeout: LONG,
        run: |ctx| move_after_drill(ctx, false),
    },
    Test {
        name: "holds/interrupt_ends_drill",
        needs: ALL,
        timeout: LONG,
        run: |ctx| move_after_drill(ctx, true),
    },
    Test { name: "holds/stop_outlasts_fencing", needs: SLOW, timeout: LONG, run: stop_outlasts_fencing },
    Test {
        name: "holds/failover_beside_slow_start",
        needs: SLOW,
        timeout: LONG,
        run: failover_beside_slow_start,
    },
];

/// A database that prefers n2, an unrelated floating IP, and a power switch.
struct DatabaseCluster {
    fence: Fence,
    sheet: Sheet,
    lab: Lab,
    _agent: Agent,
}

impl DatabaseCluster {
    fn up(ctx: &Ctx) -> Result<Self> {
        let lab = ctx.running(LabSpec { profile: "wan".to_owned(), addresses: Vec::new(), ..ctx.spec() })?;
        let (fence, sheet, n1) = (Fence::new(&lab)?, Sheet::new(&lab, "db")?, lab.node("n1")?);
        let agent = sheet.plain_agent(ctx)?;
        all_up(&lab)?;
        wait("the store is settled", || Ok(client(&n1)?.state(None)?.standing == StoreState::Settled))?;
        let text = format!(
            "cluster.operation_timeout_ms = 120000
            resource = [
                {{ name = 'db', kind = 'ocf', agent = '{}' }},
                {{ name = 'ip', kind = 'address', parameters.address = '{}/24' }},
            ]
            location = [{{ name = 'home', resource = 'db', node = 'n2', score = 10 }}]
            fence_device = [{{ name = 'pdu', agent = {:?} }}]",
            agent.name(),
            web::ADDRESS,
            fence.agent()
        );
        apply(&n1, &text)?;
        wait("db runs on n2", || Ok(runs_on(&n1, "db")? == ["n2"] && is_at_rest(&n1)?))?;
        Ok(Self { fence, sheet, lab, _agent: agent })
    }

    fn await_fencing(&self) -> Result<()> {
        wait_for(PATIENCE, "n2 is fenced", || {
            let fencings = client(&self.lab.node("n1")?)?.failover()?.fencings;
            Ok(fencings.iter().any(|fencing| fencing.outcome == FencingOutcome::Done))
        })
    }

    /// Boots n2. For this long after it has joined, the database must be neither started nor stopped.
    fn rejoin_quietly(&self, time: Duration) -> Result<()> {
        let lines = self.sheet.lines()?.len();
        self.fence.begin_anew("n2")?;
        start(&self.lab.node("n2")?)?;
        wait_for(PATIENCE, "n2 has joined", || is_at_rest(&self.lab.node("n1")?))?;
        thread::sleep(time);
        let actions = self.sheet.since(lines)?;
        ensure!(actions.is_empty(), Broken(format!("the last command was overruled: {actions:?}")));
        Ok(())
    }

    fn down(self) -> Result<()> {
        drop(self.fence);
        self.lab.down()
    }
}

/// The daemon of a node in maintenance returns to a service that has failed over meanwhile.
fn failover_beside_maintenance(ctx: &mut Ctx) -> Result<()> {
    let lab = resources::web(ctx)?;
    let first = lab.node(&answers(&lab)?.context("no node answers")?)?;
    ringbeat(&first, &format!("node maintenance {} --wait", first.name()), 0)?;
    first.stop(PATIENCE)?;
    wait("a second node serves", || Ok(answers(&lab)?.is_some()))?;
    start(&first)?;
    wait("the node has joined", || is_at_rest(&first))?;
    cleared_away(&lab)?;
    lab.turn_off(&answers(&lab)?.context("no node answers")?)?;
    wait("the third node serves", || Ok(answers(&lab)?.is_some_and(|node| node != first.name())))?;
    lab.down()
}

/// The drill waits for its fenced node, and the administrator pins the database where it is.
fn move_after_drill(ctx: &Ctx, interrupts: bool) -> Result<()> {
    let cluster = DatabaseCluster::up(ctx)?;
    let n1 = cluster.lab.node("n1")?;
    let drill = spawn(&n1, "cluster drill --fence n2 --yes --timeout 40s")?;
    cluster.await_fencing()?;
    thread::sleep(resources::WATCH);
    if interrupts {
        rustix::process::kill_process(
            rustix::process::Pid::from_child(&drill),
            rustix::process::Signal::INT,
        )?;
        wait("the drill has ended", || Ok(client(&n1)?.failover()?.operations.is_empty()))?;
    }
    ringbeat(&n1, &format!("resource move db {} --keep --wait", runs_on(&n1, "db")?.concat()), 0)?;
    let text = finish(drill, 5)?;
    ctx.step(&text);
    ensure!(text.contains(if interrupts { "interrupted" } else { "a later command" }), "{text}");
    cluster.rejoin_quietly(Duration::from_secs(3))?;
    cluster.down()
}

fn stop_outlasts_fencing(ctx: &mut Ctx) -> Result<()> {
    let cluster = DatabaseCluster::up(ctx)?;
    let n1 = cluster.lab.node("n1")?;
    cluster.sheet.fails("n2", "stop", true)?;
    client(&n1)?.admin::<OperationReport>(&AdminAction::Begin {
        operation: Operation::StopCluster,
        author: "lab".into(),
        reason: "a test".into(),
    })?;
    cluster.await_fencing()?;
    cluster.sheet.fails("n2", "stop", false)?;
    // A cluster that starts waits 30 s for its other nodes.
    cluster.rejoin_quietly(Duration::from_secs(35))?;
    prints(&n1, "resources", &["cluster stop"])?;
    cluster.down()
}

/// Each change of an attribute makes a new plan, and none of them is idle while the database starts.
fn failover_beside_slow_start(ctx: &mut Ctx) -> Result<()> {
    let cluster = DatabaseCluster::up(ctx)?;
    let (lab, n1) = (&cluster.lab, cluster.lab.node("n1")?);
    cluster.sheet.hold("start")?;
    ringbeat(&n1, "resource move db n3", 0)?;
    cluster.sheet.wait(0, "n3 begins start")?;
    // The second loss comes at another point of a pause between plans.
    for changes in [80, 90] {
        for value in 0..changes {
            ringbeat(&n1, &format!("attribute set lag={value}"), 0)?;
            thread::sleep(Duration::from_millis(200));
        }
        let (holder, began) = (runs_on(&n1, "ip")?.concat(), Instant::now());
        lab.set_service_carrier(&holder, false)?;
        wait("another node has the address", || {
            let mut others = lab.nodes().filter(|node| node.name() != holder);
            Ok(others.any(|node| shell(&node, &format!("ip address | grep -F {}/", web::ADDRESS)).is_ok()))
        })?;
        ensure!(began.elapsed() < Duration::from_secs(2), "the failover took {:?}", began.elapsed());
        lab.set_service_carrier(&holder, true)?;
    }
    cluster.sheet.let_go("start")?;
    cluster.down()
}
