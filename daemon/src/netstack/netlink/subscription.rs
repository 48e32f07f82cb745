//! The kernel's notifications that interfaces, addresses or tc filters have changed.

use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd, RawFd};

use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{RecvFlags, SocketFlags, bind, recv};

/// RTMGRP_LINK of linux/rtnetlink.h.
pub const GROUP_LINK: u32 = 1;
/// RTMGRP_TC.
pub const GROUP_TC: u32 = 8;
/// RTMGRP_IPV4_IFADDR and RTMGRP_IPV6_IFADDR.
pub const GROUPS_ADDRESS: u32 = 0x10 | 0x100;

/// A socket that receives them.
pub struct Subscription(OwnedFd);

impl Subscription {
    /// Subscribes to these groups of rtnetlink(7).
    pub fn new(groups: u32) -> io::Result<Self> {
        let socket = super::route_socket(SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
        bind(&socket, &SocketAddrNetlink::new(0, groups))?;
        Ok(Self(socket))
    }

    /// Readable when something has changed.
    pub fn fd(&self) -> BorrowedFd<'_> {
        self.0.as_fd()
    }

    /// Passes the beginning of each waiting notification to `each`, and none where some were lost.
    pub fn read(&self, mut each: impl FnMut(Option<&[u8]>)) {
        let mut buffer = [0; 8192];
        loop {
            match recv(&self.0, &mut buffer, RecvFlags::DONTWAIT) {
                Ok((length, _)) => each(Some(&buffer[..length])),
                Err(Errno::NOBUFS) => each(None),
                Err(Errno::INTR) => {}
                Err(_) => return,
            }
        }
    }

    /// Discards the waiting notifications, and returns whether there were any.
    pub fn drain(&self) -> bool {
        let mut has_changed = false;
        self.read(|_| has_changed = true);
        has_changed
    }
}

impl AsRawFd for Subscription {
    fn as_raw_fd(&self) -> RawFd {
        self.0.as_raw_fd()
    }
}
