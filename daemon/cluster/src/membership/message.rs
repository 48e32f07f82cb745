//! What nodes tell one another of views: the announcement that the sender stands by, and rows.
//!
//! ```text
//! word 0        rows (8 bits), owners (8 bits), 1 if there is an announcement, 2 if an answer is wanted (8 bits)
//! word 1        a digest of the lives that the sender has met, 0 if it has not met all
//! word 2        slots of which the sender knows the row
//! word 3        those of them that it has the row from, with all that they said beside it
//! then          the lower half of the number of each such row, filled up to whole words
//! then          the view announced last, three words, if there is one
//! then          the epoch of the last view with a majority that was installed here when that was announced, if there is one
//! then          its owners, a byte for each resource, filled up to whole words
//! then          rows, thirteen words each, the sender's own first
//! ```
//! Words are little-endian. Every message stands for itself: what is lost is said again, what comes twice changes
//! nothing, and what a node knows it shows in each, so nothing else acknowledges anything.

use ringbeat_common::limits::{GATES_MAX, NODES_MAX};
use ringbeat_common::view::View;

use super::choice::bits;
use super::envelope::MESSAGE_BYTES_MAX;
use super::row::{ROW_WORDS, Row};

/// For each resource the slot that owns it; [`NOBODY`] for none.
pub type Owners = [u8; GATES_MAX];
/// Owns nothing.
pub const NOBODY: u8 = 0xff;
/// Rows of one message: it fits an Ethernet frame with its envelope.
pub const ROWS_MAX: usize = 9;
/// Bits of word 0 above the counts.
const ANNOUNCES: u64 = 1;
const ASKS: u64 = 2;
/// Words of the longest message.
const WORDS_MAX: usize = 4 + NODES_MAX / 2 + 3 + 1 + GATES_MAX / 8 + ROWS_MAX * ROW_WORDS;
const _: () = assert!(WORDS_MAX * 8 <= MESSAGE_BYTES_MAX, "the longest message fits its envelope");

/// A view with its owners.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Announcement {
    /// The view.
    pub view: View,
    /// Who owns what under it.
    pub owners: Owners,
}

impl Announcement {
    /// Nothing announced.
    pub const NONE: Self = Self { view: View::NONE, owners: [NOBODY; GATES_MAX] };

    /// The resources of a slot.
    pub fn owned_by(&self, slot: u8) -> u64 {
        let owned = self.owners.iter().enumerate().filter(|(_, owner)| **owner == slot);
        owned.fold(0, |set, (resource, _)| set | 1 << resource)
    }
}

/// Which rows a node knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Shown {
    /// Slots of which it knows one.
    pub slots: u64,
    /// Those of them that have told it themselves, and with it all that they say beside their rows.
    pub direct: u64,
    /// The lower half of each row's number; 0 where none is known.
    pub numbers: [u32; NODES_MAX],
}

impl Shown {
    /// None at all.
    pub const NOTHING: Self = Self { slots: 0, direct: 0, numbers: [0; NODES_MAX] };
}

/// One message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// A digest of the lives of all nodes, met under the sender's electorate; 0 if it has not met all.
    pub lives: u64,
    /// Whether the sender wants to be shown at once what the target knows.
    pub asks: bool,
    /// What the sender knows.
    pub shown: Shown,
    /// What the sender has announced last.
    pub announced: Option<Announcement>,
    /// The epoch of the last view with a majority of votes that it had installed when it announced that one.
    pub front: u64,
    /// Rows that it knows.
    pub rows: Vec<Row>,
}

impl Message {
    /// As bytes; of the owners those of the first `resources`.
    pub fn to_bytes(&self, resources: usize) -> Vec<u8> {
        let resources = resources.min(GATES_MAX);
        let rows = self.rows.len().min(ROWS_MAX);
        let mut flags = if self.announced.is_some() { ANNOUNCES } else { 0 };
        flags |= if self.asks { ASKS } else { 0 };
        let mut words = Vec::with_capacity(WORDS_MAX);
        words.extend([rows as u64 | (resources as u64) << 8 | flags << 16, self.lives]);
        words.extend([self.shown.slots, self.shown.direct]);
        let mut numbers = bits(self.shown.slots).map(|slot| u64::from(self.shown.numbers[usize::from(slot)]));
        while let Some(number) = numbers.next() {
            words.push(number | numbers.next().unwrap_or(0) << 32);
        }
        if let Some(announced) = &self.announced {
            words.extend([announced.view.epoch, announced.view.members, announced.view.rest, self.front]);
            for owners in announced.owners[..resources].chunks(8) {
                let word = owners
                    .iter()
                    .enumerate()
                    .fold(0, |word, (at, owner)| word | u64::from(*owner) << (8 * at));
                words.push(word);
            }
        }
        for row in &self.rows[..rows] {
            words.extend(row.to_words());
        }
        let mut bytes = Vec::with_capacity(words.len() * 8);
        words.iter().for_each(|word| bytes.extend_from_slice(&word.to_le_bytes()));
        bytes
    }

