//! The faults of one node: what its observers list, and since when.

use std::collections::BTreeMap;

use ringbeat_control::Event;

use crate::{Fault, FaultKind, FaultLevel};

const SECOND_NS: u64 = 1_000_000_000;

/// The part of a daemon that a list of faults is from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Observer {
    /// The main loop's watch of the links.
    Links,
    /// The main loop, also for the threads that only do I/O.
    Daemon,
    /// The watch of the disks.
    Disks,
    /// The watch of this node's resources.
    Resources,
}

type FaultKey = (FaultKind, Option<u8>, String);

fn key_of(fault: &Fault) -> FaultKey {
    (fault.kind, fault.link, fault.subject.clone())
}

/// The faults of one node.
#[derive(Debug, Default)]
pub struct FaultSet {
    observed: BTreeMap<Observer, Vec<Fault>>,
    /// For each observed fault: when its delay is over, and its `since_ms`.
    times: BTreeMap<FaultKey, (u64, u64)>,
    /// Those that had outlasted their delays at the last poll.
    lasting: Vec<Fault>,
    due_ns: Option<u64>,
}

impl FaultSet {
    /// Takes the whole present list of an observer. A fault that it no longer lists has ended.
    pub fn observe(&mut self, observer: Observer, faults: Vec<Fault>, now_ns: u64, wall_ms: u64) {
        if self.observed.get(&observer).map_or(&[][..], Vec::as_slice) == faults {
            return;
        }
        self.observed.insert(observer, faults);
        let before = std::mem::take(&mut self.times);
        for key in self.observed.values().flatten().map(key_of) {
            let new = (now_ns + key.0.row().delay_s * SECOND_NS, wall_ms);
            let times: (u64, u64) = before.get(&key).copied().unwrap_or(new);
            self.times.insert(key, times);
        }
        self.due_ns = Some(now_ns);
    }

    /// All that are observed. The node itself shows them without their delays.
    pub fn present(&self) -> Vec<Fault> {
        self.due_by(u64::MAX)
    }

    /// Those for the health report.
    pub fn lasting(&self) -> &[Fault] {
        &self.lasting
    }

    /// When [`Self::poll`] has something to do.
    pub const fn next_timeout(&self) -> Option<u64> {
        self.due_ns
    }

    /// Updates [`Self::lasting`]. If that has changed, returns the events of the warnings and critical faults that began or ended.
    pub fn poll(&mut self, node: &str, now_ns: u64) -> Option<Vec<Event>> {
        self.due_ns.filter(|due_ns| *due_ns <= now_ns)?;
        self.due_ns = self.times.values().map(|times| times.0).filter(|due_ns| *due_ns > now_ns).min();
        let lasting: Vec<Fault> = self.due_by(now_ns);
        let before: Vec<Fault> = std::mem::replace(&mut self.lasting, lasting);
        if before == self.lasting {
            return None;
        }
        let missing = |from: &[Fault], of: &[Fault]| -> Vec<(String, String)> {
            let mut serious: BTreeMap<FaultKey, &Fault> = of
                .iter()
                .filter(|fault| fault.level > FaultLevel::Notice)
                .map(|it| (key_of(it), it))
                .collect();
            for fault in from {
                serious.remove(&key_of(fault));
            }
            serious.into_values().map(|fault| (fault.kind.row().name.to_owned(), fault.text(node))).collect()
        };
        let ended = missing(&self.lasting, &before).into_iter();
        let begun = missing(&before, &self.lasting).into_iter();
        let ended = ended.map(|(fault, problem)| Event::FaultEnded { fault, problem });
        Some(ended.chain(begun.map(|(fault, problem)| Event::FaultBegan { fault, problem })).collect())
    }

    fn due_by(&self, now_ns: u64) -> Vec<Fault> {
        let dated = self.observed.values().flatten().filter_map(|fault| {
            let (due_ns, since_ms) = *self.times.get(&key_of(fault))?;
            (due_ns <= now_ns).then(|| Fault { since_ms: Some(since_ms), ..fault.clone() })
        });
        dated.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_counts_after_its_delay_and_ends_when_it_is_no_longer_listed() {
        let silent = |detail| vec![Fault::new(FaultKind::LinkSilent).on_link(1).about("n2").with(detail)];
        let mut set = FaultSet::default();
        set.observe(Observer::Links, silent("a"), 0, 70);
        assert_eq!((set.poll("n1", 0), set.present().len(), set.next_timeout()), (None, 1, Some(SECOND_NS)));

        let events = set.poll("n1", SECOND_NS).unwrap();
        assert!(matches!(&events[..], [Event::FaultBegan { problem, .. }] if problem.ends_with("n1 - n2")));

        // Neither a new detail nor another observer's list begins it anew.
        set.observe(Observer::Links, silent("b"), 2 * SECOND_NS, 80);
        set.observe(Observer::Disks, Vec::new(), 2 * SECOND_NS, 80);
        assert_eq!(set.poll("n1", 2 * SECOND_NS), Some(Vec::new()));
        assert_eq!((set.lasting()[0].since_ms, &*set.lasting()[0].detail), (Some(70), "b"));

        set.observe(Observer::Links, Vec::new(), 3 * SECOND_NS, 90);
        assert!(matches!(set.poll("n1", 3 * SECOND_NS).unwrap()[..], [Event::FaultEnded { .. }]));
        assert_eq!((set.lasting(), set.next_timeout()), (&[][..], None));
    }

    #[test]
    fn a_fault_that_ends_within_its_delay_is_never_reported() {
        let mut set = FaultSet::default();
        set.observe(Observer::Daemon, vec![Fault::new(FaultKind::KeyChanging)], 0, 0);
        assert_eq!(set.poll("n1", 0), None);
        set.observe(Observer::Daemon, Vec::new(), SECOND_NS, 0);
        assert_eq!(set.poll("n1", 60 * SECOND_NS), None);
    }
}
