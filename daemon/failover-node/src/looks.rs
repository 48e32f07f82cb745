//! What only this node can say of a wanted state: whether agents, programs, units and interfaces are here, and what agents make of
//! their parameters.
//!
//! Files are looked at by a thread of their own, for a disk may hang; agents and units are asked as for any other action. Deliberately
//! not here: who has asked, and whether a finding is a reason to change nothing.

use std::collections::BTreeMap;

use ringbeat_agents::metadata::Metadata;
use ringbeat_agents::parameters::flaws;
use ringbeat_agents::{Action, Agent, Code, Order, Outcome, Role};
use ringbeat_core::failover::inspection::{Finding, PATIENCE_NS, Question};
use ringbeat_policy::desired::{Desired, FenceDevice};

use super::descriptions::{Description, Descriptions, Silence};
use super::orders::agent_of;

/// What the daemon itself hands to every fence agent.
const GIVEN: [&str; 4] = ["action", "plug", "port", "nodename"];

/// A node answers without the metadata that is still missing then, so that it does not count as silent.
const METADATA_WAIT_NS: u64 = PATIENCE_NS - 700_000_000;

/// One look at this node.
struct Look {
    question: Question,
    wanted: Desired,
    findings: Vec<Finding>,
    /// The files have been looked at.
    has_files: bool,
    /// Until when it waits for metadata; none once that has passed.
    until_ns: Option<u64>,
    /// Units that are asked for, by the numbers of the orders, and the resources that name them.
    units: BTreeMap<u64, String>,
}

/// Those that have not come to their end.
#[derive(Default)]
pub struct Looks {
    open: Vec<Look>,
    count: u64,
}

impl Looks {
    /// Begins one: what agents are to be asked.
    pub fn begin(
        &mut self,
        question: Question,
        wanted: Desired,
        descriptions: &mut Descriptions,
        now_ns: u64,
    ) -> Vec<Order> {
        let (mut orders, mut units) = (Vec::new(), BTreeMap::new());
        let mut asked: Vec<Agent> = Vec::new();
        for resource in &wanted.resources {
            match agent_of(resource) {
                Ok(agent @ Agent::Ocf { .. }) => asked.push(agent),
                Ok(agent @ Agent::Systemd(_)) => {
                    let id = self.count;
                    self.count += 1;
                    units.insert(id, resource.name.clone());
                    // A resource's name has no space.
                    let lane = format!("unit of {}", resource.name);
                    let action = Action::Monitor { role: Role::Started, depth: 0 };
                    orders.push(Order::new(id, &lane, action, agent));
                }
                _ => {}
            }
        }
        asked.extend(wanted.fence_devices.iter().map(|device| Agent::Fence(device.agent.clone())));
        for (at, agent) in asked.iter().enumerate() {
            if !asked[..at].contains(agent) {
                orders.extend(descriptions.ask_for(agent, &wanted));
            }
        }
        self.open.push(Look {
            question,
            wanted,
            findings: Vec::new(),
            has_files: false,
            until_ns: Some(now_ns + METADATA_WAIT_NS),
            units,
        });
        orders
    }

    /// What was found in the files.
    pub fn seen(&mut self, question: Question, found: Vec<Finding>) {
        for look in self.open.iter_mut().filter(|look| look.question == question) {
            look.has_files = true;
            look.findings.extend(found.clone());
        }
    }

    /// A unit was asked for. Whether it was one of these.
    pub fn heard(&mut self, outcome: &Outcome) -> bool {
        let Some(look) = self.open.iter_mut().find(|look| look.units.contains_key(&outcome.id)) else {
            return false;
        };
        let name = look.units.remove(&outcome.id).unwrap_or_default();
        if outcome.code == Code::Installed {
            let hint = "install the package that provides it, or ban the resource from this node";
            look.findings.push(error(&name, outcome.reason.clone(), hint));
        }
        true
    }

    /// When one of them stops waiting for metadata.
    pub fn next_timeout(&self) -> Option<u64> {
        self.open.iter().filter_map(|look| look.until_ns).min()
    }

