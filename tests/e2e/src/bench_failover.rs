//! `ringbeat bench failover`: it moves the resource, and the cluster is as it was however the command ends.

use std::{fs, process::Child};

use anyhow::{Context as _, Result, ensure};
use ringbeat_core::policy::desired::Role;
use ringbeat_lab::{Lab, LabSpec, Node, bench::failover::services::apply, sys::process::ProcessId};
use rustix::process::Signal;

use crate::{
    ALL, Ctx, Test,
    support::{
        commands::{finish, json_of, spawn},
        expect::{client, cluster, wait, wait_for},
        resources::{LONG, holder, is_at_rest, runs_on},
        sheet::{Sheet, settled},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "bench/failover_moves_and_returns", needs: ALL, timeout: LONG, run: moves_and_returns },
    Test { name: "bench/failover_interrupted", needs: ALL, timeout: LONG, run: interrupted },
    Test { name: "bench/failover_killed_entirely", needs: ALL, timeout: LONG, run: killed_entirely },
];

/// A sticky resource, which would stay wherever the benchmark left it, in a cluster that no stall of the machine disturbs.
struct Scene {
    lab: Lab,
    sheet: Sheet,
    configuration: String,
    home: String,
    _agent: crate::support::resources::Agent,
}

impl Scene {
    fn up(ctx: &Ctx, more: &str) -> Result<Self> {
        let mut spec = LabSpec { addresses: Vec::new(), ..ctx.spec() };
        spec.link_extra.insert("count".to_owned(), "100".to_owned());
        let lab = cluster(ctx, spec)?;
        let sheet = Sheet::new(&lab, "db")?;
        let agent = sheet.plain_agent(ctx)?;
        let configuration = format!(
            "[cluster]\nstonith_enabled = false\n\n[defaults]\nresource_stickiness = 100\n\n\
             # The database.\n[[resource]]\nname = \"db\"\nkind = \"ocf\"\nagent = \"{}\"\n{}",
            agent.name(),
            more.replace("AGENT", &agent.name())
        );
        for node in ["n1", "n2", "n3"] {
            sheet.score(node, 10)?;
        }
        apply(&lab.node("n1")?, &configuration)?;
        let (home, _) = holder(&lab, "db")?;
        wait("the cluster is idle", || is_at_rest(&lab.node("n1")?))?;
        Ok(Self { lab, sheet, configuration, home, _agent: agent })
    }

    fn n1(&self) -> Result<Node<'_>> {
        self.lab.node("n1")
    }

    fn is_home(&self) -> Result<bool> {
        Ok(is_at_rest(&self.n1()?)? && settled(&self.n1()?, "db", Role::Started)? == [self.home.clone()])
    }

    fn is_as_it_was(&self) -> Result<bool> {
        Ok(self.is_home()? && client(&self.n1()?)?.state(None)?.value.as_ref() == Some(&self.configuration))
    }

    /// Starts a long benchmark, and holds it while the resource starts on another node. Returns the command and its worker.
    fn caught_away(&self, more: &str) -> Result<(Child, ProcessId)> {
        let from = self.sheet.lines()?.len();
        self.sheet.hold("start")?;
        let command = spawn(&self.n1()?, &format!("bench failover --resource db --runs 15 --yes{more}"))?;
        wait("it starts elsewhere", || {
            Ok(self.sheet.since(from)?.iter().any(|line| line.contains("begins start")))
        })?;
        let is_worker = |process: &ProcessId| {
            fs::read_to_string(format!("/proc/{}/cmdline", process.pid))
                .is_ok_and(|line| line.contains("--worker"))
        };
        let worker = self.n1()?.init()?.of_its_namespace()?.into_iter().find(is_worker);
        Ok((command, worker.context("there is no worker process")?))
    }
}

const CLONE: &str = "\n[[resource]]\nname = \"replica\"\nkind = \"ocf\"\nagent = \"AGENT\"\n\n\
                     [[clone]]\nname = \"replicas\"\nof = \"replica\"\npromotable = true\n\n\
                     [[resource]]\nname = \"bound\"\nkind = \"service\"\nparameters = { command = [\"/bin/sleep\", \"1000\"] }\n\n\
                     [[location]]\nname = \"not-n2\"\nresource = \"bound\"\nnode = \"n2\"\nscore = \"-INFINITY\"\n\n\
                     [[location]]\nname = \"not-n3\"\nresource = \"bound\"\nnode = \"n3\"\nscore = \"-INFINITY\"\n";

