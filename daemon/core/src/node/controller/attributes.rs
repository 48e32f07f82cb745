//! Where the attributes of agents and checks go: transient ones to the ring, permanent ones and utilization to the ledger.

use std::collections::BTreeSet;

use ipnet::IpNet;
use ringbeat_policy::desired::Desired;
use ringbeat_policy::signal::{FaultyPort, NodeSignal, SignalChange, SignalKind};
use ringbeat_policy::utilization;

use super::attribute_requests::AttributeChange;
use super::checks::{CheckResult, CheckStep};
use super::ledger::Ledger;
use super::{Controller, Output};
use crate::failover::Input;
use crate::mutation::Mutation;

/// Routing errors leave room for other signals.
const ROUTING_ERRORS_MAX: usize = 64;

/// What an agent's attribute belongs to, and how long it lasts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AttributeScope {
    /// The node with this name, until it restarts.
    Transient(String),
    /// The node with this name, for good.
    Node(String),
    /// The whole cluster.
    Cluster,
    /// The capacity of the node with this name.
    NodeUtilization(String),
    /// The demand of the resource with this name.
    ResourceUtilization(String),
}

impl Controller {
    /// An agent has set an attribute, or deleted it.
    pub(super) fn set_attribute(&mut self, change: AttributeChange) {
        let AttributeChange { scope, name, value } = change;
        // A permanent attribute of such a name has no effect, and may be deleted.
        let is_deletion: bool = value.is_none() && !matches!(scope, AttributeScope::Transient(_));
        if SignalKind::of(&name).is_some() && !is_deletion {
            return tracing::warn!(name, "ignoring an agent's attribute: the name is reserved for ringbeatd");
        }
        let own: String = self.nodes.own_name();
        let ledger: &mut Ledger = &mut self.ledger;
        match (scope, &self.desired) {
            (AttributeScope::Transient(node), _) => {
                let is_present = |slot: &u8| *slot == self.config.own || self.view.has(*slot);
                if let Some(slot) = self.nodes.slot_of(&node).filter(is_present) {
                    self.give(Input::AttributeOf { slot, name, value });
                }
            }
            (AttributeScope::Node(node), _) => ledger.write(Some(node), name, value),
            (AttributeScope::Cluster, _) => ledger.write(None, name, value),
            (AttributeScope::NodeUtilization(node), Some(desired)) => {
                set_utilization(ledger, desired, node, utilization::attribute_name(None, &name), value);
            }
            (AttributeScope::ResourceUtilization(resource), Some(desired)) => {
                let name = utilization::attribute_name(Some(&resource), &name);
                drop_stale_utilization(ledger, desired, &name);
                set_utilization(ledger, desired, own, name, value);
            }
            (_, None) => {}
        }
    }

    /// Whether it is a transient attribute of this node.
    pub(super) fn is_local(&self, change: &AttributeChange) -> bool {
        matches!(&change.scope, AttributeScope::Transient(node) if self.nodes.slot_of(node) == Some(self.config.own))
    }

    /// Another member's attribute has no place in the status until that member has reported.
    pub(super) fn can_send(&self, change: &AttributeChange) -> bool {
        !matches!(change.scope, AttributeScope::Transient(_))
            || self.is_local(change)
            || self.machine.member().is_settled()
    }

    /// Whether the members have a change, or it can have no effect. `is_sent`: this node has sent it in this view.
    pub(super) fn has_attribute(&self, change: &AttributeChange, is_sent: bool) -> bool {
        let AttributeChange { scope, name, value } = change;
        match scope {
            _ if SignalKind::of(name).is_some() => is_sent,
            AttributeScope::Transient(node) => match self.nodes.slot_of(node) {
                Some(slot) if self.view.has(slot) => {
                    self.machine.has_attribute(slot, name, value.as_ref(), is_sent)
                }
                // An absent node loses its score when it rejoins.
                _ => self.machine.member().is_settled(),
            },
            AttributeScope::Node(node) => self.ledger.is_stored(Some(node), name, value.as_deref()),
            AttributeScope::Cluster => self.ledger.is_stored(None, name, value.as_deref()),
            // No promotion rests on these, and the result of the action waits for them.
            AttributeScope::NodeUtilization(_) | AttributeScope::ResourceUtilization(_) => is_sent,
        }
    }

