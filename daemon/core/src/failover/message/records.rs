//! The records of one node, with a digest and two indexes that follow each change at a constant cost.
//!
//! A mutable access marks its record as *touched*, and [`Records::settle`] indexes the touched records again. Every query is
//! exact in between. Clones share the records until one of them changes.

use std::collections::{BTreeMap, BTreeSet, btree_map};
use std::ops::Deref;
use std::sync::Arc;

use bytes::BytesMut;
use ringbeat_common::fnv;
use ringbeat_policy::desired::{Action, Role};

use super::codec::Wire;
use super::key::Key;
use super::record::Record;
use super::wire::put_additions;
use crate::work::Work;

/// The records of one node, by resource instance.
#[derive(Clone, Debug, Default)]
pub(crate) struct Records {
    map: Arc<BTreeMap<Key, Record>>,
    touched: BTreeSet<Key>,
    /// The sum of the fingerprints of the records that are not touched.
    settled_digest: u64,
    unusual: BTreeSet<Key>,
    in_flight: BTreeSet<Key>,
}

impl Records {
    pub(crate) fn iter(&self) -> RecordIter<'_> {
        RecordIter(self.map.iter())
    }

    pub(crate) fn keys(&self) -> impl Iterator<Item = &Key> {
        self.iter().map(|(key, _)| key)
    }

    pub(crate) fn values(&self) -> impl Iterator<Item = &Record> {
        self.iter().map(|(_, record)| record)
    }

    /// The instances of one resource.
    pub(crate) fn of<'r>(&'r self, resource: &str) -> impl Iterator<Item = (&'r Key, &'r Record)> {
        let first = Key { resource: resource.to_owned(), copy: None };
        self.map.range(first..).take_while(move |(key, _)| key.resource == resource)
    }

    /// The records that show more than a healthy resource that runs or is stopped.
    pub(crate) fn unusual(&self) -> impl Iterator<Item = (&Key, &Record)> {
        self.among(&self.unusual).filter(|(_, record)| is_unusual(record))
    }

    /// The pending actions.
    pub(crate) fn in_flight(&self) -> impl Iterator<Item = (&Key, Action)> {
        self.among(&self.in_flight).filter_map(|(key, record)| Some((key, record.in_flight?)))
    }

    /// The records with these keys, and those that may have changed since the last [`Self::settle`].
    pub(crate) fn among<'r>(
        &'r self,
        keys: &'r BTreeSet<Key>,
    ) -> impl Iterator<Item = (&'r Key, &'r Record)> {
        keys.union(&self.touched)
            .inspect(|_| Work::Record.count())
            .filter_map(|key| self.map.get_key_value(key))
    }

    pub(crate) const fn touched(&self) -> &BTreeSet<Key> {
        &self.touched
    }

    /// Equal records have equal digests in all builds, in whatever order they were changed.
    pub(crate) fn digest(&self) -> u64 {
        let touched = self.touched.iter().map(|key| fingerprint(key, self.map.get(key)));
        touched.fold(self.settled_digest, u64::wrapping_add)
    }

    /// What replacing one record would add to the digest.
    pub(crate) fn digest_change(&self, key: &Key, replacement: Option<&Record>) -> u64 {
        fingerprint(key, replacement).wrapping_sub(fingerprint(key, self.map.get(key)))
    }

    /// The keys of the records that `base` lacks or has in another form. None if `base` has a key that is missing here.
    pub(crate) fn changed_since(&self, base: &Self) -> Option<BTreeSet<Key>> {
        let mut changed: BTreeSet<Key> = BTreeSet::new();
        if self.digest() == base.digest() {
            return Some(changed);
        }
        let mut former = base.iter().peekable();
        for (key, record) in self {
            if former.next_if(|(other, _)| *other == key).is_none_or(|(_, other)| other != record) {
                changed.insert(key.clone());
            }
        }
        former.next().is_none().then_some(changed)
    }

    pub(crate) fn get_mut(&mut self, key: &Key) -> Option<&mut Record> {
        self.map.get(key)?;
        self.touch(key);
        Arc::make_mut(&mut self.map).get_mut(key)
    }

    pub(crate) fn entry(&mut self, key: Key) -> btree_map::Entry<'_, Key, Record> {
        self.touch(&key);
        Arc::make_mut(&mut self.map).entry(key)
    }

    pub(crate) fn insert(&mut self, key: Key, record: Record) {
        if !self.touched.contains(&key) {
            self.settled_digest = self.settled_digest.wrapping_add(self.digest_change(&key, Some(&record)));
            set_member(&mut self.unusual, &key, is_unusual(&record));
            set_member(&mut self.in_flight, &key, record.in_flight.is_some());
        }
        Arc::make_mut(&mut self.map).insert(key, record);
    }

    pub(crate) fn remove(&mut self, key: &Key) {
        self.touch(key);
        Arc::make_mut(&mut self.map).remove(key);
    }

    /// Changes the records with these keys.
    pub(crate) fn update(&mut self, keys: Vec<Key>, mut change: impl FnMut(&mut Record)) {
        for key in keys {
            if let Some(record) = self.get_mut(&key) {
                change(record);
            }
        }
    }

    /// The records that pass a test, for a change.
    pub(crate) fn select_mut(
        &mut self,
        mut is_wanted: impl FnMut(&Key, &Record) -> bool,
    ) -> impl Iterator<Item = (&Key, &mut Record)> {
        let Self { map, touched, settled_digest, .. } = self;
        Arc::make_mut(map).iter_mut().filter(move |(key, record)| {
            Work::Record.count();
            let is_selected: bool = is_wanted(key, record);
            if is_selected && touched.insert(Key::clone(key)) {
                *settled_digest = settled_digest.wrapping_sub(fingerprint(key, Some(record)));
            }
            is_selected
        })
    }

    /// All instances of a clone have been notified of this action.
    pub(crate) fn mark_told(&mut self, resource: &str, action: Action) {
        let told = self.of(resource).filter(|(_, record)| record.untold == Some(action));
        self.update(told.map(|(key, _)| key.clone()).collect(), |record| record.untold = None);
    }

    /// Indexes the touched records. Queries cost more until then.
    pub(crate) fn settle(&mut self) {
        self.settled_digest = self.digest();
        for key in std::mem::take(&mut self.touched) {
            let record: Option<&Record> = self.map.get(&key);
            set_member(&mut self.unusual, &key, record.is_some_and(is_unusual));
            set_member(&mut self.in_flight, &key, record.is_some_and(|record| record.in_flight.is_some()));
        }
    }

    fn touch(&mut self, key: &Key) {
        if !self.touched.contains(key) {
            self.settled_digest = self.settled_digest.wrapping_sub(fingerprint(key, self.map.get(key)));
            self.touched.insert(key.clone());
        }
    }
}

