//! Periodic tests of fence devices, so that a dead one is reported before a fencing needs it.
//!
//! Two members test each device: the first two that could use it against another node. A test never delays a fencing: it has a lane of
//! its own, and is cancelled when a fencing begins, because many devices accept one session only. Tests also wait for their
//! [turn](super::device_turns). The result changes no decision.

use std::collections::BTreeMap;
use std::time::Duration;

use ringbeat_agents::metadata::Metadata;
use ringbeat_agents::{Action, Agent, Code, Order, Outcome, Role};
use ringbeat_control::FenceDeviceReport;
use ringbeat_policy::desired::{Desired, FenceDevice};

use super::descriptions::{Descriptions, Silence};
use super::failures::cut;
use super::outlet_tests::OutletTests;
use ringbeat_core::node::controller::{parameters_for, switch_of};

const INTERVAL_MS: u64 = 60_000;
/// A failing device is tested at least this often, in ms.
const FAILING_INTERVAL_MS: u64 = 10_000;
/// A first failure is confirmed after so long, in ms: the device may have been busy with another user.
const CONFIRM_MS: u64 = 1000;
const TIMEOUT: Duration = Duration::from_secs(20);
const TESTERS: usize = 2;
/// Tests at once on this node.
const TESTS_MAX: usize = 2;

/// A device that this node tests.
struct Tested {
    device: FenceDevice,
    /// A node that the device can fence. Some agents need one to find their address.
    target: String,
    /// See [`switch_of`].
    switch: String,
    /// Held from when a test is due until its result is confirmed.
    ticket: Option<u64>,
    due_ms: u64,
    order: Option<u64>,
    /// The last test has failed.
    has_failed: bool,
    report: Option<FenceDeviceReport>,
    outlets: OutletTests,
    /// The device has answered, and this test of an outlet is next.
    step: Option<(Action, Option<String>)>,
    agent: Option<Metadata>,
}

impl Tested {
    /// Returns the result of a whole round, once that has ended.
    fn advance(&mut self, outcome: &Outcome) -> Option<Result<(), String>> {
        // A target without power is an answer too.
        let mut error = (!matches!(outcome.code, Code::Success | Code::NotRunning)).then(|| {
            let status = outcome.exit_status.map(|status| format!("exit code {status}"));
            let parts =
                status.into_iter().chain([cut(&outcome.reason).to_owned()]).filter(|it| !it.is_empty());
            parts.collect::<Vec<String>>().join(": ")
        });
        let step = self.step.take();
        if let Some((_, node)) = &step {
            error = self.outlets.end(&self.device, node.as_deref(), outcome, error);
        }
        if error.is_none() && (step.is_none() || self.outlets.has_untested()) {
            let next = self.agent.as_ref().and_then(|agent| self.outlets.next(agent));
            self.step = next.map(|(action, node)| (action, node.map(str::to_owned)));
        }
        self.step.is_none().then(|| error.map_or(Ok(()), Err))
    }
}

/// See the file. Times are those of the boot-time clock.
#[derive(Default)]
pub(super) struct DeviceMonitor {
    devices: BTreeMap<String, Tested>,
    /// `[agent_environment]`. A change makes all tests due.
    environment: BTreeMap<String, String>,
    count: u64,
}

