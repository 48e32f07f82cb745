//! What others can do to a cluster on the wire: strangers, forgers, repeaters, a flood, a twin.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, ensure};
use ringbeat_common::frame::{FRAME_BYTES, Frame, Kind};
use ringbeat_lab::{Lab, LabSpec, Node, StartOptions, bench::prober::checksum};
use serde_json::{Value, json};

use crate::{
    ALL, ALONE, Broken, Ctx, TIMEOUT, Test,
    support::{
        disturbances::{exchanged, flood_n1},
        forge::{
            Forger, PATIENCE, all_hear, ask, drops, grown, hears, incarnation, is_calm, is_calm_but,
            none_shut_out, packet, record, told, until,
        },
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "hostile/another_key", needs: ALL, timeout: TIMEOUT, run: another_key },
    Test { name: "hostile/forged_tag", needs: ALL, timeout: TIMEOUT, run: forged_tag },
    Test { name: "hostile/each_reason", needs: ALL, timeout: TIMEOUT, run: each_reason },
    Test { name: "hostile/newer_version", needs: ALL, timeout: TIMEOUT, run: newer_version },
    Test { name: "hostile/odd_lengths", needs: ALL, timeout: TIMEOUT, run: odd_lengths },
    Test { name: "hostile/replayed_capture", needs: ALL, timeout: TIMEOUT, run: replayed_capture },
    Test { name: "hostile/flood", needs: ALONE, timeout: TIMEOUT, run: flood },
    Test { name: "hostile/twin_elsewhere", needs: ALL, timeout: TIMEOUT, run: twin_elsewhere },
    Test {
        name: "hostile/twin_with_the_addresses",
        needs: ALL,
        timeout: TIMEOUT,
        run: twin_with_the_addresses,
    },
    Test { name: "hostile/restored_disk", needs: ALL, timeout: TIMEOUT, run: restored_disk },
];

/// Frames of each kind of a series.
const SERIES: u64 = 100;

/// A lab of calm links, all nodes up.
fn calm_lab(ctx: &Ctx) -> Result<Lab> {
    let lab = ctx.running(LabSpec { profile: "lan".to_owned(), ..ctx.spec() })?;
    all_hear(&lab)?;
    Ok(lab)
}

fn another_key(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(LabSpec { profile: "lan".to_owned(), ..ctx.spec() })?;
    let (n1, n2, n3) = (lab.node("n1")?, lab.node("n2")?, lab.node("n3")?);
    let key = n3.etc().join("authkey");
    let mut bytes = fs::read(&key)?;
    bytes[0] ^= 1;
    fs::remove_file(&key)?;
    fs::write(&key, bytes)?;
    fs::set_permissions(&key, fs::Permissions::from_mode(0o400))?;
    lab.start_all()?;
    let heard = hears(&n1, 1).and_then(|()| hears(&n2, 1));
    let before = [drops(&n1, 0)?, drops(&n3, 0)?];
    thread::sleep(Duration::from_millis(700));
    ensure!(ask(&n3, "status")?["peers_up"] == 0, Broken("n3 hears somebody with another key".to_owned()));
    for node in [&n1, &n2] {
        let of_n3 = told(node, &[])?.into_iter().filter(|event| event["node"] == "n3").count();
        ensure!(of_n3 == 0, Broken(format!("{} tells of n3", node.name())));
    }
    heard?;
    for (node, before) in [&n1, &n3].into_iter().zip(&before) {
        let grown = grown(before, &drops(node, 0)?);
        ensure!(grown.get("foreign").is_some_and(|count| *count > 2), "{}: {grown:?}", node.name());
        ensure!(grown.len() == 1, "{}: {grown:?}", node.name());
    }
    lab.down()
}

