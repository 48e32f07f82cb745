//! Reads and sets a NIC's settings through ethtool's netlink interface (Documentation/networking/ethtool-netlink.rst).
//!
//! The crate `ethtool` can neither set interrupt moderation nor read energy-efficient Ethernet, and needs an async runtime.
//! A driver that lacks a setting refuses the request, so each reading is an `Option`.

use std::io;
use std::os::fd::OwnedFd;

use netlink_packet_core::{NLA_F_NESTED, NLM_F_ACK, NLM_F_REQUEST};
use ringbeat_admin::ports::{EnergySaving, Moderation};
use rustix::net::sockopt::{Timeout, set_socket_timeout};
use rustix::net::{AddressFamily, SendFlags, SocketFlags, SocketType, netlink, send, socket_with};

use super::{Attributes, DATAGRAM_BYTES, NetlinkError, PATIENCE, answer};

/// `struct nlmsghdr` and `struct genlmsghdr`.
const HEADER_BYTES: usize = 16 + 4;
/// Of linux/genetlink.h.
const GENL_ID_CTRL: u16 = 0x10;
const CTRL_CMD_GETFAMILY: u8 = 3;
const CTRL_ATTR_FAMILY_ID: u16 = 1;
const CTRL_ATTR_FAMILY_NAME: u16 = 2;
/// Of linux/ethtool_netlink.h: the commands, and then the attributes of each.
const LINKINFO_GET: u8 = 2;
const LINKMODES_GET: u8 = 4;
const FEATURES_GET: u8 = 11;
const CHANNELS_GET: u8 = 17;
const COALESCE_GET: u8 = 19;
const COALESCE_SET: u8 = 20;
const EEE_GET: u8 = 23;
const EEE_SET: u8 = 24;
const HEADER: u16 = 1;
const HEADER_DEV_INDEX: u16 = 1;
const LINKINFO_PORT: u16 = 2;
const LINKMODES_SPEED: u16 = 5;
const LINKMODES_DUPLEX: u16 = 6;
const FEATURES_ACTIVE: u16 = 4;
const CHANNELS_RX_MAX: u16 = 2;
const CHANNELS_COMBINED_MAX: u16 = 5;
const CHANNELS_RX_COUNT: u16 = 6;
const CHANNELS_COMBINED_COUNT: u16 = 9;
const COALESCE_RX_USECS: u16 = 2;
const COALESCE_USE_ADAPTIVE_RX: u16 = 11;
const EEE_ACTIVE: u16 = 4;
const EEE_ENABLED: u16 = 5;
/// Of linux/ethtool.h.
const PORT_TWISTED_PAIR: u32 = 0;
const DUPLEX_HALF: u32 = 0;

/// The receive queues of a NIC.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Queues {
    pub(crate) used: u32,
    pub(crate) most: u32,
    /// Each has a send queue too, as `ethtool -L combined` sets them.
    pub(crate) are_combined: bool,
}

/// A socket for requests. Each takes the kernel's RTNL lock, and may wait for the NIC's firmware.
pub(crate) struct Ethtool {
    socket: OwnedFd,
    family: u16,
    sequence: u32,
    buffer: Vec<u8>,
}

impl Ethtool {
    pub(crate) fn open() -> Result<Self, NetlinkError> {
        let gone = |error: rustix::io::Errno| NetlinkError::Gone(error.into());
        let socket: OwnedFd = socket_with(
            AddressFamily::NETLINK,
            SocketType::RAW,
            SocketFlags::CLOEXEC,
            Some(netlink::GENERIC),
        )
        .map_err(gone)?;
        set_socket_timeout(&socket, Timeout::Recv, Some(PATIENCE)).map_err(gone)?;
        let mut ethtool = Self { socket, family: GENL_ID_CTRL, sequence: 0, buffer: vec![0; DATAGRAM_BYTES] };
        let reply: Vec<u8> =
            ethtool.exchange(CTRL_CMD_GETFAMILY, &attribute(CTRL_ATTR_FAMILY_NAME, b"ethtool\0"))?;
        let family: Option<u32> = Attributes(&reply).number(CTRL_ATTR_FAMILY_ID);
        ethtool.family =
            family.ok_or_else(|| NetlinkError::Unanswered("no id of ethtool".to_owned()))? as u16;
        Ok(ethtool)
    }

    pub(crate) fn is_copper(&mut self, ifindex: u32) -> bool {
        self.read(LINKINFO_GET, ifindex, |reply| reply.number(LINKINFO_PORT)) == Some(PORT_TWISTED_PAIR)
    }

    /// In Mbit/s, and whether the link is half duplex. None without a carrier.
    pub(crate) fn speed(&mut self, ifindex: u32) -> Option<(u32, bool)> {
        self.read(LINKMODES_GET, ifindex, |reply| {
            let speed: u32 = reply.number(LINKMODES_SPEED).filter(|speed| (1..u32::MAX).contains(speed))?;
            Some((speed, reply.number(LINKMODES_DUPLEX) == Some(DUPLEX_HALF)))
        })
    }

