//! Floating IPs that fail during a [hold](ringbeat_policy::hold), as when a switch restarts.
//!
//! No plan recovers them, and they return by themselves. A failure that stayed on record would restart their dependents when the
//! hold ends, so they are checked until they work again.

use std::collections::BTreeMap;

use super::{Controller, place_of};
use crate::failover::{Input, Key, Member};
use crate::mutation::Mutation;
use crate::node::messages::{AddressAction, AddressError, AddressOrder, AddressState};

const CHECK_INTERVAL_NS: u64 = 100_000_000;

#[derive(Debug, Default)]
pub(super) struct AddressChecks {
    /// By the ids of their orders.
    running: BTreeMap<u64, Key>,
    pub(super) next_ns: Option<u64>,
}

impl Controller {
    pub(super) fn check_held_addresses(&mut self) {
        let is_early: bool = self.address_checks.next_ns.is_some_and(|at_ns| self.now_ns < at_ns);
        if is_early || self.mutation == Mutation::HeldFailureKept {
            return;
        }
        self.address_checks.next_ns = None;
        let member: Member<'_> = self.machine.member();
        // The hold of a group's member also keeps the address before it from being restarted.
        let is_held = |name: &String| {
            let groups = self.desired.iter().flat_map(|desired| &desired.groups);
            let later = groups.flat_map(|group| group.members.iter().skip_while(|other| *other != name));
            later.chain([name]).any(|other| member.hold(other).is_some())
        };
        let lost: Vec<(Key, AddressAction)> = member
            .lost_addresses()
            .filter(|(key, _)| is_held(&key.resource))
            .filter_map(|(key, resource)| {
                let (address, interface) = place_of(resource).ok()?;
                Some((key.clone(), AddressAction::Look { address, interface }))
            })
            .collect();
        if lost.is_empty() {
            return;
        }
        self.address_checks.next_ns = Some(self.now_ns + CHECK_INTERVAL_NS);
        for (key, action) in lost {
            if !self.address_checks.running.values().any(|checked| *checked == key) {
                let id: u64 = self.machine.reserve_id();
                self.address_checks.running.insert(id, key);
                self.order_addresses([AddressOrder { id, view: self.view, action }]);
            }
        }
    }

    /// Takes the result of an address order. Returns whether it was such a check.
    pub(super) fn end_address_check(&mut self, id: u64, result: &Result<AddressState, AddressError>) -> bool {
        let Some(key) = self.address_checks.running.remove(&id) else { return false };
        if *result == Ok(AddressState::Here) {
            self.give(Input::Recovered(key));
        }
        true
    }
}
