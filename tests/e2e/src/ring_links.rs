//! The ring's links, end to end: what paths carry, and which link is taken.

use std::{
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_client::Client;
use ringbeat_cluster::limits::PATH_BASE;
use ringbeat_control::RingLink;
use ringbeat_lab::{Cut, Lab, LabSpec, Node, StartOptions};

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        expect::{all_up, status, wait},
        floating_ip::LONG,
        process_groups::{GROUP, NODES, PATIENCE, joined, members, message, of, turns},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "ring/path_mtu", needs: ALL, timeout: LONG, run: |ctx| path_mtu(ctx, false) },
    Test { name: "ring/path_mtu_ipv6", needs: ALL, timeout: LONG, run: |ctx| path_mtu(ctx, true) },
    Test { name: "ring/priorities", needs: ALL, timeout: LONG, run: priorities },
    Test { name: "ring/in_turns", needs: ALL, timeout: LONG, run: in_turns },
    Test { name: "ring/multicast", needs: ALL, timeout: LONG, run: |ctx| multicast(ctx, false) },
    Test { name: "ring/multicast_ipv6", needs: ALL, timeout: LONG, run: |ctx| multicast(ctx, true) },
];

/// All frames of what has been sent have been read from the wire by then; heartbeats never end.
const CAUGHT_UP: Duration = Duration::from_millis(500);
/// Of 50 frames a socket on the wire sees so many at the least: it has no room for all, with heartbeats and tokens between them.
const SEEN: usize = 10;
/// A switch lets pass what is longer by a VLAN tag.
const TAG: u64 = 4;

fn set_mtu(node: &Node<'_>, interface: &str, mtu: u64) -> Result<()> {
    let set = node.output("ip", &["link", "set", interface, "mtu", &mtu.to_string()])?;
    ensure!(set.status.success(), "{}", String::from_utf8_lossy(&set.stderr));
    Ok(())
}

fn ring_link(lab: &Lab, name: &str, id: u8) -> Result<RingLink> {
    let links = status(&lab.node(name)?)?.ring.links;
    links
        .into_iter()
        .find(|link| link.link == id)
        .with_context(|| format!("no link {id} in the ring of {name}"))
}

/// Sends long messages until it is so, and looks at each: none may be lost, however the paths are.
fn stream(one: &mut Client, two: &mut Client, what: &str, is: impl Fn() -> Result<bool>) -> Result<()> {
    let end = Instant::now() + PATIENCE;
    let mut number = 0u32;
    while !is()? {
        ensure!(Instant::now() < end, "not within {PATIENCE:?}: {what}");
        for _ in 0..20 {
            let mut bytes = vec![number as u8; 9000];
            bytes[..4].copy_from_slice(&number.to_le_bytes());
            one.send(GROUP, &bytes)?;
            for member in [&mut *two, &mut *one] {
                let is_next = message(member)?.1 == bytes;
                ensure!(is_next, Broken(format!("{what}: message {number} is not the next")));
            }
            number += 1;
        }
    }
    Ok(())
}

/// Longer frames as soon as all paths carry them; shorter ones when a switch between them does not, without a word from it.
fn path_mtu(ctx: &mut Ctx, ipv6: bool) -> Result<()> {
    let lab = of(ctx, LabSpec { ipv6, ..ctx.spec() })?;
    let switch = lab.node("switch")?;
    let (mut one, mut two) = (joined(&lab.node("n1")?)?, joined(&lab.node("n2")?)?);
    members(&mut one, 2)?;
    members(&mut two, 2)?;
    let all_have = |least: u64, most: u64| {
        let mtus = NODES.iter().map(|name| Ok(ring_link(&lab, name, 0)?.mtu)).collect::<Result<Vec<_>>>()?;
        Ok(mtus.iter().all(|mtu| (least..=most).contains(mtu)))
    };
    stream(&mut one, &mut two, "packets of 1500 bytes", || all_have(1500, 1500))?;
    let short = status(&lab.node("n1")?)?.ring.payload;
    ctx.step("all interfaces carry more");
    for name in NODES {
        set_mtu(&switch, &format!("{name}l0"), 3000)?;
    }
    for name in NODES {
        set_mtu(&lab.node(name)?, "hb0", 3000)?;
    }
    stream(&mut one, &mut two, "packets of 3000 bytes", || all_have(3000, 3000))?;
    ensure!(status(&lab.node("n1")?)?.ring.payload >= short + 1400, "packets are not longer");
    ctx.step("the switch carries less to n2, and says nothing");
    set_mtu(&switch, "n2l0", 1400)?;
    let is_narrow = || Ok((1400..=1400 + TAG).contains(&ring_link(&lab, "n1", 0)?.mtu));
    stream(&mut one, &mut two, "a narrower path", is_narrow)?;
    ctx.step("and more again");
    set_mtu(&switch, "n2l0", 3000)?;
    stream(&mut one, &mut two, "a wider path", || all_have(3000, 3000))?;
    ctx.step("the interface of n1 carries less");
    set_mtu(&lab.node("n1")?, "hb0", 1500)?;
    stream(&mut one, &mut two, "a narrower interface", || Ok(ring_link(&lab, "n1", 0)?.mtu == 1500))?;
    for name in NODES {
        ensure!(status(&lab.node(name)?)?.ring.lost == 0, "the ring of {name} has stood still");
    }
    drop((one, two));
    lab.down()
}

