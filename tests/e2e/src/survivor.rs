//! One node goes on alone: of two without fence devices, and as the last of three. And a node that cannot carry the ring.

use std::{
    net::Ipv4Addr,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::StoreState;
use ringbeat_lab::{
    Cut, Lab, LabSpec, Links, Node, StartOptions,
    bench::{failover::services::apply, prober::Prober},
    web::{ADDRESS, shop},
};

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        expect::{Ear, all_up, client, status, wait, wait_or_broken},
        node_config::{all_quorate, configure},
        resources::{LONG, WATCH, answers, double, stays},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "survivor/after_a_shutdown", needs: ALL, timeout: LONG, run: after_a_shutdown },
    Test { name: "survivor/after_a_daemon_crash", needs: ALL, timeout: LONG, run: after_a_daemon_crash },
    Test { name: "survivor/silent_peer", needs: ALL, timeout: LONG, run: silent_peer },
    Test { name: "survivor/availability_first", needs: ALL, timeout: LONG, run: availability_first },
    Test { name: "survivor/last_of_three", needs: ALL, timeout: LONG, run: last_of_three },
    Test { name: "survivor/shrunk", needs: ALL, timeout: LONG, run: shrunk },
    Test { name: "survivor/ring_port_blocked", needs: ALL, timeout: LONG, run: ring_port_blocked },
];

/// An `[[address]]` of the node configuration, beside the web service's address.
const FILE_ADDRESS: &str = "10.78.0.101/24";

/// A cluster without fencing that runs the web service, with these lines in `[quorum]` and in the cluster options.
fn cluster(ctx: &Ctx, nodes: u8, quorum: &str, options: &str) -> Result<Lab> {
    let addresses = vec![FILE_ADDRESS.to_owned()];
    let lab = Lab::up(LabSpec { nodes, addresses, profile: "lan".to_owned(), ..ctx.spec() })?;
    lab.nodes().try_for_each(|node| configure(&node, |text| format!("{text}\n[quorum]\n{quorum}\n")))?;
    lab.start_all()?;
    all_up(&lab)?;
    all_quorate(&lab)?;
    let desired = shop()?.replace("stonith_enabled = false", &format!("stonith_enabled = false\n{options}"));
    apply(&lab.node("n1")?, &desired)?;
    wait("the service answers", || Ok(answers(&lab)?.is_some()))?;
    Ok(lab)
}

/// The node that serves, and another one.
fn roles(lab: &Lab) -> Result<(Node<'_>, Node<'_>)> {
    let holder = answers(lab)?.context("no node answers")?;
    Ok((lab.node(&holder)?, lab.node(if holder == "n1" { "n2" } else { "n1" })?))
}

fn holds_file_address(node: &Node<'_>) -> Result<bool> {
    Ok(status(node)?.addresses.iter().all(|address| address.here == "open"))
}

fn serves_alone(lab: &Lab, node: &Node<'_>) -> Result<()> {
    wait(&format!("{} serves both addresses", node.name()), || {
        Ok(answers(lab)?.as_deref() == Some(node.name()) && holds_file_address(node)?)
    })
}

fn serves_nothing(node: &Node<'_>) -> Result<()> {
    let end = Instant::now() + WATCH;
    while Instant::now() < end {
        let status = status(node)?;
        ensure!(!status.lease.valid, Broken(format!("{} has a lease: {status:?}", node.name())));
    }
    Ok(())
}

fn start(node: &Node<'_>) -> Result<()> {
    node.start(&StartOptions::default())?;
    node.wait_ready(Duration::from_secs(10))
}

fn rejoin(lab: &Lab) -> Result<()> {
    lab.heal(None)?;
    all_up(lab)?;
    all_quorate(lab)?;
    wait("no node is the sole survivor", || {
        let all =
            lab.nodes().map(|node| Ok(client(&node)?.state(None)?.standing)).collect::<Result<Vec<_>>>()?;
        Ok(all.iter().all(|standing| *standing == StoreState::Settled))
    })?;
    // A change is acknowledged only after the stores have exchanged their roles.
    change(&lab.node("n1")?, "rejoined")
}

/// Commits a change that moves nothing.
fn change(node: &Node<'_>, mark: &str) -> Result<()> {
    let setting = format!("{mark}={}", status(node)?.uptime_ms);
    wait("the change is committed", || {
        Ok(node.output("ringbeat", &["attribute", "set", "--node", node.name(), &setting])?.status.success())
    })
}

fn has_change(node: &Node<'_>, mark: &str) -> Result<bool> {
    Ok(client(node)?.state(None)?.value.is_some_and(|text| text.contains(mark)))
}

fn one_holder(prober: &Prober) -> Result<()> {
    let double = double(&prober.answers());
    ensure!(double.is_none(), Broken(format!("two nodes served the address: {double:?}")));
    prober.forget();
    Ok(())
}

