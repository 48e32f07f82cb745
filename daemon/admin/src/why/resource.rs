//! The changes of a resource: its events are cut into changes, and each is traced back to what set it off.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_control::{ActionMotive, Event, EventRecord, ScriptEvent};

use super::released::{check_of, motive_of};
use super::{
    CauseKind, Change, Outcome, cause_of, dispatches_fencing, elapsed_ms, evidence, has_quorum,
    takeover_steps,
};
use crate::event_filter::is_of_resource;
use crate::marks::{BAN, MOVE};

/// The coordinator acts within this time, in ms, of the event that it reacts to.
const REACTION_MS: f64 = 2000.0;
/// Events further apart than this, in ms, are separate changes unless an action is pending.
const PAUSE_MS: f64 = 60_000.0;
/// The event of a check travels in a health report, up to this much later than its attribute, in ms.
const REPORT_DELAY_MS: f64 = 500.0;
/// A node that gains quorum has the latest configuration within this time, in ms.
const CATCH_UP_MS: f64 = 50.0;

/// The events of one change, as indices.
struct Episode {
    events: Vec<usize>,
    /// The nodes that ran the resource before it.
    holders: Vec<String>,
    /// The first index after the change before it.
    after: usize,
}

/// The last `count` changes of these resources as the events of `own` show them, newest first.
pub fn resource_changes(events: &[EventRecord], names: &[String], own: &str, count: usize) -> Vec<Change> {
    let all: Vec<Episode> = episodes(events, names);
    let real = (0..all.len()).rev().filter(|at| !is_refuted(events, &all[*at], all.get(at + 1)));
    real.take(count).map(|at| explain(events, &all[at], own)).collect()
}

/// Whether a node has only assumed an outage: its holder came back, and nothing had to be started.
fn is_refuted(events: &[EventRecord], episode: &Episode, next: Option<&Episode>) -> bool {
    if !episode.events.iter().all(|at| matches!(events[*at].details, Event::ResourceNowhere { .. })) {
        return false;
    }
    let is_return = |at: &usize| matches!(&events[*at].details, Event::Install { joined, .. } if joined.iter().any(|node| episode.holders.contains(node)));
    let Some(back) = (episode.events[0]..events.len()).find(is_return) else { return false };
    let Some(next) = next.map(|next| next.events[0]) else { return true };
    let is_start: bool = matches!(&events[next].details, Event::Ordered { action, .. } if action == "start");
    let has_other_loss: bool =
        (back..next).any(|at| matches!(&events[at].details, Event::Install { left, .. } if !left.is_empty()));
    next > back && (!is_start || has_other_loss)
}

/// An event that can make the coordinator move any resource.
fn is_trigger(event: &Event) -> bool {
    match event {
        Event::Install { joined, left, .. } => !joined.is_empty() || !left.is_empty(),
        Event::ConfigChanged { .. } | Event::DaemonStopping | Event::QuorumLost { .. } => true,
        Event::DaemonStarted { graceful, .. } => !graceful,
        _ => false,
    }
}

fn is_failure(event: &Event) -> bool {
    matches!(event, Event::ResourceFailed { .. } | Event::ServiceDied { .. } | Event::AddressFailed { .. })
}

fn is_start(event: &Event) -> bool {
    matches!(event, Event::ResourceStarted { .. } | Event::ServiceRestarted { .. } | Event::GateOpened)
}

/// Notifications only accompany the actions that a timeline shows.
fn is_shown(event: &Event) -> bool {
    match event {
        Event::Ordered { action, .. } | Event::Done { action } => !action.starts_with("notify"),
        Event::Unknown => false,
        _ => true,
    }
}

