//! Builds a [`ClusterSnapshot`] from the values that the daemon's threads hand out.

mod checks;
mod event_counter;
pub mod metrics;
mod problems;
pub mod reuse;
pub mod witness;

use std::collections::BTreeMap;

use ringbeat_control::admin::OperationReport;
use ringbeat_control::{
    ClientNetworkFault, ClientNetworkState, ClusterSnapshot, ConfigurationSnapshot, FailoverPhase,
    FailoverReport, FailoverSnapshot, FencingOutcome, HealthLevel, InstanceSnapshot, InstanceState,
    LinkReport, LocationSnapshot, MemberState, NodeSnapshot, PeerReport, PeerStanding, PeerTimings,
    QuorumNode, QuorumReport, ResourceSnapshot, StateReport, Stats,
};
use ringbeat_health::{Fault, HealthReport};
use ringbeat_policy::desired::{Desired, Kind, Location};
use ringbeat_policy::plan;
use ringbeat_policy::status::{NodeState, Status};

pub use self::event_counter::EventCounter;
use crate::overview::{self, Overview, Row, Stale};
use crate::readiness::{MembershipFacts, ReadinessCache, StandbyFacts};
use crate::replicas::{ServerReport, replicas};
use crate::resource_index::ResourceIndex;

/// The main loop's values, all from one iteration.
#[derive(Clone, Debug)]
pub struct NodeSample {
    /// The answer to `status`.
    pub status: ringbeat_control::Status,
    /// The answer to `quorum`.
    pub quorum: QuorumReport,
    /// The answer to `peers`.
    pub peers: Vec<PeerReport>,
    /// The answer to `link`.
    pub links: Vec<LinkReport>,
    /// The answer to `stats`.
    pub stats: Stats,
    /// The heartbeat histograms.
    pub timings: Vec<PeerTimings>,
    /// What the loss of each member would do to quorum.
    pub membership: MembershipFacts,
    /// The operations that are under way, or need a person.
    pub operations: Vec<OperationReport>,
    /// The faults that it finds in its view of the cluster.
    pub view_faults: Vec<Fault>,
}

/// Everything that a snapshot is built from.
#[derive(Clone, Debug)]
pub struct SnapshotInputs<'a> {
    /// The wall clock, in ms since 1970.
    pub time_ms: u64,
    /// The main loop's values.
    pub node: NodeSample,
    /// The store's state. Its `value` is not read.
    pub store: StateReport,
    /// The failover thread's report. It says `working` even when it is idle, because telling them apart needs a plan.
    pub report: FailoverReport,
    /// Why fencing has failed. This is an error only while a resource waits for it.
    pub fencing_error: Option<String>,
    /// The newest cluster configuration on this node; none on a witness.
    pub desired: Option<&'a Desired>,
    /// The state of nodes and resources, once all members have reported.
    pub status: Option<Status>,
    /// What this daemon's events add up to.
    pub events: EventCounter,
    /// What a takeover would meet.
    pub facts: StandbyFacts,
}

