//! The limits on retrying an address that fails.

use super::SECOND;

/// For how long a node that could not add an `[[address]]` leaves it to others. The time doubles with each failure, so that
/// with failback the address does not move back and forth.
const BACKOFF_NS: u64 = 10 * SECOND;
const BACKOFF_MAX_NS: u64 = 8 * BACKOFF_NS;
/// An address that another program removes more often within [`REMOVAL_WINDOW_NS`] has failed.
const REMOVALS_MAX: u32 = 20;
const REMOVAL_WINDOW_NS: u64 = 10 * SECOND;

/// Until when an `[[address]]` is left to other nodes.
#[derive(Clone, Debug, Default)]
pub(super) struct Backoff {
    until_ns: u64,
    length_ns: u64,
    /// The last failure.
    pub(super) reason: Option<String>,
}

impl Backoff {
    /// One that is in force stays as it is. One that has been over for its own length is forgotten.
    pub(super) fn begin(&mut self, now_ns: u64) {
        if !self.is_in_force(now_ns) {
            self.renew(now_ns);
        }
    }

    /// The same, but one that is in force begins again.
    pub(super) fn renew(&mut self, now_ns: u64) {
        let is_repeated = now_ns < self.until_ns + self.length_ns;
        self.length_ns = if is_repeated { BACKOFF_MAX_NS.min(2 * self.length_ns) } else { BACKOFF_NS };
        self.until_ns = now_ns + self.length_ns;
    }

    /// It begins again with the same length.
    pub(super) const fn restart(&mut self, now_ns: u64) {
        self.until_ns = now_ns + self.length_ns;
    }

    pub(super) const fn is_in_force(&self, now_ns: u64) -> bool {
        now_ns < self.until_ns
    }
}

/// How often other programs have removed an address.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RemovalCount {
    until_ns: u64,
    count: u32,
}

impl RemovalCount {
    /// Returns whether that is too often.
    pub(super) const fn add(&mut self, now_ns: u64) -> bool {
        if now_ns >= self.until_ns {
            *self = Self { until_ns: now_ns + REMOVAL_WINDOW_NS, count: 0 };
        }
        self.count += 1;
        self.count > REMOVALS_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_backoff_grows_with_repeated_failures() {
        let mut backoff = Backoff::default();
        let mut length = |now_s: u64| {
            backoff.begin(now_s * SECOND);
            backoff.length_ns / BACKOFF_NS
        };
        assert_eq!([100, 101, 109, 111].map(&mut length), [1, 1, 1, 2]);
        assert_eq!([200, 211, 232, 273, 354].map(&mut length), [1, 2, 4, 8, 8]);
        assert!(backoff.is_in_force(433 * SECOND) && !backoff.is_in_force(434 * SECOND));
    }

    #[test]
    fn removals_are_counted_per_window() {
        let mut removals = RemovalCount::default();
        assert!((0..REMOVALS_MAX).all(|_| !removals.add(0)));
        assert!(removals.add(0) && !removals.add(REMOVAL_WINDOW_NS));
    }
}
