//! Process groups at their bounds, and the ring by other parameters than its own.

use std::{
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_client::{Client, Code, Error, Event, Reason};
use ringbeat_lab::StartOptions;

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        expect::{status, wait},
        floating_ip::LONG,
        process_groups::{GROUP, NODES, PATIENCE, joined, lab, left, members, message, of, turns},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "groups/killed_programs", needs: ALL, timeout: LONG, run: killed },
    Test { name: "groups/flow_control", needs: ALL, timeout: LONG, run: flow_control },
    Test { name: "groups/as_many_as_may_be", needs: ALL, timeout: LONG, run: as_many_as_may_be },
    Test { name: "groups/parameters", needs: ALL, timeout: LONG, run: parameters },
];

/// An idle token rests for so long at the most: who is told later waited for its next round, or for a look at the sockets.
const TOLD_MS: f64 = 100.0;

/// From SIGKILL to a program until a member on another node is told, 100 times.
fn killed(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let node = lab.node("n2")?;
    let mut watcher = joined(&lab.node("n1")?)?;
    let mut took = Vec::new();
    for _ in 0..100 {
        let mut command = node.command("ringbeat")?;
        command.args(["cpg", "watch", std::str::from_utf8(GROUP)?]);
        command.stdin(Stdio::null()).stdout(Stdio::null());
        let mut program = node.spawn(&mut command)?;
        let own = watcher.own();
        let member =
            members(&mut watcher, 2)?.into_iter().find(|member| *member != own).context("it is in")?;
        let begin = Instant::now();
        program.kill()?;
        ensure!(left(&mut watcher, member)? == Reason::ProcessDown);
        took.push(begin.elapsed().as_secs_f64() * 1e3);
        program.wait()?;
    }
    took.sort_by(f64::total_cmp);
    ctx.step(&format!("told after p50 {:.2}, p99 {:.2}, max {:.2} ms", took[50], took[98], took[99]));
    ensure!(took[50] < TOLD_MS, "deaths are not told at once: {:.2} ms in the median", took[50]);
    lab.down()
}

/// A program that never waits is told when to stop and when to go on, and what was taken comes back, all of it.
fn flow_control(ctx: &mut Ctx) -> Result<()> {
    let mut spec = ctx.spec();
    spec.cluster_extra.insert("daemon_stall_ms".to_owned(), "10000".to_owned());
    let lab = of(ctx, spec)?;
    let (mut one, mut two) = (joined(&lab.node("n1")?)?, joined(&lab.node("n2")?)?);
    members(&mut two, 2)?;
    members(&mut one, 2)?;
    let (mut sent, mut back, mut heard) = (0u32, 0u32, 0u32);
    let mut body = vec![7; 60_000];
    for round in 0..3 {
        // The token stays where nobody hands it on.
        lab.node("n3")?.pause()?;
        let end = Instant::now() + PATIENCE;
        while !one.flow_control()? {
            body[..4].copy_from_slice(&sent.to_le_bytes());
            match one.try_send(GROUP, &body) {
                Ok(()) => sent += 1,
                Err(Error::TryAgain) => {}
                Err(error) => return Err(error.into()),
            }
            ensure!(Instant::now() < end, "the ring takes all of {sent} messages");
            while let Some(Event::Message { .. }) = two.next(Some(Duration::ZERO))? {
                heard += 1;
            }
        }
        lab.node("n3")?.resume()?;
        // Both states are told, one after the other, between the messages.
        for wanted in [true, false] {
            loop {
                match one.next(Some(PATIENCE))?.context("flow control does not end")? {
                    Event::FlowControl { enabled } => {
                        ensure!(enabled == wanted, "told {enabled}, where {wanted} was to come");
                        break;
                    }
                    Event::Message { bytes, .. } => {
                        ensure!(
                            bytes[..4] == back.to_le_bytes(),
                            Broken(format!("message {back} is not the next"))
                        );
                        back += 1;
                    }
                    other => anyhow::bail!("{other:?}"),
                }
                while let Some(Event::Message { .. }) = two.next(Some(Duration::ZERO))? {
                    heard += 1;
                }
            }
        }
        ctx.step(&format!("round {round}: {sent} messages sent, {back} are back"));
    }
    while heard < sent {
        message(&mut two)?;
        heard += 1;
    }
    while back < sent {
        ensure!(
            message(&mut one)?.1[..4] == back.to_le_bytes(),
            Broken(format!("message {back} is not the next"))
        );
        back += 1;
    }
    lab.down()
}

