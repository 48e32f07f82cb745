//! Whether a resource serves on this node: the answer of `resource is-here`, and of the HTTP paths below `/resources`.

use ringbeat_control::{
    ClusterSnapshot, InstanceAction, InstanceSnapshot, InstanceState, ResourceSnapshot, Status,
};

/// The role that is asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WantedRole {
    /// It runs, in any role.
    Any,
    /// It is the primary.
    Promoted,
    /// It is a replica that follows its primary.
    Unpromoted,
}

/// The answer, with a sentence that says why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Presence {
    /// It serves here.
    Here(String),
    /// It does not, or this node cannot be sure.
    NotHere(String),
    /// The cluster has no such resource.
    UnknownName,
}

/// `name` is a resource, a group, a clone, or the address of an `[[address]]` entry.
///
/// A snapshot may be a second old, so the lease is taken from `now`, which has to be read after it.
pub fn presence(snapshot: &ClusterSnapshot, now: &Status, name: &str, role: WantedRole) -> Presence {
    let node: &str = &now.node_name;
    let no = |why: &str| Presence::NotHere(format!("{name} {why} on {node}"));
    let is_named = |it: &&ResourceSnapshot| {
        [Some(&it.name), it.group.as_ref(), it.clone.as_ref()].iter().flatten().any(|it| *it == name)
    };
    let resources: Vec<&ResourceSnapshot> = snapshot.failover.resources.iter().filter(is_named).collect();
    let address =
        now.addresses.iter().find(|it| it.address == name || it.address.split('/').next() == Some(name));

    // A mistyped name is an error on every node, and not a quiet "no" on all of them.
    let is_complete: bool = snapshot.failover.known && snapshot.failover.resources_omitted == 0;
    if resources.is_empty() && address.is_none() && is_complete {
        return Presence::UnknownName;
    }
    // Without a lease, or in another view, the others may have taken over.
    if !now.lease.valid {
        return Presence::NotHere(format!("{node} has no lease"));
    }
    if let Some(address) = address {
        let is_held: bool = address.here == "open" && address.error.is_none() && role == WantedRole::Any;
        return if is_held { Presence::Here(format!("{name} is held by {node}")) } else { no("is not held") };
    }
    if resources.is_empty() || !snapshot.failover.known || snapshot.status.view != now.view {
        return no("has an unknown state");
    }

    // A group is here only with all its members.
    match resources.iter().find_map(|resource| Some((&resource.name, objection(resource, node, role)?))) {
        Some((name, why)) => Presence::NotHere(format!("{name} {why} on {node}")),
        None => Presence::Here(format!("{name} is {} on {node}", own_instance(resources[0], node).state)),
    }
}

fn own_instance(resource: &ResourceSnapshot, node: &str) -> InstanceSnapshot {
    let instances = resource.instances.iter().filter(|it| it.node.as_deref() == Some(node));
    let stopped = InstanceSnapshot { state: InstanceState::Stopped, ..InstanceSnapshot::default() };
    instances.min_by_key(|it| it.state).cloned().unwrap_or(stopped)
}

/// Why a resource does not serve in this role on this node.
fn objection(resource: &ResourceSnapshot, node: &str, role: WantedRole) -> Option<String> {
    let instance: InstanceSnapshot = own_instance(resource, node);
    let has_role: bool = match role {
        WantedRole::Any => instance.state.is_running(),
        WantedRole::Promoted => instance.state == InstanceState::Promoted,
        WantedRole::Unpromoted => instance.state == InstanceState::Unpromoted,
    };
    let has_primary: bool = resource.instances.iter().any(|it| it.state == InstanceState::Promoted);
    // The state says `promoted` from the beginning of a promotion, and until the end of a demotion.
    let why: &str = match (instance.action, role) {
        _ if !has_role => return Some(format!("is {}", instance.state)),
        (Some(InstanceAction::Start), _) => "is being started",
        (Some(InstanceAction::Stop), _) => "is being stopped",
        (Some(InstanceAction::Promote), WantedRole::Promoted) => "is being promoted",
        (Some(InstanceAction::Demote), WantedRole::Promoted) => "is being demoted",
        (_, WantedRole::Unpromoted) if instance.detached || !has_primary => "does not replicate",
        _ => return None,
    };
    Some(why.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_role_counts_only_while_it_serves() {
        let is_here = |states: [InstanceState; 2], action, role| {
            let instance = |node: &str, state| InstanceSnapshot {
                node: Some(node.to_owned()),
                state,
                action,
                ..Default::default()
            };
            let instances = vec![instance("n1", states[0]), instance("n2", states[1])];
            objection(&ResourceSnapshot { instances, ..Default::default() }, "n1", role).is_none()
        };
        use InstanceAction::{Demote, Promote, Stop};
        use InstanceState::{Lost, Promoted, Unpromoted};
        let actions = [None, Some(Promote), Some(Demote), Some(Stop)];
        let answers = |role| actions.map(|action| is_here([Promoted, Unpromoted], action, role));
        assert_eq!(answers(WantedRole::Promoted), [true, false, false, false]);
        assert_eq!(answers(WantedRole::Any), [true, true, true, false]);
        let beside = |other| is_here([Unpromoted, other], None, WantedRole::Unpromoted);
        assert_eq!([Promoted, Lost].map(beside), [true, false]);
    }
}
