//! A holder whose switch port to the clients stops forwarding, and keeps its carrier. No cluster here has a ping check or a rule.

use std::{net::IpAddr, thread, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Lab, LabSpec, bench::failover::services::apply};

use crate::{
    ALL, Ctx, Test,
    support::{
        commands::{prints, ringbeat, shell},
        expect::{all_up, status, wait, wait_for},
        floating_ip::{count, runs},
        node_config::all_quorate,
        pinger::Pinger,
        resources::{LONG, SERVER},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "cut_off/three_servers", needs: ALL, timeout: LONG, run: three_servers },
    Test { name: "cut_off/pair_with_a_gateway", needs: ALL, timeout: LONG, run: pair_with_a_gateway },
    Test { name: "cut_off/pair_with_a_witness", needs: ALL, timeout: LONG, run: pair_with_a_witness },
    Test { name: "cut_off/pair_with_one_link", needs: ALL, timeout: LONG, run: pair_with_one_link },
    Test { name: "cut_off/separate_subnets", needs: ALL, timeout: LONG, run: separate_subnets },
];

const ENTRY: &str = "10.78.0.100/24";
const IPV4: &str = "10.78.0.101/24";
const IPV6: &str = "fd78::101/64";
/// The target is 1 s. The rest is for a busy machine.
const OUTAGE_MAX: Duration = Duration::from_secs(3);
/// Long enough for every verdict that needs no grace period.
const VERDICT: Duration = Duration::from_millis(1500);

/// A group of floating IPs that prefers this node.
fn group(addresses: &[&str], node: &str) -> String {
    let names: Vec<String> = (0..addresses.len()).map(|number| format!("ip{number}")).collect();
    let resource = |(name, address): (&String, &&str)| {
        format!("[[resource]]\nname = '{name}'\nkind = 'address'\nparameters = {{ address = '{address}' }}\n")
    };
    format!(
        "group = [{{ name = 'ips', members = {names:?} }}]\n\
         location = [{{ name = 'home', resource = 'ips', node = '{node}', score = 100 }}]\n{}",
        names.iter().zip(addresses).map(resource).collect::<String>()
    )
}

/// The node that has all of these addresses.
fn holder(lab: &Lab, addresses: &[&str]) -> Result<Option<String>> {
    for node in lab.nodes() {
        if count(&node, addresses)? == addresses.len() {
            return Ok(Some(node.name().to_owned()));
        }
    }
    Ok(None)
}

/// Cuts a node off, and reports the outage that the client sees at each address.
fn cut_off(ctx: &Ctx, lab: &Lab, node: &str, addresses: &[&str]) -> Result<()> {
    let ping = |address: &&str| {
        let address: IpAddr = address.split('/').next().context("no address")?.parse()?;
        Pinger::start(&lab.client(), address)
    };
    let mut pingers = addresses.iter().map(ping).collect::<Result<Vec<Pinger>>>()?;
    lab.set_service_forwarding(node, false)?;
    thread::sleep(Duration::from_millis(10));
    for (pinger, address) in pingers.iter_mut().zip(addresses) {
        let outage = pinger.outage()?;
        ctx.step(&format!("{node} is cut off: {address} answers after {outage:.0?}"));
        ensure!(outage < OUTAGE_MAX, "{address} was silent for {outage:?}");
    }
    Ok(())
}

/// Every address stays where it is, and none is even removed for a moment.
fn moves_nothing(lab: &Lab, fault: impl FnOnce() -> Result<()>) -> Result<()> {
    let removals = || -> Result<usize> {
        let events = lab.nodes().map(|node| ringbeat(&node, "-o json events -n 1000", 0));
        Ok(events.collect::<Result<String>>()?.matches("\"address_removed\"").count())
    };
    let before = removals()?;
    fault()?;
    ensure!(removals()? == before, "a floating IP has moved");
    Ok(())
}

