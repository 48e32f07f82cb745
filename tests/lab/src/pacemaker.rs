//! Pacemaker's view of a lab, as its own tools report it: for the tests and the benchmark.

use std::{
    path::Path,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context, Result, bail, ensure};

use crate::{Lab, Node, StartOptions};

/// How long Pacemaker may take for an election or a transition on a loaded machine.
pub const TIMEOUT: Duration = Duration::from_secs(60);
/// Each poll starts a program that parses the whole CIB.
const POLL: Duration = Duration::from_millis(200);

/// Whether this machine has Pacemaker and Corosync.
pub fn is_installed() -> bool {
    ["/usr/sbin/pacemakerd", "/usr/sbin/corosync"].iter().all(|path| Path::new(path).exists())
}

/// Runs a command line without quoting in a node, and returns its output. Fails unless the exit code is 0.
pub fn run(node: &Node<'_>, line: &str) -> Result<String> {
    let words: Vec<&str> = line.split(' ').collect();
    let output = node.output(words[0], &words[1..])?;
    let stderr = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{}: `{line}`: {}: {}", node.name(), output.status, stderr.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Starts the engine and Pacemaker on a node; a crashed node is booted first.
pub fn start(node: &Node<'_>) -> Result<()> {
    node.start(&StartOptions::default())?;
    node.wait_ready(TIMEOUT)?;
    node.start_pacemaker().map(drop)
}

/// One node's answer to `crm_mon`.
#[derive(Debug, Default)]
pub struct ClusterStatus {
    /// The designated controller, once one is elected.
    pub dc: Option<String>,
    /// Whether the partition has quorum.
    pub is_quorate: bool,
    /// The nodes that have joined, sorted by name.
    pub online: Vec<String>,
    /// The name and id of each known node, sorted by name.
    pub ids: Vec<(String, String)>,
    /// The resources that run.
    pub active: Vec<ActiveResource>,
    /// The failed actions.
    pub failures: Vec<String>,
}

/// A primitive or clone instance on one node.
#[derive(Debug)]
pub struct ActiveResource {
    id: String,
    role: String,
    node: String,
}

impl ClusterStatus {
    /// Asks this node's Pacemaker.
    pub fn of(node: &Node<'_>) -> Result<Self> {
        let xml = run(node, "crm_mon --output-as=xml")?;
        let document = roxmltree::Document::parse(&xml).context("crm_mon printed invalid XML")?;
        let mut status = Self::default();
        for element in document.descendants() {
            let text = |name| element.attribute(name).unwrap_or_default().to_owned();
            let is = |name| element.attribute(name) == Some("true");
            let Some(parent) = element.parent() else { continue };
            match (parent.tag_name().name(), element.tag_name().name()) {
                (_, "current_dc") if is("present") => {
                    (status.dc, status.is_quorate) = (Some(text("name")), is("with_quorum"));
                }
                ("nodes", "node") => {
                    status.ids.push((text("name"), text("id")));
                    if is("online") && !is("pending") && !is("unclean") {
                        status.online.push(text("name"));
                    }
                }
                ("resource", "node") => {
                    let of_resource = |name| parent.attribute(name).unwrap_or_default().to_owned();
                    let (id, role) = (of_resource("id"), of_resource("role"));
                    status.active.push(ActiveResource { id, role, node: text("name") });
                }
                (_, "failure") => status.failures.push(format!("{} on {}", text("op_key"), text("node"))),
                _ => {}
            }
        }
        status.online.sort();
        status.ids.sort();
        Ok(status)
    }

    /// The nodes on which a resource has this role.
    pub fn nodes_of(&self, id: &str, role: &str) -> Vec<&str> {
        let found = self.active.iter().filter(|resource| resource.id == id && resource.role == role);
        found.map(|resource| resource.node.as_str()).collect()
    }
}

/// Polls until a node's status passes a test, and returns that status.
pub fn wait_status(
    node: &Node<'_>,
    what: &str,
    test: impl Fn(&ClusterStatus) -> bool,
) -> Result<ClusterStatus> {
    let end = Instant::now() + TIMEOUT;
    loop {
        match ClusterStatus::of(node) {
            Ok(status) if test(&status) => return Ok(status),
            last if Instant::now() >= end => {
                bail!("not within {TIMEOUT:?} on {}: {what}; {last:?}", node.name())
            }
            _ => thread::sleep(POLL),
        }
    }
}

/// Waits until exactly these nodes, sorted by name, are online with quorum, their DC is idle and a test passes.
pub fn wait_idle(
    lab: &Lab,
    online: &[&str],
    what: &str,
    test: impl Fn(&ClusterStatus) -> bool,
) -> Result<ClusterStatus> {
    let is_idle = |dc: &str| {
        let state = lab.node(dc).and_then(|node| run(&node, &format!("crmadmin --timeout=2s --status={dc}")));
        state.is_ok_and(|state| state.contains("S_IDLE"))
    };
    let mut last = ClusterStatus::default();
    for name in online {
        last = wait_status(&lab.node(name)?, &format!("{online:?} are online and idle, {what}"), |status| {
            status.online == online
                && status.is_quorate
                && test(status)
                && status.dc.as_deref().is_some_and(|dc| online.contains(&dc) && is_idle(dc))
        })?;
    }
    Ok(last)
}
