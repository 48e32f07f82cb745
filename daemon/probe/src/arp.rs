//! Broadcast ARP requests (RFC 826).

use std::fs;
use std::io::Read as _;
use std::net::{IpAddr, Ipv4Addr};
use std::os::fd::{AsFd as _, BorrowedFd};

use rustix::event::PollFlags;
use socket2::{Domain, SockAddr, Socket, Type};

use crate::sys::{link_broadcast, own_mac};
use crate::{ProbeError, Transport, denied, interface_index, source_for};

const ETHERTYPE: u16 = 0x0806;
/// Ethernet, IPv4, and the lengths of their addresses.
const HEADER: [u8; 6] = [0, 1, 8, 0, 6, 4];

pub(crate) struct Arp {
    socket: Socket,
    broadcast: SockAddr,
    request: Vec<u8>,
    target: Ipv4Addr,
}

impl Arp {
    pub(crate) fn open(target: Ipv4Addr, interface: Option<&str>) -> Result<Self, ProbeError> {
        let routed = || on_link_interface(&fs::read_to_string("/proc/net/route").unwrap_or_default(), target);
        let name: String =
            interface.map(str::to_owned).or_else(routed).ok_or(ProbeError::NotOnLink(target.into()))?;
        let broadcast: SockAddr = link_broadcast(interface_index(&name)?, ETHERTYPE);
        let socket = Socket::new(Domain::PACKET, Type::DGRAM, None).map_err(|error| denied(error, "ARP"))?;
        socket.set_nonblocking(true)?;
        socket.bind(&broadcast)?;
        // A request that names the target as its sender would claim the address.
        let source: Ipv4Addr = match source_for(target.into()) {
            Ok(IpAddr::V4(source)) if source != target => source,
            _ => Ipv4Addr::UNSPECIFIED,
        };
        let request: Vec<u8> =
            [&HEADER[..], &[0, 1], &own_mac(&socket)?, &source.octets(), &[0; 6], &target.octets()].concat();
        Ok(Self { socket, broadcast, request, target })
    }
}

impl Transport for Arp {
    fn send(&mut self) {
        _ = self.socket.send_to(&self.request, &self.broadcast);
    }

    fn sockets(&self) -> Vec<(BorrowedFd<'_>, PollFlags)> {
        vec![(self.socket.as_fd(), PollFlags::IN)]
    }

    fn receive(&mut self) -> Vec<Option<[u8; 6]>> {
        let (mut packet, mut answers): ([u8; 28], Vec<Option<[u8; 6]>>) = ([0; 28], Vec::new());
        while let Ok(length) = (&self.socket).read(&mut packet) {
            let is_reply: bool = length == packet.len() && packet[..6] == HEADER && packet[6..8] == [0, 2];
            let is_for_us: bool = packet[18..24] == self.request[8..14];
            if is_reply && is_for_us && packet[14..18] == self.target.octets() {
                answers.push(packet[8..14].try_into().ok());
            }
        }
        answers
    }
}

/// The interface of the most specific route without a gateway, in the text of /proc/net/route.
fn on_link_interface(routes: &str, target: Ipv4Addr) -> Option<String> {
    let matching = routes.lines().filter_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let word = |position: usize| u32::from_str_radix(fields.get(position)?, 16).ok();
        let (network, gateway, mask): (u32, u32, u32) = (word(1)?, word(2)?, word(7)?);
        let is_on_link: bool = gateway == 0 && u32::from_ne_bytes(target.octets()) & mask == network;
        is_on_link.then(|| (mask.count_ones(), fields[0].to_owned()))
    });
    matching.rev().max_by_key(|(prefix, _)| *prefix).map(|(_, name)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_most_specific_route_without_a_gateway_names_the_interface() {
        let word =
            |text: &str| format!("{:08X}", u32::from_ne_bytes(text.parse::<Ipv4Addr>().unwrap().octets()));
        let line = |name, [network, gateway, mask]: [&str; 3]| {
            format!("{name}\t{}\t{}\t0001\t0\t0\t0\t{}\t0\t0\t0\n", word(network), word(gateway), word(mask))
        };
        let routes = "Iface\tDestination\tGateway\n".to_owned()
            + &line("wan", ["0.0.0.0", "198.51.100.1", "0.0.0.0"])
            + &line("wide", ["192.0.0.0", "0.0.0.0", "255.255.0.0"])
            + &line("lan", ["192.0.2.0", "0.0.0.0", "255.255.255.0"]);
        let found = ["192.0.2.9", "192.0.3.9", "203.0.113.9"]
            .map(|ip| on_link_interface(&routes, ip.parse().unwrap()));
        assert_eq!(found, [Some("lan".to_owned()), Some("wide".to_owned()), None]);
    }
}
