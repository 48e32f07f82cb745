//! A real failure for the benchmark: a node's kernel falls silent for a fixed time, and the cluster takes its floating IPs over.
//!
//! | phase | the cluster | ends when |
//! |---|---|---|
//! | stopping | holds the node's grace period at zero, so nothing is fenced or stopped | the node is back, or is overdue |
//! | stopped, starting | restores the placement, as in a [drill](super::drill) | the resources are back |
//!
//! Within the first phase the node *asks* by a signal, each other member *grants*, and only then does the silence begin. The node's
//! deadlines count from its request, and each member's protection from its grant, which is later. So a silence cannot outlast the
//! protection, however late any message or thread is. A member of an older release never grants.

use core::net::IpAddr;
use std::collections::BTreeMap;

use ringbeat_common::view::View;
use ringbeat_policy::desired::{
    Desired, Fence, Kind, NoQuorumPolicy, OperationKind, OperationPhase, Resource, StoredOperation,
};
use ringbeat_policy::plan::{Plan, Task};
use ringbeat_policy::scene::{carry_out, holders, is_promotable, settle};
use ringbeat_policy::signal::{NodeSignal, SignalChange, SignalKind, SilenceStage};
use ringbeat_policy::status::{NodeState, Status};

use super::{ClusterFacts, RefusalReason};
use crate::failover::watchdog_wait_ms;
use crate::mutation::Mutation;
use crate::node::messages::SilenceOrder;

const MS: u64 = 1_000_000;
/// The longest silence, in ms.
pub const SILENCE_MAX_MS: u32 = 30_000;
/// The view has to be this old. Absences that follow each other within a second add up, by any clock.
const CALM_NS: u64 = 1300 * MS;
/// The node gives up if the view has not been calm by then.
const CALM_WAIT_NS: u64 = 4000 * MS;
/// The silence begins within this time of the request, or not at all.
const BEGIN_NS: u64 = 2000 * MS;
/// The node has so long to rejoin after the silence.
const REJOIN_NS: u64 = 5000 * MS;

/// From its request, the node has so long to fall silent and be back, in ns.
const fn return_ns(length_ms: u32) -> u64 {
    BEGIN_NS + length_ms as u64 * MS + REJOIN_NS
}

/// How long the other members protect a node that does not return, in ms. Its watchdog is fed until its own deadline.
pub fn silence_protection_ms(length_ms: u32, desired: &Desired) -> u64 {
    let has_watchdog: bool = desired.cluster.stonith_watchdog_timeout_ms != 0;
    // A quarter covers clocks that differ, as with the lease.
    return_ns(length_ms) / MS * 5 / 4 + if has_watchdog { watchdog_wait_ms(&desired.cluster) } else { 0 }
}

