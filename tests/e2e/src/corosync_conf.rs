//! Clusters that run from a corosync.conf, and the destinations of the log.

use std::{
    fs,
    os::unix::{fs::MetadataExt as _, net::UnixDatagram},
    path::Path,
    time::Duration,
};

use anyhow::{Result, ensure};
use ringbeat_lab::{COROSYNC_CONF, CorosyncSpec, Engine, Lab, LabSpec, Node, StartOptions};

use crate::{
    ALL, Broken, Ctx, TIMEOUT, Test,
    support::{
        expect::{logs, status, wait},
        process_groups::{GROUP, joined, members, message},
    },
};

pub(super) const TESTS: &[Test] = &[
    Test { name: "corosync_conf/version_3", needs: ALL, timeout: TIMEOUT, run: version_3 },
    Test { name: "corosync_conf/nameless_members", needs: ALL, timeout: TIMEOUT, run: nameless_members },
    Test { name: "corosync_conf/logging", needs: ALL, timeout: TIMEOUT, run: logging },
];

const SOON: Duration = Duration::from_secs(10);
const QUIET: &str = "logging {\n to_syslog: no\n}\n";

fn lab(ctx: &Ctx, nodes: u8, conf: String) -> Result<Lab> {
    let corosync = Some(CorosyncSpec { conf: Some(conf), ..CorosyncSpec::default() });
    let lab = Lab::up(LabSpec { nodes, corosync, ..ctx.spec() })?;
    lab.nodes().try_for_each(|node| fs::remove_file(node.etc().join("ringbeat.toml")))?;
    Ok(lab)
}

fn quorate(lab: &Lab) -> Result<()> {
    let size = lab.nodes().count();
    lab.nodes().try_for_each(|node| {
        wait("all nodes are in one quorate view", || {
            Ok(status(&node)
                .is_ok_and(|it| it.quorate && it.view.is_some_and(|view| view.members.len() == size)))
        })
    })
}

/// The exit code, and all that was printed.
fn run(node: &Node<'_>, line: &str) -> Result<(Option<i32>, String)> {
    let output = node.output("sh", &["-c", &format!("exec 2>&1; {line}")])?;
    Ok((output.status.code(), String::from_utf8_lossy(&output.stdout).into_owned()))
}

fn succeeds(node: &Node<'_>, line: &str, wanted: &str) -> Result<String> {
    let (code, text) = run(node, line)?;
    ensure!(code == Some(0) && text.contains(wanted), "`{line}` exits with {code:?}: {text}");
    Ok(text)
}

fn edit(node: &Node<'_>, from: &str, to: &str) -> Result<()> {
    let path = node.file(COROSYNC_CONF);
    Ok(fs::write(&path, fs::read_to_string(&path)?.replace(from, to))?)
}

