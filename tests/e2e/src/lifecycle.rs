//! `ringbeat cluster stop`, `start` and `destroy` on real daemons, with the stand-ins of `node_commands`.

use std::fs;

use anyhow::{Result, ensure};
use ringbeat_lab::{Lab, LabSpec, bench::failover::services::apply};

use crate::{
    Ctx, PACKAGES, Test,
    support::{
        commands::ringbeat,
        expect::{client, wait},
        floating_ip::LONG,
        node_config::is_done,
        remote_hosts::{cluster, prepare},
        resources::runs_on,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "lifecycle/stop_and_start", needs: PACKAGES, timeout: LONG, run: stop_and_start },
    Test { name: "lifecycle/stop_one_of_two", needs: PACKAGES, timeout: LONG, run: stop_one_of_two },
    Test {
        name: "lifecycle/refusals_and_destroy",
        needs: PACKAGES,
        timeout: LONG,
        run: refusals_and_destroy,
    },
];

/// Without a grace period, any doubt about a node leads to fencing at once.
const CONFIGURATION: &str = r#"
cluster = { grace_period_ms = 0 }
defaults = { resource_stickiness = 1 }
resource = [
    { name = "a", kind = "ocf", agent = "heartbeat:Dummy" },
    { name = "b", kind = "ocf", agent = "heartbeat:Dummy" },
    { name = "c", kind = "service", parameters = { command = ["/bin/sleep", "1000"] } },
]
"#;

fn start(ctx: &Ctx) -> Result<Lab> {
    let lab = ctx.running(LabSpec { profile: "lan".to_owned(), ..ctx.spec() })?;
    is_done(&lab, &["n1", "n2", "n3"], 3)?;
    prepare(&lab)?;
    apply(&lab.node("n1")?, CONFIGURATION)?;
    wait("all resources run", || Ok(running(&lab)? == 3))?;
    Ok(lab)
}

fn running(lab: &Lab) -> Result<usize> {
    ["a", "b", "c"].iter().map(|name| Ok(runs_on(&lab.node("n1")?, name)?.len())).sum()
}

fn stop_and_start(ctx: &mut Ctx) -> Result<()> {
    let lab = start(ctx)?;
    let n1 = lab.node("n1")?;
    let before = ringbeat(&n1, "config show", 0)?;
    cluster(&lab, "stop --all", 0, "stopped on n1, n2, n3")?;
    lab.nodes().try_for_each(|node| ringbeat(&node, "status", 3).map(drop))?;

    ctx.step("the daemons resume by themselves, and wait for a slow node");
    fs::write(lab.dir().join("tools/n3/slow"), "")?;
    cluster(&lab, "start n1 n2 n3", 0, "started on n1, n2, n3")?;
    wait("all resources run", || Ok(running(&lab)? == 3))?;
    let events = ringbeat(&n1, "events --all", 0)?;
    ensure!(events.matches("resource_started").count() == 6 && !events.contains("fenc"), "{events}");
    let after = ringbeat(&n1, "config show", 0)?;
    ensure!(after.replace(' ', "") == before.replace(' ', ""), "{after}");
    lab.down()
}

fn stop_one_of_two(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { nodes: 2, profile: "lan".to_owned(), ..ctx.spec() })?;
    is_done(&lab, &["n1", "n2"], 2)?;
    prepare(&lab)?;
    let n1 = lab.node("n1")?;
    apply(&n1, CONFIGURATION)?;
    wait("all resources run", || Ok(running(&lab)? == 3))?;
    let flags = client(&n1)?.quorum()?.flags;
    ensure!(!flags.iter().any(|flag| flag == "2Node"), "one node has enough votes: {flags:?}");
    cluster(&lab, "stop n2", 0, "stopped on n2.")?;
    wait("n1 is the sole survivor", || Ok(client(&n1)?.quorum()?.survivor.as_deref() == Some("n1")))?;
    for name in ["a", "b", "c"] {
        wait(&format!("{name} runs on n1"), || Ok(runs_on(&n1, name)? == ["n1"]))?;
    }
    lab.down()
}

fn refusals_and_destroy(ctx: &mut Ctx) -> Result<()> {
    let lab = start(ctx)?;
    let n1 = lab.node("n1")?;
    cluster(&lab, "stop n2 n3", 1, "would lose quorum")?;
    cluster(&lab, "stop n9", 1, "there is no node n9")?;
    cluster(&lab, "destroy --all", 1, "not confirmed")?;
    cluster(&lab, "destroy --yes --config other.toml", 64, "acts only on")?;
    ringbeat(&n1, "property set no_quorum_policy=suicide", 0)?;
    cluster(&lab, "stop --all", 1, "would fence itself")?;
    ringbeat(&n1, "property unset no_quorum_policy", 0)?;
    cluster(&lab, "stop n3", 0, "stopped on n3.")?;
    wait("all resources run", || Ok(running(&lab)? == 3))?;

    ctx.step("nothing is left running unwatched");
    ringbeat(&n1, "resource unmanage a", 0)?;
    cluster(&lab, "stop --all", 1, "unmanaged resources would keep running")?;
    ensure!(running(&lab)? == 3, "the refused command has stopped resources");
    cluster(&lab, "stop --all --force", 0, "stopped")?;
    cluster(&lab, "destroy --all --yes", 1, "resources may still run on")?;
    cluster(&lab, "start --all", 0, "started on n1, n2, n3")?;
    ensure!(running(&lab)? == 3, "the command has not waited");
    ringbeat(&n1, "resource manage a", 0)?;

    ctx.step("a stop by release 0.3.0 ends");
    let stop = ["property", "set", "stop_all_resources=true", "--reason", "until the cluster starts again"];
    ensure!(n1.output("ringbeat", &stop)?.status.success());
    cluster(&lab, "start --all", 0, "started on n1, n2, n3")?;
    ensure!(running(&lab)? == 3, "the stop has not ended");

    ctx.step("the administrator's own stop_all_resources stays");
    ringbeat(&n1, "property set stop-all-resources=true", 0)?;
    cluster(&lab, "stop --all", 0, "stopped")?;
    cluster(&lab, "start --all", 0, "no resource runs until")?;
    ensure!(running(&lab)? == 0, "resources have started");

    cluster(&lab, "destroy --all --yes", 0, "destroyed on n1, n2, n3")?;
    for node in lab.nodes() {
        let has_files = ["ringbeat.toml", "authkey"].iter().any(|name| node.etc().join(name).exists());
        ensure!(!has_files && fs::read_dir(node.var())?.count() == 0, "{} has files left", node.name());
    }
    cluster(&lab, "start", 1, "no cluster is configured")?;
    cluster(&lab, "destroy --yes", 0, "destroyed on this node")?;
    lab.down()
}
