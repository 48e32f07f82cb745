//! The envelope of a message: from whom, to whom, of which lives, and a tag over all of it.
//!
//! ```text
//! word 0  "RBM1" (32 bits), version (8), link (8), the oldest and the newest version of messages that the sender speaks (8, 8)
//! word 1  cluster id, which names the key of the tag
//! word 2  sender's slot (8), target's slot (8), bytes of the message (16), 1 if it is routine (8)
//! word 3  the sender's incarnation          word 4  the target's
//! word 5  sequence number: rises with every message of the sender's life, the same on every link
//! then    the message, in whole words       last    SipHash-2-4 over all words before it
//! ```
//! A message goes out on every link; the first to arrive counts, the others are known by their number. One that was
//! sealed to another life of the target, or by another of the sender, is nobody's.

use std::fmt::{self, Debug};

use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::siphash::siphash24;

use crate::protocol::Versions;

/// "RBM1", as the first four bytes.
pub const MAGIC: u32 = u32::from_le_bytes(*b"RBM1");
/// The version that is written and read.
pub const VERSION: u8 = 6;
/// The byte that marks a routine message. Earlier releases ignore it.
pub const ROUTINE_AT: usize = 20;
/// Words before the message.
const HEAD: usize = 6;
/// The most bytes of a message: with headers it fits an Ethernet frame over IPv6.
pub const MESSAGE_BYTES_MAX: usize = 1376;
/// The most bytes of an envelope.
pub const ENVELOPE_BYTES_MAX: usize = (HEAD + 1) * 8 + MESSAGE_BYTES_MAX;

/// This node as envelopes need it.
#[derive(Clone, Copy, Debug)]
pub struct Post {
    /// Our slot.
    pub own: u8,
    /// Our incarnation.
    pub incarnation: u64,
    /// What we speak.
    pub speaks: Versions,
}

/// A key of the tags, not that of frames, and the cluster's id under it.
#[derive(Clone, Copy)]
pub struct PostKey {
    /// The cluster.
    pub cluster_id: u64,
    /// SipHash-2-4's.
    pub key: [u64; 2],
}

/// Without the key: what is printed may be logged.
impl Debug for PostKey {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "PostKey({:016x})", self.cluster_id)
    }
}

/// Why an envelope was not opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Refused {
    /// Not one of ours at all.
    Foreign,
    /// Sealed in another version.
    Version,
    /// Of a build with which ours has no version of messages in common.
    Apart {
        /// The sender's slot.
        from: u8,
        /// What it speaks.
        speaks: Versions,
    },
    /// Lengths or slots that cannot be.
    Malformed,
    /// A wrong tag.
    Forged,
    /// Of another life of the sender, or to another of ours.
    Life,
    /// Seen before, or too old to know.
    Replayed,
}

/// What was inside.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Opened {
    /// The sender's slot.
    pub from: u8,
    /// The sender's life.
    pub incarnation: u64,
    /// The message.
    pub message: Vec<u8>,
}

/// Which numbers of a sender's life have come: the highest, and the 64 before it.
#[derive(Clone, Copy, Debug, Default)]
struct Window {
    incarnation: u64,
    highest: u64,
    seen: u64,
}

impl Window {
    /// Whether the number is new; it is not any more afterwards.
    fn take(&mut self, incarnation: u64, number: u64) -> bool {
        if self.incarnation != incarnation {
            *self = Self { incarnation, highest: 0, seen: 0 };
        }
        if number == 0 {
            return false;
        }
        if number > self.highest {
            let shift = number - self.highest;
            self.seen = if shift >= 64 { 0 } else { self.seen << shift };
            (self.highest, self.seen) = (number, self.seen | 1);
            return true;
        }
        let back = self.highest - number;
        if back >= 64 || self.seen >> back & 1 != 0 {
            return false;
        }
        self.seen |= 1 << back;
        true
    }
}

/// Seals and opens.
#[derive(Clone, Debug)]
pub struct PostOffice {
    post: Post,
    /// The one that seals, and the others that are accepted.
    keys: (PostKey, Vec<PostKey>),
    windows: [Window; NODES_MAX],
    sent: u64,
}

impl PostOffice {
    /// For one life of this node, with the key that seals.
    pub const fn new(post: Post, seals: PostKey) -> Self {
        let windows = [Window { incarnation: 0, highest: 0, seen: 0 }; NODES_MAX];
        Self { post, keys: (seals, Vec::new()), windows, sent: 0 }
    }

    /// Seals with another key from now on, and accepts others beside it. The numbers go on: what was opened under one key is
    /// not opened again under another.
    pub fn rekey(&mut self, seals: PostKey, others: Vec<PostKey>) {
        self.keys = (seals, others);
    }

