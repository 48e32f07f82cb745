//! Socket options that no crate names, and batches of datagrams.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::{AsRawFd, BorrowedFd};

use socket2::{MsgHdr, SockAddr, Socket};

/// SO_NO_CHECK: UDP over IPv4 without a checksum (RFC 768: zero means none).
pub fn no_checksum(socket: BorrowedFd<'_>) -> io::Result<()> {
    enable(socket, libc::SOL_SOCKET, libc::SO_NO_CHECK)
}

/// In a group of `SO_REUSEPORT`, steers datagrams that begin with `magic` and have 1 at `flag_at` to the second socket, and others to the first.
pub fn steer_flagged(socket: BorrowedFd<'_>, magic: [u8; 4], flag_at: u32) -> io::Result<()> {
    use libc::{BPF_ABS, BPF_B, BPF_JEQ, BPF_JMP, BPF_LD, BPF_RET, BPF_W};
    let mut code = [
        (BPF_LD | BPF_W | BPF_ABS, 0, 0),
        (BPF_JMP | BPF_JEQ, u32::from_be_bytes(magic), 3),
        (BPF_LD | BPF_B | BPF_ABS, flag_at, 0),
        (BPF_JMP | BPF_JEQ, 1, 1),
        (BPF_RET, 1, 0),
        (BPF_RET, 0, 0),
    ]
    .map(|(code, k, jf)| libc::sock_filter { code: code as u16, jt: 0, jf, k });
    let program = libc::sock_fprog { len: code.len() as u16, filter: code.as_mut_ptr() };
    set_option(socket, libc::SOL_SOCKET, libc::SO_ATTACH_REUSEPORT_CBPF, &program)
}

/// Has the kernel filter a netlink dump by the fields of its request.
pub fn filter_dumps(socket: BorrowedFd<'_>) -> io::Result<()> {
    enable(socket, libc::SOL_NETLINK, libc::NETLINK_GET_STRICT_CHK)
}

/// The supplementary groups that the peer of a Unix socket had when it connected.
pub fn peer_groups(socket: BorrowedFd<'_>) -> io::Result<Vec<libc::gid_t>> {
    let mut groups: Vec<libc::gid_t> = Vec::new();
    loop {
        let mut bytes = size_of_val(groups.as_slice()) as libc::socklen_t;
        // SAFETY: a valid descriptor, and a buffer of `bytes` bytes.
        let result = unsafe {
            libc::getsockopt(
                socket.as_raw_fd(),
                libc::SOL_SOCKET,
                libc::SO_PEERGROUPS,
                groups.as_mut_ptr().cast(),
                &raw mut bytes,
            )
        };
        match io::Error::last_os_error() {
            _ if result == 0 => return Ok(groups),
            // The kernel has set the size that it needs.
            error if error.raw_os_error() == Some(libc::ERANGE) => {
                groups.resize(bytes as usize / size_of::<libc::gid_t>(), 0)
            }
            error => return Err(error),
        }
    }
}

fn enable(socket: BorrowedFd<'_>, level: libc::c_int, option: libc::c_int) -> io::Result<()> {
    set_option::<libc::c_int>(socket, level, option, &1)
}

