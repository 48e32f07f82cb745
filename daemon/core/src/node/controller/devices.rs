//! Fencing of other nodes: turns the steps of [`Fencer`] into runs of fence agents, and keeps the reports.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Desired, FenceDevice};
use serde::{Deserialize, Serialize};

use super::device_order::{DeviceAction, DeviceJob, DeviceOrder};
use super::power_off::PowerOffCheck;
use super::power_on::{PowerOn, PowerOnRetries};
use crate::fencing::{Act, Answer, Fate, Fencer, Step};

/// A power-on by hand waits so long for the members to cancel their tests of the device, in ns.
const TESTS_END_NS: u64 = 200_000_000;
const CONFIRMED: &str = "confirmed by an administrator";
const UNCONFIGURED: &str = "the node is no longer configured";
const STILL_HEARD: &str = "the device reports success, but the node's heartbeats are still received; check that the device \
                           switches this node (its plug or address)";

/// How a fence agent stops a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FenceMethod {
    /// It powers the node off. That is assumed of an agent without metadata.
    Power,
    /// It has `reboot` and no `off`.
    Reboot,
    /// It has no `reboot`: it cuts the node off from storage or a network, and the node keeps running.
    Fabric,
}

/// A fencing or a power-on that this node carries out.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct DeviceReport {
    /// The target.
    pub node: String,
    /// Why it was asked for.
    pub reason: String,
    /// When it began, by the wall clock.
    pub time_ms: u64,
    /// Whether it has succeeded; none while it is pending.
    pub is_done: Option<bool>,
    /// How it was done, or why it failed.
    pub text: String,
}

/// What follows from a step of the fencer.
#[derive(Debug)]
pub(super) enum DeviceStep {
    Run(DeviceOrder),
    Cancel(DeviceJob),
    /// `began` is the view in which it began: a node that was in a later one has come back.
    Ended {
        slot: u8,
        began: View,
        is_dead: bool,
        reason: String,
    },
}

/// The fence devices as this node uses them.
pub struct FenceDevices {
    pub(super) fencer: Fencer,
    names: BTreeMap<u8, String>,
    pending: BTreeMap<u8, DeviceReport>,
    /// The last power-on of each node.
    powered_on: BTreeMap<u8, DeviceReport>,
    /// The running orders.
    orders: BTreeMap<DeviceJob, DeviceOrder>,
    /// The runs for [`DeviceJob::PowerOn`] so far.
    power_on_count: u64,
    /// Those that have yet to begin, each with its time.
    queued: VecDeque<(u64, DeviceOrder)>,
    /// The last error for each target.
    faults: BTreeMap<u8, String>,
    /// By agent.
    pub(super) methods: BTreeMap<String, FenceMethod>,
    pub(super) power_off: PowerOffCheck,
    pub(super) retries: PowerOnRetries,
    /// See [`NodeRequest::TryDevices`](super::NodeRequest::TryDevices).
    pub(super) provisional: Option<Arc<Desired>>,
    /// Devices, with their targets, that were last asked for `reboot` in place of `off`.
    rebooted: BTreeSet<(String, u8)>,
}

/// What a graceful restart keeps of them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct SavedDevices {
    pub(super) power_ons: Vec<PowerOn>,
    /// The power-ons that have ended, each with its slot.
    powered_on: Vec<(u8, DeviceReport)>,
    pub(super) provisional: Option<Box<Desired>>,
}

impl FenceDevices {
    pub(super) fn new(names: BTreeMap<u8, String>) -> Self {
        Self {
            fencer: Fencer::new(names.clone(), 0),
            names,
            pending: BTreeMap::new(),
            powered_on: BTreeMap::new(),
            orders: BTreeMap::new(),
            power_on_count: 0,
            queued: VecDeque::new(),
            faults: BTreeMap::new(),
            methods: BTreeMap::new(),
            power_off: PowerOffCheck::default(),
            retries: PowerOnRetries::default(),
            provisional: None,
            rebooted: BTreeSet::new(),
        }
    }

    /// Uses the devices of this configuration, unless there are provisional ones.
    pub(super) fn configure(&mut self, desired: &Arc<Desired>) {
        self.fencer.configure(Arc::clone(self.provisional.as_ref().unwrap_or(desired)));
    }