    /// Takes a permanent attribute back from the ledger, and the proposal that may have it.
    pub(super) fn withdraw_attribute(&mut self, change: &AttributeChange) {
        let node: Option<String> = match &change.scope {
            AttributeScope::Node(node) => Some(node.clone()),
            AttributeScope::Cluster => None,
            _ => return,
        };
        if self.ledger.forget(node, change.name.clone()) {
            self.ledger.withdraw();
            self.outputs.push_back(Output::WithdrawProposal);
        }
        if self.mutation == Mutation::WithdrawalTrusted {
            self.ledger.forget_proposed();
        }
    }

    /// Takes a result of [`Output::StartCheck`]. Returns whether `id` is that of a running check.
    pub fn check_ended(&mut self, id: u64, result: CheckResult, now_ns: u64) -> bool {
        self.now_ns = now_ns;
        let step = self.checks.take_result(id, result, now_ns);
        self.follow_checks(step);
        self.checks.has(id)
    }

    /// Publishes or retracts a signal of this node, unless it is so already.
    pub(super) fn publish(&mut self, change: SignalChange) {
        let (name, value) = change.encode();
        if self.machine.member().attributes().get(&name) != value.as_ref() {
            self.give(Input::Signal(change));
        }
    }

    /// Lets every node show that a route or a rule is missing.
    pub(super) fn publish_routing_error(&mut self, address: IpNet, error: Option<String>) {
        let Some(key) = self.addresses.0.get(&address) else { return };
        let signal = error.map(|error| NodeSignal::RoutingError { resource: key.resource.clone(), error });
        if signal.is_none()
            || self.machine.member().signals(SignalKind::RoutingError).count() < ROUTING_ERRORS_MAX
        {
            self.publish(SignalChange::to(signal, &SignalKind::RoutingError.about(&key.resource)));
        }
    }

    pub(super) fn publish_faulty_ports(&mut self, ports: Vec<FaultyPort>) {
        let signals: Vec<NodeSignal> = ports.into_iter().map(NodeSignal::FaultyPort).collect();
        let before = self.machine.member().signals(SignalKind::FaultyPort).map(|signal| signal.name());
        let mended: Vec<_> = before.filter(|name| signals.iter().all(|it| it.name() != *name)).collect();
        // New faults come first. The coordinator may plan between two signals, and must not find the node without any.
        let changes = signals
            .into_iter()
            .map(SignalChange::Publish)
            .chain(mended.into_iter().map(SignalChange::Retract));
        for change in changes {
            self.publish(change);
        }
    }

    pub(super) fn follow_checks(&mut self, steps: impl IntoIterator<Item = CheckStep>) {
        for step in steps {
            match step {
                CheckStep::Start(id, check) => self.outputs.push_back(Output::StartCheck { id, check }),
                CheckStep::Stop(id) => self.outputs.push_back(Output::StopCheck(id)),
                CheckStep::Set(name, Some(value)) if SignalKind::of(&name) == Some(SignalKind::Gateways) => {
                    if let Some(gateways) = &mut self.presumption.gateways {
                        gateways.set(value != "0", self.now_ns);
                    }
                }
                CheckStep::Set(name, value) => {
                    let has_failed =
                        self.machine.member().attributes().get(&name).is_some_and(|it| it == "0");
                    self.outputs.extend(self.presumption.listen().filter(|_| has_failed));
                    match SignalKind::of(&name) {
                        // The check of the gateways has ended.
                        Some(kind) => self.publish(SignalChange::Retract(kind.name())),
                        None => self.give(Input::Attribute { name, value }),
                    }
                }
            }
        }
    }
}

fn set_utilization(
    ledger: &mut Ledger,
    desired: &Desired,
    node: String,
    name: String,
    amount: Option<String>,
) {
    let value = amount.map(|amount| utilization::attribute_value(desired, &node, &name, &amount));
    ledger.write(Some(node), name, value);
}

/// Removes `replaced` from the nodes on which the resource has run before, and the values of removed resources.
fn drop_stale_utilization(ledger: &mut Ledger, desired: &Desired, replaced: &str) {
    let configured: BTreeSet<&str> = desired.resources.iter().map(|it| it.name.as_str()).collect();
    for (node, notes) in &desired.notes.nodes {
        for name in notes.keys() {
            let resource = utilization::parse_name(name).and_then(|(resource, _)| resource);
            if name == replaced || resource.is_some_and(|resource| !configured.contains(resource)) {
                ledger.write(Some(node.clone()), name.clone(), None);
            }
        }
    }
}