/// Adds to a new silence the resources that it would move. Also returns the node that each would move to.
///
/// # Errors
/// It would restart a resource that has a grace period, leave one without a node, or stall a database.
pub fn plan_silence(
    mut operation: StoredOperation,
    desired: &Desired,
    status: &Status,
) -> Result<(StoredOperation, BTreeMap<String, String>), RefusalReason> {
    let node: String = operation.node.clone().unwrap_or_default();
    let refuse = |why: String| Err(RefusalReason::UnsafeSilence(why));
    if !status.is_online(&node) {
        return refuse(format!("{node} is offline, or a witness"));
    }
    if desired.cluster.no_quorum_policy == NoQuorumPolicy::Ignore {
        return refuse(format!("no_quorum_policy is ignore, so {node} would act on its own"));
    }
    let (mut protected, mut lost): (Desired, Status) = (desired.clone(), status.clone());
    operation.overlay(&mut protected);
    for silent in lost.nodes.iter_mut().filter(|known| known.name == node) {
        (silent.state, silent.unreachable_ms) = (NodeState::Unclean, Some(0));
    }
    let takeover: Plan = ringbeat_policy::plan(&protected, &lost);
    let is_fenced: bool = takeover.steps.iter().any(|step| step.task == Task::Fence);
    if is_fenced && !takeover.waits.iter().any(|wait| wait.defers_fencing) {
        return refuse(format!("{node} would be fenced at once"));
    }
    let before: BTreeMap<String, String> = holders(desired, status);
    if let Some(name) = before.keys().find(|name| takeover.of(name).all(|place| place.node.is_none())) {
        return refuse(format!("no other node could run {name}"));
    }
    let mut successors: BTreeMap<String, String> = holders(desired, &carry_out(desired, &lost, &takeover));
    successors.retain(|name, successor| before.get(name).is_some_and(|home| home != successor));
    operation.homes = before.into_iter().filter(|(name, _)| successors.contains_key(name)).collect();

    // A resource that is ordered after a moved one restarts on the way out or back, also where it has only waited.
    let (mut plans, mut then): (Vec<Plan>, Status) = (Vec::new(), status.clone());
    for homes in [&successors, &operation.homes] {
        let mut confined: Desired = desired.clone();
        StoredOperation { phase: OperationPhase::Starting, homes: homes.clone(), ..operation.clone() }
            .overlay(&mut confined);
        let (more, after) = settle(&confined, then);
        plans.extend(more);
        then = after;
    }
    let steps = takeover.steps.iter().filter(|step| step.node != node);
    let steps = steps.chain(plans.iter().flat_map(|plan| &plan.steps));
    let stopped = steps.filter(|step| matches!(step.task, Task::Stop | Task::Demote | Task::MigrateTo));
    let mut touched = stopped.filter_map(|step| step.resource.as_ref()).chain(successors.keys());
    if let Some(name) = touched.find(|name| !is_cheap(desired, name)) {
        return refuse(format!("{name} would be restarted, and it has a grace period or no lease"));
    }
    let has_claim = |name: &String| {
        let mut resources = desired.resources.iter().filter(|resource| resource.name == *name);
        resources.any(|resource| desired.whole(resource).claim().is_some())
    };
    if let Some(name) = successors.keys().find(|name| has_claim(name)) {
        return refuse(format!("the provider of {name} needs longer than a silence lasts"));
    }
    if let Some(why) = stall(desired, status, &node, &successors) {
        return refuse(format!("{why}; name a floating IP on another node"));
    }
    Ok((operation, successors))
}

/// Why the silence could stall the commits of a database, also on another node. It shuts every gate of `node`, so it cuts off
/// all that runs there under the lease, and every floating IP that stays.
fn stall(desired: &Desired, status: &Status, node: &str, moved: &BTreeMap<String, String>) -> Option<String> {
    let running = |only_on: Option<&str>| -> Vec<Resource> {
        let instances = status
            .instances
            .iter()
            .filter(|it| it.role.is_active() && only_on.is_none_or(|node| it.node == node));
        let resources =
            instances.filter_map(|it| desired.resources.iter().find(|resource| resource.name == it.resource));
        resources.map(|resource| desired.whole(resource).into_owned()).collect()
    };
    let (addresses, servers): (Vec<Resource>, Vec<Resource>) =
        running(Some(node)).into_iter().partition(|resource| resource.kind == Some(Kind::Address));
    let stays = |resource: &&Resource| !moved.contains_key(&resource.name);
    let is_database = |resource: &&Resource| is_promotable(desired, &resource.name);

    // An instance that may wait for its node is too valuable to be cut off. It may be a synchronous replica.
    let is_leased = |resource: &Resource| {
        desired.fence_of(resource, desired.effective_meta(resource).fence, status.pair) == Fence::Lease
    };
    if let Some(server) =
        servers.iter().filter(stays).find(|it| is_leased(it) && !is_cheap(desired, &it.name))
    {
        return Some(format!(
            "{} runs on {node} under the lease, so it would be cut off, and commits that need it would wait",
            server.name
        ));
    }

    // Replicas reach their primary by an address that follows its role, or by one that the agent is told.
    let beside = addresses.iter().find(stays).zip(servers.iter().find(is_database));
    let everywhere: Vec<Resource> = running(None);
    let named = || {
        everywhere.iter().filter(is_database).find_map(|database| {
            Some((addresses.iter().find(|address| names_address(database, address))?, database))
        })
    };
    let (address, database): (&Resource, &Resource) = beside.or_else(named)?;
    Some(format!("{} would be cut off, and {} may replicate through it", address.name, database.name))
}

