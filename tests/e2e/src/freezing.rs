//! Services and units are frozen while they have no lease. They append to one file, as on a shared folder, and that file is the judge.

use std::{fs, path::PathBuf, thread::sleep, time::Duration};

use anyhow::{Result, ensure};
use ringbeat_lab::{Cut, Lab, LabSpec, Node, ProcessState, StartOptions, bench::failover::services::apply};

use crate::{
    ALL, Broken, Ctx, PACKAGES, Test,
    support::{
        commands::{output, prints, ringbeat, shell},
        expect::{PATIENCE, all_up, client, wait},
        floating_ip::patient,
        node_config::AWAY_MS,
        resources::{LONG, is_at_rest, report, runs_on},
        systemd,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "freezing/one_writer", needs: ALL, timeout: LONG, run: one_writer },
    Test { name: "freezing/only_a_pause", needs: ALL, timeout: LONG, run: only_a_pause },
    Test { name: "freezing/during_the_start", needs: ALL, timeout: LONG, run: during_the_start },
    Test { name: "freezing/without_a_daemon", needs: ALL, timeout: LONG, run: without_a_daemon },
    Test { name: "freezing/unit", needs: PACKAGES, timeout: LONG, run: unit },
];

/// Appends its second argument and its process id to a file, 200 times a second, and `TERM` when it gets that signal.
const WRITER: &str = r#"trap 'echo TERM >>$1; exit 0' TERM
exec 3<> <(:)
while :; do echo $2 $$ >>$1; read -t 0.005 -u 3; done
"#;
/// Succeeds if that file grows.
const CHECK: &str = r#"size=$(stat -c %s $1); for _ in 1 2 3 4 5 6; do sleep 0.05; [ $(stat -c %s $1) = $size ] || exit 0; done; exit 1"#;
/// A writer that runs has written within this time.
const QUIET: Duration = Duration::from_millis(150);

struct Writers {
    lab: Lab,
    file: PathBuf,
}

impl Writers {
    fn start(ctx: &Ctx, change: fn(&mut LabSpec)) -> Result<Self> {
        Self::start_in(ctx, LabSpec { addresses: Vec::new(), ..ctx.spec() }, change)
    }

    fn start_in(ctx: &Ctx, mut spec: LabSpec, change: fn(&mut LabSpec)) -> Result<Self> {
        change(&mut spec);
        let lab: Lab = ctx.running(spec)?;
        fs::write(lab.dir().join("writer"), WRITER)?;
        fs::write(lab.dir().join("check"), CHECK)?;
        all_up(&lab)?;
        Ok(Self { file: lab.dir().join("shared"), lab })
    }

    /// The words of a command that runs one of the scripts.
    fn command(&self, script: &str) -> String {
        format!("/bin/bash {} {}", self.lab.dir().join(script).display(), self.file.display())
    }

    /// Configures the service `app`, which prefers n1. `parameters` and `more` follow its command and its table.
    fn configure(&self, delay_ms: u64, parameters: &str, more: &str) -> Result<()> {
        let text: String = format!(
            "cluster = {{ no_quorum_policy = 'freeze' }}
            defaults = {{ resource_stickiness = 100 }}
            location = [{{ name = 'home', resource = 'app', node = 'n1', score = 10 }}]
            [[resource]]
            name = 'app'
            kind = 'service'
            meta.takeover_delay_ms = {delay_ms}
            parameters = {{ command = ['/bin/bash', '-c', 'exec {} $HOSTNAME']{parameters} }}
            {more}",
            self.command("writer")
        );
        apply(&self.lab.node("n2")?, &text).map(drop)
    }

    fn text(&self) -> String {
        fs::read_to_string(&self.file).unwrap_or_default()
    }

    /// The lines of the file without repetitions.
    fn turns(&self) -> Vec<String> {
        let mut lines: Vec<String> = self.text().lines().map(str::to_owned).collect();
        lines.dedup();
        lines
    }

