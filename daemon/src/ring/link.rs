//! One link of the ring: its socket, and frames in batches.
//!
//! One UDP socket, beside that of the heartbeats. A message is sealed once and lies once in the buffer, whoever is to have it.
//! Runs of frames of one length go to the kernel in one system call (UDP_SEGMENT). `quinn-udp` takes many in one, and
//! forbids fragments: what is too long for the path to a peer goes there in parts, each a frame of its own.
//!
//! Where a multicast group is configured, what goes to several goes to that once; who does not get it gets a frame of its own.
//!
//! Deliberately not here: which link a message takes (`links`), and how long a frame a path carries (`ringbeat_cluster::path`).

use std::io::{self, IoSliceMut};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, SocketAddrV6};
use std::os::fd::{AsFd, BorrowedFd};

use bytes::BytesMut;
use quinn_udp::{BATCH_SIZE, RecvMeta, UdpSockRef, UdpSocketState};
use ringbeat_cluster::limits::PATH_FLOOR;
use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::path::{self, Group, PART_HEAD, Parts, Path, Probe, Purpose};
use ringbeat_cluster::slab::Slab;
use ringbeat_common::limits::NODES_MAX;
use ringbeat_control::RingLink;
use socket2::{Domain, InterfaceIndexOrAddress, Protocol, SockAddr, Socket, Type};

use super::seal::{OVERHEAD, Sealer};
use crate::sys::clock::boot_ns;
use crate::sys::socket::{interface_mtu, interface_name, send_segments};

/// Bytes that a socket keeps for a thread that is late, and before they leave.
pub(super) const SOCKET_BYTES: usize = 4 << 20;
/// Before a datagram, over IPv4 and over IPv6.
const HEADERS: [usize; 2] = [20 + 8, 40 + 8];
/// The kernel joins datagrams up to this size.
const RECEIVE_BYTES: usize = 65_535;
/// Bytes that the kernel takes in one call, with all headers.
const RUN_BYTES: usize = 60_000;
/// What is tried at the most on a link without an interface of its own.
const ROUTED_MTU: usize = 1500;

/// A link, as it is opened.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct LinkSpec {
    /// Its id.
    pub(super) id: u8,
    /// The link with the highest is taken first.
    pub(super) priority: u8,
    /// Its interface; 0: the routing table chooses.
    pub(super) ifindex: u32,
    /// No datagram is longer than this, with its headers.
    pub(super) netmtu: usize,
    /// Its multicast group and how far that goes, if it has one.
    pub(super) group: Option<(IpAddr, u32)>,
    /// This node's address and port.
    pub(super) own: SocketAddr,
    /// The others' slots and addresses.
    pub(super) peers: Vec<(u8, IpAddr)>,
}

/// What was counted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    /// Frames that left, one for each that they went to.
    pub(super) sent: u64,
    /// Frames that came.
    pub(super) received: u64,
    /// Frames that the kernel did not take.
    pub(super) refused: u64,
}

/// A way to all peers at once.
struct Multicast {
    address: SocketAddr,
    group: Group,
}

/// A way to a peer.
struct Peer {
    address: SocketAddr,
    path: Path,
}

/// Room for what comes, used by all links in turn.
pub(super) struct Inbox {
    buffer: Vec<u8>,
    slab: Slab,
}

impl Inbox {
    pub(super) fn new() -> Self {
        Self { buffer: vec![0; RECEIVE_BYTES * BATCH_SIZE], slab: Slab::default() }
    }
}

/// The link.
pub(super) struct Link {
    pub(super) id: u8,
    pub(super) spec: LinkSpec,
    headers: usize,
    socket: Socket,
    state: UdpSocketState,
    /// Frames in one run.
    segments_max: usize,
    peers: Vec<Option<Peer>>,
    multicast: Option<Multicast>,
    /// With a group the socket has no address of its own, and says it with each frame.
    source: Option<IpAddr>,
    /// The longest message that a frame of the interface has room for.
    ceiling: usize,
    /// The kernel has refused a frame: its interface may carry shorter ones now.
    is_refused: bool,
    parts: Parts,
    /// The number of the last message in parts. It begins with the time: a daemon that goes on for this one begins later.
    number: u64,
    /// Frames one after the other, and where each peer's are.
    buffer: Vec<u8>,
    ends: Vec<usize>,
    queues: Vec<Vec<u32>>,
    /// Those that go to the group.
    to_group: Vec<u32>,
    waiting: u64,
    /// Something has come.
    pub(super) is_ready: bool,
    pub(super) counts: Counts,
}

