//! Rings as extended virtual synchrony has them, and no better: one order of messages in each view, from which each
//! member has had a beginning.
//!
//! Members that go on together deliver the same: a part of it in the regular configuration, the rest in the
//! transitional one. What is safe is delivered in the regular one only if all members have it. How long the parts are
//! is the adversary's to say. Behind a gap that they cannot fill they deliver what they have sent themselves.

use bytes::Bytes;
use ringbeat_common::view::View;

use crate::splitmix::SplitMix;

/// The most nodes of a history.
pub(crate) const NODES: usize = 7;

/// A message in its place.
#[derive(Clone, Debug)]
pub(crate) struct Posted {
    pub(crate) from: u8,
    pub(crate) bytes: Bytes,
    pub(crate) safe: bool,
}

/// The ring of one view.
#[derive(Debug)]
pub(crate) struct Ring {
    pub(crate) view: View,
    pub(crate) order: Vec<Posted>,
    /// So many have come to each member, and were delivered there.
    pub(crate) received: [usize; NODES],
    pub(crate) delivered: [usize; NODES],
}

/// How the members of a ring that go on together end it.
#[derive(Clone, Debug, Default)]
pub(crate) struct End {
    /// Up to here they deliver in the regular configuration.
    pub(crate) regular: usize,
    /// And up to here in the transitional one.
    pub(crate) all: usize,
    /// And then these.
    pub(crate) behind: Vec<usize>,
}

impl Ring {
    pub(crate) const fn new(view: View) -> Self {
        Self { view, order: Vec::new(), received: [0; NODES], delivered: [0; NODES] }
    }

    /// Whether a message may be delivered in the regular configuration.
    fn may(&self, at: usize) -> bool {
        self.order.get(at).is_some_and(|posted| !posted.safe || self.all_have(at))
    }

    fn all_have(&self, at: usize) -> bool {
        (0..NODES).all(|slot| !self.view.has(slot as u8) || self.received[slot] > at)
    }

    /// Whether this message has a place here, and has not come to all members.
    pub(crate) fn some_lack(&self, bytes: &Bytes) -> bool {
        self.order.iter().rposition(|posted| posted.bytes == bytes).is_some_and(|at| !self.all_have(at))
    }

    /// The next message that a member delivers, if there is one.
    pub(crate) fn next(&mut self, slot: u8) -> Option<Posted> {
        let slot = usize::from(slot);
        let at = self.delivered[slot];
        if at >= self.received[slot] || !self.may(at) {
            return None;
        }
        self.delivered[slot] += 1;
        self.order.get(at).cloned()
    }

    /// These go on together: what one of them has, all have.
    pub(crate) fn end(&mut self, together: &[u8], dice: &mut SplitMix) -> End {
        let places = || together.iter().map(|slot| usize::from(*slot));
        let all = places().map(|slot| self.received[slot]).max().unwrap_or(0);
        places().for_each(|slot| self.received[slot] = all);
        let least = places().map(|slot| self.delivered[slot]).max().unwrap_or(0);
        let most = (least..all).find(|at| !self.may(*at)).unwrap_or(all);
        let regular =
            if dice.permille(500) { most } else { dice.within(least as u64, most as u64 + 1) as usize };
        let behind = (all..self.order.len()).filter(|at| together.contains(&self.order[*at].from)).collect();
        End { regular, all, behind }
    }
}
