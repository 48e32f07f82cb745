//! Asks the network whether other hosts use addresses that are about to become floating IPs.
//!
//! This blocks for a fifth of a second, so it runs when the configuration changes and never during a takeover.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use super::ear::Ear;
use super::wire;
use crate::sys::packet::PacketSocket;

/// Probes for each address, should one be lost.
const ROUNDS: usize = 2;
/// How long answers are awaited after each round.
const WAIT: Duration = Duration::from_millis(100);
const POLL: Duration = Duration::from_millis(2);
/// Probes between two pauses, so that they fit into the socket's buffer.
const BURST: usize = 64;
/// Messages read at once; more than a socket's buffer holds.
const READS_MAX: usize = 4096;

/// The addresses that a host on this interface's network answers for, each with that host's MAC address.
///
/// # Errors
/// The interface is missing or down, or the daemon lacks CAP_NET_RAW.
pub fn find_users(ifindex: u32, addresses: &BTreeSet<IpAddr>) -> io::Result<BTreeMap<IpAddr, [u8; 6]>> {
    let socket = PacketSocket::open(ifindex, 0)?;
    let mac = socket.mac()?;
    let families: BTreeMap<bool, IpAddr> = addresses.iter().map(|it| (it.is_ipv4(), *it)).collect();
    let ears = families.into_values().map(|address| Ear::open(ifindex, address));
    let ears = ears.collect::<io::Result<Vec<_>>>()?;
    let mut users = BTreeMap::new();
    let mut listen = || {
        std::thread::sleep(POLL);
        let heard = ears.iter().flat_map(|ear| (0..READS_MAX).map_while(|_| ear.hear().ok()).flatten());
        users.extend(heard.filter(|it| addresses.contains(&it.address)).map(|it| (it.address, it.mac)));
    };
    for _ in 0..ROUNDS {
        for (count, address) in (1usize..).zip(addresses) {
            match socket.send(&wire::probe(*address, mac)) {
                Err(error) if error.kind() != io::ErrorKind::WouldBlock => return Err(error),
                _ if count.is_multiple_of(BURST) => listen(),
                _ => {}
            }
        }
        let end = Instant::now() + WAIT;
        while Instant::now() < end {
            listen();
        }
    }
    Ok(users)
}
