//! What is kept: changes in their order, and what a node's store says of itself beside them.
//!
//! ```text
//! place    epoch, members, rest of the view, index: four words
//! change   the place that it was made from; time in ms; bytes of author (16 bits), reason (16), value (32); then these
//! entry    its version, a place; its origin: slot, life, number, a word each; then the change
//! packed   on the disk only: a place of zeros, which no entry has; then an entry, packed
//! ```
//! Little-endian words of 64 bits.

use std::borrow::Cow;
use std::collections::VecDeque;
use std::sync::Arc;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ringbeat_common::view::View;

use super::packing::{pack, unpack};
use crate::limits::{STATE_HISTORY_BYTES_MAX, STATE_HISTORY_MAX, STATE_TEXT_MAX, STATE_VALUE_MAX};
use crate::membership::electorate::Electorate;

/// The author of changes that the cluster makes by itself, of what stands beside the text that people write. One of them takes the
/// place of another one right before it, so that they crowd nobody out of the history.
pub const OWN_AUTHOR: &str = "ringbeat";

/// Bytes of a place.
pub(super) const PLACE: usize = 32;
/// Bytes of a change before its texts.
const CHANGE: usize = PLACE + 16;
/// Bytes of an entry before its change.
const ENTRY: usize = PLACE + 24;
/// What a packed entry begins with.
const PACKED: &[u8] = &[0; PLACE];
/// The most bytes of a change.
pub(super) const CHANGE_MAX: usize = CHANGE + 2 * STATE_TEXT_MAX + STATE_VALUE_MAX;

/// Where something stands in the one order of all changes: the view that has ordered it, and its number there.
///
/// The version of a change is its place, from index 1 on. At index 0 a view takes over what was there before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Place {
    /// The view.
    pub view: View,
    /// The number in it.
    pub index: u64,
}

impl Place {
    /// Before every other: nothing has been there yet.
    pub const NONE: Self = Self { view: View::NONE, index: 0 };

    /// Appends its words.
    pub fn put(&self, bytes: &mut BytesMut) {
        for word in [self.view.epoch, self.view.members, self.view.rest, self.index] {
            bytes.put_u64_le(word);
        }
    }

    /// Takes it from the front of what has been appended; none if that is too short.
    pub fn take(bytes: &mut Bytes) -> Option<Self> {
        if bytes.len() < PLACE {
            return None;
        }
        let view = take_view(bytes);
        Some(Self { view, index: bytes.get_u64_le() })
    }
}

/// The three words of a view; they must be there.
pub(super) fn take_view(bytes: &mut Bytes) -> View {
    View { epoch: bytes.get_u64_le(), members: bytes.get_u64_le(), rest: bytes.get_u64_le() }
}

/// A new value, and all that the history says of it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Change {
    /// The version that it was made from; [`Place::NONE`] for the first one. It comes about only if that is still the
    /// last.
    pub from: Place,
    /// By whom: at most [`STATE_TEXT_MAX`] bytes.
    pub author: String,
    /// When, in ms since 1970 by the proposer's clock. It orders nothing.
    pub time_ms: u64,
    /// What for: at most [`STATE_TEXT_MAX`] bytes.
    pub reason: String,
    /// The value, whatever it means: at most [`STATE_VALUE_MAX`] bytes.
    pub value: Bytes,
}

impl Change {
    /// Whether its parts are no longer than they may be.
    pub(super) fn fits(&self) -> bool {
        self.author.len() <= STATE_TEXT_MAX
            && self.reason.len() <= STATE_TEXT_MAX
            && self.value.len() <= STATE_VALUE_MAX
    }

    /// Nobody has made it but the cluster itself: see [`OWN_AUTHOR`].
    pub fn is_own(&self) -> bool {
        self.author == OWN_AUTHOR
    }

    /// The value as people read it; what is no text in it is replaced.
    pub fn text(&self) -> Cow<'_, str> {
        // Several times faster than to look for what is no text, where there is none.
        str::from_utf8(&self.value).map_or_else(|_| String::from_utf8_lossy(&self.value), Cow::Borrowed)
    }

    const fn len(&self) -> usize {
        CHANGE + self.author.len() + self.reason.len() + self.value.len()
    }

    /// Appends all that stands before the value.
    fn put_head(&self, bytes: &mut BytesMut) {
        self.from.put(bytes);
        bytes.put_u64_le(self.time_ms);
        bytes.put_u16_le(self.author.len() as u16);
        bytes.put_u16_le(self.reason.len() as u16);
        bytes.put_u32_le(self.value.len() as u32);
        bytes.put_slice(self.author.as_bytes());
        bytes.put_slice(self.reason.as_bytes());
    }

    fn take(bytes: &mut Bytes) -> Option<Self> {
        let from = Place::take(bytes)?;
        if bytes.len() < CHANGE - PLACE {
            return None;
        }
        let time_ms = bytes.get_u64_le();
        let (author, reason) = (bytes.get_u16_le(), bytes.get_u16_le());
        let value = bytes.get_u32_le() as usize;
        let mut part = |length: usize| (length <= bytes.len()).then(|| bytes.split_to(length));
        let mut text = |length: u16| String::from_utf8(part(length.into())?.into()).ok();
        let (author, reason) = (text(author)?, text(reason)?);
        let change = Self { from, author, time_ms, reason, value: part(value)? };
        change.fits().then_some(change)
    }

    /// As bytes.
    pub(super) fn to_bytes(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(self.len());
        self.put_head(&mut bytes);
        bytes.put_slice(&self.value);
        bytes.freeze()
    }

    /// From bytes; none if they are not exactly a change.
    pub(super) fn from_bytes(mut bytes: Bytes) -> Option<Self> {
        Self::take(&mut bytes).filter(|_| bytes.is_empty())
    }
}

