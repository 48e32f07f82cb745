//! The operations that agents advise: the defaults of `resource add`, and warnings where a configuration falls short of them.

use std::collections::BTreeMap;
use std::time::Duration;

use ringbeat_admin::inspection::Remark;
use ringbeat_admin::settings::{self, role};
use ringbeat_agents::metadata::Metadata;
use ringbeat_core::policy::desired::{Action, Desired, Kind, Operation, Resource, Role};

use crate::agent::ocf_metadata;

/// The interval of a monitor that the agent gives none for, as in pcs, in ms.
const INTERVAL_MS: u64 = 60_000;
/// Longer than systemd's own 90 s, as in pcs, in ms.
const SYSTEMD_TIMEOUT_MS: u64 = 100_000;
/// The most resources that one warning names.
const NAMES_MAX: usize = 3;

fn operation(action: Action, timeout_ms: Option<u64>) -> Operation {
    let interval_ms = if action == Action::Monitor { INTERVAL_MS } else { 0 };
    Operation { action, interval_ms, timeout_ms, role: None, on_fail: None, depth: 0 }
}

fn advised_by(metadata: &Metadata) -> Vec<Operation> {
    use Action::{Demote, MigrateFrom, MigrateTo, Monitor, Notify, Promote, ReloadAgent, Start, Stop};
    let ms = |time: Option<Duration>| {
        time.and_then(|it| u32::try_from(it.as_millis()).ok()).filter(|ms| *ms != 0).map(u64::from)
    };
    let advised = metadata.actions.iter().filter_map(|hint| {
        let actions = [Start, Stop, Monitor, Promote, Demote, Notify, ReloadAgent, MigrateTo, MigrateFrom];
        let action =
            actions.into_iter().find(|it| it.word().replace('-', "_") == hint.name.replace('-', "_"))?;
        let mut found = operation(action, ms(hint.timeout));
        if action == Monitor {
            (found.interval_ms, found.depth) =
                (ms(hint.interval).unwrap_or(INTERVAL_MS), hint.depth.unwrap_or(0));
            found.role = hint.role.as_deref().and_then(|it| role(it).ok()).filter(|it| *it != Role::Started);
        }
        // Deeper checks may write to the service.
        (found.depth == 0 && (action == Monitor || found.timeout_ms.is_some())).then_some(found)
    });
    advised.collect()
}

/// None for the kinds that the daemon watches by itself.
fn advised(resource: &Resource) -> Option<Vec<Operation>> {
    Some(match resource.kind? {
        Kind::Address | Kind::Service => return None,
        Kind::Ocf => {
            resource.agent.as_deref().and_then(ocf_metadata).as_ref().map(advised_by).unwrap_or_default()
        }
        Kind::Systemd => [Action::Start, Action::Stop, Action::Monitor]
            .map(|it| operation(it, Some(SYSTEMD_TIMEOUT_MS)))
            .into(),
        Kind::Lsb => Vec::new(),
    })
}

fn watches(operation: &Operation, role: Role) -> bool {
    operation.interval_ms != 0 && operation.role.is_none_or(|it| it == role || it == Role::Started)
}

/// The advice for this action in this role, or else in any.
fn advice_for(advised: &[Operation], action: Action, role: Option<Role>) -> Option<&Operation> {
    advised.iter().filter(|it| it.action == action).min_by_key(|it| (it.role != role, it.role.is_some()))
}

fn is_promotable(desired: &Desired, name: &str) -> bool {
    desired.clones.iter().any(|it| it.promotable && desired.primitives_of(&it.name).contains(name))
}

/// The operations to set, so that each action has its advised timeout and each role a monitor. The cluster's timeout is never shortened.
fn completion(
    given: &[Operation],
    advised: &[Operation],
    is_promotable: bool,
    usual_ms: u64,
) -> Vec<Operation> {
    let mut all = given.to_vec();
    for advice in advised.iter().filter(|it| it.action != Action::Monitor) {
        all.extend(all.iter().all(|it| it.action != advice.action).then(|| operation(advice.action, None)));
    }
    let roles: &[Role] = if is_promotable { &[Role::Unpromoted, Role::Promoted] } else { &[Role::Started] };
    for role in roles.iter().filter(|role| !given.iter().any(|it| watches(it, **role))) {
        let role = is_promotable.then_some(*role);
        let mut interval_ms =
            advice_for(advised, Action::Monitor, role).map_or(INTERVAL_MS, |it| it.interval_ms);
        while all.iter().any(|it| it.interval_ms == interval_ms) {
            interval_ms += 1000;
        }
        all.push(Operation { interval_ms, role, ..operation(Action::Monitor, None) });
    }
    for it in &mut all {
        let advised_ms = advice_for(advised, it.action, it.role).and_then(|it| it.timeout_ms);
        it.timeout_ms = it.timeout_ms.or(advised_ms.map(|ms| ms.max(usual_ms)));
    }
    all.retain(|it| !given.contains(it));
    all
}

/// What `resource add` sets beside the operations that the user has given.
pub(crate) fn default_operations(desired: &Desired, name: &str) -> Vec<settings::Operation> {
    let resource = desired.resources.iter().find(|it| it.name == name);
    let Some((resource, advised)) = resource.and_then(|it| Some((it, advised(it)?))) else {
        return Vec::new();
    };
    let all = completion(
        &resource.operations,
        &advised,
        is_promotable(desired, name),
        desired.cluster.operation_timeout_ms,
    );
    all.iter().filter_map(|it| option_of(it).parse().ok()).collect()
}