fn moves_and_returns(ctx: &mut Ctx) -> Result<()> {
    let scene = Scene::up(ctx, CLONE)?;
    let n1 = scene.n1()?;
    wait("one is promoted", || Ok(settled(&n1, "replica", Role::Promoted)?.len() == 1 && is_at_rest(&n1)?))?;
    let version = client(&n1)?.state(None)?.version;
    for (words, wanted) in [
        ("--resource db", format!("stop db on {}", scene.home)),
        ("--resource db", "not confirmed".to_owned()),
        ("--resource dv --yes", "did you mean db?".to_owned()),
        ("--resource bound --yes", "would leave bound without a node".to_owned()),
    ] {
        let text = finish(spawn(&n1, &format!("bench failover {words}"))?, 1)?;
        ensure!(text.contains(&wanted), "{words}: {text}");
    }
    ensure!(client(&n1)?.state(None)?.version == version, "a refused command has changed the configuration");
    let from = scene.sheet.lines()?.len();
    let report = json_of(&n1, "bench failover --resource db --runs 2 --yes", 0)?;
    let starts = scene.sheet.since(from)?.iter().filter(|line| line.ends_with("ends start 0")).count();
    ensure!(starts == 4 && report["moves"][3]["to"] == scene.home.as_str(), "{starts} starts: {report}");
    ensure!(
        report["moves"][0]["stop_ms"].as_f64() > Some(0.0) && report["total_ms"]["min"].as_f64() > Some(0.0)
    );
    ensure!(scene.is_as_it_was()?, "{:?}", client(&n1)?.state(None)?.value);
    ctx.step("the promoted role");
    let promoted = settled(&n1, "replica", Role::Promoted)?;
    let report = json_of(&n1, "bench failover --resource replicas --runs 1 --yes", 0)?;
    ensure!(report["moves"][0]["to"] != promoted[0].as_str(), "{report}");
    ensure!(settled(&n1, "replica", Role::Promoted)? == promoted && scene.is_as_it_was()?);
    scene.lab.down()
}

fn interrupted(ctx: &mut Ctx) -> Result<()> {
    let scene = Scene::up(ctx, "")?;
    for (victim, signal) in [("command", Signal::INT), ("command", Signal::KILL), ("worker", Signal::KILL)] {
        ctx.step(&format!("{signal:?} to the {victim}"));
        let (mut command, worker) = scene.caught_away("")?;
        let second = finish(spawn(&scene.n1()?, "bench failover --resource db --yes")?, 1)?;
        ensure!(second.contains("another `ringbeat bench failover` is running"), "{second}");
        if victim == "worker" { worker } else { ProcessId::of(command.id())? }.signal(signal)?;
        scene.sheet.let_go("start")?;
        if (victim, signal) == ("command", Signal::KILL) {
            command.wait()?;
            wait("the worker ends", || Ok(!worker.is_alive()))?;
        } else {
            let text = finish(command, 1)?;
            ensure!(text.contains(&format!("db is back on {}", scene.home)), "{text}");
        }
        ensure!(scene.is_as_it_was()?, "{:?}", client(&scene.n1()?)?.state(None)?.value);
    }
    ctx.step("no other node can start it: it returns without waiting for the timeout");
    for node in scene.lab.nodes().filter(|node| node.name() != scene.home) {
        scene.sheet.fails(node.name(), "start", true)?;
    }
    let text = finish(spawn(&scene.n1()?, "bench failover --resource db --yes --timeout 1h")?, 1)?;
    ensure!(text.contains("could not be started on another node") && scene.is_home()?, "{text}");
    scene.lab.down()
}

/// With both processes gone the constraints expire, which brings the resource home. The next benchmark removes them.
fn killed_entirely(ctx: &mut Ctx) -> Result<()> {
    let scene = Scene::up(ctx, "")?;
    let n1 = scene.n1()?;
    let (mut command, worker) = scene.caught_away(" --timeout 3s")?;
    worker.signal(Signal::STOP)?;
    command.kill()?;
    // The end of the command may have ended a stopped worker already.
    let _ = worker.signal(Signal::KILL);
    command.wait()?;
    scene.sheet.let_go("start")?;
    wait("it runs elsewhere", || Ok(runs_on(&n1, "db")?.iter().any(|node| *node != scene.home)))?;
    wait("it returns", || scene.is_home())?;
    wait_for(LONG / 4, "the next benchmark runs", || {
        std::thread::sleep(std::time::Duration::from_millis(500));
        finish(spawn(&n1, "bench failover --resource db --runs 1 --yes")?, 0).map(|_| true)
    })?;
    ensure!(scene.is_as_it_was()?, "{:?}", client(&n1)?.state(None)?.value);
    scene.lab.down()
}
