//! Views: who is in, agreed on by all who are in, and who owns what under that.
//!
//! The idea in a minute. Every node tells all others its row: whom it hears, what it has installed, what it holds. From
//! the rows each makes the same [`choice`]. The lowest id of the chosen group proposes a view: a fresh id, the members,
//! the owner of each resource. It *announces* it, which means: stops granting to everybody outside, closes the gates of
//! what the view gives to others, and only then says so. Every member whose own choice is the same announces it too.
//! Whoever has the announcements of all members *installs*.
//!
//! * A view's id is never used again, and a node announces only rising ones, over restarts too: epochs are used up to
//!   a ceiling that is on disk ahead of need.
//! * A choice that is not agreed on in [`YIELD_INTERVALS`] yields to the highest announced view that names this node. A
//!   node that all others leave out stands alone.
//! * Nothing waits for a timer when all goes well: a death needs one message in each direction.
//!
//! DEVIATION from the first design, which let any node without agreement stand alone after three intervals: one that
//! still has company keeps its installed view. It costs nothing while its grants last, and leaving it would drop the
//! lease of a holder for a hiccup of somebody's main loop.
//!
//! Deliberately not here: the lease itself (`ringbeat_common::lease`), deadlines and damping (the kernel's and the
//! detector's, which this machine knows as its own row only), and an order of messages: that is the [ring's](crate::srp),
//! which forms in the views that are installed here, and tells when it does not turn.

pub mod choice;
mod company;
mod config;
mod decide;
pub mod electorate;
pub mod envelope;
mod exchange;
mod exclusion;
mod interface;
mod invariants;
pub mod joint;
mod lost;
pub mod message;
mod overlap;
mod pause_wait;
mod peers;
mod recovery;
mod reload;
mod restart_wait;
mod ring_check;
pub mod row;
mod rows;
mod survivor;
#[cfg(test)]
mod tests;
mod tie;

use std::collections::VecDeque;

use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::view::View;

#[cfg(test)]
use self::choice::bits;
use self::config::witnesses;
pub use self::config::{Adopted, Config, NodeConfig, ResourceConfig, Timing};
use self::electorate::{Confirmation, Electorate};
use self::exclusion::Exclusion;
pub use self::interface::{Input, Output};
use self::joint::Change;
use self::lost::LostRing;
pub use self::message::{Announcement, NOBODY, Owners};
pub use self::overlap::VoterOverlap;
use self::pause_wait::PauseWait;
use self::peers::{Burst, Peer};
pub use self::recovery::RecoveryMark;
pub use self::reload::{ReloadError, ViewTerms};
use self::restart_wait::RestartWait;
use self::ring_check::RingCheck;
use self::row::Row;
use self::rows::Rows;
pub use self::survivor::StoreRole;
use self::survivor::Survivor;
use self::tie::TieVote;
pub use self::tie::{TieDemand, TieStanding};
use crate::limits::{
    SETTLE_INTERVALS, START_WAIT_INTERVALS, START_WAIT_MAX_NS, START_WAIT_MIN_NS, YIELD_INTERVALS, YIELDS_MAX,
};
use crate::mutation::Mutation;
use crate::quorum::{self, Quorum, Said, Voters};