/// Which proposal a change was: no two have the same.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Origin {
    /// The slot of the node that proposed it.
    pub slot: u8,
    /// That node's life.
    pub life: u64,
    /// The number of the proposal in that life.
    pub number: u64,
}

/// A change that has its place.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Entry {
    /// Its place.
    pub version: Place,
    /// Which proposal it was.
    pub origin: Origin,
    /// What it says.
    pub change: Change,
}

impl Entry {
    fn put_head(&self, bytes: &mut BytesMut) {
        self.version.put(bytes);
        bytes.put_u64_le(self.origin.slot.into());
        bytes.put_u64_le(self.origin.life);
        bytes.put_u64_le(self.origin.number);
        self.change.put_head(bytes);
    }

    /// Bytes of the entry that begins so, as far as these tell: first those of its head. None: no entry is so long.
    pub(super) fn length(beginning: &[u8]) -> Option<usize> {
        let Some(mut lengths) = beginning.get(ENTRY + CHANGE - 8..ENTRY + CHANGE) else {
            return Some(ENTRY + CHANGE);
        };
        let texts = usize::from(lengths.get_u16_le()) + usize::from(lengths.get_u16_le());
        let change = (lengths.get_u32_le() as usize).saturating_add(CHANGE + texts);
        (change <= CHANGE_MAX).then(|| ENTRY + change)
    }

    pub(super) fn take(bytes: &mut Bytes) -> Option<Self> {
        let version = Place::take(bytes)?;
        if bytes.len() < 24 {
            return None;
        }
        let slot = u8::try_from(bytes.get_u64_le()).ok()?;
        let origin = Origin { slot, life: bytes.get_u64_le(), number: bytes.get_u64_le() };
        Some(Self { version, origin, change: Change::take(bytes)? })
    }

    /// As bytes, for the disk.
    pub fn to_bytes(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(ENTRY + self.change.len());
        self.put_head(&mut bytes);
        bytes.put_slice(&self.change.value);
        bytes.freeze()
    }

    /// Those of them that stand before the value.
    pub fn head(&self) -> Bytes {
        let mut bytes = BytesMut::new();
        self.put_head(&mut bytes);
        bytes.freeze()
    }

    /// What [`Entry::to_bytes`] gave, in fewer bytes; none if that is not worth it.
    pub fn packed(bytes: &[u8]) -> Option<Bytes> {
        Some([PACKED, &pack(bytes)?].concat().into())
    }

    /// From bytes, packed or not; none if they are not exactly an entry.
    pub fn from_bytes(mut bytes: Bytes) -> Option<Self> {
        if let Some(packed) = bytes.strip_prefix(PACKED) {
            bytes = unpack(packed, ENTRY + CHANGE_MAX)?;
        }
        Self::take(&mut bytes).filter(|_| bytes.is_empty())
    }
}

/// Changes, each made from the one before; the last one is the present value. The oldest go when there are too many.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History(Vec<Arc<Entry>>);

impl History {
    /// The last change.
    pub fn head(&self) -> Option<&Arc<Entry>> {
        self.0.last()
    }

    /// Its version; [`Place::NONE`] if there has been none.
    pub fn version(&self) -> Place {
        self.head().map_or(Place::NONE, |entry| entry.version)
    }

    /// All that are kept, the oldest first.
    pub fn entries(&self) -> &[Arc<Entry>] {
        &self.0
    }

    /// The change of a version, if it is kept.
    pub fn at(&self, version: Place) -> Option<&Arc<Entry>> {
        self.position(version).map(|position| &self.0[position])
    }

    fn position(&self, version: Place) -> Option<usize> {
        self.0.binary_search_by(|entry| entry.version.cmp(&version)).ok()
    }

