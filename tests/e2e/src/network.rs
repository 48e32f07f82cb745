//! Networks as users have them: interfaces that come late or change, XDP that does not work, one NIC, and one file for
//! nodes that differ.

use std::{fs, time::Duration};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::{Mode, RingState};
use ringbeat_lab::{Lab, LabSpec, Node, StartOptions, bench::failover::services::apply, web};

use crate::{
    ALL, Broken, Ctx, TIMEOUT, Test,
    support::{
        commands::{command, shell},
        expect::{PATIENCE, all_up, client, cluster, edge, link, status, wait, wait_for},
        floating_ip::{ADDRESS, whole},
        node_config::configure,
        resources::{answers, is_at_rest},
    },
};

macro_rules! test {
    ($run:ident) => {
        Test { name: concat!("network/", stringify!($run)), needs: ALL, timeout: TIMEOUT, run: $run }
    };
}

pub(super) const TESTS: &[Test] = &[
    test!(interface_comes_late),
    test!(interface_made_anew),
    test!(interface_changes),
    test!(sockets_follow_an_interface),
    test!(lost_answers_fall_back),
    test!(missed_frames_are_relayed),
    test!(older_kernels_relay_too),
    test!(address_moves_to_a_bridge),
    test!(new_mac_is_announced),
    test!(own_address_outlasts_the_floating_ip),
    test!(one_interface),
    test!(names_differ),
    test!(host_names),
    test!(other_subnets),
    test!(one_node),
];

/// How soon a link is taken up.
const TAKE_UP: Duration = Duration::from_secs(2);
/// Moves link 0 of n2 onto a bridge, which can be deleted and made again.
const BRIDGE: &str =
    "ip link add hb0 up type bridge && ip link set port0 master hb0 && ip address add 10.77.0.2/24 dev hb0";
const AS_PORT: &str = "ip link set hb0 down && ip address flush dev hb0 && ip link set hb0 name port0 up";

fn one_link(ctx: &Ctx) -> LabSpec {
    LabSpec { links: 1, ..ctx.spec() }
}

/// A file for three nodes with these addresses; `link` and `more` are added to the link's table and to the end.
fn file(link: &str, addresses: [&str; 3], more: &str) -> String {
    let node =
        |(id, address)| format!("[[node]]\nid = {id}\nname = \"n{id}\"\naddresses = [\"{address}\"]\n");
    let nodes: String = (1..).zip(addresses).map(node).collect();
    format!("[cluster]\nname = \"lab\"\n[[link]]\nid = 0\n{link}\n{nodes}{more}")
}

/// Waits until n1's probes to `peer` are answered on link 0, and all nodes share a ring.
fn is_answered(lab: &Lab, peer: &str) -> Result<()> {
    let n1 = lab.node("n1")?;
    let before = edge(&n1, 0, peer)?.answered;
    wait(&format!("{peer} answers"), || Ok(edge(&n1, 0, peer)?.answered > before + 20))?;
    whole(lab)?;
    wait("the ring is operational", || {
        let all = lab.nodes().map(|node| status(&node)).collect::<Result<Vec<_>>>()?;
        Ok(all.iter().all(|it| {
            it.ring.state == RingState::Operational
                && Some(it.ring.epoch) == it.view.as_ref().map(|it| it.epoch)
        }))
    })
}

fn is_taken_up(node: &Node<'_>, interface: &str) -> Result<()> {
    wait_for(TAKE_UP, &format!("link 0 is up on {interface}"), || {
        let link = link(node, 0)?;
        Ok(link.state.name() == "up" && link.interface == interface)
    })
}

/// The web shop, with an address that names no interface.
fn serve_shop(lab: &Lab) -> Result<String> {
    apply(&lab.node("n1")?, &web::shop()?.replace(", interface = \"svc0\"", ""))?;
    wait("the service answers", || Ok(answers(lab)?.is_some()))?;
    answers(lab)?.context("a node answers")
}

fn interface_comes_late(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(one_link(ctx))?;
    let n2 = lab.node("n2")?;
    shell(&n2, AS_PORT)?;
    lab.start_all()?;
    let down = link(&n2, 0)?;
    ensure!(down.reason.as_deref() == Some("no such interface") && down.ifindex == 0, "{down:?}");
    shell(&n2, "ip link add hb0 up type bridge && ip link set port0 master hb0")?;
    wait("the address is missed", || {
        Ok(link(&n2, 0)?.reason.is_some_and(|why| why.contains("address 10.77.0.2")))
    })?;
    shell(&n2, "ip address add 10.77.0.2/24 dev hb0")?;
    is_taken_up(&n2, "hb0")?;
    is_answered(&lab, "n2")?;
    lab.down()
}

