//! What the thread tells whoever asks, and what people order of it.

use std::sync::Arc;

use ringbeat_admin::overview::is_idle;
use ringbeat_control::{ActReport, ErrorReply, FailoverReport, FencingReport, Request, code};
use ringbeat_core::failover::{Input, Key, Version};
use ringbeat_core::policy::desired::{Desired, Fencing, Memory};
use ringbeat_core::policy::plan::Task;
use ringbeat_core::policy::status::{NodeState, NodeStatus};
use ringbeat_core::policy::{self, Status};
use ringbeat_core::state::Place;
use tokio::sync::oneshot;

use super::acts::Running;
use super::ledger::is_held_up;
use super::witness::EXCUSE;
use super::worker::Worker;
use crate::state::{text_version, version};
use crate::sys::clock::boot_ns;

/// The longest name or value of an attribute that somebody sets, in bytes.
const ATTRIBUTE_BYTES_MAX: usize = 128;
/// Whoever has failures forgotten waits no longer for the disks, in ns: clients of the control socket do not either.
const CLEANUP_PATIENCE_NS: u64 = 4_000_000_000;

/// The thread's state, copied without planning or encoding.
#[derive(Debug)]
pub struct FailoverSample {
    /// The report without `status` and `reloadable`. It says `working` even when idle.
    pub report: FailoverReport,
    /// Why fencing has failed.
    pub fencing_error: Option<String>,
    /// The cluster configuration in force.
    pub desired: Option<Arc<Desired>>,
    /// The state of nodes and resources, once all members have reported.
    pub status: Option<Status>,
}

/// Somebody has had failures forgotten, and is answered once that is on the disks of a majority.
pub(super) struct Cleaning {
    resource: Option<String>,
    node: Option<String>,
    reply: Reply,
    /// Nobody waits longer, in ns.
    pub(super) until_ns: u64,
}

type Reply = oneshot::Sender<Result<FailoverReport, ErrorReply>>;

impl Cleaning {
    /// None of these failures is written down, nor that these nodes were lost.
    fn is_done(&self, memory: &Memory) -> bool {
        let is_meant = |node: &String| self.node.as_ref().is_none_or(|wanted| wanted == node);
        if self.resource.is_none() && memory.losses.keys().any(is_meant) {
            return false;
        }
        let nodes = memory.failures.iter().filter(|(node, _)| is_meant(node));
        let mut failed = nodes.flat_map(|(_, failures)| failures.keys());
        !failed.any(|name| self.resource.as_ref().is_none_or(|wanted| *wanted == Key::of(name).resource))
    }
}

impl Worker {
    /// Failures are forgotten at once; that they stay so takes the disks.
    pub(super) fn clean_up(&mut self, resource: Option<String>, node: Option<String>, reply: Reply) {
        if self.is_witness {
            // It could not tell when that is written down.
            return drop(reply.send(Err(ErrorReply::new(code::WRONG_STATE, EXCUSE))));
        }
        let slot = match node.as_ref().map(|node| self.slot(node)).transpose() {
            Ok(slot) => slot,
            Err(error) => return drop(reply.send(Err(error))),
        };
        self.give(Input::Cleanup { resource: resource.clone(), slot });
        self.cleanups.push(Cleaning { resource, node, reply, until_ns: boot_ns() + CLEANUP_PATIENCE_NS });
    }

    /// Without a majority it is written down when there is one.
    pub(super) fn answer_cleanups(&mut self) {
        if self.cleanups.is_empty() {
            return;
        }
        let (now_ns, is_held_up) = (boot_ns(), is_held_up(self.state.now().standing));
        let nothing = Memory::default();
        let memory = self.desired.as_ref().map_or(&nothing, |desired| &desired.notes.memory);
        let is_over = |it: &Cleaning| is_held_up || it.until_ns <= now_ns || it.is_done(memory);
        let (over, open): (Vec<_>, Vec<_>) =
            std::mem::take(&mut self.cleanups).into_iter().partition(is_over);
        self.cleanups = open;
        for cleaning in over {
            // Whoever asked may be gone.
            let _ = cleaning.reply.send(self.report());
        }
    }

