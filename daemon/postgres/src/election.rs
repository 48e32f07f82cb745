//! The promotion. A replica is promoted only once it has all that any holder has, and no holder follows the former primary.

use crate::{
    DataFacts, Durability, Facts, Lsn, Mutation, NodeId, NodeSet, PrimaryRecord, ReplicaFacts, Run, Score,
    ServerFacts, ServerState, Step,
};

/// An election fails after so long without an answer that it needs, or without progress.
const PATIENCE_MS: u64 = 5000;

impl Run {
    /// Before a promotion all replicas leave the former primary for the candidate. A candidate that cannot win withdraws, so that
    /// the cluster plans again.
    pub(crate) fn prepare(&self, facts: &Facts, candidate: NodeId) -> Step {
        let cluster = &facts.cluster;
        let Some(record) = &cluster.record else {
            return Step::Done(ServerState::Starting.with(Score::Never));
        };
        let wanted: Option<NodeId> =
            Some(candidate).filter(|node| *node != cluster.own && record.is_candidate(*node));
        match facts.server {
            ServerFacts::Starting { source } | ServerFacts::Replica(ReplicaFacts { source, .. })
                if source != wanted =>
            {
                Step::Follow(wanted)
            }
            ServerFacts::Replica(_) => Step::Done(self.rate(facts, record, &cluster.running)),
            // The promotion starts the server of a primary that was demoted a moment ago.
            ServerFacts::Down(DataFacts::Copy(_)) | ServerFacts::Starting { .. }
                if candidate == cluster.own && record.primary == cluster.own =>
            {
                Step::Done(ServerState::Starting.with(Score::LastPrimary))
            }
            ServerFacts::Busy => Step::Done(ServerState::Busy.with(Score::Never)),
            _ => Step::Done(ServerState::Starting.with(Score::Never)),
        }
    }

    pub(crate) fn promote(&mut self, facts: &Facts) -> Step {
        let own: NodeId = facts.cluster.own;
        let Some(record) = facts.cluster.record.as_ref().filter(|record| record.is_candidate(own)) else {
            let primary: NodeId = facts.cluster.record.as_ref().map_or(own, |record| record.primary);
            return Step::Fail(ServerState::AwaitsWrites { primary, missing: NodeSet::new() });
        };
        let replica: ReplicaFacts = match facts.server {
            ServerFacts::Replica(replica) => replica,
            ServerFacts::Starting { .. } => return Step::Wait,
            ServerFacts::Down(DataFacts::Copy(copy))
                if copy.system_id == record.system_id && !self.has_begun_job =>
            {
                return Step::Launch(None);
            }
            _ => return Step::Fail(ServerState::Starting),
        };
        if self.stored.is_none() {
            return self.elect(facts, record, replica);
        }
        if self.synchronous.is_none() {
            let is_listed = |node: &NodeId| *node != own && self.durability == Durability::Synchronous;
            return Step::SetSynchronous(record.holders.iter().copied().filter(is_listed).collect());
        }
        if self.has_promoted { Step::Wait } else { Step::Promote }
    }

    /// Ends with the new record.
    fn elect(&mut self, facts: &Facts, record: &PrimaryRecord, replica: ReplicaFacts) -> Step {
        let own: NodeId = facts.cluster.own;
        if self.progress.0 != replica.position || replica.position.is_none() {
            self.progress = (replica.position, facts.elapsed_ms);
        }
        let is_patient: bool = facts.elapsed_ms < self.progress.1 + PATIENCE_MS;
        let wait_for = |missing: NodeSet| {
            if is_patient {
                Step::Wait
            } else {
                Step::Fail(ServerState::AwaitsWrites { primary: record.primary, missing })
            }
        };
        let is_return: bool = record.primary == own;
        let has_left = |replica: &ReplicaFacts| is_return || replica.has_left(record.primary);
        if replica.source == Some(record.primary) {
            return Step::Follow(None);
        }

        // Each holder's position counts once it can acknowledge nothing more. The last primary has every write by itself.
        let mut others: NodeSet = record.holders.clone();
        others.retain(|node| {
            *node != own && record.is_successor(*node) && facts.cluster.running.contains(node)
        });
        if let Some(node) = others.iter().find(|node| !self.answers.contains_key(node)) {
            return Step::Ask(*node);
        }
        let final_position = |node: &NodeId| self.answers.get(node).copied()?.filter(has_left)?.position;
        let positions: Vec<(Lsn, NodeId)> =
            others.iter().filter_map(|node| Some((final_position(node)?, *node))).collect();
        let compared: NodeSet = positions.iter().map(|(_, node)| *node).collect();
        let mut missing: NodeSet = &record.holders - &compared;
        missing.retain(|node| *node != own);
        let needs_all: bool =
            self.durability == Durability::Synchronous && self.mutation != Mutation::AbsentHolderIgnored;
        // Any other replica that answers is about to leave.
        missing
            .retain(|node| !is_return && (needs_all || self.answers.get(node).is_some_and(Option::is_some)));
        if !missing.is_empty() {
            self.answers.retain(|node, _| !missing.contains(node));
            return wait_for(missing);
        }

        // The planner's choice stands: if a holder is ahead, this server fetches the rest from it.
        let Some(position) = replica.position else { return Step::Wait };
        if let Some((_, best)) = positions.iter().max().filter(|(best, _)| *best > position)
            && self.mutation != Mutation::NoCatchUp
        {
            return if replica.source == Some(*best) {
                wait_for([*best].into())
            } else {
                Step::Follow(Some(*best))
            };
        }
        if !has_left(&replica) {
            return wait_for(NodeSet::new());
        }

        // Until a replica has its timeline, only the new primary is known to have all writes.
        let mut holders: NodeSet = compared;
        holders.insert(own);
        Step::Store(PrimaryRecord { system_id: record.system_id, primary: own, holders })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Action, ClusterFacts, Receiver};

    /// The simulator's timelines never have the same number, so it cannot show why the new primary is a holder.
    #[test]
    fn the_candidate_waits_for_a_detached_holder_and_becomes_a_holder_itself() {
        let detached = ReplicaFacts { source: None, receiver: Receiver::Absent, position: Some(50) };
        let record = PrimaryRecord { system_id: 7, primary: 1, holders: [2, 3].into() };
        let cluster =
            ClusterFacts { own: 2, record: Some(record), running: [2, 3].into(), ..ClusterFacts::default() };
        let facts =
            Facts { cluster, server: ServerFacts::Replica(detached), is_disk_full: false, elapsed_ms: 0 };
        let mut run = Run::new(Action::Promote, Durability::Synchronous, Mutation::None);
        for receiver in [Receiver::Streaming(1), Receiver::Connecting] {
            assert_eq!(run.next(facts.clone()), Step::Ask(3));
            run.take_answer(3, Some(ReplicaFacts { receiver, ..detached }));
            assert_eq!(run.next(facts.clone()), Step::Wait);
        }
        run.take_answer(3, Some(detached));
        let record = PrimaryRecord { system_id: 7, primary: 2, holders: [2, 3].into() };
        let steps = [Step::Store(record), Step::SetSynchronous([3].into()), Step::Promote, Step::Wait];
        assert_eq!(steps.clone().map(|_| run.next(facts.clone())), steps);
    }
}
