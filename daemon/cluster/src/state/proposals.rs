//! Changes that this node has proposed, until it knows what has become of them.

use std::collections::VecDeque;

use bytes::Bytes;

use super::entry::{Change, History, Origin, Place};
use super::wire::Piece;
use crate::limits::STATE_PIECES_AHEAD;

/// What has become of a proposal. It stays so whatever happens.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// It is the state, durable on a majority, or was it until a later change.
    Committed {
        /// Its version.
        version: Place,
    },
    /// It was made from another version than the last one, and has not come about.
    Stale {
        /// The last one.
        last: Place,
    },
    /// It may have come about: since then there have been more changes than the history keeps.
    Unknown,
}

/// What the order of the present view says of a proposal.
#[derive(Clone, Copy, Debug)]
struct Verdict {
    outcome: Outcome,
    /// It is final once this place is committed.
    at: Place,
}

#[derive(Clone, Debug)]
struct Proposal {
    number: u64,
    from: Place,
    bytes: Bytes,
    /// Bytes that have left in this view.
    sent: usize,
    /// All of it has left, in this view or before: it may have come about.
    has_left: bool,
    verdict: Option<Verdict>,
}

/// All of them, in the order in which they were made. One after the other is sent.
#[derive(Clone, Debug)]
pub(super) struct Proposals {
    own: u8,
    life: u64,
    number: u64,
    piece: usize,
    waiting: VecDeque<Proposal>,
    /// Pieces that have left in this view and not come back.
    ahead: usize,
}

impl Proposals {
    pub(super) const fn new(own: u8, life: u64, piece: usize) -> Self {
        Self { own, life, number: 0, piece, waiting: VecDeque::new(), ahead: 0 }
    }

    pub(super) const fn life(&self) -> u64 {
        self.life
    }

    pub(super) fn len(&self) -> usize {
        self.waiting.len()
    }

    pub(super) fn add(&mut self, change: &Change) -> u64 {
        self.number += 1;
        self.waiting.push_back(Proposal {
            number: self.number,
            from: change.from,
            bytes: change.to_bytes(),
            sent: 0,
            has_left: false,
            verdict: None,
        });
        self.number
    }

    /// Lets go of one. Whether it will surely not come about.
    pub(super) fn withdraw(&mut self, number: u64) -> bool {
        let Some(at) = self.waiting.iter().position(|proposal| proposal.number == number) else {
            return false;
        };
        self.waiting.remove(at).is_some_and(|proposal| !proposal.has_left)
    }

    /// A view begins: what has not been answered is as if it had not been sent in one.
    pub(super) fn begin_anew(&mut self) {
        self.ahead = 0;
        for proposal in &mut self.waiting {
            (proposal.sent, proposal.verdict) = (0, None);
        }
    }

    /// The members have agreed on a history: some of what had left may stand in it. Gives those of which nobody can
    /// tell.
    pub(super) fn find(&mut self, history: &History, at: Place) -> Vec<u64> {
        let mut unknown = Vec::new();
        let oldest = history.entries().first();
        for proposal in self.waiting.iter_mut().filter(|proposal| proposal.has_left) {
            let origin = Origin { slot: self.own, life: self.life, number: proposal.number };
            if let Some(entry) = history.entries().iter().rev().find(|entry| entry.origin == origin) {
                let outcome = Outcome::Committed { version: entry.version };
                proposal.verdict = Some(Verdict { outcome, at });
            } else if oldest.is_some_and(|oldest| proposal.from < oldest.change.from) {
                unknown.push(proposal.number);
            }
        }
        self.waiting.retain(|proposal| !unknown.contains(&proposal.number));
        unknown
    }

    /// The next piece to be sent, as long as there may be more on the way.
    pub(super) fn next(&mut self) -> Option<(u64, Piece)> {
        let proposal = self.waiting.iter_mut().find(|proposal| proposal.verdict.is_none())?;
        if self.ahead >= STATE_PIECES_AHEAD || proposal.sent >= proposal.bytes.len() {
            return None;
        }
        let piece = Piece::of(&proposal.bytes, proposal.sent, self.piece);
        proposal.sent += piece.bytes.len();
        proposal.has_left |= !piece.more;
        self.ahead += 1;
        Some((proposal.number, piece))
    }

    /// A piece has come back.
    pub(super) const fn came_back(&mut self) {
        self.ahead = self.ahead.saturating_sub(1);
    }

    /// The order has decided on one, at this place.
    pub(super) fn decided(&mut self, number: u64, outcome: Outcome, at: Place) {
        if let Some(proposal) = self.waiting.iter_mut().find(|proposal| proposal.number == number) {
            proposal.verdict = Some(Verdict { outcome, at });
        }
    }

    /// Those that are final, now that this place is committed.
    pub(super) fn answered(&mut self, committed: Place) -> Vec<(u64, Outcome)> {
        let mut answered = Vec::new();
        self.waiting.retain(|proposal| match proposal.verdict {
            Some(verdict) if verdict.at <= committed => {
                answered.push((proposal.number, verdict.outcome));
                false
            }
            _ => true,
        });
        answered
    }
}
