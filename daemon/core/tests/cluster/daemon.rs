//! The shell of a daemon: what its machines say is carried out, in the order in which `daemon/src/runtime` does it.

use std::sync::Arc;

use bytes::Bytes;
use ringbeat_common::lease;
use ringbeat_core::membership::choice::bits;
use ringbeat_core::membership::{self, Output};
use ringbeat_core::mutation::Mutation;
use ringbeat_core::{srp, state};

use crate::above::Above as _;
use crate::invariants::{Body, Told};
use crate::node::PAYLOAD;
use crate::plan::{Fault, MS};
use crate::table::Call;
use crate::world::{Event, World};

/// Between two tries of a disk that refuses.
const AGAIN_NS: u64 = 500 * MS;

impl World {
    /// The detector of a node looks, some time after something has changed.
    pub(crate) fn look_soon(&mut self, slot: u8, wait_ns: u64) {
        let wait_ns = wait_ns + self.dice.within(0, self.plan.interval_ns);
        // By its own clock, which may be faster than that of whom it misses.
        let at_ns = self.nodes[usize::from(slot)].clock.true_at(self.local_ns(slot) + wait_ns);
        self.after(at_ns.saturating_sub(self.now_ns), Event::Row { slot });
    }

    pub(crate) fn all_look(&mut self, wait_ns: u64) {
        for slot in 0..self.plan.nodes {
            self.look_soon(slot, wait_ns);
        }
    }

    /// Whether a node proves life: a daemon that is being replaced is expected back.
    fn proves_life(&self, slot: u8) -> bool {
        let node = &self.nodes[usize::from(slot)];
        let is_expected = || !node.kernel.is_gone(self.local_ns(slot));
        node.is_up && self.frozen >> slot & 1 == 0 && (node.is_alive || is_expected())
    }

    pub(crate) fn row(&mut self, slot: u8) {
        let mut row = 1 << slot;
        for peer in (0..self.plan.nodes).filter(|peer| *peer != slot) {
            let links = self.wires.between(self.plan.links, slot, peer);
            let other = &self.nodes[usize::from(peer)];
            let has_ended = other.is_leaving || other.kernel.is_gone(self.local_ns(peer));
            if links != 0 && other.is_up && self.frozen >> peer & 1 == 0 && has_ended {
                let incarnation = other.incarnation(peer);
                self.views(slot, membership::Input::Ended { slot: peer, incarnation });
            }
            let links = if self.proves_life(peer) { links } else { 0 };
            let other = &self.nodes[usize::from(peer)];
            let (incarnation, answers) =
                (other.incarnation(peer), other.is_alive && !self.stands_still(peer));
            let is_new = self.nodes[usize::from(slot)].kernel.accepted(peer) != incarnation;
            // A handshake is done by two daemons.
            let is_heard = links != 0 && (answers || !is_new);
            self.nodes[usize::from(slot)].edges[usize::from(peer)] = if is_heard { links } else { 0 };
            if !is_heard {
                continue;
            }
            row |= 1 << peer;
            if is_new {
                self.nodes[usize::from(slot)].kernel.accept(&self.rule, peer, incarnation);
                self.views(slot, membership::Input::Accepted { slot: peer, incarnation });
            }
        }
        if std::mem::replace(&mut self.nodes[usize::from(slot)].row, row) != row {
            self.note(|| format!("{slot} hears {row:b}"));
            self.views(slot, membership::Input::Row { heard: row });
        }
        self.wait_no_longer(slot);
    }

    /// What is left to wait for before this node grants, now that something has been told.
    fn wait_no_longer(&mut self, slot: u8) {
        let now_ns = self.local_ns(slot);
        let node = &mut self.nodes[usize::from(slot)];
        if now_ns < node.not_before_ns {
            node.not_before_ns = node.not_before_ns.min(lease::shorten_wait(&*node.kernel.table));
            self.look_when_alone(slot);
        }
    }

    /// The disk has done what was asked of it, unless it has not.
    pub(crate) fn reserved(&mut self, slot: u8, life: u32, session: u32, ceiling: u64) {
        if self.nodes[usize::from(slot)].life != life {
            return;
        }
        if let Some(wait_ns) = self.disk_waits(slot) {
            return self.after(wait_ns, Event::Reserved { slot, life, session, ceiling });
        }
        let node = &mut self.nodes[usize::from(slot)];
        node.ceiling = node.ceiling.max(ceiling);
        // Of what a daemon before this one has wished for nobody waits.
        node.writes -= u32::from(node.session == session);
        self.disturbed();
        self.views(slot, membership::Input::Reserved { ceiling });
    }

    fn record_soon(&mut self, slot: u8, is_done: bool) {
        let is_slow = self.dice.permille(self.plan.slow_permille);
        let wait_ns = self.dice.within(1, if is_slow { 300 } else { 10 }) * MS;
        let session = self.nodes[usize::from(slot)].session;
        self.note(|| format!("{slot} {}", if is_done { "is done with the change" } else { "counts both" }));
        self.after(wait_ns, Event::Recorded { slot, session, is_done });
    }

