//! The tie-breaking vote of two nodes: the node that has it keeps quorum and its lease when its peer falls silent.
//!
//! At most one node has the vote, and it follows the node that serves. A node that does not want it says in its row that it
//! *yields*. A node that wants it stops yielding, and takes the vote once its peer has seen that and still yields. The vote is on
//! no disk, and ends with the incarnation. `docs/design/survivor.md` has the argument.

use ringbeat_common::lease::Ballot;
use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::view::View;

use super::joint::Stage;
use super::{Membership, Output, Row};
use crate::mutation::Mutation;
use crate::quorum::Voters;

/// The controller's use for the vote.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TieDemand {
    /// No resource runs on this node.
    #[default]
    Idle,
    /// A resource runs on this node, if only an instance of a clone.
    Active,
    /// Each node decides by itself whether it continues: with `availability_first`, or if it may fence without quorum.
    Disabled,
}

/// What a row says of the vote. The default is what older releases say: they neither give nor take it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TieStanding {
    /// The node runs something that the vote would keep running.
    pub is_active: bool,
    /// It has the vote.
    pub has_vote: bool,
    /// It neither has nor asks for the vote, and has no lease without its peer's grant.
    pub yields: bool,
}

impl TieStanding {
    /// Its bits in the last word of a row.
    pub(super) const MASK: u64 = 0b111 << 61;

    pub(super) const fn to_word(self) -> u64 {
        (self.is_active as u64) << 61 | (self.has_vote as u64) << 62 | (self.yields as u64) << 63
    }

    pub(super) const fn from_word(word: u64) -> Self {
        Self { is_active: word >> 61 & 1 != 0, has_vote: word >> 62 & 1 != 0, yields: word >> 63 != 0 }
    }
}

/// This node's part in the vote.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct TieVote {
    /// No other resource manager relies on this quorum.
    is_allowed: bool,
    pub(super) demand: TieDemand,
    is_held: bool,
    /// The lease table counts this node's vote alone in a view of both nodes.
    is_counted: bool,
    /// The installed view has quorum only by the vote.
    is_decisive: bool,
    /// See [`Input::Granted`](super::Input::Granted).
    pub(super) granted: View,
}

/// How much a node has to lose. The vote goes to the node with the higher stake.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Stake {
    Nothing,
    CloneInstances,
    /// An `[[address]]`, or a resource that runs on only one node.
    SingleResources,
}

impl Stake {
    const fn of(is_active: bool, row: &Row) -> Self {
        match (is_active, row.holds) {
            (false, _) => Self::Nothing,
            (true, 0) => Self::CloneInstances,
            (true, _) => Self::SingleResources,
        }
    }
}

impl Membership {
    /// Sets whether this node may have or give the vote. Call it before each input.
    pub const fn allow_tie_vote(&mut self, is_allowed: bool) {
        self.tie.is_allowed = is_allowed;
    }

    /// After a graceful restart: the lease table counts this node's vote alone, so the previous daemon did not yield.
    pub fn resume_tie_vote(&mut self) {
        self.tie.is_held = self.mutation != Mutation::TieVoteForgotten;
        self.tie.is_counted = true;
    }

    /// The member of the installed view that would continue without the other one, or does.
    pub fn tie_breaker(&self) -> Option<u8> {
        let peer = self.peer_in_view().filter(|row| row.tie.has_vote).map(|row| row.slot);
        self.can_break_tie().then_some(self.config.own).or(peer)
    }

    /// Whether this node has quorum only by the vote. Its peer may be running.
    pub const fn is_breaking_tie(&self) -> bool {
        self.tie.is_decisive && self.survivor().is_some()
    }

    /// Whether [`Input::Granted`](super::Input::Granted) would be news.
    pub fn awaits_grant(&self) -> bool {
        self.tie.granted != self.installed.view && self.peer_in_view().is_some()
    }