    pub(super) fn answer(&mut self, request: Request) -> Result<FailoverReport, ErrorReply> {
        match request {
            Request::Fence { confirmed: false, .. } | Request::TurnOn { .. } if self.is_witness => {
                let text =
                    "this node is a witness and does not use fence devices; run the command on another node"
                        .to_owned();
                return Err(ErrorReply::new(code::WRONG_STATE, text));
            }
            Request::Fence { node, reason, confirmed, stays_off } => {
                let slot = self.slot(&node)?;
                if confirmed {
                    self.vouch(slot, &node)?;
                }
                self.fences.wish(slot, self.view, stays_off);
                self.give(Input::Fence { slot, reason });
            }
            Request::TurnOn { node, reason } => self.turn_on(&node, &reason)?,
            Request::SetAttribute { name, value } => {
                let is_long = name.len().max(value.as_ref().map_or(0, String::len)) > ATTRIBUTE_BYTES_MAX;
                if name.is_empty() || is_long {
                    let text =
                        format!("attribute names and values must be 1 to {ATTRIBUTE_BYTES_MAX} bytes long");
                    return Err(ErrorReply::new(code::OUT_OF_RANGE, text));
                }
                self.give(Input::Attribute { name, value });
            }
            _ => {}
        }
        self.report()
    }

    /// Somebody says that a node is off. Who takes part in the view is not.
    fn vouch(&mut self, slot: u8, node: &str) -> Result<(), ErrorReply> {
        let refused = |why: String| Err(ErrorReply::new(code::WRONG_STATE, why));
        if self.is_apart {
            return refused(
                "this node is in no membership now, so it cannot tell which nodes are absent; try again"
                    .to_owned(),
            );
        }
        if self.view.has(slot) {
            return refused(format!(
                "{node} is not off: it is a cluster member. To fence it, run the command without --confirm"
            ));
        }
        let nodes = self.names.keys().fold(0, |set, slot| set | 1 << slot);
        if let Some(said) = self.survival.confirm(slot, nodes, &self.state.now())? {
            self.teller.tell(said);
        }
        self.fences.vouch(slot, self.view);
        Ok(())
    }

    /// Somebody wants a node to have power again. Who takes part in the view has it, and who is being fenced is to lose it.
    fn turn_on(&mut self, node: &str, reason: &str) -> Result<(), ErrorReply> {
        let slot = self.slot(node)?;
        let why = if !self.is_apart && self.view.has(slot) {
            "is a cluster member"
        } else if self.pending().iter().any(|fencing| fencing.node == node) {
            "is being fenced"
        } else {
            self.fences.turn_on(slot, reason).into_iter().for_each(|order| self.agents.order(order));
            return Ok(());
        };
        Err(ErrorReply::new(code::WRONG_STATE, format!("cannot power on {node}: it {why}")))
    }

    /// Fencings that have not ended, whoever carries them out. Since when is known only there.
    fn pending(&self) -> Vec<FencingReport> {
        let others = self.machine.pending_fencings().filter(|(slot, by, _)| *by != self.own || slot == by);
        let others = others.map(|(slot, by, why)| FencingReport {
            node: self.node(slot),
            by: self.node(by),
            reason: why.to_owned(),
            outcome: "pending".to_owned(),
            ..FencingReport::default()
        });
        others.chain(self.fences.pending()).collect()
    }

    fn slot(&self, name: &str) -> Result<u8, ErrorReply> {
        let found = self.names.iter().find(|(_, node)| *node == name).map(|(slot, _)| *slot);
        found.ok_or_else(|| {
            let all: Vec<&str> = self.names.values().map(String::as_str).collect();
            ErrorReply::new(code::OUT_OF_RANGE, format!("no node {name:?}; the nodes are {}", all.join(", ")))
        })
    }

