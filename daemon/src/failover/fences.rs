//! Fencing of other nodes: fence agents as the hands of the machine that knows levels and attempts, and what is told of it.
//!
//! Deliberately not here: which device is next ([`Fencer`]), why a node is fenced, and what follows.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ringbeat_agents::{Action, Agent, Code, Order, Outcome};
use ringbeat_common::view::View;
use ringbeat_control::FencingReport;
use ringbeat_core::fencing::{Act, Answer, Fate, Fencer, Step};
use ringbeat_core::policy::desired::{Desired, FenceDevice};

use super::descriptions::Descriptions;
use super::unfencing::Unfencing;
use crate::sys::clock::{boot_ns, wall_ns};

/// Orders for devices have numbers from here on: below are those of resources.
pub(super) const FIRST_ORDER: u64 = 1 << 62;

/// Orders to turn nodes on that somebody has given have numbers from here on.
const FIRST_ON: u64 = 1 << 63;

/// Who has fenced a node that no device was asked for.
const BY_WORD: &str = "confirmed by an administrator";
/// Why no device is asked any more.
const GONE: &str = "the node is no longer configured";

/// What a fencing has come to.
pub(super) struct Fenced {
    pub(super) slot: u8,
    /// The view in which it began: a node that was in a later one came back.
    pub(super) began: View,
    pub(super) is_dead: bool,
    pub(super) reason: String,
}

/// Fence devices as this node uses them.
pub(super) struct Fences {
    machine: Fencer,
    names: BTreeMap<u8, String>,
    /// This node's name.
    own: String,
    /// What has not ended: all nodes remember the rest.
    pending: BTreeMap<u8, FencingReport>,
    /// For which node each order is that the machine has given.
    asked: BTreeMap<u64, u8>,
    /// What the last device said that failed.
    faults: BTreeMap<u8, String>,
    /// Nodes that somebody has had turned on from here, and how that went the last time.
    turned_on: BTreeMap<u8, FencingReport>,
    /// What is still ordered for that, and for which node.
    turning_on: BTreeMap<u64, u8>,
    /// Agents that have `reboot` and no `off`.
    only_reboot: BTreeSet<String>,
    /// Devices, with their targets, that were last asked for `reboot` in place of `off`.
    rebooted: BTreeSet<(String, u8)>,
    pub(super) unfencing: Unfencing,
}

impl Fences {
    pub(super) fn new(own: u8, names: BTreeMap<u8, String>) -> Self {
        Self {
            own: names.get(&own).cloned().unwrap_or_default(),
            machine: Fencer::new(names.clone(), FIRST_ORDER),
            names,
            pending: BTreeMap::new(),
            asked: BTreeMap::new(),
            faults: BTreeMap::new(),
            turned_on: BTreeMap::new(),
            turning_on: BTreeMap::new(),
            only_reboot: BTreeSet::new(),
            rebooted: BTreeSet::new(),
            unfencing: Unfencing::default(),
        }
    }

    /// Other nodes are configured from here on.
    pub(super) fn enrol(&mut self, names: BTreeMap<u8, String>) {
        self.machine.enrol(names.clone());
        self.names = names;
    }

    /// The devices from now on, or once those are done that are at work.
    pub(super) fn configure(&mut self, desired: Arc<Desired>) {
        self.machine.configure(desired);
    }

    /// Takes what the agents of the devices have said of themselves.
    pub(super) fn learn(&mut self, desired: &Desired, descriptions: &Descriptions) {
        for FenceDevice { agent, .. } in &desired.fence_devices {
            match descriptions.find(&Agent::Fence(agent.clone())) {
                Some(Ok(described)) if described.only_reboots() => {
                    self.only_reboot.insert(agent.clone());
                }
                Some(Ok(_)) => _ = self.only_reboot.remove(agent),
                _ => {}
            }
        }
    }

