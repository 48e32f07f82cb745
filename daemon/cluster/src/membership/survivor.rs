//! The sole survivor: a node whose vote alone counts as a majority, because the absent nodes are known to be down.
//!
//! A node is the survivor for one of four reasons:
//!
//! * Its store [decides alone](crate::state). That outlasts a restart.
//! * It is one of two, its store is current, and the other node's kernel has reported that its daemon is gone or has released
//!   everything. The store follows a moment later; not waiting for the disk keeps the lease without a gap.
//! * An administrator has confirmed that all absent nodes are off.
//! * It is one of two, availability comes first, and the other node is not heard. Only this reason can give two holders.
//!
//! The node says so in its row. A view without a majority of the votes that has a survivor among its members is quorate, and its
//! lease rests on the survivor's vote. `docs/design/survivor.md` has the argument.

use ringbeat_common::lease::Ballot;
use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::view::View;

use super::choice::bits;
use super::electorate::Electorate;
use super::{Membership, Output, Row};
use crate::limits::{FIRST_LINK_WAIT_NS, LISTEN_NS, PEER_WAIT_NS};
use crate::mutation::Mutation;

/// A recovery skips this many epochs, so that its views and versions are later than any that the absent nodes know.
pub(super) const RECOVERY_EPOCHS: u64 = 1_000_000_000;
/// The unit of a recovery's time in a row, which has 29 bits for it.
const RANK_SECONDS: u64 = 16;
/// A new incarnation is heard within so many intervals after its handshake.
const FIRST_BEAT_INTERVALS: u64 = 20;

/// What a store may do without the other nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct StoreRole {
    /// The [digest](Electorate::digest) of the nodes and votes in which this holds.
    pub electorate: u64,
    /// Of two nodes: the other one cannot have gone on without this one.
    pub is_current: bool,
    /// It decides alone, or would after a restart.
    pub is_sole: bool,
    /// When its state was last recovered, in seconds since 1970; 0 if never.
    pub recovered_s: u64,
}

/// The reasons this node has to go on alone.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Survivor {
    pub(super) store: StoreRole,
    pub(super) is_availability_first: bool,
    /// Whether a resource that runs on only one node runs here; none until the controller has said.
    pub(super) is_holder: Option<bool>,
    /// It presumes nothing before this time, because it has only just become able to hear.
    pub(super) listen_until_ns: u64,
    /// A new daemon waits for a usable link until then; 0 once it has met its peer or has presumed.
    pub(super) link_wait_end_ns: Option<u64>,
    /// None of its links is usable.
    is_deaf: bool,
    /// The nodes outside the view whose first heartbeat is awaited, and until when.
    restarted: (u64, u64),
    /// The other node's incarnation whose gates are closed for good.
    ended: Option<u64>,
    /// The first epoch of a recovery.
    recovery_epoch: Option<u64>,
    /// The number of recoveries that it knew of when it became the survivor.
    known_recoveries: Option<u64>,
    /// It has taken over from a silent peer, and holds on until the two are in one view again.
    has_presumed: bool,
    /// The survivor that the installed view's lease rests on.
    installed: Option<u8>,
    /// The survivor outside the installed view that denies it a lease.
    outside: Option<u8>,
}

impl Membership {
    /// The member whose vote alone carries the installed view, also if that is by the tie-breaking vote.
    pub const fn survivor(&self) -> Option<u8> {
        self.survivor.installed
    }

    /// The sole survivor that denies the installed view its quorum.
    pub const fn survivor_outside(&self) -> Option<u8> {
        self.survivor.outside
    }

    /// Whether a node outside the installed view was the sole survivor when it was last heard.
    pub fn has_lost_survivor(&self) -> bool {
        self.survivors() & !self.installed.view.members != 0
    }

    /// The nodes that this one hears, or that another member of the installed view says it hears.
    pub fn heard_by_members(&self) -> u64 {
        let members = bits(self.installed.view.members & self.hears).filter_map(|slot| self.row(slot));
        members.fold(self.hears | self.restarted(), |set, row| set | row.heard)
    }

