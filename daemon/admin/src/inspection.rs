//! What the nodes say of what is new in a state, before it is one: each of them has looked at itself.
//!
//! An error refuses the change, unless somebody insists. What was so before, and what nobody can know, is a warning. Deliberately not
//! here: what is looked at; the daemons know that.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_control::{FindingReport, InspectionReport};
use ringbeat_policy::desired::{Desired, Kind, Location, Notes, Properties, ResourcePattern};
use ringbeat_policy::score::Score;
use ringbeat_policy::status::Status;
use serde::Serialize;

use crate::resource_index::{ResourceIndex, predecessors};

/// The hint of a finding about a program that does not exist. All releases send this text.
pub const MISSING_FILE: &str = "install it, or ban the resource from this node";
/// The same for an interface.
pub const MISSING_INTERFACE: &str = "correct the interface name, or ban the resource from this node";

/// Something that is not as it would have to be.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub struct Remark {
    /// It cannot work like this.
    pub is_error: bool,
    /// The resource or the fence device; none: it is about whole nodes, or about all that is wanted.
    pub of: Option<String>,
    /// The problem.
    pub what: String,
    /// The remedy.
    pub hint: String,
    /// Where it is so.
    pub nodes: Vec<String>,
}

impl Remark {
    /// One line.
    pub fn line(&self) -> String {
        let Self { of, what, hint, nodes, .. } = self;
        let of = of.as_ref().map(|of| format!("{of}: ")).unwrap_or_default();
        format!("on {}: {of}{what}; {hint}", nodes.join(", "))
    }
}

/// The text of the `inspect` request for a change; none if the nodes have nothing to check. An edit is checked where it changes
/// something. A whole configuration is checked completely, because a node with another version may not support all of it.
pub fn request(
    before: &Desired,
    after: &Desired,
    is_whole: bool,
) -> Result<Option<String>, toml::ser::Error> {
    // An edit of the defaults changes no resource, and an older node must still be shown the new key.
    let is_whole = is_whole || has_new_keys(after) && !has_new_keys(before);
    let wanted = if is_whole {
        let Desired { resources, fence_devices, .. } = changed(&Desired::default(), after);
        Desired { resources, fence_devices, notes: Notes::default(), ..after.clone() }
    } else {
        changed(before, after)
    };
    let arms_watchdog =
        after.cluster.stonith_watchdog_timeout_ms > before.cluster.stonith_watchdog_timeout_ms;
    let begins_migration = before.migration.is_none() && after.migration.is_some();
    if !is_whole && !begins_migration && !arms_watchdog && wanted == Desired::default() {
        return Ok(None);
    }
    let wanted = Desired { migration: after.migration.clone(), ..wanted };
    text_of(&wanted, &after.cluster).map(Some)
}

/// As the nodes read it. What the properties of the cluster are anyway is left out: an older build may not know all of them.
fn text_of(wanted: &Desired, cluster: &Properties) -> Result<String, toml::ser::Error> {
    let usual = toml::Table::try_from(Properties::default())?;
    let mut properties = toml::Table::try_from(cluster)?;
    properties.retain(|name, value| usual.get(name) != Some(&*value));
    let mut text = toml::Table::try_from(wanted)?;
    text.insert("cluster".to_owned(), properties.into());
    toml::to_string(&text)
}

/// Resources, with what their templates say, and fence devices that are new or another.
fn changed(before: &Desired, after: &Desired) -> Desired {
    let (old_index, index) = (ResourceIndex::new(before), ResourceIndex::new(after));
    let resources = after.resources.iter().map(|resource| {
        let mut whole = after.whole(resource).into_owned();
        // It decides whether a node needs a gate for it, and may come from a group or the defaults.
        if !whole.kind.is_some_and(Kind::has_lease_on_request) {
            whole.meta.fence = whole.meta.fence.or(index.meta(&resource.name).fence);
        }
        whole
    });
    let resources = resources.filter(|resource| {
        old_index.resource(&resource.name).is_none_or(|known| {
            let known = before.whole(known);
            (&known.kind, &known.agent, &known.parameters, known.is_leased_agent())
                != (&resource.kind, &resource.agent, &resource.parameters, resource.is_leased_agent())
        })
    });
    let devices = after.fence_devices.iter().filter(|device| !before.fence_devices.contains(device));
    Desired {
        resources: resources.collect(),
        fence_devices: devices.cloned().collect(),
        agent_environment: if before.agent_environment == after.agent_environment {
            BTreeMap::new()
        } else {
            after.agent_environment.clone()
        },
        alerts: if before.alerts.is_empty() { after.alerts.clone() } else { Vec::new() },
        tracks: after.tracks.iter().filter(|it| !before.tracks.contains(it)).cloned().collect(),
        notify_scripts: after
            .notify_scripts
            .iter()
            .filter(|it| !before.notify_scripts.contains(it))
            .cloned()
            .collect(),
        ..Desired::default()
    }
}

