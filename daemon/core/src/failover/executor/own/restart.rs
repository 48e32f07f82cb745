//! What a graceful restart keeps of the resources on this node.

use super::Own;
use crate::failover::message::{Key, Record};

/// What no probe can find out again.
pub(crate) struct SavedResources {
    pub(crate) records: Vec<(Key, Record)>,
    pub(crate) crash_loops: Vec<String>,
    pub(crate) had_quorum: bool,
}

impl Own {
    pub(in crate::failover::executor) fn save(&self) -> SavedResources {
        let Self {
            // The controller saves the attributes among the traits.
            records,
            traits,
            crash_loops,
            // Each start is recorded in a runtime file, and the next daemon probes all resources.
            definitions: _,
            unverified: _,
            metas: _,
            reloadable: _,
            // A new daemon takes it that any resource which can migrate may arrive.
            senders: _,
            // The restart waits for running actions.
            acts: _,
            looks: _,
            reprobes: _,
            final_probes: _,
            last: _,
            // Of one view. The next plan dispatches the queued actions again.
            held: _,
            waiting: _,
            ended: _,
            quorate: _,
            is_frozen: _,
            // From the node configuration and the store.
            slot: _,
            name: _,
            recalled: _,
            // Only a boot or a shutdown sets these.
            has_booted: _,
            is_exiting: _,
        } = self;
        let is_kept = |record: &Record| {
            record.failures().is_some()
                || record.failed.is_some()
                || record.untold.is_some()
                || record.promotion.is_some()
        };
        let kept = records.iter().filter(|(_, record)| is_kept(record));
        let looping = records.iter().filter(|(key, record)| crash_loops.is_looping(key, record));
        SavedResources {
            records: kept.map(|(key, record)| (key.clone(), record.clone())).collect(),
            crash_loops: looping.map(|(key, _)| key.name()).collect(),
            had_quorum: traits.had_quorum,
        }
    }
}
