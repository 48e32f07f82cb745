//! What a driver has to note of starts, so that the next daemon can say [`Input::Left`](super::Input::Left).
//!
//! Deliberately not here: where notes are kept; and addresses, which end with their daemon or are handed over.

use ringbeat_policy::desired::Kind;
use ringbeat_policy::plan::Task;

use super::interface::Act;
use super::message::Ended;

/// What is to become of the note of a resource. It also goes once the resource [cannot run](super::Failover::may_run) here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StartNote {
    /// It stays as it is.
    Keep,
    /// It has the act's definition.
    Write {
        /// The resource was seen to run.
        is_finished: bool,
    },
    /// There is none any more.
    Forget,
}

impl StartNote {
    /// When an act has ended so; none: right before it begins.
    pub fn of(act: &Act, ended: Option<Ended>) -> Self {
        match (act.task, ended) {
            _ if act.resource.kind == Some(Kind::Address) => Self::Keep,
            (
                Task::Start | Task::Probe | Task::MigrateFrom | Task::Reload,
                Some(Ended::Well | Ended::Promoted),
            ) => Self::Write { is_finished: true },
            // The next daemon probes it, and needs the definition to stop it.
            (Task::MigrateFrom, None) => Self::Write { is_finished: true },
            // Its agent would refuse the stop, too, and the next daemon would not know that that is harmless.
            (Task::Start, Some(Ended::Refused)) => Self::Forget,
            (Task::Start, _) => Self::Write { is_finished: false },
            // From here on only a probe can tell where it is.
            (Task::MigrateTo, None) => Self::Forget,
            _ => Self::Keep,
        }
    }
}
