//! Warnings about a cluster configuration that is valid, but unlikely to work as intended.

use std::collections::BTreeSet;

use ringbeat_policy::desired::{Desired, Fence, Location, Resource, Role};

use crate::inspection::Remark;
use crate::resource_index::ResourceIndex;

/// The most resources that one warning names.
const NAMES_MAX: usize = 3;
/// The shortest takeover delay of a lease-protected primary or unit that is not warned of, in ms.
const LEASED_DELAY_MS: u64 = 500;

/// Names the resources that start elsewhere only after fencing, even with a majority. `None` if there are none.
pub(crate) fn needing_fencing(desired: &Desired) -> Option<String> {
    let index = ResourceIndex::new(desired);
    let needs_it = |it: &&Resource| {
        desired.fence_of(&desired.whole(it), index.meta(&it.name).fence, false) == Fence::Required
    };
    first_names(desired, needs_it)
}

/// Newest first, so that an edit is warned of the resource that it adds.
fn first_names(desired: &Desired, is_meant: impl FnMut(&&Resource) -> bool) -> Option<String> {
    let mut names = desired.resources.iter().rev().filter(is_meant).map(|it| it.name.as_str());
    let first: Vec<&str> = names.by_ref().take(NAMES_MAX).collect();
    (!first.is_empty()).then(|| first.join(", ") + names.next().map_or("", |_| " and others"))
}

/// An import keeps the former engine's lack of monitors. A promotable resource has a warning of its own.
fn missing_monitors(desired: &Desired, index: &ResourceIndex<'_>) -> Option<Remark> {
    let promotable: BTreeSet<String> = desired
        .clones
        .iter()
        .filter(|clone| clone.promotable)
        .flat_map(|clone| desired.primitives_of(&clone.name))
        .collect();
    let is_unwatched = |resource: &&Resource| {
        if index.meta(&resource.name).has_default_monitor() || promotable.contains(&resource.name) {
            return false;
        }
        let whole = desired.whole(resource);
        whole.default_monitor_ms().is_some() && !whole.operations.iter().any(|it| it.watches(Role::Started))
    };
    Some(Remark {
        is_error: false,
        of: None,
        what: format!("no monitor would detect a failure of {}", first_names(desired, is_unwatched)?),
        hint: "add a monitor operation, or remove default_monitor = false".to_owned(),
        nodes: vec!["all nodes".to_owned()],
    })
}

fn missing_fencing(desired: &Desired) -> Option<Remark> {
    let cluster = &desired.cluster;
    if !cluster.stonith_enabled
        || cluster.stonith_watchdog_timeout_ms > 0
        || !desired.fence_devices.is_empty()
    {
        return None;
    }
    Some(Remark {
        is_error: false,
        of: None,
        what: format!(
            "there is no fence device, so {} cannot fail over from a lost node",
            needing_fencing(desired)?
        ),
        hint: "add one for each node with `ringbeat stonith add`".to_owned(),
        nodes: vec!["all nodes".to_owned()],
    })
}

/// Nothing else delays the takeover of a primary or a unit under the lease, and a needless one may cost a rebuild.
fn short_takeover_delay(desired: &Desired, index: &ResourceIndex<'_>, name: &str) -> Option<Remark> {
    let delay_ms: u64 = index.meta(name).takeover_delay_ms.unwrap_or(desired.cluster.grace_period_ms);
    let rewinds: bool = index.resource(name).is_some_and(Resource::is_postgres);
    (delay_ms < LEASED_DELAY_MS && !rewinds).then(|| Remark {
        is_error: false,
        of: Some(name.to_owned()),
        what: format!("it fails over after a stall or an outage of only {delay_ms} ms"),
        hint: format!(
            "set takeover_delay_ms to {LEASED_DELAY_MS} or more, and above the longest stall of a node"
        ),
        nodes: vec!["all nodes".to_owned()],
    })
}

