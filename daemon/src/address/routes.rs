//! The netlink calls for the routes, rules and virtual MAC addresses of floating IPs.
//!
//! Routes are added and deleted with Ringbeat's protocol number, so the kernel never deletes an equal route of the host.

use std::time::{Duration, Instant};

use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_REPLACE};
use netlink_packet_route::neighbour::{NeighbourAttribute, NeighbourFlags, NeighbourMessage, NeighbourState};
use netlink_packet_route::route::{
    RouteAttribute, RouteFlags, RouteMessage, RouteMetric, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use ringbeat_core::node::floating::RoutingEntry;
use ringbeat_policy::desired::{Route, RouteKind};

use super::rules::RuleList;
use crate::netstack::netlink::{Netlink, NetlinkError};
use crate::network::InterfaceTable;
use crate::sys::socket::interface_index;

/// `ip route` shows it as `proto 114`. Addresses are marked with the same number.
pub(super) const PROTOCOL: u8 = 0x72;
/// A list of the IPv6 routes is used for so long.
const LIST_AGE: Duration = Duration::from_secs(5);

/// Adds and deletes routes.
pub(super) struct RouteWriter {
    interfaces: InterfaceTable,
    listed: Option<(Instant, Vec<RouteMessage>)>,
}

impl RouteWriter {
    pub(super) const fn new(interfaces: InterfaceTable) -> Self {
        Self { interfaces, listed: None }
    }

    /// Adds the missing entries of an address, in their order. Returns the first failure.
    pub(super) fn add(
        &mut self,
        entries: &[(RoutingEntry, String)],
        netlink: &mut Netlink,
    ) -> Option<String> {
        let (mut failure, mut rules) = (None, RuleList::default());
        for (entry, text) in entries {
            match change(entry, true, &mut rules, &self.interfaces, netlink) {
                Ok(is_new) => drop(self.listed.take_if(|_| is_new)),
                Err(error) => drop(failure.get_or_insert_with(|| format!("cannot add {text}: {error}"))),
            }
        }
        failure
    }

    /// Finds an IPv6 route that the kernel has dropped as a duplicate of one of the host's, or has merged into that.
    pub(super) fn verify(&mut self, entries: &[(RoutingEntry, String)]) -> Option<String> {
        self.listed.take_if(|(at, _)| at.elapsed() > LIST_AGE);
        entries.iter().find_map(|(entry, text)| match entry {
            RoutingEntry::Route(route) if route.destination.is_ipv6() => {
                if self.listed.is_none() {
                    self.listed =
                        Some((Instant::now(), Netlink::routes(AddressFamily::Inet6, PROTOCOL.into()).ok()?));
                }
                let wanted = message_of(route, None);
                let is_there = self.listed.as_ref()?.1.iter().any(|found| is_same(&wanted, found));
                (!is_there).then(|| format!("{text} collides with another route; give it its own `metric`"))
            }
            _ => None,
        })
    }

    /// Returns whether the entry is gone.
    pub(super) fn delete(&mut self, entry: &RoutingEntry, netlink: &mut Netlink) -> bool {
        self.listed = None;
        change(entry, false, &mut RuleList::default(), &self.interfaces, netlink)
            .inspect_err(|error| tracing::warn!(?entry, error, "cannot delete a route"))
            .is_ok()
    }
}

/// Gateways are not compared, because the kernel lists several routes to one destination as one.
fn is_same(wanted: &RouteMessage, found: &RouteMessage) -> bool {
    use RouteAttribute::{Destination, PrefSource, Priority, Table};
    let mut compared = wanted
        .attributes
        .iter()
        .filter(|it| matches!(it, Table(_) | Destination(_) | PrefSource(_) | Priority(1..)));
    wanted.header.destination_prefix_length == found.header.destination_prefix_length
        && compared.all(|it| found.attributes.contains(it))
}

/// Adds or deletes an entry. Returns whether that has changed the routes.
fn change(
    entry: &RoutingEntry,
    is_added: bool,
    rules: &mut RuleList,
    interfaces: &InterfaceTable,
    netlink: &mut Netlink,
) -> Result<bool, String> {
    use RouteNetlinkMessage::{DelNeighbour, DelRoute, NewNeighbour, NewRoute};
    let interface = match entry {
        RoutingEntry::Mac(interface, _) => Some(interface.as_str()),
        RoutingEntry::Route(route) => route.interface.as_deref(),
        RoutingEntry::Rule(_) => None,
    };
    let ifindex = match interface.map(interface_index).transpose() {
        Ok(ifindex) => ifindex,
        Err(error) if is_added => return Err(error.to_string()),
        // Routes disappear with their interface.
        Err(_) => return Ok(false),
    };
    // A bridge ignores the unicast filter that a VLAN passes down, and would flood the frames to all its ports.
    if let RoutingEntry::Mac(_, mac) = entry
        && let Some((bridge, vlan)) = ifindex.and_then(|it| interfaces.snapshot().bridge_below(it))
    {
        let mut message = mac_message(*mac, Some(bridge));
        message.attributes.extend(vlan.map(NeighbourAttribute::Vlan));
        let (request, flags) = if is_added {
            (NewNeighbour(message), NLM_F_CREATE | NLM_F_REPLACE)
        } else {
            (DelNeighbour(message), 0)
        };
        if let Err(error) = netlink.exchange(request, NLM_F_ACK | flags, |_| Ok(())) {
            tracing::debug!(bridge, %error, "cannot change the bridge's entry for a virtual MAC address");
        }
    }
    let (request, flags, done_already) = match (entry, is_added) {
        // A bridge has learned the address from the previous holder.
        (RoutingEntry::Mac(_, mac), true) => {
            (NewNeighbour(mac_message(*mac, ifindex)), NLM_F_CREATE | NLM_F_REPLACE, libc::EEXIST)
        }
        (RoutingEntry::Mac(_, mac), false) => (DelNeighbour(mac_message(*mac, ifindex)), 0, libc::ENOENT),
        (RoutingEntry::Route(route), true) => {
            (NewRoute(message_of(route, ifindex)), NLM_F_CREATE, libc::EEXIST)
        }
        (RoutingEntry::Route(route), false) => (DelRoute(message_of(route, ifindex)), 0, libc::ESRCH),
        (RoutingEntry::Rule(rule), _) => {
            let result = if is_added { rules.add(rule, netlink) } else { RuleList::delete(rule, netlink) };
            return result.map(|()| false).map_err(|error| error.to_string());
        }
    };
    netlink.pace();
    match netlink.exchange(request, NLM_F_ACK | flags, |_| Ok(())) {
        Err(NetlinkError::Refused(error)) if error.raw_os_error() == Some(done_already) => Ok(false),
        result => result.map(|_| matches!(entry, RoutingEntry::Route(_))).map_err(|error| error.to_string()),
    }
}

/// As `bridge fdb add MAC dev INTERFACE self`, which sets the NIC's unicast filter.
fn mac_message(mac: [u8; 6], ifindex: Option<u32>) -> NeighbourMessage {
    let mut message = NeighbourMessage::default();
    let header = &mut message.header;
    (header.family, header.ifindex) = (AddressFamily::Bridge, ifindex.unwrap_or(0));
    (header.state, header.flags) = (NeighbourState::Permanent, NeighbourFlags::Own);
    message.attributes.push(NeighbourAttribute::LinkLayerAddress(mac.to_vec()));
    message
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
    header.flags.set(RouteFlags::OnLink, route.is_onlink);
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
