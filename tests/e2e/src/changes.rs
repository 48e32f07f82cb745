//! Nodes and votes that change while an address answers.
//!
//! Every configuration is written as an operator would, and every daemon restarted as one would: announced, one after the other.
//! From begin to end a client asks every node for the address, and the gates keep their logs.

use std::fs;

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::ChangeStage;
use ringbeat_lab::{Lab, LabSpec, ProcessState, StartOptions, bench::failover::services::apply, web};

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        expect::{PATIENCE, client, quiet, status, wait, wait_or_broken},
        floating_ip::{LONG, holder},
        holder_watch::Watch,
        node_config::{AWAY_MS, configure, hand_over, is_done, said},
        resources::{report, runs_on},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "changes/nodes", needs: ALL, timeout: LONG, run: nodes },
    Test { name: "changes/votes", needs: ALL, timeout: LONG, run: votes },
    Test { name: "changes/witness", needs: ALL, timeout: LONG, run: witness },
    Test { name: "changes/retired", needs: ALL, timeout: LONG, run: retired },
    Test { name: "changes/desired", needs: ALL, timeout: LONG, run: desired },
    Test { name: "changes/refused", needs: ALL, timeout: LONG, run: refused },
];
/// The longest that nobody may answer: no view of a change, and no hand-over, costs a lease.
const SILENCE_MS: u64 = 20;
const OLD: [&str; 3] = ["n1", "n2", "n3"];

/// The configuration without its last node.
fn without_last(text: &str) -> String {
    let at = text.rfind("[[node]]").unwrap_or(text.len());
    let end = text[at..].find("[[address]]").map_or(text.len(), |end| at + end);
    format!("{}{}", &text[..at], &text[end..])
}

fn version(text: &str, from: u32, to: u32) -> String {
    text.replacen(&format!("version = {from}\n"), &format!("version = {to}\n"), 1)
}

/// Four nodes, three of which are configured and run; with the text for all four.
fn three_of_four(ctx: &Ctx) -> Result<(Lab, String)> {
    let mut spec = LabSpec { nodes: 4, ..ctx.spec() };
    spec.cluster_extra.insert("daemon_stall_ms".to_owned(), AWAY_MS.to_string());
    let lab = Lab::up(spec)?;
    let four = fs::read_to_string(lab.node("n4")?.etc().join("ringbeat.toml"))?;
    for name in OLD {
        configure(&lab.node(name)?, without_last)?;
        lab.node(name)?.start(&StartOptions::default())?;
    }
    is_done(&lab, &OLD, 3)?;
    Ok((lab, four))
}

/// A fourth node gets in, and is taken out again.
fn nodes(ctx: &mut Ctx) -> Result<()> {
    let (lab, four) = three_of_four(ctx)?;
    let watch = Watch::on(&lab)?;
    let held = holder(&lab)?;
    watch.prober.wait_for_answer(PATIENCE)?;
    ctx.step("a node is added");
    for node in lab.nodes() {
        configure(&node, |_| version(&four, 1, 2))?;
    }
    watch.start(&lab, "n4")?;
    for (at, name) in OLD.into_iter().enumerate() {
        hand_over(&lab.node(name)?)?;
        if at < 2 {
            quiet();
            ensure!(
                !status(&lab.node("n4")?)?.quorate,
                Broken("a newcomer is quorate before all know of it".to_owned())
            );
            let said = said(&lab, name)?;
            let change = said.change.context("no change is told")?;
            ensure!(said.quorate && change.stage == ChangeStage::Ready, "{change:?}");
            ensure!(change.waits_for == OLD[at + 1..], "{change:?}");
        }
    }
    let all = ["n1", "n2", "n3", "n4"];
    is_done(&lab, &all, 4)?;
    watch.one_holder()?;
    ensure!(holder(&lab)? == held, "the address has moved");
    ctx.step("and taken out");
    lab.node("n4")?.stop(PATIENCE)?;
    for name in OLD {
        configure(&lab.node(name)?, |text| version(&without_last(text), 2, 3))?;
    }
    for name in OLD {
        hand_over(&lab.node(name)?)?;
    }
    is_done(&lab, &OLD, 3)?;
    watch.one_holder()?;
    ensure!(holder(&lab)? == held, "the address has moved");
    watch.no_silence_above(SILENCE_MS)?;
    watch.judge(lab)
}

