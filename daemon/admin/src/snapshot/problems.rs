//! Finds the problems in a snapshot. They decide the exit code of `ringbeat mon` and the metric `ringbeat_health`.

use ringbeat_control::admin::OperationKind;
use ringbeat_control::{
    ClientNetworkState, ClusterSnapshot, InstanceState, LossEffect, LossForecast, MemberState, NodeSnapshot,
    ResourceSnapshot, RingState, StoreState,
};
use ringbeat_health::{ClusterHealth, Fault, FaultKind, HealthReport};
use ringbeat_policy::desired::Desired;

use crate::readiness::StandbyFacts;

/// `view_faults` are those that the main loop has found in its view.
pub(super) fn find(
    snapshot: &ClusterSnapshot,
    view_faults: &[Fault],
    facts: &StandbyFacts,
    desired: &Desired,
) -> HealthReport {
    let mut health = ClusterHealth::new(&snapshot.status.node_name, &desired.cluster.acknowledged);
    cluster(snapshot, &mut health);
    operations(snapshot, desired, &mut health);
    client_networks(snapshot, &mut health);
    nodes(snapshot, &mut health);
    kept_off(snapshot, desired, &mut health);
    former_engines(facts, &mut health);
    if snapshot.operations.iter().all(|it| it.kind != OperationKind::Trial) {
        resources(snapshot, &mut health);
    }
    checks(snapshot, &mut health);
    fencing(snapshot, &mut health);
    blocked_starts(snapshot, facts, &mut health);
    health.add_hosts(&facts.host_faults);
    health.add_each(FaultKind::NodeUnreported, facts.unreported.iter());
    for fault in view_faults {
        health.add(fault);
    }
    if snapshot.configuration.maintenance_mode != Some(true) {
        readiness(&snapshot.readiness, &mut health);
    }
    health.report()
}

fn cluster(snapshot: &ClusterSnapshot, health: &mut ClusterHealth<'_>) {
    let ClusterSnapshot { status, quorum, configuration, failover, .. } = snapshot;
    if !quorum.quorate {
        let votes =
            format!("{} of {} votes, {} needed", quorum.total_votes, quorum.expected_votes, quorum.quorum);
        let has_votes = quorum.total_votes >= quorum.quorum;
        health.add(&Fault::new(FaultKind::NoQuorum).with(if has_votes { &quorum.why } else { &votes }));
    } else if status.ring.state != RingState::Operational {
        health.add(&Fault::new(FaultKind::RingNotOperational));
    } else if configuration.store != StoreState::Settled {
        health.add(&Fault::new(FaultKind::StoreUnavailable).with(configuration.store));
    }
    if let Some(error) = &configuration.store_error {
        health.add(&Fault::new(FaultKind::StoreError).with(error));
    }
    if let Some(error) = &failover.error {
        health.add(&Fault::new(FaultKind::FailoverBlocked).with(error));
    }
    if configuration.maintenance_mode == Some(true) {
        health.add(&Fault::new(FaultKind::MaintenanceMode));
    }
    let unheld = status.addresses.iter().filter(|address| address.holder.is_none() && quorum.quorate);
    health.add_each(FaultKind::AddressDown, unheld.map(|it| &it.address));
}

fn operations(snapshot: &ClusterSnapshot, desired: &Desired, health: &mut ClusterHealth<'_>) {
    for operation in &snapshot.operations {
        health.add(&Fault::new(FaultKind::OperationPending).with(operation.line()));
    }
    if desired.cluster.stop_all_resources {
        let mut kinds = snapshot.operations.iter().map(|it| it.kind);
        let is_operation =
            kinds.any(|it| matches!(it, OperationKind::StopCluster | OperationKind::StartCluster));
        health.add(&Fault::new(if is_operation {
            FaultKind::ClusterStopped
        } else {
            FaultKind::ResourcesStopped
        }));
    }
}

