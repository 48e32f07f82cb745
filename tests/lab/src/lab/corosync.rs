//! Labs for Corosync's clients: corosync.conf, the choice of engine, and Pacemaker on top.
//!
//! Each node of such a lab has a folder `fs` with its own copies of the paths in [`PRIVATE`], which its process 1 mounts
//! over the machine's. They survive a crash, like a disk.

use std::{
    collections::BTreeMap,
    fmt::Write as _,
    fs::{self, OpenOptions},
    os::unix::fs::{PermissionsExt as _, chown, symlink},
    path::{Path, PathBuf},
    time::Duration,
};

use anyhow::{Context, Result, ensure};
use rustix::{mount::mount_bind, process::Signal};
use serde::{Deserialize, Serialize};

use super::{
    LabSpec, Node,
    launch::launch,
    state,
    topology::{CLIENT_SLOT, SERVICE, addresses, node_name, slot_name, slots},
};
use crate::sys::process::ProcessId;

/// The configuration file, inside a node.
pub const COROSYNC_CONF: &str = "/etc/corosync/corosync.conf";
/// Pacemaker's detail log, inside a node.
pub const PACEMAKER_LOG: &str = "/var/log/pacemaker/pacemaker.log";
/// The folders that Corosync, Pacemaker and pcs write to.
const PRIVATE: [&str; 6] = [
    "/etc/corosync",
    "/etc/pacemaker",
    "/var/lib/corosync",
    "/var/lib/pacemaker",
    "/var/lib/pcsd",
    "/var/log",
];
const HOSTS: &str = "/etc/hosts";
/// The user of Pacemaker's unprivileged daemons.
const PACEMAKER_USER: &str = "hacluster";

/// The daemon that serves Corosync's client libraries on a node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
#[serde(rename_all = "kebab-case")]
pub enum Engine {
    /// ringbeatd, from corosync.conf
    #[default]
    Ringbeat,
    /// ringbeatd, from a ringbeat.toml with a corosync table
    RingbeatToml,
    /// The machine's own Corosync
    Corosync,
}

/// The part of a [`LabSpec`] that prepares the nodes for Corosync's clients.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CorosyncSpec {
    /// The engine of all nodes, until [`Node::set_engine`] changes it.
    pub engine: Engine,
    /// Whether [`Lab::start_all`](super::Lab::start_all) also starts Pacemaker.
    pub pacemaker: bool,
    /// The nodeids of n1, n2, ...; a node without one uses its number.
    pub nodeids: Vec<u32>,
    /// More keys of the `totem` section.
    pub totem: BTreeMap<String, String>,
    /// More lines of the `quorum` section.
    pub quorum: String,
    /// The whole corosync.conf, in place of the generated one.
    pub conf: Option<String>,
    /// Pacemaker's first CIB, in place of an empty [`cib`] without fencing.
    pub cib: Option<String>,
}

impl CorosyncSpec {
    /// The nodeid of the node with this number.
    #[must_use]
    pub fn nodeid(&self, id: u8) -> u32 {
        self.nodeids.get(usize::from(id) - 1).copied().unwrap_or(id.into())
    }
}

