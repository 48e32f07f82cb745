//! Keeps a server that is not the primary running and following, and rates it.
//!
//! No step here waits, because the notification before a promotion would wait with it.

use crate::{
    DataFacts, Durability, Facts, Lineage, NodeId, NodeSet, PrimaryRecord, Receiver, ReplicaFacts, Run,
    Score, ServerFacts, ServerState, Standing, Step,
};

impl Run {
    pub(crate) fn tend_replica(&self, facts: &Facts) -> Step {
        let cluster = &facts.cluster;
        let unready = |state: ServerState| Step::Done(state.with(Score::Never));
        let is_forced: bool = cluster.is_forced && cluster.promoted.is_empty() && self.stored.is_none();
        let Some(record) = cluster.record.as_ref().filter(|_| !is_forced) else {
            return self.become_first(facts);
        };
        let primary: Option<NodeId> = cluster.primary().filter(|node| *node != cluster.own);
        // Between two primaries, a replica stays with the candidate.
        let is_wrong = |source: Option<NodeId>| match primary {
            Some(_) => source != primary,
            None => source.is_some_and(|node| !cluster.running.contains(&node)),
        };
        match facts.server {
            ServerFacts::Down(DataFacts::Unreadable) => unready(ServerState::ForeignData),
            ServerFacts::Down(DataFacts::Copy(copy)) if copy.system_id != record.system_id => {
                unready(ServerState::ForeignData)
            }
            ServerFacts::Down(_) if self.has_begun_job => unready(ServerState::Starting),
            ServerFacts::Down(DataFacts::Copy(_)) => Step::Launch(primary),
            ServerFacts::Down(DataFacts::Empty | DataFacts::Broken) => {
                primary.map_or_else(|| unready(ServerState::AwaitsPrimary(record.primary)), Step::Copy)
            }
            ServerFacts::Starting { source } | ServerFacts::Replica(ReplicaFacts { source, .. })
                if is_wrong(source) =>
            {
                Step::Follow(primary)
            }
            ServerFacts::Starting { .. } => unready(ServerState::Starting),
            ServerFacts::Replica(replica) => match primary {
                Some(primary) => self.follow(facts, record, replica, primary),
                None => self.await_primary(facts, record),
            },
            ServerFacts::Busy | ServerFacts::Primary(_) => unready(ServerState::Busy),
        }
    }

    /// A holder keeps its score without a stream, because the primary may just have died.
    fn follow(&self, facts: &Facts, record: &PrimaryRecord, replica: ReplicaFacts, primary: NodeId) -> Step {
        let score: Score =
            if record.is_successor(facts.cluster.own) { Score::Successor } else { Score::Never };
        if replica.receiver == Receiver::Streaming(primary) {
            return Step::Done(ServerState::Streaming(primary).with(score));
        }
        // A holder has streamed from this primary, or was compared with it.
        let needs_check: bool =
            !record.holders.contains(&facts.cluster.own) && replica.position.is_some() && !self.has_begun_job;
        match self.lineage {
            None if needs_check => Step::Compare(primary),
            Some(Lineage::Diverged) if needs_check => Step::Rewind(primary),
            Some(Lineage::Outrun) if needs_check => Step::Copy(primary),
            _ => Step::Done(ServerState::Disconnected(primary).with(score)),
        }
    }

    /// A score is given only if the election would succeed.
    fn await_primary(&self, facts: &Facts, record: &PrimaryRecord) -> Step {
        let own: NodeId = facts.cluster.own;
        let mut answering: NodeSet = &record.holders & &facts.cluster.running;
        answering.retain(|node| *node != own && record.is_successor(own));
        if let Some(node) = answering.iter().find(|node| !self.answers.contains_key(node)) {
            return Step::Ask(*node);
        }
        answering.retain(|node| self.answers.get(node).is_some_and(Option::is_some));
        Step::Done(self.rate(facts, record, &answering))
    }

    /// Of a replica in a cluster without a primary, in which the servers of `answering` can be compared.
    pub(crate) fn rate(&self, facts: &Facts, record: &PrimaryRecord, answering: &NodeSet) -> Standing {
        let own: NodeId = facts.cluster.own;
        let mut missing: NodeSet = &record.holders - answering;
        missing.remove(&own);
        if record.primary == own {
            ServerState::Ready.with(Score::LastPrimary)
        } else if record.is_successor(own)
            && (missing.is_empty() || self.durability != Durability::Synchronous)
        {
            ServerState::Ready.with(Score::Successor)
        } else {
            missing.retain(|node| record.is_successor(*node));
            ServerState::AwaitsWrites { primary: record.primary, missing }.with(Score::Never)
        }
    }
}
