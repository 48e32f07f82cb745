//! The event log, `events`, `why` and `[[alert]]`.

use std::{fs, os::unix::fs::PermissionsExt as _, path::PathBuf, process::Stdio};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Node, StartOptions, bench::failover::services::apply};
use serde_json::Value;

use crate::{
    ALL, Ctx, Test,
    support::{
        commands::{command, shell},
        expect::{all_up, client, wait},
        resources::LONG,
        sample_service::{WEB, web_on_n1, web_runs},
        store::FOLDER,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "history/why_after_restart", needs: ALL, timeout: LONG, run: why_after_restart },
    Test { name: "history/full_disk", needs: ALL, timeout: LONG, run: full_disk },
    Test { name: "history/alerts", needs: ALL, timeout: LONG, run: alerts },
];

/// The output of a command that must succeed.
fn output(node: &Node<'_>, words: &[&str]) -> Result<String> {
    let output = node.output("ringbeat", words)?;
    ensure!(output.status.success(), "{words:?}: {output:?}");
    Ok(String::from_utf8(output.stdout)?)
}

fn why_after_restart(ctx: &mut Ctx) -> Result<()> {
    let lab = web_on_n1(ctx, WEB)?;
    let (n2, screen) = (lab.node("n2")?, lab.dir().join("mon.txt"));
    let mut mon =
        n2.spawn(n2.command("ringbeat")?.arg("mon").stdin(Stdio::null()).stdout(fs::File::create(&screen)?))?;
    let shown = wait("mon shows web", || Ok(fs::read_to_string(&screen)?.contains("web"))).and_then(|()| {
        fs::write(&screen, "")?;
        lab.crash("n1")?;
        wait("mon shows the loss", || Ok(fs::read_to_string(&screen)?.contains("node lost: n1")))
    });
    mon.kill()?;
    mon.wait()?;
    shown.with_context(|| fs::read_to_string(&screen).unwrap_or_default())?;
    let heir = web_runs(&lab, |node| node != "n1")?;

    ctx.step("with the daemon down, the log on disk answers");
    lab.node("n3")?.stop(LONG)?;
    n2.stop(LONG)?;
    let text = output(&n2, &["why", "n1"])?;
    ensure!(text.contains("n1 was lost and has not rejoined"), "{text}");

    ctx.step("all daemons start again");
    lab.boot("n1")?;
    lab.start_all()?;
    web_runs(&lab, |node| node == "n1")?;
    let started = format!("web started on {heir} (was on n1)");
    for name in ["web", "n1"] {
        let text = output(&n2, &["why", name])?;
        ensure!(text.contains("ause: n1 missed ") && text.contains("heartbeats on both links"), "{text}");
        let answer: Value = serde_json::from_str(&output(&n2, &["why", name, "-o", "json"])?)?;
        let changes = answer["changes"].as_array().context("no changes")?;
        let crash = changes
            .iter()
            .find(|it| it["cause"].as_str().is_some_and(|cause| cause.starts_with("n1 missed")));
        let timeline = crash.and_then(|crash| crash["timeline"].as_array()).with_context(|| text.clone())?;
        let offset = |field: &str, value: &str| {
            let step = timeline.iter().find(|step| step[field] == value);
            step.and_then(|step| step["offset_ms"].as_f64())
                .with_context(|| format!("no {value} in {timeline:#?}"))
        };
        let offsets = [
            offset("kind", "last_heartbeat")?,
            offset("kind", "peer_down")?,
            offset("kind", "install")?,
            offset("message", &started)?,
        ];
        ensure!(offsets.is_sorted() && offsets[0] == 0.0 && offsets[1] > 1.0, "{offsets:?}");
    }
    let text = output(&n2, &["events", "--since", "12h", "--resource", "web", "--node", &heir])?;
    ensure!(text.contains(&started) && text.lines().all(|line| line.contains("web")), "{text}");
    ensure!(output(&n2, &["events", "--until", "1h"])?.is_empty(), "there are events from before the test");
    let own_run = output(&n2, &["events"])?;
    ensure!(
        own_run.contains(" seq=1 ") && !own_run.contains("peer_down"),
        "without a filter it has changed: {own_run}"
    );
    let (code, text) = command(&n2, &["why", "wbe"])?;
    ensure!(code == 1 && text.contains("did you mean web?"), "{text}");
    lab.down()
}