/// A CIB with these cluster properties, and these elements in `resources` and `constraints`.
///
/// It shortens the first election from 20 s, and turns off throttling, which would follow the whole machine's load.
#[must_use]
pub fn cib(properties: &[(&str, &str)], resources: &str, constraints: &str) -> String {
    let mut all = BTreeMap::from([("dc-deadtime", "2s"), ("load-threshold", "0%")]);
    all.extend(properties.iter().copied());
    let mut pairs = String::new();
    for (name, value) in all {
        _ = write!(pairs, r#"<nvpair id="cib-bootstrap-options-{name}" name="{name}" value="{value}"/>"#);
    }
    format!(
        r#"<cib validate-with="pacemaker-3.7" admin_epoch="0" epoch="1" num_updates="0"><configuration>
<crm_config><cluster_property_set id="cib-bootstrap-options">{pairs}</cluster_property_set></crm_config>
<nodes/><resources>{resources}</resources><constraints>{constraints}</constraints>
</configuration><status/></cib>
"#
    )
}

/// Writes the private files of all nodes and of the client.
pub(super) fn write(dir: &Path, spec: &LabSpec, corosync: &CorosyncSpec, key: &[u8]) -> Result<()> {
    let conf = corosync.conf.clone().unwrap_or_else(|| conf(spec, corosync));
    let cib = corosync.cib.clone().unwrap_or_else(|| cib(&[("stonith-enabled", "false")], "", ""));
    let owner = pacemaker_owner()?;
    for slot in slots(spec) {
        let name = slot_name(slot);
        let at = |path: &str| private(&dir.join(&name), path);
        let written = || -> std::io::Result<()> {
            for folder in
                PRIVATE.iter().chain(&["/etc/corosync/uidgid.d", "/var/log/corosync", "/var/log/pcsd"])
            {
                fs::create_dir_all(at(folder))?;
            }
            fs::write(at(HOSTS), hosts(spec))?;
            fs::write(at(COROSYNC_CONF), &conf)?;
            fs::write(at("/etc/corosync/authkey"), key)?;
            fs::set_permissions(at("/etc/corosync/authkey"), fs::Permissions::from_mode(0o400))?;
            let Some((user, group)) = owner else { return Ok(()) };
            for folder in ["/var/lib/pacemaker/cib", "/var/log/pacemaker"] {
                fs::create_dir_all(at(folder))?;
                chown(at(folder), Some(user), Some(group))?;
            }
            for (file, text) in [("/var/lib/pacemaker/cib/cib.xml", cib.as_str()), (PACEMAKER_LOG, "")] {
                fs::write(at(file), text)?;
                chown(at(file), Some(user), Some(group))?;
            }
            // A failed test shows the end of each file in `log`.
            symlink(at(PACEMAKER_LOG), dir.join(format!("log/{name}.pacemaker.log")))
        };
        written().with_context(|| format!("cannot write Corosync's and Pacemaker's files of {name}"))?;
    }
    Ok(())
}

/// Mounts a node's private files, if it has any. Runs in its process 1.
pub(super) fn mount(home: &Path) -> Result<()> {
    if !private(home, HOSTS).exists() {
        return Ok(());
    }
    for place in PRIVATE {
        fs::create_dir_all(place).with_context(|| format!("cannot create {place}"))?;
    }
    for place in PRIVATE.into_iter().chain([HOSTS]) {
        mount_bind(private(home, place), place).with_context(|| format!("cannot bind {place}"))?;
    }
    // On a real machine, systemd-tmpfiles creates these at boot.
    ["/run/lock", "/run/resource-agents"].into_iter().try_for_each(fs::create_dir_all)?;
    Ok(())
}

fn private(home: &Path, path: &str) -> PathBuf {
    home.join("fs").join(path.trim_start_matches('/'))
}

/// The ids of Pacemaker's user and group, if it is installed.
fn pacemaker_owner() -> Result<Option<(u32, u32)>> {
    let users = fs::read_to_string("/etc/passwd").context("cannot read /etc/passwd")?;
    Ok(users.lines().find_map(|line| {
        let mut ids = line.strip_prefix(PACEMAKER_USER)?.strip_prefix(':')?.split(':').skip(1);
        Some((ids.next()?.parse().ok()?, ids.next()?.parse().ok()?))
    }))
}

fn address(spec: &LabSpec, link: u8, slot: u8) -> String {
    let (v4, v6) = addresses(link, slot);
    if spec.ipv6 { v6 } else { v4 }
}

/// `n1` is a node's address on link 0, and `n1-link1` its address on link 1.
fn hosts(spec: &LabSpec) -> String {
    let mut text = format!("127.0.0.1 localhost\n{} client\n", address(spec, SERVICE, CLIENT_SLOT));
    for id in 1..=spec.nodes {
        let name = node_name(id);
        _ = writeln!(text, "{} {name}", address(spec, 0, id));
        for link in 1..spec.links {
            _ = writeln!(text, "{} {name}-link{link}", address(spec, link, id));
        }
    }
    text
}

/// A file of Corosync 3, as `pcs cluster setup` would write it: knet, encrypted, with a node list.
fn conf(spec: &LabSpec, corosync: &CorosyncSpec) -> String {
    let mut totem = BTreeMap::from([
        ("version", "2"),
        ("cluster_name", "lab"),
        ("transport", "knet"),
        ("crypto_cipher", "aes256"),
        ("crypto_hash", "sha256"),
    ]);
    totem.extend(corosync.totem.iter().map(|(key, value)| (key.as_str(), value.as_str())));
    let mut text = String::from("# Written by ringbeat-lab.\ntotem {\n");
    for (key, value) in totem {
        _ = writeln!(text, "    {key}: {value}");
    }
    text.push_str("}\n\nnodelist {\n");
    for id in 1..=spec.nodes {
        _ = writeln!(text, "    node {{\n        name: {}", node_name(id));
        _ = writeln!(text, "        nodeid: {}", corosync.nodeid(id));
        for link in 0..spec.links {
            _ = writeln!(text, "        ring{link}_addr: {}", address(spec, link, id));
        }
        text.push_str("    }\n");
    }
    text.push_str("}\n\nquorum {\n    provider: corosync_votequorum\n");
    for line in corosync.quorum.lines() {
        _ = writeln!(text, "    {line}");
    }
    text.push_str("}\n\nlogging {\n    to_stderr: yes\n    to_syslog: no\n    timestamp: on\n}\n");
    text
}

impl Node<'_> {
    /// A path of this node's own /etc/corosync, /etc/hosts, /var/log or /var/lib/{corosync,pacemaker,pcsd}, as seen from
    /// outside. It survives a crash.
    #[must_use]
    pub fn file(&self, path: &str) -> PathBuf {
        private(&self.home(), path)
    }

    /// The engine that [`Node::start`] starts; `None` in a lab without a [`CorosyncSpec`].
    pub fn engine(&self) -> Result<Option<Engine>> {
        let chosen = state::load_if_there(&self.home().join("engine.json"))?;
        Ok(chosen.or(self.lab.spec().corosync.as_ref().map(|corosync| corosync.engine)))
    }

    /// Chooses the engine for the next starts.
    pub fn set_engine(&self, engine: Engine) -> Result<()> {
        self.require_private_files()?;
        state::save(&self.home().join("engine.json"), &engine)
    }

    /// Whether the engine accepts clients of libquorum, the last service that Corosync loads.
    pub fn serves_libraries(&self) -> Result<bool> {
        let sockets = fs::read(format!("/proc/{}/net/unix", self.init()?.pid))?;
        Ok(String::from_utf8_lossy(&sockets).contains(" @quorum"))
    }

    /// Starts a program that stays in the foreground, as a child of the node's process 1. Its output goes to
    /// `log/NODE.NAME.log` in the lab's folder.
    pub fn start_program(&self, name: &str, line: &[&str]) -> Result<ProcessId> {
        let log = OpenOptions::new().create(true).append(true).open(self.program_log(name))?;
        let line: Vec<String> = line.iter().map(|&word| word.to_owned()).collect();
        let record = self.home().join(format!("program-{name}.json"));
        launch(self, &line, &[], log, |process| state::save(&record, &process))?;
        state::load(&record)
    }

    /// The output of [`Node::start_program`] under this name, over all starts.
    #[must_use]
    pub fn program_log(&self, name: &str) -> PathBuf {
        self.lab.dir().join(format!("log/{}.{name}.log", self.name))
    }

    /// Starts pacemakerd.
    pub fn start_pacemaker(&self) -> Result<ProcessId> {
        self.require_private_files()?;
        ensure!(self.pacemaker()?.is_none(), "Pacemaker runs already on {}", self.name);
        self.start_program("pacemakerd", &["pacemakerd"]).context("`cargo xtask setup` installs Pacemaker")
    }

    /// The pacemakerd of [`Node::start_pacemaker`], while it lives.
    pub fn pacemaker(&self) -> Result<Option<ProcessId>> {
        let started = state::load_if_there::<ProcessId>(&self.home().join("program-pacemakerd.json"))?;
        Ok(started.filter(|process| process.is_alive()))
    }

    /// Shuts Pacemaker down as its systemd unit does, and waits for its end.
    pub fn stop_pacemaker(&self, timeout: Duration) -> Result<()> {
        let Some(pacemaker) = self.pacemaker()? else { return Ok(()) };
        pacemaker.signal(Signal::TERM)?;
        ensure!(
            pacemaker.wait_dead(timeout),
            "Pacemaker still runs on {} {timeout:?} after SIGTERM",
            self.name
        );
        Ok(())
    }

    fn require_private_files(&self) -> Result<()> {
        ensure!(
            self.file(HOSTS).exists(),
            "{} shares Corosync's and Pacemaker's files with the machine: set LabSpec::corosync",
            self.name
        );
        Ok(())
    }
}
