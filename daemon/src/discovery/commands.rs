//! `ringbeat cluster confirm`, `add` and `remove`: the checks before a new list is persisted.

use ringbeat_cluster::discovery::{Discovery, NodeList};
use ringbeat_control::{ChangeStage, DiscoveryStep, QuorumReport};

use super::worker::Worker;
use crate::sys::clock::boot_ns;

/// Carries out a step, or says why not.
pub(super) fn execute(
    worker: &mut Worker,
    step: &DiscoveryStep,
    quorum: Option<&QuorumReport>,
) -> Result<(), String> {
    let machine = || worker.machine.as_ref().ok_or_else(|| worker.network_faults.join("; "));
    let list = match step {
        DiscoveryStep::Show => return Ok(()),
        DiscoveryStep::Confirm { nodes } => {
            let list = machine()?.confirm(boot_ns()).map_err(|error| error.to_string())?;
            if list.nodes.len() != *nodes {
                let found = list.nodes.len();
                return Err(format!(
                    "expected {nodes} nodes, but found {found}: {}; check that ringbeatd runs on all nodes, with the same \
                     corosync.conf and authkey, and that UDP port {} is open to multicast or broadcast",
                    list.names(),
                    super::sockets::port(&worker.request.rings)
                ));
            }
            list
        }
        DiscoveryStep::Add { node } => {
            changed(machine()?, machine()?.add(node).map_err(|error| error.to_string())?, quorum)?
        }
        DiscoveryStep::Remove { node } => {
            changed(machine()?, machine()?.remove(node).map_err(|error| error.to_string())?, quorum)?
        }
    };
    worker.check(&list, false)?;
    worker.keep(list)
}

/// Refuses a change that the joint quorum could not complete.
fn changed(machine: &Discovery, next: NodeList, quorum: Option<&QuorumReport>) -> Result<NodeList, String> {
    let (Some(quorum), Some(running)) = (quorum.filter(|it| it.quorate), machine.running()) else {
        return Err("this node has no quorum; run the command on a node that has".to_owned());
    };
    if quorum.change.as_ref().is_some_and(|change| change.stage == ChangeStage::Joint) {
        return Err("the previous change of nodes is still in progress; see `ringbeat quorum`".to_owned());
    }
    let is_majority = |of: &NodeList, other: &NodeList| {
        let votes = |is_shared: bool| -> u32 {
            let nodes = of.nodes.iter().filter(|node| other.nodes.contains(node) == is_shared);
            nodes.map(|node| u32::from(node.record.votes)).sum()
        };
        votes(true) > votes(false)
    };
    if is_majority(running, &next) && is_majority(&next, running) {
        return Ok(next);
    }
    Err("the nodes that stay must have a majority of the votes before and after a change; finish the previous change \
         first, or stop ringbeatd on all nodes, run `ringbeatd --reset voters` on each, and confirm \
         the nodes again. If corosync.conf has expected_votes or two_node, first make it fit the new nodes"
        .to_owned())
}