/// Builds the snapshot. This runs the planner, so keep it off the real-time threads.
pub fn build(inputs: SnapshotInputs<'_>, cache: &mut ReadinessCache) -> ClusterSnapshot {
    let SnapshotInputs { time_ms, node, store, mut report, fencing_error, desired, status, events, facts } =
        inputs;
    let NodeSample {
        status: daemon,
        quorum,
        peers,
        links,
        stats,
        timings,
        membership,
        operations,
        view_faults,
    } = node;
    let stale = Stale::of(quorum.quorate, &store);
    let configuration = configuration(store, desired);
    let empty = Desired::default();
    let desired = desired.unwrap_or(&empty);
    let phase = report.standing;
    // A blank status says nothing about absent nodes, and without a ring the status is that of an earlier view.
    let status = status.filter(|_| report.version.is_some() && phase != FailoverPhase::Apart);
    let plan = status.as_ref().map(|status| plan(desired, status));
    if let (Some(status), Some(plan), FailoverPhase::Working) = (&status, &plan, phase) {
        if overview::is_idle(status, || plan) {
            report.standing = FailoverPhase::Idle;
        } else {
            report.trouble = report.trouble.or(fencing_error);
        }
    }
    let fencings = std::mem::take(&mut report.fencings);
    let is_empty = phase == FailoverPhase::Empty;
    let is_witness = quorum.nodes.iter().any(|node| node.id == daemon.node_id && node.witness);
    let rows =
        status.as_ref().zip(plan.as_ref()).map(|(status, plan)| overview::rows_of(desired, status, plan));
    let overview = Overview::with_rows(desired, report, status.as_ref().zip(rows), stale.as_ref());
    let mut failover = FailoverSnapshot {
        state: overview.standing,
        coordinator: overview.coordinator,
        known: !is_witness && (overview.is_known || is_empty && stale.is_none()),
        stale: overview.stale,
        error: overview.trouble.filter(|_| !is_witness),
        resources: resources(desired, overview.resources, &events),
        resources_omitted: 0,
        actions: overview.acts,
        failed_actions: overview.failed_actions,
        fencings,
        fence_devices: overview.fence_devices,
    };
    if quorum.quorate {
        failover.resources.iter_mut().for_each(forget_recovered);
    }
    if let Some(status) = &status {
        mark_detached(&mut failover.resources, desired, status);
        describe_servers(&mut failover.resources, desired, status);
    }
    // A new cluster has no view until all its nodes are heard.
    let is_forming: bool = daemon.view.is_none() && peers.iter().any(|peer| !peer.own && !peer.is_up());
    let is_heard = |id: u8| {
        let is_alike = |version: u64| version == daemon.config_version;
        peers.iter().any(|peer| {
            peer.id == id && (peer.own || peer.is_up() && peer.config_version.is_none_or(is_alike))
        })
    };
    let nodes = quorum.nodes.iter().map(|node| {
        let peer = peers.iter().find(|peer| peer.id == node.id).map(|peer| peer.state);
        let mut node = member(node, peer, desired, status.as_ref());
        if is_forming && is_heard(node.id) {
            node.state = MemberState::Pending;
        }
        // Such a node has not shut down, although the members may have nothing to recover from it.
        let has_left = matches!(peer, Some(PeerStanding::Left | PeerStanding::Leaving));
        let is_parted = is_heard(node.id) || node.witness && !has_left;
        if node.state == MemberState::Offline && is_parted && first_cut_off(&daemon).is_some() {
            node.state = MemberState::Lost;
        }
        let instances = failover.resources.iter().flat_map(|resource| &resource.instances);
        let running = instances.filter(|it| it.state.is_running() && it.node.as_ref() == Some(&node.name));
        node.resources = running.count() as u32;
        let joined_ms = events.joined_ms(&node.name);
        let was_fenced = failover.fencings.iter().any(|fencing| {
            fencing.node == node.name
                && fencing.outcome == FencingOutcome::Done
                // The time of a fencing can be up to a second early.
                && fencing.time_ms + 1000 >= joined_ms
        });
        if node.state == MemberState::Offline && peer != Some(PeerStanding::Left) && was_fenced {
            node.state = MemberState::Fenced;
        }
        node
    });
    let nodes: Vec<NodeSnapshot> = nodes.collect();
    let hooks = links.iter().map(|link| (link.id.to_string(), link.datapath.hook.to_string())).collect();
    let mut snapshot = ClusterSnapshot {
        time_ms,
        health: HealthLevel::Ok,
        problems: Vec::new(),
        notices: Vec::new(),
        status: daemon,
        nodes,
        quorum,
        peers,
        links,
        configuration,
        failover,
        stats,
        timings,
        events: events.totals.clone(),
        readiness: Vec::new(),
        drills: Vec::new(),
        tracks: BTreeMap::new(),
        pings: BTreeMap::new(),
        restarts: facts.restarts.clone(),
        claims: BTreeMap::new(),
        operations,
        hooks,
    };
    if snapshot.failover.known && snapshot.quorum.quorate {
        let status: Status = status.unwrap_or_default();
        checks::add(&mut snapshot, desired, &status, cache.update(desired, &status, &facts, &membership));
    }
    let HealthReport { problems, notices } = problems::find(&snapshot, &view_faults, &facts, desired);
    (snapshot.problems, snapshot.notices) = (problems, notices);
    snapshot.health = snapshot.problems.first().map_or(HealthLevel::Ok, |problem| problem.severity);
    snapshot
}

/// Whether two snapshots differ in more than times, measurements and counters.
pub fn has_changed(old: &ClusterSnapshot, new: &ClusterSnapshot) -> bool {
    let (one, other) = (&old.failover, &new.failover);
    let actions = |it: &FailoverSnapshot| -> Vec<_> {
        it.actions.iter().map(|action| (action.task.clone(), action.resource.clone())).collect()
    };
    let links = |it: &ClusterSnapshot| -> Vec<_> {
        let peers = |link: &LinkReport| link.peers.iter().map(|peer| peer.state).collect::<Vec<_>>();
        it.links.iter().map(|link| (link.state, link.mode, peers(link))).collect()
    };
    (&old.problems, &old.quorum, &old.nodes) != (&new.problems, &new.quorum, &new.nodes)
        || old.notices != new.notices
        || (&old.configuration, &old.status.addresses) != (&new.configuration, &new.status.addresses)
        || (&one.state, &one.coordinator, &one.resources)
            != (&other.state, &other.coordinator, &other.resources)
        || (&one.failed_actions, &one.fencings) != (&other.failed_actions, &other.fencings)
        || one.fence_devices != other.fence_devices
        || (one.known, &one.stale, &one.error) != (other.known, &other.stale, &other.error)
        || (&old.tracks, &old.pings, &old.claims) != (&new.tracks, &new.pings, &new.claims)
        || (&old.restarts, &old.hooks) != (&new.restarts, &new.hooks)
        || actions(one) != actions(other)
        || links(old) != links(new)
}

