//! The configured nodes, in the form that the failover machine takes.

use std::collections::BTreeMap;

use ringbeat_config::Config;
use ringbeat_core::failover::Peer;

/// The nodes of a configuration, as the machine knows them.
pub(super) struct Roster {
    pub(super) peers: BTreeMap<u8, Peer>,
    pub(super) is_pair: bool,
}

impl Roster {
    pub(super) fn of(config: &Config) -> Self {
        let peer = |node: &ringbeat_config::Node| Peer {
            name: node.name().to_owned(),
            votes: node.votes().into(),
            is_witness: node.witness(),
        };
        Self {
            peers: config.nodes().iter().map(|node| (node.slot(), peer(node))).collect(),
            is_pair: config.quorum().is_pair(&config.voters()),
        }
    }
}

pub(super) fn names_of(peers: &BTreeMap<u8, Peer>) -> BTreeMap<u8, String> {
    peers.iter().map(|(slot, peer)| (*slot, peer.name.clone())).collect()
}
