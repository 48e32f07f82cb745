//! The cluster's state: one versioned value that all nodes hold, as a pure machine.
//!
//! The idea in a minute. A change names the version that it was made from. The [ring](crate::srp) gives all changes
//! of a view one order; each member takes those that were made from the last one, has them on its disk, and says so.
//! Once a majority of votes has a change on disk it is *committed*, and whoever proposed it is told. When a view
//! begins all members tell how far they have come; what has come the furthest wins, those who lack it get it, and all
//! of them store it anew under the new view before they go on. This is Paxos in the form of Viewstamped Replication:
//! the view's id is the ballot.
//!
//! Sources: "Viewstamped Replication Revisited" (Liskov, Cowling, 2012); "Paxos Made Simple" (Lamport, 2001).
//!
//! # The rule
//!
//! * **Place.** The view that ordered a change and its number there are its version. What a view takes over from
//!   before stands at its index 0. A store's place is the last that it has taken; places are ordered by view, then
//!   index.
//! * **Vote.** A store has its node's votes in one electorate, or none: a new one has none, nor one that was lost,
//!   nor one of another electorate.
//! * **Tell.** When a view begins each member tells its place and whether its store has a vote. From then on it takes
//!   nothing that was meant for another view. Nothing gets a place in a transitional configuration: members may see
//!   different messages there.
//! * **Merge.** Once all members have told, the greatest place wins, and those who have something else get it. All
//!   store it anew, at index 0 of this view. Changes that were not committed win or are lost, the same everywhere.
//!   * *By a majority:* the stores that have a vote are a majority of all votes. Only their places count. All members
//!     get a vote.
//!   * *By all:* all voters are here, as at the first start and after a change of the electorate. No store has a vote
//!     until every voter has what won on its disk, at the place that it had; only then is it stored anew. It is
//!     refused if stores that are gone or came back empty may alone have had something ([`Short::Lost`]), and if
//!     stores are of two clusters ([`Short::Strangers`]).
//! * **Safe.** A change has its place only once all members have received it. The claim below does not need that; but else a node that
//!   is cut off, and has not noticed yet, would store its own change, and bring it about hours after its author has given it up.
//! * **Commit.** A place is committed once stores that have a vote, a majority of all votes, hold it or a later one
//!   of the same view. Only then is anybody told of it. It holds from its place in the view's order of messages on, which is the
//!   same for all members. Whoever replaces all of the value may have the view end right behind it
//!   (`failover::Input::Renew`). Nodes, votes and the rule of quorum change with views, by
//!   [`joint`](crate::membership::joint).
//! * **Two nodes** with equal votes have no majority but both. Once the other's life is known to be over, one goes on
//!   alone if it is *abreast*: in its present life it was in a view with the other, both stores had a vote, and
//!   neither decided alone. Its store then says that it is *sole*. It decides alone, over restarts too, until the
//!   other one has a vote again.
//! * **Recovery.** An administrator's confirmation that all absent nodes are off makes a store sole among any number of
//!   nodes, until a majority has a vote again. Changes that only the absent nodes had are given up: in a merge the
//!   latest recovery wins before the greatest place. A majority commits nothing without that store until its disk says
//!   that it is sole no more.
//!
//! # Why it holds
//!
//! Claim: *a change that was committed is in every later state,* so there is never a second line of changes. Let x be
//! committed at place p, of view V.
//!
//! **What the views promise.** A life announces rising views only, and the next one of a node that kept its folder
//! goes on above them. A ring begins once the present lives of all its members have announced it, and have thereby
//! left all lower ones.
//!
//! **Lemma: each store that has or had a vote, and whose place is p or greater, has x.** In V all members take the
//! same changes in the same order from the same start, for what is delivered in a regular configuration is the
//! beginning of one order. Let W > V be the first view for which it fails. W took something over by a majority K of
//! voting stores; a majority Q had x on disk. Some node m is in both. m acknowledged x in V, and takes nothing of V
//! once it has told in W: so it had x when it told, at place p or greater. So what won in W stood at p or greater, in
//! a view before W, and had x. If W took over by all, each node of Q that has its store will do for m, and there is
//! one, or the merge was refused.
//!
//! * *Whoever tells more than it has on disk* does no harm. What it tells was ordered in that view, and the lemma
//!   holds for it.
//! * *What wins is stored anew under the new view,* and only that counts. Else: x is on one node of five, y, of a
//!   later view, on another; a third view takes x over and has it on three; a fourth, of the other two and one of
//!   these, would find y greater.
//! * *A store that was lost* has no vote until a majority K without it has told. So a node n that lost x has it again
//!   when it votes again, for K has another node m of Q, or the same is true of m. The new life of n may come into
//!   views below those of its former one, but never with m in them: m is above.
//! * *The node that gives the others what they lack dies:* the view ends, and the next one merges anew. Nobody had
//!   stored anything.
//! * *A member that stored, and never heard that it was enough,* tells its place in the next view all the same.
//! * *A minority with newer changes* that nobody was told of: they win if it comes back before a majority has gone
//!   on, for then their place is greater; afterwards they are lost. Whoever proposed one is told nothing until one or
//!   the other is committed, and a change that is sent again comes about once, for it names the version that it was
//!   made from.
//! * *Another electorate.* Stores have no vote in the new one, E', so the first view that goes on has all voters of
//!   E', and nothing is committed in it before all of them have given up their vote in the old one, E, on disk. The
//!   nodes of E that have no vote in E' are no quorum of E, or the change never begins. So one of E' had x. If the
//!   cluster goes back to E, the stores that kept their vote in it are no majority.
//! * *Two nodes.* If A is abreast, and lives, B has not gone on without it: that takes the end of A's life. So A has
//!   all that was committed, and after B's end nobody else can commit. B's next life is not abreast, and its store is
//!   not sole. It becomes abreast only in a view with A, and only after A's disk says that A is not sole any more. So
//!   at no time can both go on alone.
//!
//! # Outside the claim
//!
//! * A store that was rolled back, by a backup or a snapshot, says that it has a vote, and has forgotten what it
//!   acknowledged. Nobody can tell: those who know that it had more have the change themselves, and bring it into the
//!   merge. With them gone it is lost.
//! * A store that is kept while the reserved epochs beside it are lost: the driver has to take its vote away,
//!   [`Record::without_vote`], and to reserve epochs from its place on.
//! * Fencing that says that it has succeeded, and has not. Disks that lose what they said was durable.
//! * Nodes that change faster than the state does. Before the next change of the electorate the state has to be
//!   settled under the present one; else those who have it may all be taken out, and those who are left cannot know.
//!   Of two nodes, one that is taken out has to be off, and must not be the one that went on alone. Stores must not
//!   be lost meanwhile.
//!
//! Deliberately not here: the disk, which the driver owns (one write at a time, tried again until it succeeds); what
//! the value means, and whether it is valid; clocks and timers, for this machine waits for the ring and the disk
//! only. Rules that make fewer votes a quorum (last man standing, a quorum device) do not count: the state is changed
//! by a majority of the configured votes, or not at all.

