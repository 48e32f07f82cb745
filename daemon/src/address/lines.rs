//! The sockets on each interface: one that announces, and those by which strangers are heard.
//!
//! All addresses on an interface share them. The kernel waits for every processor when such a socket is closed, which
//! is nothing for an address that moves, and by sockets of its own each address would hear each claim as often as there
//! are others.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::io::unix::AsyncFd;

use super::ear::Ear;
use super::wire;
use crate::sys::packet::PacketSocket;
use crate::sys::socket::{interface_name, is_interface};

/// What has piled up while nobody listened; more than a socket's room holds.
const STALE_MAX: usize = 4096;
/// Addresses that are announced together share one reading of the `forwarding` sysctl.
const FORWARDING_VALID: Duration = Duration::from_millis(2);

/// By the numbers of the interfaces.
#[derive(Default)]
pub(super) struct Lines(BTreeMap<u32, Line>);

struct Line {
    voice: PacketSocket,
    /// For IPv4 and for IPv6.
    ears: [Option<Arc<AsyncFd<Ear>>>; 2],
    /// Whether the interface forwards IPv6, and when that was read.
    forwarding: Option<(bool, Instant)>,
}

impl Line {
    /// The kernel sets the Router flag of its own advertisements by the same sysctl.
    fn is_router(&mut self, ifindex: u32) -> bool {
        if self.forwarding.is_none_or(|(_, at)| at.elapsed() >= FORWARDING_VALID)
            && let Some(name) = interface_name(ifindex)
            && let Ok(value) = std::fs::read(format!("/proc/sys/net/ipv6/conf/{name}/forwarding"))
        {
            self.forwarding = Some((value != b"0\n", Instant::now()));
        }
        self.forwarding.is_some_and(|(is_on, _)| is_on)
    }
}

impl Lines {
    fn line(&mut self, ifindex: u32) -> io::Result<&mut Line> {
        match self.0.entry(ifindex) {
            Entry::Occupied(place) => Ok(place.into_mut()),
            Entry::Vacant(place) => {
                let voice = PacketSocket::open(ifindex, 0)?;
                Ok(place.insert(Line { voice, ears: [None, None], forwarding: None }))
            }
        }
    }

    /// Tells the neighbours on the interface that the address is here.
    pub(super) fn announce(&mut self, address: IpAddr, ifindex: u32) -> io::Result<()> {
        let line = self.line(ifindex)?;
        let is_router = address.is_ipv6() && line.is_router(ifindex);
        let voice = &line.voice;
        wire::announcements(address, voice.mac()?, is_router).iter().try_for_each(|frame| voice.send(frame))
    }

    /// Asks whether another host on the interface uses the address.
    pub(super) fn probe(&mut self, address: IpAddr, ifindex: u32) -> io::Result<()> {
        let voice = &self.line(ifindex)?.voice;
        voice.send(&wire::probe(address, voice.mac()?))
    }

    /// Listens to what others say of an address. If it `is_first` of its family on the interface, nobody has listened
    /// for a while: what was said meanwhile is of the past.
    pub(super) fn listen(&mut self, address: IpAddr, ifindex: u32, is_first: bool) -> io::Result<()> {
        // Those of interfaces that are gone.
        self.0.retain(|there, _| *there == ifindex || is_interface(*there));
        let ear = &mut self.line(ifindex)?.ears[usize::from(address.is_ipv6())];
        match ear {
            Some(ear) if is_first => {
                for _ in 0..STALE_MAX {
                    // A link that was down leaves an error in front of the old frames.
                    if ear.get_ref().hear().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
                        break;
                    }
                }
            }
            Some(_) => {}
            None => {
                #[expect(
                    deprecated,
                    reason = "its successor is unsafe; our socket owns one descriptor for its whole life"
                )]
                let new = AsyncFd::new(Ear::open(ifindex, address)?)?;
                *ear = Some(Arc::new(new));
            }
        }
        Ok(())
    }

    /// Opens the socket that announces on an interface. An error shows when it is used.
    pub(super) fn prepare(&mut self, ifindex: u32) {
        let _ = self.line(ifindex);
    }

    /// The hardware address that this node announces with there.
    pub(super) fn mac(&self, ifindex: u32) -> Option<[u8; 6]> {
        self.0.get(&ifindex)?.voice.mac().ok()
    }

    /// The socket by which strangers are heard who claim an address of this one's family there.
    pub(super) fn ear(&self, address: IpAddr, ifindex: u32) -> Option<&Arc<AsyncFd<Ear>>> {
        self.0.get(&ifindex)?.ears[usize::from(address.is_ipv6())].as_ref()
    }
}