/// Halves the lists that grow with the configuration, for a snapshot that exceeds the size limit of an answer. Healthy
/// resources go first. Returns false if there was nothing left to drop.
pub fn shrink(snapshot: &mut ClusterSnapshot) -> bool {
    let (failover, locations) = (&mut snapshot.failover, &mut snapshot.configuration.locations);
    let before = failover.resources.len();
    let had_any =
        before + failover.failed_actions.len() + failover.fence_devices.len() + locations.len() != 0;
    let keep = before / 2;
    let unhealthy = failover.resources.iter().filter(|resource| !resource.is_ok()).count();
    let mut room = keep.saturating_sub(unhealthy);
    failover.resources.retain(|it| !it.is_ok() || room.checked_sub(1).map(|left| room = left).is_some());
    failover.resources.truncate(keep);
    failover.resources_omitted += (before - keep) as u32;
    failover.failed_actions.truncate(failover.failed_actions.len() / 2);
    failover.fence_devices.sort_by_key(|test| test.error.is_none());
    failover.fence_devices.truncate(failover.fence_devices.len() / 2);
    locations.truncate(locations.len() / 2);
    had_any
}

fn configuration(store: StateReport, desired: Option<&Desired>) -> ConfigurationSnapshot {
    let location = |location: &Location| {
        Some(LocationSnapshot {
            name: location.name.clone(),
            resource: location.resource_pattern.as_ref().unwrap_or(&location.resource).clone(),
            node: location.node.clone()?,
            role: location.role.map(|role| role.word().to_owned()),
            score: location.score?.value(),
        })
    };
    let last = store.changes.last();
    ConfigurationSnapshot {
        version: store.version.or_else(|| last.map(|change| change.version.clone())),
        changed_ms: last.map(|change| change.time_ms),
        changed_by: last.map(|change| change.author.clone()),
        store: store.standing,
        store_hint: store.hint,
        store_error: store.trouble,
        stonith_enabled: desired.map(|desired| desired.cluster.stonith_enabled),
        maintenance_mode: desired.map(|desired| desired.cluster.maintenance_mode),
        fence_devices: desired.iter().flat_map(|it| &it.fence_devices).map(|it| it.name.clone()).collect(),
        locations: desired.iter().flat_map(|it| &it.locations).filter_map(location).collect(),
    }
}

fn first_cut_off(status: &ringbeat_control::Status) -> Option<&ClientNetworkFault> {
    status.client_network_faults.iter().find(|fault| fault.state == ClientNetworkState::CutOff)
}

/// The fault of a client network that explains why a node which answers heartbeats is no member. A witness is often on that
/// network alone, and the members must all hear each other.
pub(crate) fn cut_off_peer<'a>(
    snapshot: &'a ClusterSnapshot,
    node: &NodeSnapshot,
) -> Option<&'a ClientNetworkFault> {
    let is_heard = snapshot.peers.iter().any(|peer| peer.id == node.id && peer.is_up());
    let fault = first_cut_off(&snapshot.status)?;
    let is_own_fault = fault.node == snapshot.status.node_name && node.witness;
    (node.state == MemberState::Lost && (is_heard || is_own_fault)).then_some(fault)
}

/// `peer` is the failure detector's state of the node.
fn member(
    node: &QuorumNode,
    peer: Option<PeerStanding>,
    desired: &Desired,
    status: Option<&Status>,
) -> NodeSnapshot {
    let known = status.and_then(|status| status.nodes.iter().find(|known| known.name == node.name));
    let wanted = desired.nodes.iter().find(|wanted| wanted.name == node.name);
    // The view decides membership, because the status follows it with a delay.
    let state = match (node.member, known.map(|known| known.state)) {
        (true, None | Some(NodeState::Online)) => MemberState::Online,
        (true, Some(_)) if node.witness => MemberState::Online,
        (true, Some(_)) => MemberState::Pending,
        (false, Some(NodeState::Unclean | NodeState::Online | NodeState::Pending)) => MemberState::Lost,
        (false, Some(NodeState::Unseen)) => MemberState::Unseen,
        (false, None) if peer == Some(PeerStanding::NeverHeard) => MemberState::Unseen,
        (false, None | Some(NodeState::Offline)) => MemberState::Offline,
    };
    NodeSnapshot {
        id: node.id,
        name: node.name.clone(),
        state,
        witness: node.witness,
        standby: wanted.is_some_and(|wanted| wanted.standby),
        standby_on_fail: known.is_some_and(|known| known.standby),
        maintenance: wanted.is_some_and(|wanted| wanted.maintenance) || desired.cluster.maintenance_mode,
        flapping: known.is_some_and(|known| known.flapping),
        outdated: known.is_some_and(|known| known.outdated),
        leaving: node.member && known.is_some_and(|known| known.leaving),
        resources: 0,
    }
}

