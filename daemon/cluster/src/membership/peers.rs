//! What each peer has been told, and what it shows that it knows: when something is said to it again, and what.
//!
//! * What is new of this node goes to all at once, but for what nobody waits for: that goes half an interval later, with
//!   whatever else there is by then. So does what comes in a flood.
//! * It is said again to those who do not show that they know it, after one interval, and then ever less often; so is
//!   the question for what a member of the view has not said yet. Who is told something again shows at once what it knows.
//! * Rows of others are left to these. Only who does not hear one of them gets its row from the lowest that hears both.
//! * Once in a `join` all are told, and get whatever row they have shown that they lack: so everything heals, whoever
//!   was wrong about whom.
//!
//! So a change costs a message to each other node and not one for each row, and a view some three rounds of those.

use std::collections::BTreeMap;

use ringbeat_common::limits::NODES_MAX;

use super::Membership;
use super::choice::bits;
use super::message::Shown;
use crate::limits::NEWS_BURST_MAX;
use crate::mutation::Mutation;

/// One peer, in the life that is accepted now.
#[derive(Clone, Debug)]
pub(super) struct Peer {
    /// What its last message showed.
    shown: Shown,
    shown_ns: u64,
    /// The number of the own row when it was sent something last; 0 for never.
    sent: u64,
    sent_ns: u64,
    /// After so long it is told again.
    wait_ns: u64,
    /// It wants to be shown what this node knows.
    asks: bool,
}

/// How often news have gone out at once in half an interval.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Burst {
    since_ns: u64,
    count: u32,
}

impl Peer {
    pub(super) const NEW: Self =
        Self { shown: Shown::NOTHING, shown_ns: 0, sent: 0, sent_ns: 0, wait_ns: 0, asks: false };

    /// It gets a message at once.
    pub(super) const fn ask(&mut self) {
        self.asks = true;
    }
}

impl Membership {
    /// What a message showed of its sender.
    pub(super) fn has_shown(&mut self, from: u8, shown: Shown, asks: bool, now_ns: u64) {
        let peer = &mut self.peers[usize::from(from)];
        (peer.shown, peer.shown_ns) = (shown, now_ns);
        peer.asks |= asks;
        if !self.is_unsure(from) {
            self.peers[usize::from(from)].wait_ns = self.pace_ns();
        }
    }

    /// The shortest time after which something is said again.
    fn pace_ns(&self) -> u64 {
        self.config.interval_ns.min(self.config.timing.join_ns).max(2)
    }

    /// Finds when it is this node's turn to tell its news (`send_join`).
    fn look_at_turn(&mut self, now_ns: u64) {
        let others = bits(self.everybody & !(1 << self.config.own)).map(usize::from);
        let mut known = others.filter(|slot| self.lives[*slot] != 0);
        let has_news = known.any(|slot| self.peers[slot].sent < self.news);
        let wait_ns = self.config.timing.send_join_ns / NODES_MAX as u64 * u64::from(self.config.own);
        self.turn_ns = has_news.then(|| self.turn_ns.unwrap_or(now_ns + wait_ns));
    }

    /// Whether a peer knows what this node wants it to know: its row as it is, but for what can wait for the gossip.
    fn knows_us(&self, peer: &Peer) -> bool {
        let (own, number) = (self.config.own, self.number());
        let behind = (number as u32).wrapping_sub(peer.shown.numbers[usize::from(own)]);
        peer.shown.direct >> own & 1 != 0 && u64::from(behind) <= number - self.news
    }

    /// The same for the peer in this slot.
    pub(super) fn is_known_to(&self, slot: u8) -> bool {
        self.knows_us(&self.peers[usize::from(slot)])
    }

    /// Whether a peer has yet to say what this node waits for.
    fn is_waited_for(&self, slot: u8) -> bool {
        let (view, at) = (self.announced.view, usize::from(slot));
        let Some(row) = &self.rows[at] else { return self.company >> slot & 1 != 0 };
        view.has(slot)
            && if view == self.installed.view {
                row.installed != view
            } else {
                self.heard_of[at].is_none_or(|announced| announced.view != view)
            }
    }

    /// Whether something may have been lost between this node and a peer.
    fn is_unsure(&self, slot: u8) -> bool {
        self.mutation != Mutation::NewsOnce
            && (!self.knows_us(&self.peers[usize::from(slot)])
                || self.is_waited_for(slot)
                || self.rows.passed_on(slot, self.carried(slot)) != 0)
    }

