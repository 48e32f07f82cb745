//! The cluster's state on real disks and a real ring: changed from any node, lost by none, whoever dies meanwhile.
//!
//! Runs of changes are lists that grow: each change adds a line to what it was made from, and whoever is not told what
//! has become of it looks first. So a change that was acknowledged and lost, or came about twice, shows in the last
//! text.

mod edits;

use std::{
    collections::BTreeMap,
    fs,
    sync::atomic::{AtomicUsize, Ordering},
    thread::{self, ScopedJoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};
use ringbeat_control::{ChangeReport, ClientError, Committed, StateReport, StoreState};
use ringbeat_lab::{Cut, Lab, Node, ProcessState, StartOptions};

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        commands::{command, shell},
        expect::{PATIENCE, all_up, client, status, wait, wait_or_broken},
        floating_ip::LONG,
        node_config::all_quorate,
        store::{DISK, FOLDER, noise, start},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "state/applied_and_read", needs: ALL, timeout: LONG, run: applied_and_read },
    Test {
        name: "state/a_whole_text_ends_the_view",
        needs: ALL,
        timeout: LONG,
        run: a_whole_text_ends_the_view,
    },
    Test { name: "state/minority_is_refused", needs: ALL, timeout: LONG, run: minority_is_refused },
    Test { name: "state/parted_amid_a_change", needs: ALL, timeout: LONG, run: parted_amid_a_change },
    Test { name: "state/history_and_rollback", needs: ALL, timeout: LONG, run: history_and_rollback },
    Test { name: "state/two_from_one_version", needs: ALL, timeout: LONG, run: two_from_one_version },
    Test { name: "state/invalid_proposals", needs: ALL, timeout: LONG, run: edits::invalid_proposals },
    Test {
        name: "state/removed_with_failures",
        needs: ALL,
        timeout: LONG,
        run: edits::removed_with_its_failures,
    },
    Test { name: "state/killed_amid_changes", needs: ALL, timeout: LONG, run: killed_amid_changes },
    Test { name: "state/all_killed", needs: ALL, timeout: LONG, run: all_killed },
    Test { name: "state/removed_store", needs: ALL, timeout: LONG, run: removed_store },
    Test { name: "state/disk_refuses", needs: ALL, timeout: LONG, run: disk_refuses },
    Test { name: "state/disk_breaks", needs: ALL, timeout: LONG, run: disk_breaks },
];

/// Changes that each author makes in a run.
const CHANGES: usize = 25;
/// Between two tries of an author whose node does not answer.
const AGAIN: Duration = Duration::from_millis(20);
/// For one change, over the death and the start of a node.
const LONGEST: Duration = Duration::from_secs(60);

fn lab(ctx: &Ctx) -> Result<Lab> {
    let lab = ctx.running(ctx.spec())?;
    ready(&lab)?;
    Ok(lab)
}

fn ready(lab: &Lab) -> Result<()> {
    all_up(lab)?;
    all_quorate(lab)?;
    wait("the state is settled everywhere", || {
        let all = lab.nodes().map(|node| said(&node)).collect::<Result<Vec<_>>>()?;
        Ok(all.iter().all(|said| said.standing == StoreState::Settled))
    })
}

fn said(node: &Node<'_>) -> Result<StateReport> {
    Ok(client(node)?.state(None)?)
}

/// Whether two reports have the same configuration and history.
fn is_same(one: &StateReport, other: &StateReport) -> bool {
    one.version == other.version && one.value == other.value && one.changes == other.changes
}

/// Waits until all nodes tell the same, and gives it.
fn agreed(lab: &Lab) -> Result<StateReport> {
    ready(lab)?;
    // When its disk has written is each node's own.
    let shared = |node| Ok(StateReport { durable_ns: None, ..said(&node)? });
    let all = || lab.nodes().map(shared).collect::<Result<Vec<_>>>();
    wait_or_broken("all nodes have the same configuration", || {
        let all = all()?;
        Ok(all.iter().all(|said| is_same(said, &all[0])))
    })?;
    wait("all nodes have the same state and history", || {
        let all = all()?;
        Ok(all.iter().all(|said| *said == all[0]))
    })?;
    all()?.into_iter().next().context("no nodes")
}

