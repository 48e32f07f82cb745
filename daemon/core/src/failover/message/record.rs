//! What is known of a resource on a node, and what an action makes of it.
//!
//! The same rules serve the node, which knows its own at once, and all others, which hear of it. Deliberately not here:
//! what to do about a failure; that is the policy's.

use core::net::IpAddr;
use std::collections::BTreeMap;

use ringbeat_policy::desired::{Action, Failures, Moment, Role};
use ringbeat_policy::plan::Task;
use ringbeat_policy::score::Score;
use ringbeat_policy::status::{Failed, HardError, Migration};

use super::codec::wire_struct;
use super::definition::Definition;
use super::order::Order;
use super::staleness::Staleness;

/// How an action on this node ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ended {
    /// Done; of a monitor: it runs.
    Well,
    /// A monitor: it runs, promoted.
    Promoted,
    /// It does not run, as a monitor sees it, or whoever was to promote or demote it.
    Stopped,
    /// Something went wrong, or it took too long.
    Failed,
    /// A probe: it has failed in the promoted role, so its recovery begins with a demotion.
    FailedPromoted,
    /// What it needs is not on this node, so nothing was begun.
    Unable,
    /// Its agent does not take the parameters, or has no right to act on them: it has not looked, or has not acted.
    Refused,
    /// Somebody called it off before it had begun.
    Cancelled,
}

/// One resource on one node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    pub(crate) role: Role,
    pub(crate) failed: Option<Failed>,
    pub(crate) fail_count: u32,
    pub(crate) start_failed: bool,
    pub(crate) last_failure: Option<Moment>,
    pub(crate) in_flight: Option<Action>,
    pub(crate) promotion: Option<Score>,
    pub(crate) monitors: Vec<u64>,
    /// The digest of the definition that it was started with.
    pub(crate) definition: Definition,
    /// It has run there since the node last had quorum, or did then.
    pub(crate) is_held: bool,
    /// Of an address: which it may hold there. More than one while it changes.
    pub(crate) addresses: Vec<IpAddr>,
    /// Its agent refused to look at it, or to start it, with this definition.
    pub(crate) is_refused: bool,
    /// Fencing was to keep it single when it was started there: no lease ends it.
    pub(crate) is_unleased: bool,
    /// What was last done to it, as long as others of its clone may not have heard of it.
    pub(crate) untold: Option<Action>,
    /// Not in all versions of messages: `wire` says where it stands.
    pub(crate) migration: Option<Migration>,
    /// The slot of the node that it was last ordered to migrate to; in messages it stands with that.
    pub(crate) target: u8,
    /// Follows the migration in messages, from version 5 on.
    pub(crate) hard_error: Option<HardError>,
    /// Follows that, from version 8 on.
    pub(crate) stale: Option<Staleness>,
    /// A migration that the previous daemon awaited may have ended after the probe. Follows `stale` in messages.
    pub(crate) may_arrive: bool,
}
wire_struct!(Record {
    role,
    failed,
    fail_count,
    start_failed,
    last_failure,
    in_flight,
    promotion,
    monitors,
    definition,
    is_held,
    addresses,
    is_refused,
    is_unleased,
    untold,
} without { migration, target, hard_error, stale, may_arrive });

/// What others of a clone hear of.
pub(crate) fn is_told(task: Task) -> bool {
    matches!(task, Task::Start | Task::Stop | Task::Promote | Task::Demote)
}

/// What the agent is asked to do for a task; none: nobody has to be asked.
pub(crate) fn action_of(task: Task) -> Option<Action> {
    match task {
        Task::Probe => Some(Action::Monitor),
        Task::Demote => Some(Action::Demote),
        Task::Stop => Some(Action::Stop),
        Task::MigrateTo => Some(Action::MigrateTo),
        Task::MigrateFrom => Some(Action::MigrateFrom),
        Task::Start => Some(Action::Start),
        Task::Reload => Some(Action::ReloadAgent),
        Task::Promote => Some(Action::Promote),
        Task::NotifyBefore(_) | Task::NotifyAfter(_) => Some(Action::Notify),
        Task::Fence | Task::EndMonitor(_) | Task::Monitor(_) | Task::Release => None,
    }
}

/// Of what is under way on a node and what follows there by itself, what leads higher: whoever stops something to start it anew will
/// have it, whatever the next plan is.
pub(crate) fn higher(now: Option<Action>, next: Option<Action>) -> Option<Action> {
    let rank = |action: Option<Action>| match action {
        Some(Action::Promote) => 3,
        Some(Action::Start | Action::MigrateFrom) => 2,
        other => u8::from(other.is_some()),
    };
    if rank(next) > rank(now) { next } else { now }
}

impl Record {
    /// It may run there.
    pub(crate) fn is_active(&self) -> bool {
        // Who is to be promoted may have been ordered to start just before.
        let begun = matches!(self.in_flight, Some(Action::Start | Action::MigrateFrom | Action::Promote));
        self.role.is_active() || begun
    }

