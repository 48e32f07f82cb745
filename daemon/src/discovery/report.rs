//! What discovery tells administrators: the warnings of `status` and the log, and the table of `cluster nodes`.

use ringbeat_cluster::discovery::{Discovery, NodeRecord};
use ringbeat_control::{DiscoveredNodeReport, DiscoveryReport};

use super::worker::Worker;
use super::{PROVISIONAL, store};

pub(super) fn warnings(worker: &Worker) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(machine) = &worker.machine {
        warnings.extend(own_warning(worker, machine));
        warnings.extend(machine.obstacle().filter(|_| machine.kept().is_none()).map(|why| why.to_string()));
        let label = |node: &NodeRecord| format!("{} ({})", node.name, node.addresses[0]);
        warnings.extend(machine.waiting().filter(|_| machine.membership().is_some()).map(|node| {
            format!(
                "{} has this cluster's key and is not in its node list; add it with `ringbeat cluster add {}`, or stop \
                 ringbeatd there",
                label(node),
                node.name
            )
        }));
        warnings.extend(machine.foreign().map(|node| {
            format!(
                "{} has this cluster's key and ports, and belongs to a cluster that was confirmed separately; stop \
                 ringbeatd on the nodes of one cluster, and empty {} there",
                label(node),
                worker.request.state.display()
            )
        }));
    }
    warnings.extend(worker.network_faults.iter().chain(&worker.list_fault).cloned());
    warnings
}

fn own_warning(worker: &Worker, machine: &Discovery) -> Option<String> {
    let Some(kept) = machine.kept() else {
        let (names, port) = (machine.heard().names(), super::sockets::port(&worker.request.rings));
        let found =
            format!("no quorum, because the node list is not confirmed; found on UDP port {port}: {names}");
        return Some(match worker.request.expected_votes {
            Some(votes) => {
                format!("{found}. It is confirmed when nodes with {votes} votes (expected_votes) are running")
            }
            None => {
                format!("{found}. When all nodes are running, run `ringbeat cluster confirm` on one of them")
            }
        });
    };
    if machine.membership().is_none() {
        return Some(format!(
            "this node is not in the cluster of {}; run `ringbeat cluster add {}` on one of them. If that cluster no \
             longer exists, remove {} and restart ringbeatd",
            kept.names(),
            machine.own().name,
            store::path(&worker.request.state).display()
        ));
    }
    let votes: u32 = kept.nodes.iter().map(|node| u32::from(node.record.votes)).sum();
    let stale = worker.request.expected_votes.filter(|expected| expected.saturating_mul(2) <= votes);
    let stale = stale.map(|expected| {
        format!(
            "with expected_votes {expected} or two_node, new machines could form a second cluster; set expected_votes to \
             {votes} in corosync.conf"
        )
    });
    let is_pending = PROVISIONAL.get().is_none() && machine.running().is_some_and(|running| running != kept);
    is_pending
        .then(|| {
            format!(
                "the node list has changed to {} (version {}); if this warning stays, `ringbeat reload` shows why",
                kept.names(),
                kept.version
            )
        })
        .or(stale)
}

pub(super) fn report(worker: &Worker) -> DiscoveryReport {
    let mut report = DiscoveryReport { warnings: warnings(worker), ..DiscoveryReport::default() };
    let Some(machine) = &worker.machine else { return report };
    let row = |id, node: &NodeRecord, state: &str| DiscoveredNodeReport {
        id,
        name: node.name.clone(),
        addresses: node.addresses.iter().map(ToString::to_string).collect(),
        state: state.to_owned(),
    };
    let Some(kept) = machine.kept() else {
        report.nodes = machine.heard().nodes.iter().map(|node| row(None, &node.record, "found")).collect();
        return report;
    };
    report.version = Some(kept.version);
    for node in &kept.nodes {
        let state = if machine.hears(&node.record) { "up" } else { "silent" };
        report.nodes.push(row(Some(node.id), &node.record, state));
    }
    let own = machine.membership().is_none().then(|| machine.own());
    report.nodes.extend(own.into_iter().chain(machine.waiting()).map(|node| row(None, node, "waiting")));
    report.nodes.extend(machine.foreign().map(|node| row(None, node, "foreign")));
    report
}