/// An error for each fence device that newly switches one machine for two nodes, and a warning for a stored one.
/// `--force` overrides the error, so that an earlier backup can still be restored.
pub fn shared_outlets(before: &Desired, after: &Desired, nodes: &[String]) -> Vec<Remark> {
    let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
    let stored = before.shared_outlets(&nodes);
    let remarks = after.shared_outlets(&nodes).into_iter().map(|fault| Remark {
        is_error: !stored.contains(&fault),
        of: None,
        what: fault.what,
        hint: fault.hint,
        nodes: vec!["all nodes".to_owned()],
    });
    remarks.collect()
}

/// Each member of a group adds its stickiness, so a ping check that moves one resource may never move two.
fn outweighed_ping(desired: &Desired, index: &ResourceIndex<'_>, location: &Location) -> Option<Remark> {
    let name = location.rule.as_ref()?.score_attribute.as_ref()?;
    let reach = desired.reaches.iter().find(|it| it.name == *name && location.role.is_none())?;
    let highest: i64 = i64::from(reach.multiplier) * i64::try_from(reach.addresses.len()).ok()?;
    let members = desired.primitives_of(&location.resource);
    let stickiness: i64 =
        members.iter().map(|it| index.meta(it).stickiness()).map(|it| i64::from(it.value())).sum();
    let is_used = |it: &&Location| {
        it.resource == location.resource
            && it.rule.as_ref().is_some_and(|rule| rule.score_attribute.is_none())
    };
    (stickiness >= highest && desired.locations.iter().filter(is_used).count() == 0).then(|| Remark {
        is_error: false,
        of: Some(location.resource.clone()),
        what: format!("the ping check {name} scores at most {highest}, which cannot outweigh a stickiness of {stickiness} in all"),
        hint: "raise its `multiplier`; a group's stickiness counts once for each member".to_owned(),
        nodes: vec!["all nodes".to_owned()],
    })
}

/// All warnings about `desired`.
pub fn warnings(desired: &Desired) -> Vec<Remark> {
    let index = ResourceIndex::new(desired);
    let mut warnings = Vec::from_iter(missing_fencing(desired));
    warnings.extend(missing_monitors(desired, &index));
    warnings.extend(desired.locations.iter().filter_map(|it| outweighed_ping(desired, &index, it)));
    warnings.extend(desired.leased_agents().filter_map(|name| short_takeover_delay(desired, &index, name)));
    for clone in desired.clones.iter().filter(|clone| clone.promotable) {
        let group = desired.groups.iter().find(|group| group.name == clone.of);
        let members = group.map_or(std::slice::from_ref(&clone.of), |group| &group.members);
        for resource in desired.resources.iter().filter(|resource| members.contains(&resource.name)) {
            let whole = desired.whole(resource);
            if index.meta(&resource.name).has_default_monitor() {
                continue;
            }
            let is_monitored = |role: Role| whole.operations.iter().any(|it| it.watches(role));
            let missing = match (is_monitored(Role::Promoted), is_monitored(Role::Unpromoted)) {
                (true, true) => continue,
                (false, true) => " for the promoted role",
                (true, false) => " for the unpromoted role",
                (false, false) => "",
            };
            warnings.push(Remark {
                is_error: false,
                of: Some(resource.name.clone()),
                what: format!(
                    "it is promotable and has no monitor{missing}, so failures go undetected and its agent may \
                     never set a promotion score"
                ),
                hint: "add monitor operations with role = \"promoted\" and role = \"unpromoted\", at different intervals"
                    .to_owned(),
                nodes: vec!["all nodes".to_owned()],
            });
        }
    }
    warnings
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_resource_without_any_monitor_is_named() {
        let text = r#"cluster = { stonith_enabled = false }
defaults = { default_monitor = false }
resource = [
    { name = "bare", kind = "lsb", agent = "bare" },
    { name = "watched", kind = "lsb", agent = "watched", operations = [{ action = "monitor", interval_ms = 9000 }] },
    { name = "vip", kind = "address", parameters = { address = "192.0.2.1/24" } },
]"#;
        let of = |text: &str| {
            warnings(&toml::from_str(text).unwrap()).into_iter().map(|it| it.what).collect::<Vec<_>>()
        };
        assert_eq!(of(text), ["no monitor would detect a failure of bare"]);
        assert!(of(&text.replace("default_monitor = false", "")).is_empty());
    }
}
