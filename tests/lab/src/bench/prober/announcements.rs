//! A client that waits for the gratuitous ARP of many addresses. Pinging them all the time would slow the takeover down.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::Ipv4Addr,
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

use anyhow::{Context as _, Result, anyhow, ensure};

use super::{PATIENCE, answer, ordinary::ABOVE_HOGS, request};
use crate::{Lab, PacketSocket, boottime_ns, sys::sched::enter_fifo};

/// Room for the announcements of 1,024 addresses, several times over.
const BUFFER_BYTES: usize = 16 << 20;

/// Listens on the client's interface.
pub(crate) struct Announcements(JoinHandle<Result<u64>>);

impl Announcements {
    /// Listens until another node than `old_holder` has announced each address.
    pub(crate) fn listen(
        lab: &Lab,
        addresses: BTreeSet<Ipv4Addr>,
        old_holder: u8,
        timeout: Duration,
    ) -> Result<Self> {
        let socket = lab.client().packets("svc0")?;
        socket.set_patience(PATIENCE)?;
        socket.set_buffer_bytes(BUFFER_BYTES)?;
        let end = Instant::now() + timeout;
        Ok(Self(thread::spawn(move || {
            // Below the daemons, it would read the frames only after they have finished all their work.
            enter_fifo(ABOVE_HOGS).context("cannot give the client real-time priority")?;
            let (mut holders, mut buffer) = (BTreeMap::new(), [0; 256]);
            while holders.len() < addresses.len() {
                ensure!(
                    Instant::now() < end,
                    "only {} of {} addresses were announced",
                    holders.len(),
                    addresses.len()
                );
                let heard = socket.recv(&mut buffer).ok().and_then(announced);
                holders.extend(
                    heard.filter(|(address, node)| *node != old_holder && addresses.contains(address)),
                );
            }
            let last_ns = boottime_ns();
            holders.into_iter().try_for_each(|(address, node)| ping(&socket, address, node, end))?;
            Ok(last_ns)
        })))
    }

    /// When the last address was announced. Fails unless each new holder then answers a ping.
    pub(crate) fn last_ns(self) -> Result<u64> {
        self.0.join().map_err(|_| anyhow!("the client panicked"))?
    }
}

/// The address and node of a gratuitous ARP (RFC 5227, section 3).
fn announced(frame: &[u8]) -> Option<(Ipv4Addr, u8)> {
    let frame: &[u8; 42] = frame.first_chunk()?;
    let sender = *frame[28..].first_chunk::<4>()?;
    (frame[12..14] == [0x08, 0x06] && frame[38..] == sender).then_some((sender.into(), frame[11]))
}

fn ping(socket: &PacketSocket, address: Ipv4Addr, node: u8, end: Instant) -> Result<()> {
    let mut buffer = [0; 256];
    loop {
        ensure!(Instant::now() < end, "n{node} has announced {address}, but does not answer for it");
        socket.send(&request(address, node, 0, 0))?;
        while let Some(frame) = socket.try_recv(&mut buffer) {
            if answer(frame, address).is_some() {
                return Ok(());
            }
        }
        thread::sleep(Duration::from_millis(1));
    }
}
