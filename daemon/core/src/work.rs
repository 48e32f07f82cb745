//! Counts the work whose amount must not depend on the resources that an input leaves alone. Only tests keep the counts.

/// A unit of work.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Work {
    /// A record was read in a pass over a node's records.
    Record,
    /// A step of a plan was considered for dispatch, or searched.
    Step,
    /// The planner has run.
    Plan,
    /// A plan that was made ahead was adopted instead.
    Adoption,
}

#[cfg(test)]
thread_local! {
    static COUNTS: std::cell::RefCell<[u64; 4]> = const { std::cell::RefCell::new([0; 4]) };
}

impl Work {
    #[cfg(not(test))]
    pub(crate) const fn count(self) {
        let _ = self;
    }

    #[cfg(test)]
    pub(crate) fn count(self) {
        COUNTS.with_borrow_mut(|counts| counts[self as usize] += 1);
    }

    /// How much of it this thread has done.
    #[cfg(test)]
    pub(crate) fn total(self) -> u64 {
        COUNTS.with_borrow(|counts| counts[self as usize])
    }
}
