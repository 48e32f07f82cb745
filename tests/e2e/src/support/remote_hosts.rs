//! Stand-ins for ssh and systemctl, for the commands that act on other nodes.

use std::{
    fs,
    io::{BufRead as _, BufReader},
    os::unix::fs::{PermissionsExt as _, symlink},
    path::Path,
    process::{Command, ExitStatus, Stdio},
};

use anyhow::{Context as _, Result, ensure};
use ringbeat_lab::{Lab, lab::program};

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
restart) "$0" stop && "$0" start ;;
disable | stop)
    pid=$(pgrep --oldest --exact ringbeatd) && kill "$pid" || exit 0
    while [ -e "/proc/$pid" ]; do sleep 0.1; done ;;
esac
"#;

/// Installs the scripts, and empties the nodes from n4 on.
pub(crate) fn prepare(lab: &Lab) -> Result<()> {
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

pub(crate) fn empty(folder: &Path) -> Result<()> {
    for entry in fs::read_dir(folder)? {
        let path = entry?.path();
        if path.is_dir() { fs::remove_dir_all(path)? } else { fs::remove_file(path)? }
    }
    Ok(())
}

/// Runs `ringbeat cluster` as if on n1. It must exit with `code` and print `words`.
pub(crate) fn cluster(lab: &Lab, line: &str, code: i32, words: &str) -> Result<()> {
    remote(lab, &format!("cluster {line}"), code, words)
}

/// The same, however it ends.
pub(crate) fn cluster_output(lab: &Lab, line: &str) -> Result<(ExitStatus, String)> {
    remote_output(lab, &format!("cluster {line}"))
}

/// The same for any command of `ringbeat` that uses ssh.
pub(crate) fn remote(lab: &Lab, line: &str, code: i32, words: &str) -> Result<()> {
    let (status, text) = remote_output(lab, line)?;
    ensure!(status.code() == Some(code) && text.contains(words), "`{line}`: {status}: {text}");
    Ok(())
}

/// Kills such a command as soon as it has printed `words`.
pub(crate) fn interrupt(lab: &Lab, line: &str, words: &str) -> Result<()> {
    let mut child = remote_command(lab, line)?.stdout(Stdio::piped()).spawn()?;
    let mut lines = BufReader::new(child.stdout.take().context("no output")?).lines();
    let has_printed = lines.any(|line| line.is_ok_and(|line| line.contains(words)));
    child.kill()?;
    child.wait()?;
    ensure!(has_printed, "`{line}` has not printed {words:?}");
    Ok(())
}

fn remote_output(lab: &Lab, line: &str) -> Result<(ExitStatus, String)> {
    let output = remote_command(lab, line)?.output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    Ok((output.status, text))
}

fn remote_command(lab: &Lab, line: &str) -> Result<Command> {
    let (tools, ringbeat) = (lab.dir().join("tools"), program("ringbeat")?);
    let node_path = format!("{}:{}", ringbeat.with_file_name("").display(), std::env::var("PATH")?);
    let mut command = Command::new(ringbeat);
    command
        .args(line.split(' '))
        .env("PATH", tools.join("outside"))
        .envs([("NODE_PATH", &node_path), ("LAB", &lab.spec().name)])
        .env("TOOLS", tools)
        .stdin(Stdio::null());
    Ok(command)
}
