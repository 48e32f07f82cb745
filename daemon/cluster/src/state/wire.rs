//! What the nodes of a ring tell one another of the state, each one message of the ring.
//!
//! ```text
//! byte 0   kind: 16 tell, 17 give, 18 propose, 19 acknowledge        byte 1   version, 1
//! byte 2   flags        bytes 3..8   0        bytes 8..32   the view that it is meant for
//! tell          place, version of the last change, lineage, life of the node, with flag 8 the time of a recovery
//!               (8 bytes each), then the electorate of the store: slot and votes, a byte each
//! give          a piece of a history
//! propose       life of the node, number of the proposal (8 bytes each), then a piece of the change
//! acknowledge   index (8 bytes)
//! ```
//! A piece may be [packed](super::packing), which a flag says, where all members speak version 4 of the messages.
//!
//! Little-endian. The sender's slot is the ring's to tell. The kinds are none of [`cpg`](crate::cpg)'s, which shares
//! the ring.

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::view::View;

use super::entry::{PLACE, Place, take_view};
use super::packing::{pack, unpack};
use crate::limits::STATE_PIECE;
use crate::membership::electorate::Electorate;

const VERSION: u8 = 1;
const TELL: u8 = 16;
const GIVE: u8 = 17;
const PROPOSE: u8 = 18;
const ACKNOWLEDGE: u8 = 19;
const HEAD: usize = 32;
/// Flags of pieces.
const MORE: u8 = 1;
const GOES_ON: u8 = 2;
const PACKED: u8 = 4;
/// Flags of what a store says of itself.
const SOLE: u8 = 1;
const ABREAST: u8 = 2;
const VOTES: u8 = 4;
const RECOVERS: u8 = 8;

/// Whether a message of the ring is one of these.
pub fn is_of_state(bytes: &[u8]) -> bool {
    matches!(bytes.first(), Some(TELL..=ACKNOWLEDGE))
}

/// What a node says of itself when a view begins.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Tell {
    /// How far it has come.
    pub(super) place: Place,
    /// The version of its last change.
    pub(super) version: Place,
    /// Which cluster's state it is.
    pub(super) lineage: u64,
    /// Its node's life.
    pub(super) life: u64,
    /// The electorate in which its store has a vote, or had the last one.
    pub(super) electorate: Electorate,
    /// It has one still.
    pub(super) has_vote: bool,
    /// Its store alone decides.
    pub(super) is_sole: bool,
    /// Nobody has gone on without it, as long as it lives.
    pub(super) is_abreast: bool,
    /// This merge is a recovery, at this time.
    pub(super) recovery_s: Option<u64>,
}

/// What a store holds durably, in the present view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Acknowledged {
    /// Everything up to here.
    pub(super) index: u64,
    /// It has a vote.
    pub(super) has_vote: bool,
    /// It alone decides.
    pub(super) is_sole: bool,
}

/// A piece of something longer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Piece {
    /// It goes on with the one before of the same node.
    pub(super) goes_on: bool,
    /// The next one goes on with it.
    pub(super) more: bool,
    pub(super) bytes: Bytes,
}

impl Piece {
    const fn flags(&self) -> u8 {
        (self.more as u8 * MORE) | (self.goes_on as u8 * GOES_ON)
    }

    /// The piece from a byte on, of so many bytes at the most.
    pub(super) fn of(whole: &Bytes, from: usize, most: usize) -> Self {
        let to = (from + most.max(1)).min(whole.len());
        Self { goes_on: from > 0, more: to < whole.len(), bytes: whole.slice(from.min(to)..to) }
    }
}

/// One message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Message {
    Tell(Tell),
    Give(Piece),
    Propose { life: u64, number: u64, piece: Piece },
    Acknowledge(Acknowledged),
}

