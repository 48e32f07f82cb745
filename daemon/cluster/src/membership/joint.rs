//! How nodes, votes and rule change while the cluster runs: by joint quorum.
//!
//! The idea in a minute. A node that starts with another list of nodes, other votes or another rule goes on under the
//! *outgoing* electorate, the one that is in force, and says that it is ready for the *incoming* one. Once every node of that
//! runs it, the members of the view go over: they agree on a *joint* view, in which a quorum is a majority of the outgoing
//! electorate and one of the incoming. Each notes on disk that it has parted with the outgoing one. Once majorities of both
//! have, and 1.25 of the longest lease is over, the change is done, and newcomers get in.
//!
//! | stage | views are of | a lease needs a majority of |
//! |---|---|---|
//! | ready | the outgoing electorate | that one |
//! | joint | both | each of the two |
//! | done | the incoming one | that one |
//!
//! A view's id says which of them it is of ([`joint_id`]), and every node that installs it counts by that, so the stages need
//! not change at one instant. Who has parted never goes back; who crashes before that is on its disk may.
//!
//! Claim: a quorum of votes under one view, and one under another that may be served at the same time, have a node in common.
//! Then the lease cannot split (`docs/design/lease.md`). Say E goes out and F comes in.
//!
//! * *E and joint, joint and F:* a joint quorum is a majority of either.
//! * *E and F:* F counts for nobody before a majority of E has parted with E, which each said when its last grant under E had
//!   been made, and 1.25 of the longest lease has passed since. A majority of E has one of these nodes.
//! * *Joint and what comes after F:* the same with F in the place of E: who has parted with F grants under no joint view of E
//!   and F.
//! * *Two changes of E at once,* for files that differ: each is done only once a majority of E has parted with E for it. The two
//!   majorities have a node in common, and that one parts once.
//!
//! Where a [single node](VoterOverlap::SingleNode) stays, the joint view has only that node, and counts as the views before it did.
//! The node is in every majority of E and of F, so the claim holds.
//!
//! It rests on ids that are never used for two configurations: whoever changes one raises its version.
//!
//! Deliberately not here: a first electorate, which nobody was quorate before: that is [`super::electorate`]'s matter, as is the
//! record on disk.

use ringbeat_common::lease::Ballot;
use ringbeat_common::siphash::siphash24;
use ringbeat_common::view::View;

use super::choice::bits;
use super::electorate::Electorate;
use super::{Membership, NodeConfig, Output, Row, VoterOverlap};
use crate::mutation::Mutation;
use crate::quorum::{self, Quorum, Rule, Said, Standing, Voters};

/// What is in force until a change is done.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outgoing {
    /// Its config version, as views name it.
    pub config_version: u64,
    /// Its nodes.
    pub nodes: Vec<NodeConfig>,
    /// Its rule.
    pub rule: Rule,
    /// The record says that this node has parted with it.
    pub has_parted: bool,
}

/// How far a change is on this node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The outgoing electorate alone counts.
    Ready,
    /// Both count.
    Joint,
}

/// A change, for who asks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Underway {
    /// How far it is.
    pub stage: Stage,
    /// Ready: nodes of the incoming electorate that are not heard to run it. Joint: those that have not parted with the
    /// outgoing one yet.
    pub awaited: u64,
    /// See [`VoterOverlap::allows_change`].
    pub can_begin: bool,
}

/// What a view of both electorates has in the place of a config version.
pub fn joint_id(outgoing: u32, incoming: u32) -> u32 {
    (siphash24([0, 7], &[outgoing.into(), incoming.into()]) as u32).max(1)
}

/// A change that this node has begun with.
#[derive(Clone, Debug)]
pub(super) struct Change {
    stage: Stage,
    outgoing: Voters,
    incoming: Voters,
    overlap: VoterOverlap,
    /// The config versions of views: before, meanwhile, and after.
    ids: [u32; 3],
    /// What rows say of the electorate until it is done.
    word: u64,
    /// It is on disk that this node has parted with the outgoing electorate.
    has_parted: bool,
    /// Who has said so.
    parted: u64,
    /// From when on the incoming electorate counts alone.
    done_at_ns: Option<u64>,
}

impl Change {
    pub(super) fn new(before: &Outgoing, incoming: Voters, after: u32) -> Self {
        let votes = || before.nodes.iter().map(|node| (node.slot, node.votes));
        let id = before.config_version as u32;
        Self {
            stage: if before.has_parted { Stage::Joint } else { Stage::Ready },
            outgoing: Voters::new(votes()),
            incoming,
            overlap: VoterOverlap::between(&Voters::new(votes()), &incoming),
            ids: [id, joint_id(id, after), after],
            // It is in force, so it is confirmed.
            word: Electorate::new(votes()).under(&before.rule).digest() | 1,
            has_parted: before.has_parted,
            parted: 0,
            done_at_ns: None,
        }
    }

    /// The config version that the own row says.
    pub(super) const fn config(&self) -> u32 {
        match self.stage {
            Stage::Ready => self.ids[0],
            Stage::Joint => self.ids[1],
        }
    }

