//! Commands with `--wait`, and the followers of snapshots. The daemon announces what they wait for.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::os::unix::net::UnixStream;
use std::process::Child;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::{ClientError, MeasureRequest, SnapshotUpdate, WaitCondition, code};
use ringbeat_lab::sys::ptrace::HeldThread;
use ringbeat_lab::{Lab, LabSpec, Node, StartOptions};
use rustix::process::Signal;
use serde_json::Value;

use crate::support::commands::{finish, json_of, output, ringbeat, shell, spawn};
use crate::support::expect::{all_up, client, status, wait};
use crate::support::node_config::all_quorate;
use crate::support::resources::{Agent, LONG};
use crate::support::{config_apply, daemon_process};
use crate::{ALL, Broken, Ctx, Test};

pub(super) const TESTS: &[Test] = &[
    Test { name: "waits/results_on_their_way", needs: ALL, timeout: LONG, run: results_on_their_way },
    Test { name: "waits/exit_in_the_startup", needs: ALL, timeout: LONG, run: exit_in_the_startup },
    Test { name: "waits/stalled_member", needs: ALL, timeout: LONG, run: stalled_member },
    Test { name: "waits/daemon_restarts", needs: ALL, timeout: LONG, run: daemon_restarts },
    Test { name: "waits/too_many_clients", needs: ALL, timeout: LONG, run: too_many_clients },
    Test { name: "waits/older_member", needs: ALL, timeout: LONG, run: older_member },
    Test { name: "waits/updates", needs: ALL, timeout: LONG, run: updates },
];

/// A start notes itself in /run/starts, waits while /run/hold exists, and fails if /run/broken does.
const AGENT: &str = r#"case $1 in
start) echo >>/run/starts
       while [ -e /run/hold ]; do sleep 0.05; done
       [ ! -e /run/broken ] || { echo "ocf-exit-reason:attempt $(wc -l </run/starts)" >&2; exit 1; }
       touch /run/started ;;
stop) rm -f /run/started ;;
monitor) [ -e /run/started ] || exit 7 ;;
meta-data) echo '<resource-agent name="scripted"><parameters/><actions/></resource-agent>' ;;
esac
"#;
/// What a command that polls sleeps before its first check.
const POLL_INTERVAL: Duration = Duration::from_millis(200);
const SERVICE: &str = "kind = 'service'\nparameters = { command = ['/bin/sleep', '1000'] }";