    pub(super) fn save(&self) -> SavedDevices {
        let Self {
            retries,
            powered_on,
            provisional,
            // The restart waits up to 30 s for agents and for a fencing by hand. The coordinator dispatches any other again.
            fencer: _,
            pending: _,
            orders: _,
            faults: _,
            power_off: _,
            rebooted: _,
            power_on_count: _,
            queued: _,
            // From the node configuration and the agents' metadata.
            names: _,
            methods: _,
        } = self;
        SavedDevices {
            power_ons: retries.save(),
            powered_on: powered_on
                .clone()
                .into_iter()
                .filter(|(_, report)| report.is_done.is_some())
                .collect(),
            provisional: provisional.as_deref().cloned().map(Box::new),
        }
    }

    pub(super) fn restore(&mut self, saved: SavedDevices) {
        let SavedDevices { power_ons, powered_on, provisional } = saved;
        self.retries.restore(power_ons);
        self.powered_on.extend(powered_on);
        self.provisional = provisional.map(Arc::from);
    }

    /// Whether a restart would interrupt nothing that the next daemon does not take up.
    pub(super) fn is_drained(&self) -> bool {
        self.orders.is_empty() && !self.is_asking() && !self.fencer.has_request()
    }

    pub(super) fn set_nodes(&mut self, names: BTreeMap<u8, String>) {
        self.fencer.enrol(names.clone());
        self.names = names;
    }

    /// See [`Fencer::enter`].
    pub(super) fn enter(&mut self, view: View, now_ns: u64) -> Vec<(u8, Option<View>)> {
        self.retries.cancel(|slot| view.has(slot));
        let delayed = self.fencer.enter(view, now_ns);
        let spared = delayed.iter().filter(|(_, begins)| begins.is_none());
        for report in spared.filter_map(|(slot, _)| self.pending.remove(slot)) {
            tracing::info!(
                node = report.node,
                "fencing cancelled: the node returned within the fencing delay"
            );
        }
        delayed
    }

    pub(super) fn report(&self, slot: u8, reason: &str, time_ms: u64) -> DeviceReport {
        let node = self.names.get(&slot).cloned().unwrap_or_default();
        DeviceReport { node, reason: reason.to_owned(), time_ms, ..DeviceReport::default() }
    }

    /// Begins a fencing. A preferred target gets the priority delay.
    pub(super) fn fence(
        &mut self,
        slot: u8,
        view: View,
        is_preferred: bool,
        report: DeviceReport,
        now_ns: u64,
    ) {
        self.faults.remove(&slot);
        self.retries.cancel(|it| it == slot);
        let report = self.pending.entry(slot).or_insert(report);
        if !self.fencer.fence(slot, view, is_preferred, now_ns) {
            CONFIRMED.clone_into(&mut report.text);
        }
    }

    /// Asks all devices of a node, because it is not known which one has powered it off.
    pub(super) fn power_on(&mut self, slot: u8, mut report: DeviceReport, now_ns: u64) {
        let levels = self.fencer.desired().fence_levels(&report.node);
        let devices = levels.iter().flatten().filter(|device| !self.unfences(&device.name));
        let ids = (self.power_on_count..).map(DeviceJob::PowerOn);
        let orders: Vec<DeviceOrder> = ids
            .zip(devices)
            .filter_map(|(id, device)| self.order(id, &device.name, DeviceAction::On, slot))
            .collect();
        self.power_on_count += levels.iter().flatten().count() as u64;
        if orders.is_empty() {
            report.is_done = Some(false);
            report.text = if levels.is_empty() {
                format!("no fence device is configured for {}", report.node)
            } else {
                format!("its devices have unfence = true: reboot {}, and it unfences itself", report.node)
            };
        }
        self.orders.extend(orders.iter().map(|order| (order.id, order.clone())));
        self.powered_on.insert(slot, report);
        self.queued.extend(orders.into_iter().map(|order| (now_ns + TESTS_END_NS, order)));
    }

    /// When the next power-on by hand is due.
    pub(super) fn next_power_on(&self) -> Option<u64> {
        self.queued.front().map(|(due_ns, _)| *due_ns)
    }

