//! The parameters of the ring, by the names that corosync.conf(5) gives them.
//!
//! What Totem's own timers are for is done by the kernel's heartbeats first; these are the second line, for a ring that
//! does not turn though all members are heard. So they are scaled to the links' profile and far longer than its deadline.
//!
//! Deliberately not here: how they follow from one another where nobody has set them, and what they must be to one
//! another. That is the configuration's (`ringbeat_config::Totem`); membership's timers are in [`crate::membership::Timing`].

use super::wire::{Entry, PACKET_HEAD};
use crate::limits::RING_PAYLOAD_MAX;
use crate::protocol::Versions;

const MS: u64 = 1_000_000;

/// How the ring turns. Times are in ns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Params {
    /// `token`: a token that has not come for so long is lost.
    pub token_ns: u64,
    /// `token_retransmit`: a token that shows no trace is sent again after so long.
    pub token_retransmit_ns: u64,
    /// `hold`: for so long an idle token stands still.
    pub hold_ns: u64,
    /// `fail_recv_const`: rotations in which somebody's aru does not rise while others' packets are there.
    pub fail_recv_const: u32,
    /// `seqno_unchanged_const`: rotations without a packet before the token is held.
    pub seqno_unchanged_const: u32,
    /// `window_size`: packets in one rotation, and one of each member whatever it is.
    pub window_size: u32,
    /// `max_messages`: packets of one node in one visit of the token.
    pub max_messages: u32,
    /// `miss_count_const`: visits of the token for which a packet is missing before it is asked for.
    pub miss_count_const: u32,
    /// Bytes of a packet's payload: `netmtu` without all headers.
    pub payload: usize,
    /// The newest version of messages that this node speaks; of a ring that turns the one that all members do: see
    /// [`crate::protocol`].
    pub protocol: u8,
}

impl Params {
    /// What the configuration has by default for links of this deadline and a `token` of so long, both in ns.
    pub const fn usual(deadline_ns: u64, token_ns: u64, payload: usize) -> Self {
        Self {
            token_ns,
            // token / (token_retransmits_before_loss_const + 0.2), where that is two in a deadline.
            token_retransmit_ns: token_ns * 10 / (10 * (2 * token_ns / deadline_ns) + 2),
            hold_ns: token_ns / 5,
            fail_recv_const: 2500,
            seqno_unchanged_const: 3,
            window_size: 256,
            max_messages: 64,
            miss_count_const: 2,
            payload,
            protocol: Versions::OWN.newest,
        }
    }

    /// The payload of a packet that fits a message of so many bytes; in recovery it is a packet inside of another.
    pub fn payload_in(message: usize) -> usize {
        message.saturating_sub(2 * PACKET_HEAD).min(RING_PAYLOAD_MAX)
    }

    /// `token` and `hold` as the commit token tells them, in ms.
    pub(super) fn pace(&self) -> (u16, u16) {
        let ms = |ns: u64| u16::try_from(ns / MS).unwrap_or(u16::MAX);
        (ms(self.token_ns), ms(self.hold_ns))
    }

    /// The same for a ring of these members: it turns by the longest `token` and the shortest `hold` of them. Whoever held an
    /// idle token for longer than another one waits for it would lose the ring again and again. And it speaks what all speak.
    pub(super) fn among(mut self, entries: &[Entry]) -> Self {
        for entry in entries.iter().filter(|entry| entry.token_ms > 0 && entry.hold_ms > 0) {
            self.token_ns = self.token_ns.max(u64::from(entry.token_ms) * MS);
            self.hold_ns = self.hold_ns.min(u64::from(entry.hold_ms) * MS);
            self.protocol = self.protocol.min(entry.protocol);
        }
        self
    }
}