/// The clients' network is no link and has no gateway, so the nodes have only each other.
fn three_servers(ctx: &mut Ctx) -> Result<()> {
    let lab =
        ctx.running(LabSpec { addresses: vec![ENTRY.to_owned()], profile: "wan".to_owned(), ..ctx.spec() })?;
    all_up(&lab)?;
    let (n2, all) = (lab.node("n2")?, [ENTRY, IPV4, IPV6]);
    apply(&n2, &group(&all[1..], "n1"))?;
    wait("n1 serves", || Ok(holder(&lab, &all)?.as_deref() == Some("n1")))?;
    prints(&n2, "doctor", &["client network: ok: floating IPs leave a node that is cut off on svc0"])?;

    cut_off(ctx, &lab, "n1", &all)?;
    for node in lab.nodes() {
        prints(&node, "mon -1", &["WARNING", "cut off from the client network: n1 (svc0)"])?;
    }
    prints(&n2, "doctor", &["client network: warning: cut off from the client network: n1 (svc0)"])?;
    prints(&n2, "why ip0", &["n1 is cut off from the client network on svc0"])?;
    prints(&n2, "explain ip0", &["cut off from the client network on svc0"])?;

    ctx.step("the port works for a moment, and its node gets nothing back");
    moves_nothing(&lab, || {
        lab.set_service_forwarding("n1", true)?;
        prints(&n2, "events -n 20", &["client_network_restored"])?;
        thread::sleep(VERDICT);
        Ok(())
    })?;
    prints(&n2, "mon -1", &["OK: "])?;

    ctx.step("the switch reboots, and the port of the holder returns last");
    let last = holder(&lab, &all[1..])?.context("no holder")?;
    moves_nothing(&lab, || {
        for node in lab.nodes() {
            lab.set_service_forwarding(node.name(), false)?;
        }
        prints(&n2, "mon -1", &["no gateway and no other node answers on the client network"])?;
        for node in lab.nodes().filter(|node| node.name() != last) {
            lab.set_service_forwarding(node.name(), true)?;
        }
        thread::sleep(VERDICT);
        lab.set_service_forwarding(&last, true)
    })?;
    lab.down()
}

/// In IPv6 alone. The client is the gateway.
fn pair_with_a_gateway(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(LabSpec { nodes: 2, addresses: Vec::new(), profile: "wan".to_owned(), ..ctx.spec() })?;
    for node in lab.nodes() {
        shell(&node, "ip -4 address flush dev svc0 && ip -6 route add default via fd78::250")?;
    }
    lab.start_all()?;
    all_quorate(&lab)?;
    let n2 = lab.node("n2")?;
    apply(&n2, &group(&[IPV6], "n1"))?;
    wait("n1 serves", || Ok(holder(&lab, &[IPV6])?.as_deref() == Some("n1")))?;
    prints(&n2, "doctor", &["client network: ok: floating IPs leave"])?;

    ctx.step("the gateway is dead");
    moves_nothing(&lab, || {
        lab.set_service_forwarding("client", false)?;
        thread::sleep(VERDICT);
        lab.set_service_forwarding("client", true)
    })?;

    // A node that has just recovered takes the address all the same, if its peer fails in turn.
    for node in ["n1", "n2"].iter().cycle().take(2 * runs()) {
        cut_off(ctx, &lab, node, &[IPV6])?;
        lab.set_service_forwarding(node, true)?;
        wait("the port works", || Ok(status(&n2)?.client_network_faults.is_empty()))?;
    }
    lab.down()
}

