//! The default gateways of the interfaces, which the floating IPs probe.

use std::collections::BTreeMap;
use std::net::IpAddr;

use netlink_packet_core::NLM_F_ACK;
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use ringbeat_core::node::floating::CLIENT_NETWORKS_MAX;
use ringbeat_policy::desired::is_link_local;

use super::interfaces::Interfaces;
use super::sharing::UNROUTED;
use crate::netstack::netlink::{Netlink, read};

/// By interface. A host with containers has many interfaces, and few of those have an address.
pub(super) fn default_gateways(interfaces: &Interfaces) -> BTreeMap<u32, Vec<IpAddr>> {
    let mut sources: BTreeMap<(u32, bool), IpAddr> = BTreeMap::new();
    for (network, ifindex) in interfaces.addresses.iter().filter(|(it, _)| !is_link_local(it.addr())) {
        sources.entry((*ifindex, network.addr().is_ipv6())).or_insert(network.addr());
    }
    let is_ethernet =
        |ifindex: u32| interfaces.by_index(ifindex).is_some_and(|it| it.is_ethernet && !it.is_local);
    let sources = sources.into_iter().filter(|((ifindex, _), _)| is_ethernet(*ifindex));

    let mut gateways: BTreeMap<u32, Vec<IpAddr>> = BTreeMap::new();
    let Ok(mut netlink) = Netlink::open() else { return gateways };
    for ((ifindex, _), source) in sources.take(2 * CLIENT_NETWORKS_MAX) {
        gateways.entry(ifindex).or_default().extend(default_gateway(&mut netlink, ifindex, source));
    }
    gateways
}

/// Asks for one route, because a router may have a million. The kernel applies its rules and VRFs.
fn default_gateway(netlink: &mut Netlink, ifindex: u32, source: IpAddr) -> Option<IpAddr> {
    let mut request = RouteMessage::default();
    request.header.address_family = if source.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
    let target = UNROUTED[usize::from(source.is_ipv6())];
    request.attributes.extend([RouteAttribute::Destination(target.into()), RouteAttribute::Oif(ifindex)]);
    // With a source, IPv6 would take the interface as a hint only.
    request.attributes.extend(source.is_ipv4().then(|| RouteAttribute::Source(source.into())));
    let mut gateway = None;
    let take = |bytes: &[u8]| {
        if let RouteNetlinkMessage::NewRoute(route) = read(bytes)? {
            gateway = route.attributes.into_iter().find_map(|attribute| match attribute {
                RouteAttribute::Gateway(RouteAddress::Inet(address)) => Some(IpAddr::V4(address)),
                RouteAttribute::Gateway(RouteAddress::Inet6(address)) => Some(IpAddr::V6(address)),
                _ => None,
            });
        }
        Ok(())
    };
    // An error means that there is no route.
    netlink.exchange(RouteNetlinkMessage::GetRoute(request), NLM_F_ACK, take).ok()?;
    gateway
}
