//! Compares the cluster after a loss with the cluster as it is, and names the cause of each outage.

use std::borrow::Cow;
use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};

use ringbeat_control::{LossEffect, LossForecast, LossOutcome};
use ringbeat_health::FaultKind;
use ringbeat_policy::desired::{Desired, Fence, PlacementStrategy, Role};
use ringbeat_policy::scene::beginning;
use ringbeat_policy::status::{Instance, NodeState};
use ringbeat_policy::{Status, exclusions, plan};

use super::rehearsal::{Rehearsal, StepTime};
use super::{MembershipFacts, QuorumAfterLoss, StandbyFacts};
use crate::marks::{BAN, MOVE};
use crate::outlook::named;
use crate::resource_index::ResourceIndex;

/// Bounds of a forecast, so that those of the most nodes fit a snapshot. Outages come first.
const NAMES_MAX: usize = 8;
const EFFECTS_MAX: usize = 16;
const REASONS_MAX: usize = 3;

/// By resource and number of a unique instance: its highest role, and the nodes that serve in it.
type Service = BTreeMap<(String, Option<u32>), (Role, BTreeSet<String>)>;

/// Forecasts losses for one state of a cluster.
pub struct Forecaster<'a> {
    desired: &'a Desired,
    index: ResourceIndex<'a>,
    /// With the grace period that the coordinator applies.
    planned: Cow<'a, Desired>,
    facts: &'a StandbyFacts,
    membership: &'a MembershipFacts,
    /// The status once the actions that are due have been carried out.
    settled: Status,
}

impl<'a> Forecaster<'a> {
    /// Runs the planner, as each forecast does a few times.
    pub fn new(
        desired: &'a Desired,
        status: &Status,
        facts: &'a StandbyFacts,
        membership: &'a MembershipFacts,
    ) -> Self {
        let settled = Rehearsal::new(desired, facts, status.clone()).finish().status;
        let mut planned: Cow<'a, Desired> = Cow::Borrowed(desired);
        if membership.extra_grace_ms != 0 {
            planned.to_mut().cluster.extend_grace(membership.extra_grace_ms);
        }
        Self { desired, index: ResourceIndex::new(desired), planned, facts, membership, settled }
    }

    /// What this loss would do.
    pub fn forecast(&self, loss: &QuorumAfterLoss) -> LossForecast {
        let after = Rehearsal::new(&self.planned, self.facts, self.settled.clone());
        let after = after.without(loss, self.membership.is_two_node).finish();
        let mut outcomes: BTreeMap<LossOutcome, Vec<String>> = BTreeMap::new();
        for (name, outcome) in
            self.of_addresses(loss, &after).into_iter().chain(self.of_resources(loss, &after))
        {
            outcomes.entry(outcome).or_default().push(name);
        }
        let effects = outcomes.into_iter().take(EFFECTS_MAX).map(|(outcome, all)| {
            let (resources, omitted) =
                (all.iter().take(NAMES_MAX).cloned().collect(), all.len().saturating_sub(NAMES_MAX));
            LossEffect { resources, omitted, all, untested: Vec::new(), outcome }
        });
        let effects: Vec<LossEffect> = effects.collect();
        let ready: bool = !effects.iter().any(LossEffect::is_outage);
        let delay: Option<String> =
            after.failed_starts.first().filter(|_| ready).map(|place @ (name, node)| {
                format!("{name} would first fail on {node}: {}", self.facts.obstacles[place])
            });
        LossForecast { node: loss.node.clone(), ready, effects, delay }
    }

    fn of_addresses(&self, loss: &QuorumAfterLoss, after: &Rehearsal<'_>) -> Vec<(String, LossOutcome)> {
        let outage = |reason: &str| LossOutcome::Outage { reason: reason.to_owned() };
        let outcomes = self.membership.addresses.iter().filter_map(|held| {
            let outcome = match (quorum_reason(after), &held.successor) {
                (Some(reason), _) => outage(reason),
                _ if !after.status.majority => outage("a lease needs a majority of the votes"),
                _ if held.holder != loss.node => return None,
                (None, Some(node)) => self.takeover(node, after.majority_at, Role::Started),
                (None, None) => outage("no other member has a working interface for it"),
            };
            Some((held.address.clone(), outcome))
        });
        outcomes.collect()
    }

