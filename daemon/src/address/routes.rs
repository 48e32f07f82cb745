//! Labels and routes of floating IPs. A route is present while this node holds an address that lists it.
//!
//! Routes are added and deleted with Ringbeat's protocol number, so the kernel never deletes an equal route of the host.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;

use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE};
use netlink_packet_route::route::{
    RouteAttribute, RouteFlags, RouteMessage, RouteMetric, RouteProtocol, RouteScope, RouteType,
};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use ringbeat_core::policy::desired::{Desired, Kind, Route, RouteKind};

use crate::netlink::{Netlink, NetlinkError};
use crate::sys::socket::interface_index;

/// `ip route` shows it as `proto 114`. Addresses are marked with the same number.
const PROTOCOL: u8 = 0x72;

/// The optional parameters of the `address` resources of a cluster configuration.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressOptions {
    labels: BTreeMap<IpAddr, String>,
    /// Each route with its text.
    routes: BTreeMap<IpAddr, Vec<(Route, String)>>,
    /// The addresses with `reset_connections`.
    pub(super) resetting: BTreeSet<IpAddr>,
}

impl AddressOptions {
    /// Leaves out what this version cannot parse.
    pub fn of(desired: &Desired) -> Self {
        let mut options = Self::default();
        let resources = desired.resources.iter().map(|resource| desired.whole(resource));
        for resource in resources.filter(|it| it.kind == Some(Kind::Address)) {
            let Some(address) = resource.address() else { continue };
            if let Some(label) = resource.parameters.get("label").and_then(|label| label.text()) {
                options.labels.insert(address, label.to_owned());
            }
            if resource.flag("reset_connections") {
                options.resetting.insert(address);
            }
            if let Some(routes) = resource.parameters.get("routes") {
                let parsed = routes.list().iter().filter_map(|text| Some((text.parse().ok()?, text.clone())));
                options.routes.insert(address, parsed.collect());
            }
        }
        options
    }
}

/// Keeps the kernel's routes in line with the addresses that are held.
#[derive(Default)]
pub(super) struct RouteKeeper {
    options: AddressOptions,
    /// Routes that may be in the kernel: added by this daemon, or left by a former one.
    present: BTreeSet<Route>,
    /// Routes whose failure was logged.
    failing: BTreeSet<Route>,
}

impl RouteKeeper {
    /// [`Self::remove_unwanted`] must follow.
    pub(super) fn configure(&mut self, options: AddressOptions) {
        let known: BTreeSet<&Route> = self.options.routes.values().flatten().map(|it| &it.0).collect();
        let routes = options.routes.values().flatten().map(|it| &it.0);
        self.present.extend(routes.filter(|route| !known.contains(route)).cloned());
        self.options = options;
    }

    pub(super) fn label(&self, address: IpAddr) -> Option<&str> {
        self.options.labels.get(&address).map(String::as_str)
    }

    /// Adds the missing routes of an address, in their order. A failure is logged once, and retried by the next call.
    pub(super) fn add(&mut self, address: IpAddr, netlink: &mut Netlink) {
        for (route, text) in self.options.routes.get(&address).into_iter().flatten() {
            self.present.insert(route.clone());
            match change(route, true, netlink) {
                Ok(()) => drop(self.failing.remove(route)),
                Err(error) if self.failing.insert(route.clone()) => {
                    tracing::warn!(%address, route = text, error, "cannot add a route; retrying every second");
                }
                Err(_) => {}
            }
        }
    }

    /// Deletes the routes that none of the `held` addresses lists.
    pub(super) fn remove_unwanted(&mut self, held: impl Iterator<Item = IpAddr>, netlink: &mut Netlink) {
        if self.present.is_empty() {
            return;
        }
        let lists = held.filter_map(|address| self.options.routes.get(&address));
        let wanted: BTreeSet<&Route> = lists.flatten().map(|it| &it.0).collect();
        self.failing.retain(|route| wanted.contains(route));
        self.present.retain(|route| {
            wanted.contains(route)
                || change(route, false, netlink)
                    .inspect_err(|error| tracing::warn!(?route, error, "cannot delete a route"))
                    .is_err()
        });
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
