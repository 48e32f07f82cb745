//! Live migrations: their steps, and how a plan goes on with one that an earlier plan has begun.
//!
//! A migration takes seconds or minutes, and any news makes a new plan meanwhile: another view, another desired state, a failure
//! of something else. Each end says how far it has come ([`Migration`]), and the two together tell what is left to do:
//!
//! | source | target | it runs on | what is left |
//! |---|---|---|---|
//! | ordered, never begun | awaited | the source | a stop at the target |
//! | ordered and in flight, or sent | awaited | its way | the rest of the way, then a stop at the source |
//! | sent | arrived | the target | a stop at the source |
//!
//! In every other case (an end has failed or was lost, the source has forgotten, the target may not have it any more) what is in flight is
//! waited for, and then it is stopped at both ends and started anew. Deliberately not here: whether something may migrate (`course`).

use super::board::{Board, HostId, Record, UnitId};
use super::course::Course;
use super::desired::{Action, Role};
use super::plan::{Motive, Task};
use super::status::{Changed, Migration, NodeState};
use super::steps::{Deeds, Drawing};
use super::turn::{Turn, opposite};

impl Board<'_> {
    /// Tells a single where it is, if all that is active of it are the two ends of a migration; says whether that is so.
    pub(super) fn add_migration(&mut self, single: UnitId, active: &[Record<'_>]) -> bool {
        let &[one, two] = active else { return false };
        let is_well = |end: &Record<'_>| {
            let host = &self.hosts[end.host];
            let obeys = host.state == NodeState::Online && host.fence.is_none() && !host.maintenance;
            obeys && end.instance.failed.is_none()
        };
        if !active.iter().all(is_well) {
            return false;
        }
        let is_source = matches!(one.instance.migration, Some(Migration::Ordered | Migration::Sent));
        let (source, target) = if is_source { (one, two) } else { (two, one) };
        let stage = |end: Record<'_>| Some((end.instance.migration?, end.instance.in_flight));
        let Some(stages) = stage(source).zip(stage(target)) else { return false };
        let (runs_on, bound_for, remnant) = match stages {
            ((Migration::Ordered, None), (Migration::Awaited, None | Some(Action::Stop))) => {
                (source.host, None, Some(target.host))
            }
            ((Migration::Ordered, Some(Action::MigrateTo)), (Migration::Awaited, None))
            | ((Migration::Sent, None), (Migration::Awaited, None | Some(Action::MigrateFrom))) => {
                (source.host, Some(target.host), None)
            }
            (
                (Migration::Sent, None | Some(Action::Stop)),
                (Migration::Arrived, None | Some(Action::ReloadAgent)),
            ) => (target.host, None, Some(source.host)),
            _ => return false,
        };
        let unit = &mut self.units[single];
        (unit.active, unit.role) = (vec![runs_on], Role::Started);
        (unit.bound_for, unit.remnant) = (bound_for, remnant);
        true
    }

    /// Singles that are on their way, and cannot go on with it.
    pub(super) fn stranded(&self, courses: &[Course]) -> Vec<UnitId> {
        let is_stranded = |unit: &UnitId| {
            let (course, target) = (&courses[*unit], self.units[*unit].bound_for);
            target.is_some() && !(course.migrates && course.host == target)
        };
        (0..self.units.len()).filter(is_stranded).collect()
    }
}

impl Drawing<'_, '_> {
    /// Clears away what a migration has left at the end at which the resource is not.
    pub(super) fn add_remnant(&mut self, unit: UnitId, deeds: &mut Deeds) {
        let Some(host) = self.board.units[unit].remnant else { return };
        let reason =
            if self.has_sent(unit, host) { "it has migrated" } else { "its migration never started" };
        let stop = self.act(unit, host, Task::Stop, (reason.to_string(), Motive::Other));
        deeds.stops.push(stop);
        deeds.leaves.push((host, stop));
    }

    /// The steps from one host to another, as far as they have not been done.
    pub(super) fn add_way(&mut self, unit: UnitId, (source, target): (HostId, HostId), deeds: &mut Deeds) {
        let reason = self.why(unit, None);
        let send =
            (!self.has_sent(unit, source)).then(|| self.act(unit, source, Task::MigrateTo, reason.clone()));
        let take = self.act(unit, target, Task::MigrateFrom, reason);
        let stop = self.step(Some(unit), source, Task::Stop, "it has migrated".to_string());
        self.graph.firm(take, stop);
        if let Some(send) = send {
            self.graph.firm(send, take);
        }
        // What is in flight waits for nothing any more.
        let next = send.filter(|_| self.board.units[unit].bound_for.is_none()).unwrap_or(take);
        for remnant in &deeds.stops {
            self.graph.firm(*remnant, next);
        }
        // To `migrate_from` it would seem to have the present parameters already.
        if next != take
            && self.board.record(unit, source).is_some_and(|it| it.changed == Some(Changed::Reload))
        {
            let reload = self.step(Some(unit), source, Task::Reload, "its configuration changed".to_string());
            self.graph.firm(reload, next);
        }
        self.wait_for_probes(unit, next);
        self.wait_for_lost(unit, next, false);
        deeds.stops.extend(send);
        deeds.sends = (next != take).then_some(next);
        deeds.starts.push(take);
        deeds.leaves.push((source, stop));
    }

    /// Orders a live migration against a resource that it depends on, and that does not restart. Returns whether this is such a pair.
    ///
    /// The resource runs on the target from `migrate_to` on, and on the source until the final stop.
    pub(super) fn order_migration(&mut self, turn: &Turn, first: UnitId, then: UnitId) -> bool {
        let (of_first, of_then) = (&self.deeds[first], &self.deeds[then]);
        let is_live = self.courses[first].migrates;
        let (ups, downs) = (of_first.of(turn.first_action), of_first.of(opposite(turn.first_action)));
        let restarts = !is_live && !ups.is_empty() && !downs.is_empty();
        let is_upwards =
            matches!(turn.first_action, Action::Start | Action::Promote) && turn.then_action == Action::Start;
        if !self.courses[then].migrates || restarts || !is_upwards {
            return false;
        }
        let number = turn.constraint.unwrap_or(usize::MAX);
        for (up, send) in ups.iter().filter_map(|up| Some(*up).zip(of_then.sends)) {
            self.graph.wish(up, send, number);
        }
        for down in downs.iter().filter(|_| turn.symmetrical && !is_live) {
            if self.graph.task(*down) != Task::Fence {
                of_then.stops.iter().for_each(|send| self.graph.wish(*send, *down, number));
                of_then.leaves.iter().for_each(|(_, leave)| self.graph.wish(*leave, *down, number));
            }
        }
        true
    }

    fn has_sent(&self, unit: UnitId, host: HostId) -> bool {
        self.board.record(unit, host).is_some_and(|instance| instance.migration == Some(Migration::Sent))
    }
}