fn made_anew(ctx: &Ctx, spec: LabSpec, mode: Mode) -> Result<()> {
    let lab = Lab::up(spec)?;
    let n2 = lab.node("n2")?;
    shell(&n2, &format!("{AS_PORT} && {BRIDGE}"))?;
    lab.start_all()?;
    is_answered(&lab, "n2")?;
    for pause in ["0.3", "0"] {
        ctx.step(&format!("made anew after {pause} s"));
        let before = link(&n2, 0)?.ifindex;
        shell(&n2, &format!("ip link del hb0 && sleep {pause} && {BRIDGE}"))?;
        wait_for(TAKE_UP, "the new interface is used", || Ok(![0, before].contains(&link(&n2, 0)?.ifindex)))?;
        is_answered(&lab, "n2")?;
        ensure!(link(&n2, 0)?.mode == mode, "{:?}", link(&n2, 0)?);
    }
    wait("the address answers", || crate::support::floating_ip::answers(&lab.client(), ADDRESS))?;
    lab.down()
}

fn interface_made_anew(ctx: &mut Ctx) -> Result<()> {
    made_anew(ctx, one_link(ctx), Mode::Generic)
}

fn sockets_follow_an_interface(ctx: &mut Ctx) -> Result<()> {
    made_anew(ctx, LabSpec { datapath: Some("socket".to_owned()), ..one_link(ctx) }, Mode::Socket)
}

fn interface_changes(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, one_link(ctx))?;
    let n2 = lab.node("n2")?;
    for change in [
        "ip link set hb0 address 02:00:00:00:00:99",
        "ip link set hb0 mtu 1400",
        "ip link set hb0 mtu 3000",
        "ip address del 10.77.0.2/24 dev hb0 && sleep 0.2 && ip address add 10.77.0.2/24 dev hb0",
        "ip link set hb0 down && ip link set hb0 name beat up",
    ] {
        ctx.step(change);
        shell(&n2, change)?;
        is_taken_up(&n2, if change.contains("beat") { "beat" } else { "hb0" })?;
        is_answered(&lab, "n2")?;
        wait("XDP is native", || Ok(link(&n2, 0)?.mode == Mode::Native))?;
    }
    lab.down()
}

fn repairs(node: &Node<'_>) -> Result<Vec<String>> {
    let events = client(node)?.events(None, None)?.into_iter();
    Ok(events.filter(|event| event.kind == "link_datapath").filter_map(|event| event.text).collect())
}

/// A veth drops what native XDP sends back unless its other end has a program, too.
fn lost_answers_fall_back(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, one_link(ctx))?;
    let n2 = lab.node("n2")?;
    fs::remove_file(lab.node("switch")?.root()?.join("sys/fs/bpf/lab/links/n2l0-xdp"))?;
    wait("n2 falls back", || Ok(link(&n2, 0)?.mode == Mode::Generic))?;
    is_answered(&lab, "n2")?;
    let said = repairs(&n2)?;
    ensure!(said == ["XDP replies do not reach the peers; changed to: tc"], "{said:?}");
    ensure!(
        link(&n2, 0)?.fallback.is_some_and(|why| why.contains("do not reach")),
        "the link does not say why"
    );
    ensure!(link(&lab.node("n1")?, 0)?.mode == Mode::Native, "a healthy node has fallen back");
    lab.down()
}

/// XDP passes the frames on to the socket, as with a driver that has lost its program. Here attaching again does not help, so
/// the link ends up on the socket.
fn missed_frames_are_relayed(ctx: &mut Ctx) -> Result<()> {
    relays(ctx, ctx.spec())
}

fn older_kernels_relay_too(ctx: &mut Ctx) -> Result<()> {
    relays(ctx, LabSpec { without: "xdp_frags,bpf_timer".to_owned(), ..ctx.spec() })
}

