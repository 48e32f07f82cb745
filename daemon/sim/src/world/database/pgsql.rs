//! An agent that behaves as pgsql does with `rep_mode = "sync"`.
//!
//! The primary's monitor keeps each replica's state in a permanent attribute, and its score in a transient one. It records that
//! its synchronous replica is gone, and then commits without it. Replicas elect one of them only while they see no primary.

use ringbeat_core::failover::Act;
use ringbeat_policy::desired::{Action, Notes};
use ringbeat_policy::plan::Task;

use super::runs::{KnownStatus, SCORE, Step, node_name, notified_nodes};
use crate::world::World;
use crate::world::plan::MS;
use crate::world::promises::acknowledged;

const DATA_STATUS: &str = "db-data-status";
const POSITION: &str = "db-xlog-loc";
const LATEST: &str = "LATEST";
const SYNCHRONOUS: &str = "STREAMING|SYNC";
const ASYNCHRONOUS: &str = "STREAMING|ASYNC";
const DISCONNECTED: &str = "DISCONNECT";
const NEVER: &str = "-INFINITY";
/// The positions must be the same in so many monitors.
const ELECTION_ROUNDS: u32 = 3;
/// After it has chosen a synchronous replica, the monitor sleeps and looks again.
const RECHECK_NS: u64 = 400 * MS;