fn episodes(events: &[EventRecord], names: &[String]) -> Vec<Episode> {
    let mut episodes: Vec<Episode> = Vec::new();
    // By instance: the node and the name of its pending action, and the node that runs it.
    let mut pending: BTreeMap<Option<&str>, (&str, &str)> = BTreeMap::new();
    let mut running: BTreeMap<Option<&str>, &str> = BTreeMap::new();
    // The instances of a clone may have one name. These are all that have started, and whose nodes have been members since.
    let mut started: BTreeSet<(Option<&str>, &str)> = BTreeSet::new();
    let mut is_triggered = false;
    for (at, record) in events.iter().enumerate() {
        let event = &record.details;
        is_triggered |= is_trigger(event);
        match event {
            Event::Install { left, .. } => {
                pending.retain(|_, (node, _)| !left.iter().any(|name| name == node));
                started.retain(|(_, node)| !left.iter().any(|name| name == node));
            }
            Event::DaemonStarted { .. } => {
                pending.clear();
                started.clear();
            }
            // A start that was dispatched before the loss of quorum has been dropped.
            Event::QuorumGained { .. } => pending.retain(|_, (_, action)| *action != "start"),
            // A start that has waited for this action is dropped without a result.
            Event::ResourceFailed { action: Some(_), .. } => pending.retain(|instance, (node, action)| {
                let may_have_waited: bool = *action == "start" && record.node.as_deref() == Some(node);
                !may_have_waited || *instance == record.resource.as_deref()
            }),
            _ => {}
        }
        if !is_shown(event) || !names.iter().any(|name| is_of_resource(record, name)) {
            continue;
        }
        // A node without quorum plans for itself alone, while the resource may serve on another.
        let is_over = || events[at..].iter().any(|later| matches!(later.details, Event::QuorumGained { .. }));
        if matches!(event, Event::ResourceNowhere { .. }) && !has_quorum(&events[..at]) && is_over() {
            continue;
        }
        if is_repeated_after_restart(events, at) {
            continue;
        }
        let last = episodes.last().and_then(|episode| episode.events.last()).copied();
        let is_new: bool = last.is_none_or(|last| {
            pending.is_empty() && (is_triggered || begins_change(events, last, at, !started.is_empty()))
        });
        if is_new {
            let holders = running.values().map(|node: &&str| (*node).to_owned()).collect();
            episodes.push(Episode { events: Vec::new(), holders, after: last.map_or(0, |last| last + 1) });
        }
        is_triggered = false;
        if let Some(episode) = episodes.last_mut() {
            episode.events.push(at);
        }
        let (instance, node) = (record.resource.as_deref(), record.node.as_deref().unwrap_or_default());
        match event {
            Event::Ordered { action, .. } => pending.insert(instance, (node, action)),
            Event::ResourceNowhere { .. } => None,
            _ => pending.remove(&instance),
        };
        match event {
            Event::ResourceStarted { from } => {
                if let Some(from) = from {
                    started.remove(&(instance, from.as_str()));
                }
                started.insert((instance, node));
                running.insert(instance, node);
            }
            Event::ResourceStopped => {
                started.remove(&(instance, node));
                match started.iter().find(|(other, _)| *other == instance) {
                    Some((_, holder)) => running.insert(instance, holder),
                    None => running.remove(&instance),
                };
            }
            _ => {}
        }
    }
    episodes
}

/// Whether a coordinator only says again, after its graceful restart, that a resource cannot be placed.
fn is_repeated_after_restart(events: &[EventRecord], at: usize) -> bool {
    let record: &EventRecord = &events[at];
    if !matches!(record.details, Event::ResourceNowhere { .. }) {
        return false;
    }
    let follows_restart: bool = events[..at]
        .iter()
        .rev()
        .take_while(|earlier| !is_trigger(&earlier.details) && elapsed_ms(earlier, record) < REACTION_MS)
        .any(|earlier| matches!(earlier.details, Event::DaemonStarted { .. }));
    let mut since_start = events[..at]
        .iter()
        .rev()
        .filter(|earlier| earlier.resource == record.resource)
        .take_while(|earlier| !is_start(&earlier.details));
    follows_restart && since_start.any(|earlier| earlier.details == record.details)
}