    /// Nothing is under way, and nothing would be planned: asked of the planner itself, for the plan that is carried out is known
    /// to the coordinator alone, and may be of the desired state before.
    fn is_idle(&self, status: &Status) -> bool {
        self.desired.as_ref().is_some_and(|desired| is_idle(status, || policy::plan(desired, status)))
    }

    /// What is true where nobody has said yet what is wanted: nothing runs.
    fn blank(&self) -> Status {
        let is_there = |slot: &u8| !self.is_apart && self.view.has(*slot);
        let state = |slot: &u8| if is_there(slot) { NodeState::Online } else { NodeState::Offline };
        let nodes = self.names.iter();
        let nodes = nodes.map(|(slot, name)| NodeStatus { state: state(slot), ..NodeStatus::online(name) });
        Status { nodes: nodes.collect(), ..Status::default() }
    }

    /// Nodes that are to be fenced, and cannot be: what waits for that waits for people.
    fn unfenced(&self) -> Option<String> {
        let told = self
            .machine
            .unfenced()
            .map(|(slot, why)| format!("{} could not be fenced: {why}", self.node(slot)));
        Some(told.collect::<Vec<String>>().join("; ")).filter(|told| !told.is_empty())
    }

    fn report(&self) -> Result<FailoverReport, ErrorReply> {
        let FailoverSample { mut report, fencing_error, status, .. } = self.sample();
        if report.standing == "working" {
            if status.as_ref().is_some_and(|status| self.is_idle(status)) {
                "idle".clone_into(&mut report.standing);
            } else {
                report.trouble = report.trouble.or(fencing_error);
            }
        }
        let unwritten = |error: toml::ser::Error| {
            ErrorReply::new(code::INTERNAL, format!("cannot serialize the status: {error}"))
        };
        let status = status.map(|status| toml::to_string(&status)).transpose().map_err(unwritten)?;
        Ok(FailoverReport { status, reloadable: self.machine.reloadable(), ..report })
    }

    pub(super) fn sample(&self) -> FailoverSample {
        let now_ns = boot_ns();
        let excuse = (self.is_witness && self.version.is_some()).then(|| EXCUSE.to_owned());
        let status = match self.version {
            _ if excuse.is_some() => None,
            Some(_) => self.machine.status(now_ns),
            None => Some(self.blank()),
        };
        let standing = if excuse.is_some() {
            FailoverReport::UNSEEN
        } else if self.is_apart {
            "apart"
        } else if self.version.is_none() {
            "empty"
        } else if status.is_none() {
            "reporting"
        } else {
            "working"
        };
        let acts = self.acts.values().filter(|running| !is_watch(running)).map(|running| {
            let (task, resource) = Self::shown(running);
            ActReport { task, resource, for_ms: now_ns.saturating_sub(running.since_ns) / 1_000_000 }
        });
        let report = FailoverReport {
            standing: standing.to_owned(),
            coordinator: self.machine.coordinator().map(|slot| self.node(slot)),
            version: self.version.map(|Version { view, index }| {
                version(text_version(&self.state.now().history, Place { view, index }))
            }),
            acts: acts.collect(),
            trouble: self.trouble.clone().or(excuse),
            fencings: self.machine.fencings().into_iter().map(told).chain(self.pending()).collect(),
            turned_on: self.fences.turned_on().collect(),
            failed_actions: self.health.failed_actions(),
            fence_devices: self.health.fence_devices(),
            ..FailoverReport::default()
        };
        FailoverSample { report, fencing_error: self.unfenced(), desired: self.desired.clone(), status }
    }
}

fn told(fencing: Fencing) -> FencingReport {
    let Fencing { id, node, by, time_ms, is_dead, why, how } = fencing;
    let outcome = if is_dead { "done" } else { "failed" }.to_owned();
    FencingReport { id, node, by, reason: why, time_ms, outcome, text: how }
}

/// Monitors go on for as long as what they watch.
pub(super) const fn is_watch(running: &Running) -> bool {
    matches!(running.act.task, Task::Monitor(_))
}
