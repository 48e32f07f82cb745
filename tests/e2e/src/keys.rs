//! The cluster's key, changed while the cluster runs: nobody may notice but the one whose key it was.

use std::{
    fs::{self, OpenOptions},
    io::Write as _,
    os::unix::fs::OpenOptionsExt as _,
    process::{Child, Output, Stdio},
    sync::atomic::{AtomicBool, Ordering},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_common::frame::Kind;
use ringbeat_control::{Client, KeysReport, RingState};
use ringbeat_lab::{Lab, LabSpec, Node, ProcessState, StartOptions, bench::calm::lapses_beside};

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        expect::{Ears, PATIENCE, all_up, client, logs, quiet, status, wait},
        floating_ip::LONG,
        forge::{Forger, drops, grown, none_shut_out, packet, record, until},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "keys/rolled_under_load", needs: ALL, timeout: LONG, run: under_load },
    Test { name: "keys/nodes_die_in_the_middle", needs: ALL, timeout: LONG, run: nodes_die },
    Test { name: "keys/planned_restart_in_the_middle", needs: ALL, timeout: LONG, run: planned_restart },
    Test { name: "keys/a_node_is_away", needs: ALL, timeout: LONG, run: a_node_is_away },
    Test { name: "keys/plain_sockets", needs: ALL, timeout: LONG, run: plain_sockets },
];

const NODES: [&str; 3] = ["n1", "n2", "n3"];
/// The next key, as a node sees it.
const NEXT: &str = "/etc/ringbeat/authkey.to_come";
/// For so long programs send and check.
const VERIFY_S: u64 = 12;

/// Puts a new key on every node; the daemons know nothing of it yet.
fn hand_out(lab: &Lab, seed: u8) -> Result<()> {
    for node in lab.nodes() {
        let path = node.etc().join("authkey.to_come");
        let _ = fs::remove_file(&path);
        let file = OpenOptions::new().write(true).create_new(true).mode(0o400).open(&path);
        file.and_then(|mut file| file.write_all(&[seed; 64])).context("the next key")?;
    }
    Ok(())
}

fn key(node: &Node<'_>, args: &[&str]) -> Result<Output> {
    node.output("ringbeat", &[&["-o", "json", "key"], args].concat())
}

/// A step that has to be made.
fn step(node: &Node<'_>, args: &[&str]) -> Result<KeysReport> {
    let said = key(node, args)?;
    let text = String::from_utf8_lossy(&said.stdout);
    ensure!(said.status.success(), "{}: key {args:?}: {text}", node.name());
    Ok(serde_json::from_slice(&said.stdout)?)
}

/// A step that has to be refused, with this in its words.
fn refused(node: &Node<'_>, args: &[&str], because: &[&str]) -> Result<()> {
    let before = client(node)?.keys()?;
    let said = key(node, args)?;
    let text = String::from_utf8_lossy(&said.stdout).into_owned();
    ensure!(said.status.code() == Some(1), "{}: key {args:?} is not refused: {text}", node.name());
    ensure!(because.iter().all(|word| text.contains(word)), "{}: key {args:?}: {text}", node.name());
    let after = client(node)?.keys()?;
    let held = |report: &KeysReport| (report.used.clone(), report.next.clone(), report.former.clone());
    ensure!(held(&before) == held(&after), "a refused step changed {before:?} to {after:?}");
    Ok(())
}

/// A step on all nodes, as soon as nobody is in its way; each one twice, as a script would that was stopped.
fn everywhere(lab: &Lab, args: &[&str]) -> Result<()> {
    for name in NODES {
        let node = lab.node(name)?;
        wait(&format!("nobody is in the way of {args:?} on {name}"), || {
            let report = client(&node)?.keys()?;
            Ok(match args[0] {
                "use" => report.use_waits_for.is_empty(),
                "drop" => report.drop_waits_for.is_empty(),
                _ => true,
            })
        })?;
        step(&node, args)?;
        step(&node, args)?;
    }
    Ok(())
}

/// Waits until all nodes say that they hold one key, the same.
fn one_key(lab: &Lab) -> Result<String> {
    wait("all nodes hold one key, the same", || {
        let report = client(&lab.node("n1")?)?.keys()?;
        let is_only = |key: &Option<String>| key.as_ref() == Some(&report.used);
        let all = report
            .nodes
            .iter()
            .all(|node| is_only(&node.used) && node.next.is_none() && node.former.is_none());
        Ok(all && report.next.is_none() && report.former.is_none())
    })?;
    Ok(client(&lab.node("n1")?)?.keys()?.used)
}