impl Message {
    /// As bytes.
    pub(super) fn to_bytes(&self, view: &View) -> Bytes {
        let flag = |is: bool, flag: u8| if is { flag } else { 0 };
        let plain = match self {
            Self::Give(piece) | Self::Propose { piece, .. } => &piece.bytes[..],
            Self::Tell(_) | Self::Acknowledge(_) => &[],
        };
        let packed = pack(plain);
        let body = packed.as_deref().unwrap_or(plain);
        let (kind, flags) = match self {
            Self::Tell(tell) => {
                let flags = flag(tell.is_sole, SOLE) | flag(tell.is_abreast, ABREAST);
                (TELL, flags | flag(tell.has_vote, VOTES) | flag(tell.recovery_s.is_some(), RECOVERS))
            }
            Self::Give(piece) => (GIVE, piece.flags()),
            Self::Propose { piece, .. } => (PROPOSE, piece.flags()),
            Self::Acknowledge(all) => (ACKNOWLEDGE, flag(all.is_sole, SOLE) | flag(all.has_vote, VOTES)),
        };
        let more = match self {
            Self::Tell(tell) => 2 * PLACE + 24 + 2 * tell.electorate.votes().len(),
            Self::Give(_) => body.len(),
            Self::Propose { .. } => 16 + body.len(),
            Self::Acknowledge(_) => 8,
        };
        let mut bytes = BytesMut::with_capacity(HEAD + more);
        bytes.put_slice(&[kind, VERSION, flags | flag(packed.is_some(), PACKED), 0, 0, 0, 0, 0]);
        for word in [view.epoch, view.members, view.rest] {
            bytes.put_u64_le(word);
        }
        match self {
            Self::Tell(tell) => {
                tell.place.put(&mut bytes);
                tell.version.put(&mut bytes);
                bytes.put_u64_le(tell.lineage);
                bytes.put_u64_le(tell.life);
                tell.recovery_s.into_iter().for_each(|now_s| bytes.put_u64_le(now_s));
                tell.electorate.votes().iter().for_each(|(slot, votes)| bytes.put_slice(&[*slot, *votes]));
            }
            Self::Give(_) => bytes.put_slice(body),
            Self::Propose { life, number, .. } => {
                bytes.put_u64_le(*life);
                bytes.put_u64_le(*number);
                bytes.put_slice(body);
            }
            Self::Acknowledge(all) => bytes.put_u64_le(all.index),
        }
        bytes.freeze()
    }

    /// The message, and the view that it is meant for; none if the bytes are not exactly a message of this version.
    pub(super) fn from_bytes(mut bytes: Bytes) -> Option<(View, Self)> {
        let [kind, VERSION, flags, 0, 0, 0, 0, 0] = *bytes.first_chunk::<8>()? else { return None };
        if bytes.len() < HEAD {
            return None;
        }
        bytes.advance(8);
        let view = take_view(&mut bytes);
        let has = |flag: u8| flags & flag != 0;
        let piece = |bytes: Bytes| {
            let bytes = if has(PACKED) { unpack(&bytes, STATE_PIECE)? } else { bytes };
            Some(Piece { goes_on: has(GOES_ON), more: has(MORE), bytes })
        };
        let message = match (kind, flags) {
            (TELL, 0..=15) => {
                let (place, version) = (Place::take(&mut bytes)?, Place::take(&mut bytes)?);
                let (lineage, life) = (word(&mut bytes)?, word(&mut bytes)?);
                let recovery_s = if has(RECOVERS) { Some(word(&mut bytes)?) } else { None };
                let (pairs, rest) = bytes.as_chunks::<2>();
                if !rest.is_empty() || pairs.len() > NODES_MAX {
                    return None;
                }
                let electorate = Electorate::new(pairs.iter().map(|[slot, votes]| (*slot, *votes)));
                let (has_vote, is_sole, is_abreast) = (has(VOTES), has(SOLE), has(ABREAST));
                Self::Tell(Tell {
                    place,
                    version,
                    lineage,
                    life,
                    electorate,
                    has_vote,
                    is_sole,
                    is_abreast,
                    recovery_s,
                })
            }
            (GIVE, 0..=7) => Self::Give(piece(bytes)?),
            (PROPOSE, 0..=7) => {
                let (life, number) = (word(&mut bytes)?, word(&mut bytes)?);
                Self::Propose { life, number, piece: piece(bytes)? }
            }
            (ACKNOWLEDGE, 0 | SOLE | VOTES | 5) => {
                let index = word(&mut bytes).filter(|_| bytes.is_empty())?;
                Self::Acknowledge(Acknowledged { index, has_vote: has(VOTES), is_sole: has(SOLE) })
            }
            _ => return None,
        };
        Some((view, message))
    }
}

