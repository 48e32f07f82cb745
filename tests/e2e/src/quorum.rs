//! The rules of quorum in nodes that lose one another, die and start again: who goes on, and that nobody serves an
//! address by anything less than a majority.
//!
//! Which nodes are quorate under which rule is tested in the core, over many histories. Here daemons find it out by
//! themselves. From a test's begin to its end a client asks every node for the address, and the gates keep their logs:
//! never do two serve it.

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::{EventRecord, QuorumReport, TakeoverRule};
use ringbeat_lab::{Cut, Lab, LabSpec, Node};

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        expect::{Ear, PATIENCE, all_up, client, status, wait},
        floating_ip::{LONG, holder},
        holder_watch::{Watch, is_running},
        node_config::{all_quorate, configure, is_done, restart},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "quorum/exit_codes", needs: ALL, timeout: LONG, run: exit_codes },
    Test { name: "quorum/two_node", needs: ALL, timeout: LONG, run: two_node },
    Test { name: "quorum/last_man_standing", needs: ALL, timeout: LONG, run: last_man_standing },
    Test { name: "quorum/last_man_standing_apart", needs: ALL, timeout: LONG, run: last_man_standing_apart },
    Test { name: "quorum/auto_tie_breaker", needs: ALL, timeout: LONG, run: auto_tie_breaker },
    Test { name: "quorum/allow_downscale", needs: ALL, timeout: LONG, run: allow_downscale },
    Test { name: "quorum/device", needs: ALL, timeout: LONG, run: device },
    Test { name: "quorum/another_rule", needs: ALL, timeout: LONG, run: another_rule },
];

/// With the shortest window that there can be.
const LAST_MAN: &str = "last_man_standing = true\nlast_man_standing_window_ms = 1000";
const FIVE: [&str; 5] = ["n1", "n2", "n3", "n4", "n5"];

/// A lab of so many nodes under a rule, whose nodes are all quorate, and who watches it.
fn under(ctx: &Ctx, nodes: u8, rule: &str) -> Result<(Lab, Watch)> {
    let lab = Lab::up(LabSpec { nodes, ..ctx.spec() })?;
    for node in lab.nodes() {
        configure(&node, |text| format!("{text}\n[quorum]\n{rule}\n"))?;
    }
    lab.start_all()?;
    let watch = Watch::on(&lab)?;
    all_up(&lab)?;
    all_quorate(&lab)?;
    holder(&lab)?;
    Ok((lab, watch))
}

fn kill(lab: &Lab, name: &str) -> Result<()> {
    let node = lab.node(name)?;
    node.kill()?;
    wait("the daemon is dead", || Ok(!is_running(&node)))
}

fn said(lab: &Lab, name: &str) -> Result<QuorumReport> {
    Ok(client(&lab.node(name)?)?.quorum()?)
}

/// Waits until just these are in a view, and it is quorate or not; gives what the first one says of it.
fn stand(lab: &Lab, names: &[&str], quorate: bool) -> Result<QuorumReport> {
    let word = if quorate { "quorate" } else { "not quorate" };
    for name in names {
        let stood = wait(&format!("{name} is in a view of {names:?}, {word}"), || {
            let said = said(lab, name)?;
            Ok(said.quorate == quorate && said.view.is_some_and(|view| view.members == names))
        });
        if stood.is_err() && !quorate {
            let said = said(lab, name)?;
            ensure!(!said.quorate, Broken(format!("{name} stays quorate: {said:?}")));
        }
        stood?;
    }
    said(lab, names[0])
}

/// Waits until so many votes are expected by all of these.
fn expect(lab: &Lab, names: &[&str], votes: u32) -> Result<()> {
    for name in names {
        wait(&format!("{name} expects {votes} votes"), || Ok(said(lab, name)?.expected_votes == votes))?;
    }
    Ok(())
}

/// What `ringbeat quorum` prints, and its exit code.
fn command(node: &Node<'_>) -> Result<(i32, String)> {
    let output = node.output("ringbeat", &["quorum"])?;
    let code = output.status.code().context("ended by a signal")?;
    Ok((code, String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()))
}

