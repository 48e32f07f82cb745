//! Plays steps on a cluster of either manager. Outcomes come from the agents and the power switch, never from a manager.

use std::{
    cell::RefCell,
    collections::BTreeSet,
    fs,
    io::Write as _,
    os::unix::fs::{PermissionsExt as _, symlink},
    path::{Path, PathBuf},
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, bail, ensure};
use ringbeat_lab::{Cut, Lab, Node, PACEMAKER_LOG, ProcessState};

use super::{
    cib, commands,
    daemons::Manager,
    floating_ip,
    story::{Outcome, Story, is_cloned, parts, words},
};
use crate::support::fence_device::Fence;

/// A cluster has settled when it is idle and no log has grown for this long. Each monitor has run by then.
const QUIET: Duration = Duration::from_millis(1600);
/// Covers the detection of a lost node, and Ringbeat's grace period.
const LOSS_DELAY: Duration = Duration::from_secs(4);
/// The kernel may report a change of the carrier a second late.
const CARRIER_LOSS: Duration = Duration::from_millis(1200);
const SETTLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The exit code of timeout(1).
const TIMED_OUT: i32 = 124;
const POLL: Duration = Duration::from_millis(100);

/// Installs the OCF agent in the sandbox.
pub(super) fn install_agent() -> Result<()> {
    let folder = Path::new("/usr/lib/ocf/resource.d/twin");
    fs::create_dir_all(folder)?;
    fs::write(folder.join("Service"), include_str!("agent.sh"))?;
    Ok(fs::set_permissions(folder.join("Service"), fs::Permissions::from_mode(0o755))?)
}

pub(super) struct Cluster {
    manager: Manager,
    lab: Lab,
    fence: Fence,
    isolated: RefCell<BTreeSet<String>>,
}

impl Cluster {
    /// Builds and starts a story's cluster, and removes it after `work`.
    pub(super) fn with<T>(
        manager: Manager,
        name: &str,
        story: &Story,
        work: impl FnOnce(&Self) -> Result<T>,
    ) -> Result<T> {
        let cib = cib::render(story)?;
        let lab = manager.lab(name, story.nodes, &cib)?;
        let cluster = Self { manager, fence: Fence::new(&lab)?, lab, isolated: RefCell::default() };
        let result = cluster.begin(&cib).and_then(|()| work(&cluster));
        drop(cluster.fence);
        cluster.lab.down().and(result)
    }

    fn begin(&self, cib: &str) -> Result<()> {
        let nodes: Vec<Node<'_>> = self.lab.nodes().collect();
        self.note("begin")?;
        for node in &nodes {
            symlink(self.log_path(), node.etc().join("actions"))?;
            fs::create_dir(services(node)?)?;
        }
        self.manager.start(&nodes, nodes.len(), &self.fence.agent())?;
        self.settle()?;
        self.manager.configure(&nodes[0], cib, &self.fence.agent())
    }