fn after_a_shutdown(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 2, "two_node = true", "")?;
    let (holder, idle) = roles(&lab)?;
    let mut ear = Ear::on(&holder)?;
    idle.stop(LONG)?;
    serves_alone(&lab, &holder)?;
    ear.hears(&format!("sole_survivor {}", holder.name()))?;
    ensure!(!ear.told()?.iter().any(|event| event.kind == "resource_stopped"), "the service was restarted");

    ctx.step("it changes the configuration, and restarts");
    change(&holder, "alone")?;
    holder.stop(LONG)?;
    start(&holder)?;
    serves_alone(&lab, &holder)?;

    ctx.step("the node that left first does not serve by itself");
    holder.stop(LONG)?;
    start(&idle)?;
    serves_nothing(&idle)?;
    start(&holder)?;
    rejoin(&lab)?;
    ensure!(has_change(&idle, "alone")?, Broken("an acknowledged change is lost".to_owned()));

    ctx.step("together again, neither is the survivor");
    lab.cut(&Cut::node(holder.name()))?;
    wait_or_broken("the leases end", || Ok(!status(&holder)?.lease.valid && !status(&idle)?.lease.valid))?;
    serves_nothing(&holder)?;
    serves_nothing(&idle)?;
    lab.down()
}

/// Without `two_node`, too.
fn after_a_daemon_crash(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 2, "", "")?;
    let prober = Prober::watch(&lab, ADDRESS.parse::<Ipv4Addr>()?)?;
    for _ in 0..2 {
        let (holder, idle) = roles(&lab)?;
        holder.kill()?;
        serves_alone(&lab, &idle)?;
        one_holder(&prober)?;
        ctx.step("the crashed daemon starts behind a cut");
        lab.cut(&Cut::node(holder.name()))?;
        start(&holder)?;
        serves_nothing(&holder)?;
        rejoin(&lab)?;
        stays(&lab, &Some(idle.name().to_owned()))?;
        one_holder(&prober)?;
    }
    drop(prober);
    lab.down()
}

/// Silence proves nothing, so the other node waits for an administrator.
fn silent_peer(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 2, "two_node = true", "")?;
    let (holder, idle) = roles(&lab)?;
    lab.crash(holder.name())?;
    wait_or_broken("the lease ends", || Ok(!status(&idle)?.lease.valid))?;
    serves_nothing(&idle)?;
    let confirmed =
        idle.output("ringbeat", &["fence", holder.name(), "--confirm", "--yes", "--reason", "off"])?;
    ensure!(confirmed.status.success(), "{confirmed:?}");
    serves_alone(&lab, &idle)?;
    change(&idle, "alone")?;
    lab.down()
}

fn availability_first(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 2, "", "")?;
    let gateway = lab.client().service_address()?;
    let options = format!(
        "stonith_enabled = false\navailability_first = true\ngateways = [{gateway:?}]\n[defaults]\nresource_stickiness = 1"
    );
    apply(&lab.node("n1")?, &shop()?.replace("stonith_enabled = false", &options))?;
    let doctor = lab.node("n1")?.output("ringbeat", &["doctor"])?;
    ensure!(String::from_utf8_lossy(&doctor.stdout).contains("availability first"), "{doctor:?}");

    ctx.step("an isolated holder stands back, and the other node takes over");
    let (holder, idle) = roles(&lab)?;
    lab.cut(&Cut::node(holder.name()).links(Links::All))?;
    serves_alone(&lab, &idle)?;
    wait_or_broken("the holder lets go", || Ok(!status(&holder)?.lease.valid))?;
    serves_nothing(&holder)?;
    rejoin(&lab)?;

    ctx.step("a partition gives two holders, and one gives way when they meet");
    lab.cut(&Cut::node(holder.name()))?;
    wait("both serve", || Ok(holds_file_address(&holder)? && holds_file_address(&idle)?))?;
    let has_address = |node: &Node<'_>| -> Result<bool> {
        Ok(String::from_utf8_lossy(&node.output("ip", &["-o", "address"])?.stdout)
            .contains(&format!(" {ADDRESS}/")))
    };
    wait("both run the service", || Ok(has_address(&holder)? && has_address(&idle)?))?;
    let refused = holder.output("ringbeat", &["node", "standby", idle.name()])?;
    ensure!(!refused.status.success(), Broken("both sides can change the configuration".to_owned()));
    let mut ears = [Ear::on(&holder)?, Ear::on(&idle)?];
    rejoin(&lab)?;
    wait("one has each address", || {
        let holders: Result<[bool; 2]> = Ok([has_address(&holder)?, has_address(&idle)?]);
        Ok(holders?[0] != has_address(&idle)? && holds_file_address(&holder)? != holds_file_address(&idle)?)
    })?;
    let (keeper, _) = roles(&lab)?;
    stays(&lab, &Some(keeper.name().to_owned()))?;
    let restarted = ears[0]
        .told()?
        .iter()
        .any(|event| event.kind == "resource_stopped" && event.node.as_deref() == Some(keeper.name()));
    ensure!(!restarted, "the service was restarted on the node that keeps it");
    lab.down()
}