/// The state machine. See the module, and the crate for the driver's contract.
#[derive(Clone, Debug)]
pub struct Membership {
    config: Config,
    quorum: Quorum,
    witnesses: u64,
    everybody: u64,
    rows: Rows,
    /// The accepted lives.
    lives: [u64; NODES_MAX],
    /// The counter of the latest life that any row is of.
    latest: [u32; NODES_MAX],
    /// What each peer has announced last, in the life that is accepted now.
    heard_of: Vec<Option<Announcement>>,
    /// The epoch of the last view with a majority that each peer had installed when it announced that.
    fronts: [u64; NODES_MAX],
    /// The same of this node, now, and when it announced what it has announced last.
    front: u64,
    announced_front: u64,
    announced: Announcement,
    installed: Announcement,
    /// The lives of the members that the announced view is of; 0 for one that is not known yet.
    announced_lives: [u64; NODES_MAX],
    ceiling: u64,
    wished: u64,
    choice: u64,
    /// Whether something has changed that the choice depends on.
    choice_is_old: bool,
    choice_since_ns: u64,
    /// While joining nodes would displace a member: the time from which they may.
    newcomers_wait_ns: Option<u64>,
    /// A hand-over brings the own share of the owners only; the members know the rest, and nobody is told this part.
    owners_partial: bool,
    /// Whether the announced view was not the choice, but yielded to.
    yielded: bool,
    /// How often that was so since the choice has changed.
    yields: u32,
    leaving: bool,
    /// When something is to be sent next.
    send_at_ns: u64,
    /// When all are told, news or not.
    gossip_ns: u64,
    looked_ns: u64,
    /// When it is this node's turn to tell its news, if there are any.
    turn_ns: Option<u64>,
    /// What each peer has been told, and has shown to know.
    peers: Vec<Peer>,
    /// The number of the own row since when everybody has to have it, and to show it.
    news: u64,
    /// How often news went out at once of late.
    burst: Burst,
    /// Whom the detector hears, this node included.
    hears: u64,
    /// Those of them whose messages come, too.
    company: u64,
    /// Slots that have spoken since they are company.
    fresh: u64,
    /// When each peer said something last, or was heard or accepted anew.
    said_ns: [u64; NODES_MAX],
    /// Slots that are in a graceful restart.
    restarting: u64,
    /// Those whose restart has just ended, and the time by which they have missed a node that was lost during it.
    restarted: (u64, u64),
    restart_wait: RestartWait,
    pause_wait: PauseWait,
    /// Since when the next view would have an epoch that is not on disk.
    starved_since_ns: Option<u64>,
    told_differs: u64,
    exclusion: Exclusion,
    lost: LostRing,
    ring_check: RingCheck,
    survivor: Survivor,
    tie: TieVote,
    recovery: RecoveryMark,
    confirmation: Confirmation,
    /// Until it is done, the electorate before it is in force.
    underway: Option<Change>,
    /// Of the outgoing configuration. They outlast the change, to translate its last views and rows.
    terms: Option<ViewTerms>,
    mutation: Mutation,
    outputs: VecDeque<Output>,
}

impl Membership {
    /// A machine that knows nobody yet, or goes on where another stopped.
    pub fn new(config: Config) -> Self {
        Self::mutated(config, Mutation::None)
    }

    /// A machine without one of its clauses, for the tests of the tests.
    #[doc(hidden)]
    pub fn mutated(config: Config, mutation: Mutation) -> Self {
        Self::with_terms(config, None, mutation)
    }