impl DeviceMonitor {
    /// Chooses the devices that the node `own` tests. `nodes` are all that run resources, each with whether it is a member.
    /// Returns the tests to cancel.
    pub(super) fn assign(&mut self, desired: &Desired, own: &str, nodes: &[(&str, bool)]) -> Vec<u64> {
        let mut running: Vec<u64> = self.devices.values().filter_map(|tested| tested.order).collect();
        let mut before = std::mem::take(&mut self.devices);
        let environment: BTreeMap<String, String> = desired.agent_variables();
        if environment != self.environment {
            self.environment = environment;
            before.clear();
        }
        let devices = desired.fence_devices.iter().filter(|_| desired.cluster.stonith_enabled);
        for device in devices.filter(|device| device.monitor_interval_ms != Some(0)) {
            let target_for = |tester: &str| {
                nodes.iter().map(|(name, _)| *name).find(|name| *name != tester && device.is_for(name))
            };
            let testers = nodes.iter().filter(|(name, is_member)| *is_member && target_for(name).is_some());
            let is_tester = testers.take(TESTERS).any(|(name, _)| *name == own);
            let Some(target) = target_for(own).filter(|_| is_tester) else { continue };
            let tested = before.remove(&device.name).filter(|tested| tested.device == *device);
            let mut tested = tested.unwrap_or_else(|| Tested {
                device: device.clone(),
                target: target.to_owned(),
                switch: String::new(),
                ticket: None,
                due_ms: 0,
                order: None,
                has_failed: false,
                report: None,
                outlets: OutletTests::default(),
                step: None,
                agent: None,
            });
            switch_of(desired, device).clone_into(&mut tested.switch);
            tested.outlets.assign(device, nodes);
            running.retain(|id| tested.order != Some(*id));
            self.devices.insert(device.name.clone(), tested);
        }
        running
    }

    /// By switch.
    pub(super) fn tickets(&self) -> BTreeMap<String, u64> {
        self.devices.values().filter_map(|tested| Some((tested.switch.clone(), tested.ticket?))).collect()
    }

    /// Takes tickets for the tests that are due, the longest overdue first.
    fn take_tickets(&mut self, descriptions: &Descriptions, now_ms: u64) {
        let mut tickets: BTreeMap<String, u64> = self.tickets();
        let mut due: Vec<&mut Tested> = self
            .devices
            .values_mut()
            .filter(|tested| tested.order.is_none() && tested.due_ms <= now_ms)
            .collect();
        due.sort_by_key(|tested| tested.due_ms);
        for tested in due {
            if test_of(&tested.device, descriptions).is_none() {
                // The other members must not wait for a test that cannot run.
                tested.ticket = None;
            } else if tickets.len() < TESTS_MAX && !tickets.contains_key(&tested.switch) {
                self.count += 1;
                tested.ticket = Some(self.count);
                tickets.insert(tested.switch.clone(), self.count);
            }
        }
    }

    /// The tests that are due. `has_turn` is asked with the switch and the ticket of each.
    pub(super) fn poll(
        &mut self,
        descriptions: &Descriptions,
        has_turn: impl Fn(&str, u64) -> bool,
        now_ms: u64,
    ) -> Vec<Order> {
        self.take_tickets(descriptions, now_ms);
        let mut orders = Vec::new();
        for tested in self.devices.values_mut() {
            let is_due: bool = tested.order.is_none() && tested.due_ms <= now_ms;
            if !is_due || !tested.ticket.is_some_and(|ticket| has_turn(&tested.switch, ticket)) {
                continue;
            }
            let Some(action) = test_of(&tested.device, descriptions) else { continue };
            let (id, device) = (self.count, &tested.device);
            let (action, node) = tested.step.clone().unwrap_or((action, None));
            tested.agent = descriptions
                .find(&Agent::Fence(device.agent.clone()))
                .and_then(|it| it.as_ref().ok())
                .map(|it| Metadata::clone(it));
            self.count += 1;
            tested.order = Some(id);
            // A device's name has no space.
            let order = Order::new(
                id,
                &format!("test of {}", device.name),
                action,
                Agent::Fence(device.agent.clone()),
            );
            let parameters = if action == Action::MetaData {
                BTreeMap::new()
            } else {
                parameters_for(device, node.as_ref().unwrap_or(&tested.target))
            };
            orders.push(Order { parameters, timeout: TIMEOUT, ..order });
        }
        orders
    }

    /// A fencing or a view has begun: the tests to cancel. They are repeated afterwards.
    pub(super) fn interrupt(&mut self) -> Vec<u64> {
        self.devices.values_mut().filter_map(|tested| tested.order.take()).collect()
    }

    /// A failure that is not confirmed may be due to the session of a fencing.
    pub(super) fn forget_unconfirmed(&mut self) {
        for tested in self.devices.values_mut() {
            tested.has_failed &= tested.report.as_ref().is_some_and(|report| report.error.is_some());
        }
    }