    /// Whether a device gets one `reboot` in place of `off`, `status` and `on`.
    fn reboots(&self, device: &str, target: u8) -> bool {
        let desired = self.machine.desired();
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
                self.only_reboot.contains(agent) || is_sbd && self.machine.fate(target) == Some(Fate::Reboot)
            })
    }

    /// Somebody has made sure that a node is off: its fencing, to be ordered in this view, needs no device.
    pub(super) fn vouch(&mut self, slot: u8, view: View) {
        self.machine.vouch(slot, view);
    }

    /// See [`Fencer::wish`].
    pub(super) fn wish(&mut self, slot: u8, view: View, stays_off: Option<bool>) {
        self.machine.wish(slot, view, stays_off.map(|off| if off { Fate::Off } else { Fate::Reboot }));
    }

    /// See [`Fencer::enter`].
    pub(super) fn enter(&mut self, view: View) -> Vec<(u8, Option<View>)> {
        let delayed = self.machine.enter(view, boot_ns());
        let spared = delayed.iter().filter(|(_, begins)| begins.is_none());
        for report in spared.filter_map(|(slot, _)| self.pending.remove(slot)) {
            tracing::info!(
                node = report.node,
                "fencing cancelled: the node returned within the fencing delay"
            );
        }
        delayed
    }

    /// Somebody wants a node to be fenced, in this view; a preferred one gets the priority delay.
    pub(super) fn fence(&mut self, slot: u8, view: View, is_preferred: bool, reason: &str) {
        self.faults.remove(&slot);
        let by_device = self.machine.fence(slot, view, is_preferred, boot_ns());
        let begun = self.begun(slot, reason);
        let report = self.pending.entry(slot).or_insert(begun);
        if !by_device {
            BY_WORD.clone_into(&mut report.text);
        }
    }

    /// Somebody wants a node to have power again: the orders for all its devices, as nobody here may know which one has taken it.
    pub(super) fn turn_on(&mut self, slot: u8, reason: &str) -> Vec<Order> {
        let mut report = self.begun(slot, reason);
        let devices = self.machine.desired().fence_levels(&report.node).into_iter().flatten();
        let devices = devices.filter(|device| !self.unfences(&device.name));
        let first = self.turning_on.last_key_value().map_or(FIRST_ON, |(id, _)| id + 1);
        let orders = (first..).zip(devices).filter_map(|(id, it)| self.order(id, &it.name, Action::On, slot));
        let orders: Vec<Order> = orders.collect();
        self.turning_on.extend(orders.iter().map(|order| (order.id, slot)));
        if orders.is_empty() {
            "failed".clone_into(&mut report.outcome);
            report.text = if self.machine.desired().fence_levels(&report.node).is_empty() {
                format!("no fence device is configured for {}", report.node)
            } else {
                format!("its devices have unfence = true: reboot {}, and it unfences itself", report.node)
            };
        }
        self.turned_on.insert(slot, report);
        orders
    }

    /// Only the fenced node itself may run the `on` action of such a device.
    fn unfences(&self, device: &str) -> bool {
        self.machine.desired().fence_devices.iter().any(|it| it.name == device && it.unfence)
    }

    /// What is told of something that begins now.
    fn begun(&self, slot: u8, reason: &str) -> FencingReport {
        FencingReport {
            node: self.names.get(&slot).cloned().unwrap_or_default(),
            by: self.own.clone(),
            reason: reason.to_owned(),
            time_ms: wall_ns() / 1_000_000,
            outcome: "pending".to_owned(),
            ..FencingReport::default()
        }
    }

    /// What a device has come to that was to turn a node on.
    fn answered_on(&mut self, slot: u8, outcome: &Outcome) {
        let is_last = !self.turning_on.values().any(|other| *other == slot);
        let Some(report) = self.turned_on.get_mut(&slot) else { return };
        if outcome.code != Code::Success {
            report.text = format!("{}: {}", outcome.resource, outcome.reason);
        }
        if is_last {
            report.outcome = if report.text.is_empty() { "done" } else { "failed" }.to_owned();
            let FencingReport { node, outcome, text, .. } = &*report;
            tracing::info!(node, outcome, text, "request to power on a node finished");
        }
    }

    /// What a device has come to.
    pub(super) fn answered(&mut self, outcome: &Outcome) {
        if self.unfencing.answered(outcome) {
            return;
        }
        if let Some(slot) = self.turning_on.remove(&outcome.id) {
            return self.answered_on(slot, outcome);
        }
        let target = self.asked.remove(&outcome.id);
        let answer = match (outcome.action, outcome.code) {
            (Action::Status, Code::Success) => Answer::IsOn,
            (Action::Status, Code::NotRunning) => Answer::IsOff,
            (_, Code::Success) => Answer::Done,
            _ => Answer::Failed,
        };
        if matches!(answer, Answer::Failed | Answer::IsOn) {
            let why = if answer == Answer::IsOn { "the node is still powered on" } else { &outcome.reason };
            let text = format!("{}: {why}", outcome.resource);
            tracing::warn!(device = outcome.resource, why, "a fence device has failed");
            match target {
                Some(slot) if outcome.action == Action::OnAgain => {
                    // It is fenced, and stays off: nobody else would say so.
                    let begun = self.begun(slot, "power on after fencing");
                    let report = FencingReport { outcome: "failed".to_owned(), text, ..begun };
                    self.turned_on.insert(slot, report);
                }
                Some(slot) => drop(self.faults.insert(slot, text)),
                None => {}
            }
        }
        self.machine.answered(outcome.id, answer, boot_ns());
    }

    /// What is to be done now: orders for agents, orders to call off, nodes whose fencing has ended.
    pub(super) fn poll(&mut self) -> (Vec<Order>, Vec<u64>, Vec<Fenced>) {
        let (mut orders, mut called_off, mut fenced) = (Vec::new(), Vec::new(), Vec::new());
        while !self.unfencing.delays_fencing()
            && let Some(step) = self.machine.poll(boot_ns())
        {
            match step {
                Step::Order { order: id, device, act, target } => {
                    let used = (device.clone(), target);
                    let action = match act {
                        Act::Off if self.reboots(&device, target) => {
                            self.rebooted.insert(used);
                            Action::Reboot
                        }
                        Act::Off => {
                            self.rebooted.remove(&used);
                            Action::Off
                        }
                        // After a reboot the node has power, so the agent's exit code is the only confirmation.
                        Act::Status | Act::On if self.rebooted.contains(&used) => {
                            let answer = if act == Act::On { Answer::Done } else { Answer::IsOff };
                            self.machine.answered(id, answer, boot_ns());
                            continue;
                        }
                        Act::On if self.unfences(&device) => {
                            self.machine.answered(id, Answer::Done, boot_ns());
                            continue;
                        }
                        Act::On => Action::OnAgain,
                        Act::Status => Action::Status,
                    };
                    if let Some(order) = self.order(id, &device, action, target) {
                        self.asked.insert(id, target);
                        orders.push(order);
                    } else {
                        // Nobody else would answer, and the fencing would never end.
                        self.faults.insert(target, GONE.to_owned());
                        self.machine.answered(id, Answer::Failed, boot_ns());
                    }
                }
                Step::CallOff { order } => called_off.push(order),
                Step::Ended { slot, began, is_dead } => {
                    if is_dead {
                        self.unfencing.machine.fenced_peer();
                    }
                    let reason = self.ended(slot, is_dead);
                    fenced.push(Fenced { slot, began, is_dead, reason });
                }
            }
        }
        (orders, called_off, fenced)
    }

    pub(super) fn next_timeout(&self) -> Option<u64> {
        self.machine.next_timeout().filter(|_| !self.unfencing.delays_fencing())
    }

    /// Whether an agent is running for a fencing.
    pub(super) fn is_asking(&self) -> bool {
        !self.asked.is_empty()
    }

    /// Those that have not ended.
    pub(super) fn pending(&self) -> impl Iterator<Item = FencingReport> {
        self.pending.values().cloned()
    }

    /// Those that somebody has had turned on from here.
    pub(super) fn turned_on(&self) -> impl Iterator<Item = FencingReport> {
        self.turned_on.values().cloned()
    }

    /// None: the node has left the configuration meanwhile.
    fn order(&self, id: u64, device: &str, action: Action, target: u8) -> Option<Order> {
        let desired = self.machine.desired();
        let device = desired.fence_devices.iter().find(|found| found.name == device)?;
        let node = self.names.get(&target)?;
        let parameters = parameters_for(device, node);
        let timeout = Duration::from_millis(desired.cluster.stonith_timeout_ms);
        Some(Order {
            parameters,
            timeout,
            ..Order::new(id, &device.name, action, Agent::Fence(device.agent.clone()))
        })
    }

    /// A fencing has ended: why so.
    fn ended(&mut self, slot: u8, is_dead: bool) -> String {
        let fault = self.faults.remove(&slot);
        let report = self.pending.remove(&slot).unwrap_or_default();
        match (is_dead, fault) {
            (true, _) => report.text,
            (false, Some(fault)) => fault,
            (false, None) => {
                let name = self.names.get(&slot).map_or("", String::as_str);
                format!("no fence device is configured for {name}")
            }
        }
    }
}