/// Frames of the ring that link `id` has carried at a node's port in a moment of messages of this length.
fn carried(lab: &Lab, one: &mut Client, two: &mut Client, id: u8, bytes: usize) -> Result<usize> {
    let wire = lab.node("switch")?.packets(&format!("n2l{id}"))?;
    wire.set_patience(Duration::from_millis(50))?;
    for number in 0..50u8 {
        one.send(GROUP, &vec![number; bytes])?;
        ensure!(message(two)?.1 == vec![number; bytes], Broken(format!("message {number} is not the next")));
    }
    let (mut count, mut buffer) = (0, [0; 2048]);
    let end = Instant::now() + CAUGHT_UP;
    while Instant::now() < end
        && let Ok(packet) = wire.recv(&mut buffer)
    {
        // Those with a message: a token alone is shorter.
        count += usize::from(packet.get(42..46) == Some(b"RBR1") && packet.len() > 190);
    }
    Ok(count)
}

/// The link of the highest priority is taken, the other one while that is cut; with `none` there is no other.
fn priorities(ctx: &mut Ctx) -> Result<()> {
    let lab = of(ctx, ctx.spec())?;
    for (mode, links) in [("passive", 2), ("none", 1)] {
        for name in NODES {
            let node = lab.node(name)?;
            node.stop(PATIENCE)?;
            let path = node.etc().join("ringbeat.toml");
            let text = std::fs::read_to_string(&path)?;
            let text = text
                .split("[ring]")
                .next()
                .unwrap_or_default()
                .replace("id = 1\ninterface", "id = 1\npriority = 7\ninterface");
            std::fs::write(&path, format!("{text}\n[ring]\nlink_mode = \"{mode}\"\n"))?;
        }
        for name in NODES {
            lab.node(name)?.start(&StartOptions::default())?;
        }
        all_up(&lab)?;
        turns(&lab, &NODES)?;
        let ring = status(&lab.node("n1")?)?.ring;
        let ids: Vec<_> = ring.links.iter().map(|link| (link.link, link.priority)).collect();
        ensure!(ring.link_mode == mode && ids == [(1, 7), (0, 0)][..links], "{mode}: {ids:?}");
        let (mut one, mut two) = (joined(&lab.node("n1")?)?, joined(&lab.node("n2")?)?);
        members(&mut two, 2)?;
        let mut count = |id| carried(&lab, &mut one, &mut two, id, 100);
        let counts = [count(0)?, count(1)?];
        ensure!(counts[0] == 0 && counts[1] >= SEEN, "{mode}: {counts:?} frames on the two links");
        lab.cut(&Cut::node("n2").link(1))?;
        if links == 2 {
            one.send(GROUP, b"on")?;
            ensure!(
                message(&mut two)?.1 == b"on",
                Broken("the message after the cut is not the next".to_owned())
            );
        } else {
            wait("a ring without its only link is lost", || Ok(status(&lab.node("n1")?)?.ring.lost > 0))?;
        }
        lab.heal(None)?;
        turns(&lab, &NODES)?;
        thread::sleep(Duration::from_millis(100));
    }
    lab.down()
}