fn exit_codes(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(ctx.spec())?;
    all_up(&lab)?;
    all_quorate(&lab)?;
    let says = |name: &str, wanted: i32, line: &str| -> Result<()> {
        let (code, text) = command(&lab.node(name)?)?;
        ensure!(code == wanted && text.contains(line), "{name}: exit code {code}, {text}");
        Ok(())
    };
    says("n1", 0, "quorate: yes\n")?;
    lab.cut(&Cut::node("n3"))?;
    stand(&lab, &["n3"], false)?;
    says("n3", 2, "quorate: no\nwhy: too few votes\n")?;
    stand(&lab, &["n1", "n2"], true)?;
    says("n1", 0, "total_votes: 2\nquorum: 2\n")?;
    kill(&lab, "n2")?;
    says("n2", 3, "no process listens")?;
    stand(&lab, &["n1"], false)?;
    says("n1", 2, "takeover: not without quorum\n")?;
    lab.down()
}

/// In a partition, either of two is quorate by itself and has no lease: the address waits for fencing. Who starts
/// alone waits for both.
fn two_node(ctx: &mut Ctx) -> Result<()> {
    let (lab, watch) = under(ctx, 2, "two_node = true")?;
    let goes_on_alone = |name: &str| -> Result<()> {
        let said = stand(&lab, &[name], true)?;
        ensure!(said.takeover == TakeoverRule::Fenced && said.why.starts_with("two_node"), "{said:?}");
        ensure!(
            ["2Node", "WaitForAll"].iter().all(|flag| said.flags.iter().any(|set| set == flag)),
            "{said:?}"
        );
        let node = lab.node(name)?;
        let (code, text) = command(&node)?;
        ensure!(code == 0 && text.contains("only after the previous node has been fenced"), "{code}: {text}");
        let warnings = status(&node)?.warnings;
        ensure!(warnings.iter().any(|text| text.contains("cannot be assigned")), "{warnings:?}");
        Ok(())
    };
    ctx.step("they lose one another");
    lab.partition(&[&["n1"], &["n2"]])?;
    goes_on_alone("n1")?;
    goes_on_alone("n2")?;
    watch.nobody_serves(&lab)?;
    lab.heal(None)?;
    all_quorate(&lab)?;
    holder(&lab)?;
    ctx.step("a daemon dies, its kernel says so, and the other node serves");
    let held = holder(&lab)?;
    let other = if held == "n1" { "n2" } else { "n1" };
    kill(&lab, &held)?;
    stand(&lab, &[other], true)?;
    wait("the survivor serves", || {
        Ok(status(&lab.node(other)?)?.addresses.iter().all(|at| at.here == "open"))
    })?;
    watch.start(&lab, &held)?;
    stand(&lab, &["n1", "n2"], true)?;
    holder(&lab)?;
    ctx.step("both die, and one starts alone");
    kill(&lab, "n1")?;
    kill(&lab, "n2")?;
    watch.start(&lab, "n1")?;
    let said = stand(&lab, &["n1"], false)?;
    ensure!(said.why.contains("seen together; missing: 2"), "{said:?}");
    ensure!(command(&lab.node("n1")?)?.0 == 2, "quorate by its exit code");
    watch.nobody_serves(&lab)?;
    never_quorate(&client(&lab.node("n1")?)?.events(None, None)?)?;
    watch.start(&lab, "n2")?;
    stand(&lab, &["n1", "n2"], true)?;
    holder(&lab)?;
    watch.judge(lab)
}

/// By what it has told, the node was in no view that was quorate.
fn never_quorate(told: &[EventRecord]) -> Result<()> {
    let gained = told.iter().find(|event| event.kind == "quorum_gained");
    ensure!(gained.is_none(), Broken(format!("quorate for a moment: {gained:?}")));
    Ok(())
}

