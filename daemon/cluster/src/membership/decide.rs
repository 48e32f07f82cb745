//! What follows from what is known: the choice, the proposal, the announcement, the installation.
//!
//! Deliberately not here: how it becomes known; that is [`super::exchange`].

use ringbeat_common::limits::{GATES_MAX, NODES_MAX};
use ringbeat_common::view::View;

use super::choice::{Known, bits};
use super::row::Row;
use super::{Announcement, Membership, NOBODY, Output, Owners};
use crate::limits::{CEILING_AHEAD, NEWCOMER_WAIT_NS, SLOWER_PEER_WAIT_NS};
use crate::mutation::Mutation;
use crate::quorum;

impl Membership {
    /// Everything that follows from what is known now.
    pub(super) fn decide(&mut self, now_ns: u64) {
        self.choice_is_old |=
            self.newcomers_wait_ns.is_some_and(|end_ns| (self.looked_ns..=now_ns).contains(&end_ns));
        // Most messages bring nothing new, and the search is the dearest thing that this machine does.
        let choice =
            if std::mem::take(&mut self.choice_is_old) { self.best_group(now_ns) } else { self.choice };
        if choice != self.choice {
            self.yields = 0;
        }
        let is_stuck = self.yielded && now_ns >= self.again_ns();
        if choice != self.choice || is_stuck {
            (self.choice, self.choice_since_ns, self.yielded) = (choice, now_ns, false);
        }
        if now_ns >= self.config.quiet_until_ns && self.is_confirmed() {
            self.propose(now_ns);
            self.follow(now_ns);
            if let Some(announcement) = self.take_deferred(now_ns) {
                self.announce(announcement);
            }
        }
        self.install(now_ns);
        self.looked_ns = now_ns;
    }

    /// A node that joins meets the members one after the other. Its votes must not expel one that it has yet to meet.
    fn best_group(&mut self, now_ns: u64) -> u64 {
        let (voters, rule) = (self.quorum.voters(), self.quorum.rule());
        let known = Known { rows: &self.rows, over: self.over(), voters, rule };
        let choice: u64 = known.group_of(self.config.own);
        let newcomers: u64 = known.displacing_newcomers(choice);
        if newcomers == 0 || self.mutation == Mutation::NewcomerDisplaces {
            self.newcomers_wait_ns = None;
            return choice;
        }
        if now_ns >= *self.newcomers_wait_ns.get_or_insert(now_ns + NEWCOMER_WAIT_NS) {
            return choice;
        }
        Known { over: known.over | newcomers, ..known }.group_of(self.config.own)
    }

    /// Slots of which only the row of a life is known that is over.
    fn over(&self) -> u64 {
        let over = self.rows.iter().flatten().filter(|row| {
            (row.incarnation >> 32) < u64::from(self.latest[usize::from(row.slot)])
                && self.hears >> row.slot & 1 == 0
        });
        over.fold(0, |set, row| set | 1 << row.slot)
    }

    /// Whether what this node has announced is what it chooses, for the lives that are there now.
    fn stands(&self) -> bool {
        let view = self.announced.view;
        // What a daemon before this one announced, and nobody has told the owners of, cannot be said, so not installed.
        let is_lost = self.owners_partial && self.installed.view != view;
        view.is_some()
            && !is_lost
            && view.members == self.choice
            && bits(view.members).all(|slot| {
                let at = usize::from(slot);
                self.announced_lives[at] == self.lives[at]
            })
    }

    /// The least epoch that every member of the choice may announce.
    pub(super) fn free_epoch(&self) -> u64 {
        let rows = self.rows.iter().flatten();
        let rows = rows.map(|row| row.floor.max(row.installed.epoch.saturating_add(1)));
        let announced =
            self.heard_of.iter().flatten().map(|announced| announced.view.epoch.saturating_add(1));
        rows.chain(announced).max().unwrap_or(1)
    }

