//! Requests to the kernel's routing socket (rtnetlink(7)), one at a time, each with its answer.
//!
//! The kernel answers within the call that asks, so nothing is waited for. An answer that does not come, or comes cut
//! short, is an error and never an empty answer: what is not known to be gone counts as there.

mod attributes;
mod ethtool;
mod subscription;

use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd as _, OwnedFd};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use ipnet::Ipv4Net;
use libc::{NLMSG_DONE, NLMSG_ERROR, NLMSG_NOOP};
use netlink_packet_core::{
    DefaultNla, Emitable as _, NLM_F_ACK, NLM_F_CREATE, NLM_F_DUMP, NLM_F_DUMP_INTR, NLM_F_EXCL,
    NLM_F_REPLACE, NLM_F_REQUEST, NetlinkBuffer, NetlinkMessage, NetlinkPayload,
};
use netlink_packet_route::address::{
    AddressAttribute, AddressCacheInfo, AddressFlags, AddressHeaderFlags, AddressMessage, AddressProtocol,
};
use netlink_packet_route::link::{LinkAttribute, LinkFlags, LinkMessage};
use netlink_packet_route::route::{RouteAttribute, RouteMessage, RouteProtocol};
use netlink_packet_route::rule::RuleMessage;
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use rustix::io::Errno;
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{RecvFlags, SendFlags, SocketFlags, SocketType, recv, send, socket_with};
use thiserror::Error;

pub(crate) use self::attributes::Attributes;
pub(crate) use self::ethtool::{Ethtool, Queues};
pub use self::subscription::{GROUP_LINK, GROUP_TC, GROUPS_ADDRESS, Subscription};

/// The largest datagram that the kernel makes of a dump.
const DATAGRAM_BYTES: usize = 64 * 1024;
/// How long an answer may take.
const PATIENCE: Duration = Duration::from_secs(1);
/// A dump that a change has interrupted is made anew, so often.
const DUMPS_MAX: usize = 8;

/// The protocol (IFA_PROTO) that marks an address as added by Ringbeat. `ip -d address` shows it as `proto 0x72`.
const MARK: AddressProtocol = AddressProtocol::Other(0x72);
/// Kernels before 5.18 do not store that, and get this metric as the mark. It ranks the prefix route behind the host's.
const MARK_METRIC: u32 = 0x7262;
static MARK_ATTRIBUTE: LazyLock<AddressAttribute> = LazyLock::new(|| {
    if crate::sys::old_kernel::is_before([5, 18]) {
        AddressAttribute::RoutePriority(MARK_METRIC)
    } else {
        AddressAttribute::Protocol(MARK)
    }
});
/// A long series of changes pauses this often: the main loop has the same real-time priority, and RLIMIT_RTTIME counts.
const BURST: Duration = Duration::from_millis(4);
const BURST_PAUSE: Duration = Duration::from_micros(100);
/// IFLA_AF_SPEC and IFLA_INET_CONF of linux/if_link.h, and IPV4_DEVCONF_PROMOTE_SECONDARIES of linux/ip.h.
const IFLA_AF_SPEC: u16 = 26;
const IFLA_INET_CONF: u16 = 1;
const PROMOTE_SECONDARIES: u16 = 20;

/// Why a request was not carried out.
#[derive(Debug, Error)]
pub enum NetlinkError {
    /// The kernel says no.
    #[error("{0}")]
    Refused(io::Error),
    /// There was no answer, or none that can be read.
    #[error("no valid netlink reply: {0}")]
    Unanswered(String),
    /// There is no netlink.
    #[error("cannot use netlink: {0}")]
    Gone(io::Error),
}

/// An address on an interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    /// The address.
    pub address: IpAddr,
    /// The length of its prefix there, whatever the configuration says.
    pub prefix_len: u8,
    /// The interface.
    pub ifindex: u32,
    /// It has the mark of addresses that Ringbeat has added.
    pub is_marked: bool,
    /// An earlier IPv4 address of the interface is in the same subnet.
    pub is_secondary: bool,
    /// What the kernel knows it by.
    names: Vec<AddressAttribute>,
}