    /// A machine that starts during a change; `terms` are those of `config.outgoing`.
    pub fn with_terms(config: Config, terms: Option<ViewTerms>, mutation: Mutation) -> Self {
        let votes = || config.nodes.iter().map(|node| (node.slot, node.votes));
        let (incoming, electorate) = (Voters::new(votes()), Electorate::new(votes()).under(&config.rule));
        let version = config.config_version as u32;
        let has_parted = config.outgoing.as_ref().is_some_and(|before| before.has_parted);
        let change = config.outgoing.as_ref().map(|before| Change::new(before, incoming, version));
        let in_force =
            config.outgoing.as_ref().map_or((&config.nodes, &config.rule), |it| (&it.nodes, &it.rule));
        let voters = Voters::new(in_force.0.iter().map(|node| (node.slot, node.votes)));
        let (rule, tracked) = (in_force.1.clone(), config.tracked);
        let quorum = Quorum::mutated(quorum::Config { own: config.own, voters, rule, tracked }, mutation);
        let witnesses = witnesses(&config.nodes) | witnesses(in_force.0);
        let confirmation = Confirmation::new(&electorate, config.standing);
        let own = Row {
            electorate: change.as_ref().map_or(confirmation.word(), Change::word),
            incoming: change.as_ref().map_or(0, Change::incoming),
            heeds_steps_back: true,
            slot: config.own,
            incarnation: config.incarnation,
            // A daemon that goes on in the same life does not know the numbers of the one before; its clock is later.
            number: config.started_ns.max(1),
            heard: 1 << config.own,
            config: change.as_ref().map_or(version, Change::config),
            lease_us: terms.as_ref().map_or(config.lease_us, |terms| terms.lease_us),
            floor: if mutation == Mutation::CeilingForgotten {
                1
            } else {
                config.ceiling.max(config.announced_floor).saturating_add(1)
            },
            quorum: quorum.own().standing.to_word(),
            ..Row::default()
        };
        let mut rows = Rows::new();
        rows.put(own, config.started_ns);
        let mut lives = [0; NODES_MAX];
        lives[usize::from(config.own)] = config.incarnation;
        let mut machine = Self {
            witnesses,
            // Nobody here knows where those are that are taken out.
            everybody: incoming.everybody,
            rows,
            lives,
            latest: [0; NODES_MAX],
            heard_of: vec![None; NODES_MAX],
            fronts: [0; NODES_MAX],
            front: config.front,
            announced_front: config.front,
            announced: Announcement::NONE,
            installed: Announcement::NONE,
            announced_lives: [0; NODES_MAX],
            ceiling: config.ceiling,
            wished: config.ceiling,
            choice: 0,
            choice_is_old: true,
            newcomers_wait_ns: None,
            choice_since_ns: config.started_ns,
            owners_partial: false,
            yielded: false,
            yields: 0,
            leaving: false,
            send_at_ns: config.started_ns,
            gossip_ns: config.started_ns,
            looked_ns: config.started_ns,
            turn_ns: None,
            peers: vec![Peer::NEW; NODES_MAX],
            news: own.number,
            burst: Burst::default(),
            hears: 1 << config.own,
            company: 1 << config.own,
            fresh: 0,
            said_ns: [config.started_ns; NODES_MAX],
            restarting: 0,
            restarted: (0, 0),
            restart_wait: RestartWait::default(),
            pause_wait: PauseWait::default(),
            starved_since_ns: None,
            told_differs: 0,
            exclusion: Exclusion::NEW,
            lost: LostRing::default(),
            ring_check: RingCheck::NEW,
            survivor: Survivor::default(),
            tie: TieVote::default(),
            recovery: RecoveryMark::default(),
            confirmation,
            underway: change,
            terms,
            quorum,
            mutation,
            outputs: VecDeque::new(),
            config,
        };
        if has_parted {
            machine.join();
        }
        machine.take_over();
        machine.look_around(machine.config.started_ns);
        machine
    }

    fn take_over(&mut self) {
        let Some(adopted) = self.config.adopted else { return };
        self.installed = adopted.installed;
        self.owners_partial = true;
        self.announced_lives[usize::from(self.config.own)] = self.config.incarnation;
        self.announced = Announcement { view: adopted.announced, ..Announcement::NONE };
        if adopted.announced == adopted.installed.view {
            self.announced = adopted.installed;
        }
        // An installed view was one of a confirmed electorate: if it is not the one before, nor both, it is this one.
        let config = adopted.installed.view.config();
        if self.underway.is_none() || config == self.config.config_version as u32 {
            self.confirm(self.config.started_ns);
        }
        self.step(&adopted.installed.view);
        // Nobody has spoken yet, and nobody has to: all of them know this life.
        self.hears |= adopted.heard;
        self.company = self.hears;
        let owned = adopted.installed.owned_by(self.config.own);
        let View { epoch, members, .. } = adopted.installed.view;
        let standing = adopted.standing.unwrap_or(self.quorum.own().standing);
        self.quorum.take_over(Said { epoch, members, standing }, self.config.started_ns);
        let standing = self.quorum.own().standing.to_word();
        let number = self.config.started_ns;
        self.change(|row| {
            // Numbers of the daemon before are not known; its clock is.
            row.number = number;
            row.floor = adopted.announced.epoch + 1;
            row.installed = adopted.installed.view;
            row.holds = owned;
            // What it serves it can serve, until the shell has looked.
            row.able = owned;
            row.quorum = standing;
        });
    }

