//! `ringbeat bench` and `ringbeat tune` on a live cluster: what they measure, and that the cluster does not notice them.

use std::{
    fs,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Cut, Lab, LabSpec, Node, StartOptions, bench::detect};
use serde_json::{Value, json};

use crate::{
    ALL, Ctx, TIMEOUT, Test,
    support::{
        commands::{finish, json_of, spawn},
        expect::{Ears, all_up, client, cluster, status, wait},
        floating_ip::{AWAY_MS, holder, patient, whole},
        resources::LONG,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "bench/agrees_with_the_lab", needs: ALL, timeout: LONG, run: agrees_with_the_lab },
    Test { name: "bench/unnoticed_on_xdp", needs: ALL, timeout: TIMEOUT, run: |ctx| unnoticed(ctx, "auto") },
    Test {
        name: "bench/unnoticed_on_sockets",
        needs: ALL,
        timeout: TIMEOUT,
        run: |ctx| unnoticed(ctx, "socket"),
    },
    Test { name: "bench/killed_or_restarted", needs: ALL, timeout: TIMEOUT, run: killed_or_restarted },
    Test { name: "bench/skips_old_and_dead_peers", needs: ALL, timeout: TIMEOUT, run: skips_peers },
    Test { name: "bench/tune_counts_outages", needs: ALL, timeout: TIMEOUT, run: tune_counts_outages },
];

const NODES: [&str; 3] = ["n1", "n2", "n3"];

/// A cluster with a timeout of 500 ms, so that no stall of the machine causes an event.
fn calm_cluster(ctx: &Ctx, mut spec: LabSpec) -> Result<Lab> {
    patient(&mut spec);
    spec.link_extra.insert("count".to_owned(), "100".to_owned());
    let lab = cluster(ctx, spec)?;
    whole(&lab)?;
    Ok(lab)
}

fn has_test_thread(node: &Node<'_>) -> Result<bool> {
    let pid = node.daemon()?.context("no daemon")?.pid;
    let names = fs::read_dir(format!("/proc/{pid}/task"))?.flatten();
    Ok(names
        .flat_map(|task| fs::read_to_string(task.path().join("comm")))
        .any(|name| name == "ringbeat-test\n"))
}

fn dropped_frames(lab: &Lab) -> Result<Vec<u64>> {
    lab.nodes().map(|node| Ok(client(&node)?.stats()?.dropped)).collect()
}

fn agrees_with_the_lab(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, ctx.spec())?;
    // Detection times are spread over one interval. With so many samples, a tenth is over three standard errors of the difference.
    let report: Value = json_of(&lab.node("n1")?, "bench --runs 120", 0)?;
    let (verdict_ms, event_ms) = detect::medians_of_cuts(&lab, 30)?;
    for (key, lab_ms) in [("verdict_ms", verdict_ms), ("event_ms", event_ms)] {
        let bench_ms: f64 = report[key]["p50"].as_f64().context("no median")?;
        ctx.step(&format!("{key}: bench {bench_ms:.2}, lab {lab_ms:.2}"));
        ensure!((bench_ms - lab_ms).abs() <= 0.1 * lab_ms, "the medians of {key} differ by more than 10 %");
    }
    lab.down()
}

