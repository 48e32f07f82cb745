//! Links change by reload on both datapaths, and the heartbeats of the others go on.

use std::{fmt::Write as _, fs, time::Instant};

use anyhow::{Result, ensure};
use ringbeat_control::RingState;
use ringbeat_lab::{Cut, Lab, LabSpec, Node, bench::failover::services::apply};

use crate::{
    ALL, Ctx, Test,
    support::{
        commands::{ringbeat, shell},
        expect::{all_up, client, edge, link, name, quiet, status, wait},
        floating_ip::LONG,
        node_config::{configure, hand_over, is_done},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "reload/links_on_xdp", needs: ALL, timeout: LONG, run: |ctx| come_and_go(ctx, "generic") },
    Test {
        name: "reload/links_on_sockets",
        needs: ALL,
        timeout: LONG,
        run: |ctx| come_and_go(ctx, "socket"),
    },
    Test { name: "reload/link_addresses", needs: ALL, timeout: LONG, run: addresses },
];

const NAMES: [&str; 3] = ["n1", "n2", "n3"];
/// The link that stays. Its deadline is the longest, so the lease stays, too.
const STEADY: (u8, &str) = (0, "interval_us = 20000\ncount = 25");
const SECOND: (u8, &str) = (1, "interval_us = 100000\ncount = 4");

/// A file with these links, each an id and further keys.
fn file(datapath: &str, links: &[(u8, &str)]) -> String {
    let mut text = format!("[cluster]\nname = \"lab\"\ndatapath = \"{datapath}\"\ndaemon_stall_ms = 5000\n");
    for (id, keys) in links {
        _ = writeln!(text, "[[link]]\nid = {id}\n{keys}");
    }
    for id in 1..=3 {
        let addresses: Vec<String> = links.iter().map(|(link, _)| format!("10.77.{link}.{id}")).collect();
        _ = writeln!(text, "[[node]]\nid = {id}\nname = \"n{id}\"\naddresses = {addresses:?}");
    }
    text
}

fn start(ctx: &Ctx, datapath: &str) -> Result<Lab> {
    let lab = ctx.running(LabSpec { config: Some(file(datapath, &[STEADY])), ..ctx.spec() })?;
    is_done(&lab, &NAMES, 3)?;
    all_up(&lab)?;
    Ok(lab)
}

fn reload(lab: &Lab, text: &str) -> Result<()> {
    for node in lab.nodes() {
        configure(&node, |_| text.to_owned())?;
        ringbeat(&node, "reload", 0)?;
    }
    Ok(())
}

/// Waits until every node's probes on the link are answered, and its ring uses so many links.
fn is_answered(lab: &Lab, id: u8, links: usize) -> Result<()> {
    for node in lab.nodes() {
        for peer in NAMES.iter().filter(|peer| **peer != node.name()) {
            let before = edge(&node, id, peer)?.answered;
            wait(&format!("{peer} answers {} on link {id}", node.name()), || {
                Ok(edge(&node, id, peer)?.answered > before + 2)
            })?;
        }
        wait("the ring has the links", || {
            let ring = status(&node)?.ring;
            Ok(ring.state == RingState::Operational && ring.links.len() == links)
        })?;
    }
    all_up(lab)
}

/// No node has missed a peer, on link 0 or altogether.
fn has_no_gap(lab: &Lab) -> Result<()> {
    for node in lab.nodes() {
        let events = client(&node)?.events(None, None)?;
        let is_link = |kind: &str| ["link_late", "link_down", "own_link_down"].contains(&kind);
        let bad = events.iter().find(|it| it.kind == "peer_down" || is_link(&it.kind) && it.link == Some(0));
        ensure!(bad.is_none(), "{}: {:?}", node.name(), bad.map(name));
    }
    Ok(())
}

/// The mean time between the next probes of a node to n2 on link 1, in ms.
fn interval_ms(node: &Node<'_>) -> Result<u128> {
    let (since, before) = (Instant::now(), edge(node, 1, "n2")?.sent);
    wait("probes leave", || Ok(edge(node, 1, "n2")?.sent >= before + 10))?;
    let sent = edge(node, 1, "n2")?.sent - before;
    Ok(since.elapsed().as_millis() / u128::from(sent))
}

