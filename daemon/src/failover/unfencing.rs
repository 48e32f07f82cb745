//! Runs the agents of devices with `unfence` on this node, and holds starts back until they grant access.
//!
//! [`Unfencer`] has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ringbeat_agents::{Action, Agent, Code, Order, Outcome};
use ringbeat_common::view::View;
use ringbeat_core::failover::{Ended, Input, Key};
use ringbeat_core::fencing::{Access, Act, Answer, NodeCondition, Unfencer};
use ringbeat_core::policy::desired::{Desired, Fence, FenceDevice};
use ringbeat_core::policy::plan::Task;

use super::fences::{FIRST_ORDER, parameters_for};
use super::worker::Worker;
use crate::sys::clock::boot_ns;

/// Orders for unfencing have numbers from here on, among those for devices.
const FIRST_UNFENCE: u64 = FIRST_ORDER + (1 << 61);

/// A start on a fenced node waits so long for the next stop of a stale resource, in ns.
const STOPS_NS: u64 = 3_000_000_000;

/// The state of unfencing on this node.
#[derive(Default)]
pub(super) struct Unfencing {
    pub(super) machine: Unfencer,
    desired: Option<Arc<Desired>>,
    view: View,
    /// The device of each running order.
    orders: BTreeMap<u64, String>,
    count: u64,
    /// Starts that wait for access.
    waiting: BTreeSet<u64>,
    last_error: String,
    /// A device has just reported this node as fenced.
    has_lost_access: bool,
    /// The first registration cannot happen now, so fencing must not wait for it.
    lacks_quorum: bool,
}

impl Unfencing {
    /// Holds a start back unless this node has access. Returns whether it does so.
    pub(super) fn holds(&mut self, id: u64) -> bool {
        let holds = self.machine.access(boot_ns()) != Access::Granted;
        self.waiting.extend(holds.then_some(id));
        holds
    }

    /// A node needs its own key to remove another, and must not register in the middle of a fencing.
    pub(super) fn delays_fencing(&self) -> bool {
        self.machine.is_registering() || self.machine.is_untried() && !self.lacks_quorum
    }

    /// Takes the outcome of an order. Returns whether it was one for unfencing.
    pub(super) fn answered(&mut self, outcome: &Outcome) -> bool {
        let Some(device) = self.orders.remove(&outcome.id) else { return false };
        let answer = match (outcome.action, outcome.code) {
            (Action::Status, Code::NotRunning) => Answer::IsOff,
            (Action::Status, Code::Success) => Answer::IsOn,
            (_, Code::Success) => Answer::Done,
            _ => Answer::Failed,
        };
        match answer {
            Answer::Done => tracing::info!(device, "this node is unfenced"),
            Answer::IsOff => tracing::warn!(device, "this node is fenced from its storage"),
            Answer::Failed => tracing::warn!(device, why = outcome.reason, "cannot unfence this node"),
            Answer::IsOn => {}
        }
        self.has_lost_access |= answer == Answer::IsOff;
        self.last_error.clone_from(&outcome.reason);
        self.machine.answered(&device, answer, boot_ns());
        true
    }

    fn configure(&mut self, desired: &Arc<Desired>, own: &str) {
        let last_fencing =
            |it: &Desired| it.notes.memory.fencings.iter().rfind(|it| it.node == own).map(|it| it.id.clone());
        let before = self.desired.replace(Arc::clone(desired));
        let before = before.filter(|before| last_fencing(before) == last_fencing(desired));
        let is_same = |one: &FenceDevice, other: &FenceDevice| {
            (&one.name, &one.agent, &one.parameters, one.plug(own))
                == (&other.name, &other.agent, &other.parameters, other.plug(own))
        };
        let is_new = |device: &FenceDevice| {
            before.as_ref().is_some_and(|before| !devices(before, own).any(|known| is_same(known, device)))
        };
        self.machine.configure(devices(desired, own).map(|device| (device.name.clone(), is_new(device))));
    }

    fn order(&mut self, name: String, act: Act, own: &str) -> Option<Order> {
        let desired = self.desired.as_ref()?;
        let device = desired.fence_devices.iter().find(|device| device.name == name)?;
        let action = if act == Act::On { Action::On } else { Action::Status };
        let id = FIRST_UNFENCE + self.count;
        self.count += 1;
        self.orders.insert(id, name);
        Some(Order {
            parameters: parameters_for(device, own),
            timeout: Duration::from_millis(desired.cluster.stonith_timeout_ms),
            ..Order::new(id, &device.name, action, Agent::Fence(device.agent.clone()))
        })
    }
}