/// A command of the pages, on every node, as they say: when nobody is in its way. What the last one answers.
pub(super) fn as_shown(lab: &Lab, args: &[&str]) -> Result<Output> {
    let first = lab.node("n1")?;
    if !first.etc().join("authkey.to_come").exists() {
        hand_out(lab, 9)?;
    }
    for node in lab.nodes() {
        until(&format!("{args:?} on {}", node.name()), || {
            let said = node.output("ringbeat", args)?;
            Ok(said.status.success())
        })?;
    }
    first.output("ringbeat", args)
}

/// The place of a command of the pages in a change of keys there and back again.
pub(super) fn place(args: &[String]) -> String {
    let line = args.join(" ");
    let order = ["status", "add /etc/ringbeat/authkey.to_come", "use", "add /etc/ringbeat/authkey.former"];
    let place = order.iter().position(|known| *known == line).unwrap_or(order.len());
    // `drop --next` before `drop`: the first needs what the second refuses.
    format!("{place} {}", if line == "drop" { "z" } else { &line })
}

/// Takes the next key from a node that shall make one.
pub(super) fn take_back(node: &Node<'_>) {
    let _ = fs::remove_file(node.etc().join("authkey.to_come"));
}

fn restart(node: &Node<'_>) -> Result<()> {
    wait("the daemon is dead", || Ok(node.daemon_state()? == ProcessState::Dead))?;
    node.start(&StartOptions::default())?;
    node.wait_ready(PATIENCE)
}

fn verifying(lab: &Lab) -> Result<Vec<Child>> {
    let one = |name| {
        let node = lab.node(name)?;
        let mut command = node.command("ringbeat")?;
        command.args(["-o", "json", "cpg", "verify", "--rate=500", &format!("--seconds={VERIFY_S}")]);
        command.stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
        node.spawn(&mut command)
    };
    NODES.into_iter().map(one).collect()
}

/// A stream of messages, a held address, and forged frames all the while. Each step is tried too early first.
fn under_load(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(ctx.spec())?;
    all_up(&lab)?;
    let ((), lapses) = lapses_beside(&lab, || rolled_under_load(ctx, &lab))?;
    ensure!(lapses.is_empty(), "{lapses:?}");
    lab.down()
}

