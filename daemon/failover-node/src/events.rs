//! Turns the reports of a node's machines into event records. The caller adds `told_ns`, the sequence number and the wall time.

use std::collections::BTreeMap;

use ringbeat_cluster::detector::LinkTimes;
use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::quorum::{Takeover, Verdict};
use ringbeat_cluster::state::Change;
use ringbeat_cluster::told::{Told, ToldKind, UpCause};
use ringbeat_common::view::View;
use ringbeat_control::{
    ActionMotive, Event, EventRecord, Evidence, LinkUpCause, ScriptEvent, SilenceMark, ViewReport,
    incarnation_text,
};
use ringbeat_core::failover::{self, Key};
use ringbeat_core::node::supervisor::ViewEvent;
use ringbeat_policy::Motive;
use ringbeat_policy::desired::{Desired, Notes, OperationPhase, StoredOperation};

use crate::scripts::ScriptNotice;

/// The first configuration that a daemon sees counts as a change if it is younger than this, in ms. An older one is only loaded.
const FRESH_MS: u64 = 2000;

/// The names of the nodes in events, by slot.
#[derive(Clone, Debug, Default)]
pub struct EventNames(pub BTreeMap<u8, String>);

impl EventNames {
    /// The name of a slot.
    pub fn name_of(&self, slot: u8) -> String {
        self.0.get(&slot).cloned().unwrap_or_else(|| format!("#{}", u32::from(slot) + 1))
    }

    /// The names of a set of slots.
    pub fn names_of(&self, slots: u64) -> Vec<String> {
        bits(slots).map(|slot| self.name_of(slot)).collect()
    }

    /// A view with its nodes' names.
    pub fn view_report(&self, view: &View) -> ViewReport {
        ViewReport {
            epoch: view.epoch,
            proposer: self.name_of(view.proposer()),
            members: self.names_of(view.members),
            config: view.config(),
        }
    }

    /// A record about the node in `slot`.
    pub fn record(&self, slot: Option<u8>, details: Event, stamp_ns: u64) -> EventRecord {
        EventRecord {
            node: slot.map(|slot| self.name_of(slot)),
            node_id: slot.map(|slot| slot + 1),
            stamp_ns,
            details,
            ..EventRecord::default()
        }
    }

    /// The record of a check, a script or a trial.
    pub fn of_script(
        &self,
        ScriptNotice { event, slot, resource, check, text }: ScriptNotice,
        stamp_ns: u64,
    ) -> EventRecord {
        EventRecord {
            kind: event.kind().name.to_owned(),
            resource,
            check,
            text: Some(text),
            ..self.record(Some(slot), Event::Unknown, stamp_ns)
        }
    }

    /// None for the reports that are only logged.
    pub fn of_failover(
        &self,
        told: failover::Told,
        exit_code: Option<i32>,
        stamp_ns: u64,
    ) -> Option<EventRecord> {
        let node = |slot: Option<u8>| slot.map(|slot| self.name_of(slot));
        let (slot, key, event): (u8, Option<Key>, Event) = match told {
            failover::Told::Coordinates { .. } | failover::Told::Planned { .. } => return None,
            failover::Told::Cleaned { resource, slot } => {
                let text: String = format!(
                    "the failures of {} on {} were cleaned up",
                    resource.as_deref().unwrap_or("all resources"),
                    node(slot).as_deref().unwrap_or("all nodes")
                );
                return Some(EventRecord {
                    kind: ScriptEvent::Cleanup.kind().name.to_owned(),
                    resource,
                    text: Some(text),
                    ..self.record(slot, Event::Unknown, stamp_ns)
                });
            }
            failover::Told::Nowhere { resource, reason } => {
                return Some(EventRecord {
                    resource: Some(resource),
                    ..self.record(None, Event::ResourceNowhere { reason }, stamp_ns)
                });
            }
            failover::Told::Ordered { slot, task, key, target, reason, motive } => {
                let motive: Option<ActionMotive> = motive.map(action_motive);
                (slot, key, Event::Ordered { action: task.to_string(), target: node(target), reason, motive })
            }
            failover::Told::Started { slot, key, from } => {
                (slot, Some(key), Event::ResourceStarted { from: node(from) })
            }
            failover::Told::Stopped { slot, key } => (slot, Some(key), Event::ResourceStopped),
            failover::Told::Done { slot, task, key } => {
                (slot, Some(key), Event::Done { action: task.to_string() })
            }
            failover::Told::Failed { slot, key, task, reason } => {
                let action = task.map(|task| task.to_string());
                (slot, Some(key), Event::ResourceFailed { action, reason, exit_code })
            }
            failover::Told::Fenced { slot, is_dead: true, .. } => (slot, None, Event::Fenced),
            failover::Told::Fenced { slot, reason, .. } => (slot, None, Event::FencingFailed { reason }),
        };

        Some(EventRecord {
            resource: key.as_ref().map(Key::name),
            ..self.record(Some(slot), event, stamp_ns)
        })
    }

    /// The record of a report by the failure detector or the handshake.
    pub fn of_detector(&self, told: &Told, links: &[LinkTimes]) -> EventRecord {
        EventRecord {
            link: told.link,
            incarnation: incarnation_text(told.incarnation),
            evidence: Evidence {
                heard_ns: told.evidence.heard_ns,
                unanswered_ns: told.evidence.unanswered_ns,
                credit_ns: told.evidence.credit_ns,
                daemon_age_us: told.evidence.daemon_age_us,
                by_timer: told.evidence.by_timer,
            },
            ..self.record(told.slot, Self::details(told, links), told.stamp_ns)
        }
    }