fn former_engines(facts: &StandbyFacts, health: &mut ClusterHealth<'_>) {
    for (node, engine) in &facts.former_engines {
        let Some(name) = engine.kind.map(|kind| kind.name()) else { continue };
        let fault = |kind: FaultKind| Fault::new(kind).about(node).with(name);
        if let Some(error) = &engine.error {
            health.add(
                &fault(FaultKind::TakeoverFailing).with(format_args!("{name}, and keeps trying: {error}")),
            );
        } else if engine.is_unfinished() {
            health.add(&fault(FaultKind::TakeoverUnfinished));
        } else if engine.is_running && engine.is_disabled && engine.phase.is_none() {
            health.add(&fault(FaultKind::FormerEngine));
        }
    }
}

fn client_networks(snapshot: &ClusterSnapshot, health: &mut ClusterHealth<'_>) {
    for fault in &snapshot.status.client_network_faults {
        let kind: FaultKind = match (fault.state, fault.is_holder) {
            (ClientNetworkState::CutOff, true) => FaultKind::HolderCutOff,
            (ClientNetworkState::CutOff, false) => FaultKind::NodeCutOff,
            (ClientNetworkState::Silent, false) => FaultKind::ClientNetworkSilent,
            _ => continue,
        };
        health.add(&Fault::new(kind).about(&fault.node).with(&fault.interface));
    }
}

fn nodes(snapshot: &ClusterSnapshot, health: &mut ClusterHealth<'_>) {
    let mut add = |kind: FaultKind, applies: &dyn Fn(&NodeSnapshot) -> bool| {
        health.add_each(kind, snapshot.nodes.iter().filter(|it| applies(it)).map(|it| &it.name));
    };
    let is_parted = |node: &NodeSnapshot| super::cut_off_peer(snapshot, node).is_some();
    add(FaultKind::NodeLost, &|node| node.state == MemberState::Lost && !is_parted(node));
    add(FaultKind::NodeParted, &is_parted);
    add(FaultKind::NodeFenced, &|node| node.state == MemberState::Fenced);
    add(FaultKind::NodeOffline, &|node| matches!(node.state, MemberState::Offline | MemberState::Unseen));
    add(FaultKind::NodeStandby, &|node| node.standby || node.standby_on_fail);
    add(FaultKind::NodeFlapping, &|node| node.flapping);
    add(FaultKind::NodeOutdated, &|node| node.outdated);
    if snapshot.configuration.maintenance_mode != Some(true) {
        add(FaultKind::NodeMaintenance, &|node| node.maintenance);
    }
}

/// Without maintenance, such a node would lose power again before it can be repaired.
fn kept_off(snapshot: &ClusterSnapshot, desired: &Desired, health: &mut ClusterHealth<'_>) {
    for NodeSnapshot { name, .. } in snapshot.nodes.iter().filter(|node| node.state == MemberState::Fenced) {
        if let Some(fencing) = desired.notes.memory.last_fencing(name).filter(|fencing| fencing.stays_off) {
            health.add(&Fault::new(FaultKind::NodeKeptOff).about(name).with(&fencing.why));
        }
    }
}

fn resources(snapshot: &ClusterSnapshot, health: &mut ClusterHealth<'_>) {
    let failover = &snapshot.failover;
    let has = |resource: &ResourceSnapshot, state| resource.instances.iter().any(|it| it.state == state);
    // The absent nodes may have quorum, and run what this node has lost sight of.
    let is_unknown = |resource: &ResourceSnapshot| {
        let may_run_elsewhere: bool = !snapshot.quorum.quorate && !resource.is_ok() && !resource.is_running();
        // A daemon that stops in maintenance leaves it running.
        let mut lost = resource.instances.iter().filter(|it| it.state == InstanceState::Lost);
        let is_left = !resource.is_running()
            && !resource.unmanaged
            && lost.any(|it| {
                snapshot.nodes.iter().any(|node| node.maintenance && it.node.as_ref() == Some(&node.name))
            });
        may_run_elsewhere || is_left || has(resource, InstanceState::Unknown)
    };
    // An unmanaged resource may have been stopped by hand on purpose.
    let is_down = |resource: &ResourceSnapshot| {
        !resource.is_ok()
            && !resource.is_running()
            && !resource.disabled
            && !resource.unmanaged
            && !is_unknown(resource)
    };
    let mut add = |kind: FaultKind, applies: &dyn Fn(&ResourceSnapshot) -> bool| {
        health.add_each(kind, failover.resources.iter().filter(|it| applies(it)).map(|it| &it.name));
    };
    add(FaultKind::ResourceDown, &is_down);
    add(FaultKind::ResourceUnknown, &is_unknown);
    add(FaultKind::ResourceDegraded, &|it| !it.is_ok() && !is_down(it) && !is_unknown(it));
    add(FaultKind::ResourceNotPromoted, &|it| {
        snapshot.quorum.quorate && it.promotable && it.is_running() && !has(it, InstanceState::Promoted)
    });
    for resource in &failover.resources {
        for node in resource.instances.iter().filter(|it| it.detached).flat_map(|it| &it.node) {
            health.add(&Fault::new(FaultKind::ReplicaDetached).about(&resource.name).with(node));
        }
    }
    health.add_each(
        FaultKind::ResourceFailures,
        failover.failed_actions.iter().map(|failure| &failure.resource),
    );
}