    /// What a daemon wanted to have on disk is lost with it.
    pub(crate) fn recorded(&mut self, slot: u8, session: u32, is_done: bool) {
        if self.nodes[usize::from(slot)].session != session {
            return;
        }
        if let Some(wait_ns) = self.disk_waits(slot) {
            return self.after(wait_ns, Event::Recorded { slot, session, is_done });
        }
        let record = &mut self.nodes[usize::from(slot)].record;
        if is_done {
            record.confirm();
        } else {
            record.part();
            self.views(slot, membership::Input::Parted);
        }
    }

    /// After how long the disk of a node is to be tried again, if it does not write.
    pub(crate) fn disk_waits(&self, slot: u8) -> Option<u64> {
        self.in_force.iter().find_map(|fault| match self.plan.faults[*fault].2 {
            Fault::DiskHangs(of) if of == slot => Some(MS),
            Fault::DiskFails(of) if of == slot => Some(AGAIN_NS),
            _ => None,
        })
    }

    /// An input for a node's membership, and what it says to that.
    pub(crate) fn views(&mut self, slot: u8, input: membership::Input) {
        let now_ns = self.local_ns(slot);
        self.nodes[usize::from(slot)].membership.handle(input, now_ns);
        while let Some(output) = self.nodes[usize::from(slot)].membership.poll_output() {
            match output {
                Output::Announce { view, owned } => {
                    self.note(|| {
                        format!("{slot} announces {}.{} {:b}", view.epoch, view.proposer(), view.members)
                    });
                    self.counts.announced_ns = self.now_ns;
                    self.order_ring(slot, srp::Input::Freeze);
                    let node = &mut self.nodes[usize::from(slot)];
                    node.not_before_ns = node.kernel.not_before(&self.rule, Call::Announce { view, owned });
                }
                Output::Install { installed, owned, keeps } => self.install(slot, &installed, owned, keeps),
                Output::Send { to, bytes } => {
                    let life = self.nodes[usize::from(slot)].life;
                    for to in bits(to) {
                        self.counts.view_messages += 1;
                        // On every link; it counts once.
                        let waits =
                            (0..self.plan.links).filter_map(|link| self.travels(link, slot, to)).min();
                        if let Some(wait_ns) = waits {
                            let bytes = bytes.clone();
                            self.after(wait_ns, Event::Views { from: slot, life, to, bytes });
                        }
                    }
                }
                Output::Reserve { ceiling } => {
                    let is_slow = self.dice.permille(self.plan.slow_permille);
                    let wait_ns = self.dice.within(1, if is_slow { 300 } else { 10 }) * MS;
                    let node = &mut self.nodes[usize::from(slot)];
                    node.writes += 1;
                    let (life, session) = (node.life, node.session);
                    self.after(wait_ns, Event::Reserved { slot, life, session, ceiling });
                }
                Output::Judged(verdict) => self.judged(slot, &verdict),
                Output::Parted => self.record_soon(slot, false),
                Output::Confirmed => self.record_soon(slot, true),
                Output::ProbeRing { peers } => self.probe_ring(slot, peers),
                Output::Outlived { slot: peer, view } => {
                    self.order_store(slot, state::Input::Fenced { slot: peer, view })
                }
                Output::Recovered { view } => {
                    self.order_store(slot, state::Input::Recover { view, now_s: self.now_ns / (1000 * MS) })
                }
                // Leaving out a node that is alive waits for the promise to it, a quarter of a lease longer than the lease lasts.
                Output::RingReach { .. } => self.disturbed(),
                Output::Differs { .. } | Output::Track { .. } => {}
            }
        }
    }

    fn probe_ring(&mut self, slot: u8, peers: u64) {
        for peer in bits(peers) {
            let is_open = self.wires.lets_ring(slot, peer) && self.wires.lets_ring(peer, slot);
            let answers = is_open && self.nodes[usize::from(peer)].is_alive && !self.stands_still(peer);
            let link = self.wires.between(self.plan.links, slot, peer).trailing_zeros() as u8;
            if let Some(wait_ns) =
                (answers && link < self.plan.links).then(|| self.travels(link, slot, peer)).flatten()
            {
                let (session, input) =
                    (self.nodes[usize::from(slot)].session, membership::Input::RingAnswered { slot: peer });
                self.after(2 * wait_ns, Event::Main { slot, session, input });
            }
        }
    }

    fn install(&mut self, slot: u8, installed: &membership::Announcement, owned: u64, keeps: bool) {
        let (view, now_ns) = (installed.view, self.local_ns(slot));
        self.counts.views += 1;
        self.note(|| format!("{slot} installs {}.{} {:b}", view.epoch, view.proposer(), view.members));
        let node = &mut self.nodes[usize::from(slot)];
        self.logs[node.log].installed.push(view);
        // Once more: a promise may have ended since the announcement, and none has grown.
        let not_before_ns = node.kernel.not_before(&self.rule, Call::Announce { view, owned });
        node.not_before_ns = not_before_ns;
        let ballot = Arc::new(node.membership.ballot(&view));
        let install = Call::Install { view, not_before_ns, own: slot, ballot, owned, keeps, now_ns };
        node.kernel.call(&self.rule, install);
        self.look_when_alone(slot);
        self.look_at_gates(slot);
        self.order_ring(slot, srp::Input::Form { view });
    }

