//! Failures that a reboot does not cure, as of an agent that can neither monitor nor stop what a crash has left on disk.
//!
//! Such a node would be fenced at every boot, and each time the resource would count as running twice. The fencing history says which
//! resources a node had when it last lost power. If one of them fails there again:
//!
//! * the healthy instance on another node is left alone;
//! * the node is fenced as usual, and stays off.
//!
//! DEVIATION from Pacemaker, which reboots the node without end, and restarts the healthy instance each time.

use super::board::{Board, Cause, HostId, Record};
use super::desired::{Action, FenceAction, Fencing, OnFail};
use super::score::Score;
use super::status::{Failed, NodeState};
use crate::mutation::Mutation;

/// A fencing within this time of the last one repeats it, in s. That covers a slow boot, and the timeouts of a start and a stop.
const REPEAT_S: u64 = 3600;

impl Board<'_> {
    /// The resource for which this host is to be fenced again.
    pub(super) fn repeated_failure(&self, host: HostId) -> Option<&str> {
        if self.desired.cluster.stonith_action == FenceAction::Off || self.mutation == Mutation::FencedAgain {
            return None;
        }
        let last = self.last_fencing(host).filter(|it| self.status.now.0 < it.time_ms / 1000 + REPEAT_S)?;
        let demands_fencing = |resource: usize| {
            let mut there = self.records[resource].iter().filter(|record| record.host == host);
            there.any(|it| {
                it.instance.role.is_active() && self.on_fail(resource, it.instance) == Some(OnFail::Fence)
            })
        };
        let mut resources = self.resources.iter().enumerate();
        resources
            .find(|(number, resource)| last.resources.contains(&resource.name) && demands_fencing(*number))
            .map(|(_, resource)| resource.name.as_str())
    }

    /// The host that was fenced with this resource, and can neither probe nor stop it now, while it is healthy on one other host.
    pub(super) fn relapsed_host(&self, resource: usize) -> Option<HostId> {
        let mut active = self.records[resource]
            .iter()
            .filter(|it| it.instance.role.is_active() || it.instance.in_flight == Some(Action::Start));
        let (one, other) = (active.next()?, active.next()?);
        if active.next().is_some() || self.mutation == Mutation::RelapseRestarts {
            return None;
        }
        let is_healthy = |Record { host, instance }: &Record<'_>| {
            self.hosts[*host].state == NodeState::Online
                && instance.failed.is_none()
                && instance.migration.is_none()
                && instance.in_flight != Some(Action::Stop)
        };
        let has_relapsed = |Record { host, instance }: &Record<'_>| {
            matches!(instance.failed, Some(Failed { action: Action::Monitor | Action::Stop, interval_ms: 0 }))
                && self.last_fencing(*host).is_some_and(|it| it.resources.contains(&instance.resource))
        };
        [(one, other), (other, one)]
            .into_iter()
            .find(|(failed, healthy)| has_relapsed(failed) && is_healthy(healthy))
            .map(|(failed, _)| failed.host)
    }

    /// The failed instance is stopped, and the healthy one does not move there meanwhile.
    pub(super) fn avoid_relapsed_hosts(&mut self) {
        for unit in &mut self.units {
            if let Some(host) = unit.relapsed {
                unit.add(host, Score::MINUS_INFINITY, Cause::Relapse);
            }
        }
    }

    fn last_fencing(&self, host: HostId) -> Option<&Fencing> {
        self.desired.notes.memory.last_fencing(self.hosts[host].name)
    }
}

#[cfg(test)]
mod tests {
    use crate::desired::{Desired, Fencing, Moment};
    use crate::{Status, Task, plan};

    /// The steps for a group that is healthy on n2, whose `db` cannot be stopped on n1, and the nodes that stay off.
    fn steps(more: &str, fenced_with: &str, age_s: u64) -> (Vec<(Task, String)>, Vec<String>) {
        let mut desired: Desired = toml::from_str(&format!(
            "resource = [{{ name = 'fs', kind = 'ocf', agent = 'a:b' }}, {{ name = 'db', kind = 'ocf', agent = 'a:b' }}]
             group = [{{ name = 'store', members = ['fs', 'db'] }}]
             defaults.default_monitor = false
             {more}"
        ))
        .expect("a configuration");
        let resources = vec![fenced_with.to_owned()];
        desired.notes.memory.fencings.push(Fencing {
            node: "n1".into(),
            is_dead: true,
            resources,
            ..Fencing::default()
        });
        let status: Status = toml::from_str(
            "node = [{ name = 'n1' }, { name = 'n2' }]
             instance = [
                 { resource = 'db', node = 'n1', role = 'started', failed = { action = 'stop' } },
                 { resource = 'fs', node = 'n2', role = 'started' },
                 { resource = 'db', node = 'n2', role = 'started' },
             ]",
        )
        .expect("a status");
        let steps = plan(&desired, &Status { now: Moment(age_s), ..status }).steps;
        let off = steps.iter().filter(|step| step.stays_off).map(|step| step.node.clone()).collect();
        (steps.into_iter().map(|step| (step.task, step.node)).collect(), off)
    }

    #[test]
    fn only_the_same_resource_within_an_hour_leaves_a_node_off() {
        assert_eq!(steps("", "db", 60), (vec![(Task::Fence, "n1".to_owned())], vec!["n1".to_owned()]));
        assert!(steps("", "db", 3600).1.is_empty());
        assert!(steps("", "fs", 60).1.is_empty());
    }

    #[test]
    fn a_configured_response_to_two_instances_stands() {
        let restart = (Task::Stop, "n2".to_owned());
        assert!(steps("defaults.multiple_active = 'stop_start'", "db", 60).0.contains(&restart));
        assert!(steps("", "fs", 60).0.contains(&restart));
    }
}
