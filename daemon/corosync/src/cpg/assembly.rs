//! Joins the pieces of long messages. libcpg needs a message's length with its first fragment, and the ring does not
//! carry that.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringbeat_core::cpg::{Member, Name};

use crate::channel::GroupMessage;

/// The longest message, as in `ringbeat-client`.
pub(super) const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// All unfinished messages together.
const PARTIAL_BYTES_MAX: usize = 2 * MESSAGE_BYTES_MAX;

/// There was no room for a piece, so its message is lost.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Overflow;

/// The unfinished message of each sender.
#[derive(Debug, Default)]
pub(super) struct Assembler {
    partial: BTreeMap<(Name, Member), Vec<u8>>,
}

impl Assembler {
    /// Returns the message that this piece completes. One whose start was not seen is skipped.
    pub(super) fn add(&mut self, message: &GroupMessage) -> Result<Option<Bytes>, Overflow> {
        let GroupMessage { group, from, piece, bytes } = message;
        if !piece.goes_on && !piece.more && self.partial.is_empty() {
            return Ok(Some(bytes.clone()));
        }
        let key = (group.kept(), *from);
        let begun = self.partial.remove(&key);
        let Some(mut whole) = (if piece.goes_on { begun } else { Some(Vec::new()) }) else { return Ok(None) };
        let others: usize = self.partial.values().map(Vec::len).sum();
        if whole.len() + bytes.len() > MESSAGE_BYTES_MAX.min(PARTIAL_BYTES_MAX.saturating_sub(others)) {
            return Err(Overflow);
        }
        whole.extend_from_slice(bytes);
        if !piece.more {
            return Ok(Some(whole.into()));
        }
        self.partial.insert(key, whole);
        Ok(None)
    }

    /// Drops the unfinished messages of a group, except those of senders that `stays` accepts.
    pub(super) fn retain(&mut self, group: &Name, stays: impl Fn(&Member) -> bool) {
        self.partial.retain(|(of, sender), _| of != group || stays(sender));
    }
}

#[cfg(test)]
mod tests {
    use ringbeat_core::cpg::Piece;

    use super::*;

    fn piece(pid: u32, goes_on: bool, more: bool, bytes: impl Into<Bytes>) -> GroupMessage {
        let group = Name::new(Bytes::from_static(b"g")).expect("a name");
        GroupMessage {
            group,
            from: Member { slot: 1, pid },
            piece: Piece { goes_on, more },
            bytes: bytes.into(),
        }
    }

    #[test]
    fn pieces_of_two_senders_may_interleave() {
        let mut assembler = Assembler::default();
        assert_eq!(assembler.add(&piece(1, true, false, "no start")), Ok(None));
        assert_eq!(assembler.add(&piece(1, false, true, "abandoned")), Ok(None));
        assert_eq!(assembler.add(&piece(1, false, true, "a")), Ok(None));
        assert_eq!(assembler.add(&piece(2, false, true, "x")), Ok(None));
        assert_eq!(assembler.add(&piece(1, true, false, "b")), Ok(Some("ab".into())));
        assert_eq!(assembler.add(&piece(2, true, false, "y")), Ok(Some("xy".into())));
        assert!(assembler.partial.is_empty());
    }

    #[test]
    fn an_endless_message_is_dropped() {
        let mut assembler = Assembler::default();
        assert_eq!(assembler.add(&piece(1, false, true, vec![0; MESSAGE_BYTES_MAX])), Ok(None));
        assert_eq!(assembler.add(&piece(1, true, true, "x")), Err(Overflow));
        assert!(assembler.partial.is_empty());
    }
}