    fn of_resources(&self, loss: &QuorumAfterLoss, after: &Rehearsal<'_>) -> Vec<(String, LossOutcome)> {
        let then = self.service(&after.status);
        let excluded = LazyCell::new(|| exclusions(self.desired, &after.status));
        let pinned = LazyCell::new(|| self.pinned_to(&loss.node));
        let ring_block: Option<String> = self.ring_block(&loss.node);
        let outcomes = self.service(&self.settled).into_iter().filter_map(|(key, (role, before))| {
            let name = &key.0;
            let outcome = match then.get(&key) {
                Some((role_then, nodes)) if *role_then >= role => {
                    let node = nodes.difference(&before).next()?;
                    let at: StepTime = *after.starts.get(&(name.clone(), node.clone()))?;
                    match (self.failing_check(name, node), &ring_block) {
                        (Some(why), _) => {
                            LossOutcome::Outage { reason: format!("it would start on {node}, where {why}") }
                        }
                        (None, Some(reason)) => LossOutcome::Outage { reason: reason.clone() },
                        (None, None) => self.takeover(node, at, *role_then),
                    }
                }
                None if pinned.contains(name) => LossOutcome::Pinned,
                rest => LossOutcome::Outage { reason: self.reason(name, rest.is_some(), after, &excluded) },
            };
            Some((named(name, key.1), outcome))
        });
        outcomes.collect()
    }

    /// Names two remaining nodes that cannot reach each other on the ring's port. The new ring may need that path.
    fn ring_block(&self, lost: &str) -> Option<String> {
        let mut reports = self.facts.host_faults.iter().filter(|(node, _)| *node != lost);
        reports.find_map(|(node, faults)| {
            let peer: &String = &faults
                .iter()
                .find(|it| it.kind == FaultKind::RingPathBlocked && it.subject != lost)?
                .subject;
            Some(format!("the failover needs the ring, and {peer} does not answer {node} on its port"))
        })
    }

    /// A check that only lowers a node's score does not keep a resource off the best node that is left.
    pub fn failing_check(&self, name: &str, node: &str) -> Option<String> {
        let fails = |node: &str, check: &str| {
            let node = self.settled.nodes.iter().find(|it| it.name == node);
            node.and_then(|it| it.attributes.get(check)).is_some_and(|it| it.to_string() == "0")
        };
        let pings = self.desired.reaches.iter().map(|it| (&it.name, "ping check"));
        let tracks = self.desired.tracks.iter().map(|it| (&it.name, "track"));
        let (check, kind) =
            pings.chain(tracks).filter(|(check, _)| fails(node, check)).find(|(check, _)| {
                let containers: Vec<String> = self.index.containers(name);
                let own = self
                    .desired
                    .locations
                    .iter()
                    .filter(|it| it.resource == name || containers.contains(&it.resource));
                own.flat_map(|it| &it.rule).any(|it| {
                    it.score_attribute.as_ref() == Some(check) || it.attributes().contains(&check.as_str())
                })
            })?;
        Some(format!("the {kind} {check} fails"))
    }

    fn takeover(&self, node: &str, at: StepTime, role: Role) -> LossOutcome {
        let after_ms = at.ms.saturating_add(self.membership.detection_ms);
        LossOutcome::Takeover {
            node: node.to_owned(),
            after_ms,
            promoted: role == Role::Promoted,
            fenced: at.is_fenced,
        }
    }

    fn service(&self, status: &Status) -> Service {
        let fence = |instance: &Instance| {
            let resource = self.desired.whole(self.index.resource(&instance.resource)?);
            let usual =
                self.desired.fence_of(&resource, self.index.meta(&instance.resource).fence, status.pair);
            Some(if usual == Fence::Lease && instance.unleased { Fence::Required } else { usual })
        };
        let active = || status.instances.iter().filter(|it| it.role.is_active());
        let mut members: BTreeSet<&String> =
            status.nodes.iter().filter(|it| it.state == NodeState::Online).map(|it| &it.name).collect();
        // Without a lease, a watchdog resets every node that still runs a resource that needs fencing.
        if !status.majority {
            let doomed = active()
                .filter(|it| self.facts.armed.contains(&it.node) && fence(it) == Some(Fence::Required));
            doomed.for_each(|it| _ = members.remove(&it.node));
        }
        let mut service = Service::new();
        for instance in active().filter(|it| members.contains(&it.node)) {
            let Some(resource) = self.index.resource(&instance.resource) else { continue };
            if !status.majority && fence(instance) == Some(Fence::Lease) {
                continue;
            }
            let (role, nodes) = service.entry((resource.name.clone(), instance.copy)).or_default();
            if instance.role > *role {
                (*role, *nodes) = (instance.role, BTreeSet::new());
            }
            nodes.extend((instance.role == *role).then(|| instance.node.clone()));
        }
        service
    }