    /// Whether this node serves although its silent peer may do the same.
    pub const fn has_presumed_peer_down(&self) -> bool {
        self.survivor.has_presumed && self.survivor.installed.is_some()
    }

    /// Whether the installed view's lease waits for what was promised to absent nodes. For a holder that presumes, the wait would
    /// be an outage and protect nothing: a peer that lives presumes too.
    pub fn waits_for_promises(&self) -> bool {
        !self.has_presumed_peer_down() || self.is_idle()
    }

    /// The previous daemon has left running a resource that runs on only one node.
    pub fn resume_serving(&mut self) {
        self.survivor.is_holder = Some(true);
        self.say_whether_serving();
    }

    fn is_idle(&self) -> bool {
        self.survivor.is_holder == Some(false) && self.own_row().holds == 0
    }

    /// Whether this node is the sole survivor, and not merely by presumption.
    pub fn is_proven_survivor(&self) -> bool {
        self.own_row().is_survivor() && !self.survivor.has_presumed
    }

    pub(super) fn partner(&self) -> Option<u8> {
        self.quorum.voters().partner_of(self.config.own)
    }

    /// An incarnation of a peer has closed its gates for good.
    pub(super) fn peer_ended(&mut self, slot: u8, incarnation: u64) {
        self.pause_wait.cancel(slot);
        if !self.leaving && self.partner() == Some(slot) && self.lives[usize::from(slot)] == incarnation {
            self.survivor.ended = Some(incarnation);
            self.report_outlived();
        }
    }

    /// An administrator has confirmed that every node outside `members` is off.
    pub(super) fn recover(&mut self, members: u64) {
        let others = self.survivors() & members & !(1 << self.config.own);
        let hears_absent = self.heard_by_members() & !members != 0;
        if members == self.installed.view.members && others == 0 && !hears_absent && !self.leaving {
            let skipped = if self.mutation == Mutation::RecoveryInPlace { 1 } else { RECOVERY_EPOCHS };
            let epoch = self.free_epoch().saturating_add(skipped);
            (self.survivor.recovery_epoch, self.survivor.known_recoveries) = (Some(epoch), None);
            self.quorum.confirm_absent(members);
            self.change(|row| row.floor = epoch);
        }
    }

    /// This node has recovered, so the peer's silence may have been its own fault. A node that serves goes on: on a direct cable the
    /// carrier also returns when the peer boots.
    pub(super) fn listen(&mut self, now_ns: u64) {
        if self.survivor.has_presumed && self.is_idle() && self.mutation != Mutation::PresumedAtOnce {
            // It has nothing to keep, so the peer's gate is to stay open when they meet.
            self.front = 0;
        } else if now_ns >= self.survivor.listen_until_ns {
            return;
        }
        self.survivor.listen_until_ns =
            self.survivor.listen_until_ns.max(now_ns + LISTEN_NS + self.config.interval_ns);
    }

    /// A link has gone up or down. A new daemon's wait for its peer counts from the first usable link, because attaching XDP resets
    /// many NICs. That is bounded, because a direct cable stays dead while the peer is off.
    pub(super) fn link_changed(&mut self, is_up: bool, is_deaf: bool, now_ns: u64) {
        if is_up {
            self.listen(now_ns);
        }
        let survivor = &mut self.survivor;
        let end_ns = *survivor.link_wait_end_ns.get_or_insert(now_ns + FIRST_LINK_WAIT_NS);
        if std::mem::replace(&mut survivor.is_deaf, is_deaf) && !is_deaf && now_ns < end_ns {
            survivor.listen_until_ns = now_ns + PEER_WAIT_NS;
        }
    }

    /// The earliest time at which this node presumes its peer down.
    pub(super) fn presume_from_ns(&self) -> u64 {
        let waits = self.survivor.is_deaf && self.mutation != Mutation::PresumedAtOnce;
        self.survivor.listen_until_ns.max(self.survivor.link_wait_end_ns.filter(|_| waits).unwrap_or(0))
    }