fn forged_tag(ctx: &mut Ctx) -> Result<()> {
    let lab = calm_lab(ctx)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let forger = Forger::new(&n1)?;
    let wire = n2.packets("hb0")?;
    let before = drops(&n1, 0)?;
    for kind in [Kind::Probe, Kind::Answer, Kind::Hello, Kind::Welcome, Kind::Confirm] {
        let mut frame = forger.frame(kind, &n2, &n1, 0)?;
        for sequence in 1..=SERIES {
            // Far above all real ones: a frame that got in would shut out what follows.
            frame.set_sequence(1 << 40 | sequence);
            frame.set_tag(sequence);
            wire.send(&packet(&n2, &n1, 0, &frame.to_bytes())?)?;
            // One bit of a frame that was sealed.
            let mut bent = forger.sealed(frame);
            bent.set_heard(bent.heard() ^ 1 << (sequence % 64));
            wire.send(&packet(&n2, &n1, 0, &bent.to_bytes())?)?;
        }
    }
    let counted = until("all forged frames are counted", || {
        Ok(grown(&before, &drops(&n1, 0)?).get("forged") == Some(&(SERIES * 2 * 5)))
    });
    none_shut_out(&grown(&before, &drops(&n1, 0)?))?;
    counted?;
    thread::sleep(Duration::from_millis(100));
    let grown = grown(&before, &drops(&n1, 0)?);
    ensure!(grown.len() == 1, "{grown:?}");
    is_calm(&lab)?;
    lab.down()
}

/// One frame for each reason, all with a tag that fits.
fn each_reason(ctx: &mut Ctx) -> Result<()> {
    type Change = fn(&mut Frame);
    let cases: [(&str, Change); 11] = [
        ("version", |frame| frame.set_min_version(2)),
        ("malformed", |frame| frame.set_kind(77)),
        ("malformed", |frame| frame.set_sender(64)),
        ("foreign", |frame| frame.set_cluster_id(1)),
        ("wrong_link", |frame| frame.set_link(1)),
        ("wrong_link", |frame| frame.set_link(7)),
        ("unknown_key", |frame| frame.set_key_id(1)),
        ("self_sent", |frame| frame.set_sender(frame.target())),
        ("incarnation", |frame| frame.set_incarnation(frame.incarnation() + 1)),
        ("target_incarnation", |frame| frame.set_target_incarnation(1)),
        ("future_stamp", |frame| {
            frame.set_sequence(1 << 40);
            frame.set_returned(u64::MAX / 2);
        }),
    ];
    let lab = calm_lab(ctx)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let (forger, wire) = (Forger::new(&n1)?, n2.packets("hb0")?);
    let answers = lab.node("switch")?.packets("n1l0")?;
    let cases = cases.into_iter().chain([("replayed", (|_| {}) as Change)]);
    let good = forger.frame(Kind::Probe, &n2, &n1, 0)?;
    for (reason, change) in cases {
        let mut frame = good;
        change(&mut frame);
        let frame = forger.sealed(frame);
        let before = drops(&n1, 0)?;
        let (counted, seen) = record(&answers, || {
            wire.send(&packet(&n2, &n1, 0, &frame.to_bytes())?)?;
            Ok(until(reason, || Ok(grown(&before, &drops(&n1, 0)?).get(reason) == Some(&1))))
        })?;
        let answered = seen.iter().filter(|(seen, _)| seen.returned() == good.stamp()).count();
        ensure!(answered == 0, Broken(format!("{reason}: answered")));
        counted?;
        let grown = grown(&before, &drops(&n1, 0)?);
        ensure!(grown.len() == 1, "{reason}: {grown:?}");
    }
    is_calm(&lab)?;
    lab.down()
}

/// A later version that we can read is read, one that we cannot is not.
fn newer_version(ctx: &mut Ctx) -> Result<()> {
    const TRIES: usize = 50;
    let lab = calm_lab(ctx)?;
    let (n1, n2, switch) = (lab.node("n1")?, lab.node("n2")?, lab.node("switch")?);
    let (forger, wire) = (Forger::new(&n1)?, n2.packets("hb0")?);
    let port = switch.packets("n2l0")?;
    let taken = |least: u8| -> Result<bool> {
        for _ in 0..TRIES {
            // The next number after the newest real probe's: it may come too late, hence the tries.
            let ((), seen) = record(&port, || {
                thread::sleep(Duration::from_millis(8));
                Ok(())
            })?;
            let probe = |frame: &&Frame| {
                frame.kind() == Kind::Probe as u8 && (frame.sender(), frame.target()) == (1, 0)
            };
            let Some(newest) = seen.iter().map(|(frame, _)| frame).rfind(probe) else { continue };
            let mut frame = *newest;
            frame.set_version(2);
            frame.set_min_version(least);
            frame.set_sequence(newest.sequence() + 1);
            frame.set_stamp(newest.stamp() + 1);
            let bytes = packet(&n2, &n1, 0, &forger.sealed(frame).to_bytes())?;
            let ((), seen) = record(&port, || {
                wire.send(&bytes)?;
                thread::sleep(Duration::from_millis(8));
                Ok(())
            })?;
            if seen
                .iter()
                .any(|(answer, _)| (answer.kind(), answer.returned()) == (Kind::Answer as u8, frame.stamp()))
            {
                return Ok(true);
            }
        }
        Ok(false)
    };
    ensure!(taken(1)?, "a frame of version 2 that version 1 can read is not answered");
    let before = drops(&n1, 0)?;
    ensure!(!taken(2)?, Broken("a frame that wants version 2 is answered".to_owned()));
    let count = grown(&before, &drops(&n1, 0)?).get("version").copied().unwrap_or(0);
    ensure!(count > 0 && count <= TRIES as u64, "{count} of {TRIES} dropped for their version");
    is_calm(&lab)?;
    lab.down()
}