    /// Takes the outcome of a test. Whether it was one.
    pub(super) fn heard(&mut self, outcome: &Outcome, now_ms: u64, wall_ms: u64) -> bool {
        let Some(tested) = self.devices.values_mut().find(|tested| tested.order == Some(outcome.id)) else {
            return false;
        };
        tested.order = None;
        let Some(error) = tested.advance(outcome).map(Result::err) else { return true };
        let has_failed = error.is_some();
        let is_first = !std::mem::replace(&mut tested.has_failed, has_failed) && has_failed;
        if !is_first {
            tested.ticket = None;
        }
        let interval_ms = tested.device.monitor_interval_ms.unwrap_or(INTERVAL_MS);
        let pause_ms = match (is_first, has_failed) {
            (true, _) => interval_ms.min(CONFIRM_MS),
            (false, true) => interval_ms.min(FAILING_INTERVAL_MS),
            (false, false) => interval_ms,
        };
        tested.due_ms = now_ms.saturating_add(pause_ms);
        if !is_first && tested.report.as_ref().is_none_or(|report| report.error.is_some() != has_failed) {
            let device = tested.device.name.clone();
            tested.report = Some(FenceDeviceReport { device, node: String::new(), error, since_ms: wall_ms });
        }
        true
    }

    pub(super) fn reports(&self) -> Vec<FenceDeviceReport> {
        self.devices.values().filter_map(|tested| tested.report.clone()).collect()
    }
}