    /// A peer that was heard has proved a new incarnation. The gap until its first heartbeat is no silence.
    pub(super) fn await_incarnation(&mut self, slot: u8, now_ns: u64) {
        let was_heard = self.lives[usize::from(slot)] != 0 && self.hears >> slot & 1 == 1;
        // A member would take the quorum along, and this node would stop its resources.
        if !was_heard || self.installed.view.has(slot) {
            return;
        }
        let until_ns = now_ns + FIRST_BEAT_INTERVALS * self.config.interval_ns;
        self.survivor.restarted = (self.restarted() | 1 << slot, until_ns);
        if self.partner() == Some(slot) && !self.survivor.has_presumed {
            self.survivor.listen_until_ns = self.survivor.listen_until_ns.max(until_ns);
        }
    }

    const fn restarted(&self) -> u64 {
        if self.looked_ns < self.survivor.restarted.1 { self.survivor.restarted.0 } else { 0 }
    }

    /// Brings the own row and the quorum rule up to date.
    pub(super) fn look_at_survivors(&mut self, now_ns: u64) {
        let partner = self.partner();
        let presumes = |slot: u8| self.hears >> slot & 1 == 0 || self.survivor.has_presumed;
        let Survivor { store, ended, recovery_epoch, is_availability_first, .. } = self.survivor;
        let is_current = store.is_current || self.mutation == Mutation::StaleSurvives;
        let has_outlived = is_current && ended.is_some() && partner.is_some();
        let is_proven =
            recovery_epoch.is_some() || (store.is_sole || has_outlived) && self.store_votes_here();
        // The latest recovery ranks highest, and a presumption lowest.
        let rank = if is_proven { 1 + store.recovered_s / RANK_SECONDS } else { 0 };
        let may_presume = is_availability_first && now_ns >= self.presume_from_ns();
        let has_presumed = may_presume && !is_proven && partner.is_some_and(presumes);
        if may_presume {
            self.survivor.link_wait_end_ns = Some(0);
        }
        let known = self.survivor.known_recoveries.unwrap_or(self.own_row().floor / RECOVERY_EPOCHS);
        self.survivor.known_recoveries = is_proven.then_some(known);
        let stays = !self.is_outranked(rank) && !self.was_removed();
        self.survivor.has_presumed = has_presumed && stays;
        self.look_at_recovery(is_proven && stays);
        let recovery = self.recovery;
        self.change(|row| row.set_survivor(((is_proven || has_presumed) && stays).then_some(rank), recovery));
        let awaited = self.awaited_survivor().map_or(0, |slot| 1 << slot);
        let is_heeded = self.mutation != Mutation::SurvivorUnheeded;
        let known = if is_heeded { self.survivors() & self.hears | awaited } else { 0 };
        self.quorum.set_survivors(self.survivors(), known);
        self.say_whether_serving();
    }

    /// Of two nodes that lose each other, the one that serves keeps the others. A node that was left out does not count, though
    /// its resources may run on: it would win the members back while they fence it.
    fn say_whether_serving(&mut self) {
        let is_told: bool = self.mutation != Mutation::ServingUntold;
        let serves: bool = self.survivor.is_holder == Some(true) && self.is_quorate() && is_told;
        let bit: u64 = if serves { Row::RUNS_RESOURCES } else { 0 };
        self.change_quietly(|row| row.holds = row.holds & !Row::RUNS_RESOURCES | bit);
    }

    /// Whether a survivor of a higher rank is heard whose node configuration differs, so that no common view settles it.
    fn is_outranked(&self, rank: u64) -> bool {
        let own = self.own_row();
        let mut others = bits(self.hears & self.survivors()).filter_map(|slot| self.row(slot));
        others.any(|row| !row.fits(&own) && (row.survivor_rank(), own.slot) > (rank, row.slot))
    }

    /// Whether a peer has recovered the cluster since, and changed its voters. That change has ended the peer's own role.
    fn was_removed(&self) -> bool {
        let Some(known) = self.survivor.known_recoveries else { return false };
        let own = self.own_row();
        bits(self.hears).filter_map(|slot| self.row(slot)).any(|row| {
            !row.is_survivor()
                && row.electorate() != own.electorate()
                && row.installed.epoch / RECOVERY_EPOCHS > known
        })
    }