impl Found {
    /// The own address of a message: the local one, where that has a peer besides.
    pub fn of(message: &AddressMessage) -> Option<Self> {
        let names = message.attributes.iter().filter(|attribute| {
            matches!(attribute, AddressAttribute::Local(_) | AddressAttribute::Address(_))
        });
        let names: Vec<_> = names.cloned().collect();
        let local = names.iter().find_map(|name| match name {
            AddressAttribute::Local(address) => Some(*address),
            _ => None,
        });
        let address = local.or_else(|| {
            names.iter().find_map(|name| match name {
                AddressAttribute::Address(address) => Some(*address),
                _ => None,
            })
        })?;
        let (prefix_len, ifindex) = (message.header.prefix_len, message.header.index);
        let is_marked = message.attributes.contains(&MARK_ATTRIBUTE);
        let is_secondary = message.header.flags.contains(AddressHeaderFlags::Secondary);
        Some(Self { address, prefix_len, ifindex, is_marked, is_secondary, names })
    }
}

/// A socket for requests.
pub struct Netlink {
    socket: Option<OwnedFd>,
    sequence: u32,
    buffer: Vec<u8>,
    /// When the present series of changes began, and when its last one did.
    burst: (Instant, Instant),
}

impl Netlink {
    /// Opens one.
    pub fn open() -> Result<Self, NetlinkError> {
        let socket = Some(requests().map_err(NetlinkError::Gone)?);
        Ok(Self {
            socket,
            sequence: 0,
            buffer: vec![0; DATAGRAM_BYTES],
            burst: (Instant::now(), Instant::now()),
        })
    }

