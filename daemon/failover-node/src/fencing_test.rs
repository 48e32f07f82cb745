//! A takeover's test of the fence devices, from one node.
//!
//! It asks for the `status` of nodes, because that needs all that a fencing needs. `monitor` passes even if the agent cannot
//! address any node.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use ringbeat_agents::{Action, Agent, Code, Order, Outcome, Role};
use ringbeat_core::node::controller::parameters_for;
use ringbeat_policy::desired::{Desired, FenceDevice};

use crate::descriptions::{Descriptions, Silence};
use crate::failures::cut;

/// A node tests the devices of so many nodes that follow it. So each outlet is tested from as many nodes.
const TARGETS: usize = 2;
/// A failure is confirmed after so long, because the other engine may have had the device's only session.
const CONFIRM_NS: u64 = 1_000_000_000;

/// The runs of one test, one at a time.
#[derive(Default)]
pub(crate) struct FencingTest {
    pub(crate) id: Option<u64>,
    /// Each with its target.
    queue: VecDeque<(FenceDevice, String)>,
    timeout: Duration,
    is_running: bool,
    /// The first of the queue has failed once, and is repeated then.
    repeat_at_ns: Option<u64>,
    errors: Vec<String>,
    /// By target: the devices of each fence level, except the levels in which one has failed.
    levels: BTreeMap<String, Vec<Vec<String>>>,
    /// A target has no such level left, or the test is incomplete.
    lacks_level: bool,
}

impl FencingTest {
    /// `nodes` are the members that run resources.
    pub(crate) fn new(id: u64, desired: &Desired, own: &str, nodes: &[&str]) -> Self {
        let mut test = Self {
            id: Some(id),
            timeout: Duration::from_millis(desired.cluster.stonith_timeout_ms),
            ..Self::default()
        };
        let following = nodes.iter().chain(nodes).skip_while(|name| **name != own).skip(1);
        for target in following.take(TARGETS).take_while(|name| **name != own) {
            for device in desired
                .fence_devices
                .iter()
                .filter(|device| desired.cluster.stonith_enabled && device.is_for(target))
            {
                test.queue.push_back((device.clone(), (*target).to_owned()));
            }
            let levels = desired.fence_levels(target).into_iter().filter(|level| !level.is_empty());
            let names = levels.map(|level| level.iter().map(|device| device.name.clone()).collect());
            test.levels.insert((*target).to_owned(), names.collect());
        }
        test
    }

    /// The requests for the agents' metadata. An agent may have been replaced since the last test.
    pub(crate) fn ask_agents(&self, descriptions: &mut Descriptions) -> Vec<Order> {
        let agents: BTreeSet<&String> = self.queue.iter().map(|(device, _)| &device.agent).collect();
        let orders = agents.into_iter().filter_map(|name| descriptions.ask(&Agent::Fence(name.clone())));
        // An agent that loads a large library can need longer than a validation waits.
        orders.map(|order| Order { timeout: order.timeout.max(self.timeout), ..order }).collect()
    }

    /// None until the test with this id has ended.
    pub(crate) fn errors(&self, id: u64) -> Option<Vec<String>> {
        (self.id == Some(id) && self.queue.is_empty()).then(|| self.errors.clone())
    }

    /// Whether each target can be fenced in spite of the errors.
    pub(crate) const fn has_working_levels(&self) -> bool {
        !self.lacks_level
    }

    /// The next run, if it is due.
    pub(crate) fn poll(&mut self, descriptions: &Descriptions, now_ns: u64) -> Option<Order> {
        while !self.is_running && self.repeat_at_ns.is_none_or(|at_ns| at_ns <= now_ns) {
            let (device, target) = self.queue.front()?;
            let agent = Agent::Fence(device.agent.clone());
            let monitor = Action::Monitor { role: Role::Started, depth: 0 };
            // An action that the agent does not list is not tried, because a script may take any action for `off`.
            let action: Action = match descriptions.find(&agent)? {
                Ok(metadata) if metadata.can(Action::Status) && !device.is_blind => Action::Status,
                Ok(metadata) if metadata.can(monitor) => monitor,
                Ok(_) => {
                    self.end_run(None);
                    continue;
                }
                Err(Silence::Missing) => {
                    self.end_run(Some("its agent is not installed".to_owned()));
                    continue;
                }
                Err(Silence::Failed(why)) => {
                    self.end_run(Some(format!("its agent gives no metadata: {}", cut(why))));
                    continue;
                }
            };
            self.is_running = true;
            let order = Order::new(0, &format!("test of {}", device.name), action, agent);
            return Some(Order {
                parameters: parameters_for(device, target),
                timeout: self.timeout,
                ..order
            });
        }
        None
    }

    pub(crate) fn take_outcome(&mut self, outcome: &Outcome, now_ns: u64) {
        self.is_running = false;
        match outcome.code {
            Code::Success => self.end_run(None),
            _ if self.repeat_at_ns.is_none() => self.repeat_at_ns = Some(now_ns + CONFIRM_NS),
            Code::NotRunning => self.end_run(Some("it reports the running node as off".to_owned())),
            _ => self.end_run(Some(format!("`{}` fails: {}", outcome.action.name(), cut(&outcome.reason)))),
        }
    }

    pub(crate) fn interrupt(&mut self) {
        self.lacks_level |= !self.queue.is_empty();
        self.end_run(Some("a node has left during the test".to_owned()));
        self.queue.clear();
    }

    fn end_run(&mut self, error: Option<String>) {
        self.repeat_at_ns = None;
        if let Some((device, target)) = self.queue.pop_front()
            && let Some(error) = error
        {
            self.errors.push(format!("the device {} ({}) for {target}: {error}", device.name, device.agent));
            let levels: &mut Vec<Vec<String>> = self.levels.entry(target).or_default();
            levels.retain(|level| !level.contains(&device.name));
            self.lacks_level |= levels.is_empty();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_target_needs_one_level_whose_devices_all_work() {
        let text = "
            fence_device = [{ name = 'ipmi', agent = 'a' }, { name = 'pdu1', agent = 'a' }, { name = 'pdu2', agent = 'a' }]
            fence_level = [{ node = 'n2', devices = ['ipmi'] }, { node = 'n2', devices = ['pdu1', 'pdu2'] }]";
        let desired: Desired = toml::from_str(text).unwrap();
        for (failing, is_enough) in
            [([true, false, false], true), ([false, true, true], true), ([true, false, true], false)]
        {
            let mut test = FencingTest::new(1, &desired, "n1", &["n1", "n2"]);
            for fails in failing {
                test.end_run(fails.then(String::new));
            }
            assert!(test.errors(1).is_some_and(|errors| !errors.is_empty()));
            assert_eq!(test.has_working_levels(), is_enough, "{failing:?}");
        }
    }
}