fn fencing(snapshot: &ClusterSnapshot, health: &mut ClusterHealth<'_>) {
    let failover = &snapshot.failover;
    let pending = failover.fencings.iter().filter(|fencing| fencing.is_pending());
    health.add_each(FaultKind::FencingPending, pending.map(|it| &it.node));
    let failing = failover.fence_devices.iter().filter(|test| test.error.is_some());
    health.add_each(FaultKind::FenceDeviceFailed, failing.map(|it| &it.device));
}

/// One problem, with the first outage as its example, and one for those that are acknowledged. `doctor` lists all.
fn readiness(forecasts: &[LossForecast], health: &mut ClusterHealth<'_>) {
    const KIND: FaultKind = FaultKind::FailoverNotReady;
    let all = forecasts.iter().flat_map(|it| it.effects.iter().map(move |effect| (&it.node, effect)));
    let (accepted, open): (Vec<(&String, &LossEffect)>, Vec<_>) =
        all.filter(|(_, effect)| effect.is_outage()).partition(|(node, effect)| {
            health.is_acknowledged(KIND, node)
                || !effect.all.is_empty() && effect.all.iter().all(|name| health.is_acknowledged(KIND, name))
        });
    for (outages, is_acknowledged) in [(&open, false), (&accepted, true)] {
        if let [(node, effect), others @ ..] = &outages[..] {
            let more: &str = if others.is_empty() { "" } else { " (`ringbeat doctor` lists more)" };
            health
                .add_as(&Fault::new(KIND).about(node).with(format_args!("{effect}{more}")), is_acknowledged);
        }
    }
    let delays = forecasts.iter().filter_map(|forecast| Some((&forecast.node, forecast.delay.as_ref()?)));
    if let Some((node, delay)) = delays.min_by_key(|(node, _)| health.is_acknowledged(KIND, node))
        && open.is_empty()
    {
        health.add(&Fault::new(KIND).about(node).with(delay));
    }
}

/// A failing check is a problem even if it moves nothing.
fn checks(snapshot: &ClusterSnapshot, health: &mut ClusterHealth<'_>) {
    for (kind, name, results) in snapshot.checks() {
        for (node, _) in results.iter().filter(|(_, passes)| !**passes) {
            let is_acknowledged: bool =
                [name, node].iter().any(|it| health.is_acknowledged(FaultKind::CheckFailed, it));
            let fault: Fault =
                Fault::new(FaultKind::CheckFailed).about(node).with(format_args!("{kind} {name}"));
            health.add_as(&fault, is_acknowledged);
        }
    }
}

/// Readiness does not try a node again on which the resource has failed.
fn blocked_starts(snapshot: &ClusterSnapshot, facts: &StandbyFacts, health: &mut ClusterHealth<'_>) {
    for failure in &snapshot.failover.failed_actions {
        if let Some(obstacle) = facts.obstacles.get(&(failure.resource.clone(), failure.node.clone())) {
            let fault: Fault = Fault::new(FaultKind::StartBlocked).about(&failure.resource);
            health.add(&fault.with(format_args!("{} ({obstacle})", failure.node)));
        }
    }
}
