//! The differences in which Ringbeat is safer or better. docs/reference/pcs-and-crm.md has a row for each.

use std::collections::BTreeSet;

use super::history::History;
use super::story::{Outcome, is_cloned, parts};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Intended {
    IdleNode,
    ExitCode,
    NeedlessRestart,
    OrderAfterClone,
    ChangedParameters,
    KeptState,
    AbsentFailure,
    UnmanagedMember,
    LastNode,
    BlockedResource,
    QuorumLoss,
    ProbeAfterMaintenance,
    NewPlan,
}

/// The intended differences that account for all in which two outcomes differ; none if something is left.
pub(super) fn explain(history: &History<'_>, theirs: &Outcome, ours: &Outcome) -> Option<BTreeSet<Intended>> {
    if ours.fenced.is_empty() && theirs.fenced.len() == 1 && history.online() == theirs.fenced {
        return Some([Intended::LastNode].into());
    }
    // Pacemaker has skipped the restart, and with it a stop that fails.
    if let ["set", "db", _] = history.action[..]
        && theirs.fenced.is_empty()
        && ours.fenced.iter().any(|node| history.has(&["break", node, "db", "stop"]))
    {
        return Some([Intended::ChangedParameters].into());
    }
    if !ours.doubled.is_subset(&theirs.doubled) || ours.fenced != theirs.fenced {
        return None;
    }
    if let ["restart", name, ..] = history.action[..]
        && (ours.failed, ours.restarted.is_empty(), &ours.running) == (true, true, &history.before.running)
        && ours
            .running
            .iter()
            .map(|it| parts(it))
            .any(|it| history.members(name).contains(it.0) && history.is_unmanaged(it.0, it.1))
    {
        return Some([Intended::ExitCode].into());
    }
    if !ours.has_same_state(theirs) {
        return placement(history, theirs, ours).map(|it| [it].into());
    }
    let exit = (ours.failed != theirs.failed)
        .then(|| (has_reached_aim(history, ours)? != ours.failed).then_some(Intended::ExitCode));
    let spared = theirs.restarted.difference(&ours.restarted);
    let spared = spared.map(|it| is_needless(history, ours, it).then_some(Intended::NeedlessRestart));
    let added = ours.restarted.difference(&theirs.restarted);
    let added = added.map(|it| match history.action[..] {
        ["set", name, value] if name == parts(it).0 && value.starts_with("config") => {
            Some(Intended::ChangedParameters)
        }
        _ if history.follows_promoted(parts(it).0) && is_interrupted(history, ours, "db") => {
            Some(Intended::NewPlan)
        }
        _ => has_lost_clone(history, ours, parts(it).0).then_some(Intended::OrderAfterClone),
    });
    exit.into_iter().chain(spared).chain(added).collect()
}

/// A command that gives Ringbeat Pacemaker's state before a step, so that the story can go on.
pub(super) fn preparation(history: &History<'_>) -> Option<(Intended, String)> {
    let ["start", node] = history.action[..] else { return None };
    let last = history.earlier.iter().rfind(|it| {
        it.outcome.fenced.contains(node)
            || ["stop", "start"].iter().any(|verb| it.action == format!("{verb} {node}"))
    })?;
    let keeps_failures = last.action.starts_with("stop") && history.faults().any(|it| it.1 == node);
    keeps_failures.then(|| (Intended::KeptState, format!("cleanup --node {node}")))
}

/// A lost node that only Pacemaker has fenced, and that ran nothing.
pub(super) fn idle_node<'a>(
    history: &History<'_>,
    theirs: &'a Outcome,
    ours: &Outcome,
) -> Option<&'a String> {
    theirs.fenced.iter().find(|it| !ours.fenced.contains(*it) && history.was_lost_idle(it))
}