mod arrival;
mod condition;
mod entry;
mod lineage;
mod merge;
mod order;
mod packing;
mod proposals;
mod stay;
#[cfg(test)]
mod tests;
mod wire;

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;
use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::view::View;
use thiserror::Error;

pub use self::condition::StoreCondition;
pub use self::entry::{Change, Entry, History, OWN_AUTHOR, Origin, Place, Record};
pub use self::merge::Short;
use self::merge::Voters;
pub use self::proposals::Outcome;
use self::proposals::Proposals;
use self::stay::Stay;
pub use self::wire::is_of_state;
use self::wire::{Acknowledged, Message};
use crate::limits::{
    STATE_HISTORY_BYTES_MAX, STATE_PIECE, STATE_PROPOSALS_MAX, STATE_TEXT_MAX, STATE_VALUE_MAX,
};
pub use crate::membership::StoreRole;
use crate::membership::electorate::Electorate;
use crate::mutation::Mutation;

/// What a node has to know of itself.
#[derive(Clone, Debug)]
pub struct Config {
    /// Its slot.
    pub own: u8,
    /// Its incarnation: no two lives have the same.
    pub life: u64,
    /// Who votes.
    pub electorate: Electorate,
    /// Who votes from the first view of this config version on.
    pub next: Option<(u32, Electorate)>,
    /// Bytes of a long message that go at once; [`STATE_PIECE`] unless a test wants less.
    pub piece: usize,
    /// Bytes of changes that it remembers, [`STATE_HISTORY_BYTES_MAX`] at the most. Whoever gets the state from it gets no more.
    pub history_bytes: usize,
    /// After a graceful restart: the previous daemon's role. It had the same incarnation, so this store is still current.
    pub resumed: StoreRole,
    /// After a graceful restart: the last version that the previous daemon knew to be committed.
    pub committed: Option<Place>,
}

impl Config {
    /// With pieces and a history of the usual length.
    pub fn new(own: u8, life: u64, electorate: Electorate) -> Self {
        let (piece, history_bytes) = (STATE_PIECE, STATE_HISTORY_BYTES_MAX);
        Self {
            own,
            life,
            electorate,
            next: None,
            piece,
            history_bytes,
            resumed: StoreRole::default(),
            committed: None,
        }
    }
}

