//! Which gate each `[[address]]` has in the kernel, while the list changes.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ringbeat_config::Service;

use crate::plane::Plane;
use crate::plane::load::chain;

#[derive(Debug, Default)]
pub(super) struct AddressTable {
    /// The list in force.
    list: Vec<IpAddr>,
    /// What the kernel has; none: the address is blocked.
    entered: BTreeMap<IpAddr, Option<u8>>,
}

impl AddressTable {
    /// As a start leaves it: each address has the gate of its position.
    pub(super) fn new(services: &[Service]) -> Self {
        let list: Vec<IpAddr> = services.iter().map(Service::address).collect();
        Self { entered: list.iter().copied().zip((0..).map(Some)).collect(), list }
    }

    pub(super) fn set_list(&mut self, services: &[Service]) {
        self.list = services.iter().map(Service::address).collect();
    }

    /// Whether the address is in the list, or still behind one of its gates.
    pub(super) fn has(&self, address: IpAddr) -> bool {
        self.entered.contains_key(&address) || self.list.contains(&address)
    }

    /// See [`ringbeat_core::node::supervisor::Kernel::set_gates`].
    pub(super) fn set_gates(&mut self, gates: &[Option<u8>], plane: &mut Plane) -> bool {
        let wanted: BTreeMap<IpAddr, Option<u8>> =
            self.list.iter().copied().zip(gates.iter().copied()).collect();
        let removed = self.entered.keys().filter(|address| !wanted.contains_key(address));
        let mut changes: Vec<_> = removed.map(|address| (*address, None)).collect();
        changes.extend(
            wanted
                .iter()
                .filter(|(address, gate)| self.entered.get(address) != Some(gate))
                .map(|(a, b)| (*a, *b)),
        );
        // An address that has a gate moves last, so that it has not moved if anything fails.
        changes.sort_by_key(|(address, gate)| {
            gate.is_some() && self.entered.get(address).is_some_and(Option::is_some)
        });
        for (address, gate) in changes {
            if let Ok(Err(error)) = plane.gates_mut().map(|gates| gates.set_gate(address, gate)) {
                tracing::error!(%address, why = chain(&error), "cannot change the gate of a floating IP; retrying");
                return false;
            }
            self.entered.insert(address, gate);
        }
        self.entered = wanted;
        true
    }
}
