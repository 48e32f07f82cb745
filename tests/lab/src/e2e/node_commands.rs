//! `ringbeat cluster add-node`, `remove-node` and `replace-node` on real daemons. Scripts stand in for ssh and systemctl.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::process::{Command, Stdio};

use anyhow::{Result, ensure};

use super::{
    ALL, Ctx, Test,
    address::LONG,
    changes::is_done,
    expect::{client, wait},
    reload::Serving,
};
use crate::{Lab, lab::program};

pub(super) const TESTS: &[Test] = &[
    Test { name: "node_commands/add_and_remove", needs: ALL, timeout: LONG, run: add_and_remove },
    Test { name: "node_commands/single_node", needs: ALL, timeout: LONG, run: single_node },
    Test { name: "node_commands/replace", needs: ALL, timeout: LONG, run: replace },
];

/// The command runs outside the lab, where `sh` leads to n1 and `ssh` to any node.
const LOGIN: &str = r#"#!/bin/sh
if [ "${0##*/}" = sh ]; then node=n1; else while [ "$1" != -- ]; do shift; done; node=$2; fi
if [ -e "$TOOLS/$node/unreachable" ]; then echo 'No route to host' >&2; exit 255; fi
export PATH="$TOOLS/inside:$NODE_PATH" RINGBEAT_SETUP_ROOT="$TOOLS/$node"
exec ringbeat-lab lab --name "$LAB" exec "$node" -- /bin/sh
"#;
const SYSTEMCTL: &str = r#"#!/bin/sh
answers() { ringbeat peers >/dev/null 2>&1; }
case $1 in
is-enabled) false ;;
is-active) answers ;;
start)
    ! answers || exit 0
    [ ! -e "$RINGBEAT_SETUP_ROOT/slow" ] || sleep 1.5
    [ ! -e "$RINGBEAT_SETUP_ROOT/broken" ] || exit 1
    # Outside the node's cgroup, the daemons of parallel labs would remove each other's cgroups.
    groups=$(findmnt -nft cgroup2 -o TARGET) && echo $$ >"$groups$(sed -n 's/^0:://p' /proc/1/cgroup)/cgroup.procs"
    setsid ringbeatd >>"$TOOLS/../log/$(uname -n).log" 2>&1 </dev/null 3>&- &
    for _ in $(seq 150); do answers && exit; sleep 0.1; done
    false ;;
disable | stop)
    pid=$(pgrep --oldest --exact ringbeatd) && kill "$pid" || exit 0
    while [ -e "/proc/$pid" ]; do sleep 0.1; done ;;
esac
"#;

/// Installs the scripts, and empties the nodes from n4 on.
pub(super) fn prepare(lab: &Lab) -> Result<()> {
    let tools = lab.dir().join("tools");
    for (path, script) in [("outside/sh", LOGIN), ("outside/ssh", LOGIN), ("inside/systemctl", SYSTEMCTL)] {
        let path = tools.join(path);
        path.parent().map_or(Ok(()), fs::create_dir_all)?;
        fs::write(&path, script)?;
        fs::set_permissions(&path, fs::Permissions::from_mode(0o755))?;
    }
    // The nodes share the machine's /etc/default, so each gets a root with its own.
    for node in lab.nodes() {
        for parent in ["etc", "var/lib", "run"] {
            let folder = tools.join(node.name()).join(parent);
            fs::create_dir_all(&folder)?;
            symlink(format!("/{parent}/ringbeat"), folder.join("ringbeat"))?;
        }
    }
    lab.nodes().skip(3).try_for_each(|node| [node.etc(), node.var()].iter().try_for_each(|it| empty(it)))
}

fn empty(folder: &Path) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
    }
    Ok(())
}

/// Runs `ringbeat cluster` as if on n1. It must exit with `code` and print `words`.
pub(super) fn cluster(lab: &Lab, line: &str, code: i32, words: &str) -> Result<()> {
    let (tools, ringbeat) = (lab.dir().join("tools"), program("ringbeat")?);
    let node_path = format!("{}:{}", ringbeat.with_file_name("").display(), std::env::var("PATH")?);
    let output = Command::new(ringbeat)
        .arg("cluster")
        .args(line.split(' '))
        .env("PATH", tools.join("outside"))
        .envs([("NODE_PATH", &node_path), ("LAB", &lab.spec().name)])
        .env("TOOLS", tools)
        .stdin(Stdio::null())
        .output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    ensure!(
        output.status.code() == Some(code) && text.contains(words),
        "`{line}`: {}: {text}",
        output.status
    );
    Ok(())
}

