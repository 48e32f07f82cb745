//! Ringbeat does no harm to a server's network. `nics/` runs on veth pairs, and `drivers/` on a guest's emulated NICs.

mod events;
mod setups;

use std::{
    net::UdpSocket,
    thread::sleep,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::{DatapathHook, DatapathReason, StoreState};
use ringbeat_lab::{Lab, LabSpec, Node, bench::failover::services::apply};

use self::setups::{Layout, Nic, Setup, ip};
use crate::{
    ALL, Ctx, Need, TIMEOUT, Test,
    support::{
        commands::shell,
        drivers::{driver_program, stdout},
        expect::{PATIENCE, all_up, client, cluster, link, wait},
        floating_ip::{holder, whole},
        node_config::{configure, restart},
        resources::LONG,
    },
};

const GUEST: &[Need] = &[Need::Root, Need::Bpf, Need::Daemon, Need::Machine, Need::Nics];

macro_rules! crossed {
    ($name:literal, $needs:expr, $nic:ident, $layout:ident) => {
        Test {
            name: $name,
            needs: $needs,
            timeout: LONG,
            run: |ctx| events::run(ctx, Setup(Nic::$nic, Layout::$layout)),
        }
    };
}

pub(super) const TESTS: &[Test] = &[
    Test { name: "nics/other_traffic_comes", needs: ALL, timeout: TIMEOUT, run: other_traffic_comes },
    Test { name: "nics/other_cluster", needs: ALL, timeout: TIMEOUT, run: other_cluster },
    Test { name: "nics/ipv6_address_gone", needs: ALL, timeout: TIMEOUT, run: ipv6_address_gone },
    Test { name: "drivers/saturated", needs: GUEST, timeout: LONG, run: saturated },
    crossed!("nics/dedicated", ALL, Veth, Dedicated),
    crossed!("nics/shared", ALL, Veth, Shared),
    crossed!("drivers/virtio_dedicated", GUEST, Virtio, Dedicated),
    crossed!("drivers/virtio_shared", GUEST, Virtio, Shared),
    crossed!("drivers/intel_dedicated", GUEST, Intel, Dedicated),
    crossed!("drivers/intel_shared", GUEST, Intel, Shared),
    crossed!("drivers/vmxnet3", GUEST, Vmxnet3, Dedicated),
    crossed!("drivers/jumbo", GUEST, Virtio, Jumbo),
    crossed!("drivers/bond", GUEST, Virtio, Bond),
    crossed!("drivers/vlan", GUEST, Intel, Vlan),
    crossed!("drivers/bridge", GUEST, Virtio, Bridge),
    crossed!("drivers/vrf", GUEST, Virtio, Vrf),
];

/// During `event` and shortly after it, n2 loses no peer, and the address stays.
fn undisturbed(lab: &Lab, event: impl FnOnce() -> Result<()>) -> Result<()> {
    whole(lab)?;
    let (n2, held) = (lab.node("n2")?, holder(lab)?);
    let since: u64 = client(&n2)?.stats()?.events_told;
    event()?;
    sleep(Duration::from_millis(500));
    let events = client(&n2)?.events(Some(since), None)?;
    let alarm = events.iter().find(|it| {
        matches!(
            it.kind.as_str(),
            "peer_down" | "ring_unreachable" | "quorum_lost" | "gate_opened" | "address_added"
        )
    });
    ensure!(alarm.is_none() && holder(lab)? == held, "n2 has reported {alarm:?}");
    Ok(())
}

fn other_traffic_comes(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, ctx.spec())?;
    let (n1, n2, n3) = (lab.node("n1")?, lab.node("n2")?, lab.node("n3")?);
    let uses_tc = |node: &Node<'_>, id: u8, reason: DatapathReason| {
        wait(reason.text(), || {
            let found = link(node, id)?.datapath;
            Ok((found.hook, found.reason) == (DatapathHook::Tc, reason)
                && driver_program(node, &format!("hb{id}"))?.is_none())
        })
    };
    undisturbed(&lab, || {
        ip(&n1, "route add default via 10.77.0.250")?;
        ip(&n2, "address add 192.0.2.2/24 dev hb0")?;
        ip(&n3, "route add ::/0 via fd77::250")?;
        uses_tc(&n1, 0, DatapathReason::DefaultRoute)?;
        uses_tc(&n2, 0, DatapathReason::OtherAddress)?;
        uses_tc(&n3, 0, DatapathReason::DefaultRoute)
    })?;
    for node in lab.nodes() {
        ensure!(link(&node, 1)?.datapath.hook == DatapathHook::Native, "the other link has changed too");
    }
    ctx.step("the next start remembers a route that comes late");
    ip(&n1, "route del default")?;
    restart(&n1)?;
    uses_tc(&n1, 0, DatapathReason::SharedBefore)?;
    ctx.step("a floating IP counts on the standbys too");
    wait("the store takes changes", || Ok(client(&n1)?.state(None)?.standing == StoreState::Settled))?;
    apply(
        &n1,
        "[cluster]\nstonith_enabled = false\n[[resource]]\nname = 'ip'\nkind = 'address'\nparameters = { address = '10.77.1.100/24' }\n",
    )?;
    lab.nodes().try_for_each(|node| uses_tc(&node, 1, DatapathReason::FloatingIp))?;
    lab.down()
}

