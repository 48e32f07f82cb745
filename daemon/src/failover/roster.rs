//! The configured nodes, in the form that the failover machine takes.

use ringbeat_config::Config;
use ringbeat_core::failover::Peer;
use ringbeat_core::node::controller::Roster;

pub(crate) fn roster_of(config: &Config) -> Roster {
    let peer = |node: &ringbeat_config::Node| Peer {
        name: node.name().to_owned(),
        votes: node.votes().into(),
        is_witness: node.witness(),
    };
    Roster {
        peers: config.nodes().iter().map(|node| (node.slot(), peer(node))).collect(),
        is_pair: config.quorum().is_pair(&config.voters()),
        is_two_node: config.quorum().two_node,
    }
}
