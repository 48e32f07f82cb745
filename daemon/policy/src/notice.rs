//! Notices: copies of a clone with `notify` are told before and after others change.
//!
//! For each kind of change there is one round: all copies that run are told, then the change happens, then all that run
//! are told again; a round begins after the one before it. What was done before, and was not told to all, makes a round
//! without a change: a view may end between the two.
//!
//! The fencing of a node stands for the demotion and the stop of its instances, and is notified afterwards only. So is the demotion of
//! a lost primary that needs no fencing.

use super::board::{Board, HostId, Shape, UnitId};
use super::desired::{Action, Fence, Role};
use super::graph::StepId;
use super::plan::Task;
use super::status::NodeState;
use super::steps::Drawing;

/// The rounds, in their order.
const ROUNDS: [Action; 4] = [Action::Demote, Action::Stop, Action::Start, Action::Promote];

impl Drawing<'_, '_> {
    pub(super) fn add_notices(&mut self) {
        let board = self.board;
        for clone in &board.units {
            if matches!(&clone.shape, Shape::Clone(copies) if copies.notify) {
                let singles: Vec<UnitId> =
                    clone.members.iter().flat_map(|copy| board.singles(*copy)).collect();
                self.add_rounds(board, &singles);
            }
        }
    }

    fn add_rounds(&mut self, board: &Board<'_>, singles: &[UnitId]) {
        let rounds = ROUNDS.map(|action| {
            let steps = singles.iter().flat_map(|single| match action {
                Action::Demote | Action::Stop if self.is_replaced(*single) => Vec::new(),
                Action::Demote => self.deeds[*single].demotes.clone(),
                Action::Stop => self.deeds[*single].stops.clone(),
                Action::Start => self.deeds[*single].starts.clone(),
                _ => self.deeds[*single].promotes.clone(),
            });
            (action, steps.collect::<Vec<StepId>>())
        });
        let mut last: Vec<StepId> = Vec::new();
        // What comes now may have to wait for a fencing; what was done before does not.
        for (action, _) in rounds.iter().filter(|(_, steps)| steps.is_empty()) {
            if self.is_untold(singles, *action) {
                let runs =
                    |single: UnitId| board.units[single].active.iter().map(move |host| (single, *host));
                let all = singles.iter().copied().flat_map(runs).collect();
                last = self.tell(all, Task::NotifyAfter(*action), last);
            }
        }
        let has_fencing = rounds.iter().flat_map(|(_, steps)| steps).any(|step| self.is_fence(*step));
        let is_promotion_untold = rounds[3].1.is_empty() && self.is_untold(singles, Action::Promote);
        let has_demotions = !rounds[0].1.is_empty();
        let has_promotions: bool = !rounds[3].1.is_empty();
        if has_promotions && self.has_lost_primary(singles) && !self.is_untold(singles, Action::Demote) {
            // pgsql's replicas publish their WAL positions at this notification, and compare them before the promotion.
            let listeners = self.listeners(singles, Action::Stop, false);
            last = self.tell(listeners, Task::NotifyAfter(Action::Demote), last);
        }
        for (action, mut steps) in rounds.into_iter().filter(|(_, steps)| !steps.is_empty()) {
            let told =
                self.tell(self.listeners(singles, action, true), Task::NotifyBefore(action), Vec::new());
            for (first, then) in
                last.iter().flat_map(|first| told.iter().chain(&steps).map(move |then| (*first, *then)))
            {
                self.graph.firm_unless_fence(first, then);
            }
            for (first, then) in told.iter().flat_map(|first| steps.iter().map(move |then| (*first, *then))) {
                self.graph.firm_unless_fence(first, then);
            }
            if action == Action::Stop && !has_demotions {
                steps.extend(self.notify_fenced_primaries(singles, &last));
            }
            last = self.tell(self.listeners(singles, action, false), Task::NotifyAfter(action), steps);
        }
        if is_promotion_untold {
            last = self.notify_starting_instances(singles, last);
        }
        self.delay_monitors(singles, &last, has_fencing || self.has_failed_promotion(singles));
    }

    /// An instance that starts is not shown a promotion that is still to be notified, so it must get that notification too.
    fn notify_starting_instances(&mut self, singles: &[UnitId], last: Vec<StepId>) -> Vec<StepId> {
        if singles.iter().all(|single| self.courses[*single].role != Role::Promoted) {
            return last;
        }
        let starting = singles.iter().filter(|single| !self.deeds[**single].starts.is_empty());
        let starting = starting.filter_map(|single| Some((*single, self.courses[*single].host?))).collect();
        self.tell(starting, Task::NotifyAfter(Action::Promote), last)
    }

