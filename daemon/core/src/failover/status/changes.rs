//! Which resources' records have changed lately, so that a reader of the status can renew only those.

use std::collections::{BTreeSet, VecDeque};

/// A reader that is further behind reads the whole status again.
const CHANGES_MAX: usize = 4096;

/// A place in the changes of the cluster status.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ChangeMark(u64);

#[derive(Clone, Debug, Default)]
pub(crate) struct ChangeLog {
    /// The number of the first change in `resources`.
    first: u64,
    resources: VecDeque<String>,
}

impl ChangeLog {
    pub(crate) fn mark(&self) -> ChangeMark {
        ChangeMark(self.first + self.resources.len() as u64)
    }

    /// None if more than records may have changed since then.
    pub(crate) fn since(&self, mark: ChangeMark) -> Option<BTreeSet<String>> {
        let known: usize = usize::try_from(mark.0.checked_sub(self.first)?).ok()?;
        (known <= self.resources.len()).then(|| self.resources.range(known..).cloned().collect())
    }

    pub(super) fn note(&mut self, resource: &str) {
        if self.resources.len() == CHANGES_MAX {
            self.resources.pop_front();
            self.first += 1;
        }
        self.resources.push_back(resource.to_owned());
    }

    /// Anything may have changed.
    pub(super) fn note_all(&mut self) {
        *self = Self { first: self.mark().0 + 1, resources: VecDeque::new() };
    }
}
