//! Which addresses answer an ICMP echo (RFC 792, RFC 4443).
//!
//! By a datagram socket, which needs no right where `net.ipv4.ping_group_range` allows the group, else by a raw one, which
//! needs CAP_NET_RAW. An answer counts if it carries what this run has sent and comes from where it was sent to.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::os::fd::OwnedFd;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use rustix::net::{RecvFlags, recvfrom};
use socket2::{Domain, Protocol, SockRef, Socket, Type};
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::time::{Instant, sleep_until, timeout_at};

use super::REACH_MAX;
use crate::checksum::internet_checksum;
use crate::sys::watch::readable;

const HEADER: usize = 8;
const PACKET_MAX: usize = 256;

/// One family's socket.
struct Ear {
    socket: AsyncFd<OwnedFd>,
    is_v4: bool,
    /// A raw socket of IPv4 hands over the IP header too.
    has_header: bool,
}

/// Those of the addresses that answer within the timeout, in their order. Ends as soon as all have.
pub(super) async fn reach(addresses: &[IpAddr], attempts: u32, timeout: Duration) -> io::Result<Vec<IpAddr>> {
    let addresses = &addresses[..addresses.len().min(REACH_MAX)];
    let four = addresses.iter().any(IpAddr::is_ipv4).then(|| Ear::open(true)).transpose()?;
    let six = match addresses.iter().any(IpAddr::is_ipv6).then(|| Ear::open(false)).transpose() {
        // A kernel without IPv6 reaches none of these, and the others all the same.
        Err(error) if error.raw_os_error() == Some(libc::EAFNOSUPPORT) => None,
        six => six?,
    };
    let mark = mark();
    let attempts = attempts.max(1);
    let mut reached = vec![false; addresses.len()];
    for attempt in 0..attempts {
        for (address, _) in addresses.iter().zip(&reached).filter(|(_, reached)| !**reached) {
            if let Some(ear) = if address.is_ipv4() { &four } else { &six } {
                // Unreachable, or no room: the next attempt, or none.
                let socket = SockRef::from(ear.socket.get_ref());
                let _ = socket.send_to(&echo(ear.is_v4, attempt, mark), &SocketAddr::new(*address, 0).into());
            }
        }
        let until = Instant::now() + timeout / attempts;
        while !reached.iter().all(|reached| *reached) {
            let heard = async {
                tokio::select! {
                    from = hear(four.as_ref(), mark) => from,
                    from = hear(six.as_ref(), mark) => from,
                }
            };
            let Ok(from) = timeout_at(until, heard).await else { break };
            if let Some(index) = addresses.iter().position(|address| Some(*address) == from) {
                reached[index] = true;
            }
        }
        if reached.iter().all(|reached| *reached) {
            break;
        }
        sleep_until(until).await;
    }
    Ok(addresses.iter().zip(reached).filter_map(|(address, reached)| reached.then_some(*address)).collect())
}

impl Ear {
    fn open(is_v4: bool) -> io::Result<Self> {
        let (domain, protocol) =
            if is_v4 { (Domain::IPV4, Protocol::ICMPV4) } else { (Domain::IPV6, Protocol::ICMPV6) };
        let datagram = Socket::new(domain, Type::DGRAM, Some(protocol));
        let is_raw = datagram.is_err();
        let socket = datagram.or_else(|_| Socket::new(domain, Type::RAW, Some(protocol)))?;
        socket.set_nonblocking(true)?;
        Ok(Self { socket: readable(socket.into())?, is_v4, has_header: is_raw && is_v4 })
    }
}

/// Who has answered; None: something else was heard.
async fn hear(ear: Option<&Ear>, mark: u64) -> Option<IpAddr> {
    let Some(ear) = ear else { return std::future::pending().await };
    let mut packet = [0; PACKET_MAX];
    let received = ear.socket.async_io(Interest::READABLE, |socket| {
        let (length, _, from) = recvfrom(socket, &mut packet[..], RecvFlags::empty())?;
        Ok((length, from))
    });
    let (length, from) = received.await.ok()?;
    let from = SocketAddr::try_from(from?).ok()?.ip();
    is_answer(packet.get(..length)?, ear.is_v4, ear.has_header, mark).then_some(from)
}

fn is_answer(packet: &[u8], is_v4: bool, has_header: bool, mark: u64) -> bool {
    // RFC 791: the header's length in words is in the low half of its first octet.
    let header = if has_header { packet.first().map_or(0, |first| usize::from(first & 15) * 4) } else { 0 };
    let Some(message) = packet.get(header..) else { return false };
    message.first() == Some(if is_v4 { &0 } else { &129 })
        && message.get(HEADER..) == Some(&mark.to_be_bytes()[..])
}

/// Tells the answers to this run from those to another. Nobody who could forge one would gain by it more than by answering.
fn mark() -> u64 {
    static RUNS: AtomicU64 = AtomicU64::new(0);
    u64::from(std::process::id()) << 32 | RUNS.fetch_add(1, Ordering::Relaxed) & u64::from(u32::MAX)
}

/// An echo request. The kernel fills in the checksum, but for raw sockets of IPv4.
fn echo(is_v4: bool, attempt: u32, mark: u64) -> [u8; 16] {
    let mut packet = [0; 16];
    packet[0] = if is_v4 { 8 } else { 128 };
    packet[6..HEADER].copy_from_slice(&(attempt as u16).to_be_bytes());
    packet[HEADER..].copy_from_slice(&mark.to_be_bytes());
    let checksum = internet_checksum(&packet);
    packet[2..4].copy_from_slice(&checksum.to_be_bytes());
    packet
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_answer_to_this_run_counts() {
        let sent = echo(true, 0, 7);
        assert_eq!(internet_checksum(&sent), 0, "a packet with its checksum sums up to nothing");
        assert!(!is_answer(&sent, true, false, 7), "a request is no answer");
        let mut answer = sent;
        answer[0] = 0;
        assert!(is_answer(&answer, true, false, 7));
        assert!(!is_answer(&answer, true, false, 8));
        assert!(!is_answer(&answer[..12], true, false, 7));
        let mut whole = vec![0; 20];
        whole[0] = 0x45;
        whole.extend(answer);
        assert!(is_answer(&whole, true, true, 7));
        assert!(!is_answer(&[0x4f], true, true, 7), "a header that is longer than the packet");
    }
}
