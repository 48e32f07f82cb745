//! The thread that runs `[[track]]` checks and `[[notify]]` scripts. It exists only once there is one.

use std::io;
use std::time::Duration;

use ringbeat_agents::Script;
use ringbeat_core::policy::desired::Track;
use ringbeat_mailbox::{LOSSLESS, Sender, mailbox};
use tokio::sync::watch;
use tokio::task::{LocalSet, spawn_local};
use tokio::time::{Instant, sleep_until};

use crate::carrier;
use crate::messages::{FailoverDoor, FailoverMessage};

/// Work for the thread.
pub(super) enum Job {
    /// Repeats a check until the sender of `cancelled` is dropped. `value` is the attribute's present one.
    Track { id: u64, track: Track, value: Option<bool>, cancelled: watch::Receiver<()> },
    /// Runs a notify script.
    Notify { resource: String, script: Script },
}

pub(super) fn start(door: FailoverDoor) -> io::Result<Sender<Job>> {
    let (sender, mut jobs) = mailbox(LOSSLESS, None);
    let runtime =
        tokio::runtime::Builder::new_current_thread().enable_all().max_blocking_threads(2).build()?;
    let accept = async move {
        while let Some(job) = jobs.recv().await {
            match job {
                Job::Track { id, track, value, cancelled } => {
                    spawn_local(repeat(id, track, value, cancelled, door.clone()));
                }
                Job::Notify { resource, script } => {
                    spawn_local(notify(resource, script, door.clone()));
                }
            }
        }
    };
    let run = move || LocalSet::new().block_on(&runtime, accept);
    std::thread::Builder::new().name("ringbeat-scripts".to_owned()).spawn(run)?;
    Ok(sender)
}

async fn notify(resource: String, script: Script, door: FailoverDoor) {
    let path = script.path.clone();
    if let Err(error) = script.run().await {
        tracing::warn!(resource, path, "the notify script failed: {error}");
    }
    door.tell(FailoverMessage::ScriptEnded { resource });
}

async fn repeat(
    id: u64,
    track: Track,
    value: Option<bool>,
    mut cancelled: watch::Receiver<()>,
    door: FailoverDoor,
) {
    let mut counter = RiseFall { value, streak: 0 };
    loop {
        let next = Instant::now() + Duration::from_millis(track.interval_ms());
        // A running script is not interrupted, so that its timeout ends it and it is reaped.
        let result = check(&track).await;
        if let Some(is_up) = counter.count(result.is_ok(), &track) {
            door.tell(FailoverMessage::Tracked { id, is_up, reason: result.err().unwrap_or_default() });
        }
        tokio::select! {
            biased;
            _ = cancelled.changed() => return,
            () = sleep_until(next) => {}
        }
    }
}

async fn check(track: &Track) -> Result<(), String> {
    if let Some(interface) = &track.interface {
        return carrier::fault(interface).map_or(Ok(()), |fault| Err(format!("{interface}: {fault}")));
    }
    script_of(&track.command, &track.user, &track.group, track.timeout_ms()).run().await
}

pub(super) fn script_of(
    command: &[String],
    user: &Option<String>,
    group: &Option<String>,
    timeout_ms: u64,
) -> Script {
    Script {
        path: command.first().cloned().unwrap_or_default(),
        arguments: command.iter().skip(1).cloned().collect(),
        environment: Vec::new(),
        user: user.clone(),
        group: group.clone(),
        timeout: Duration::from_millis(timeout_ms),
    }
}

/// Counts consecutive results that contradict the attribute.
struct RiseFall {
    value: Option<bool>,
    streak: u32,
}

impl RiseFall {
    /// The attribute's new value, if this result changes it. The first result counts at once.
    fn count(&mut self, has_passed: bool, track: &Track) -> Option<bool> {
        self.streak = if self.value == Some(has_passed) { 0 } else { self.streak + 1 };
        let needed = if has_passed { track.rise } else { track.fall };
        (self.value.is_none() || self.streak >= needed).then(|| {
            (self.value, self.streak) = (Some(has_passed), 0);
            has_passed
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changes(value: Option<bool>, results: &str) -> String {
        let (mut counter, track) =
            (RiseFall { value, streak: 0 }, Track { rise: 2, fall: 3, ..Track::default() });
        let change =
            |result| counter.count(result == '+', &track).map_or('.', |up| if up { '1' } else { '0' });
        results.chars().map(change).collect()
    }

    #[test]
    fn only_consecutive_results_change_the_attribute() {
        assert_eq!(changes(None, "+--+---+-++"), "1.....0...1");
        assert_eq!(changes(None, "-++"), "0.1");
        assert_eq!(changes(Some(false), "+++"), ".1.");
    }
}
