//! Routes the attributes that agents set: transient ones to the ring, permanent ones and utilization to the store.

use std::collections::BTreeSet;

use ringbeat_agents::{Attribute, Scope};
use ringbeat_core::failover::Input;
use ringbeat_core::policy::utilization;

use ringbeat_core::node::controller::Controller;

use super::ledger::Ledger;
use crate::sys::clock::boot_ns;

impl Ledger {
    pub(super) fn set_agent_attribute(&mut self, attribute: Attribute, controller: &mut Controller) {
        let Attribute { scope, node, name, value } = attribute;
        match scope {
            Scope::Passing => {
                let slot =
                    controller.names().iter().find(|(_, known)| **known == node).map(|(slot, _)| *slot);
                if let Some(slot) = slot {
                    controller.handle(Input::AttributeOf { slot, name, value }, boot_ns());
                }
            }
            Scope::Lasting => self.write(Some(node), name, value),
            Scope::Cluster => self.write(None, name, value),
            Scope::NodeUtilization => {
                self.set_utilization(node, utilization::attribute_name(None, &name), value, controller)
            }
            Scope::ResourceUtilization => {
                let name = utilization::attribute_name(Some(&node), &name);
                self.drop_stale_utilization(&name, controller);
                self.set_utilization(controller.name(controller.own()), name, value, controller);
            }
        }
    }

    fn set_utilization(
        &mut self,
        node: String,
        name: String,
        amount: Option<String>,
        controller: &Controller,
    ) {
        let Some(desired) = controller.desired() else { return };
        let value = amount.map(|amount| utilization::attribute_value(desired, &node, &name, &amount));
        self.write(Some(node), name, value);
    }

    /// Removes `replaced` from the nodes on which the resource has run before, and the values of removed resources.
    fn drop_stale_utilization(&mut self, replaced: &str, controller: &Controller) {
        let Some(desired) = controller.desired() else { return };
        let configured: BTreeSet<&str> = desired.resources.iter().map(|it| it.name.as_str()).collect();
        for (node, notes) in &desired.notes.nodes {
            for name in notes.keys() {
                let resource = utilization::parse_name(name).and_then(|(resource, _)| resource);
                if name == replaced || resource.is_some_and(|resource| !configured.contains(resource)) {
                    self.write(Some(node.clone()), name.clone(), None);
                }
            }
        }
    }
}