    fn propose(&mut self, now_ns: u64) {
        let is_lowest = self.choice.trailing_zeros() == u32::from(self.config.own);
        if !is_lowest || self.leaving || self.yielded {
            return;
        }
        if now_ns < self.may_propose_ns() && self.choice != self.everybody && self.is_waiting() {
            return;
        }
        if self.waits_for_company()
            || self.awaits_slower_peer(now_ns)
            || self.awaits_restart(self.choice, now_ns)
            || self.awaits_pause(self.choice, now_ns)
        {
            return;
        }
        // Left out by nodes that are heard: that may be news on their way.
        let lonely = self.choice == 1 << self.config.own;
        if lonely && self.own_row().heard != self.choice && now_ns < self.yield_ns() {
            return;
        }
        // Others do not hear a node that this one hears: a death is seen by one after the other, and in a moment all agree.
        let doubtful = self.own_row().heard & !self.choice;
        let doubtful =
            bits(doubtful).any(|slot| self.row(slot).is_some_and(|row| row.hears(self.config.own)));
        if (doubtful || !lonely && self.expects_survivor()) && now_ns < self.settle_ns() {
            return;
        }
        let mine = self.announced.view;
        let others = bits(self.choice).filter_map(|slot| self.heard_of[usize::from(slot)]);
        let overtaken =
            others.filter(|other| other.view.epoch >= mine.epoch && other.view != mine).count() > 0;
        let installed = self.installed.view;
        // Whoever has announced it stands right above it. A daemon that was replaced before there was any view goes on in the
        // same life, above all that the one before had reserved, and can never announce what was meant for that one.
        let out_of_reach = installed != mine
            && bits(mine.members)
                .any(|slot| self.row(slot).is_some_and(|row| row.floor > mine.epoch.saturating_add(1)));
        let is_lost = installed == mine && self.lost.is_due(installed, now_ns);
        let config = self.target();
        let is_current = self.stands() && mine.config() == config && !self.is_ballot_outdated();
        if is_current && !overtaken && !out_of_reach && !self.owners_change() && !is_lost {
            return;
        }
        let epoch = self.unshared_epoch(self.free_epoch());
        // Somebody has named the last one that there is: rather no view than one id for two.
        if epoch <= mine.epoch {
            return;
        }
        if epoch > self.ceiling {
            self.wish(epoch);
            return;
        }
        let row = self.own_row();
        let own = if self.mutation == Mutation::ProposerUnnamed { 0 } else { self.config.own };
        let view = View::new(epoch, own, self.choice, row.lease_us, config.into());
        let is_short = self.lacks_joint_quorum(config, self.choice);
        let owners = if is_short { [NOBODY; GATES_MAX] } else { self.assign(self.choice) };
        if self.defers(Announcement { view, owners }, now_ns) {
            return;
        }
        if is_lost {
            self.lost.agreed_anew(installed, now_ns);
        }
        self.announce(Announcement { view, owners });
    }

    /// Whether this node would leave its view for a minority, only because a peer has yet to miss the same node. A timeout ends
    /// at different times on each node. Even a brief split drops the prepared takeover, makes the lost node's resources wait
    /// as after an outage of the whole network, and is fatal to DLM. The wait ends once that peer moves on.
    /// A peer in a graceful restart cannot move on before that ends, and its kernel keeps the lease of the view up meanwhile.
    fn awaits_slower_peer(&self, now_ns: u64) -> bool {
        let (view, heard) = (self.installed.view, self.own_row().heard);
        let is_slower = |row: &Row| {
            // A daemon may exit for its restart before it has reported the view that it installed last.
            let is_unreported = row.installed < view && self.slow_peers(now_ns) >> row.slot & 1 == 1;
            (row.installed == view || is_unreported)
                && row.hears(self.config.own)
                && row.heard & view.members & !heard != 0
        };
        let wait_ns: u64 = SLOWER_PEER_WAIT_NS.max(self.ring_check.blip_timeout_ns / 4);
        let is_early: bool =
            now_ns < self.choice_since_ns + wait_ns && self.mutation != Mutation::SlowerPeerUnawaited;
        let awaited = if is_early {
            heard
        } else if self.mutation == Mutation::RestartUnawaited {
            0
        } else {
            heard & self.slow_peers(now_ns)
        };
        !self.quorum.voters().is_majority(self.choice)
            && bits(awaited & view.members & !self.choice).filter_map(|slot| self.row(slot)).any(is_slower)
    }

