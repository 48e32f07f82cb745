//! What holds for a resource whose configuration does not say it. `docs/reference/agents.md` lists these values.

use super::{Action, Desired, Kind, Meta, Operation, Resource, Role};
use crate::score::Score;

/// Enough to break a tie, so that no healthy resource moves to balance the nodes. Any location score outweighs it.
pub const DEFAULT_STICKINESS: Score = Score::ONE;
/// The least timeout of an action, in ms. An agent's advice or a unit's own timeouts can raise it.
pub const DEFAULT_TIMEOUT_MS: u64 = 20_000;
/// systemd's 90 s, and 10 s for SIGKILL.
const LONG_TIMEOUT_MS: u64 = 100_000;
const MONITOR_INTERVAL_MS: u64 = 10_000;
/// Two monitors of one resource need different intervals.
const INTERVAL_STEP_MS: usize = 1000;

/// So many failures of a resource on one node within [`FAILURE_WINDOW_S`] move it.
pub const WINDOW_FAILURES_MAX: usize = 5;
/// In seconds.
pub const FAILURE_WINDOW_S: u64 = 600;

impl Desired {
    /// Writes out the values of Pacemaker and the other engines where these defaults differ, so that an imported cluster behaves as it
    /// did. A resource may then move to balance the nodes. One with an agent is watched only by its own monitors, stays on its node
    /// however often it fails, and is not started again after failed starts.
    pub fn set_pacemaker_defaults(&mut self) {
        if !self.resources.is_empty() && self.defaults.resource_stickiness.is_none() {
            self.defaults.resource_stickiness = Some(Score::ZERO);
            for clone in &mut self.clones {
                clone.meta.resource_stickiness.get_or_insert(Score::ONE);
            }
        }
        if self.resources.iter().chain(&self.templates).any(Resource::has_agent) {
            self.defaults.default_monitor.get_or_insert(false);
            self.defaults.retry_failed_starts.get_or_insert(false);
            self.defaults.migration_threshold.get_or_insert(0);
            self.cluster.operation_timeout_ms.get_or_insert(DEFAULT_TIMEOUT_MS);
        }
    }
}

impl Meta {
    /// The score for staying where it runs.
    pub fn stickiness(&self) -> Score {
        self.resource_stickiness.unwrap_or(DEFAULT_STICKINESS)
    }

    /// Whether the cluster watches it in more ways than its operations ask for.
    pub fn has_default_monitor(&self) -> bool {
        self.default_monitor != Some(false)
    }
}

impl Operation {
    /// Whether it is a recurring monitor that runs in this role.
    pub fn watches(&self, role: Role) -> bool {
        let is_recurring = self.action == Action::Monitor && self.interval_ms != 0;
        is_recurring && self.role.is_none_or(|own| own == role || own == Role::Started)
    }
}

impl Resource {
    const fn has_agent(&self) -> bool {
        matches!(self.kind, Some(Kind::Ocf | Kind::Systemd | Kind::Lsb))
    }

    /// The interval of the monitor for the roles that have none, in ms. The daemon watches the built-in kinds without one.
    pub fn default_monitor_ms(&self) -> Option<u64> {
        let is_free = |interval_ms: &u64| self.operations.iter().all(|it| it.interval_ms != *interval_ms);
        (MONITOR_INTERVAL_MS..).step_by(INTERVAL_STEP_MS).find(is_free).filter(|_| self.has_agent())
    }

    /// The timeout of an action for which none is configured, in ms. The stop of a resource that has failed delays its recovery, so
    /// only a planned one is given long.
    pub fn default_timeout_ms(&self, action: Action, is_planned: bool) -> u64 {
        match (self.kind, action) {
            (Some(Kind::Address), _) => DEFAULT_TIMEOUT_MS,
            (_, Action::Stop) if is_planned => LONG_TIMEOUT_MS,
            (Some(Kind::Systemd), _) | (Some(Kind::Lsb), Action::Start) => LONG_TIMEOUT_MS,
            _ => DEFAULT_TIMEOUT_MS,
        }
    }

    /// Whether its agent refuses to start a former primary again until the administrator has rebuilt it.
    pub fn is_demotion_final(&self) -> bool {
        let is_pgsql = matches!(self.agent.as_deref(), Some("heartbeat:pgsql" | "pgsql"));
        let mode = self.parameters.get("rep_mode").and_then(|mode| mode.text());
        self.kind == Some(Kind::Ocf) && is_pgsql && matches!(mode, Some("sync" | "async"))
    }
}