    /// Whether the store's role is of the nodes and votes that are in force.
    pub(super) fn store_votes_here(&self) -> bool {
        let voters = self.quorum.voters();
        let votes = bits(voters.everybody).map(|slot| (slot, voters.votes[usize::from(slot)]));
        self.survivor.store.electorate == Electorate::new(votes).digest()
    }

    /// Whether the choice drops one of two voters, and the other has yet to say that it survives.
    pub(super) fn expects_survivor(&self) -> bool {
        let partner = |slot: u8| self.quorum.voters().partner_of(slot);
        let mut partners = bits(self.installed.view.members & !self.choice).filter_map(partner);
        partners.any(|slot| (self.choice & !self.survivors()) >> slot & 1 == 1)
    }

    pub(super) fn survivors(&self) -> u64 {
        // A removed node that is added again gives way: see `was_removed`.
        let counts = |row: &Row| {
            self.quorum.voters().everybody >> row.slot & 1 != 0
                || row.floor / RECOVERY_EPOCHS >= self.installed.view.epoch / RECOVERY_EPOCHS
        };
        self.rows
            .iter()
            .flatten()
            .filter(|row| row.is_survivor() && counts(row))
            .fold(0, |set, row| set | 1 << row.slot)
    }

    /// Whether the installed view has to be replaced by one of the same members, to count votes anew.
    pub(super) fn is_ballot_outdated(&self) -> bool {
        let view = self.installed.view;
        let recovers = |row: &Row| row.is_survivor() && row.floor > view.epoch.saturating_add(1);
        view == self.announced.view
            && (self.quorum.survivor_among(view.members) != self.survivor.installed
                || self.quorum.survivor_outside(view.members) != self.survivor.outside
                || self.is_tie_outdated()
                || bits(view.members).filter_map(|slot| self.row(slot)).any(recovers))
    }

    /// The epoch for a view that this node proposes. Two nodes that each presume the other down never use the same one, so
    /// exactly one of them was in front when they meet.
    pub(super) fn unshared_epoch(&self, epoch: u64) -> u64 {
        let partner = self.partner().filter(|_| self.survivor.has_presumed);
        let is_theirs = partner.is_some_and(|slot| epoch.is_multiple_of(2) == (slot < self.config.own));
        epoch.saturating_add(is_theirs.into())
    }

    /// A view is being installed.
    pub(super) fn install_survivor(&mut self, view: &View) {
        self.survivor.installed = self.quorum.survivor_among(view.members);
        self.survivor.outside = self.quorum.survivor_outside(view.members);
        if let Some(slot) = self.partner().filter(|slot| view.has(*slot)) {
            let life = self.announced_lives[usize::from(slot)];
            self.survivor.ended = self.survivor.ended.filter(|ended| *ended == life);
            (self.survivor.has_presumed, self.survivor.listen_until_ns) = (false, 0);
            self.survivor.link_wait_end_ns = Some(0);
        }
    }

    /// What the store has to know of the view that was just installed.
    pub(super) fn report_survival(&mut self) {
        let view = self.installed.view;
        self.report_outlived();
        if self.survivor.recovery_epoch.is_some_and(|epoch| view.epoch >= epoch) {
            self.outputs.push_back(Output::Recovered { view });
            self.survivor.recovery_epoch.take_if(|_| self.survivor.installed.is_none());
        }
    }

    fn report_outlived(&mut self) {
        let view = self.installed.view;
        if let Some(slot) = self.partner().filter(|_| self.survivor.ended.is_some() && view.is_some()) {
            self.outputs.push_back(Output::Outlived { slot, view });
        }
    }

    /// How votes count under a view that rests on one node, or that stands back for a survivor: then no vote counts.
    pub(super) fn survivor_ballot(&self, view: &View) -> Option<Ballot> {
        let Survivor { installed, outside, .. } = self.survivor;
        let mut votes = [0; NODES_MAX];
        installed.into_iter().for_each(|slot| votes[usize::from(slot)] = 1);
        let applies = *view == self.installed.view && installed.or(outside).is_some();
        applies.then(|| Ballot::majority(&votes)).or_else(|| self.tie_ballot())
    }
}
