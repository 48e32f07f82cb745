//! Whether a resource serves on this node: the answer of `resource is-here`, and of the HTTP paths below `/resources`.

use ringbeat_control::{ClusterSnapshot, InstanceSnapshot, InstanceState, ResourceSnapshot, Status};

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
    let own = |resource: &ResourceSnapshot| {
        let instances = resource.instances.iter().filter(|it| it.node.as_deref() == Some(node));
        instances
            .min_by_key(|it| it.state)
            .cloned()
            .unwrap_or(InstanceSnapshot { state: InstanceState::Stopped, ..InstanceSnapshot::default() })
    };
    let has_role = |instance: &InstanceSnapshot| match role {
        WantedRole::Any => instance.state.is_running(),
        WantedRole::Promoted => instance.state == InstanceState::Promoted,
        WantedRole::Unpromoted => instance.state == InstanceState::Unpromoted && !instance.detached,
    };
    match resources
        .iter()
        .map(|resource| (&resource.name, own(resource)))
        .find(|(_, instance)| !has_role(instance))
    {
        Some((name, instance)) if instance.detached => {
            Presence::NotHere(format!("{name} does not replicate on {node}"))
        }
        Some((name, instance)) => Presence::NotHere(format!("{name} is {} on {node}", instance.state)),
        None => Presence::Here(format!("{name} is {} on {node}", own(resources[0]).state)),
    }
}
