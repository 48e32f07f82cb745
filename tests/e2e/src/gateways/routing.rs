//! Routes and rules, one link-local address on two links, a virtual MAC address, and direct routing.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use ringbeat_lab::{Cut, Node};

use super::{ADDRESS, BARE, apply, cluster, has, prefers_n1, resource, shows, start, stays};
use crate::{
    Broken, Ctx,
    support::{
        commands::{output, shell},
        expect::{PATIENCE, status, wait},
        floating_ip::{answers, whole},
        node_config::hand_over,
        resources::is_at_rest,
    },
};

const MAC: &str = "00:00:5e:00:01:33";

fn pings(from: &Node<'_>, address: &str) -> bool {
    shell(from, &format!("ping -n -c 1 -W 0.5 {address}")).is_ok()
}

pub(super) fn routes_and_rules(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 2)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    shell(&n1, "ip route add fd99::/64 dev svc0; ip rule add from 10.9.0.0/24 table 7 priority 16384")?;
    let more = ", routes = ['default via 10.99.0.1 table 7', 'fd99::/64 dev svc0 mtu 1300'], \
                rules = ['from 10.9.0.0/24 to 10.8.0.0/16 table 7', 'from 10.9.0.0/24 table 7', \
                'not to fd00::/8 fwmark 0x1/0xf iif eth9 priority 40000 prohibit']";
    apply(&n1, &(resource("ip", ADDRESS, more) + &prefers_n1("ip")))?;
    shows(&n2, 1, "cannot add the route")?;
    shell(&n1, "ip route add 10.99.0.0/24 dev svc0")?;
    shows(&n2, 1, "collides")?;
    shell(&n1, "ip route del fd99::/64 dev svc0")?;
    // Only the last warning remains: two nodes without a witness cannot fail over.
    shows(&n2, 1, "resources running\n  * if n1 fails")?;

    let rules =
        |node: &Node<'_>| output(node, "ip rule; ip -6 rule").map(|it| it.matches("proto 114").count());
    hand_over(&n1)?;
    stays(1, "each rule is there once", || Ok(rules(&n1)? == 3))?;
    n1.kill()?;
    wait("n2 has the rules", || Ok(rules(&n2)? == 3))?;
    wait("n1 is in standby", || Ok(shell(&n2, "ringbeat node standby n1").is_ok()))?;
    start(&n1)?;
    wait("n1 deletes its rules", || Ok(rules(&n1)? == 0))?;
    shell(&n1, "ip rule | grep 10.9.0.0")?;
    lab.down()
}

pub(super) fn link_local(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3)?;
    let (n1, n2, n3) = (lab.node("n1")?, lab.node("n2")?, lab.node("n3")?);
    shell(&n3, "for link in svc0 hb1; do ip address add fe80::33/64 dev $link nodad; done")?;
    let inner = resource("inner", "fe80::1/64", "").replace("svc0", "hb1") + &prefers_n1("inner");
    let standby = "[[node]]\nname = 'n3'\nstandby = true\n";
    apply(
        &n1,
        &(resource("outer", "fe80::1/64", ", hot_standby = true") + &prefers_n1("outer") + &inner + standby),
    )?;
    let links =
        |node: &Node<'_>| output(node, "ip -o address show to fe80::1 | cut -d' ' -f2 | sort | xargs");
    let serve = |on_n1: &str, on_n2: &str| {
        wait(&format!("n1 has it on {on_n1:?} and n2 on {on_n2:?}"), || {
            let is_placed = links(&n1)?.trim() == on_n1 && links(&n2)?.trim() == on_n2;
            Ok(is_placed && pings(&n3, "fe80::1%svc0") && pings(&n3, "fe80::1%hb1") && is_at_rest(&n1)?)
        })
    };
    serve("hb1 svc0", "")?;
    hand_over(&n1)?;
    serve("hb1 svc0", "")?;
    ensure!(
        output(&n2, "ringbeat events")?.matches("resource_started").count() == 2,
        "the restart has restarted one"
    );
    shell(&n1, "ringbeat resource move inner n2")?;
    serve("svc0", "hb1")?;

    ctx.step("an isolated holder is silent, and gets only its own back");
    lab.cut(&Cut::node("n1").link(0))?;
    lab.cut(&Cut::node("n1").link(1))?;
    wait("n2 has both", || Ok(links(&n2)?.trim() == "hb1 svc0"))?;
    ensure!(!pings(&n1, "-I fe80::1%svc0 fe80::33%svc0"), Broken("n1 sends without a lease".to_owned()));
    lab.heal(None)?;
    serve("svc0", "hb1")?;
    n1.stop(PATIENCE)?;
    ensure!(links(&n1)?.trim().is_empty(), "the address was left behind");
    lab.down()
}

