//! A map of typed values that reports its changes.

use std::collections::BTreeMap;
use std::ops::Bound;

use crate::wire::CsError;

const VALUE_BYTES_MAX: usize = 16 << 10;

/// `cmap_value_types_t`. 1 to 8 are signed and unsigned integers of 1, 2, 4 and 8 bytes.
const UINT8: u8 = 2;
const UINT16: u8 = 4;
const UINT32: u8 = 6;
const UINT64: u8 = 8;
const FLOAT: u8 = 9;
const DOUBLE: u8 = 10;
const STRING: u8 = 11;
const BINARY: u8 = 12;

/// A value as clients get it. A string includes its NUL.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Value {
    pub(super) kind: u8,
    pub(super) bytes: Vec<u8>,
}

impl Value {
    /// Checks what a client has sent.
    pub(super) fn parse(kind: u8, bytes: &[u8]) -> Result<Self, CsError> {
        let is_valid = match kind {
            1..=UINT64 => bytes.len() == 1 << ((kind - 1) / 2),
            FLOAT => bytes.len() == 4,
            DOUBLE => bytes.len() == 8,
            STRING | BINARY => bytes.len() <= VALUE_BYTES_MAX,
            _ => false,
        };
        let text = || bytes.iter().copied().take_while(|byte| *byte != 0).chain([0]).collect();
        let value = || Self { kind, bytes: if kind == STRING { text() } else { bytes.to_vec() } };
        is_valid.then(value).ok_or(CsError::InvalidParam)
    }

    /// An integer with `step` added, wrapping around.
    pub(super) fn adjusted(&self, step: i32) -> Result<Self, CsError> {
        let sum = self.integer().ok_or(CsError::InvalidParam)?.wrapping_add_signed(step.into());
        Ok(Self { kind: self.kind, bytes: sum.to_le_bytes()[..self.bytes.len()].to_vec() })
    }

    pub(super) fn integer(&self) -> Option<u64> {
        let number = || self.bytes.iter().rev().fold(0, |number, byte| number << 8 | u64::from(*byte));
        (1..=UINT64).contains(&self.kind).then(number)
    }
}

impl From<bool> for Value {
    fn from(value: bool) -> Self {
        Self::from(u8::from(value))
    }
}

impl From<u8> for Value {
    fn from(value: u8) -> Self {
        Self { kind: UINT8, bytes: vec![value] }
    }
}

impl From<u16> for Value {
    fn from(value: u16) -> Self {
        Self { kind: UINT16, bytes: value.to_ne_bytes().into() }
    }
}

impl From<u32> for Value {
    fn from(value: u32) -> Self {
        Self { kind: UINT32, bytes: value.to_ne_bytes().into() }
    }
}

impl From<u64> for Value {
    fn from(value: u64) -> Self {
        Self { kind: UINT64, bytes: value.to_ne_bytes().into() }
    }
}

impl From<&str> for Value {
    fn from(value: &str) -> Self {
        Self { kind: STRING, bytes: value.bytes().chain([0]).collect() }
    }
}

/// A key that was added, changed or deleted.
#[derive(Debug)]
pub(super) struct KeyChange {
    pub(super) key: String,
    pub(super) old: Option<Value>,
    pub(super) new: Option<Value>,
}

/// The map.
#[derive(Debug, Default)]
pub(super) struct KeyStore {
    values: BTreeMap<String, Value>,
    /// The total of each counter when it was last cleared.
    cleared: BTreeMap<String, u64>,
    /// The length of all keys and values.
    pub(super) bytes: usize,
    /// Not yet passed on to trackers.
    pub(super) changes: Vec<KeyChange>,
}

impl KeyStore {
    pub(super) fn get(&self, key: &str) -> Option<&Value> {
        self.values.get(key)
    }

    pub(super) fn set(&mut self, key: impl Into<String>, value: impl Into<Value>) {
        let (key, value) = (key.into(), value.into());
        if self.get(&key) != Some(&value) {
            self.bytes += key.len() + value.bytes.len();
            let old = self.values.insert(key.clone(), value.clone());
            self.bytes -= old.as_ref().map_or(0, |old| key.len() + old.bytes.len());
            self.changes.push(KeyChange { key, old, new: Some(value) });
        }
    }

    /// Sets a counter, which shows the increase since it was cleared.
    pub(super) fn set_counter(&mut self, key: impl Into<String>, total: u64) {
        let key = key.into();
        let cleared = self.cleared.entry(key.clone()).or_default();
        *cleared = total.min(*cleared);
        let count = total - *cleared;
        self.set(key, count);
    }

    pub(super) fn total(&self, key: &str) -> u64 {
        self.get(key).and_then(Value::integer).unwrap_or(0) + self.cleared.get(key).unwrap_or(&0)
    }

    pub(super) fn clear_counters(&mut self, prefix: &str) {
        for key in self.cleared.keys().filter(|key| key.starts_with(prefix)).cloned().collect::<Vec<_>>() {
            self.cleared.insert(key.clone(), self.total(&key));
            self.set(key, 0u64);
        }
    }

    pub(super) fn delete(&mut self, key: &str) -> Result<(), CsError> {
        let (key, old) = self.values.remove_entry(key).ok_or(CsError::NotExist)?;
        self.bytes -= key.len() + old.bytes.len();
        self.cleared.remove(&key);
        self.changes.push(KeyChange { key, old: Some(old), new: None });
        Ok(())
    }

    pub(super) fn into_values(self) -> BTreeMap<String, Value> {
        self.values
    }

    pub(super) fn delete_prefix(&mut self, prefix: &str) {
        while let Some(key) = self.next(prefix, None).map(|(key, _)| key.clone()) {
            let _ = self.delete(&key);
        }
    }

    /// The first key with this prefix that comes behind `after`.
    pub(super) fn next(&self, prefix: &str, after: Option<&str>) -> Option<(&String, &Value)> {
        let start = after.map_or(Bound::Included(prefix), Bound::Excluded);
        self.values
            .range::<str, _>((start, Bound::Unbounded))
            .next()
            .filter(|(key, _)| key.starts_with(prefix))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_checked_against_their_type() {
        assert_eq!(Value::parse(UINT32, &[1, 0]), Err(CsError::InvalidParam));
        assert_eq!(Value::parse(13, &[]), Err(CsError::InvalidParam));
        assert_eq!(Value::parse(STRING, b"ab\0garbage"), Ok("ab".into()));
        assert_eq!(Value::from(0u8).adjusted(-1), Ok(255u8.into()));
        assert_eq!(Value::from("7").adjusted(1), Err(CsError::InvalidParam));
    }
}