/// Whether a resource's event at `next` is no consequence of its previous one, although no trigger lies between them.
fn begins_change(events: &[EventRecord], previous: usize, next: usize, is_running: bool) -> bool {
    let (before, record): (&EventRecord, &EventRecord) = (&events[previous], &events[next]);
    let pause_ms: f64 = elapsed_ms(before, record);
    let is_settled: bool =
        is_start(&before.details) || matches!(&before.details, Event::Done { action } if action == "promote");
    let is_stop: bool = matches!(&record.details, Event::Ordered { action, .. } if matches!(action.as_str(), "stop" | "demote" | "migrate_to"));
    let is_disturbance: bool = is_stop || is_failure(&record.details);
    let is_nowhere: bool = matches!(record.details, Event::ResourceNowhere { .. });
    let ends_service: bool = is_settled && (is_disturbance || is_nowhere);
    // The change of a clone can end with the stop of one instance, while the others run on.
    let is_of_other_instance: bool = before.details == Event::ResourceStopped
        && (is_disturbance && before.node != record.node || is_nowhere && is_running);
    let has_new_scores = || score_changes(events, previous + 1, next).next().is_some();
    // An instance can start at once, and be promoted only when a node that was lost earlier has been fenced.
    let has_awaited_fencing =
        || is_settled && events[previous..next].iter().any(|between| between.details == Event::Fenced);
    ends_service
        || pause_ms > PAUSE_MS
        || pause_ms > REPORT_DELAY_MS && (is_of_other_instance || has_new_scores() || has_awaited_fencing())
}

fn explain(events: &[EventRecord], episode: &Episode, own: &str) -> Change {
    let (first, last) = (episode.events[0], episode.events[episode.events.len() - 1]);
    let mut steps = episode.events.clone();
    let cause = if is_failure(&events[first].details) {
        Some(first)
    } else if let Some(at) = cut_off_holder(events, episode) {
        Some(at)
    } else if let Some((at, reason)) = failed_track(events, episode) {
        steps.push(at);
        let cause = (format!("{}; {reason}", events[at].message()), CauseKind::Event);
        return Change::new(
            (events, own),
            steps,
            (events[last].message().to_string(), Outcome::of(&events[last])),
            cause,
        );
    } else if let Some((install, node)) = lost_node(events, episode) {
        let evidence = evidence(events, install, node).unwrap_or(install);
        steps.extend(takeover_steps(events, (evidence, install, last), node));
        Some(evidence)
    } else if is_of_shutdown(&events[first]) {
        trigger(events, episode)
    } else {
        // One cause can lead to several moves in a row, as the nodes' checks report one by one.
        let widened = || Episode {
            events: episode.events.clone(),
            holders: Vec::new(),
            after: (0..episode.after)
                .rfind(|at| elapsed_ms(&events[*at], &events[first]) > REACTION_MS)
                .map_or(0, |at| at + 1),
        };
        let first_node: Option<&String> = episode.events.iter().find_map(|at| events[*at].node.as_ref());
        nearest_cause(events, episode)
            .or_else(|| later_shutdowns(events, episode).find(|at| events[*at].node.as_ref() == first_node))
            .or_else(|| nearest_cause(events, &widened()))
            .or_else(|| recent_fencing(events, episode))
            // The resources of a node that shuts down can displace others.
            .or_else(|| later_shutdowns(events, episode).next())
            .or_else(|| recent_graceful_restart(events, episode))
    };
    steps.extend(cause);
    let cause = match (cause, &events[first].details) {
        (Some(at), _) => cause_of(events, at, own),
        (None, Event::Ordered { reason, .. } | Event::ResourceNowhere { reason }) => {
            (reason.clone(), CauseKind::Inferred)
        }
        (None, _) => ("no cause was recorded".to_owned(), CauseKind::Unrecorded),
    };
    // The stop after a failed start only cleans up.
    let since_start =
        episode.events.iter().rev().map(|at| &events[*at]).take_while(|it| !is_start(&it.details));
    let mut failed_starts = since_start.filter(
        |it| matches!(&it.details, Event::ResourceFailed { action: Some(action), .. } if action == "start"),
    );
    let end: &EventRecord = failed_starts.next().unwrap_or(&events[last]);
    let summary: String = match (&end.details, &end.resource) {
        (Event::ResourceNowhere { .. }, Some(name)) if !has_quorum(&events[..last]) => {
            format!("{own} has no quorum, and cannot know whether {name} runs elsewhere")
        }
        (Event::ResourceNowhere { .. }, Some(name))
            if let Some(holder) =
                episode.holders.iter().find(|holder| awaits_fencing(&events[last..], holder)) =>
        {
            format!("{name} may still run on {holder}, which is not fenced; no other node can run it")
        }
        _ => end.message().to_string(),
    };
    Change::new((events, own), steps, (summary, Outcome::of(end)), cause)
}

