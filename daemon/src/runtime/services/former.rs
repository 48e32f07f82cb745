//! What a daemon before this one held of the desired state's addresses: it goes on, or it is taken off.
//!
//! After a planned hand-over alone is there anything that can go on. What keeps such an address from being on two nodes is in the
//! kernel, and this daemon changes nothing of it:
//!
//! * It still points at the gate of services. It was put behind that once this node was admitted, and it is pointed elsewhere before
//!   anybody hears that it was stopped: so whoever finds it there may hold it.
//! * That gate is part of the lease's table, which goes on in a hand-over as it does for addresses of the configuration file. Until the
//!   cluster's state is heard it is open only while the lease lasts, and the next view shuts it unless this node was in front.
//! * An address that fencing keeps single is open as long as the daemon lives, and in a hand-over it counts as living.
//!
//! What must not happen is that this node says that nothing runs here, and holds it all the same: the others would start it. So failover
//! says before the plane opens which of them it will report as running. All others are shut off before there is a view.
//!
//! After a death, or a hand-over that came too late, the table was shut before this is asked (`crate::start`).

use ipnet::IpNet;
use ringbeat_common::maps::Desired;

use super::{Inherited, ServiceError, Stage};
use crate::plane::KernelPlane;
use crate::runtime::Runtime;
use crate::sys::socket::interface_name;

/// What was handed over to this daemon; nothing if it goes on for no other one, and not what has lost its interface.
pub fn inherited(plane: &KernelPlane) -> Vec<Inherited> {
    let held = plane.adopted().map(|_| plane.gates.desired().held()).unwrap_or_default();
    let inherited = held.into_iter().filter_map(|(address, desired)| {
        Some(Inherited {
            address: IpNet::new(address, desired.prefix_len()).ok()?,
            interface: interface_name(desired.ifindex())?,
            is_leased: !desired.is_fenced(),
        })
    });
    inherited.collect()
}

impl Runtime {
    /// Goes on with what was handed over and is known, and ends the rest. What a former daemon had shut off stays so.
    pub(crate) fn take_former_services(&mut self) {
        let Some(gates) = self.started.plane.gates() else { return };
        let (all, held) = (gates.desired().all(), gates.desired().held());
        for address in all.into_iter().filter(|address| held.iter().all(|(held, _)| held != address)) {
            // The configuration file may have it by now.
            if self.configured_as(address).is_some() || !self.started.desk.shut.release(address) {
                self.started.plane.forget(address);
            }
        }
        for (address, desired) in held {
            let Ok(address) = IpNet::new(address, desired.prefix_len()) else { continue };
            if self.started.failover.kept().contains(&address.addr()) {
                self.go_on_with(address, desired);
                continue;
            }
            let (index, _) = self.started.desk.enter(address, "", desired.ifindex(), Stage::Coming);
            if let Some(actions) = &self.started.actions {
                actions.take(index, address, "");
            }
            self.shut_off(address.addr(), &Err(ServiceError::Superseded));
        }
    }

    /// Holds an address as the daemon before did: its place in the kernel's table stays as it is. Should it not be on its interface any
    /// more, it is put back, or told as lost.
    fn go_on_with(&mut self, address: IpNet, desired: Desired) {
        let ifindex = desired.ifindex();
        let interface = interface_name(ifindex).unwrap_or_default();
        let (index, _) = self.started.desk.enter(address, &interface, ifindex, Stage::Coming);
        if let Some(held) = self.started.desk.held.get_mut(&address.addr()) {
            held.is_leased = !desired.is_fenced();
        }
        // The gates stand by their pins; from here on they are looked after again.
        let _ = self.gated_interface(&interface, true);
        if let Some(actions) = &self.started.actions {
            actions.take(index, address, &interface);
            // It is there and known to the neighbours, unless the daemon before was just about to see to that.
            actions.hold_announced(index, ifindex);
        }
    }
}
