//! Answers whether any record of this node passes a test, without a pass over all records after each input.

use std::collections::BTreeSet;
use std::sync::Arc;

use ringbeat_policy::desired::Desired;

use crate::failover::catalogue::Catalogue;
use crate::failover::message::{Key, Record, Records, set_member};

/// The keys of the records that pass one test. Beside the record, the test may read only the cluster configuration.
#[derive(Clone, Debug, Default)]
pub(super) struct KeyIndex {
    keys: BTreeSet<Key>,
    /// The configuration by which the keys were tested, and whether it was that of a pair.
    tested_by: Option<(Arc<Desired>, bool)>,
}

impl KeyIndex {
    pub(super) fn any(
        &self,
        records: &Records,
        catalogue: Option<&Catalogue>,
        passes: impl Fn(&Key, &Record) -> bool,
    ) -> bool {
        if self.is_tested_by(catalogue) {
            records.among(&self.keys).any(|(key, record)| passes(key, record))
        } else {
            records.iter().any(|(key, record)| passes(key, record))
        }
    }

    /// To be called before the records are settled.
    pub(super) fn follow(
        &mut self,
        records: &Records,
        catalogue: Option<&Catalogue>,
        passes: impl Fn(&Key, &Record) -> bool,
    ) {
        if self.is_tested_by(catalogue) {
            for key in records.touched() {
                set_member(&mut self.keys, key, records.get(key).is_some_and(|record| passes(key, record)));
            }
        } else {
            let passed = records.iter().filter(|(key, record)| passes(key, record));
            self.keys = passed.map(|(key, _)| key.clone()).collect();
            self.tested_by = catalogue.map(|known| (Arc::clone(&known.desired), known.is_pair));
        }
    }

    fn is_tested_by(&self, catalogue: Option<&Catalogue>) -> bool {
        self.tested_by.as_ref().map(|(desired, is_pair)| (Arc::as_ptr(desired), *is_pair))
            == catalogue.map(|known| (Arc::as_ptr(&known.desired), known.is_pair))
    }
}
