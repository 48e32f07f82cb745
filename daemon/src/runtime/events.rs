//! Turns what the detector and the handshake report into events.

use ringbeat_control::{Event, EventRecord, Evidence, LinkUpCause, incarnation_text};
use ringbeat_core::told::{Told, ToldKind, UpCause};

use super::Runtime;
use crate::agreed::{digest_of, version_of};
use crate::sys::clock::boot_ns;

/// A record without subjects, for something that happened at `stamp_ns`.
pub(super) fn record(details: Event, stamp_ns: u64) -> EventRecord {
    EventRecord { stamp_ns, told_ns: boot_ns(), details, ..EventRecord::default() }
}

impl Runtime {
    /// A record about the node in `slot`.
    pub(super) fn record_of(&self, slot: u8, details: Event, stamp_ns: u64) -> EventRecord {
        EventRecord { node: Some(self.name_of(slot)), node_id: Some(slot + 1), ..record(details, stamp_ns) }
    }

    /// A record about this node.
    pub(super) fn own_record(&self, details: Event, stamp_ns: u64) -> EventRecord {
        self.record_of(self.started.identity.slot, details, stamp_ns)
    }

    /// Records something that happens to this node now.
    pub(super) fn tell_own(&mut self, details: Event) {
        self.started.journal.tell(self.own_record(details, boot_ns()));
    }

    pub(super) fn tell(&mut self, told: &Told) {
        let details = self.details(told);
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
        self.started.journal.tell(event);
    }

    fn details(&self, told: &Told) -> Event {
        let incarnation = |number| incarnation_text(number).unwrap_or_else(|| "none".to_owned());
        match told.kind {
            ToldKind::LinkLate => Event::LinkLate,
            ToldKind::LinkDown => Event::LinkDown,
            ToldKind::LinkUp { cause: UpCause::First } => Event::LinkUp { cause: LinkUpCause::First },
            ToldKind::LinkUp { cause: UpCause::Recovered } => Event::LinkUp { cause: LinkUpCause::Recovered },
            ToldKind::LinkUp { cause: UpCause::Damped } => Event::LinkUp { cause: LinkUpCause::Damped },
            ToldKind::PeerUp => Event::PeerUp,
            ToldKind::PeerDown => Event::PeerDown {
                missed: self.missed_heartbeats(told),
                links: self.started.links.len() as u8,
            },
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
    fn missed_heartbeats(&self, told: &Told) -> u32 {
        let link = self.started.links.iter().find(|link| Some(link.id) == told.link);
        let silent_ns =
            told.stamp_ns.checked_sub(told.evidence.heard_ns).filter(|_| told.evidence.heard_ns != 0);
        let missed = link.zip(silent_ns).and_then(|(link, ns)| ns.checked_div(link.interval_ns));
        missed.map_or(0, |missed| u32::try_from(missed).unwrap_or(u32::MAX))
    }
}