/// Three nodes. The commands run on n2, which neither coordinates nor runs the resource.
fn cluster(ctx: &Ctx, start: impl Fn(&Node<'_>) -> Result<()>) -> Result<Lab> {
    let lab = Lab::up(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    lab.nodes().try_for_each(|node| start(&node))?;
    all_up(&lab)?;
    all_quorate(&lab)?;
    Ok(lab)
}

/// Applies a configuration with one resource `job`, which can run only on n3.
fn apply_job(lab: &Lab, keys: &str, code: i32) -> Result<()> {
    let text = format!(
        "[cluster]\nstonith_enabled = false\nsymmetric_cluster = false\n\
         [[resource]]\nname = 'job'\n{keys}\n\
         [[location]]\nname = 'home'\nresource = 'job'\nnode = 'n3'\nscore = 100\n"
    );
    let (found, said) = config_apply::command(&lab.node("n2")?, &text, &["--wait"])?;
    ensure!(found == code, "exit code {found}, not {code}: {said}");
    Ok(())
}

fn scripted(agent: &Agent) -> String {
    format!("kind = 'ocf'\nagent = '{}'\nmeta = {{ retry_failed_starts = false }}", agent.name())
}

fn starts(node: &Node<'_>) -> Result<usize> {
    Ok(output(node, "cat /run/starts")?.lines().count())
}

/// Begins a `--wait` whose start on n3 goes on until /run/hold is removed.
fn begin_held_start(lab: &Lab, wait_option: &str) -> Result<Child> {
    let (n2, n3) = (lab.node("n2")?, lab.node("n3")?);
    ringbeat(&n2, "resource disable job --wait", 0)?;
    shell(&n3, "touch /run/hold")?;
    let before: usize = starts(&n3)?;
    let command: Child = spawn(&n2, &format!("resource enable job {wait_option}"))?;
    wait("the start has begun", || Ok(starts(&n3)? > before))?;
    Ok(command)
}

/// Checks that the command still waits, ends the start, and expects success.
fn end_held_start(lab: &Lab, mut command: Child) -> Result<()> {
    thread::sleep(3 * POLL_INTERVAL);
    ensure!(command.try_wait()?.is_none(), Broken("the command has returned during the start".to_owned()));
    shell(&lab.node("n3")?, "rm /run/hold")?;
    finish(command, 0)?;
    shell(&lab.node("n3")?, "test -e /run/started")
}

/// No action is in flight when a cleanup is answered, and the details of a failure follow its result.
fn results_on_their_way(ctx: &mut Ctx) -> Result<()> {
    let (lab, agent) = (cluster(ctx, daemon_process::start)?, Agent::new(ctx, AGENT)?);
    let (n2, n3) = (lab.node("n2")?, lab.node("n3")?);
    shell(&n3, "touch /run/broken")?;
    apply_job(&lab, &scripted(&agent), 5)?;
    for attempt in 2..12 {
        let result: Value = json_of(&n2, "resource cleanup job --wait", 5)?;
        let failure: String = result["outcome"]["failed_actions"][0].to_string();
        ensure!(failure.contains(&format!("attempt {attempt}")), "attempt {attempt} is not shown: {result}");
    }
    shell(&n3, "rm /run/broken")?;
    ringbeat(&n2, "resource cleanup job --wait", 0)?;
    shell(&n3, "test -e /run/started")?;

    ctx.step("the view that follows an apply is part of its wait");
    for number in 0..5 {
        let before = status(&n2)?.view.map(|view| view.epoch);
        apply_job(&lab, &format!("{}\n# {number}", scripted(&agent)), 0)?;
        ensure!(status(&n2)?.view.map(|view| view.epoch) > before, "the view has not been renewed yet");
    }

    ctx.step("a wait for nothing does not sleep");
    let time = |_| {
        let began = Instant::now();
        ringbeat(&n2, "resource cleanup job --wait", 0).map(|_| began.elapsed())
    };
    let times: Vec<Duration> = (0..10).map(time).collect::<Result<_>>()?;
    ensure!(times.iter().any(|time| *time < POLL_INTERVAL), "{times:?}");
    lab.down()
}

/// The program computes for some milliseconds, as if it read its configuration.
fn exit_in_the_startup(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, daemon_process::start)?;
    let script: &str =
        "i=0; while [ $i -lt 10000 ]; do i=$((i+1)); done; [ -e /run/broken ] || exec sleep 1000";
    apply_job(
        &lab,
        &format!("kind = 'service'\nparameters = {{ command = ['/bin/sh', '-c', '{script}'] }}"),
        0,
    )?;
    let n2 = lab.node("n2")?;
    ringbeat(&n2, "resource restart job --wait", 0)?;
    shell(&lab.node("n3")?, "touch /run/broken")?;
    ringbeat(&n2, "resource restart job --wait", 5)?;
    lab.down()
}

/// The status is idle, and says nothing of what the stalled thread has yet to do.
fn stalled_member(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, daemon_process::start)?;
    apply_job(&lab, SERVICE, 0)?;
    let pid: u32 = lab.node("n3")?.daemon()?.context("no daemon")?.pid;
    let is_failover = |task: &fs::DirEntry| {
        fs::read(task.path().join("comm")).is_ok_and(|name| name.starts_with(b"ringbeat-fail"))
    };
    let task =
        fs::read_dir(format!("/proc/{pid}/task"))?.flatten().find(is_failover).context("no such thread")?;
    let held = HeldThread::new(task.file_name().to_string_lossy().parse()?)?;
    let said: String = ringbeat(&lab.node("n2")?, "resource cleanup job --wait=1s", 5)?;
    ensure!(said.contains("still has pending actions"), "{said}");
    drop(held);
    ringbeat(&lab.node("n2")?, "resource cleanup job --wait", 0)?;
    lab.down()
}

fn daemon_restarts(ctx: &mut Ctx) -> Result<()> {
    let (lab, agent) = (cluster(ctx, daemon_process::start)?, Agent::new(ctx, AGENT)?);
    apply_job(&lab, &scripted(&agent), 0)?;
    let n2 = lab.node("n2")?;
    for signal in [Signal::INT, Signal::KILL] {
        ctx.step(&format!("the command's daemon ends by {signal:?}, and returns"));
        let command: Child = begin_held_start(&lab, "--wait")?;
        daemon_process::end(&n2, signal)?;
        daemon_process::start(&n2)?;
        end_held_start(&lab, command)?;
    }
    ctx.step("it does not return");
    let command: Child = begin_held_start(&lab, "--wait=3s")?;
    daemon_process::end(&n2, Signal::KILL)?;
    finish(command, 3)?;
    lab.down()
}