    pub(super) fn answered(
        &mut self,
        id: DeviceJob,
        answer: Answer,
        reason: &str,
        now_ns: u64,
        time_ms: u64,
    ) {
        let Some(DeviceOrder { device, action, target, .. }) = self.orders.remove(&id) else { return };
        let why = if answer == Answer::IsOn { "the node is still powered on" } else { reason };
        let error = matches!(answer, Answer::Failed | Answer::IsOn).then(|| format!("{device}: {why}"));
        if action == DeviceAction::On {
            return self.powered(target, error);
        }
        if self.retries.end(id, error.is_some(), now_ns) {
            self.powered_on.remove(&target);
        }
        if let Some(text) = error {
            tracing::warn!(device, why, "a fence device has failed");
            if action == DeviceAction::OnAgain {
                // The node is fenced and stays off, which nothing else would report.
                let report = self.report(target, "power on after fencing", time_ms);
                self.powered_on.insert(target, DeviceReport { is_done: Some(false), text, ..report });
            } else {
                self.faults.insert(target, text);
            }
        }
        if let DeviceJob::Fencing(number) = id {
            self.pass_on(number, answer, now_ns);
        }
    }

    fn pass_on(&mut self, id: u64, answer: Answer, now_ns: u64) {
        let devices = &self.fencer.desired().fence_devices;
        let is_fabric =
            |it: &&FenceDevice| it.unfence || self.methods.get(&it.agent) == Some(&FenceMethod::Fabric);
        let cuts_power = |name: &str| devices.iter().filter(is_fabric).all(|it| it.name != name);
        match self.fencer.completed_by(id, answer) {
            Some((target, level)) if level.iter().all(|it| cuts_power(&it.name)) => {
                self.power_off.hold(id, target, answer, now_ns)
            }
            _ => self.fencer.answered(id, answer, now_ns),
        }
    }

    fn powered(&mut self, slot: u8, error: Option<String>) {
        let Some(report) = self.powered_on.get_mut(&slot) else { return };
        report.text = error.unwrap_or_else(|| report.text.clone());
        if !self.orders.values().any(|order| order.action == DeviceAction::On && order.target == slot) {
            report.is_done = Some(report.text.is_empty());
            let outcome = if report.text.is_empty() { "done" } else { "failed" };
            tracing::info!(
                node = report.node,
                outcome,
                text = report.text,
                "request to power on a node finished"
            );
        }
    }

    pub(super) fn poll(&mut self, has_reports: bool, now_ns: u64) -> Option<DeviceStep> {
        // A later fencing must not overtake it.
        let is_fencing: bool = !self.pending.is_empty();
        if let Some((_, order)) = self.queued.pop_front_if(|(due_ns, _)| *due_ns <= now_ns || is_fencing) {
            return Some(DeviceStep::Run(order));
        }
        if let Some(order) = self.retries.poll(has_reports, now_ns) {
            self.orders.insert(order.id, order.clone());
            return Some(DeviceStep::Run(order));
        }
        loop {
            while let Some((id, held)) = self.power_off.release(now_ns) {
                if held.answer == Answer::IsOn {
                    tracing::error!(node = self.names.get(&held.target), "fencing failed: {STILL_HEARD}");
                    self.faults.insert(held.target, STILL_HEARD.to_owned());
                }
                self.fencer.answered(id, held.answer, now_ns);
            }
            let (id, device, act, target) = match self.fencer.poll(now_ns)? {
                Step::Order { order, device, act, target } => (order, device, act, target),
                Step::CallOff { order } => return Some(DeviceStep::Cancel(DeviceJob::Fencing(order))),
                Step::Ended { slot, began, is_dead } => {
                    return Some(DeviceStep::Ended {
                        slot,
                        began,
                        is_dead,
                        reason: self.ended(slot, is_dead),
                    });
                }
            };
            let order = self.action(&device, act, target).and_then(|action| {
                self.order(DeviceJob::Fencing(id), &device, action, target).ok_or_else(|| {
                    self.faults.insert(target, UNCONFIGURED.to_owned());
                    Answer::Failed
                })
            });
            match order {
                Ok(order) => {
                    if order.action == DeviceAction::OnAgain
                        && self.methods.get(&order.agent) != Some(&FenceMethod::Fabric)
                    {
                        self.retries.begin(&order);
                    }
                    self.orders.insert(order.id, order.clone());
                    return Some(DeviceStep::Run(order));
                }
                Err(answer) => self.pass_on(id, answer, now_ns),
            }
        }
    }

