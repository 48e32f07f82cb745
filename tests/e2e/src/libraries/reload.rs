//! `corosync-cfgtool -R`, as pcs runs it after it has distributed a corosync.conf.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{COROSYNC_CONF, Node, StartOptions, pacemaker::run};

use super::{NODEIDS, TIMEOUT, cluster, is_refused, output, prepare, prepare_with, shows};
use crate::{Ctx, support::expect::client};

const RELOAD: &str = "corosync-cfgtool -R";

pub(super) fn adds_and_removes_a_node(ctx: &mut Ctx) -> Result<()> {
    let lab = prepare(ctx, 3, "")?;
    let [n1, n2, n3] = [lab.node("n1")?, lab.node("n2")?, lab.node("n3")?];
    let three = fs::read_to_string(n1.file(COROSYNC_CONF))?;
    let (begin, end) = three.rfind("    node {").zip(three.find("}\n\nquorum")).context("no nodelist")?;
    let two = [&three[..begin], &three[end..]].concat();
    let distribute = |text: &str, version: u32| {
        let text = text.replacen("totem {\n", &format!("totem {{\n    config_version: {version}\n"), 1);
        lab.nodes().try_for_each(|node| fs::write(node.file(COROSYNC_CONF), &text))
    };
    distribute(&two, 1)?;
    n1.start(&StartOptions::default())?;
    n2.start(&StartOptions::default())?;
    shows(&n2, "corosync-quorumtool", &["Nodes: 2", "Quorate: Yes"])?;
    let daemon = n2.daemon()?.context("no daemon")?;

    ctx.step("a bad file is refused");
    distribute(&three.replace("token: 1000", "token: soon"), 2)?;
    ensure!(output(&n1, "corosync-cfgtool -R")?.contains("CS_ERR_INVALID_PARAM"));
    shows(&n1, "corosync-cmapctl totem.config_version", &["= 1"])?;

    ctx.step("one call reloads all nodes");
    distribute(&three, 2)?;
    n3.start(&StartOptions::default())?;
    run(&n1, "corosync-cfgtool -R")?;
    let listed = format!("nodeid (u32) = {}", NODEIDS[2]);
    shows(
        &n2,
        "corosync-cmapctl",
        &[&listed, "config_version (u64) = 2", "config.reload_in_progress (u8) = 0"],
    )?;
    shows(&n2, "corosync-quorumtool", &["Expected votes: 3", "Total votes: 3", "90 1 n3"])?;

    ctx.step("the node is removed again");
    shows(&n1, "ringbeat -o json config show", &["\"settled\""])?;
    n3.stop(TIMEOUT)?;
    distribute(&two, 3)?;
    run(&n1, "corosync-cfgtool -R")?;
    shows(&n2, "corosync-quorumtool", &["Expected votes: 2", "Quorate: Yes"])?;
    let left = output(&n2, "corosync-cmapctl nodelist; corosync-cfgtool -s")?;
    ensure!(!left.contains(&listed) && !left.contains("nodeid: 90") && daemon.is_alive(), "{left}");
    lab.down()
}

