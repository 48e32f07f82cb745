//! `ringbeatd --probe-ports`: learns from the wire which ports of which nodes reach each other.
//!
//! All nodes run it at once. Each port broadcasts its name, and notes the names that it receives. The frames need no address,
//! and have an EtherType for local experiments (IEEE 802, section 9.2.3), which other hosts ignore.

use std::collections::BTreeSet;
use std::str::FromStr;
use std::time::{Duration, Instant};
use std::{fs, thread};

use ringbeat_admin::ports::ProbedPort;
use ringbeat_policy::desired::is_link_local;

use super::super::interface::Interface;
use super::super::interfaces::Interfaces;
use crate::netstack::carrier::{self, NO_CARRIER};
use crate::netstack::netlink::Netlink;
use crate::sys::packet::PacketSocket;
use crate::sys::socket::interface_index;

const ETHERTYPE: u16 = 0x88b5;
const ETHERTYPE_ARP: u16 = 0x0806;
const MAGIC: &[u8; 8] = b"RBWIRES1";
/// The Ethernet header, the magic, the run's token, the node's number and the port's name with its closing zero.
const TOKEN_AT: usize = 14 + MAGIC.len();
const NODE_AT: usize = TOKEN_AT + 8;
const NAME_AT: usize = NODE_AT + 1;
/// The shortest Ethernet frame, which has room for all that.
const FRAME_BYTES: usize = 60;
const INTERVAL: Duration = Duration::from_millis(100);
const DURATION_MAX: Duration = Duration::from_secs(60);
/// Bounds the answer, and the frames that are read at a time.
const HEARD_MAX: usize = 1024;
/// A router can have thousands of VLANs.
const LISTENERS_MAX: usize = 64;

/// `TOKEN:NODE:MS`: a number that tells this run from others, this node's number in it, and its length.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ProbeRequest {
    token: u64,
    node: u8,
    duration: Duration,
}

impl FromStr for ProbeRequest {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let [token, node, ms] = text.split(':').collect::<Vec<&str>>()[..] else { return None };
            let duration: Duration = Duration::from_millis(ms.parse().ok()?);
            Some(Self { token: token.parse().ok()?, node: node.parse().ok()?, duration })
        };
        parse()
            .filter(|request| request.duration <= DURATION_MAX)
            .ok_or("use TOKEN:NODE:MS, with at most 60000 ms")
    }
}

/// A port that was down is up while this lives.
struct RaisedPort {
    ifindex: u32,
    /// The sysctl that switches IPv6 back on.
    ipv6_switch: Option<String>,
}

impl RaisedPort {
    fn raise(name: &str, ifindex: u32) -> Result<Self, String> {
        // Otherwise a router on the cable could give the node an address and a default route.
        let switch: String = format!("/proc/sys/net/ipv6/conf/{name}/disable_ipv6");
        let was_on: bool = fs::read_to_string(&switch).is_ok_and(|value| value.trim() == "0");
        let port =
            Self { ifindex, ipv6_switch: (was_on && fs::write(&switch, "1").is_ok()).then_some(switch) };
        let raised = Netlink::open().and_then(|mut netlink| netlink.set_up(ifindex, true));
        raised.map(|()| port).map_err(|error| format!("cannot bring {name} up: {error}"))
    }
}

impl Drop for RaisedPort {
    fn drop(&mut self) {
        let _ = Netlink::open().and_then(|mut netlink| netlink.set_up(self.ifindex, false));
        if let Some(switch) = &self.ipv6_switch {
            let _ = fs::write(switch, "0");
        }
    }
}

struct Prober<'a> {
    name: &'a str,
    socket: PacketSocket,
    frame: [u8; FRAME_BYTES],
    hears: BTreeSet<(u8, String)>,
    arp_socket: PacketSocket,
    /// The source addresses of this run's frames, and those of ARP packets.
    prober_macs: BTreeSet<[u8; 6]>,
    arp_macs: BTreeSet<[u8; 6]>,
    _raised: Option<RaisedPort>,
}