/// The servers have a cable, and the clients' network is the only link of the witness.
fn pair_with_a_witness(ctx: &mut Ctx) -> Result<()> {
    let config = "[cluster]\nname = 'lab'\n[[link]]\nid = 0\ninterval_us = 40000\n[[link]]\nid = 1\ninterval_us = 40000\n\
         [[node]]\nid = 1\nname = 'n1'\naddresses = ['10.77.0.1', '10.78.0.1']\n\
         [[node]]\nid = 2\nname = 'n2'\naddresses = ['10.77.0.2', '10.78.0.2']\n\
         [[node]]\nid = 3\nname = 'n3'\nwitness = true\naddresses = ['-', '10.78.0.3']\n";
    let lab = Lab::up(LabSpec { config: Some(config.to_owned()), addresses: Vec::new(), ..ctx.spec() })?;
    lab.start_all()?;
    all_quorate(&lab)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    apply(&n2, &group(&[IPV4], "n1"))?;
    wait("n1 serves", || Ok(holder(&lab, &[IPV4])?.as_deref() == Some("n1")))?;

    ctx.step("a firewall drops the heartbeats and pings of the holder there");
    moves_nothing(&lab, || {
        let chain = "add table inet t; add chain inet t out { type filter hook output priority 0; }";
        shell(
            &n1,
            &format!("nft '{chain}; add rule inet t out oifname svc0 meta l4proto {{ udp, icmp }} drop'"),
        )?;
        thread::sleep(VERDICT);
        shell(&n1, "nft delete table inet t")
    })?;

    for (node, other) in [("n1", "n2"), ("n2", "n1")].iter().cycle().take(2 * runs()) {
        // From its third outage on, the link is held down for some seconds, and is then reported until it has been stable for ten.
        wait_for(SERVER, "mon says OK", || Ok(ringbeat(&n2, "mon -1", 0).is_ok()))?;
        cut_off(ctx, &lab, node, &[IPV4])?;
        let other = lab.node(other)?;
        let shown = ringbeat(&other, "mon -1", 1)?;
        ensure!(shown.contains(&format!("{node} (svc0)")) && !shown.contains("offline"), "{shown}");
        let mut pinger = Pinger::start(&lab.client(), [10, 78, 0, 101].into())?;
        wait("the witness votes", || {
            Ok(status(&other)?.view.is_some_and(|view| view.members == [other.name(), "n3"]))
        })?;
        pinger.is_undisturbed()?;
        prints(&other, "doctor", &[&format!("{node} is no member, because {node} is cut off on svc0")])?;
        lab.set_service_forwarding(node, true)?;
    }
    lab.down()
}

/// The holder keeps the tie-breaking vote, so the address cannot move, and `doctor` must not say that it would.
fn pair_with_one_link(ctx: &mut Ctx) -> Result<()> {
    let config = "[cluster]\nname = 'lab'\n[[link]]\nid = 0\ninterval_us = 40000\n\
         [[node]]\nid = 1\nname = 'n1'\naddresses = ['10.78.0.1']\n\
         [[node]]\nid = 2\nname = 'n2'\naddresses = ['10.78.0.2']\n";
    let spec = LabSpec { nodes: 2, config: Some(config.to_owned()), addresses: Vec::new(), ..ctx.spec() };
    let lab = Lab::up(spec)?;
    lab.start_all()?;
    all_quorate(&lab)?;
    let n2 = lab.node("n2")?;
    apply(&n2, &group(&[IPV4], "n1"))?;
    wait("n1 serves", || Ok(holder(&lab, &[IPV4])?.as_deref() == Some("n1")))?;
    prints(&n2, "doctor", &["svc0 is the only link of two nodes, so a floating IP stays"])?;

    lab.set_service_forwarding("n1", false)?;
    wait("n2 has no quorum", || Ok(!status(&n2)?.quorate))?;
    thread::sleep(VERDICT);
    ensure!(count(&n2, &[IPV4])? == 0, "the address has moved");
    lab.down()
}

/// Each server has a subnet and a gateway of its own, as at a hoster. The client is both gateways.
fn separate_subnets(ctx: &mut Ctx) -> Result<()> {
    const HOSTED: &str = "10.78.0.101/32";
    let lab = Lab::up(LabSpec { nodes: 2, addresses: Vec::new(), profile: "wan".to_owned(), ..ctx.spec() })?;
    for (number, node) in (1..).zip(lab.nodes()) {
        shell(&lab.client(), &format!("ip address add 10.79.{number}.250/24 dev svc0"))?;
        let own = format!("ip address flush dev svc0 && ip address add 10.79.{number}.1/24 dev svc0");
        shell(&node, &format!("{own} && ip route add default via 10.79.{number}.250"))?;
    }
    lab.start_all()?;
    all_quorate(&lab)?;
    let text = group(&[HOSTED], "n1").replace("parameters = {", "parameters = { interface = 'svc0',");
    apply(&lab.node("n2")?, &text)?;
    wait("n1 serves", || Ok(holder(&lab, &[HOSTED])?.as_deref() == Some("n1")))?;
    for node in lab.nodes() {
        wait("the gateway answers", || Ok(status(&node)?.client_networks.iter().any(|it| it.has_gateway)))?;
    }
    cut_off(ctx, &lab, "n1", &[HOSTED])?;
    lab.down()
}
