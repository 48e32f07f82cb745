//! From courses to steps: what is done to each resource, and what it waits for.
//!
//! The rules that keep a resource single stand here: a start waits for every stop, for the fencing of every node that
//! may still run it, and for every probe that could find it elsewhere.

use std::collections::BTreeSet;

use super::board::{Board, Host, HostId, Reason, Shape, UnitId};
use super::course::Course;
use super::desired::{Action, Discovery, Fence, Kind, OrderKind, PlacementStrategy, Role};
use super::graph::{Graph, StepId};
use super::hold::ResourceHold;
use super::plan::{Motive, Step, Task};
use super::status::{Changed, Instance, NodeState};
use super::turn::{Turn, opposite};
use crate::mutation::Mutation;

/// The steps of one single, by what they do.
#[derive(Clone, Debug, Default)]
pub(super) struct Deeds {
    pub(super) demotes: Vec<StepId>,
    /// Stops, and the fencing that is as good as one.
    pub(super) stops: Vec<StepId>,
    pub(super) starts: Vec<StepId>,
    pub(super) promotes: Vec<StepId>,
    /// Where it stops, for those that want its place.
    pub(super) leaves: Vec<(HostId, StepId)>,
    /// The `migrate_to` of a live migration that has not begun.
    pub(super) sends: Option<StepId>,
    /// The recurring monitors that begin.
    pub(super) monitors: Vec<StepId>,
}

impl Deeds {
    pub(super) fn of(&self, action: Action) -> &[StepId] {
        match action {
            Action::Start => &self.starts,
            Action::Stop => &self.stops,
            Action::Promote => &self.promotes,
            Action::Demote => &self.demotes,
            _ => &[],
        }
    }

    fn all(&self) -> impl Iterator<Item = StepId> + '_ {
        [&self.demotes, &self.stops, &self.starts, &self.promotes].into_iter().flatten().copied()
    }
}

/// The graph while it is drawn.
pub(super) struct Drawing<'b, 'a> {
    pub(super) board: &'b Board<'a>,
    pub(super) courses: &'b [Course],
    pub(super) graph: Graph,
    /// The fencing of each host.
    fences: Vec<Option<StepId>>,
    /// The probes of each resource.
    probes: Vec<Vec<StepId>>,
    /// Those of them that ask in which role a resource runs: nobody else is promoted before that.
    doubts: Vec<(usize, StepId)>,
    /// Those that ask whether what is taken for running does, by resource.
    checks: Vec<Vec<StepId>>,
    pub(super) deeds: Vec<Deeds>,
}

impl<'b, 'a> Drawing<'b, 'a> {
    pub(super) fn new(board: &'b Board<'a>, courses: &'b [Course]) -> Self {
        let mut drawing = Self {
            board,
            courses,
            graph: Graph::default(),
            fences: vec![None; board.hosts.len()],
            probes: vec![Vec::new(); board.resources.len()],
            doubts: Vec::new(),
            checks: vec![Vec::new(); board.resources.len()],
            deeds: vec![Deeds::default(); board.units.len()],
        };
        drawing.add_fences();
        drawing.add_probes();
        for unit in 0..board.units.len() {
            if board.units[unit].shape == Shape::Single {
                drawing.add_single(unit);
                drawing.add_lookouts(unit);
            }
        }
        drawing
    }

    /// All steps in order, and the orders that contradict one another.
    pub(super) fn finish(mut self, turns: &[Turn]) -> (Vec<Step>, BTreeSet<usize>) {
        self.add_successions();
        self.add_lone_copies();
        self.add_heirs();
        let apart = self.add_turns(turns);
        self.add_places();
        self.add_candidate_starts();
        self.add_checks(turns);
        self.add_notices();
        self.add_releases();
        self.graph.sorted(&apart)
    }

