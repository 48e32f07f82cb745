//! Timeouts longer than the kernel counts: no shorter fault changes the view, and a crashed daemon is still detected at once.

use std::{
    collections::BTreeMap,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use ringbeat_lab::{Cut, Direction, Lab, LabSpec, Node};

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        commands::shell,
        expect::{cluster, edge, link, status, wait},
        floating_ip::LONG,
        process_groups::{GROUP, joined, members, message, of},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "blips/neighbour_entries_stay_valid", needs: ALL, timeout: LONG, run: neighbour_entries },
    Test { name: "blips/unresolved_peers", needs: ALL, timeout: LONG, run: unresolved_peers },
    Test { name: "blips/peer_dies_unseen", needs: ALL, timeout: LONG, run: peer_dies_unseen },
    Test { name: "blips/long_timeout", needs: ALL, timeout: LONG, run: |ctx| blips(ctx, None) },
    Test {
        name: "blips/long_timeout_socket",
        needs: crate::SWEEP,
        timeout: LONG,
        run: |ctx| blips(ctx, Some("socket")),
    },
];

const TIMEOUT: Duration = Duration::from_secs(8);
/// Longer than the kernel's 4 s, and than the default wait for a mute peer.
const BLIP: Duration = Duration::from_millis(5500);
const PROMPT: Duration = Duration::from_secs(2);

fn set_links(node: &Node<'_>, state: &str) -> Result<()> {
    for interface in ["hb0", "hb1"] {
        let set = node.output("ip", &["link", "set", interface, state])?;
        ensure!(set.status.success(), "{}", String::from_utf8_lossy(&set.stderr));
    }
    Ok(())
}

/// The daemons keep a peer's neighbour entry valid without ARP, and a wrong entry is still replaced.
fn neighbour_entries(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, LabSpec { nodes: 2, ..ctx.spec() })?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let entry = || -> Result<String> {
        Ok(String::from_utf8(n1.output("ip", &["-4", "neighbour", "show", "dev", "hb0"])?.stdout)?)
    };
    let first = entry()?;
    let [address, _, mac, ..] = first.split_whitespace().collect::<Vec<_>>()[..] else {
        anyhow::bail!("n1 has no entry for n2: {first}");
    };
    let set =
        |mac: &str| shell(&n1, &format!("ip neighbour replace {address} dev hb0 lladdr {mac} nud stale"));
    shell(
        &n1,
        "cd /proc/sys/net/ipv4/neigh/hb0 && echo 3 >delay_first_probe_time && echo 100 >retrans_time_ms \
         && echo 1000 >base_reachable_time_ms",
    )?;
    shell(&n2, "sysctl net.ipv4.conf.hb0.arp_ignore=8")?;
    set(mac)?;
    for _ in 0..20 {
        thread::sleep(Duration::from_millis(200));
        ensure!(entry()?.contains(mac), "the entry has expired: {}", entry()?);
    }

    ctx.step("a wrong entry, while n2 is still heard");
    shell(&n2, "sysctl net.ipv4.conf.hb0.arp_ignore=0")?;
    set("02:00:00:00:00:99")?;
    wait("the entry is right again", || Ok(entry()?.contains(mac)))?;

    ctx.step("a lost request is repeated before the kernel would");
    shell(&n2, "sysctl net.ipv4.conf.hb0.arp_ignore=8 net.ipv4.neigh.hb0.delay_first_probe_time=60")?;
    shell(&n1, "sysctl net.ipv4.neigh.hb0.retrans_time_ms=60000; ip neighbour flush dev hb0")?;
    wait("the request is lost", || Ok(entry()?.contains("INCOMPLETE")))?;
    shell(&n2, "sysctl net.ipv4.conf.hb0.arp_ignore=0")?;
    wait("the address is resolved", || Ok(entry()?.contains(mac)))?;
    lab.down()
}

/// The packets that wait for the MAC addresses of dead nodes do not block those to the others.
fn unresolved_peers(ctx: &mut Ctx) -> Result<()> {
    for (ipv6, datapath) in [(false, None), (true, Some("socket".to_owned()))] {
        let lab = cluster(ctx, LabSpec { nodes: 5, ipv6, datapath, ..ctx.spec() })?;
        let n1 = lab.node("n1")?;
        wait("all are members", || Ok(view_size(&n1)? == 5))?;
        lab.partition(&[&["n1", "n2", "n3"], &["n4", "n5"]])?;
        wait("three are left", || Ok(view_size(&n1)? == 3))?;
        let refused = || -> Result<u64> { Ok(link(&n1, 0)?.send_errors + link(&n1, 1)?.send_errors) };
        let before = refused()?;
        // The entries would expire within a minute. The kernel then queues packets for 3 s at a time.
        shell(&n1, "ip neighbour flush all")?;
        thread::sleep(Duration::from_millis(3500));
        let count = refused()? - before;
        ensure!(count == 0, Broken(format!("the kernel has refused {count} heartbeats")));
        ensure!(view_size(&n1)? == 3, "n1 has lost the others");
        lab.heal(None)?;
        wait("all are back", || Ok(view_size(&n1)? == 5))?;
        lab.down()?;
    }
    Ok(())
}