/// Every node tests both others at once. The test links time out after 20 ms, again and again, and the real ones never.
fn unnoticed(ctx: &mut Ctx, datapath: &str) -> Result<()> {
    let spec = LabSpec { datapath: Some(datapath.to_owned()), ipv6: datapath == "auto", ..ctx.spec() };
    let lab = calm_cluster(ctx, spec)?;
    let (n1, held) = (lab.node("n1")?, holder(&lab)?);
    crate::support::expect::quiet();
    let (before, dropped, mut ears) = (status(&n1)?, dropped_frames(&lab)?, Ears::on(&lab, &NODES)?);
    let words = "-o json bench --profile lan --runs 20 --html /run/bench.html";
    for command in lab.nodes().map(|node| spawn(&node, words)).collect::<Result<Vec<_>>>()? {
        let report: Value = serde_json::from_str(&finish(command, 0)?)?;
        for (peer, link) in [(0, 0), (0, 1), (1, 0), (1, 1)] {
            let link = &report["peers"][peer]["links"][link];
            let [verdict, event] =
                ["verdict_ms", "event_ms"].map(|key| link[key]["p50"].as_f64().unwrap_or(0.0));
            ensure!(link["completed"] == 20 && 12.0 < verdict && verdict <= event && event < 250.0, "{link}");
            ensure!((link["mode"] == "socket") == (datapath == "socket"), "{link}");
        }
    }
    let page = fs::read_to_string(n1.root()?.join("run/bench.html"))?;
    ensure!(page.matches("<svg").count() == 5 && page.contains("Peer n3"), "{page}");
    let text = finish(spawn(&n1, "bench --peer n3 --link hb1 --runs 2")?, 0)?;
    ensure!(
        text.contains("Peer reported as lost: p50 ") && text.contains('#') && !text.contains('\x1b'),
        "{text}"
    );
    for name in NODES {
        let events = ears.of(name)?.told()?;
        ensure!(events.is_empty(), "{name} has events: {events:?}");
    }
    let after = status(&n1)?;
    ensure!((after.view, after.lease.lapses) == (before.view, before.lease.lapses) && holder(&lab)? == held);
    ensure!(dropped_frames(&lab)? == dropped, "test frames were counted as dropped");
    lab.down()
}

fn killed_or_restarted(ctx: &mut Ctx) -> Result<()> {
    let lab = calm_cluster(ctx, ctx.spec())?;
    let (n1, held) = (lab.node("n1")?, holder(&lab)?);
    let endless = || {
        let command = spawn(&n1, "bench --profile lan --runs 100000")?;
        wait("the session runs", || has_test_thread(&n1)).map(|()| command)
    };
    let restart = |node: &Node<'_>| {
        client(node)?.handover(AWAY_MS - 1000)?;
        node.stop(TIMEOUT)?;
        node.start(&StartOptions::default())?;
        node.wait_ready(TIMEOUT)
    };
    ctx.step("a second session is refused, and that of a killed command ends");
    let mut command = endless()?;
    let second =
        n1.request(&json!({"request": "test_session", "step": {"start": {"targets": [], "runs": 1}}}))?;
    ensure!(second["error"]["code"] == "busy", "{second}");
    command.kill()?;
    command.wait()?;
    wait("the session ends", || Ok(!has_test_thread(&n1)?))?;
    ctx.step("Ctrl-C keeps the result so far");
    for (words, result) in
        [("bench --profile lan --runs 100000", "Peer reported as lost"), ("tune --duration 1h", "TIMEOUT")]
    {
        let command = spawn(&n1, words)?;
        wait("the session runs", || has_test_thread(&n1))?;
        std::thread::sleep(Duration::from_secs(1));
        crate::support::commands::shell(&n1, "pkill -INT -x ringbeat")?;
        let text = String::from_utf8(command.wait_with_output()?.stdout)?;
        ensure!(text.contains("Interrupted") && text.contains(result), "{text}");
        wait("the session ends", || Ok(!has_test_thread(&n1)?))?;
    }
    ctx.step("a graceful restart of the daemon");
    let command = endless()?;
    restart(&n1)?;
    ensure!(!command.wait_with_output()?.status.success(), "the command has not noticed the restart");
    ensure!(status(&n1)?.adopted.is_some() && !has_test_thread(&n1)? && holder(&lab)? == held);
    all_up(&lab)?;
    json_of(&n1, "bench --profile lan --runs 3", 0)?;
    ctx.step("a crash of the daemon");
    let command = endless()?;
    n1.kill()?;
    finish(command, 3)?;
    n1.start(&StartOptions::default())?;
    all_up(&lab)?;
    json_of(&n1, "bench --profile lan --runs 3", 0)?;
    ensure!(
        client(&n1)?.stats()?.extra["detector_stale_events"] < 3,
        "test events have reached the detector"
    );
    lab.down()
}