fn add_and_remove(ctx: &mut Ctx) -> Result<()> {
    let serving = Serving::start(ctx, 5)?;
    let lab = &serving.lab;
    prepare(lab)?;
    let file = |name: &str| -> Result<String> {
        Ok(fs::read_to_string(lab.node(name)?.etc().join("ringbeat.toml"))?)
    };
    let marker = |path: &str| lab.dir().join("tools").join(path);
    let before = file("n1")?;
    ctx.step("a preview and refusals change nothing");
    cluster(lab, "add-node n4 n5 --check", 0, "+ node.n5 = { addresses = [10.77.0.5], id = 5,")?;
    cluster(lab, "add-node n2", 1, "n2 is a node of this cluster already")?;
    cluster(lab, "add-node n4 --votes 3", 1, "must have a majority")?;
    cluster(lab, "add-node n4 --address 10.77.0.2", 4, "would be invalid")?;
    cluster(lab, "remove-node n1", 1, "n1 is this node")?;
    cluster(lab, "remove-node n9", 1, "there is no node n9")?;
    cluster(lab, "remove-node n3 --off", 1, "n3 is running")?;
    cluster(lab, "remove-node n2 n3", 1, "must have a majority")?;
    fs::write(marker("n3/unreachable"), "")?;
    cluster(lab, "add-node n4 n5", 1, "No route to host")?;
    fs::remove_file(marker("n3/unreachable"))?;
    ensure!(file("n1")? == before && file("n4").is_err(), "a file was written");

    ctx.step("a second run completes an interrupted one");
    fs::write(marker("n5/broken"), "")?;
    cluster(lab, "add-node n4 n5", 1, "n5: cannot start ringbeatd")?;
    cluster(lab, "remove-node n3", 1, "another change")?;
    fs::remove_file(marker("n5/broken"))?;
    cluster(lab, "add-node n4 n5", 0, "now has the nodes n1, n2, n3, n4, n5")?;
    is_done(lab, &["n1", "n2", "n3", "n4", "n5"], 5)?;
    ensure!(file("n5")? == file("n2")? && file("n2")?.contains("version = 2\n"), "{}", file("n2")?);

    ctx.step("both are removed");
    cluster(lab, "remove-node n4 n5", 0, "now has the nodes n1, n2, n3.")?;
    is_done(lab, &["n1", "n2", "n3"], 3)?;
    ensure!(file("n3")? == before.replace("version = 1", "version = 3"), "{}", file("n3")?);
    ensure!(file("n4").is_err(), "a removed node could start again");
    serving.is_undisturbed()?;
    serving.finish()
}

fn single_node(ctx: &mut Ctx) -> Result<()> {
    let serving = Serving::start(ctx, 3)?;
    let lab = &serving.lab;
    prepare(lab)?;
    cluster(lab, "remove-node n3", 0, "now has the nodes n1, n2.")?;
    cluster(lab, "remove-node n2", 0, "now has the nodes n1.")?;
    cluster(lab, "add-node n2", 0, "now has the nodes n1, n2.")?;
    serving.is_undisturbed()?;
    serving.judge()
}

fn replace(ctx: &mut Ctx) -> Result<()> {
    let serving = Serving::start(ctx, 4)?;
    let lab = &serving.lab;
    prepare(lab)?;
    let (n1, n3) = (lab.node("n1")?, lab.node("n3")?);
    let crash = || {
        lab.crash("n3")?;
        wait("n3 is missed", || Ok(client(&n1)?.quorum()?.total_votes == 2))
    };
    ctx.step("a node is installed again under its name");
    crash()?;
    [n3.etc(), n3.var()].iter().try_for_each(|it| empty(it))?;
    lab.boot("n3")?;
    cluster(lab, "replace-node n3", 1, "add --off")?;
    cluster(lab, "replace-node n3 --off", 0, "now has the nodes n1, n2, n3.")?;
    is_done(lab, &["n1", "n2", "n3"], 3)?;

    ctx.step("a dead node is replaced by another machine");
    crash()?;
    cluster(lab, "add-node n4", 1, "n3 is not in the membership")?;
    cluster(lab, "replace-node n3 n4", 1, "has not shut down cleanly")?;
    cluster(lab, "replace-node n3 n4 --off", 0, "now has the nodes n1, n2, n4.")?;
    is_done(lab, &["n1", "n2", "n4"], 3)?;
    serving.is_undisturbed()?;
    serving.finish()
}