    /// Slots whose rows a peer lacks, and gets from this node.
    fn carried(&self, to: u8) -> u64 {
        let carried = self.rows.carried(self.config.own, to);
        self.rows.lacking(&self.peers[usize::from(to)].shown, carried)
    }

    /// When a peer is to be sent something.
    fn due_ns(&self, slot: u8) -> u64 {
        let peer = &self.peers[usize::from(slot)];
        if peer.asks || peer.sent == 0 {
            return 0;
        }
        if peer.sent < self.news {
            let burst = self.burst;
            let next_ns = if burst.count < NEWS_BURST_MAX { 0 } else { burst.since_ns + self.pace_ns() / 2 };
            return next_ns.max(self.turn_ns.unwrap_or(0));
        }
        let carried = self.carried(slot);
        let has_news = peer.sent < self.number() || carried & !self.rows.passed_on(slot, carried) != 0;
        let soon_ns = if has_news { peer.sent_ns + self.pace_ns() / 2 } else { u64::MAX };
        let again_ns = if self.is_unsure(slot) { peer.sent_ns + peer.wait_ns } else { u64::MAX };
        soon_ns.min(again_ns)
    }

    /// Tells each peer whose life is known what it should know by now.
    pub(super) fn send(&mut self, now_ns: u64) {
        let gossips = now_ns >= self.gossip_ns;
        if gossips {
            self.gossip_ns = now_ns + self.config.timing.join_ns;
        }
        self.look_at_turn(now_ns);
        self.send_at_ns = self.gossip_ns;
        if now_ns >= self.burst.since_ns + self.pace_ns() / 2 {
            self.burst = Burst { since_ns: now_ns, count: 0 };
        }
        let mut tells_news = false;
        // Who gets the same: the same rows of others, and the same question.
        let mut targets: BTreeMap<(u64, bool, bool), u64> = BTreeMap::new();
        for slot in bits(self.everybody & !(1 << self.config.own)) {
            if self.lives[usize::from(slot)] == 0 {
                continue;
            }
            let due_ns = self.due_ns(slot);
            if due_ns <= now_ns || gossips {
                tells_news |= (1..self.news).contains(&self.peers[usize::from(slot)].sent);
                let (rows, asks) = self.prepare(slot, gossips, now_ns);
                let is_routine = due_ns == u64::MAX && rows == 0;
                *targets.entry((rows, asks, is_routine)).or_default() |= 1 << slot;
                self.send_at_ns = self.send_at_ns.min(self.due_ns(slot));
            } else {
                self.send_at_ns = self.send_at_ns.min(due_ns);
            }
        }
        self.burst.count += u32::from(tells_news);
        for ((rows, asks, is_routine), to) in targets {
            self.say(to, rows, asks, is_routine);
        }
        // What comes next has a turn of its own.
        self.look_at_turn(now_ns);
    }

    /// Which rows of others go to a peer now, and whether it is asked for an answer.
    fn prepare(&mut self, slot: u8, gossips: bool, now_ns: u64) -> (u64, bool) {
        let (number, pace_ns, join_ns) = (self.number(), self.pace_ns(), self.config.timing.join_ns);
        let peer = &self.peers[usize::from(slot)];
        // Who has not had the news yet does not have to be asked whether it knows them.
        let is_told = peer.sent != 0 && peer.sent >= self.news;
        let asks = is_told && now_ns >= peer.sent_ns + peer.wait_ns && self.is_unsure(slot);
        let mut rows = self.carried(slot);
        if !asks {
            rows &= !self.rows.passed_on(slot, rows);
        }
        if gossips {
            // What it has not shown since it should have had it from others.
            let old = self.rows.known_since(peer.shown_ns.saturating_sub(pace_ns));
            rows |= self.rows.lacking(&peer.shown, old & !(1 << slot | 1 << self.config.own));
        }
        if self.mutation == Mutation::RowsKept {
            rows = 0;
        }
        self.rows.pass_on(slot, rows);
        let peer = &mut self.peers[usize::from(slot)];
        if peer.sent < number {
            peer.wait_ns = pace_ns;
        } else if asks {
            peer.wait_ns = (peer.wait_ns * 2).min(join_ns);
        }
        (peer.sent, peer.sent_ns, peer.asks) = (number, now_ns, false);
        (rows, asks)
    }
}