/// Whether every node must confirm the change, also one that is absent.
pub fn needs_upgraded_nodes(before: &Desired, after: &Desired) -> bool {
    before.migration.is_none() && after.migration.is_some()
        || !has_new_keys(before) && has_new_keys(after)
        || adds_leased_agent(before, after)
}

/// An absent node may still run that resource without a gate.
fn adds_leased_agent(before: &Desired, after: &Desired) -> bool {
    let known: BTreeSet<&str> = before.leased_agents().collect();
    after.leased_agents().any(|name| !known.contains(name))
}

/// Whether release 0.5.0 could not read the configuration.
fn has_new_keys(desired: &Desired) -> bool {
    let mut resources = desired.resources.iter().chain(&desired.templates);
    desired.metas().any(|meta| meta.default_monitor.is_some() || meta.retry_failed_starts.is_some())
        || resources.any(|it| it.parameters.contains_key("runtime_directory"))
}

/// Turns a missing program or interface into a warning on the nodes where a resource that starts earlier may yet provide it.
pub fn excuse_unprepared(report: &mut InspectionReport, after: &Desired, status: Option<&Status>) {
    let index = ResourceIndex::new(after);
    for finding in report
        .findings
        .iter_mut()
        .filter(|finding| [MISSING_FILE, MISSING_INTERFACE].contains(&finding.hint.as_str()))
    {
        let may_provide = |name: &String| {
            let is_address: bool = index
                .resource(name)
                .is_some_and(|resource| after.whole(resource).kind == Some(Kind::Address));
            let mut instances = status.iter().flat_map(|status| &status.instances);
            let runs_there: bool = instances.any(|instance| {
                instance.resource == *name && instance.node == finding.node && instance.role.is_active()
            });
            !is_address && !runs_there && *name != finding.of
        };
        if let Some(name) = predecessors(after, &index, &finding.of).into_iter().rfind(may_provide) {
            finding.is_error = false;
            finding.hint = format!("that is right only if {name}, or a resource before it, provides it");
        }
    }
}

/// The same on several nodes is told once; what is wrong where a resource never runs, not at all.
pub fn remarks(report: InspectionReport, before: &Desired, after: &Desired) -> Vec<Remark> {
    let changed = changed(before, after);
    let is_new = |of: &str| {
        changed.resources.iter().any(|it| it.name == of)
            || changed.fence_devices.iter().any(|it| it.name == of)
    };
    let mut all: BTreeMap<Remark, Vec<String>> = BTreeMap::new();
    for FindingReport { node, of, what, hint, is_error } in report.findings {
        if !is_kept_away(after, &of, &node) {
            let of = Some(of).filter(|of| !of.is_empty());
            let is_error = is_error && of.as_deref().is_none_or(is_new);
            let remark = Remark { is_error, of, what, hint, nodes: Vec::new() };
            all.entry(remark).or_default().push(node);
        }
    }
    for (nodes, what) in [
        (report.silent, "no answer in time, so the change was not validated there"),
        (report.away, "offline, so the change was not validated there"),
    ] {
        if !nodes.is_empty() {
            let is_error = needs_upgraded_nodes(before, after);
            let hint = if is_error {
                "an older release runs no resources once the configuration has a key that it does not know, so make sure that the node is upgraded"
            } else if before.cluster.is_availability_first(false)
                && !after.cluster.is_availability_first(false)
            {
                "it still has availability_first, and would run all resources if it booted alone; start it only with working heartbeat links"
            } else {
                "run `ringbeat doctor` there later"
            };
            all.insert(
                Remark { is_error, what: what.to_owned(), hint: hint.to_owned(), ..Remark::default() },
                nodes,
            );
        }
    }
    let mut remarks: Vec<Remark> =
        all.into_iter().map(|(remark, nodes)| Remark { nodes, ..remark }).collect();
    remarks.sort_by_key(|remark| !remark.is_error);
    remarks
}

