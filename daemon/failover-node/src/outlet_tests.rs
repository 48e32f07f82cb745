//! After a fence device has answered: whether each member's outlet exists, has power, and does not carry another node's name.

use std::collections::VecDeque;

use ringbeat_agents::metadata::Metadata;
use ringbeat_agents::{Action, Code, Outcome};
use ringbeat_core::node::controller::parameters_for;
use ringbeat_policy::desired::FenceDevice;

/// The tests of one device. All run once, and then one in each interval, because each is a login.
#[derive(Default)]
pub(super) struct OutletTests {
    nodes: Vec<String>,
    /// `status` for a member, or `list` for none. One that fails stays in front.
    queue: VecDeque<Option<String>>,
    /// So many of them have never passed.
    untested: usize,
    /// The agent has no `reboot`. It cuts off storage or ports, so a running node can be off, but `status` must still work.
    is_fabric: bool,
}

impl OutletTests {
    /// `nodes` are all that run resources, each with whether it is a member.
    pub(super) fn assign(&mut self, device: &FenceDevice, nodes: &[(&str, bool)]) {
        self.nodes = nodes.iter().map(|(name, _)| (*name).to_owned()).collect();
        let members =
            nodes.iter().filter(|(name, is_member)| *is_member && device.is_for(name) && !device.is_blind);
        let wanted: Vec<Option<String>> =
            members.map(|(name, _)| Some((*name).to_owned())).chain([None]).collect();
        self.queue.retain(|it| wanted.contains(it));
        for test in wanted {
            if !self.queue.contains(&test) {
                self.queue.push_front(test);
                self.untested += 1;
            }
        }
    }

    /// The next one that the agent has, with its node.
    pub(super) fn next(&mut self, agent: &Metadata) -> Option<(Action, Option<&str>)> {
        let action = |test: &Option<String>| if test.is_some() { Action::Status } else { Action::List };
        self.is_fabric = !agent.can(Action::Reboot);
        self.queue.retain(|test| agent.can(action(test)) && (test.is_some() || !self.is_fabric));
        self.untested = self.untested.min(self.queue.len());
        self.queue.front().map(|it| (action(it), it.as_deref()))
    }

    pub(super) const fn has_untested(&self) -> bool {
        self.untested > 0
    }

    /// Takes the outcome of a test of `node`, and its error. Returns what is wrong.
    pub(super) fn end(
        &mut self,
        device: &FenceDevice,
        node: Option<&str>,
        outcome: &Outcome,
        error: Option<String>,
    ) -> Option<String> {
        // The node may have left meanwhile.
        self.queue.front().filter(|it| it.as_deref() == node)?;
        let fault = match node {
            // A device for one machine has no list, although its agent has the action.
            None => self.mislabelled(device, &outcome.output),
            Some(node) => {
                let is_off: bool = outcome.code == Code::NotRunning && !self.is_fabric && !device.unfence;
                let why = error.or_else(|| is_off.then(|| "it is off, although the node runs".to_owned()));
                why.map(|why| format!("the outlet {} of {node}: {why}", plug(device, node)))
            }
        };
        if fault.is_none() {
            self.queue.rotate_left(1);
            self.untested = self.untested.saturating_sub(1);
        }
        fault
    }

    /// `list` prints a line `OUTLET,LABEL` for each outlet.
    fn mislabelled(&self, device: &FenceDevice, list: &str) -> Option<String> {
        let names = |label: &str, node: &str| {
            let short = |name: &str| name.split('.').next().unwrap_or(name).to_ascii_lowercase();
            let (label, node) = (short(label.trim()), short(node));
            label.strip_prefix(&node).is_some_and(|rest| rest.is_empty() || rest.starts_with([' ', '-', '_']))
        };
        self.nodes.iter().filter(|it| device.is_for(it)).find_map(|node| {
            let plugs: String = plug(device, node);
            let mut own = list
                .lines()
                .filter_map(|it| it.split_once(','))
                .filter(|(it, _)| plugs.split(',').any(|plug| plug == it.trim()));
            own.find_map(|(outlet, label)| {
                let other = self.nodes.iter().find(|it| names(label, it) && !names(label, node))?;
                Some(format!(
                    "the outlet {} of {node} is labelled {other}; correct `plugs` or the label",
                    outlet.trim()
                ))
            })
        })
    }
}

fn plug(device: &FenceDevice, node: &str) -> String {
    parameters_for(device, node).remove("plug").unwrap_or_default()
}
