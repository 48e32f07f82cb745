//! Which node falls silent, what that will do, and whether the cluster is ready for it.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use ringbeat_admin::error::EditError;
use ringbeat_admin::outlook::short_list;
use ringbeat_admin::resource_index::ResourceIndex;
use ringbeat_control::admin::{AdminAction, Operation};
use ringbeat_control::{ClusterSnapshot, HealthLevel};
use ringbeat_core::node::admin::{RefusalReason, SILENCE_MAX_MS, plan_silence, silence_protection_ms};
use ringbeat_failover_node::operations::SAFER_TESTS;
use ringbeat_policy::desired::{Desired, Fence, OperationKind, StoredOperation};
use ringbeat_policy::scene::holders;
use serde::Serialize;

use super::super::refusal;
use super::CrashOptions;
use crate::cluster::{Cluster, POLL_INTERVAL};
use crate::failure::Failure;
use crate::operation::{self, OperationChannel as _};
use crate::poll;
use crate::table::one_line;

/// The usual silence is so much longer than two timeouts, in ms, so that the takeover ends within it.
const TAKEOVER_ROOM_MS: u32 = 300;

#[derive(Debug, PartialEq, Serialize)]
pub(super) struct CrashPlan {
    pub(super) cluster: String,
    /// The node that falls silent.
    pub(super) node: String,
    pub(super) silence_ms: u32,
    /// Of the slowest link.
    pub(super) timeout_ms: f64,
    pub(super) interval_ms: f64,
    /// For the tolerated silence; false if ringbeat.toml cannot be read.
    #[serde(skip)]
    pub(super) has_drift_wait: bool,
    /// The resource whose takeover is measured, its address if it has one, and the node that is to take it.
    pub(super) resource: String,
    pub(super) address: Option<IpAddr>,
    pub(super) successor: String,
    /// All resources that move away and back.
    pub(super) moved: Vec<String>,
    /// Those that stay on the silent node, and keep running.
    pub(super) staying: Vec<String>,
    /// Those of them that are behind a gate: floating IPs, and instances of lease-protected services.
    pub(super) cut_off: Vec<String>,
    /// If the node really fails in a silence, it is fenced so much later than usual at most.
    pub(super) protection_ms: u64,
    /// The node of each resource that runs on only one.
    #[serde(skip)]
    pub(super) placement: BTreeMap<String, String>,
    /// The nodes that could probe the address, the least involved first.
    #[serde(skip)]
    pub(super) bystanders: Vec<String>,
}

/// Waits until `mon` is OK, and the loss of `node` is forecast to be survived.
pub(super) fn await_readiness(
    cluster: Cluster<'_>,
    node: &str,
    timeout: Duration,
) -> Result<ClusterSnapshot, Failure> {
    let attempt = || {
        let mut client = cluster.client()?;
        let snapshot = client.snapshot()?;
        let forecast = snapshot.readiness.iter().find(|forecast| forecast.node == node);
        let outage =
            forecast.into_iter().flat_map(|forecast| &forecast.effects).find(|effect| effect.is_outage());
        let problem: Option<String> = match (snapshot.problems.first(), outage) {
            (Some(problem), _) if snapshot.health != HealthLevel::Ok => Some(problem.text.clone()),
            (_, Some(effect)) => Some(format!("without {node}, {effect}")),
            _ => None,
        };
        Ok::<_, Failure>((snapshot, problem))
    };
    match poll::retry_while(timeout, POLL_INTERVAL, attempt, |result| matches!(result, Ok((_, Some(_)))))? {
        (_, Some(problem)) => Err(refusal(
            format!("the cluster is not ready for a failure: {}", one_line(&problem)),
            "`ringbeat mon -1` must say OK; see `ringbeat doctor`",
        )),
        (snapshot, None) => Ok(snapshot),
    }
}

