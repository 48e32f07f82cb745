//! What OCF agents are told beside their parameters: the variables `OCF_RESKEY_CRM_meta_*`, here without that prefix.
//!
//! Copies of a clone with `notify` are told what the plan does to all copies: pairs of lists, `notify_start_resource`
//! with the copies and `notify_start_uname` with their nodes in the same order, and so for each kind of change. What
//! runs (`active`; of these `promoted` and `unpromoted`, which older agents know as `master` and `slave`) is what ran
//! when the plan was made: before and after each round an agent works out what is true by adding and taking away. Names
//! and meanings as in "Pacemaker Administration", Clone Notifications. Deliberately not here: what the agents' driver
//! knows by itself, as the name of the action.

use std::borrow::Borrow;
use std::collections::{BTreeMap, BTreeSet};

use ringbeat_policy::desired::{Action, Clone as CloneOf, Kind, Role};
use ringbeat_policy::plan::{Plan, Step, Task, named};
use ringbeat_policy::status::{Instance, NodeState, Status};

use crate::failover::catalogue::Catalogue;
use crate::failover::status::StatusSource;
use crate::mutation::Mutation;

pub(super) type Meta = BTreeMap<String, String>;

/// What the steps of a plan have in common.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct PlanMeta {
    /// By the resource's name.
    common: BTreeMap<String, Meta>,
    /// The primaries that may have been replaced, each as its resource and its node.
    cut_off: BTreeSet<(String, String)>,
}

/// What is the same for all steps of a plan.
pub(super) fn meta_of_plan(
    source: StatusSource<'_>,
    catalogue: &Catalogue,
    plan: &Plan,
    status: &Status,
) -> PlanMeta {
    let mut all = BTreeMap::new();
    for clone in &catalogue.desired.clones {
        let group = catalogue.desired.groups.iter().find(|group| group.name == clone.of);
        let own = std::slice::from_ref(&clone.of);
        let members = group.map_or(own, |group| group.members.as_slice());
        if !members.iter().any(|member| is_ocf(catalogue, member)) {
            continue;
        }
        let mut meta = settings(clone, status.nodes.len());
        if clone.notify {
            meta.extend(lists(clone, members, plan, status));
        }
        all.extend(members.iter().map(|member| (member.clone(), meta.clone())));
    }
    let has_lost_node: bool =
        status.nodes.iter().any(|node| matches!(node.state, NodeState::Unclean | NodeState::Unseen));
    let is_cut_off = |instance: &&Instance| {
        instance.role == Role::Promoted
            && (instance.superseded || has_lost_node && !status.majority)
            && source.context.mutation != Mutation::LastInstanceAssumed
    };
    let cut_off = status.instances.iter().filter(is_cut_off);
    PlanMeta {
        common: all,
        cut_off: cut_off.map(|instance| (instance.resource.clone(), instance.node.clone())).collect(),
    }
}

/// All that one step's agent is told.
pub(super) fn meta_of_step(catalogue: &Catalogue, plan: &Plan, shared: &PlanMeta, step: &Step) -> Meta {
    let Some(resource) = step.resource.as_deref().filter(|name| is_ocf(catalogue, name)) else {
        return Meta::new();
    };
    let mut meta = shared.common.get(resource).cloned().unwrap_or_default();
    if step.task == Task::Demote && shared.cut_off.contains(&(resource.to_owned(), step.node.clone())) {
        assume_replicas(&mut meta, plan, step);
    }
    let mut put = |name: &str, value: String| meta.insert(name.to_string(), value);
    put("on_node", step.node.clone());
    if let Some(copy) = step.copy {
        put("clone", copy.to_string());
    }
    let round = match step.task {
        Task::NotifyBefore(action) => Some(("pre", action)),
        Task::NotifyAfter(action) => Some(("post", action)),
        _ => None,
    };
    if let Some((when, action)) = round {
        put("notify_type", when.to_string());
        put("notify_operation", action.word().to_string());
    }
    if matches!(step.task, Task::MigrateTo | Task::MigrateFrom) {
        let node = |task: Task| {
            let same = |other: &&Step| other.task == task && other.resource == step.resource;
            plan.steps.iter().find(same).map(|other| other.node.clone())
        };
        // Once it has been sent, all that is left to do at the source is the stop.
        let source = node(Task::MigrateTo).or_else(|| node(Task::Stop));
        if let Some((source, target)) = source.zip(node(Task::MigrateFrom)) {
            put("migrate_source", source);
            put("migrate_target", target);
        }
    }
    meta
}

