//! What each release has stored still opens. The samples are in `tests/stored`.
//!
//! With `BLESS=1`, a missing sample is recorded from the executables in `target/releases`.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_control::StoreState;
use ringbeat_control::admin::{AdminAction, Operation, OperationReport};
use ringbeat_lab::{Lab, Node, StartOptions, bench::failover::services::apply, lab::program};
use serde::{Deserialize, Serialize};

use crate::{
    ALL, Broken, Ctx, Test,
    support::{
        commands::ringbeat,
        expect::{PATIENCE, all_up, client, quiet, status, wait},
        resources::{LONG, runs_on},
    },
};

macro_rules! of_each {
    ($($release:literal),*) => {
        &[$(Test { name: concat!("stored/by_", $release), needs: ALL, timeout: LONG, run: |ctx| open(ctx, $release) }),*]
    };
}
pub(super) const TESTS: &[Test] = of_each!("0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0");

/// The nodes of a sample. n3 had shut down before them.
const SAMPLED: [&str; 2] = ["n1", "n2"];
const CONFIGURATION: &str = "[[resource]]\nname = 'web'\nkind = 'service'\n\
    parameters = { command = ['/bin/sleep', 'infinity'] }\n[[fence_device]]\nname = 'pdu'\nagent = '/bin/false'\n";

/// What the release itself said of n1 when the sample was taken.
#[derive(Serialize, Deserialize)]
struct SampleFacts {
    history: Vec<StoredChange>,
    epoch: u64,
    /// The stamps of the starts in the event log.
    starts_ns: Vec<u64>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredChange {
    version: String,
    author: String,
    value: Option<String>,
}

fn open(ctx: &mut Ctx, release: &str) -> Result<()> {
    let sample = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("../stored/{release}.tar.gz"));
    if !sample.exists() && std::env::var_os("BLESS").is_some() {
        record(ctx, release, &sample)?;
    }
    let lab = Lab::up(ctx.spec())?;
    let (n1, folder) = (lab.node("n1")?, lab.dir().join("sample"));
    fs::create_dir(&folder)?;
    run(Command::new("tar").arg("-xzf").arg(&sample).arg("-C").arg(&folder))?;
    let facts: SampleFacts = serde_json::from_slice(&fs::read(folder.join("facts.json"))?)?;

    ctx.step("each node opens its own files, without a peer");
    for name in SAMPLED {
        let node = lab.node(name)?;
        copy(&folder.join(name).join("etc"), &node.etc())?;
        copy(&folder.join(name).join("var"), &node.var())?;
        node.start(&StartOptions::default())?;
        node.wait_ready(PATIENCE)?;
        wait("the store is open", || Ok(!history(&node)?.is_empty()))?;
        let kept = history(&node)?;
        let lost = facts.history.iter().find(|change| !kept.contains(change)).map(|change| &change.version);
        ensure!(lost.is_none(), Broken(format!("{name} has lost or changed version {lost:?}")));
        node.kill()?;
    }

    ctx.step("the cluster starts");
    for name in SAMPLED {
        lab.node(name)?.start(&StartOptions::default())?;
    }
    n1.wait_ready(PATIENCE)?;
    if release >= "0.3.0" {
        // The cluster was stopped, and would wait for n3.
        wait("the store takes changes", || Ok(client(&n1)?.state(None)?.standing == StoreState::Settled))?;
        ensure!(runs_on(&n1, "web")?.is_empty(), "the stop is forgotten");
        ringbeat(&n1, "property unset stop_all_resources", 0)?;
    }
    wait("the service runs on the node that is not in standby", || Ok(runs_on(&n1, "web")? == ["n1"]))?;
    ensure!(epoch(&n1)? > facts.epoch, Broken("the view's epoch has not risen".to_owned()));
    let nodes = ringbeat(&n1, "node", 0)?;
    ensure!(nodes.contains("standby"), "the standby of n2 is forgotten: {nodes}");
    ensure!(release < "0.3.0" || nodes.contains("offline"), "the shutdown of n3 is forgotten: {nodes}");
    let events = ringbeat(&n1, "events --all -o json", 0)?;
    let lost = facts.starts_ns.iter().find(|stamp_ns| !events.contains(&stamp_ns.to_string()));
    ensure!(lost.is_none(), "the event log has lost {lost:?}");

    let backup = folder.join("backup.tar.gz");
    if backup.exists() {
        ctx.step("the backup is restored");
        ringbeat(&n1, "resource remove web --wait", 0)?;
        ringbeat(&n1, &format!("config restore {} --force --wait", backup.display()), 0)?;
        ensure!(runs_on(&n1, "web")? == ["n1"], "the restored service does not run");
    }
    lab.down()
}