fn placement(history: &History<'_>, theirs: &Outcome, ours: &Outcome) -> Option<Intended> {
    if let ["set", name, _] = history.action[..]
        && is_cloned(name)
        && instances(&ours.running, name).any(|it| !theirs.running.contains(it))
        && (history.faults().any(|it| it.0 == name) || history.action[2] == "config=good")
    {
        return Some(Intended::ChangedParameters);
    }
    let differing: BTreeSet<&str> = (ours.running.symmetric_difference(&theirs.running))
        .chain(ours.promoted.symmetric_difference(&theirs.promoted))
        .map(|it| parts(it).0)
        .collect();
    let is_unmanaged = |name: &&str| history.is_between(&["unmanage", name], &["manage", name]);
    let mut needed =
        history.members("web").into_iter().filter(is_unmanaged).flat_map(|it| history.dependencies(it));
    let is_holding = history.faults().any(|it| history.members("web").contains(it.0))
        && history.members("web").iter().any(is_unmanaged)
        && ours.running.is_superset(&theirs.running);
    if is_holding
        || needed.any(|it| differing.contains(it) || instances(&ours.restarted, it).next().is_some())
    {
        return Some(Intended::UnmanagedMember);
    }
    if let ["stop" | "shutdown", node] = history.action[..]
        && differing.iter().any(|it| history.has(&["break", node, it, "start", "always", "6"]))
    {
        return Some(Intended::AbsentFailure);
    }
    if !history.has_quorum() && ours.running.is_empty() {
        return Some(Intended::QuorumLoss);
    }
    if differing.iter().any(|it| history.has_changed_unmanaged(it)) {
        return Some(Intended::ProbeAfterMaintenance);
    }
    let is_kept = |(name, node): (&str, &str)| {
        let has_left = theirs.fenced.contains(node) || matches!(history.action[..], [_, it] if it == node);
        has_left && ["stop", "standby"].iter().any(|it| history.has(&["resource", name, it]))
    };
    let has_kept_score = ours.promoted == history.before.promoted
        && ours.promoted.difference(&theirs.promoted).any(|it| history.has(&["stop", parts(it).1]))
        && matches!(history.action[0], "property" | "manage" | "unmaintenance");
    if has_kept_score || history.faults().any(is_kept) {
        return Some(Intended::KeptState);
    }
    let is_undisturbed = ours.restarted.is_empty() && ours.running.is_subset(&history.before.running);
    if is_undisturbed && history.faults().any(|(name, _)| history.has(&["resource", name, "block"])) {
        return Some(Intended::BlockedResource);
    }
    // The same resources run, and each one that differs was interrupted in both clusters.
    let is_placed_anew = |name: &&str| {
        let count = |it: &Outcome| [&it.running, &it.promoted].map(|all| instances(all, name).count());
        count(ours) == count(theirs)
            && is_interrupted(history, ours, name)
            && is_interrupted(history, theirs, name)
    };
    let has_new_scores = instances(&history.before.running, "db")
        .any(|it| !ours.running.contains(it) || ours.restarted.contains(it));
    let has_new_view = matches!(history.action[0], "stop" | "shutdown");
    ((has_new_scores || has_new_view) && differing.iter().all(is_placed_anew)).then_some(Intended::NewPlan)
}

fn instances<'a>(all: &'a BTreeSet<String>, resource: &'a str) -> impl Iterator<Item = &'a String> {
    all.iter().filter(move |it| parts(it).0 == resource)
}

/// Judges a command that waits by the facts.
fn has_reached_aim(history: &History<'_>, after: &Outcome) -> Option<bool> {
    let [verb, name, ref rest @ ..] = history.action[..] else { return None };
    let holders = if rest.contains(&"--promoted") { &after.promoted } else { &after.running };
    let members = history.members(name);
    let is_enabled =
        |it: &&&str| ![name, it].iter().any(|it| history.is_between(&["disable", it], &["enable", it]));
    let runs = |resource: &&str| instances(holders, resource).next().is_some();
    let all_run = members.iter().filter(is_enabled).all(runs);
    let is_on_node = |instance: &&String| {
        members.contains(parts(instance).0) && rest.first().is_none_or(|it| *it == parts(instance).1)
    };
    let is_there = holders.iter().any(|it| is_on_node(&it));
    Some(match verb {
        "disable" | "remove" => !is_there,
        "enable" | "move" => all_run && is_there,
        "ban" => all_run && !is_there,
        "restart" => {
            let mut old = history.before.running.iter().filter(is_on_node).peekable();
            let count = |it: &Outcome| it.running.len();
            old.peek().is_some()
                && old.all(|it| after.restarted.contains(it) || !after.running.contains(it))
                && all_run
                && is_there
                && count(after) >= count(&history.before)
        }
        _ => return None,
    })
}

/// Pacemaker restarts healthy instances when it renumbers a clone or forgets a history, and their dependents with them.
fn is_needless(history: &History<'_>, ours: &Outcome, instance: &str) -> bool {
    let (resource, node) = parts(instance);
    let is_asked = match history.action[..] {
        ["break" | "by-hand", place, name, ..] => (name, place) == (resource, node),
        ["set", name, value] => name == resource && value.starts_with("config"),
        ["restart", name, ref place @ ..] => {
            history.members(name).contains(resource) && place.iter().all(|it| *it == node)
        }
        _ => false,
    };
    let is_reload = matches!(history.action[..], ["set", _, value] if value.starts_with("tuning"));
    let is_required =
        is_asked || history.dependencies(resource).iter().any(|it| is_interrupted(history, ours, it));
    !is_required
        && (is_cloned(resource)
            || history.follows_clone(resource)
            || matches!(history.action[0], "refresh" | "cleanup")
            || is_reload)
}

fn has_lost_clone(history: &History<'_>, ours: &Outcome, resource: &str) -> bool {
    history.dependencies(resource).iter().any(|it| is_cloned(it) && is_interrupted(history, ours, it))
}

/// No instance of a resource has kept its highest role throughout the step.
fn is_interrupted(history: &History<'_>, after: &Outcome, resource: &str) -> bool {
    let before = &history.before;
    let (old, new) = if resource == "db" && !before.promoted.is_empty() {
        (&before.promoted, &after.promoted)
    } else {
        (&before.running, &after.running)
    };
    instances(old, resource).all(|it| !new.contains(it) || after.restarted.contains(it))
}