/// What goes in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The ring has a regular configuration.
    Regular {
        /// Its view.
        view: View,
    },
    /// The ring is in a transitional configuration until the next regular one.
    Transitional,
    /// The ring has delivered a message that [`is_of_state`].
    Deliver {
        /// The slot of its sender.
        from: u8,
        /// The message.
        bytes: Bytes,
    },
    /// What [`Output::Store`] said last is durable.
    Stored,
    /// All nodes outside this view are confirmed to be off.
    Recover {
        /// The view.
        view: View,
        /// The wall clock, in seconds since 1970.
        now_s: u64,
    },
    /// The life that a node had is over for certain: it was fenced, has shut down, or its kernel says so.
    Fenced {
        /// The slot of the node.
        slot: u8,
        /// The view that was installed when the fencing began. If the node has been in a later one with this, it came
        /// back.
        view: View,
    },
}

/// What comes out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// To be sent to all by the ring, in the order of these outputs.
    Submit {
        /// The message.
        bytes: Bytes,
        /// To be delivered only once all members have it.
        safe: bool,
    },
    /// To be made durable, all of it at once; then [`Input::Stored`]. There is no second one before that.
    Store(Record),
    /// There is a new state, or the same one is known to be committed after a start: [`Replica::committed`].
    Committed {
        /// Its version.
        version: Place,
    },
    /// What has become of a proposal.
    Answer {
        /// Its number.
        number: u64,
        /// What.
        outcome: Outcome,
    },
}

/// Why a change cannot be proposed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum ProposeError {
    /// Something is too long.
    #[error(
        "the cluster configuration is limited to {STATE_VALUE_MAX} bytes, and a name or a reason to \
         {STATE_TEXT_MAX}"
    )]
    TooLong,
    /// Others wait already.
    #[error("{STATE_PROPOSALS_MAX} changes from this node are already pending; try again later")]
    TooMany,
}

/// Where the present view stands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Standing {
    /// There is no view.
    Apart,
    /// The members tell what they have, or those who lag are given the rest.
    Merging,
    /// All members have the same, and some voter has yet to have it on its disk before any change can be committed.
    Founding,
    /// Changes come about.
    Settled,
    /// They cannot.
    Short(Short),
}

/// What can be told of the store once the present write is durable.
#[derive(Clone, Copy, Debug)]
struct Mark {
    /// In this view, if in any.
    view: View,
    durable: Acknowledged,
}

/// One node's copy of the state. See the module, and the crate for the driver's contract.
#[derive(Clone, Debug)]
pub struct Replica {
    own: u8,
    voters: Voters,
    next: Option<(u32, Electorate)>,
    piece: usize,
    history_bytes: usize,
    mutation: Mutation,
    /// What this node has taken; its disk may be behind.
    record: Record,
    /// What is being written, and whether there is more to write since.
    writing: Option<Mark>,
    is_dirty: bool,
    /// The disk says that this store is sole, or will once the present write is durable.
    is_sole_on_disk: bool,
    /// A sole survivor outside the view may go on alone, so this store's vote does not count in it.
    is_outvoted: bool,
    stay: Stay,
    /// Of two nodes: the other one cannot have gone on without this life.
    is_abreast: bool,
    /// The last view that had the other one in it, and the one under which its life was ended.
    company: View,
    fenced: View,
    /// The view of a recovery, and its time.
    recovered: (View, u64),
    /// That time, until a merge has made it part of the lineage.
    recovery_s: Option<u64>,
    committed: Option<Arc<Entry>>,
    proposals: Proposals,
    outputs: VecDeque<Output>,
}

impl Replica {
    /// A machine in no view, with what the store holds; the default for a new one.
    pub fn new(config: Config, record: Record) -> Self {
        Self::mutated(config, record, Mutation::None)
    }

    /// For the simulation: with a clause left out.
    #[doc(hidden)]
    pub fn mutated(config: Config, record: Record, mutation: Mutation) -> Self {
        let voters = Voters::new(config.electorate, config.own);
        let is_resumed = config.resumed.is_current && config.resumed.electorate == voters.digest;
        let committed = config.committed.filter(|_| mutation != Mutation::CommitForgotten);
        let committed = committed.and_then(|version| record.history.restore(version));
        Self {
            outputs: committed.iter().map(|it| Output::Committed { version: it.version }).collect(),
            own: config.own,
            is_abreast: (record.is_sole || is_resumed)
                && record.has_vote
                && record.electorate == voters.electorate,
            voters,
            next: config.next,
            piece: config.piece,
            history_bytes: config.history_bytes,
            mutation,
            is_sole_on_disk: record.is_sole,
            is_outvoted: false,
            record,
            writing: None,
            is_dirty: false,
            stay: Stay::new(View::NONE),
            company: View::NONE,
            fenced: View::NONE,
            recovered: (View::NONE, 0),
            recovery_s: None,
            committed,
            proposals: Proposals::new(config.own, config.life, config.piece),
        }
    }

