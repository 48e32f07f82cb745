//! `ringbeat-drbd` with real daemons, and the configuration of docs/how-to/drbd-nfs.md.
//!
//! A script stands in for drbdadm, and the agent Stateful for DRBD's. `tests/vm` runs the real ones.

use std::{
    fs,
    os::unix::fs::PermissionsExt as _,
    process::{Child, Stdio},
};

use anyhow::{Result, ensure};
use ringbeat_lab::{LabSpec, Node, bench::failover::services::apply};
use ringbeat_policy::desired::Desired;

use super::text_of;
use crate::{
    Ctx,
    support::{
        expect::{all_up, client, status, wait},
        page::Page,
        resources::promoted,
    },
};

const HANDLER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../packaging/ringbeat-drbd");
const STAND_INS: [(&str, &str); 2] = [
    ("drbdadm", r#"case $3 in role) echo Primary/Unknown ;; dstate) echo "$DISKS" ;; esac"#),
    ("logger", r#"echo "$*" >> /run/handler.log"#),
];
const MIRROR: &str = r#"
cluster = { stonith_enabled = false, no_quorum_policy = "freeze" }
resource = [{ name = "db", kind = "ocf", agent = "pacemaker:Stateful" }]
clone = [{ name = "mirror", of = "db", clone_max = 2, promotable = true }]
location = [{ name = "no-disk", resource = "mirror", node = "n3", score = "-INFINITY" }]
"#;
const FENCE: &str = "fence-peer mirror";
const UNFENCE: &str = "unfence-peer";
const ALONE: &str = "UpToDate/DUnknown";
const MIRRORED: &str = "UpToDate/UpToDate";
const PEER_FENCED: i32 = 4;

fn start(node: &Node<'_>, arguments: &str, disks: &str) -> Result<Child> {
    // n1 has the variables of DRBD 8.4, and n2 those of DRBD 9.
    let hosts = match node.name() {
        "n1" => vec![("DRBD_PEERS", "n2")],
        _ => vec![("DRBD_MY_NODE_ID", "1"), ("DRBD_NODE_ID_0", "n1"), ("DRBD_NODE_ID_1", "n2")],
    };
    let mut command = node.command("sh")?;
    command.args(["-c", r#"PATH=/run:$PATH exec "$0" $1"#, HANDLER, arguments]).stdin(Stdio::null());
    node.spawn(command.envs(hosts).envs([("DRBD_RESOURCE", "r0"), ("DISKS", disks)]))
}

fn log(node: &Node<'_>) -> Result<String> {
    Ok(fs::read_to_string(node.root()?.join("run/handler.log")).unwrap_or_default())
}

fn ringbeat(node: &Node<'_>, arguments: &[&str]) -> Result<String> {
    let output = node.output("ringbeat", arguments)?;
    ensure!(output.status.success(), "{arguments:?}: {}", text_of(&output.stderr));
    Ok(text_of(&output.stdout))
}

/// Runs a handler, and checks its exit code and whether there is a ban afterwards.
fn expect(node: &Node<'_>, arguments: &str, disks: &str, code: i32, has_ban: bool) -> Result<()> {
    let exit = start(node, arguments, disks)?.wait()?;
    let list = ringbeat(node, &["constraint"])?;
    ensure!(
        exit.code() == Some(code) && list.contains("drbd-fence-r0") == has_ban,
        "{arguments} with {disks} on {}: {exit}\n{list}{}",
        node.name(),
        log(node)?
    );
    Ok(())
}

pub(super) fn handler(ctx: &mut Ctx) -> Result<()> {
    toml::from_str::<Desired>(&Page::read("drbd-nfs.md")?.blocks("Configure the cluster", "toml")?)?;
    let lab = ctx.running(LabSpec { addresses: Vec::new(), ..ctx.spec() })?;
    all_up(&lab)?;
    let (n1, n2) = (lab.node("n1")?, lab.node("n2")?);
    for node in [&n1, &n2] {
        for (name, script) in STAND_INS {
            let path = node.root()?.join("run").join(name);
            fs::write(&path, format!("#!/bin/sh\n{script}\n"))?;
            fs::set_permissions(path, fs::Permissions::from_mode(0o755))?;
        }
    }
    apply(&n1, MIRROR)?;
    promoted(&lab, "n1", 2)?;

    ctx.step("no ban from a doubtful disk, or for a name that is not the clone's");
    expect(&n1, FENCE, "Consistent/DUnknown", 1, false)?;
    expect(&n1, "fence-peer missing", ALONE, 1, false)?;
    expect(&n1, "fence-peer db", ALONE, 1, false)?;

    ctx.step("of two nodes that ban each other, one succeeds");
    let (mut first, mut second) = (start(&n1, FENCE, ALONE)?, start(&n2, FENCE, ALONE)?);
    let codes = [first.wait()?.code(), second.wait()?.code()];
    ensure!(codes.contains(&Some(PEER_FENCED)) && codes.contains(&Some(1)), "exit codes {codes:?}");
    let (good, stale) = if codes[0] == Some(PEER_FENCED) { (&n1, &n2) } else { (&n2, &n1) };

    ctx.step("the ban outweighs a move, and outlasts its clearing");
    let refusal = ringbeat(good, &["resource", "move", "mirror", stale.name(), "--promoted"]);
    ensure!(format!("{refusal:?}").contains("cannot be promoted there"), "{refusal:?}");
    ringbeat(good, &["resource", "move", "mirror", stale.name(), "--promoted", "--keep"])?;
    wait("the node with the good disk is promoted", || Ok(promoted(&lab, good.name(), 2)? == good.name()))?;
    ringbeat(good, &["resource", "clear", "mirror"])?;
    expect(good, FENCE, "Consistent/DUnknown", PEER_FENCED, true)?;
    expect(stale, FENCE, ALONE, 1, true)?;

    ctx.step("the ban outlasts a replacement of the configuration, by the command and by another client");
    fs::write(stale.root()?.join("run/own.toml"), format!("# edited\n{MIRROR}"))?;
    let applied = ringbeat(stale, &["config", "apply", "/run/own.toml"])?;
    ensure!(applied.contains("drbd-fence-r0 of DRBD's fence handler is kept"), "{applied}");
    let from = client(stale)?.state(None)?.version;
    client(stale)?.replace(from.as_deref(), "test", "", MIRROR)?;
    expect(stale, FENCE, ALONE, 1, true)?;

    ctx.step("a ban whose removal is in doubt is replaced");
    fs::write(good.root()?.join("run/ringbeat/drbd-fence-r0.lifting"), "")?;
    let history = ringbeat(good, &["config", "history"])?;
    expect(good, FENCE, ALONE, PEER_FENCED, true)?;
    ensure!(ringbeat(good, &["config", "history"])?.lines().count() > history.lines().count(), "no new ban");

    ctx.step("only its author lifts the ban, once all volumes are mirrored");
    expect(stale, UNFENCE, MIRRORED, 0, true)?;
    expect(good, UNFENCE, ALONE, 0, true)?;
    expect(good, UNFENCE, "UpToDate/UpToDate\nUpToDate/Inconsistent", 0, true)?;
    let banned = client(good)?.state(None)?;
    ringbeat(good, &["config", "backup", "/run/banned.tar"])?;
    expect(good, UNFENCE, MIRRORED, 0, false)?;

    ctx.step("a lifted ban does not return with an older configuration");
    for [verb, source] in [["rollback", &banned.version.unwrap_or_default()], ["restore", "/run/banned.tar"]]
    {
        let said = ringbeat(good, &["config", verb, source])?;
        ensure!(said.contains("no longer in force"), "{verb}: {said}");
    }
    let from = client(good)?.state(None)?.version;
    client(good)?.replace(from.as_deref(), "test", "", &banned.value.unwrap_or_default())?;
    expect(stale, UNFENCE, MIRRORED, 0, false)?;

    ctx.step("a primary without a majority waits for one");
    lab.partition(&[&["n1"], &["n2", "n3"]])?;
    wait("n1 loses quorum", || Ok(!status(&n1)?.quorate))?;
    fs::write(n1.root()?.join("run/handler.log"), "")?;
    let mut waiting = start(&n1, FENCE, ALONE)?;
    wait("the handler waits", || Ok(log(&n1)?.contains("waiting for the cluster")))?;
    ensure!(waiting.try_wait()?.is_none(), "the handler has ended:\n{}", log(&n1)?);
    lab.heal(None)?;
    ensure!(waiting.wait()?.code() == Some(PEER_FENCED), "{}", log(&n1)?);
    expect(&n2, FENCE, ALONE, 1, true)?;
    lab.down()
}
