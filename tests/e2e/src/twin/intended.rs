//! The differences in which Ringbeat is safer or better. docs/reference/pcs-and-crm.md has a row for each.

use std::collections::BTreeSet;

use super::{
    floating_ip,
    history::History,
    story::{Outcome, is_cloned, parts},
};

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
    UnfencedPeer,
    BlockedResource,
    QuorumLoss,
    ProbeAfterMaintenance,
    NewPlan,
    AddressNeedsDaemon,
    HeldPrimary,
    SurplusInstance,
    RestartInPlace,
}

/// The intended differences that account for all in which two outcomes differ; none if something is left.
pub(super) fn explain(history: &History<'_>, theirs: &Outcome, ours: &Outcome) -> Option<BTreeSet<Intended>> {
    if !ours.doubled.is_subset(&theirs.doubled) {
        return None;
    }
    let is_unchanged = ours.restarted.is_empty() && ours.running == history.before.running;
    let is_repair = matches!(history.action[0], "device" | "fence" | "confirm");
    if ours.failed && is_unchanged && !is_repair && history.has_unfenced_peer() {
        return Some([Intended::UnfencedPeer].into());
    }
    if ours.fenced != theirs.fenced {
        return fencing(history, theirs, ours).map(|it| [it].into());
    }
    if ours.is_down && !theirs.is_down {
        return None;
    }
    if let ["restart", name, ..] = history.action[..]
        && ours.failed
        && is_unchanged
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
        _ if history.members("web").iter().any(|member| {
            history.is_between(&["unmanage", member], &["manage", member])
                && history.dependencies(member).contains(parts(it).0)
        }) =>
        {
            Some(Intended::UnmanagedMember)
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

/// Pacemaker's floating IP outlasts a daemon that stops during a hold. Ringbeat's is down until the daemon returns if its group keeps
/// it there, and else fails over. Returns Ringbeat's instances with the address in Pacemaker's place, if that has happened.
pub(super) fn address_without_daemon(
    history: &History<'_>,
    theirs: &Outcome,
    ours: &Outcome,
) -> Option<BTreeSet<String>> {
    let kept = instances(&theirs.running, floating_ip::NAME).find(|kept| !ours.running.contains(*kept))?;
    let (node, holders) = (parts(kept).1, instances(&ours.running, floating_ip::NAME).count());
    let is_tied = history.related(floating_ip::NAME).len() > 1;
    let awaits_daemon = is_tied && holders == 0 && history.is_between(&["stop", node], &["start", node]);
    let has_stopped_in_maintenance = history.is_between(&["maintenance", node], &["unmaintenance", node])
        && history.is_between(&["stop", node], &["maintenance", node]);
    let has_failed_over = !is_tied && holders == 1 && has_stopped_in_maintenance;
    let others = ours.running.iter().filter(|instance| parts(instance).0 != floating_ip::NAME);
    (awaits_daemon || has_failed_over).then(|| others.chain([kept]).cloned().collect())
}

fn fencing(history: &History<'_>, theirs: &Outcome, ours: &Outcome) -> Option<Intended> {
    if ours.fenced.is_empty() && ours.is_down && history.online() == theirs.fenced {
        return Some(Intended::LastNode);
    }
    // Pacemaker has skipped the restart, and with it a stop that fails.
    let is_skipped = matches!(history.action[..], ["set", "db", value] if value.starts_with("config"))
        && theirs.fenced.is_empty()
        && ours.fenced.iter().all(|node| history.has(&["break", node, "db", "stop"]));
    is_skipped.then_some(Intended::ChangedParameters)
}

fn placement<'a>(history: &History<'a>, theirs: &'a Outcome, ours: &'a Outcome) -> Option<Intended> {
    let differing: BTreeSet<&str> = (ours.running.symmetric_difference(&theirs.running))
        .chain(ours.promoted.symmetric_difference(&theirs.promoted))
        .map(|it| parts(it).0)
        .collect();
    let explains = |name: &'a str| differing.is_subset(&history.related(name));
    let faults: Vec<(&str, &str)> = history.faults().filter(|it| explains(it.0)).collect();
    let has_on_fail = |name: &str, value: &str| history.has(&["resource", name, value]);
    let is_gone = |node: &str| {
        theirs.fenced.contains(node)
            || matches!(history.action[..], ["stop" | "shutdown" | "start" | "confirm", it] if it == node)
    };
    if let ["set", name, value] = history.action[..]
        && is_cloned(name)
        && explains(name)
        && instances(&ours.running, name).any(|it| !theirs.running.contains(it))
        && (faults.iter().any(|it| it.0 == name) || value == "config=good")
    {
        return Some(Intended::ChangedParameters);
    }
    if let ["restart", name, ..] = history.action[..]
        && history.members(name).into_iter().any(explains)
        && !ours.failed
        && ours.has_same_state(&Outcome { fenced: BTreeSet::new(), ..history.before.clone() })
    {
        return Some(Intended::RestartInPlace);
    }
    if has_second_primary_beside_held(history, theirs, ours) {
        return Some(Intended::HeldPrimary);
    }
    if has_stopped_other_surplus(history, theirs, ours, &differing) {
        return Some(Intended::SurplusInstance);
    }
    // Pacemaker has skipped a restart whose start fails.
    if matches!(history.action[..], ["set", "db", value] if value.starts_with("config=bad"))
        && explains("db")
        && instances(&ours.running, "db").next().is_none()
    {
        return Some(Intended::ChangedParameters);
    }
    // Pacemaker forgets the cleaned resource for a moment, and moves healthy ones.
    if matches!(history.action[0], "cleanup" | "refresh")
        && ours.has_same_state(&Outcome { fenced: BTreeSet::new(), ..history.before.clone() })
        && ours.running.len() == theirs.running.len()
        && faults.iter().all(|it| !differing.contains(it.0))
    {
        return Some(Intended::NeedlessRestart);
    }
    // Pacemaker applies the `on_fail` of one instance to whichever has its number next.
    if ours.running.is_superset(&theirs.running)
        && faults.iter().any(|it| is_cloned(it.0) && has_on_fail(it.0, "stop"))
    {
        return Some(Intended::NeedlessRestart);
    }
    let lacks_primary = |name: &&str| ours.promoted.is_empty() && history.needs_promoted(name);
    if ours.running.is_subset(&theirs.running) && differing.iter().all(lacks_primary) {
        return Some(Intended::OrderAfterClone);
    }
    if !history.has_quorum()
        && ours.running.iter().map(|it| parts(it)).all(|it| history.is_unmanaged(it.0, it.1))
    {
        return Some(Intended::QuorumLoss);
    }
    let is_unmanaged =
        |name: &&'a str| history.is_between(&["unmanage", name], &["manage", name]) && explains(name);
    if let Some(member) = history.members("web").into_iter().find(is_unmanaged) {
        let has_changed =
            |it: &&str| differing.contains(it) || instances(&ours.restarted, it).next().is_some();
        let is_beneath = differing.iter().all(|it| instances(&history.before.running, it).next().is_none());
        if is_beneath
            || ours.running.is_superset(&theirs.running)
            || history.dependencies(member).iter().any(has_changed)
        {
            return Some(Intended::UnmanagedMember);
        }
    }
    if faults
        .iter()
        .any(|(name, node)| is_gone(node) && history.has(&["break", node, name, "start", "always", "6"]))
    {
        return Some(Intended::AbsentFailure);
    }
    if faults.iter().any(|it| history.has_changed_unmanaged(it.0)) {
        return Some(Intended::ProbeAfterMaintenance);
    }
    let has_kept_score = explains("db")
        && ours.promoted == history.before.promoted
        && ours.promoted.difference(&theirs.promoted).any(|it| history.has(&["stop", parts(it).1]))
        && matches!(history.action[0], "property" | "manage" | "unmaintenance");
    if has_kept_score
        || faults.iter().any(|(name, node)| is_gone(node) && has_on_fail(name, "stop"))
        || history.faults().any(|(name, node)| is_gone(node) && has_on_fail(name, "standby"))
    {
        return Some(Intended::KeptState);
    }
    // Ringbeat has started nothing, and has stopped nothing that Pacemaker has left running.
    let undisturbed = &(&history.before.running & &theirs.running) - &theirs.restarted;
    let is_passive = differing
        .iter()
        .flat_map(|it| instances(&ours.running, it))
        .all(|it| history.before.running.contains(it));
    if is_passive
        && undisturbed.is_subset(&ours.running)
        && faults.iter().any(|it| has_on_fail(it.0, "block"))
    {
        return Some(Intended::BlockedResource);
    }
    // The same resources run, and each one that differs was interrupted in both clusters.
    let is_placed_anew = |name: &&str| {
        let count = |it: &Outcome| [&it.running, &it.promoted].map(|all| instances(all, name).count());
        let had_no_primary = *name == "db" && history.before.promoted.is_empty();
        count(ours) == count(theirs)
            && (had_no_primary
                || is_interrupted(history, ours, name) && is_interrupted(history, theirs, name))
    };
    let has_new_scores = instances(&history.before.running, "db")
        .any(|it| !ours.running.contains(it) || ours.restarted.contains(it));
    let has_new_view = matches!(history.action[0], "start" | "stop" | "shutdown");
    let is_first_promotion = history.before.promoted.is_empty()
        && !ours.promoted.is_empty()
        && explains("db")
        && differing.iter().any(|it| history.follows_promoted(it));
    ((is_first_promotion || has_new_scores || has_new_view) && differing.iter().all(is_placed_anew))
        .then_some(Intended::NewPlan)
}

/// Pacemaker has promoted another instance while the primary is unmanaged, and nothing else differs.
fn has_second_primary_beside_held(history: &History<'_>, theirs: &Outcome, ours: &Outcome) -> bool {
    let mut primaries = ours.promoted.iter().map(|instance| parts(instance));
    let is_held: bool = primaries.any(|(resource, node)| history.is_unmanaged(resource, node));
    let has_kept_primary: bool = ours.promoted == history.before.promoted && ours.doubled.is_empty();
    let has_second: bool = theirs.doubled.contains("db") && theirs.promoted.is_superset(&ours.promoted);
    is_held && has_kept_primary && has_second && ours.running == theirs.running
}

/// After a lower `clone-max`, Ringbeat has stopped as many instances of that clone as Pacemaker, but on other nodes.
fn has_stopped_other_surplus(
    history: &History<'_>,
    theirs: &Outcome,
    ours: &Outcome,
    differing: &BTreeSet<&str>,
) -> bool {
    let ["clone-max", clone, _] = history.action[..] else { return false };
    let has_only_stopped: bool = ours.running.is_subset(&history.before.running) && ours.restarted.is_empty();
    let has_kept_primary: bool = ours.promoted == history.before.promoted;
    let has_as_many: bool = ours.running.len() == theirs.running.len();
    has_only_stopped && has_kept_primary && has_as_many && differing.is_subset(&history.members(clone))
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
                && old
                    .filter(|instance| parts(instance).0 != floating_ip::NAME)
                    .all(|it| after.restarted.contains(it) || !after.running.contains(it))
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
        is_asked || history.dependencies(resource).iter().any(|it| was_missing(history, ours, it, resource));
    !is_required
        && (is_cloned(resource)
            || history.follows_clone(resource)
            || matches!(history.action[0], "refresh" | "cleanup")
            || is_reload)
}

fn has_lost_clone(history: &History<'_>, ours: &Outcome, resource: &str) -> bool {
    history.dependencies(resource).iter().any(|it| is_cloned(it) && was_missing(history, ours, it, resource))
}

/// No instance of `needed` has stayed in the role that `dependent` is ordered after.
fn was_missing(history: &History<'_>, after: &Outcome, needed: &str, dependent: &str) -> bool {
    if history.needs_promoted(dependent) {
        return is_interrupted(history, after, needed);
    }
    instances(&history.before.running, needed)
        .all(|it| !after.running.contains(it) || after.restarted.contains(it))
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
