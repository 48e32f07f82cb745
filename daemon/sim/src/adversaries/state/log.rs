//! What a history has shown, in a form in which promises can be looked for.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringbeat_cluster::membership::electorate::Electorate;
use ringbeat_cluster::state::{Entry, Origin, Outcome, Place, Record};

/// Somebody was told that a state is committed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Commit {
    pub(crate) slot: u8,
    pub(crate) life: u64,
    pub(crate) version: Place,
    /// Enough disks held it by then.
    pub(crate) is_durable: bool,
}

/// Somebody was told what has become of a proposal.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Answer {
    pub(crate) origin: Origin,
    pub(crate) outcome: Outcome,
    pub(crate) is_durable: bool,
}

/// All of it, in the order of time.
#[derive(Debug, Default)]
pub(crate) struct Log {
    /// Every change that had a place on any node, with the one that it followed there.
    pub(crate) entries: BTreeMap<Place, (Place, Arc<Entry>)>,
    /// What the daemons' own changes were made from. A history drops such a change when another one follows it.
    pub(crate) bases: BTreeMap<Origin, Place>,
    /// One version that was two changes, or followed two.
    pub(crate) forked: Option<String>,
    /// The first change that a node has taken before all members had received it.
    pub(crate) early: Option<(u8, Place)>,
    pub(crate) commits: Vec<Commit>,
    pub(crate) answers: Vec<Answer>,
    /// What disks held one after the other, by node, the number of the disk, and whose state it was.
    pub(crate) disks: Vec<((u8, u32, u64), Place)>,
    /// Whose disks have ever had a version, and whether one of them decided alone then.
    held: BTreeMap<Place, (u64, bool)>,
    /// The version on each disk, by node and the number of the disk.
    heads: BTreeMap<(u8, u32), Place>,
    /// The first write that has taken a committed version from a disk.
    pub(crate) overwritten: Option<String>,
    /// The state on which all agreed at the end, if they did.
    pub(crate) last: Option<Place>,
    /// What did not come about at the end.
    pub(crate) stuck: Option<String>,
}

impl Log {
    /// A node has this to be written.
    pub(crate) fn taken(&mut self, slot: u8, record: &Record) {
        let entries = record.history.entries();
        for (at, entry) in entries.iter().enumerate().rev() {
            let before = match at.checked_sub(1) {
                Some(before) => entries[before].version,
                None => entry.change.from,
            };
            match self.entries.get(&entry.version) {
                Some((known, other)) if *known == before && other == entry => return,
                Some(known) => {
                    let text = format!("{slot} has {entry:?} after {before:?}, and there was {known:?}");
                    self.forked.get_or_insert(text);
                    return;
                }
                None => {
                    self.entries.insert(entry.version, (before, Arc::clone(entry)));
                }
            }
        }
    }

    /// A record is on a node's disk, the one with this number.
    pub(crate) fn written(&mut self, slot: u8, disk: u32, record: &Record) {
        self.disks.push(((slot, disk, record.lineage), record.place));
        let head = record.history.version();
        if let Some(before) = self.heads.insert((slot, disk), head).filter(|before| !self.has(head, *before))
            && let Some(lost) =
                self.commits.iter().find(|it| self.has(before, it.version) && !self.has(head, it.version))
        {
            self.overwritten
                .get_or_insert(format!("{slot} has overwritten {:?}, which was committed", lost.version));
        }
        // A short history holds what it has come from as well as a long one.
        let line: Vec<Place> = self.line(record.history.version()).map(|entry| entry.version).collect();
        for version in line {
            let (slots, is_sole) = self.held.entry(version).or_default();
            if *slots >> slot & 1 == 1 && (*is_sole || !record.is_sole) {
                break;
            }
            *slots |= 1 << slot;
            *is_sole |= record.is_sole;
        }
    }

    /// Whether enough disks have had a version, or one that has come from it.
    pub(crate) fn is_durable(&self, electorate: &Electorate, version: Place) -> bool {
        let Some((slots, is_sole)) = self.held.get(&version) else { return false };
        let sum = |slots: u64| -> u32 {
            let votes = electorate.votes().iter().filter(|(slot, _)| slots >> slot & 1 == 1);
            votes.map(|(_, votes)| u32::from(*votes)).sum()
        };
        *is_sole || sum(*slots) * 2 > sum(u64::MAX)
    }

    /// A version and all that it came from, the latest first.
    pub(crate) fn line(&self, version: Place) -> impl Iterator<Item = &Arc<Entry>> {
        let mut next = version;
        std::iter::from_fn(move || {
            let (before, entry) = self.entries.get(&next)?;
            next = *self.bases.get(&entry.origin).unwrap_or(before);
            Some(entry)
        })
    }

    /// Whether one version is the other, or has come from it.
    pub(crate) fn has(&self, later: Place, earlier: Place) -> bool {
        self.line(later).take_while(|entry| entry.version >= earlier).any(|entry| entry.version == earlier)
    }
}
