//! Shorter promises for clusters whose clocks keep a tighter bound than Linux guarantees.

use super::{PROMISE_QUARTERS, SLOTS_END, Words};

/// How far Linux lets a time daemon slew the clock. The full promise covers it.
pub const DRIFT_MAX_PERCENT: u8 = 11;
/// One lease, in the unit of the stored reduction.
const LEASE_UNITS: u64 = 1024;

/// Makes further promises outlast the lease only as far as clocks within `percent` of true time need.
pub fn set_drift<W: Words>(words: &W, percent: u8) {
    let reduction = if percent < DRIFT_MAX_PERCENT {
        let (fastest, slowest) = (100 + u64::from(percent), 100 - u64::from(percent));
        LEASE_UNITS * PROMISE_QUARTERS / 4 - (LEASE_UNITS * fastest).div_ceil(slowest)
    } else {
        0
    };
    words.store(SLOTS_END, reduction << 32 | slots_end(words));
}

/// By how much a promise is shorter than the full one, rounded down.
#[inline(always)]
pub(super) fn reduction_us<W: Words>(words: &W, lease_us: u32) -> u64 {
    lease_us as u64 * (words.load(SLOTS_END) >> 32) / LEASE_UNITS
}

#[inline(always)]
pub(super) fn slots_end<W: Words>(words: &W) -> u64 {
    words.load(SLOTS_END) & u32::MAX as u64
}

pub(super) fn set_slots_end<W: Words>(words: &W, end: u64) {
    words.store(SLOTS_END, words.load(SLOTS_END) >> 32 << 32 | end);
}
