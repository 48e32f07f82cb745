//! A power-off does not count while the same boot of its target is heard: the device has then switched another machine, or none.

use std::collections::BTreeMap;

use crate::fencing::Answer;

/// The target has to fall silent within this time and [`TIMEOUTS`] failure detection timeouts, in ns.
const MARGIN_NS: u64 = 3_000_000_000;
const TIMEOUTS: u64 = 3;

/// A device's last answer, which would complete a fencing.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeldAnswer {
    pub(super) target: u8,
    pub(super) answer: Answer,
    until_ns: u64,
}

#[derive(Debug, Default)]
pub(super) struct PowerOffCheck {
    heard: u64,
    /// The nodes that have been silent since a device was last asked to switch them, and those of them that have restarted since.
    was_silent: u64,
    rebooted: u64,
    pub(super) timeout_ns: u64,
    /// By the id of the order.
    held: BTreeMap<u64, HeldAnswer>,
}

impl PowerOffCheck {
    pub(super) const fn hear(&mut self, machines: u64) {
        self.heard = machines;
        self.was_silent |= !machines;
    }

    /// A daemon that restarts without a reboot is heard throughout, because its kernel answers.
    pub(super) const fn restarted(&mut self, slot: u8) {
        self.rebooted |= self.was_silent & 1 << slot;
    }

    /// A device is asked to power a node off, or to reboot it.
    pub(super) const fn begin(&mut self, target: u8) {
        self.was_silent &= !(self.heard & 1 << target);
        self.rebooted &= !(1 << target);
    }

    pub(super) fn hold(&mut self, id: u64, target: u8, answer: Answer, now_ns: u64) {
        self.held.insert(
            id,
            HeldAnswer { target, answer, until_ns: now_ns + MARGIN_NS + TIMEOUTS * self.timeout_ns },
        );
    }

    /// An answer that waits no longer. It is [`Answer::IsOn`] if the target is still heard.
    pub(super) fn release(&mut self, now_ns: u64) -> Option<(u64, HeldAnswer)> {
        let is_on = |it: &HeldAnswer| (self.heard & !self.rebooted) >> it.target & 1 == 1;
        let (id, held) = self.held.extract_if(.., |_, it| !is_on(it) || it.until_ns <= now_ns).next()?;
        Some((id, HeldAnswer { answer: if is_on(&held) { Answer::IsOn } else { held.answer }, ..held }))
    }

    pub(super) fn next_timeout(&self) -> Option<u64> {
        self.held.values().map(|it| it.until_ns).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_silence_or_a_new_boot_confirms_a_power_off() {
        let cases: [(&[u64], bool, Answer); 5] = [
            (&[], false, Answer::IsOn),
            (&[], true, Answer::IsOn),
            (&[0b01], false, Answer::IsOff),
            (&[0b01, 0b11], false, Answer::IsOn),
            (&[0b01, 0b11], true, Answer::IsOff),
        ];
        for (heard, restarts, expected) in cases {
            let mut check = PowerOffCheck::default();
            check.hear(0b11);
            check.begin(1);
            heard.iter().for_each(|machines| check.hear(*machines));
            if restarts {
                check.restarted(1);
            }
            check.hold(7, 1, Answer::IsOff, 0);
            let early = check.release(MARGIN_NS - 1);
            assert_eq!(early.is_some(), expected == Answer::IsOff);
            assert_eq!(early.or_else(|| check.release(MARGIN_NS)).map(|it| it.1.answer), Some(expected));
        }
    }
}