/// Whether a word in a parameter of `resource` is that floating IP, with or without a port.
fn names_address(resource: &Resource, address: &Resource) -> bool {
    let texts = resource.parameters.values().filter_map(|value| value.text());
    let mut words =
        texts.flat_map(|text| text.split(|c: char| !c.is_ascii_hexdigit() && c != '.' && c != ':'));
    let parse = |word: &str| word.parse::<IpAddr>().ok().or_else(|| word.split_once(':')?.0.parse().ok());
    address.address().is_some_and(|address| words.any(|word| parse(word) == Some(address)))
}

/// Whether a resource moves after any short outage, and only the lease protects it.
fn is_cheap(desired: &Desired, name: &str) -> bool {
    desired.resources.iter().find(|resource| resource.name == name).is_some_and(|resource| {
        let meta = desired.effective_meta(resource);
        let is_leased: bool = desired.fence_of(&desired.whole(resource), meta.fence, false) == Fence::Lease;
        is_leased && meta.takeover_delay_ms.unwrap_or(0) == 0 && !is_promotable(desired, name)
    })
}

/// Refuses a silence that these members cannot ride out.
pub(super) fn check(operation: &StoredOperation, facts: &ClusterFacts<'_>) -> Result<(), RefusalReason> {
    let OperationKind::Silence(length_ms) = operation.kind else { return Ok(()) };
    let (member, silent) = (facts.machine.member(), super::drill::slots_of(operation, facts));
    let least_ms: u64 = (2 * facts.timeout_ns).div_ceil(MS);
    let why: String = if facts.serves_corosync {
        "this cluster serves Corosync's clients, and Pacemaker or DLM would fence the silent node".to_owned()
    } else if member.votes_of(facts.nodes & !silent) * 2 <= member.votes_of(facts.nodes) {
        "the other nodes have no majority, so only fencing could take over; add a witness".to_owned()
    } else if u64::from(length_ms) < least_ms || length_ms > SILENCE_MAX_MS {
        format!("a silence lasts from {least_ms} ms, which is two timeouts, to {SILENCE_MAX_MS} ms")
    } else {
        return Ok(());
    };
    Err(RefusalReason::UnsafeSilence(why))
}

/// This node's part in the first phase of a silence.
#[derive(Debug, Default)]
pub(super) struct SilenceWatch {
    run: Option<SilenceRun>,
    /// A silence that is older than this daemon. An earlier one may have carried it out.
    pub(super) inherited: Option<u64>,
    pub(super) order: Option<SilenceOrder>,
}

#[derive(Debug)]
struct SilenceRun {
    id: u64,
    is_own: bool,
    stage: Option<SilenceStage>,
    /// When this node first saw the phase, or has asked or granted, and in which view.
    since: (u64, View),
    /// For so long from then it protects the silent node, in ns.
    protection_ns: u64,
    is_ordered: bool,
    is_overdue: bool,
    next_ns: Option<u64>,
}

