//! The kernel's notifications that addresses or interfaces have changed.

use std::collections::BTreeSet;
use std::io;
use std::os::fd::OwnedFd;

use rtnetlink::packet_core::NetlinkBuffer;
use rustix::io::Errno;
use rustix::net::netlink::SocketAddrNetlink;
use rustix::net::{RecvFlags, SocketFlags, bind, recv};
use tokio::io::unix::AsyncFd;

use super::netlink::route_socket;
use crate::network::changed_interfaces;

/// `struct nlmsghdr`.
const HEADER_BYTES: usize = 16;

/// The interfaces that notifications were about.
#[derive(Debug, Default)]
pub(super) struct LinkChanges {
    interfaces: BTreeSet<u32>,
    /// Notifications were lost, so any interface may have changed.
    is_incomplete: bool,
}

impl LinkChanges {
    pub(super) fn has(&self, ifindex: u32) -> bool {
        self.is_incomplete || self.interfaces.contains(&ifindex)
    }
}

/// A socket that receives them.
pub(super) struct Notes(AsyncFd<OwnedFd>);

impl Notes {
    /// Listens to these groups of rtnetlink(7).
    pub(super) fn listen(groups: u32) -> io::Result<Self> {
        let socket = route_socket(SocketFlags::CLOEXEC | SocketFlags::NONBLOCK)?;
        bind(&socket, &SocketAddrNetlink::new(0, groups))?;
        #[expect(
            deprecated,
            reason = "its successor is unsafe; our socket owns one descriptor for its whole life"
        )]
        let socket = AsyncFd::new(socket)?;
        Ok(Self(socket))
    }

    /// Waits for some, and takes all that are there.
    pub(super) async fn some(&self) -> LinkChanges {
        let Ok(mut ready) = self.0.readable().await else { std::future::pending().await };
        let (mut buffer, mut changes) = ([0; 8192], LinkChanges::default());
        loop {
            match recv(self.0.get_ref(), &mut buffer, RecvFlags::DONTWAIT) {
                // Each notification is a datagram of its own. Of a long one the beginning is enough.
                Ok((length, _)) => {
                    let message = &buffer[..length];
                    if length >= HEADER_BYTES
                        && NetlinkBuffer::new(message).message_type() == libc::RTM_NEWLINK
                    {
                        changes.interfaces.extend(changed_interfaces(message));
                    }
                }
                Err(Errno::NOBUFS) => changes.is_incomplete = true,
                Err(Errno::INTR) => {}
                Err(_) => break,
            }
        }
        ready.clear_ready();
        changes
    }
}