    /// The event for a change of the view, its quorum, its lease or its ring.
    pub fn view_event(&self, event: ViewEvent, view: &View) -> Event {
        match event {
            ViewEvent::Announced(wait_ns) => Event::Announce { grant_wait_us: wait_ns / 1000 },
            ViewEvent::Installed(before) => Event::Install {
                members: self.names_of(view.members),
                joined: self.names_of(view.members & !before),
                left: self.names_of(before & !view.members),
            },
            ViewEvent::Quorum(verdict @ Verdict { quorate, votes, expected, needed, .. }) => {
                let (rule, needs_fencing) = (verdict.why.to_string(), verdict.takeover() == Takeover::Fenced);
                if quorate {
                    Event::QuorumGained { rule, votes, expected, needed, needs_fencing }
                } else {
                    Event::QuorumLost { rule, votes, expected, needed }
                }
            }
            ViewEvent::LeaseGained => Event::LeaseGained,
            ViewEvent::LeaseLost => Event::LeaseLost,
            ViewEvent::RingFormed => Event::RingFormed,
            ViewEvent::RingLost => Event::RingLost,
        }
    }

    fn details(told: &Told, links: &[LinkTimes]) -> Event {
        let incarnation = |number| incarnation_text(number).unwrap_or_else(|| "none".to_owned());
        match told.kind {
            ToldKind::LinkLate => Event::LinkLate,
            ToldKind::LinkDown => Event::LinkDown,
            ToldKind::LinkUp { cause: UpCause::First } => Event::LinkUp { cause: LinkUpCause::First },
            ToldKind::LinkUp { cause: UpCause::Recovered } => Event::LinkUp { cause: LinkUpCause::Recovered },
            ToldKind::LinkUp { cause: UpCause::Damped } => Event::LinkUp { cause: LinkUpCause::Damped },
            ToldKind::PeerUp => Event::PeerUp,
            ToldKind::PeerDown => {
                Event::PeerDown { missed: missed_heartbeats(told, links), links: links.len() as u8 }
            }
            ToldKind::PeerGone => Event::PeerGone,
            ToldKind::PeerStalled => Event::PeerStalled,
            ToldKind::PeerFailed => Event::PeerFailed,
            ToldKind::PeerRunning { was_failed } => Event::PeerRunning { was_failed },
            ToldKind::PeerLeaving => Event::PeerLeaving,
            ToldKind::PeerLeft => Event::PeerLeft,
            ToldKind::PeerHandover => Event::PeerHandover,
            ToldKind::PeerHandoverDone => Event::PeerHandoverDone,
            ToldKind::PeerRestarted { previous } => Event::PeerRestarted { previous: incarnation(previous) },
            ToldKind::OwnLinkDown => Event::OwnLinkDown,
            ToldKind::OwnLinkUp => Event::OwnLinkUp,
            ToldKind::Alone => Event::Alone,
            ToldKind::NotAlone => Event::NotAlone,
            ToldKind::IncarnationRolledBack { previous } => {
                Event::IncarnationRolledBack { previous: incarnation(previous) }
            }
            ToldKind::DuplicatePeer { superseded } => {
                Event::DuplicatePeer { superseded: incarnation(superseded) }
            }
            ToldKind::ConfigDiffers { theirs } => {
                Event::ConfigDiffers { version: theirs & u64::from(u32::MAX), digest: (theirs >> 32) as u32 }
            }
        }
    }
}

/// Heartbeat intervals since the peer was last heard on the link that failed last; 0 if that is not known.
fn missed_heartbeats(told: &Told, links: &[LinkTimes]) -> u32 {
    match links.iter().find(|times| Some(times.link) == told.link) {
        Some(times) if told.evidence.heard_ns != 0 => {
            let silent_ns: u64 = told.stamp_ns.saturating_sub(told.evidence.heard_ns);
            u32::try_from(silent_ns.checked_div(times.interval_ns).unwrap_or(0)).unwrap_or(u32::MAX)
        }
        _ => 0,
    }
}

/// The event for a committed configuration. Notes count only where an operation holds or releases resources.
pub fn config_change(
    before: Option<&Desired>,
    after: &Desired,
    change: &Change,
    version: String,
    wall_ms: u64,
) -> Option<Event> {
    let is_changed: bool = match before {
        Some(before) => !before.wants_the_same(after),
        None => after.notes == Notes::default() && wall_ms.abs_diff(change.time_ms) < FRESH_MS,
    };
    is_changed.then(|| Event::ConfigChanged {
        version,
        author: change.author.clone(),
        reason: change.reason.clone(),
        silence: before.and_then(|before| silence_mark(before, after)),
    })
}

fn silence_mark(before: &Desired, after: &Desired) -> Option<SilenceMark> {
    let is_new = |it: &&StoredOperation| {
        before.notes.operations.iter().all(|old| (old.id, old.phase) != (it.id, it.phase))
    };
    let mut changed = after.notes.operations.iter().filter(|it| it.is_silence()).filter(is_new);
    let begin =
        changed.clone().find(|it| it.is_silencing()).and_then(|it| it.node.clone()).map(SilenceMark::Begin);
    begin.or_else(|| changed.any(|it| it.phase != OperationPhase::Requested).then_some(SilenceMark::End))
}

fn action_motive(motive: Motive) -> ActionMotive {
    match motive {
        Motive::Shutdown => ActionMotive::Shutdown,
        Motive::Standby => ActionMotive::Standby,
        Motive::Stopped => ActionMotive::Stopped,
        Motive::Location(name) => ActionMotive::Location(name),
        Motive::Check(name) => ActionMotive::Check(name),
        Motive::Other => ActionMotive::Other,
    }
}
