//! Whether a link's interface carries other traffic, which XDP would slow down.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use std::{fs, thread};

use netlink_packet_core::NLM_F_ACK;
use netlink_packet_route::route::{RouteAttribute, RouteFlags, RouteMessage, RouteType};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use ringbeat_control::DatapathReason;
use ringbeat_policy::desired::is_link_local;

use super::interface::Interface;
use super::interfaces::Interfaces;
use crate::netstack::netlink::{Netlink, read};

/// An interface that shows no other use for so long is dedicated again.
const FORGET: Duration = Duration::from_secs(600);
/// Reserved addresses, which only a default route covers. They are looked up, and nothing is sent.
pub(super) const UNROUTED: [IpAddr; 2] =
    [IpAddr::V4(Ipv4Addr::new(240, 0, 0, 1)), IpAddr::V6(Ipv6Addr::new(0x4000, 0, 0, 0, 0, 0, 0, 1))];

/// What else uses the interface, as far as the snapshot shows. One address of each IP version is the link's own.
pub(super) fn other_use(interfaces: &Interfaces, port: &Interface) -> Option<DatapathReason> {
    let addresses = interfaces
        .addresses
        .iter()
        .filter(|(net, ifindex)| *ifindex == port.ifindex && !is_link_local(net.addr()));
    let count = |is_ipv4: bool| addresses.clone().filter(|(net, _)| net.addr().is_ipv4() == is_ipv4).count();
    if !matches!(port.kind.as_str(), "" | "veth") {
        Some(DatapathReason::StackedDevice)
    } else if interfaces.all.iter().any(|it| it.parent == Some(port.ifindex)) {
        Some(DatapathReason::UpperDevice)
    } else {
        (count(true) > 1 || count(false) > 1).then_some(DatapathReason::OtherAddress)
    }
}

/// Asks for one route, because a router may have a million. The kernel applies its rules and VRFs.
pub(super) fn has_default_route(ifindex: u32, own: Option<IpAddr>) -> bool {
    let Ok(mut netlink) = Netlink::open() else { return false };
    let mut is_found = false;
    for target in UNROUTED {
        let mut request = RouteMessage::default();
        request.header.address_family =
            if target.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
        request.header.flags = RouteFlags::FibMatch;
        request.attributes.extend([RouteAttribute::Destination(target.into()), RouteAttribute::Oif(ifindex)]);
        // With a source, IPv6 would take the interface as a hint only.
        request.attributes.extend(
            own.filter(|own| own.is_ipv4() && target.is_ipv4()).map(|own| RouteAttribute::Source(own.into())),
        );
        // An error means that there is no route.
        let _ = netlink.exchange(RouteNetlinkMessage::GetRoute(request), NLM_F_ACK, |bytes| {
            is_found |= matches!(read(bytes)?, RouteNetlinkMessage::NewRoute(it) if it.header.kind == RouteType::Unicast);
            Ok(())
        });
    }
    is_found
}

/// The empty file `shared-link-ID` in the state directory.
///
/// A floating IP of the cluster configuration, or a route from DHCP or a routing daemon, appears only after the start. By then XDP
/// is attached or the NIC is tuned, and undoing that may reset the link. The file lets the next start know.
pub(super) struct SharedMark {
    path: PathBuf,
    /// While the file exists: when other traffic was last seen.
    seen: Option<Instant>,
}

impl SharedMark {
    pub(super) fn read(state: &Path, link: u8) -> Self {
        let path: PathBuf = state.join(format!("shared-link-{link}"));
        Self { seen: path.exists().then(Instant::now), path }
    }

    pub(super) const fn is_set(&self) -> bool {
        self.seen.is_some()
    }

    pub(super) fn update(&mut self, is_shared: bool, is_needed: bool) {
        let was_set: bool = self.is_set();
        self.seen.take_if(|at| at.elapsed() > FORGET);
        if is_shared && (was_set || is_needed) {
            self.seen = Some(Instant::now());
        }
        if was_set != self.is_set() {
            // A disk that hangs must not stop the network thread. A failure only costs the hint.
            let path: PathBuf = self.path.clone();
            let _ = thread::Builder::new()
                .spawn(move || if was_set { fs::remove_file(path) } else { fs::write(path, "") });
        }
    }
}
