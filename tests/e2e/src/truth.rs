//! What the `ringbeat` command says when things go wrong: crash loops, failed actions, a node without quorum, dangerous changes, and
//! fence devices that are dead or can only reboot.

use std::{fs, os::unix::fs::PermissionsExt as _, path::Path, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Lab, LabSpec, Node, StartOptions, bench::failover::services::apply};

use crate::{
    ALL, Ctx, PACKAGES, Skip, Test,
    support::{
        config_apply::command,
        expect::{all_up, client, quiet, wait, wait_for},
        resources::{Agent, LONG, is_at_rest, runs_on},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "truth/crash_loop", needs: ALL, timeout: LONG, run: crash_loop },
    Test { name: "truth/failing", needs: ALL, timeout: LONG, run: failing },
    Test { name: "truth/failed_action", needs: ALL, timeout: LONG, run: failed_action },
    Test { name: "truth/no_quorum", needs: ALL, timeout: LONG, run: no_quorum },
    Test { name: "truth/asked_during_a_stall", needs: ALL, timeout: LONG, run: asked_during_a_stall },
    Test { name: "truth/changes", needs: ALL, timeout: LONG, run: changes },
    Test { name: "truth/fence_device", needs: ALL, timeout: LONG, run: fence_device },
    Test { name: "truth/fence_apc_example", needs: PACKAGES, timeout: LONG, run: fence_apc_example },
];

const UNFENCED: &str = "[cluster]\nstonith_enabled = false\n";

fn lab(ctx: &Ctx) -> Result<Lab> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    Ok(lab)
}

/// The exit code of a command, and all that it prints with single spaces.
fn run(node: &Node<'_>, words: &str) -> Result<(i32, String)> {
    let output = node.output("ringbeat", &words.split(' ').collect::<Vec<_>>())?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    Ok((
        output.status.code().context("ended by a signal")?,
        text.split_whitespace().collect::<Vec<_>>().join(" "),
    ))
}

/// Waits until a command ends with this code and prints all these parts.
fn says(node: &Node<'_>, words: &str, code: i32, parts: &[&str]) -> Result<()> {
    let fits = |found: (i32, String)| found.0 == code && parts.iter().all(|part| found.1.contains(part));
    wait(&format!("`{words}` ends with {code} and says {parts:?}"), || Ok(fits(run(node, words)?)))
        .with_context(|| format!("{:?}", run(node, words)))
}

/// A service without a check that exits at once where `/run/broken` exists, and hangs where `/run/stuck` does.
fn service(more: &str) -> String {
    let script = "[ -e /run/broken ] && { echo cannot read my configuration >&2; exit 3; }; \
                  [ -e /run/stuck ] || echo $$ >/run/web.pid; exec sleep infinity";
    format!(
        "{UNFENCED}[[resource]]\nname = \"web\"\nkind = \"service\"\n\
         parameters = {{ command = [\"/bin/sh\", \"-c\", {script:?}]{more} }}\n"
    )
}

/// The node that runs `web`, and its process there.
fn web(lab: &Lab) -> Result<(Node<'_>, String)> {
    let n1 = lab.node("n1")?;
    wait("web runs", || Ok(is_at_rest(&n1)? && runs_on(&n1, "web")?.len() == 1))?;
    let node = lab.node(&runs_on(&n1, "web")?[0])?;
    let file = node.root()?.join("run/web.pid");
    wait("web has written its pid", || Ok(fs::read_to_string(&file).is_ok_and(|pid| pid.ends_with('\n'))))?;
    Ok((node, fs::read_to_string(file)?.trim().to_owned()))
}

fn kill(node: &Node<'_>, pid: &str) -> Result<()> {
    ensure!(node.output("sh", &["-c", &format!("kill {pid}")])?.status.success(), "process {pid} is gone");
    Ok(())
}

fn crash_loop(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let n3 = lab.node("n3")?;
    apply(&n3, &service(""))?;
    let (first, pid) = web(&lab)?;
    fs::write(first.root()?.join("run/broken"), "")?;
    kill(&first, &pid)?;
    wait("it fails over", || Ok(runs_on(&n3, "web")?.iter().any(|node| node != first.name())))?;
    let failed = format!("failed: run of web on {} at 20", first.name());
    let details = [&*failed, "exit code 3", "output: cannot read my configuration"];
    says(&n3, "resources", 0, &details)?;
    says(&n3, "explain web", 0, &details)?;

    ctx.step("it fails on every node, and comes back by itself");
    let (second, pid) = web(&lab)?;
    for node in lab.nodes() {
        fs::write(node.root()?.join("run/broken"), "")?;
    }
    kill(&second, &pid)?;
    says(
        &n3,
        "resources",
        5,
        &["cluster: idle", "web on n1", "web on n2", "web on n3", "no node can run it"],
    )?;
    fs::remove_file(second.root()?.join("run/broken"))?;
    let is_back = || Ok(is_at_rest(&n3)? && runs_on(&n3, "web")? == [second.name()]);
    wait_for(Duration::from_secs(60), "it is tried again", is_back)?;
    lab.down()
}

