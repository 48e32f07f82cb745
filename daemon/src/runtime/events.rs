//! Turns what the machines report into events, with the names of the nodes.

use std::collections::BTreeMap;

use ringbeat_adapters::scripts::ScriptNotice;
use ringbeat_common::view::View;
use ringbeat_config::Config;
use ringbeat_control::{Event, EventRecord, Evidence, LinkUpCause, ViewReport, incarnation_text};
use ringbeat_core::failover::{self, Key};
use ringbeat_core::membership::choice::bits;
use ringbeat_core::node::supervisor::ViewEvent;
use ringbeat_core::quorum::{Takeover, Verdict};
use ringbeat_core::told::{Told, ToldKind, UpCause};

use crate::agreed::{digest_of, version_of};
use crate::frontend::journal::Journal;
use crate::plane::PlaneLink;
use crate::sys::clock::boot_ns;

/// A record without subjects, for something that happened at `stamp_ns`.
pub(super) fn record(details: Event, stamp_ns: u64) -> EventRecord {
    EventRecord { stamp_ns, told_ns: boot_ns(), details, ..EventRecord::default() }
}

/// The journal, and the names for its events.
pub(super) struct EventWriter {
    pub(super) journal: Journal,
    own: u8,
    names: BTreeMap<u8, String>,
    /// The keys that the last reload could not apply.
    needs_restart: Vec<String>,
}

impl EventWriter {
    /// `outgoing` has the names of nodes that are being removed.
    pub(super) fn new(journal: Journal, config: &Config, outgoing: Option<&Config>) -> Self {
        let mut writer =
            Self { journal, own: config.own().slot(), names: BTreeMap::new(), needs_restart: Vec::new() };
        outgoing.into_iter().chain([config]).for_each(|config| writer.learn_names(config));
        writer
    }

    pub(super) fn learn_names(&mut self, config: &Config) {
        self.names.extend(config.nodes().iter().map(|node| (node.slot(), node.name().to_owned())));
    }

    pub(super) fn tell_reload(&mut self, event: Event) {
        if let Event::Reloaded { needs_restart, .. } = &event {
            self.needs_restart.clone_from(needs_restart);
        }
        self.tell_own(event);
    }

    pub(super) fn restart_warning(&self) -> Option<String> {
        let keys = Some(self.needs_restart.join(", ")).filter(|keys| !keys.is_empty())?;
        Some(format!("restart ringbeatd to apply these changes of the node configuration: {keys}"))
    }

    /// The name of a slot.
    pub(super) fn name_of(&self, slot: u8) -> String {
        self.names.get(&slot).cloned().unwrap_or_else(|| format!("#{}", u32::from(slot) + 1))
    }

    pub(super) fn names_of(&self, slots: u64) -> Vec<String> {
        bits(slots).map(|slot| self.name_of(slot)).collect()
    }

    /// A view with its nodes' names.
    pub(super) fn view_report(&self, view: &View) -> ViewReport {
        let (proposer, members) = (self.name_of(view.proposer()), self.names_of(view.members));
        ViewReport { epoch: view.epoch, proposer, members, config: view.config() }
    }

    /// An event of this node under a view, perhaps about an address.
    pub(super) fn tell_view(&mut self, event: Event, view: &View, address: Option<String>, stamp_ns: u64) {
        let view = Some(self.view_report(view).to_string());
        self.journal.tell(EventRecord { view, address, ..self.own_record(event, stamp_ns) });
    }