impl SilenceWatch {
    /// `is_in_force`: the planner has the operation's overlay, and this node has no later phase on its way.
    pub(super) fn tick(
        &mut self,
        operation: Option<&StoredOperation>,
        is_in_force: bool,
        facts: &ClusterFacts<'_>,
        mutation: Mutation,
    ) {
        let (
            Some(operation @ StoredOperation { id, kind: OperationKind::Silence(length_ms), .. }),
            Some(desired),
        ) = (operation, facts.desired)
        else {
            self.run = None;
            return;
        };
        let (id, length_ms, now_ns) = (*id, *length_ms, facts.now_ns);
        let is_own: bool = super::drill::slots_of(operation, facts) == 1 << facts.own;
        self.run.take_if(|run| run.id != id);
        let run: &mut SilenceRun = self.run.get_or_insert_with(|| SilenceRun {
            id,
            is_own,
            stage: (is_own && self.inherited == Some(id)).then_some(SilenceStage::Refused),
            since: (now_ns, facts.view),
            protection_ns: if is_own {
                return_ns(length_ms)
            } else {
                silence_protection_ms(length_ms, desired) * MS
            },
            is_ordered: false,
            is_overdue: false,
            next_ns: None,
        });
        run.is_overdue |= now_ns >= run.since.0 + run.protection_ns && mutation != Mutation::SilenceEndless;
        let member = facts.machine.member();
        let others_at = |stage: SilenceStage| {
            let signal = NodeSignal::Silence { id, stage };
            member.others_signals(SignalKind::Silence).filter(|other| *other == signal).count()
        };
        let may_promise: bool = is_in_force && !run.is_overdue && !facts.serves_corosync;
        let is_whole: bool = facts.members == facts.nodes && member.has_all_reports() && !facts.is_leaving;
        let calm_ns: u64 = facts.view_ns + CALM_NS;
        run.next_ns = None;
        match run.stage {
            None if !is_own => {
                if may_promise && others_at(SilenceStage::Asked) != 0 {
                    (run.stage, run.since) = (Some(SilenceStage::Granted), (now_ns, facts.view));
                }
            }
            None if now_ns >= run.since.0 + CALM_WAIT_NS => run.stage = Some(SilenceStage::Refused),
            None if may_promise && is_whole && now_ns >= calm_ns => {
                (run.stage, run.since) = (Some(SilenceStage::Asked), (now_ns, facts.view));
            }
            None => run.next_ns = Some(calm_ns),
            Some(SilenceStage::Asked) if !run.is_ordered => {
                let begin_by_ns: u64 = run.since.0 + BEGIN_NS;
                if !is_whole || facts.view != run.since.1 || now_ns >= begin_by_ns {
                    run.stage = Some(SilenceStage::Refused);
                } else if others_at(SilenceStage::Granted) + 1 == member.resource_nodes().count() {
                    run.is_ordered = true;
                    self.order = Some(SilenceOrder {
                        id,
                        view: facts.view,
                        length_ns: u64::from(length_ms) * MS,
                        begin_by_ns,
                        return_by_ns: run.since.0 + run.protection_ns,
                    });
                }
            }
            Some(_) => {}
        }
    }

    /// The supervisor has its lease back, or has not begun the silence.
    pub(super) fn end(&mut self, id: u64, has_run: bool) {
        if let Some(run) = self.run.as_mut().filter(|run| run.id == id) {
            run.stage = Some(if has_run { SilenceStage::Done } else { SilenceStage::Refused });
        }
    }

    /// Whether the node of this operation is no longer protected here.
    pub(super) fn is_overdue(&self, operation: &StoredOperation) -> bool {
        operation.is_silencing()
            && self.run.as_ref().is_some_and(|run| run.id == operation.id && run.is_overdue)
    }

    /// While this node is silent, or about to be: when it has to be back.
    pub(super) fn return_by_ns(&self) -> Option<u64> {
        let is_silent =
            |run: &&SilenceRun| run.is_own && run.stage == Some(SilenceStage::Asked) && !run.is_overdue;
        self.run.as_ref().filter(is_silent).map(|run| run.since.0 + run.protection_ns)
    }

    /// For the coordinator, once the phase may end: whether the silence has taken place.
    pub(super) fn result(&self, operation: &StoredOperation, status: &Status) -> Option<bool> {
        let mut nodes = status.nodes.iter().filter(|node| node.state == NodeState::Online && status.quorate);
        let silent = nodes.find(|node| Some(&node.name) == operation.node.as_ref());
        match silent.and_then(|node| node.signal(&SignalKind::Silence.name())) {
            Some(NodeSignal::Silence { id, stage: SilenceStage::Done }) if id == operation.id => Some(true),
            Some(NodeSignal::Silence { id, stage: SilenceStage::Refused }) if id == operation.id => {
                Some(false)
            }
            _ => self.is_overdue(operation).then_some(false),
        }
    }

    pub(super) fn signal(&self) -> SignalChange {
        let signal =
            self.run.as_ref().and_then(|run| Some(NodeSignal::Silence { id: run.id, stage: run.stage? }));
        SignalChange::to(signal, &SignalKind::Silence.name())
    }

    pub(super) fn next_timeout(&self, now_ns: u64) -> Option<u64> {
        let run: &SilenceRun = self.run.as_ref()?;
        [run.next_ns, Some(run.since.0 + run.protection_ns)]
            .into_iter()
            .flatten()
            .find(|at_ns| *at_ns > now_ns)
    }
}