#[derive(Clone, Debug)]
pub(super) enum PgsqlStep {
    /// Records the state of each replica.
    CheckReplicas,
    RecordStatus(u8, &'static str),
    /// Changes the score of an online node that has one.
    ChangeScore(u8, &'static str),
    SetSynchronous(Option<u8>),
    ComparePositions,
    Lock,
    /// Removes the lock file if no replica runs.
    UnlockIfLast,
}

/// The positions that the last monitors have seen, and in how many of them.
#[derive(Debug, Default)]
pub(super) struct ElectionNotes {
    positions: Vec<String>,
    rounds: u32,
}

pub(super) fn may_be_elected(notes: &Notes, slot: u8) -> bool {
    matches!(notes.find(Some(&node_name(slot)), DATA_STATUS), None | Some(LATEST | SYNCHRONOUS))
}

fn own_score(slot: u8, score: &str) -> Step {
    Step::transient(slot, SCORE, Some(score.to_owned()))
}

const fn record(slot: u8, status: &'static str) -> Step {
    Step::Pgsql(PgsqlStep::RecordStatus(slot, status))
}

impl World {
    pub(super) fn pgsql_action(&mut self, slot: u8, act: &Act) -> Vec<Step> {
        match act.task {
            Task::Start => {
                self.server(slot).pgsql = ElectionNotes::default();
                vec![own_score(slot, NEVER), Step::transient(slot, POSITION, None), Step::StartServer]
            }
            Task::Probe | Task::Monitor(_) => self.pgsql_monitor(slot, act),
            Task::Promote if self.server(slot).timeline.is_some() => Vec::new(),
            Task::Promote => {
                let mut steps: Vec<Step> = Vec::new();
                for other in self.database_nodes().into_iter().filter(|other| *other != slot) {
                    steps.extend([
                        record(other, DISCONNECTED),
                        Step::Pgsql(PgsqlStep::ChangeScore(other, NEVER)),
                    ]);
                }
                steps.extend([Step::Pgsql(PgsqlStep::Lock), Step::PromoteServer, Step::Sleep(100 * MS)]);
                steps.extend([record(slot, LATEST), own_score(slot, "1000")]);
                steps
            }
            Task::Demote => {
                vec![own_score(slot, NEVER), Step::Pgsql(PgsqlStep::UnlockIfLast), Step::StopServer]
            }
            Task::Stop => {
                vec![own_score(slot, NEVER), Step::transient(slot, POSITION, None), Step::StopServer]
            }
            Task::NotifyAfter(Action::Promote) => vec![Step::transient(slot, POSITION, None)],
            Task::NotifyAfter(Action::Start | Action::Stop)
                if notified_nodes(act, "master").first() == Some(&slot) =>
            {
                vec![Step::Pgsql(PgsqlStep::CheckReplicas)]
            }
            _ => Vec::new(),
        }
    }

    fn pgsql_monitor(&mut self, slot: u8, act: &Act) -> Vec<Step> {
        if !self.server(slot).is_running {
            return Vec::new();
        }
        let is_primary: bool = self.server(slot).timeline.is_some();
        let mut steps: Vec<Step> = Vec::new();
        if act.task == Task::Probe {
            steps.push(own_score(slot, if is_primary { "1000" } else { NEVER }));
        }
        if is_primary {
            steps.extend([record(slot, LATEST), Step::Pgsql(PgsqlStep::CheckReplicas)]);
        } else if let Some(known) = self.known_status(slot)
            && !known.has_primary()
            && (may_be_elected(&known.notes, slot) || self.database().is_repaired)
        {
            let position: String = format!("{:08}", self.server(slot).log.position().1);
            steps.extend([
                Step::transient(slot, POSITION, Some(position)),
                Step::Pgsql(PgsqlStep::ComparePositions),
            ]);
        }
        steps
    }

    pub(super) fn pgsql_step(&mut self, slot: u8, act: &Act, step: PgsqlStep) -> Vec<Step> {
        let Some(known) = self.known_status(slot) else { return Vec::new() };
        match step {
            PgsqlStep::CheckReplicas => return self.check_pgsql_replicas(slot, &known),
            PgsqlStep::ComparePositions => return self.compare_pgsql_positions(slot, &known),
            PgsqlStep::RecordStatus(node, status) => {
                if known.notes.find(Some(&node_name(node)), DATA_STATUS) != Some(status) {
                    return vec![Step::permanent(node, DATA_STATUS, status)];
                }
            }
            PgsqlStep::ChangeScore(node, score) => {
                if known.transient(node, SCORE).is_some_and(|present| present != score) {
                    return vec![Step::transient(node, SCORE, Some(score.to_owned()))];
                }
            }
            PgsqlStep::SetSynchronous(replica) => self.server(slot).synchronous = replica,
            PgsqlStep::Lock => self.server(slot).needs_rebuild = !self.database().is_repaired,
            PgsqlStep::UnlockIfLast => {
                if self.server(slot).is_running && notified_nodes(act, "slave").is_empty() {
                    let (timeline, was_locked) =
                        (self.server(slot).last_timeline, self.server(slot).needs_rebuild);
                    self.server(slot).needs_rebuild = false;
                    if was_locked {
                        self.wrong.extend(acknowledged::after_unlock(self, slot, timeline));
                    }
                }
            }
        }
        Vec::new()
    }

    fn check_pgsql_replicas(&mut self, slot: u8, known: &KnownStatus) -> Vec<Step> {
        if self.server(slot).timeline.is_none() {
            return Vec::new();
        }
        let before: Option<u8> = self.server(slot).synchronous;
        let mut chosen: Option<u8> = before;
        let mut steps: Vec<Step> = Vec::new();
        for replica in self.database_nodes().into_iter().filter(|replica| *replica != slot) {
            let stream = self.server(slot).streams.get(&replica).copied();
            // The state is `sync` once the replica has the commits that did not wait for it.
            let timeline: u32 = self.server(slot).last_timeline;
            let acknowledged: usize = self.database().acknowledged.get(&timeline).copied().unwrap_or(0);
            let (status, score) = match stream {
                Some(stream) if before == Some(replica) && stream.confirmed >= acknowledged => {
                    (SYNCHRONOUS, "100")
                }
                Some(_) => (ASYNCHRONOUS, NEVER),
                None => (DISCONNECTED, NEVER),
            };
            steps.push(record(replica, status));
            if known.is_online(replica) {
                steps.push(Step::Pgsql(PgsqlStep::ChangeScore(replica, score)));
            }
            if status == DISCONNECTED && chosen == Some(replica) || status == ASYNCHRONOUS && chosen.is_none()
            {
                chosen = stream.map(|_| replica);
                steps.push(Step::Pgsql(PgsqlStep::SetSynchronous(chosen)));
            }
        }
        if chosen.is_some() && chosen != before {
            steps.extend([Step::Sleep(RECHECK_NS), Step::Pgsql(PgsqlStep::CheckReplicas)]);
        }
        steps
    }

    fn compare_pgsql_positions(&mut self, slot: u8, known: &KnownStatus) -> Vec<Step> {
        let positions = self.database_nodes().into_iter().filter_map(|node| known.transient(node, POSITION));
        let positions: Vec<String> = positions.collect();
        let is_newest: bool = positions.iter().max() == known.transient(slot, POSITION).as_ref();
        let is_repaired: bool = self.database().is_repaired;
        let notes: &mut ElectionNotes = &mut self.server(slot).pgsql;
        if notes.positions != positions {
            *notes = ElectionNotes { positions, rounds: 0 };
        }
        notes.rounds += 1;
        if notes.rounds < ELECTION_ROUNDS {
            return Vec::new();
        }
        *notes = ElectionNotes::default();
        vec![if is_newest || is_repaired { own_score(slot, "1000") } else { record(slot, DISCONNECTED) }]
    }
}