    pub(super) fn step(&mut self, unit: Option<UnitId>, host: HostId, task: Task, reason: String) -> StepId {
        let unit = unit.map(|unit| &self.board.units[unit]);
        self.graph.add(Step {
            task,
            resource: unit.map(|unit| unit.name.clone()),
            copy: unit.and_then(|unit| unit.copy),
            node: self.board.hosts[host].name.to_string(),
            after: Vec::new(),
            in_flight: false,
            is_preferred: false,
            stays_off: false,
            reason,
            motive: Motive::Other,
        })
    }

    fn add_fences(&mut self) {
        let board = self.board;
        let mut last: Option<StepId> = None;
        // Without `concurrent_fencing`, no fencing that is due may queue behind a deferred one.
        let mut hosts: Vec<HostId> = (0..board.hosts.len()).collect();
        hosts.sort_by_key(|host| board.is_fencing_deferred(*host));
        for host in hosts {
            let Some(reason) = &board.hosts[host].fence else { continue };
            let repeated = board.repeated_failure(host);
            let reason = repeated.map_or_else(
                || reason.clone(),
                |name| format!("{name} failed there soon after the last fencing"),
            );
            let step = self.step(None, host, Task::Fence, reason);
            if repeated.is_some() {
                self.graph.set_stays_off(step);
            }
            if board.is_preferred(host) {
                self.graph.set_preferred(step);
            }
            if let (Some(last), false) = (last, board.desired.cluster.concurrent_fencing) {
                self.graph.firm(last, step);
            }
            last = Some(step);
            self.fences[host] = Some(step);
        }
    }