/// The peer dies while the local links are down. They return without its neighbour entry, so no probe reaches the wire.
fn peer_dies_unseen(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, LabSpec { nodes: 2, ..ctx.spec() })?;
    let n1 = lab.node("n1")?;
    for outage in [Duration::ZERO, ringbeatd::network::RECONFIGURE_GRACE] {
        set_links(&n1, "down")?;
        lab.cut(&Cut::node("n2"))?;
        thread::sleep(outage + Duration::from_millis(500));
        set_links(&n1, "up")?;
        for id in 0..2 {
            wait("the link is up", || Ok(link(&n1, id)?.state.name() == "up"))?;
            thread::sleep(Duration::from_millis(500));
            wait("n2 is down on it", || Ok(edge(&n1, id, "n2")?.state.name() == "down"))?;
        }
    }
    lab.heal(None)?;
    wait("n2 is back", || Ok(view_size(&n1)? == 2))?;
    lab.down()
}

fn view_size(node: &Node<'_>) -> Result<usize> {
    Ok(status(node)?.view.map_or(0, |view| view.members.len()))
}

/// Sends a message during a fault. Afterwards it must arrive promptly, in the same view.
fn ride_out(lab: &Lab, begin: impl Fn() -> Result<()>, end: impl Fn() -> Result<()>) -> Result<()> {
    let n1 = lab.node("n1")?;
    let before = status(&n1)?.view;
    let (mut one, mut two) = (joined(&n1)?, joined(&lab.node("n2")?)?);
    members(&mut two, 2)?;
    begin()?;
    two.send(GROUP, b"during")?;
    thread::sleep(BLIP);
    end()?;
    let ended = Instant::now();
    ensure!(
        message(&mut one)?.1 == b"during",
        Broken("the message sent during the fault is not the next".to_owned())
    );
    one.send(GROUP, b"after")?;
    ensure!(
        message(&mut two)?.1 == b"during" && message(&mut two)?.1 == b"after",
        Broken("the messages are out of order".to_owned())
    );
    ensure!(ended.elapsed() < PROMPT, "messages flowed again after {:?}", ended.elapsed());
    // Until a timer that the blip left running would have expired.
    thread::sleep(TIMEOUT.saturating_sub(BLIP + ended.elapsed()) + Duration::from_millis(300));
    for node in lab.nodes() {
        let after = status(&node)?;
        ensure!(after.quorate && after.view == before, "{}: {before:?}, then {:?}", node.name(), after.view);
    }
    Ok(())
}

fn blips(ctx: &mut Ctx, datapath: Option<&str>) -> Result<()> {
    let ms = TIMEOUT.as_millis();
    let lab = of(
        ctx,
        LabSpec {
            datapath: datapath.map(str::to_owned),
            addresses: Vec::new(),
            cluster_extra: BTreeMap::from([("daemon_stall_ms".to_owned(), ms.to_string())]),
            link_extra: BTreeMap::from([
                ("interval_us".to_owned(), "50000".to_owned()),
                ("count".to_owned(), (ms / 50).to_string()),
            ]),
            ..ctx.spec()
        },
    )?;
    let (n1, n2, n3) = (lab.node("n1")?, lab.node("n2")?, lab.node("n3")?);

    ctx.step("n3 is cut off, and n2 sets its interfaces down");
    ride_out(
        &lab,
        || lab.cut(&Cut::node("n3")).and_then(|_| set_links(&n2, "down")),
        || lab.heal(None).and_then(|_| set_links(&n2, "up")),
    )?;
    ctx.step("n2 receives nothing, and the daemon on n3 is stopped");
    ride_out(
        &lab,
        || lab.cut(&Cut::node("n2").direction(Direction::In)).and_then(|_| n3.pause()).map(drop),
        || lab.heal(None).and_then(|_| n3.resume()).map(drop),
    )?;

    ctx.step("a crashed node is removed after the timeout");
    let began = Instant::now();
    lab.crash("n3")?;
    wait("a view without n3", || Ok(view_size(&n1)? == 2))?;
    let took = began.elapsed();
    ensure!(took > TIMEOUT - Duration::from_millis(200) && took < TIMEOUT + PROMPT, "{took:?}");

    // Plain sockets stop with the daemon, so nothing reports its exit.
    if datapath.is_none() {
        ctx.step("a killed daemon is removed at once");
        let began = Instant::now();
        n2.kill()?;
        wait("a view without n2", || Ok(view_size(&n1)? == 1))?;
        ensure!(began.elapsed() < PROMPT, "{:?}", began.elapsed());
    }
    lab.down()
}