/// What the agent of a device is told for an action on a node.
pub(super) fn parameters_for(device: &FenceDevice, node: &str) -> BTreeMap<String, String> {
    let mut parameters: BTreeMap<String, String> =
        device.parameters.iter().map(|(name, value)| (name.clone(), value.to_string())).collect();
    // The first is the name by now, the second what older agents read. To Debian's they are one option, and the last one wins.
    let names = ["plug", "port"];
    let given = names.iter().find_map(|name| parameters.get(*name)).cloned();
    // What is said of this node goes before what is said of all: the wrong outlet would be off, and say so.
    let plug =
        given.filter(|_| !device.plugs.contains_key(node)).unwrap_or_else(|| device.plug(node).to_owned());
    for name in names {
        parameters.insert(name.to_owned(), plug.clone());
    }
    parameters.entry("nodename".to_owned()).or_insert_with(|| node.to_owned());
    parameters
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    fn fences() -> Fences {
        let desired = r#"
            [[fence_device]]
            name = "ipmi"
            agent = "fence_ipmilan"
            parameters = { ip = "192.0.2.1" }
            attempts = 1
        "#;
        let mut fences = Fences::new(0, BTreeMap::from([(0, "n1".to_owned()), (1, "n2".to_owned())]));
        fences.configure(Arc::new(toml::from_str(desired).expect("a desired state")));
        fences
    }

    const fn view(epoch: u64) -> View {
        View { epoch, ..View::NONE }
    }

    pub(in crate::failover) fn outcome(order: &Order, code: Code, reason: &str) -> Outcome {
        Outcome {
            id: order.id,
            resource: order.resource.clone(),
            action: order.action,
            code,
            reason: reason.to_owned(),
            output: String::new(),
            errors: String::new(),
            exit_status: None,
            reached: Vec::new(),
            started_ns: 0,
            ended_ns: 0,
        }
    }

    #[test]
    fn a_node_is_dead_once_its_device_says_that_the_power_is_off() {
        let mut fences = fences();
        fences.fence(1, view(3), false, "lost");
        // Its device is slow, and the node came back meanwhile.
        fences.fence(1, view(5), false, "lost again");
        let (orders, ..) = fences.poll();
        assert_eq!((orders[0].action, orders[0].parameters["plug"].as_str()), (Action::Off, "n2"));
        fences.answered(&outcome(&orders[0], Code::Success, ""));
        let (orders, _, fenced) = fences.poll();
        assert!(fenced.is_empty() && orders[0].action == Action::Status);
        fences.answered(&outcome(&orders[0], Code::NotRunning, ""));
        let (orders, _, fenced) = fences.poll();
        assert!(fenced[0].is_dead && fenced[0].slot == 1);
        assert_eq!(fenced[0].began, view(3), "not the one in which it has ended");
        assert_eq!(orders[0].action, Action::OnAgain, "and it may come back");
        assert_eq!((fenced[0].reason.as_str(), fences.pending().count()), ("", 0));
    }

    #[test]
    fn sbd_gets_one_reboot_unless_the_node_is_to_stay_off() {
        for (stays_off, wanted) in [(false, &[Action::Reboot][..]), (true, &[Action::Off, Action::Status])] {
            let mut fences = fences();
            let text = "[[fence_device]]\nname = 'sbd'\nagent = '/usr/sbin/fence_sbd'";
            fences.configure(Arc::new(toml::from_str(text).expect("a state")));
            fences.wish(1, view(3), Some(stays_off));
            fences.fence(1, view(3), false, "lost");
            let mut asked = Vec::new();
            let (orders, fenced) = loop {
                let (orders, _, fenced) = fences.poll();
                if !fenced.is_empty() {
                    break (orders, fenced);
                }
                asked.push(orders[0].action);
                let code = if orders[0].action == Action::Status { Code::NotRunning } else { Code::Success };
                fences.answered(&outcome(&orders[0], code, ""));
            };
            assert!(asked == wanted && orders.is_empty() && fenced[0].is_dead, "{asked:?}");
        }
    }

    #[test]
    fn two_devices_of_a_level_are_not_rebooted_in_turn() {
        let mut fences = fences();
        let text = "[[fence_device]]\nname = 'a'\nagent = 'reset'\n[[fence_device]]\nname = 'b'\nagent = 'reset'\n\
                    [[fence_level]]\nnode = 'n2'\ndevices = ['a', 'b']";
        fences.configure(Arc::new(toml::from_str(text).expect("a state")));
        fences.only_reboot.insert("reset".to_owned());
        fences.fence(1, view(3), false, "lost");
        assert_eq!(fences.poll().0[0].action, Action::Off);
    }

    #[test]
    fn a_word_is_about_the_last_life() {
        let mut fences = fences();
        fences.fence(1, view(3), false, "lost");
        fences.poll();
        fences.machine.vouch(1, view(5));
        fences.fence(1, view(5), false, "unplugged");
        assert_eq!(fences.poll().2[0].began, view(5));
    }

    #[test]
    fn the_plug_of_a_node_goes_before_that_of_its_device() {
        let text = "[[fence_device]]\nname = 'pdu'\nagent = 'fence_apc'\nplugs = { n2 = '2' }\nparameters = { port = '1' }";
        let mut fences = fences();
        fences.configure(Arc::new(toml::from_str(text).expect("a state")));
        fences.fence(1, view(3), false, "lost");
        let parameters = &fences.poll().0[0].parameters;
        assert_eq!([&parameters["plug"], &parameters["port"]], ["2", "2"]);
    }

    #[test]
    fn a_node_stays_off_if_somebody_wants_that_in_this_view() {
        for (wished_in, is_on_again) in [(3, false), (2, true)] {
            let mut fences = fences();
            fences.wish(1, view(wished_in), Some(true));
            fences.fence(1, view(3), false, "its disk smokes");
            let (orders, ..) = fences.poll();
            fences.answered(&outcome(&orders[0], Code::Success, ""));
            let (orders, ..) = fences.poll();
            fences.answered(&outcome(&orders[0], Code::NotRunning, ""));
            let (orders, _, fenced) = fences.poll();
            assert!(fenced[0].is_dead);
            assert_eq!(orders.iter().any(|order| order.action == Action::OnAgain), is_on_again);
        }
    }

    #[test]
    fn a_node_is_turned_on_by_all_its_devices() {
        let mut fences = fences();
        let told = |fences: &Fences| -> Vec<String> {
            fences.turned_on().map(|it| format!("{} {}: {}", it.node, it.outcome, it.text)).collect()
        };
        let orders = fences.turn_on(1, "mended");
        assert_eq!((orders.len(), orders[0].action), (1, Action::On));
        assert_eq!(told(&fences), ["n2 pending: "]);
        fences.answered(&outcome(&orders[0], Code::Success, ""));
        assert_eq!(told(&fences), ["n2 done: "]);
        let orders = fences.turn_on(1, "again");
        fences.answered(&outcome(&orders[0], Code::Generic, "no answer"));
        assert_eq!(told(&fences), ["n2 failed: ipmi: no answer"]);
        fences.configure(Arc::default());
        assert!(fences.turn_on(1, "once more").is_empty());
        assert_eq!(told(&fences), ["n2 failed: no fence device is configured for n2"]);
    }

    #[test]
    fn a_plug_among_the_parameters_counts_under_both_names() {
        for name in ["plug", "port"] {
            let mut fences = fences();
            let text = format!(
                "[[fence_device]]\nname = \"pdu\"\nagent = \"fence_apc\"\nparameters = {{ {name} = 7 }}"
            );
            fences.configure(Arc::new(toml::from_str(&text).expect("a desired state")));
            let parameters = &fences.turn_on(1, "mended")[0].parameters;
            assert_eq!([&parameters["plug"], &parameters["port"]], ["7", "7"]);
        }
    }

    #[test]
    fn a_device_that_lies_fences_nobody() {
        let mut fences = fences();
        fences.fence(0, view(3), false, "lost");
        let (orders, ..) = fences.poll();
        fences.answered(&outcome(&orders[0], Code::Success, ""));
        let (orders, ..) = fences.poll();
        fences.answered(&outcome(&orders[0], Code::Success, "on"));
        let (_, _, fenced) = fences.poll();
        assert!(!fenced[0].is_dead && fenced[0].reason.contains("still powered on"), "{}", fenced[0].reason);
    }

    #[test]
    fn other_devices_wait_until_those_at_work_are_done() {
        let mut fences = fences();
        fences.fence(1, view(3), false, "lost");
        let (orders, ..) = fences.poll();
        fences.configure(Arc::default());
        fences.answered(&outcome(&orders[0], Code::Generic, "no answer"));
        let (_, _, fenced) = fences.poll();
        assert!(!fenced[0].is_dead && fenced[0].reason == "ipmi: no answer");
        fences.fence(1, view(3), false, "again");
        let (_, _, fenced) = fences.poll();
        assert!(fenced[0].reason.contains("no fence device"));
    }

    #[test]
    fn a_fencing_ends_if_its_node_leaves_the_configuration() {
        let mut fences = fences();
        fences.fence(1, view(3), false, "lost");
        let (orders, ..) = fences.poll();
        fences.enrol(BTreeMap::from([(0, "n1".to_owned())]));
        fences.configure(Arc::default());
        fences.answered(&outcome(&orders[0], Code::Success, ""));
        let (orders, _, fenced) = fences.poll();
        assert!(orders.is_empty() && !fenced[0].is_dead);
        assert_eq!((fenced[0].reason.as_str(), fences.pending().count()), (GONE, 0));
        fences.fence(0, view(3), false, "lost");
        let (orders, ..) = fences.poll();
        assert!(orders.is_empty(), "the devices are others by now");
    }

    #[test]
    fn a_word_is_enough_in_the_view_in_which_it_was_given() {
        let mut fences = fences();
        let begins = |epoch, fences: &mut Fences| {
            fences.fence(1, view(epoch), false, "its switch is dead, too");
            fences.poll()
        };
        fences.vouch(1, view(3));
        let (orders, _, fenced) = begins(4, &mut fences);
        assert!(fenced.is_empty() && orders.len() == 1, "it may have come back since");
        fences.vouch(1, view(4));
        let (_, called_off, fenced) = begins(4, &mut fences);
        assert_eq!((called_off, fenced.len()), (vec![orders[0].id], 1));
        assert!(fenced[0].is_dead && fences.pending().next().is_none());
        assert_eq!(fenced[0].reason, BY_WORD);
        // Where no device is configured, and once only.
        fences.configure(Arc::default());
        fences.vouch(1, view(5));
        assert!(begins(5, &mut fences).2[0].is_dead);
        assert!(!begins(5, &mut fences).2[0].is_dead);
    }
}