fn failing(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let n3 = lab.node("n3")?;
    apply(&n3, &service(", check = \"pidfile:/run/web.pid\""))?;
    let (node, pid) = web(&lab)?;
    let stuck = node.root()?.join("run/stuck");
    fs::write(&stuck, "")?;
    kill(&node, &pid)?;
    says(&n3, "resources", 5, &[&format!("{} failing", node.name()), "terminated by signal 15"])?;
    fs::write(node.root()?.join("run/web.pid"), "1\n")?;
    says(&n3, "resources", 0, &[&format!("{} started", node.name())])?;
    ensure!(!run(&n3, "resources")?.1.contains("failed:"), "a service that has recovered has no failure");
    lab.down()
}

fn failed_action(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    let script = "\ncase $1 in monitor) exit 7 ;; start) echo disk is full >&2; \
                  echo ocf-exit-reason:cannot write >&2; exit 42 ;; esac\n";
    let agent = Agent::new(ctx, script)?;
    // The first change needs all nodes.
    apply(&n1, UNFENCED)?;
    n3.stop(LONG)?;
    apply(
        &n1,
        &format!("{UNFENCED}[[resource]]\nname = \"db\"\nkind = \"ocf\"\nagent = \"{}\"\n", agent.name()),
    )?;
    let details =
        ["start of db on n1 at 20", "start of db on n2", "exit code 42: cannot write output: disk is full"];
    says(&n1, "resources", 5, &details)?;
    ctx.step("a node that joins later knows the details too");
    n3.start(&StartOptions::default())?;
    says(&n3, "resource show db", 0, &details)?;
    says(&n3, "-o json resources", 5, &["\"exit_code\": 42"])?;
    lab.down()
}

fn no_quorum(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let n1 = lab.node("n1")?;
    apply(&n1, &service("").replace(UNFENCED, &format!("{UNFENCED}no_quorum_policy = \"freeze\"\n")))?;
    let (node, _) = web(&lab)?;
    let others: Vec<String> =
        lab.nodes().map(|it| it.name().to_owned()).filter(|it| it != node.name()).collect();
    lab.partition(&[&[node.name()], &[&others[0], &others[1]]])?;
    says(&node, "resources", 5, &["cluster: no quorum", &format!("{} gated", node.name())])?;
    for words in ["config show", "config history", "node", "constraint", "explain web", "resource show web"] {
        says(&node, words, 2, &["no quorum"])?;
    }
    lab.heal(None)?;
    says(&node, "resources", 0, &["started"])?;

    ctx.step("a node that is up alone");
    for node in lab.nodes() {
        node.stop(LONG)?;
    }
    n1.start(&StartOptions::default())?;
    says(&n1, "resources", 5, &["cluster: no quorum", "web - - unknown"])?;
    says(&n1, "config show", 2, &["# no quorum: last known configuration", "name = \"web\""])?;
    says(&n1, "-o json config show", 2, &["\"value\": null", "\"last_known\": {"])?;
    says(&n1, "node", 2, &["n2 unseen"])?;
    says(&n1, "fence history", 2, &["no quorum"])?;
    lab.down()
}

fn changes(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let n1 = lab.node("n1")?;
    apply(&n1, &service(""))?;
    let (node, pid) = web(&lab)?;
    let is_untouched = || -> Result<()> {
        quiet();
        ensure!(web(&lab)?.1 == pid && node.root()?.join("proc").join(&pid).exists(), "web was restarted");
        Ok(())
    };
    for empty in ["", "# no quorum\n"] {
        let (code, told) = command(&n1, empty, &[])?;
        ensure!(code == 4 && told.contains("--force"), "{code}: {told}");
    }
    let on_terminal = |answer: &str| {
        let line = format!("echo {answer} | script -qec 'ringbeat resource remove web' /dev/null");
        node.output("sh", &["-c", &line])
    };
    let declined = on_terminal("n")?;
    let asked = String::from_utf8_lossy(&declined.stdout).contains("removes running resources: web");
    ensure!(asked && declined.status.code() == Some(1), "{declined:?}");

    ctx.step("--check foretells restarts, and a setting that needs none causes none");
    let (stop, start) =
        (format!("then stop web on {}", node.name()), format!("then start web on {}", node.name()));
    says(&n1, "resource set web directory=/run --check", 0, &[&stop, &start])?;
    says(&n1, "resource restart web --check", 0, &[&stop, &start])?;
    let settings = "resource set web stop_patience_ms=30000 check=pidfile:/run/web.pid check_patience_ms=200";
    let (_, told) = run(&n1, &format!("{settings} --check"))?;
    ensure!(told.contains("then reload web") && !told.contains(&stop), "{told}");
    says(&n1, &format!("{settings} --wait"), 0, &["started"])?;
    is_untouched()?;
    // The new check is in force: without the file the service is ended, and writes it again.
    fs::remove_file(node.root()?.join("run/web.pid"))?;
    ensure!(web(&lab)?.1 != pid, "the new check was not applied");

    ensure!(on_terminal("y")?.status.success(), "it was confirmed");
    ensure!(command(&n1, "", &["--force"])?.0 == 0, "an empty file is taken with --force");
    lab.down()
}