/// Whether the fencing of a node is due in these events, and neither succeeds nor is ended by the node's return.
fn awaits_fencing(events: &[EventRecord], node: &str) -> bool {
    let is_end = |record: &EventRecord| match &record.details {
        Event::Fenced => record.node.as_deref() == Some(node),
        Event::Install { joined, .. } => joined.iter().any(|name| name == node),
        _ => false,
    };
    // The survivor of a pair has no lease while it waits for its turn to fence.
    let lease = events.iter().rfind(|record| matches!(record.details, Event::LeaseLost | Event::LeaseGained));
    let awaits_turn: bool = lease.is_some_and(|record| record.details == Event::LeaseLost);
    (awaits_turn || events.iter().any(|record| dispatches_fencing(record, node)))
        && !events.iter().any(is_end)
}

fn nearest_cause(events: &[EventRecord], episode: &Episode) -> Option<usize> {
    let trigger: Option<usize> = trigger(events, episode);
    let is_nearer = |at: &usize| {
        trigger.is_none_or(|trigger| elapsed_ms(&events[trigger], &events[*at]) > REPORT_DELAY_MS)
    };
    // After a command, a check may fail because an earlier member of the group has stopped. `failed_track` has found no reason that names it.
    let first: &EventRecord = &events[episode.events[0]];
    let follows_command: bool = is_of_command(first)
        && trigger.is_none_or(|at| matches!(events[at].details, Event::ConfigChanged { .. }));
    let is_consequence =
        |at: &usize| follows_command && ScriptEvent::of(&events[*at]) == Some(ScriptEvent::TrackFailed);
    score_changes(events, episode.after, episode.events[0])
        .filter(|at| !is_consequence(at))
        .find(is_nearer)
        .or(trigger)
}

/// Whether an action is for a move, a ban, a drill, a standby or a stop that was asked for.
fn is_of_command(record: &EventRecord) -> bool {
    match motive_of(record) {
        Some(ActionMotive::Location(name)) => {
            [MOVE, BAN, "cli-", "drill"].iter().any(|prefix| name.starts_with(prefix))
        }
        motive => matches!(motive, Some(ActionMotive::Standby | ActionMotive::Stopped)),
    }
}

/// The results of checks and the clean-ups, from `after` on, to which the event at `reaction` can be the response.
fn score_changes(events: &[EventRecord], after: usize, reaction: usize) -> impl Iterator<Item = usize> {
    let is_near = move |at: &usize| elapsed_ms(&events[*at], &events[reaction]).abs() < REPORT_DELAY_MS;
    let near =
        (after..reaction).rev().take_while(is_near).chain((reaction..events.len()).take_while(is_near));
    near.filter(move |at| match ScriptEvent::of(&events[*at]) {
        Some(
            ScriptEvent::TrackFailed
            | ScriptEvent::TrackPassed
            | ScriptEvent::PingFailed
            | ScriptEvent::PingPassed,
        ) => true,
        Some(ScriptEvent::Cleanup) => *at < reaction,
        _ => false,
    })
}

