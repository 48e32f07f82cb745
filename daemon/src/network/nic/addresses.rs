//! Brings a node's `ports` up, and keeps its address on them.
//!
//! The addresses have no mark, because marked ones are floating IPs. They stay over a crash or a graceful restart.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};

use ipnet::IpNet;
use netlink_packet_core::{NLM_F_ACK, NLM_F_CREATE, NLM_F_EXCL};
use netlink_packet_route::address::{AddressAttribute, AddressFlags, AddressMessage};
use netlink_packet_route::{AddressFamily, RouteNetlinkMessage};
use ringbeat_config::Config;

use super::super::interfaces::Interfaces;
use crate::netstack::netlink::{Netlink, NetlinkError};
use crate::sys::socket::interface_index;

/// The daemon is stopping, and has removed the addresses.
static IS_FINAL: Mutex<bool> = Mutex::new(false);

/// A node's address on one of its ports.
#[derive(Clone, Debug, PartialEq, Eq)]
struct PortAddress {
    interface: String,
    own: IpNet,
    /// In a mesh. The kernel then keeps a host route to it whenever the port is up.
    peer: Option<IpAddr>,
}

/// The network thread's record of the ports.
#[derive(Default)]
pub(in crate::network) struct PortAddresses {
    wanted: Vec<PortAddress>,
    /// Each interface is brought up once, so that an administrator can take it down.
    raised: BTreeSet<u32>,
    /// The interfaces whose failure is in the log.
    failed: BTreeSet<u32>,
}

impl PortAddresses {
    /// Returns whether it has changed an interface.
    pub(in crate::network) fn update(&mut self, config: &Config, interfaces: &Interfaces) -> bool {
        let is_final = IS_FINAL.lock().unwrap_or_else(PoisonError::into_inner);
        if *is_final {
            return false;
        }
        let before: Vec<PortAddress> = std::mem::replace(&mut self.wanted, wanted(config));
        let mut has_changed: bool = false;
        for removed in before.iter().filter(|address| !self.wanted.contains(address)) {
            removed.remove();
            has_changed = true;
        }
        for address in &self.wanted {
            // A port of a bond or bridge gets no packets itself.
            let found =
                interfaces.all.iter().find(|port| port.name == address.interface && port.master.is_none());
            let Some(ifindex) = found.map(|port| port.ifindex) else { continue };
            let is_new: bool = self.raised.insert(ifindex);
            let is_there: bool =
                interfaces.holders(address.own.addr()).any(|(holder, _)| holder.ifindex == ifindex);
            if !is_new && is_there {
                continue;
            }
            let result: Result<(), NetlinkError> = Netlink::open().and_then(|mut netlink| {
                if is_new {
                    netlink.set_up(ifindex, true)?;
                }
                if !is_there {
                    let request = RouteNetlinkMessage::NewAddress(address.message(ifindex));
                    netlink.exchange(request, NLM_F_ACK | NLM_F_CREATE | NLM_F_EXCL, |_| Ok(()))?;
                }
                Ok(())
            });
            has_changed |= result.is_ok();
            if let Err(error) = result
                && self.failed.insert(ifindex)
            {
                tracing::warn!(interface = address.interface, address = %address.own, %error, "cannot configure a port");
            }
        }
        has_changed
    }
}

/// The ports stay up, so that the next start need not wait for their carrier.
pub(super) fn remove_all(config: &Config) {
    *IS_FINAL.lock().unwrap_or_else(PoisonError::into_inner) = true;
    for address in wanted(config) {
        address.remove();
    }
}

fn wanted(config: &Config) -> Vec<PortAddress> {
    let address = |port: &ringbeat_config::Port| {
        let index: usize = config.links().iter().position(|link| link.id() == port.link)?;
        let own: IpAddr = config.own().address_on(index).ip()?;
        let in_network: IpNet = IpNet::new(own, config.links()[index].network()?.prefix_len()).ok()?;
        let own: IpNet = if port.peer.is_some() { own.into() } else { in_network };
        Some(PortAddress { interface: port.interface.clone(), own, peer: port.peer })
    };
    config.own().ports().iter().filter_map(address).collect()
}

impl PortAddress {
    fn message(&self, ifindex: u32) -> AddressMessage {
        let mut message = AddressMessage::default();
        (message.header.index, message.header.prefix_len) = (ifindex, self.own.prefix_len());
        let own: IpAddr = self.own.addr();
        message
            .attributes
            .extend([AddressAttribute::Local(own), AddressAttribute::Address(self.peer.unwrap_or(own))]);
        if own.is_ipv4() {
            message.header.family = AddressFamily::Inet;
        } else {
            message.header.family = AddressFamily::Inet6;
            // The handshake finds a duplicate, and does not take a second.
            message.attributes.push(AddressAttribute::Flags(AddressFlags::NoDad));
        }
        message
    }

    /// An error means that the address or the interface is gone already.
    fn remove(&self) {
        if let (Ok(ifindex), Ok(mut netlink)) = (interface_index(&self.interface), Netlink::open()) {
            let _ =
                netlink
                    .exchange(RouteNetlinkMessage::DelAddress(self.message(ifindex)), NLM_F_ACK, |_| Ok(()));
        }
    }
}
