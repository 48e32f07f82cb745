//! `cluster setup`, `add-link`, `add-node` and `qualify` on ports without an address. Scripts stand in for ssh and systemctl.

use std::fs;

use anyhow::{Result, ensure};
use ringbeat_admin::ports::HostPorts;
use ringbeat_lab::{Lab, LabSpec};

use crate::{
    ALL, ALONE, Ctx, Test,
    support::{
        commands::{output, prints, shell},
        expect::{PATIENCE, all_up, link},
        floating_ip::LONG,
        holder_watch::Serving,
        node_config::hand_over,
        remote_hosts::{cluster, cluster_output, empty, prepare},
        wire::cable,
    },
};

pub(super) const TESTS: &[Test] = &[
    // `qualify` tests the fastest profiles on all nodes at once, in real-time threads that fill both cores.
    Test { name: "cabling/two_switches", needs: ALONE, timeout: LONG, run: two_switches },
    Test { name: "cabling/mesh", needs: ALONE, timeout: LONG, run: mesh },
    Test { name: "cabling/added_link", needs: ALL, timeout: LONG, run: added_link },
    Test { name: "cabling/ports_of_others", needs: ALL, timeout: LONG, run: ports_of_others },
];

const SETUP: &str = "setup lab n1 n2 n3 --timeout 2s";
const QUALIFY: &str = "qualify --duration 3s";

/// Nodes without files of Ringbeat, after `script` has run on each.
fn new_hosts(spec: LabSpec, script: &str) -> Result<Lab> {
    let lab = Lab::up(spec)?;
    prepare(&lab)?;
    for node in lab.nodes() {
        empty(&node.etc())?;
        empty(&node.var())?;
        shell(&node, script)?;
    }
    Ok(lab)
}

/// Moves ports of the switch to other bridges.
fn plug(lab: &Lab, cables: &[(&str, &str)]) -> Result<()> {
    for (port, bridge) in cables {
        shell(&lab.node("switch")?, &format!("ip link set {port} master {bridge}"))?;
    }
    Ok(())
}

fn two_switches(ctx: &mut Ctx) -> Result<()> {
    // hb2 has no address either, but a bridge uses it.
    let script = "set -e; for port in hb0 hb1 hb2; do ip address flush dev $port; done; ip link set hb1 down; \
                  ip link add guests up type bridge; ip link set hb2 master guests";
    let lab = new_hosts(LabSpec { links: 3, ..ctx.spec() }, script)?;
    let n2 = lab.node("n2")?;
    let state = || {
        output(
            &n2,
            "cat /sys/class/net/hb?/flags /sys/class/net/hb?/carrier_changes; ip -4 -o address; ls /etc/ringbeat",
        )
    };
    let before = state()?;
    ctx.step("a preview changes nothing, and a spare port on the LAN is no link");
    plug(&lab, &[("n2l0", "brs"), ("n3l0", "brs")])?;
    cluster(
        &lab,
        &format!("{SETUP} --check"),
        0,
        "hb0 on n2 is left out: it is on the same switch or VLAN as svc0",
    )?;
    plug(&lab, &[("n2l0", "br0"), ("n3l0", "br0")])?;
    cluster(&lab, &format!("{SETUP} --check"), 0, "not probed, because they are down")?;
    ensure!(state()? == before, "{before} became {}", state()?);

    ctx.step("the links follow crossed cables");
    plug(&lab, &[("n2l0", "br1"), ("n2l1", "br0")])?;
    cluster(&lab, &format!("{SETUP} --yes"), 0, "the cables in hb0 and hb1 on n2 are crossed")?;
    let interfaces = [link(&n2, 0)?.interface, link(&n2, 1)?.interface, link(&n2, 2)?.interface];
    ensure!(interfaces == ["hb1", "hb0", "svc0"] && link(&n2, 3).is_err(), "{interfaces:?}");
    all_up(&lab)?;
    let before = state()?;
    cluster(&lab, SETUP, 0, "is running and has quorum")?;
    ensure!(state()? == before, "a second setup has changed {before} to {}", state()?);
    cluster(&lab, QUALIFY, 0, "The links are qualified")?;

    ctx.step("cables are crossed later");
    plug(&lab, &[("n1l0", "br1"), ("n1l1", "br0")])?;
    cluster(&lab, QUALIFY, 5, "crossed cable: hb0 on n1 belongs to link 0, and leads to link 1 of n2, n3")?;

    ctx.step("both links are on one switch");
    plug(&lab, &[("n1l0", "br0"), ("n2l0", "br0"), ("n3l1", "br0")])?;
    // Whether the links also fail depends on which port has answered ARP.
    let (_, said) = cluster_output(&lab, QUALIFY)?;
    ensure!(said.contains("links 0 and 1 share a segment") && !said.contains("crossed"), "{said}");
    lab.down()
}