/// A device that can only reboot, and that is dead while a file exists.
fn fence_device(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let n1 = lab.node("n1")?;
    let [agent, dead, asked] = ["reset", "dead", "asked"].map(|name| lab.dir().join(name));
    let script = format!(
        r#"#!/bin/sh
action=$(sed -n 's/^action=//p')
case $action in
metadata) echo '<resource-agent><actions><action name="reboot"/><action name="monitor"/></actions></resource-agent>' ;;
monitor) [ ! -e {dead:?} ] || {{ echo Connection timed out >&2; exit 1; }} ;;
*) echo $action >>{asked:?}; [ $action = reboot ] ;;
esac
"#
    );
    fs::write(&agent, script)?;
    fs::set_permissions(&agent, fs::Permissions::from_mode(0o755))?;
    apply(
        &n1,
        &format!("[[fence_device]]\nname = \"reset\"\nagent = {agent:?}\nmonitor_interval_ms = 200\n"),
    )?;
    let has_event = |kind: &str| -> Result<bool> {
        let events = client(&lab.node("n3")?)?.events(None, None)?;
        Ok(events.iter().any(|event| event.kind == kind && event.resource.as_deref() == Some("reset")))
    };
    wait("doctor is content", || Ok(run(&n1, "doctor")?.1.contains("each one has passed its last test")))?;
    says(&n1, "stonith", 0, &["reset all - ok"])?;
    fs::write(&dead, "")?;
    wait("the dead device is an event", || has_event("fence_device_failed"))?;
    says(
        &lab.node("n3")?,
        "resources",
        0,
        &["reset fails its test from n1", "exit code 1: Connection timed out"],
    )?;
    says(&n1, "stonith", 0, &["fails on n", "Connection timed out"])?;
    says(&n1, "doctor", 1, &["reset fails its test from n1"])?;
    ensure!(n1.log_tail(50)?.contains("fence device reset failed its test"), "the log does not say it");
    fs::remove_file(&dead)?;
    wait("its recovery is an event", || has_event("fence_device_recovered"))?;

    ctx.step("it gets one reboot");
    lab.crash("n3")?;
    wait("n3 is missed", || Ok(!run(&n1, "node")?.1.contains("n3 online")))?;
    run(&n1, "fence n3 --reason test --yes")?;
    says(&n1, "fence history", 0, &["done"])?;
    quiet();
    let asked = fs::read_to_string(asked)?;
    ensure!(
        !asked.is_empty() && asked.lines().all(|action| action == "reboot"),
        "it was asked for {asked:?}"
    );
    lab.down()
}

/// The example of the reference is accepted. It is only checked, so that the agent never runs against its address.
fn fence_apc_example(ctx: &mut Ctx) -> Result<()> {
    if !Path::new("/usr/sbin/fence_apc").exists() {
        return Err(Skip("fence_apc is not installed".to_owned()).into());
    }
    let lab = lab(ctx)?;
    let example = "[[fence_device]]\nname = \"power\"\nagent = \"fence_apc\"\nplugs = { n1 = \"1\", n2 = \"2\", n3 = \"3\" }\n\
        parameters = { ip = \"192.0.2.9\", username = \"fence\", password_script = \"/etc/ringbeat/power-password\" }\n";
    let n1 = lab.node("n1")?;
    let (code, told) = command(&n1, example, &["--check"])?;
    ensure!(code == 0 && !told.contains("error"), "{code}: {told}");
    let (code, told) = command(&n1, &example.replace("ip = \"192.0.2.9\", ", ""), &["--check"])?;
    ensure!(
        code == 4 && told.contains("required parameter `ip` is missing") && !told.contains("ipaddr"),
        "{code}: {told}"
    );
    lab.down()
}

/// The command waits at the socket, and is answered from the state before the stall.
fn asked_during_a_stall(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let n1 = lab.node("n1")?;
    says(&n1, "mon -1", 0, &[])?;
    n1.pause()?;
    std::thread::sleep(Duration::from_millis(2500));
    let mon = n1.spawn(n1.command("ringbeat")?.args(["mon", "-1"]).stdout(std::process::Stdio::piped()))?;
    std::thread::sleep(Duration::from_millis(1000));
    n1.resume()?;
    let output = mon.wait_with_output()?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(!output.status.success() && text.contains("has just stalled"), "{text}");
    says(&n1, "mon -1", 0, &[])?;
    lab.down()
}