    /// All addresses of all interfaces.
    pub fn addresses(&mut self) -> Result<Vec<Found>, NetlinkError> {
        let mut found = Vec::new();
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            found.extend(self.addresses_of(family)?);
        }
        Ok(found)
    }

    fn addresses_of(&mut self, family: AddressFamily) -> Result<Vec<Found>, NetlinkError> {
        for _ in 0..DUMPS_MAX {
            let mut message = AddressMessage::default();
            message.header.family = family;
            let mut found = Vec::new();
            let whole = self.exchange(RouteNetlinkMessage::GetAddress(message), NLM_F_DUMP, |bytes| {
                // Without a module of its own a family is answered with all others.
                if let RouteNetlinkMessage::NewAddress(message) = read(bytes)?
                    && message.header.family == family
                {
                    found.extend(Found::of(&message));
                }
                Ok(())
            })?;
            if whole {
                return Ok(found);
            }
        }
        Err(NetlinkError::Unanswered(format!(
            "the addresses changed during each of {DUMPS_MAX} attempts to list them"
        )))
    }

    /// The routes with this protocol. The kernel leaves out the others, of which a router may have a great many.
    pub fn routes(family: AddressFamily, protocol: RouteProtocol) -> Result<Vec<RouteMessage>, NetlinkError> {
        let (mut netlink, mut request, mut found) = (Self::open()?, RouteMessage::default(), Vec::new());
        netlink
            .socket
            .iter()
            .try_for_each(|it| crate::sys::socket::filter_dumps(it.as_fd()))
            .map_err(NetlinkError::Gone)?;
        (request.header.address_family, request.header.protocol) = (family, protocol);
        netlink.exchange(RouteNetlinkMessage::GetRoute(request), NLM_F_DUMP, |bytes| {
            if let RouteNetlinkMessage::NewRoute(route) = read(bytes)? {
                found.push(route);
            }
            Ok(())
        })?;
        Ok(found)
    }

    /// Whether any route leaves by an interface, beside those that the kernel adds by itself.
    pub(crate) fn has_routes(ifindex: u32) -> Result<bool, NetlinkError> {
        let (mut netlink, mut is_found) = (Self::open()?, false);
        if let Some(socket) = &netlink.socket {
            crate::sys::socket::filter_dumps(socket.as_fd()).map_err(NetlinkError::Gone)?;
        }
        for family in [AddressFamily::Inet, AddressFamily::Inet6] {
            let mut request = RouteMessage::default();
            request.header.address_family = family;
            request.attributes.push(RouteAttribute::Oif(ifindex));
            netlink.exchange(RouteNetlinkMessage::GetRoute(request), NLM_F_DUMP, |bytes| {
                is_found |= matches!(read(bytes)?, RouteNetlinkMessage::NewRoute(route) if route.header.protocol != RouteProtocol::Kernel);
                Ok(())
            })?;
        }
        Ok(is_found)
    }

    /// Brings an interface up, or takes it down.
    pub(crate) fn set_up(&mut self, ifindex: u32, is_up: bool) -> Result<(), NetlinkError> {
        let mut message = LinkMessage::default();
        (message.header.index, message.header.change_mask) = (ifindex, LinkFlags::Up);
        message.header.flags = if is_up { LinkFlags::Up } else { LinkFlags::empty() };
        self.exchange(RouteNetlinkMessage::SetLink(message), NLM_F_ACK, |_| Ok(())).map(drop)
    }

    /// Whether the kernel reaches an address without a gateway.
    pub fn is_on_link(address: IpAddr) -> bool {
        Self::route_to(address).is_some_and(|route| {
            !route.attributes.iter().any(|attribute| matches!(attribute, RouteAttribute::Gateway(_)))
        })
    }

    /// The interface by which a packet to this address would leave.
    pub fn interface_towards(address: IpAddr) -> Option<u32> {
        Self::route_to(address)?.attributes.iter().find_map(|attribute| match attribute {
            RouteAttribute::Oif(ifindex) => Some(*ifindex),
            _ => None,
        })
    }

    fn route_to(address: IpAddr) -> Option<RouteMessage> {
        let mut request = RouteMessage::default();
        request.header.address_family =
            if address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
        request.header.destination_prefix_length = if address.is_ipv4() { 32 } else { 128 };
        request.attributes.push(RouteAttribute::Destination(address.into()));
        let mut found: Option<RouteMessage> = None;
        let take = |bytes: &[u8]| {
            if let RouteNetlinkMessage::NewRoute(route) = read(bytes)? {
                found = Some(route);
            }
            Ok(())
        };
        Self::open().ok()?.exchange(RouteNetlinkMessage::GetRoute(request), NLM_F_ACK, take).ok()?;
        found
    }

    /// The routing rules of all families, except those that cannot be parsed.
    pub fn rules(&mut self) -> Result<Vec<RuleMessage>, NetlinkError> {
        let mut found = Vec::new();
        self.pace();
        self.exchange(RouteNetlinkMessage::GetRule(RuleMessage::default()), NLM_F_DUMP, |bytes| {
            if let Ok(RouteNetlinkMessage::NewRule(rule)) = read(bytes) {
                found.push(rule);
            }
            Ok(())
        })?;
        Ok(found)
    }

    /// Puts a marked address on an interface. One that is there already is updated if `replaces`, and else refused with EEXIST.
    pub fn add(
        &mut self,
        address: IpAddr,
        prefix_len: u8,
        ifindex: u32,
        replaces: bool,
        label: Option<&str>,
    ) -> Result<(), NetlinkError> {
        self.pace();
        let mut message = AddressMessage::default();
        message.header.index = ifindex;
        message.header.prefix_len = prefix_len;
        message.attributes.extend([AddressAttribute::Address(address), AddressAttribute::Local(address)]);
        match address {
            IpAddr::V4(address) => {
                message.header.family = AddressFamily::Inet;
                // Networks of one or two addresses have no broadcast address (RFC 3021).
                let network = Ipv4Net::new(address, prefix_len).ok().filter(|_| prefix_len < 31);
                message.attributes.extend(network.map(|it| AddressAttribute::Broadcast(it.broadcast())));
            }
            IpAddr::V6(_) => {
                message.header.family = AddressFamily::Inet6;
                // Detection of duplicates takes a second, in which the address does not answer.
                message.attributes.push(AddressAttribute::Flags(AddressFlags::NoDad));
                // A deprecated address is not chosen as the source of new connections (RFC 6724, section 5, rule 3).
                let mut lifetimes = AddressCacheInfo::default();
                (lifetimes.ifa_preferred, lifetimes.ifa_valid) = (0, u32::MAX);
                message.attributes.push(AddressAttribute::CacheInfo(lifetimes));
            }
        }
        message.attributes.push(MARK_ATTRIBUTE.clone());
        message.attributes.extend(label.map(|label| AddressAttribute::Label(label.to_owned())));
        let flags = NLM_F_ACK | NLM_F_CREATE | if replaces { NLM_F_REPLACE } else { NLM_F_EXCL };
        self.exchange(RouteNetlinkMessage::NewAddress(message), flags, |_| Ok(())).map(drop)
    }

    /// Takes an address off, exactly as it was found.
    pub fn remove(&mut self, found: &Found) -> Result<(), NetlinkError> {
        self.pace();
        let mut message = AddressMessage::default();
        message.header.family =
            if found.address.is_ipv4() { AddressFamily::Inet } else { AddressFamily::Inet6 };
        (message.header.prefix_len, message.header.index) = (found.prefix_len, found.ifindex);
        message.attributes.clone_from(&found.names);
        self.exchange(RouteNetlinkMessage::DelAddress(message), NLM_F_ACK, |_| Ok(())).map(drop)
    }

    pub(crate) fn pace(&mut self) {
        let (now, (began, last)) = (Instant::now(), self.burst);
        self.burst = (if now > last + BURST { now } else { began }, now);
        if now > self.burst.0 + BURST {
            std::thread::sleep(BURST_PAUSE);
            self.burst.0 = Instant::now();
        }
    }

    /// Sets the sysctl `promote_secondaries` of an interface.
    pub fn promote_secondaries(&mut self, ifindex: u32, is_on: bool) -> Result<(), NetlinkError> {
        let nest = |kind: u16, value: &[u8]| {
            [&(4 + value.len() as u16).to_ne_bytes(), &kind.to_ne_bytes(), value].concat()
        };
        let setting = nest(IFLA_INET_CONF, &nest(PROMOTE_SECONDARIES, &u32::from(is_on).to_ne_bytes()));
        let mut message = LinkMessage::default();
        message.header.index = ifindex;
        let family = DefaultNla::new(IFLA_AF_SPEC, nest(libc::AF_INET as u16, &setting));
        message.attributes.push(LinkAttribute::Other(family));
        self.exchange(RouteNetlinkMessage::SetLink(message), NLM_F_ACK, |_| Ok(())).map(drop)
    }

    /// Asks, and hands every message of the answer to `take`. False if a change has interrupted the dump.
    pub(crate) fn exchange(
        &mut self,
        message: RouteNetlinkMessage,
        flags: u16,
        mut take: impl FnMut(&[u8]) -> Result<(), NetlinkError>,
    ) -> Result<bool, NetlinkError> {
        self.exchange_with(message, flags, &mut take)
    }

    /// Not generic, so that it is compiled once and not for each caller.
    fn exchange_with(
        &mut self,
        message: RouteNetlinkMessage,
        flags: u16,
        take: &mut dyn FnMut(&[u8]) -> Result<(), NetlinkError>,
    ) -> Result<bool, NetlinkError> {
        let socket = match self.socket.take() {
            Some(socket) => socket,
            // The last one was left in the middle of an answer.
            None => requests().map_err(NetlinkError::Gone)?,
        };
        self.sequence = self.sequence.wrapping_add(1);
        let mut request = NetlinkMessage::from(message);
        (request.header.flags, request.header.sequence_number) = (NLM_F_REQUEST | flags, self.sequence);
        let mut bytes = Vec::new();
        request.emit(&mut bytes).map_err(|error| NetlinkError::Refused(io::Error::other(error)))?;
        let unanswered = |error: Errno| NetlinkError::Unanswered(io::Error::from(error).to_string());
        send(&socket, &bytes, SendFlags::empty()).map_err(unanswered)?;
        let answered = answer(&socket, self.sequence, &mut self.buffer, take);
        if !matches!(answered, Err(NetlinkError::Unanswered(_))) {
            self.socket = Some(socket);
        }
        answered
    }
}

