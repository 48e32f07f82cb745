//! Warnings where a configuration sets a timeout below the one that the agent advises.

use std::collections::BTreeMap;
use std::time::Duration;

use ringbeat_admin::inspection::Remark;
use ringbeat_agents::metadata::Metadata;
use ringbeat_policy::desired::{Action, Desired, Kind, Operation, Resource, Role};
use ringbeat_policy::scene::is_promotable;

use crate::agent::ocf_metadata;

/// Longer than systemd's own 90 s, as in pcs.
const SYSTEMD_TIMEOUT: Duration = Duration::from_secs(100);
/// The most resources that one warning names.
const NAMES_MAX: usize = 3;

/// Who advises on a resource's timeouts.
enum Adviser {
    Agent(Metadata),
    Systemd,
}

impl Adviser {
    fn of(resource: &Resource) -> Option<Self> {
        match resource.kind? {
            Kind::Ocf => resource.agent.as_deref().and_then(ocf_metadata).map(Self::Agent),
            Kind::Systemd => Some(Self::Systemd),
            Kind::Address | Kind::Service | Kind::Lsb | Kind::Postgres => None,
        }
    }

    fn timeout(&self, operation: &Operation) -> Option<Duration> {
        use ringbeat_agents::{Action as AgentAction, Role as AgentRole};
        let Self::Agent(metadata) = self else {
            return matches!(operation.action, Action::Start | Action::Stop | Action::Monitor)
                .then_some(SYSTEMD_TIMEOUT);
        };
        let role =
            if operation.role == Some(Role::Promoted) { AgentRole::Promoted } else { AgentRole::Started };
        metadata.advised_timeout(match operation.action {
            Action::Start => AgentAction::Start,
            Action::Stop => AgentAction::Stop,
            Action::Monitor => AgentAction::Monitor { role, depth: operation.depth },
            Action::Promote => AgentAction::Promote,
            Action::Demote => AgentAction::Demote,
            Action::Notify => AgentAction::Notify,
            Action::ReloadAgent => AgentAction::ReloadAgent,
            Action::MigrateTo => AgentAction::MigrateTo,
            Action::MigrateFrom => AgentAction::MigrateFrom,
        })
    }
}

/// As in `stop 20s (advised: 120s)`. `cluster_ms` is the configured timeout of the operations that have none.
fn short_timeouts(
    given: &[Operation],
    adviser: &Adviser,
    is_promotable: bool,
    cluster_ms: Option<u64>,
) -> Vec<String> {
    let actions = [Action::Start, Action::Stop, Action::Promote, Action::Demote];
    let implied = actions.into_iter().take(if is_promotable { 4 } else { 2 });
    let implied = implied.filter(|action| given.iter().all(|it| it.action != *action)).map(|action| {
        Operation { action, interval_ms: 0, timeout_ms: None, role: None, on_fail: None, depth: 0 }
    });
    let short = implied.chain(given.iter().cloned()).filter_map(|it| {
        let (has, needs) = (Duration::from_millis(it.timeout_ms.or(cluster_ms)?), adviser.timeout(&it)?);
        (has < needs).then(|| format!("{} {has:?} (advised: {needs:?})", it.action.word()))
    });
    short.collect()
}

/// Warnings about the resources whose agent or timeouts differ from those in `before`.
pub(crate) fn warnings(before: &Desired, after: &Desired) -> Vec<Remark> {
    let cluster_ms = after.cluster.operation_timeout_ms;
    let former: BTreeMap<&str, &Resource> =
        before.resources.iter().map(|it| (it.name.as_str(), it)).collect();
    let mut by_agent: BTreeMap<_, Option<Adviser>> = BTreeMap::new();
    let mut found: BTreeMap<Vec<String>, Vec<String>> = BTreeMap::new();
    for resource in after.resources.iter().map(|it| after.whole(it)) {
        let old = former.get(resource.name.as_str()).map(|it| before.whole(it));
        let is_unchanged = old
            .is_some_and(|it| (&it.agent, &it.operations) == (&resource.agent, &resource.operations))
            && before.cluster.operation_timeout_ms == cluster_ms;
        if is_unchanged
            || cluster_ms.is_none() && resource.operations.iter().all(|it| it.timeout_ms.is_none())
        {
            continue;
        }
        let agent = (resource.kind, resource.agent.clone());
        let Some(adviser) = by_agent.entry(agent).or_insert_with(|| Adviser::of(&resource)) else { continue };
        let short =
            short_timeouts(&resource.operations, adviser, is_promotable(after, &resource.name), cluster_ms);
        if !short.is_empty() {
            found.entry(short).or_default().push(resource.name.clone());
        }
    }
    let remarks = found.into_iter().map(|(short, names)| {
        let more = if names.len() > NAMES_MAX { " and others" } else { "" };
        let names = names[..names.len().min(NAMES_MAX)].join(", ");
        Remark {
            what: format!("{names}{more}: timeouts below the agent's advice: {}", short.join(", ")),
            hint: "raise them with `ringbeat resource set NAME --op ACTION:timeout=TIME`, or remove them to follow the advice".to_owned(),
            nodes: vec!["all nodes".to_owned()],
            ..Remark::default()
        }
    });
    remarks.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_configured_timeout_can_be_too_short() {
        let text = "<resource-agent><actions><action name='start' timeout='5s'/><action name='stop' timeout='2m'/></actions></resource-agent>";
        let adviser = Adviser::Agent(Metadata::parse(text).expect("XML"));
        assert_eq!(short_timeouts(&[], &adviser, false, None), [""; 0]);
        assert_eq!(short_timeouts(&[], &adviser, false, Some(20_000)), ["stop 20s (advised: 120s)"]);
    }
}