    /// The agent's action, or the answer if no agent has to run.
    fn action(&mut self, device: &str, act: Act, target: u8) -> Result<DeviceAction, Answer> {
        if act == Act::Off {
            self.power_off.begin(target);
        }
        let used = (device.to_owned(), target);
        match act {
            Act::Off if self.reboots(device, target) => {
                self.rebooted.insert(used);
                Ok(DeviceAction::Reboot)
            }
            Act::Off => {
                self.rebooted.remove(&used);
                Ok(DeviceAction::Off)
            }
            // After a reboot the node has power, so the agent's exit code is the only confirmation.
            Act::Status if self.rebooted.contains(&used) => Err(Answer::IsOff),
            Act::Status => Ok(DeviceAction::Status),
            Act::On if self.rebooted.contains(&used) || self.unfences(device) => Err(Answer::Done),
            Act::On => Ok(DeviceAction::OnAgain),
        }
    }

    /// Only the fenced node itself may run the `on` action of such a device.
    fn unfences(&self, device: &str) -> bool {
        self.fencer.desired().fence_devices.iter().any(|it| it.name == device && it.unfence)
    }

    /// Whether a device gets one `reboot` in place of `off`, `status` and `on`.
    fn reboots(&self, device: &str, target: u8) -> bool {
        let desired = self.fencer.desired();
        // Two power supplies that are cycled in turn never stop the node.
        let is_one_of_several = desired.fence_levels.iter().any(|level| {
            self.names.get(&target) == Some(&level.node)
                && level.devices.len() > 1
                && level.devices.iter().any(|it| it == device)
        });
        let mut devices = desired.fence_devices.iter();
        !is_one_of_several
            && devices.find(|found| found.name == device).is_some_and(|FenceDevice { agent, .. }| {
                // Its `off` halts the node, and its `on` only clears the node's slot on the disk.
                let is_sbd = agent.rsplit('/').next() == Some("fence_sbd");
                self.methods.get(agent) == Some(&FenceMethod::Reboot)
                    || is_sbd && self.fencer.fate(target) == Some(Fate::Reboot)
            })
    }

    /// None if the node has left the configuration meanwhile.
    fn order(&self, id: DeviceJob, device: &str, action: DeviceAction, target: u8) -> Option<DeviceOrder> {
        let desired: &Arc<Desired> = self.fencer.desired();
        DeviceOrder::new(id, action, desired, device, (target, self.names.get(&target)?))
    }

    fn ended(&mut self, slot: u8, is_dead: bool) -> String {
        let (fault, report) = (self.faults.remove(&slot), self.pending.remove(&slot).unwrap_or_default());
        let name = self.names.get(&slot).map_or("", String::as_str);
        if is_dead {
            report.text
        } else {
            fault.unwrap_or_else(|| format!("no fence device is configured for {name}"))
        }
    }

    /// Whether an agent is running for a fencing.
    pub(super) fn is_asking(&self) -> bool {
        self.orders.keys().any(|id| matches!(id, DeviceJob::Fencing(_)))
            || self.power_off.next_timeout().is_some()
    }

    /// Whether this node fences another, or has yet to power one on.
    pub fn is_switching(&self) -> bool {
        !self.pending.is_empty() || !self.orders.is_empty() || !self.retries.is_empty()
    }

    /// The fencings that have not ended.
    pub fn pending(&self) -> impl Iterator<Item = &DeviceReport> {
        self.pending.values()
    }

    /// The last power-on of each node.
    pub fn powered_on(&self) -> impl Iterator<Item = &DeviceReport> {
        self.powered_on.values()
    }
}

#[cfg(test)]
mod tests {
    use super::DeviceAction::{Off, On, OnAgain, Reboot, Status};
    use super::*;

    const IPMI: &str = "[[fence_device]]\nname = 'ipmi'\nagent = 'fence_ipmilan'\nattempts = 1";

