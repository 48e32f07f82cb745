//! What one libcmap client has open: its choice of map, its iterators and its trackers.

use std::collections::BTreeMap;

use super::store::{KeyChange, KeyStore, Value};
use crate::wire::{CsError, Fields, Outcome};

const EVENT_NOTIFY: u32 = 9;

const TRACK_DELETE: u32 = 1;
const TRACK_MODIFY: u32 = 2;
const TRACK_ADD: u32 = 4;
const TRACK_PREFIX: u32 = 8;
/// Iterators, and trackers, of one client. corosync-notifyd tracks each link of each node.
const HANDLES_MAX: usize = 1024;

/// The two maps.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum MapKind {
    #[default]
    Main,
    Stats,
}

#[derive(Debug)]
struct Tracker {
    key: String,
    flags: u32,
    /// The library's own name for it.
    instance: u64,
}

/// One client's state.
#[derive(Debug, Default)]
pub(super) struct Session {
    pub(super) map: MapKind,
    /// The prefix of each iterator, and the key that it returned last.
    iterators: BTreeMap<u64, (String, Option<String>)>,
    trackers: BTreeMap<u64, Tracker>,
    last_handle: u64,
}

impl Session {
    pub(super) fn choose_map(&mut self, number: u32) -> Result<(), CsError> {
        if !self.iterators.is_empty() || self.is_tracking() {
            return Err(CsError::Busy);
        }
        self.map = *[MapKind::Main, MapKind::Stats].get(number as usize).ok_or(CsError::NotExist)?;
        Ok(())
    }

    pub(super) fn is_tracking(&self) -> bool {
        !self.trackers.is_empty()
    }

    fn new_handle(&mut self, open: usize) -> Result<u64, CsError> {
        self.last_handle += 1;
        if open < HANDLES_MAX { Ok(self.last_handle) } else { Err(CsError::NoResources) }
    }

    pub(super) fn begin_iteration(&mut self, prefix: String) -> Outcome {
        let handle = self.new_handle(self.iterators.len())?;
        self.iterators.insert(handle, (prefix, None));
        Ok(Fields::new().u64(24, handle))
    }

    pub(super) fn next_key(&mut self, handle: u64, store: &KeyStore) -> Outcome {
        let (prefix, last) = self.iterators.get_mut(&handle).ok_or(CsError::BadHandle)?;
        let (key, value) = store.next(prefix, last.as_deref()).ok_or(CsError::NoSections)?;
        *last = Some(key.clone());
        Ok(with_key(Fields::sized(304), 24, key).count(288, value.bytes.len()).bytes(296, &[value.kind]))
    }

    pub(super) fn end_iteration(&mut self, handle: u64) -> Result<(), CsError> {
        self.iterators.remove(&handle).map(drop).ok_or(CsError::BadHandle)
    }

    pub(super) fn add_tracker(&mut self, key: String, flags: u32, instance: u64) -> Outcome {
        if flags & !(TRACK_DELETE | TRACK_MODIFY | TRACK_ADD | TRACK_PREFIX) != 0 {
            return Err(CsError::InvalidParam);
        }
        let handle = self.new_handle(self.trackers.len())?;
        self.trackers.insert(handle, Tracker { key, flags, instance });
        Ok(Fields::new().u64(24, handle))
    }

    pub(super) fn remove_tracker(&mut self, handle: u64) -> Outcome {
        Ok(Fields::new().u64(24, self.trackers.remove(&handle).ok_or(CsError::BadHandle)?.instance))
    }

    /// One event for each tracker that the change concerns.
    pub(super) fn notifications(&self, change: &KeyChange) -> impl Iterator<Item = Vec<u8>> {
        let kind = match (&change.old, &change.new) {
            (None, _) => TRACK_ADD,
            (_, None) => TRACK_DELETE,
            _ => TRACK_MODIFY,
        };
        let matches = move |it: &&Tracker| {
            let is_prefix = it.flags & TRACK_PREFIX != 0 || it.key.is_empty();
            it.flags & kind != 0
                && if is_prefix { change.key.starts_with(&it.key) } else { change.key == it.key }
        };
        self.trackers.values().filter(matches).map(move |tracker| {
            let none = Value::default();
            let [new, old] = [&change.new, &change.old].map(|value| value.as_ref().unwrap_or(&none));
            let fields =
                with_key(Fields::sized(336).u64(24, tracker.instance), 32, &change.key).u32(296, kind);
            let fields = fields.bytes(304, &[new.kind]).bytes(312, &[old.kind]);
            let fields = fields.count(320, new.bytes.len()).count(328, old.bytes.len());
            fields.bytes(336, &[&new.bytes[..], &old.bytes].concat()).finish(EVENT_NOTIFY)
        })
    }
}

/// Writes a key as its 16-bit length and, 8 bytes on, its text.
fn with_key(fields: Fields, offset: usize, key: &str) -> Fields {
    fields.count(offset, key.len()).c_string(offset + 8, 256, key.as_bytes())
}