/// Leaves each port as it was.
pub(crate) fn probe_ports(request: ProbeRequest, names: &[String]) -> Result<Vec<ProbedPort>, String> {
    let mut probers: Vec<Prober<'_>> =
        names.iter().map(|name| Prober::open(name, request, true)).collect::<Result<_, _>>()?;
    // The interfaces that are in use only listen.
    let interfaces: Interfaces =
        Interfaces::read().map_err(|error| format!("cannot list interfaces: {error}"))?;
    let is_in_use = |interface: &&Interface| {
        let has_address: bool = interfaces
            .addresses
            .iter()
            .any(|(address, ifindex)| *ifindex == interface.ifindex && !is_link_local(address.addr()));
        has_address && interface.is_ethernet && !names.contains(&interface.name)
    };
    let mut listeners: Vec<Prober<'_>> = interfaces
        .all
        .iter()
        .filter(is_in_use)
        .take(LISTENERS_MAX)
        .filter_map(|interface| Prober::open(&interface.name, request, false).ok())
        .collect();
    let begin: Instant = Instant::now();
    while begin.elapsed() < request.duration {
        for prober in &probers {
            // It fails until the port has its carrier.
            let _ = prober.socket.send(&prober.frame);
        }
        thread::sleep(INTERVAL);
        for prober in probers.iter_mut().chain(&mut listeners) {
            prober.listen();
        }
    }
    let result = |prober: &Prober<'_>| ProbedPort {
        name: prober.name.to_owned(),
        has_carrier: carrier::fault(prober.name).is_none(),
        hears: prober.hears.iter().cloned().collect(),
        hears_other_hosts: !prober.arp_macs.is_subset(&prober.prober_macs),
        heard_by: listeners
            .iter()
            .find(|listener| listener.hears.contains(&(request.node, prober.name.to_owned())))
            .map(|listener| listener.name.to_owned()),
    };
    Ok(probers.iter().map(result).collect())
}

impl<'a> Prober<'a> {
    fn open(name: &'a str, request: ProbeRequest, may_raise: bool) -> Result<Self, String> {
        let failed = |error: std::io::Error| format!("cannot probe {name}: {error}");
        let ifindex: u32 = interface_index(name).map_err(failed)?;
        let is_down: bool = carrier::fault(name).is_some_and(|fault| fault != NO_CARRIER);
        let raised: Option<RaisedPort> =
            (is_down && may_raise).then(|| RaisedPort::raise(name, ifindex)).transpose()?;
        let socket: PacketSocket = PacketSocket::open(ifindex, ETHERTYPE).map_err(failed)?;
        let source: [u8; 6] = socket.mac().map_err(failed)?;
        let parts: [&[u8]; 7] = [
            &[0xff; 6],
            &source,
            &ETHERTYPE.to_be_bytes(),
            MAGIC,
            &request.token.to_be_bytes(),
            &[request.node],
            name.as_bytes(),
        ];
        let mut frame: [u8; FRAME_BYTES] = [0; FRAME_BYTES];
        for (byte, value) in frame.iter_mut().zip(parts.concat()) {
            *byte = value;
        }
        Ok(Self {
            name,
            socket,
            frame,
            hears: BTreeSet::new(),
            arp_socket: PacketSocket::open(ifindex, ETHERTYPE_ARP).map_err(failed)?,
            prober_macs: BTreeSet::new(),
            arp_macs: BTreeSet::new(),
            _raised: raised,
        })
    }

    fn listen(&mut self) {
        let mut frame: [u8; FRAME_BYTES] = [0; FRAME_BYTES];
        for _ in 0..HEARD_MAX {
            let Ok(length) = self.socket.receive(&mut frame) else { break };
            let is_of_run: bool = length == FRAME_BYTES && frame[14..NODE_AT] == self.frame[14..NODE_AT];
            if is_of_run && self.hears.len() < HEARD_MAX {
                let name: &[u8] = frame[NAME_AT..].split(|byte| *byte == 0).next().unwrap_or_default();
                self.hears.insert((frame[NODE_AT], String::from_utf8_lossy(name).into_owned()));
                self.prober_macs.insert(source_mac(&frame));
            }
        }
        for _ in 0..HEARD_MAX {
            if self.arp_macs.len() == HEARD_MAX || self.arp_socket.receive(&mut frame).is_err() {
                break;
            }
            self.arp_macs.insert(source_mac(&frame));
        }
    }
}

fn source_mac(frame: &[u8; FRAME_BYTES]) -> [u8; 6] {
    std::array::from_fn(|at| frame[6 + at])
}