/// The third node gets three votes. With the new ones it alone is a quorum, and with the old ones the others are.
fn votes(ctx: &mut Ctx) -> Result<()> {
    let mut spec = ctx.spec();
    spec.cluster_extra.insert("daemon_stall_ms".to_owned(), AWAY_MS.to_string());
    let lab = ctx.running(spec)?;
    is_done(&lab, &OLD, 3)?;
    let held = holder(&lab)?;
    let watch = Watch::on(&lab)?;
    for node in lab.nodes() {
        configure(&node, |text| {
            let at = text.rfind("votes = 1").unwrap_or(text.len());
            version(&format!("{}{}", &text[..at], text[at..].replacen("votes = 1", "votes = 3", 1)), 1, 2)
        })?;
    }
    ctx.step("the one that gets more is restarted, and cut off");
    hand_over(&lab.node("n3")?)?;
    lab.partition(&[&["n1", "n2"], &["n3"]])?;
    wait("the others have a quorum", || Ok(said(&lab, "n1")?.quorate && said(&lab, "n1")?.total_votes == 2))?;
    wait_or_broken("n3 leaves the view of the others", || {
        let said = said(&lab, "n3")?;
        Ok(!said.quorate || said.view.is_some_and(|view| view.members == ["n3"]))
    })?;
    quiet();
    ensure!(!said(&lab, "n3")?.quorate, Broken(format!("two quorums: {:?}", said(&lab, "n3")?)));
    lab.heal(None)?;
    ctx.step("all of them");
    hand_over(&lab.node("n1")?)?;
    // A killed daemon finds its way as well.
    let n2 = lab.node("n2")?;
    n2.kill()?;
    wait("the daemon is dead", || Ok(n2.daemon_state()? == ProcessState::Dead))?;
    n2.start(&StartOptions::default())?;
    is_done(&lab, &OLD, 5)?;
    watch.one_holder()?;
    ensure!(held == "n2" || holder(&lab)? == held, "the address has moved from {held}");
    ctx.step("what counts now is the new rule");
    lab.partition(&[&["n1", "n2"], &["n3"]])?;
    wait_or_broken("the light ones lose the quorum", || Ok(!said(&lab, "n1")?.quorate))?;
    wait("the heavy one has the quorum", || Ok(said(&lab, "n3")?.quorate && !said(&lab, "n1")?.quorate))?;
    lab.heal(None)?;
    is_done(&lab, &OLD, 5)?;
    watch.judge(lab)
}

/// Two nodes get a witness. From then on one of them serves without the other, and nobody has to be fenced for that.
fn witness(ctx: &mut Ctx) -> Result<()> {
    let mut spec = ctx.spec();
    spec.cluster_extra.insert("daemon_stall_ms".to_owned(), AWAY_MS.to_string());
    let lab = Lab::up(spec)?;
    let plain = fs::read_to_string(lab.node("n3")?.etc().join("ringbeat.toml"))?;
    for name in &OLD[..2] {
        let node = lab.node(name)?;
        configure(&node, |text| format!("{}\n[quorum]\ntwo_node = true\n", without_last(text)))?;
        node.start(&StartOptions::default())?;
    }
    is_done(&lab, &OLD[..2], 2)?;
    let watch = Watch::on(&lab)?;
    let held = holder(&lab)?;
    watch.prober.wait_for_answer(PATIENCE)?;
    ctx.step("a witness is added, and the rule for two taken out");
    let at = plain.rfind("[[node]]").context("there are nodes")?;
    let third =
        format!("{}{}", &plain[..at], plain[at..].replacen("[[node]]", "[[node]]\nwitness = true", 1));
    for node in lab.nodes() {
        configure(&node, |_| version(&third, 1, 2))?;
    }
    watch.start(&lab, "n3")?;
    for name in &OLD[..2] {
        hand_over(&lab.node(name)?)?;
    }
    is_done(&lab, &OLD, 3)?;
    watch.one_holder()?;
    ensure!(holder(&lab)? == held, "the address has moved");
    watch.no_silence_above(SILENCE_MS)?;
    ctx.step("the holder's daemon dies");
    lab.node(&held)?.kill()?;
    let other = if held == "n1" { "n2" } else { "n1" };
    wait("the other one serves", || Ok(holder(&lab)? == other))?;
    watch.judge(lab)
}

/// The first node, which would coordinate, is made a witness. The others have it for a node for a while, and their service stays.
fn retired(ctx: &mut Ctx) -> Result<()> {
    let mut spec = ctx.spec();
    spec.cluster_extra.insert("daemon_stall_ms".to_owned(), AWAY_MS.to_string());
    let lab = Lab::up(spec)?;
    lab.start_all()?;
    is_done(&lab, &OLD, 3)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let service = |name: &str| {
        format!(
            "[[resource]]\nname = '{name}'\nkind = 'service'\nparameters = {{ command = ['/bin/sleep', '1000'] }}\n"
        )
    };
    let is_served = |name: &str| Ok(matches!(&runs_on(&n2, name)?[..], [node] if node != "n1"));
    apply(&n2, &service("old"))?;
    wait("it runs", || Ok(runs_on(&n2, "old")?.len() == 1))?;
    n1.stop(PATIENCE)?;
    wait("another node has it", || is_served("old"))?;
    let stops = || -> Result<usize> {
        Ok(client(&n2)?.events(None, None)?.iter().filter(|event| event.kind == "resource_stopped").count())
    };
    let before = stops()?;
    for node in lab.nodes() {
        configure(&node, |text| {
            version(text, 1, 2).replace("name = \"n1\"", "name = \"n1\"\nwitness = true")
        })?;
    }
    n1.start(&StartOptions::default())?;
    wait("it is a member", || Ok(said(&lab, "n2")?.view.is_some_and(|view| view.members == OLD)))?;
    ctx.step("another one plans, and gives it nothing");
    apply(&n2, &(service("old") + &service("new")))?;
    wait("both run", || Ok(is_served("old")? && is_served("new")?))?;
    ensure!(stops()? == before, "something was stopped");
    for name in &OLD[1..] {
        hand_over(&lab.node(name)?)?;
    }
    is_done(&lab, &OLD, 3)?;
    wait("both still run", || Ok(is_served("old")? && is_served("new")?))?;
    lab.down()
}