/// Reads datagrams until the answer is whole.
fn answer(
    socket: &OwnedFd,
    sequence: u32,
    buffer: &mut [u8],
    mut take: impl FnMut(&[u8]) -> Result<(), NetlinkError>,
) -> Result<bool, NetlinkError> {
    let cut_short = || NetlinkError::Unanswered("truncated message".to_owned());
    let mut whole = true;
    loop {
        let (length, sent) = match recv(socket, &mut *buffer, RecvFlags::TRUNC) {
            Ok(taken) => taken,
            Err(Errno::INTR) => continue,
            Err(error) => return Err(NetlinkError::Unanswered(io::Error::from(error).to_string())),
        };
        if length == 0 || sent > length {
            return Err(cut_short());
        }
        let mut rest = &buffer[..length];
        while !rest.is_empty() {
            let message = NetlinkBuffer::new(rest).map_err(|_| cut_short())?;
            let (length, flags, payload) = (message.length() as usize, message.flags(), message.payload());
            let code = payload.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code));
            if message.sequence_number() == sequence {
                whole &= flags & NLM_F_DUMP_INTR == 0;
                match message.message_type().into() {
                    NLMSG_ERROR | NLMSG_DONE if code < 0 => {
                        return Err(NetlinkError::Refused(io::Error::from_raw_os_error(-code)));
                    }
                    NLMSG_ERROR | NLMSG_DONE => return Ok(whole),
                    NLMSG_NOOP => {}
                    _ => take(&rest[..length])?,
                }
            }
            // Each begins at a multiple of four.
            rest = rest.get(length.next_multiple_of(4)..).unwrap_or_default();
        }
    }
}

