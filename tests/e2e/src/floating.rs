//! Floating IPs beside the host's own addresses and other hosts: conflicts, announcements, source addresses, `lo`, and many
//! on one node. Where it applies, each test has an `[[address]]` and an `address` resource, in IPv4 and IPv6.

use std::{
    collections::BTreeSet,
    net::IpAddr,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use ringbeat_control::Client;
use ringbeat_lab::{
    Lab, LabSpec, Node, PacketSocket, ProcessState, StartOptions, bench::failover::services::apply,
};
use ringbeat_policy::desired::NODE_ADDRESSES_MAX;
use ringbeatd::address::wire::{arp_claim, neighbour_claim};

use crate::{
    ALL, ALONE, Broken, Ctx, Test,
    support::{
        commands::{command, output, shell},
        expect::{all_up, client, status, wait, wait_for},
        floating_ip::{NO_RATE_LIMIT, answers, count, patient, whole},
        resources::{LONG, is_at_rest, report, runs_on},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "floating/announcements", needs: ALL, timeout: LONG, run: announcements },
    Test { name: "floating/source_address", needs: ALL, timeout: LONG, run: source_address },
    Test { name: "floating/conflicts", needs: ALL, timeout: LONG, run: conflicts },
    Test {
        name: "floating/own_address_in_the_file",
        needs: ALL,
        timeout: LONG,
        run: own_address_in_the_file,
    },
    Test { name: "floating/unmarked", needs: ALL, timeout: LONG, run: unmarked },
    Test { name: "floating/loopback", needs: ALL, timeout: LONG, run: loopback },
    Test { name: "floating/refused_starts", needs: ALL, timeout: LONG, run: refused_starts },
    Test { name: "floating/full_node", needs: ALONE, timeout: Duration::from_secs(150), run: full_node },
];

/// Two of the file, then two resources.
const FLOATING: [&str; 4] = ["10.78.0.100/24", "fd78::100/64", "10.78.0.101/24", "fd78::101/64"];
const NO_FENCING: &str = "[cluster]\nstonith_enabled = false\n";
/// A device that never succeeds: an attempt shows among the events, and blocks the resources.
const FENCING: &str = "[[fence_device]]\nname = 'pdu'\nagent = '/bin/false'\n";
/// Longer than the first series of announcements.
const FIRST_SERIES: Duration = Duration::from_millis(3500);
const PATIENCE: Duration = Duration::from_secs(10);

fn bare(address: &str) -> &str {
    address.split('/').next().unwrap_or(address)
}

fn resource(name: &str, address: &str, interface: &str) -> String {
    format!(
        "[[resource]]\nname = '{name}'\nkind = 'address'\nparameters = {{ address = '{address}', interface = '{interface}' }}\n"
    )
}

fn prefers(name: &str, node: &str) -> String {
    format!("[[location]]\nname = '{name}-at'\nresource = '{name}'\nnode = '{node}'\nscore = 100\n")
}

/// The signal alone may take a while on a busy machine.
fn kill(node: &Node<'_>) -> Result<()> {
    node.kill()?;
    wait("the daemon is dead", || Ok(node.daemon_state()? == ProcessState::Dead))
}

fn all_answer(lab: &Lab, addresses: &[&str]) -> Result<()> {
    let answer =
        |address: &&str| wait(&format!("{address} answers"), || answers(&lab.client(), bare(address)));
    addresses.iter().try_for_each(answer)
}

/// A lab in which n1 holds the four addresses, the first two by the file.
fn four(ctx: &Ctx, addresses: [&str; 4], interface: &str) -> Result<Lab> {
    let mut spec =
        LabSpec { addresses: addresses[..2].iter().map(|it| (*it).to_owned()).collect(), ..ctx.spec() };
    patient(&mut spec);
    let lab = Lab::up(spec)?;
    shell(&lab.client(), "ip address replace fd78::fa/64 dev svc0 nodad")?;
    for node in lab.nodes() {
        shell(&node, NO_RATE_LIMIT)?;
        shell(&node, &format!("ip address replace fd78::{}/64 dev svc0 nodad", node.id()?))?;
        let place = format!("interface = \"{interface}\"\\nfailback = true");
        shell(&node, &format!("sed -i 's/interface = \"svc0\"/{place}/' /etc/ringbeat/ringbeat.toml"))?;
    }
    lab.start_all()?;
    all_up(&lab)?;
    whole(&lab)?;
    let n1 = lab.node("n1")?;
    let resources = [("four", addresses[2]), ("six", addresses[3])];
    let resources =
        resources.map(|(name, address)| resource(name, address, interface) + &prefers(name, "n1"));
    apply(&n1, &(NO_FENCING.to_owned() + &resources.concat()))?;
    wait("n1 holds all", || Ok(count(&n1, &addresses)? == 4))?;
    Ok(lab)
}

/// Waits until each of the four addresses has been announced.
fn all_announced(wire: &PacketSocket, within: Duration, when: &str) -> Result<()> {
    let mut missing = FLOATING.iter().map(|it| bare(it).parse()).collect::<Result<BTreeSet<IpAddr>, _>>()?;
    let end = Instant::now() + within;
    while !missing.is_empty() {
        ensure!(Instant::now() < end, "not announced {when}: {missing:?}");
        let mut buffer = [0; 256];
        let Ok(frame) = wire.recv(&mut buffer) else { continue };
        let is_to_all = frame.starts_with(&[0xff; 6]) || frame.starts_with(&[0x33, 0x33, 0, 0, 0, 1]);
        let claim = arp_claim(frame).or_else(|| neighbour_claim(0.into(), frame.get(54..)?));
        missing.retain(|address| !is_to_all || claim.is_none_or(|claim| claim.address != *address));
    }
    Ok(())
}

fn announcements(ctx: &mut Ctx) -> Result<()> {
    let lab = four(ctx, FLOATING, "svc0")?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    let listen = || {
        thread::sleep(FIRST_SERIES);
        let wire = lab.client().packets("svc0")?;
        wire.set_patience(Duration::from_millis(50))?;
        anyhow::Ok(wire)
    };
    all_announced(&listen()?, PATIENCE, "again")?;
    // Right after a refresh, so that the next one is seconds away.
    let wire = lab.client().packets("svc0")?;
    wire.set_patience(Duration::from_millis(50))?;
    shell(&n1, "ip link set svc0 mtu 1400")?;
    all_announced(&wire, Duration::from_secs(1), "after a change of the interface")?;

    n3.stop(PATIENCE)?;
    let wire = listen()?;
    n3.start(&StartOptions::default())?;
    all_announced(&wire, Duration::from_secs(4), "after a node has joined")?;
    lab.down()
}

/// Also after the host's address was added later than the floating IPs, and where the sysctl cannot be written.
fn source_address(ctx: &mut Ctx) -> Result<()> {
    let lab = four(ctx, FLOATING, "svc0")?;
    let n1 = lab.node("n1")?;
    let uses = |target: &str, own: &str| {
        let line = format!("ip route get {target}");
        wait(&format!("connections come from {own}"), || {
            Ok(output(&n1, &line)?.contains(&format!("src {own} ")))
        })
    };
    uses("fd78::fa", "fd78::1")?;
    let settings =
        "/proc/sys/net/ipv4/conf/svc0/promote_secondaries /proc/sys/net/ipv4/conf/all/promote_secondaries";
    shell(&n1, &format!("echo 0 | tee {settings}"))?;
    for before in [":", "mount --bind -o ro /proc/sys /proc/sys"] {
        shell(&n1, &format!("{before} && ip -4 address flush dev svc0"))?;
        wait("the floating IPs are back", || Ok(count(&n1, &FLOATING)? == 4))?;
        shell(&n1, "ip address add 10.78.0.1/24 dev svc0")?;
        uses("10.78.0.250", "10.78.0.1")?;
        all_answer(&lab, &FLOATING)?;
    }
    n1.stop(PATIENCE)?;
    ensure!(
        count(&n1, &FLOATING)? == 0 && count(&n1, &["10.78.0.1/24", "fd78::1/64"])? == 2,
        Broken(output(&n1, "ip address")?)
    );
    ensure!(output(&n1, &format!("cat {settings}"))? == "0\n0\n", "promote_secondaries has stayed on");
    lab.down()
}

fn conflicts(ctx: &mut Ctx) -> Result<()> {
    let lab = four(ctx, FLOATING, "svc0")?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let refusals = [
        ("10.78.0.2/24", "own address on svc0"),
        ("fd78::2/64", "own address on svc0"),
        ("10.78.0.250/24", "the host with MAC address"),
        ("fd78::fa/64", "the host with MAC address"),
    ];
    for (address, why) in refusals {
        let (code, said) =
            command(&n1, &["resource", "add", "taken", "address", &format!("address={address}")])?;
        ensure!(code != 0 && said.contains("address conflict") && said.contains(why), "{address}: {said}");
    }
    ctx.step("the cluster's own holder is no conflict");
    let (code, said) = command(&n2, &["resource", "set", "four", "address=10.78.0.101/25", "--check"])?;
    ensure!(code == 0 && !said.contains("conflict"), "{said}");
    ensure!(!format!("{:?}", client(&n1)?.events(None, None)?).contains("address_conflict"));

    ctx.step("a silent host takes all four: the holder finds that out");
    for address in FLOATING {
        let flags = if address.contains(':') { "nodad" } else { "" };
        shell(&lab.client(), &format!("ip address add {address} dev svc0 {flags}"))?;
    }
    wait_for(2 * PATIENCE, "four conflicts are shown", || {
        let status = status(&n1)?;
        let warnings = status.warnings.iter().filter(|it| it.contains("address conflict")).count();
        Ok(warnings == 2 && status.addresses.iter().all(|address| address.conflict.is_some()))
    })?;
    lab.down()
}

fn own_address_in_the_file(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(LabSpec { addresses: vec!["10.78.0.2/24".to_owned()], ..ctx.spec() })?;
    let n2 = lab.node("n2")?;
    n2.start(&StartOptions::default())?;
    wait("the daemon refuses", || {
        Ok(n2.log_tail(20)?.contains("10.78.0.2 is this node's own address on svc0"))
    })?;
    ensure!(count(&n2, &["10.78.0.2/24"])? == 1, Broken("n2 has lost its own address".to_owned()));
    all_answer(&lab, &["10.78.0.2"])?;
    lab.down()
}

/// Release 0.1 leaves addresses without a mark, and no note of marks among its pins.
fn unmarked(ctx: &mut Ctx) -> Result<()> {
    let lab = four(ctx, FLOATING, "svc0")?;
    let n1 = lab.node("n1")?;
    for is_graceful in [true, false] {
        wait("n1 holds all", || Ok(count(&n1, &FLOATING)? == 4 && is_at_rest(&n1)?))?;
        if is_graceful {
            Client::connect(&n1.socket()?)?.handover(9000)?;
            n1.stop(PATIENCE)?;
        } else {
            kill(&n1)?;
        }
        for address in FLOATING {
            let flags = if address.contains(':') { "nodad" } else { "" };
            shell(
                &n1,
                &format!("ip address del {address} dev svc0 && ip address add {address} dev svc0 {flags}"),
            )?;
        }
        std::fs::remove_file(n1.pins()?.join("marked"))?;
        n1.start(&StartOptions::default())?;
        n1.wait_ready(PATIENCE)?;
        ensure!(status(&n1)?.adopted.is_some() == is_graceful);
        all_up(&lab)?;
        all_answer(&lab, &FLOATING)?;
        wait("n1 holds all", || Ok(runs_on(&n1, "six")? == ["n1"] && count(&n1, &FLOATING)? == 4))?;
        n1.stop(PATIENCE)?;
        ensure!(count(&n1, &FLOATING)? == 0, Broken(format!("left behind: {}", output(&n1, "ip address")?)));
        n1.start(&StartOptions::default())?;
        all_up(&lab)?;
    }

    ctx.step("a wiped mark is restored");
    wait("n1 holds all", || Ok(count(&n1, &FLOATING)? == 4 && is_at_rest(&n1)?))?;
    for address in FLOATING {
        let flags = if address.contains(':') { "nodad" } else { "" };
        shell(&n1, &format!("ip address replace {address} dev svc0 {flags}"))?;
    }
    std::thread::sleep(std::time::Duration::from_secs(1));
    kill(&n1)?;
    n1.start(&StartOptions::default())?;
    all_up(&lab)?;
    n1.stop(PATIENCE)?;
    ensure!(count(&n1, &FLOATING)? == 0, "left behind: {}", output(&n1, "ip address")?);
    lab.down()
}

/// The client's routes stand for those of a routing daemon.
fn loopback(ctx: &mut Ctx) -> Result<()> {
    let routed = ["192.0.2.1/32", "2001:db8::1/128", "192.0.2.2/32", "2001:db8::2/128"];
    let lab = four(ctx, routed, "lo")?;
    let route_to = |id: u32| {
        let line = format!(
            "ip route replace 192.0.2.0/24 via 10.78.0.{id} && ip route replace 2001:db8::/64 via fd78::{id}"
        );
        shell(&lab.client(), &line)
    };
    route_to(1)?;
    all_answer(&lab, &routed)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let (code, said) =
        command(&n2, &["resource", "add", "wide", "address", "address=192.0.2.9/24", "interface=lo"])?;
    ensure!(code != 0 && said.contains("192.0.2.9/32"), "{said}");

    ctx.step("the daemon dies: the addresses stay on lo, and are silent");
    kill(&n1)?;
    ensure!(count(&n1, &routed)? == 4);
    for address in routed {
        ensure!(
            !answers(&lab.client(), bare(address))?,
            Broken(format!("{address} answers without a lease"))
        );
        let has_it = |node: &Node<'_>| node.name() != "n1" && count(node, &[address]).is_ok_and(|it| it == 1);
        wait("another node has it", || Ok(lab.nodes().any(|node| has_it(&node))))?;
        route_to(if has_it(&n2) { 2 } else { 3 })?;
        all_answer(&lab, &[address])?;
        route_to(1)?;
    }
    lab.down()
}

/// What the events say of stops and fencing.
fn stops_and_fencing(node: &Node<'_>) -> Result<Vec<String>> {
    let events = client(node)?.events(None, None)?;
    let found = events.iter().filter(|event| event.kind.contains("fenc") || event.kind == "resource_stopped");
    Ok(found.map(|event| format!("{event:?}")).collect())
}

/// Each of these would fail its stop for the same reason as its start.
fn refused_starts(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let script =
        |name: &str, agent: &str| format!("[[resource]]\nname = '{name}'\nkind = 'lsb'\nagent = '{agent}'\n");
    let resources = [
        resource("own", "10.78.0.2/24", "svc0"),
        prefers("own", "n2"),
        script("missing", "/no/such/script"),
        script("forbidden", "/etc/passwd"),
    ];
    apply(&n1, &(FENCING.to_owned() + &resources.concat()))?;
    wait("all starts were tried", || {
        let failed = report(&n1)?.1.map(|it| it.instances.iter().filter(|it| it.start_failed).count());
        Ok(failed == Some(7) && is_at_rest(&n1)?)
    })?;
    let seen = stops_and_fencing(&n1)?;
    ensure!(!seen.iter().any(|event| event.contains("fenc")), Broken(format!("{seen:#?}")));
    ensure!(seen.is_empty(), "{seen:#?}");
    apply(&n1, FENCING)?;
    n2.stop(PATIENCE)?;
    ensure!(count(&n2, &["10.78.0.2/24"])? == 1, Broken("n2 has lost its own address".to_owned()));
    lab.down()
}

/// One address more than a node holds, and two of three nodes go into standby.
fn full_node(ctx: &mut Ctx) -> Result<()> {
    let mut spec = LabSpec { addresses: Vec::new(), profile: "wan".to_owned(), ..ctx.spec() };
    spec.cluster_extra.insert("daemon_stall_ms".to_owned(), "20000".to_owned());
    let lab = ctx.running(spec)?;
    all_up(&lab)?;
    let n1 = lab.node("n1")?;
    let address = |number: usize| format!("10.79.{}.{}", number / 250, number % 250 + 1);
    let all = (0..=NODE_ADDRESSES_MAX)
        .map(|it| resource(&format!("ip{it}"), &format!("{}/16", address(it)), "svc0"));
    let text = format!("[defaults]\nresource_stickiness = 1\n{FENCING}{}", all.collect::<String>());
    shell(&n1, NO_RATE_LIMIT)?;
    shell(&lab.client(), "ip address add 10.79.255.1/16 dev svc0")?;
    let held = |node: &Node<'_>| output(node, "ip -o -4 address show dev svc0 to 10.79.0.0/16");
    let settled = |what: &str, on: &[&str], number: usize| {
        let begun = Instant::now();
        wait_for(Duration::from_secs(60), what, || {
            thread::sleep(Duration::from_millis(300));
            let counts = on.iter().map(|name| Ok(held(&lab.node(name)?)?.lines().count()));
            Ok(counts.sum::<Result<usize>>()? == number && is_at_rest(&n1)?)
        })?;
        ctx.step(&format!("{what} after {:?}", begun.elapsed()));
        anyhow::Ok(())
    };
    apply(&n1, &text)?;
    settled("three nodes hold all", &["n1", "n2", "n3"], NODE_ADDRESSES_MAX + 1)?;
    command(&n1, &["node", "standby", "n3"])?;
    settled("two nodes hold all", &["n1", "n2"], NODE_ADDRESSES_MAX + 1)?;
    let (_, said) = command(&n1, &["node", "standby", "n2", "--check"])?;
    ensure!(said.contains("1024 floating IPs"), "--check does not name the limit: {said}");
    command(&n1, &["node", "standby", "n2"])?;
    settled("n1 is full", &["n1"], NODE_ADDRESSES_MAX)?;
    ensure!(held(&lab.node("n2")?)?.is_empty());

    ctx.step("they answer, also after a graceful restart, and not after the daemon's death");
    Client::connect(&n1.socket()?)?.handover(19_000)?;
    n1.stop(PATIENCE)?;
    n1.start(&StartOptions::default())?;
    n1.wait_ready(PATIENCE)?;
    ensure!(status(&n1)?.adopted.is_some());
    settled("n1 is still full", &["n1"], NODE_ADDRESSES_MAX)?;
    let there = held(&n1)?;
    let there: Vec<&str> = there.lines().filter_map(|line| line.split_whitespace().nth(3)).collect();
    // The kernel's neighbour table has 1024 places for all namespaces together.
    for part in there.chunks(128) {
        all_answer(&lab, part)?;
        shell(&lab.client(), "ip neighbour flush all")?;
    }
    let events = stops_and_fencing(&lab.node("n2")?)?;
    ensure!(!events.iter().any(|event| event.contains("fenc")), Broken(format!("{events:#?}")));
    kill(&n1)?;
    for address in there.iter().rev().step_by(200) {
        ensure!(
            !answers(&lab.client(), bare(address))?,
            Broken(format!("{address} answers without a lease"))
        );
    }
    n1.start(&StartOptions::default())?;
    n1.wait_ready(PATIENCE)?;
    n1.stop(Duration::from_secs(60))?;
    ensure!(held(&n1)?.is_empty(), Broken("addresses are left behind".to_owned()));
    lab.down()
}
