//! Services, units and primaries that send without an IP socket, as DHCP servers do. A client on the wire is the judge. The freezer
//! is stopped, so that only the gate can silence them.

use std::{
    collections::BTreeSet,
    fs,
    net::UdpSocket,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use ringbeat_lab::{
    Cut, Lab, Node, ProcessState, StartOptions, bench::failover::services::apply, lab::Links,
};

use crate::{
    Broken, Ctx, PACKAGES, Test,
    support::{
        commands::shell,
        expect::{PATIENCE, all_up, client, wait},
        resources::{Agent, LONG, runs_on},
        systemd,
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "packet_sockets/every_kind", needs: PACKAGES, timeout: LONG, run: every_kind },
    Test {
        name: "packet_sockets/unit_waits_for_arp",
        needs: PACKAGES,
        timeout: LONG,
        run: unit_waits_for_arp,
    },
];

/// For so long the client listens to a node that must be silent. That is ten rounds of each sender.
const SILENCE: Duration = Duration::from_millis(200);

/// Sends its first argument and each of the others to the client, by the kind of socket that this one names. `xdp` sends on a
/// packet socket if it cannot get a TX ring.
const SENDER: &str = "import socket, struct, sys, time
def datagram(text):
    head = struct.pack('!BBHIBBH8B', 0x45, 0, 28 + len(text), 0, 64, 17, 0, 10, 78, 0, 1, 10, 78, 0, 250)
    head = head[:10] + struct.pack('!H', -sum(struct.unpack('!10H', head)) % 0xffff) + head[12:]
    return head + struct.pack('!4H', 67, 7000, 8 + len(text), 0) + text
senders = []
for way in sys.argv[2:]:
    if way == 'xdp':
        try:
            socket.socket(44, socket.SOCK_RAW).setsockopt(283, 3, 64)
            continue
        except OSError:
            pass
    if way == 'raw':
        out, to = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_RAW), ('10.78.0.250', 0)
    else:
        out, to = socket.socket(socket.AF_PACKET, socket.SOCK_DGRAM), ('svc0', 0x800, 0, 0, bytes([255] * 6))
    if way == 'bypass':
        out.setsockopt(263, 20, 1)
    senders.append((out, datagram(f'{sys.argv[1]} {way}'.encode()), to))
while True:
    for out, packet, to in senders:
        try:
            out.sendto(packet, to)
        except OSError:
            pass
    time.sleep(0.02)
";

/// A cluster of nodes with systemd, and the client's socket.
fn cluster(ctx: &Ctx) -> Result<(Lab, UdpSocket)> {
    let lab: Lab = ctx.running(systemd::servers(ctx)?)?;
    let socket: UdpSocket = lab.client().in_network(|| UdpSocket::bind("0.0.0.0:7000"))??;
    socket.set_read_timeout(Some(Duration::from_millis(10)))?;
    all_up(&lab)?;
    Ok((lab, socket))
}

fn write_unit(node: &Node<'_>, command: &str) -> Result<()> {
    systemd::write_unit(node, "sender.service", &format!("[Service]\nExecStart={command}"))
}

/// The texts that arrive within [`SILENCE`], after those that have arrived already.
fn heard(socket: &UdpSocket) -> Result<BTreeSet<String>> {
    let (mut texts, mut buffer) = (BTreeSet::new(), [0; 64]);
    socket.set_nonblocking(true)?;
    while socket.recv(&mut buffer).is_ok() {}
    socket.set_nonblocking(false)?;
    let end: Instant = Instant::now() + SILENCE;
    while Instant::now() < end {
        if let Ok(length) = socket.recv(&mut buffer) {
            texts.insert(String::from_utf8_lossy(&buffer[..length]).into_owned());
        }
    }
    Ok(texts)
}