    /// Takes one input.
    pub fn handle(&mut self, input: Input, now_ns: u64) {
        self.after_pause(now_ns);
        self.excuse_restarts(now_ns);
        match input {
            Input::Restarting { peers } => self.set_restarting(peers, now_ns),
            Input::Row { heard } => self.hears(heard, now_ns),
            Input::Able { resources } => {
                let witness = self.witnesses >> self.config.own & 1 != 0;
                self.change(|row| row.able = if witness { 0 } else { resources });
            }
            Input::RingLost { view } => {
                self.lost.lost(view, now_ns);
                self.ring_check.begin(view.members & !(1 << self.config.own), now_ns);
            }
            Input::CheckRing { peers } => self.ring_check.begin(peers & !(1 << self.config.own), now_ns),
            Input::RingAnswered { slot } => self.ring_check.answered(slot),
            Input::Ended { slot, incarnation } => self.peer_ended(slot, incarnation),
            Input::Store(role) => self.survivor.store = role,
            Input::Stored(role, recovery, may_presume) => {
                (self.survivor.store, self.recovery) = (role, recovery);
                self.survivor.is_availability_first = may_presume;
                self.survivor.link_wait_end_ns = may_presume.then_some(0);
            }
            Input::AvailabilityFirst(is_on) => self.survivor.is_availability_first = is_on,
            Input::Holder(is_holder) => self.survivor.is_holder = Some(is_holder),
            Input::TieDemand(demand) => self.tie.demand = demand,
            Input::Granted { view } => self.tie.granted = view,
            Input::OwnLink(is_up, is_deaf) => self.link_changed(is_up, is_deaf, now_ns),
            Input::Listen => self.listen(now_ns),
            Input::Recover { members } => self.recover(members),
            Input::CancelWait { members } => self.quorum.confirm_absent(members),
            Input::Renew { view } => self.lost.renew(view),
            Input::Leaving => self.leaving = true,
            Input::Left { slot } => self.quorum.handle(quorum::Input::Left { slot }, now_ns),
            Input::Device { epoch, votes } => {
                self.quorum.handle(quorum::Input::Device { epoch, votes }, now_ns);
            }
            Input::Accepted { slot, incarnation } => self.accepted(slot, incarnation, now_ns),
            Input::Message { from, incarnation, bytes } => self.message(from, incarnation, &bytes, now_ns),
            Input::Messages(messages) => {
                for (from, incarnation, bytes) in messages {
                    self.message(from, incarnation, &bytes, now_ns);
                }
            }
            Input::Reserved { ceiling } => self.ceiling = self.ceiling.max(ceiling),
            Input::Parted => self.parted(),
            Input::Timeout => {}
        }
        // After every input, because `next_timeout` omits the deadlines that an input has passed.
        self.quorum.handle(quorum::Input::Timeout, now_ns);
        self.look_at_electorate(now_ns);
        self.check_ring(now_ns);
        self.look_around(now_ns);
        self.look_at_survivors(now_ns);
        self.look_at_tie();
        self.decide(now_ns);
        self.tell_quorum();
        self.send(now_ns);
        self.check_invariants();
    }

    /// The next output, until there is none.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When `Input::Timeout` is wanted.
    pub fn next_timeout(&self) -> Option<u64> {
        let mut next = self.send_at_ns;
        let times = [
            self.config.quiet_until_ns,
            self.may_propose_ns(),
            self.settle_ns(),
            self.yield_ns(),
            self.again_ns(),
            self.presume_from_ns(),
        ];
        let times = times.into_iter().chain(self.lost.again_ns()).chain(self.quorum.next_timeout());
        let times = times.chain(self.ring_check.next_timeout()).chain(self.newcomers_wait_ns);
        let times = times.chain(self.exclusion.next_timeout()).chain(self.pause_wait.timeouts());
        let change = self.underway.as_ref().and_then(Change::timeout);
        for at in times.chain(self.company_timeouts()).chain(self.confirmation.timeout()).chain(change) {
            if at > self.looked_ns {
                next = next.min(at);
            }
        }
        Some(next)
    }

    /// The installed view and its owners.
    pub const fn installed(&self) -> &Announcement {
        &self.installed
    }

    /// The view announced last.
    pub const fn announced(&self) -> View {
        self.announced.view
    }