/// One after the other dies: two of five are quorate in the end, once each window was over, and the last one is not.
fn last_man_standing(ctx: &mut Ctx) -> Result<()> {
    let (lab, watch) = under(ctx, 5, LAST_MAN)?;
    for left in [4, 3] {
        kill(&lab, FIVE[left])?;
        let said = stand(&lab, &FIVE[..left], true)?;
        ensure!(said.takeover == TakeoverRule::Lease, "{said:?}");
        expect(&lab, &FIVE[..left], left as u32)?;
        ctx.step(&format!("{left} expect {left} votes"));
        holder(&lab)?;
    }
    kill(&lab, "n3")?;
    let said = stand(&lab, &FIVE[..2], true)?;
    ensure!(said.takeover == TakeoverRule::Fenced, "{said:?}");
    watch.nobody_serves(&lab)?;
    expect(&lab, &FIVE[..2], 2)?;
    ctx.step("two are quorate, and serve nothing");
    kill(&lab, "n2")?;
    let mut ear = Ear::on(&lab.node("n1")?)?;
    stand(&lab, &["n1"], false)?;
    ctx.step("whoever starts expects all");
    watch.start(&lab, "n2")?;
    let said = stand(&lab, &FIVE[..2], false)?;
    ensure!((said.expected_votes, said.quorum) == (5, 3), "{said:?}");
    watch.nobody_serves(&lab)?;
    never_quorate(ear.told()?)?;
    FIVE[2..].iter().try_for_each(|name| watch.start(&lab, name))?;
    stand(&lab, &FIVE, true)?;
    expect(&lab, &FIVE, 5)?;
    holder(&lab)?;
    watch.judge(lab)
}

/// Those who were cut off as a minority stay one, however few the others become.
fn last_man_standing_apart(ctx: &mut Ctx) -> Result<()> {
    let (lab, watch) = under(ctx, 5, LAST_MAN)?;
    lab.partition(&[&["n1", "n2"], &["n3", "n4", "n5"]])?;
    stand(&lab, &["n1", "n2"], false)?;
    let mut ears = [Ear::on(&lab.node("n1")?)?, Ear::on(&lab.node("n2")?)?];
    stand(&lab, &["n3", "n4", "n5"], true)?;
    expect(&lab, &["n3", "n4", "n5"], 3)?;
    holder(&lab)?;
    ctx.step("two of those three go on without the third");
    lab.partition(&[&["n3", "n4"], &["n5"]])?;
    let said = stand(&lab, &["n3", "n4"], true)?;
    ensure!(said.takeover == TakeoverRule::Fenced, "{said:?}");
    stand(&lab, &["n5"], false)?;
    expect(&lab, &["n3", "n4"], 2)?;
    watch.nobody_serves(&lab)?;
    stand(&lab, &["n1", "n2"], false)?;
    ears.iter_mut().try_for_each(|ear| never_quorate(ear.told()?))?;
    ctx.step("all are together again");
    lab.heal(None)?;
    stand(&lab, &FIVE, true)?;
    expect(&lab, &FIVE, 5)?;
    holder(&lab)?;
    watch.judge(lab)
}

/// Of two halves the one with the lowest node is quorate; neither has a lease.
fn auto_tie_breaker(ctx: &mut Ctx) -> Result<()> {
    let (lab, watch) = under(ctx, 4, "auto_tie_breaker = true")?;
    lab.partition(&[&["n1", "n2"], &["n3", "n4"]])?;
    let said = stand(&lab, &["n1", "n2"], true)?;
    ensure!(said.why.contains("node 1 breaks the tie") && said.takeover == TakeoverRule::Fenced, "{said:?}");
    let lost = stand(&lab, &["n3", "n4"], false)?;
    ensure!(lost.why.contains("tie-breaker node 1 is absent"), "{lost:?}");
    ensure!(command(&lab.node("n1")?)?.0 == 0 && command(&lab.node("n4")?)?.0 == 2, "other exit codes");
    watch.nobody_serves(&lab)?;
    lab.heal(None)?;
    all_quorate(&lab)?;
    holder(&lab)?;
    ctx.step("the one that breaks ties dies, and another one");
    kill(&lab, "n1")?;
    stand(&lab, &["n2", "n3", "n4"], true)?;
    holder(&lab)?;
    kill(&lab, "n2")?;
    stand(&lab, &["n3", "n4"], false)?;
    watch.nobody_serves(&lab)?;
    watch.start(&lab, "n1")?;
    stand(&lab, &["n1", "n3", "n4"], true)?;
    holder(&lab)?;
    watch.judge(lab)
}

