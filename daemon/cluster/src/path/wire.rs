//! What the links of two nodes say to one another besides the ring's messages, and messages in parts.
//!
//! ```text
//! byte 0    kind: 16 probe, 17 answer, 18 part                    byte 1    version, 1
//! probe     byte 2 what for: 0 a path's length, 1 and 2 a multicast group, sent to the peer alone and to the group;
//!           byte 3 0, bytes 4..8 its number; then zeros up to the length that is tried
//! answer    byte 2 as in the probe, byte 3 0, bytes 4..8 the probe's number, 8..12 the length that has come
//! part      byte 2 its place, byte 3 parts, bytes 4..12 number of the message; then its bytes
//! ```
//! Little-endian, sealed as the ring's own messages are, whose kinds are below 16. A message that is too long for a path goes in
//! parts. One that is lost loses the whole, and the ring asks for it again, as it does for any.

use bytes::{Bytes, BytesMut};
use ringbeat_common::limits::NODES_MAX;

const PROBE: u8 = 16;
const ANSWER: u8 = 17;
const PART: u8 = 18;
const VERSION: u8 = 1;
/// Bytes of a short probe.
const PROBE_HEAD: usize = 8;
/// Bytes before a part of a message.
pub const PART_HEAD: usize = 12;

/// What a probe is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Purpose {
    /// How long a frame the path carries.
    Length,
    /// Whether the peer is there: what was sent to the group came before it, or did not.
    Alone,
    /// Whether it gets what is sent to the group.
    Group,
}

impl Purpose {
    const fn from_byte(byte: u8) -> Option<Self> {
        match byte {
            0 => Some(Self::Length),
            1 => Some(Self::Alone),
            2 => Some(Self::Group),
            _ => None,
        }
    }
}

/// What has come.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Heard {
    /// To be answered.
    Probe {
        /// What it is for.
        purpose: Purpose,
        /// Its number.
        number: u32,
        /// Its length.
        length: usize,
    },
    /// To one of ours.
    Answer {
        /// What that is for.
        purpose: Purpose,
        /// Its number.
        number: u32,
        /// The length that came.
        length: usize,
    },
    /// Of a message that was too long.
    Part {
        /// Which message.
        number: u64,
        /// Which part.
        index: u8,
        /// Of so many.
        count: u8,
        /// What it carries.
        bytes: Bytes,
    },
    /// A message of the ring.
    Ring(Bytes),
    /// Nothing that can be.
    Nothing,
}

/// Writes a probe of this length, or a short one.
pub fn probe(purpose: Purpose, number: u32, length: usize, bytes: &mut Vec<u8>) {
    bytes.clear();
    bytes.extend([PROBE, VERSION, purpose as u8, 0]);
    bytes.extend(number.to_le_bytes());
    bytes.resize(length.max(PROBE_HEAD), 0);
}

/// A short probe that only asks whether the ring's port is open. Number 0 is not among those of a search for the path's length.
pub fn reach_probe() -> Vec<u8> {
    let mut bytes = Vec::new();
    probe(Purpose::Length, 0, 0, &mut bytes);
    bytes
}

/// Whether a message is the answer to [`reach_probe`].
pub fn is_reach_answer(bytes: &[u8]) -> bool {
    *bytes == answer(Purpose::Length, 0, PROBE_HEAD)
}

/// The answer to one.
pub fn answer(purpose: Purpose, number: u32, length: usize) -> [u8; 12] {
    let mut bytes = [ANSWER, VERSION, purpose as u8, 0, 0, 0, 0, 0, 0, 0, 0, 0];
    bytes[4..8].copy_from_slice(&number.to_le_bytes());
    bytes[8..].copy_from_slice(&(length as u32).to_le_bytes());
    bytes
}

/// What stands before a part. No two messages of a sender have one number, whatever daemon sends for it: parts of different ones
/// would make one that nobody sent.
pub fn part_head(number: u64, index: u8, count: u8) -> [u8; PART_HEAD] {
    let mut bytes = [PART, VERSION, index, count, 0, 0, 0, 0, 0, 0, 0, 0];
    bytes[4..].copy_from_slice(&number.to_le_bytes());
    bytes
}

/// Reads a message that was sealed.
pub fn read(bytes: Bytes) -> Heard {
    if bytes.first().is_none_or(|kind| *kind < PROBE) {
        return Heard::Ring(bytes);
    }
    let Some([kind, VERSION, index, count, number @ ..]) = bytes.first_chunk::<8>().copied() else {
        return Heard::Nothing;
    };
    let number = u32::from_le_bytes(number);
    match kind {
        PART => match bytes[4..].first_chunk().map(|number| u64::from_le_bytes(*number)) {
            Some(number) => Heard::Part { number, index, count, bytes: bytes.slice(PART_HEAD..) },
            None => Heard::Nothing,
        },
        PROBE | ANSWER => match (Purpose::from_byte(index), bytes[8..].first_chunk()) {
            (Some(purpose), _) if kind == PROBE => Heard::Probe { purpose, number, length: bytes.len() },
            (Some(purpose), Some(length)) => {
                Heard::Answer { purpose, number, length: u32::from_le_bytes(*length) as usize }
            }
            _ => Heard::Nothing,
        },
        _ => Heard::Nothing,
    }
}

/// What one sender's last message in parts still lacks.
#[derive(Clone, Debug, Default)]
struct Open {
    number: u64,
    parts: Vec<Option<Bytes>>,
    lacks: usize,
}

/// Messages of a link that are not whole yet, one of each sender at the most: its parts come one after the other.
#[derive(Clone, Debug, Default)]
pub struct Parts {
    of: Vec<Open>,
}