/// The failure of the track that the first action names, with that action's reason. The two reports travel separately.
fn failed_track<'e>(events: &'e [EventRecord], episode: &Episode) -> Option<(usize, &'e str)> {
    let first = &events[episode.events[0]];
    let is_near = |at: &usize| elapsed_ms(first, &events[*at]).abs() < REACTION_MS;
    let failures = (episode.after..events.len()).filter(|at| {
        matches!(ScriptEvent::of(&events[*at]), Some(ScriptEvent::TrackFailed | ScriptEvent::PingFailed))
    });
    failures.filter(|at| events[*at].node == first.node).filter(is_near).find_map(|at| {
        let motive = ActionMotive::Check(check_of(&events[at])?.to_owned());
        episode.events.iter().find_map(|step| match &events[*step].details {
            Event::Ordered { reason, .. } if motive_of(&events[*step]).as_ref() == Some(&motive) => {
                Some((at, reason.as_str()))
            }
            _ => None,
        })
    })
}

/// The loss of the client network that set the change off. A database follows its floating IP only after the grace period.
fn cut_off_holder(events: &[EventRecord], episode: &Episode) -> Option<usize> {
    let first = &events[episode.events[0]];
    let lost = (episode.after..episode.events[0])
        .rfind(|at| {
            matches!(
                events[*at].details,
                Event::ClientNetworkLost { .. } | Event::ClientNetworkRestored { .. }
            )
        })
        .filter(|at| matches!(events[*at].details, Event::ClientNetworkLost { .. }))?;
    let is_left = match &first.details {
        Event::Ordered { action, .. } => {
            matches!(action.as_str(), "stop" | "demote") && first.node == events[lost].node
        }
        // An `[[address]]` has events only on the nodes that it moves between.
        _ => first.address.is_some() && elapsed_ms(&events[lost], first) < REACTION_MS,
    };
    let is_overtaken =
        |later: &EventRecord| matches!(later.details, Event::ConfigChanged { .. } | Event::DaemonStopping);
    (is_left && !events[lost..episode.events[0]].iter().any(is_overtaken)).then_some(lost)
}

/// The loss of a node that set the change off, with the index of the membership without it.
fn lost_node<'e>(events: &'e [EventRecord], episode: &Episode) -> Option<(usize, &'e str)> {
    let first = episode.events[0];
    let mut returned: Vec<&String> = Vec::new();
    let (mut is_latest, mut is_fenced) = (true, false);
    let mut has_regained_quorum: bool = false;
    // A start on the supposed holder shows that this node has missed the stop, as in a stall. No other node's loss explains it.
    let starts_on_holder: bool = matches!(&events[first].details, Event::Ordered { action, .. } if action == "start")
        && events[first].node.as_ref().is_some_and(|node| episode.holders.contains(node));
    for at in (episode.after..first).rev() {
        match &events[at].details {
            Event::Install { joined, left, .. } => {
                // The grace period and fencing may take long, but only a holder's loss makes a resource wait for them.
                let is_recent = is_latest && elapsed_ms(&events[at], &events[first]) < REACTION_MS;
                let mut absent = left.iter().filter(|node| !returned.contains(node));
                let holder = absent.clone().find(|node| episode.holders.contains(node));
                if let Some(node) =
                    holder.or_else(|| absent.next().filter(|_| is_recent && !starts_on_holder))
                {
                    // A node that shuts down stops its resources first, so their start has only waited for quorum.
                    let has_shut_down: bool = evidence(events, at, node).is_some_and(|found| {
                        matches!(events[found].details, Event::PeerLeaving | Event::PeerLeft)
                    });
                    return (!(has_shut_down && has_regained_quorum)).then_some((at, node));
                }
                returned.extend(joined);
            }
            Event::DaemonStarted { graceful: false, .. } => return None,
            Event::Fenced => is_fenced = true,
            Event::QuorumGained { .. } => has_regained_quorum = true,
            // A clone's instance on a lost node is never stopped, so that node would be blamed for every later change.
            Event::ConfigChanged { .. }
                if !is_fenced && elapsed_ms(&events[at], &events[first]) < REACTION_MS && is_latest =>
            {
                return None;
            }
            _ => {}
        }
        is_latest &=
            !is_trigger(&events[at].details) || matches!(events[at].details, Event::QuorumLost { .. });
    }
    // The log may begin after the resource was started. Then only a fencing right before the change names the holder.
    let lost: usize = recent_fencing(events, episode)?;
    let node = events[lost].node.as_deref()?;
    let has_left = |at: &usize| matches!(&events[*at].details, Event::Install { left, .. } if left.iter().any(|it| it == node));
    Some(((episode.after..lost).rev().find(has_left)?, node))
}

