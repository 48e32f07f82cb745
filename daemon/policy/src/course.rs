//! The course of each resource: whether it starts, stops, moves, restarts, or changes its role.
//!
//! Placement says where a resource belongs. Here others are asked whether it can get there: what must start after
//! something that will not run, or together with it, does not run either, and what waits for something that restarts
//! restarts with it. That is repeated until nothing changes.

use super::board::{Board, Cause, HostId, Reason, Shape, UnitId};
use super::desired::{Action, MultipleActive, OrderKind, Role};
use super::status::{Changed, Instance};
use super::turn::Turn;

/// What becomes of one single.
#[derive(Clone, Debug, Default)]
pub(super) struct Course {
    /// Where it will run.
    pub(super) host: Option<HostId>,
    /// What it will be there.
    pub(super) role: Role,
    /// It stops and starts again where it is, for this reason.
    pub(super) restart: Option<String>,
    /// It is demoted and promoted again, for this reason.
    pub(super) repromote: Option<String>,
    /// It can go on to its new host without a stop.
    pub(super) migrates: bool,
    /// Something keeps it from its place.
    pub(super) waits: Option<UnitId>,
    /// What keeps it from its place has its address, and does not let go of it.
    pub(super) is_taken: bool,
    /// It is left as it is for this one, which is not managed and needs it.
    pub(super) held: Option<UnitId>,
}

/// Why something is left as it is.
#[derive(Clone, Copy, Debug)]
struct Held {
    by: UnitId,
    /// It should not run at all.
    unwanted: bool,
}

