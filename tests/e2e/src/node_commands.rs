//! `ringbeat cluster add-node`, `remove-node` and `replace-node` on real daemons. Scripts stand in for ssh and systemctl.

use std::fs;

use anyhow::{Result, ensure};

use crate::{
    ALL, Ctx, Test,
    support::{
        commands::ringbeat,
        expect::{client, wait},
        floating_ip::LONG,
        holder_watch::Serving,
        node_config::is_done,
        remote_hosts::{cluster, empty, prepare},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "node_commands/add_and_remove", needs: ALL, timeout: LONG, run: add_and_remove },
    Test { name: "node_commands/single_node", needs: ALL, timeout: LONG, run: single_node },
    Test { name: "node_commands/replace", needs: ALL, timeout: LONG, run: replace },
];

fn add_and_remove(ctx: &mut Ctx) -> Result<()> {
    let serving = Serving::start(ctx, 5)?;
    let lab = &serving.lab;
    prepare(lab)?;
    let file = |name: &str| -> Result<String> {
        Ok(fs::read_to_string(lab.node(name)?.etc().join("ringbeat.toml"))?)
    };
    let marker = |path: &str| lab.dir().join("tools").join(path);
    let before = file("n1")?;
    ctx.step("a preview and refusals change nothing");
    cluster(lab, "add-node n4 n5 --check", 0, "+ node.n5 = { addresses = [10.77.0.5], id = 5,")?;
    cluster(lab, "add-node n2", 1, "n2 is a node of this cluster already")?;
    cluster(lab, "add-node n4 --votes 3", 1, "must have a majority")?;
    cluster(lab, "add-node n4 --address 10.77.0.2", 4, "would be invalid")?;
    cluster(lab, "remove-node n1", 1, "n1 is this node")?;
    cluster(lab, "remove-node n9", 1, "there is no node n9")?;
    cluster(lab, "remove-node n3 --off", 1, "n3 is running")?;
    cluster(lab, "remove-node n2 n3", 1, "must have a majority")?;
    fs::write(marker("n3/unreachable"), "")?;
    cluster(lab, "add-node n4 n5", 1, "No route to host")?;
    fs::remove_file(marker("n3/unreachable"))?;
    ensure!(file("n1")? == before && file("n4").is_err(), "a file was written");

    ctx.step("a second run completes an interrupted one");
    fs::write(marker("n5/broken"), "")?;
    cluster(lab, "add-node n4 n5", 1, "n5: cannot start ringbeatd")?;
    cluster(lab, "remove-node n3", 1, "another change")?;
    fs::remove_file(marker("n5/broken"))?;
    cluster(lab, "add-node n4 n5", 0, "now has the nodes n1, n2, n3, n4, n5")?;
    is_done(lab, &["n1", "n2", "n3", "n4", "n5"], 5)?;
    ensure!(file("n5")? == file("n2")? && file("n2")?.contains("version = 2\n"), "{}", file("n2")?);

    ctx.step("both are removed");
    cluster(lab, "remove-node n4 n5", 0, "now has the nodes n1, n2, n3.")?;
    is_done(lab, &["n1", "n2", "n3"], 3)?;
    ensure!(file("n3")? == before.replace("version = 1", "version = 3"), "{}", file("n3")?);
    ensure!(file("n4").is_err(), "a removed node could start again");
    serving.is_undisturbed()?;
    serving.finish()
}

fn single_node(ctx: &mut Ctx) -> Result<()> {
    let serving = Serving::start(ctx, 3)?;
    let lab = &serving.lab;
    prepare(lab)?;
    cluster(lab, "remove-node n3", 0, "now has the nodes n1, n2.")?;
    cluster(lab, "remove-node n2", 0, "now has the nodes n1.")?;
    cluster(lab, "add-node n2", 0, "now has the nodes n1, n2.")?;

    ctx.step("a third node ends the pair's way of doing without fencing");
    let n1 = lab.node("n1")?;
    ringbeat(&n1, "property set stonith_enabled=false", 0)?;
    cluster(lab, "add-node n3", 0, "will remove stonith_enabled = false")?;
    ensure!(
        !client(&n1)?.state(None)?.value.unwrap_or_default().contains("stonith_enabled"),
        "fencing is off"
    );
    serving.is_undisturbed()?;
    serving.judge()
}

fn replace(ctx: &mut Ctx) -> Result<()> {
    let serving = Serving::start(ctx, 4)?;
    let lab = &serving.lab;
    prepare(lab)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    let crash = || {
        lab.crash("n3")?;
        wait("n3 is missed", || Ok(client(&n1)?.quorum()?.total_votes == 2))
    };
    ctx.step("a node is installed again under its name");
    crash()?;
    [n3.etc(), n3.var()].iter().try_for_each(|it| empty(it))?;
    lab.boot("n3")?;
    cluster(lab, "replace-node n3", 1, "add --off")?;
    let key = |node: &str| -> Result<Vec<u8>> { Ok(fs::read(lab.node(node)?.etc().join("authkey"))?) };
    let old_key = key("n2")?;
    cluster(lab, "replace-node n3 --off", 0, "now has the nodes n1, n2, n3.")?;
    ensure!(key("n2")? != old_key && key("n2")? == key("n3")?, "the old disk has a valid key");
    is_done(lab, &["n1", "n2", "n3"], 3)?;

    ctx.step("a dead node is replaced by another machine");
    ringbeat(&n1, "resource ban idle n3", 0)?;
    crash()?;
    cluster(lab, "add-node n4", 1, "n3 is not in the membership")?;
    cluster(lab, "replace-node n3 n4", 1, "has not shut down cleanly")?;
    cluster(lab, "replace-node n3 n4 --off --check", 0, "(n3); see `ringbeat constraint`")?;
    cluster(lab, "replace-node n3 n4 --off", 0, "now has the nodes n1, n2, n4.")?;
    is_done(lab, &["n1", "n2", "n4"], 3)?;

    ctx.step("the dead node is repaired, and returns with its old files");
    lab.boot("n3")?;
    cluster(lab, "add-node n3", 0, "now has the nodes")?;
    wait("n3 is a member", || Ok(client(&n1)?.quorum()?.total_votes == 4))?;
    serving.is_undisturbed()?;
    serving.finish()
}
