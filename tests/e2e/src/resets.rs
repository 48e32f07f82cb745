//! TCP clients in a failover: `reset_connections` for those that are blocked in a read, and connections to a starting service.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpListener, TcpStream},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{
    Lab, LabSpec, Node, PacketSocket, StartOptions, bench::failover::services::apply, boottime_ns, web,
};
use ringbeatd::address::wire::{arp_claim, neighbour_claim};
use socket2::{Domain, SockAddr, SockRef, Socket, Type};

use crate::{
    ALL, Ctx, TIMEOUT, Test,
    support::{
        commands::{command, shell},
        expect::{Ear, all_up, client, status, wait},
        floating_ip::{patient, whole},
        node_config::configure,
        resources::{holder, is_at_rest, runs_on},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "resets/crash", needs: ALL, timeout: TIMEOUT, run: crash },
    Test { name: "resets/file_entries", needs: ALL, timeout: TIMEOUT, run: file_entries },
    Test { name: "resets/reports", needs: ALL, timeout: TIMEOUT, run: reports },
    Test { name: "resets/syn_flood", needs: ALL, timeout: TIMEOUT, run: syn_flood },
    Test { name: "resets/timestamps", needs: ALL, timeout: TIMEOUT, run: timestamps },
    Test { name: "resets/planned_move", needs: ALL, timeout: TIMEOUT, run: planned_move },
    Test { name: "resets/same_holder", needs: ALL, timeout: TIMEOUT, run: same_holder },
    Test { name: "resets/slow_service", needs: ALL, timeout: TIMEOUT, run: slow_service },
];

/// The client reaches the first two on its link, and the others from a network that the nodes route to.
const RESETTING: [&str; 4] = ["10.78.0.101", "fd78::101", "10.78.0.102", "fd78::102"];
/// It has `reset_connections = false`.
const PLAIN: &str = "10.78.0.103";
const ROUTED_CLIENT: &str = "ip address add 10.79.0.1/32 dev lo && ip address add fd79::1/128 dev svc0 nodad \
    preferred_lft 0 && ip route add 10.78.0.102 dev svc0 src 10.79.0.1 && ip route add fd78::102 dev svc0 src fd79::1";
const ROUTES_TO_CLIENT: &str =
    "ip route add 10.79.0.0/24 via 10.78.0.250 && ip route add fd79::/64 via fd78::250";
const PORT: u16 = 7000;
/// From the takeover. It allows for a loaded machine, and is over before a client would answer a second tickle ACK.
const RESET_MS_MAX: f64 = 450.0;
/// Linux repeats a SYN after a second.
const BEFORE_RETRANSMISSION: Duration = Duration::from_millis(900);
const READ_TIMEOUT: Duration = Duration::from_secs(10);
/// Longer than the first four tickle ACKs take.
const WATCH: Duration = Duration::from_millis(1200);
/// A new holder walks its sockets for 2 s.
const WALKS_AFTER_TAKEOVER: Duration = Duration::from_millis(2500);
const ROUTINE_WALK: Duration = Duration::from_secs(5);
/// A closed connection stays listed for 2 s.
const UNLISTED_WITHIN: Duration = Duration::from_millis(3500);

fn start(node: &Node<'_>) -> Result<()> {
    let env = vec![("RINGBEAT_LOG".to_owned(), "info,ringbeatd::address::reset=debug".to_owned())];
    node.start(&StartOptions { env, ..StartOptions::default() })?;
    node.wait_ready(READ_TIMEOUT)
}

/// All addresses in one group, which prefers n1, then n2. `banned` nodes never hold it.
fn configuration(banned: &[&str]) -> String {
    let mut text = "[cluster]\nstonith_enabled = false\n".to_owned();
    for (index, address) in RESETTING.into_iter().chain([PLAIN]).enumerate() {
        let prefix = if address.contains(':') { 64 } else { 24 };
        let option = if address == PLAIN { ", reset_connections = false" } else { "" };
        text += &format!(
            "[[resource]]\nname = 'ip{index}'\nkind = 'address'\n\
             parameters = {{ address = '{address}/{prefix}', interface = 'svc0'{option} }}\n"
        );
    }
    text += "[[group]]\nname = 'all'\nmembers = ['ip0', 'ip1', 'ip2', 'ip3', 'ip4']\n";
    for (node, score) in [("n1", "3000"), ("n2", "2000"), ("n3", "1000")] {
        let score = if banned.contains(&node) { "'-INFINITY'" } else { score };
        text += &format!(
            "[[location]]\nname = 'at-{node}'\nresource = 'all'\nnode = '{node}'\nscore = {score}\n"
        );
    }
    text
}

