//! What the thread tells whoever asks, and what people order of it.

use ringbeat_admin::overview::is_idle;
use ringbeat_control::{ActReport, ErrorReply, FailoverReport, FencingReport, Request, code};
use ringbeat_core::failover::{Input, Key, Version};
use ringbeat_core::node::controller::{Controller, DeviceReport, StoreCondition};
use ringbeat_core::policy::desired::{Fencing, Memory};
use ringbeat_core::policy::status::{NodeState, NodeStatus};
use ringbeat_core::policy::{self, Status};
use ringbeat_core::state::Place;

use super::health::Health;
use super::ledger::is_held_up;
use super::witness::EXCUSE;
use crate::messages::{FailoverSample, Reply, StateDoor};
use crate::state::{text_version, version};
use crate::sys::clock::boot_ns;

/// The longest name or value of an attribute that somebody sets, in bytes.
const ATTRIBUTE_BYTES_MAX: usize = 128;
/// Whoever has failures forgotten waits no longer for the disks, in ns: clients of the control socket do not either.
const CLEANUP_PATIENCE_NS: u64 = 4_000_000_000;

/// Somebody has had failures forgotten, and is answered once that is on the disks of a majority.
pub(super) struct Cleaning {
    resource: Option<String>,
    node: Option<String>,
    /// Nobody waits longer, in ns.
    pub(super) until_ns: u64,
}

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

/// Carries out a request. Gives a clean-up back: failures are forgotten at once, but that they stay so takes the disks.
pub(super) fn execute(
    request: Request,
    controller: &mut Controller,
    state: &StateDoor,
) -> Result<Option<Cleaning>, ErrorReply> {
    let refused = |text: String| ErrorReply::new(code::WRONG_STATE, text);
    match request {
        // It could not tell when that is written down.
        Request::Cleanup { .. } if controller.is_witness() => return Err(refused(EXCUSE.to_owned())),
        Request::Cleanup { resource, node } => {
            let slot = node.as_ref().map(|node| slot_of(node, controller)).transpose()?;
            controller.handle(Input::Cleanup { resource: resource.clone(), slot }, boot_ns());
            return Ok(Some(Cleaning { resource, node, until_ns: boot_ns() + CLEANUP_PATIENCE_NS }));
        }
        Request::Fence { confirmed: false, .. } | Request::TurnOn { .. } if controller.is_witness() => {
            let text =
                "this node is a witness and does not use fence devices; run the command on another node";
            return Err(refused(text.to_owned()));
        }
        Request::Fence { node, reason, confirmed, stays_off } => {
            let slot = slot_of(&node, controller)?;
            if confirmed {
                let now = state.now();
                let store =
                    StoreCondition { standing: now.standing, role: now.role, has_joined: now.has_joined };
                controller.confirm_off(slot, store).map_err(|error| refused(error.to_string()))?;
            }
            controller.fence(slot, reason, stays_off, boot_ns());
        }
        Request::TurnOn { node, reason } => {
            controller
                .power_on(slot_of(&node, controller)?, &reason, boot_ns())
                .map_err(|error| refused(error.to_string()))?;
        }
        Request::SetAttribute { name, value } => {
            let is_long = name.len().max(value.as_ref().map_or(0, String::len)) > ATTRIBUTE_BYTES_MAX;
            if name.is_empty() || is_long {
                let text =
                    format!("attribute names and values must be 1 to {ATTRIBUTE_BYTES_MAX} bytes long");
                return Err(ErrorReply::new(code::OUT_OF_RANGE, text));
            }
            controller.handle(Input::Attribute { name, value }, boot_ns());
        }
        _ => {}
    }
    Ok(None)
}

fn slot_of(name: &str, controller: &Controller) -> Result<u8, ErrorReply> {
    let found = controller.names().iter().find(|(_, node)| *node == name).map(|(slot, _)| *slot);
    found.ok_or_else(|| {
        let all: Vec<&str> = controller.names().values().map(String::as_str).collect();
        ErrorReply::new(code::OUT_OF_RANGE, format!("no node {name:?}; the nodes are {}", all.join(", ")))
    })
}

/// What reports are made of.
pub(super) struct Reporter<'a> {
    pub(super) controller: &'a Controller,
    pub(super) health: &'a Health,
    pub(super) state: &'a StateDoor,
    /// Why the last committed state is not carried out.
    pub(super) trouble: &'a Option<String>,
}