fn word(bytes: &mut Bytes) -> Option<u64> {
    (bytes.len() >= 8).then(|| bytes.get_u64_le())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::cpg::Groups;

    fn message() -> impl Strategy<Value = Message> {
        let place = |words: [u64; 4]| Place {
            view: View { epoch: words[0], members: words[1], rest: words[2] },
            index: words[3],
        };
        let votes = proptest::collection::btree_map(0u8..64, any::<u8>(), 0..64);
        let tell = (any::<[[u64; 4]; 2]>(), votes, any::<[bool; 3]>()).prop_map(
            move |(places, votes, [has_vote, is_sole, is_abreast])| {
                let (place, version) = (place(places[0]), place(places[1]));
                let electorate = Electorate::new(votes);
                let (lineage, life) = (place.index, version.index);
                Message::Tell(Tell {
                    place,
                    version,
                    lineage,
                    life,
                    electorate,
                    has_vote,
                    is_sole,
                    is_abreast,
                    recovery_s: (life % 2 == 0).then_some(life),
                })
            },
        );
        let piece = || {
            let bytes = proptest::collection::vec(any::<u8>(), 0..99);
            let bytes = (bytes, 1usize..200).prop_map(|(bytes, times)| bytes.repeat(times));
            (any::<[bool; 2]>(), bytes).prop_map(|([goes_on, more], bytes)| Piece {
                goes_on,
                more,
                bytes: bytes.into(),
            })
        };
        let propose = (any::<[u64; 2]>(), piece()).prop_map(|([life, number], piece)| Message::Propose {
            life,
            number,
            piece,
        });
        let all = (any::<u64>(), any::<[bool; 2]>()).prop_map(|(index, [has_vote, is_sole])| {
            Message::Acknowledge(Acknowledged { index, has_vote, is_sole })
        });
        prop_oneof![tell, piece().prop_map(Message::Give), propose, all]
    }

    proptest! {
        #[test]
        fn what_is_said_is_read(message in message(), words in any::<[u64; 3]>()) {
            let view = View { epoch: words[0], members: words[1], rest: words[2] };
            let bytes = message.to_bytes(&view);
            prop_assert!(is_of_state(&bytes));
            prop_assert_eq!(Message::from_bytes(bytes), Some((view, message)));
        }

        #[test]
        fn nothing_panics(mut bytes in proptest::collection::vec(any::<u8>(), 0..160), kind in 14u8..22, flags in 0u8..9) {
            let _ = Message::from_bytes(bytes.clone().into());
            if let Some(head) = bytes.first_chunk_mut::<8>() {
                *head = [kind, VERSION, flags, 0, 0, 0, 0, 0];
            }
            let _ = Message::from_bytes(bytes.into());
        }
    }

    #[test]
    fn process_groups_speak_of_something_else() {
        let mut groups = Groups::new(0);
        groups.regular(1);
        let Some(crate::cpg::Output::First { bytes }) = groups.poll_output() else { panic!("a roll") };
        assert!(!is_of_state(&bytes));
    }

    #[test]
    fn pieces_make_the_whole() {
        let whole = Bytes::from_static(b"seventeen letters");
        for most in 1..20 {
            let (mut from, mut all) = (0, Vec::new());
            loop {
                let piece = Piece::of(&whole, from, most);
                assert_eq!(piece.goes_on, from > 0);
                from += piece.bytes.len();
                all.extend_from_slice(&piece.bytes);
                if !piece.more {
                    break;
                }
            }
            assert_eq!(all, whole);
        }
        assert_eq!(
            Piece::of(&Bytes::new(), 0, 5),
            Piece { goes_on: false, more: false, bytes: Bytes::new() }
        );
    }
}
