//! Takes a snapshot from the one before, while the cluster is at rest. That needs no status and no plan.

use ringbeat_control::admin::OperationReport;
use ringbeat_control::{
    AddressReport, ClientNetworkFault, ClusterSnapshot, DatapathHook, FailoverPhase, PeerStanding,
    QuorumReport, RingState, StateReport,
};
use ringbeat_health::Fault;

use super::NodeSample;
use crate::readiness::MembershipFacts;

/// The values of the main loop and of the store from which [`build`](super::build) draws conclusions. It only copies the others.
#[derive(Debug, PartialEq)]
pub struct NodeBasis {
    quorum: QuorumReport,
    /// Each one's state and `config_version`.
    peers: Vec<(PeerStanding, Option<u64>)>,
    has_view: bool,
    config_version: u64,
    ring: RingState,
    addresses: Vec<AddressReport>,
    client_network_faults: Vec<ClientNetworkFault>,
    hooks: Vec<DatapathHook>,
    membership: MembershipFacts,
    operations: Vec<OperationReport>,
    view_faults: Vec<Fault>,
    store: StateReport,
}

impl NodeBasis {
    /// Picks them out.
    pub fn of(node: &NodeSample, store: &StateReport) -> Self {
        Self {
            quorum: node.quorum.clone(),
            peers: node.peers.iter().map(|peer| (peer.state, peer.config_version)).collect(),
            has_view: node.status.view.is_some(),
            config_version: node.status.config_version,
            ring: node.status.ring.state,
            addresses: node.status.addresses.clone(),
            client_network_faults: node.status.client_network_faults.clone(),
            hooks: node.links.iter().map(|link| link.datapath.hook).collect(),
            membership: node.membership.clone(),
            operations: node.operations.clone(),
            view_faults: node.view_faults.clone(),
            store: StateReport { durable_ns: None, ..store.clone() },
        }
    }
}

/// Whether a snapshot shows nothing that runs or counts down.
pub fn is_at_rest(snapshot: &ClusterSnapshot) -> bool {
    snapshot.failover.state != FailoverPhase::Working
        && snapshot.failover.actions.is_empty()
        && snapshot.operations.is_empty()
}

/// A copy of `previous` with a new time, and new measurements and counters.
///
/// The caller knows that the [`NodeBasis`] and the failover thread's state are those of `previous`, and that there was no event since.
pub fn renew(previous: &ClusterSnapshot, node: NodeSample, time_ms: u64) -> ClusterSnapshot {
    let NodeSample { status, peers, links, stats, timings, .. } = node;
    ClusterSnapshot { time_ms, status, peers, links, stats, timings, ..previous.clone() }
}
