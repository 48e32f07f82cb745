//! A VRRP instance without addresses only elects a master for its notify scripts. An idle service stands for it.

use ringbeat_policy::desired::{Desired, Kind, Resource, Value};
use ringbeat_policy::score::Score;

use super::preemption::{NOPREEMPT_STICKINESS, PREEMPT_STICKINESS};

/// Stored configurations have this command, so it must stay recognised.
const IDLE_COMMAND: [&str; 2] = ["/bin/sleep", "infinity"];

pub(super) fn service(name: &str) -> Resource {
    Resource {
        name: name.to_owned(),
        kind: Some(Kind::Service),
        parameters: [("command".to_owned(), Value::List(IDLE_COMMAND.map(str::to_owned).into()))].into(),
        ..Resource::default()
    }
}

/// Whether a resource stands for a VRRP instance without addresses.
///
/// Imported configurations have no key for this, and a user's own service may have the same command. So the resource or its group
/// must also have notify scripts or imported priorities. Either is enough, because users edit the result of an import.
pub fn is_election(desired: &Desired, name: &str) -> bool {
    let find = |name: &str| desired.resources.iter().find(|resource| resource.name == name);
    let command = find(name).and_then(|resource| resource.parameters.get("command"));
    if command.is_none_or(|command| command.list() != IDLE_COMMAND) {
        return false;
    }
    let group = desired.groups.iter().find(|group| group.members.iter().any(|member| member == name));
    let is_own = |target: &str| target == name || group.is_some_and(|group| group.name == target);
    let has_notify_script = desired.notify_scripts.iter().any(|script| is_own(&script.resource));
    let has_node_scores =
        desired.locations.iter().any(|location| is_own(&location.resource) && location.node.is_some());
    // The import puts a group's stickiness on its first member.
    let first = group.and_then(|group| group.members.first()).map_or(name, String::as_str);
    let stickiness = find(first).and_then(|resource| resource.meta.resource_stickiness);
    let has_vrrp_stickiness = stickiness
        .is_some_and(|score| [PREEMPT_STICKINESS, NOPREEMPT_STICKINESS].map(Score::new).contains(&score));
    has_notify_script || (has_node_scores && has_vrrp_stickiness)
}