fn version_3(ctx: &mut Ctx) -> Result<()> {
    let entry = |(n, nodeid)| {
        format!(
            " node {{\n  name: n{n}\n  nodeid: {nodeid}\n  ring0_addr: n{n}\n  ring1_addr: n{n}-link1\n }}\n"
        )
    };
    let nodes: String = [(1, 1), (2, 70_000), (3, u32::MAX)].map(entry).concat();
    let conf = format!(
        "\u{feff}totem {{\n version: 2\n cluster_name: Shop\n crypto_cipher: aes256\n}}\nnodelist {{\n{nodes}}}\n{QUIET}"
    );
    let lab = lab(ctx, 3, conf.replace('\n', "\r\n"))?;
    let (n1, n2, n3) = (lab.node("n1")?, lab.node("n2")?, lab.node("n3")?);
    succeeds(&n2, "ringbeat config check", "this is node n2")?;
    lab.start_all()?;
    quorate(&lab)?;
    let (mut one, mut two) = (joined(&n1)?, joined(&n2)?);
    members(&mut two, 2)?;
    two.send(GROUP, b"hello")?;
    ensure!(message(&mut one)?.1 == b"hello", Broken("the message is corrupted".to_owned()));
    ensure!(logs(&n1, "totem.crypto_cipher")?.matches("totem.crypto_cipher").count() == 1);

    ctx.step("the command works without a ringbeat.toml");
    succeeds(&n1, "ringbeat status", COROSYNC_CONF)?;
    succeeds(&n1, "ringbeat doctor | grep -w config", "valid")?;
    succeeds(&n1, "ringbeat node standby n3 && ringbeat config show", "standby")?;
    succeeds(&n1, "ringbeat key status", "n3")?;
    succeeds(&n1, "ringbeat config backup /run/b.tgz && tar xzOf /run/b.tgz", "nodeid = 70000")?;

    ctx.step("the daemon accepts the name of a node that was added to the file after its start");
    let with_n4 = format!("nodelist {{\n{}", entry((4, 4)));
    edit(&n1, "nodelist {", &with_n4)?;
    succeeds(&n1, "ringbeat node standby n4", "")?;

    ctx.step("a broken file is refused with its line, and a node with the imported file joins the others");
    n2.stop(SOON)?;
    let daemon = format!("ringbeatd --corosync-conf {COROSYNC_CONF}");
    edit(&n2, "version: 2", "version 2")?;
    let (code, text) = run(&n2, &daemon)?;
    ensure!(code == Some(4) && text.contains("corosync.conf:2:"), "{code:?}: {text}");
    edit(&n2, "version 2", "version: 2")?;
    succeeds(&n2, &format!("ringbeat import {COROSYNC_CONF} > /etc/ringbeat/ringbeat.toml"), "")?;
    n2.set_engine(Engine::RingbeatToml)?;
    n2.start(&StartOptions::default())?;
    quorate(&lab)?;
    succeeds(&n2, "ringbeat config check", "ringbeat.toml: ok")?;

    ctx.step("the pins are cleared, and a missing key is explained");
    n3.stop(SOON)?;
    succeeds(&n3, &format!("{daemon} --clear-pins"), "")?;
    fs::remove_file(n3.file("/etc/corosync/authkey"))?;
    let (code, text) = run(&n3, &daemon)?;
    ensure!(code == Some(4) && text.contains("corosync-keygen"), "{code:?}: {text}");
    Ok(())
}

/// Corosync 1.x with `udpu`: the nodes find themselves by address. The key is in the file.
fn nameless_members(ctx: &mut Ctx) -> Result<()> {
    let members = [1, 2].map(|n| format!("member {{\nmemberaddr: 10.77.0.{n}\n}}\n")).concat();
    let key = "s3cret".repeat(22);
    let conf = format!("totem {{\ntransport: udpu\nkey: {key}\ninterface {{\n{members}}}\n}}\n{QUIET}");
    let lab = lab(ctx, 2, conf)?;
    for node in lab.nodes() {
        fs::remove_file(node.file("/etc/corosync/authkey"))?;
        succeeds(&node, "echo 1 > /proc/sys/net/ipv4/ip_nonlocal_bind", "")?;
    }
    lab.start_all()?;
    quorate(&lab)?;
    let n2 = lab.node("n2")?;
    succeeds(&n2, "ringbeat config check", "this is node 10.77.0.2")?;
    let report =
        succeeds(&n2, "cd /run && ringbeat report >/dev/null && tar xzOf ringbeat-*.tar.gz", "[[node]]")?;
    ensure!(!report.contains("s3cret"), Broken("the report holds the key".to_owned()));
    Ok(())
}

/// A socket in the place of a log daemon's.
fn listen(node: &Node<'_>, path: &str) -> Result<UnixDatagram> {
    let path = node.root()?.join(path.trim_start_matches('/'));
    fs::create_dir_all(path.parent().unwrap_or(Path::new("/")))?;
    let socket = UnixDatagram::bind(path)?;
    socket.set_read_timeout(Some(Duration::from_millis(300)))?;
    Ok(socket)
}

fn received(socket: &UnixDatagram) -> Vec<String> {
    let mut buffer = vec![0; 1 << 16];
    let next = || {
        socket.recv(&mut buffer).ok().map(|length| String::from_utf8_lossy(&buffer[..length]).into_owned())
    };
    std::iter::from_fn(next).collect()
}

