//! What a sole survivor must leave alone: resources without a gate on a peer whose daemon has died.
//!
//! The survivor rule rests on the peer's kernel, which reports that its gates are closed. An agent's or systemd's resource has no
//! gate and runs on. With fencing the peer is fenced first. Without, the resource waits until the peer is back or confirmed off.

use ringbeat_policy::desired::{Desired, NoQuorumPolicy, Properties};
use ringbeat_policy::status::{NodeState, Status};

use super::book::Book;
use crate::failover::context::NodeContext;
use crate::mutation::Mutation;

pub(super) fn block_ungated(context: &NodeContext, book: &Book, status: &mut Status, desired: &Desired) {
    let cluster: &Properties = &desired.cluster;
    let accepts_doubles = cluster.availability_first == Some(true)
        || cluster.no_quorum_policy == NoQuorumPolicy::Ignore
        || context.mutation == Mutation::UngatedStarted;
    let is_of_two = context.config.peers.values().filter(|peer| peer.votes > 0).count() == 2;
    if !context.has_survivor || !is_of_two || cluster.stonith_enabled || accepts_doubles {
        return;
    }
    for (slot, peer) in context.config.peers.iter().filter(|(_, peer)| peer.votes > 0) {
        let is_lost = |state: NodeState| matches!(state, NodeState::Unclean | NodeState::Unseen);
        // The policy leaves a node alone that has shut down in maintenance. Once a hold has ended, its resources still run there.
        let is_maintained: bool = desired.nodes.iter().any(|node| node.name == peer.name && node.maintenance);
        let node = status
            .nodes
            .iter_mut()
            .find(|it| it.name == peer.name && is_lost(it.state) && !(it.released && is_maintained));
        if let (Some(node), Some(page)) = (node, book.nodes.get(slot)) {
            (node.state, node.left_blocked, node.probed) = (NodeState::Unclean, true, !page.is_hearsay());
        }
    }
}
