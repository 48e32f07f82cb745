//! The ring as its members see it: one order, extended virtual synchrony, and nothing of how that comes about.
//!
//! What a member delivers as safe in the regular configuration, every member has; what is left when a view ends, those
//! who go on together deliver alike.

use bytes::Bytes;
use ringbeat_common::view::View;

/// Nodes at the most.
pub(crate) const NODES: usize = 8;

/// A message that has its place.
#[derive(Clone, Debug)]
pub(crate) struct Placed {
    pub(crate) from: u8,
    pub(crate) bytes: Bytes,
    pub(crate) safe: bool,
    /// The ring in which it was given to the sender's ring.
    pub(crate) meant_for: usize,
}

/// The ring of one view.
#[derive(Clone, Debug)]
pub(crate) struct Ring {
    pub(crate) view: View,
    pub(crate) quorate: bool,
    pub(crate) log: Vec<Placed>,
    /// How much each member has.
    pub(crate) heard: [usize; NODES],
    pub(crate) delivered: [usize; NODES],
    /// Who hears nothing more, for the view is over.
    pub(crate) closed: u64,
    /// Who has gone on to another view.
    pub(crate) left: u64,
}

impl Ring {
    pub(crate) fn new(view: View, quorate: bool) -> Self {
        Self { view, quorate, log: Vec::new(), heard: [0; NODES], delivered: [0; NODES], closed: 0, left: 0 }
    }

    /// Who hears of a message.
    pub(crate) fn listeners(&self) -> impl Iterator<Item = u8> + use<> {
        let open = self.view.members & !self.closed;
        (0..NODES as u8).filter(move |slot| open >> slot & 1 != 0)
    }

    /// All members have as much.
    fn safe(&self) -> usize {
        let members = (0..NODES).filter(|slot| self.view.members >> slot & 1 != 0);
        members.map(|slot| self.heard[slot]).min().unwrap_or(0)
    }

    /// The next message that a member can deliver in the regular configuration.
    pub(crate) fn next(&mut self, slot: u8) -> Option<(usize, Placed)> {
        let (at, slot) = (self.delivered[usize::from(slot)], usize::from(slot));
        let placed =
            self.log.get(at).filter(|placed| at < self.heard[slot] && (!placed.safe || at < self.safe()))?;
        self.delivered[slot] += 1;
        Some((at, placed.clone()))
    }

    /// The next one in the transitional configuration of these members.
    pub(crate) fn next_of_rest(&mut self, slot: u8, together: u64) -> Option<(usize, Placed)> {
        let most = (0..NODES).filter(|slot| together >> slot & 1 != 0).map(|slot| self.heard[slot]).max();
        let at = self.delivered[usize::from(slot)];
        let placed = self.log.get(at).filter(|_| at < most.unwrap_or(0))?;
        self.delivered[usize::from(slot)] += 1;
        Some((at, placed.clone()))
    }
}