fn odd_lengths(ctx: &mut Ctx) -> Result<()> {
    let lab = calm_lab(ctx)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let (forger, wire) = (Forger::new(&n1)?, n2.packets("hb0")?);
    let mut frame = forger.frame(Kind::Probe, &n2, &n1, 0)?;
    frame.set_sequence(1 << 40);
    let long = [forger.sealed(frame).to_bytes().as_slice(), &[0xa5; 1400]].concat();
    let before = drops(&n1, 0)?;
    let mut sent = 0;
    let mut send = |bytes: &[u8]| -> Result<()> {
        sent += 1;
        Ok(wire.send(bytes)?)
    };
    ctx.step("datagrams of all lengths but the right one");
    for length in (0..=long.len().min(1472)).filter(|length| *length != FRAME_BYTES) {
        send(&packet(&n2, &n1, 0, &long[..length])?)?;
    }
    let whole = packet(&n2, &n1, 0, &long[..FRAME_BYTES])?;
    ctx.step("packets that end too early");
    for length in 14..whole.len() {
        send(&whole[..length])?;
    }
    ctx.step("headers that lie");
    for (at, byte) in [(14, 0x46), (14, 0x65), (17, 1), (20, 0x20), (21, 1), (23, 6), (38, 1), (39, 1)] {
        let mut bent = whole.clone();
        bent[at] = byte;
        bent[24..26].fill(0);
        let sum = checksum(&bent[14..34]);
        bent[24..26].copy_from_slice(&sum.to_be_bytes());
        send(&bent)?;
    }
    ctx.step("noise on the port");
    let mut noise = [0; 1400];
    for length in 0..SERIES {
        getrandom::fill(&mut noise)?;
        send(&packet(&n2, &n1, 0, &noise[..usize::try_from(length * 14)?])?)?;
    }
    thread::sleep(Duration::from_millis(200));
    ctx.step(&format!("{sent} packets"));
    let grown = grown(&before, &drops(&n1, 0)?);
    ensure!(grown.is_empty(), "counted as frames: {grown:?}");
    is_calm(&lab)?;
    all_hear(&lab)?;
    lab.down()
}

