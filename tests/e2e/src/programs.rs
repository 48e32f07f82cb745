//! The kernel's programs over a restart: kept where they are the same, replaced where they are not, and never a mix.

use std::{collections::BTreeSet, time::Duration};

use anyhow::{Context, Result, ensure};
use ringbeat_common::maps::Tick;
use ringbeat_lab::{Lab, Node, ProcessState, SkewedClock, StartOptions};
use serde_json::json;

use crate::{
    ALL, Ctx, TIMEOUT, Test,
    support::forge::{PATIENCE, all_hear, ask, told, until},
};

/// What a daemon needs of programs.
const NEEDED: usize = 13;

pub(super) const TESTS: &[Test] = &[
    Test { name: "pins/programs_kept", needs: ALL, timeout: TIMEOUT, run: kept },
    Test { name: "pins/programs_kept_in_a_handover", needs: ALL, timeout: TIMEOUT, run: kept_in_a_handover },
    Test { name: "pins/programs_replaced", needs: ALL, timeout: TIMEOUT, run: replaced },
    Test { name: "pins/foreign_program", needs: ALL, timeout: TIMEOUT, run: foreign },
    Test { name: "pins/killed_while_starting", needs: ALL, timeout: TIMEOUT, run: killed_while_starting },
];

fn kill(node: &Node<'_>) -> Result<()> {
    node.kill()?;
    until("it is dead", || Ok(node.daemon_state()? == ProcessState::Dead))
}

fn start(lab: &Lab, node: &Node<'_>, options: &StartOptions) -> Result<()> {
    node.start(options)?;
    node.wait_ready(PATIENCE)?;
    all_hear(lab)
}

/// How often the timer has run.
fn timer_runs(node: &Node<'_>) -> Result<u64> {
    Ok(node.pinned::<Tick>("TICK")?.copy(0).runs)
}

/// All that is attached is kept for the next daemon, and nothing else is.
fn is_whole(node: &Node<'_>) -> Result<()> {
    let (attached, kept) = (node.attached()?, node.kept()?);
    let numbers: BTreeSet<u32> = kept.values().copied().collect();
    ensure!(kept.len() == NEEDED && numbers.len() == NEEDED, "kept: {kept:?}");
    ensure!(attached.len() >= 6, "attached: {attached:?}");
    ensure!(attached.values().all(|number| numbers.contains(number)), "{attached:?}, and kept: {kept:?}");
    Ok(())
}

fn kept(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(ctx.spec())?;
    all_hear(&lab)?;
    let n1 = lab.node("n1")?;
    is_whole(&n1)?;
    let before = (n1.attached()?, n1.kept()?);
    for _ in 0..3 {
        kill(&n1)?;
        let runs = timer_runs(&n1)?;
        until("the timer runs without a daemon", || Ok(timer_runs(&n1)? > runs + 3))?;
        start(&lab, &n1, &StartOptions::default())?;
        ensure!((n1.attached()?, n1.kept()?) == before, "{:?}, not {before:?}", n1.attached()?);
        let again = timer_runs(&n1)?;
        ensure!(again > runs, "the timer's book began anew");
        until("the timer runs on", || Ok(timer_runs(&n1)? > again + 3))?;
    }
    lab.down()
}

fn kept_in_a_handover(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(ctx.spec())?;
    all_hear(&lab)?;
    let n1 = lab.node("n1")?;
    let before = (n1.attached()?, n1.kept()?);
    let asked = n1.request(&json!({"request": "handover", "ms": 10_000}))?;
    ensure!(asked["error"].is_null(), "{asked}");
    n1.stop(PATIENCE)?;
    start(&lab, &n1, &StartOptions::default())?;
    ensure!((n1.attached()?, n1.kept()?) == before, "{:?}, not {before:?}", n1.attached()?);
    ctx.step("no heartbeat was missed");
    for name in ["n2", "n3"] {
        let heard = told(&lab.node(name)?, &["link_late", "link_down", "peer_down", "peer_gone"])?;
        ensure!(heard.is_empty(), "{name} told: {}", json!(heard));
    }
    lab.down()
}

/// A daemon with another clock has another constant in its programs.
fn replaced(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(ctx.spec())?;
    all_hear(&lab)?;
    let n1 = lab.node("n1")?;
    let other =
        StartOptions { clock: Some(SkewedClock { offset_ns: 1, rate_ppm: 0 }), ..StartOptions::default() };
    let mut before: BTreeSet<u32> = n1.kept()?.into_values().collect();
    for options in [other, StartOptions::default()] {
        kill(&n1)?;
        start(&lab, &n1, &options)?;
        is_whole(&n1)?;
        let after: BTreeSet<u32> = n1.kept()?.into_values().collect();
        ensure!(after.is_disjoint(&before), "{after:?} after {before:?}");
        before = after;
    }
    lab.down()
}

fn foreign(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(ctx.spec())?;
    all_hear(&lab)?;
    let n1 = lab.node("n1")?;
    kill(&n1)?;
    let kept = n1.kept()?;
    let name = kept.keys().find(|name| name.starts_with("program-heartbeat-")).context("it is not kept")?;
    n1.replace_kept(name)?;
    let stranger = n1.kept()?[name];
    ensure!(stranger != kept[name], "nothing was replaced");
    start(&lab, &n1, &StartOptions::default())?;
    is_whole(&n1)?;
    ensure!(!n1.kept()?.values().any(|number| *number == stranger), "the stranger is kept");
    lab.down()
}

/// At any moment of a start, with programs to load and without: the next one puts all right.
fn killed_while_starting(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(ctx.spec())?;
    all_hear(&lab)?;
    let n1 = lab.node("n1")?;
    kill(&n1)?;
    for round in 0..24_u64 {
        let loads = round % 2 == 0;
        if loads {
            n1.forget_kept()?;
        }
        n1.start(&StartOptions::default())?;
        std::thread::sleep(Duration::from_millis(round * if loads { 40 } else { 6 }));
        kill(&n1)?;
        if round % 6 == 5 {
            start(&lab, &n1, &StartOptions::default())?;
            is_whole(&n1).with_context(|| format!("after round {round}"))?;
            until("it is in a view again", || Ok(ask(&n1, "status")?["quorate"] == true))?;
            kill(&n1)?;
        }
    }
    lab.down()
}