/// Starts the daemon with the node's `/run/dev` as its `/dev`, so that `/dev/log` is the test's.
fn start_with_own_dev(node: &Node<'_>, env: &[(&str, String)]) -> Result<()> {
    let script = "cd /run/dev && mkdir -p shm && touch null urandom && for it in null urandom shm; do \
                  mount --bind /dev/$it $it || exit; done && mount --rbind /run/dev /dev && cd / && exec \"$@\"";
    let prefix = ["unshare", "--mount", "sh", "-c", script, "sh"].map(str::to_owned).into();
    let env = env.iter().map(|(name, value)| ((*name).to_owned(), value.clone())).collect();
    node.start(&StartOptions { prefix, env, ..StartOptions::default() })?;
    node.wait_ready(SOON)?;
    wait("the node is quorate", || Ok(status(node)?.quorate))
}

fn logging(ctx: &mut Ctx) -> Result<()> {
    const NOTE: &str = "totem.threads";
    let conf = "totem {\nthreads: 0\ntoken: 100\n}\nnodelist {\nnode {\nname: n1\nnodeid: 1\nring0_addr: n1\n}\n}\n\
                logging {\nto_stderr: no\nto_logfile: yes\nlogfile: /var/log/new/ha.log\nsyslog_facility: local2\n\
                timestamp: off\nlogger_subsys {\nsubsys: KNET\ndebug: on\n}\n}\n";
    let lab = lab(ctx, 1, conf.to_owned())?;
    let n1 = lab.node("n1")?;
    let (file, syslog) = (n1.file("/var/log/new/ha.log"), listen(&n1, "/run/dev/log")?);
    let logged = |path: &Path| fs::read_to_string(path).unwrap_or_default();

    ctx.step("a syslog daemon that does not read holds up neither the daemon nor the file");
    start_with_own_dev(&n1, &[])?;
    wait("the file has the first view", || Ok(logged(&file).contains("view=")))?;
    let (text, messages) = (logged(&file), received(&syslog));
    let debug: Vec<_> = text.lines().filter(|line| line.starts_with("DEBUG")).collect();
    let is_heartbeat = |line: &&str| line.contains("ringbeatd::plane") || line.contains("ringbeatd::network");
    ensure!(!debug.is_empty() && debug.iter().all(is_heartbeat), "{text}");
    let is_note = |it: &&String| it.starts_with("<150>ringbeatd[") && it.contains(NOTE);
    ensure!(messages.iter().filter(is_note).count() == 1, "{messages:?}");
    ensure!(logged(&n1.log_path()).is_empty(), "standard error is not off");

    ctx.step("the file is rotated");
    fs::rename(&file, file.with_extension("1"))?;
    n1.stop(SOON)?;
    ensure!(!logged(&file).is_empty() && !logged(&file).contains(NOTE), "{}", logged(&file));

    ctx.step("under the journal, standard error and syslog give one entry; RINGBEAT_LOG sets the level");
    edit(&n1, "to_stderr: no", "to_stderr: yes")?;
    let journal = listen(&n1, "/run/systemd/journal/socket")?;
    let dev_log = listen(&n1, "/run/systemd/journal/dev-log")?;
    succeeds(&n1, "ln -sf /run/systemd/journal/dev-log /run/dev/log", "")?;
    let stderr = fs::metadata(n1.log_path())?;
    let stream = ("JOURNAL_STREAM", format!("{}:{}", stderr.dev(), stderr.ino()));
    start_with_own_dev(&n1, &[stream, ("RINGBEAT_LOG", "info".to_owned())])?;
    let entries = received(&journal);
    let notes: Vec<_> = entries.iter().filter(|entry| entry.contains(NOTE)).collect();
    ensure!(matches!(notes[..], [note] if note.contains("SYSLOG_FACILITY")), "{entries:?}");
    ensure!(received(&dev_log).is_empty() && logged(&n1.log_path()).is_empty(), "lines are logged twice");
    ensure!(!logged(&file).split(NOTE).last().unwrap_or_default().contains("DEBUG"), "{}", logged(&file));
    Ok(())
}
