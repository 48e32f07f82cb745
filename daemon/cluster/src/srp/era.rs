//! One ring: its members, the packets ordered in it, and what this node knows of its token.
//!
//! A visit of the token, in the order of Totem (1995), section 4.1: repeat what others miss, send what waits, as far as
//! flow control lets, lower or raise the aru, ask for what is missing here, and see what all have.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use ringbeat_common::view::View;

use super::params::Params;
use super::store::{Inserted, Packet, Store};
use super::wire::{Message, NOBODY, PACKET_HEAD, RingId, Token, put_packet, put_packet_head};
use crate::limits::{RING_QUEUE_MAX, RING_REQUESTS_MAX, RING_STORE_MAX};
use crate::membership::choice::bits;
use crate::mutation::Mutation;
use crate::slab::Slab;

/// After so many rotations in which a retransmission has not helped, every member answers the request.
const VAIN_ROTATIONS_MAX: u32 = 8;

/// Where packets of a visit come from.
pub(super) trait Source {
    /// What the next packet is, its payload still to come.
    fn next(&mut self) -> Option<Packet>;
    /// Writes that payload, of at most `room` bytes if it can be cut.
    fn put(&mut self, room: usize, bytes: &mut BytesMut);
    /// Packets that wait, about.
    fn backlog(&self) -> u32;
}

/// The ring.
#[derive(Clone, Debug)]
pub(super) struct Era {
    mutation: Mutation,
    pub(super) view: View,
    pub(super) id: RingId,
    own: u8,
    pub(super) store: Store,
    /// All up to here are delivered.
    pub(super) delivered: u64,
    /// All members have all up to here.
    pub(super) safe: u64,
    /// The number of the last token.
    number: u64,
    /// Of the token as it left here last.
    last_aru: u64,
    last_seq: u64,
    last_sent: u32,
    last_backlog: u32,
    /// Visits in a row in which nothing was new.
    pub(super) unchanged: u32,
    /// Visits in a row in which somebody else's aru did not rise.
    pub(super) stuck: u32,
    /// Numbers that are missing, and for how many visits.
    missed: BTreeMap<u64, u32>,
}

/// The token while it is here.
#[derive(Clone, Debug)]
pub(super) struct Visit {
    pub(super) token: Token,
    /// Where it stood when it came.
    before_seq: u64,
    /// Packets that have left, repeated ones too.
    sent: u32,
    /// One of them waits until all have it.
    pub(super) has_safe: bool,
}

impl Visit {
    /// Whether nobody is known to wait for the token, and more may leave before it does.
    pub(super) const fn may_go_on(&self, params: &Params) -> bool {
        let Token { backlog, aru, requests, .. } = &self.token;
        *backlog == 0 && requests.is_empty() && *aru >= self.before_seq && self.sent < params.max_messages
    }
}

/// The member before this one in a ring of these.
pub(super) const fn before(own: u8, members: u64) -> u8 {
    let below = members & ((1 << own) - 1);
    63 - (if below == 0 { members } else { below }).leading_zeros() as u8
}

impl Era {
    pub(super) fn new(view: View, own: u8, mutation: Mutation) -> Self {
        Self {
            mutation,
            view,
            id: RingId::of(&view),
            own,
            store: Store::default(),
            delivered: 0,
            safe: 0,
            number: 0,
            last_aru: 0,
            last_seq: 0,
            last_sent: 0,
            last_backlog: 0,
            unchanged: 0,
            stuck: 0,
            missed: BTreeMap::new(),
        }
    }

    /// The other members.
    pub(super) const fn others(&self) -> u64 {
        self.view.members & !(1 << self.own)
    }

    /// The lowest member; it starts the token, and holds it.
    pub(super) const fn representative(&self) -> u8 {
        self.view.members.trailing_zeros() as u8
    }

    /// Who has the token after this node.
    pub(super) fn successor(&self) -> u8 {
        let above = self.view.members >> self.own >> 1;
        if above == 0 { self.representative() } else { self.own + 1 + above.trailing_zeros() as u8 }
    }

    /// Who has the token before this node.
    pub(super) const fn predecessor(&self) -> u8 {
        before(self.own, self.view.members)
    }