    fn devices(text: &str) -> FenceDevices {
        let mut devices = FenceDevices::new(BTreeMap::from([(0, "n1".to_owned()), (1, "n2".to_owned())]));
        devices.fencer.configure(Arc::new(toml::from_str(text).expect("a configuration")));
        devices
    }

    const fn view(epoch: u64) -> View {
        View { epoch, ..View::NONE }
    }

    fn fence(devices: &mut FenceDevices, epoch: u64) {
        devices.fence(1, view(epoch), false, devices.report(1, "lost", 0), 0);
    }

    fn first_order(devices: &mut FenceDevices) -> DeviceOrder {
        fence(devices, 3);
        let Some(DeviceStep::Run(order)) = devices.poll(true, 0) else { panic!("no order") };
        order
    }

    /// Runs to the end with a device whose status is `status`: its actions, and the epoch, result and reason of the fencing.
    fn finish(devices: &mut FenceDevices, status: Answer) -> (Vec<DeviceAction>, (u64, bool, String)) {
        let (mut actions, mut result) = (Vec::new(), None);
        while let Some(step) = devices.poll(true, 0) {
            match step {
                DeviceStep::Run(order) => {
                    actions.push(order.action);
                    devices.answered(
                        order.id,
                        if order.action == Status { status } else { Answer::Done },
                        "",
                        0,
                        0,
                    );
                }
                DeviceStep::Cancel(_) => {}
                DeviceStep::Ended { began, is_dead, reason, .. } => {
                    result = Some((began.epoch, is_dead, reason))
                }
            }
        }
        assert_eq!(devices.pending().count(), 0);
        (actions, result.expect("an end"))
    }

    #[test]
    fn a_node_is_dead_once_its_device_reports_the_power_as_off() {
        let mut devices = devices(IPMI);
        fence(&mut devices, 3);
        // The device is slow, and the node was back meanwhile.
        fence(&mut devices, 5);
        assert_eq!(
            finish(&mut devices, Answer::IsOff),
            (vec![Off, Status, OnAgain], (3, true, String::new()))
        );
        fence(&mut devices, 6);
        assert_eq!(
            finish(&mut devices, Answer::IsOn).1,
            (6, false, "ipmi: the node is still powered on".to_owned())
        );
    }

    #[test]
    fn a_wish_to_stay_off_counts_in_its_view_and_sbd_otherwise_gets_one_reboot() {
        let sbd = "[[fence_device]]\nname = 'sbd'\nagent = '/usr/sbin/fence_sbd'";
        for (text, wished_in, wanted) in [
            (sbd, 2, &[Reboot][..]),
            (sbd, 3, &[Off, Status]),
            (IPMI, 2, &[Off, Status, OnAgain]),
            (IPMI, 3, &[Off, Status]),
        ] {
            let mut devices = devices(text);
            devices.fencer.wish(1, view(wished_in), Some(Fate::Off));
            fence(&mut devices, 3);
            assert_eq!(finish(&mut devices, Answer::IsOff), (wanted.to_vec(), (3, true, String::new())));
        }
    }

    #[test]
    fn two_devices_of_a_level_are_not_rebooted_in_turn() {
        let mut devices = devices(
            "[[fence_device]]\nname = 'a'\nagent = 'reset'\n[[fence_device]]\nname = 'b'\nagent = 'reset'\n\
             [[fence_level]]\nnode = 'n2'\ndevices = ['a', 'b']",
        );
        devices.methods.insert("reset".to_owned(), FenceMethod::Reboot);
        assert_eq!(first_order(&mut devices).action, Off);
    }

    #[test]
    fn the_plug_is_passed_under_both_names_and_a_nodes_own_takes_precedence() {
        for (more, plug) in [
            ("", "n2"),
            ("parameters = { plug = 7 }", "7"),
            ("parameters = { port = 7 }", "7"),
            ("parameters = { port = 7 }\nplugs = { n2 = '2' }", "2"),
        ] {
            let parameters = first_order(&mut devices(&format!("{IPMI}\n{more}"))).parameters;
            assert_eq!([&parameters["plug"], &parameters["port"]], [plug; 2]);
        }
    }