/// Starts the nodes with these `[[address]]` tables.
fn nodes(ctx: &Ctx, entries: &str) -> Result<Lab> {
    let mut spec = LabSpec { addresses: Vec::new(), ..ctx.spec() };
    patient(&mut spec);
    let lab = Lab::up(spec)?;
    shell(&lab.client(), ROUTED_CLIENT)?;
    for node in lab.nodes() {
        shell(&node, ROUTES_TO_CLIENT)?;
        configure(&node, |text| format!("{text}\n{entries}"))?;
        start(&node)?;
    }
    all_up(&lab)?;
    whole(&lab)?;
    Ok(lab)
}

fn cluster(ctx: &Ctx, banned: &[&str]) -> Result<Lab> {
    let lab = nodes(ctx, "")?;
    apply(&lab.node("n1")?, &configuration(banned))?;
    holds(&lab.node("n1")?)?;
    Ok(lab)
}

fn holds(node: &Node<'_>) -> Result<()> {
    wait(&format!("{} holds the addresses", node.name()), || {
        Ok(runs_on(node, "ip4")?.iter().any(|it| it == node.name()))
    })
}

/// Waits until the node has received a list of this length for each address.
fn has_lists(node: &Node<'_>, addresses: &[&str], length: usize) -> Result<()> {
    wait(&format!("{} has lists of {length} connections", node.name()), || {
        let log = node.log_tail(usize::MAX)?;
        Ok(addresses.iter().all(|address| {
            let about = format!("connection list updated address={address} ");
            let last = log.lines().rfind(|line| line.contains(&about));
            last.is_some_and(|line| line.ends_with(&format!("connections={length}")))
        }))
    })
}

/// Both ends of an idle connection.
struct Session {
    address: IpAddr,
    client: TcpStream,
    server: TcpStream,
}

impl Session {
    /// Connects to each address. The listener is dual-stack, as those of many servers are.
    fn open(lab: &Lab, holder: &Node<'_>, addresses: &[&str]) -> Result<Vec<Self>> {
        let listener = holder.in_network(|| TcpListener::bind(("::", PORT)))??;
        let open = |address: &&str| {
            let address: IpAddr = address.parse()?;
            let client = TcpStream::connect_timeout(&(address, PORT).into(), READ_TIMEOUT)?;
            client.set_read_timeout(Some(READ_TIMEOUT))?;
            Ok(Self { address, client, server: listener.accept()?.0 })
        };
        lab.client().in_network(|| addresses.iter().map(open).collect())?
    }

    /// Blocks in a read, and returns when the reset came.
    fn reset_ns(&self) -> Result<u64> {
        let read = (&self.client).read(&mut [0]).map_err(|error| error.kind());
        ensure!(read == Err(ErrorKind::ConnectionReset), "{} was not reset: {read:?}", self.address);
        Ok(boottime_ns())
    }

    fn still_waits(&self) -> Result<()> {
        self.client.set_read_timeout(Some(WATCH))?;
        let read = (&self.client).read(&mut [0]).map_err(|error| error.kind());
        ensure!(read == Err(ErrorKind::WouldBlock), "with the option off: {read:?}");
        Ok(())
    }

    fn works(&self) -> Result<()> {
        (&self.server).write_all(b"x")?;
        (&self.client).read_exact(&mut [0]).with_context(|| format!("the connection to {}", self.address))
    }
}

/// When the client first saw the address announced by a new holder. A node's MAC address ends with its id.
fn takeover_ns(wire: &PacketSocket, address: IpAddr, is_new: impl Fn(u8) -> bool) -> Result<u64> {
    wire.set_patience(READ_TIMEOUT)?;
    loop {
        let mut buffer = [0; 256];
        let frame = wire.recv(&mut buffer).with_context(|| format!("no new holder announced {address}"))?;
        let claim = arp_claim(frame).or_else(|| neighbour_claim(0.into(), frame.get(54..)?));
        if claim.is_some_and(|claim| claim.address == address && is_new(claim.mac[5])) {
            return Ok(boottime_ns());
        }
    }
}

