//! The lineage of a recovered state says when the recovery was, so that a merge prefers it to any state from before.
//!
//! A lineage is otherwise a random number. It is stored with the state, and a store takes another one only in a merge.

/// The upper 24 bits of a recovered lineage.
const MARK: u64 = 0x52_45_43 << 40;
const SECONDS: u64 = (1 << 40) - 1;

/// When the state was last recovered, in seconds since 1970; 0 if never.
pub(super) const fn recovered_s(lineage: u64) -> u64 {
    if lineage & !SECONDS == MARK { lineage & SECONDS } else { 0 }
}

/// The lineage after a recovery at `now_s`: later than `before`, even if the clock is behind.
pub(super) fn recovered(before: u64, now_s: u64) -> u64 {
    MARK | now_s.max(recovered_s(before) + 1).min(SECONDS)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_recovery_is_later_than_the_one_before() {
        assert_eq!(recovered_s(0x1234_5678_9abc_def0), 0);
        let first = recovered(0x1234_5678_9abc_def0, 1_800_000_000);
        assert_eq!(recovered_s(first), 1_800_000_000);
        assert_eq!(recovered_s(recovered(first, 0)), 1_800_000_001);
    }
}