    fn is_written(&self) -> bool {
        let before: usize = self.text().len();
        sleep(QUIET);
        self.text().len() > before
    }

    fn await_writes(&self) -> Result<()> {
        wait("the file grows", || Ok(self.is_written()))
    }

    fn await_freeze(&self) -> Result<()> {
        wait("the file does not grow", || Ok(!self.is_written()))
    }

    /// Waits until `app` runs on one node and nothing is left to do, and returns that node.
    fn holder(&self) -> Result<String> {
        let n2 = self.lab.node("n2")?;
        all_up(&self.lab)?;
        wait("app runs once", || Ok(is_at_rest(&n2)? && runs_on(&n2, "app")?.len() == 1))?;
        self.await_writes()?;
        Ok(runs_on(&n2, "app")?.concat())
    }

    /// Runs a fault of the holder, and checks that its last write precedes the first one of its successor.
    fn hand_on(&self, fault: impl FnOnce(&Node<'_>) -> Result<()>) -> Result<Node<'_>> {
        let former: Node<'_> = self.lab.node(&self.holder()?)?;
        fs::write(&self.file, "")?;
        self.await_writes()?;
        fault(&former)?;
        wait("another node writes", || Ok(self.turns().len() > 1))?;
        self.await_writes()?;
        let turns: Vec<String> = self.turns();
        ensure!(
            turns.len() == 2,
            Broken(format!("the writers took turns: {:?}", &turns[..turns.len().min(6)]))
        );
        Ok(former)
    }

    /// Checks that the writer runs between the two daemons, and that one freezer is left.
    fn restart_gracefully(&self, node: &Node<'_>) -> Result<()> {
        let former: Vec<String> = freezers(node)?;
        client(node)?.handover(AWAY_MS)?;
        node.stop(PATIENCE)?;
        self.await_writes()?;
        // systemd removes the daemon's empty cgroups. On a node without it, the test does.
        if !node.has_systemd() {
            let tree: String = format!("{:?}/ringbeat-*", node.cgroup()?);
            shell(
                node,
                &format!("grep -q 'populated 1' {tree}/cgroup.events || find {tree} -depth -type d -delete"),
            )?;
        }
        node.start(&StartOptions::default())?;
        wait("a new freezer has replaced the old one", || {
            freezers(node).map(|now| now.len() == 1 && now != former)
        })
    }

    fn await_sigterm(&self) -> Result<()> {
        wait("the former writer has got SIGTERM", || Ok(self.text().contains("TERM")))
    }

    fn has_not_failed(&self) -> Result<()> {
        let status = report(&self.lab.node("n2")?)?.1.unwrap_or_default();
        ensure!(
            status.instances.iter().all(|it| it.failed.is_none() && it.fail_count == 0 && !it.start_failed),
            "a failure was counted: {:?}",
            status.instances
        );
        Ok(())
    }
}

fn kill(node: &Node<'_>) -> Result<()> {
    node.kill()?;
    wait("the daemon is dead", || Ok(node.daemon_state()? == ProcessState::Dead))
}

fn freezers(node: &Node<'_>) -> Result<Vec<String>> {
    Ok(output(node, "pgrep -x --runstates R,S,D ringbeat-freeze")?.lines().map(str::to_owned).collect())
}

/// The service has no takeover delay, so its successor starts as early as the lease allows.
fn one_writer(ctx: &mut Ctx) -> Result<()> {
    let writers = Writers::start(ctx, |_| {})?;
    let lab: &Lab = &writers.lab;
    writers.configure(0, "", "")?;
    ctx.step("the holder is cut off");
    writers.hand_on(|node| lab.cut(&Cut::node(node.name())).map(drop))?;
    lab.heal(None)?;
    writers.await_sigterm()?;

    ctx.step("its daemon dies");
    writers.hand_on(kill)?.start(&StartOptions::default())?;
    writers.await_sigterm()?;

    ctx.step("its daemon hangs");
    writers.hand_on(|node| node.pause().map(drop))?.resume()?;
    writers.await_sigterm()?;

    ctx.step("its daemon is stopped in maintenance");
    let former: Node<'_> = writers.hand_on(|node| {
        ringbeat(node, &format!("node maintenance {} --wait", node.name()), 0)?;
        node.stop(PATIENCE).map(drop)
    })?;
    former.start(&StartOptions::default())?;
    writers.await_sigterm()?;
    drop(former);
    writers.lab.down()
}