    pub(super) fn view_event(&self, event: ViewEvent, view: &View) -> Event {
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

    pub(super) fn tell_script(&mut self, ScriptNotice { event, slot, resource, text }: ScriptNotice) {
        self.journal.tell(EventRecord {
            kind: event.kind().name.to_owned(),
            node: Some(self.name_of(slot)),
            node_id: Some(slot + 1),
            resource,
            text: Some(text),
            ..record(Event::Unknown, boot_ns())
        });
    }

    pub(super) fn tell_failover(&mut self, told: failover::Told, exit_code: Option<i32>) {
        let stamp_ns = boot_ns();
        let node = |slot: Option<u8>| slot.map(|slot| self.name_of(slot));
        let (slot, key, event) = match told {
            failover::Told::Coordinates { .. } => {
                tracing::info!("this node is the coordinator");
                return;
            }
            failover::Told::Planned { steps, remarks } => {
                tracing::info!(steps, ?remarks, "new transition planned");
                return;
            }
            failover::Told::Nowhere { resource, reason } => {
                let event = record(Event::ResourceNowhere { reason }, stamp_ns);
                return self.journal.tell(EventRecord { resource: Some(resource), ..event });
            }
            failover::Told::Ordered { slot, task, key, target, reason } => {
                (slot, key, Event::Ordered { action: task.to_string(), target: node(target), reason })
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
        let event = self.record_of(slot, event, stamp_ns);
        self.journal.tell(EventRecord { resource: key.as_ref().map(Key::name), ..event });
    }

    /// A record about the node in `slot`.
    pub(super) fn record_of(&self, slot: u8, details: Event, stamp_ns: u64) -> EventRecord {
        EventRecord { node: Some(self.name_of(slot)), node_id: Some(slot + 1), ..record(details, stamp_ns) }
    }

    /// A record about this node.
    pub(super) fn own_record(&self, details: Event, stamp_ns: u64) -> EventRecord {
        self.record_of(self.own, details, stamp_ns)
    }

    /// Records something that happens to this node now.
    pub(super) fn tell_own(&mut self, details: Event) {
        self.journal.tell(self.own_record(details, boot_ns()));
    }

    pub(super) fn tell(&mut self, told: &Told, links: &[PlaneLink]) {
        let details = Self::details(told, links);
        let mut event = match told.slot {
            Some(slot) => self.record_of(slot, details, told.stamp_ns),
            None => record(details, told.stamp_ns),
        };
        event.link = told.link;
        event.incarnation = incarnation_text(told.incarnation);
        event.evidence = Evidence {
            heard_ns: told.evidence.heard_ns,
            unanswered_ns: told.evidence.unanswered_ns,
            credit_ns: told.evidence.credit_ns,
            daemon_age_us: told.evidence.daemon_age_us,
            by_timer: told.evidence.by_timer,
        };
        self.journal.tell(event);
    }

    fn details(told: &Told, links: &[PlaneLink]) -> Event {
        let incarnation = |number| incarnation_text(number).unwrap_or_else(|| "none".to_owned());
        match told.kind {
            ToldKind::LinkLate => Event::LinkLate,
            ToldKind::LinkDown => Event::LinkDown,
            ToldKind::LinkUp { cause: UpCause::First } => Event::LinkUp { cause: LinkUpCause::First },
            ToldKind::LinkUp { cause: UpCause::Recovered } => Event::LinkUp { cause: LinkUpCause::Recovered },
            ToldKind::LinkUp { cause: UpCause::Damped } => Event::LinkUp { cause: LinkUpCause::Damped },
            ToldKind::PeerUp => Event::PeerUp,
            ToldKind::PeerDown => {
                Event::PeerDown { missed: Self::missed_heartbeats(told, links), links: links.len() as u8 }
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
                Event::ConfigDiffers { version: version_of(theirs), digest: digest_of(theirs) }
            }
        }
    }

    /// Heartbeat intervals since the peer was last heard on the link that failed last; 0 if that is not known.
    fn missed_heartbeats(told: &Told, links: &[PlaneLink]) -> u32 {
        let link = links.iter().find(|link| Some(link.id) == told.link);
        let silent_ns =
            told.stamp_ns.checked_sub(told.evidence.heard_ns).filter(|_| told.evidence.heard_ns != 0);
        let missed = link.zip(silent_ns).and_then(|(link, ns)| ns.checked_div(link.interval_ns));
        missed.map_or(0, |missed| u32::try_from(missed).unwrap_or(u32::MAX))
    }
}