impl Board<'_> {
    pub(super) fn courses(&self, turns: &[Turn]) -> Vec<Course> {
        let mut held: Vec<Option<Held>> = vec![None; self.units.len()];
        let mut courses = self.settled(turns, &held);
        // What is left as it is changes what others need, so all are asked anew. Each round holds one more at the
        // least.
        while self.hold(turns, &courses, &mut held) {
            courses = self.settled(turns, &held);
        }
        for unit in 0..self.units.len() {
            courses[unit].migrates = self.can_migrate(unit, &courses);
        }
        while turns.iter().fold(false, |changed, turn| self.limit_migration(turn, &mut courses) | changed) {}
        courses
    }

    /// A resource migrates live only if what it is ordered after stays available meanwhile. Returns whether one may not.
    fn limit_migration(&self, turn: &Turn, courses: &mut [Course]) -> bool {
        if turn.kind != OrderKind::Mandatory || !turn.thens.iter().any(|then| courses[*then].migrates) {
            return false;
        }
        let is_available = |first: &UnitId| {
            let course = &courses[*first];
            let only_starts = self.units[*first].active.is_empty() && course.host.is_some();
            self.rests(*first, course) || course.migrates || only_starts
        };
        if turn.firsts.iter().filter(|set| set.iter().all(is_available)).count() >= turn.needed {
            return false;
        }
        turn.thens.iter().for_each(|then| courses[*then].migrates = false);
        true
    }

    fn settled(&self, turns: &[Turn], held: &[Option<Held>]) -> Vec<Course> {
        let start = |unit: UnitId| {
            held[unit]
                .map_or_else(|| self.course(unit, self.units[unit].host), |held| self.held_course(unit, held))
        };
        let mut courses: Vec<Course> = (0..self.units.len()).map(start).collect();
        // Each round takes something away or adds a restart, so there is an end; the bound is for the reader.
        for _ in 0..=4 * self.units.len() {
            let waited =
                turns.iter().fold(false, |changed, turn| self.apply_turn(turn, &mut courses) | changed);
            // Who has an address is asked once the others have been: they may have to let go of it.
            if !self.apply_bonds(&mut courses)
                && !waited
                && !self.follow_held(&mut courses)
                && !self.apply_addresses(&mut courses)
                && !self.apply_limits(&mut courses)
            {
                break;
            }
        }
        courses
    }

    /// It stays as it is. Those after it stop nevertheless, if it should not run at all.
    fn held_course(&self, unit: UnitId, held: Held) -> Course {
        let found = &self.units[unit];
        let waits = held.unwanted.then_some(held.by);
        Course {
            host: found.active.first().copied(),
            role: found.role,
            waits,
            held: Some(held.by),
            ..Course::default()
        }
    }

    fn course(&self, unit: UnitId, host: Option<HostId>) -> Course {
        let found = &self.units[unit];
        let Some(host) = host.filter(|_| found.shape == Shape::Single) else {
            return Course::default();
        };
        let promotable = self.copies(unit).is_some_and(|(_, copies)| copies.promotable);
        let plain = if promotable { Role::Unpromoted } else { Role::Started };
        let mut course =
            Course { host: Some(host), role: found.next.unwrap_or(plain).max(plain), ..Course::default() };
        if !found.managed {
            course.role = found.role;
            return course;
        }
        let there = found.active.contains(&host);
        if there {
            let record = self.record(unit, host);
            let changed = record.and_then(|instance| instance.changed);
            let stopping = record.is_some_and(|instance| instance.in_flight == Some(Action::Stop));
            let twice = found.active.len() > 1 && found.multiple != MultipleActive::StopUnexpected;
            course.restart = if stopping {
                Some("a stop is in progress".to_string())
            } else if found.failed {
                Some("it failed".to_string())
            } else if twice {
                Some("it is active on multiple nodes".to_string())
            } else {
                (changed == Some(Changed::Restart)).then(|| "its configuration changed".to_string())
            };
            if course.restart.is_some() && self.lacks_lease(unit) {
                return Course::default();
            }
            if found.demote && course.role == Role::Promoted {
                course.repromote = Some("it failed, and on_fail is demote".to_string());
            }
        }
        course
    }

    /// It goes on as it is.
    pub(super) fn rests(&self, unit: UnitId, course: &Course) -> bool {
        course.host.is_some_and(|host| self.units[unit].active == [host]) && course.restart.is_none()
    }

    /// It is in the role that a turn waits for, or will be. What is not managed and should not run counts as stopped.
    fn reaches(&self, unit: UnitId, course: &Course, role: Role) -> bool {
        let wanted = self.units[unit].managed && course.held.is_none() || course.waits.is_none();
        course.host.is_some() && course.role >= role && wanted
    }

    /// It is in that role already, and stays in it.
    fn keeps(&self, unit: UnitId, course: &Course, role: Role) -> bool {
        self.stays(unit, course, role) && self.reaches(unit, course, role)
    }

    /// The same, though it may count as stopped, for it should be and is left as it is.
    fn stays(&self, unit: UnitId, course: &Course, role: Role) -> bool {
        let promoted =
            role != Role::Promoted || self.units[unit].role == Role::Promoted && course.repromote.is_none();
        // An unmanaged resource that is active twice stays so, or whatever needs it would be restarted by every plan.
        let found = &self.units[unit];
        let is_there = course.host.is_some_and(|host| found.active.contains(&host));
        // The stop of a surplus instance behind a closed gate does not disturb the one that stays.
        let is_undisturbed = found.has_gate && course.restart.is_none();
        let is_left = is_there && (!found.managed || is_undisturbed);
        (self.rests(unit, course) || is_left) && promoted && course.role >= role
    }

    /// A hold or a grace period has begun during its start, so the plan has no step that its dependents could wait for.
    fn is_left_starting(&self, single: UnitId) -> bool {
        let unit = &self.units[single];
        let is_starting = |instance: &Instance| {
            instance.in_flight == Some(Action::Start) || unit.waiting && instance.failed.is_some()
        };
        !unit.managed
            && unit
                .active
                .iter()
                .any(|host| self.is_here(*host) && self.record(single, *host).is_some_and(is_starting))
    }

    /// Lets a turn bar and restart what waits; says whether something changed.
    fn apply_turn(&self, turn: &Turn, courses: &mut [Course]) -> bool {
        let raising = |action: Action| matches!(action, Action::Start | Action::Promote);
        if turn.kind != OrderKind::Mandatory || !raising(turn.first_action) || !raising(turn.then_action) {
            return false;
        }
        let role = Self::leads_to(turn.first_action);
        let whole = |set: &&Vec<UnitId>| set.iter().all(|first| self.reaches(*first, &courses[*first], role));
        let possible = turn.firsts.iter().filter(whole).count() >= turn.needed;
        let kept = |set: &&Vec<UnitId>| set.iter().all(|first| self.keeps(*first, &courses[*first], role));
        let steady = turn.firsts.iter().filter(kept).count() >= turn.needed;
        let is_missing = |first: &UnitId| possible || !self.reaches(*first, &courses[*first], role);
        let first = turn.firsts.iter().flatten().copied().find(is_missing).or(Some(turn.subject));
        // What runs may go on beside a blocked resource, but nothing starts on top of one.
        let is_blocked = |first: &UnitId| {
            self.units[*first].stuck && self.units[*first].blocked.is_some() || self.is_left_starting(*first)
        };
        let sound = turn.firsts.iter().filter(whole).filter(|set| !set.iter().any(is_blocked));
        let blocked = if sound.count() < turn.needed {
            turn.firsts.iter().flatten().copied().find(is_blocked)
        } else {
            None
        };
        let promotes = turn.then_action == Action::Promote;
        let mut changed = false;
        for then in &turn.thens {
            if courses[*then].host.is_none() {
                continue;
            }
            if !self.units[*then].managed || courses[*then].held.is_some() {
                let is_cause =
                    |first: UnitId| courses[first].held == Some(*then) && courses[first].host.is_none();
                if !possible
                    && turn.symmetrical
                    && !first.is_some_and(is_cause)
                    && courses[*then].waits.is_none()
                {
                    courses[*then].waits = first;
                    changed = true;
                }
                continue;
            }
            if !possible {
                // An asymmetrical order only prevents the action. It undoes none.
                if !turn.symmetrical && self.stays(*then, &courses[*then], Self::leads_to(turn.then_action)) {
                    continue;
                }
                changed |= bar(&mut courses[*then], first, promotes);
                continue;
            }
            if let Some(blocked) = blocked
                && !self.stays(*then, &courses[*then], Self::leads_to(turn.then_action))
            {
                changed |= bar(&mut courses[*then], Some(blocked), promotes);
                continue;
            }
            let host = courses[*then].host;
            let near_falls = turn.firsts.iter().flatten().any(|first| {
                let here = host.is_some_and(|host| self.units[*first].active.contains(&host));
                let returns = courses[*first].host == host && courses[*first].role >= role;
                here && returns
                    && self.units[*first].role >= role
                    && !self.stays(*first, &courses[*first], role)
            });
            if (!steady || near_falls && turn.firsts.len() > 1) && turn.symmetrical && turn.passes_restarts {
                let name = first.map_or("", |first| self.units[first].name.as_str());
                let reason = || format!("it depends on {name}, which is changing state");
                let course = &courses[*then];
                let running = self.rests(*then, course);
                let promoted =
                    running && self.units[*then].role == Role::Promoted && course.role == Role::Promoted;
                if promotes && promoted && course.repromote.is_none() {
                    courses[*then].repromote = Some(reason());
                    changed = true;
                } else if !promotes && running {
                    courses[*then].restart = Some(reason());
                    changed = true;
                }
            }
        }
        changed
    }

    /// What must be with something that will not run does not run either.
    fn apply_bonds(&self, courses: &mut [Course]) -> bool {
        let mut changed = false;
        for bond in self.bonds.iter().filter(|bond| bond.score.is_always()) {
            let role = bond.leader_role.unwrap_or(Role::Started);
            if role > Role::Started && !self.copies(bond.leader).is_some_and(|(_, copies)| copies.promotable)
            {
                continue;
            }
            let leaders = self.singles(bond.leader);
            // Only what was placed and then barred is news; the rest has been counted when the follower was placed.
            let barred = |single: &UnitId| {
                courses[*single].waits.is_some() && !self.reaches(*single, &courses[*single], role)
            };
            let (any, all) = (leaders.iter().any(barred), leaders.iter().all(barred));
            let clone = matches!(self.units[bond.leader].shape, Shape::Clone(_));
            if !(all || any && !clone) {
                continue;
            }
            let promotes = bond.role == Some(Role::Promoted);
            for single in self.singles(bond.follower) {
                let free = self.units[single].managed && courses[single].held.is_none();
                if free && courses[single].host.is_some() {
                    changed |= bar(&mut courses[single], leaders.first().copied(), promotes);
                }
            }
        }
        changed
    }

    /// A dependent was placed by its primary's new node. If the primary is held on its old one, the dependent stays too, or stops.
    fn follow_held(&self, courses: &mut [Course]) -> bool {
        let is_displaced = |unit: UnitId, course: &Course| {
            course.host.is_some() && course.host != self.units[unit].host && self.units[unit].copy.is_none()
        };
        if !courses.iter().enumerate().any(|(unit, course)| is_displaced(unit, course)) {
            return false;
        }
        let mut changed = false;
        let constraints = self.bonds.iter().filter(|it| it.constraint.is_some() && it.role.is_none());
        for bond in constraints.filter(|it| it.score.is_always() || it.score.is_never()) {
            let primary = self.singles(bond.leader).into_iter().find(|it| is_displaced(*it, &courses[*it]));
            let Some(host) = primary.and_then(|it| courses[it].host) else { continue };
            let near = self.alike(host, bond.attribute.as_deref());
            let fits = |host: &HostId| near.contains(host) == bond.score.is_always();
            let present = self.tenable_host(bond.follower).filter(fits);
            for single in self.singles(bond.follower) {
                let course = &mut courses[single];
                if course.host.is_some_and(|it| !fits(&it))
                    && self.units[single].managed
                    && course.held.is_none()
                {
                    *course = Course {
                        waits: primary.filter(|_| present.is_none()),
                        ..self.course(single, present)
                    };
                    changed = true;
                }
            }
        }
        changed
    }

    /// The node of a resource or group, if only one colocation constraint keeps it from staying there.
    fn tenable_host(&self, unit: UnitId) -> Option<HostId> {
        let [host] = self.units[unit].active[..] else { return None };
        let entries = self.singles(unit).into_iter().flat_map(|it| &self.units[it].ledger);
        let bans = entries.filter(|it| it.score.is_never() && it.host.is_none_or(|it| it == host));
        let is_inner =
            |cause: Cause| matches!(cause, Cause::Follows(it) if self.bonds[it].constraint.is_none());
        let is_whole = self.units[unit].parent.is_none() && self.copies(unit).is_none();
        (is_whole && self.available(host) && bans.filter(|it| !is_inner(it.cause)).count() <= 1)
            .then_some(host)
    }

    /// Copies were counted as wholes, and members that nobody may touch stay as they are all the same. So each resource of a clone is
    /// counted once more: nothing is started or promoted beyond what it may have. Says whether something changed.
    fn apply_limits(&self, courses: &mut [Course]) -> bool {
        let mut changed = false;
        for clone in &self.top {
            let Shape::Clone(copies) = &self.units[*clone].shape else { continue };
            let mut singles = self.singles(*clone);
            singles.sort_by_key(|single| self.units[*single].resource);
            for same in singles.chunk_by(|one, two| self.units[*one].resource == self.units[*two].resource) {
                for (role, most) in [(Role::Started, copies.most), (Role::Promoted, copies.promoted as usize)]
                {
                    let all = same
                        .iter()
                        .copied()
                        .filter(|it| courses[*it].host.is_some() && courses[*it].role >= role);
                    let (stay, come): (Vec<UnitId>, Vec<UnitId>) =
                        all.partition(|it| !self.units[*it].managed || self.stays(*it, &courses[*it], role));
                    let is_in_doubt = |single: &UnitId| {
                        let unit = &self.units[*single];
                        unit.role != Role::Promoted
                            && unit.active.iter().any(|host| {
                                self.record(*single, *host)
                                    .is_some_and(|instance| instance.role == Role::Promoted)
                            })
                    };
                    // A held instance that may be promoted demotes no other, but none is promoted beside it.
                    let most: usize =
                        if role == Role::Promoted && same.iter().any(is_in_doubt) { 0 } else { most };
                    for surplus in come.into_iter().skip(most.saturating_sub(stay.len())) {
                        changed |= bar(&mut courses[surplus], stay.first().copied(), role == Role::Promoted);
                    }
                }
            }
        }
        changed
    }

    /// The blocked resource that `unit` is, or that it is held for. `held_by` gives the next one in the chain.
    fn stuck_behind(&self, unit: UnitId, held_by: impl Fn(UnitId) -> Option<UnitId>) -> Option<UnitId> {
        let chain = std::iter::successors(Some(unit), |unit| held_by(*unit));
        chain.take(self.units.len()).find(|unit| self.units[*unit].stuck)
    }

    /// A blocked resource because of which something cannot be stopped on this host.
    pub(super) fn keeping_host(&self, host: HostId, courses: &[Course]) -> Option<UnitId> {
        let mut here = (0..self.units.len()).filter(|unit| self.units[*unit].active.contains(&host));
        let blocked = here.find_map(|unit| self.stuck_behind(unit, |unit| courses[unit].held));
        blocked.filter(|_| !self.hosts[host].maintenance && !self.desired.cluster.maintenance_mode)
    }

    /// In a group nothing is stopped under a member that is not managed; across an order constraint, nothing under a
    /// resource that is blocked or waits on a lost host. Says whether that is news for some.
    fn hold(&self, turns: &[Turn], courses: &[Course], held: &mut [Option<Held>]) -> bool {
        let mut news = false;
        for turn in
            turns.iter().rev().filter(|turn| turn.kind == OrderKind::Mandatory).filter_map(Turn::upwards)
        {
            let is_inner = turn.constraint.is_none();
            for then in &turn.thens {
                let found = &self.units[*then];
                let fixed = if is_inner {
                    !found.managed || held[*then].is_some()
                } else {
                    found.role >= Self::leads_to(turn.then_action)
                        && self.stuck_behind(*then, |unit| held[unit].map(|held| held.by)).is_some()
                };
                if !fixed || found.active.is_empty() {
                    continue;
                }
                for first in turn.firsts.iter().flatten() {
                    let unit = &self.units[*first];
                    if self.joins_anchor(*first)
                        || is_inner && self.is_address(*first) && self.is_held_in_vain(*then)
                    {
                        continue;
                    }
                    // Nor does a member start under one that cannot be restarted.
                    let starts = is_inner && unit.active.is_empty() && courses[*first].host.is_some();
                    if starts && held[*first].is_none() {
                        held[*first] = Some(Held { by: *then, unwanted: false });
                        news = true;
                    }
                    let [host] = unit.active[..] else { continue };
                    let here = self.is_here(host) && self.hosts[host].fence.is_none();
                    let role = if is_inner { Role::Stopped } else { Self::leads_to(turn.first_action) };
                    let moves = unit.role >= role && !self.stays(*first, &courses[*first], role);
                    // Of several that would each do, the one on its own node is needed.
                    let is_needed =
                        turn.firsts.len() == 1 || role == Role::Promoted || found.active.contains(&host);
                    if unit.managed && here && moves && is_needed && held[*first].is_none() {
                        held[*first] = Some(Held { by: *then, unwanted: courses[*first].host.is_none() });
                        news = true;
                    }
                }
            }
        }
        news
    }

    fn can_migrate(&self, unit: UnitId, courses: &[Course]) -> bool {
        let (found, course) = (&self.units[unit], &courses[unit]);
        let [from] = found.active[..] else { return false };
        let Some(to) = course.host else { return false };
        let well =
            found.managed && course.held.is_none() && !found.failed && !found.demote && found.copy.is_none();
        let source = self.is_here(from) && self.hosts[from].fence.is_none();
        // Alive it would keep the configuration that it was started with.
        let is_current = self.record(unit, from).is_none_or(|it| it.changed != Some(Changed::Restart));
        found.migrates
            && well
            && is_current
            && source
            && from != to
            && found.role == Role::Started
            && self.available(to)
    }

    /// Why a single is where it is, after all have been asked.
    pub(super) fn reason_of(&self, unit: UnitId, course: &Course) -> Reason {
        let reason = self.units[unit].reason;
        let barred = if course.is_taken { Reason::Taken } else { Reason::Waits };
        let waits = course.waits.filter(|_| self.units[unit].managed).map_or(reason, barred);
        course.held.map_or(waits, Reason::Held)
    }
}

/// Keeps a resource from starting, or from being promoted; says whether that is news.
pub(super) fn bar(course: &mut Course, by: Option<UnitId>, promotes: bool) -> bool {
    if promotes {
        if course.role != Role::Promoted {
            return false;
        }
        course.role = Role::Unpromoted;
        course.repromote = None;
        course.waits = by;
        return true;
    }
    *course = Course { waits: by.or(Some(0)), ..Course::default() };
    true
}