impl Link {
    pub(super) fn open(spec: &LinkSpec) -> io::Result<Self> {
        let socket = Socket::new(Domain::for_address(spec.own), Type::DGRAM, Some(Protocol::UDP))?;
        socket.set_nonblocking(true)?;
        socket.bind_device_by_index_v4(std::num::NonZero::new(spec.ifindex))?;
        // More than an ordinary process may have, where this one may.
        if rustix::net::sockopt::set_socket_recv_buffer_size_force(&socket, SOCKET_BYTES).is_err() {
            let _ = socket.set_recv_buffer_size(SOCKET_BYTES);
        }
        crate::netstack::sockets::set_send_buffer(&socket, SOCKET_BYTES);
        crate::netstack::sockets::prioritize(&socket, spec.own.ip());
        if spec.own.is_ipv6() {
            socket.set_only_v6(true)?;
        }
        let multicast = spec.group.map(|(group, ttl)| {
            join(&socket, group, ttl, spec.ifindex)?;
            let address = in_scope(group, spec.own.port(), spec.ifindex);
            Ok::<_, io::Error>(Multicast { address, group: Group::default() })
        });
        // A link without an interface, such as a mesh, may have no route for the group. It uses unicast then.
        let multicast = multicast.filter(|joined| joined.is_ok() || spec.ifindex != 0).transpose()?;
        let any =
            if spec.own.is_ipv4() { Ipv4Addr::UNSPECIFIED.into() } else { Ipv6Addr::UNSPECIFIED.into() };
        let own = if multicast.is_some() { any } else { spec.own.ip() };
        socket.bind(&SockAddr::from(scoped(own, spec.own.port(), spec.ifindex)))?;
        // Lets it send while the address is briefly gone: the kernel does not look for a source in a VRF's table.
        let _ = socket.set_ip_transparent_v4(true);
        let state = UdpSocketState::new(UdpSockRef::from(&socket))?;
        let headers = HEADERS[usize::from(spec.own.is_ipv6())];
        let ceiling = ceiling(spec, headers)?;
        let mut peers: Vec<Option<Peer>> = (0..NODES_MAX).map(|_| None).collect();
        for (slot, ip) in &spec.peers {
            let address = scoped(*ip, spec.own.port(), spec.ifindex);
            peers[usize::from(*slot) % NODES_MAX] = Some(Peer { address, path: Path::new(ceiling) });
        }
        Ok(Self {
            id: spec.id,
            spec: spec.clone(),
            headers,
            socket,
            segments_max: state.max_gso_segments(),
            state,
            peers,
            source: multicast.is_some().then_some(spec.own.ip()),
            multicast,
            ceiling,
            is_refused: false,
            parts: Parts::default(),
            number: boot_ns(),
            buffer: Vec::new(),
            ends: vec![0],
            queues: vec![Vec::new(); NODES_MAX],
            to_group: Vec::new(),
            waiting: 0,
            is_ready: false,
            counts: Counts::default(),
        })
    }

    /// Takes other peers, priority and MTU without closing the socket; false if `spec` needs another socket.
    pub(super) fn adapt(&mut self, spec: &LinkSpec, now_ns: u64) -> bool {
        if (spec.ifindex, spec.group, spec.own) != (self.spec.ifindex, self.spec.group, self.spec.own) {
            return false;
        }
        for (slot, peer) in self.peers.iter_mut().enumerate() {
            let ip = spec.peers.iter().find(|(at, _)| usize::from(*at) == slot).map(|(_, ip)| *ip);
            let address = ip.map(|ip| scoped(ip, spec.own.port(), spec.ifindex));
            if peer.as_ref().map(|peer| peer.address) != address {
                *peer = address.map(|address| Peer { address, path: Path::new(self.ceiling) });
            }
        }
        if std::mem::replace(&mut self.spec, spec.clone()).netmtu != spec.netmtu {
            self.look(now_ns);
        }
        true
    }

