//! What two nodes tell each other about one client network. It travels beside the membership messages, whose readers in earlier
//! releases ignore it.
//!
//! ```text
//! "RBCONN01"; the floating IP that names the network (16 bytes); the sender's interface (16)
//! state (1); flags (1); round of the question, or 0 (4); round that the proof answers, or 0 (4)
//! ms for which the sender has been connected (4); the address that answered it (16)
//! two addresses of the sender (32); two routers (32)
//! ```
//! Numbers are big-endian. An IPv4 address is mapped into IPv6, and `::` stands for none.

use core::net::{IpAddr, Ipv6Addr};

use bytes::{Buf as _, BufMut as _};

const MAGIC: &[u8; 8] = b"RBCONN01";
const LENGTH: usize = 134;
const NAME_BYTES: usize = 16;
/// The addresses of each kind in a message: one for each IP version.
pub(super) const ADDRESSES_MAX: usize = 2;

const WANTS_REPLY: u8 = 1;
const ABOUT_ROUTER: u8 = 2;
const URGENT: u8 = 4;
const BY_ROUTER: u8 = 8;

/// How the sender stands on the network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PortState {
    /// It has no verdict at the moment.
    Unknown,
    Connected,
    /// Nothing answers any more, and no other node is known to be better off.
    Silent,
    CutOff,
    /// It is cut off, and still holds a floating IP there.
    CutOffHolder,
}

impl PortState {
    /// By their numbers in a message.
    const ALL: [Self; 5] = [Self::Unknown, Self::Connected, Self::Silent, Self::CutOff, Self::CutOffHolder];

    pub(super) const fn is_cut_off(self) -> bool {
        matches!(self, Self::CutOff | Self::CutOffHolder)
    }
}

/// The hosts from which a node gets no answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Loss {
    All,
    Routers,
}

/// "My probes go unanswered. Do yours?"
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Question {
    pub(super) round: u32,
    pub(super) loss: Loss,
    /// A verdict waits for the answer.
    pub(super) is_urgent: bool,
}

/// "This host has answered me since you asked."
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Proof {
    /// Those of the question.
    pub(super) round: u32,
    pub(super) loss: Loss,
    pub(super) responder: IpAddr,
    /// The time since the sender's own last outage.
    pub(super) connected_ms: u32,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NetworkMessage {
    /// A floating IP in the network. Each node knows its own interface for that address.
    pub(super) floating: IpAddr,
    pub(super) interface: String,
    pub(super) state: PortState,
    /// The sender lacks the receiver's addresses.
    pub(super) wants_reply: bool,
    pub(super) question: Option<Question>,
    pub(super) proof: Option<Proof>,
    pub(super) addresses: Vec<IpAddr>,
    pub(super) routers: Vec<IpAddr>,
}

/// Whether a message of the heartbeat port is one of these.
pub fn is_connectivity_message(bytes: &[u8]) -> bool {
    bytes.starts_with(MAGIC)
}

fn put_address(bytes: &mut Vec<u8>, address: Option<IpAddr>) {
    let wide = match address {
        Some(IpAddr::V4(address)) => address.to_ipv6_mapped(),
        Some(IpAddr::V6(address)) => address,
        None => Ipv6Addr::UNSPECIFIED,
    };
    bytes.put_u128(wide.to_bits());
}

fn take_address(bytes: &mut &[u8]) -> Option<IpAddr> {
    Some(Ipv6Addr::from_bits(bytes.get_u128()).to_canonical()).filter(|address| !address.is_unspecified())
}

impl NetworkMessage {
    pub(super) fn to_bytes(&self) -> Vec<u8> {
        let flag = |flag: u8, is_set: bool| if is_set { flag } else { 0 };
        let mut bytes = MAGIC.to_vec();
        put_address(&mut bytes, Some(self.floating));
        bytes.extend(self.interface.bytes().chain([0; NAME_BYTES]).take(NAME_BYTES));
        bytes.put_u8(self.state as u8);
        bytes.put_u8(
            flag(WANTS_REPLY, self.wants_reply)
                | flag(ABOUT_ROUTER, self.question.is_some_and(|question| question.loss == Loss::Routers))
                | flag(URGENT, self.question.is_some_and(|question| question.is_urgent))
                | flag(BY_ROUTER, self.proof.is_some_and(|proof| proof.loss == Loss::Routers)),
        );
        bytes.put_u32(self.question.map_or(0, |question| question.round));
        bytes.put_u32(self.proof.map_or(0, |proof| proof.round));
        bytes.put_u32(self.proof.map_or(0, |proof| proof.connected_ms));
        put_address(&mut bytes, self.proof.map(|proof| proof.responder));
        for list in [&self.addresses, &self.routers] {
            for position in 0..ADDRESSES_MAX {
                put_address(&mut bytes, list.get(position).copied());
            }
        }
        bytes
    }

    /// A later release may append fields, and add states.
    pub(super) fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let mut rest = bytes.get(..LENGTH)?.strip_prefix(MAGIC)?;
        let floating = take_address(&mut rest)?;
        let interface = String::from_utf8_lossy(&rest[..NAME_BYTES]).trim_end_matches('\0').to_owned();
        rest.advance(NAME_BYTES);
        let state = PortState::ALL.get(usize::from(rest.get_u8())).copied().unwrap_or(PortState::Unknown);
        let flags = rest.get_u8();
        let loss = |flag: u8| if flags & flag == 0 { Loss::All } else { Loss::Routers };
        let (asked, answered, connected_ms) = (rest.get_u32(), rest.get_u32(), rest.get_u32());
        let question = Question { round: asked, loss: loss(ABOUT_ROUTER), is_urgent: flags & URGENT != 0 };
        let proof = take_address(&mut rest).map(|responder| Proof {
            round: answered,
            loss: loss(BY_ROUTER),
            responder,
            connected_ms,
        });
        let mut list = || (0..ADDRESSES_MAX).filter_map(|_| take_address(&mut rest)).collect();
        Some(Self {
            floating,
            interface,
            state,
            wants_reply: flags & WANTS_REPLY != 0,
            question: (asked != 0).then_some(question),
            proof,
            addresses: list(),
            routers: list(),
        })
    }
}

#[cfg(test)]
mod tests {
    use ringbeat_cluster::membership::message::Message;

    use super::*;

    #[test]
    fn a_message_is_read_as_it_was_written() {
        let address = |text: &str| text.parse::<IpAddr>().expect("an address");
        let message = NetworkMessage {
            floating: address("192.0.2.100"),
            interface: "enp129s0f0.4094".to_owned(),
            state: PortState::CutOffHolder,
            wants_reply: true,
            question: Some(Question { round: 7, loss: Loss::Routers, is_urgent: true }),
            proof: Some(Proof { round: 9, loss: Loss::All, responder: address("fe80::1"), connected_ms: 12 }),
            addresses: vec![address("192.0.2.1"), address("2001:db8::1")],
            routers: vec![address("192.0.2.254")],
        };
        let plain = NetworkMessage { question: None, proof: None, routers: Vec::new(), ..message.clone() };
        for message in [message, plain] {
            let bytes = message.to_bytes();
            assert_eq!(bytes.len(), LENGTH);
            assert_eq!(NetworkMessage::from_bytes(&bytes), Some(message));
            assert_eq!(NetworkMessage::from_bytes(&bytes[..LENGTH - 1]), None);
            assert!(Message::from_bytes(&bytes).is_none(), "earlier releases must ignore it");
        }
    }
}
