//! Follows `docs/how-to/firewall.md`. n3 is the witness, n4 a host inside, and the lab's client a server outside.

use std::{
    io::{self, Read as _, Write as _},
    net::{TcpListener, TcpStream, UdpSocket},
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Cut, Lab, LabSpec, Links, Node, StartOptions, bench::failover::services::apply};

use super::{NO_FENCING, follow, make_private, node_file, output, require};
use crate::{
    Ctx,
    support::{
        commands::shell,
        expect::{PATIENCE, wait},
        page::Page,
        resources::{holder, is_at_rest, runs_on},
    },
};

const CONNTRACKD: &str = "/usr/sbin/conntrackd";
/// Enough for two retransmissions.
const SILENCE: Duration = Duration::from_millis(800);

const UDP_TIMEOUT_S: u64 = 8;
/// The shorter of the kernel's two defaults. It outlasts the detection by a ping check.
const LONG_UDP_TIMEOUT_S: u64 = 30;

/// Both ends of a connection through the firewall.
struct NatConnection {
    inner: TcpStream,
    outer: TcpStream,
}

impl NatConnection {
    fn open(lab: &Lab) -> Result<Self> {
        let listener = lab.client().in_network(|| TcpListener::bind("10.78.0.250:0"))??;
        let server = listener.local_addr()?;
        let inner = lab.node("n4")?.in_network(|| TcpStream::connect_timeout(&server, PATIENCE))??;
        let (outer, from) = listener.accept()?;
        ensure!(from.ip().to_string() == "10.78.0.100", "the server sees {from}");
        let connection = Self { inner, outer };
        connection.exchange(PATIENCE)?;
        Ok(connection)
    }

    /// Data in both directions, from the outside first: that needs the translation.
    fn exchange(&self, timeout: Duration) -> io::Result<()> {
        let mut block = [0; 8192];
        for (mut from, mut to) in [(&self.outer, &self.inner), (&self.inner, &self.outer)].repeat(20) {
            from.set_nodelay(true)?;
            to.set_read_timeout(Some(timeout))?;
            from.write_all(&block)?;
            to.read_exact(&mut block)?;
        }
        Ok(())
    }

    fn reaches(&self, node: &Node<'_>) -> Result<()> {
        let port = format!("sport={} ", self.inner.local_addr()?.port());
        wait(&format!("{} has the connection", node.name()), || {
            let table = output(node, "cat /proc/net/nf_conntrack")?;
            Ok(table.lines().any(|it| it.contains(&port) && it.contains("ESTABLISHED")))
        })
    }
}

/// A UDP stream from the outside, as of a call. Only its first datagram comes from the inside.
struct NatStream {
    inner: UdpSocket,
    outer: UdpSocket,
}

impl NatStream {
    fn open(lab: &Lab) -> Result<Self> {
        let outer = lab.client().in_network(|| UdpSocket::bind("10.78.0.250:0"))??;
        let inner = lab.node("n4")?.in_network(|| UdpSocket::bind("0.0.0.0:0"))??;
        inner.set_read_timeout(Some(SILENCE))?;
        outer.set_read_timeout(Some(PATIENCE))?;
        inner.send_to(b"go", outer.local_addr()?)?;
        outer.connect(outer.recv_from(&mut [0; 2])?.1)?;
        Ok(Self { inner, outer })
    }

    fn flows_for(&self, seconds: u64) -> Result<()> {
        for _ in 0..2 * seconds {
            self.flows()?;
            std::thread::sleep(Duration::from_millis(500));
        }
        Ok(())
    }

    fn flows(&self) -> Result<()> {
        wait("the stream arrives", || {
            Ok(self.outer.send(b"x").and_then(|_| self.inner.recv(&mut [0])).is_ok())
        })
    }
}

fn set_udp_timeout(node: &Node<'_>, seconds: u64) -> Result<()> {
    let timeout = "net.netfilter.nf_conntrack_udp_timeout";
    output(node, &format!("sysctl {timeout}={seconds} {timeout}_stream={seconds}")).map(drop)
}

fn set_up(page: &Page, node: &Node<'_>) -> Result<()> {
    make_private(node, "/etc/conntrackd")?;
    for heading in ["Load the rules", "Copy the connection table"] {
        follow(page, heading, node, |unit| node.start_program(unit, &[CONNTRACKD]).map(drop))?;
    }
    set_udp_timeout(node, UDP_TIMEOUT_S)?;
    wait("conntrackd answers", || output(node, "conntrackd -s").map(|_| true))?;
    node.start(&StartOptions::default()).map(drop)
}

fn crash(lab: &Lab, holder: &Node<'_>, next: &Node<'_>) -> Result<()> {
    wait("the cluster is at rest", || Ok(is_at_rest(next)? && runs_on(next, "inside")? == [holder.name()]))?;
    lab.turn_off(holder.name())?;
    wait("the other node takes over", || Ok(runs_on(next, "inside")?.iter().any(|it| it == next.name())))
}