    /// The members that this node would choose now.
    pub const fn choice(&self) -> u64 {
        self.choice
    }

    /// Whether the installed view is quorate.
    pub const fn is_quorate(&self) -> bool {
        self.quorum.verdict().quorate
    }

    /// The rule, and what it says of the installed view.
    pub const fn quorum(&self) -> &Quorum {
        &self.quorum
    }

    /// What the quorum has to tell, to the shell and to the others.
    fn tell_quorum(&mut self) {
        while let Some(output) = self.quorum.poll_output() {
            self.outputs.push_back(match output {
                quorum::Output::Judged(verdict) => Output::Judged(verdict),
                quorum::Output::Track { expected } => Output::Track { expected },
            });
        }
        let standing = self.quorum.own().standing;
        self.change(|row| row.set_standing(standing));
    }

    /// What was known of a slot counts no more; whether anything was.
    fn forget(&mut self, slot: u8, now_ns: u64) -> bool {
        self.quorum.handle(quorum::Input::Said { slot, said: Said::default() }, now_ns);
        self.rows.forget(slot)
    }

    /// The newest row of a node.
    pub fn row(&self, slot: u8) -> Option<&Row> {
        self.rows.get(usize::from(slot))?.as_ref()
    }

    fn own_row(&self) -> Row {
        self.rows[usize::from(self.config.own)].unwrap_or_default()
    }

    /// The number of the own row.
    fn number(&self) -> u64 {
        self.row(self.config.own).map_or(0, |row| row.number)
    }

    /// Changes the own row, and everybody has to know.
    fn change(&mut self, change: impl FnOnce(&mut Row)) {
        if self.change_quietly(change) {
            self.news = self.number();
        }
    }

    /// Changes the own row; whether it did. It is told soon, and who misses it asks.
    fn change_quietly(&mut self, change: impl FnOnce(&mut Row)) -> bool {
        let before = self.own_row();
        let mut row = before;
        change(&mut row);
        let is_changed = row != before;
        if is_changed {
            row.number = row.number.max(before.number) + 1;
            self.rows.put(row, self.looked_ns);
            self.choice_is_old |= !row.weighs_like(&before);
        }
        is_changed
    }

    fn accepted(&mut self, slot: u8, incarnation: u64, now_ns: u64) {
        let at = usize::from(slot);
        if at >= NODES_MAX || slot == self.config.own || self.lives[at] == incarnation {
            return;
        }
        self.await_incarnation(slot, now_ns);
        self.pause_wait.cancel(slot);
        self.lives[at] = incarnation;
        self.latest[at] = (incarnation >> 32) as u32;
        self.choice_is_old = true;
        self.said_ns[at] = now_ns;
        self.heard_of[at] = None;
        self.confirmation.forget(slot);
        if self.announced_lives[at] == 0 {
            self.announced_lives[at] = incarnation;
        }
        self.told_differs &= !(1 << slot);
        if self.rows[at].is_some_and(|row| row.incarnation != incarnation) {
            self.forget(slot, now_ns);
        }
        self.peers[at] = Peer::NEW;
    }

    fn may_propose_ns(&self) -> u64 {
        let wait_ns = START_WAIT_INTERVALS * self.config.interval_ns;
        let from_ns = self.confirmation.since_ns.unwrap_or(self.config.started_ns);
        from_ns + wait_ns.clamp(START_WAIT_MIN_NS, START_WAIT_MAX_NS)
    }

    fn settle_ns(&self) -> u64 {
        self.choice_since_ns + SETTLE_INTERVALS * self.config.interval_ns
    }

    fn yield_ns(&self) -> u64 {
        self.choice_since_ns + YIELD_INTERVALS * self.config.interval_ns
    }

    /// When the own choice counts again after this node has yielded. One that was installed may have lost a member since, or
    /// leave somebody out; it is disturbed less and less often, in case the others will never choose the same.
    fn again_ns(&self) -> u64 {
        let is_installed = self.installed.view == self.announced.view;
        let doublings = if is_installed { self.yields.saturating_sub(1).min(YIELDS_MAX) } else { 0 };
        self.choice_since_ns + (self.config.timing.consensus_ns << doublings)
    }
}