    pub(super) fn fd(&self) -> BorrowedFd<'_> {
        self.socket.as_fd()
    }

    /// The longest message that a frame of the interface has room for.
    pub(super) const fn ceiling(&self) -> usize {
        self.ceiling
    }

    /// The longest that goes to this slot in one frame.
    pub(super) fn size_to(&self, slot: u8) -> Option<usize> {
        self.peers[usize::from(slot) % NODES_MAX].as_ref().map(|peer| peer.path.size())
    }

    /// How it is, with these peers.
    pub(super) fn report(&self, heard: u64) -> RingLink {
        let size = bits(heard).filter_map(|slot| self.size_to(slot)).min().unwrap_or(self.ceiling);
        let deaf = self.multicast.as_ref().map_or(0, |multicast| heard & !multicast.group.hears());
        RingLink {
            link: self.id,
            priority: self.spec.priority,
            mtu: (size + OVERHEAD + self.headers) as u64,
            mcastaddr: self.multicast.as_ref().map(|multicast| multicast.address.ip().to_string()),
            without_multicast: bits(deaf).map(|slot| slot + 1).collect(),
        }
    }

    fn path(&mut self, slot: u8) -> Option<&mut Path> {
        self.peers[usize::from(slot) % NODES_MAX].as_mut().map(|peer| &mut peer.path)
    }

    /// Puts a message on its way to these slots, in parts where it is too long. Gives when the first of their paths is to be
    /// looked at.
    pub(super) fn send(&mut self, to: u64, message: &[u8], sealer: &mut Sealer) -> u64 {
        let (mut whole, mut least, mut due_ns) = (0, usize::MAX, u64::MAX);
        for slot in bits(to) {
            let Some(path) = self.path(slot) else { continue };
            if path.size() >= message.len() {
                whole |= 1 << slot;
                path.used(message.len());
            } else {
                least = least.min(path.size());
                path.used(path.size());
            }
            due_ns = due_ns.min(path.due_ns());
        }
        if whole != 0 {
            due_ns = due_ns.min(self.put_to_all(whole, message, sealer));
        }
        if least != usize::MAX {
            let each = least.max(PATH_FLOOR) - PART_HEAD;
            let count = message.len().div_ceil(each) as u8;
            self.number += 1;
            for (index, part) in message.chunks(each).enumerate() {
                let head = path::part_head(self.number, index as u8, count);
                self.put(to & !whole, &[&head, part], sealer);
            }
        }
        due_ns
    }

    /// Puts a frame on its way: one for all who get what is sent to the group, and its own for each of the others.
    fn put_to_all(&mut self, to: u64, message: &[u8], sealer: &mut Sealer) -> u64 {
        let mut alone = to;
        let mut due_ns = u64::MAX;
        if let Some(multicast) = &mut self.multicast
            && (to & multicast.group.hears()).count_ones() > 1
        {
            alone &= !multicast.group.hears();
            multicast.group.used();
            due_ns = multicast.group.due_ns();
        }
        let number = self.put(alone, &[message], sealer);
        if alone != to {
            self.to_group.push(number);
        }
        due_ns
    }

    /// Seals a frame and puts it on its way. Gives its number in the buffer.
    fn put(&mut self, to: u64, message: &[&[u8]], sealer: &mut Sealer) -> u32 {
        let length = OVERHEAD + message.iter().map(|piece| piece.len()).sum::<usize>();
        if self.buffer.len() + length > SOCKET_BYTES {
            self.flush();
        }
        let number = (self.ends.len() - 1) as u32;
        sealer.seal(self.id, message, &mut self.buffer);
        self.ends.push(self.buffer.len());
        for slot in bits(to) {
            self.queues[usize::from(slot)].push(number);
        }
        self.waiting |= to;
        number
    }

    /// Takes an opened message of a peer; gives what is the ring's.
    pub(super) fn hear(
        &mut self,
        from: u8,
        bytes: bytes::Bytes,
        sealer: &mut Sealer,
        now_ns: u64,
    ) -> Option<bytes::Bytes> {
        match path::read(bytes) {
            path::Heard::Ring(bytes) => return Some(bytes),
            path::Heard::Part { number, index, count, bytes } => {
                return self.parts.take(from, number, index, count, bytes);
            }
            path::Heard::Probe { purpose, number, length } => {
                self.put(1 << from, &[&path::answer(purpose, number, length)], sealer);
            }
            path::Heard::Answer { purpose: Purpose::Length, number, length } => {
                if let Some(path) = self.path(from) {
                    path.answered(number, length, now_ns);
                }
            }
            path::Heard::Answer { purpose, number, length: _ } => {
                if let Some(multicast) = &mut self.multicast {
                    multicast.group.answered(from, number, purpose == Purpose::Group);
                }
            }
            path::Heard::Nothing => {}
        }
        None
    }

    /// Another life of a peer begins.
    pub(super) fn forget(&mut self, slot: u8) {
        self.parts.forget(slot);
    }

    /// These peers are heard again.
    pub(super) fn are_back(&mut self, slots: u64, now_ns: u64) {
        for slot in bits(slots) {
            if let Some(path) = self.path(slot) {
                path.search(now_ns);
            }
        }
        if let Some(multicast) = self.multicast.as_mut().filter(|_| slots != 0) {
            multicast.group.search(slots, now_ns);
        }
    }

    /// Who gets what is sent to the group.
    pub(super) fn reached(&self) -> u64 {
        self.multicast.as_ref().map_or(0, |multicast| multicast.group.hears())
    }

    /// Tries what is to be tried of the paths to these slots. Gives when the next one is due.
    pub(super) fn try_paths(&mut self, to: u64, sealer: &mut Sealer, now_ns: u64) -> u64 {
        let mut due_ns = self.try_group(to, sealer, now_ns);
        for slot in bits(to) {
            let Some(path) = self.path(slot) else { continue };
            let probe = path.poll(now_ns);
            due_ns = due_ns.min(path.due_ns());
            if let Some(Probe { number, length }) = probe {
                let mut bytes = Vec::new();
                path::probe(Purpose::Length, number, length, &mut bytes);
                self.put(1 << slot, &[&bytes], sealer);
                // Not in one run with what comes behind it: the two are to have fates of their own.
                self.flush();
                path::probe(Purpose::Length, number, 0, &mut bytes);
                self.put(1 << slot, &[&bytes], sealer);
            }
        }
        due_ns
    }

    /// Asks who gets what is sent to the group.
    fn try_group(&mut self, peers: u64, sealer: &mut Sealer, now_ns: u64) -> u64 {
        let Some(multicast) = &mut self.multicast else { return u64::MAX };
        let number = multicast.group.poll(peers, now_ns);
        let due_ns = multicast.group.due_ns();
        if let Some(number) = number {
            let mut bytes = Vec::new();
            path::probe(Purpose::Group, number, 0, &mut bytes);
            let frame = self.put(0, &[&bytes], sealer);
            self.to_group.push(frame);
            path::probe(Purpose::Alone, number, 0, &mut bytes);
            self.put(peers, &[&bytes], sealer);
        }
        due_ns
    }

    /// Looks at the interface, which may carry other frames than before; whether it does.
    pub(super) fn look(&mut self, now_ns: u64) -> bool {
        self.is_refused = false;
        // One that is not there now has the MTU that it had.
        let Ok(ceiling) = ceiling(&self.spec, self.headers) else { return false };
        if ceiling == self.ceiling {
            return false;
        }
        tracing::info!(
            link = self.id,
            was = self.ceiling,
            is = ceiling,
            "the ring's maximum frame size changed"
        );
        self.ceiling = ceiling;
        self.peers.iter_mut().flatten().for_each(|peer| peer.path.set_ceiling(ceiling, now_ns));
        self.segments_max = self.state.max_gso_segments();
        true
    }

    /// Whether a frame was refused since the last look.
    pub(super) const fn is_refused(&self) -> bool {
        self.is_refused
    }

    /// Takes what has come, so many datagrams or a few more.
    pub(super) fn receive(&mut self, most: usize, inbox: &mut Inbox, mut take: impl FnMut(u8, BytesMut)) {
        let mut taken = 0;
        loop {
            let mut chunks = inbox.buffer.chunks_mut(RECEIVE_BYTES);
            let mut pieces: [IoSliceMut<'_>; BATCH_SIZE] =
                std::array::from_fn(|_| IoSliceMut::new(chunks.next().unwrap_or_default()));
            let mut metas = [RecvMeta::default(); BATCH_SIZE];
            let received = self.state.recv(UdpSockRef::from(&self.socket), &mut pieces, &mut metas);
            let Ok(count) = received else { break };
            for (meta, piece) in metas.iter().zip(&pieces).take(count) {
                // An empty one has no pieces, and is one all the same.
                taken += usize::from(meta.len == 0);
                for datagram in piece[..meta.len.min(piece.len())].chunks(meta.stride.max(1)) {
                    taken += 1;
                    inbox.slab.room(datagram.len()).extend_from_slice(datagram);
                    take(self.id, inbox.slab.cut_mut());
                }
            }
            if taken >= most || count < BATCH_SIZE {
                break;
            }
        }
        self.counts.received += taken as u64;
    }

    /// Lets go of all that was put on its way.
    pub(super) fn flush(&mut self) {
        // The group first: a token that goes to one of them follows the packets that it tells of.
        if let Some(to) = self.multicast.as_ref().map(|multicast| multicast.address) {
            let mut queue = std::mem::take(&mut self.to_group);
            self.transmit_all(to, &queue);
            queue.clear();
            self.to_group = queue;
        }
        for slot in bits(std::mem::take(&mut self.waiting)) {
            let mut queue = std::mem::take(&mut self.queues[usize::from(slot)]);
            if let Some(to) = self.peers[usize::from(slot)].as_ref().map(|peer| peer.address) {
                self.transmit_all(to, &queue);
            }
            queue.clear();
            self.queues[usize::from(slot)] = queue;
        }
        self.buffer.clear();
        self.ends.truncate(1);
    }

    fn transmit_all(&mut self, to: SocketAddr, mut queue: &[u32]) {
        while let [first, ..] = *queue {
            let run = self.run(queue);
            self.transmit(to, first, run);
            queue = &queue[run..];
        }
    }

    fn span(&self, number: u32) -> (usize, usize) {
        let at = number as usize;
        (self.ends[at], self.ends[at + 1])
    }

    /// How many of these lie side by side, all of one length but the last, which may be shorter.
    fn run(&self, queue: &[u32]) -> usize {
        let (begin, end) = self.span(queue[0]);
        let length = end - begin;
        let most = self.segments_max.min(RUN_BYTES / length.max(1)).max(1);
        let mut run = 1;
        while run < most.min(queue.len()) && queue[run] == queue[run - 1] + 1 {
            let (begin, end) = self.span(queue[run]);
            if end - begin > length {
                break;
            }
            run += 1;
            if end - begin < length {
                break;
            }
        }
        run
    }

    fn transmit(&mut self, destination: SocketAddr, first: u32, run: usize) {
        if crate::plane::silence::is_on() {
            return;
        }
        let (begin, end) = self.span(first);
        let (_, last) = self.span(first + run as u32 - 1);
        match send_segments(&self.socket, destination, self.source, &self.buffer[begin..last], end - begin) {
            Ok(()) => self.counts.sent += run as u64,
            Err(error) => {
                // The ring asks for what is missing.
                self.counts.refused += run as u64;
                // The device cannot segment, or its MTU has shrunk.
                if run > 1 && matches!(error.raw_os_error(), Some(libc::EIO | libc::EINVAL)) {
                    self.segments_max = 1;
                }
                self.is_refused |= matches!(error.raw_os_error(), Some(libc::EMSGSIZE | libc::EINVAL));
                tracing::trace!(link = self.id, %error, "cannot send ring frames");
            }
        }
    }
}