    /// Whether large receive offload is on. The reply names each active feature.
    pub(crate) fn has_lro(&mut self, ifindex: u32) -> bool {
        let name: &[u8] = b"rx-lro\0";
        let is_named = |reply: Attributes<'_>| {
            Some(reply.get(FEATURES_ACTIVE)?.windows(name.len()).any(|bytes| bytes == name))
        };
        self.read(FEATURES_GET, ifindex, is_named) == Some(true)
    }

    pub(crate) fn queues(&mut self, ifindex: u32) -> Option<Queues> {
        self.read(CHANNELS_GET, ifindex, |reply| {
            let read = |count: u16, most: u16, are_combined: bool| {
                Some(Queues { used: reply.number(count)?, most: reply.number(most)?, are_combined })
            };
            read(CHANNELS_COMBINED_COUNT, CHANNELS_COMBINED_MAX, true)
                .or_else(|| read(CHANNELS_RX_COUNT, CHANNELS_RX_MAX, false))
        })
    }

    pub(crate) fn moderation(&mut self, ifindex: u32) -> Option<Moderation> {
        self.read(COALESCE_GET, ifindex, moderation)
    }

    pub(crate) fn set_rx_usecs(&mut self, ifindex: u32, rx_usecs: u32) -> Result<(), NetlinkError> {
        let value: Vec<u8> = attribute(COALESCE_RX_USECS, &rx_usecs.to_ne_bytes());
        self.exchange(COALESCE_SET, &[header(ifindex), value].concat()).map(drop)
    }

    /// The kernel refuses this for a driver without the setting, whatever the value.
    pub(crate) fn set_adaptive_rx(&mut self, ifindex: u32, is_on: bool) -> Result<(), NetlinkError> {
        let value: Vec<u8> = attribute(COALESCE_USE_ADAPTIVE_RX, &[is_on.into()]);
        self.exchange(COALESCE_SET, &[header(ifindex), value].concat()).map(drop)
    }

    pub(crate) fn energy_saving(&mut self, ifindex: u32) -> Option<EnergySaving> {
        self.read(EEE_GET, ifindex, energy_saving)
    }

    /// The port negotiates its link again.
    pub(crate) fn set_energy_saving(&mut self, ifindex: u32, is_enabled: bool) -> Result<(), NetlinkError> {
        self.exchange(EEE_SET, &[header(ifindex), attribute(EEE_ENABLED, &[is_enabled.into()])].concat())
            .map(drop)
    }

    fn read<T>(
        &mut self,
        command: u8,
        ifindex: u32,
        parse: impl FnOnce(Attributes<'_>) -> Option<T>,
    ) -> Option<T> {
        parse(Attributes(&self.exchange(command, &header(ifindex)).ok()?))
    }

    /// The attributes of the reply; none for a request that is only acknowledged.
    fn exchange(&mut self, command: u8, attributes: &[u8]) -> Result<Vec<u8>, NetlinkError> {
        self.sequence = self.sequence.wrapping_add(1);
        let request: Vec<u8> = [
            &((HEADER_BYTES + attributes.len()) as u32).to_ne_bytes()[..],
            &self.family.to_ne_bytes(),
            &(NLM_F_REQUEST | NLM_F_ACK).to_ne_bytes(),
            &self.sequence.to_ne_bytes(),
            // The sender's port id; then the command, its version and padding.
            &[0; 4],
            &[command, 1, 0, 0],
            attributes,
        ]
        .concat();
        send(&self.socket, &request, SendFlags::empty())
            .map_err(|error| NetlinkError::Unanswered(io::Error::from(error).to_string()))?;
        let mut reply: Vec<u8> = Vec::new();
        answer(&self.socket, self.sequence, &mut self.buffer, |message| {
            reply = message.get(HEADER_BYTES..).unwrap_or_default().to_vec();
            Ok(())
        })?;
        Ok(reply)
    }
}

fn moderation(reply: Attributes<'_>) -> Option<Moderation> {
    let is_adaptive: Option<bool> = reply.number(COALESCE_USE_ADAPTIVE_RX).map(|value| value != 0);
    Some(Moderation { rx_usecs: reply.number(COALESCE_RX_USECS)?, is_adaptive })
}

fn energy_saving(reply: Attributes<'_>) -> Option<EnergySaving> {
    Some(EnergySaving {
        is_enabled: reply.number(EEE_ENABLED)? != 0,
        is_active: reply.number(EEE_ACTIVE)? != 0,
    })
}

fn header(ifindex: u32) -> Vec<u8> {
    attribute(HEADER | NLA_F_NESTED, &attribute(HEADER_DEV_INDEX, &ifindex.to_ne_bytes()))
}

fn attribute(kind: u16, value: &[u8]) -> Vec<u8> {
    let mut bytes: Vec<u8> = [&(4 + value.len() as u16).to_ne_bytes(), &kind.to_ne_bytes(), value].concat();
    bytes.resize(bytes.len().next_multiple_of(4), 0);
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// No emulated NIC has it, so the reply follows the table of EEE_GET in the kernel's documentation.
    #[test]
    fn energy_saving_is_read_behind_the_bit_sets() {
        let modes = attribute(2 | NLA_F_NESTED, &attribute(2, &103u32.to_ne_bytes()));
        let reply = [
            header(7),
            modes,
            attribute(4, &[0]),
            attribute(5, &[1]),
            attribute(6, &[1]),
            attribute(7, &17u32.to_ne_bytes()),
        ]
        .concat();
        assert_eq!(
            energy_saving(Attributes(&reply)),
            Some(EnergySaving { is_enabled: true, is_active: false })
        );
    }

    #[test]
    fn a_driver_that_counts_only_frames_has_no_moderation() {
        let frames = [header(7), attribute(3, &1u32.to_ne_bytes())].concat();
        assert_eq!(moderation(Attributes(&frames)), None);
        let adaptive = [frames, attribute(2, &50u32.to_ne_bytes()), attribute(11, &[1])].concat();
        assert_eq!(
            moderation(Attributes(&adaptive)),
            Some(Moderation { rx_usecs: 50, is_adaptive: Some(true) })
        );
    }

    #[test]
    fn a_refusal_is_an_ordinary_answer() {
        let mut ethtool = Ethtool::open().unwrap();
        let loopback = crate::netstack::carrier::LOOPBACK;
        assert_eq!(
            (ethtool.moderation(loopback), ethtool.speed(loopback), ethtool.has_lro(loopback)),
            (None, None, false)
        );
    }
}