/// All that n2 ever sent to n1, handshakes too, is sent again: at once, to another life of n1, for another
/// life of n2, and to an n1 that hears nobody.
fn replayed_capture(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(LabSpec { profile: "lan".to_owned(), ..ctx.spec() })?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let port = lab.node("switch")?.packets("n1l0")?;
    let ((), seen) = record(&port, || {
        lab.start_all()?;
        all_hear(&lab)?;
        thread::sleep(Duration::from_millis(300));
        Ok(())
    })?;
    let capture: Vec<_> =
        seen.into_iter().filter(|(frame, _)| (frame.sender(), frame.target()) == (1, 0)).collect();
    let count = |kinds: &[Kind]| {
        let of = |frame: &Frame| kinds.iter().any(|kind| frame.kind() == *kind as u8);
        capture.iter().filter(|(frame, _)| of(frame)).count() as u64
    };
    let beats = count(&[Kind::Probe, Kind::Answer]);
    let (hellos, proofs) = (count(&[Kind::Hello]), count(&[Kind::Welcome, Kind::Confirm]));
    ctx.step(&format!(
        "captured {beats} probes and answers, {hellos} Hellos, {proofs} Welcomes and Confirms"
    ));
    ensure!(beats > 50 && hellos > 0 && proofs > 0, "not enough captured");
    let replay = |reason: &str| -> Result<()> {
        let before = drops(&n1, 0)?;
        capture.iter().try_for_each(|(_, bytes)| port.send(bytes))?;
        until(&format!("{beats} dropped as {reason}"), || {
            Ok(grown(&before, &drops(&n1, 0)?).get(reason) == Some(&beats))
        })
    };
    let same = |peer: &str, want: u64| -> Result<()> {
        let peers = ask(&n1, "peers")?;
        let found = peers.as_array().and_then(|peers| peers.iter().find(|one| one["name"] == peer));
        let shown = found.context("no such peer")?["incarnation"].as_str().unwrap_or_default().to_owned();
        let want = ringbeat_control::incarnation_text(want).unwrap_or_default();
        ensure!(shown == want, Broken(format!("{peer} is {shown}, not {want}")));
        Ok(())
    };
    ctx.step("at once");
    let dropped = replay("replayed");
    same("n2", incarnation(&n2)?)?;
    dropped?;
    is_calm(&lab)?;

    ctx.step("to another life of n1");
    n1.kill()?;
    until("n1 is dead", || Ok(n1.daemon_state()? == ringbeat_lab::ProcessState::Dead))?;
    n1.start(&StartOptions::default())?;
    n1.wait_ready(PATIENCE)?;
    all_hear(&lab)?;
    let events = told(&n1, &[])?.len();
    let dropped = replay("target_incarnation");
    same("n2", incarnation(&n2)?)?;
    dropped?;
    ensure!(told(&n1, &[])?.len() == events, "told: {}", json!(told(&n1, &[])?));

    ctx.step("of a former life of n2");
    n2.stop(PATIENCE)?;
    n2.start(&StartOptions::default())?;
    n2.wait_ready(PATIENCE)?;
    all_hear(&lab)?;
    let events = told(&n1, &[])?.len();
    let dropped = replay("incarnation");
    same("n2", incarnation(&n2)?)?;
    dropped?;
    ensure!(told(&n1, &[])?.len() == events, "told: {}", json!(told(&n1, &[])?));

    ctx.step("to an n1 that hears nobody");
    for node in lab.nodes() {
        node.stop(PATIENCE)?;
    }
    n1.start(&StartOptions::default())?;
    n1.wait_ready(PATIENCE)?;
    let dropped =
        (0..5).try_for_each(|_| replay("incarnation").map(|()| thread::sleep(Duration::from_millis(100))));
    same("n2", 0)?;
    ensure!(ask(&n1, "status")?["peers_up"] == 0, Broken("n1 hears the dead".to_owned()));
    dropped?;
    let unproven = ask(&n1, "stats")?["extra"]["handshake_unproven"].as_u64();
    ensure!(unproven >= Some(proofs), "{unproven:?} unproven, {proofs} Welcomes and Confirms");
    is_calm_on(&n1)?;
    lab.down()
}

fn is_calm_on(node: &Node<'_>) -> Result<()> {
    let events = told(node, &[])?;
    ensure!(events.is_empty(), "{} told: {}", node.name(), json!(events));
    Ok(())
}

fn flood(ctx: &mut Ctx) -> Result<()> {
    /// What the slowest machine makes; how many they were is told.
    const RATE: u64 = 100_000;
    let lab = calm_lab(ctx)?;
    let (sent, checked) = flood_n1(&lab)?;
    ctx.step(&format!("{sent} frames a second sent, {checked} a second checked and dropped"));
    // A link whose queue is full of other frames loses true ones: it may be told, and no node is down for it.
    is_calm_but(&lab, &["link_late", "link_down"])?;
    all_hear(&lab)?;
    ensure!(checked >= RATE, "only {checked} frames a second arrived of {sent} sent: too slow a machine?");
    lab.down()
}

/// n3 runs as n2 at addresses of its own: somebody mistook an id.
fn twin_elsewhere(ctx: &mut Ctx) -> Result<()> {
    twins(ctx, exchanged)
}

