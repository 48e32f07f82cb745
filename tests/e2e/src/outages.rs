//! The service network goes away and comes back, and with it the addresses of the desired state: nobody has to clean up.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::FailoverPhase;
use ringbeat_lab::{Lab, LabSpec, Node, bench::failover::services::apply, web::ADDRESS};

use crate::{
    ALL, Ctx, Need, Test, optimized_daemon,
    support::{
        commands::shell,
        expect::{all_up, client, quiet, status, wait},
        node_config::restart,
        resources::{LONG, answers, holder, is_at_rest, report, web},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "outages/switch", needs: ALL, timeout: LONG, run: switch },
    Test { name: "outages/counted", needs: ALL, timeout: LONG, run: counted },
    Test { name: "outages/forwarding", needs: ALL, timeout: LONG, run: forwarding },
    Test { name: "outages/interface_made_anew", needs: ALL, timeout: LONG, run: made_anew },
    Test {
        name: "outages/two_hundred_addresses",
        needs: &[Need::Root, Need::Bpf, Need::Optimized, Need::Machine],
        timeout: LONG,
        run: two_hundred,
    },
];

/// Longer than the first two pauses between the cluster's notes of failures.
const WRITTEN: Duration = Duration::from_millis(2500);
/// An interface with a carrier, which leads nowhere.
const MAKE: &str =
    "ip link add more0 type veth peer name more1 && ip link set more1 up && ip link set more0 up";

/// Sets the node's port of the service network up or down, at the switch.
fn port(lab: &Lab, node: &str, state: &str) -> Result<()> {
    shell(&lab.node("switch")?, &format!("ip link set {node}s {state}"))
}

/// Waits until so many starts count as failed, and nothing is being done.
fn failed_starts(lab: &Lab, count: usize) -> Result<()> {
    wait(&format!("{count} starts have failed"), || {
        let (report, status) = report(&lab.node("n1")?)?;
        let failed = status.map(|status| status.instances.iter().filter(|it| it.start_failed).count());
        Ok(failed == Some(count) && report.standing == FailoverPhase::Idle)
    })
}

fn address(number: usize, interface: &str) -> String {
    format!(
        "[[resource]]\nname = 'ip{number}'\nkind = 'address'\nmeta = {{ resource_stickiness = 1 }}\n\
         parameters = {{ address = '10.79.0.{number}/24', interface = '{interface}' }}\n"
    )
}

/// All nodes lose the carrier at once. The first time their daemons are restarted meanwhile.
fn switch(ctx: &mut Ctx) -> Result<()> {
    let lab = web(ctx)?;
    for restarts in [true, false] {
        lab.nodes().try_for_each(|node| port(&lab, node.name(), "down"))?;
        failed_starts(&lab, 3)?;
        if restarts {
            thread::sleep(WRITTEN);
            lab.nodes().try_for_each(|node| restart(&node))?;
            failed_starts(&lab, 3)?;
            let events = client(&lab.node("n3")?)?.events(None, None)?;
            let again = events.iter().find(|event| event.kind == "resource_failed");
            ensure!(again.is_none(), "they had forgotten, so this shows nothing: {again:?}");
        }
        lab.nodes().try_for_each(|node| port(&lab, node.name(), "up"))?;
        wait("the service answers", || Ok(answers(&lab)?.is_some()))?;
        failed_starts(&lab, 0)?;
    }
    lab.down()
}

/// Under a threshold, the outage of one node counts, and one that all nodes share does not.
fn counted(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    lab.nodes().try_for_each(|node| shell(&node, MAKE))?;
    let counts = address(1, "more0").replace("resource_stickiness", "migration_threshold");
    apply(&lab.node("n1")?, &counts)?;
    let failures = || -> Result<u32> {
        Ok(report(&lab.node("n1")?)?.1.iter().flat_map(|it| &it.instances).map(|it| it.fail_count).sum())
    };
    let first = lab.node(&holder(&lab, "ip1")?.0)?;
    shell(&first, "ip link set more1 down")?;
    wait("another node has it", || Ok(holder(&lab, "ip1")?.0 != first.name()))?;
    shell(&first, "ip link set more1 up")?;
    thread::sleep(WRITTEN);
    ensure!(failures()? == 1, "the failure of one node was forgotten");

    lab.nodes().try_for_each(|node| shell(&node, "ip link set more1 down"))?;
    wait("it has failed everywhere", || Ok(failures()? >= 3))?;
    thread::sleep(WRITTEN);
    lab.nodes().try_for_each(|node| shell(&node, "ip link set more1 up"))?;
    holder(&lab, "ip1")?;
    wait("all is forgiven", || Ok(failures()? == 0))?;
    lab.down()
}