fn last_of_three(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3, "", "")?;
    let [n1, n2, n3] = [lab.node("n1")?, lab.node("n2")?, lab.node("n3")?];
    let recover = |more: &[&str]| n1.output("ringbeat", &[&["cluster", "recover"], more].concat());
    ensure!(!recover(&["--yes"])?.status.success(), "a cluster with quorum was recovered");

    ctx.step("the majority goes on without n1, and is lost");
    lab.cut(&Cut::node("n1"))?;
    wait("n1 has no quorum", || Ok(client(&n1)?.state(None)?.standing == StoreState::ShortOfVotes))?;
    for _ in 0..2 {
        n3.stop(LONG)?;
        start(&n3)?;
        change(&n2, "discarded")?;
    }
    lab.crash("n2")?;
    lab.crash("n3")?;
    let unconfirmed = recover(&[])?;
    ensure!(String::from_utf8_lossy(&unconfirmed.stderr).contains("--yes"), "{unconfirmed:?}");
    let confirmed = n1.output("ringbeat", &["fence", "n2", "--confirm", "--yes", "--reason", "off"])?;
    ensure!(confirmed.status.success(), "{confirmed:?}");
    serves_nothing(&n1)?;

    ctx.step("n1 recovers, changes the configuration, and restarts");
    let recovered = recover(&["--yes"])?;
    ensure!(recovered.status.success(), "{recovered:?}");
    serves_alone(&lab, &n1)?;
    change(&n1, "recovered")?;
    n1.stop(LONG)?;
    start(&n1)?;
    serves_alone(&lab, &n1)?;

    ctx.step("the others come back with their newer configuration, and take the survivor's");
    for node in [&n2, &n3] {
        lab.boot(node.name())?;
    }
    lab.heal(None)?;
    start(&n2)?;
    start(&n3)?;
    rejoin(&lab)?;
    ensure!(
        has_change(&n3, "recovered")? && !has_change(&n3, "discarded")?,
        Broken("n3's configuration won".to_owned())
    );
    lab.cut(&Cut::node("n1"))?;
    wait_or_broken("n1 needs a majority again", || Ok(!status(&n1)?.quorate))?;
    serves_nothing(&n1)?;
    lab.down()
}

/// The steps of `cluster remove-node --off` for nodes that will not come back.
fn shrunk(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3, "", "")?;
    let n1 = lab.node("n1")?;
    lab.crash("n2")?;
    lab.crash("n3")?;
    wait("n1 is recovered", || {
        Ok(n1.output("ringbeat", &["cluster", "recover", "--yes"])?.status.success())
    })?;
    n1.stop(LONG)?;
    configure(&n1, |text| {
        let is_kept = |table: &&str| !table.contains("name = \"n2\"") && !table.contains("name = \"n3\"");
        let tables: Vec<&str> = text.split("\n[").filter(is_kept).collect();
        tables.join("\n[").replacen("version = 1", "version = 2", 1)
    })?;
    crate::support::commands::shell(&n1, "ringbeatd --reset voters")?;
    start(&n1)?;
    serves_alone(&lab, &n1)?;
    change(&n1, "shrunk")?;
    ensure!(!status(&n1)?.warnings.iter().any(|text| text.contains("survivor")), "{:?}", status(&n1)?);
    lab.down()
}

fn ring_port_blocked(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3, "", "")?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    let nft = |command: &str| -> Result<()> {
        let done = n3.output("nft", &[command])?;
        ensure!(done.status.success(), "{done:?}");
        Ok(())
    };
    nft("add table inet host; add chain inet host incoming { type filter hook input priority 0; }")?;
    let mut ear = Ear::on(&n1)?;
    ctx.step("on one link, the ring takes the other");
    nft("add rule inet host incoming udp dport 5421 drop")?;
    std::thread::sleep(Duration::from_secs(2));
    change(&n3, "blocked")?;
    ensure!(!ear.told()?.iter().any(|event| event.kind == "ring_unreachable"), "n3 was left out");

    ctx.step("on both, the node is left out");
    nft("add rule inet host incoming udp dport 5422 drop")?;
    let since = Instant::now();
    wait("n3 is left out", || Ok(status(&n1)?.view.is_some_and(|view| view.members == ["n1", "n2"])))?;
    ensure!(since.elapsed() < Duration::from_secs(2), "that took {:?}", since.elapsed());
    let text = ear.hears("ring_unreachable n3")?.text.unwrap_or_default();
    ensure!(text.contains("5421") && status(&n1)?.warnings.contains(&text), "{text}");
    change(&n1, "without")?;
    nft("delete table inet host")?;
    ear.hears("ring_reachable n3")?;
    rejoin(&lab)?;
    lab.down()
}