/// Who is stopped in good order is expected no more. The most that was ever expected is on the disks, and counts after a start.
fn allow_downscale(ctx: &mut Ctx) -> Result<()> {
    let (lab, watch) = under(ctx, 4, "allow_downscale = true\nexpected_votes = 2")?;
    expect(&lab, &FIVE[..4], 4)?;
    for left in [3, 2] {
        lab.node(FIVE[left])?.stop(PATIENCE)?;
        stand(&lab, &FIVE[..left], true)?;
        expect(&lab, &FIVE[..left], left as u32)?;
        ctx.step(&format!("{left} expect {left} votes"));
    }
    kill(&lab, "n2")?;
    stand(&lab, &["n1"], false)?;
    kill(&lab, "n1")?;
    ctx.step("two of them start anew");
    FIVE[..2].iter().try_for_each(|name| watch.start(&lab, name))?;
    let said = stand(&lab, &FIVE[..2], false)?;
    ensure!((said.expected_votes, said.quorum) == (4, 3), "{said:?}");
    watch.nobody_serves(&lab)?;
    watch.start(&lab, "n3")?;
    stand(&lab, &FIVE[..3], true)?;
    holder(&lab)?;
    watch.judge(lab)
}

/// A program beside each daemon says whom an arbiter outside has chosen: of two halves that one is quorate, for as long as it goes on
/// saying so.
fn device(ctx: &mut Ctx) -> Result<()> {
    let device = "device.votes = 1\ndevice.timeout_ms = 1500\ndevice.sync_timeout_ms = 1500";
    let (lab, watch) = under(ctx, 2, device)?;
    let chooses = |chosen: &str| -> Result<()> {
        for node in lab.nodes() {
            let view = said(&lab, node.name())?.view.context("no view")?;
            let word = if view.members.iter().any(|member| member == chosen) { "yes" } else { "no" };
            // It may be in another view by now: then it is asked again.
            node.output("ringbeat", &["quorum", "device", word, "--view", &view.epoch.to_string()])?;
        }
        Ok(())
    };
    chooses("n1")?;
    lab.partition(&[&["n1"], &["n2"]])?;
    for (chosen, other) in [("n1", "n2"), ("n2", "n1")] {
        wait(&format!("{chosen} alone is quorate"), || {
            chooses(chosen)?;
            // Until it notices the partition, it is quorate with the other node.
            let report = said(&lab, chosen)?;
            let is_alone = report.view.is_some_and(|view| view.members == [chosen]);
            Ok(is_alone && report.quorate && !said(&lab, other)?.quorate)
        })?;
        ensure!(said(&lab, chosen)?.takeover == TakeoverRule::Fenced, "{:?}", said(&lab, chosen)?);
        watch.nobody_serves(&lab)?;
        ctx.step(&format!("{chosen} was chosen, and nobody chooses any more"));
        stand(&lab, &[chosen], false)?;
    }
    lab.heal(None)?;
    all_quorate(&lab)?;
    holder(&lab)?;
    watch.judge(lab)
}

/// A rule that was changed on one node only: that is told, and it goes on by the one in force.
fn another_rule(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(ctx.spec())?;
    all_up(&lab)?;
    all_quorate(&lab)?;
    let n1 = lab.node("n1")?;
    let plain = std::fs::read_to_string(n1.etc().join("ringbeat.toml"))?;
    is_done(&lab, &["n1", "n2", "n3"], 3)?;
    for rule in ["wait_for_all = true", "auto_tie_breaker = true"] {
        ctx.step(rule);
        let mut ear = Ear::on(&lab.node("n2")?)?;
        configure(&n1, |_| format!("{plain}\n[quorum]\n{rule}\n"))?;
        restart(&n1)?;
        let told = ear.hears("config_differs n1")?;
        let text = told.text.context("no text")?;
        ensure!(text.contains("version 1") && text.contains("differ"), "{text}");
        all_up(&lab)?;
        // It goes on by the rule in force, with the others.
        let said = stand(&lab, &["n1", "n2", "n3"], true)?;
        ensure!(said.change.is_some_and(|change| change.waits_for == ["n2", "n3"]), "no change is told");
        ensure!(
            !said.flags.iter().any(|flag| flag.starts_with("W") || flag.starts_with("A")),
            "{:?}",
            said.flags
        );
        configure(&n1, |_| plain.clone())?;
        restart(&n1)?;
        all_quorate(&lab)?;
    }
    lab.down()
}