/// A node that has held an address routes its packets to the holder.
fn forwarding(ctx: &mut Ctx) -> Result<()> {
    let lab = web(ctx)?;
    let first = lab.node(&answers(&lab)?.context("a holder")?)?;
    shell(&first, &format!("ringbeat node standby {} --wait", first.name()))?;
    wait("another node answers", || Ok(answers(&lab)?.is_some_and(|node| node != first.name())))?;
    shell(&first, "cd /proc/sys/net/ipv4 && echo 1 > ip_forward && echo 0 | tee conf/*/send_redirects")?;
    shell(&lab.client(), &format!("ip route add {ADDRESS} via {}", first.service_address()?))?;
    wait("it answers through the former holder", || Ok(answers(&lab)?.is_some()))?;
    lab.down()
}

/// As a VLAN or a bond is by ifdown and ifup: first on the nodes that stand by, then on all.
fn made_anew(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    lab.nodes().try_for_each(|node| shell(&node, MAKE))?;
    apply(&lab.node("n1")?, &address(1, "more0"))?;
    let (held, _) = holder(&lab, "ip1")?;
    let on_others =
        |script| lab.nodes().filter(|node| node.name() != held).try_for_each(|node| shell(&node, script));
    for script in ["ip link del more0", MAKE] {
        quiet();
        on_others(script)?;
    }
    shell(&lab.node(&held)?, "ip link del more0")?;
    wait("another node has it", || Ok(holder(&lab, "ip1")?.0 != held))?;

    ctx.step("nobody has the interface");
    on_others("ip link del more0")?;
    failed_starts(&lab, 3)?;
    lab.nodes().try_for_each(|node| shell(&node, MAKE))?;
    holder(&lab, "ip1")?;
    failed_starts(&lab, 0)?;
    lab.down()
}

/// They leave one node after the other, all nodes clean up after all of them, and no daemon loses its priorities over the plans that follow.
fn two_hundred(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    // One round of a development build can take the whole real-time budget.
    let options = ringbeat_lab::StartOptions { executable: Some(optimized_daemon()?), ..Default::default() };
    lab.nodes().try_for_each(|node| node.start(&options).map(drop))?;
    all_up(&lab)?;
    let n1 = lab.node("n1")?;
    let granted =
        || lab.nodes().map(|node: Node<'_>| Ok(status(&node)?.realtime.granted)).collect::<Result<Vec<_>>>();
    let before = granted()?;
    let run_on = |nodes: &[&str]| {
        wait(&format!("all of them run on {nodes:?}"), || {
            let instances = report(&n1)?.1.map(|status| status.instances).unwrap_or_default();
            let there =
                instances.iter().filter(|it| it.role.is_active() && nodes.contains(&it.node.as_str()));
            Ok(there.count() == 200 && is_at_rest(&n1)?)
        })
    };
    apply(&n1, &(1..=200).map(|number| address(number, "svc0")).collect::<String>())?;
    run_on(&["n1", "n2", "n3"])?;
    for (node, left) in [("n3", &["n1", "n2"][..]), ("n2", &["n1"])] {
        let begun = Instant::now();
        port(&lab, node, "down")?;
        run_on(left)?;
        ctx.step(&format!("they have left {node} after {:?}", begun.elapsed()));
    }
    port(&lab, "n1", "down")?;
    failed_starts(&lab, 600)?;
    lab.nodes().try_for_each(|node| port(&lab, node.name(), "up"))?;
    failed_starts(&lab, 0)?;
    run_on(&["n1", "n2", "n3"])?;
    ensure!(granted()? == before, "real-time scheduling was given up: {:?}", granted()?);
    lab.down()
}
