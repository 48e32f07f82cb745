//! The supervisor's news of pauses, in the types of the control socket.

use ringbeat_control::{Event, PauseReport, PauseWaitReport};
use ringbeat_core::node::supervisor::{FailoverWait, PauseOutput, Supervisor};

/// For the daemon's status; none unless the profile is `guest`.
pub fn report(supervisor: &Supervisor, name_of: impl Fn(u8) -> String) -> Option<PauseWaitReport> {
    let wait: FailoverWait = supervisor.failover_wait()?;
    Some(PauseWaitReport {
        wait_ms: wait.wait_ms,
        pause: pause_of(wait, name_of),
        is_set_by_pause: wait.is_set_by_pause(),
        extra_grace_ms: supervisor.extra_grace_ms(),
    })
}

/// The event for an output, with the slot of its node unless that is this one.
pub fn event(output: &PauseOutput, name_of: impl Fn(u8) -> String) -> Option<(Event, Option<u8>)> {
    match *output {
        PauseOutput::Resumed(ms) => Some((Event::NodePaused { ms }, None)),
        PauseOutput::Waiting { slot, wait } => {
            let pause: Option<PauseReport> = pause_of(wait, name_of).filter(|_| wait.is_set_by_pause());
            Some((Event::FailoverWaits { wait_ms: wait.wait_ms, pause }, Some(slot)))
        }
        PauseOutput::Store(_) => None,
    }
}

fn pause_of(wait: FailoverWait, name_of: impl Fn(u8) -> String) -> Option<PauseReport> {
    wait.pause.map(|pause| PauseReport {
        node: name_of(pause.slot),
        ms: pause.length_ms,
        time_s: pause.time_s,
    })
}
