//! What happens while the token is here: whether it waits before its visit, what leaves in it, and how long it lasts.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};

use super::era::{Source, Visit};
use super::packing::Outbox;
use super::store::Packet;
use super::wire::Token;
use super::{Output, Ring, Timer};
use crate::mutation::Mutation;

/// Messages of this node, as packets.
struct Fresh<'a> {
    own: u8,
    outbox: &'a mut Outbox,
}

impl Source for Fresh<'_> {
    fn next(&mut self) -> Option<Packet> {
        let safe = self.outbox.next_is_safe()?;
        Some(Packet { origin: self.own, safe, recovered: false, payload: Bytes::new() })
    }

    fn put(&mut self, room: usize, bytes: &mut BytesMut) {
        self.outbox.pack(room, bytes);
    }

    fn backlog(&self) -> u32 {
        self.outbox.len() as u32
    }
}

/// To where frames leave.
fn send_by(outputs: &mut VecDeque<Output>) -> impl FnMut(u64, Bytes) {
    |to, bytes| outputs.push_back(Output::Send { to, bytes })
}

impl Ring {
    /// Until when a token waits for what this node is about to say: none that somebody else waits for.
    pub(super) fn awaits_answer(&mut self, token: &Token, now_ns: u64) -> Option<u64> {
        let is_awaited = token.backlog > 0 || !token.requests.is_empty() || token.seq > self.era.store.aru();
        if is_awaited || !self.outbox.is_empty() { None } else { self.answers.wait(now_ns) }
    }

    pub(super) fn keep(&mut self, token: Token, until_ns: u64) {
        let token = if self.mutation == Mutation::VisitedTwice { self.visit(token) } else { token };
        // What was sent a rotation ago has arrived.
        self.timers.cancel(Timer::Retransmit);
        (self.sent, self.held) = (None, Some(token));
        self.timers.set(Timer::Answer, until_ns);
    }

    /// A whole visit, for [`Mutation::VisitedTwice`].
    fn visit(&mut self, token: Token) -> Token {
        let mut fresh = Fresh { own: self.own, outbox: &mut self.outbox };
        self.era.visit(token, &self.params, &mut self.slab, &mut fresh, send_by(&mut self.outputs))
    }

    /// For [`Mutation::StayIsVisit`].
    fn revisit(&mut self, visit: Visit) -> Visit {
        let token = self.era.leave(visit, &self.params, 0);
        self.era.arrive(token, &self.params, &mut self.slab, send_by(&mut self.outputs))
    }

    /// What waits here leaves, as far as flow control lets.
    fn put_in(&mut self, visit: &mut Visit) {
        let mut fresh = Fresh { own: self.own, outbox: &mut self.outbox };
        self.era.put_in(visit, &self.params, &mut self.slab, &mut fresh, send_by(&mut self.outputs));
    }

    /// A visit of the token.
    pub(super) fn operate(&mut self, token: Token, now_ns: u64) {
        for timer in [Timer::Hold, Timer::Wake, Timer::Answer] {
            self.timers.cancel(timer);
        }
        self.asked = 0;
        let visit = self.era.arrive(token, &self.params, &mut self.slab, send_by(&mut self.outputs));
        self.stay_or_leave(visit, now_ns);
    }

    /// Sends what there is. Then the token goes on, unless a program here is about to say more and nobody else is known to
    /// wait for it. It stays in the same visit: by a second one without a rotation before it, all would seem to have what was
    /// sent in the first.
    pub(super) fn stay_or_leave(&mut self, mut visit: Visit, now_ns: u64) {
        let before_seq = visit.token.seq;
        let was_told = self.era.delivered == before_seq;
        self.put_in(&mut visit);
        // What this node has just said it is told at once, and it has nothing else to say.
        let is_told = was_told && visit.token.seq > before_seq && !visit.has_safe && self.outbox.is_empty();
        let goes_on = is_told && visit.may_go_on(&self.params);
        if let Some(until_ns) = goes_on.then(|| self.followers.stay(now_ns)).flatten() {
            // What was sent a rotation ago has arrived.
            self.timers.cancel(Timer::Retransmit);
            self.sent = None;
            self.timers.set(Timer::Follow, until_ns);
            self.visit =
                Some(if self.mutation == Mutation::StayIsVisit { self.revisit(visit) } else { visit });
            self.deliver();
        } else {
            self.leave(visit, now_ns);
        }
        if is_told {
            self.followers.tell(now_ns);
        }
    }

    /// The token goes on, or rests here.
    pub(super) fn leave(&mut self, visit: Visit, now_ns: u64) {
        self.timers.cancel(Timer::Follow);
        self.followers.leave();
        if visit.has_safe && self.era.others().count_ones() > 1 {
            self.outputs.push_back(Output::Flush);
        }
        let mut token = self.era.leave(visit, &self.params, self.outbox.len() as u32);
        let idle = self.era.unchanged >= self.params.seqno_unchanged_const;
        if idle && self.era.representative() == self.own {
            self.timers.cancel(Timer::Retransmit);
            self.timers.set(Timer::Hold, now_ns + self.params.hold_ns);
            self.timers.set(Timer::Loss, now_ns + self.params.token_ns);
            // Nothing is on its way and nothing waits, whatever somebody has put in.
            (token.fcc, token.backlog) = (0, 0);
            (self.sent, self.held) = (None, Some(token));
        } else {
            let bytes = self.era.message(&token, &mut self.slab);
            self.hand_on(bytes, now_ns);
            self.answers.leave(now_ns);
        }
        self.deliver();
        if self.era.stuck >= self.params.fail_recv_const {
            self.lose();
        }
    }
}
