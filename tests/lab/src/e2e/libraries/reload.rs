//! `corosync-cfgtool -R`, as pcs runs it after it has distributed a corosync.conf.

use std::fs;

use anyhow::{Context as _, Result, ensure};

use super::{NODEIDS, output, prepare, shows};
use crate::{COROSYNC_CONF, StartOptions, e2e::Ctx, pacemaker::run};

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
    n3.stop(super::TIMEOUT)?;
    distribute(&two, 3)?;
    run(&n1, "corosync-cfgtool -R")?;
    shows(&n2, "corosync-quorumtool", &["Expected votes: 2", "Quorate: Yes"])?;
    let left = output(&n2, "corosync-cmapctl nodelist; corosync-cfgtool -s")?;
    ensure!(!left.contains(&listed) && !left.contains("nodeid: 90") && daemon.is_alive(), "{left}");
    lab.down()
}