/// A desired state that starts nothing.
fn text(limit: u32) -> String {
    format!("# Tried by a test.\n[cluster]\nbatch_limit = {limit}\n")
}

/// The same of a command that has to succeed.
fn succeeds(node: &Node<'_>, args: &[&str]) -> Result<String> {
    let (code, text) = command(node, args)?;
    ensure!(code == 0, "`ringbeat {}` in {}: exit code {code}, {text}", args.join(" "), node.name());
    Ok(text)
}

/// Makes a text the desired state by the command, as people do.
fn apply(node: &Node<'_>, text: &str, more: &[&str]) -> Result<(i32, String)> {
    fs::write(node.etc().join("state.toml"), text)?;
    command(node, &[&["config", "apply", "/etc/ringbeat/state.toml"], more].concat())
}

fn applied(node: &Node<'_>, text: &str, reason: &str) -> Result<String> {
    let (code, told) = apply(node, text, &["--reason", reason])?;
    ensure!(code == 0 && told.contains("is stored on a majority"), "{code}: {told}");
    let version = told.lines().find_map(|line| line.strip_prefix("version ")?.split(' ').next());
    Ok(version.context("no version")?.to_owned())
}

fn kill(node: &Node<'_>) -> Result<()> {
    node.kill()?;
    wait("the daemon is dead", || Ok(node.daemon_state()? == ProcessState::Dead))
}

fn applied_and_read(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    ensure!(
        said(&n3)?.version.is_none() && succeeds(&n3, &["config", "show"])?.is_empty(),
        "a state from nowhere"
    );
    let version = applied(&n1, &text(1), "first")?;
    wait("n3 has it", || Ok(said(&n3)?.version.as_ref() == Some(&version)))?;
    ensure!(succeeds(&n3, &["config", "show"])? == text(1), Broken("another text on n3".to_owned()));
    ctx.step("what is only looked at, or refused, changes nothing");
    let (code, told) = apply(&n3, &text(2), &["--check"])?;
    ensure!(code == 0 && told.contains("~ cluster.batch_limit = 2  (was 1)"), "{code}: {told}");
    let (code, told) = apply(&n3, "[cluster]\nbatch_limits = 2\n", &[])?;
    ensure!(code == 4 && told.contains("line 2") && told.contains("batch_limits"), "{code}: {told}");
    let agreed = agreed(&lab)?;
    ensure!(agreed.version == Some(version) && agreed.changes.len() == 1, Broken(format!("{agreed:?}")));
    lab.down()
}

/// The view ends with a text that somebody applies, for the same members; an edit is only a change of the state.
fn a_whole_text_ends_the_view(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let n2 = lab.node("n2")?;
    let view = || status(&n2)?.view.context("no view");
    let before = view()?;
    let version = applied(&n2, &text(1), "as a whole")?;
    wait("another view of the same members", || {
        let now = view()?;
        Ok(now.epoch != before.epoch && now.members == before.members)
    })?;
    ensure!(agreed(&lab)?.version == Some(version), Broken(format!("{:?}", agreed(&lab)?)));
    let after = view()?;
    succeeds(&n2, &["node", "standby", "n3"])?;
    let agreed = agreed(&lab)?;
    ensure!(
        agreed.changes.len() == 2 && view()?.epoch == after.epoch,
        "{:?}, then {:?}: {agreed:?}",
        after,
        view()?
    );
    lab.down()
}

/// A node without a majority says why it changes nothing; it gets what the others have changed meanwhile.
fn minority_is_refused(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    applied(&n1, &text(1), "together")?;
    agreed(&lab)?;
    lab.cut(&Cut::node("n3"))?;
    wait("n3 is short of votes", || Ok(said(&n3)?.standing == StoreState::ShortOfVotes))?;
    let (code, told) = apply(&n3, &text(3), &["--reason", "alone"])?;
    ensure!(code != 0, Broken(format!("a minority has changed the state: {told}")));
    ensure!(code == 1, "exit code {code}: {told}");
    ensure!(
        told.contains("majority") && told.contains("short of votes") && told.contains("must be online"),
        "{told}"
    );
    let version = applied(&n1, &text(2), "without n3")?;
    ensure!(said(&n3)?.value == Some(text(1)), "n3 cannot know: {:?}", said(&n3)?);
    lab.heal(None)?;
    let agreed = agreed(&lab)?;
    ensure!(agreed.version == Some(version) && agreed.value == Some(text(2)), Broken(format!("{agreed:?}")));
    ensure!(reasons(&agreed) == ["together", "without n3"], Broken(format!("{agreed:?}")));
    lab.down()
}

