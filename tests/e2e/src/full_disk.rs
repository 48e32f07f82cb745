//! Nodes whose disks have no free block and no free inode. The series mix that with restarts and other faults.

use std::{fs, os::unix::fs::MetadataExt as _, process::Command};

use anyhow::{Result, ensure};
use ringbeat_core::node::state_files::{DurableFile, WITNESS_STORE_BYTES};
use ringbeat_lab::{
    Lab, LabSpec, Node, StartOptions,
    bench::failover::services::apply,
    lab::{
        program,
        state_disk::{DiskFiller, FileSystem},
    },
};

use crate::{
    ALL, Ctx, Need, Skip, Test,
    support::{
        commands::{command, prints, shell},
        expect::{PATIENCE, all_up, client, wait},
        node_config::configure,
        resources::{LONG, runs_on},
        sample_service::WEB,
        store::{FOLDER, has_written_all, noise, start},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test {
        name: "full_disk/survivor_on_tmpfs",
        needs: ALL,
        timeout: LONG,
        run: |ctx| survivor(ctx, FileSystem::Tmpfs),
    },
    Test {
        name: "full_disk/survivor_on_ext4",
        needs: ALL,
        timeout: LONG,
        run: |ctx| survivor(ctx, FileSystem::Ext4),
    },
    Test {
        name: "full_disk/survivor_on_xfs",
        needs: &[Need::Root, Need::Bpf, Need::Daemon, Need::Time],
        timeout: LONG,
        run: |ctx| survivor(ctx, FileSystem::Xfs),
    },
    Test { name: "full_disk/alarm", needs: ALL, timeout: LONG, run: alarm },
    Test {
        name: "full_disk/downgrade",
        needs: &[Need::Root, Need::Bpf, Need::Daemon, Need::Releases],
        timeout: LONG,
        run: downgrade,
    },
    Test { name: "full_disk/reserved_later", needs: ALL, timeout: LONG, run: reserved_later },
    Test { name: "full_disk/runtime_directory", needs: ALL, timeout: LONG, run: runtime_directory },
];

/// Two nodes, and a witness if there are three.
fn machines(ctx: &Ctx, nodes: u8, kind: FileSystem) -> Result<Lab> {
    let lab = Lab::up(LabSpec { nodes, addresses: Vec::new(), ..ctx.spec() })?;
    lab.mount_state_disks(kind)?;
    let quorum = if nodes == 2 { "\n[quorum]\ntwo_node = true\n" } else { "" };
    for node in lab.nodes() {
        configure(&node, |text| text.replace("\"n3\"\n", "\"n3\"\nwitness = true\n") + quorum)?;
    }
    Ok(lab)
}

fn serve(lab: &Lab) -> Result<()> {
    lab.start_all()?;
    all_up(lab)?;
    apply(&lab.node("n1")?, WEB)?;
    serves(&lab.node("n1")?)
}

fn serves(node: &Node<'_>) -> Result<()> {
    wait(&format!("web runs on {}", node.name()), || Ok(runs_on(node, "web")? == [node.name()]))
}

fn is_reserved(node: &Node<'_>) -> bool {
    let has = |name, bytes| fs::metadata(node.var().join(name)).is_ok_and(|it| it.blocks() * 512 >= bytes);
    has("state.redb", WITNESS_STORE_BYTES) && has("absent.spare", DurableFile::Absent.reserved_bytes())
}

fn fill(node: &Node<'_>) -> Result<DiskFiller> {
    wait("the space is reserved", || Ok(is_reserved(node)))?;
    DiskFiller::start(node)
}

fn survivor(ctx: &Ctx, kind: FileSystem) -> Result<()> {
    ensure!(
        kind != FileSystem::Xfs || Command::new("mkfs.xfs").arg("-V").output().is_ok(),
        Skip("no mkfs.xfs; install xfsprogs".to_owned())
    );
    let lab = machines(ctx, 2, kind)?;
    serve(&lab)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    let fillers = [fill(&n1)?, fill(&n2)?];
    n1.stop(LONG)?;
    serves(&n2)?;
    wait("the shutdown is recorded", || Ok(n2.var().join("absent").exists()))?;

    ctx.step("the survivor changes the configuration, and boots alone");
    for round in 1..=6 {
        apply(&n2, &format!("{WEB}# round {round} {}\n", noise(round)))?;
    }
    shell(&n2, "ringbeatd --check")?;
    lab.turn_off("n2")?;
    start(&n2)?;
    serves(&n2)?;

    ctx.step("its peer returns");
    start(&n1)?;
    serves(&n1)?;
    ensure!(client(&n1)?.state(None)?.value.is_some_and(|it| it.contains("# round 6")), "a change is lost");
    lab.nodes().try_for_each(|node| has_written_all(&node))?;
    drop(fillers);
    lab.down()
}

fn alarm(ctx: &mut Ctx) -> Result<()> {
    let lab = machines(ctx, 3, FileSystem::Tmpfs)?;
    serve(&lab)?;
    let fillers = [fill(&lab.node("n1")?)?, fill(&lab.node("n3")?)?];
    let text = format!("disk full: n1 ({FOLDER}), n3 ({FOLDER})");
    for node in lab.nodes() {
        prints(&node, "mon -1", &[&text])?;
        prints(&node, "doctor", &[&text])?;
    }
    drop(fillers);
    for node in lab.nodes() {
        for words in [&["mon", "-1"][..], &["doctor"]] {
            let is_alarm = |text: String| text.contains("disk full") || text.contains("is full");
            wait("the alarm ends", || Ok(!is_alarm(command(&node, words)?.1)))?;
        }
    }
    lab.down()
}

/// The disk is nearly full before anything is reserved, as it may be at an upgrade.
fn reserved_later(ctx: &mut Ctx) -> Result<()> {
    let lab = machines(ctx, 2, FileSystem::Tmpfs)?;
    let n1 = lab.node("n1")?;
    shell(&n1, &format!("mount -o remount,size=1m {FOLDER}"))?;
    serve(&lab)?;
    n1.stop(LONG)?;

    ctx.step("without a reserve and without room, systemd is to try again");
    let filler = DiskFiller::start(&n1)?;
    ensure!(shell(&n1, "ringbeatd --check").is_err(), "a graceful restart would be accepted");
    let ended = n1.output("timeout", &["20", "ringbeatd"])?;
    ensure!(ended.status.code() == Some(1), "{ended:?}");
    drop(filler);
    start(&n1)?;
    serves(&n1)?;
    shell(&n1, &format!("mount -o remount,size=64m {FOLDER}"))?;
    wait("the space is reserved", || Ok(is_reserved(&n1)))?;
    lab.down()
}

/// An earlier release reads the reserved store and a padded file.
fn downgrade(ctx: &mut Ctx) -> Result<()> {
    let old = program("ringbeatd")?.with_file_name("../releases/0.5.0/ringbeatd");
    ensure!(old.exists(), Skip("no release 0.5.0; run `cargo xtask build --old-releases`".to_owned()));
    let lab = machines(ctx, 2, FileSystem::Tmpfs)?;
    serve(&lab)?;
    let n1 = lab.node("n1")?;
    let filler = fill(&n1)?;
    lab.node("n2")?.stop(LONG)?;
    serves(&n1)?;
    apply(&n1, &format!("{WEB}# alone\n"))?;
    for comment in ["# a long comment", "# shorter", "# short"] {
        n1.stop(LONG)?;
        configure(&n1, |text| format!("{}\n##{comment}\n", text.split("\n##").next().unwrap_or_default()))?;
        start(&n1)?;
        serves(&n1)?;
    }
    lab.turn_off("n1")?;
    ensure!(fs::read_to_string(n1.var().join("electorate"))?.ends_with(' '), "nothing is padded");
    drop(filler);
    n1.start(&StartOptions { executable: Some(old), ..StartOptions::default() })?;
    n1.wait_ready(PATIENCE)?;
    serves(&n1)?;
    lab.down()
}

fn runtime_directory(ctx: &mut Ctx) -> Result<()> {
    let lab = machines(ctx, 3, FileSystem::Tmpfs)?;
    serve(&lab)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    shell(&n1, "mount -o remount,size=4m /run && ! cat /dev/zero >/run/filler")?;
    prints(&n2, "mon -1", &["disk full: n1 (/run/ringbeat)"])?;
    client(&n1)?.handover(5000)?;
    n1.stop(LONG)?;
    start(&n1)?;
    serves(&n1)?;
    n1.stop(LONG)?;
    serves(&n2)?;
    shell(&n1, "! cat /dev/zero >>/run/filler")?;
    start(&n1)?;
    serves(&n1)?;
    lab.down()
}