/// A primary that may have been replaced is never told that it was the last instance. pgsql would take its data for the newest.
fn assume_replicas(meta: &mut Meta, plan: &Plan, step: &Step) {
    let nodes: Vec<&str> = plan.nodes.iter().filter(|node| **node != step.node).map(String::as_str).collect();
    let names: Vec<&str> = vec![step.resource.as_deref().unwrap_or_default(); nodes.len()];
    for list in ["unpromoted", "slave"] {
        if meta.get(&format!("notify_{list}_uname")).is_some_and(|nodes| nodes.trim().is_empty()) {
            meta.insert(format!("notify_{list}_resource"), list_of(&names));
            meta.insert(format!("notify_{list}_uname"), list_of(&nodes));
        }
    }
}

fn is_ocf(catalogue: &Catalogue, resource: &str) -> bool {
    catalogue.resource(resource).is_some_and(|found| found.kind == Some(Kind::Ocf))
}

fn settings(clone: &CloneOf, nodes: usize) -> Meta {
    let most = clone.clone_max.map_or(nodes, |most| most as usize);
    let mut all = vec![
        ("clone_max", most.to_string()),
        ("clone_node_max", clone.clone_node_max.unwrap_or(1).to_string()),
        ("globally_unique", clone.globally_unique.to_string()),
        ("interleave", clone.interleave.to_string()),
        ("notify", clone.notify.to_string()),
        ("ordered", clone.ordered.to_string()),
        ("promotable", clone.promotable.to_string()),
    ];
    if clone.promotable {
        let (most, on_node) = (clone.promoted_max.unwrap_or(1), clone.promoted_node_max.unwrap_or(1));
        all.extend([("promoted_max", most.to_string()), ("master_max", most.to_string())]);
        all.extend([("promoted_node_max", on_node.to_string()), ("master_node_max", on_node.to_string())]);
    }
    all.into_iter().map(|(name, value)| (name.to_string(), value)).collect()
}