/// Blocks a client in each session, and expects that the `fault` moves the addresses to `next`, which resets them.
fn all_reset(
    ctx: &Ctx,
    lab: &Lab,
    sessions: &[Session],
    next: &Node<'_>,
    fault: impl FnOnce() -> Result<()>,
) -> Result<()> {
    let groups: Vec<&[Session]> = sessions.chunk_by(|a, b| a.address == b.address).collect();
    let wires = groups.iter().map(|_| lab.client().packets("svc0")).collect::<Result<Vec<_>>>()?;
    let id = next.id()?;
    thread::scope(|scope| {
        let watches = groups.iter().zip(&wires).map(|(group, wire)| {
            let takeover = scope.spawn(move || takeover_ns(wire, group[0].address, |it| it == id));
            (group, takeover, scope.spawn(move || group.iter().try_fold(0, |_, it| it.reset_ns())))
        });
        let watches: Vec<_> = watches.collect();
        fault()?;
        for (group, takeover, reset) in watches {
            let [takeover_ns, reset_ns] =
                [takeover, reset].map(|it| it.join().ok().context("a thread panicked")?);
            let ms = reset_ns?.saturating_sub(takeover_ns?) as f64 / 1e6;
            let (count, from) = (group.len(), group[0].client.local_addr()?.ip());
            let text =
                format!("{count} from {from} to {}: reset {ms:.2} ms after the takeover", group[0].address);
            ctx.step(&text);
            ensure!(ms < RESET_MS_MAX, text);
        }
        Ok(())
    })
}

fn crash(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, &[])?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let sessions = Session::open(&lab, &n1, &RESETTING)?;
    let plain = Session::open(&lab, &n1, &[PLAIN])?.remove(0);
    has_lists(&n2, &RESETTING, 1)?;
    all_reset(ctx, &lab, &sessions, &n2, || lab.crash("n1").map(drop))?;

    ctx.step(
        "new connections survive the repeats, and the client of an address with the option off still waits",
    );
    holds(&n2)?;
    let sessions = Session::open(&lab, &n2, &RESETTING)?;
    plain.still_waits()?;
    sessions.iter().try_for_each(Session::works)?;

    ctx.step("the connections that were reset leave the list");
    has_lists(&lab.node("n3")?, &RESETTING, 1)?;
    lab.down()
}

/// `[[address]]` entries reset connections too, and a reload changes that without moving them.
fn file_entries(ctx: &mut Ctx) -> Result<()> {
    let [v4, v6, reloaded, _] = RESETTING;
    let off = "reset_connections = false\n";
    let entry = |(address, prefix, option): (&str, u8, &str)| {
        format!("[[address]]\naddress = '{address}/{prefix}'\ninterface = 'svc0'\nfailback = true\n{option}")
    };
    let lab =
        nodes(ctx, &[(reloaded, 24, off), (PLAIN, 24, off), (v4, 24, ""), (v6, 64, "")].map(entry).concat())?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    wait("n1 holds the addresses", || Ok(status(&n1)?.addresses.iter().all(|it| it.here == "open")))?;
    let sessions = Session::open(&lab, &n1, &[v4, v6, reloaded])?;
    let plain = Session::open(&lab, &n1, &[PLAIN])?.remove(0);
    has_lists(&n2, &[v4, v6], 1)?;

    ctx.step("a reload turns the option on, node by node");
    for node in [&n2, &lab.node("n3")?, &n1] {
        configure(node, |text| text.replacen(off, "", 1))?;
        let reload = client(node)?.reload(false)?;
        ensure!(reload.needs_restart.is_empty(), "{reload:?}");
    }
    has_lists(&n2, &[reloaded], 1)?;
    sessions.iter().try_for_each(Session::works)?;
    all_reset(ctx, &lab, &sessions, &n2, || lab.crash("n1").map(drop))?;
    plain.still_waits()?;
    lab.down()
}

fn walks(node: &Node<'_>) -> Result<usize> {
    Ok(node.log_tail(usize::MAX)?.matches("walked the host's TCP sockets").count())
}

