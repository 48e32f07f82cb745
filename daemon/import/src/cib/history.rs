//! Replays the operation history of one resource on one node, as Pacemaker's scheduler does.

use ringbeat_policy::desired::{Action, Moment, OPERATIONS_MAX, OnFail, Operation, Role};
use ringbeat_policy::status::{Failed, HardError, Instance, Migration};

use super::values::{action, epoch};
use super::xml::Element;

// Exit codes of OCF agents.
const SUCCESS: i32 = 0;
const ERR_ARGS: i32 = 2;
const ERR_UNIMPLEMENTED: i32 = 3;
const ERR_PERM: i32 = 4;
const ERR_INSTALLED: i32 = 5;
const ERR_CONFIGURED: i32 = 6;
const NOT_RUNNING: i32 = 7;
const RUNNING_PROMOTED: i32 = 8;
const FAILED_PROMOTED: i32 = 9;
const DEGRADED: i32 = 190;
const DEGRADED_PROMOTED: i32 = 191;

/// `op-status`: what became of the attempt to run the agent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Execution {
    Pending,
    /// The exit code counts.
    Exited,
    /// A timeout, for example.
    Failed,
    /// It cannot succeed on this node.
    FailedHard,
    AgentMissing,
}

/// One `lrm_rsc_op`.
struct Entry<'a> {
    action: Action,
    interval_ms: u64,
    call: i64,
    time: Option<Moment>,
    execution: Execution,
    code: i32,
    expected: i32,
    /// The other end of a live migration.
    peer: Option<&'a str>,
}

impl<'a> Entry<'a> {
    fn of(element: Element<'a>) -> Option<Self> {
        let name = element.get("operation")?;
        let action = action(if name == "asyncmon" { "monitor" } else { name });
        let action = action.filter(|action| !matches!(action, Action::Notify | Action::ReloadAgent))?;
        let number = |name: &str| element.get(name)?.trim().parse::<i32>().ok();
        let interval_ms = element.get("interval").and_then(|text| text.parse().ok()).unwrap_or(0);
        let expected = element.get("transition-key").and_then(|key| key.split(':').nth(2)?.parse().ok());
        Some(Self {
            action,
            interval_ms,
            call: number("call-id").map_or(0, i64::from),
            time: element.get("last-rc-change").and_then(epoch),
            execution: match number("op-status")? {
                -1 => Execution::Pending,
                0 | 4 => Execution::Exited,
                // Cancelled.
                1 => return None,
                5 | 10 | 11 => Execution::FailedHard,
                7 => Execution::AgentMissing,
                _ => Execution::Failed,
            },
            code: match number("rc-code")? {
                DEGRADED => SUCCESS,
                DEGRADED_PROMOTED => RUNNING_PROMOTED,
                code => code,
            },
            expected: expected.unwrap_or(SUCCESS),
            peer: element.get(if action == Action::MigrateTo { "migrate_target" } else { "migrate_source" }),
        })
    }

    fn is_probe(&self) -> bool {
        self.action == Action::Monitor && self.interval_ms == 0
    }
}

/// What the configuration says about a resource's failures.
#[derive(Clone, Copy)]
pub(super) struct FailurePolicy<'a> {
    pub(super) operations: &'a [Operation],
    pub(super) is_managed: bool,
    pub(super) is_promotable: bool,
    pub(super) can_fence: bool,
    /// Failures up to this time have expired.
    pub(super) expired_until: Option<Moment>,
}

impl FailurePolicy<'_> {
    fn on_fail(&self, failed: Failed) -> OnFail {
        let operation = self
            .operations
            .iter()
            .find(|it| (it.action, it.interval_ms) == (failed.action, failed.interval_ms));
        operation.and_then(|operation| operation.on_fail).unwrap_or(match failed.action {
            Action::Stop if self.can_fence => OnFail::Fence,
            Action::Stop => OnFail::Block,
            _ => OnFail::Restart,
        })
    }
}