fn firewall_pair(ctx: &Ctx) -> Result<(Lab, Page)> {
    [CONNTRACKD, "/usr/sbin/nft"].into_iter().try_for_each(require)?;
    let config = Some(node_file("", "count = 40", "10.77.0.") + "witness = true\n");
    let lab = Lab::up(LabSpec { nodes: 4, config, ..ctx.spec() })?;
    let in_lab = [
        ("wan0", "svc0"),
        ("lan0", "hb1"),
        ("sync0", "hb0"),
        ("10.0.", "10.77."),
        ("/etc/nftables", "/run/nftables"),
        ("/etc/sysctl.d/", "/run/sysctl-"),
        ("/etc/modules-load.d/", "/run/modules-"),
    ];
    let page =
        in_lab.iter().fold(Page::read("firewall.md")?, |page, (shown, real)| page.replace(shown, real));
    shell(&lab.node("n4")?, "ip link set svc0 down && ip route add default via 10.77.1.100")?;
    lab.node("n3")?.start(&StartOptions::default())?;
    lab.nodes().take(2).try_for_each(|node| set_up(&page, &node))?;
    let text = NO_FENCING.to_owned() + &page.blocks("Configure the cluster", "toml")?;
    wait("the configuration is accepted", || apply(&lab.node("n1")?, &text).map(|_| true))?;
    // The gateway goes to the node whose ping check has a result first.
    let n1 = lab.node("n1")?;
    wait("both ping checks have a result", || {
        let line = output(&n1, "ringbeat mon -1 | grep 'ping check' || true")?;
        Ok(line.contains("passes on 2 nodes") && is_at_rest(&n1)?)
    })?;
    Ok((lab, page))
}

fn holder_and_standby(lab: &Lab) -> Result<[Node<'_>; 2]> {
    let first = lab.node(&holder(lab, "inside")?.0)?;
    let second = lab.node(if first.name() == "n1" { "n2" } else { "n1" })?;
    Ok([first, second])
}

pub(super) fn survives_crashes(ctx: &mut Ctx) -> Result<()> {
    let (lab, page) = firewall_pair(ctx)?;
    let [first, second] = holder_and_standby(&lab)?;
    let connection = NatConnection::open(&lab)?;
    connection.reaches(&second)?;
    let shown = follow(&page, "Check the result", &first, |_| Ok(()))?;
    ensure!(shown.contains("ESTABLISHED src=10.77.1.4"), "{shown}");

    ctx.step("the gateway moves there and back");
    for node in [&second, &first] {
        output(
            &first,
            &format!(
                "ringbeat resource move gateway {} --wait; ringbeat resource clear gateway",
                node.name()
            ),
        )?;
        (0..50).try_for_each(|_| connection.exchange(PATIENCE)).context("after a move")?;
    }

    ctx.step("a stream outlasts the kernel's timeout, and the holder crashes");
    let stream = NatStream::open(&lab)?;
    stream.flows_for(UDP_TIMEOUT_S + 5)?;
    crash(&lab, &first, &second)?;
    stream.flows()?;
    connection.exchange(PATIENCE).context("after the first crash")?;

    ctx.step("it boots, and receives the connection");
    lab.boot(first.name())?;
    set_up(&page, &first)?;
    connection.reaches(&first)?;

    ctx.step("the other node crashes: only a connection that was opened without conntrackd is lost");
    shell(&second, "conntrackd -k")?;
    wait("conntrackd has ended", || Ok(!second.root()?.join("run/conntrackd.lock").exists()))?;
    let uncopied = NatConnection::open(&lab)?;
    crash(&lab, &second, &first)?;
    connection.exchange(PATIENCE).context("after the second crash")?;
    (&uncopied.inner).write_all(b"x")?;
    ensure!(uncopied.exchange(SILENCE).is_err(), "a connection survives without conntrackd");
    lab.down()
}

/// The page's ping check moves the gateway there, back and there again, under one connection and one stream.
pub(super) fn survives_dead_uplinks(ctx: &mut Ctx) -> Result<()> {
    let (lab, _) = firewall_pair(ctx)?;
    let mut nodes = holder_and_standby(&lab)?;
    nodes.iter().try_for_each(|node| set_udp_timeout(node, LONG_UDP_TIMEOUT_S))?;
    let (connection, stream) = (NatConnection::open(&lab)?, NatStream::open(&lab)?);
    connection.reaches(&nodes[1])?;
    stream.flows_for(LONG_UDP_TIMEOUT_S + 5)?;
    for _ in 0..3 {
        let [holder, next] = &nodes;
        let has_moved = || Ok(runs_on(next, "resync")? == [next.name()]);
        ctx.step(&format!("the uplink of {} forwards nothing", holder.name()));
        lab.cut(&Cut::node(holder.name()).links(Links::Service))?;
        wait("the gateway moves", has_moved)?;
        stream.flows()?;
        (0..50).try_for_each(|_| connection.exchange(PATIENCE)).context("after the failover")?;
        lab.heal(None)?;
        stream.flows_for(LONG_UDP_TIMEOUT_S + 5)?;
        connection.exchange(PATIENCE).context("after a pause")?;
        ensure!(has_moved()?, "the gateway has returned by itself");
        nodes.reverse();
    }
    lab.down()
}