/// A node does not know yet that it is alone when a change is made there. Whoever made it is told that it has not come about, and
/// it does not when the others are back.
fn parted_amid_a_change(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    applied(&n1, &text(1), "together")?;
    agreed(&lab)?;
    lab.cut(&Cut::node("n3"))?;
    let (code, told) = apply(&n3, &text(3), &["--reason", "alone"])?;
    ensure!(code != 0, Broken(format!("a minority has changed the state: {told}")));
    // It is proposed only if the node has yet to notice the cut.
    let is_explained = told.contains("timed out") || told.contains("nothing was changed");
    ensure!(code == 1 && told.contains("majority") && is_explained, "{code}: {told}");
    lab.heal(None)?;
    let agreed = agreed(&lab)?;
    ensure!(
        agreed.value == Some(text(1)) && reasons(&agreed) == ["together"],
        Broken(format!("it came after all: {agreed:?}"))
    );
    applied(&n3, &text(3), "in company")?;
    lab.down()
}

/// What each change was for: behind the words of its command, where something was given.
fn reasons(said: &StateReport) -> Vec<&str> {
    let reasons = said.changes.iter().map(|change| change.reason.as_str());
    reasons.map(|reason| reason.split_once(": ").map_or(reason, |(_, why)| why)).collect()
}

fn history_and_rollback(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let nodes = lab.nodes().collect::<Vec<_>>();
    let first = applied(&nodes[0], &text(1), "first")?;
    applied(&nodes[1], &text(2), "second")?;
    agreed(&lab)?;
    let told = succeeds(&nodes[2], &["config", "rollback", &first])?;
    ensure!(told.contains("~ cluster.batch_limit = 1  (was 2)") && told.contains("majority"), "{told}");
    let agreed = agreed(&lab)?;
    let back = format!("config rollback {first}");
    ensure!(
        agreed.value == Some(text(1)) && reasons(&agreed) == ["first", "second", &back],
        Broken(format!("{agreed:?}"))
    );
    ensure!(agreed.changes.iter().map(|change| change.node).eq([1, 2, 3]), "{agreed:?}");
    for node in &nodes {
        let table = succeeds(node, &["config", "history"])?;
        let is_there =
            |change: &ChangeReport| table.contains(&change.version) && table.contains(&change.reason);
        ensure!(agreed.changes.iter().all(is_there), "{table}");
        let second = succeeds(node, &["config", "show", &agreed.changes[1].version])?;
        ensure!(second == text(2), Broken(second));
    }
    let (code, told) = command(&nodes[0], &["config", "rollback", "9.9.9"])?;
    ensure!(code == 1 && told.contains("\"9.9.9\" is not in the history"), "{code}: {told}");
    lab.down()
}

/// Of two who change the state from one version at once, one is told.
fn two_from_one_version(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let nodes = [lab.node("n1")?, lab.node("n2")?];
    let mut version: Option<String> = None;
    for round in 0..20 {
        let propose = |node: &Node<'_>| -> Result<Result<Committed, ClientError>> {
            let mut client = client(node)?;
            Ok(client.propose(version.as_deref(), node.name(), &format!("round {round}"), &text(round + 1)))
        };
        let propose = &propose;
        let told = thread::scope(|scope| {
            let both = nodes.each_ref().map(|node| scope.spawn(move || propose(node)));
            both.map(|one| one.join().map_err(|_| anyhow!("an author panicked"))?)
        });
        let [one, other] = told;
        let (won, lost) = match (one?, other?) {
            (Ok(won), Err(lost)) | (Err(lost), Ok(won)) => (won, lost.to_string()),
            (Ok(one), Ok(other)) => {
                return Err(Broken(format!("round {round}: both won: {one:?}, {other:?}")).into());
            }
            both => return Err(anyhow!("round {round}: {both:?}")),
        };
        let last = format!("another version than the current one: {}", won.version);
        ensure!(lost.contains(&last), "round {round}: {won:?}, and {lost}");
        let agreed = agreed(&lab)?;
        ensure!(agreed.version.as_ref() == Some(&won.version), Broken(format!("round {round}: {agreed:?}")));
        ensure!(agreed.changes.len() == round as usize + 1, Broken(format!("round {round}: {agreed:?}")));
        version = Some(won.version);
    }
    lab.down()
}