/// The members of a group stay together, in the group's order.
fn resources(desired: &Desired, rows: Vec<Row>, events: &EventCounter) -> Vec<ResourceSnapshot> {
    let index = ResourceIndex::new(desired);
    let mut instances: BTreeMap<String, Vec<InstanceSnapshot>> =
        desired.resources.iter().map(|resource| (resource.name.clone(), Vec::new())).collect();
    for row in rows {
        instances.entry(row.own()).or_default().push(InstanceSnapshot {
            number: row.resource.split_once(':').and_then(|(_, number)| number.parse().ok()),
            node: row.node,
            state: row.state,
            ok: row.is_well,
            fail_count: row.failures,
            // The planner's reason is about the next placement, which explains nothing here.
            reason: if row.state == InstanceState::Lost && row.next.is_none() {
                "its node is lost".to_owned()
            } else {
                row.why
            },
            next: row.next,
            action: row.action,
            ..InstanceSnapshot::default()
        });
    }
    let mut resources: Vec<ResourceSnapshot> = instances
        .into_iter()
        .filter(|(_, instances)| !instances.is_empty())
        .map(|(name, instances)| ResourceSnapshot {
            agent: agent(&index, &name),
            group: index.group(&name).map(|group| group.name.clone()),
            clone: index.clone_of(&name).map(|clone| clone.name.clone()),
            promotable: index.clone_of(&name).is_some_and(|clone| clone.promotable),
            disabled: index.is_stopped(&name),
            unmanaged: index.is_unmanaged(&name),
            orphaned: index.resource(&name).is_none(),
            migration_threshold: index.meta(&name).migration_threshold,
            failovers: events.failovers(&name, index.clone_of(&name).is_some()),
            name,
            instances,
        })
        .collect();
    resources.sort_by_cached_key(|resource| {
        let members = index.group(&resource.name).map_or(&[][..], |group| &group.members);
        let first = index.position(members.first().unwrap_or(&resource.name));
        (first.unwrap_or(usize::MAX), members.iter().position(|member| *member == resource.name))
    });
    resources
}

/// The status keeps an instance on a lost node until that node returns or is fenced. If no fencing is planned, the lease has
/// ended the instance, and it is no problem once the resource runs elsewhere.
fn forget_recovered(resource: &mut ResourceSnapshot) {
    if resource.unmanaged || !(resource.is_running() || resource.disabled) {
        return;
    }
    for instance in
        resource.instances.iter_mut().filter(|it| it.state == InstanceState::Lost && it.next.is_none())
    {
        (instance.state, instance.ok) = (InstanceState::Stopped, true);
    }
}

fn mark_detached(resources: &mut [ResourceSnapshot], desired: &Desired, status: &Status) {
    for (name, replicas) in replicas(desired, status).filter(|(_, replicas)| !replicas.detached.is_empty()) {
        for instance in resources.iter_mut().filter(|it| it.name == name).flat_map(|it| &mut it.instances) {
            instance.detached = instance.node.as_deref().is_some_and(|node| replicas.detached.contains(node));
        }
    }
}

fn describe_servers(resources: &mut [ResourceSnapshot], desired: &Desired, status: &Status) {
    for name in desired.resources.iter().filter(|it| it.is_postgres()).map(|it| &it.name) {
        for instance in resources.iter_mut().filter(|it| it.name == *name).flat_map(|it| &mut it.instances) {
            if let Some(node) = instance.node.as_deref().filter(|_| instance.state.is_running()) {
                let report = ServerReport::of(name, node, status);
                instance.status = report.status;
                instance.lag_bytes = report.lag_bytes.filter(|_| instance.state != InstanceState::Promoted);
            }
        }
    }
}

fn agent(index: &ResourceIndex<'_>, name: &str) -> String {
    if index.resource(name).is_some_and(|resource| resource.is_postgres()) {
        return "postgres".to_owned();
    }
    let layers = || index.resource(name).into_iter().chain(index.template(name));
    let kind = match layers().find_map(|layer| layer.kind) {
        Some(Kind::Address) => "address",
        Some(Kind::Service) => "service",
        Some(Kind::Systemd) => "systemd",
        Some(Kind::Ocf) => "ocf",
        Some(Kind::Lsb) => "lsb",
        Some(Kind::Postgres) => "postgres",
        None => "",
    };
    layers()
        .find_map(|layer| layer.agent.as_ref())
        .map_or_else(|| kind.to_owned(), |it| format!("{kind}:{it}"))
}