impl CrashPlan {
    pub(super) fn new(mut cluster: Cluster<'_>, options: &CrashOptions) -> Result<Self, Failure> {
        let view = cluster.view()?;
        let (desired, status) = (view.desired()?, view.known_status()?);
        let placement: BTreeMap<String, String> = holders(desired, status);
        let candidates: Vec<&String> = candidates(desired, &placement, options.resource.as_deref())?;
        let node: String = placement[candidates[0]].clone();
        let snapshot: ClusterSnapshot = await_readiness(cluster, &node, Duration::from_secs(2))?;
        check_node(&snapshot, &node)?;
        let slowest = snapshot.links.iter().max_by_key(|link| link.deadline_us);
        let (timeout_us, interval_us): (u64, u64) =
            slowest.map_or((0, 0), |link| (link.deadline_us, link.interval_us));
        let wait_ms: u64 = snapshot.status.pause_wait.as_ref().map_or(0, |wait| wait.wait_ms.into());
        let usual_ms: u64 = ((2 * timeout_us).div_ceil(1000).max(wait_ms) + u64::from(TAKEOVER_ROOM_MS))
            .min(SILENCE_MAX_MS.into());
        let silence_ms = u32::try_from(options.silence.map_or(usual_ms, |span| span.ms().unsigned_abs()))
            .unwrap_or(u32::MAX);
        let check =
            AdminAction::Check { operation: Operation::Silence { node: node.clone(), ms: silence_ms } };
        operation::accepted(cluster.request(&check)?)?;
        let silence = StoredOperation {
            node: Some(node.clone()),
            ..StoredOperation::new(0, OperationKind::Silence(silence_ms))
        };
        let (_, successors) = plan_silence(silence, desired, status).map_err(|reason| match reason {
            RefusalReason::UnsafeSilence(why) => refusal(why, SAFER_TESTS),
            other => refusal(format!("{other:?}"), SAFER_TESTS),
        })?;
        let Some((resource, successor)) = candidates.iter().find_map(|name| successors.get_key_value(*name))
        else {
            let what: String = format!(
                "{} waits for a grace period, so it would not move in a short silence",
                candidates[0]
            );
            return Err(refusal(what, format!("name a floating IP that moves at once; {SAFER_TESTS}")));
        };
        let others = snapshot
            .nodes
            .iter()
            .map(|other| other.name.clone())
            .filter(|name| *name != node && name != successor);
        let mut bystanders: Vec<String> = others.collect();
        bystanders.sort_by_key(|name| successors.values().any(|busy| busy == name));
        let staying =
            status.instances.iter().filter(|instance| instance.node == node && instance.role.is_active());
        let staying: Vec<String> = staying
            .map(|instance| instance.resource.clone())
            .filter(|name| !successors.contains_key(name))
            .collect();
        Ok(Self {
            cluster: snapshot.status.cluster.clone(),
            silence_ms,
            timeout_ms: timeout_us as f64 / 1000.0,
            interval_ms: interval_us as f64 / 1000.0,
            has_drift_wait: crate::node_config::load(cluster.config)
                .is_ok_and(|config| config.has_drift_wait()),
            resource: resource.clone(),
            address: address_of(desired, resource),
            successor: successor.clone(),
            moved: successors.keys().cloned().collect(),
            cut_off: staying.iter().filter(|name| has_gate(desired, name, status.pair)).cloned().collect(),
            staying,
            protection_ms: silence_protection_ms(silence_ms, desired),
            bystanders,
            placement: placement.clone(),
            node,
        })
    }

    /// Fine enough for a few per cent of the outage.
    pub(super) fn probe_interval_us(&self) -> u64 {
        ((self.timeout_ms * 20.0) as u64).clamp(200, 2000)
    }

    pub(super) fn text(&self, runs: Option<u32>, limit: Option<Duration>) -> String {
        let Self { node, silence_ms, .. } = self;
        let often: String = match (runs, limit) {
            (Some(1), _) => "once".to_owned(),
            (Some(runs), None) => format!("{runs} times"),
            (Some(runs), Some(_)) => format!("up to {runs} times"),
            (None, limit) => format!("repeatedly for {} s", limit.unwrap_or_default().as_secs()),
        };
        let mut lines: Vec<String> = vec![
            format!("This silences the kernel of {node} for {silence_ms} ms, as in a crash, {often}."),
            format!(
                "  Interrupted twice in each run, by the failover and the move back: {}",
                short_list(self.moved.clone())
            ),
        ];
        if !self.cut_off.is_empty() {
            lines.push(format!("  Cut off for the whole silence: {}", short_list(self.cut_off.clone())));
        }
        let ungated: Vec<String> =
            self.staying.iter().filter(|name| !self.cut_off.contains(name)).cloned().collect();
        if !ungated.is_empty() {
            lines.push(format!(
                "  Not restarted, but cut off where they use a floating IP: {}",
                short_list(ungated)
            ));
        }
        lines.push(format!(
            "  Nothing is fenced. Should {node} really fail, its fencing is up to {} s late.",
            self.protection_ms.div_ceil(1000)
        ));
        lines.iter().map(|line| one_line(line) + "\n").collect()
    }
}

fn has_gate(desired: &Desired, name: &str, is_pair: bool) -> bool {
    desired.resources.iter().find(|resource| resource.name == name).is_some_and(|resource| {
        let (whole, said) = (desired.whole(resource), ResourceIndex::new(desired).meta(name).fence);
        whole.address().is_some() || desired.fence_of(&whole, said, is_pair) == Fence::Lease
    })
}

fn address_of(desired: &Desired, name: &str) -> Option<IpAddr> {
    desired.whole(desired.resources.iter().find(|resource| resource.name == name)?).address()
}

/// The running resources that could be measured, floating IPs first. There is at least one.
fn candidates<'a>(
    desired: &'a Desired,
    placement: &BTreeMap<String, String>,
    named: Option<&str>,
) -> Result<Vec<&'a String>, Failure> {
    let mut names: Vec<&String> = desired.resources.iter().map(|resource| &resource.name).collect();
    if let Some(named) = named {
        let members = desired.primitives_of(named);
        if members.is_empty() {
            return Err(EditError::no_such_resource(named, names).into());
        }
        names.retain(|name| members.contains(*name));
    }
    names.retain(|name| placement.contains_key(*name));
    names.sort_by_key(|name| address_of(desired, name).is_none());
    let Some(node) = names.first().map(|name| &placement[*name]) else {
        let what: String = named.map_or("no resource runs on just one node".to_owned(), |name| {
            format!("{name} does not run on just one node")
        });
        return Err(refusal(
            what,
            "add a floating IP with `ringbeat resource add`, or simulate failures with `ringbeat bench`",
        ));
    };
    names.retain(|name| placement[*name] == *node);
    Ok(names)
}

fn check_node(snapshot: &ClusterSnapshot, node: &str) -> Result<(), Failure> {
    if let Some(entry) = snapshot.status.addresses.iter().find(|entry| entry.holder.as_deref() == Some(node))
    {
        let what: String =
            format!("{node} holds the [[address]] {}, which could not be moved back", entry.address);
        return Err(refusal(what, "make it an address resource, or simulate failures with `ringbeat bench`"));
    }
    Ok(())
}