/// Frames take one link after the other, and the one that is left when the other is cut.
fn in_turns(ctx: &mut Ctx) -> Result<()> {
    let mut spec = ctx.spec();
    spec.ring.insert("link_mode".to_owned(), "\"rr\"".to_owned());
    let lab = of(ctx, spec)?;
    let (mut one, mut two) = (joined(&lab.node("n1")?)?, joined(&lab.node("n2")?)?);
    members(&mut two, 2)?;
    for id in [0, 1] {
        // Of some packets each: with one, messages would take one link and tokens the other.
        let count = carried(&lab, &mut one, &mut two, id, 9000)?;
        ensure!(count >= SEEN, "{count} frames on link {id}");
    }
    lab.cut(&Cut::node("n2").link(1))?;
    for number in 0..100u32 {
        one.send(GROUP, &number.to_le_bytes())?;
        let is_next = message(&mut two)?.1 == number.to_le_bytes();
        ensure!(is_next, Broken(format!("message {number} is not the next")));
    }
    lab.down()
}

/// Frames with a message that leave n1 while it sends: to the group, and to one node.
fn casts(lab: &Lab, one: &mut Client, others: &mut [Client], ipv6: bool) -> Result<[usize; 2]> {
    let wire = lab.node("switch")?.packets("n1l0")?;
    wire.set_patience(Duration::from_millis(50))?;
    let (own, mut counts, mut buffer) = (lab.node("n1")?.mac(0)?, [0; 2], [0; 2048]);
    for number in 0..50u8 {
        one.send(GROUP, &[number; 100])?;
        ensure!(
            message(one)?.1 == [number; 100],
            Broken(format!("the own message {number} is not the next"))
        );
        for other in &mut *others {
            ensure!(message(other)?.1 == [number; 100], Broken(format!("message {number} is not the next")));
        }
    }
    let magic = if ipv6 { 62..66 } else { 42..46 };
    let end = Instant::now() + CAUGHT_UP;
    while Instant::now() < end
        && let Ok(packet) = wire.recv(&mut buffer)
    {
        // Tokens are shorter than a message. Path MTU probes, which go to each peer at any time, are longer.
        if packet.get(magic.clone()) == Some(b"RBR1")
            && packet[6..12] == own
            && (magic.end + 150..PATH_BASE).contains(&packet.len())
        {
            counts[usize::from(packet[0] & 1 == 0)] += 1;
        }
    }
    Ok(counts)
}

/// What goes to all leaves once. Who does not get it, behind a switch that keeps it to itself, gets everything all the same.
fn multicast(ctx: &mut Ctx, ipv6: bool) -> Result<()> {
    let mut spec = LabSpec { ipv6, ..ctx.spec() };
    let group = if ipv6 { "\"ff15::77:1\"" } else { "\"239.192.77.1\"" };
    spec.link_extra.insert("mcastaddr".to_owned(), group.to_owned());
    let lab = of(ctx, spec)?;
    let reaches_all_but = |ids: &[u8]| Ok(ring_link(&lab, "n1", 0)?.without_multicast == ids);
    let mut one = joined(&lab.node("n1")?)?;
    let mut others = [joined(&lab.node("n2")?)?, joined(&lab.node("n3")?)?];
    for client in &mut others {
        members(client, 3)?;
    }
    wait("the group reaches all", || reaches_all_but(&[]))?;
    let [together, alone] = casts(&lab, &mut one, &mut others, ipv6)?;
    ensure!(together >= SEEN && alone == 0, "{together} frames to the group, {alone} to one");
    let [two, mut three] = others;
    drop(two);
    let flood = |how: &str| {
        let switch = lab.node("switch")?;
        let set =
            switch.output("ip", &["link", "set", "n3l0", "type", "bridge_slave", "mcast_flood", how])?;
        ensure!(set.status.success(), "{}", String::from_utf8_lossy(&set.stderr));
        Ok(())
    };
    ctx.step("the switch keeps it from n3");
    flood("off")?;
    stream(&mut one, &mut three, "it is seen that n3 gets none", || reaches_all_but(&[3]))?;
    ctx.step("and gives it to n3 again");
    flood("on")?;
    stream(&mut one, &mut three, "it is seen that n3 gets it", || reaches_all_but(&[]))?;
    ensure!(status(&lab.node("n1")?)?.ring.lost == 0, "the ring has stood still");
    drop((one, three));
    lab.down()
}