    /// An input for a node's ring, and what it says to that.
    pub(crate) fn ring(&mut self, slot: u8, input: srp::Input) {
        let now_ns = self.local_ns(slot);
        self.nodes[usize::from(slot)].ring.handle(input, now_ns);
        self.drain(slot);
    }

    pub(crate) fn drain(&mut self, slot: u8) {
        while let Some(output) = self.nodes[usize::from(slot)].ring.poll_output() {
            match output {
                srp::Output::Send { to, bytes } => self.send(slot, to, &bytes),
                srp::Output::Deliver { from, bytes } => {
                    let message = Body::from_bytes(bytes);
                    let body = message.as_ref().map(|(body, _)| *body);
                    self.tell(slot, Told::Message { from, body });
                    if let Some((_, bytes)) = message {
                        self.delivered(slot, from, bytes);
                    }
                }
                srp::Output::Transitional { members } => {
                    self.tell(slot, Told::Transitional(members));
                    self.transitional(slot, members);
                }
                srp::Output::Regular { view } => {
                    self.note(|| {
                        format!("{slot} is in {}.{} {:b}", view.epoch, view.proposer(), view.members)
                    });
                    self.tell(slot, Told::Regular(view));
                    self.regular(slot, view);
                }
                srp::Output::Flush => {}
                srp::Output::Lost { view } => {
                    self.counts.lost += 1;
                    self.note(|| format!("{slot} has lost {}.{}", view.epoch, view.proposer()));
                    self.nodes[usize::from(slot)].lost = Some((view, true));
                    self.agree_anew(slot);
                }
            }
            self.follows(slot);
        }
        self.send_more(slot);
    }

    /// Hands the ring a message; false if it has no room.
    pub(crate) fn submit(&mut self, slot: u8, bytes: &[u8], safe: bool) -> bool {
        let now_ns = self.local_ns(slot);
        let node = &mut self.nodes[usize::from(slot)];
        let log = &mut self.logs[node.log];
        let body = Body { slot, life: log.life, first: false, counter: log.submits.len() as u32, safe };
        // Before the ring delivers anything that follows from it.
        let told = log.told.len();
        let is_taken = node.ring.submit(body.to_bytes(bytes), safe, now_ns).is_ok();
        if is_taken {
            log.submits.push(told);
        }
        is_taken
    }

    fn tell(&mut self, slot: u8, told: Told) {
        let log = self.nodes[usize::from(slot)].log;
        self.logs[log].told.push(told);
    }

    /// The members of a ring that was lost agree anew, once all of them can.
    pub(crate) fn agree_anew(&mut self, slot: u8) {
        let node = &self.nodes[usize::from(slot)];
        let Some((view, is_lost)) = node.lost else { return };
        let is_able = |member: u8| {
            let is_there = self.nodes[usize::from(member)].is_alive && !self.stands_still(member);
            node.row >> member & 1 == 1 && is_there
        };
        let able = bits(view.members).all(is_able);
        if view != node.membership.installed().view {
            self.nodes[usize::from(slot)].lost = None;
        } else if able && self.mutation != Mutation::RingKeptWhenLost {
            self.nodes[usize::from(slot)].lost = None;
            let input = if is_lost {
                membership::Input::RingLost { view }
            } else {
                membership::Input::Renew { view }
            };
            self.views(slot, input);
        }
    }

    /// A frame goes by the lowest link on which its target is heard; by all if there is none.
    fn send(&mut self, from: u8, to: u64, bytes: &Bytes) {
        // A commit token may be longer: the links cut it.
        if bytes[0] == 1 && bytes.len() > PAYLOAD + 48 {
            self.wrong.push(("frame", format!("{} bytes do not fit a frame", bytes.len())));
        }
        let session = self.nodes[usize::from(from)].session;
        for to in bits(to) {
            self.counts.ring_frames += 1;
            let heard = self.nodes[usize::from(from)].edges[usize::from(to)];
            let links = if heard == 0 { (1 << self.plan.links) - 1 } else { heard & heard.wrapping_neg() };
            for link in bits(u64::from(links)) {
                let Some(wait_ns) = self.travels(link, from, to).filter(|_| self.wires.lets_ring(from, to))
                else {
                    continue;
                };
                let frame = || Event::Ring { from, session, to, bytes: bytes.clone() };
                if self.dice.permille(self.plan.twice_permille) {
                    let again_ns = self.dice.within(0, 4 * MS);
                    self.after(again_ns, frame());
                }
                self.after(wait_ns, frame());
            }
        }
    }
}
