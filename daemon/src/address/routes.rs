//! The netlink calls for the routes of floating IPs.
//!
//! Routes are added and deleted with Ringbeat's protocol number, so the kernel never deletes an equal route of the host.

use std::collections::BTreeSet;
use std::net::IpAddr;

use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE};
use netlink_packet_route::route::{
    RouteAttribute, RouteFlags, RouteMessage, RouteMetric, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use ringbeat_core::policy::desired::{Route, RouteKind};

use crate::netlink::{Netlink, NetlinkError};
use crate::sys::socket::interface_index;

/// `ip route` shows it as `proto 114`. Addresses are marked with the same number.
const PROTOCOL: u8 = 0x72;

/// Adds and deletes routes.
#[derive(Default)]
pub(super) struct RouteWriter {
    /// Routes whose failure was logged.
    failing: BTreeSet<Route>,
}

impl RouteWriter {
    /// Adds the missing routes of an address, in their order. A failure is logged once.
    pub(super) fn add(&mut self, address: IpAddr, routes: &[(Route, String)], netlink: &mut Netlink) {
        for (route, text) in routes {
            match change(route, true, netlink) {
                Ok(()) => drop(self.failing.remove(route)),
                Err(error) if self.failing.insert(route.clone()) => {
                    tracing::warn!(%address, route = text, error, "cannot add a route; retrying every second");
                }
                Err(_) => {}
            }
        }
    }

    /// Returns whether the route is gone.
    pub(super) fn delete(&mut self, route: &Route, netlink: &mut Netlink) -> bool {
        self.failing.remove(route);
        change(route, false, netlink)
            .inspect_err(|error| tracing::warn!(?route, error, "cannot delete a route"))
            .is_ok()
    }
}

/// Adds or deletes a route. It is no error if that has been done already.
fn change(route: &Route, is_added: bool, netlink: &mut Netlink) -> Result<(), String> {
    let ifindex = match route.interface.as_deref().map(interface_index).transpose() {
        Ok(ifindex) => ifindex,
        Err(error) if is_added => return Err(error.to_string()),
        // Routes disappear with their interface.
        Err(_) => return Ok(()),
    };
    let message = message_of(route, ifindex);
    let (request, flags, done_already) = if is_added {
        (RouteNetlinkMessage::NewRoute(message), NLM_F_ACK | NLM_F_CREATE, libc::EEXIST)
    } else {
        (RouteNetlinkMessage::DelRoute(message), NLM_F_ACK, libc::ESRCH)
    };
    netlink.pace();
    match netlink.exchange(request, flags, |_| Ok(())) {
        Err(NetlinkError::Refused(error)) if error.raw_os_error() == Some(done_already) => Ok(()),
        result => result.map(drop).map_err(|error| error.to_string()),
    }
}

fn message_of(route: &Route, ifindex: Option<u32>) -> RouteMessage {
    let mut message = RouteMessage::default();
    let (header, is_ipv4) = (&mut message.header, route.destination.is_ipv4());
    header.address_family = if is_ipv4 { AddressFamily::Inet } else { AddressFamily::Inet6 };
    header.destination_prefix_length = route.prefix_len;
    header.protocol = RouteProtocol::from(PROTOCOL);
    header.kind = match route.kind {
        RouteKind::Unicast => RouteType::Unicast,
        RouteKind::Blackhole => RouteType::BlackHole,
        RouteKind::Unreachable => RouteType::Unreachable,
        RouteKind::Prohibit => RouteType::Prohibit,
    };
    let is_direct = is_ipv4 && route.kind == RouteKind::Unicast && route.gateway.is_none();
    let usual_scope = if is_direct { RouteScope::Link } else { RouteScope::Universe };
    header.scope = route.scope.map_or(usual_scope, RouteScope::from);
    header.flags.set(RouteFlags::Onlink, route.is_onlink);
    let attributes = [
        Some(RouteAttribute::Table(route.table)),
        (route.prefix_len > 0).then(|| RouteAttribute::Destination(route.destination.into())),
        route.gateway.map(|gateway| RouteAttribute::Gateway(gateway.into())),
        route.source.map(|source| RouteAttribute::PrefSource(source.into())),
        ifindex.map(RouteAttribute::Oif),
        route.metric.map(RouteAttribute::Priority),
        route.mtu.map(|mtu| RouteAttribute::Metrics(vec![RouteMetric::Mtu(mtu)])),
    ];
    message.attributes.extend(attributes.into_iter().flatten());
    message
}
