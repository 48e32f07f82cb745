//! Faults that only one node can observe, on the screens of the others; and the answer to "is it here?".

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ringbeat_lab::bench::failover::monitors::{enable_http, http};
use ringbeat_lab::bench::failover::services::apply;
use ringbeat_lab::{Cut, Lab, LabSpec};

use crate::support::commands::{command, prints, ringbeat, shell};
use crate::support::expect::{all_up, status, wait};
use crate::support::node_config::configure;
use crate::support::resources::LONG;
use crate::support::sample_service::{WEB, web_on_n1};
use crate::{ALL, Ctx, PACKAGES, Test};

pub(super) const TESTS: &[Test] = &[
    Test { name: "faults/alert_script", needs: ALL, timeout: LONG, run: alert_script },
    Test { name: "faults/lossy_link", needs: PACKAGES, timeout: LONG, run: lossy_link },
    Test { name: "faults/is_here", needs: PACKAGES, timeout: LONG, run: is_here },
];

/// Three nodes with HTTP, of which n3 is a witness.
fn with_witness(ctx: &Ctx, configuration: &str) -> Result<Lab> {
    let lab = Lab::up(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    for node in lab.nodes() {
        configure(&node, |text| text.replace("\"n3\"\n", "\"n3\"\nwitness = true\n"))?;
        enable_http(&node)?;
    }
    lab.start_all()?;
    all_up(&lab)?;
    apply(&lab.node("n1")?, configuration)?;
    Ok(lab)
}

fn alert_script(ctx: &mut Ctx) -> Result<()> {
    let lab = with_witness(ctx, WEB)?;
    let (n1, n2, n3) = (lab.node("n1")?, lab.node("n2")?, lab.node("n3")?);
    let script =
        |code: u8| format!("printf '#!/bin/sh\\nexit {code}\\n' >/dev/shm/pager; chmod 755 /dev/shm/pager");
    shell(&n1, &script(3))?;
    shell(&n2, &script(0))?;
    apply(&n1, &format!("{WEB}[[alert]]\nname = 'pager'\npath = '/dev/shm/pager'\n"))?;
    prints(&n3, "mon -1", &["OK:"])?;
    ringbeat(&n1, "resource restart web", 0)?;
    let problem = "on n1: the script of alert pager fails";
    for node in [&n2, &n3] {
        ensure!(prints(node, "mon -1", &[problem])? == 1, "{} does not warn", node.name());
        prints(node, "doctor", &[&format!("alerts: warning: {problem}"), "help: repair the script"])?;
        prints(node, "metrics", &["ringbeat_problem{code=\"alert_failing\",severity=\"warning\"} 1"])?;
    }
    prints(&n1, "events --kind fault_began", &["alert pager fails"])?;

    ctx.step("an acknowledgement covers the node that it names, and stays visible");
    ensure!(ringbeat(&n2, "property set acknowledged=alert_fails", 4)?.contains("no kind of problem"));
    ringbeat(&n2, "property set acknowledged=alert_failing:n2", 0)?;
    ringbeat(&n2, "mon -1", 1)?;
    ringbeat(&n2, "property set acknowledged=alert_failing:n1", 0)?;
    for node in [&n2, &n3] {
        prints(node, "mon -1", &["OK:", &format!("acknowledged: {problem}")])?;
    }
    ringbeat(&n2, "property unset acknowledged", 0)?;
    prints(&n2, "mon -1", &["WARNING:"])?;

    ctx.step("the next success ends it");
    shell(&n1, &script(0))?;
    ringbeat(&n1, "resource restart web", 0)?;
    for node in [&n2, &n3] {
        prints(node, "mon -1", &["OK:"])?;
    }
    prints(&n1, "events --kind fault_ended", &["alert pager fails"])?;
    lab.down()
}

fn lossy_link(ctx: &mut Ctx) -> Result<()> {
    let lab = web_on_n1(ctx, WEB)?;
    let (n3, switch) = (lab.node("n3")?, lab.node("switch")?);
    ctx.step("a peer's downtime is no loss");
    let n2 = lab.node("n2")?;
    lab.crash("n2")?;
    std::thread::sleep(Duration::from_secs(4));
    n2.start(&ringbeat_lab::StartOptions::default())?;
    prints(&n3, "mon -1", &["OK:"])?;
    let began = Instant::now();
    prints(&n3, "doctor", &["links: ok: redundant and without loss"])?;
    ctx.step(&format!("doctor took {:?}", began.elapsed()));
    ensure!(
        command(&n3, &["events", "--kind", "fault_began"])?.1.matches("loses").count() == 0,
        "a loss was reported"
    );

    ctx.step("the port of n1 loses one frame in twenty");
    let chain =
        "chain ports { type filter hook forward priority 0; iifname n1l1 numgen random mod 20 0 drop; }";
    shell(&switch, &format!("nft 'table bridge loss {{ {chain}; }}'"))?;
    ensure!(prints(&n3, "mon -1", &["link 1 loses heartbeats: ", "n1 to n2 ("])? == 1, "mon does not warn");
    let (_, said) = command(&n3, &["doctor"])?;
    ensure!(said.contains("links: warning: link 1 loses") && !said.contains("without loss"), "{said}");
    shell(&switch, "nft delete table bridge loss")?;
    std::thread::sleep(Duration::from_secs(8));
    prints(&n3, "mon -1", &["OK:"])?;
    lab.down()
}

fn is_here(ctx: &mut Ctx) -> Result<()> {
    // Neither the lease nor a loss of quorum stops this database, so only the answer can tell.
    let configuration = "cluster = { stonith_enabled = false, no_quorum_policy = 'freeze' }
        resource = [{ name = 'db', kind = 'ocf', agent = 'pacemaker:Stateful' }]
        clone = [{ name = 'dbs', of = 'db', promotable = true }]
        location = [{ name = 'home', resource = 'dbs', node = 'n1', role = 'promoted', score = 100 }]";
    let lab = with_witness(ctx, configuration)?;
    let (n1, n2, n3) = (lab.node("n1")?, lab.node("n2")?, lab.node("n3")?);
    prints(&n1, "resource is-here db --promoted", &["yes: db is promoted on n1"])?;
    prints(&n2, "resource is-here db", &["yes: db is unpromoted on n2"])?;
    for (node, name, role, is_here) in [
        (&n1, "dbs", "", true),
        (&n1, "db", "promoted", true),
        (&n1, "db", "unpromoted", false),
        (&n2, "dbs", "promoted", false),
        (&n2, "db", "unpromoted", true),
        (&n3, "db", "", false),
    ] {
        let [option, path] =
            [" --", "/"].map(|mark| if role.is_empty() { String::new() } else { format!("{mark}{role}") });
        let said =
            ringbeat(node, &format!("resource is-here -q {name}{option}"), if is_here { 0 } else { 5 })?;
        let answer = http(node, &format!("GET /resources/{name}{path}"))?;
        ensure!(
            said.is_empty() && answer.0 == if is_here { 200 } else { 503 },
            "{name}{path}: {said}, {answer:?}"
        );
    }
    ringbeat(&n1, "resource is-here bd", 1)?;
    ensure!(http(&n1, "GET /resources/bd")?.0 == 404, "a mistyped name is no error");

    ctx.step("the answer is no as soon as the lease has ended");
    lab.cut(&Cut::node("n1"))?;
    wait("n1 has lost its lease", || Ok(!status(&n1)?.lease.valid))?;
    ensure!(http(&n1, "GET /resources/db/promoted")? == (503, "n1 has no lease\n".to_owned()));
    ringbeat(&n1, "resource is-here db", 5)?;
    lab.down()
}