    /// Those that have come to their end, with all that was found.
    pub fn ended(&mut self, descriptions: &Descriptions, now_ns: u64) -> Vec<(Question, Vec<Finding>)> {
        let mut ended = Vec::new();
        self.open.retain_mut(|look| {
            look.until_ns = look.until_ns.filter(|until_ns| now_ns < *until_ns);
            if !look.has_files || !look.units.is_empty() {
                return true;
            }
            let Some(told) = by_agents(&look.wanted, descriptions, look.until_ns.is_none()) else {
                return true;
            };
            look.findings.extend(told);
            ended.push((look.question, std::mem::take(&mut look.findings)));
            false
        });
        ended
    }
}

/// What agents say of their parameters; none: not all have answered.
fn by_agents(wanted: &Desired, descriptions: &Descriptions, is_late: bool) -> Option<Vec<Finding>> {
    let late: Option<Description> = is_late.then(|| Err(Silence::Failed("no answer in time".to_owned())));
    let mut findings = Vec::new();
    for resource in &wanted.resources {
        let Ok(agent @ Agent::Ocf { .. }) = agent_of(resource) else { continue };
        let named = resource.agent.as_deref().unwrap_or_default();
        match descriptions.find_for(&agent, wanted).or(late.as_ref())? {
            Ok(agent) => {
                let parameters = text_of(&resource.parameters);
                let flaws = flaws(agent, &parameters, &[]).into_iter();
                findings.extend(flaws.map(|flaw| error(&resource.name, flaw.what, &flaw.hint)));
            }
            Err(Silence::Missing) => {
                let hint = "install the package that provides it, or ban the resource from this node";
                findings.push(error(&resource.name, format!("its agent {named} is not installed"), hint));
            }
            Err(Silence::Failed(why)) => findings.push(mute(&resource.name, named, why)),
        }
    }
    for device in &wanted.fence_devices {
        let FenceDevice { name, agent, parameters, .. } = device;
        match descriptions.find_for(&Agent::Fence(agent.clone()), wanted).or(late.as_ref())? {
            Ok(described) => {
                let flaws = flaws(described, &text_of(parameters), &GIVEN).into_iter();
                findings.extend(flaws.map(|flaw| error(name, flaw.what, &flaw.hint)));
                findings.extend(unfit(device, described));
            }
            // Another node may have it.
            Err(Silence::Missing) => findings.push(Finding {
                is_error: false,
                of: name.clone(),
                what: format!("its agent {agent} is not installed"),
                hint: "install the package that provides it; until then this node cannot use the device"
                    .to_owned(),
            }),
            Err(Silence::Failed(why)) => findings.push(Finding {
                hint: "add a `metadata` action, which lists `reboot` only if the agent switches the power"
                    .to_owned(),
                ..mute(name, agent, why)
            }),
        }
    }
    Some(findings)
}

/// What is to be said of a device that takes something else than the power.
fn unfit(device: &FenceDevice, described: &Metadata) -> Option<Finding> {
    let FenceDevice { name, agent, .. } = device;
    if device.unfence {
        let what = format!("its agent {agent} lacks the `on` or `status` action, which unfencing needs");
        let is_able = described.can(Action::On) && described.can(Action::Status);
        return (!is_able).then(|| error(name, what, "remove unfence = true"));
    }
    if described.actions.iter().any(|action| action.is_on_target) {
        return Some(error(name, format!("its agent {agent} needs unfencing"), "add unfence = true"));
    }
    if described.can(Action::Off) && !described.can(Action::Status) && !device.is_blind {
        let what = format!("its agent {agent} has no `status` action, so a fencing cannot be confirmed");
        let hint = "set is_blind = true to trust its `off` action";
        return Some(Finding { is_error: false, ..error(name, what, hint) });
    }
    let what = format!("its agent {agent} cannot reboot, so a fenced node stays cut off");
    let hint = "reboot a fenced node yourself, then run `ringbeat fence --on`";
    (!described.can(Action::Reboot)).then(|| Finding { is_error: false, ..error(name, what, hint) })
}