    /// A daemon before the present one has left it, and nobody has looked at it since.
    pub(crate) fn is_unverified(&self) -> bool {
        self.role.is_active()
            && self.definition == Definition::Missing
            && matches!(self.in_flight, None | Some(Action::Monitor))
            && self.failed.is_none()
    }

    /// It has failed with another definition than this, and has stopped since.
    pub(crate) fn is_corrected(&self, digest: Definition) -> bool {
        self.last_failure.is_some()
            && !self.role.is_active()
            && self.definition.is_known()
            && self.definition != digest
    }

    /// It may be in this role there, or in a higher one.
    pub(crate) fn reaches(&self, role: Role) -> bool {
        let rises = self.in_flight == Some(Action::Promote);
        if role == Role::Promoted { self.role == role || rises } else { self.is_active() }
    }

    /// Only how much it wants to be promoted is another.
    pub(crate) fn differs_by_score(&self, other: &Self) -> bool {
        let rest =
            |it: &Self| (it.role, it.failed, it.fail_count, it.start_failed, it.in_flight, it.is_refused);
        self.promotion != other.promotion && rest(self) == rest(other)
    }

    /// Keeps account of what the node may run without quorum.
    pub(crate) fn hold(&mut self, quorate: bool) {
        // A probe that fails makes a resource count as active. The nodes with quorum never hear of that.
        if quorate {
            self.is_held = self.is_active();
        }
    }

    /// A task that was ordered, as soon as that is known.
    pub(crate) fn begin(&mut self, task: Task) {
        match task {
            Task::Monitor(interval) if !self.monitors.contains(&interval) => self.monitors.push(interval),
            Task::EndMonitor(interval) => self.monitors.retain(|other| *other != interval),
            _ => self.in_flight = action_of(task).or(self.in_flight),
        }
    }

    /// The node has begun the prepared start of an address with this definition.
    pub(crate) fn begin_prepared(&mut self, definition: Definition, address: Option<IpAddr>) {
        if !self.definition.may_be(definition) {
            self.hard_error = None;
        }
        (self.definition, self.is_unleased) = (definition, false);
        self.addresses = address.into_iter().collect();
        self.begin(Task::Start);
    }

    /// Something is on its way to this node, alive. To whoever knows nothing of [`Migration`] that is a failure until it has arrived.
    pub(crate) fn expect(&mut self) {
        self.role = Role::Started;
        self.failed = Some(Failed { action: Action::MigrateFrom, interval_ms: 0 });
        self.migration = Some(Migration::Awaited);
    }

    /// The last operation that has really failed.
    pub(crate) fn failure(&self) -> Option<Failed> {
        self.failed.filter(|_| self.migration != Some(Migration::Awaited))
    }

    /// It has failed, may still run, and nothing is being done about it.
    pub(crate) fn is_broken(&self) -> bool {
        self.role.is_active() && self.failure().is_some() && self.in_flight.is_none()
    }

    /// A clean-up has left nothing of its failures but the last one, until its agent has looked. What only stands for a failure of
    /// `migrate_from` was never counted either.
    pub(crate) fn is_cleaned(&self) -> bool {
        self.is_broken()
            && self.last_failure.is_none()
            && self.failed.is_some_and(|it| it.action != Action::MigrateFrom)
    }

    /// If this starts it: it may hold the order's address from now on, and what keeps it single may be another thing. What was
    /// true before goes on until it has stopped. If this sends it away: where to.
    pub(crate) fn claim(&mut self, order: &Order) {
        if order.task == Task::MigrateTo {
            (self.migration, self.target) = (Some(Migration::Ordered), order.target);
        }
        if !matches!(order.task, Task::Start | Task::MigrateFrom) {
            return;
        }
        if !self.is_active() {
            self.addresses.clear();
            self.is_unleased = false;
        }
        self.is_unleased |= order.is_unleased;
        if let Some(address) = order.address.filter(|address| !self.addresses.contains(address)) {
            self.addresses.push(address);
        }
    }

