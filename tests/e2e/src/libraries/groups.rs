//! libcpg: its calls, one order on all nodes, and flow control.

use anyhow::{Result, ensure};
use ringbeat_lab::{StartOptions, library_clients::MEMBER, sys::process::ProcessId};
use rustix::process::Signal;

use super::{GroupMember, all_print, cluster, ensure_shm_is_empty};
use crate::{Broken, Ctx};

pub(super) fn calls(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3)?;
    let program = MEMBER.compile(&lab)?;
    let mut members = GroupMember::join_all(&lab, &program)?;
    let [n1, n2, n3] = members.each_ref().map(|member| member.id.clone());
    members[2].client.expect("totem members=90,700,4000000000 ring=90.")?;

    ctx.step("lists, also of a group without a local member");
    let _other = GroupMember::join(&lab.node("n2")?, &program, "other")?;
    members[1].client.send("send 1 0")?;
    all_print(&mut members, &format!("message {n2} size=0 "))?;
    members[0].client.send("list")?;
    let list = members[0].client.expect("list ")?;
    let all = "test:700;test:90;test:4000000000;";
    let sorted = |text: &str| {
        let mut words: Vec<String> = text.split([' ', ';', '=']).map(str::to_owned).collect();
        words.sort();
        words
    };
    let wanted = format!(
        "list members={n3},{n1},{n2} iteration1=other:0;test:0; iteration2={all} iteration3=other:4000000000;{all}"
    );
    ensure!(sorted(&list) == sorted(&wanted), "{list}");

    ctx.step("sizes around the limits of a ring message and of the library, and zero-copy buffers");
    for size in [1, 1_047_552, 1_047_553, 1 << 20, 5_000_000] {
        members[0].client.send(&format!("send 1 {size}"))?;
        all_print(&mut members, &format!("message {n1} size={size} "))?;
    }
    for size in [100, 1 << 20] {
        members[2].client.send(&format!("zero-copy {size}"))?;
        all_print(&mut members, &format!("message {n3} size={size} "))?;
    }
    // Longer than a client may be behind, with another message right after it.
    members[0].client.send("send 1 40000000")?;
    members[0].client.send("send 1 3")?;
    all_print(&mut members, &format!("message {n1} size=3 "))?;
    members[0].client.send(&format!("send 1 {}", (64 << 20) + 1))?;
    members[0].client.expect("refused 26")?;

    ctx.step("all send at once, in fragments too");
    for (member, size) in members.iter_mut().zip([10, 3000, 1_500_000]) {
        member.client.send(&format!("send {} {size}", if size > 1 << 20 { 4 } else { 500 }))?;
    }
    all_print(&mut members, "count=1014 ")?;

    ctx.step("a leave, a second join, and a process that is killed");
    members[1].client.send("leave")?;
    all_print(&mut members, &format!("change members={n3},{n1} left={n2}:leave joined="))?;
    members[1].client.send("join")?;
    all_print(&mut members, &format!("change members={n3},{n1},{n2} left= joined={n2}:join"))?;
    members[2].client.child.kill()?;
    all_print(&mut members[..2], &format!("change members={n1},{n2} left={n3}:procdown joined="))?;
    lab.nodes().try_for_each(|node| ensure_shm_is_empty(&node))?;
    drop((members, _other));
    lab.down()
}

/// Expects these lines in this order, and the same ones from each member.
fn all_follow(members: &mut [GroupMember], parts: &[&str]) -> Result<()> {
    parts.iter().try_for_each(|part| all_print(members, part).map(drop))
}

pub(super) fn membership_order(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3)?;
    let mut members = GroupMember::join_all(&lab, &MEMBER.compile(&lab)?)?;
    let [n1, n2, n3] = members.each_ref().map(|member| member.id.clone());

    ctx.step("n3 is cut off while all send");
    lab.partition(&[&["n1", "n2"], &["n3"]])?;
    members.iter_mut().try_for_each(|member| member.client.send("send 50 100"))?;
    let change = format!("change members={n1},{n2} left={n3}:nodedown joined=");
    let nodelist = "nodelist members=700,4000000000 left=90 joined=";
    all_follow(
        &mut members[..2],
        &[&change, "totem members=700,4000000000 ", nodelist, "quorum yes members=700,4"],
    )?;
    let alone = ["totem members=90 ", "nodelist members=90 ", "quorum no members=90 "];
    all_follow(&mut members[2..], &[&format!("change members={n3} left=")])?;
    all_follow(&mut members[2..], &alone)?;

    ctx.step("the partition heals");
    lab.heal(None)?;
    all_print(&mut members[..2], &format!("change members={n3},{n1},{n2} left= joined={n3}:nodeup"))?;
    members[2].client.expect(&format!("change members={n3},{n1},{n2} left= joined="))?;
    all_follow(&mut members, &["totem members=90,700,4000000000 ", "quorum yes members=90,700,4000000000 "])?;

    ctx.step("the daemon of n3 is killed while all send");
    members.iter_mut().try_for_each(|member| member.client.send("send 2000 100"))?;
    members[0].client.expect(&format!("message {n3} "))?;
    let n3_node = lab.node("n3")?;
    n3_node.kill()?;
    all_follow(&mut members[..2], &[&change, "totem members=700,4000000000 ", "quorum yes members=700,4"])?;
    n3_node.start(&StartOptions::default())?;
    all_follow(&mut members[..2], &["totem members=90,700,4", "joined=90", "quorum yes members=90,700,4"])?;
    members[0].client.send("send 1 7")?;
    all_print(&mut members[..2], "size=7 ")?;

    // Messages and changes arrive on one connection, so they have one order.
    let [one, two] = [&members[0], &members[1]].map(|member| {
        let lines = member.client.lines.iter().skip_while(|line| !line.contains(&format!("{n3}:join")));
        lines
            .filter(|line| ["message", "change", "totem"].iter().any(|kind| line.starts_with(kind)))
            .collect::<Vec<_>>()
    });
    if let Some(lines) = one.iter().zip(&two).find(|(one, two)| one != two) {
        return Err(Broken(format!("n1 and n2 differ: {lines:?}")).into());
    }
    drop(members);
    lab.down()
}

pub(super) fn flow_control(ctx: &mut Ctx) -> Result<()> {
    let lab = cluster(ctx, 3)?;
    let mut members = GroupMember::join_all(&lab, &MEMBER.compile(&lab)?)?;
    members.iter_mut().try_for_each(|member| member.command("quiet"))?;

    ctx.step("a slow receiver on another node gets all of 96 MiB");
    members[2].command("slow 2000")?;
    members[0].client.send("send 1536 65536")?;
    all_print(&mut members, "count=1536 ")?;

    ctx.step("a stopped receiver loses its connection, and the others go on");
    let stopped = ProcessId::of(members[2].client.child.id())?;
    stopped.signal(Signal::STOP)?;
    members[0].client.send("send 1024 65536")?;
    let left = format!("left={}:procdown", members[2].id);
    all_print(&mut members[..2], &left)?;
    members[0].client.send("send 1 9")?;
    all_print(&mut members[..2], "size=9 count=2561 ")?;
    stopped.signal(Signal::CONT)?;
    members[2].client.expect("disconnected")?;
    let log = lab.node("n3")?.log_tail(20)?;
    ensure!(log.contains("the cpg client member") && log.contains("does not read its events"), "{log}");
    drop(members);
    lab.down()
}
