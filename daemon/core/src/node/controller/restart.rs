//! What a controller takes from the previous daemon before its first view, and when it can end without harm.

use std::sync::Arc;

use super::{Controller, InheritedAddress, Output};
use crate::failover::{Input, Key, SavedState, StoredAbsence};
use crate::policy::desired::{Desired, NotifyState, Resource};

impl Controller {
    /// Takes what the state directory says of absent nodes.
    pub fn recall_absent(&mut self, stored: StoredAbsence) {
        self.machine.recall_absent(stored);
    }

    /// Reports a resource that the previous daemon left running. This must precede the first view: a node that hears that nothing
    /// runs here may start it elsewhere.
    pub fn found(
        &mut self,
        key: Key,
        is_gated: bool,
        definition: Option<Arc<Resource>>,
        is_unfinished: bool,
        now_ns: u64,
    ) {
        self.left.push((key.clone(), definition.clone()));
        self.handle(Input::Left { key, is_gated, definition, is_unfinished }, now_ns);
    }

    /// The same for an address. `history` has the configurations on disk, newest first. If this returns false, the address
    /// must be removed.
    pub fn inherit(&mut self, inherited: &InheritedAddress, history: &[Desired], now_ns: u64) -> bool {
        let Some(resource) = inherited.resource(history) else {
            tracing::info!(address = %inherited.address, "a floating IP kept over the restart matches no known resource, and is not adopted");
            return false;
        };
        let (key, is_gated) = (Key { resource: resource.name.clone(), copy: None }, inherited.is_leased);
        self.actions.fenced.extend((!is_gated).then(|| key.clone()));
        self.addresses.0.insert(inherited.address, key.clone());
        self.handle(
            Input::Left { key, is_gated, definition: Some(Arc::new(resource)), is_unfinished: false },
            now_ns,
        );
        true
    }

    pub(super) fn adopt_left(&mut self) {
        for (key, former) in std::mem::take(&mut self.left) {
            let definition = match (self.machine.definition(&key.resource), former) {
                (Some((resource, fence)), former) => Some((former.unwrap_or(resource), fence)),
                // An orphan like any other: the policy decides whether it is stopped.
                (None, Some(_)) => continue,
                (None, None) => None,
            };
            self.outputs.push_back(Output::Adopt { key, definition });
        }
        self.update_watchdog(None);
    }

    /// Takes the state of a graceful restart. It comes last, because it adds to the resources that were found.
    pub fn restore(&mut self, saved: &SavedState) {
        self.machine.restore(saved);
    }

    /// Takes an entry of the previous daemon's [`Notifications::saved`](super::Notifications::saved).
    pub fn restore_notified(&mut self, resource: String, state: NotifyState) {
        self.notifications.restore(resource, state);
    }

    /// When the running actions and fencings will have timed out, in ns; none if there are none. A restart would interrupt them.
    pub fn busy_until_ns(&self) -> Option<u64> {
        let until_ns = self.actions.busy_until_ns();
        (until_ns != 0 || self.devices.is_asking()).then_some(until_ns)
    }
}
