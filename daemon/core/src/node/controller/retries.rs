//! New attempts for a resource that failed starts have left without a node.
//!
//! A start may fail on every node because something that it needs is down for a while. So that the resource comes back without an
//! operator, each node cleans up its own failed start, at growing intervals, as long as the resource lacks a node. A crash loop counts
//! as a failed start.

use std::collections::BTreeMap;

use ringbeat_policy::desired::{Action, Desired, OnFail, Role};
use ringbeat_policy::hold::ResourceHold;
use ringbeat_policy::status::{Instance, Status};

use super::Controller;
use crate::failover::{Failover, Input, Key};
use crate::mutation::Mutation;

const SECOND_NS: u64 = 1_000_000_000;
/// The pause before the first new attempt, and the longest one, in ns.
const PAUSE_NS: (u64, u64) = (30 * SECOND_NS, 600 * SECOND_NS);
/// A resource that has had a node for so long has recovered, in ns.
const RECOVERED_NS: u64 = 300 * SECOND_NS;

/// One resource.
struct Retry {
    /// When it was last without a node.
    stranded_ns: u64,
    /// When the present pause began. It goes on while another node has its attempt.
    paused_ns: Option<u64>,
    pause_ns: u64,
}

impl Retry {
    const fn new(now_ns: u64) -> Self {
        Self { stranded_ns: now_ns, paused_ns: None, pause_ns: PAUSE_NS.0 }
    }

    /// Whether a new attempt is due, for a resource that has no node now.
    fn is_due(&mut self, now_ns: u64) -> bool {
        self.stranded_ns = now_ns;
        let is_due = now_ns >= *self.paused_ns.get_or_insert(now_ns) + self.pause_ns;
        if is_due {
            (self.paused_ns, self.pause_ns) = (None, (2 * self.pause_ns).min(PAUSE_NS.1));
        }
        is_due
    }
}

/// Whether the administrator wants the resource to run, and neither the configuration nor the agent has asked for this failure to stand.
fn may_retry(desired: &Desired, failed: &Instance) -> bool {
    let Some(resource) = desired.resources.iter().find(|it| it.name == failed.resource) else { return false };
    let (meta, resource) = (desired.effective_meta(resource), desired.whole(resource));
    let is_maintained = desired.cluster.maintenance_mode
        || desired.nodes.iter().any(|node| node.name == failed.node && node.maintenance);
    let stays_failed = |on_fail: OnFail| matches!(on_fail, OnFail::Stop | OnFail::Standby | OnFail::Block);
    let starts = resource.operations.iter().filter(|it| it.action == Action::Start);
    // A ban by the agent has no time.
    let is_banned = failed.hard_error.is_some() || failed.last_failure.is_none();
    !is_banned
        && meta.retry_failed_starts != Some(false)
        && ResourceHold::of(&meta, is_maintained).is_none()
        && meta.target_role != Some(Role::Stopped)
        && !desired.cluster.stop_all_resources
        && meta.migration_threshold.is_none_or(|threshold| threshold == 0 || failed.fail_count < threshold)
        && !starts.filter_map(|it| it.on_fail).any(stays_failed)
}

/// Whether fewer instances of a resource run than are wanted, and the one on the failed node is at rest.
fn is_stranded(desired: &Desired, status: &Status, failed: &Instance) -> bool {
    let may_run = |it: &Instance| it.role.is_active() || it.in_flight.is_some();
    // A replica that has failed may be in the middle of its rebuild.
    let clone = desired.clone_of(&failed.resource).filter(|clone| !clone.promotable);
    let wanted = clone.map_or(1, |clone| clone.clone_max.unwrap_or(u32::MAX));
    let instances = status.instances.iter().filter(|it| it.resource == failed.resource);
    let running = instances.filter(|it| may_run(it) && status.is_online(&it.node)).count();
    !may_run(failed) && running < wanted as usize
}

/// The resources whose start has failed on this node, and that have lacked a node lately.
#[derive(Default)]
pub(super) struct Retries {
    resources: BTreeMap<String, Retry>,
    next_ns: u64,
}