/// Adds a line to the state from this node, however long it takes, once; gives the version, if it was told.
fn add(node: &Node<'_>, line: &str) -> Result<Option<String>> {
    let end = Instant::now() + LONGEST;
    let mut last = String::new();
    while Instant::now() < end {
        let once = || -> Result<Option<String>> {
            let mut client = client(node)?;
            let before = client.state(None)?;
            // After a start it is not known yet which one was committed.
            ensure!(before.standing == StoreState::Settled, "the state is {}", before.standing);
            let text = before.value.unwrap_or_default();
            if text.lines().any(|there| there == line) {
                return Ok(None);
            }
            let told =
                client.propose(before.version.as_deref(), node.name(), line, &format!("{text}{line}\n"))?;
            Ok(Some(told.version))
        };
        match once() {
            Ok(version) => return Ok(version),
            Err(error) => last = format!("{error:#}"),
        }
        thread::sleep(AGAIN);
    }
    Err(anyhow!("{line:?} did not come about in {LONGEST:?}: {last}"))
}

/// Two authors make a run of changes, and in the middle of it these are killed at once and started again. Nothing that
/// was acknowledged is lost, and nothing is there twice.
fn run_with_deaths(ctx: &Ctx, lab: &Lab, run: usize, victims: &[&str]) -> Result<()> {
    let (authors, done) = ([lab.node("n1")?, lab.node("n2")?], AtomicUsize::new(0));
    let before = said(&authors[0])?.value.unwrap_or_default();
    let line = |author: &str, number: usize| format!("# {author}, run {run}, change {number}");
    let write = |author: &Node<'_>| -> Result<Vec<(String, Option<String>)>> {
        let one = |number| -> Result<(String, Option<String>)> {
            let line = line(author.name(), number);
            let version = add(author, &line);
            done.fetch_add(1, Ordering::SeqCst);
            Ok((line, version?))
        };
        (0..CHANGES).map(one).collect()
    };
    let (write, done) = (&write, &done);
    let told = thread::scope(|scope| -> Result<Vec<(String, Option<String>)>> {
        let writing = authors.each_ref().map(|author| scope.spawn(move || write(author)));
        while done.load(Ordering::SeqCst) < CHANGES && !writing.iter().any(ScopedJoinHandle::is_finished) {
            thread::sleep(Duration::from_millis(1));
        }
        let victims = victims.iter().map(|name| lab.node(name)).collect::<Result<Vec<_>>>()?;
        victims.iter().try_for_each(|victim| victim.kill().map(drop))?;
        let at = done.load(Ordering::SeqCst);
        victims.iter().try_for_each(|victim| {
            wait("the daemon is dead", || Ok(victim.daemon_state()? == ProcessState::Dead))?;
            start(victim)
        })?;
        ctx.step(&format!("run {run}: killed after {at} of {} changes", 2 * CHANGES));
        let told = writing.map(|one| one.join().map_err(|_| anyhow!("an author panicked"))?);
        Ok(told.into_iter().collect::<Result<Vec<_>>>()?.concat())
    })?;
    let agreed = agreed(lab)?;
    let after = agreed.value.clone().unwrap_or_default();
    let added =
        after.strip_prefix(&before).ok_or_else(|| Broken("what was there before is gone".to_owned()))?;
    let mut counts = BTreeMap::<&str, usize>::new();
    added.lines().for_each(|line| *counts.entry(line).or_default() += 1);
    let is_once = told.iter().all(|(line, _)| counts.get(line.as_str()) == Some(&1));
    ensure!(is_once && counts.len() == 2 * CHANGES, Broken(format!("lost, or there twice: {counts:?}")));
    // The last of them stand in the history, under the versions that were told.
    let there: BTreeMap<&str, &str> =
        agreed.changes.iter().map(|change| (change.reason.as_str(), change.version.as_str())).collect();
    ensure!(there.len() == agreed.changes.len(), Broken(format!("there twice: {:?}", agreed.changes)));
    for (line, version) in &told {
        let found = there
            .get(line.as_str())
            .ok_or_else(|| Broken("a change of this run is not in the history".to_owned()))?;
        ensure!(
            version.as_ref().is_none_or(|version| version == found),
            Broken(format!("{line}: {version:?}, now {found}"))
        );
    }
    Ok(())
}