    /// Takes, keeps or gives the vote, and brings the own row, the quorum rule and the lease table up to date.
    pub(super) fn look_at_tie(&mut self) {
        let (own, peer) = (self.own_row(), self.peer_in_view());
        let applies = self.has_tie_rule();
        let is_active = applies && (own.holds != 0 || self.tie.demand == TieDemand::Active);
        let stake = Stake::of(is_active, &own);
        // Older releases say only whether they hold anything.
        let peer_stake =
            peer.map_or(Stake::Nothing, |peer| Stake::of(peer.tie.is_active || peer.holds != 0, &peer));

        // Only a false confirmation that this node is off leaves its peer with a claim of its own.
        let is_overruled = self.survivors() & self.hears & !(1 << own.slot) != 0
            || peer.is_some_and(|peer| peer.tie.has_vote);
        let follows = self.mutation != Mutation::TieVoteStays;
        if !applies || is_overruled || peer_stake > stake && follows {
            self.tie.is_held = false;
        }

        // Between equal stakes the vote stays where it is, or else goes to the lower id.
        let is_first = self.partner().is_some_and(|slot| own.slot < slot);
        let wants = is_active && !is_overruled && (stake > peer_stake || stake == peer_stake && is_first);
        let rests_on_peer =
            own.tie.yields || self.tie.granted == self.installed.view && self.tie.granted.is_some();
        let rests_on_peer = rests_on_peer || self.mutation == Mutation::TieVoteYieldedEarly;
        let yields = applies && rests_on_peer && !self.tie.is_held && !wants && !own.is_survivor();
        self.change(|row| row.tie.yields = yields);

        self.tie.is_held |= wants && self.may_take_tie_vote(peer.as_ref());
        let has_vote = self.can_break_tie();
        self.change_quietly(|row| (row.tie.is_active, row.tie.has_vote) = (is_active, has_vote));
        self.quorum.set_tie_vote(has_vote);

        // A view that is about to be replaced is left as it is, because a recount would undo a withheld grant.
        if peer.is_some() && has_vote != self.tie.is_counted && self.is_settled() {
            (self.tie.is_counted, self.tie.granted) = (has_vote, View::NONE);
            self.outputs.push_back(Output::Recount);
        }
    }

    /// Whether the peer cannot have the vote, and cannot become the sole survivor while this incarnation runs.
    fn may_take_tie_vote(&self, peer: Option<&Row>) -> bool {
        let is_given = peer.is_some_and(|peer| {
            let has_seen_claim = self.is_known_to(peer.slot) || self.mutation == Mutation::TieVoteUnconfirmed;
            peer.tie.yields && has_seen_claim || self.mutation == Mutation::TieVoteSeized
        });
        let is_current = self.survivor.store.is_current && self.store_votes_here();
        // The node's other settings already follow the incoming rule.
        let keeps_rule = self.config.rule == *self.quorum.rule();
        is_current && keeps_rule && (is_given || self.is_proven_survivor())
    }

    /// Whether these are two nodes with equal votes, and no option says how they decide a tie.
    fn has_tie_rule(&self) -> bool {
        let (voters, rule) = (self.quorum.voters(), self.quorum.rule());
        let stays = || {
            let incoming = Voters::new(self.config.nodes.iter().map(|node| (node.slot, node.votes)));
            (&incoming, &self.config.rule) == (voters, rule)
        };
        self.tie.is_allowed
            && self.tie.demand != TieDemand::Disabled
            && !self.survivor.is_availability_first
            && voters.everybody.count_ones() == 2
            && self.partner().is_some()
            && rule.is_plain_majority()
            && self.quorum.own().standing.expected == voters.all()
            && (!self.is_joint() || stays())
    }

    fn is_joint(&self) -> bool {
        self.underway().is_some_and(|change| change.stage == Stage::Joint)
    }

    /// A joint quorum needs both nodes.
    fn can_break_tie(&self) -> bool {
        self.tie.is_held && !self.is_joint()
    }

    /// The row of the other one of two nodes, if both have installed the same view.
    fn peer_in_view(&self) -> Option<Row> {
        let view = self.installed.view;
        let row = self.partner().filter(|slot| view.has(*slot)).and_then(|slot| self.row(slot))?;
        (row.installed == view).then_some(*row)
    }

    /// A view is being installed.
    pub(super) fn install_tie(&mut self, view: &View) {
        self.tie.is_counted = self.tie_ballot().is_some();
        self.tie.is_decisive = self.quorum.rests_on_tie_vote(view.members);
    }

    /// Whether the vote has become decisive for the installed view, or is so no more.
    pub(super) fn is_tie_outdated(&self) -> bool {
        self.tie.is_decisive != self.quorum.rests_on_tie_vote(self.installed.view.members)
    }

    /// The node that has the vote needs no grant, so its gates stay open when the peer falls silent.
    pub(super) fn tie_ballot(&self) -> Option<Ballot> {
        let mut votes = [0; NODES_MAX];
        votes[usize::from(self.config.own)] = 1;
        (self.can_break_tie() && self.mutation != Mutation::TieVoteUncounted)
            .then(|| Ballot::majority(&votes))
    }
}