fn rolled_under_load(ctx: &Ctx, lab: &Lab) -> Result<()> {
    wait("the address is held", || {
        let said = status(&lab.node("n1")?)?;
        Ok(said.quorate && said.ring.state == RingState::Operational && said.addresses[0].holder.is_some())
    })?;
    let [n1, n2, n3] = NODES.map(|name| lab.node(name));
    let (n1, n2, n3) = (n1?, n2?, n3?);
    hand_out(lab, 1)?;
    let mut ears = Ears::on(lab, &NODES)?;
    let running = verifying(lab)?;
    let (old, wire) = (Forger::new(&n1)?, n2.packets("hb0")?);
    let good = old.frame(Kind::Probe, &n2, &n1, 0)?;
    let before = drops(&n1, 0)?;
    let done = AtomicBool::new(false);
    let sent = thread::scope(|scope| -> Result<u64> {
        let forger = scope.spawn(|| -> Result<u64> {
            let mut sent = 0;
            while !done.load(Ordering::Acquire) {
                let mut frame = good;
                frame.set_sequence(1 << 40 | sent);
                let mut bent = old.sealed(frame);
                bent.set_heard(bent.heard() ^ 1 << (sent % 64));
                wire.send(&packet(&n2, &n1, 0, &bent.to_bytes())?)?;
                sent += 1;
                thread::sleep(Duration::from_millis(5));
            }
            Ok(sent)
        });
        let rolled = || -> Result<()> {
            refused(&n1, &["use"], &["there is no next key"])?;
            step(&n1, &["add", NEXT])?;
            refused(&n1, &["use"], &["n2 does not accept", "n3 does not accept", "--without n2"])?;
            everywhere(lab, &["add", NEXT])?;
            refused(&n1, &["drop"], &["a rotation to another key is in progress"])?;
            wait("n1 may use it", || Ok(client(&n1)?.keys()?.use_waits_for.is_empty()))?;
            step(&n1, &["use"])?;
            ctx.step("one node uses the next key, two the former one");
            thread::sleep(Duration::from_secs(1));
            refused(&n1, &["drop"], &["n2 uses", "n3 uses"])?;
            wait("n2 knows", || Ok(client(&n2)?.keys()?.nodes[0].former.is_some()))?;
            refused(&n2, &["drop", "--next"], &["n1 uses"])?;
            everywhere(lab, &["use"])?;
            everywhere(lab, &["drop"])
        };
        let rolled = rolled();
        done.store(true, Ordering::Release);
        let sent = forger.join().map_err(|_| anyhow::anyhow!("the forger panicked"))?;
        rolled.and(sent)
    })?;
    let seconds = |name: &str| -> Result<u64> { Ok(status(&lab.node(name)?)?.uptime_ms / 1000) };
    ctx.step(&format!("rolled after {} s, {sent} forged frames", seconds("n1")?));
    let outputs = running.into_iter().map(Child::wait_with_output).collect::<std::io::Result<Vec<_>>>()?;
    for (name, output) in NODES.iter().zip(&outputs) {
        let text = String::from_utf8_lossy(&output.stdout);
        // An error may follow the report as a second value.
        let report = serde_json::Deserializer::from_str(&text).into_iter::<serde_json::Value>().next();
        if let Some(Ok(report)) = report {
            ensure!(report["violations"].as_u64().unwrap_or(0) == 0, Broken(format!("{name}: {report}")));
        }
    }
    let counted = until("all forged frames are counted", || {
        let grown = grown(&before, &drops(&n1, 0)?);
        let count = |reason| grown.get(reason).copied().unwrap_or(0);
        Ok(count("forged") + count("foreign") == sent && count("forged") > 0)
    });
    none_shut_out(&grown(&before, &drops(&n1, 0)?))?;
    counted?;
    ensure!(
        grown(&before, &drops(&n1, 0)?).keys().all(|reason| ["forged", "foreign"].contains(&reason.as_str()))
    );
    refuses(lab, &old, &good)?;
    for (name, output) in NODES.iter().zip(&outputs) {
        let text = String::from_utf8_lossy(&output.stdout);
        ensure!(output.status.success(), "{name}: {text}{}", String::from_utf8_lossy(&output.stderr));
        ctx.step(&format!("{name}: {}", text.split_whitespace().collect::<String>()));
    }
    ears.told_only(&[], &["keys"])?;
    for name in NODES {
        let said = status(&lab.node(name)?)?;
        ensure!(said.ring.frames_refused == 0 && said.ring.lost == 0, "{name}: {:?}", said.ring);
        ensure!(said.warnings.is_empty(), "{name}: {:?}", said.warnings);
        let views = ears.of(name)?.told()?.iter().filter(|event| event.kind == "install").count();
        ensure!(views == 0, "{name} installed {views} views");
        let log = logs(&lab.node(name)?, "keys: uses")?;
        ensure!(!log.contains("0101010101"), "{name}: {log}");
    }
    one_key(lab)?;
    ensure!(!n3.etc().join("authkey.former").exists() && !n3.etc().join("authkey.next").exists());
    Ok(())
}

/// A frame that is right in everything is refused once its key is dropped, and was answered under the new one.
fn refuses(lab: &Lab, old: &Forger, good: &ringbeat_common::frame::Frame) -> Result<()> {
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let (wire, answers) = (n2.packets("hb0")?, lab.node("switch")?.packets("n1l0")?);
    for (forger, reason) in [(old, "foreign"), (&Forger::new(&n1)?, "replayed")] {
        let mut frame = forger.frame(Kind::Probe, &n2, &n1, 0)?;
        frame.set_stamp(good.stamp());
        let before = drops(&n1, 0)?;
        let (counted, seen) = record(&answers, || {
            wire.send(&packet(&n2, &n1, 0, &forger.sealed(frame).to_bytes())?)?;
            Ok(until(reason, || Ok(grown(&before, &drops(&n1, 0)?).get(reason) == Some(&1))))
        })?;
        ensure!(
            !seen.iter().any(|(seen, _)| seen.returned() == good.stamp()),
            Broken(format!("{reason}: answered"))
        );
        counted?;
    }
    Ok(())
}