fn full_disk(ctx: &mut Ctx) -> Result<()> {
    let lab = web_on_n1(ctx, WEB)?;
    let n2 = lab.node("n2")?;
    n2.stop(LONG)?;
    shell(
        &n2,
        &format!("mount -t tmpfs -o size=4k full {FOLDER}/events && ! cat /dev/zero >{FOLDER}/events/filler"),
    )?;
    n2.start(&StartOptions::default())?;
    n2.wait_ready(LONG)?;
    all_up(&lab)?;
    web_runs(&lab, |node| node == "n1")?;
    lab.crash("n1")?;
    web_runs(&lab, |node| node != "n1")?;
    let (code, text) = command(&n2, &["why", "n1"])?;
    ensure!(code == 0 && text.contains("n1 missed") && text.contains("No space left"), "{text}");
    ensure!(n2.log_tail(1000)?.matches("cannot write the event log").count() == 1, "{}", n2.log_tail(50)?);

    ctx.step("with space the log resumes");
    shell(&n2, &format!("mount -o remount,size=1m {FOLDER}/events"))?;
    wait("the log is written", || {
        client(&n2)?.handover(1)?;
        Ok(shell(&n2, &format!("grep -q handover {FOLDER}/events/events.jsonl")).is_ok())
    })?;
    lab.down()
}

fn alerts(ctx: &mut Ctx) -> Result<()> {
    let lab = web_on_n1(ctx, WEB)?;
    let script = |name: &str, body: &str| -> Result<PathBuf> {
        let path = lab.dir().join(name);
        fs::write(&path, format!("#!/bin/sh\n{body}\n"))?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
        Ok(path)
    };
    let record = "echo \"$CRM_alert_kind $CRM_alert_node $CRM_alert_nodeid$CRM_alert_rsc $CRM_alert_task $CRM_alert_rc \
                  $CRM_alert_desc $site $CRM_alert_timestamp\" >>$CRM_alert_recipient";
    let (record, hang) = (script("record", record)?, script("hang", "trap '' TERM; sleep 600")?);
    let configuration = format!(
        "{WEB}[[alert]]\nname = \"hang\"\npath = {hang:?}\ntimeout_ms = 600000\n\
         [[alert]]\nname = \"short\"\npath = {hang:?}\ntimeout_ms = 100\nselect = [\"nodes\"]\n\
         [[alert]]\nname = \"record\"\npath = {record:?}\nrecipients = [\"/run/a\", \"/run/b\"]\ntimestamp_format = \"at %%\"\n\
         parameters = {{ site = \"$(east)\" }}\n"
    );
    let n2 = lab.node("n2")?;
    apply(&n2, &configuration)?;
    let has = |node: &str, line: &str| {
        let root = lab.node(node)?.root()?;
        let read = |file: &str| fs::read_to_string(root.join("run").join(file)).unwrap_or_default();
        let count = |file: &str| {
            read(file).lines().filter(|it| it.starts_with(line) && it.ends_with(" $(east) at %")).count()
        };
        wait(&format!("{node} has alerted {line:?} once"), || Ok([count("a"), count("b")] == [1, 1]))
            .with_context(|| read("a"))
    };
    wait("all nodes have the alerts", || {
        let changes = |node: Node<'_>| {
            Ok(client(&node)?.events(None, None)?.iter().filter(|it| it.kind == "config_changed").count())
        };
        Ok(lab.nodes().map(changes).collect::<Result<Vec<usize>>>()?.iter().all(|count| *count == 2))
    })?;
    lab.crash("n1")?;
    let heir = web_runs(&lab, |node| node != "n1")?;
    has("n2", "node n1 1   lost")?;
    has("n3", "node n1 1   lost")?;
    has(&heir, &format!("resource {heir} web start 0 ok"))?;
    output(&n2, &["fence", "n1", "--reason", "test", "--confirm", "--yes"])?;
    has("n3", "fencing n1  st_notify_fence 0 n1 was fenced")?;
    wait("the timeout is logged", || {
        Ok(n2.log_tail(200)?.contains("the alert script failed: timed out after 100 ms"))
    })?;
    lab.down()
}
