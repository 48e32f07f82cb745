//! The kernel's notifications that addresses or interfaces have changed.

use std::collections::BTreeSet;
use std::io;

use netlink_packet_core::NetlinkBuffer;
use tokio::io::unix::AsyncFd;

use crate::netstack::netlink::Subscription;
use crate::network::changed_interfaces;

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
pub(super) struct Notes(AsyncFd<Subscription>);

impl Notes {
    /// Listens to these groups of rtnetlink(7).
    pub(super) fn listen(groups: u32) -> io::Result<Self> {
        let socket = Subscription::new(groups)?;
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
        let mut changes = LinkChanges::default();
        self.0.get_ref().read(|message| match message.map(NetlinkBuffer::new) {
            Some(Ok(message)) if message.message_type() == libc::RTM_NEWLINK => {
                changes.interfaces.extend(changed_interfaces(message.into_inner()));
            }
            Some(Ok(_)) => {}
            // Cut short, or lost.
            Some(Err(_)) | None => changes.is_incomplete = true,
        });
        ready.clear_ready();
        changes
    }
}