    /// Adds one, and lets go of the oldest, and of one of the cluster's [own](OWN_AUTHOR) that this one takes the place of. Which
    /// these are depends on the changes alone, and not on when a node had them.
    pub fn push(&mut self, mut entry: Arc<Entry>) {
        if entry.change.is_own()
            && let Some(before) = self.0.pop_if(|before| before.change.is_own())
        {
            // Each stands on the one before it.
            Arc::make_mut(&mut entry).change.from = before.change.from;
        }
        self.0.push(entry);
        self.shorten(STATE_HISTORY_BYTES_MAX);
    }

    /// The change with a committed version. If [`Self::push`] has dropped it, its successor has the same text and stands in.
    pub(super) fn restore(&self, version: Place) -> Option<Arc<Entry>> {
        let found = self.0.iter().find(|entry| entry.version >= version)?;
        let fits = found.version == version || found.change.is_own() && found.change.from < version;
        fits.then(|| Arc::new(Entry { version, ..Entry::clone(found) }))
    }

    /// Lets go of the oldest until the rest has no more than so many bytes; never of the last.
    pub(super) fn shorten(&mut self, bytes_max: usize) {
        let mut bytes = 0;
        let kept = self.0.iter().rev().take(STATE_HISTORY_MAX).take_while(|entry| {
            bytes += entry.change.len();
            bytes <= bytes_max
        });
        // People know a text by the version that has brought it.
        let least = 1 + usize::from(self.head().is_some_and(|last| last.change.is_own()));
        let gone = self.0.len().saturating_sub(kept.count().max(least));
        self.0.drain(..gone);
    }

    /// What a node lacks whose last change is one of these; everything if it is none of them.
    /// It comes in parts, none of them empty, which share the values' bytes.
    pub(super) fn since(&self, versions: impl Iterator<Item = Place>) -> VecDeque<Bytes> {
        let known = versions.map(|version| self.position(version)).min().flatten();
        let mut place = BytesMut::new();
        known.map_or(Place::NONE, |position| self.0[position].version).put(&mut place);
        let lacking = &self.0[known.map_or(0, |position| position + 1)..];
        let changes = lacking.iter().flat_map(|entry| [entry.head(), entry.change.value.clone()]);
        std::iter::once(place.freeze()).chain(changes).filter(|part| !part.is_empty()).collect()
    }

    /// What stays of it beside what [`History::since`] gave from this place on. None if that does not go on from here.
    pub(super) fn up_to(&self, since: Place) -> Option<Self> {
        // It is given for whoever lacks most, and a short history may begin after that.
        let is_older = self.0.first().is_some_and(|first| since < first.version);
        let kept = if since == Place::NONE || is_older { 0 } else { self.position(since)? + 1 };
        Some(Self(self.0[..kept].to_vec()))
    }
}

impl FromIterator<Arc<Entry>> for History {
    fn from_iter<T: IntoIterator<Item = Arc<Entry>>>(entries: T) -> Self {
        let mut history = Self::default();
        entries.into_iter().for_each(|entry| history.push(entry));
        history
    }
}

/// All that a node's store holds. The default is that of a new one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Record {
    /// How far it has come: the version of the last change, or the index 0 of a later view that has taken that over.
    pub place: Place,
    /// Which cluster's state it is: the life of one of the nodes that have begun it; 0 if it has never been begun.
    pub lineage: u64,
    /// The electorate in which it has a vote, or had the last one; nobody if it never had any.
    pub electorate: Electorate,
    /// It has one still.
    pub has_vote: bool,
    /// The other one of two nodes was fenced, and has not caught up since: this store alone decides.
    pub is_sole: bool,
    /// The changes.
    pub history: History,
}