/// Daemons are killed before, between and after their own steps, and commands in the middle of them.
fn nodes_die(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(ctx.spec())?;
    all_up(&lab)?;
    let [n1, n2, n3] = NODES.map(|name| lab.node(name));
    let (n1, n2, n3) = (n1?, n2?, n3?);
    let old = one_key(&lab)?;
    hand_out(&lab, 2)?;
    everywhere(&lab, &["add", NEXT])?;
    ctx.step("it has used the former key, and comes back while others use the next one");
    n2.kill()?;
    wait("n1 may use it", || Ok(client(&n1)?.keys()?.use_waits_for.is_empty()))?;
    step(&n1, &["use"])?;
    restart(&n2)?;
    all_up(&lab)?;
    ensure!(client(&n2)?.keys()?.used == old);
    ctx.step("a command died with the former key written and the next one not in its place");
    n2.kill()?;
    fs::copy(n2.etc().join("authkey"), n2.etc().join("authkey.former"))?;
    restart(&n2)?;
    all_up(&lab)?;
    ctx.step("another one died before the daemon had read the files: it is finished by doing it again");
    fs::rename(n3.etc().join("authkey"), n3.etc().join("authkey.former"))?;
    fs::rename(n3.etc().join("authkey.next"), n3.etc().join("authkey"))?;
    ensure!(client(&n3)?.keys()?.used == old);
    everywhere(&lab, &["use"])?;
    ensure!(client(&n3)?.keys()?.used != old);
    for node in [&n1, &n3] {
        node.kill()?;
        restart(node)?;
    }
    all_up(&lab)?;
    ensure!(client(&n1)?.keys()?.former == Some(old.clone()));
    everywhere(&lab, &["drop"])?;
    ensure!(one_key(&lab)? != old);
    n1.kill()?;
    restart(&n1)?;
    all_up(&lab)?;
    let new = one_key(&lab)?;
    ensure!(new != old);
    ctx.step("a command died in a change that is given up then: the files go back to what the daemon uses");
    hand_out(&lab, 8)?;
    everywhere(&lab, &["add", NEXT])?;
    fs::rename(n2.etc().join("authkey"), n2.etc().join("authkey.former"))?;
    fs::rename(n2.etc().join("authkey.next"), n2.etc().join("authkey"))?;
    for node in [&n2, &n1, &n3] {
        step(node, &["drop", "--next"])?;
    }
    ensure!(one_key(&lab)? == new);
    n2.kill()?;
    restart(&n2)?;
    all_up(&lab)?;
    ensure!(one_key(&lab)? == new);
    lab.down()
}

/// The successor takes over table and files as they are, and what has changed in the files since.
fn planned_restart(ctx: &mut Ctx) -> Result<()> {
    let mut spec = ctx.spec();
    spec.cluster_extra.insert("daemon_stall_ms".to_owned(), "10000".to_owned());
    let lab = ctx.running(spec)?;
    all_up(&lab)?;
    hand_out(&lab, 3)?;
    let n2 = lab.node("n2")?;
    let hand_over = || -> Result<()> {
        Client::connect(&n2.socket()?)?.handover(10_000)?;
        n2.stop(PATIENCE).map(drop)
    };
    let goes_on = || -> Result<()> {
        restart(&n2)?;
        ensure!(status(&n2)?.adopted.is_some(), "it was not adopted: {}", n2.log_tail(5)?);
        all_up(&lab)
    };
    let mut ears = Ears::on(&lab, &["n1", "n3"])?;
    everywhere(&lab, &["add", NEXT])?;
    hand_over()?;
    goes_on()?;
    wait("n1 may use it", || Ok(client(&lab.node("n1")?)?.keys()?.use_waits_for.is_empty()))?;
    step(&lab.node("n1")?, &["use"])?;
    hand_over()?;
    fs::copy(n2.etc().join("authkey"), n2.etc().join("authkey.former"))?;
    fs::rename(n2.etc().join("authkey.next"), n2.etc().join("authkey"))?;
    goes_on()?;
    everywhere(&lab, &["use"])?;
    everywhere(&lab, &["drop"])?;
    hand_over()?;
    goes_on()?;
    one_key(&lab)?;
    ears.told_only(&[], &["keys", "peer_handover n2", "peer_handover_done n2"])?;
    lab.down()
}