/// The action that tests a device; none: its agent has none, or has not described itself yet. An action that the agent does not list is
/// not tried, because nothing says what a script does with it.
fn test_of(device: &FenceDevice, descriptions: &Descriptions) -> Option<Action> {
    let monitor = Action::Monitor { role: Role::Started, depth: 0 };
    match descriptions.find(&Agent::Fence(device.agent.clone()))? {
        Ok(agent) => [monitor, Action::Status].into_iter().find(|action| agent.can(*action)),
        // The test will say that it is missing. A script that appears meanwhile gets no action that names a node.
        Err(Silence::Missing) => Some(Action::MetaData),
        Err(Silence::Failed(_)) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn outcome(order: &Order, code: Code, reason: &str) -> Outcome {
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
    fn a_script_without_metadata_is_never_run_against_a_node() {
        let desired: Desired =
            toml::from_str("[[fence_device]]\nname = 'own'\nagent = 'a'").expect("a desired state");
        for (code, wanted) in [(Code::Installed, &[Action::MetaData][..]), (Code::Generic, &[])] {
            let mut descriptions = Descriptions::default();
            let asked = descriptions.ask(&Agent::Fence("a".to_owned())).expect("an order");
            descriptions.heard(&outcome(&asked, code, ""));
            let mut monitor = DeviceMonitor::default();
            monitor.assign(&desired, "n1", &[("n1", true), ("n2", true)]);
            let orders = monitor.poll(&descriptions, |_, _| true, u64::MAX);
            assert_eq!(orders.iter().map(|order| order.action).collect::<Vec<_>>(), wanted);
            assert!(orders.iter().all(|order| order.parameters.is_empty()));
        }
    }

    #[test]
    fn each_outlet_must_exist_have_power_and_name_its_node() {
        let test = |plugs: &str, action: &str| {
            let text = format!("fence_device = [{{ name = 'pdu', agent = 'a', plugs = {{ {plugs} }} }}]");
            let (mut descriptions, mut monitor) = (Descriptions::default(), DeviceMonitor::default());
            let asked = descriptions.ask(&Agent::Fence("a".to_owned())).unwrap();
            let actions = ["monitor", "status", "list", "off", action]
                .map(|it| format!("<action name='{it}'/>"))
                .concat();
            let output = format!(
                "<resource-agent name='a'><parameters/><actions>{actions}</actions></resource-agent>"
            );
            descriptions.heard(&Outcome { output, ..outcome(&asked, Code::Success, "") });
            monitor.assign(&toml::from_str(&text).unwrap(), "n1", &[("n1", true), ("n2", true)]);
            for now_ms in (0..5000).step_by(100) {
                for order in monitor.poll(&descriptions, |_, _| true, now_ms) {
                    let code = match (order.action, order.parameters["plug"].as_str()) {
                        (Action::Status, "11") => Code::Generic,
                        (Action::Status, "4") => Code::NotRunning,
                        _ => Code::Success,
                    };
                    let output = "1,N1.example.org\n2,n2-psu\n3,n10\n4,\n".to_owned();
                    monitor.heard(&Outcome { output, ..outcome(&order, code, "unknown") }, now_ms, 0);
                }
            }
            monitor.reports().remove(0).error.unwrap_or_default()
        };
        let error = |plugs: &str| test(plugs, "reboot");
        assert_eq!(
            [test("n1 = '11', n2 = '2'", "on"), test("n1 = '1', n2 = '4'", "on")],
            ["the outlet 11 of n1: unknown", ""]
        );
        assert_eq!([error("n1 = '1', n2 = '2'"), error("n1 = '1', n2 = '3'")], ["", ""]);
        assert_eq!(error("n1 = '11', n2 = '2'"), "the outlet 11 of n1: unknown");
        assert_eq!(error("n1 = '1', n2 = '4'"), "the outlet 4 of n2: it is off, although the node runs");
        assert!(error("n1 = '2', n2 = '1'").starts_with("the outlet 2 of n1 is labelled n2"));
    }

    #[test]
    fn a_device_is_tested_by_two_members_that_could_use_it() {
        let text = "[[fence_device]]\nname = 'pdu'\nagent = 'a'\n\
                    [[fence_device]]\nname = 'ipmi-n2'\nagent = 'a'\nnodes = ['n2']\n\
                    [[fence_device]]\nname = 'untested'\nagent = 'a'\nmonitor_interval_ms = 0\n";
        let desired: Desired = toml::from_str(text).expect("a desired state");
        let tested_by = |own: &str| {
            let mut monitor = DeviceMonitor::default();
            monitor.assign(
                &desired,
                own,
                &[("n1", false), ("n2", true), ("n3", true), ("n4", true), ("n5", true)],
            );
            monitor.devices.into_keys().collect::<Vec<String>>().join(" ")
        };
        assert_eq!(["n2", "n3", "n4", "n5"].map(tested_by), ["pdu", "ipmi-n2 pdu", "ipmi-n2", ""]);
    }

    #[test]
    fn a_proposed_environment_counts_only_once_it_is_applied() {
        let parse = |text: &str| toml::from_str::<Desired>(text).expect("a configuration");
        let device: &str = "fence_device = [{ name = 'pdu', agent = 'fence_pdu' }]";
        let (present, proposed) = (parse(device), parse(&format!("{device}\nagent_environment.a = 1")));
        let (agent, mut descriptions) = (Agent::Fence("fence_pdu".to_owned()), Descriptions::default());
        for code in [Code::Success, Code::Generic] {
            let order: Order = descriptions.ask_for(&agent, &proposed).expect("an action");
            assert_eq!(order.environment, Some(proposed.agent_variables()));
            let output: String =
                "<resource-agent name='pdu'><actions><action name='monitor'/></actions></resource-agent>"
                    .into();
            descriptions.heard(&Outcome { output, ..outcome(&order, code, "") });
            assert_eq!(
                descriptions.find_for(&agent, &proposed).map(Result::is_ok),
                Some(code == Code::Success)
            );
            assert!(descriptions.find(&agent).is_some_and(Result::is_ok));
        }
        let mut monitor = DeviceMonitor::default();
        for (desired, tests) in [(&present, 1), (&present, 0), (&proposed, 1)] {
            monitor.assign(desired, "n1", &[("n1", true), ("n2", true)]);
            let orders: Vec<Order> = monitor.poll(&descriptions, |_, _| true, 0);
            assert_eq!(orders.len(), tests);
            for order in &orders {
                monitor.heard(&outcome(order, Code::Success, ""), 0, 0);
            }
        }
    }
}