/// The desired state names a node that is new, and goes on naming it when that has gone: on every disk, and after a restart of all.
fn desired(ctx: &mut Ctx) -> Result<()> {
    let (lab, four) = three_of_four(ctx)?;
    let n1 = lab.node("n1")?;
    let at = |nodes: &[&str]| {
        wait(&format!("one of {nodes:?} has the address"), || {
            let (said, _) = report(&n1)?;
            ensure!(said.trouble.is_none(), "{said:?}");
            Ok(matches!(&runs_on(&n1, "address")?[..], [node] if nodes.contains(&node.as_str())))
        })
    };
    ctx.step("a node is added, and wanted");
    for node in lab.nodes() {
        configure(&node, |_| version(&four, 1, 2))?;
    }
    lab.node("n4")?.start(&StartOptions::default())?;
    OLD.into_iter().try_for_each(|name| hand_over(&lab.node(name)?))?;
    is_done(&lab, &["n1", "n2", "n3", "n4"], 4)?;
    let likes = "[[location]]\nname = \"new\"\nresource = \"address\"\nnode = \"n4\"\nscore = 100\n";
    apply(
        &n1,
        &format!("{}\n{likes}\n[[node]]\nname = \"n4\"\nattributes = {{ rack = \"b\" }}\n", web::address()),
    )?;
    at(&["n4"])?;
    ctx.step("and taken out");
    lab.node("n4")?.stop(PATIENCE)?;
    for name in OLD {
        configure(&lab.node(name)?, |text| version(&without_last(text), 2, 3))?;
    }
    OLD.into_iter().try_for_each(|name| hand_over(&lab.node(name)?))?;
    is_done(&lab, &OLD, 3)?;
    at(&OLD)?;
    ctx.step("and all others begin anew");
    for name in OLD {
        lab.crash(name)?;
    }
    OLD.into_iter().try_for_each(|name| lab.boot(name))?;
    for name in OLD {
        lab.node(name)?.start(&StartOptions::default())?;
    }
    is_done(&lab, &OLD, 3)?;
    at(&OLD)?;
    lab.down()
}

/// What a node must not start with, and what it starts with and cannot begin.
fn refused(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(ctx.spec())?;
    lab.nodes().try_for_each(|node| configure(&node, |text| version(text, 1, 2)))?;
    lab.start_all()?;
    is_done(&lab, &OLD, 3)?;
    let n1 = lab.node("n1")?;
    let plain = fs::read_to_string(n1.etc().join("ringbeat.toml"))?;
    let refuses = |text: String, why: &str| -> Result<()> {
        n1.kill()?;
        wait("the daemon is dead", || Ok(n1.daemon_state()? == ProcessState::Dead))?;
        configure(&n1, |_| text.clone())?;
        n1.start(&StartOptions::default())?;
        wait("the start is refused", || Ok(n1.daemon_state()? == ProcessState::Dead))?;
        let log = n1.log_tail(3)?;
        ensure!(log.contains(why), "{log}");
        Ok(())
    };
    ctx.step("other votes under an earlier version");
    refuses(version(&plain, 2, 1).replacen("votes = 1", "votes = 2", 1), "has been superseded")?;
    ctx.step("votes and addresses that the others have not heard of");
    let address = "[[address]]\naddress = \"10.78.0.101/24\"\ninterface = \"svc0\"\n\n[[address]]";
    let both =
        version(&plain, 2, 3).replacen("votes = 1", "votes = 0", 1).replacen("[[address]]", address, 1);
    configure(&n1, |_| both.clone())?;
    n1.start(&StartOptions::default())?;
    n1.wait_ready(PATIENCE)?;
    wait("it waits for the others", || {
        let said = said(&lab, "n1")?;
        Ok(said.quorate && said.change.is_some_and(|change| change.waits_for == ["n2", "n3"]))
    })?;
    ctx.step("and taken back");
    n1.kill()?;
    wait("the daemon is dead", || Ok(n1.daemon_state()? == ProcessState::Dead))?;
    configure(&n1, |_| plain.clone())?;
    n1.start(&StartOptions::default())?;
    is_done(&lab, &OLD, 3)?;
    lab.down()
}