/// The nodes of a second cluster, with the same port and ids, are containers on the heartbeat NICs of the first.
fn other_cluster(ctx: &mut Ctx) -> Result<()> {
    let spec = LabSpec { nodes: 2, links: 1, addresses: Vec::new(), ..ctx.spec() };
    let (hosts, guests) = (Lab::up(spec.clone())?, Lab::up(LabSpec { name: ctx.name("guests"), ..spec })?);
    configure(&hosts.node("n2")?, |text| text.replace("[cluster]\n", "[cluster]\ndatapath = 'tc'\n"))?;
    for (host, guest) in hosts.nodes().zip(guests.nodes()) {
        ip(&host, &format!("link add link hb0 name in0 netns {} type macvlan", guest.init()?.pid))?;
        ip(&guest, &format!("address add 192.0.2.{}/24 dev in0; link set in0 up", guest.id()?))?;
        configure(&guest, |text| text.replace("hb0", "in0").replace("10.77.0.", "192.0.2."))?;
    }
    for lab in [&hosts, &guests] {
        lab.start_all()?;
        all_up(lab)?;
    }
    for node in hosts.nodes().chain(guests.nodes()) {
        ensure!(
            link(&node, 0)?.drops["foreign"] == 0,
            "{} has dropped the other cluster's frames",
            node.name()
        );
    }
    let n1 = hosts.node("n1")?;
    n1.stop(PATIENCE)?;
    driver_program(&n1, "hb0")?.context("the stub is gone")?;
    shell(&n1, "ringbeatd --clear-pins")?;
    ensure!(driver_program(&n1, "hb0")?.is_none(), "the stub is left");
    guests.down()?;
    hosts.down()
}

fn ipv6_address_gone(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, LabSpec { links: 1, ipv6: true, datapath: Some("tc".to_owned()), ..ctx.spec() })?;
    whole(&lab)?;
    let node = lab.node(&holder(&lab)?)?;
    undisturbed(&lab, || {
        ip(&node, "address flush dev hb0 scope global")?;
        sleep(Duration::from_millis(1500));
        ip(&node, &format!("address add fd77::{}/64 dev hb0 nodad", node.id()?))
    })?;
    lab.down()
}

/// All nodes send twice what their links carry, into the queues that distributions use. Ordinary packets wait for 100 ms and more.
fn saturated(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, LabSpec { links: 1, datapath: Some("tc".to_owned()), ..ctx.spec() })?;
    for queue in ["pfifo_fast", "fq_codel"] {
        ctx.step(queue);
        let mut sockets: Vec<UdpSocket> = Vec::new();
        for node in lab.nodes() {
            stdout(&node, "tc qdisc replace dev hb0 root handle 1: tbf rate 5mbit burst 3000 limit 3000")?;
            stdout(&node, &format!("tc qdisc replace dev hb0 parent 1:1 {queue}"))?;
            ip(&node, "neighbour replace 10.77.0.99 lladdr 02:00:00:00:00:99 dev hb0")?;
            sockets.push(node.in_network(|| UdpSocket::bind("0.0.0.0:0"))??);
        }
        sockets.iter().try_for_each(|it| it.set_nonblocking(true))?;
        let n1 = lab.node("n1")?;
        undisturbed(&lab, || {
            let (began, mut refused) = (Instant::now(), 0);
            while began.elapsed() < Duration::from_secs(2) {
                refused +=
                    sockets.iter().filter(|it| it.send_to(&[0; 1400], "10.77.0.99:9").is_err()).count();
                sleep(Duration::from_millis(1));
            }
            ensure!(refused > 0, "the links were not saturated");
            Ok(())
        })?;
        let slowest_us: f64 = link(&n1, 0)?.peers[0].round_trip_us.max;
        ensure!(slowest_us < 15_000.0, "an answer took {slowest_us} µs");
    }
    lab.down()
}
