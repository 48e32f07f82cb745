//! The cluster as Ringbeat would run it during a trial: real losses and checks, and actions on a copy of the status.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_control::ScriptEvent;
use ringbeat_policy::Status;
use ringbeat_policy::desired::{Desired, Moment};
use ringbeat_policy::scene::holders;
use ringbeat_policy::status::{Instance, NodeState, NodeStatus};

use super::StandbyFacts;
use super::rehearsal::Rehearsal;
use crate::outlook::short_list;

/// After so long without a change, the copy takes the other engine's placement again.
const REALIGN_MS: u64 = 10_000;

type Holders = BTreeMap<String, String>;

/// It follows one configuration.
#[derive(Debug, Default)]
pub struct ShadowCluster {
    /// With the other engine's instances; none until all checks have a result.
    observed: Option<Status>,
    instances: Vec<Instance>,
    own_holders: Holders,
    other_holders: Holders,
    /// By node: since when it is lost or without quorum.
    unreachable_ms: BTreeMap<String, u64>,
    fenced: BTreeSet<String>,
    cause: String,
    is_waiting: bool,
    realign_at_ms: Option<u64>,
}

impl ShadowCluster {
    /// Takes the present status, and returns the events.
    pub fn update(
        &mut self,
        desired: &Desired,
        facts: &StandbyFacts,
        mut status: Status,
        now_ms: u64,
    ) -> Vec<(ScriptEvent, String)> {
        let moment = std::mem::take(&mut status.now);
        status.nodes.iter_mut().for_each(|it| it.unreachable_ms = None);
        let mut actions =
            if self.is_waiting { self.act(desired, facts, (moment, now_ms)) } else { Vec::new() };
        let mut moved = Vec::new();
        match &self.observed {
            None if status.nodes.iter().any(|it| awaits_checks(desired, it)) => return Vec::new(),
            None => {
                self.other_holders = holders(desired, &status);
                (self.observed, self.realign_at_ms) = (Some(status), Some(0));
            }
            Some(before) if *before != status => {
                self.cause = cause(before, &status).unwrap_or_else(|| self.cause.clone());
                let known = self.other_holders.clone().into_iter().chain(holders(desired, &status)).collect();
                moved = differences(&std::mem::replace(&mut self.other_holders, known), &self.other_holders);
                (self.observed, self.realign_at_ms) = (Some(status), Some(now_ms + REALIGN_MS));
                actions.extend(self.act(desired, facts, (moment, now_ms)));
            }
            Some(_) => {}
        }
        if self.realign_at_ms.take_if(|at_ms| *at_ms <= now_ms && !self.is_waiting).is_some() {
            self.instances = self.observed.iter().flat_map(|it| it.instances.clone()).collect();
            self.act(desired, facts, (moment, now_ms));
        }
        let moved = moved.into_iter().map(|it| (ScriptEvent::TrialMove, format!("the other engine {it}")));
        actions.into_iter().map(|it| (ScriptEvent::TrialAction, it)).chain(moved).collect()
    }

    fn act(&mut self, desired: &Desired, facts: &StandbyFacts, (now, now_ms): (Moment, u64)) -> Vec<String> {
        let Some(observed) = &self.observed else { return Vec::new() };
        for own in &mut self.instances {
            let real = observed
                .instances
                .iter()
                .find(|it| (&it.resource, &it.node, it.copy) == (&own.resource, &own.node, own.copy));
            own.promotion_score = real.map_or(own.promotion_score, |it| it.promotion_score);
        }
        let mut status = Status { now, instances: std::mem::take(&mut self.instances), ..observed.clone() };
        self.fenced.retain(|it| !observed.is_online(it));
        for node in &mut status.nodes {
            if self.fenced.contains(&node.name) || node.state == NodeState::Offline {
                node.state = NodeState::Offline;
                status.instances.retain(|it| it.node != node.name);
            } else if node.state == NodeState::Online && status.quorate {
                self.unreachable_ms.remove(&node.name);
            } else {
                node.unreachable_ms =
                    Some(now_ms - *self.unreachable_ms.entry(node.name.clone()).or_insert(now_ms));
            }
        }
        let after = Rehearsal::new(desired, facts, status).without_waiting();
        let is_fenced = |(before, now): &(&NodeStatus, &NodeStatus)| {
            before.state != NodeState::Offline && !before.leaving && now.state == NodeState::Offline
        };
        let fenced = observed.nodes.iter().zip(&after.status.nodes).filter(is_fenced).map(|(it, _)| &it.name);
        let mut actions: Vec<String> =
            fenced.filter(|it| self.fenced.insert((*it).clone())).map(|it| format!("fenced {it}")).collect();
        self.is_waiting = !after.plan.waits.is_empty();
        let mut next = holders(desired, &after.status);
        // Those of a lost node stay until they run elsewhere.
        let lost = self.own_holders.iter().filter(|(_, node)| !observed.is_online(node));
        lost.for_each(|(name, node)| _ = next.entry(name.clone()).or_insert_with(|| node.clone()));
        actions.extend(differences(&std::mem::replace(&mut self.own_holders, next), &self.own_holders));
        self.instances = after.status.instances;
        actions.into_iter().map(|it| format!("Ringbeat would have {it}: {}", self.cause)).collect()
    }
}