    /// Goes on in a life that another daemon began, whose last number is not known but surely lower than this.
    pub const fn go_on_after(&mut self, sent: u64) {
        self.sent = sent;
    }

    /// A new number, for one message to any number of targets on any number of links.
    pub const fn number(&mut self) -> u64 {
        self.sent += 1;
        self.sent
    }

    /// A sealed message; the message is cut at [`MESSAGE_BYTES_MAX`] and filled up to whole words.
    pub fn seal(&self, number: u64, target: u8, life: u64, link: u8, message: &[u8]) -> Vec<u8> {
        self.seal_marked(number, (target, life), link, message, false)
    }

    /// The same. A routine message need not wake its receiver.
    pub fn seal_marked(
        &self,
        number: u64,
        (target, life): (u8, u64),
        link: u8,
        message: &[u8],
        is_routine: bool,
    ) -> Vec<u8> {
        let message = &message[..message.len().min(MESSAGE_BYTES_MAX)];
        let (post, seals) = (&self.post, self.keys.0);
        let speaks = u64::from(post.speaks.oldest) << 48 | u64::from(post.speaks.newest) << 56;
        let mut words = vec![
            u64::from(MAGIC) | u64::from(VERSION) << 32 | u64::from(link) << 40 | speaks,
            seals.cluster_id,
            u64::from(post.own)
                | u64::from(target) << 8
                | (message.len() as u64) << 16
                | u64::from(is_routine) << 32,
            post.incarnation,
            life,
            number,
        ];
        for part in message.chunks(8) {
            words.push(
                part.iter().enumerate().fold(0, |word, (at, byte)| word | u64::from(*byte) << (8 * at)),
            );
        }
        words.push(siphash24(seals.key, &words));
        words.into_iter().flat_map(u64::to_le_bytes).collect()
    }

