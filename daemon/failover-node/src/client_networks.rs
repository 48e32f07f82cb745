//! The floating IP machine's findings about client networks, in the types of the control socket.

use ringbeat_control::{ClientNetworkFault, ClientNetworkReport, ClientNetworkState, Event};
use ringbeat_core::node::floating::{FloatingIps, NetworkFaultKind};

/// The faults of all nodes that this one hears.
pub fn faults(floating: &FloatingIps, name_of: impl Fn(u8) -> String) -> Vec<ClientNetworkFault> {
    let faults = floating.network_faults().map(|fault| ClientNetworkFault {
        node: name_of(fault.slot),
        interface: fault.interface,
        state: match fault.kind {
            NetworkFaultKind::Silent => ClientNetworkState::Silent,
            NetworkFaultKind::CutOff | NetworkFaultKind::CutOffHolder => ClientNetworkState::CutOff,
        },
        is_holder: fault.kind == NetworkFaultKind::CutOffHolder,
    });
    faults.collect()
}

/// The networks that this node watches.
pub fn watched(floating: &FloatingIps) -> Vec<ClientNetworkReport> {
    let reports = floating.watched_interfaces().map(|watched| ClientNetworkReport {
        interface: watched.name,
        has_gateway: watched.has_router,
        neighbours: watched.neighbours,
    });
    reports.collect()
}

/// The event for a change on some node.
pub const fn event(interface: String, is_cut_off: bool) -> Event {
    if is_cut_off {
        Event::ClientNetworkLost { interface }
    } else {
        Event::ClientNetworkRestored { interface }
    }
}