fn come_and_go(ctx: &mut Ctx, datapath: &str) -> Result<()> {
    let lab = start(ctx, datapath)?;
    let n1 = lab.node("n1")?;
    ctx.step("the only working link cannot go");
    configure(&n1, |_| file(datapath, &[(1, STEADY.1)]))?;
    let refusal = ringbeat(&n1, "reload", 1)?;
    ensure!(refusal.contains("last working link to n2: link 0 is removed"), "{refusal}");

    ctx.step("a link is added");
    reload(&lab, &file(datapath, &[STEADY, SECOND]))?;
    is_answered(&lab, 1, 2)?;
    ensure!(link(&n1, 1)?.mode == link(&n1, 0)?.mode, "{:?}", link(&n1, 1)?);
    ensure!(interval_ms(&n1)? > 80, "link 1 is probed too often");

    ctx.step("it is removed, with its programs and sockets");
    reload(&lab, &file(datapath, &[STEADY]))?;
    let is_released = "! find /sys/fs/bpf | grep -E '(xdp|tcx)-1-' && ! ip link show hb1 | grep xdp && \
                       ! ss -Huan | grep hb1";
    wait("hb1 is released", || shell(&n1, is_released).map(|()| true))?;
    is_answered(&lab, 0, 1)?;

    ctx.step("it comes back, and gets another port and a shorter interval");
    reload(&lab, &file(datapath, &[STEADY, SECOND]))?;
    is_answered(&lab, 1, 2)?;
    reload(&lab, &file(datapath, &[STEADY, (1, "port = 7001\ninterval_us = 10000\ncount = 20")]))?;
    is_answered(&lab, 1, 2)?;
    wait("the new interval is used", || Ok(interval_ms(&n1)? < 30))?;

    ctx.step("a cut of it is detected");
    lab.cut(&Cut::node("n2").link(1))?;
    wait("n1 misses n2 on link 1", || Ok(edge(&n1, 1, "n2")?.state.name() != "up"))?;
    has_no_gap(&lab)?;
    if datapath != "socket" {
        hand_over(&n1)?;
    }
    lab.down()
}

/// A node's address changes on the link that carries the ring.
fn addresses(ctx: &mut Ctx) -> Result<()> {
    let lab = start(ctx, "generic")?;
    let n2 = lab.node("n2")?;
    ctx.step("not on the only link");
    for node in [&lab.node("n1")?, &n2] {
        configure(node, |text| text.replace("10.77.0.2", "10.77.0.22"))?;
        let refusal = ringbeat(node, "reload", 1)?;
        ensure!(refusal.contains("the address of n2 on link 0 changes"), "{refusal}");
    }
    let two = file("generic", &[STEADY, SECOND]) + "[ring]\ntoken_ms = 2000\n";
    reload(&lab, &two)?;
    is_answered(&lab, 1, 2)?;

    ctx.step("n2 gets another address, which the others learn late");
    let moved = two.replace("10.77.0.2", "10.77.0.22");
    shell(&n2, "echo 1 > /proc/sys/net/ipv4/conf/hb0/promote_secondaries")?;
    shell(&n2, "ip address add 10.77.0.22/24 dev hb0")?;
    let lost = status(&n2)?.ring.lost;
    configure(&n2, |_| moved.clone())?;
    ringbeat(&n2, "reload", 0)?;
    wait("n2 uses it", || Ok(link(&n2, 0)?.address == "10.77.0.22"))?;
    apply(
        &n2,
        "[[resource]]\nname = 'idle'\nkind = 'service'\nparameters = { command = ['/bin/sleep', '1000'] }\n",
    )?;
    ensure!(status(&n2)?.ring.lost == lost, "the ring has lost its token before it took the other link");
    is_done(&lab, &NAMES, 3)?;
    for name in ["n1", "n3"] {
        configure(&lab.node(name)?, |_| moved.clone())?;
        ringbeat(&lab.node(name)?, "reload", 0)?;
    }
    quiet();
    shell(&n2, "ip address del 10.77.0.2/24 dev hb0")?;
    is_answered(&lab, 0, 2)?;

    ctx.step("its address becomes a host name, which resolves late");
    for node in lab.nodes() {
        fs::write(node.etc().join("hosts"), "")?;
        fs::write(node.etc().join("nsswitch.conf"), "hosts: files\n")?;
        shell(&node, "for it in hosts nsswitch.conf; do mount --bind /etc/ringbeat/$it /etc/$it; done")?;
    }
    reload(&lab, &moved.replace("10.77.0.22", "beat2.test"))?;
    let warns = |node: &Node<'_>| -> Result<bool> {
        Ok(status(node)?.warnings.iter().any(|it| it.contains("beat2.test has not been resolved")))
    };
    lab.nodes().try_for_each(|node| wait("the name is missed", || warns(&node)))?;
    is_answered(&lab, 0, 2)?;
    for node in lab.nodes() {
        fs::write(node.etc().join("hosts"), "10.77.0.22 beat2.test\n")?;
        wait("the name is resolved", || Ok(!warns(&node)?))?;
    }
    is_answered(&lab, 0, 2)?;
    has_no_gap(&lab)?;
    let events = client(&n2)?.events(None, None)?;
    ensure!(!events.iter().any(|it| it.kind == "quorum_lost"), "n2 has lost quorum");
    lab.down()
}