    /// Takes one input.
    pub fn handle(&mut self, input: Input) {
        match input {
            Input::Regular { view } => self.begin(view),
            Input::Transitional => self.stay.is_over = true,
            Input::Deliver { from, bytes } => self.deliver(from, bytes),
            Input::Stored => self.stored(),
            Input::Recover { view, now_s } => {
                self.recovered = (view, now_s);
                if self.goes_alone() {
                    self.tell();
                }
            }
            Input::Fenced { slot, view } => {
                if self.voters.other() == Some(slot) {
                    self.fenced = view.max(self.fenced);
                    if self.goes_alone() {
                        self.tell();
                    }
                }
            }
        }
        if cfg!(debug_assertions) && self.mutation == Mutation::None {
            self.check_invariants();
        }
    }

    fn check_invariants(&self) {
        assert!(!self.is_dirty || self.writing.is_some(), "a change waits only for a running write");
        assert!(self.proposals.len() <= STATE_PROPOSALS_MAX, "the proposals are bounded");
        if let Some(committed) = &self.committed {
            assert!(
                committed.version <= self.record.history.version(),
                "the history reaches the committed version"
            );
        }
    }

    /// Proposes a change: [`Output::Answer`] says what has become of it, with the number that this gives. While there
    /// is no majority it waits, for hours if need be: whoever has lost patience should withdraw it.
    ///
    /// # Errors
    /// It is too long, or too many wait.
    pub fn propose(&mut self, change: &Change) -> Result<u64, ProposeError> {
        if !change.fits() {
            return Err(ProposeError::TooLong);
        }
        if self.proposals.len() >= STATE_PROPOSALS_MAX {
            return Err(ProposeError::TooMany);
        }
        let number = self.proposals.add(change);
        self.send_proposals();
        Ok(number)
    }

    /// Sets [`Config::next`] after a reload.
    pub fn set_next(&mut self, next: Option<(u32, Electorate)>) {
        self.next = next;
    }

    /// Right before [`Input::Regular`]: whether there is a sole survivor outside that view.
    pub const fn set_outvoted(&mut self, is_outvoted: bool) {
        self.is_outvoted = is_outvoted;
    }

    /// Gives a proposal up; there will be no answer. Whether it will certainly not come about.
    pub fn withdraw(&mut self, number: u64) -> bool {
        let is_certain = self.proposals.withdraw(number);
        self.send_proposals();
        is_certain
    }

    /// The state: the last change that is known to be committed. None before the first one, and after a start other than a
    /// graceful restart until a view has settled.
    pub const fn committed(&self) -> Option<&Arc<Entry>> {
        self.committed.as_ref()
    }

    /// All that this node has taken. The last changes may not be committed yet, and may be lost then.
    pub const fn record(&self) -> &Record {
        &self.record
    }

    /// Where the present view stands.
    pub const fn standing(&self) -> Standing {
        self.stay.standing
    }

    /// What this store may do without the other nodes.
    pub fn role(&self) -> StoreRole {
        let Record { is_sole, has_vote, ref electorate, .. } = self.record;
        let is_sole = is_sole || self.is_sole_on_disk && self.mutation != Mutation::GivenUpInMemory;
        StoreRole {
            electorate: self.voters.digest,
            recovered_s: lineage::recovered_s(self.record.lineage),
            is_current: self.is_abreast && self.voters.other().is_some(),
            is_sole: is_sole && has_vote && *electorate == self.voters.electorate,
        }
    }

    /// The last view that this store has taken; none if it has no vote, for then it may have lost later ones.
    pub fn last_view(&self) -> Option<View> {
        self.record.has_vote.then_some(self.record.place.view)
    }

    /// Whether the disk has yet to say that something is durable.
    pub const fn is_writing(&self) -> bool {
        self.writing.is_some()
    }

    /// The next output, until there is none.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    fn submit(&mut self, message: &Message, safe: bool) {
        self.outputs.push_back(Output::Submit { bytes: message.to_bytes(&self.stay.view), safe });
    }

    fn deliver(&mut self, from: u8, bytes: Bytes) {
        let Some((view, message)) = Message::from_bytes(bytes) else { return };
        if view != self.stay.view && self.mutation != Mutation::AnyViewTaken || usize::from(from) >= NODES_MAX
        {
            return;
        }
        match message {
            // What a store holds is true, whoever is told.
            Message::Acknowledge(durable) => self.acknowledged(from, durable),
            _ if self.stay.is_over && self.mutation != Mutation::RestOrdered => {}
            Message::Tell(tell) => self.told(from, tell),
            Message::Give(piece) => self.given(from, &piece),
            Message::Propose { life, number, piece } => self.proposed(from, life, number, piece),
        }
    }
}