/// Whether a member's tracks or ping checks have no result yet.
pub fn awaits_checks(desired: &Desired, node: &NodeStatus) -> bool {
    desired.tracks.iter().any(|it| it.is_pending_on(node))
        || node.state == NodeState::Online
            && desired.reaches.iter().any(|it| !node.attributes.contains_key(&it.name))
}

fn cause(before: &Status, now: &Status) -> Option<String> {
    let changes = before.nodes.iter().zip(&now.nodes).filter_map(|(old, new)| {
        let name = &new.name;
        Some(match new.state {
            _ if new.leaving && !old.leaving => format!("ringbeatd on {name} was stopped"),
            state if state == old.state => {
                let (key, value) =
                    new.attributes.iter().find(|(key, value)| old.attributes.get(*key) != Some(value))?;
                format!("{key} became {value} on {name}")
            }
            NodeState::Online | NodeState::Pending => format!("{name} joined"),
            NodeState::Offline => format!("{name} left"),
            _ => format!("{name} was lost"),
        })
    });
    let quorum = (before.quorate && !now.quorate).then(|| "this node lost quorum".to_owned());
    Some(short_list(quorum.into_iter().chain(changes).collect())).filter(|it| !it.is_empty())
}

fn differences(before: &Holders, after: &Holders) -> Vec<String> {
    let mut moves: BTreeMap<(Option<&String>, Option<&String>), Vec<String>> = BTreeMap::new();
    for name in before.keys().chain(after.keys()).collect::<BTreeSet<&String>>() {
        moves.entry((before.get(name), after.get(name))).or_default().push(name.clone());
    }
    let lines = moves.into_iter().filter_map(|(nodes, names)| match nodes {
        (Some(from), Some(to)) if from != to => {
            Some(format!("moved {} from {from} to {to}", short_list(names)))
        }
        (Some(from), None) => Some(format!("stopped {} on {from}", short_list(names))),
        (None, Some(to)) => Some(format!("started {} on {to}", short_list(names))),
        _ => None,
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use ringbeat_policy::scene::{beginning, settle};

    use super::*;

    #[test]
    fn only_a_loss_beyond_the_grace_period_would_have_been_fenced() {
        let text = "fence_device = [{ name = 'pdu', agent = 'a' }]\nresource = [{ name = 'db', kind = 'ocf', agent = 'a:b' }]";
        let desired: Desired = toml::from_str(text).unwrap();
        let (_, well) = settle(&desired, beginning(["n1", "n2", "n3"]));
        let mut lost = Status { instances: Vec::new(), ..well.clone() };
        lost.nodes[0].state = NodeState::Unclean;
        let events = |lasts_ms: u64| {
            let mut shadow = ShadowCluster::default();
            let steps = [(&well, 0), (&lost, 1000), (&well, 1000 + lasts_ms)];
            let events = steps.map(|(status, at_ms)| {
                shadow.update(&desired, &StandbyFacts::default(), status.clone(), at_ms)
            });
            events.concat().into_iter().map(|it| it.1).take(2).collect::<Vec<_>>()
        };
        assert_eq!(events(2900), [""; 0]);
        assert_eq!(
            events(3100),
            ["fenced n1", "moved db from n1 to n2"]
                .map(|it| format!("Ringbeat would have {it}: n1 was lost"))
        );
    }
}