    /// The highest number that the token had when it left here last.
    pub(super) const fn last_seq(&self) -> u64 {
        self.last_seq
    }

    /// Whether the token is one that was not here before; it counts as here then.
    pub(super) const fn is_news(&mut self, number: u64) -> bool {
        let is_news = number > self.number || matches!(self.mutation, Mutation::TokenTwice);
        if is_news {
            self.number = number;
        }
        is_news
    }

    /// Whether a token's numbers can be: whoever sends has let go of no more than all have, and so keeps within so much of
    /// what this node has; and no ring turns for ever.
    pub(super) const fn may_be(&self, token: &Token) -> bool {
        token.seq <= self.store.aru().saturating_add(RING_STORE_MAX)
            && token.seq >= self.store.released()
            && token.number < u64::MAX / 2
    }

    /// A packet that has arrived.
    pub(super) fn take(&mut self, seq: u64, packet: Packet) -> Inserted {
        self.missed.remove(&seq);
        self.store.insert(seq, packet)
    }

    /// The token is here, from its arrival until it leaves. What leaves before it goes to `send`, to all others.
    pub(super) fn visit(
        &mut self,
        token: Token,
        params: &Params,
        slab: &mut Slab,
        source: &mut impl Source,
        mut send: impl FnMut(u64, Bytes),
    ) -> Token {
        let mut visit = self.arrive(token, params, slab, &mut send);
        self.put_in(&mut visit, params, slab, source, &mut send);
        self.leave(visit, params, source.backlog())
    }

    /// The token has come. What others miss is repeated.
    pub(super) fn arrive(
        &self,
        mut token: Token,
        params: &Params,
        slab: &mut Slab,
        mut send: impl FnMut(u64, Bytes),
    ) -> Visit {
        let (others, before_seq) = (self.others(), token.seq);
        let mut sent = 0;
        // DEVIATION: in Totem (section 4.1) only the first member that has a packet repeats it. Its frames may be the very ones
        // that a firewall keeps from the requester, while those of the requester's predecessor pass, as the token shows.
        let is_repeated_by_all: bool =
            self.stuck >= VAIN_ROTATIONS_MAX.saturating_add(params.miss_count_const);
        token.requests.retain(|seq| {
            let Some(packet) = self.store.get(*seq).filter(|_| sent < params.max_messages) else {
                // What was released here nobody misses, and what has not been sent nobody can.
                return *seq > self.store.released() && *seq <= before_seq;
            };
            put_packet(slab.room(PACKET_HEAD + packet.payload.len()), self.own, self.id, *seq, packet);
            send(others, slab.cut());
            sent += 1;
            is_repeated_by_all
        });
        // However wrong it is: more than all can have put in is not believed.
        let members = self.view.members.count_ones();
        token.fcc = token.fcc.min(members * params.max_messages);
        token.backlog = token.backlog.min(members * RING_QUEUE_MAX as u32);
        // What this node had put in a rotation ago is out again.
        token.fcc = token.fcc.saturating_sub(self.last_sent);
        token.backlog = token.backlog.saturating_sub(self.last_backlog);
        Visit { token, before_seq, sent, has_safe: false }
    }

    /// What waits leaves, as far as flow control lets in this visit.
    pub(super) fn put_in(
        &mut self,
        visit: &mut Visit,
        params: &Params,
        slab: &mut Slab,
        source: &mut impl Source,
        mut send: impl FnMut(u64, Bytes),
    ) {
        let others = self.others();
        let Visit { token, sent, has_safe, .. } = visit;
        let allowed = self.allowed(token, params, source.backlog());
        // Nothing leaves under a number that is let go of already.
        while *sent < allowed && token.seq.wrapping_sub(self.store.released()) < RING_STORE_MAX / 2 {
            let Some(mut packet) = source.next() else { break };
            token.seq += 1;
            let bytes = slab.room(2 * PACKET_HEAD + params.payload);
            put_packet_head(bytes, self.own, self.id, token.seq, &packet);
            source.put(params.payload, bytes);
            // It is kept as it leaves: what waits in the store and what is sent are the same bytes.
            let bytes = slab.cut();
            packet.payload = bytes.slice(PACKET_HEAD..);
            *has_safe |= packet.safe;
            send(others, bytes);
            self.store.insert(token.seq, packet);
            *sent += 1;
        }
    }