    /// The nodes whose daemons run, and that are not cut off.
    pub(super) fn online(&self) -> Vec<String> {
        let is_up = |node: &Node<'_>| {
            node.daemon_state().is_ok_and(|it| it != ProcessState::Dead)
                && !self.isolated.borrow().contains(node.name())
        };
        self.lab.nodes().filter(|it| !it.is_crashed() && is_up(it)).map(|it| it.name().to_owned()).collect()
    }

    pub(super) fn play(&self, action: &str) -> Result<Outcome> {
        self.note(&format!("step {action}"))?;
        let (before, offset) = (self.observe()?, fs::read(self.log_path())?.len());
        let is_done = self.act(&words(action))?;
        self.settle()?;
        let mut after = Outcome { failed: !is_done, is_down: self.online().is_empty(), ..self.observe()? };
        after.fenced.retain(|node| !before.fenced.contains(node));
        self.read_actions(&fs::read_to_string(self.log_path())?[offset..], &before, &mut after);
        Ok(after)
    }

    /// Returns whether the action succeeded.
    pub(super) fn act(&self, action: &[&str]) -> Result<bool> {
        if let Some(line) = commands::line(self.manager, action) {
            // The command's own node must outlive it, so one with a pending failure of a stop comes last.
            let online = self.online();
            let is_doomed = |node: &&String| action == ["fence", node] || self.has_stop_fault(node);
            let node = self.lab.node(online.iter().min_by_key(is_doomed).context("no node is online")?)?;
            let output = node.output("timeout", &[&["45"], &words(&line)[..]].concat())?;
            let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
            self.note(&format!("{}$ {line}\n{text}{}", node.name(), output.status))?;
            ensure!(output.status.code() != Some(TIMED_OUT), "the command does not end");
            return Ok(output.status.success());
        }
        let node = self.lab.node(action.get(1).context("the action names no node")?)?;
        match *action {
            ["by-hand", _, resource, role] => {
                let fresh = node.root()?.join("run/twin.new");
                fs::write(&fresh, format!("{role}\n"))?;
                fs::rename(fresh, services(&node)?.join(resource))?;
                self.note_line(&format!("{} {resource} by-hand - {role}", node.name()))?;
            }
            ["break", _, resource, operation, how_often, code] => {
                fs::write(
                    node.etc().join(format!("{resource}.{operation}.{how_often}")),
                    format!("{code}\n"),
                )?;
            }
            ["repair", _, resource, operation] => {
                fs::remove_file(node.etc().join(format!("{resource}.{operation}.always")))?;
            }
            ["start", _] => self.start(&node)?,
            [verb @ ("stop" | "shutdown"), name] => {
                // A failed stop of a resource gets the node fenced meanwhile.
                self.manager
                    .stop(&node)
                    .or_else(|error| if node.is_crashed() { Ok(()) } else { Err(error) })?;
                if verb == "shutdown" && !node.is_crashed() {
                    self.lab.turn_off(name)?;
                }
            }
            ["crash", name] => drop(self.lab.turn_off(name)?),
            ["isolate", name] => {
                self.lab.cut(&Cut::node(name))?;
                self.isolated.borrow_mut().insert(name.to_owned());
            }
            ["carrier-blip", name] => {
                for is_up in [false, true] {
                    self.lab.set_service_carrier(name, is_up)?;
                    thread::sleep(CARRIER_LOSS);
                }
            }
            ["kill-daemon", _] => drop(node.kill()?),
            _ => bail!("unknown action"),
        }
        let loses_quorum = matches!(action[0], "stop" | "shutdown") && self.online().len() == 1;
        if loses_quorum || matches!(action[0], "crash" | "isolate" | "kill-daemon") {
            thread::sleep(LOSS_DELAY);
        }
        Ok(true)
    }

    fn has_stop_fault(&self, node: &str) -> bool {
        let files = self.lab.node(node).ok().and_then(|it| fs::read_dir(it.etc()).ok());
        files.into_iter().flatten().flatten().any(|it| it.file_name().to_string_lossy().contains(".stop."))
    }

    fn start(&self, node: &Node<'_>) -> Result<()> {
        self.fence.begin_anew(node.name())?;
        if node.is_crashed() {
            self.lab.boot(node.name())?;
            self.isolated.borrow_mut().remove(node.name());
            fs::create_dir(services(node)?)?;
        }
        self.manager.start(std::slice::from_ref(node), self.online().len() + 1, &self.fence.agent())
    }

    fn settle(&self) -> Result<()> {
        let logs: Vec<PathBuf> =
            self.lab.nodes().map(|it| it.file(PACEMAKER_LOG)).chain([self.log_path()]).collect();
        let size = || logs.iter().filter_map(|it| fs::metadata(it).ok()).map(|it| it.len()).sum::<u64>();
        let (begin, mut last) = (Instant::now(), (size(), Instant::now()));
        loop {
            thread::sleep(POLL);
            ensure!(begin.elapsed() < SETTLE_TIMEOUT, "the cluster does not settle");
            if size() == last.0 && last.1.elapsed() < QUIET {
                continue;
            }
            let (online, actions) = (self.online(), fs::metadata(self.log_path())?.len());
            let Some(node) = online.first() else { return Ok(()) };
            let is_idle =
                size() == last.0 && self.manager.is_idle(&self.lab.node(node)?, &online).unwrap_or(false);
            if is_idle && actions == fs::metadata(self.log_path())?.len() {
                return Ok(());
            }
            last = (size(), Instant::now());
        }
    }

    /// What runs, and which nodes the switch has turned off.
    fn observe(&self) -> Result<Outcome> {
        let mut seen = Outcome::default();
        for node in self.lab.nodes() {
            if !self.fence.has_power(node.name()) {
                seen.fenced.insert(node.name().to_owned());
            }
            if node.is_crashed() {
                continue;
            }
            if floating_ip::is_on(&node)? {
                seen.running.insert(format!("{}@{}", floating_ip::NAME, node.name()));
            }
            for file in fs::read_dir(services(&node)?)?.flatten() {
                let instance = format!("{}@{}", file.file_name().display(), node.name());
                let role = fs::read_to_string(file.path())?;
                seen.promoted.extend((role == "promoted\n").then(|| instance.clone()));
                seen.running.extend((role != "stopped\n").then_some(instance));
            }
        }
        Ok(seen)
    }

    /// Finds the restarts and doubles in the agents' log of one step.
    fn read_actions(&self, log: &str, before: &Outcome, after: &mut Outcome) {
        let is_powered = |it: &String| self.lab.node(parts(it).1).is_ok_and(|node| !node.is_crashed());
        for (entry, first, last) in
            [("start", &before.running, &after.running), ("promote", &before.promoted, &after.promoted)]
        {
            let mut holders: BTreeSet<String> = first.clone();
            for line in log.lines().filter(|it| !it.starts_with('#')) {
                let [node, resource, action, _, role] = words(line)[..] else { continue };
                let instance = format!("{resource}@{node}");
                if role == "stopped" || (entry, role) == ("promote", "started") {
                    holders.remove(&instance);
                    if first.contains(&instance) && last.contains(&instance) {
                        after.restarted.insert(instance);
                    }
                    continue;
                }
                let is_rival = |it: &String| *it != instance && parts(it).0 == resource && is_powered(it);
                if action == entry
                    && (entry == "promote" || !is_cloned(resource))
                    && holders.iter().any(is_rival)
                {
                    after.doubled.insert(resource.to_owned());
                }
                holders.insert(instance);
            }
        }
    }

    fn log_path(&self) -> PathBuf {
        self.lab.dir().join("log/actions.log")
    }

    fn note(&self, text: &str) -> Result<()> {
        self.note_line(&format!("# {}", text.replace('\n', "\n#   ")))
    }

    fn note_line(&self, line: &str) -> Result<()> {
        let mut log = fs::OpenOptions::new().create(true).append(true).open(self.log_path())?;
        Ok(log.write_all(format!("{line}\n").as_bytes())?)
    }
}

/// The folder in which the agent keeps the role of each resource.
fn services(node: &Node<'_>) -> Result<PathBuf> {
    Ok(node.root()?.join("run/twin"))
}
