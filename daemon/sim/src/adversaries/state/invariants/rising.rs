//! Versions only rise: those that one life is told, and the places that one disk holds of one cluster's state.

use std::collections::BTreeMap;

use ringbeat_cluster::state::Place;

use crate::adversaries::state::log::Log;

pub(crate) fn broken(log: &Log) -> Option<String> {
    let mut told: BTreeMap<(u8, u64), Place> = BTreeMap::new();
    for commit in &log.commits {
        let before = told.insert((commit.slot, commit.life), commit.version);
        if before.is_some_and(|before| before >= commit.version) {
            return Some(format!("{commit:?} after {before:?}"));
        }
    }
    let mut held: BTreeMap<(u8, u32, u64), Place> = BTreeMap::new();
    for (disk, place) in &log.disks {
        let before = held.insert(*disk, *place);
        if before.is_some_and(|before| before > *place) {
            return Some(format!("the disk {disk:?} has {place:?} after {before:?}"));
        }
    }
    None
}