    /// Monitors begin after the last round, as in Pacemaker. pgsql's demotion stops the server, and a monitor that found it so would
    /// put its recovery before the promotion. A plan that may never finish delays no monitor of an instance that stays as it is.
    fn delay_monitors(&mut self, singles: &[UnitId], last: &[StepId], may_never_finish: bool) {
        for deeds in singles.iter().map(|single| &self.deeds[*single]) {
            if may_never_finish
                && deeds.starts.is_empty()
                && deeds.demotes.is_empty()
                && deeds.promotes.is_empty()
            {
                continue;
            }
            for monitor in &deeds.monitors {
                last.iter().for_each(|step| self.graph.firm(*step, *monitor));
            }
        }
    }

    /// PAF's promotions keep failing while an instance is dead and counts as running.
    fn has_failed_promotion(&self, singles: &[UnitId]) -> bool {
        let resources = singles.iter().filter_map(|single| self.board.units[*single].resource);
        let mut records = resources.flat_map(|resource| &self.board.records[resource]);
        records.any(|record| record.instance.failed.is_some_and(|failed| failed.action == Action::Promote))
    }

    /// Notifies the remaining instances of the demotion that a fencing implies. This is no round of its own, because a node must be able
    /// to stop its instance while the fencing of another one fails.
    fn notify_fenced_primaries(&mut self, singles: &[UnitId], last: &[StepId]) -> Vec<StepId> {
        let promoted = singles.iter().filter(|single| self.board.units[**single].role == Role::Promoted);
        let stops = promoted.flat_map(|single| &self.deeds[*single].stops).copied();
        let fences: Vec<StepId> = stops.filter(|step| self.is_fence(*step)).collect();
        if fences.is_empty() {
            return fences;
        }
        let listeners = self.listeners(singles, Action::Stop, false);
        self.tell(listeners, Task::NotifyAfter(Action::Demote), [last, &fences[..]].concat())
    }

    /// The clone's only primary was on a lost node, and is replaced without a demotion or a fencing.
    fn has_lost_primary(&self, singles: &[UnitId]) -> bool {
        let board = self.board;
        let units = || singles.iter().map(|single| &board.units[*single]);
        let has_primary: bool = units().any(|unit| unit.role == Role::Promoted);
        let unfenced = units().filter(|unit| unit.fence != Fence::Required).filter_map(|unit| unit.resource);
        let was_lost: bool = unfenced.flat_map(|resource| &board.records[resource]).any(|record| {
            record.instance.role == Role::Promoted && board.hosts[record.host].state == NodeState::Unclean
        });
        was_lost && !has_primary
    }

    /// The instance is a former primary that has returned, and the others have taken it for gone since its loss.
    fn is_replaced(&self, single: UnitId) -> bool {
        let board = self.board;
        let mut instances = board.units[single].active.iter().filter_map(|host| board.record(single, *host));
        instances.any(|instance| board.status.is_replaced(instance))
    }

    fn is_fence(&self, step: StepId) -> bool {
        self.graph.task(step) == Task::Fence
    }

    /// Tells copies that run on nodes that are well, after these steps; gives both.
    fn tell(&mut self, copies: Vec<(UnitId, HostId)>, task: Task, mut steps: Vec<StepId>) -> Vec<StepId> {
        let (board, firsts) = (self.board, steps.len());
        let is_well = |host: HostId| board.is_here(host) && board.hosts[host].fence.is_none();
        for (single, host) in copies.into_iter().filter(|(_, host)| is_well(*host)) {
            let notice =
                self.step(Some(single), host, task, "other instances of its clone are changing".to_string());
            steps[..firsts].iter().for_each(|step| self.graph.firm(*step, notice));
            if steps[..firsts].iter().any(|step| self.graph.task(*step) == Task::Promote) {
                // A promotion that is under way does not wait for the starts.
                self.deeds[single].starts.iter().for_each(|start| self.graph.firm(*start, notice));
            }
            self.wait_for_checks(single, notice);
            steps.push(notice);
        }
        steps
    }

    /// This was done to a copy, and others may not have heard of it.
    fn is_untold(&self, singles: &[UnitId], action: Action) -> bool {
        let board = self.board;
        let resources = singles.iter().filter_map(|single| board.units[*single].resource);
        let mut records = resources.flat_map(|resource| &board.records[resource]);
        records.any(|record| record.instance.untold == Some(action) && board.is_here(record.host))
    }

    /// Where copies run before or after a round.
    fn listeners(&self, singles: &[UnitId], round: Action, before: bool) -> Vec<(UnitId, HostId)> {
        let stopped = matches!(round, Action::Start | Action::Promote) || round == Action::Stop && !before;
        let started = round == Action::Promote || round == Action::Start && !before;
        let places = |single: &UnitId| -> Vec<(UnitId, HostId)> {
            let course = &self.courses[*single];
            let stays = |host: &HostId| !stopped || course.host == Some(*host) && course.restart.is_none();
            let active = self.board.units[*single].active.iter().copied().filter(stays);
            let active = active.filter(|_| !self.is_replaced(*single));
            let hosts: Vec<HostId> =
                if started { course.host.into_iter().collect() } else { active.collect() };
            hosts.into_iter().map(|host| (*single, host)).collect()
        };
        singles.iter().flat_map(places).collect()
    }
}