impl Record {
    /// The same without a vote: for a store beside which the reserved epochs are missing, so that this node may come
    /// into lower views than it has been in.
    pub fn without_vote(self) -> Self {
        Self { has_vote: false, is_sole: false, ..self }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::state::arrival::Arrival;

    impl History {
        fn given(&self, versions: impl Iterator<Item = Place>) -> Bytes {
            self.since(versions).into_iter().flatten().collect()
        }

        /// With what was given, in one piece.
        fn with(&self, given: Bytes) -> Option<Self> {
            self.with_pieces(&given, usize::MAX, STATE_HISTORY_BYTES_MAX)
        }

        fn with_pieces(&self, given: &[u8], piece: usize, bytes_max: usize) -> Option<Self> {
            let mut arrival = Arrival::default();
            given.chunks(piece).try_for_each(|piece| arrival.take(piece, self, bytes_max))?;
            arrival.end()
        }
    }

    fn place(index: u64) -> Place {
        Place { view: View::new(7, 1, 3, 5, 1), index }
    }

    fn entry(index: u64, bytes: usize) -> Arc<Entry> {
        let change = Change { from: place(index - 1), value: vec![0; bytes].into(), ..Change::default() };
        Arc::new(Entry { version: place(index), origin: Origin::default(), change })
    }

    fn history(range: std::ops::RangeInclusive<u64>) -> History {
        range.map(|index| entry(index, 9)).collect()
    }

    proptest! {
        #[test]
        fn what_is_written_is_read(
            words in any::<[u64; 8]>(),
            (author, reason) in ("\\PC{0,60}", "\\PC{0,60}"),
            value in proptest::collection::vec(any::<u8>(), 0..300),
        ) {
            let view = |at: usize| View { epoch: words[at], members: words[at + 1], rest: words[at + 2] };
            let from = Place { view: view(0), index: words[3] };
            let change = Change { from, author, time_ms: words[4], reason, value: value.into() };
            prop_assert_eq!(Change::from_bytes(change.to_bytes()), Some(change.clone()));
            let origin = Origin { slot: words[5] as u8, life: words[6], number: words[7] };
            let entry = Entry { version: Place { view: view(5), index: words[0] }, origin, change };
            prop_assert_eq!(Entry::from_bytes(entry.to_bytes()), Some(entry));
        }

        #[test]
        fn nothing_panics(bytes in proptest::collection::vec(any::<u8>(), 0..300), zeros in 0usize..200) {
            let mut bytes = bytes;
            let zeros = zeros.min(bytes.len());
            bytes[..zeros].fill(0);
            let _ = (Change::from_bytes(bytes.clone().into()), Entry::from_bytes(bytes.clone().into()));
            let _ = history(1..=3).with(bytes.into());
        }
    }

    #[test]
    fn a_history_comes_in_any_pieces_and_only_whole() {
        let all: History = [9, 0, 300, 1].into_iter().zip(1..).map(|(bytes, at)| entry(at, bytes)).collect();
        let (given, lagging) = (all.given([place(1)].into_iter()), history(1..=1));
        for piece in 1..=given.len() {
            assert_eq!(lagging.with_pieces(&given, piece, usize::MAX), Some(all.clone()), "{piece}");
        }
        let is_read = |length: &usize| lagging.with(given.slice(..*length)).is_some();
        assert_eq!((0..=given.len()).filter(is_read).count(), 4, "behind the place, and behind each change");
        let short = lagging.with_pieces(&given, 7, 100).expect("it is read");
        assert_eq!(short.entries(), [entry(4, 1)]);
        // Nobody collects a megabyte for what cannot be.
        let mut huge = given[..PLACE + ENTRY + CHANGE].to_vec();
        huge[PLACE + ENTRY + CHANGE - 1] = 1;
        assert_eq!(Arrival::default().take(&huge, &lagging, usize::MAX), None);
    }

    #[test]
    fn the_oldest_go_first() {
        assert_eq!(history(1..=STATE_HISTORY_MAX as u64 + 5).entries()[0].version, place(6));
        let big: History = (1..=9).map(|index| entry(index, STATE_VALUE_MAX)).collect();
        assert_eq!(big.entries().len(), STATE_HISTORY_BYTES_MAX / STATE_VALUE_MAX - 1);
        assert_eq!(big.version(), place(9));
    }

    #[test]
    fn what_the_cluster_notes_crowds_nobody_out() {
        let noted = |index| {
            let mut entry = Entry::clone(&entry(index, 9));
            entry.change.author = OWN_AUTHOR.to_string();
            Arc::new(entry)
        };
        let all =
            |upto| [entry(1, 9), entry(2, 9)].into_iter().chain((3..=upto).map(noted)).collect::<History>();
        let full = all(99);
        let versions: Vec<u64> = full.entries().iter().map(|entry| entry.version.index).collect();
        assert_eq!(versions, [1, 2, 99]);
        assert_eq!(full.entries()[2].change.from, place(2), "none is missing between them");
        // Whoever lags has one that is remembered nowhere else, or none.
        for lagging in [all(2), all(50)] {
            assert_eq!(lagging.with(full.given([lagging.version()].into_iter())), Some(full.clone()));
        }
        let next = full.entries().iter().cloned().chain([entry(100, 9), noted(101)]).collect::<History>();
        assert_eq!(next.entries().len(), 5);
    }

    #[test]
    fn who_lags_gets_what_it_lacks() {
        let all = history(1..=9);
        let lagging = [history(1..=7), history(1..=4)];
        let given = all.given(lagging.iter().map(History::version));
        for history in &lagging {
            assert_eq!(history.with(given.clone()), Some(all.clone()));
        }
        assert!(given.len() < all.given([Place::NONE].into_iter()).len());
        // One that has something else gets everything.
        let mut other = history(1..=4);
        other.push(entry(12, 5));
        let given = all.given([all.version(), other.version()].into_iter());
        assert_eq!(other.with(given), Some(all));
        // Nothing can be what all agree on.
        assert_eq!(
            other.with(History::default().given([other.version()].into_iter())),
            Some(History::default())
        );
    }
}