/// One end of a live migration.
#[derive(Clone, Copy)]
pub(super) struct MigrationEnd<'a> {
    pub(super) peer: &'a str,
    pub(super) time: Option<Moment>,
}

/// The result of a replay.
#[derive(Clone, Default)]
pub(super) struct History<'a> {
    /// Without its names.
    pub(super) instance: Instance,
    /// A `migrate_to` that no start or stop has followed.
    pub(super) sent: Option<MigrationEnd<'a>>,
    /// The last `migrate_from`.
    pub(super) received: Option<MigrationEnd<'a>>,
    /// The time of the last entry that shows whether the resource runs.
    pub(super) changed: Option<Moment>,
    /// As the history names the resource, with the number of a clone instance.
    pub(super) id: &'a str,
    /// A failure with `on-fail="ignore"`. Pacemaker then ignores the fail count too.
    pub(super) has_ignored_failure: bool,
}

impl<'a> History<'a> {
    pub(super) fn replay(resource: Element<'a>, policy: &FailurePolicy<'_>) -> Self {
        let mut entries: Vec<Entry<'a>> =
            resource.all("lrm_rsc_op").into_iter().filter_map(Entry::of).collect();
        // A pending action has no call id yet. It is the newest, unless it was left behind.
        let newest = entries.iter().filter(|entry| entry.call >= 0).filter_map(|entry| entry.time).max();
        entries.retain(|entry| entry.call >= 0 || entry.time.is_none() || entry.time >= newest);
        entries.sort_by_key(|entry| (entry.call < 0, entry.call, entry.time));
        let mut history =
            Self { instance: Instance { unsought: true, ..Instance::default() }, ..Self::default() };
        history.id = resource.id();
        entries.iter().for_each(|entry| history.apply(entry, policy));
        let instance = &mut history.instance;
        instance.role = match instance.role {
            Role::Started if policy.is_promotable => Role::Unpromoted,
            Role::Unpromoted | Role::Promoted if !policy.is_promotable => Role::Started,
            role => role,
        };
        history
    }

    fn apply(&mut self, entry: &Entry<'a>, policy: &FailurePolicy<'_>) {
        if entry.execution == Execution::Pending {
            return self.begin(entry);
        }
        let has_exited = entry.execution == Execution::Exited;
        let is_answer = entry.is_probe() && [SUCCESS, NOT_RUNNING, RUNNING_PROMOTED].contains(&entry.code);
        let is_stopped = entry.code == NOT_RUNNING && !policy.is_managed;
        if has_exited && (entry.code == entry.expected || is_answer || is_stopped) {
            return self.succeed(entry, entry.code, policy);
        }
        let failed = Failed { action: entry.action, interval_ms: entry.interval_ms };
        let on_fail = policy.on_fail(failed);
        let is_missing = entry.execution == Execution::AgentMissing;
        let has_expired = entry.time.zip(policy.expired_until).is_some_and(|(time, until)| time <= until);
        if has_expired && !is_missing && on_fail != OnFail::Block {
            return;
        }
        if entry.is_probe() && (is_missing || [ERR_ARGS, ERR_INSTALLED].contains(&entry.code)) {
            self.succeed(entry, NOT_RUNNING, policy);
            self.instance.hard_error = Some(HardError::Node);
        } else if on_fail == OnFail::Ignore && !is_missing {
            self.succeed(entry, entry.expected, policy);
            self.has_ignored_failure = true;
        } else {
            self.fail(entry, failed, policy);
        }
    }

    fn begin(&mut self, entry: &Entry<'a>) {
        match entry.action {
            Action::Monitor if entry.interval_ms > 0 => {
                return self.instance.monitors.push(entry.interval_ms);
            }
            Action::Monitor => return,
            Action::MigrateTo | Action::MigrateFrom => {
                self.migrate(entry, [Migration::Ordered, Migration::Awaited])
            }
            _ => {}
        }
        self.instance.in_flight = Some(entry.action);
        self.instance.unsought = false;
    }