    /// From bytes; none if they are not exactly a message.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (words, []) = bytes.as_chunks::<8>() else { return None };
        let mut words = words.iter().map(|word| u64::from_le_bytes(*word));
        let head = words.next()?;
        let (count, resources, flags) = (head as u8, (head >> 8) as u8, head >> 16);
        let lives = words.next()?;
        let (count, resources) = (usize::from(count), usize::from(resources));
        if count > ROWS_MAX || resources > GATES_MAX || flags > ANNOUNCES | ASKS {
            return None;
        }
        let mut shown = Shown { slots: words.next()?, direct: words.next()?, ..Shown::NOTHING };
        if shown.direct & !shown.slots != 0 {
            return None;
        }
        let mut slots = bits(shown.slots);
        while let Some(slot) = slots.next() {
            let word = words.next()?;
            shown.numbers[usize::from(slot)] = word as u32;
            match slots.next() {
                Some(slot) => shown.numbers[usize::from(slot)] = (word >> 32) as u32,
                None if word >> 32 != 0 => return None,
                None => {}
            }
        }
        let mut front = 0;
        let announced = if flags & ANNOUNCES != 0 {
            let view = View { epoch: words.next()?, members: words.next()?, rest: words.next()? };
            front = words.next()?;
            let mut owners = [NOBODY; GATES_MAX];
            for part in owners[..resources].chunks_mut(8) {
                let word = words.next()?;
                part.iter_mut().enumerate().for_each(|(at, owner)| *owner = (word >> (8 * at)) as u8);
            }
            let in_view =
                |owner: &u8| *owner == NOBODY || (usize::from(*owner) < NODES_MAX && view.has(*owner));
            if !view.is_some() || !owners.iter().all(in_view) {
                return None;
            }
            Some(Announcement { view, owners })
        } else {
            None
        };
        let mut rows = Vec::with_capacity(count);
        for _ in 0..count {
            let mut row = [0; ROW_WORDS];
            for word in &mut row {
                *word = words.next()?;
            }
            rows.push(Row::from_words(&row)?);
        }
        words.next().is_none().then_some(Self {
            lives,
            asks: flags & ASKS != 0,
            shown,
            announced,
            front,
            rows,
        })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::membership::TieStanding;

    fn row(slot: u8, seed: u64) -> Row {
        Row {
            slot,
            incarnation: seed,
            number: seed ^ 1,
            heard: seed ^ 2,
            config: seed as u32,
            lease_us: seed as u32 & 0xff_ffff,
            floor: seed ^ 3,
            installed: View { epoch: seed ^ 4, members: seed ^ 5, rest: seed ^ 6 },
            holds: seed ^ 7,
            able: seed ^ 8,
            electorate: seed ^ 9,
            quorum: seed ^ 10,
            incoming: (seed ^ 11) >> 31,
            heeds_steps_back: seed & 1 == 1,
            tie: TieStanding::from_word(seed),
        }
    }

    proptest! {
        #[test]
        fn what_is_said_is_read(
            rows in proptest::collection::vec((0u8..64, any::<u64>()), 0..=ROWS_MAX),
            (said, asks) in any::<(bool, bool)>(),
            slots in any::<u64>(),
            direct in any::<u64>(),
            resources in 0usize..=GATES_MAX,
            members in any::<u64>(),
        ) {
            let mut owners = [NOBODY; GATES_MAX];
            for (owner, slot) in owners[..resources].iter_mut().zip(0..64).filter(|(_, slot)| members >> slot & 1 != 0) {
                *owner = slot;
            }
            let view = View::new(7, 1, members, 5, 1);
            let rows = rows.into_iter().map(|(slot, seed)| row(slot, seed)).collect();
            let mut shown = Shown { slots, direct: direct & slots, ..Shown::NOTHING };
            bits(slots).for_each(|slot| shown.numbers[usize::from(slot)] = direct as u32 ^ u32::from(slot));
            let announced = said.then_some(Announcement { view, owners });
            let front = if said { slots ^ 8 } else { 0 };
            let message = Message { lives: members ^ 7, asks, shown, announced, front, rows };
            let bytes = message.to_bytes(resources);
            prop_assert_eq!(Message::from_bytes(&bytes), Some(message));
            for length in 0..bytes.len() {
                prop_assert_eq!(Message::from_bytes(&bytes[..length]), None);
            }
        }

        #[test]
        fn anything_is_read_or_refused(bytes in proptest::collection::vec(any::<u8>(), 0..1500)) {
            let _ = Message::from_bytes(&bytes);
        }
    }

    #[test]
    fn an_owner_outside_of_its_view_is_refused() {
        let mut owners = [NOBODY; GATES_MAX];
        owners[0] = 3;
        let view = View::new(7, 0, 0b0111, 5, 1);
        let message = Message {
            lives: 0,
            asks: false,
            shown: Shown::NOTHING,
            announced: Some(Announcement { view, owners }),
            front: 0,
            rows: Vec::new(),
        };
        assert_eq!(Message::from_bytes(&message.to_bytes(1)), None);
    }
}