pub(crate) fn read(bytes: &[u8]) -> Result<RouteNetlinkMessage, NetlinkError> {
    match NetlinkMessage::deserialize(bytes).map(|message| message.payload) {
        Ok(NetlinkPayload::InnerMessage(message)) => Ok(message),
        Ok(_) => Err(NetlinkError::Unanswered("unexpected message type".to_owned())),
        Err(error) => Err(NetlinkError::Unanswered(error.to_string())),
    }
}

fn requests() -> io::Result<OwnedFd> {
    let socket = route_socket(SocketFlags::CLOEXEC)?;
    set_socket_timeout(&socket, Timeout::Recv, Some(PATIENCE))?;
    Ok(socket)
}

fn route_socket(flags: SocketFlags) -> io::Result<OwnedFd> {
    // NETLINK_ROUTE is protocol 0.
    Ok(socket_with(rustix::net::AddressFamily::NETLINK, SocketType::RAW, flags, None)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    impl Found {
        pub(crate) fn at(address: &str, ifindex: u32, is_marked: bool) -> Self {
            let network: ipnet::IpNet = address.parse().expect("an address");
            let (address, prefix_len) = (network.addr(), network.prefix_len());
            Self { address, prefix_len, ifindex, is_marked, is_secondary: false, names: Vec::new() }
        }
    }

    impl Netlink {
        /// One whose next request is not answered.
        pub(crate) fn deaf() -> Self {
            Self { socket: Some(wire().0), ..Self::open().expect("netlink") }
        }
    }

    #[test]
    fn the_loopback_interface_is_known() {
        let mut netlink = Netlink::open().expect("netlink");
        let found = netlink.addresses().expect("a dump");
        let lo = found.iter().find(|found| found.address.is_loopback()).expect("an address of lo");
        assert_eq!((lo.address, lo.prefix_len), (IpAddr::from([127, 0, 0, 1]), 8));
    }

    #[test]
    fn what_the_kernel_refuses_is_no_silence() {
        let mut netlink = Netlink::open().expect("netlink");
        let mut message = LinkMessage::default();
        message.header.index = i32::MAX as u32;
        let refused = netlink
            .exchange(RouteNetlinkMessage::GetLink(message), NLM_F_ACK, |_| Ok(()))
            .expect_err("there is no such interface");
        let NetlinkError::Refused(error) = refused else { panic!("{refused}") };
        assert_eq!(error.raw_os_error(), Some(libc::ENODEV));
        assert!(!netlink.addresses().expect("the next request").is_empty());
    }

    /// Two ends of a wire, instead of the kernel's.
    fn wire() -> (OwnedFd, OwnedFd) {
        let family = rustix::net::AddressFamily::UNIX;
        rustix::net::socketpair(family, SocketType::DGRAM, SocketFlags::CLOEXEC, None).expect("two sockets")
    }

    #[test]
    fn silence_is_an_error() {
        let mut netlink = Netlink::deaf();
        assert!(matches!(netlink.addresses(), Err(NetlinkError::Unanswered(_))));
        assert!(!netlink.addresses().expect("by a new socket").is_empty());
    }

    #[test]
    fn an_answer_cut_short_is_an_error() {
        let (ours, theirs) = wire();
        let mut buffer = [0; 32];
        for datagram in [&[0; 64][..], &[40, 0, 0, 0, 3, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0], &[0; 3]] {
            send(&theirs, datagram, SendFlags::empty()).expect("a datagram");
            let answered = answer(&ours, 1, &mut buffer, |_| Ok(()));
            assert!(matches!(answered, Err(NetlinkError::Unanswered(_))), "{answered:?}");
        }
    }
}
