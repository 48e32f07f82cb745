//! New attempts for a resource that a crash loop has left without a node.
//!
//! A service may fail on every node because something that it needs is down for a while. So that it comes back without an operator, the
//! node on which the crash loop began cleans up its failures, at growing intervals, as long as it runs nowhere.

use std::collections::BTreeMap;

use crate::failover::Failover;
use crate::policy::desired::{Action, Desired, OnFail, Role};
use crate::policy::hold::ResourceHold;
use crate::policy::status::NodeState;

const SECOND_NS: u64 = 1_000_000_000;
/// The pause before the first new attempt, and the longest one, in ns.
const PAUSE_NS: (u64, u64) = (30 * SECOND_NS, 600 * SECOND_NS);
/// A resource that has had a node for so long has recovered, in ns.
const RECOVERED_NS: u64 = 300 * SECOND_NS;

/// One resource.
struct Retry {
    is_stranded: bool,
    /// Since when it is stranded, or is not.
    since_ns: u64,
    pause_ns: u64,
}

impl Retry {
    /// Whether a new attempt is due.
    fn is_due(&mut self, is_stranded: bool, now_ns: u64) -> bool {
        if std::mem::replace(&mut self.is_stranded, is_stranded) != is_stranded {
            self.since_ns = now_ns;
        }
        let is_due = is_stranded && now_ns >= self.since_ns + self.pause_ns;
        if is_due {
            (self.since_ns, self.pause_ns) = (now_ns, (2 * self.pause_ns).min(PAUSE_NS.1));
        }
        is_due
    }
}

/// Whether the administrator wants the resource to run, and has not asked for its failures to stand.
fn may_retry(desired: &Desired, name: &str) -> bool {
    let Some(resource) = desired.resources.iter().find(|it| it.name == name) else { return false };
    let resource = desired.whole(resource);
    let meta = resource.meta.or(&desired.defaults);
    let is_left_alone: bool = ResourceHold::of(&meta, desired.cluster.maintenance_mode).is_some();
    let stays_failed = |on_fail: OnFail| matches!(on_fail, OnFail::Stop | OnFail::Standby | OnFail::Block);
    let starts = resource.operations.iter().filter(|it| it.action == Action::Start);
    !is_left_alone
        && meta.target_role != Some(Role::Stopped)
        && !starts.filter_map(|it| it.on_fail).any(stays_failed)
}

/// Resources that have had a crash loop on this node, and have not recovered.
#[derive(Default)]
pub(super) struct Retries {
    resources: BTreeMap<String, Retry>,
    next_ns: u64,
}

impl Retries {
    /// The resources whose failures are to be cleaned up now, on all nodes.
    pub(super) fn due(&mut self, machine: &Failover, desired: Option<&Desired>, now_ns: u64) -> Vec<String> {
        if now_ns < self.next_ns {
            return Vec::new();
        }
        self.next_ns = now_ns + SECOND_NS / 2;
        let resources = &mut self.resources;
        for key in machine.member().crash_loops() {
            let first = Retry { is_stranded: false, since_ns: now_ns, pause_ns: PAUSE_NS.0 };
            resources.entry(key.resource.clone()).or_insert(first);
        }
        if resources.is_empty() {
            return Vec::new();
        }
        // A status is costly in a large cluster.
        self.next_ns = now_ns + 2 * SECOND_NS;
        let Some(status) = machine.status(now_ns).filter(|status| status.quorate) else {
            return Vec::new();
        };
        let mut due = Vec::new();
        resources.retain(|name, retry| {
            let is_online =
                |node: &str| status.nodes.iter().any(|it| it.name == node && it.state == NodeState::Online);
            let mut instances =
                status.instances.iter().filter(|it| it.resource == *name && is_online(&it.node));
            // Claims have a back-off of their own.
            if machine.member().definition(name).is_some_and(|(it, _)| it.claim().is_some()) {
                retry.pause_ns = SECOND_NS;
            }
            let is_stranded = desired.is_some_and(|desired| may_retry(desired, name))
                && instances.clone().any(|it| it.start_failed)
                && instances.all(|it| !it.role.is_active() && it.in_flight.is_none());
            due.extend(retry.is_due(is_stranded, now_ns).then(|| name.clone()));
            is_stranded || now_ns < retry.since_ns + RECOVERED_NS
        });
        due
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_administrator_s_word_stands() {
        let with = |more: &str| {
            let text = format!("[[resource]]\nname = 'web'\nkind = 'service'\n{more}");
            may_retry(&toml::from_str(&text).expect("a desired state"), "web")
        };
        assert!(with(""));
        for more in [
            "meta = { target_role = 'stopped' }",
            "meta = { is_managed = false }",
            "[cluster]\nmaintenance_mode = true",
            "operations = [{ action = 'start', on_fail = 'standby' }]",
        ] {
            assert!(!with(more), "{more}");
        }
    }

    #[test]
    fn attempts_come_at_growing_intervals_while_it_runs_nowhere() {
        let mut retry = Retry { is_stranded: false, since_ns: 0, pause_ns: PAUSE_NS.0 };
        let due: Vec<u64> =
            (0..2500).filter(|s| retry.is_due((100..2400).contains(s), s * SECOND_NS)).collect();
        assert_eq!(due, [130, 190, 310, 550, 1030, 1630, 2230]);
    }
}