/// The list follows connections that open, close and abort, without a walk for each.
fn reports(ctx: &mut Ctx) -> Result<()> {
    const ROUNDS: usize = 6;
    let lab = cluster(ctx, &[])?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    thread::sleep(WALKS_AFTER_TAKEOVER);
    let (began, walks_before, mut sessions) = (Instant::now(), walks(&n1)?, Vec::new());
    for round in 1..=ROUNDS {
        sessions.extend(Session::open(&lab, &n1, &RESETTING)?);
        has_lists(&n2, &RESETTING, round)?;
    }

    ctx.step("clients abort some connections, and the server does not notice");
    let mut servers: Vec<TcpStream> = Vec::new();
    for Session { client, server, .. } in sessions.drain(..RESETTING.len()) {
        SockRef::from(&client).set_linger(Some(Duration::ZERO))?;
        servers.push(server);
    }
    let aborted = Instant::now();
    has_lists(&n2, &RESETTING, ROUNDS - 1)?;
    ensure!(aborted.elapsed() < UNLISTED_WITHIN, "they were listed for {:?}", aborted.elapsed());

    ctx.step("the others are closed");
    drop(sessions);
    has_lists(&n2, &RESETTING, 0)?;
    let (count, elapsed) = (walks(&n1)? - walks_before, began.elapsed());
    ensure!(count <= 1 + elapsed.div_duration_f64(ROUTINE_WALK) as usize, "{count} walks in {elapsed:?}");
    lab.down()
}

/// Half-open connections are not listed, and keep no real one out of the list.
fn syn_flood(ctx: &mut Ctx) -> Result<()> {
    const FLOODED_PORT: u16 = PORT + 1;
    const REAL: usize = 50;
    let lab = cluster(ctx, &[])?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let _listener = n1.in_network(|| TcpListener::bind(("::", FLOODED_PORT)))??;
    let rules = format!(
        "add table inet deaf; add chain inet deaf input {{ type filter hook input priority 0; }}; \
         add rule inet deaf input tcp sport {FLOODED_PORT} drop"
    );
    shell(&lab.client(), &format!("nft '{rules}'"))?;
    thread::sleep(WALKS_AFTER_TAKEOVER);
    let target: SockAddr = SocketAddr::new(RESETTING[0].parse()?, FLOODED_PORT).into();
    let flood = |count: usize| -> Result<()> {
        let send_syn = |_| {
            Socket::new(Domain::IPV4, Type::STREAM.nonblocking(), None).map(|it| drop(it.connect(&target)))
        };
        Ok(lab.client().in_network(|| (0..count).try_for_each(send_syn))??)
    };

    ctx.step("a flood alone causes hardly any walk");
    let (mut ear, walks_before) = (Ear::on(&n1)?, walks(&n1)?);
    for _ in 0..10 {
        flood(3000)?;
        thread::sleep(Duration::from_millis(50));
    }
    let count: usize = walks(&n1)? - walks_before;
    ensure!(count <= 2, "{count} walks");

    ctx.step("connections open while the gate's buffer is full");
    let mut sessions: Vec<Session> = Vec::new();
    for _ in 0..5 {
        flood(6000)?;
        sessions.extend(Session::open(&lab, &n1, &[RESETTING[0]; REAL / 5])?);
    }
    has_lists(&n2, &RESETTING[..1], REAL)?;
    ensure!(walks(&n1)? > walks_before + count, "the flood has not filled the buffer");
    ensure!(ear.told()?.iter().all(|event| event.kind != "peer_down"), "n1 has lost a peer");
    all_reset(ctx, &lab, &sessions, &n2, || lab.crash("n1").map(drop))?;
    lab.down()
}

/// Linux accepts segments without a timestamp, so a filter drops them. Linux itself checks their age, from a random origin.
fn timestamps(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, &[])?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let sessions = Session::open(&lab, &n1, &RESETTING)?;
    let rules = "add table inet strict; add chain inet strict input { type filter hook input priority 0; }; \
        add rule inet strict input tcp flags & rst == 0 tcp option timestamp missing drop";
    shell(&lab.client(), &format!("nft '{rules}'"))?;
    has_lists(&n2, &RESETTING, 1)?;
    all_reset(ctx, &lab, &sessions, &n2, || lab.crash("n1").map(drop))?;
    lab.down()
}