/// One that missed a step is left out, not let in by half, and joins once it has the key.
fn a_node_is_away(ctx: &mut Ctx) -> Result<()> {
    let lab = ctx.running(ctx.spec())?;
    all_up(&lab)?;
    let [n1, n2, n3] = NODES.map(|name| lab.node(name));
    let (n1, n2, n3) = (n1?, n2?, n3?);
    let others = |args: &[&str]| step(&n1, args).and_then(|_| step(&n2, args));
    let alone = |what: &str| {
        quiet();
        let said = status(&n3)?;
        ensure!(said.peers_up == 0 && !said.quorate, Broken(format!("{what}: {said:?}")));
        ensure!(status(&n1)?.quorate && status(&n1)?.peers_up == 1, "{what}: {:?}", status(&n1)?);
        Ok(())
    };
    hand_out(&lab, 4)?;
    n3.stop(PATIENCE)?;
    others(&["add", NEXT])?;
    wait("n2 has said so", || Ok(client(&n1)?.keys()?.use_waits_for == ["n3"]))?;
    wait("n1 has said so", || Ok(client(&n2)?.keys()?.use_waits_for == ["n3"]))?;
    refused(&n1, &["use"], &["n3 does not accept"])?;
    refused(&n1, &["use", "--without", "n7"], &["there is no node n7"])?;
    others(&["use", "--without", "n3"])?;
    ctx.step("it comes back while its key is still accepted, and is missing the one in use");
    n3.start(&StartOptions::default())?;
    n3.wait_ready(PATIENCE)?;
    alone("it hears nobody")?;
    step(&n3, &["add", NEXT])?;
    all_up(&lab)?;
    everywhere(&lab, &["use"])?;
    everywhere(&lab, &["drop"])?;
    one_key(&lab)?;
    ctx.step("it misses a whole change, and gets the key in its files");
    hand_out(&lab, 5)?;
    n3.stop(PATIENCE)?;
    others(&["add", NEXT])?;
    wait("n2 has said so", || Ok(client(&n1)?.keys()?.use_waits_for == ["n3"]))?;
    wait("n1 has said so", || Ok(client(&n2)?.keys()?.use_waits_for == ["n3"]))?;
    others(&["use", "--without", "n3"])?;
    wait("n2 has said so", || Ok(client(&n1)?.keys()?.drop_waits_for == ["n3"]))?;
    wait("n1 has said so", || Ok(client(&n2)?.keys()?.drop_waits_for == ["n3"]))?;
    others(&["drop", "--without", "n3"])?;
    n3.start(&StartOptions::default())?;
    n3.wait_ready(PATIENCE)?;
    alone("another key")?;
    n3.stop(PATIENCE)?;
    let said = key(&n3, &["add", NEXT])?;
    ensure!(said.status.success(), "{}", String::from_utf8_lossy(&said.stdout));
    fs::rename(n3.etc().join("authkey.next"), n3.etc().join("authkey"))?;
    n3.start(&StartOptions::default())?;
    n3.wait_ready(PATIENCE)?;
    all_up(&lab)?;
    one_key(&lab)?;
    lab.down()
}

/// The same rules without XDP, next to a node with it.
fn plain_sockets(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(LabSpec { ..ctx.spec() })?;
    for name in ["n1", "n2"] {
        let path = lab.node(name)?.etc().join("ringbeat.toml");
        let text = fs::read_to_string(&path)?;
        fs::write(&path, text.replacen("version = 1", "version = 1\ndatapath = \"socket\"", 1))?;
    }
    lab.start_all()?;
    all_up(&lab)?;
    let old = one_key(&lab)?;
    hand_out(&lab, 6)?;
    let mut ears = Ears::on(&lab, &NODES)?;
    everywhere(&lab, &["add", NEXT])?;
    everywhere(&lab, &["use"])?;
    ctx.step("and back again, before the former key is dropped");
    for name in NODES {
        step(&lab.node(name)?, &["add", "/etc/ringbeat/authkey.former"])?;
    }
    everywhere(&lab, &["use"])?;
    everywhere(&lab, &["drop"])?;
    ensure!(one_key(&lab)? == old);
    ears.told_only(&[], &["keys"])?;
    lab.down()
}