/// The service's check, its monitor and a tracked check all fail while it is frozen.
fn only_a_pause(ctx: &mut Ctx) -> Result<()> {
    let writers = Writers::start(ctx, patient)?;
    let (lab, check) =
        (&writers.lab, writers.command("check").split(' ').map(str::to_owned).collect::<Vec<_>>());
    let n1 = lab.node("n1")?;
    let parameters: String =
        format!(", check = {check:?}, check_interval_ms = 100, check_patience_ms = 1500");
    let monitor: &str = "operations = [{ action = 'monitor', interval_ms = 200 }]";
    writers.configure(60_000, &parameters, monitor)?;
    ensure!(writers.holder()? == "n1");
    let track: String = format!(
        "{monitor}\n[[track]]\nname = 'grows'\ncommand = {check:?}\ninterval_ms = 200\ntimeout_ms = 2000"
    );
    writers.configure(60_000, &parameters, &track)?;
    let is_tracked =
        || anyhow::Ok(output(&n1, "ringbeat attribute | grep '^n1 .*grows.* 1$'")?.contains("grows"));
    wait("the tracked check passes", is_tracked)?;
    let is_unchanged = |after: &str| {
        writers.holder()?;
        ensure!(writers.turns().len() == 1, "the service was restarted after {after}: {:?}", writers.turns());
        writers.has_not_failed()
    };

    ctx.step("a partition outlasts the patience of the check");
    lab.cut(&Cut::node("n1"))?;
    writers.await_freeze()?;
    prints(&n1, "mon -1", &["gated on n1"])?;
    sleep(Duration::from_secs(2));
    ensure!(!writers.is_written(), Broken("the service runs without a lease".to_owned()));
    ensure!(is_tracked()?, "the tracked check has failed");
    lab.heal(None)?;
    is_unchanged("a partition")?;

    ctx.step("a graceful restart is no pause");
    writers.restart_gracefully(&n1)?;
    is_unchanged("a graceful restart")?;

    ctx.step("the freezer is killed while the service is frozen");
    lab.cut(&Cut::node("n1"))?;
    writers.await_freeze()?;
    shell(&n1, &format!("kill -KILL {}", freezers(&n1)?.concat()))?;
    lab.heal(None)?;
    is_unchanged("the freezer's crash")?;

    ctx.step("the next daemon probes a frozen service");
    kill(&n1)?;
    writers.await_freeze()?;
    n1.start(&StartOptions::default())?;
    is_unchanged("the daemon's crash")?;
    drop(n1);
    writers.lab.down()
}

/// The node loses its lease while a start waits for the check, and for longer than that start's timeout.
fn during_the_start(ctx: &mut Ctx) -> Result<()> {
    let writers = Writers::start(ctx, |_| {})?;
    let ready: PathBuf = writers.lab.dir().join("ready");
    let parameters: String = format!(", check = ['/usr/bin/test', '-e', {ready:?}]");
    writers.configure(60_000, &parameters, "operations = [{ action = 'start', timeout_ms = 2500 }]")?;
    wait("the start has begun", || Ok(!writers.text().is_empty()))?;
    writers.lab.cut(&Cut::node("n1"))?;
    writers.await_freeze()?;
    writers.await_sigterm()?;
    fs::write(ready, "")?;
    writers.lab.heal(None)?;
    ensure!(writers.holder()? == "n1", "the service has left its node");
    writers.has_not_failed()?;
    writers.lab.down()
}