fn set_option<T>(
    socket: BorrowedFd<'_>,
    level: libc::c_int,
    option: libc::c_int,
    value: &T,
) -> io::Result<()> {
    // SAFETY: a valid descriptor and a value of the size that is said.
    let set = unsafe {
        libc::setsockopt(
            socket.as_raw_fd(),
            level,
            option,
            std::ptr::from_ref(value).cast(),
            size_of::<T>() as libc::socklen_t,
        )
    };
    if set == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// Datagrams that leave together. It keeps its room, so that a real-time thread asks no heap for any.
pub struct Batch<const N: usize> {
    to: Vec<SockAddr>,
    bytes: Vec<[u8; N]>,
    pieces: Vec<libc::iovec>,
    messages: Vec<libc::mmsghdr>,
}

impl<const N: usize> Batch<N> {
    /// Room for so many; more make more room.
    pub fn new(count: usize) -> Self {
        Self {
            to: Vec::with_capacity(count),
            bytes: Vec::with_capacity(count),
            pieces: Vec::with_capacity(count),
            messages: Vec::with_capacity(count),
        }
    }

    /// One more.
    pub fn push(&mut self, to: SocketAddr, bytes: [u8; N]) {
        self.to.push(SockAddr::from(to));
        self.bytes.push(bytes);
    }

    /// Sends all in as few system calls as may be, and forgets them; each one that the kernel refuses is told and passed
    /// over.
    pub fn send(&mut self, socket: BorrowedFd<'_>, refused: impl FnMut(io::Error)) {
        let piece = |bytes: &[u8; N]| libc::iovec { iov_base: bytes.as_ptr().cast_mut().cast(), iov_len: N };
        self.pieces.extend(self.bytes.iter().map(piece));
        let message = |(to, piece): (&SockAddr, &mut libc::iovec)| {
            // SAFETY: all zeros is a valid header: no name, no pieces, no control.
            let mut message: libc::mmsghdr = unsafe { std::mem::zeroed() };
            message.msg_hdr.msg_name = to.as_ptr().cast_mut().cast();
            message.msg_hdr.msg_namelen = to.len();
            message.msg_hdr.msg_iov = piece;
            message.msg_hdr.msg_iovlen = 1;
            message
        };
        self.messages.extend(self.to.iter().zip(&mut self.pieces).map(message));
        send_all(socket, &mut self.messages, refused);
        self.messages.clear();
        self.pieces.clear();
        self.to.clear();
        self.bytes.clear();
    }
}

/// The headers' pointers must be good.
fn send_all(socket: BorrowedFd<'_>, messages: &mut [libc::mmsghdr], mut refused: impl FnMut(io::Error)) {
    let mut sent = 0;
    while sent < messages.len() {
        let left = &mut messages[sent..];
        // SAFETY: `left` and all that it points to, which `Batch::send` holds, live until the call is over; the kernel
        // reads them.
        let done = unsafe {
            libc::sendmmsg(
                socket.as_raw_fd(),
                left.as_mut_ptr(),
                left.len() as libc::c_uint,
                libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL,
            )
        };
        match usize::try_from(done) {
            Ok(0) => return,
            Ok(done) => sent += done,
            Err(_) => {
                // The first of those left was refused.
                refused(io::Error::last_os_error());
                sent += 1;
            }
        }
    }
}

/// Sends `bytes` as datagrams of `segment` bytes. Unlike `quinn-udp`, this leaves the socket's DSCP and priority in force.
pub fn send_segments(
    socket: &Socket,
    to: SocketAddr,
    from: Option<IpAddr>,
    bytes: &[u8],
    segment: usize,
) -> io::Result<()> {
    let (mut control, mut length) = ([0u8; 64], 0);
    // A `cmsghdr` and its data.
    let mut push = |level: libc::c_int, kind: libc::c_int, data: &[&[u8]]| {
        let size: usize = size_of::<libc::cmsghdr>() + data.iter().map(|it| it.len()).sum::<usize>();
        for part in [&size.to_ne_bytes()[..], &level.to_ne_bytes(), &kind.to_ne_bytes()].iter().chain(data) {
            control[length..length + part.len()].copy_from_slice(part);
            length += part.len();
        }
        length = length.next_multiple_of(size_of::<usize>());
    };
    if segment < bytes.len() {
        push(libc::SOL_UDP, libc::UDP_SEGMENT, &[&(segment as u16).to_ne_bytes()]);
    }
    match from {
        Some(IpAddr::V4(from)) => {
            push(libc::IPPROTO_IP, libc::IP_PKTINFO, &[&[0; 4], &from.octets(), &[0; 4]])
        }
        Some(IpAddr::V6(from)) => push(libc::IPPROTO_IPV6, libc::IPV6_PKTINFO, &[&from.octets(), &[0; 4]]),
        None => {}
    }
    let (to, buffers) = (SockAddr::from(to), [io::IoSlice::new(bytes)]);
    socket
        .sendmsg(&MsgHdr::new().with_addr(&to).with_buffers(&buffers).with_control(&control[..length]), 0)
        .map(drop)
}

/// The name of an interface's driver, as `ethtool --driver` prints it.
pub fn interface_driver(interface: &str) -> io::Result<String> {
    driver_text(interface, 4)
}

/// The address of its device, which that command prints as `bus-info`.
pub fn interface_bus(interface: &str) -> io::Result<String> {
    driver_text(interface, 100)
}

fn driver_text(interface: &str, offset: usize) -> io::Result<String> {
    const ETHTOOL_GDRVINFO: u32 = 3;
    // `struct ethtool_drvinfo`: the command, then texts of 32 bytes.
    let mut info = [0u8; 196];
    info[..4].copy_from_slice(&ETHTOOL_GDRVINFO.to_ne_bytes());
    ask_interface_with(interface, libc::SIOCETHTOOL, &mut info)?;
    Ok(info[offset..offset + 32]
        .iter()
        .take_while(|byte| **byte != 0)
        .map(|byte| char::from(*byte))
        .collect())
}

/// The flags of an interface (netdevice(7)), in the network namespace that we are in; /sys may show another one.
pub fn interface_flags(interface: &str) -> io::Result<i32> {
    let request = ask_interface(interface, libc::SIOCGIFFLAGS)?;
    // SAFETY: the call has just written this member.
    Ok(i32::from(unsafe { request.ifr_ifru.ifru_flags }))
}

/// The type of an interface (ARPHRD of linux/if_arp.h). Unlike netlink, this does not wait for the RTNL lock.
pub fn interface_type(interface: &str) -> io::Result<u16> {
    let request = ask_interface(interface, libc::SIOCGIFHWADDR)?;
    // SAFETY: the call has just written this member.
    Ok(unsafe { request.ifr_ifru.ifru_hwaddr.sa_family })
}

/// The longest packet that an interface carries, in bytes, its Ethernet header not counted.
pub fn interface_mtu(interface: &str) -> io::Result<usize> {
    let request = ask_interface(interface, libc::SIOCGIFMTU)?;
    // SAFETY: the call has just written this member.
    let mtu = unsafe { request.ifr_ifru.ifru_mtu };
    usize::try_from(mtu).map_err(|_| io::ErrorKind::InvalidData.into())
}

/// Whether an interface carries Ethernet frames, and is not the loopback.
pub fn is_ethernet(interface: &str) -> io::Result<bool> {
    let request = ask_interface(interface, libc::SIOCGIFHWADDR)?;
    // SAFETY: the call has just written this member.
    Ok(unsafe { request.ifr_ifru.ifru_hwaddr }.sa_family == libc::ARPHRD_ETHER)
}

/// Names and indices of all interfaces that carry Ethernet frames.
pub fn ethernet_interfaces() -> io::Result<Vec<(String, u32)>> {
    // SAFETY: no arguments; the list is freed below.
    let list = unsafe { libc::if_nameindex() };
    if list.is_null() {
        return Err(io::Error::last_os_error());
    }
    let mut all = Vec::new();
    let mut at = list;
    // SAFETY: the list ends with an index of 0 (if_nameindex(3)), and its names with a zero.
    unsafe {
        while (*at).if_index != 0 {
            let name = std::ffi::CStr::from_ptr((*at).if_name).to_string_lossy().into_owned();
            all.push((name, (*at).if_index));
            at = at.add(1);
        }
        libc::if_freenameindex(list);
    }
    let mut ethernet = Vec::new();
    for (name, ifindex) in all {
        match is_ethernet(&name) {
            Ok(true) => ethernet.push((name, ifindex)),
            Ok(false) => {}
            // One that goes meanwhile carries nothing.
            Err(error) if error.raw_os_error() == Some(libc::ENODEV) => {}
            Err(error) => return Err(error),
        }
    }
    Ok(ethernet)
}

/// Whether an interface has this number now.
pub fn is_interface(ifindex: u32) -> bool {
    interface_name(ifindex).is_some()
}

/// The name of the interface with this number, if there is one.
pub fn interface_name(ifindex: u32) -> Option<String> {
    let mut name = [0; libc::IF_NAMESIZE];
    // SAFETY: room for the longest name, which is terminated where it is given.
    unsafe {
        let name = libc::if_indextoname(ifindex, name.as_mut_ptr());
        (!name.is_null()).then(|| std::ffi::CStr::from_ptr(name).to_string_lossy().into_owned())
    }
}

/// One of the requests of netdevice(7) that fill in a value.
fn ask_interface(interface: &str, what: libc::c_ulong) -> io::Result<libc::ifreq> {
    ask_interface_with(interface, what, &mut [])
}

/// `data` has the size that the request expects at `ifr_data`.
fn ask_interface_with(interface: &str, what: libc::c_ulong, data: &mut [u8]) -> io::Result<libc::ifreq> {
    let socket = rustix::net::socket_with(
        rustix::net::AddressFamily::INET,
        rustix::net::SocketType::DGRAM,
        rustix::net::SocketFlags::CLOEXEC,
        None,
    )?;
    // SAFETY: all zeros is a valid request.
    let mut request: libc::ifreq = unsafe { std::mem::zeroed() };
    request.ifr_ifru.ifru_data = data.as_mut_ptr().cast();
    if interface.len() >= request.ifr_name.len() {
        return Err(io::ErrorKind::InvalidInput.into());
    }
    for (to, byte) in request.ifr_name.iter_mut().zip(interface.bytes()) {
        *to = libc::c_char::from_ne_bytes(byte.to_ne_bytes());
    }
    // SAFETY: a valid descriptor and a request with a terminated name.
    if unsafe { libc::ioctl(socket.as_raw_fd(), what, &raw mut request) } != 0 {
        return Err(io::Error::last_os_error());
    }
    Ok(request)
}

/// Moves the calling thread into a new, empty network namespace.
pub fn leave_network() -> io::Result<()> {
    // SAFETY: no memory is passed, and the table of descriptors stays shared.
    if unsafe { libc::unshare(libc::CLONE_NEWNET) } == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

/// The index of an interface.
pub fn interface_index(interface: &str) -> io::Result<u32> {
    let name = std::ffi::CString::new(interface)?;
    // SAFETY: a terminated string.
    match unsafe { libc::if_nametoindex(name.as_ptr()) } {
        0 => Err(io::Error::last_os_error()),
        index => Ok(index),
    }
}