fn every_kind(ctx: &mut Ctx) -> Result<()> {
    let (lab, socket) = cluster(ctx)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let python: &str = "/usr/bin/python3 -IS /run/sender.py";
    fs::write(n1.root()?.join("run/sender.py"), SENDER)?;
    write_unit(&n1, &format!("{python} unit packet bypass xdp raw"))?;
    let agent = Agent::new(
        ctx,
        &format!(
            r#"case "$1" in
start) setsid {python} primary packet bypass xdp raw > /dev/null 2>&1 & echo $! > /run/db.pid; "$HA_SBIN_DIR/crm_master" -l reboot -v 10 ;;
stop) kill "$(cat /run/db.pid)"; rm -f /run/db.pid /run/db.promoted; sleep 0.1 ;;
promote) touch /run/db.promoted ;;
demote) rm -f /run/db.promoted ;;
monitor) [ -e /run/db.pid ] || exit 7; [ ! -e /run/db.promoted ] || exit 8 ;;
esac
exit 0"#
        ),
    )?;
    let configuration = |more: &str| {
        format!(
            "cluster = {{ no_quorum_policy = 'freeze', symmetric_cluster = false }}
            defaults = {{ takeover_delay_ms = 60000 }}
            resource = [
                {{ name = 'service', kind = 'service', parameters.command = ['/bin/sh', '-c', 'exec {python} service packet bypass xdp'] }},
                {more}
            ]
            location = [{{ name = 'home', resource_pattern = '.', node = 'n1', score = 10 }}]\n"
        )
    };
    let all_of = |sender: &str| ["packet", "bypass", "xdp", "raw"].map(|way| format!("{sender} {way}"));
    let is_gated = |senders: &BTreeSet<String>| {
        wait("all senders are heard", || Ok(heard(&socket)? == *senders))?;
        shell(&n1, "kill -STOP $(pgrep -x --runstates R,S,D ringbeat-freeze)")?;
        lab.cut(&Cut::node("n1").links(Links::Heartbeat))?;
        wait("n1 is lost", || Ok(client(&n2)?.quorum()?.view.is_some_and(|view| view.members.len() == 2)))?;
        let late: BTreeSet<String> = heard(&socket)?;
        ensure!(late.is_empty(), Broken(format!("sent without a lease: {late:?}")));
        lab.heal(None)?;
        wait("all senders are heard again", || Ok(heard(&socket)? == *senders))?;
        n1.kill()?;
        wait("the daemon is dead", || Ok(n1.daemon_state()? == ProcessState::Dead))?;
        let late: BTreeSet<String> = heard(&socket)?;
        ensure!(late.is_empty(), Broken(format!("sent without a daemon: {late:?}")));
        Ok(())
    };

    ctx.step("no process behind the gate has ever opened an IP socket");
    apply(&n1, &configuration(""))?;
    let mut senders: BTreeSet<String> =
        all_of("service").into_iter().filter(|it| it != "service raw").collect();
    is_gated(&senders)?;

    ctx.step("a unit and a primary");
    n1.start(&StartOptions::default())?;
    all_up(&lab)?;
    let more: String = format!(
        "{{ name = 'unit', kind = 'systemd', agent = 'sender', meta.fence = 'lease' }},
        {{ name = 'db', kind = 'ocf', agent = '{}', meta.fence = 'lease' }}",
        agent.name()
    );
    apply(&n2, &(configuration(&more) + "clone = [{ name = 'dbs', of = 'db', promotable = true }]"))?;
    senders.extend(["unit", "primary"].into_iter().flat_map(all_of));
    is_gated(&senders)?;
    lab.down()
}

/// A datagram of a unit has passed the cgroup's gate, and waits for the client's ARP reply until the unit has stopped.
fn unit_waits_for_arp(ctx: &mut Ctx) -> Result<()> {
    let (lab, socket) = cluster(ctx)?;
    let n1 = lab.node("n1")?;
    let send = |text: &str| format!("printf {text} >/dev/udp/10.78.0.250/7000");
    write_unit(&n1, &format!("/bin/bash -c '{}; touch /run/sent; exec sleep 999'", send("unit")))?;
    shell(&n1, "echo 60 >/proc/sys/net/ipv4/neigh/svc0/mcast_solicit")?;
    lab.cut(&Cut::node("client").links(Links::Service))?;
    let unit = |role: &str| {
        format!(
            "cluster.symmetric_cluster = false
            resource = [{{ name = 'unit', kind = 'systemd', agent = 'sender', meta = {{ fence = 'lease', target_role = '{role}' }} }}]
            location = [{{ name = 'home', resource = 'unit', node = 'n1', score = 10 }}]"
        )
    };
    apply(&n1, &unit("started"))?;
    wait(
        "the unit has sent",
        || Ok(n1.root()?.join("run/sent").exists() && runs_on(&n1, "unit")? == ["n1"]),
    )?;
    apply(&n1, &unit("stopped"))?;
    wait("the unit has stopped", || Ok(runs_on(&n1, "unit")?.is_empty()))?;
    shell(&n1, &format!("bash -c '{}'", send("host")))?;
    lab.heal(Some("client"))?;
    socket.set_read_timeout(Some(PATIENCE))?;
    let mut buffer = [0; 16];
    let length: usize = socket.recv(&mut buffer)?;
    ensure!(
        &buffer[..length] == b"host",
        Broken("a datagram of the unit has left after its stop".to_owned())
    );
    lab.down()
}