/// As a value of `--op`.
fn option_of(operation: &Operation) -> String {
    let values = [
        (operation.action == Action::Monitor).then(|| format!("interval={}ms", operation.interval_ms)),
        operation.timeout_ms.map(|ms| format!("timeout={ms}ms")),
        operation.role.map(|role| format!("role={}", role.word())),
    ];
    format!("{}:{}", operation.action.word(), values.into_iter().flatten().collect::<Vec<_>>().join(","))
}

/// Each with its remedy. A promotable resource's missing monitors have a warning of their own.
fn shortfalls(
    given: &[Operation],
    advised: &[Operation],
    is_promotable: bool,
    usual_ms: u64,
) -> Vec<(String, &'static str)> {
    let mut found = Vec::new();
    if !is_promotable && !given.iter().any(|it| watches(it, Role::Started)) {
        found.push((
            "no recurring monitor, so a failure can go undetected".to_owned(),
            "add one with `ringbeat resource set NAME --op monitor:interval=10s`",
        ));
    }
    let implied = [Action::Start, Action::Stop, Action::Promote, Action::Demote]
        .into_iter()
        .take(if is_promotable { 4 } else { 2 });
    let implied =
        implied.filter(|action| given.iter().all(|it| it.action != *action)).map(|it| operation(it, None));
    let short = implied.chain(given.iter().cloned()).filter_map(|it| {
        let advised_ms = advice_for(advised, it.action, it.role)?.timeout_ms?;
        let [has, needs] = [it.timeout_ms.unwrap_or(usual_ms), advised_ms].map(Duration::from_millis);
        (has < needs).then(|| format!("{} {has:?} (advised: {needs:?})", it.action.word()))
    });
    let short: Vec<String> = short.collect();
    if !short.is_empty() {
        found.push((
            format!("timeouts below the agent's advice: {}", short.join(", ")),
            "raise them with `ringbeat resource set NAME --op ACTION:timeout=TIME`",
        ));
    }
    found
}

/// Warnings about the resources whose agent or operations differ from those in `before`.
pub(crate) fn warnings(before: &Desired, after: &Desired) -> Vec<Remark> {
    let usual_ms = after.cluster.operation_timeout_ms;
    let former: BTreeMap<&str, &Resource> =
        before.resources.iter().map(|it| (it.name.as_str(), it)).collect();
    let mut by_agent: BTreeMap<_, Option<Vec<Operation>>> = BTreeMap::new();
    let mut found: BTreeMap<(String, &str), Vec<String>> = BTreeMap::new();
    for resource in after.resources.iter().map(|it| after.whole(it)) {
        let old = former.get(resource.name.as_str()).map(|it| before.whole(it));
        if old.is_some_and(|it| (&it.agent, &it.operations) == (&resource.agent, &resource.operations))
            && before.cluster.operation_timeout_ms <= usual_ms
        {
            continue;
        }
        let agent = (resource.kind.map(|it| it as u8), resource.agent.clone());
        let Some(advised) = by_agent.entry(agent).or_insert_with(|| advised(&resource)) else { continue };
        for shortfall in
            shortfalls(&resource.operations, advised, is_promotable(after, &resource.name), usual_ms)
        {
            found.entry(shortfall).or_default().push(resource.name.clone());
        }
    }
    let remarks = found.into_iter().map(|((what, hint), names)| {
        let more = if names.len() > NAMES_MAX { " and others" } else { "" };
        let what = format!("{}{more}: {what}", names[..names.len().min(NAMES_MAX)].join(", "));
        Remark { what, hint: hint.to_owned(), nodes: vec!["all nodes".to_owned()], ..Remark::default() }
    });
    remarks.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn database() -> Vec<Operation> {
        let text = "<resource-agent><actions><action name='start' timeout='5s'/><action name='stop' timeout='2m'/>
            <action name='monitor' timeout='30s' interval='10s'/><action name='monitor' timeout='40s' interval='10s' role='Master'/>
            <action name='monitor' timeout='9m' interval='1h' depth='20'/><action name='meta-data' timeout='5s'/></actions></resource-agent>";
        advised_by(&Metadata::parse(text).expect("XML"))
    }

    fn added(given: &[Operation], advised: &[Operation], is_promotable: bool) -> String {
        completion(given, advised, is_promotable, 20_000)
            .iter()
            .map(option_of)
            .collect::<Vec<_>>()
            .join(" ")
            .replace("000ms", "s")
    }

    #[test]
    fn each_action_gets_its_timeout_and_each_role_a_monitor() {
        assert_eq!(added(&[], &[], false), "monitor:interval=60s");
        assert_eq!(
            added(&[], &database(), false),
            "start:timeout=20s stop:timeout=120s monitor:interval=10s,timeout=30s"
        );
        assert_eq!(
            added(&[], &database()[2..], true),
            "monitor:interval=10s,timeout=30s,role=unpromoted monitor:interval=11s,timeout=40s,role=promoted"
        );
    }

    #[test]
    fn given_values_stay() {
        let given = [operation(Action::Stop, Some(1000)), operation(Action::Monitor, None)];
        assert_eq!(added(&given, &database(), true), "monitor:interval=60s,timeout=30s start:timeout=20s");
    }

    #[test]
    fn only_the_defaults_escape_a_warning() {
        let found = shortfalls(&[], &database(), false, 20_000);
        assert!(
            found[0].0.starts_with("no recurring monitor")
                && found[1].0.ends_with(": stop 20s (advised: 120s)"),
            "{found:?}"
        );
        assert_eq!(shortfalls(&completion(&[], &database(), false, 20_000), &database(), false, 20_000), []);
    }
}
