//! What the next daemon gets of the executor.

use super::Executor;
use crate::failover::message::{Key, Record};
use crate::mutation::Mutation;

/// What no probe can find out again.
pub(crate) struct SavedResources {
    pub(crate) records: Vec<(Key, Record)>,
    pub(crate) crash_loops: Vec<String>,
    pub(crate) had_quorum: bool,
}

impl Executor {
    pub(crate) fn save(&self) -> SavedResources {
        let is_kept = |record: &Record| {
            record.failures().is_some()
                || record.failed.is_some()
                || record.untold.is_some()
                || record.promotion.is_some()
        };
        let records = self.own.records.iter().filter(|(_, record)| is_kept(record));
        SavedResources {
            records: records.map(|(key, record)| (key.clone(), record.clone())).collect(),
            crash_loops: self.crash_loops().map(Key::name).collect(),
            had_quorum: self.own.traits.had_quorum,
        }
    }

    pub(crate) fn restore(&mut self, saved: SavedResources, mutation: Mutation) {
        let SavedResources { records, crash_loops, had_quorum } = saved;
        self.own.traits.had_quorum |= had_quorum;
        for (key, mut record) in records {
            if mutation == Mutation::ScoresForgotten {
                record.promotion = None;
            }
            self.own.records.entry(key).or_default().restore(&record);
        }
        for name in crash_loops {
            self.own.crash_loops.restore(Key::of(&name));
        }
    }
}