/// n3 is a copy of n2 but for its MAC addresses: a cloned machine.
fn twin_with_the_addresses(ctx: &mut Ctx) -> Result<()> {
    twins(ctx, |lab, n2, n3, text| {
        for link in 0..lab.spec().links {
            let (address, interface) = (n2.address(link)?, format!("hb{link}"));
            let address = format!("{address}/24");
            let added = n3.output("ip", &["addr", "add", &address, "brd", "+", "dev", &interface])?;
            ensure!(added.status.success(), "{}", String::from_utf8_lossy(&added.stderr));
        }
        Ok(text)
    })
}

/// n3 starts as n2, in a configuration that `settle` makes of the cluster's: both say so, and n3 takes no part.
fn twins(ctx: &Ctx, settle: impl FnOnce(&Lab, &Node<'_>, &Node<'_>, String) -> Result<String>) -> Result<()> {
    let lab = Lab::up(LabSpec { profile: "lan".to_owned(), ..ctx.spec() })?;
    let (n1, n2, n3) = (lab.node("n1")?, lab.node("n2")?, lab.node("n3")?);
    lab.start_all()?;
    until("n2 has quorum", || Ok(ask(&n2, "quorum")?["quorate"] == true))?;
    n3.stop(PATIENCE)?;
    let config = n3.etc().join("ringbeat.toml");
    let text = fs::read_to_string(&config)?.replace("[cluster]\n", "[cluster]\nnode = \"n2\"\n");
    fs::write(&config, settle(&lab, &n2, &n3, text)?)?;
    let begin = Instant::now();
    n3.start(&StartOptions::default())?;
    n3.wait_ready(PATIENCE)?;
    until("n3 knows its twin", || Ok(ask(&n3, "status")?["state"] == "duplicate"))?;
    let said = told(&n3, &["duplicate_self"])?;
    ensure!(said.len() == 1, "{}", json!(said));
    let warned = ask(&n3, "status")?["warnings"].to_string();
    ensure!(warned.contains("another machine runs with this node's id"), "{warned}");
    until("n2 knows its twin", || Ok(!told(&n2, &["duplicate_peer", "duplicate_self"])?.is_empty()))?;
    ctx.step(&format!("both knew after {:?}", begin.elapsed()));
    ctx.step("the newcomer takes no part");
    let sent = || -> Result<(Value, Value)> {
        let stats = ask(&n3, "stats")?;
        Ok((stats["probes_sent"].clone(), stats["probes_answered"].clone()))
    };
    let before = sent()?;
    thread::sleep(Duration::from_millis(1500));
    ensure!(before == sent()?, Broken("one that stands aside still probes or answers".to_owned()));
    ensure!(ask(&n3, "status")?["state"] == "duplicate", "n3 is back");
    for node in [&n1, &n2] {
        ensure!(ask(node, "status")?["state"] == "running", "{} was drawn into it", node.name());
    }
    let of_n2: Vec<Value> = told(&n1, &[])?;
    ctx.step(&format!("n1 told: {}", json!(of_n2.iter().map(|event| &event["kind"]).collect::<Vec<_>>())));
    lab.down()
}

/// The disk of n2 is set back to an earlier day.
fn restored_disk(ctx: &mut Ctx) -> Result<()> {
    let lab = calm_lab(ctx)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let disk = n2.var().join("incarnation");
    let backup = fs::read_to_string(&disk)?;
    let restart = || -> Result<u64> {
        n2.stop(PATIENCE)?;
        n2.start(&StartOptions::default())?;
        n2.wait_ready(PATIENCE)?;
        all_hear(&lab)?;
        incarnation(&n2)
    };
    let second = restart()?;
    let third = restart()?;
    ensure!(third >> 32 == (second >> 32) + 1, "{second:x} {third:x}");
    ensure!(told(&n1, &["incarnation_rolled_back"])?.is_empty(), "told without a reason");
    fs::write(&disk, &backup)?;
    let again = restart()?;
    ensure!(again >> 32 == second >> 32 && again != second, "{second:x} {again:x}");
    for name in ["n1", "n3"] {
        let said = told(&lab.node(name)?, &["incarnation_rolled_back"])?;
        ensure!(said.len() == 1 && said[0]["node"] == "n2", "{name}: {}", json!(said));
    }
    ensure!(Path::new(&disk).exists(), "the counter is gone");
    lab.down()
}