    /// Nodes that have not yet said what they run are asked. The daemon knows by itself what it runs of its own kinds.
    fn add_probes(&mut self) {
        let board = self.board;
        if !board.desired.cluster.enable_startup_probes {
            return;
        }
        let has_unverified = board.status.instances.iter().any(|it| it.unverified);
        let asked = |host: &Host<'_>| {
            host.state == NodeState::Online && (!host.probed || has_unverified) && host.fence.is_none()
        };
        let hosts: Vec<HostId> = (0..board.hosts.len()).filter(|host| asked(&board.hosts[*host])).collect();
        let mut seen = BTreeSet::new();
        for unit in 0..board.units.len() {
            let found = &board.units[unit];
            let Some(resource) = found.resource else { continue };
            let foreign = !matches!(board.resources[resource].kind, Some(Kind::Address | Kind::Service));
            // To their agent copies with numbers are resources of their own.
            let copy = found.copy.filter(|_| board.copies(unit).is_some_and(|(_, copies)| copies.unique));
            if found.orphan || !foreign || !seen.insert((resource, copy)) {
                continue;
            }
            // What a daemon before the present one has left says that it runs, and not whether it is promoted.
            let has_roles = board.copies(unit).is_some_and(|(_, copies)| copies.promotable);
            let is_sure =
                |instance: &Instance| !instance.unsought && (!has_roles || instance.role != Role::Started);
            for host in &hosts {
                let known = board.hosts[*host].probed || board.record(unit, *host).is_some_and(is_sure);
                let top = &board.units[board.outermost(unit)];
                let searched = match found.discovery[*host].max(top.discovery[*host]) {
                    Discovery::Always => !found.exclusive && !top.exclusive,
                    Discovery::Never => false,
                    Discovery::Exclusive => true,
                };
                let is_it = |it: &Instance| {
                    it.unverified && (searched || it.role.is_active()) && (copy.is_none() || it.copy == copy)
                };
                let is_unverified =
                    board.records[resource].iter().any(|it| it.host == *host && is_it(it.instance));
                if !known && searched || is_unverified {
                    let reason = "nobody knows whether it runs there".to_string();
                    let step = self.graph.add(Step {
                        motive: Motive::Other,
                        task: Task::Probe,
                        resource: Some(found.name.clone()),
                        copy,
                        node: board.hosts[*host].name.to_string(),
                        after: Vec::new(),
                        in_flight: false,
                        is_preferred: false,
                        stays_off: false,
                        reason,
                    });
                    self.probes[resource].push(step);
                    self.checks[resource].extend(is_unverified.then_some(step));
                    if board.records[resource].iter().any(|record| record.host == *host) {
                        self.doubts.push((resource, step));
                    }
                }
            }
        }
    }

    fn add_single(&mut self, unit: UnitId) {
        let board = self.board;
        let (found, course) = (&board.units[unit], &self.courses[unit]);
        if !found.managed || course.held.is_some() {
            for host in found.leftovers.iter().filter(|host| board.hosts[**host].fence.is_none()) {
                let stop: StepId = self.act(
                    unit,
                    *host,
                    Task::Stop,
                    ("it also runs on another node".to_string(), Motive::Other),
                );
                self.deeds[unit].stops.push(stop);
                self.deeds[unit].leaves.push((*host, stop));
            }
            return self.add_watch(unit, None);
        }
        let mut deeds = Deeds::default();
        self.add_remnant(unit, &mut deeds);
        let goal = course.host;
        for host in found.active.iter().copied() {
            if goal != Some(host) || course.restart.is_some() {
                self.add_leave(unit, host, &mut deeds);
            } else if found.role == Role::Promoted
                && (course.role != Role::Promoted || course.repromote.is_some())
            {
                let reason = self.why(unit, course.repromote.as_ref());
                deeds.demotes.push(self.act(unit, host, Task::Demote, reason));
            }
        }
        if let Some(host) = goal {
            self.add_arrive(unit, host, &mut deeds);
        }
        for (demote, then) in pairs(&deeds.demotes, deeds.stops.iter().chain(&deeds.promotes)) {
            self.graph.firm(demote, then);
        }
        for (start, promote) in pairs(&deeds.starts, deeds.promotes.iter()) {
            self.graph.firm(start, promote);
        }
        let last = deeds.promotes.last().or(deeds.starts.last()).or(deeds.demotes.last()).copied();
        self.deeds[unit] = deeds;
        self.add_watch(unit, last);
    }

    /// `restart` is the reason of a resource that only follows another one's change.
    pub(super) fn why(&self, unit: UnitId, restart: Option<&String>) -> (String, Motive) {
        restart.map_or_else(
            || self.board.why(unit, &self.courses[unit]),
            |reason| (reason.clone(), Motive::Other),
        )
    }

    /// A step that the node may have begun already.
    pub(super) fn act(
        &mut self,
        unit: UnitId,
        host: HostId,
        task: Task,
        (reason, motive): (String, Motive),
    ) -> StepId {
        let action = match task {
            Task::Start => Some(Action::Start),
            Task::Stop => Some(Action::Stop),
            Task::Promote => Some(Action::Promote),
            Task::Demote => Some(Action::Demote),
            Task::MigrateTo => Some(Action::MigrateTo),
            Task::MigrateFrom => Some(Action::MigrateFrom),
            _ => None,
        };
        let in_flight = self.board.record(unit, host).and_then(|instance| instance.in_flight);
        let step = self.step(Some(unit), host, task, reason);
        self.graph.set_motive(step, motive);
        if action.is_some() && in_flight == action {
            self.graph.set_in_flight(step);
        }
        step
    }

    /// It has to leave a host: by a stop, or because the host is fenced.
    fn add_leave(&mut self, unit: UnitId, host: HostId, deeds: &mut Deeds) {
        if let Some(fence) = self.fences[host] {
            deeds.stops.push(fence);
            deeds.leaves.push((host, fence));
            return;
        }
        if !self.board.is_here(host) {
            return;
        }
        let course = &self.courses[unit];
        let reason = self.why(unit, course.restart.as_ref());
        // What could not be demoted is stopped as it is, and if that fails too the node is fenced.
        let resists =
            |instance: &Instance| instance.failed.is_some_and(|failed| failed.action == Action::Demote);
        // A former clone has several instances, of which only some are promoted.
        let is_unpromoted = |it: &Instance| it.role == Role::Unpromoted;
        if self.board.units[unit].role == Role::Promoted
            && !self.board.record(unit, host).is_some_and(|it| resists(it) || is_unpromoted(it))
        {
            let demote = self.act(unit, host, Task::Demote, reason.clone());
            deeds.demotes.push(demote);
            // The stop would end its monitors, but some agents have it down after a demotion already: that is no failure.
            let monitors = self.board.record(unit, host).map_or(&[][..], |instance| &instance.monitors[..]);
            for interval in monitors {
                let end = self.step(
                    Some(unit),
                    host,
                    Task::EndMonitor(*interval),
                    "it is about to stop".to_string(),
                );
                self.graph.firm(end, demote);
            }
        }
        if course.migrates {
            return;
        }
        let stop = self.act(unit, host, Task::Stop, reason);
        deeds.stops.push(stop);
        deeds.leaves.push((host, stop));
    }

    fn add_arrive(&mut self, unit: UnitId, host: HostId, deeds: &mut Deeds) {
        let board = self.board;
        let (found, course) = (&board.units[unit], &self.courses[unit]);
        let record = board.record(unit, host);
        let there = found.active.contains(&host);
        let starting = there && record.is_some_and(|instance| instance.in_flight == Some(Action::Start));
        if let (true, Some(from)) = (course.migrates, found.active.first().copied()) {
            self.add_way(unit, (from, host), deeds);
        } else if !there || course.restart.is_some() || starting {
            let reason = self.why(unit, course.restart.as_ref());
            let start = self.act(unit, host, Task::Start, reason);
            for stop in deeds.stops.clone() {
                self.graph.firm(stop, start);
            }
            self.wait_for_probes(unit, start);
            self.wait_for_lost(unit, start, there);
            deeds.starts.push(start);
        } else if record.is_some_and(|instance| instance.changed == Some(Changed::Reload)) {
            self.step(Some(unit), host, Task::Reload, "its configuration changed".to_string());
        }
        // Whoever waits for a promotion that is under way has to wait on.
        let promoting = there && record.is_some_and(|instance| instance.in_flight == Some(Action::Promote));
        let stays = there && course.restart.is_none() && course.repromote.is_none();
        let promoted = found.role == Role::Promoted && stays && !promoting;
        if course.role == Role::Promoted && !promoted {
            let reason = self.why(unit, course.repromote.as_ref());
            let promote = self.act(unit, host, Task::Promote, reason);
            self.wait_for_lost(unit, promote, false);
            let doubts = self.doubts.iter().filter(|(resource, _)| Some(*resource) == found.resource);
            for (_, probe) in doubts {
                self.graph.firm(*probe, promote);
            }
            deeds.promotes.push(promote);
        }
    }

    /// What a probe may yet find gone is neither watched nor told anything.
    pub(super) fn wait_for_checks(&mut self, unit: UnitId, step: StepId) {
        let Some(resource) = self.board.units[unit].resource else { return };
        for probe in self.checks[resource].clone() {
            if !self.is_due_without(unit, probe, step) {
                self.graph.firm(probe, step);
            }
        }
    }

    /// Without quorum a unit stops whatever another node's probe finds. That node may lack the configuration, and never probe.
    fn is_due_without(&self, unit: UnitId, probe: StepId, step: StepId) -> bool {
        let lacks_quorum: bool = self.board.units[unit].reason == Reason::NoQuorum;
        let is_elsewhere: bool = self.graph.node(probe) != self.graph.node(step);
        lacks_quorum && is_elsewhere && self.board.mutation != Mutation::StopAwaitsProbes
    }

    pub(super) fn wait_for_probes(&mut self, unit: UnitId, step: StepId) {
        let Some(resource) = self.board.units[unit].resource else { return };
        for probe in self.probes[resource].clone() {
            self.graph.firm(probe, step);
        }
    }

    /// A node that is to be fenced, and has not said what it ran, may run anything. Without a majority here it may have a quorum too, and start
    /// what ran nowhere; but for what it knows to run here it waits in its turn, so that may start anew where it is.
    pub(super) fn wait_for_lost(&mut self, unit: UnitId, step: StepId, is_there: bool) {
        let board = self.board;
        if board.units[unit].fence != Fence::Required {
            return;
        }
        for host in 0..board.hosts.len() {
            let lost = matches!(board.hosts[host].state, NodeState::Unclean | NodeState::Unseen);
            let unknown = board.hosts[host].state == NodeState::Unseen || !board.hosts[host].probed;
            let may_run = unknown && board.record(unit, host).is_none_or(|instance| instance.unsought)
                || board.record(unit, host).is_some_and(|it| it.unverified && !it.role.is_active());
            let may_start = !board.status.majority && !is_there;
            if let (true, Some(fence)) = (may_run || lost && may_start, self.fences[host]) {
                self.graph.firm(fence, step);
            }
        }
    }

    /// Monitors begin once the resource is in their role, and end before it leaves it. A stop ends them all.
    fn add_watch(&mut self, unit: UnitId, last: Option<StepId>) {
        let board = self.board;
        let (found, course) = (&board.units[unit], &self.courses[unit]);
        let (Some(resource), Some(host)) = (found.resource, course.host) else { return };
        if !board.is_here(host) || board.hosts[host].fence.is_some() {
            return;
        }
        let untouched = found.hold == Some(ResourceHold::Maintenance) || board.hosts[host].maintenance;
        let rests = board.rests(unit, course);
        let running: Vec<u64> = match board.record(unit, host) {
            Some(instance) if rests || !found.managed => instance.monitors.clone(),
            _ => Vec::new(),
        };
        let operations = &board.resources[resource].operations;
        let configured = operations.iter().filter(|operation| operation.watches(course.role));
        let mut wanted: Vec<u64> = configured.map(|operation| operation.interval_ms).collect();
        let default_ms = board.resources[resource].default_monitor_ms();
        if untouched {
            wanted.clear();
        } else if wanted.is_empty() && found.has_default_monitor {
            wanted.extend(default_ms);
        }
        let changes: Vec<StepId> =
            self.deeds[unit].demotes.iter().chain(&self.deeds[unit].promotes).copied().collect();
        for interval in running.iter().filter(|interval| !wanted.contains(interval)) {
            let configured = default_ms == Some(*interval)
                || operations.iter().any(|found| found.interval_ms == *interval);
            if configured || board.desired.cluster.stop_orphan_actions {
                let reason = "this monitor is no longer needed".to_string();
                let end = self.step(Some(unit), host, Task::EndMonitor(*interval), reason);
                for change in &changes {
                    self.graph.firm(end, *change);
                }
            }
        }
        for interval in wanted.iter().filter(|interval| !running.contains(interval)) {
            let reason = "a recurring monitor is configured".to_string();
            let begin = self.step(Some(unit), host, Task::Monitor(*interval), reason);
            self.deeds[unit].monitors.push(begin);
            self.wait_for_checks(unit, begin);
            if let Some(last) = last {
                self.graph.firm(last, begin);
            }
        }
    }

    /// Nobody is promoted before whoever was promoted is not any more: demoted, stopped, or fenced with its node.
    fn add_successions(&mut self) {
        let board = self.board;
        for clone in &board.units {
            if !matches!(&clone.shape, Shape::Clone(copies) if copies.promotable) {
                continue;
            }
            let singles: Vec<UnitId> = clone.members.iter().flat_map(|copy| board.singles(*copy)).collect();
            let promoted = singles.iter().filter(|single| board.units[**single].role == Role::Promoted);
            let falls = promoted
                .flat_map(|single| self.deeds[*single].demotes.iter().chain(&self.deeds[*single].stops));
            let falls: Vec<StepId> = falls.copied().collect();
            let rises: Vec<StepId> =
                singles.iter().flat_map(|single| self.deeds[*single].promotes.clone()).collect();
            for (fall, rise) in pairs(&falls, rises.iter()) {
                self.graph.firm(fall, rise);
            }
        }
    }

    /// An instance that is still starting may turn out to have the newest data. So a promotion waits for it, and so do the resources
    /// that are placed by the promoted role.
    fn add_candidate_starts(&mut self) {
        let board = self.board;
        for clone in board.top.iter().filter(|it| matches!(board.units[**it].shape, Shape::Clone(_))) {
            let singles = board.singles(*clone);
            let mut waiting: Vec<StepId> =
                singles.iter().flat_map(|it| self.deeds[*it].promotes.clone()).collect();
            if waiting.is_empty() {
                continue;
            }
            let bonds =
                board.bonds.iter().filter(|it| it.leader == *clone && it.leader_role == Some(Role::Promoted));
            let followers = bonds.filter(|it| it.role.is_none()).flat_map(|it| board.singles(it.follower));
            waiting.extend(followers.flat_map(|it| self.deeds[it].starts.clone()));
            // With `start_failure_is_fatal = false`, a failing start is repeated without end.
            let is_candidate = |single: &&UnitId| {
                let record = self.courses[**single].host.and_then(|host| board.record(**single, host));
                record.is_none_or(|it| !it.start_failed)
            };
            let starts: Vec<StepId> =
                singles.iter().filter(is_candidate).flat_map(|it| self.deeds[*it].starts.clone()).collect();
            for (start, then) in pairs(&starts, waiting.iter()) {
                self.graph.wish_unless_reversed(start, then);
            }
        }
    }

    /// Where a clone has one copy, that starts once all that were too many have stopped.
    fn add_lone_copies(&mut self) {
        let board = self.board;
        let is_lone = |shape: &Shape| matches!(shape, Shape::Clone(copies) if copies.most == 1);
        for clone in board.units.iter().filter(|unit| is_lone(&unit.shape)) {
            let singles: Vec<UnitId> = clone.members.iter().flat_map(|copy| board.singles(*copy)).collect();
            for one in &singles {
                let same =
                    singles.iter().filter(|two| board.units[**two].resource == board.units[*one].resource);
                for two in same {
                    for (stop, start) in pairs(&self.deeds[*one].stops, self.deeds[*two].starts.iter()) {
                        self.graph.firm(stop, start);
                    }
                }
            }
        }
    }

    fn add_turns(&mut self, turns: &[Turn]) -> Vec<(StepId, StepId)> {
        let mut apart = Vec::new();
        for turn in turns {
            // Within a group the order cannot contradict itself, but it can contradict what users want.
            let number = turn.constraint.unwrap_or(usize::MAX);
            for first in turn.firsts.iter().flatten().copied() {
                for then in turn.thens.iter().copied().filter(|then| *then != first) {
                    if turn.kind == OrderKind::Serialize {
                        let pairs = self.deeds[first]
                            .all()
                            .flat_map(|one| self.deeds[then].all().map(move |two| (one, two)));
                        apart.extend(pairs.filter(|(one, two)| one != two));
                        continue;
                    }
                    self.add_wishes((first, turn.first_action), (then, turn.then_action), number);
                    if self.order_migration(turn, first, then) {
                        continue;
                    }
                    if turn.symmetrical {
                        let (undone, undo) = (opposite(turn.then_action), opposite(turn.first_action));
                        self.add_wishes((then, undone), (first, undo), number);
                    }
                }
            }
        }
        apart
    }

    fn add_wishes(&mut self, first: (UnitId, Action), then: (UnitId, Action), number: usize) {
        for (one, two) in pairs(self.deeds[first.0].of(first.1), self.deeds[then.0].of(then.1).iter()) {
            // A node is fenced whatever happens to those that still run well.
            if self.graph.task(two) != Task::Fence {
                self.graph.wish(one, two, number);
            }
        }
    }

    /// What a probe may yet find gone is not acted on, and nothing follows it.
    fn add_checks(&mut self, turns: &[Turn]) {
        if self.checks.iter().all(Vec::is_empty) {
            return;
        }
        let mut followers = vec![Vec::new(); self.board.units.len()];
        for turn in turns {
            turn.firsts.iter().flatten().for_each(|first| followers[*first].extend(&turn.thens));
        }
        for bond in &self.board.bonds {
            for leader in self.board.singles(bond.leader) {
                for follower in self.board.singles(bond.follower) {
                    followers[leader].push(follower);
                    // A follower's stickiness draws its leader to where it is believed to run.
                    followers[follower].push(leader);
                }
            }
        }
        for (first, unit) in self.board.units.iter().enumerate() {
            let Some(probes) = unit.resource.map(|it| &self.checks[it]).filter(|it| !it.is_empty()) else {
                continue;
            };
            let (mut open, mut met) = (vec![first], BTreeSet::from([first]));
            while let Some(then) = open.pop() {
                open.extend(followers[then].iter().copied().filter(|next| met.insert(*next)));
                for step in self.deeds[then].all() {
                    for probe in probes {
                        if !self.is_due_without(then, *probe, step) {
                            self.graph.firm_unless_fence(*probe, step);
                        }
                    }
                }
            }
        }
    }

    /// Who needs the place of another waits until that has left: those that must be apart, and where room counts.
    fn add_places(&mut self) {
        let board = self.board;
        for bond in board.bonds.iter().filter(|bond| bond.score.is_never()) {
            for one in board.singles(bond.follower) {
                for two in board.singles(bond.leader) {
                    self.make_way(one, two);
                    self.make_way(two, one);
                }
            }
        }
        if board.desired.cluster.placement_strategy == PlacementStrategy::Default {
            return;
        }
        let needs = |unit: &UnitId| {
            let resource = board.units[*unit].resource;
            resource.is_some_and(|resource| !board.resources[resource].utilization.is_empty())
        };
        let needy: Vec<UnitId> = (0..board.units.len()).filter(needs).collect();
        let leaving: Vec<UnitId> =
            needy.iter().copied().filter(|unit| !self.deeds[*unit].leaves.is_empty()).collect();
        for one in &leaving {
            for two in &needy {
                self.make_way(*one, *two);
            }
        }
    }

    /// `two` starts where `one` stops only after that.
    fn make_way(&mut self, one: UnitId, two: UnitId) {
        if one == two {
            return;
        }
        let host = self.courses[two].host;
        for (left, stop) in self.deeds[one].leaves.clone() {
            for start in self.deeds[two].starts.clone() {
                if Some(left) == host {
                    self.graph.wish(stop, start, usize::MAX);
                }
            }
        }
    }

    /// A node that wants to leave may go once nothing runs on it.
    fn add_releases(&mut self) {
        let board = self.board;
        for host in 0..board.hosts.len() {
            let found = &board.hosts[host];
            if !found.leaving || found.state != NodeState::Online || found.fence.is_some() {
                continue;
            }
            // A resource that also runs on a node in its grace period is stopped only when that ends.
            let has_waiting: bool =
                board.units.iter().any(|unit| unit.waiting && unit.active.contains(&host));
            if has_waiting || board.keeping_host(host, self.courses).is_some() {
                continue;
            }
            let release = self.step(None, host, Task::Release, "it is shutting down".to_string());
            for unit in 0..board.units.len() {
                for (left, stop) in self.deeds[unit].leaves.clone() {
                    if left == host {
                        self.graph.firm(stop, release);
                    }
                }
            }
        }
    }
}

/// Each of one with each of another.
fn pairs<'s>(ones: &'s [StepId], twos: impl Iterator<Item = &'s StepId>) -> Vec<(StepId, StepId)> {
    twos.flat_map(|two| ones.iter().map(move |one| (*one, *two))).collect()
}