impl Reporter<'_> {
    /// Without a majority it is written down when there is one.
    pub(super) fn answer_cleanups(&self, cleanups: &mut Vec<(Cleaning, Reply<FailoverReport>)>) {
        if cleanups.is_empty() {
            return;
        }
        let (now_ns, is_held_up) = (boot_ns(), is_held_up(self.state.now().standing));
        let nothing = Memory::default();
        let memory = self.controller.desired().map_or(&nothing, |desired| &desired.notes.memory);
        for (_, reply) in
            cleanups.extract_if(.., |(it, _)| is_held_up || it.until_ns <= now_ns || it.is_done(memory))
        {
            // Whoever asked may be gone.
            let _ = reply.send(self.report());
        }
    }

    /// Fencings that have not ended, whoever carries them out. Since when is known only there.
    fn pending(&self) -> Vec<FencingReport> {
        let others = self.controller.others_fencings().map(|(slot, by, why)| FencingReport {
            node: self.controller.name(slot),
            by: self.controller.name(by),
            reason: why.to_owned(),
            outcome: "pending".to_owned(),
            ..FencingReport::default()
        });
        others.chain(self.controller.devices().pending().map(|it| self.own_fencing(it))).collect()
    }

    fn own_fencing(&self, report: &DeviceReport) -> FencingReport {
        let DeviceReport { node, reason, time_ms, is_done, text } = report.clone();
        let outcome = is_done.map_or("pending", |is_done| if is_done { "done" } else { "failed" }).to_owned();
        FencingReport {
            node,
            by: self.controller.name(self.controller.own()),
            reason,
            time_ms,
            outcome,
            text,
            ..FencingReport::default()
        }
    }

    /// Nothing is under way, and nothing would be planned: asked of the planner itself, for the plan that is carried out is known
    /// to the coordinator alone, and may be of the desired state before.
    fn is_idle(&self, status: &Status) -> bool {
        self.controller.desired().is_some_and(|desired| is_idle(status, || policy::plan(desired, status)))
    }

    /// What is true where nobody has said yet what is wanted: nothing runs.
    fn blank(&self) -> Status {
        let is_there = |slot: &u8| !self.controller.is_apart() && self.controller.view().has(*slot);
        let state = |slot: &u8| if is_there(slot) { NodeState::Online } else { NodeState::Offline };
        let nodes = self.controller.names().iter();
        let nodes = nodes.map(|(slot, name)| NodeStatus { state: state(slot), ..NodeStatus::online(name) });
        Status { nodes: nodes.collect(), ..Status::default() }
    }

    /// Nodes that are to be fenced, and cannot be: what waits for that waits for people.
    fn unfenced(&self) -> Option<String> {
        let told = self
            .controller
            .machine()
            .unfenced()
            .map(|(slot, why)| format!("{} could not be fenced: {why}", self.controller.name(slot)));
        Some(told.collect::<Vec<String>>().join("; ")).filter(|told| !told.is_empty())
    }

    pub(super) fn report(&self) -> Result<FailoverReport, ErrorReply> {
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
        let machine = self.controller.machine();
        let successors =
            machine.successors().map(|(name, slot)| (name.to_owned(), self.controller.name(slot)));
        Ok(FailoverReport {
            status,
            reloadable: machine.reloadable(),
            successors: successors.collect(),
            ..report
        })
    }

    pub(super) fn sample(&self) -> FailoverSample {
        let now_ns = boot_ns();
        let excuse =
            (self.controller.is_witness() && self.controller.version().is_some()).then(|| EXCUSE.to_owned());
        let status = match self.controller.version() {
            _ if excuse.is_some() => None,
            Some(_) => self.controller.machine().status(now_ns),
            None => Some(self.blank()),
        };
        let standing = if excuse.is_some() {
            FailoverReport::UNSEEN
        } else if self.controller.is_apart() {
            "apart"
        } else if self.controller.version().is_none() {
            "empty"
        } else if status.is_none() {
            "reporting"
        } else {
            "working"
        };
        let acts =
            self.controller.actions().values().filter(|running| !running.is_monitor()).map(|running| {
                let (task, resource) = (running.act.task.to_string(), running.act.key.name());
                ActReport { task, resource, for_ms: now_ns.saturating_sub(running.since_ns) / 1_000_000 }
            });
        let report = FailoverReport {
            standing: standing.to_owned(),
            coordinator: self.controller.machine().coordinator().map(|slot| self.controller.name(slot)),
            version: self.controller.version().map(|Version { view, index }| {
                version(text_version(&self.state.now().history, Place { view, index }))
            }),
            acts: acts.collect(),
            trouble: self.trouble.clone().or(excuse),
            fencings: self
                .controller
                .machine()
                .fencings()
                .into_iter()
                .map(told)
                .chain(self.pending())
                .collect(),
            turned_on: self.controller.devices().powered_on().map(|it| self.own_fencing(it)).collect(),
            failed_actions: self.health.failed_actions(),
            fence_devices: self.health.fence_devices(),
            ..FailoverReport::default()
        };
        FailoverSample {
            report,
            fencing_error: self.unfenced(),
            desired: self.controller.desired().cloned(),
            status,
        }
    }
}

fn told(fencing: Fencing) -> FencingReport {
    let Fencing { id, node, by, time_ms, is_dead, why, how } = fencing;
    let outcome = if is_dead { "done" } else { "failed" }.to_owned();
    FencingReport { id, node, by, reason: why, time_ms, outcome, text: how }
}