/// A constraint keeps a resource, or what it is in, from a node for good.
fn is_kept_away(desired: &Desired, resource: &str, node: &str) -> bool {
    let mut names = vec![resource];
    let within =
        |names: &[&str], members: &[String]| members.iter().any(|member| names.contains(&member.as_str()));
    for group in &desired.groups {
        names.extend(within(&names, &group.members).then_some(group.name.as_str()));
    }
    for clone in &desired.clones {
        names.extend(names.contains(&clone.of.as_str()).then_some(clone.name.as_str()));
    }
    for tag in &desired.tags {
        names.extend(within(&names, &tag.members).then_some(tag.name.as_str()));
    }
    let applies = |location: &Location| match &location.resource_pattern {
        Some(text) => ResourcePattern::new(text).is_ok_and(|it| it.matches(desired.outermost_name(resource))),
        None => names.contains(&location.resource.as_str()),
    };
    let is_about = |location: &&Location| {
        applies(location) && location.node.as_deref() == Some(node) && location.role.is_none()
    };
    let mut scores = desired.locations.iter().filter(is_about).filter_map(|location| location.score);
    let is_known = desired.resources.iter().any(|known| known.name == resource);
    let has_rules = desired.locations.iter().any(|it| it.rule.is_some() && applies(it));
    if desired.cluster.symmetric_cluster || has_rules || !is_known {
        scores.any(|score| score <= Score::MINUS_INFINITY)
    } else {
        scores.all(|score| score < Score::ZERO)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn desired(text: &str) -> Desired {
        toml::from_str(text).expect("a desired state")
    }

    const STATE: &str = r#"
        resource = [
            { name = "web", kind = "service", parameters = { command = "/bin/web" } },
            { name = "db", kind = "ocf", agent = "heartbeat:pgsql" },
        ]
        group = [{ name = "shop", members = ["web"] }]
        location = [{ name = "not-n3", resource = "shop", node = "n3", score = "-INFINITY" }]
    "#;

    fn finding(node: &str, of: &str) -> FindingReport {
        let [node, of, what, hint] = [node, of, "its program is missing", "install it"].map(str::to_owned);
        FindingReport { node, of, what, hint, is_error: true }
    }

    #[test]
    fn a_new_key_needs_an_answer_from_every_node() {
        let (without, with) = (desired(STATE), desired(&format!("{STATE}defaults.default_monitor = false")));
        assert!(
            request(&without, &with, false)
                .expect("TOML")
                .is_some_and(|text| text.contains("default_monitor"))
        );
        let away = || InspectionReport { away: vec!["n3".to_owned()], ..InspectionReport::default() };
        assert!(remarks(away(), &without, &with)[0].is_error);
        assert!(!remarks(away(), &with, &with)[0].is_error);
    }

    #[test]
    fn what_is_new_is_looked_at() {
        let before = desired(STATE);
        let after = desired(&STATE.replace("/bin/web", "/bin/next").replace("\"db\"", "\"base\""));
        let names = |wanted: &Desired| wanted.resources.iter().map(|it| it.name.clone()).collect::<Vec<_>>();
        assert_eq!(names(&changed(&before, &after)), ["web", "base"]);
        assert_eq!(changed(&before, &before).resources, []);
    }

    #[test]
    fn nodes_read_no_more_than_is_wanted() {
        let wanted = desired(STATE);
        let text = text_of(&wanted, &wanted.cluster).expect("TOML");
        assert!(!text.contains("no_quorum_policy"), "{text}");
        let cluster = Properties { stonith_enabled: false, ..Properties::default() };
        let text = text_of(&wanted, &cluster).expect("TOML");
        assert_eq!(desired(&text), Desired { cluster, ..wanted });
    }

    #[test]
    fn an_error_is_what_is_new_and_may_run_there() {
        let after = desired(STATE);
        let before = desired(&STATE.replace("/bin/web", "/bin/old"));
        let report = InspectionReport {
            findings: vec![
                finding("n1", "web"),
                finding("n1", "db"),
                finding("n2", "web"),
                finding("n3", "web"),
                finding("n3", ""),
            ],
            silent: vec!["n4".to_owned()],
            away: vec!["n5".to_owned(), "n6".to_owned()],
        };
        let lines: Vec<(bool, String)> =
            remarks(report, &before, &after).iter().map(|remark| (remark.is_error, remark.line())).collect();
        let wanted = [
            (true, "on n3: its program is missing; install it"),
            (true, "on n1, n2: web: its program is missing; install it"),
            (
                false,
                "on n4: no answer in time, so the change was not validated there; run `ringbeat doctor` there later",
            ),
            (
                false,
                "on n5, n6: offline, so the change was not validated there; run `ringbeat doctor` there later",
            ),
            (false, "on n1: db: its program is missing; install it"),
        ];
        assert_eq!(lines, wanted.map(|(is_error, line)| (is_error, line.to_owned())));
    }

    #[test]
    fn the_nodes_are_shown_an_agent_variable() {
        let (before, after) = (Desired::default(), desired("agent_environment.a = 1"));
        for is_whole in [false, true] {
            let text: String = request(&before, &after, is_whole).expect("TOML").expect("a request");
            assert_eq!(desired(&text), after);
        }
    }
}