fn too_many_clients(ctx: &mut Ctx) -> Result<()> {
    let (lab, agent) = (cluster(ctx, daemon_process::start)?, Agent::new(ctx, AGENT)?);
    apply_job(&lab, &scripted(&agent), 0)?;
    let n2 = lab.node("n2")?;
    finish(begin_held_start(&lab, "--wait=1s")?, 5)?;
    let connect = |_| {
        let mut stream = UnixStream::connect(n2.socket()?)?;
        stream.write_all(b"{\"request\":\"wait\",\"until\":\"quiet\"}\n")?;
        Ok(BufReader::new(stream))
    };
    let mut waiters: Vec<BufReader<UnixStream>> = (0..64).map(connect).collect::<Result<_>>()?;
    for waiter in &mut waiters {
        let line: String = waiter.lines().next().context("no keepalive")??;
        ensure!(line == r#"{"ok":{"revision":null}}"#, "{line}");
    }
    let refusal = client(&n2)?.wait(WaitCondition::Quiet, LONG, || false);
    ensure!(refusal.as_ref().is_err_and(|error| error.code() == code::BUSY), "{refusal:?}");

    ctx.step("other clients are served, and a further command polls");
    client(&n2)?.follow_updates().next().context("no snapshot")??;
    end_held_start(&lab, spawn(&n2, "resource cleanup --wait")?)?;
    for waiter in waiters {
        let last: String = waiter.lines().last().context("no answer")??;
        ensure!(serde_json::from_str::<Value>(&last)?["ok"]["revision"].is_u64(), "{last}");
    }
    lab.down()
}

/// A member that speaks the protocol of 0.5.0 would never say that it is quiet.
fn older_member(ctx: &mut Ctx) -> Result<()> {
    let start = |node: &Node<'_>| {
        node.start(&StartOptions {
            speaks: (node.name() == "n3").then_some((8, 8)),
            ..StartOptions::default()
        })?;
        node.wait_ready(daemon_process::PATIENCE)
    };
    let (lab, agent) = (cluster(ctx, start)?, Agent::new(ctx, AGENT)?);
    apply_job(&lab, &scripted(&agent), 0)?;
    let refusal = client(&lab.node("n2")?)?.wait(WaitCondition::Quiet, LONG, || false);
    ensure!(refusal.as_ref().is_err_and(|error| error.code() == code::WRONG_STATE), "{refusal:?}");
    end_held_start(&lab, begin_held_start(&lab, "--wait")?)?;
    lab.down()
}

/// The cluster is large enough that the daemon would reuse a snapshot for many seconds.
fn updates(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, daemon_process::start)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let idle = (0..500).map(|number| {
        format!("[[resource]]\nname = 'r{number}'\n{SERVICE}\nmeta = {{ target_role = 'stopped' }}\n")
    });
    let job: &str = "kind = 'service'\nparameters = { command = ['/bin/sh', '-c', 'echo $$ >/run/job.pid; exec sleep 1000'] }";
    let text = format!(
        "[cluster]\nstonith_enabled = false\n[[resource]]\nname = 'job'\n{job}\n{}",
        idle.collect::<String>()
    ) + "[[location]]\nname = 'home'\nresource = 'job'\nnode = 'n1'\nscore = 100\n";
    let (code, said) = config_apply::command(&n2, &text, &["--wait"])?;
    ensure!(code == 0, "{said}");

    ctx.step("at rest, only readings follow, whatever other clients read");
    let mut updates = client(&n2)?.follow_updates();
    let mut next = || updates.next().unwrap_or(Err(ClientError::Closed));
    ensure!(matches!(next()?, SnapshotUpdate::Changed(first) if first.failover.resources.len() == 501));
    let (began, mut times_ms) = (Instant::now(), Vec::<u64>::new());
    while times_ms.len() < 3 {
        ensure!(began.elapsed() < Duration::from_secs(30), "the snapshots keep changing");
        MeasureRequest::Links { is_local: false }.ask::<Value>(&mut client(&n2)?)?;
        match next()? {
            SnapshotUpdate::Unchanged(readings) => times_ms.push(readings.time_ms),
            SnapshotUpdate::Changed(_) => times_ms.clear(),
        }
    }
    ensure!(times_ms.is_sorted_by(|earlier, later| earlier < later), "the time stands still: {times_ms:?}");

    ctx.step("a restart in place on another node is no event here, and is shown all the same");
    shell(&n1, "kill $(cat /run/job.pid)")?;
    let mut readings: usize = 0;
    loop {
        match next()? {
            SnapshotUpdate::Changed(snapshot) if !snapshot.restarts.is_empty() => break,
            SnapshotUpdate::Changed(_) => {}
            SnapshotUpdate::Unchanged(_) => readings += 1,
        }
        ensure!(readings <= 2, "the follower has not got the restart");
    }
    lab.down()
}
