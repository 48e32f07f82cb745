//! The history that a lagging node is given, while its pieces come.
//!
//! Each change is taken as soon as it is whole, and those that this node would not keep go at once: a witness is given as much as
//! anybody, and has no room for it.

use std::sync::Arc;

use bytes::Bytes;

use super::entry::{Entry, History, PLACE, Place};

/// What has come of what [`History::since`] gave.
#[derive(Clone, Debug, Default)]
pub(super) struct Arrival {
    /// None until it is known where the changes go on.
    history: Option<History>,
    /// The beginning of that place, or of the next change.
    part: Vec<u8>,
}

impl Arrival {
    /// Takes the next piece for a node that `has` a history, and keeps so many bytes of one. None: it cannot be read, or does not go on
    /// from that.
    pub(super) fn take(&mut self, mut piece: &[u8], has: &History, bytes_max: usize) -> Option<()> {
        while !piece.is_empty() {
            let lacking = self.length()? - self.part.len();
            self.part.extend_from_slice(piece.split_off(..lacking.min(piece.len()))?);
            if self.part.len() < self.length()? {
                continue;
            }
            let mut whole = Bytes::from(std::mem::take(&mut self.part).into_boxed_slice());
            match &mut self.history {
                None => self.history = Some(has.up_to(Place::take(&mut whole)?)?),
                Some(history) => {
                    history.push(Arc::new(Entry::take(&mut whole)?));
                    history.shorten(bytes_max);
                }
            }
        }
        Some(())
    }

    /// The history, after the last piece; none if that has ended amid something.
    pub(super) fn end(self) -> Option<History> {
        self.history.filter(|_| self.part.is_empty())
    }

    /// Bytes of what is being taken, as far as that is known.
    fn length(&self) -> Option<usize> {
        if self.history.is_some() { Entry::length(&self.part) } else { Some(PLACE) }
    }
}