    fn reason(
        &self,
        name: &str,
        still_runs: bool,
        after: &Rehearsal<'_>,
        excluded: &BTreeMap<String, Vec<(String, String)>>,
    ) -> String {
        let is_blocked = after.plan.steps.iter().any(|step| step.resource.as_deref() == Some(name));
        if let Some(reason) = quorum_reason(after).or(after.fencing_error.as_deref().filter(|_| is_blocked)) {
            return reason.to_owned();
        }
        let has_escaped = |instance: &Instance| {
            instance.resource == name && instance.unleased && instance.role == Role::Promoted
        };
        if still_runs && after.status.instances.iter().any(has_escaped) {
            return format!("its primary runs outside the gate; run `ringbeat resource restart {name}`");
        }
        if still_runs {
            return "no other instance could be promoted".to_owned();
        }
        // The cause lies with the first of a chain of resources that must run together.
        let leaders = std::iter::successors(Some(name), |it| {
            self.leaders(it).into_iter().find(|it| excluded.contains_key(*it))
        });
        let name = leaders.take(excluded.len() + 1).last().unwrap_or(name);
        let Some(excluded) = excluded.get(name) else {
            return after.plan.of(name).next().map(|it| it.reason.clone()).unwrap_or_default();
        };
        let mut by_cause: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
        for (node, cause) in excluded {
            let obstacle = self.facts.obstacles.get(&(name.to_owned(), node.clone()));
            by_cause.entry(obstacle.unwrap_or(cause)).or_default().push(node);
        }
        let causes = by_cause.iter().take(REASONS_MAX).map(|(cause, nodes)| {
            let more = if nodes.len() > NAMES_MAX { " and others" } else { "" };
            format!("on {}{more}: {cause}", nodes[..nodes.len().min(NAMES_MAX)].join(", "))
        });
        causes
            .reduce(|one, other| format!("{one}; {other}"))
            .unwrap_or_else(|| "no other node is online".to_owned())
    }

    /// The resources without which this one cannot run.
    fn leaders(&self, name: &str) -> Vec<&'a str> {
        let members = self.index.group(name).into_iter().flat_map(|group| &group.members);
        let is_own = |it: &String| it == name || self.index.containers(name).contains(it);
        let ties = self
            .desired
            .colocations
            .iter()
            .filter(|it| it.score.is_always() && it.resource.as_ref().is_some_and(is_own));
        members
            .take_while(|it| *it != name)
            .chain(ties.filter_map(|it| it.with.as_ref()))
            .map(String::as_str)
            .collect()
    }

    /// The resources that would have no node without this one even if all others were healthy, empty and free of temporary bans.
    fn pinned_to(&self, node: &str) -> BTreeSet<String> {
        let mut ideal = Desired { orders: Vec::new(), ..self.desired.clone() };
        let is_fixed = |name: &&str| *name == "#uname";
        ideal.locations.retain(|it| {
            !it.name.starts_with("cli-")
                && !it.name.starts_with(MOVE)
                && !it.name.starts_with(BAN)
                && it.rule.iter().all(|rule| rule.attributes().iter().all(is_fixed))
        });
        ideal.colocations.retain(|it| it.score.is_always() && it.with_role.is_none());
        ideal.nodes.iter_mut().for_each(|it| (it.standby, it.maintenance) = (false, false));
        ideal.cluster.placement_strategy = PlacementStrategy::Default;
        // A dropped location may be the only one that allows a node.
        ideal.cluster.symmetric_cluster |= ideal.locations.len() < self.desired.locations.len();
        let placed = |without: &str| -> BTreeSet<String> {
            let nodes = self.settled.nodes.iter().map(|it| it.name.as_str()).filter(|it| *it != without);
            let plan = plan(&ideal, &Status { now: self.settled.now, ..beginning(nodes) });
            plan.placements.into_iter().filter(|it| it.node.is_some()).map(|it| it.resource).collect()
        };
        &placed("") - &placed(node)
    }
}

fn quorum_reason(after: &Rehearsal<'_>) -> Option<&'static str> {
    if after.lacks_gateway {
        Some("the other node reaches none of the gateways")
    } else if !after.status.nodes.is_empty()
        && after.status.nodes.iter().all(|it| it.state != NodeState::Online)
    {
        Some("no other node would be online")
    } else {
        (!after.status.quorate).then_some("the remaining nodes would have no quorum")
    }
}