fn mesh(ctx: &mut Ctx) -> Result<()> {
    let lab = new_hosts(LabSpec { links: 1, ..ctx.spec() }, "ip link delete hb0")?;
    for (one, other) in [("n1", "n2"), ("n2", "n3"), ("n1", "n3")] {
        cable(&lab.node(one)?, &lab.node(other)?)?;
    }
    ctx.step("the kernel's own IPv6 packets do not make a port used");
    let chatter = "echo 1 >/proc/sys/net/ipv6/conf/to-n1/disable_ipv6; echo 0 >/proc/sys/net/ipv6/conf/to-n1/disable_ipv6";
    let script =
        format!("(for _ in $(seq 20); do {chatter}; sleep 0.05; done) & ringbeatd --list-ports; wait");
    let listed: HostPorts = serde_json::from_str(&output(&lab.node("n2")?, &script)?)?;
    ensure!(listed.port("to-n1").is_some_and(|port| port.is_unused), "{listed:?}");
    cluster(&lab, &format!("{SETUP} --yes"), 0, "link 0: unused ports on a mesh of direct cables")?;
    let n1 = lab.node("n1")?;
    ensure!(link(&n1, 0)?.interface == "to-n2,to-n3", "{:?}", link(&n1, 0)?);
    all_up(&lab)?;
    cluster(&lab, QUALIFY, 0, "The links are qualified")?;
    ctx.step("a port that was down needs no route by hand");
    shell(&n1, "ip link set to-n2 down")?;
    cluster(&lab, QUALIFY, 5, "to-n2")?;
    shell(&n1, "ip link set to-n2 up")?;
    all_up(&lab)?;
    lab.down()
}

fn added_link(ctx: &mut Ctx) -> Result<()> {
    let serving = Serving::start(ctx, 4)?;
    let lab = &serving.lab;
    prepare(lab)?;
    for node in lab.nodes() {
        shell(&node, "ip address flush dev hb1")?;
    }
    let n3 = lab.node("n3")?;
    let file = || fs::read_to_string(n3.etc().join("ringbeat.toml"));
    let has_address = || anyhow::Ok(output(&n3, "ip -4 -o address show dev hb1")?.contains("inet 198.1"));
    let before = file()?;
    cluster(lab, "add-link --check", 0, "link 1: unused ports on a switch")?;
    ensure!(file()? == before && !has_address()?, "the preview has changed n3");
    cluster(lab, "add-link --yes", 0, "Link 1 is up")?;
    cluster(lab, "add-link --yes", 1, "no unused ports")?;

    ctx.step("a new node's port is found");
    cluster(lab, "add-node n4 --yes", 0, "now has the nodes n1, n2, n3, n4")?;
    all_up(lab)?;

    ctx.step("the address outlasts a network restart and a graceful restart, and goes with a clean stop");
    shell(&n3, "ip address flush dev hb1")?;
    crate::support::expect::wait("the address is back", has_address)?;
    hand_over(&n3)?;
    prints(&n3, "mon -1", &["OK: "])?;
    serving.is_undisturbed()?;
    n3.stop(PATIENCE)?;
    ensure!(!has_address()?, "the address is left");
    serving.judge()
}

fn ports_of_others(ctx: &mut Ctx) -> Result<()> {
    let script = "set -e; for port in hb0 hb1 hb2; do ip address flush dev $port; done";
    let lab = new_hosts(LabSpec { links: 3, ..ctx.spec() }, script)?;
    let (n1, switch) = (lab.node("n1")?, lab.node("switch")?);

    ctx.step("a silent container has a macvlan on a port");
    let script = "set -e; unshare --net sleep 60 >/dev/null 2>&1 & sleep 0.3; \
                  ip link add link hb0 name inside netns $! type macvlan mode passthru nopromisc; \
                  nsenter -t $! -n sh -c 'echo 1 >/proc/sys/net/ipv6/conf/inside/disable_ipv6; ip link set inside up'; \
                  ringbeatd --list-ports; nsenter -t $! -n ip link delete inside; kill $!";
    let listed: HostPorts = serde_json::from_str(&output(&n1, script)?)?;
    let unused = ["hb0", "hb1"].map(|name| listed.port(name).map(|port| port.is_unused));
    ensure!(unused == [Some(false), Some(true)], "{listed:?}");

    ctx.step("one port has no cable, and one switch has another host");
    shell(&switch, "ip link set n2l2 down")?;
    shell(
        &switch,
        "ip address add 192.0.2.1/24 dev br1; setsid -f ping -qi 0.2 -w 60 192.0.2.2 >/dev/null 2>&1",
    )?;
    let (_, said) = cluster_output(&lab, &format!("{SETUP} --check"))?;
    ensure!(said.contains("no carrier on hb2 on n2;"), "{said}");
    ensure!(
        said.matches("other hosts").count() == 1 && said.contains("hb1 on n3 are on a network with"),
        "{said}"
    );
    lab.down()
}
