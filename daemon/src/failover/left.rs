//! Services and agents' resources that a daemon before this one has left running.
//!
//! Deliberately not here: addresses (`inherited`), and what is to become of them (`ringbeat_core::failover`).

use std::collections::BTreeSet;
use std::sync::Arc;

use ringbeat_agents::{Action, Agent, Order, Service, Tree};
use ringbeat_core::failover::Input;
use ringbeat_core::policy::desired::Kind;

use super::orders::{key_of, look_at};
use super::worker::Worker;
use crate::sys::clock::boot_ns;

/// Orders about them have numbers from here on: above those of resources, below those of fence devices.
const FIRST_ORDER: u64 = 1 << 61;

impl Worker {
    /// They are said before the first view: whoever is told that nothing runs here may start it elsewhere, and open our gate.
    pub(super) fn report_left(&mut self, cgroups: Option<&Tree>) {
        let mut starts = self.starts.read();
        let mut names: BTreeSet<String> = cgroups.into_iter().flat_map(Tree::running).collect();
        let is_in_the_open = |name: &String| cgroups.is_some_and(|tree| tree.is_in_the_open(name));
        let gated: BTreeSet<String> = names.iter().filter(|name| !is_in_the_open(name)).cloned().collect();
        for (name, start) in &starts {
            if start.resource.kind != Some(Kind::Service) {
                names.insert(name.clone());
            } else if !names.contains(name) {
                // A service is its processes.
                self.starts.forget(&key_of(name));
            }
        }
        for name in names {
            let (key, start) = (key_of(&name), starts.remove(&name));
            let is_unfinished = start.as_ref().is_some_and(|start| !start.is_finished);
            let definition = start.map(|start| Arc::new(start.resource));
            let is_gated = gated.contains(&name);
            let left = Input::Left { key, is_gated, definition: definition.clone(), is_unfinished };
            self.machine.handle(left, boot_ns());
            self.left.push((name, definition));
        }
    }

    /// There is a desired state: services are watched from here on, and what nobody knows any more is ended.
    pub(super) fn take_left(&mut self) {
        for ((name, former), id) in std::mem::take(&mut self.left).into_iter().zip(FIRST_ORDER..) {
            let key = key_of(&name);
            let order = match (self.machine.definition(&key.resource), former) {
                (Some((resource, fence)), former) => look_at(id, &name, &former.unwrap_or(resource), fence),
                // An orphan like any other: the policy says whether it is stopped.
                (None, Some(_)) => None,
                (None, None) => {
                    tracing::warn!(
                        resource = name,
                        "stopping an orphaned resource: it is still running but no longer configured"
                    );
                    // Its agent is not known any more: all its processes are ended, whoever has started them.
                    let service = Agent::Service(Box::new(Service::new(Vec::new())));
                    Some(Order::new(id, &name, Action::Stop, service))
                }
            };
            if let Some(order) = order {
                self.looked.insert(id, key);
                self.agents.order(order);
            }
        }
        self.tell_watchdog();
    }
}