/// Who changes, and who runs.
fn lists(clone: &CloneOf, members: &[String], plan: &Plan, status: &Status) -> Meta {
    let mut lists: BTreeMap<&str, BTreeSet<(String, String)>> = BTreeMap::new();
    for name in ["start", "stop", "active"] {
        lists.insert(name, BTreeSet::new());
    }
    for name in
        ["promote", "demote", "promoted", "master", "unpromoted", "slave"].iter().filter(|_| clone.promotable)
    {
        lists.insert(name, BTreeSet::new());
    }
    let mut add = |list, name: String, node: &str| {
        lists.entry(list).or_default().insert((name, node.to_string()));
    };
    let steps =
        || plan.steps.iter().filter(|step| step.resource.as_ref().is_some_and(|name| members.contains(name)));
    let replaced: Vec<&Instance> = status.instances.iter().filter(|it| status.is_replaced(it)).collect();
    for step in steps() {
        let is_replaced: bool =
            replaced.iter().any(|it| it.node == step.node && step.resource.as_ref() == Some(&it.resource));
        let list = match step.task {
            Task::Stop | Task::Demote if is_replaced => continue,
            Task::Start => "start",
            Task::Stop => "stop",
            Task::Promote => "promote",
            Task::Demote => "demote",
            _ => continue,
        };
        add(list, named(step.resource.as_deref().unwrap_or_default(), step.copy), &step.node);
    }
    let mut active = BTreeSet::new();
    // What a fenced node runs ends with it. What another lost one had is over: nobody says any more that it stops.
    let is_fenced = |node: &str| plan.steps.iter().any(|step| step.task == Task::Fence && step.node == node);
    let is_here = |name: &str| {
        let mut nodes = status.nodes.iter().filter(|node| node.name == name);
        nodes.any(|node| matches!(node.state, NodeState::Online | NodeState::Pending))
    };
    let runs = |it: &&Instance| {
        members.contains(&it.resource)
            && (it.role.is_active() || it.untold == Some(Action::Stop))
            && !status.is_replaced(it)
    };
    // Unless it is a primary whose loss the plan notifies, because no other instance is demoted.
    let is_present_primary = |instance: &Instance| {
        let is_primary: bool = instance.role == Role::Promoted || instance.untold == Some(Action::Demote);
        is_primary && (is_here(&instance.node) || is_fenced(&instance.node))
    };
    let is_loss_notified: bool = steps().any(|step| step.task == Task::NotifyAfter(Action::Demote))
        && !status.instances.iter().filter(runs).any(is_present_primary);
    for instance in status.instances.iter().filter(runs) {
        let is_fenced = is_fenced(&instance.node) || is_loss_notified && instance.role == Role::Promoted;
        if !is_fenced && !is_here(&instance.node) {
            continue;
        }
        // Copies that are all alike have the number under which the plan has them.
        let leaves = |step: &&Step| {
            step.task == Task::Stop
                && step.node == instance.node
                && step.resource.as_ref() == Some(&instance.resource)
        };
        let stays =
            plan.of(&instance.resource).find(|placement| placement.node.as_ref() == Some(&instance.node));
        let planned = steps().find(leaves).map(|step| step.copy).or(stays.map(|placement| placement.copy));
        let name = named(&instance.resource, instance.copy.or(planned.flatten()));
        // What was done before this plan, and not told to all, is told as if it were a part of it.
        let untold = instance.untold.filter(|_| !is_fenced);
        if let Some(action) = untold {
            add(action.word(), name.clone(), &instance.node);
        }
        let before = match untold.or(instance.in_flight) {
            Some(Action::Start) if untold.is_some() => continue,
            Some(Action::Promote) => Role::Unpromoted,
            Some(Action::Demote) if untold.is_some() => Role::Promoted,
            Some(Action::Stop) if untold.is_some() && clone.promotable => Role::Unpromoted,
            _ => instance.role,
        };
        let roles: &[&str] = match before {
            Role::Unpromoted => &["unpromoted", "slave"],
            Role::Promoted => &["promoted", "master"],
            Role::Stopped | Role::Started => &[],
        };
        let ends: &[&str] = match roles.first() {
            Some(&"promoted") if is_fenced => &["demote", "stop"],
            _ if is_fenced => &["stop"],
            _ => &[],
        };
        for list in roles.iter().chain(ends).chain(&["active"]) {
            add(list, name.clone(), &instance.node);
        }
        active.insert(name);
    }
    let mut meta = Meta::new();
    for (list, pairs) in &lists {
        let (names, nodes): (Vec<&str>, Vec<&str>) =
            pairs.iter().map(|(name, node)| (name.as_str(), node.as_str())).unzip();
        meta.insert(format!("notify_{list}_resource"), list_of(&names));
        meta.insert(format!("notify_{list}_uname"), list_of(&nodes));
    }
    let all = members.iter().flat_map(|member| plan.of(member));
    let all = all.map(|placement| named(&placement.resource, placement.copy));
    let idle: Vec<String> = all.filter(|name| !active.contains(name)).collect();
    meta.insert("notify_inactive_resource".to_string(), list_of(&idle));
    let nodes: Vec<&str> = status.nodes.iter().map(|node| node.name.as_str()).collect();
    meta.insert("notify_all_uname".to_string(), list_of(&nodes));
    let is_allowed = |number: usize| {
        let mut placements = members.iter().flat_map(|member| plan.of(member));
        placements.any(|placement| placement.scores.get(number).is_some_and(Option::is_some))
    };
    let allowed = plan.nodes.iter().enumerate().filter(|(number, _)| is_allowed(*number));
    let allowed: Vec<&str> = allowed.map(|(_, node)| node.as_str()).collect();
    meta.insert("notify_available_uname".to_string(), list_of(&allowed));
    meta
}

/// An empty list is one space, as in Pacemaker. pgsql compares with that before it removes its lock file.
fn list_of<S: Borrow<str>>(words: &[S]) -> String {
    if words.is_empty() { " ".to_string() } else { words.join(" ") }
}