    /// The token as it goes on, while so much still waits here.
    pub(super) fn leave(&mut self, visit: Visit, params: &Params, backlog: u32) -> Token {
        let Visit { mut token, before_seq, sent, .. } = visit;
        (self.last_sent, self.last_backlog) = (sent, backlog);
        token.fcc = token.fcc.saturating_add(sent);
        token.backlog = token.backlog.saturating_add(self.last_backlog);
        self.lower_or_raise(&mut token);
        self.ask(&mut token, params);
        // Twice in a row: the first time says that whoever lacked something would lower it on the way round.
        let before = if self.mutation == Mutation::SafeOnce { token.aru } else { self.last_aru };
        self.safe = self.safe.max(token.aru.min(before));
        let quiet = token.seq == self.last_seq && before_seq == token.seq && token.aru == token.seq;
        // Whoever had something would have sent one at the least. Safe messages wait for the token, too.
        let idle = quiet && self.safe >= token.seq && token.requests.is_empty() && !token.recovers;
        self.unchanged = if idle { self.unchanged.saturating_add(1) } else { 0 };
        let stuck = token.aru == self.last_aru && token.aru < token.seq && token.aru_by != self.own;
        self.stuck = if stuck { self.stuck.saturating_add(1) } else { 0 };
        (self.last_aru, self.last_seq) = (token.aru, token.seq);
        token.number += 1;
        self.number = token.number;
        token
    }

    /// How many packets may leave in this visit (section 4.1, flow control): so many in a rotation, of them a share by what
    /// waits here and elsewhere.
    fn allowed(&self, token: &Token, params: &Params, backlog: u32) -> u32 {
        let free = params.window_size.saturating_sub(token.fcc);
        let all = u64::from(token.backlog) + u64::from(backlog);
        let share = match all {
            0 => params.window_size,
            _ => (u64::from(params.window_size) * u64::from(backlog)).div_ceil(all) as u32,
        };
        // One in each visit, also where others fill the window: it may be what they wait for.
        params.max_messages.min(free.max(1)).min(share.max(1))
    }

    fn lower_or_raise(&self, token: &mut Token) {
        let aru = self.store.aru();
        if aru < token.aru || token.aru_by == self.own || token.aru_by == NOBODY {
            token.aru = aru;
            token.aru_by = if aru == token.seq { NOBODY } else { self.own };
        }
    }

    fn ask(&mut self, token: &mut Token, params: &Params) {
        let end = token.seq.min(self.last_seq);
        for seq in self.store.missing(end).take(RING_REQUESTS_MAX) {
            let misses = self.missed.entry(seq).or_insert(0);
            *misses += 1;
            let asks = *misses >= params.miss_count_const && !token.requests.contains(&seq);
            if asks && token.requests.len() < RING_REQUESTS_MAX {
                token.requests.push(seq);
            }
        }
        let aru = self.store.aru();
        self.missed.retain(|seq, _| *seq > aru);
    }

    /// For [`Mutation::OwnFirst`]: the next packet changes places with one of this node behind it.
    pub(super) fn own_first(&mut self) {
        let next = self.delivered + 1;
        let is_own = |seq| self.store.get(seq).map(|packet| packet.origin == self.own);
        if is_own(next) == Some(false) && is_own(next + 1) == Some(true) {
            self.store.swap(next);
        }
    }

    /// Lets go of packets that all have and that are delivered here.
    pub(super) fn release(&mut self) {
        self.store.release(self.safe.min(self.delivered));
    }

    /// The message that hands the token on.
    pub(super) fn message(&self, token: &Token, slab: &mut Slab) -> Bytes {
        Message::Token { ring: self.id, token: token.clone() }.to_bytes(self.own, slab)
    }

    /// The place of a slot among the members.
    pub(super) fn place_of(&self, slot: u8) -> Option<usize> {
        bits(self.view.members).position(|member| member == slot)
    }
}