    /// What it says of the electorate.
    pub(super) const fn word(&self) -> u64 {
        self.word
    }

    /// What it says of the change.
    pub(super) const fn incoming(&self) -> u64 {
        self.ids[2] as u64 | (self.has_parted as u64) << 32
    }

    pub(super) const fn timeout(&self) -> Option<u64> {
        self.done_at_ns
    }

    const fn keeps_single_node(&self) -> bool {
        matches!(self.overlap, VoterOverlap::SingleNode { .. })
    }

    fn is_joint_quorum(&self, slots: u64) -> bool {
        if self.keeps_single_node() {
            return slots & self.outgoing.everybody & self.incoming.everybody != 0;
        }
        self.outgoing.is_majority(slots) && self.incoming.is_majority(slots)
    }
}

impl Membership {
    /// The change of nodes, votes or rule that is under way.
    pub fn underway(&self) -> Option<Underway> {
        let change = self.underway.as_ref()?;
        Some(Underway {
            stage: change.stage,
            awaited: match change.stage {
                Stage::Ready => self.awaited(change),
                Stage::Joint => change.incoming.everybody & !change.parted,
            },
            can_begin: self.can_begin(change),
        })
    }

    /// Whether some node may count by the joint quorum. Others may have installed a joint view that this node has only announced.
    pub(super) fn has_change_begun(&self) -> bool {
        let Some(&Change { ids: [_, joint, _], .. }) = self.underway.as_ref() else { return false };
        let mut rows = bits(self.company).filter_map(|slot| self.row(slot));
        self.announced.view.config() == joint || rows.any(|row| row.config == joint)
    }

    /// Whether the other members have a joint quorum only with this node. A joint quorum knows no sole survivor.
    pub fn is_needed_by_joint_quorum(&self) -> bool {
        let members = self.installed.view.members & self.company;
        let others = members & !(1 << self.config.own);
        let needs_own = |change: &Change| change.is_joint_quorum(members) && !change.is_joint_quorum(others);
        others != 0 && self.has_change_begun() && self.underway.as_ref().is_some_and(needs_own)
    }

    /// Whether this node is one of two voters, and the other one is a member that it hears.
    pub fn is_with_partner(&self) -> bool {
        self.partner().is_some_and(|slot| (self.installed.view.members & self.company) >> slot & 1 == 1)
    }

    fn can_begin(&self, change: &Change) -> bool {
        let is_survivor = self.is_proven_survivor() || self.mutation == Mutation::HalfShrinks;
        change.overlap.allows_change(is_survivor || change.stage == Stage::Joint)
    }

    /// How votes are counted under a view that this node may install.
    pub fn ballot(&self, view: &View) -> Ballot {
        if let Some(ballot) = self.survivor_ballot(view) {
            return ballot;
        }
        match &self.underway {
            Some(change) if view.config() == change.ids[0] => Ballot::majority(&change.outgoing.votes),
            Some(change) if view.config() == change.ids[1] && change.keeps_single_node() => {
                Ballot::majority(&change.outgoing.votes)
            }
            Some(change) if view.config() == change.ids[1] && self.mutation != Mutation::NeverJoint => {
                Ballot::joint(&change.outgoing.votes, &change.incoming.votes)
            }
            Some(change) => Ballot::majority(&change.incoming.votes),
            None => Ballot::majority(&self.quorum.voters().votes),
        }
    }

    /// Whether this node could install a view of this config version.
    pub(super) fn may_run(&self, config: u32) -> bool {
        let is_next = |change: &Change| change.stage == Stage::Ready && config == change.ids[1];
        config == self.own_row().config || self.underway.as_ref().is_some_and(is_next)
    }

    /// The config version of a view that this node would propose now.
    pub(super) fn target(&self) -> u32 {
        let own = self.own_row().config;
        match &self.underway {
            Some(change) if change.stage == Stage::Ready && self.goes_over(change) => change.ids[1],
            _ => own,
        }
    }

    /// Whether a view of this config version is a joint one in which these have no quorum: they get nothing to hold.
    pub(super) fn lacks_joint_quorum(&self, config: u32, members: u64) -> bool {
        self.underway.as_ref().is_some_and(|change| {
            config == change.ids[1]
                && !change.is_joint_quorum(members)
                && self.mutation != Mutation::NeverJoint
        })
    }

    /// Whether it is time for the joint view: every node of the incoming electorate runs it, and all is quiet. What has begun
    /// goes on, as long as nobody has lost a quorum by it; and who has gone over does not come back.
    fn goes_over(&self, change: &Change) -> bool {
        let [before, joint, after] = change.ids;
        let rows = || bits(self.choice).map(|slot| self.row(slot));
        if rows().flatten().any(|row| row.config == joint) {
            return true;
        }
        let is_able =
            rows().all(|row| row.is_some_and(|row| (row.config, row.incoming()) == (before, after)));
        if !is_able || !self.can_begin(change) || !change.is_joint_quorum(self.choice) {
            return false;
        }
        let (announced, installed) = (self.announced.view, self.installed.view);
        let is_quiet = installed == announced
            && installed.members == self.choice
            && bits(self.choice).all(|slot| self.row(slot).is_some_and(|row| row.installed == installed));
        announced.config() == joint || is_quiet && self.is_quorate() && self.awaited(change) == 0
    }