/// 128 members, a name of 128 bytes, and not one more.
fn as_many_as_may_be(ctx: &mut Ctx) -> Result<()> {
    const MOST: usize = 128;
    let lab = lab(ctx)?;
    let group = [b'x'; MOST];
    let mut clients = Vec::new();
    for place in 0..MOST {
        let mut client = Client::connect(&lab.node(NODES[place % 3])?.groups()?)?;
        client.join(&group)?;
        clients.push(client);
    }
    for client in &mut clients {
        members(client, MOST)?;
    }
    let mut another = Client::connect(&lab.node("n2")?.groups()?)?;
    let refused = another.join(&group);
    ensure!(matches!(refused, Err(Error::Refused { code: Code::Full, .. })), "{refused:?}");
    ensure!(matches!(another.join(&[b'x'; MOST + 1]), Err(Error::Name)));
    for place in [0, 1, 2] {
        clients[place].send(&group, &[place as u8])?;
    }
    let orders = clients.iter_mut().map(|client| (0..3).map(|_| message(client)).collect::<Result<Vec<_>>>());
    let orders = orders.collect::<Result<Vec<_>>>()?;
    ensure!(
        orders.iter().all(|order| *order == orders[0]),
        Broken("not all were told in one order".to_owned())
    );
    // Where one leaves there is room for another.
    let gone = clients.pop().context("there are some")?.own();
    // That one is on the same node as the other, so that it knows.
    ensure!(left(&mut clients[1], gone)? == Reason::ProcessDown);
    another.join(&group)?;
    members(&mut clients[0], MOST)?;
    lab.down()
}

/// Small packets, a small window, and one node whose file has other times: the ring turns all the same, and that one says so.
fn parameters(ctx: &mut Ctx) -> Result<()> {
    let mut spec = ctx.spec();
    for (key, value) in [("netmtu", "600"), ("window_size", "8"), ("token_ms", "1500"), ("merge_ms", "300")] {
        spec.ring.insert(key.to_owned(), value.to_owned());
    }
    let lab = of(ctx, spec)?;
    let node = lab.node("n1")?;
    node.stop(PATIENCE)?;
    let path = node.etc().join("ringbeat.toml");
    let text = std::fs::read_to_string(&path)?;
    std::fs::write(&path, text.replace("token_ms = 1500", "token_ms = 200"))?;
    node.start(&StartOptions::default())?;
    node.wait_ready(PATIENCE)?;
    turns(&lab, &NODES)?;
    let (mut one, mut two) = (joined(&node)?, joined(&lab.node("n2")?)?);
    members(&mut two, 2)?;
    let received = || Ok::<_, anyhow::Error>(status(&lab.node("n2")?)?.ring.frames_received);
    let before = received()?;
    one.send(GROUP, &[7; 100_000])?;
    ensure!(message(&mut two)?.1.len() == 100_000, Broken("the message has another length".to_owned()));
    wait("the packets are as small as they have to be", || Ok(received()? - before > 100_000 / 600))?;
    for name in NODES {
        wait("all turn by the same times", || {
            let ring = status(&lab.node(name)?)?.ring;
            Ok((ring.token_ms, ring.hold_ms) == (1500, 40))
        })?;
    }
    let lost = || Ok::<_, anyhow::Error>(status(&lab.node("n2")?)?.ring.lost);
    let before = lost()?;
    std::thread::sleep(Duration::from_secs(2));
    ensure!(lost()? == before, "the ring is lost again and again");
    let warned = |name: &str| -> Result<bool> {
        let warnings = status(&lab.node(name)?)?.warnings;
        Ok(warnings.iter().any(|warning| warning.contains("another node's timing")))
    };
    ensure!(warned("n1")? && warned("n2")?, "nobody says that the files differ");
    lab.down()
}
