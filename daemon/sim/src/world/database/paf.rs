//! An agent that behaves as PAF does.
//!
//! The primary's monitor gives each member a permanent score. Each instance publishes its position in the notification before a
//! promotion, and the promotion fails in favour of an instance that is ahead.

use ringbeat_core::failover::Act;
use ringbeat_core::mutation::Mutation;
use ringbeat_policy::desired::{Action, Notes};
use ringbeat_policy::plan::Task;

use super::runs::{KnownStatus, SCORE, Step, node_name, notified_nodes};
use crate::world::World;
use crate::world::plan::MS;

const POSITION: &str = "lsn_location-db";

#[derive(Clone, Debug)]
pub(super) enum PafStep {
    /// Takes the score 1 if no member has one.
    Volunteer,
    ComparePositions,
}

/// The instances that the last notification has named.
#[derive(Debug, Default)]
pub(super) struct ElectionNotes {
    participants: Vec<u8>,
}

fn score(notes: &Notes, slot: u8) -> Option<i32> {
    notes.find(Some(&node_name(slot)), SCORE)?.parse().ok()
}

pub(super) fn has_score(notes: &Notes, slot: u8) -> bool {
    score(notes, slot) >= Some(0)
}

impl World {
    pub(super) fn paf_action(&mut self, slot: u8, act: &Act) -> Vec<Step> {
        let is_primary: bool = self.server(slot).timeline.is_some();
        // The data was copied from the first node, whose server was shut down as a primary.
        let is_origin: bool = slot == 0 && self.database().timeline == 0;
        match act.task {
            Task::Start if is_origin => vec![Step::StartServer, Step::Paf(PafStep::Volunteer)],
            Task::Start => vec![Step::StartServer],
            Task::Monitor(_) if is_primary => self.score_paf_replicas(slot),
            Task::Monitor(_) if self.database().is_repaired => vec![Step::Paf(PafStep::Volunteer)],
            Task::NotifyBefore(Action::Promote) if self.server(slot).is_running => {
                let mut participants: Vec<u8> = notified_nodes(act, "active");
                participants.retain(|node| !notified_nodes(act, "stop").contains(node));
                participants.extend(notified_nodes(act, "start"));
                self.server(slot).paf.participants = participants;
                let (timeline, length) = self.server(slot).log.position();
                vec![Step::transient(slot, POSITION, Some(format!("{timeline:04}#{length:08}")))]
            }
            Task::NotifyAfter(Action::Promote) => vec![Step::transient(slot, POSITION, None)],
            Task::Promote if !is_primary => vec![Step::Paf(PafStep::ComparePositions)],
            Task::Demote if is_primary => {
                vec![Step::StopServer, Step::StartServer, Step::Paf(PafStep::Volunteer)]
            }
            Task::Stop => vec![Step::StopServer],
            _ => Vec::new(),
        }
    }

    pub(super) fn paf_step(&mut self, slot: u8, step: PafStep) -> Vec<Step> {
        let Some(known) = self.known_status(slot) else { return vec![Step::Fail] };
        match step {
            PafStep::Volunteer => {
                let mut members = self.database_nodes().into_iter().filter(|node| known.is_online(*node));
                if members.any(|node| has_score(&known.notes, node)) {
                    return Vec::new();
                }
                vec![Step::permanent(slot, SCORE, "1")]
            }
            PafStep::ComparePositions => self.compare_paf_positions(slot, &known),
        }
    }

    fn score_paf_replicas(&mut self, slot: u8) -> Vec<Step> {
        let Some(known) = self.known_status(slot) else { return Vec::new() };
        let mut next_score: i32 = 1000;
        let mut steps: Vec<Step> = Vec::new();
        for node in self.database_nodes() {
            let wanted: i32 = if node == slot {
                1001
            } else if self.server(slot).streams.contains_key(&node) {
                next_score -= 10;
                next_score + 10
            } else if known.is_online(node) {
                -1000
            } else {
                continue;
            };
            if score(&known.notes, node) != Some(wanted) {
                steps.push(Step::permanent(node, SCORE, &wanted.to_string()));
            }
        }
        steps
    }

    fn compare_paf_positions(&mut self, slot: u8, known: &KnownStatus) -> Vec<Step> {
        let Some(own) = known.transient(slot, POSITION) else { return vec![Step::Fail] };
        let mut best: (String, u8) = (own, slot);
        for node in self.server(slot).paf.participants.clone() {
            // The agent waits for a missing position until its timeout.
            let Some(position) = known.transient(node, POSITION) else {
                return vec![Step::Sleep(100 * MS), Step::Paf(PafStep::ComparePositions)];
            };
            if position > best.0 {
                best = (position, node);
            }
        }
        if best.1 == slot || self.database().is_repaired {
            // The daemon's wrapper gives the new primary its score. That also outweighs a score that was kept, so the mutation undoes both.
            let has_wrapper: bool = self.mutation != Mutation::PermanentScoreKept;
            let score: Option<Step> = has_wrapper.then(|| Step::permanent(slot, SCORE, "1001"));
            return [Step::PromoteServer].into_iter().chain(score).collect();
        }
        vec![Step::permanent(slot, SCORE, "1"), Step::permanent(best.1, SCORE, "1000"), Step::Fail]
    }

    /// The other instances whose positions the agent on this node has compared with its own.
    pub(crate) fn paf_participants(&self, slot: u8) -> &[u8] {
        self.upper
            .database
            .as_ref()
            .map_or(&[], |database| &database.servers[usize::from(slot)].paf.participants)
    }
}