    /// `stages` are those of the source and of the target.
    fn migrate(&mut self, entry: &Entry<'a>, stages: [Migration; 2]) {
        let end = entry.peer.map(|peer| MigrationEnd { peer, time: entry.time });
        if entry.action == Action::MigrateTo {
            (self.sent, self.instance.migration) = (end, Some(stages[0]));
        } else {
            (self.sent, self.received, self.instance.migration) = (None, end, Some(stages[1]));
        }
        self.instance.role = Role::Started;
    }

    fn succeed(&mut self, entry: &Entry<'a>, code: i32, policy: &FailurePolicy<'_>) {
        let failed = self.instance.failed;
        let on_fail = failed.map(|failed| policy.on_fail(failed));
        let is_repeated = failed == Some(Failed { action: entry.action, interval_ms: entry.interval_ms });
        let (role, recovers) = match entry.action {
            _ if code == NOT_RUNNING => (Role::Stopped, true),
            Action::Stop => (Role::Stopped, true),
            Action::Start | Action::MigrateFrom => (Role::Started, true),
            Action::Promote => (Role::Promoted, true),
            Action::Demote => (Role::Unpromoted, on_fail == Some(OnFail::Demote)),
            _ if code == RUNNING_PROMOTED => (Role::Promoted, is_repeated),
            _ => (self.instance.role.max(Role::Started), is_repeated),
        };
        if matches!(entry.action, Action::Start | Action::Stop | Action::MigrateFrom) {
            self.instance.monitors.clear();
            (self.sent, self.instance.migration) = (None, None);
        }
        if matches!(entry.action, Action::MigrateTo | Action::MigrateFrom) {
            self.migrate(entry, [Migration::Sent, Migration::Arrived]);
        }
        let monitors = &self.instance.monitors;
        if entry.interval_ms > 0 && monitors.len() < OPERATIONS_MAX && !monitors.contains(&entry.interval_ms)
        {
            self.instance.monitors.push(entry.interval_ms);
        }
        if recovers && !matches!(on_fail, Some(OnFail::Stop | OnFail::Standby | OnFail::Fence)) {
            self.instance.failed = None;
        }
        (self.instance.role, self.instance.unsought, self.changed) = (role, false, entry.time);
    }

    fn fail(&mut self, entry: &Entry<'a>, failed: Failed, policy: &FailurePolicy<'_>) {
        if matches!(entry.action, Action::MigrateTo | Action::MigrateFrom) {
            self.migrate(entry, [Migration::Ordered, Migration::Awaited]);
            self.instance.migration = None;
        }
        let instance = &mut self.instance;
        if instance.failed.is_none_or(|earlier| policy.on_fail(earlier) <= policy.on_fail(failed)) {
            instance.failed = Some(failed);
        }
        instance.role = match entry.action {
            Action::Promote => Role::Promoted,
            Action::Demote if policy.on_fail(failed) == OnFail::Block => Role::Promoted,
            Action::Demote => Role::Unpromoted,
            _ if [RUNNING_PROMOTED, FAILED_PROMOTED].contains(&entry.code) => Role::Promoted,
            _ => instance.role.max(Role::Started),
        };
        let hard_error = match (entry.execution, entry.code) {
            (Execution::Exited, ERR_CONFIGURED) => Some(HardError::Cluster),
            (Execution::Exited, ERR_ARGS | ERR_PERM | ERR_INSTALLED) => Some(HardError::Node),
            (Execution::Exited, ERR_UNIMPLEMENTED) if entry.interval_ms == 0 => Some(HardError::Node),
            (Execution::FailedHard | Execution::AgentMissing, _) => Some(HardError::Node),
            // Pacemaker bans a resource from the node on which it did not stop.
            _ => (entry.action == Action::Stop).then_some(HardError::Node),
        };
        if instance.hard_error != Some(HardError::Cluster) {
            instance.hard_error = hard_error.or(instance.hard_error);
        }
        (instance.unsought, self.changed) = (false, entry.time);
    }
}