    /// What an action has come to. Whether it did what was wanted.
    pub(crate) fn end(&mut self, task: Task, ended: Ended, plain: Role, now: Moment) -> bool {
        self.in_flight = None;
        let is_well = matches!(ended, Ended::Well | Ended::Promoted);
        if ended == Ended::Cancelled {
            return false;
        }
        if task == Task::Probe && self.migration == Some(Migration::Awaited) {
            // It may come a moment later.
            return true;
        }
        self.migration = match task {
            Task::MigrateTo if is_well => Some(Migration::Sent),
            Task::MigrateFrom if is_well => Some(Migration::Arrived),
            Task::Reload => self.migration,
            _ => None,
        };
        if task == Task::Stop {
            self.monitors.clear();
        }
        if is_told(task) && (is_well || task == Task::Stop && ended == Ended::Stopped) {
            self.untold = action_of(task);
        }
        let was_refused = self.is_refused;
        if matches!(task, Task::Probe | Task::Start) {
            self.is_refused = ended == Ended::Refused;
        }
        match task {
            Task::Probe => {
                if was_refused {
                    // That was said of another definition.
                    self.clean();
                }
                self.find(ended, plain);
                if ended == Ended::Failed {
                    // Whatever is there has to be cleared away.
                    self.role = self.role.max(plain);
                    self.fail(Action::Monitor, 0, now);
                }
                return true;
            }
            Task::Start | Task::MigrateFrom if is_well => {
                self.role = plain;
                self.failed = None;
            }
            // Who would not start it, and will not stop it for the same reason, has not begun anything.
            Task::Stop
                if is_well
                    || ended == Ended::Stopped
                    || matches!(ended, Ended::Refused | Ended::Unable) && was_refused =>
            {
                self.role = Role::Stopped;
                self.failed = None;
                self.addresses.clear();
                self.is_unleased = false;
                return true;
            }
            Task::Promote if is_well => self.role = Role::Promoted,
            Task::Demote if is_well => {
                self.role = plain;
                self.failed = None;
            }
            Task::Start | Task::MigrateFrom => {
                // Half of it may be there, unless it could not even begin. What was sent is there all the same.
                let is_absent = ended == Ended::Unable && task == Task::Start;
                self.role = if is_absent { Role::Stopped } else { plain };
                self.start_failed = true;
                self.fail(action_of(task).unwrap_or(Action::Start), 0, now);
                if is_absent {
                    self.failed = None;
                }
            }
            Task::Promote | Task::Demote | Task::Reload if ended == Ended::Stopped => {
                // It died before; a stop clears away what is left.
                self.role = plain;
                self.fail(Action::Monitor, 0, now);
            }
            Task::Promote if matches!(ended, Ended::Failed | Ended::Refused) => {
                // It may have got there all the same.
                self.role = Role::Promoted;
                self.fail(Action::Promote, 0, now);
            }
            // Whoever could not be told goes on as before.
            Task::NotifyBefore(_) | Task::NotifyAfter(_) => return true,
            _ if is_well => {}
            _ => {
                if let Some(action) = action_of(task) {
                    self.fail(action, 0, now);
                }
            }
        }
        is_well
    }

    /// What a look at it has found.
    pub(crate) fn find(&mut self, ended: Ended, plain: Role) {
        match ended {
            Ended::Well => self.role = plain,
            Ended::Promoted => self.role = Role::Promoted,
            Ended::Stopped | Ended::Unable | Ended::Refused => self.role = Role::Stopped,
            Ended::Failed | Ended::FailedPromoted | Ended::Cancelled => {}
        }
    }

    pub(crate) fn fail(&mut self, action: Action, interval_ms: u64, now: Moment) {
        self.failed = Some(Failed { action, interval_ms });
        self.migration = None;
        self.fail_count = self.fail_count.saturating_add(1);
        self.last_failure = Some(now);
    }

    /// The failures that count; none: there were none.
    pub(crate) fn failures(&self) -> Option<Failures> {
        let has_failed = self.fail_count > 0 || self.start_failed;
        has_failed.then_some(Failures {
            count: self.fail_count,
            start_failed: self.start_failed,
            last: self.last_failure,
            lasting: self.failure().filter(|_| !self.is_active()),
            // Stored failures outlive a change of parameters, so they ban one node only.
            hard_error: self.hard_error.map(|_| HardError::Node),
        })
    }

    /// What was remembered of failures is not what was said at first: whatever came since is counted on top.
    pub(crate) fn recount(&mut self, said: Option<Failures>, now: Option<Failures>) {
        let (before, now) = (said.unwrap_or_default(), now.unwrap_or_default());
        let has_failed_since = self.failures() != said;
        self.fail_count = self.fail_count.saturating_sub(before.count).saturating_add(now.count);
        self.start_failed = now.start_failed || has_failed_since && self.start_failed;
        self.hard_error = self.hard_error.filter(|_| has_failed_since).or(now.hard_error);
        self.last_failure = if has_failed_since { self.last_failure.max(now.last) } else { now.last };
        if !has_failed_since && !self.is_active() {
            self.failed = now.lasting;
        }
    }

    /// Its failures are forgotten.
    pub(crate) fn clean(&mut self) {
        self.failed = self.failed.filter(|_| self.migration == Some(Migration::Awaited));
        (self.fail_count, self.start_failed, self.last_failure) = (0, false, None);
        self.hard_error = None;
    }

    /// Takes what no probe can find out again.
    pub(crate) fn restore(&mut self, saved: &Self) {
        (self.fail_count, self.last_failure) = (saved.fail_count, saved.last_failure);
        (self.start_failed, self.hard_error) = (saved.start_failed, saved.hard_error);
        (self.untold, self.promotion) = (saved.untold, saved.promotion);
        if saved.failure().is_some() && saved.in_flight.is_none() && self.is_active() == saved.is_active() {
            (self.role, self.failed) = (saved.role, saved.failed);
        }
    }
}

/// A monitor has missed it while it was unmanaged, which is what a stop by hand looks like.
pub(crate) fn is_missed(record: &Record) -> bool {
    record.stale == Some(Staleness::Unmanaged)
        && record.role.is_active()
        && record.last_failure.is_some()
        && record.failed.is_some_and(|it| it.interval_ms != 0)
}

/// What resources have failed, by their names with the copy.
pub(crate) type ByResource = BTreeMap<String, Failures>;
