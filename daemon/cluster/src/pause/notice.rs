//! The message by which a node passes its [`PauseHistory`] on, in the envelopes of the heartbeat port.
//!
//! ```text
//! word 0    "RBPAUSE1"
//! word 1    1 if the sender has just returned from a pause
//! word 2    the number of cleanups
//! then      two words for each pause: its length in ms with the slot above bit 32, and its time in seconds since 1970
//! ```
//! Words are little-endian. Release 0.5.0 drops it as a malformed message of membership.

use ringbeat_common::limits::NODES_MAX;

use super::{KEPT_DAYS, Pause, PauseHistory};
use crate::membership::envelope::MESSAGE_BYTES_MAX;

const MAGIC: u64 = u64::from_le_bytes(*b"RBPAUSE1");
/// One for each day within [`KEPT_DAYS`] before and after the present.
const PAUSES_MAX: usize = 2 * KEPT_DAYS as usize + 1;
const _: () = assert!((3 + 2 * PAUSES_MAX) * 8 <= MESSAGE_BYTES_MAX, "the longest notice fits its envelope");

/// One node's word on pauses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PauseNotice {
    /// The sender's last silence was a pause, so its links need no hold-down.
    pub has_resumed: bool,
    /// All that the sender knows.
    pub history: PauseHistory,
}

impl PauseNotice {
    /// The message.
    pub fn to_bytes(&self) -> Vec<u8> {
        let head: [u64; 3] = [MAGIC, u64::from(self.has_resumed), self.history.cleanups];
        let words = |pause: &Pause| [u64::from(pause.slot) << 32 | u64::from(pause.length_ms), pause.time_s];
        let pauses = self.history.pauses.iter().take(PAUSES_MAX).flat_map(words);
        head.into_iter().chain(pauses).flat_map(u64::to_le_bytes).collect()
    }

    /// None for any other message.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (words, []) = bytes.strip_prefix(&MAGIC.to_le_bytes())?.as_chunks::<8>() else { return None };
        let ([head, pauses @ ..], []) = words.as_chunks::<2>() else { return None };
        let pause = |words: &[[u8; 8]; 2]| {
            let [word, time_s] = words.map(u64::from_le_bytes);
            let slot: u8 = u8::try_from(word >> 32).ok().filter(|slot| usize::from(*slot) < NODES_MAX)?;
            Some(Pause { length_ms: word as u32, time_s, slot })
        };
        let [flags, cleanups] = head.map(u64::from_le_bytes);
        let pauses: Vec<Pause> = pauses.iter().map(pause).collect::<Option<_>>()?;
        Some(Self { has_resumed: flags & 1 == 1, history: PauseHistory { cleanups, pauses } })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::membership::message::Message;

    #[test]
    fn a_notice_is_read_back_and_no_cut_one_has_a_false_pause() {
        let pauses = vec![
            Pause { length_ms: u32::MAX, time_s: u64::MAX, slot: 63 },
            Pause { length_ms: 9, time_s: 7, slot: 0 },
        ];
        let notice = PauseNotice { has_resumed: true, history: PauseHistory { cleanups: 3, pauses } };
        let bytes = notice.to_bytes();
        assert_eq!(PauseNotice::from_bytes(&bytes), Some(notice.clone()));
        assert!(Message::from_bytes(&bytes).is_none());
        for cut in (0..bytes.len()).filter_map(|length| PauseNotice::from_bytes(&bytes[..length])) {
            assert!(notice.history.pauses.starts_with(&cut.history.pauses));
        }
    }
}