/// No daemon comes back to thaw the service.
fn without_a_daemon(ctx: &mut Ctx) -> Result<()> {
    let writers = Writers::start(ctx, |_| {})?;
    let n1 = writers.lab.node("n1")?;
    writers.configure(60_000, "", "")?;
    let writer = || {
        writers.turns().last().and_then(|line| Some(line.split_once(' ')?.1.to_owned())).unwrap_or_default()
    };
    ensure!(writers.holder()? == "n1");

    ctx.step("a machine's shutdown sends SIGTERM to all processes");
    kill(&n1)?;
    writers.await_freeze()?;
    shell(&n1, &format!("kill {} {}", writer(), freezers(&n1)?.concat()))?;
    writers.await_sigterm()?;

    ctx.step("the service is killed, as `--clear-pins` demands");
    n1.start(&StartOptions::default())?;
    ringbeat(&writers.lab.node("n2")?, "resource move app n1", 0)?;
    wait("n1 writes", || Ok(writers.holder()? == "n1"))?;
    kill(&n1)?;
    writers.await_freeze()?;
    ensure!(shell(&n1, "ringbeatd --clear-pins").is_err(), "the pins were removed from a frozen service");
    shell(&n1, &format!("kill -KILL {}", writer()))?;
    wait("the pins can be removed", || Ok(shell(&n1, "ringbeatd --clear-pins").is_ok()))?;
    wait("the freezer has ended", || Ok(freezers(&n1)?.is_empty()))?;
    drop(n1);
    writers.lab.down()
}

fn unit(ctx: &mut Ctx) -> Result<()> {
    let writers = Writers::start_in(ctx, systemd::servers(ctx)?, patient)?;
    for node in writers.lab.nodes() {
        let (command, name) = (writers.command("writer"), node.name());
        let text: String = format!("[Service]\nExecStart={command} {name}\nExecStop=/bin/touch /run/stopped");
        systemd::write_unit(&node, "app.service", &text)?;
    }
    let lab: &Lab = &writers.lab;
    let configure = |delay_ms: u64| {
        let text: String = format!(
            "cluster = {{ no_quorum_policy = 'freeze' }}
            defaults = {{ resource_stickiness = 100 }}
            [[resource]]
            name = 'app'
            kind = 'systemd'
            agent = 'app'
            meta = {{ fence = 'lease', takeover_delay_ms = {delay_ms} }}
            operations = [{{ action = 'monitor', interval_ms = 200 }}]"
        );
        apply(&lab.node("n2")?, &text)
    };
    ctx.step("a graceful restart, and a short partition");
    configure(60_000)?;
    writers.restart_gracefully(&lab.node(&writers.holder()?)?)?;
    lab.cut(&Cut::node(&writers.holder()?))?;
    writers.await_freeze()?;
    sleep(Duration::from_millis(500));
    lab.heal(None)?;
    writers.holder()?;
    ensure!(writers.turns().len() == 1, "the unit was restarted: {:?}", writers.turns());
    writers.has_not_failed()?;

    ctx.step("a failover, and the cluster stops the frozen unit");
    configure(0)?;
    writers.hand_on(|node| lab.cut(&Cut::node(node.name())).map(drop))?;
    lab.heal(None)?;
    writers.await_sigterm()?;

    ctx.step("the daemon dies, and systemd stops the frozen unit, as at a shutdown");
    let former: Node<'_> = writers.hand_on(kill)?;
    let stopped: PathBuf = former.root()?.join("run/stopped");
    let _ = fs::remove_file(&stopped);
    former.systemctl(&["stop", "app"])?;
    writers.await_sigterm()?;
    ensure!(stopped.exists(), "ExecStop= has not run");

    ctx.step("systemd starts it again, still without a daemon");
    let events: PathBuf =
        former.cgroup()?.join("system.slice/system-ringbeat.slice/app.service/cgroup.events");
    former.systemctl(&["start", "--no-block", "app"])?;
    wait("it is frozen", || Ok(fs::read_to_string(&events).is_ok_and(|it| it == "populated 1\nfrozen 1\n")))?;
    drop(former);
    writers.lab.down()
}
