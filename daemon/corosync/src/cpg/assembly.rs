//! Joins the pieces of long messages. libcpg needs a message's length with its first fragment, and the ring does not
//! carry that.

use std::collections::BTreeMap;

use bytes::Bytes;
use ringbeat_cluster::cpg::{Member, Name};

use crate::channel::GroupMessage;

/// The longest message, as in `ringbeat-client`.
pub(super) const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// All unfinished messages together.
const PARTIAL_BYTES_MAX: usize = 4 * MESSAGE_BYTES_MAX;

/// The unfinished message of each sender.
#[derive(Debug, Default)]
pub(super) struct Assembler {
    partial: BTreeMap<(Name, Member), Vec<u8>>,
}

impl Assembler {
    /// Returns the message that this piece completes. One whose start was not seen is skipped.
    pub(super) fn add(&mut self, message: &GroupMessage) -> Option<Bytes> {
        let GroupMessage { group, from, piece, bytes } = message;
        let begun = self.partial.remove(&(group.clone(), *from));
        if !piece.goes_on && !piece.more {
            return Some(bytes.clone());
        }
        let mut whole = if piece.goes_on { begun? } else { Vec::new() };
        whole.extend_from_slice(bytes);
        if !piece.more {
            return Some(whole.into());
        }
        self.partial.insert((group.kept(), *from), whole);
        None
    }

    /// Drops the longest unfinished message if a limit is exceeded, and returns its group.
    pub(super) fn evict(&mut self) -> Option<Name> {
        let (key, longest) = self.partial.iter().max_by_key(|(_, bytes)| bytes.len())?;
        let total: usize = self.partial.values().map(Vec::len).sum();
        let key = (longest.len() > MESSAGE_BYTES_MAX || total > PARTIAL_BYTES_MAX).then(|| key.clone())?;
        self.partial.remove(&key);
        Some(key.0)
    }

    /// Drops the unfinished messages of a group, except those of senders that `stays` accepts.
    pub(super) fn retain(&mut self, group: &Name, stays: impl Fn(&Member) -> bool) {
        self.partial.retain(|(of, sender), _| of != group || stays(sender));
    }
}

#[cfg(test)]
mod tests {
    use ringbeat_cluster::cpg::Piece;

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
        assert_eq!(assembler.add(&piece(1, true, false, "no start")), None);
        assert_eq!(assembler.add(&piece(1, false, true, "abandoned")), None);
        assert_eq!(assembler.add(&piece(1, false, true, "a")), None);
        assert_eq!(assembler.add(&piece(2, false, true, "x")), None);
        assert_eq!(assembler.add(&piece(1, true, false, "b")), Some("ab".into()));
        assert_eq!(assembler.add(&piece(2, true, false, "y")), Some("xy".into()));
        assert!(assembler.partial.is_empty());
    }

    #[test]
    fn an_endless_message_is_dropped() {
        let mut assembler = Assembler::default();
        assert_eq!(assembler.add(&piece(1, false, true, vec![0; MESSAGE_BYTES_MAX])), None);
        assert_eq!(assembler.add(&piece(2, false, false, "whole")), Some("whole".into()));
        assert_eq!(assembler.evict(), None);
        assert_eq!(assembler.add(&piece(1, true, true, "x")), None);
        assert!(assembler.evict().is_some());
        assert!(assembler.partial.is_empty());
    }
}
