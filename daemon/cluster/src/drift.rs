//! Compares this node's clock rate with its peers', to find a `clock_drift_percent` that does not hold.
//!
//! It sees only the past, so it limits the damage of a wrong setting and is no part of the lease's proof.

use std::collections::BTreeMap;

/// Long enough that a delayed frame is small against 1 % of it.
const WINDOW_NS: u64 = 1_000_000_000;

/// The offsets of the peers' clocks over time.
#[derive(Debug)]
pub struct DriftCheck {
    percent: u8,
    checked_ns: u64,
    /// By slot and link: the last offset, and the sign of its last change if that was too large.
    offsets: BTreeMap<(u8, u8), (u64, i64)>,
}

impl DriftCheck {
    /// For clocks within `percent` of true time, and so within twice that of each other.
    pub const fn new(percent: u8) -> Self {
        Self { percent, checked_ns: 0, offsets: BTreeMap::new() }
    }

    /// Takes the newest one-way time by slot and link. Returns the slot of a peer that has drifted in two windows in a row: a
    /// reboot or a pause shows in only one.
    pub fn check(&mut self, offsets: impl Iterator<Item = ((u8, u8), u64)>, now_ns: u64) -> Option<u8> {
        if now_ns < self.checked_ns + WINDOW_NS {
            return None;
        }
        let elapsed_ns = now_ns - std::mem::replace(&mut self.checked_ns, now_ns);
        let mut drifting = None;
        for (cell, offset_ns) in offsets {
            let last = self.offsets.entry(cell).or_insert((offset_ns, 0));
            let change_ns = offset_ns.wrapping_sub(last.0).cast_signed();
            // No slew is faster than half of the elapsed time.
            let is_drift = (elapsed_ns / 50 * u64::from(self.percent)..elapsed_ns / 2)
                .contains(&change_ns.unsigned_abs());
            let sign = if is_drift { change_ns.signum() } else { 0 };
            if sign != 0 && sign == last.1 {
                drifting = Some(cell.0);
            }
            *last = (offset_ns, sign);
        }
        drifting
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn drifts(offsets_ms: &[i64]) -> bool {
        let mut check = DriftCheck::new(1);
        (1..).zip(offsets_ms).any(|(second, ms)| {
            check.check([((7, 0), (ms * 1_000_000).cast_unsigned())].into_iter(), second * WINDOW_NS)
                == Some(7)
        })
    }

    #[test]
    fn only_a_lasting_slew_is_drift() {
        assert!(drifts(&[0, 21, 42]));
        assert!(drifts(&[50, -33, -116]));
        assert!(!drifts(&[0, 19, 38, 57]));
        assert!(!drifts(&[0, 30, 0, 30, 0]), "delayed frames");
        assert!(!drifts(&[0, 300, 300, 300]), "a pause");
        assert!(!drifts(&[0, 90_000, 91_000, 91_000]), "reboots");
    }
}
