//! `reset_connections`: the new holder of a floating IP resets the TCP connections of the previous one.
//!
//! The holder lists the connections to the address and replicates the list in a process group. After a takeover, the new holder
//! sends each listed client a tickle ACK. The client answers with an ACK that has the right sequence numbers, and the new
//! holder's kernel, which has no such connection, answers that with a reset.
//!
//! Tickle ACKs only follow an announcement that has passed the gate. The client's answer then finds the new holder, and no
//! neighbour lookup starts behind a closed gate, where it would stall that neighbour for a second.
//!
//! Tickle ACKs leave at real-time priority, and the listing has normal scheduling. No other thread waits for this one.

mod activity;
mod addresses;
mod group;
mod list;
mod lookups;
mod message;
mod sockets;
mod tickle;
mod walks;
mod worker;

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Instant;

use ringbeat_mailbox::{LOSSLESS, Sender, mailbox};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;

use crate::network::InterfaceTable;
use crate::plane::segments::SegmentReports;
use crate::sys::realtime::Courtesy;

/// Below the address thread, and above the ring.
const PRIORITY: i32 = 65;
/// For scans and long lists. Clients wait for this thread while the node starts services.
const NICE: i32 = -15;

/// What the address thread reports.
#[derive(Debug)]
enum Notice {
    /// The addresses with `reset_connections`.
    Configured(BTreeSet<IpAddr>),
    /// An announcement has passed the gate.
    Announced { address: IpAddr, ifindex: u32, at: Instant },
    /// This node no longer holds the address.
    Released(IpAddr),
}

/// The address thread's end of the reset thread. The default one has no thread.
#[derive(Clone, Debug, Default)]
pub(super) struct ResetHandle {
    notices: Option<Sender<Notice>>,
    addresses: BTreeSet<IpAddr>,
}

impl ResetHandle {
    /// Starts the thread, which sleeps until an address has the option, and ends with the handle.
    pub(super) fn start(
        cpg_socket: PathBuf,
        segments: SegmentReports,
        interfaces: InterfaceTable,
        is_realtime: bool,
    ) -> io::Result<Self> {
        let (notices, inbox) = mailbox(LOSSLESS, None);
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        #[expect(
            deprecated,
            reason = "its successor is unsafe; the map keeps one descriptor for its whole life"
        )]
        let segments = runtime.block_on(async { AsyncFd::with_interest(segments, Interest::READABLE) })?;
        let run = move || {
            // Without CAP_SYS_NICE, resets only come later under load.
            let _ = rustix::process::setpriority_process(Some(rustix::thread::gettid()), NICE);
            runtime.block_on(
                worker::ResetWorker::new(
                    cpg_socket,
                    segments,
                    interfaces,
                    Courtesy::enter(is_realtime.then_some(PRIORITY)),
                )
                .run(inbox),
            );
        };
        std::thread::Builder::new().name("ringbeat-reset".to_owned()).spawn(run)?;
        Ok(Self { notices: Some(notices), addresses: BTreeSet::new() })
    }

    /// Sets the addresses that have the option.
    pub(super) fn configure(&mut self, addresses: BTreeSet<IpAddr>) {
        self.addresses.clone_from(&addresses);
        self.send(Notice::Configured(addresses));
    }

    pub(super) fn announced(&self, address: IpAddr, ifindex: u32) {
        if self.addresses.contains(&address) {
            self.send(Notice::Announced { address, ifindex, at: Instant::now() });
        }
    }

    pub(super) fn released(&self, address: IpAddr) {
        self.send(Notice::Released(address));
    }

    fn send(&self, notice: Notice) {
        if let Some(notices) = &self.notices {
            // A reset thread that hangs is no reason to end the daemon.
            let _ = notices.try_send(notice);
        }
    }
}