/// The fencing that a change has waited for. The node may have been lost before this daemon started.
fn recent_fencing(events: &[EventRecord], episode: &Episode) -> Option<usize> {
    let first: usize = episode.events[0];
    (episode.after..first).rev().take_while(|at| !is_trigger(&events[*at].details)).find(|at| {
        events[*at].details == Event::Fenced && elapsed_ms(&events[*at], &events[first]) < REACTION_MS
    })
}

/// The graceful restart right before a change. Its probes find a resource that has ended while nothing monitored it.
fn recent_graceful_restart(events: &[EventRecord], episode: &Episode) -> Option<usize> {
    let first: usize = episode.events[0];
    (episode.after..first).rev().take_while(|at| elapsed_ms(&events[*at], &events[first]) < REACTION_MS).find(
        |at| {
            matches!(
                events[*at].details,
                Event::PeerHandoverDone | Event::DaemonStarted { graceful: true, .. }
            )
        },
    )
}

/// Whether an action is for a node's shutdown.
///
/// A peer's shutdown becomes an event only after its resources have moved. The other events are the same as for a standby that is followed
/// by a shutdown, so the log has no other evidence.
fn is_of_shutdown(record: &EventRecord) -> bool {
    motive_of(record) == Some(ActionMotive::Shutdown)
}

/// The shutdowns that can have caused a change. A node's peers learn of one only after its resources have stopped.
fn later_shutdowns(events: &[EventRecord], episode: &Episode) -> impl Iterator<Item = usize> {
    let last: &EventRecord = &events[episode.events[episode.events.len() - 1]];
    (episode.events[0]..events.len())
        .take_while(|at| elapsed_ms(last, &events[*at]) < REACTION_MS)
        .filter(|at| matches!(events[*at].details, Event::PeerLeaving | Event::PeerLeft))
}

/// The latest event right before the change that can have caused it.
fn trigger(events: &[EventRecord], episode: &Episode) -> Option<usize> {
    let first = &events[episode.events[0]];
    let is_of_daemon =
        |at: &usize| matches!(events[*at].details, Event::DaemonStopping | Event::DaemonStarted { .. });
    let last_of_daemon = (episode.after..episode.events[0]).rev().find(is_of_daemon);
    let own_shutdown = last_of_daemon.filter(|at| events[*at].details == Event::DaemonStopping);
    if let Event::Ordered { .. } = &first.details {
        let is_on_stopping_node = own_shutdown.is_some_and(|at| events[at].node == first.node);
        if is_on_stopping_node || is_of_shutdown(first) {
            return own_shutdown;
        }
    }
    let recent = (episode.after..episode.events[0])
        .rev()
        .take_while(|at| elapsed_ms(&events[*at], first) < REACTION_MS);
    let mut recent = recent.filter(|at| is_trigger(&events[*at].details) || is_failure(&events[*at].details));
    // A resource stops when the grace period after the loss of quorum is over.
    let without_quorum = || {
        let is_of_quorum =
            |at: &usize| matches!(events[*at].details, Event::QuorumLost { .. } | Event::QuorumGained { .. });
        let at = (episode.after..episode.events[0]).rev().find(is_of_quorum)?;
        matches!(events[at].details, Event::QuorumLost { .. }).then_some(at)
    };
    recent.find(|at| !is_missed_change(events, *at)).or_else(without_quorum)
}

/// Whether an event is a change of the configuration that was made while this node had no quorum.
fn is_missed_change(events: &[EventRecord], at: usize) -> bool {
    let mut just_before =
        events[..at].iter().rev().take_while(|record| elapsed_ms(record, &events[at]) < CATCH_UP_MS);
    matches!(events[at].details, Event::ConfigChanged { .. })
        && just_before.any(|record| matches!(record.details, Event::QuorumGained { .. }))
}
