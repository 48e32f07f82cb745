//! Limits the planner to what the [authority](crate::failover::authority) of this partition allows.

use std::borrow::Cow;

use ringbeat_policy::desired::{Action, Desired, NoQuorumPolicy, Role};
use ringbeat_policy::status::{NodeState, Status};

use crate::failover::status::StatusSource;

/// Narrows what the planner is given.
pub(super) fn limit_plan<'a>(
    source: StatusSource<'_>,
    desired: &'a Desired,
    status: &mut Status,
) -> Cow<'a, Desired> {
    source.add_former_definitions(status);
    // A node that is heard does not stop its resources under these rules, so they must not start here.
    let keeps = matches!(desired.cluster.no_quorum_policy, NoQuorumPolicy::Ignore | NoQuorumPolicy::Freeze);
    if !desired.cluster.stonith_enabled && (keeps || source.context.config.is_pair) {
        let heard = source
            .context
            .config
            .peers
            .iter()
            .filter(|(slot, _)| source.context.heard_outside() >> **slot & 1 == 1);
        heard.for_each(|(_, peer)| block_resources_of(&peer.name, status));
    }
    let mut desired = Cow::Borrowed(desired);
    if source.context.is_frozen() {
        (status.quorate, desired.to_mut().cluster.no_quorum_policy) = (false, NoQuorumPolicy::Freeze);
    }
    if !status.quorate && desired.cluster.no_quorum_policy != NoQuorumPolicy::Ignore {
        skip_lagging_probes(source, status);
    }
    if desired.cluster.no_quorum_policy == NoQuorumPolicy::Suicide && !source.context.quorate {
        // A node that has never had quorum does not fence itself. It must neither hold the others up nor keep its resources.
        let mut members = source.context.resource_nodes().filter(|(slot, _)| source.context.view.has(*slot));
        if members
            .any(|(slot, _)| source.book.nodes.get(&slot).is_some_and(|it| it.standing.traits.had_quorum))
        {
            desired.to_mut().cluster.concurrent_fencing = true;
        } else {
            desired.to_mut().cluster.no_quorum_policy = NoQuorumPolicy::Stop;
        }
    }
    desired
}

/// Without quorum a member does not get a later configuration, so it would never probe, and stops wait for probes.
fn skip_lagging_probes(source: StatusSource<'_>, status: &mut Status) {
    let own = source.book.versions.get(&source.context.config.own);
    for (_, name) in source
        .context
        .resource_nodes()
        .filter(|(slot, _)| source.context.view.has(*slot) && source.book.versions.get(slot) < own)
    {
        let has_unverified = status.instances.iter().any(|it| it.node == name && it.unverified);
        status.nodes.iter_mut().filter(|it| it.name == name).for_each(|it| it.probed |= !has_unverified);
    }
}

/// What a lost node ran stays with it, unless it was taken over while the node was silent.
fn block_resources_of(name: &str, status: &mut Status) {
    let Some(node) = status
        .nodes
        .iter_mut()
        .find(|it| it.name == name && matches!(it.state, NodeState::Unclean | NodeState::Unseen))
    else {
        return;
    };
    (node.state, node.left_blocked) = (NodeState::Unclean, true);
    let is_online =
        |name: &str| status.nodes.iter().any(|it| it.name == name && it.state == NodeState::Online);
    let taken = status.instances.iter().filter(|it| {
        is_online(&it.node)
            && it.failed.is_none()
            && (it.role.is_active() || it.in_flight == Some(Action::Start))
    });
    let taken: Vec<_> = taken.map(|it| (it.resource.clone(), it.copy, it.role == Role::Promoted)).collect();
    status.instances.retain(|lost| {
        let replaces = |(resource, copy, is_promoted): &(String, _, bool)| {
            (resource, *copy) == (&lost.resource, lost.copy) && (*is_promoted || lost.role != Role::Promoted)
        };
        lost.node != name || !taken.iter().any(replaces)
    });
}