    /// Opens what came on `link`. `life` gives the accepted incarnation of a slot.
    pub fn open(
        &mut self,
        link: u8,
        bytes: &[u8],
        life: impl Fn(u8) -> Option<u64>,
    ) -> Result<Opened, Refused> {
        let (words, []) = bytes.as_chunks::<8>() else { return Err(Refused::Foreign) };
        let words: Vec<u64> = words.iter().map(|word| u64::from_le_bytes(*word)).collect();
        let [head, cluster_id, ends, incarnation, target_life, number, ..] = words[..] else {
            return Err(Refused::Foreign);
        };
        let Some((tag, sealed)) = words.split_last() else { return Err(Refused::Foreign) };
        if head as u32 != MAGIC || bytes.len() > ENVELOPE_BYTES_MAX {
            return Err(Refused::Foreign);
        }
        let mut keys = std::iter::once(&self.keys.0).chain(&self.keys.1);
        let key = keys.find(|key| key.cluster_id == cluster_id).ok_or(Refused::Foreign)?.key;
        if (head >> 32) as u8 != VERSION {
            return Err(Refused::Version);
        }
        let (from, target, length) = (ends as u8, (ends >> 8) as u8, usize::from((ends >> 16) as u16));
        let whole = sealed.get(HEAD..).is_some_and(|words| words.len() == length.div_ceil(8));
        if !whole || usize::from(from) >= NODES_MAX || (head >> 40) as u8 != link {
            return Err(Refused::Malformed);
        }
        if siphash24(key, sealed) != *tag {
            return Err(Refused::Forged);
        }
        let is_ours =
            target == self.post.own && target_life == self.post.incarnation && from != self.post.own;
        if !is_ours || life(from) != Some(incarnation) {
            return Err(Refused::Life);
        }
        let speaks = Versions { oldest: (head >> 48) as u8, newest: (head >> 56) as u8 };
        if !speaks.meet(self.post.speaks) {
            return Err(Refused::Apart { from, speaks });
        }
        if !self.windows[usize::from(from)].take(incarnation, number) {
            return Err(Refused::Replayed);
        }
        let message = bytes.get(HEAD * 8..HEAD * 8 + length).unwrap_or_default().to_vec();
        Ok(Opened { from, incarnation, message })
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const OLD: PostKey = PostKey { cluster_id: 9, key: [1, 2] };
    const NEW: PostKey = PostKey { cluster_id: 10, key: [3, 4] };

    fn office(own: u8, incarnation: u64) -> PostOffice {
        speaking(own, incarnation, Versions::OWN)
    }

    fn speaking(own: u8, incarnation: u64, speaks: Versions) -> PostOffice {
        PostOffice::new(Post { own, incarnation, speaks }, OLD)
    }

    /// At each step of a key change, made by one end before the other, messages are opened, and once.
    #[test]
    fn a_key_is_rolled_in_steps() {
        let (mut a, mut b) = (office(0, 10), office(1, 11));
        let number = a.number();
        let old = a.seal(number, 1, 11, 0, b"old");
        assert!(b.open(0, &old, |_| Some(10)).is_ok());
        for (seals, others) in [(OLD, vec![NEW]), (NEW, vec![OLD]), (NEW, vec![])] {
            for first in [true, false] {
                if first { &mut a } else { &mut b }.rekey(seals, others.clone());
                let [there, back] = [a.number(), b.number()];
                assert!(b.open(0, &a.seal(there, 1, 11, 0, b"there"), |_| Some(10)).is_ok());
                assert!(a.open(0, &b.seal(back, 0, 10, 0, b"back"), |_| Some(11)).is_ok());
                // The same number under the other key is the same message.
                let again = a.seal(there, 1, 11, 0, b"there");
                assert_eq!(b.open(0, &again, |_| Some(10)), Err(Refused::Replayed));
            }
        }
        assert_eq!(b.open(0, &old, |_| Some(10)), Err(Refused::Foreign));
    }

    #[test]
    fn the_first_of_two_links_counts() {
        let (mut a, mut b) = (office(0, 10), office(1, 11));
        let number = a.number();
        let [first, second] = [0, 1].map(|link| a.seal(number, 1, 11, link, b"hello"));
        let life = |slot| (slot == 0).then_some(10);
        let opened = Opened { from: 0, incarnation: 10, message: b"hello".to_vec() };
        assert_eq!(b.open(0, &first, life), Ok(opened));
        assert_eq!(b.open(1, &second, life), Err(Refused::Replayed));
        assert_eq!(b.open(0, &second, life), Err(Refused::Malformed), "on another link than it names");
    }

    #[test]
    fn who_speaks_nothing_that_we_do_is_not_heard() {
        let heard = |ours: [u8; 2], theirs: [u8; 2]| {
            let [ours, theirs] = [ours, theirs].map(|[oldest, newest]| Versions { oldest, newest });
            let (mut a, mut b) = (speaking(0, 10, theirs), speaking(1, 11, ours));
            let number = a.number();
            b.open(0, &a.seal(number, 1, 11, 0, b""), |_| Some(10)).map(|_| ())
        };
        assert_eq!(heard([1, 2], [2, 3]), Ok(()));
        assert_eq!(heard([2, 3], [1, 2]), Ok(()));
        let apart = |oldest, newest| Err(Refused::Apart { from: 0, speaks: Versions { oldest, newest } });
        assert_eq!(heard([1, 2], [3, 3]), apart(3, 3));
        assert_eq!(heard([3, 3], [1, 2]), apart(1, 2));
    }

    #[test]
    fn other_lives_are_nobodys() {
        let (mut a, mut b) = (office(0, 10), office(1, 11));
        let number = a.number();
        let life = |slot| (slot == 0).then_some(10);
        assert_eq!(b.open(0, &a.seal(number, 1, 12, 0, b""), life), Err(Refused::Life));
        assert_eq!(b.open(0, &a.seal(number, 2, 11, 0, b""), life), Err(Refused::Life));
        assert_eq!(b.open(0, &a.seal(number, 1, 11, 0, b""), |_| Some(9)), Err(Refused::Life));
        assert!(b.open(0, &a.seal(number, 1, 11, 0, b""), life).is_ok());
    }

    #[test]
    fn numbers_may_overtake_one_another_and_come_once() {
        let mut window = Window::default();
        let taken = [5, 3, 5, 3, 4, 70, 6, 7, 69].map(|number| window.take(1, number));
        assert_eq!(taken, [true, true, false, false, true, true, false, true, true]);
        assert!(window.take(2, 1), "a new life counts anew");
        assert!(!window.take(2, 0));
    }

    proptest! {
        #[test]
        fn what_is_sealed_is_opened(message in proptest::collection::vec(any::<u8>(), 0..MESSAGE_BYTES_MAX), bit in any::<usize>()) {
            let (mut a, mut b) = (office(0, 10), office(1, 11));
            let number = a.number();
            let sealed = a.seal(number, 1, 11, 3, &message);
            let mut spoiled = sealed.clone();
            let at = bit % (spoiled.len() * 8);
            spoiled[at / 8] ^= 1 << (at % 8);
            prop_assert!(b.open(3, &spoiled, |_| Some(10)).is_err());
            let opened = b.open(3, &sealed, |_| Some(10));
            prop_assert_eq!(opened.map(|opened| opened.message), Ok(message));
        }

        #[test]
        fn anything_is_refused(bytes in proptest::collection::vec(any::<u8>(), 0..1500)) {
            prop_assert!(office(1, 11).open(0, &bytes, |_| Some(10)).is_err());
        }
    }
}