fn skips_peers(ctx: &mut Ctx) -> Result<()> {
    let mut spec = ctx.spec();
    spec.link_extra.insert("count".to_owned(), "100".to_owned());
    let lab = ctx.running(spec)?;
    all_up(&lab)?;
    let n1 = lab.node("n1")?;
    lab.node("n2")?.stop(crate::support::expect::PATIENCE)?;
    let report = json_of(&n1, "bench --profile lan --runs 3", 5)?;
    let skipped = &report["skipped"][0];
    ensure!(skipped["peer"] == "n2", "{report}");
    ensure!(report["completed"] == 3 && report["peers"][0]["peer"] == "n3", "{report}");
    for (words, wanted) in [
        ("bench --peer n2", "n2"),
        ("bench --peer n9", "there is no node n9"),
        ("bench --peer n1", "cannot test itself"),
        ("tune --link 7", "there is no link 7"),
        ("tune --duration 0", "too short"),
        ("bench --html /nowhere/bench.html", "cannot write /nowhere/bench.html"),
    ] {
        let text = finish(spawn(&n1, words)?, 1)?;
        ensure!(text.contains(wanted), "{words}: {text}");
    }
    ctx.step("a peer fails in the middle");
    let command = spawn(&n1, "bench --peer n3 --profile lan --runs 100000")?;
    wait("the session runs", || has_test_thread(&n1))?;
    crate::support::expect::quiet();
    lab.crash("n3")?;
    let text = finish(command, 5)?;
    ensure!(text.contains("n3 was skipped: its real heartbeats timed out"), "{text}");
    lab.down()
}

/// Outages of 120 ms are false alarms for every profile but `wan`; those of one link are no node alarms.
fn tune_counts_outages(ctx: &mut Ctx) -> Result<()> {
    let lab = calm_cluster(ctx, ctx.spec())?;
    let n1 = lab.node("n1")?;
    let (begin, ticks) = (Instant::now(), client(&n1)?.stats()?.ticks);
    let command = spawn(&n1, "-o json tune --all-profiles --peer n2 --duration 4s")?;
    wait("the session runs", || has_test_thread(&n1))?;
    for cut in [Cut::node("n2"), Cut::node("n2"), Cut::node("n2").link(1)] {
        std::thread::sleep(Duration::from_millis(300));
        lab.cut(&cut)?;
        std::thread::sleep(Duration::from_millis(120));
        lab.heal(None)?;
    }
    let output = command.wait_with_output()?;
    // The timer has run every 250 µs for `metal`. The real cells and their stall credit saw only their own runs, one in 5 ms.
    let real_runs = u128::from(client(&n1)?.stats()?.ticks - ticks);
    ensure!(
        real_runs <= begin.elapsed().as_millis() / 4,
        "{real_runs} real timer runs in {:?}",
        begin.elapsed()
    );
    let report: Value = serde_json::from_slice(&output.stdout)?;
    let alarms = |profile: usize, key: &str| report["profiles"][profile][key].as_u64().unwrap_or(u64::MAX);
    let (fast, wan) = (1, 3);
    ensure!(alarms(fast, "node_alarms") >= 2 && alarms(fast, "link_alarms") > 2 * 2, "{report}");
    ensure!(alarms(wan, "link_alarms") == 0 && report["recommended"] == "wan", "{report}");
    let between =
        report["timeouts"].as_array().into_iter().flatten().find(|timing| timing["timeout_ms"] == 50.0);
    ensure!(between.is_some_and(|timing| timing["node_alarms"].as_u64() >= Some(2)), "{report}");
    ctx.step("without the flag `metal` is left out, and a real timeout stops all but the slower profile");
    let command = spawn(&n1, "-o json tune --peer n2 --duration 2s")?;
    std::thread::sleep(Duration::from_millis(100));
    wait("the session runs", || has_test_thread(&n1))?;
    std::thread::sleep(Duration::from_millis(200));
    lab.cut(&Cut::node("n2").link(1))?;
    let report: Value = serde_json::from_slice(&command.wait_with_output()?.stdout)?;
    let objections = [0, 1, 2].map(|profile| report["profiles"][profile]["objection"].as_str());
    ensure!(objections == ["not tested", "stopped early", "stopped early"].map(Some), "{report}");
    lab.down()
}