    /// Whether a peer that runs the incoming configuration is no reason to follow it yet. With the same voters it may only have
    /// started with the new file, and this node would leave better company that has not reloaded.
    pub(super) fn stays_ready(&self, peer: &Row) -> bool {
        self.underway.as_ref().is_some_and(|change| {
            change.stage == Stage::Ready
                && peer.electorate() == self.own_row().electorate()
                && self.choice >> peer.slot & 1 == 0
                && self.choice & self.awaited(change) != 0
        })
    }

    /// Nodes of the incoming electorate that are not heard to run it.
    fn awaited(&self, change: &Change) -> u64 {
        let runs = |slot: &u8| {
            let row = self.row(*slot).filter(|_| self.company >> slot & 1 != 0);
            row.is_some_and(|row| [row.config, row.incoming()].contains(&change.ids[2]))
        };
        bits(change.incoming.everybody & !(1 << self.config.own))
            .filter(|slot| !runs(slot))
            .fold(0, |set, slot| set | 1 << slot)
    }

    /// This node installs a view: whether it goes over to both electorates by that.
    pub(super) fn step(&mut self, view: &View) {
        let Some(change) = &mut self.underway else { return };
        if view.config() != change.ids[1] {
            return;
        }
        change.stage = Stage::Joint;
        self.join();
    }

    /// Counts by both from here on, and parts with the outgoing electorate.
    pub(super) fn join(&mut self) {
        let Some(change) = &self.underway else { return };
        if !change.keeps_single_node() && self.mutation != Mutation::NeverJoint {
            self.quorum.join(change.incoming);
        }
        if !change.has_parted {
            self.outputs.push_back(Output::Parted);
        }
        let (config, incoming) = (change.config(), change.incoming());
        self.change(|row| (row.config, row.incoming) = (config, incoming));
    }

    /// It is on disk that this node has parted.
    pub(super) fn parted(&mut self) {
        let Some(change) = self.underway.as_mut().filter(|change| change.stage == Stage::Joint) else {
            return;
        };
        change.has_parted = true;
        let incoming = change.incoming();
        self.change(|row| row.incoming = incoming);
    }

    /// Whether enough nodes have parted, and long enough ago.
    pub(super) fn look_at_change(&mut self, now_ns: u64) {
        let Some(change) = self.underway.as_mut().filter(|change| change.stage == Stage::Joint) else {
            return;
        };
        let (promised_ns, [_, joint, after]) = (self.config.promised_ns, change.ids);
        let parted = self.rows.iter().flatten().filter(|row| {
            let is_kept = row.has_parted() || self.mutation == Mutation::PartedEarly;
            // Newcomers have nothing to part with.
            row.config == joint && is_kept || row.config == after
        });
        // A disk does not forget.
        change.parted |= parted.fold(0, |set, row| set | 1 << row.slot);
        if change.done_at_ns.is_none() && change.is_joint_quorum(change.parted) {
            let wait_ns = if self.mutation == Mutation::PartedEarly { 0 } else { promised_ns };
            change.done_at_ns = Some(now_ns.saturating_add(wait_ns));
        }
        if change.done_at_ns.is_some_and(|at_ns| now_ns >= at_ns) {
            self.confirm(now_ns);
        }
    }

    /// The incoming electorate counts alone from here on.
    pub(super) fn finish(&mut self, now_ns: u64) {
        let Some(change) = self.underway.take() else { return };
        let voters = change.incoming;
        let before = *self.quorum.own();
        let config = quorum::Config {
            own: self.config.own,
            voters,
            rule: self.config.rule.clone(),
            // What was expected before may have been more.
            tracked: 0,
        };
        let expected = config.rule.expected(&voters);
        let keeps_lease = change.keeps_single_node()
            && self.installed.view.config() == change.ids[1]
            && self.is_quorate()
            && self.quorum.verdict().majority;
        self.quorum = Quorum::mutated(config, self.mutation);
        if keeps_lease {
            self.quorum.keep_quorum(before.epoch);
        }
        let standing = Standing { expected, ..before.standing };
        self.quorum.take_over(Said { standing, ..before }, now_ns);
        self.everybody = voters.everybody;
        self.witnesses = super::witnesses(&self.config.nodes);
        self.choice_is_old = true;
        let after = change.ids[2];
        self.change(|row| (row.config, row.incoming) = (after, 0));
        self.switch_terms();
        let own = self.own_row().electorate();
        let others: Vec<_> = self.rows.iter().flatten().copied().collect();
        for row in others.iter().filter(|row| row.slot != self.config.own && row.electorate() == own) {
            self.quorum.handle(quorum::Input::Said { slot: row.slot, said: row.said() }, now_ns);
        }
    }
}
