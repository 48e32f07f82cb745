//! Two nodes without a witness, fence devices or options: the node that serves goes on when it loses the other.

use std::{net::Ipv4Addr, time::Instant};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{
    Cut, Lab, LabSpec, Node, StartOptions,
    bench::{failover::services::apply, prober::Prober},
    web::{ADDRESS, shop},
};

use crate::{
    Broken, Ctx,
    support::{
        commands::command,
        expect::{Ear, all_up, client, status, wait, wait_or_broken},
        node_config::all_quorate,
        resources::{LONG, WATCH, answers, double, stays},
    },
};

fn pair(ctx: &Ctx, addresses: Vec<String>) -> Result<Lab> {
    let lab = Lab::up(LabSpec { nodes: 2, addresses, profile: "wan".to_owned(), ..ctx.spec() })?;
    lab.start_all()?;
    all_up(&lab)?;
    all_quorate(&lab)?;
    Ok(lab)
}

fn await_vote(lab: &Lab, holder: &Node<'_>) -> Result<()> {
    lab.nodes().try_for_each(|node| {
        wait(&format!("{} has the tie-breaking vote", holder.name()), || {
            Ok(client(&node)?.quorum()?.tie_breaker.as_deref() == Some(holder.name()))
        })
    })
}

fn await_output(node: &Node<'_>, arguments: &[&str], part: &str) -> Result<()> {
    wait(&format!("{arguments:?} says {part:?}"), || Ok(command(node, arguments)?.1.contains(part)))
}

/// The holder has quorum in a view of its own, and its lease has been valid whenever it was asked.
fn goes_on(holder: &Node<'_>) -> Result<()> {
    let is_alone = || -> Result<bool> {
        let status = status(holder)?;
        ensure!(status.quorate && status.lease.valid, Broken(format!("the holder has stopped: {status:?}")));
        Ok(status.view.is_some_and(|view| view.members.len() == 1))
    };
    wait_or_broken("the holder is alone", is_alone)?;
    let end = Instant::now() + WATCH;
    while Instant::now() < end {
        is_alone()?;
    }
    Ok(())
}

fn was_undisturbed(ear: &mut Ear) -> Result<()> {
    let kinds = ["resource_stopped", "lease_lost", "quorum_lost"];
    let told = ear.told()?;
    let event = told.iter().find(|event| kinds.contains(&event.kind.as_str()));
    ensure!(event.is_none(), Broken(format!("the holder was disturbed: {event:?}")));
    Ok(())
}

pub(super) fn resources(ctx: &mut Ctx) -> Result<()> {
    let lab = pair(ctx, Vec::new())?;
    apply(&lab.node("n1")?, &shop()?.replace("stonith_enabled = false", ""))?;
    wait("the service answers", || Ok(answers(&lab)?.is_some()))?;
    let prober = Prober::watch(&lab, ADDRESS.parse::<Ipv4Addr>()?)?;
    let first = lab.node(&answers(&lab)?.context("no node answers")?)?;
    let second = lab.node(if first.name() == "n1" { "n2" } else { "n1" })?;

    ctx.step("the nodes lose each other, and only the holder goes on");
    await_vote(&lab, &first)?;
    let harmless = format!("if {} fails, no resource would move", second.name());
    await_output(&second, &["doctor"], &harmless)?;
    let mut ear = Ear::on(&first)?;
    lab.cut(&Cut::node(second.name()))?;
    goes_on(&first)?;
    stays(&lab, &Some(first.name().to_owned()))?;
    let other = status(&second)?;
    ensure!(!other.quorate && !other.lease.valid, Broken(format!("both nodes go on: {other:?}")));
    await_output(&first, &["mon", "-1"], "by the tie-breaking vote")?;
    let standby = ["node", "standby", first.name()];
    ensure!(command(&first, &standby)?.0 != 0, Broken("a change that the peer lacks is stored".to_owned()));
    was_undisturbed(&mut ear)?;

    ctx.step("the resources move, and the former holder loses power");
    lab.heal(None)?;
    all_quorate(&lab)?;
    wait("the change is stored", || Ok(command(&first, &standby)?.0 == 0))?;
    wait("the service has moved", || Ok(answers(&lab)?.as_deref() == Some(second.name())))?;
    await_vote(&lab, &second)?;
    let mut ear = Ear::on(&second)?;
    lab.crash(first.name())?;
    goes_on(&second)?;
    stays(&lab, &Some(second.name().to_owned()))?;

    ctx.step("a confirmation makes it the sole survivor");
    let (code, text) = command(&second, &["fence", first.name(), "--confirm", "--yes", "--reason", "off"])?;
    ensure!(code == 0, "{text}");
    wait("changes are stored", || Ok(command(&second, &["node", "unstandby", first.name()])?.0 == 0))?;
    await_output(&second, &["mon", "-1"], "continues as the sole survivor")?;
    was_undisturbed(&mut ear)?;
    let double = double(&prober.answers());
    ensure!(double.is_none(), Broken(format!("two nodes served the address: {double:?}")));
    drop(prober);
    lab.down()
}

pub(super) fn address_entry(ctx: &mut Ctx) -> Result<()> {
    let lab = pair(ctx, vec![format!("{ADDRESS}/24")])?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let holds = |node: &Node<'_>| -> Result<bool> { Ok(status(node)?.addresses[0].here == "open") };
    wait("n1 has the address", || holds(&n1))?;

    ctx.step("the address moves while n1 restarts");
    n1.stop(LONG)?;
    wait("n2 has the address", || holds(&n2))?;
    n1.start(&StartOptions::default())?;
    all_up(&lab)?;
    wait("n2 is no survivor any more", || Ok(client(&n2)?.quorum()?.survivor.is_none()))?;
    await_vote(&lab, &n2)?;
    wait("both stores vote", || Ok(command(&n1, &["property", "set", "grace_period_ms=2000"])?.0 == 0))?;

    ctx.step("n1 loses power");
    let mut ear = Ear::on(&n2)?;
    lab.crash("n1")?;
    goes_on(&n2)?;
    ensure!(holds(&n2)?, Broken("the address is silent".to_owned()));
    await_output(&n2, &["mon", "-1"], "by the tie-breaking vote")?;
    was_undisturbed(&mut ear)?;
    lab.down()
}