impl Deref for Records {
    type Target = BTreeMap<Key, Record>;

    fn deref(&self) -> &Self::Target {
        &self.map
    }
}

impl PartialEq for Records {
    fn eq(&self, other: &Self) -> bool {
        self.map == other.map
    }
}

impl Eq for Records {}

/// A pass over all records of a node.
#[derive(Clone)]
pub(crate) struct RecordIter<'r>(btree_map::Iter<'r, Key, Record>);

impl<'r> Iterator for RecordIter<'r> {
    type Item = (&'r Key, &'r Record);

    fn next(&mut self) -> Option<Self::Item> {
        self.0.next().inspect(|_| Work::Record.count())
    }
}

impl<'r> IntoIterator for &'r Records {
    type Item = (&'r Key, &'r Record);
    type IntoIter = RecordIter<'r>;

    fn into_iter(self) -> RecordIter<'r> {
        self.iter()
    }
}

/// Adds a key to an index, or removes it.
pub(crate) fn set_member(index: &mut BTreeSet<Key>, key: &Key, is_member: bool) {
    if !is_member {
        index.remove(key);
    } else if !index.contains(key) {
        index.insert(key.clone());
    }
}

fn is_unusual(record: &Record) -> bool {
    let has_failed: bool =
        record.failed.is_some() || record.fail_count > 0 || record.start_failed || record.is_refused;
    let is_uncertain: bool = record.stale.is_some() || record.may_arrive || record.migration.is_some();
    has_failed
        || is_uncertain
        || record.in_flight.is_some()
        || record.role == Role::Promoted
        || record.is_held != record.is_active()
}

/// A hash of all that a report says of a record; 0 for none.
fn fingerprint(key: &Key, record: Option<&Record>) -> u64 {
    let Some(record) = record else { return 0 };
    let mut bytes = BytesMut::with_capacity(128);
    key.put(&mut bytes);
    record.put(&mut bytes);
    put_additions(record, &mut bytes);
    // FNV is nearly linear in the last bytes, so opposite changes of two records would cancel in a sum. SplitMix64's
    // finalizer (Steele, Lea, Flood) prevents that.
    let mut hash: u64 = fnv::extend_64(fnv::EMPTY_64, &bytes);
    hash = (hash ^ hash >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ hash >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ hash >> 31
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn set_bits(record: &mut Record, bits: u8) {
        record.in_flight = (bits & 1 != 0).then_some(Action::Stop);
        record.fail_count = u32::from(bits >> 1 & 1);
        record.may_arrive = bits & 4 != 0;
    }

    #[test]
    fn opposite_changes_of_two_records_change_the_digest() {
        let digest = |first: u8, second: u8| {
            let mut records = Records::default();
            set_bits(records.entry(Key::of("a")).or_default(), first);
            set_bits(records.entry(Key::of("b")).or_default(), second);
            records.digest()
        };
        let digests: BTreeSet<u64> = (0..64).map(|bits| digest(bits & 7, bits >> 3)).collect();
        assert_eq!(digests.len(), 64);
    }

    proptest! {
        #[test]
        fn the_digest_and_the_indexes_follow_any_changes(
            changes in proptest::collection::vec((0u8..6, 0u8..4, 0u8..8), 0..40),
        ) {
            let mut records = Records::default();
            for (way, name, bits) in changes {
                let (key, before) = (Key::of(&format!("r{name}")), records.clone());
                match way {
                    0 => set_bits(records.entry(key).or_default(), bits),
                    1 => records.update(vec![key], |record| set_bits(record, bits)),
                    2 => records.select_mut(|other, _| *other >= key).for_each(|(_, it)| set_bits(it, bits)),
                    3 => records.insert(key, Record { fail_count: bits.into(), ..Record::default() }),
                    4 => records.remove(&key),
                    _ => records.settle(),
                }

                let mut rebuilt = Records::default();
                records.iter().for_each(|(key, record)| rebuilt.insert(key.clone(), record.clone()));
                prop_assert_eq!(records.digest(), rebuilt.digest());
                prop_assert!(records.unusual().eq(records.iter().filter(|(_, it)| is_unusual(it))));
                prop_assert!(records.in_flight().eq(rebuilt.in_flight()));

                let changed = records.iter().filter(|(key, it)| before.get(key) != Some(it));
                let expected: BTreeSet<Key> = changed.map(|(key, _)| key.clone()).collect();
                let has_all_keys: bool = before.keys().all(|key| records.contains_key(key));
                prop_assert_eq!(records.changed_since(&before), has_all_keys.then_some(expected));
            }
        }
    }
}