    /// Whether a daemon that has just started may still hear of nodes that it should not leave out.
    fn is_waiting(&self) -> bool {
        let view = self.installed.view;
        // A single node that has added a second one would lose its lease in a view without it.
        let awaits_newcomer = self.quorum.is_quorum_kept();
        awaits_newcomer || !view.is_some() || bits(view.members).any(|slot| self.row(slot).is_none())
    }

    /// Whether a member of the view that this daemon has taken over is heard, and has said nothing to it yet: its daemon is being
    /// replaced as well, or stands still. It is waited for like any mute one, for a view without it could close the gates here.
    fn waits_for_company(&self) -> bool {
        let view = self.installed.view;
        self.config.adopted.is_some_and(|adopted| adopted.installed.view == view)
            && bits(view.members & self.company).any(|slot| self.row(slot).is_none())
    }

    /// Whether a view that all members have installed leaves something to be done about its owners.
    fn owners_change(&self) -> bool {
        let view = self.installed.view;
        let settled = view == self.announced.view
            && bits(view.members).all(|slot| self.row(slot).is_some_and(|row| row.installed == view));
        settled && self.assign(view.members) != self.installed.owners
    }

    /// Whether a view of these may give resources to its members. They are held by a lease, and that rests on a majority of all
    /// votes, whatever the rule is: without one, they could only be taken over by fencing. While the quorum device is asked,
    /// those who have a majority go on.
    fn may_own(&self, members: u64) -> bool {
        let is_installed = members == self.installed.view.members && !self.quorum.is_quorum_kept();
        let verdict = if is_installed { *self.quorum.verdict() } else { self.quorum.would_say(members) };
        let allows = verdict.quorate || verdict.is_open();
        allows && (verdict.majority || self.mutation == Mutation::OwnersByAnyQuorum)
    }

    /// Who owns what among these: the holder stays; else the lowest id that is able.
    fn assign(&self, members: u64) -> Owners {
        let mut owners = [NOBODY; GATES_MAX];
        if !self.may_own(members) {
            return owners;
        }
        for (resource, config) in self.resources().iter().enumerate().take(GATES_MAX) {
            let rows = || bits(members).filter_map(|slot| self.row(slot));
            let has = |row: &Row, set: u64| self.translate(row.config, set) >> resource & 1 != 0;
            let able = |row: &&Row| has(row, row.able) && self.witnesses >> row.slot & 1 == 0;
            let lowest = rows().find(able);
            let holders = rows().filter(able).filter(|row| has(row, row.holds));
            let holder = holders.max_by_key(|row| row.installed);
            let owner = if config.failback { lowest } else { holder.or(lowest) };
            owners[resource] = owner.map_or(NOBODY, |row| row.slot);
        }
        owners
    }

    /// Announces what others have announced, if it is what this node chooses; after a while, if it only names it.
    fn follow(&mut self, now_ns: u64) {
        if self.leaving {
            return;
        }
        let yields = now_ns >= self.yield_ns() && !self.is_settled();
        let own = self.own_row();
        let heard = bits(own.heard & !(1 << self.config.own));
        let fits = |announced: &Announcement| {
            let view = &announced.view;
            view.has(self.config.own)
                && *view > self.announced.view
                && view.epoch >= own.floor
                && view.lease_us() == own.lease_us
                && self.may_run(view.config())
                && (view.members == self.choice || yields || self.mutation == Mutation::FollowAnything)
        };
        let best = heard.filter_map(|slot| self.heard_of[usize::from(slot)]).filter(fits);
        let Some(best) = best.max_by_key(|announced| announced.view) else { return };
        if best.view.epoch > self.ceiling {
            self.wish(best.view.epoch);
            return;
        }
        if self.awaits_restart(best.view.members, now_ns)
            || self.awaits_pause(best.view.members, now_ns)
            || self.defers(best, now_ns)
        {
            return;
        }
        self.announce(best);
        self.yielded = best.view.members != self.choice;
        self.yields += u32::from(self.yielded);
    }