/// A planned move also covers connections that are younger than an update of the list.
fn planned_move(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, &[])?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let mut sessions = Session::open(&lab, &n1, &[RESETTING[0]; 400])?;
    has_lists(&n2, &RESETTING[..1], sessions.len())?;
    sessions.extend(Session::open(&lab, &n1, &RESETTING[1..])?);
    all_reset(ctx, &lab, &sessions, &n2, || apply(&n1, &configuration(&["n1"])).map(drop))?;

    ctx.step("setting the option restarts nothing, and covers existing connections");
    holds(&n2)?;
    let plain = Session::open(&lab, &n2, &[PLAIN])?.remove(0);
    let (code, said) = command(&n1, &["resource", "set", "ip4", "reset_connections=true"])?;
    ensure!(code == 0, "{said}");
    has_lists(&lab.node("n3")?, &[PLAIN], 1)?;
    wait("the cluster is at rest", || is_at_rest(&n2))?;
    ensure!(!n2.log_tail(usize::MAX)?.contains("dispatched to n2: stop ip4"), "ip4 was restarted");
    plain.works()?;

    ctx.step("a value that is not a boolean is refused");
    let (code, said) = command(&n1, &["resource", "set", "ip0", "reset_connections=always"])?;
    ensure!(code != 0 && said.contains("`reset_connections` is not a boolean"), "{code}: {said}");
    lab.down()
}

/// Nothing is reset while the address stays, and a node that starts later gets the list.
fn same_holder(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, &["n2", "n3"])?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    let sessions = Session::open(&lab, &n1, &RESETTING)?;
    has_lists(&n3, &RESETTING, 1)?;

    ctx.step("the holder's lease lapses");
    let mut ear = Ear::on(&n1)?;
    lab.partition(&[&["n1"], &["n2", "n3"]])?;
    ear.hears("lease_lost n1")?;
    lab.heal(None)?;
    whole(&lab)?;
    wait("the cluster is at rest", || is_at_rest(&n1))?;
    holds(&n1)?;
    sessions.iter().try_for_each(Session::works)?;

    ctx.step("the holder restarts gracefully, and goes on listing");
    client(&n1)?.handover(10_000)?;
    n1.stop(READ_TIMEOUT)?;
    start(&n1)?;
    thread::sleep(WATCH);
    sessions.iter().try_for_each(Session::works)?;
    let closed = Session::open(&lab, &n1, &RESETTING)?;
    has_lists(&n3, &RESETTING, 2)?;
    drop(closed);
    has_lists(&n3, &RESETTING, 1)?;

    ctx.step("a node joins, and takes over");
    n3.stop(READ_TIMEOUT)?;
    std::fs::rename(n3.log_path(), n3.log_path().with_extension("first.log"))?;
    start(&n3)?;
    whole(&lab)?;
    has_lists(&n3, &RESETTING, 1)?;
    apply(&n1, &configuration(&["n2"]))?;
    all_reset(ctx, &lab, &sessions, &n3, || n1.kill().map(drop))?;
    lab.down()
}

/// An attempt that reaches the new holder before its service listens is refused, and does not wait for a retransmission.
fn slow_service(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let slow = r#"command = ["/bin/sh", "-c", 'sleep 1; exec "$@"', "sh", "#;
    apply(&lab.node("n1")?, &web::shop()?.replace("command = [", slow))?;
    wait("the service answers", || Ok(web::ask(&lab, "/")?.is_some()))?;
    let (held, _) = holder(&lab, "web")?;
    let address = SocketAddr::new(web::ADDRESS.parse()?, web::PORT);
    let wire = lab.client().packets("svc0")?;
    lab.crash(&held)?;
    let former = lab.node(&held)?.id()?;
    takeover_ns(&wire, address.ip(), |id| id != former)?;
    let (mut refused, end) = (0, Instant::now() + READ_TIMEOUT);
    let connect = || TcpStream::connect_timeout(&address, BEFORE_RETRANSMISSION);
    while let Err(error) = lab.client().in_network(connect)? {
        ensure!(error.kind() == ErrorKind::ConnectionRefused, "after {refused} refusals: {error}");
        ensure!(Instant::now() < end, "the service does not listen");
        refused += 1;
        thread::sleep(Duration::from_millis(1));
    }
    ctx.step(&format!("{refused} attempts were refused at once"));
    ensure!(refused > 0, "no attempt came before the service");
    lab.down()
}
