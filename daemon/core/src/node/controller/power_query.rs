//! Asks the fence devices during a grace period whether the lost node has power. A node that is off will not return in time.
//!
//! The coordinator asks once in each view, and publishes "off" as a signal, by which the planner stops deferring the fencing. The
//! fencing itself is the usual one, so safety does not rest on the answer. A query gives way to any fencing, because many devices
//! allow one session.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Desired, Device};
use ringbeat_policy::signal::{NodeSignal, SignalChange, SignalKind};

use super::device_order::{DeviceAction, DeviceJob, DeviceOrder};
use super::{Controller, Output};
use crate::fencing::Answer;
use crate::mutation::Mutation;

/// The question about one node, to the devices of one level in turn.
#[derive(Debug)]
struct PowerQuery {
    slot: u8,
    /// The run that is under way.
    job: DeviceJob,
    /// The devices that have yet to be asked.
    remaining: Vec<String>,
}

/// The queries of this view.
#[derive(Debug, Default)]
pub(super) struct PowerQueries {
    /// The absent nodes that this daemon has seen as members. Any other may just be about to boot.
    lost: u64,
    asked: u64,
    running: Vec<PowerQuery>,
    job_count: u64,
    /// The agents that switch power, and whose metadata lists `status`.
    pub(super) agents: BTreeSet<String>,
    /// The devices that fail their tests. Such a device may show another outlet than the node's.
    failing: BTreeSet<String>,
}

impl PowerQueries {
    /// The devices of the node's first level that can tell whether it has power.
    fn devices_for(&self, desired: &Desired, node: &str) -> Option<Vec<String>> {
        let is_usable = |device: &Device| {
            let mut configured = desired.fence_devices.iter().filter(|it| it.name == device.name);
            device.tells_power
                && !self.failing.contains(&device.name)
                && configured.any(|it| !it.unfence && self.agents.contains(&it.agent))
        };
        let mut levels = desired.fence_levels(node).into_iter();
        let level = levels.find(|level| !level.is_empty() && level.iter().all(is_usable))?;
        Some(level.into_iter().map(|device| device.name).collect())
    }
}

impl Controller {
    /// Names the fence devices whose last test has failed on some member.
    pub fn set_failing_devices(&mut self, names: BTreeSet<String>) {
        self.power_queries.failing = names;
    }

    /// Whether this node is asking a device for a lost node's power.
    pub const fn is_querying_power(&self) -> bool {
        !self.power_queries.running.is_empty()
    }

    /// To be called before `view` is entered, so that this node's report in it has no earlier answer.
    pub(super) fn begin_power_queries(&mut self, view: View) {
        let queries: &mut PowerQueries = &mut self.power_queries;
        queries.lost = (queries.lost | self.view.members) & !view.members;
        queries.asked = 0;
        self.cancel_power_queries(|_| true);
        if self.mutation != Mutation::PowerOffRemembered {
            for signal in self.machine.member().signals(SignalKind::PoweredOff).collect::<Vec<NodeSignal>>() {
                self.publish(SignalChange::Retract(signal.name()));
            }
        }
    }

    /// Asks about each node whose fencing waits, and ends the queries that have lost their purpose.
    pub(super) fn run_power_queries(&mut self) {
        let waiting: BTreeMap<u8, String> = self.nodes_awaiting_fencing();
        self.cancel_power_queries(|slot| !waiting.contains_key(&slot));
        for (slot, node) in waiting {
            if self.power_queries.asked >> slot & 1 == 0
                && let Some(devices) = self.power_queries.devices_for(self.devices.fencer.desired(), &node)
            {
                self.power_queries.asked |= 1 << slot;
                self.ask_next_device(slot, devices);
            }
        }
    }

    pub(super) fn take_power_status(&mut self, job: DeviceJob, answer: Answer) {
        let Some(query) = self.power_queries.running.extract_if(.., |query| query.job == job).next() else {
            return;
        };
        let is_off: bool = answer == Answer::IsOff || self.mutation == Mutation::PowerStatusIgnored;
        if is_off && self.nodes_awaiting_fencing().contains_key(&query.slot) {
            self.ask_next_device(query.slot, query.remaining);
        }
    }

    /// The silent nodes whose fencing the plan defers, with their names. Only the coordinator has a plan.
    fn nodes_awaiting_fencing(&self) -> BTreeMap<u8, String> {
        let silent: u64 = self.power_queries.lost & !self.survival.heard;
        if silent == 0 || self.is_apart || self.machine.pending_fencings().next().is_some() {
            return BTreeMap::new();
        }
        let silenced: Option<&String> =
            self.desired.as_ref().and_then(|desired| desired.cluster.silenced.as_ref());
        let waits = self.machine.plan().into_iter().flat_map(|plan| &plan.waits);
        let deferred = waits.filter(|wait| wait.defers_fencing && Some(&wait.node) != silenced);
        let nodes = deferred.filter_map(|wait| Some((self.nodes.slot_of(&wait.node)?, wait.node.clone())));
        nodes.filter(|(slot, _)| silent >> slot & 1 == 1).collect()
    }

    /// With no device left, all of the level have said that the node is off.
    fn ask_next_device(&mut self, slot: u8, mut remaining: Vec<String>) {
        let node: String = self.nodes.name(slot);
        let Some(device) = remaining.pop() else {
            return self.publish(SignalChange::Publish(NodeSignal::PoweredOff { node }));
        };
        self.power_queries.job_count += 1;
        let job = DeviceJob::PowerQuery(self.power_queries.job_count);
        let desired: &Desired = self.devices.fencer.desired();
        if let Some(order) = DeviceOrder::new(job, DeviceAction::Status, desired, &device, (slot, &node)) {
            self.power_queries.running.push(PowerQuery { slot, job, remaining });
            self.outputs.push_back(Output::Device(order));
        }
    }

    fn cancel_power_queries(&mut self, is_over: impl Fn(u8) -> bool) {
        for query in self.power_queries.running.extract_if(.., |query| is_over(query.slot)) {
            self.outputs.push_back(Output::CancelDevice(query.job));
        }
    }
}