/// `config_version` is never raised, the timeout grows with the third node, and removed nodes keep their state.
pub(super) fn grows_and_shrinks(ctx: &mut Ctx) -> Result<()> {
    let lab = prepare_with(ctx, 3, &[("token", "1000")], "#two_node: 1")?;
    let [n1, n2, n3] = [lab.node("n1")?, lab.node("n2")?, lab.node("n3")?];
    let three = fs::read_to_string(n1.file(COROSYNC_CONF))?;
    let end = three.find("}\n\nquorum").context("no nodelist")?;
    let distribute = |count: usize| {
        let begin = three.match_indices("    node {").nth(count).map_or(end, |(at, _)| at);
        let text = [&three[..begin], &three[end..]].concat();
        let text = if count == 2 { text.replace("#two_node", "two_node") } else { text };
        lab.nodes().try_for_each(|node| fs::write(node.file(COROSYNC_CONF), &text))
    };
    let has_votes = |node: &Node<'_>, count: usize| {
        shows(
            node,
            "corosync-quorumtool",
            &[&format!("expected: {count} Total votes: {count}"), "Quorate: Yes"],
        )
    };
    let add = |node: &Node<'_>, count: usize| {
        ctx.step(&format!("{} is added", node.name()));
        distribute(count)?;
        run(&n1, RELOAD)?;
        node.start(&StartOptions::default())?;
        has_votes(node, count)
    };
    let remove = |node: &Node<'_>, count: usize| {
        ctx.step(&format!("{} is removed", node.name()));
        node.stop(TIMEOUT)?;
        distribute(count)?;
        run(&n1, RELOAD)?;
        ensure!(client(&n1)?.quorum()?.expected_votes as usize == count, "the reload has ended too early");
        has_votes(&n1, count)
    };
    distribute(1)?;
    n1.start(&StartOptions::default())?;
    has_votes(&n1, 1)?;
    add(&n2, 2)?;
    remove(&n2, 1)?;
    add(&n2, 2)?;
    add(&n3, 3)?;
    remove(&n3, 2)?;
    ensure!(!n1.log_tail(usize::MAX)?.contains("quorum_lost"), "n1 has lost its quorum on the way");

    shows(&n2, "ringbeat import /etc/corosync/corosync.conf", &["version = 3 "])?;

    ctx.step("the sole survivor crashes, and the other node removes it");
    let is_settled = |node: &Node<'_>| shows(node, "ringbeat -o json config show", &["\"settled\""]);
    is_settled(&n1)?;
    n1.stop(TIMEOUT)?;
    is_settled(&n2)?;
    lab.crash("n2")?;
    n1.start(&StartOptions::default())?;
    shows(&n1, "corosync-quorumtool", &["Total votes: 1"])?;
    distribute(1)?;
    is_refused(&n1, RELOAD, "run `ringbeat cluster recover`")?;
    run(&n1, "ringbeat cluster recover --yes")?;
    run(&n1, RELOAD)?;
    has_votes(&n1, 1)?;
    is_settled(&n1)?;
    run(&n1, "ringbeat node standby n1")?;
    add(&n2, 2)?;
    shows(&n2, "ringbeat config show", &["standby"])?;
    lab.down()
}

pub(super) fn changes_the_key(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3)?;
    let [n1, n2, n3] = [lab.node("n1")?, lab.node("n2")?, lab.node("n3")?];
    let install = |node: &Node<'_>, byte: u8| {
        fs::write(node.file("/etc/corosync/authkey"), (0..=255).map(|it: u8| it ^ byte).collect::<Vec<_>>())
    };
    let (old, view) = (client(&n1)?.keys()?.used, client(&n1)?.quorum()?.view);

    ctx.step("one node lacks the new key");
    install(&n1, 1)?;
    install(&n2, 1)?;
    is_refused(&n1, RELOAD, "once all reachable nodes have the same key file")?;
    ensure!(client(&n1)?.keys()?.used == old, "n1 has changed the key without n3");

    ctx.step("all have it, and the next key comes while one is stopped");
    install(&n3, 1)?;
    run(&n1, RELOAD)?;
    let keys = client(&n1)?.keys()?;
    ensure!(keys.used != old && keys.former.is_none(), "{keys:?}");
    ensure!(client(&n1)?.quorum()?.view == view, "the membership has changed");
    n3.stop(TIMEOUT)?;
    lab.nodes().try_for_each(|node| install(&node, 3))?;
    run(&n1, RELOAD)?;
    n3.start(&StartOptions::default())?;
    shows(&n3, "corosync-quorumtool", &["Nodes: 3"])?;

    ctx.step("a setting that needs a restart");
    let conf = fs::read_to_string(n1.file(COROSYNC_CONF))?;
    let with = |line: &str| conf.replacen("totem {\n", &format!("totem {{\n{line}\n"), 1);
    fs::write(n1.file(COROSYNC_CONF), with("link_mode: active\ncluster_uuid: 1a"))?;
    is_refused(&n1, RELOAD, "restart corosync.service to change ring.link_mode")?;

    ctx.step("a new key with a new cluster_uuid is a new cluster");
    for (uuid, key) in [("1a", 4), ("2b", 2)] {
        n1.stop(TIMEOUT)?;
        fs::write(n1.file(COROSYNC_CONF), with(&format!("cluster_uuid: {uuid}")))?;
        install(&n1, key)?;
        n1.start(&StartOptions::default())?;
        n1.wait_ready(TIMEOUT)?;
        ensure!(output(&n1, "ls /var/lib/ringbeat")?.contains("former-lab") == (key == 2));
    }

    ctx.step("so is the one that Debian's sample is edited into");
    let sample =
        "totem {\ncluster_name: debian\n}\nnodelist {\nnode {\nnodeid: 1\nring0_addr: 127.0.0.1\n}\n}\n";
    for (text, quorum) in
        [(sample, "Quorate: Yes"), (&conf.replace("name: lab", "name: debian"), "Expected votes: 3")]
    {
        n1.stop(TIMEOUT)?;
        fs::write(n1.file(COROSYNC_CONF), text)?;
        n1.start(&StartOptions::default())?;
        shows(&n1, "corosync-quorumtool", &[quorum])?;
    }
    lab.down()
}
