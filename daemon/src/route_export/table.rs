//! The exported routes in the kernel. They are blackhole routes, which need no interface; no packet is routed by their table.

use std::collections::BTreeSet;
use std::net::IpAddr;

use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_EXCL};
use netlink_packet_route::route::{RouteAddress, RouteAttribute, RouteMessage, RouteProtocol, RouteType};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};

use crate::netstack::netlink::{Netlink, NetlinkError, read};

/// Not the daemon's 114, so that neither process takes the other's routes for its own.
const PROTOCOL: u8 = 115;

/// An address and its metric.
type HostRoute = (IpAddr, u32);

pub(super) struct ExportTable {
    netlink: Netlink,
    table: u32,
    routes: BTreeSet<HostRoute>,
}

impl ExportTable {
    /// Takes over the routes that an earlier process has left.
    pub(super) fn open(table: u32) -> Result<Self, NetlinkError> {
        let (mut netlink, mut routes) = (Netlink::open()?, BTreeSet::new());
        netlink.exchange(RouteNetlinkMessage::GetRoute(RouteMessage::default()), NLM_F_DUMP, |bytes| {
            // A route that cannot be parsed is another program's.
            if let Ok(RouteNetlinkMessage::NewRoute(route)) = read(bytes)
                && route.header.protocol == RouteProtocol::from(PROTOCOL)
                && route.attributes.contains(&RouteAttribute::Table(table))
            {
                routes.extend(host_route(&route));
            }
            Ok(())
        })?;
        Ok(Self { netlink, table, routes })
    }

    /// Leaves routes to exactly these addresses. Only new ones get `metric`: a holder that waits to be fenced must not outbid
    /// its successor. Returns the new ones.
    pub(super) fn set(
        &mut self,
        addresses: &BTreeSet<IpAddr>,
        metric: u32,
    ) -> Result<Vec<IpAddr>, NetlinkError> {
        let mut added: Vec<IpAddr> = Vec::new();
        let closed: Vec<_> = self.routes.iter().filter(|it| !addresses.contains(&it.0)).copied().collect();
        for route in closed {
            self.change(route, false)?;
            self.routes.remove(&route);
            tracing::info!(address = %route.0, "route withdrawn");
        }
        for &address in addresses {
            if self.routes.range((address, 0)..=(address, u32::MAX)).next().is_none() {
                self.change((address, metric), true)?;
                self.routes.insert((address, metric));
                tracing::info!(%address, metric, "route exported");
                added.push(address);
            }
        }
        Ok(added)
    }

    /// The exported addresses that have this metric.
    pub(super) fn with_metric(&self, wanted: u32) -> impl Iterator<Item = IpAddr> {
        self.routes.iter().filter(move |(_, metric)| *metric == wanted).map(|(address, _)| *address)
    }

    /// Gives an exported address a lower metric, without a gap.
    pub(super) fn lower(&mut self, address: IpAddr, metric: u32) -> Result<(), NetlinkError> {
        if let Some(&former) = self.routes.range((address, metric + 1)..=(address, u32::MAX)).next() {
            self.change((address, metric), true)?;
            self.routes.insert((address, metric));
            self.change(former, false)?;
            self.routes.remove(&former);
        }
        Ok(())
    }

    /// Adds the routes that another program has deleted.
    pub(super) fn repair(&mut self) -> Result<(), NetlinkError> {
        self.routes.clone().into_iter().try_for_each(|route| self.change(route, true))
    }

    fn change(&mut self, (address, metric): HostRoute, is_added: bool) -> Result<(), NetlinkError> {
        let mut message = RouteMessage::default();
        let header = &mut message.header;
        (header.address_family, header.destination_prefix_length) =
            if address.is_ipv4() { (AddressFamily::Inet, 32) } else { (AddressFamily::Inet6, 128) };
        (header.protocol, header.kind) = (RouteProtocol::from(PROTOCOL), RouteType::BlackHole);
        message.attributes.extend([
            RouteAttribute::Table(self.table),
            RouteAttribute::Destination(address.into()),
            RouteAttribute::Priority(metric),
        ]);
        let (request, flags, done_already) = if is_added {
            (RouteNetlinkMessage::NewRoute(message), NLM_F_CREATE | NLM_F_EXCL, libc::EEXIST)
        } else {
            (RouteNetlinkMessage::DelRoute(message), 0, libc::ESRCH)
        };
        match self.netlink.exchange(request, NLM_F_ACK | flags, |_| Ok(())) {
            Err(NetlinkError::Refused(error)) if error.raw_os_error() == Some(done_already) => Ok(()),
            result => result.map(drop),
        }
    }
}

fn host_route(route: &RouteMessage) -> Option<HostRoute> {
    let (mut address, mut metric) = (None, None);
    for attribute in &route.attributes {
        match attribute {
            RouteAttribute::Destination(RouteAddress::Inet(it)) => address = Some(IpAddr::V4(*it)),
            RouteAttribute::Destination(RouteAddress::Inet6(it)) => address = Some(IpAddr::V6(*it)),
            RouteAttribute::Priority(it) => metric = Some(*it),
            _ => {}
        }
    }
    address.zip(metric)
}
