//! `ringbeat probe`, judged by the lab's own client; and `ringbeat cluster timeout`, which that client must not notice.

use std::{net::TcpListener, thread, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Cut, Lab, web::ADDRESS};
use serde_json::Value;

use crate::{
    ALL, Ctx, TIMEOUT, Test,
    support::{
        commands::{finish, prints, ringbeat, shell, spawn},
        expect::{link, wait},
        holder_watch::Serving,
        pinger::Pinger,
        remote_hosts::{cluster, prepare},
        resources::LONG,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "client_view/probe_without_a_daemon", needs: ALL, timeout: TIMEOUT, run: probe },
    Test { name: "client_view/timeout_changes", needs: ALL, timeout: LONG, run: timeout_changes },
    Test { name: "client_view/timeout_undone", needs: ALL, timeout: LONG, run: timeout_undone },
];

/// The address moves by hand, as under any other engine.
fn probe(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(ctx.spec())?;
    let (n1, outside) = (lab.node("n1")?, lab.node("client")?);
    let add = format!("ip address add {ADDRESS}/24 dev svc0");
    let listener = n1.in_network(|| TcpListener::bind("0.0.0.0:8080"))??;
    thread::spawn(move || listener.incoming().count());
    let never = ringbeat(&outside, &format!("probe {ADDRESS} --arp --duration 200ms"), 5)?;
    ensure!(never.contains("has never answered"), "{never}");
    shell(&n1, &add)?;
    let mut pinger = Pinger::start(&outside, ADDRESS.parse()?)?;
    let methods = ["", " --arp", " --tcp 8080"];
    let commands = methods.map(|method| spawn(&outside, &format!("-o json probe {ADDRESS}/24{method}")));
    let commands = commands.into_iter().collect::<Result<Vec<_>>>()?;
    let are_probing = "[ $(grep -l '^SigCgt:.*[2367abef]$' $(pgrep -x ringbeat | sed 's,.*,/proc/&/status,') | wc -l) = 3 ]";
    wait("all three catch Ctrl-C", || Ok(shell(&outside, are_probing).is_ok()))?;
    thread::sleep(Duration::from_millis(300));
    shell(&n1, &format!("ip address del {ADDRESS}/24 dev svc0; sleep 0.6; {add}"))?;
    let lab_ms = pinger.outage()?.as_secs_f64() * 1000.0;
    thread::sleep(Duration::from_millis(300));
    shell(&outside, "pkill -INT -x ringbeat")?;
    for (method, command) in methods.into_iter().zip(commands) {
        let report: Value = serde_json::from_str(&finish(command, 0)?)?;
        let outage_ms = report["outage_ms"]["max"].as_f64().context("no outage")?;
        ctx.step(&format!("probe{method}: {outage_ms} ms, lab {lab_ms:.1} ms"));
        ensure!((outage_ms - lab_ms).abs() <= lab_ms / 10.0, "{report}");
        ensure!(report["outages"][0]["answered_by"].is_string() == (method == " --arp"), "{report}");
    }
    let closed = ringbeat(&outside, &format!("probe {ADDRESS} --tcp 8081 --duration 200ms"), 5)?;
    ensure!(closed.contains("has never answered"), "a refused connection is no answer: {closed}");
    drop((n1, outside, pinger));
    lab.down()
}

fn timeout_changes(ctx: &mut Ctx) -> Result<()> {
    let serving = Serving::start(ctx, 3)?;
    let lab = &serving.lab;
    prepare(lab)?;
    let all_have = |timeout_us: u64| {
        for node in lab.nodes() {
            let link = link(&node, 0)?;
            ensure!(link.deadline_us == timeout_us && !link.has_interim_timing, "{}: {link:?}", node.name());
        }
        Ok(())
    };
    cluster(lab, "timeout 3s", 64, "from 1ms to 2s")?;
    cluster(lab, "timeout 200ms --check", 0, "link 0: timeout 20 ms -> 200 ms")?;
    all_have(20_000)?;
    for (words, timeout_us) in
        [("2s", 2_000_000), ("2s", 2_000_000), ("wan --link hb0", 500_000), ("100ms", 100_000)]
    {
        ctx.step(words);
        cluster(lab, &format!("timeout {words} --yes"), 0, "on all nodes")?;
        all_have(timeout_us)?;
    }
    prints(&lab.node("n2")?, "mon -1", &["OK: ", "timeout 100 ms"])?;
    serving.is_undisturbed()?;
    serving.judge()
}

/// n3 keeps having outages that the former timeout covers, and the new one does not.
fn timeout_undone(ctx: &mut Ctx) -> Result<()> {
    let serving = Serving::start(ctx, 3)?;
    let lab = &serving.lab;
    prepare(lab)?;
    cluster(lab, "timeout 1s --yes", 0, "on all nodes")?;
    thread::scope(|scope| {
        let command = scope.spawn(|| cluster(lab, "timeout 100ms --yes", 5, "the change was undone"));
        while !command.is_finished() {
            lab.cut(&Cut::node("n3"))?;
            thread::sleep(Duration::from_millis(400));
            lab.heal(None)?;
            thread::sleep(Duration::from_millis(500));
        }
        command.join().ok().context("the command's thread has panicked")?
    })?;
    prints(&lab.node("n3")?, "mon -1", &["3 of 3 nodes online", "timeout 1.0 s"])?;
    serving.judge()
}