fn text_of(parameters: &BTreeMap<String, ringbeat_policy::desired::Value>) -> BTreeMap<String, String> {
    parameters.iter().map(|(name, value)| (name.clone(), value.to_string())).collect()
}

/// A finding that refuses a change.
pub fn error(of: &str, what: impl Into<String>, hint: &str) -> Finding {
    Finding { is_error: true, of: of.to_owned(), what: what.into(), hint: hint.to_owned() }
}

fn mute(of: &str, agent: &str, why: &str) -> Finding {
    Finding {
        is_error: false,
        of: of.to_owned(),
        what: format!("cannot read the metadata of its agent {agent}: {why}"),
        hint: "check its parameters yourself".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(text: &str) -> Desired {
        toml::from_str(text).expect("a desired state")
    }

    #[test]
    fn devices_that_do_not_take_the_power_are_told_of() {
        let is_error = |action: &str| {
            let text = format!("<resource-agent><actions><action {action}/></actions></resource-agent>");
            unfit(&FenceDevice::default(), &Metadata::parse(&text).expect("XML")).map(|it| it.is_error)
        };
        let actions = ["name='reboot'", "name='on'", "name='on' on_target='1'"];
        assert_eq!(actions.map(is_error), [None, Some(false), Some(true)]);
    }

    #[test]
    fn slow_metadata_is_a_warning_and_no_silence() {
        let (mut looks, mut descriptions) = (Looks::default(), Descriptions::default());
        let question = Question { slot: 1, number: 7 };
        looks.begin(
            question,
            wanted("fence_device = [{ name = 'pdu', agent = 'fence_pdu' }]"),
            &mut descriptions,
            0,
        );
        looks.seen(question, Vec::new());
        let ended = looks.ended(&descriptions, looks.next_timeout().expect("a deadline"));
        assert!(
            matches!(&ended[0].1[..], [finding] if !finding.is_error && finding.what.ends_with("no answer in time"))
        );
    }

    #[test]
    fn a_look_ends_once_all_have_answered() {
        let (mut looks, mut descriptions) = (Looks::default(), Descriptions::default());
        let question = Question { slot: 1, number: 7 };
        let text = r#"
            resource = [
                { name = "a", kind = "ocf", agent = "heartbeat:Dummy", parameters = { fake = "x", state = "/s" } },
                { name = "b", kind = "ocf", agent = "heartbeat:Dummy" },
                { name = "c", kind = "systemd", agent = "c" },
            ]
            fence_device = [{ name = "pdu", agent = "fence_pdu" }]"#;
        let orders = looks.begin(question, wanted(text), &mut descriptions, 0);
        let actions: Vec<&str> = orders.iter().map(|order| order.action.name()).collect();
        assert_eq!(actions, ["monitor", "meta-data", "meta-data"]);
        looks.seen(question, Vec::new());
        for order in &orders {
            assert!(looks.ended(&descriptions, 0).is_empty());
            let is_unit = matches!(order.agent, Agent::Systemd(_));
            let is_device = matches!(order.agent, Agent::Fence(_));
            let outcome = Outcome {
                id: order.id,
                resource: order.resource.clone(),
                action: order.action,
                code: if is_unit || is_device { Code::Installed } else { Code::Success },
                reason: "there is no unit c".to_owned(),
                output:
                    "<resource-agent><parameters><parameter name=\"state\"/></parameters></resource-agent>"
                        .to_owned(),
                errors: String::new(),
                exit_status: None,
                reached: Vec::new(),
                started_ns: 0,
                ended_ns: 0,
            };
            assert!(if is_unit { looks.heard(&outcome) } else { descriptions.heard(&outcome) });
        }
        let ended = looks.ended(&descriptions, 0);
        let told: Vec<_> =
            ended[0].1.iter().map(|it| (it.is_error, it.of.as_str(), it.what.as_str())).collect();
        assert_eq!(
            told,
            [
                (true, "c", "there is no unit c"),
                (true, "a", "its agent has no parameter `fake`"),
                (false, "pdu", "its agent fence_pdu is not installed"),
            ]
        );
        assert!(looks.ended(&descriptions, 0).is_empty());
    }
}