/// Runs a release, and packs what it has stored: after two changes, a standby, the shutdown of n3 and a stop of the cluster.
fn record(ctx: &Ctx, release: &str, sample: &Path) -> Result<()> {
    let executables: PathBuf = program("ringbeatd")?.with_file_name("../releases").join(release);
    let options = StartOptions { executable: Some(executables.join("ringbeatd")), ..StartOptions::default() };
    let lab = Lab::up(ctx.spec())?;
    let (n1, folder) = (lab.node("n1")?, lab.dir().join("sample"));
    let command = |words: &[&str]| -> Result<()> {
        let output = n1.output(&executables.join("ringbeat").to_string_lossy(), words)?;
        ensure!(output.status.success(), "{words:?}: {output:?}");
        Ok(())
    };
    fs::create_dir(&folder)?;
    for node in lab.nodes() {
        node.start(&options)?;
    }
    all_up(&lab)?;
    wait("the store takes changes", || Ok(client(&n1)?.state(None)?.standing == StoreState::Settled))?;
    // The second change is long enough to be stored compressed, and in pieces.
    for lines in [1, 8000] {
        apply(&n1, &(CONFIGURATION.to_owned() + &"# a comment\n".repeat(lines)))?;
    }
    command(&["node", "standby", "n2", "--wait"])?;
    if release >= "0.2.0" {
        command(&["config", "backup", &folder.join("backup.tar.gz").to_string_lossy()])?;
    }
    lab.node("n3")?.stop(PATIENCE)?;
    wait("the service runs", || Ok(runs_on(&n1, "web")? == ["n1"]))?;
    quiet();

    if release >= "0.5.0" {
        client(&n1)?.handover(10_000)?;
        n1.stop(PATIENCE)?;
        let saved = n1.socket()?.with_extension("restart");
        fs::copy(saved, sample.with_file_name(format!("{release}-control.restart")))?;
        n1.start(&options)?;
        n1.wait_ready(PATIENCE)?;
        quiet();
    }
    if release >= "0.4.0" {
        let (author, reason) = ("root".to_owned(), "cluster stop --all".to_owned());
        client(&n1)?.admin::<OperationReport>(&AdminAction::Begin {
            operation: Operation::StopCluster,
            author,
            reason,
        })?;
    } else if release == "0.3.0" {
        command(&[
            "property",
            "set",
            "stop_all_resources=true",
            "--reason",
            "until the cluster starts again",
        ])?;
    }
    wait("the service stops", || Ok(release < "0.3.0" || runs_on(&n1, "web")?.is_empty()))?;
    quiet();

    // The first release keeps no event log.
    let events = if n1.var().join("events").exists() { client(&n1)?.events(None, None)? } else { Vec::new() };
    let starts = events.iter().filter(|event| event.kind == "resource_started");
    let facts = SampleFacts {
        history: history(&n1)?,
        epoch: epoch(&n1)?,
        starts_ns: starts.map(|event| event.stamp_ns).collect(),
    };
    fs::write(folder.join("facts.json"), serde_json::to_vec(&facts)?)?;
    for name in ["n2", "n1"] {
        let node = lab.node(name)?;
        node.stop(PATIENCE)?;
        copy(&node.etc(), &folder.join(name).join("etc"))?;
        copy(&node.var(), &folder.join(name).join("var"))?;
    }
    // The tools are links to the executables, and each start makes them anew.
    run(Command::new("tar").arg("-czf").arg(sample).args(["--exclude=tools", "-C"]).arg(&folder).arg("."))?;
    lab.down()
}

fn history(node: &Node<'_>) -> Result<Vec<StoredChange>> {
    let changes = client(node)?.state(None)?.changes.into_iter();
    changes
        .map(|change| {
            let value = client(node)?.state(Some(&change.version))?.value;
            Ok(StoredChange { version: change.version, author: change.author, value })
        })
        .collect()
}

fn epoch(node: &Node<'_>) -> Result<u64> {
    Ok(status(node)?.view.context("no view")?.epoch)
}

/// Copies the contents of a directory, with their modes.
fn copy(from: &Path, to: &Path) -> Result<()> {
    fs::create_dir_all(to)?;
    run(Command::new("cp").args(["-a", "--remove-destination"]).arg(from.join(".")).arg(to))
}

fn run(command: &mut Command) -> Result<()> {
    ensure!(command.status()?.success(), "{command:?} has failed");
    Ok(())
}