fn relays(ctx: &Ctx, spec: LabSpec) -> Result<()> {
    let lab = cluster(ctx, spec)?;
    let n2 = lab.node("n2")?;
    let ifindex = link(&n2, 0)?.ifindex;
    // XDP ignores frames on an interface that the table does not name. The daemon keeps correcting the table.
    let pin = n2.root()?.join("sys/fs/bpf/ringbeat-lab/abi2/LINKS");
    let table = aya::maps::MapData::from_pin(pin)?;
    let words = ringbeat_lab::sys::memory::SharedWords::map(std::os::fd::AsFd::as_fd(table.fd()), 2)?;
    let hide = || words.words()[0].fetch_and(!u64::from(u32::MAX), std::sync::atomic::Ordering::SeqCst);
    wait("n2 gives XDP up", || {
        hide();
        Ok(link(&n2, 0)?.mode == Mode::Socket)
    })?;
    let said = repairs(&n2)?.join("\n");
    ensure!(
        said.contains("attached again: native")
            && said.contains("changed to: generic")
            && said.contains("changed to: tc"),
        "{said}"
    );
    ensure!(
        link(&n2, 0)?.ifindex == ifindex && link(&n2, 1)?.mode == Mode::Native,
        "the other link has changed"
    );
    is_answered(&lab, "n2")?;
    ensure!(status(&n2)?.warnings.iter().any(|it| it.contains("link 0 uses a plain socket")), "no warning");
    lab.down()
}

fn address_moves_to_a_bridge(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, one_link(ctx))?;
    let n2 = lab.node("n2")?;
    shell(&n2, "ip link add br0 up type bridge && ip link set hb0 master br0 && ip address flush dev hb0")?;
    shell(&n2, "ip address add 10.77.0.2/24 dev br0")?;
    is_taken_up(&n2, "br0")?;
    is_answered(&lab, "n2")?;
    lab.down()
}

fn new_mac_is_announced(ctx: &mut Ctx) -> Result<()> {
    const MAC: &str = "02:00:00:00:00:99";
    let lab = cluster(ctx, one_link(ctx))?;
    whole(&lab)?;
    let (holder, client) = (lab.node(&crate::support::floating_ip::holder(&lab)?)?, lab.client());
    // Until the announcements of the first takeover are over. No traffic follows, so the client does not ask by itself.
    std::thread::sleep(Duration::from_millis(3200));
    shell(&client, &format!("ip neighbour replace {ADDRESS} lladdr 02:00:00:00:00:98 dev svc0 nud stale"))?;
    shell(&holder, &format!("ip link set svc0 address {MAC}"))?;
    wait("the client has the new MAC address", || {
        Ok(String::from_utf8_lossy(&client.output("ip", &["neighbour", "show", ADDRESS])?.stdout)
            .contains(MAC))
    })?;
    lab.down()
}

/// The own address is added after the floating IP, as by DHCP, and so is the secondary one.
fn own_address_outlasts_the_floating_ip(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, one_link(ctx))?;
    whole(&lab)?;
    let holder = lab.node(&crate::support::floating_ip::holder(&lab)?)?;
    let own = format!("10.78.0.{}/24", holder.id()?);
    let promote = |value| {
        format!("for it in all svc0; do echo {value} > /proc/sys/net/ipv4/conf/$it/promote_secondaries; done")
    };
    shell(
        &holder,
        &format!(
            "{}; ip address del {own} dev svc0; {}; ip address add {own} dev svc0",
            promote(1),
            promote(0)
        ),
    )?;
    holder.stop(PATIENCE)?;
    let left =
        String::from_utf8_lossy(&holder.output("ip", &["address", "show", "svc0"])?.stdout).into_owned();
    ensure!(left.contains(&own) && !left.contains(ADDRESS), Broken(left));
    lab.down()
}

/// Heartbeats and both kinds of floating IP on the clients' network.
fn one_interface(ctx: &mut Ctx) -> Result<()> {
    let floating = format!("[[address]]\naddress = \"{ADDRESS}/24\"\ninterface = \"svc0\"\n");
    let text = file("interface = \"svc0\"", ["10.78.0.1", "10.78.0.2", "10.78.0.3"], &floating);
    let lab = cluster(ctx, LabSpec { config: Some(text), ..one_link(ctx) })?;
    let held = serve_shop(&lab)?;
    wait("the file's address answers", || crate::support::floating_ip::answers(&lab.client(), ADDRESS))?;
    lab.crash(&held)?;
    wait("another node serves", || Ok(answers(&lab)?.is_some_and(|node| node != held)))?;
    wait("the file's address answers", || crate::support::floating_ip::answers(&lab.client(), ADDRESS))?;
    lab.down()
}

