//! The events of tracks, notify scripts and trials. [`Event`] cannot grow without breaking its users, so their records have
//! [`Event::Unknown`] as `details`, and the sentence as `text`.

use super::{Event, EventKind, Severity};
use crate::EventRecord;

/// A kind of event that [`Event`] has no variant for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum ScriptEvent {
    /// A `[[track]]` fails on a node.
    TrackFailed,
    /// It passes again.
    TrackPassed,
    /// A `[[notify]]` script succeeded.
    NotifyDone,
    /// It failed.
    NotifyFailed,
    /// In a trial, Ringbeat would have acted.
    TrialAction,
    /// In a trial, the other engine moved resources.
    TrialMove,
    /// A `[[reach]]` reaches no address from a node.
    PingFailed,
    /// It reaches one again, or was removed.
    PingPassed,
    /// Failures were cleaned up.
    Cleanup,
    /// A benchmark has silenced this node.
    Silenced,
}

impl ScriptEvent {
    const ALL: [Self; 10] = [
        Self::Cleanup,
        Self::TrackFailed,
        Self::TrackPassed,
        Self::PingFailed,
        Self::PingPassed,
        Self::NotifyDone,
        Self::NotifyFailed,
        Self::TrialAction,
        Self::TrialMove,
        Self::Silenced,
    ];

    /// The kind of a record, if it is one of these.
    pub fn of(record: &EventRecord) -> Option<Self> {
        Self::ALL.into_iter().find(|event| event.kind().name == record.kind)
    }

    /// Its description.
    pub const fn kind(self) -> EventKind {
        use Severity::{Info, Warning};
        let (name, severity, meaning, advice) = match self {
            Self::TrackFailed => {
                ("track_failed", Warning, "A `[[track]]` fails on a node.", "Run its command there.")
            }
            Self::TrackPassed => ("track_passed", Info, "It passes again.", ""),
            Self::PingFailed => (
                "ping_failed",
                Warning,
                "A `[[reach]]` reaches no address from a node.",
                "Check that node's network.",
            ),
            Self::PingPassed => ("ping_passed", Info, "It reaches one again, or was removed.", ""),
            Self::Cleanup => ("cleanup", Info, "Failures were cleaned up, by a command or for a retry.", ""),
            Self::NotifyDone => ("notify_done", Info, "A notify script on this node succeeded.", ""),
            Self::NotifyFailed => {
                ("notify_failed", Warning, "It failed, and is not retried.", "Fix it, and run it by hand.")
            }
            Self::TrialAction => ("trial_action", Info, "Outside a trial, Ringbeat would have acted.", ""),
            Self::Silenced => ("silenced", Info, "`bench crash` has silenced this node's kernel.", ""),
            Self::TrialMove => ("trial_move", Info, "The other engine moved resources.", ""),
        };
        EventKind { name, severity, meaning, advice, fields: &[] }
    }
}

impl EventKind {
    /// Those of [`Event`] and of [`ScriptEvent`].
    pub fn all() -> impl Iterator<Item = Self> {
        Event::KINDS.iter().copied().chain(ScriptEvent::ALL.map(ScriptEvent::kind))
    }
}

impl EventRecord {
    /// Its log level.
    pub fn severity(&self) -> Severity {
        ScriptEvent::of(self).map_or(self.details.severity(), |event| event.kind().severity)
    }
}
