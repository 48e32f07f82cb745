//! Runs the agents of devices with `unfence` on this node, and holds starts back until they grant access.
//!
//! [`Unfencer`] has the rules.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Desired, Fence, FenceDevice};
use ringbeat_policy::plan::Task;

use super::actions::Actions;
use super::device_order::{DeviceAction, DeviceJob, DeviceOrder};
use crate::failover::{Failover, Key};
use crate::fencing::{Access, Act, Answer, NodeCondition, Unfencer};

/// A start on a fenced node waits so long for the next stop of a stale resource, in ns.
const STOPS_NS: u64 = 3_000_000_000;

#[derive(Default)]
pub(super) struct Unfencing {
    pub(super) machine: Unfencer,
    desired: Option<Arc<Desired>>,
    view: View,
    /// The device of each running order.
    orders: BTreeMap<u64, String>,
    count: u64,
    /// Starts that wait for access.
    pub(super) waiting: BTreeSet<u64>,
    last_error: String,
    /// A device has just reported this node as fenced.
    pub(super) has_lost_access: bool,
    /// The first registration cannot happen now, so fencing must not wait for it.
    pub(super) lacks_quorum: bool,
}

impl Unfencing {
    /// Follows the membership and the configuration. No start may be dispatched between their change and this call.
    pub(super) fn update(&mut self, view: View, desired: Option<&Arc<Desired>>, own: &str) {
        let before = std::mem::replace(&mut self.view, view);
        if before != view {
            self.machine.enter(before.members == view.members);
        }
        let Some(desired) =
            desired.filter(|it| !self.desired.as_ref().is_some_and(|known| Arc::ptr_eq(known, it)))
        else {
            return;
        };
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

    /// Holds a start back unless this node has access. Returns whether it does so.
    pub(super) fn holds(&mut self, id: u64, now_ns: u64) -> bool {
        let holds = self.machine.access(now_ns) != Access::Granted;
        self.waiting.extend(holds.then_some(id));
        holds
    }

    /// A node needs its own key to remove another, and must not register in the middle of a fencing.
    pub(super) fn delays_fencing(&self) -> bool {
        self.machine.is_registering() || self.machine.is_untried() && !self.lacks_quorum
    }

    /// None without quorum. Probes need not have ended: what an earlier daemon started is known from its records.
    pub(super) fn condition(
        &self,
        machine: &Failover,
        actions: &Actions,
        has_left: bool,
        now_ns: u64,
    ) -> Option<NodeCondition> {
        let status = machine.status(now_ns).filter(|status| status.quorate)?;
        let waiting = self.waiting.iter().filter_map(|id| actions.running.get(id));
        let unstarted: Vec<&Key> =
            waiting.filter(|it| it.act.task == Task::Start).map(|it| &it.act.key).collect();
        let is_idle =
            actions.fenced.is_empty() && !has_left && protected(machine).all(|key| unstarted.contains(&key));
        Some(NodeCondition { is_idle, has_majority: status.majority })
    }

    pub(super) fn poll(
        &mut self,
        condition: NodeCondition,
        own: (u8, &str),
        now_ns: u64,
    ) -> Vec<DeviceOrder> {
        let due = self.machine.poll(condition, !self.waiting.is_empty(), now_ns);
        let order = |(device, act): (String, Act)| {
            let action = if act == Act::On { DeviceAction::On } else { DeviceAction::Status };
            let order = DeviceOrder::new(
                DeviceJob::Unfencing(self.count),
                action,
                self.desired.as_ref()?,
                &device,
                own,
            )?;
            self.orders.insert(self.count, device);
            self.count += 1;
            Some(order)
        };
        due.into_iter().filter_map(order).collect()
    }

    /// Takes a device's answer.
    pub(super) fn answered(&mut self, id: u64, answer: Answer, reason: &str, now_ns: u64) {
        let Some(device) = self.orders.remove(&id) else { return };
        match answer {
            Answer::Done => tracing::info!(device, "this node is unfenced"),
            Answer::IsOff => tracing::warn!(device, "this node is fenced from its storage"),
            Answer::Failed => tracing::warn!(device, why = reason, "cannot unfence this node"),
            Answer::IsOn => {}
        }
        self.has_lost_access |= answer == Answer::IsOff;
        reason.clone_into(&mut self.last_error);
        self.machine.answered(&device, answer, now_ns);
    }

    /// Whether the waiting starts may go on, or why not; none while that is open.
    pub(super) fn verdict(&self, actions: &Actions, now_ns: u64) -> Option<Result<(), String>> {
        let is_stopping = || actions.running.values().any(|running| running.act.task == Task::Stop);
        let mut waiting = self.waiting.iter().filter_map(|id| actions.running.get(id));
        let is_recent = waiting.all(|running| now_ns < running.since_ns + STOPS_NS);
        match self.machine.access(now_ns) {
            Access::Pending => None,
            // Once its stale resources have stopped, the node may register again.
            Access::Fenced(_) if is_recent || is_stopping() => None,
            Access::Granted => Some(Ok(())),
            Access::Fenced(device) => Some(Err(format!("this node is fenced by {device}; reboot it"))),
            Access::Failed(device) => {
                Some(Err(format!("cannot unfence this node by {device}: {}", self.last_error)))
            }
        }
    }
}

/// The resources that need fencing, and run or are starting on this node.
pub(super) fn protected(machine: &Failover) -> impl Iterator<Item = &Key> {
    let fence = |key: &Key| machine.member().definition(&key.resource).map(|(_, fence)| fence);
    machine.member().running().filter(move |key| fence(key).is_none_or(|it| it == Fence::Required))
}

/// The devices with which a node has to register.
fn devices<'a>(desired: &'a Desired, node: &'a str) -> impl Iterator<Item = &'a FenceDevice> {
    desired
        .fence_devices
        .iter()
        .filter(move |it| desired.cluster.stonith_enabled && it.unfence && it.is_for(node))
}