pub(super) fn virtual_mac(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3)?;
    let (n1, client) = (lab.node("n1")?, lab.client());
    shell(
        &client,
        &format!("ip address replace fd78::fa/64 dev svc0 nodad; ip route add 10.99.0.1 via {BARE}"),
    )?;
    lab.nodes().try_for_each(|node| shell(&node, "ip address add 10.99.0.1/32 dev lo"))?;
    // The successors have it on a bridge, which learns the MAC address from the first holder.
    let bridge = "ip link set svc0 down; ip address flush svc0; ip link set svc0 name port0; \
                  ip link add svc0 up type bridge mcast_snooping 0; ip link set port0 master svc0 up";
    lab.nodes().skip(1).try_for_each(|node| shell(&node, bridge))?;
    let mac = format!(", mac = '{MAC}'");
    let both = resource("four", ADDRESS, &mac) + &resource("six", "fd78::100/64", &mac) + &prefers_n1("both");
    apply(
        &n1,
        &format!("no_quorum_policy = 'freeze'\n{both}[[group]]\nname = 'both'\nmembers = ['four', 'six']"),
    )?;
    let all_answer =
        || [BARE, "fd78::100", "10.99.0.1"].iter().try_for_each(|it| wait(it, || answers(&client, it)));
    let learn = || {
        shell(&client, "ip neighbour flush dev svc0")?;
        all_answer()?;
        let known = output(&client, "ip neighbour")?;
        ensure!(known.matches(MAC).count() == 2, "{known}");
        Ok(())
    };
    learn()?;
    hand_over(&n1)?;
    learn()?;
    whole(&lab)?;
    shell(&n1, &format!("bridge fdb show dev svc0 | grep {MAC}"))?;

    ctx.step("a neighbour that ignores announcements follows the failover");
    shell(
        &client,
        &format!(
            "for ip in {BARE} fd78::100; do ip neighbour replace $ip lladdr {MAC} dev svc0 nud permanent; done"
        ),
    )?;
    lab.cut(&Cut::node("n1"))?;
    wait("n1 has no lease", || Ok(!status(&n1)?.lease.valid))?;
    all_answer()?;

    ctx.step("without a lease, no frame has that source");
    lab.cut(&Cut::node("n2"))?;
    lab.nodes().try_for_each(|node| wait("no node has a lease", || Ok(!status(&node)?.lease.valid)))?;
    let wire = client.packets("svc0")?;
    wire.set_patience(Duration::from_millis(50))?;
    ensure!(has(&n1)? && !answers(&client, "10.99.0.1")?, "a node routes without a lease");
    shell(&client, "ip neighbour flush dev svc0 nud all")?;
    ensure!(!answers(&client, BARE)? && !answers(&client, "fd78::100")?, "a node answers");
    let (end, mut buffer) = (Instant::now() + Duration::from_secs(1), [0; 256]);
    while Instant::now() < end {
        let is_from_it = wire.recv(&mut buffer).is_ok_and(|frame| frame[6..12] == [0, 0, 0x5e, 0, 1, 0x33]);
        ensure!(!is_from_it, Broken("a frame from the virtual MAC address".to_owned()));
    }
    lab.down()
}

/// Each node is also a server behind the load balancer, with the address on `lo`.
pub(super) fn direct_routing(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 2)?;
    let (n1, n2, client) = (lab.node("n1")?, lab.node("n2")?, lab.client());
    let server = format!(
        "cd /proc/sys/net/ipv4/conf/all; echo 1 >arp_ignore; echo 2 >arp_announce; ip address add {BARE}/32 dev lo"
    );
    lab.nodes().try_for_each(|node| shell(&node, &server))?;
    apply(&n1, &(resource("ip", ADDRESS, "") + &prefers_n1("ip")))?;
    wait("n1 serves", || Ok(has(&n1)? && answers(&client, BARE)?))?;
    shell(&n1, "ringbeat resource move ip n2")?;
    wait("n2 serves", || Ok(has(&n2)? && !has(&n1)?))?;
    shell(&client, &format!("ip route add {BARE} via {}", n1.service_address()?))?;
    wait("the former holder answers what is passed on to it", || answers(&client, BARE))?;
    for node in [n1, n2] {
        node.stop(PATIENCE)?;
        shell(&node, &format!("ip address show lo | grep {BARE}"))?;
    }
    lab.down()
}