fn killed_amid_changes(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    // One that only has the state, and both that change it.
    for (run, victim) in ["n3", "n2", "n1"].into_iter().enumerate() {
        run_with_deaths(ctx, &lab, run, &[victim])?;
    }
    lab.down()
}

fn all_killed(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    for run in 0..2 {
        run_with_deaths(ctx, &lab, run, &["n1", "n2", "n3"])?;
    }
    ctx.step("nobody changes it, and all are killed");
    let before = agreed(&lab)?;
    lab.nodes().try_for_each(|node| node.kill().map(drop))?;
    lab.nodes().try_for_each(|node| start(&node))?;
    let after = agreed(&lab)?;
    ensure!(is_same(&after, &before), Broken(format!("{after:?} was {before:?}")));
    ensure!(after == before, "{after:?} was {before:?}");
    lab.down()
}

/// A store that was lost is filled by the others, and counts again: the state is changed with it and without another
/// one.
fn removed_store(ctx: &mut Ctx) -> Result<()> {
    let lab = lab(ctx)?;
    let [n1, n2, n3] = [lab.node("n1")?, lab.node("n2")?, lab.node("n3")?];
    for round in 1..=3 {
        applied(&n1, &text(round), "on all")?;
    }
    let before = agreed(&lab)?;
    kill(&n2)?;
    fs::remove_file(n2.var().join("state.redb"))?;
    start(&n2)?;
    let after = agreed(&lab)?;
    ensure!(is_same(&after, &before), Broken(format!("{after:?} was {before:?}")));
    ensure!(after == before, "{after:?} was {before:?}");
    kill(&n1)?;
    wait("the others are settled", || Ok([&n2, &n3].iter().all(|node| is_settled_pair(node))))?;
    applied(&n2, &text(9), "without n1")?;
    start(&n1)?;
    let agreed = agreed(&lab)?;
    ensure!(agreed.value == Some(text(9)) && agreed.changes.len() == 4, Broken(format!("{agreed:?}")));
    lab.down()
}

/// In a view of two whose state is settled.
fn is_settled_pair(node: &Node<'_>) -> bool {
    let view = status(node).ok().and_then(|status| status.view);
    view.is_some_and(|view| view.members.len() == 2)
        && said(node).is_ok_and(|said| said.standing == StoreState::Settled)
}