/// The longest message that a frame of this interface has room for.
fn ceiling(spec: &LinkSpec, headers: usize) -> io::Result<usize> {
    let mtu = match spec.ifindex {
        0 => ROUTED_MTU,
        ifindex => interface_mtu(&interface_name(ifindex).ok_or(rustix::io::Errno::NODEV)?)?,
    };
    Ok(mtu.min(spec.netmtu).min(RUN_BYTES).saturating_sub(headers + OVERHEAD))
}

/// Gets what is sent to the group on this interface, and sends to it no further than that.
fn join(socket: &Socket, group: IpAddr, ttl: u32, ifindex: u32) -> io::Result<()> {
    match group {
        IpAddr::V4(group) => {
            socket.join_multicast_v4_n(&group, &InterfaceIndexOrAddress::Index(ifindex))?;
            socket.set_multicast_loop_v4(false)?;
            socket.set_multicast_ttl_v4(ttl)
        }
        IpAddr::V6(group) => {
            socket.join_multicast_v6(&group, ifindex)?;
            socket.set_multicast_loop_v6(false)?;
            socket.set_multicast_hops_v6(ttl)
        }
    }
}

fn scoped(ip: IpAddr, port: u16, ifindex: u32) -> SocketAddr {
    match ip {
        IpAddr::V6(link_local) if link_local.is_unicast_link_local() => in_scope(ip, port, ifindex),
        ip => SocketAddr::new(ip, port),
    }
}

/// An address that means something on this interface only.
fn in_scope(ip: IpAddr, port: u16, ifindex: u32) -> SocketAddr {
    match ip {
        IpAddr::V6(ip) => SocketAddrV6::new(ip, port, 0, ifindex).into(),
        IpAddr::V4(ip) => SocketAddr::from((ip, port)),
    }
}