    #[test]
    fn a_failed_power_on_is_repeated_until_the_node_is_fenced_again() {
        let mut devices = devices(&format!("{IPMI}\nis_blind = true"));
        fence(&mut devices, 3);
        let mut attempts = Vec::new();
        for second in 0..100 {
            if second == 10 {
                devices.fencer.wish(1, view(3), Some(Fate::Off));
                fence(&mut devices, 3);
            }
            while let Some(step) = devices.poll(true, second * 1_000_000_000) {
                let DeviceStep::Run(order) = step else { continue };
                attempts.extend((order.action == OnAgain).then_some(second));
                let answer = if order.action == Off { Answer::Done } else { Answer::Failed };
                devices.answered(order.id, answer, "busy", second * 1_000_000_000, 0);
            }
        }
        assert_eq!(attempts, [0, 1, 3, 7]);
    }

    #[test]
    fn entries_for_one_switch_share_a_queue() {
        for (first, second, queue) in
            [("ip = 'x', plug = 1", "ip = 'x', plug = 2", "a"), ("ip = 'x'", "ip = 'y'", "b"), ("", "", "b")]
        {
            let text = format!(
                "fence_device = [{{ name = 'a', agent = 'pdu', nodes = ['n1'], parameters = {{ {first} }} }},
                                 {{ name = 'b', agent = 'pdu', nodes = ['n2'], parameters = {{ {second} }} }}]"
            );
            assert_eq!(first_order(&mut devices(&text)).queue, queue);
        }
    }

    #[test]
    fn a_power_on_reports_its_result() {
        let mut devices = devices(IPMI);
        let result =
            |devices: &FenceDevices| devices.powered_on().map(|it| (it.is_done, it.text.clone())).last();
        for (answer, is_done, text) in [(Answer::Done, true, ""), (Answer::Failed, false, "ipmi: no answer")]
        {
            devices.power_on(1, devices.report(1, "repaired", 0), 0);
            assert!(devices.is_switching() && devices.poll(true, 0).is_none(), "tests end first");
            let Some(DeviceStep::Run(order)) = devices.poll(true, TESTS_END_NS) else { panic!("no order") };
            assert_eq!((order.action, result(&devices)), (On, Some((None, String::new()))));
            devices.answered(order.id, answer, "no answer", 0, 0);
            assert_eq!(result(&devices), Some((Some(is_done), text.to_owned())));
        }
        devices.fencer.configure(Arc::default());
        devices.power_on(1, devices.report(1, "again", 0), 0);
        assert!(devices.poll(true, TESTS_END_NS).is_none());
        assert_eq!(result(&devices), Some((Some(false), "no fence device is configured for n2".to_owned())));
    }

    #[test]
    fn a_new_configuration_waits_for_the_running_device() {
        let mut devices = devices(IPMI);
        let order = first_order(&mut devices);
        devices.fencer.configure(Arc::default());
        devices.answered(order.id, Answer::Failed, "no answer", 0, 0);
        assert_eq!(finish(&mut devices, Answer::IsOff).1, (3, false, "ipmi: no answer".to_owned()));
        fence(&mut devices, 3);
        assert!(finish(&mut devices, Answer::IsOff).1.2.contains("no fence device"));
    }

    #[test]
    fn a_fencing_ends_if_its_node_leaves_the_configuration() {
        let mut devices = devices(IPMI);
        let order = first_order(&mut devices);
        devices.set_nodes(BTreeMap::from([(0, "n1".to_owned())]));
        devices.answered(order.id, Answer::Done, "", 0, 0);
        assert_eq!(finish(&mut devices, Answer::IsOff), (Vec::new(), (3, false, UNCONFIGURED.to_owned())));
    }

    #[test]
    fn a_confirmation_counts_once_and_only_in_its_view() {
        let mut devices = devices(IPMI);
        devices.fencer.vouch(1, view(2));
        let order = first_order(&mut devices);
        devices.fencer.vouch(1, view(5));
        fence(&mut devices, 5);
        assert!(matches!(devices.poll(true, 0), Some(DeviceStep::Cancel(id)) if id == order.id));
        assert_eq!(finish(&mut devices, Answer::IsOn), (Vec::new(), (5, true, CONFIRMED.to_owned())));
        fence(&mut devices, 5);
        assert!(!finish(&mut devices, Answer::IsOn).1.1);
    }
}
