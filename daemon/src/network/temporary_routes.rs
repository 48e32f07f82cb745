//! Keeps a link working while its address is briefly gone, as during `netplan apply`.
//!
//! The kernel's programs answer heartbeats without the address, but the ring and the membership need its two routes: the local one, and
//! that of its subnet. Adding the address itself would get in the way of the network manager.

use std::sync::{Mutex, PoisonError};

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE};
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteScope, RouteType};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::netstack::netlink::Netlink;

/// That of all of Ringbeat's routes.
const PROTOCOL: u8 = 0x72;
/// Behind the kernel's own routes, once those are back.
const METRIC: u32 = 0x7263;
const TABLE_MAIN: u32 = 254;
const TABLE_LOCAL: u32 = 255;

/// Those in the kernel; none once the daemon is exiting.
static ADDED: Mutex<Option<Vec<AddressRoutes>>> = Mutex::new(Some(Vec::new()));

/// The routes that come with an address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AddressRoutes {
    pub(super) address: IpNet,
    pub(super) ifindex: u32,
    pub(super) vrf_table: Option<u32>,
}

/// Adds these routes where they are missing, and deletes all that were added before.
pub(super) fn set(wanted: Vec<AddressRoutes>) {
    if let Some(added) = &mut *ADDED.lock().unwrap_or_else(PoisonError::into_inner) {
        added.iter().filter(|it| !wanted.contains(it)).for_each(AddressRoutes::delete);
        wanted.iter().for_each(|it| it.send(RouteNetlinkMessage::NewRoute, NLM_F_CREATE));
        *added = wanted;
    }
}

/// Deletes those of a daemon that has crashed.
pub(super) fn delete_leftovers() {
    let routes = [AddressFamily::Inet, AddressFamily::Inet6]
        .map(|it| Netlink::routes(it, PROTOCOL.into()).unwrap_or_default());
    for route in
        routes.concat().into_iter().filter(|it| it.attributes.contains(&RouteAttribute::Priority(METRIC)))
    {
        let _ = Netlink::open()
            .and_then(|mut it| it.exchange(RouteNetlinkMessage::DelRoute(route), NLM_F_ACK, |_| Ok(())));
    }
}

/// For the daemon's exit.
pub fn delete_temporary_routes() {
    ADDED
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .take()
        .iter()
        .flatten()
        .for_each(AddressRoutes::delete);
}

impl AddressRoutes {
    fn delete(&self) {
        self.send(RouteNetlinkMessage::DelRoute, 0);
    }

    /// Errors are ignored: the route is there already, or the interface is down.
    fn send(&self, request: fn(RouteMessage) -> RouteNetlinkMessage, flags: u16) {
        let Ok(mut netlink) = Netlink::open() else { return };
        for (to, kind, scope, table) in [
            (IpNet::from(self.address.addr()), RouteType::Local, RouteScope::Host, TABLE_LOCAL),
            (self.address.trunc(), RouteType::Unicast, RouteScope::Link, TABLE_MAIN),
        ] {
            let mut route = RouteMessage::default();
            let header = &mut route.header;
            header.address_family =
                if to.addr().is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
            (header.destination_prefix_length, header.protocol) = (to.prefix_len(), PROTOCOL.into());
            (header.kind, header.scope) = (kind, scope);
            route.attributes.extend([
                RouteAttribute::Destination(to.addr().into()),
                RouteAttribute::Oif(self.ifindex),
                RouteAttribute::Table(self.vrf_table.unwrap_or(table)),
                RouteAttribute::Priority(METRIC),
            ]);
            let _ = netlink.exchange(request(route), NLM_F_ACK | flags, |_| Ok(()));
        }
    }
}
