//! What a replica loses when its node has missed a view.
//!
//! The primary may have gone on without it, and an agent cannot lower the transient score of an absent node. So the score ends
//! with the absence, as it would with a fencing, and a probe lets the agent set it again.
//!
//! A score that the instance's own start has set stays. The start after a fencing would set it again, and no probe does.

use ringbeat_policy::desired::{Action, Role};
use ringbeat_policy::signal::{NodeSignal, SignalChange, SignalKind};

use super::Executor;
use crate::failover::context::NodeContext;
use crate::failover::message::{Ended, Key, Record, Update};
use crate::mutation::Mutation;

impl Executor {
    /// The gate is shut at the beginning of this view. The node's report follows, so no update is sent.
    pub(super) fn rejoin(&mut self, context: &NodeContext) {
        self.rejoined_in = context.view;
        if context.mutation == Mutation::AbsentScoreKept {
            return;
        }
        let replicas = self.own.records.iter().filter(|(_, record)| !record.reaches(Role::Promoted));
        let replicas: Vec<(Key, Role)> = replicas.map(|(key, record)| (key.clone(), record.role)).collect();
        for (key, role) in replicas {
            let is_kept: bool = self.has_start_score(&key);
            if role == Role::Started {
                // The previous daemon has left it, and it may be the primary.
                if !is_kept && self.own.has_favourable_score(&key) {
                    self.outdated_scores.insert(key);
                }
                continue;
            }
            let had_score: bool = !is_kept && self.own.drop_score(&key);
            if role == Role::Unpromoted {
                self.own.renew_checks(&key, had_score, &mut self.outputs);
            }
        }
    }

    /// This node has learnt late that its permanent attributes have changed, so its replicas rate themselves again.
    pub(super) fn renew_scores(&mut self) {
        let replicas = self.own.records.iter().filter(|(_, record)| record.role == Role::Unpromoted);
        let replicas: Vec<Key> = replicas.map(|(key, _)| key.clone()).collect();
        for key in replicas {
            let had_score: bool = !self.has_start_score(&key) && self.own.has_favourable_score(&key);
            if had_score {
                self.retract_score(&key);
                self.outdated_scores.insert(key.clone());
            }
            self.own.renew_checks(&key, had_score, &mut self.outputs);
            let record: Option<Record> = self.own.records.get(&key).cloned();
            self.tell_news(record.map(|record| Update { key, record, ended: None, reason: String::new() }));
        }
    }

    /// Whether the score for which an instance may have been chosen no longer counts.
    pub(crate) fn has_outdated_score(&self, key: &Key) -> bool {
        self.outdated_scores.contains(key)
    }

    /// An instance's score is about to be set or deleted. `is_set_locally`: an agent on this node sets it.
    pub(super) fn note_score(&mut self, key: &Key, is_set_locally: bool) {
        self.outdated_scores.remove(key);
        let action: Option<Action> = self.own.records.get(key).and_then(|record| record.in_flight);
        let change: SignalChange = if is_set_locally && matches!(action, Some(Action::Start | Action::Demote))
        {
            SignalChange::Publish(NodeSignal::StartScore { resource: key.resource.clone() })
        } else {
            SignalChange::Retract(SignalKind::StartScore.about(&key.resource))
        };
        // Only this node needs it, so it waits for the next message.
        let (name, value) = change.encode();
        self.own.attribute(&name, value);
    }

    fn has_start_score(&self, key: &Key) -> bool {
        self.own.traits.attributes.contains_key(SignalKind::StartScore.about(&key.resource).attribute())
    }

    /// A probe or a monitor is about to give an instance its role. A replica keeps only a score that was set since the absence.
    pub(super) fn review_score(&mut self, id: u64, ended: Ended) {
        if self.outdated_scores.is_empty() || ended == Ended::Cancelled {
            return;
        }
        let Some(key) = self.own.checked_by(id).cloned() else { return };
        if self.outdated_scores.remove(&key) && ended != Ended::Promoted {
            self.retract_score(&key);
        }
    }

    /// Removes a score that favours an instance's promotion, and tells the members.
    pub(super) fn retract_score(&mut self, key: &Key) {
        if self.own.has_favourable_score(key) {
            for name in self.own.score_attributes(key) {
                self.store_attribute(&name, None);
            }
        }
    }
}
