//! One action of the cluster on one instance, as a series of steps.

use std::collections::BTreeMap;

use crate::{
    Durability, Facts, Lineage, Lsn, NodeId, NodeSet, PrimaryRecord, ReplicaFacts, Score, ServerFacts,
    ServerState, Standing,
};

/// The actions that decide something. A demotion and a stop only shut the server down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Action {
    /// A monitor: keeps the server in its role.
    Tend,
    /// The same as the instance starts.
    Start,
    /// The notification before these nodes' instances stop.
    Release(NodeSet),
    /// The notification before this node's promotion.
    Prepare(NodeId),
    /// The promotion.
    Promote,
}

/// What is to be done next.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Stores the record on a majority. If that fails, the run must end.
    Store(PrimaryRecord),
    /// Has the local server's commits wait for any one of these replicas, or for none.
    SetSynchronous(NodeSet),
    /// Has the local replica follow this node, or none.
    Follow(Option<NodeId>),
    /// Begins to start the server, as a replica of this node or of none.
    Launch(Option<NodeId>),
    /// Begins to make a new database.
    Create,
    /// Begins to copy this node's database. Any local one is set aside.
    Copy(NodeId),
    /// Begins to rewind the local database to this node's, and to start it again.
    Rewind(NodeId),
    /// Begins the promotion of the local server.
    Promote,
    /// Asks another node's server, for [`Run::take_answer`].
    Ask(NodeId),
    /// Compares the local WAL with this primary's, for [`Run::take_lineage`].
    Compare(NodeId),
    /// Waits a moment.
    Wait,
    /// The action has succeeded. The cluster is to be told this.
    Done(Standing),
    /// The action has failed, for this reason.
    Fail(ServerState),
}

/// A rule that the simulator removes, to show that acknowledged writes depend on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Mutation {
    /// All rules apply.
    #[default]
    None,
    /// A replica is promoted although a holder has not answered.
    AbsentHolderIgnored,
    /// The chosen replica does not fetch the rest from one that is ahead.
    NoCatchUp,
    /// The list in force grows before the stored one.
    ListBeforeStore,
    /// A holder is dropped before another has its writes.
    DroppedEarly,
    /// A replica counts as on the primary's timeline by its own position alone.
    DivergedListed,
}

/// What one action has learnt and done so far.
#[derive(Clone, Debug)]
pub struct Run {
    pub(crate) action: Action,
    pub(crate) durability: Durability,
    pub(crate) mutation: Mutation,
    /// The record that this run has stored last.
    pub(crate) stored: Option<PrimaryRecord>,
    /// None for a server that is no replica, or has not answered.
    pub(crate) answers: BTreeMap<NodeId, Option<ReplicaFacts>>,
    pub(crate) lineage: Option<Lineage>,
    /// A launch, a copy or the like has been begun. If it fails, the next run tries again.
    pub(crate) has_begun_job: bool,
    /// The list that this run has set last.
    pub(crate) synchronous: Option<NodeSet>,
    pub(crate) has_promoted: bool,
    /// Of a primary: every write that was acknowledged under an earlier list lies before this position.
    pub(crate) mark: Option<Lsn>,
    /// Of a candidate: its position, and when that last changed.
    pub(crate) progress: (Option<Lsn>, u64),
}

impl Run {
    /// Begins an action.
    pub const fn new(action: Action, durability: Durability, mutation: Mutation) -> Self {
        Self {
            action,
            durability,
            mutation,
            stored: None,
            answers: BTreeMap::new(),
            lineage: None,
            has_begun_job: false,
            synchronous: None,
            has_promoted: false,
            mark: None,
            progress: (None, 0),
        }
    }

    /// The next step. `facts` must have been read after the last one.
    pub fn next(&mut self, mut facts: Facts) -> Step {
        // The daemon's copy of the record can lag behind.
        facts.cluster.record = self.stored.clone().or(facts.cluster.record);
        let mut step: Step = match (&self.action, &facts.server) {
            (_, ServerFacts::Primary(_))
                if facts.cluster.record.as_ref().is_none_or(|it| it.primary != facts.cluster.own) =>
            {
                Step::Fail(ServerState::Superseded)
            }
            (Action::Promote | Action::Prepare(_), ServerFacts::Primary(primary)) => {
                let list: NodeSet = self.synchronous.clone().unwrap_or_else(|| primary.synchronous.clone());
                Step::Done(ServerState::Primary(list).with(Score::Primary))
            }
            (_, ServerFacts::Primary(primary)) => self.tend_primary(&facts, primary),
            (Action::Promote, _) => self.promote(&facts),
            (Action::Prepare(candidate), _) => self.prepare(&facts, *candidate),
            (Action::Tend | Action::Start | Action::Release(_), _) => self.tend_replica(&facts),
        };
        match &mut step {
            Step::Done(standing) if facts.is_disk_full => {
                standing.score = standing.score.without_room(&facts.cluster)
            }
            Step::Store(record) => self.stored = Some(record.clone()),
            Step::SetSynchronous(list) => (self.synchronous, self.mark) = (Some(list.clone()), None),
            Step::Launch(_) | Step::Create | Step::Copy(_) | Step::Rewind(_) => self.has_begun_job = true,
            Step::Promote => self.has_promoted = true,
            _ => {}
        }
        step
    }

    /// The result of [`Step::Ask`].
    pub fn take_answer(&mut self, node: NodeId, answer: Option<ReplicaFacts>) {
        self.answers.insert(node, answer);
    }

    /// The result of [`Step::Compare`].
    pub const fn take_lineage(&mut self, lineage: Lineage) {
        self.lineage = Some(lineage);
    }
}