/// A node whose disk is too small for the store's reserve, and then full or read-only, goes on, says so, and blocks no change.
fn disk_refuses(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(ctx.spec())?;
    let [n1, n2, n3] = [lab.node("n1")?, lab.node("n2")?, lab.node("n3")?];
    shell(
        &n3,
        &format!(
            "cp -a {FOLDER} /run/kept && mount -t tmpfs -o size=512k small {FOLDER} && cp -a /run/kept/. {FOLDER}"
        ),
    )?;
    lab.start_all()?;
    ready(&lab)?;
    applied(&n1, &text(1), "there is room")?;
    agreed(&lab)?;
    let troubled = |word: &str| {
        wait(&format!("n3 says {word:?}"), || {
            Ok(said(&n3)?.trouble.is_some_and(|trouble| trouble.contains(word)))
        })
    };
    let heavy = |round| format!("{}# {}\n", text(2), noise(round));
    ctx.step("full");
    shell(&n3, &format!("! cat /dev/zero > {FOLDER}/filler"))?;
    for round in 1..=9 {
        add_text(&n1, &heavy(round))?;
    }
    troubled("the disk is full")?;
    goes_on(&n3, &heavy(9))?;
    ctx.step("well again, and it counts");
    shell(&n3, &format!("rm {FOLDER}/filler && mount -o remount,{DISK} {FOLDER}"))?;
    wait("n3 is well", || Ok(said(&n3)?.trouble.is_none()))?;
    kill(&n1)?;
    wait("the others are settled", || Ok([&n2, &n3].iter().all(|node| is_settled_pair(node))))?;
    add_text(&n3, &text(4))?;
    start(&n1)?;
    ensure!(agreed(&lab)?.value == Some(text(4)), Broken(format!("{:?}", agreed(&lab)?)));
    ctx.step("read only: no daemon starts on it, and nothing is lost");
    n3.stop(PATIENCE)?;
    shell(&n3, &format!("mount -o remount,ro {FOLDER}"))?;
    n3.start(&StartOptions::default())?;
    wait("it ends by itself", || Ok(n3.daemon_state()? == ProcessState::Dead))?;
    ensure!(n3.log_tail(5)?.contains("ead-only"), "it does not say why: {}", n3.log_tail(5)?);
    shell(&n3, &format!("mount -o remount,rw {FOLDER}"))?;
    start(&n3)?;
    ensure!(agreed(&lab)?.value == Some(text(4)), Broken(format!("{:?}", agreed(&lab)?)));
    lab.down()
}

/// Under a running daemon a file system turns read-only, as ext4 does once it has found an error. The node goes on, says so, and gets what
/// it has missed when its disk is well again.
fn disk_breaks(ctx: &mut Ctx) -> Result<()> {
    let lab = Lab::up(ctx.spec())?;
    let [n1, n3] = [lab.node("n1")?, lab.node("n3")?];
    let image = lab.dir().join("disk");
    let image = image.display();
    shell(&n3, &format!("truncate -s 64M {image} && mkfs.ext4 -q -O ^has_journal {image}"))?;
    let mount = format!("mount -o loop,errors=remount-ro {image} {FOLDER}");
    shell(&n3, &format!("cp -a {FOLDER} /run/kept && {mount} && cp -a /run/kept/. {FOLDER}"))?;
    lab.start_all()?;
    ready(&lab)?;
    applied(&n1, &text(1), "all is well")?;
    agreed(&lab)?;
    ctx.step("read only");
    shell(
        &n3,
        &format!("echo test > /sys/fs/ext4/$(basename $(losetup -nO NAME -j {image}))/trigger_fs_error"),
    )?;
    add_text(&n1, &text(2))?;
    wait("n3 says why it writes nothing", || {
        Ok(said(&n3)?.trouble.is_some_and(|trouble| trouble.contains("is read-only")))
    })?;
    goes_on(&n3, &text(2))?;
    ctx.step("well again");
    n3.stop(PATIENCE)?;
    shell(&n3, &format!("umount {FOLDER} && {{ e2fsck -pf {image} || test $? -eq 1; }} && {mount}"))?;
    start(&n3)?;
    ensure!(agreed(&lab)?.value == Some(text(2)), Broken(format!("{:?}", agreed(&lab)?)));
    lab.down()
}

/// Makes this the state, from the last version that the node knows.
fn add_text(node: &Node<'_>, text: &str) -> Result<()> {
    let mut client = client(node)?;
    let from = client.state(None)?.version;
    client.propose(from.as_deref(), "test", "another text", text)?;
    Ok(())
}

/// Its daemon takes part, and has the last state all the same.
fn goes_on(node: &Node<'_>, text: &str) -> Result<()> {
    wait("it has the last state, and is in the view of all", || {
        let now = status(node)?;
        let is_with_all = now.quorate && now.view.is_some_and(|view| view.members.len() == 3);
        Ok(is_with_all && said(node)?.value.as_deref() == Some(text))
    })
}