/// The devices with which a node has to register.
fn devices<'a>(desired: &'a Desired, node: &'a str) -> impl Iterator<Item = &'a FenceDevice> {
    desired
        .fence_devices
        .iter()
        .filter(move |it| desired.cluster.stonith_enabled && it.unfence && it.is_for(node))
}

impl Worker {
    /// Tells the unfencer of a new membership or configuration. No start may be ordered between such a change and this call.
    pub(super) fn update_unfencing(&mut self) {
        let unfencing = &mut self.fences.unfencing;
        let before = std::mem::replace(&mut unfencing.view, self.view);
        if before != self.view {
            unfencing.machine.enter(before.members == self.view.members);
        }
        let is_known =
            |desired: &&Arc<Desired>| unfencing.desired.as_ref().is_some_and(|it| Arc::ptr_eq(it, desired));
        if let (Some(desired), Some(own)) =
            (self.desired.as_ref().filter(|it| !is_known(it)), self.names.get(&self.own))
        {
            unfencing.configure(desired, own);
        }
    }

    /// To be called in each round, after the fence devices' answers have been processed.
    pub(super) fn run_unfencing(&mut self) {
        self.update_unfencing();
        if std::mem::take(&mut self.fences.unfencing.has_lost_access) {
            self.fail_stale_resources();
        }
        let now_ns = boot_ns();
        if self.fences.unfencing.machine.is_untried() {
            let status = self.machine.status(now_ns);
            self.fences.unfencing.lacks_quorum = self.is_witness || status.is_some_and(|it| !it.quorate);
        }
        self.fences.unfencing.waiting.retain(|id| self.acts.contains_key(id));
        let is_needed = !self.fences.unfencing.waiting.is_empty();
        if self.fences.unfencing.machine.is_due(is_needed, now_ns)
            && !self.fences.is_asking()
            && let Some(condition) = self.condition(now_ns)
            && let Some(own) = self.names.get(&self.own)
        {
            for (device, act) in self.fences.unfencing.machine.poll(condition, is_needed, now_ns) {
                self.fences
                    .unfencing
                    .order(device, act, own)
                    .into_iter()
                    .for_each(|it| self.agents.order(it));
            }
        }
        let is_stopping = || self.acts.values().any(|running| running.act.task == Task::Stop);
        let mut waiting = self.fences.unfencing.waiting.iter().filter_map(|id| self.acts.get(id));
        let is_recent = waiting.all(|running| now_ns < running.since_ns + STOPS_NS);
        let refusal = match self.fences.unfencing.machine.access(now_ns) {
            Access::Pending => return,
            // Once its stale resources have stopped, the node may register again.
            Access::Fenced(_) if is_recent || is_stopping() => return,
            Access::Granted => None,
            Access::Fenced(device) => Some(format!("this node is fenced by {device}; reboot it")),
            Access::Failed(device) => {
                Some(format!("cannot unfence this node by {device}: {}", self.fences.unfencing.last_error))
            }
        };
        for id in std::mem::take(&mut self.fences.unfencing.waiting) {
            match (&refusal, self.acts.get(&id)) {
                (Some(reason), _) => self.ended(id, Ended::Unable, reason.clone()),
                (None, Some(running)) => self.begin(running.act.clone()),
                (None, None) => {}
            }
        }
    }

    /// Resources that ran while this node was fenced have lost writes, also where no other node has taken them over.
    fn fail_stale_resources(&mut self) {
        for key in self.protected().cloned().collect::<Vec<Key>>() {
            let reason = "this node was fenced from its storage".to_owned();
            self.give(Input::Changed { key, ended: Ended::Failed, reason });
        }
    }

    /// The resources that need fencing, and run or are starting on this node.
    fn protected(&self) -> impl Iterator<Item = &Key> {
        let fence = |key: &Key| self.machine.definition(&key.resource).map(|(_, fence)| fence);
        self.machine.running().filter(move |key| fence(key).is_none_or(|it| it == Fence::Required))
    }

    /// None without quorum. Probes need not have ended: what an earlier daemon started is known from its records.
    fn condition(&self, now_ns: u64) -> Option<NodeCondition> {
        if self.is_witness || self.is_apart {
            return None;
        }
        let status = self.machine.status(now_ns).filter(|status| status.quorate)?;
        let waiting = self.fences.unfencing.waiting.iter().filter_map(|id| self.acts.get(id));
        let unstarted: Vec<&Key> =
            waiting.filter(|it| it.act.task == Task::Start).map(|it| &it.act.key).collect();
        let is_idle = self.dangerous.is_empty()
            && self.left.is_empty()
            && self.protected().all(|key| unstarted.contains(&key));
        Some(NodeCondition { is_idle, has_majority: status.majority })
    }
}
