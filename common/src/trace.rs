//! `ringbeat trace`: the words of the map `TRACE`, which switch tracing on, and the record that a program logs for a frame.
//!
//! A record has no room for a tag, a key or the cluster's id, which follows from the key.

use crate::frame::Frame;

/// The words of the map `TRACE`. The command writes the first five, and the programs the others.
pub mod word {
    /// Tracing ends at this boot time, in ns; 0 while it is off. The command renews it, so its death ends the cost.
    pub const UNTIL_NS: u32 = 0;
    /// The wanted links, a bit for each id.
    pub const LINKS: u32 = 1;
    /// The wanted peers, a bit for each slot.
    pub const PEERS: u32 = 2;
    /// The wanted verdicts, a bit for each [`Verdict`](super::Verdict).
    pub const VERDICTS: u32 = 3;
    /// The most records in a second.
    pub const RATE: u32 = 4;
    /// When the present second began.
    pub const WINDOW_NS: u32 = 5;
    /// The frames that have passed the filters in that second.
    pub const IN_WINDOW: u32 = 6;
    /// All frames that have passed the filters, logged or not.
    pub const MATCHED: u32 = 7;
}

/// The length of the map `TRACE`.
pub const TRACE_WORDS: usize = 8;
/// The length of aya-log's ring buffer `AYA_LOGS`, which that library fixes.
pub const LOG_RING_BYTES: usize = 1 << 17;
/// The time that [`word::RATE`] refers to, in ns.
pub const RATE_WINDOW_NS: u64 = 1_000_000_000;
/// The length of a [`TraceRecord`].
pub const RECORD_BYTES: usize = size_of::<TraceRecord>();

/// What a program has done with a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Verdict {
    /// Left to the network stack.
    Passed = 0,
    /// A probe, turned into its answer.
    Answered = 1,
    /// An answer, taken in.
    Accepted = 2,
    /// Refused on arrival.
    Dropped = 3,
    /// On its way to the wire.
    Sent = 4,
    /// Refused on its way to the wire.
    Unsent = 5,
}

impl Verdict {
    /// All verdicts, in the order of their numbers.
    pub const ALL: [Self; 6] =
        [Self::Passed, Self::Answered, Self::Accepted, Self::Dropped, Self::Sent, Self::Unsent];

    /// Whether the packet is addressed to the peer when it is logged. That of an answered probe already holds the answer.
    #[inline(always)]
    pub const fn faces_peer(self) -> bool {
        matches!(self, Self::Answered | Self::Sent | Self::Unsent)
    }
}

/// One frame, as it is after its verdict. The fields of the frame are unverified if it was passed or dropped.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[repr(C)]
pub struct TraceRecord {
    /// The boot time of the verdict, in ns.
    pub now_ns: u64,
    /// See [`Frame::sequence`].
    pub sequence: u64,
    /// See [`Frame::stamp`].
    pub stamp: u64,
    /// See [`Frame::returned`].
    pub returned: u64,
    /// See [`Frame::received`].
    pub received: u64,
    /// The peer's IP address. One of IPv4 is mapped into IPv6.
    pub address: [u32; 4],
    /// A [`Verdict`].
    pub verdict: u8,
    /// A [`Drop`](crate::drops::Drop), if the frame was refused.
    pub reason: u8,
    /// See [`Frame::kind`].
    pub kind: u8,
    /// The link of the interface.
    pub link: u8,
    /// The link that the frame names.
    pub named_link: u8,
    /// See [`Frame::sender`].
    pub sender: u8,
    /// See [`Frame::target`].
    pub target: u8,
    /// See [`Frame::flags`].
    pub flags: u8,
}

impl TraceRecord {
    /// The record of a frame on the link that it names. Time, address and reason are left to the caller.
    #[inline(always)]
    pub const fn of(frame: &Frame, verdict: Verdict) -> Self {
        Self {
            now_ns: 0,
            sequence: frame.sequence(),
            stamp: frame.stamp(),
            returned: frame.returned(),
            received: frame.received(),
            address: [0; 4],
            verdict: verdict as u8,
            reason: 0,
            kind: frame.kind(),
            link: frame.link(),
            named_link: frame.link(),
            sender: frame.sender(),
            target: frame.target(),
            flags: frame.flags(),
        }
    }

    /// Reads the memory of a record.
    pub fn from_bytes(bytes: &[u8; RECORD_BYTES]) -> Self {
        let long = |index: usize| u64::from_ne_bytes(bytes.as_chunks::<8>().0[index]);
        let short = |index: usize| u32::from_ne_bytes(bytes.as_chunks::<4>().0[index]);
        let [.., verdict, reason, kind, link, named_link, sender, target, flags] = *bytes;
        Self {
            now_ns: long(0),
            sequence: long(1),
            stamp: long(2),
            returned: long(3),
            received: long(4),
            address: [10, 11, 12, 13].map(short),
            verdict,
            reason,
            kind,
            link,
            named_link,
            sender,
            target,
            flags,
        }
    }
}

const _: () = assert!(RECORD_BYTES == 64, "a record has no padding");
