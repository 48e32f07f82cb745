//! The primary's list of synchronous replicas, and the stored holders, which always contain it.

use crate::{
    Action, Durability, Facts, Lsn, Mutation, NodeId, NodeSet, PrimaryFacts, PrimaryRecord, Run, Score,
    ServerState, Step, StreamFacts,
};

/// Commits wait this long for a listed replica whose instance runs, before the primary goes on alone.
const RECONNECT_MS: u64 = 2000;
/// After this time a run leaves the rest to the next one.
const SETTLE_MS: u64 = RECONNECT_MS + 500;
/// A run waits this long for the replicas to get the writes of a former holder.
const HANDOVER_MS: u64 = 500;

/// The nodes on which a write can be that is acknowledged under this list.
fn holders_of(list: &NodeSet, own: NodeId) -> NodeSet {
    if list.is_empty() { [own].into() } else { list.clone() }
}

impl Run {
    pub(crate) fn tend_primary(&mut self, facts: &Facts, primary: &PrimaryFacts) -> Step {
        let Some(record) = &facts.cluster.record else { return Step::Fail(ServerState::Superseded) };
        let (own, in_force) = (facts.cluster.own, &primary.synchronous);
        let store = |holders: NodeSet| Step::Store(PrimaryRecord { holders, ..record.clone() });
        let done = Step::Done(ServerState::Primary(in_force.clone()).with(Score::Primary));
        let wait_until = |end_ms: u64| if facts.elapsed_ms < end_ms { Step::Wait } else { done.clone() };
        if self.synchronous.as_ref().is_some_and(|list| list != in_force) {
            return wait_until(SETTLE_MS);
        }
        let staying: NodeSet = match &self.action {
            Action::Release(leaving) => &facts.cluster.running - leaving,
            _ => facts.cluster.running.clone(),
        };
        let mut wanted: NodeSet = self.connected(primary);
        wanted.retain(|node| staying.contains(node));

        if let Durability::Asynchronous { .. } = self.durability {
            let holders: NodeSet = holders_of(&wanted, own);
            return if holders == record.holders || self.stored.is_some() { done } else { store(holders) };
        }

        // A run changes the list once, so that a replica which comes and goes cannot keep it busy.
        if wanted != *in_force && self.synchronous.is_none() {
            if wanted.is_empty() && !in_force.is_disjoint(&staying) && facts.elapsed_ms < RECONNECT_MS {
                return Step::Wait;
            }
            // The record may seem to have a new holder already, while an interrupted run's removal of it is on its way.
            let (old, new) = (holders_of(in_force, own), holders_of(&wanted, own));
            let is_stored: bool = self.stored.as_ref().is_some_and(|stored| new.is_subset(&stored.holders));
            if !new.is_subset(&old) && !is_stored && self.mutation != Mutation::ListBeforeStore {
                return store(&(&record.holders | &old) | &new);
            }
            return Step::SetSynchronous(wanted);
        }

        let needed: NodeSet = holders_of(in_force, own);
        if needed == record.holders {
            return done;
        }
        // The primary has all writes. A replica has those of the former holders once it has passed the mark.
        if in_force.is_empty() || self.mutation == Mutation::DroppedEarly {
            return store(needed);
        }
        if !primary.is_applied {
            return wait_until(HANDOVER_MS);
        }
        let mark: Lsn = *self.mark.get_or_insert(primary.position);
        let streams = || in_force.iter().map(|node| primary.streams.get(node).copied().unwrap_or_default());
        // Positions can be compared only on one timeline, and the next primary must know of this one.
        if streams().all(|stream| self.is_on_timeline(primary, stream))
            && streams().any(|stream| stream.flushed >= mark)
        {
            return store(needed);
        }
        wait_until(HANDOVER_MS)
    }

    /// A replica that has diverged streams too, for moments, and reports positions of its former timeline. PostgreSQL would take
    /// those for acknowledgements. But it sends that replica nothing beyond the fork.
    fn is_on_timeline(&self, primary: &PrimaryFacts, stream: StreamFacts) -> bool {
        stream.replayed > primary.fork
            && (stream.sent > primary.fork || self.mutation == Mutation::DivergedListed)
    }

    /// The replicas that may be listed, by their streams.
    fn connected(&self, primary: &PrimaryFacts) -> NodeSet {
        let streams = primary.streams.iter().filter(|(node, stream)| {
            let is_current: bool = stream.is_streaming && self.is_on_timeline(primary, **stream);
            match self.durability {
                Durability::Synchronous => is_current || primary.synchronous.contains(node),
                Durability::Asynchronous { max_lag } => {
                    is_current && primary.position.saturating_sub(stream.flushed) <= max_lag
                }
            }
        });
        streams.map(|(node, _)| *node).collect()
    }
}