impl Parts {
    /// Another life of a sender begins, and its clock may, too.
    pub fn forget(&mut self, from: u8) {
        if let Some(open) = self.of.get_mut(usize::from(from)) {
            *open = Open::default();
        }
    }

    /// Takes a part; gives the message that it makes whole.
    pub fn take(&mut self, from: u8, number: u64, index: u8, count: u8, bytes: Bytes) -> Option<Bytes> {
        let (from, index, count) = (usize::from(from) % NODES_MAX, usize::from(index), usize::from(count));
        if index >= count {
            return None;
        }
        if self.of.len() <= from {
            self.of.resize(from + 1, Open::default());
        }
        let open = &mut self.of[from];
        if open.number != number || open.parts.len() != count {
            open.parts.clear();
            open.parts.resize(count, None);
            (open.number, open.lacks) = (number, count);
        }
        if open.parts[index].replace(bytes).is_none() {
            open.lacks -= 1;
        }
        if open.lacks > 0 {
            return None;
        }
        let mut whole = BytesMut::with_capacity(open.parts.iter().flatten().map(Bytes::len).sum());
        open.parts.drain(..).flatten().for_each(|part| whole.extend_from_slice(&part));
        Some(whole.freeze())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn what_is_said_is_heard() {
        let mut bytes = Vec::new();
        for purpose in [Purpose::Length, Purpose::Alone, Purpose::Group] {
            probe(purpose, 7, 1404, &mut bytes);
            assert_eq!(read(Bytes::from(bytes.clone())), Heard::Probe { purpose, number: 7, length: 1404 });
            probe(purpose, 8, 0, &mut bytes);
            assert_eq!(
                read(Bytes::from(bytes.clone())),
                Heard::Probe { purpose, number: 8, length: PROBE_HEAD }
            );
            let answer = Bytes::copy_from_slice(&answer(purpose, 9, 8904));
            assert_eq!(read(answer), Heard::Answer { purpose, number: 9, length: 8904 });
        }
        let mut part = part_head(10, 2, 3).to_vec();
        part.extend(b"part");
        let bytes = Bytes::from_static(b"part");
        assert_eq!(read(part.into()), Heard::Part { number: 10, index: 2, count: 3, bytes });
        let ring = Bytes::from_static(&[1, 1, 2]);
        assert_eq!(read(ring.clone()), Heard::Ring(ring));
    }

    #[test]
    fn parts_are_one_message_in_whatever_order() {
        let mut parts = Parts::default();
        let part = |byte| Bytes::from(vec![byte; 2]);
        assert_eq!(parts.take(3, 1, 1, 2, part(2)), None);
        assert_eq!(parts.take(4, 1, 0, 2, part(9)), None, "of another one");
        assert_eq!(parts.take(3, 1, 1, 2, part(2)), None, "twice");
        assert_eq!(parts.take(3, 1, 0, 2, part(1)), Some(Bytes::from_static(&[1, 1, 2, 2])));
        assert_eq!(parts.take(3, 2, 0, 2, part(1)), None);
        assert_eq!(parts.take(3, 3, 1, 2, part(2)), None, "of the next message");
        parts.forget(3);
        assert_eq!(parts.take(3, 3, 0, 2, part(1)), None, "of another life");
        for (index, count) in [(2, 2), (0, 0)] {
            assert_eq!(parts.take(3, 4, index, count, part(1)), None);
        }
    }

    fn purpose() -> impl Strategy<Value = Purpose> {
        proptest::sample::select(vec![Purpose::Length, Purpose::Alone, Purpose::Group])
    }

    proptest! {
        #[test]
        fn probes_and_answers_are_read(purpose in purpose(), number in any::<u32>(), length in 0usize..9000) {
            let mut bytes = Vec::new();
            probe(purpose, number, length, &mut bytes);
            let length = length.max(PROBE_HEAD);
            prop_assert_eq!(read(bytes.into()), Heard::Probe { purpose, number, length });
            let answer = Bytes::copy_from_slice(&answer(purpose, number, length));
            prop_assert_eq!(read(answer), Heard::Answer { purpose, number, length });
        }

        /// Whatever the message, however it is cut, and whichever way its parts come.
        #[test]
        fn parts_are_read_and_make_the_message(
            message in proptest::collection::vec(any::<u8>(), 1..3000),
            (length, number, from, seed) in (20usize..2000, any::<u64>(), 0u8..64, any::<u64>()),
        ) {
            let pieces: Vec<_> = message.chunks(length).collect();
            let count = pieces.len() as u8;
            let mut frames: Vec<_> =
                pieces.iter().zip(0..).map(|(piece, index)| [&part_head(number, index, count)[..], piece].concat()).collect();
            frames.sort_by_key(|frame| u64::from(frame[2]).wrapping_add(1).wrapping_mul(seed | 1));
            let mut parts = Parts::default();
            for (left, frame) in (0..frames.len()).rev().zip(frames) {
                let Heard::Part { number: of, index, count, bytes } = read(frame.into()) else {
                    return Err(TestCaseError::fail("no part"));
                };
                prop_assert_eq!(of, number);
                let whole = parts.take(from, of, index, count, bytes);
                prop_assert_eq!(whole, (left == 0).then(|| Bytes::from(message.clone())));
            }
        }

        #[test]
        fn nothing_panics(messages in proptest::collection::vec((0u8..64, proptest::collection::vec(any::<u8>(), 0..20)), 0..50)) {
            let mut parts = Parts::default();
            for (from, mut bytes) in messages {
                if let Some(kind) = bytes.first_mut() {
                    *kind = PROBE + *kind % 4;
                }
                if let Heard::Part { number, index, count, bytes } = read(bytes.into()) {
                    parts.take(from, number, index, count, bytes);
                }
            }
        }
    }
}