impl Retries {
    /// The resources whose failures on the node `own` are to be cleaned up now.
    fn due(&mut self, machine: &Failover, desired: &Desired, own: &str, now_ns: u64) -> Vec<String> {
        self.next_ns = now_ns + SECOND_NS / 2;
        self.resources.retain(|_, retry| now_ns < retry.stranded_ns + RECOVERED_NS);
        let member = machine.member();
        if member.failed_starts().next().is_none() {
            return Vec::new();
        }
        // A status is costly in a large cluster.
        self.next_ns = now_ns + 2 * SECOND_NS;
        let Some(status) = machine.status(now_ns).filter(|status| status.quorate) else {
            return Vec::new();
        };
        let mut due = Vec::new();
        for failed in status.instances.iter().filter(|it| it.node == own && it.start_failed) {
            if !may_retry(desired, failed) || !is_stranded(desired, &status, failed) {
                continue;
            }
            let key = Key { resource: failed.resource.clone(), copy: failed.copy };
            let retry = self.resources.entry(key.resource.clone()).or_insert(Retry::new(now_ns));
            // A resource that serves between its failures is better off here than nowhere. Claims have a back-off of their own.
            let is_claim = member.definition(&key.resource).is_some_and(|(it, _)| it.claim().is_some());
            if member.crash_loops().any(|it| *it == key) && (is_claim || member.has_served(&key)) {
                retry.pause_ns = if is_claim { SECOND_NS } else { 0 };
            }
            if retry.is_due(now_ns) {
                retry.pause_ns = retry.pause_ns.max(PAUSE_NS.0);
                due.push(key.resource);
            }
        }
        due
    }
}

impl Controller {
    pub(super) fn run_retries(&mut self) {
        let is_time = self.now_ns >= self.retries.next_ns && self.mutation != Mutation::StartsNotRetried;
        let Some(desired) = self.desired.as_deref().filter(|_| is_time) else { return };
        for resource in self.retries.due(&self.machine, desired, &self.nodes.own_name(), self.now_ns) {
            tracing::info!(resource, "the resource lacks a node: clearing its failures here to try again");
            self.give(Input::Cleanup { resource: Some(resource), slot: Some(self.config.own) });
        }
    }
}

#[cfg(test)]
mod tests {
    use ringbeat_policy::desired::Moment;
    use ringbeat_policy::status::HardError;

    use super::*;

    #[test]
    fn the_administrator_s_word_stands() {
        let failed = Instance {
            resource: "web".into(),
            node: "n1".into(),
            fail_count: 1,
            last_failure: Some(Moment(1)),
            ..Instance::default()
        };
        let with = |more: &str, failed: &Instance| {
            let text = format!("[[resource]]\nname = 'web'\nkind = 'service'\n{more}");
            may_retry(&toml::from_str(&text).expect("a desired state"), failed)
        };
        assert!(with("", &failed) && with("meta = { migration_threshold = 2 }", &failed));
        for more in [
            "meta = { target_role = 'stopped' }",
            "meta = { is_managed = false }",
            "meta = { migration_threshold = 1 }",
            "[defaults]\nretry_failed_starts = false",
            "[cluster]\nmaintenance_mode = true",
            "[[node]]\nname = 'n1'\nmaintenance = true",
            "[[group]]\nname = 'shop'\nmembers = ['web']\nmeta = { target_role = 'stopped' }",
            "operations = [{ action = 'start', on_fail = 'standby' }]",
        ] {
            assert!(!with(more, &failed), "{more}");
        }
        assert!(!with("", &Instance { hard_error: Some(HardError::Node), ..failed.clone() }));
        assert!(!with("", &Instance { last_failure: None, ..failed }), "the agent has banned it");
    }

    #[test]
    fn attempts_come_at_growing_intervals() {
        let mut retry = Retry::new(0);
        let due: Vec<u64> = (100..2400).filter(|s| retry.is_due(s * SECOND_NS)).collect();
        assert_eq!(due, [130, 191, 312, 553, 1034, 1635, 2236]);
    }
}