/// n3 has other interface names and a full host name, and the file is the same for all.
fn names_differ(ctx: &mut Ctx) -> Result<()> {
    let floating = format!("[[address]]\naddress = \"{ADDRESS}/24\"\n");
    let text = file("", ["10.77.0.1", "10.77.0.2", "10.77.0.3"], &floating);
    let lab = Lab::up(LabSpec { config: Some(text), ..one_link(ctx) })?;
    let n3 = lab.node("n3")?;
    for (old, new) in [("hb0", "ens19"), ("svc0", "ens18")] {
        shell(&n3, &format!("ip link set {old} down && ip link set {old} name {new} up"))?;
    }
    shell(&n3, "echo n3.example.net > /proc/sys/kernel/hostname")?;
    lab.start_all()?;
    is_answered(&lab, "n3")?;
    ensure!(
        link(&n3, 0)?.interface == "ens19" && status(&n3)?.addresses[0].interface == "ens18",
        "{:?}",
        status(&n3)?
    );
    serve_shop(&lab)?;
    wait("the file's address answers", || crate::support::floating_ip::answers(&lab.client(), ADDRESS))?;
    let (code, said) = command(&n3, &["resource", "move", "shop", "n3", "--wait=10s"])?;
    ensure!(code == 0, "{said}");
    wait("n3 serves", || Ok(answers(&lab)?.as_deref() == Some("n3.example.net")))?;
    let (code, said) = command(&n3, &["resource", "add", "far", "address", "address=192.0.2.9/24"])?;
    ensure!(code != 0 && said.contains("no interface is in the network of 192.0.2.9"), "{code}: {said}");
    lab.down()
}

/// Names come from a hosts file alone, so that no query leaves the node.
fn set_hosts(node: &Node<'_>, hosts: &str) -> Result<()> {
    Ok(fs::write(node.etc().join("hosts"), hosts)?)
}

fn host_names(ctx: &mut Ctx) -> Result<()> {
    let text = file("", ["beat1.test", "beat2.test", "beat3.test"], "");
    let lab = Lab::up(LabSpec { config: Some(text), ..one_link(ctx) })?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let hosts = "10.77.0.1 beat1.test\n10.77.0.2 beat2.test\n10.77.0.3 beat3.test\n";
    for node in lab.nodes() {
        set_hosts(&node, if node.name() == "n2" { "" } else { hosts })?;
        fs::write(node.etc().join("nsswitch.conf"), "hosts: files\n")?;
        shell(&node, "for it in hosts nsswitch.conf; do mount --bind /etc/ringbeat/$it /etc/$it; done")?;
    }
    lab.start_all()?;
    ensure!(
        link(&n2, 0)?.reason.is_some_and(|why| why.contains("beat2.test has not been resolved")),
        "no reason"
    );
    set_hosts(&n2, hosts)?;
    is_taken_up(&n2, "hb0")?;
    is_answered(&lab, "n2")?;

    ctx.step("the last answers outlast an outage and a restart");
    set_hosts(&n2, "")?;
    n2.stop(PATIENCE)?;
    wait("n1 misses n2", || Ok(status(&n1)?.peers_up == 1))?;
    n2.start(&StartOptions::default())?;
    all_up(&lab)?;
    is_answered(&lab, "n2")?;
    lab.down()
}

/// n3 is behind a router, and has its address on the loopback interface as routed hosts do.
fn other_subnets(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(ctx.spec())?;
    let (n3, router) = (lab.node("n3")?, lab.client());
    for node in lab.nodes() {
        configure(&node, |_| file("", ["10.78.0.1", "10.78.0.2", "10.79.0.3"], ""))?;
        shell(&node, "ip route add 10.79.0.3 via 10.78.0.250 2>/dev/null; true")?;
    }
    shell(&n3, "ip route del 10.79.0.3; ip address add 10.79.0.3/32 dev lo")?;
    shell(&router, "ip route add 10.79.0.3 via 10.78.0.3 && echo 1 > /proc/sys/net/ipv4/ip_forward")?;
    lab.start_all()?;
    is_answered(&lab, "n3")?;
    let routed = link(&n3, 0)?;
    ensure!(routed.mode == Mode::Socket && routed.interface == "lo", "{routed:?}");
    ensure!(status(&n3)?.lease.valid, "a link without XDP gives no lease");
    lab.down()
}

fn one_node(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(LabSpec { nodes: 1, ..one_link(ctx) })?;
    let n1 = lab.node("n1")?;
    wait("the file's address answers", || crate::support::floating_ip::answers(&lab.client(), ADDRESS))?;
    serve_shop(&lab)?;
    ensure!(
        command(&n1, &["status"])?.0 == 0 && status(&n1)?.state.name() == "running",
        "{:?}",
        status(&n1)?
    );
    n1.stop(PATIENCE)?;
    ensure!(answers(&lab)?.is_none(), Broken("it serves without a daemon".to_owned()));
    n1.start(&StartOptions::default())?;
    wait("it serves again", || Ok(is_at_rest(&n1)? && answers(&lab)?.is_some()))?;
    lab.down()
}