    fn announce(&mut self, announcement: Announcement) {
        self.exclusion.end();
        self.announced = announcement;
        self.announced_front = self.front;
        self.owners_partial = false;
        self.announced_lives = [0; NODES_MAX];
        for slot in bits(announcement.view.members) {
            self.announced_lives[usize::from(slot)] = self.lives[usize::from(slot)];
        }
        let owned = self.owned(&announcement);
        self.outputs.push_back(Output::Announce { view: announcement.view, owned });
        let floor = announcement.view.epoch.saturating_add(1);
        self.change(|row| row.floor = floor);
    }

    /// Installs what is announced, once every member has, in the life that is accepted now.
    fn install(&mut self, now_ns: u64) {
        let view = self.announced.view;
        // What was released is released for this life.
        if self.leaving || !view.is_some() || view <= self.installed.view {
            return;
        }
        let all = bits(view.members & !(1 << self.config.own)).all(|slot| {
            let at = usize::from(slot);
            // Two proposals of one id can be only where a disk was rolled back or copied; then not even the owners agree.
            self.heard_of[at].is_some_and(|announced| {
                announced.view == view && (self.owners_partial || announced.owners == self.announced.owners)
            })
        });
        if !all && self.mutation != Mutation::InstallEarly {
            return;
        }
        self.installed = self.announced;
        let keeps = self.was_in_front(view.members) && !self.may_have_missed_view(&view);
        self.step(&view);
        self.install_survivor(&view);
        self.install_tie(&view);
        if self.ballot(&view).has_quorum(view.members) {
            self.front = view.epoch;
        }
        let owned = self.owned(&self.installed);
        self.quorum.handle(quorum::Input::View { epoch: view.epoch, members: view.members }, now_ns);
        let standing = self.quorum.own().standing;
        self.change_quietly(|row| {
            row.installed = view;
            row.holds = owned | row.holds & Row::RUNS_RESOURCES;
            row.set_standing(standing);
        });
        self.outputs.push_back(Output::Install { installed: self.installed, owned, keeps });
        self.report_survival();
    }

    /// Whether no member had installed a later view with a majority than this node, when they announced the present one. What
    /// they say of it cannot change between that and the installation, which is the only thing that changes it.
    fn was_in_front(&self, members: u64) -> bool {
        let mut others = bits(members & !(1 << self.config.own));
        others.all(|slot| self.fronts[usize::from(slot)] <= self.announced_front)
            || self.mutation == Mutation::AlwaysInFront
    }

    /// Whether the absent nodes and the members that have lost their pins could have been a majority without this node. No
    /// lease of theirs is left, but they may have promoted another primary.
    fn may_have_missed_view(&self, view: &View) -> bool {
        let is_informed = |slot: &u8| *slot == self.config.own || self.fronts[usize::from(*slot)] != 0;
        let informed: u64 = bits(view.members).filter(is_informed).fold(0, |all, slot| all | 1 << slot);
        let ballot = self.ballot(view);
        self.announced_front != 0
            && ballot.has_quorum(view.members)
            && ballot.has_quorum(!informed)
            && !matches!(self.mutation, Mutation::BootedInFront | Mutation::ContinuityAssumed)
    }

    /// Whether the choice is installed.
    pub(super) fn is_settled(&self) -> bool {
        self.stands() && self.installed.view == self.announced.view
    }

    /// Asks for epochs well ahead of need.
    pub(super) fn reserve(&mut self) {
        let least = self.free_epoch();
        if self.ceiling < least.saturating_add(CEILING_AHEAD / 2) {
            self.wish(least);
        }
    }

    fn wish(&mut self, epoch: u64) {
        if self.wished < epoch.saturating_add(CEILING_AHEAD / 2) {
            self.wished = epoch.saturating_add(CEILING_AHEAD);
            self.outputs.push_back(Output::Reserve { ceiling: self.wished });
        }
    }
}
