//! `[[track]]` and `[[notify]]` on this node: turns check results into attributes, and runs the controller's notify scripts.

mod runner;

use std::collections::BTreeMap;

use ringbeat_core::failover::Input;
use ringbeat_core::failover::inspection::Finding;
use ringbeat_core::node::controller::Controller;
use ringbeat_core::policy::desired::{Desired, NotifyScript, NotifyState, STATE_PLACEHOLDER, Track};
use ringbeat_mailbox::Sender;
use tokio::sync::watch;

use self::runner::{Job, script_of};
use super::looks::program_at;
use crate::messages::{FailoverDoor, FailoverMessage};
use crate::sys::clock::boot_ns;

/// A check that the thread repeats.
struct RunningTrack {
    id: u64,
    track: Track,
    /// Dropping it ends the check.
    _cancel: watch::Sender<()>,
}

/// This node's checks and notify scripts.
pub(super) struct Scripts {
    door: FailoverDoor,
    thread: Option<Sender<Job>>,
    last_id: u64,
    tracks: BTreeMap<String, RunningTrack>,
}

impl Scripts {
    pub(super) fn new(door: FailoverDoor) -> Self {
        Self { door, thread: None, last_id: 0, tracks: BTreeMap::new() }
    }

    pub(super) fn is_tracked(&self, attribute: &str) -> bool {
        self.tracks.contains_key(attribute)
    }

    pub(super) fn configure(&mut self, desired: &Desired, controller: &mut Controller) {
        let own = controller.name(controller.own());
        if controller.is_witness() {
            return;
        }
        let mut before = std::mem::take(&mut self.tracks);
        for track in desired.tracks.iter().filter(|track| track.runs_on(&own)) {
            let running = before.remove(&track.name).filter(|running| running.track == *track);
            let running = running.unwrap_or_else(|| self.start_track(track, controller));
            self.tracks.insert(track.name.clone(), running);
        }
        before
            .into_keys()
            .for_each(|name| controller.handle(Input::Attribute { name, value: None }, boot_ns()));
    }

    /// An attribute keeps its value through a change of its check, and through a graceful restart.
    fn start_track(&mut self, track: &Track, controller: &mut Controller) -> RunningTrack {
        let mut value = controller.machine().attributes().get(&track.name).map(|value| value == "1");
        if value.is_none() && track.start_failed {
            value = Some(false);
            controller.handle(
                Input::Attribute { name: track.name.clone(), value: Some("0".to_owned()) },
                boot_ns(),
            );
        }
        self.last_id += 1;
        let (id, (cancel, cancelled)) = (self.last_id, watch::channel(()));
        self.send_job(Job::Track { id, track: track.clone(), value, cancelled });
        RunningTrack { id, track: track.clone(), _cancel: cancel }
    }

    fn send_job(&mut self, job: Job) {
        if self.thread.is_none() {
            let started = runner::start(self.door.clone());
            self.thread = started
                .inspect_err(|error| tracing::error!(%error, "cannot start the thread for scripts"))
                .ok();
        }
        if let Some(thread) = &self.thread {
            thread.send(job);
        }
    }

    /// A check has changed its attribute.
    pub(super) fn tracked(&mut self, id: u64, is_up: bool, reason: &str, controller: &mut Controller) {
        let Some(running) = self.tracks.values().find(|running| running.id == id) else { return };
        let name = running.track.name.clone();
        if is_up {
            tracing::info!(track = name, "the tracked check passes");
        } else {
            tracing::warn!(track = name, reason, "the tracked check fails");
        }
        controller.handle(Input::Attribute { name, value: Some(u8::from(is_up).to_string()) }, boot_ns());
    }

    /// Answers with [`FailoverMessage::ScriptEnded`].
    pub(super) fn notify(&mut self, state: NotifyState, script: NotifyScript) {
        let NotifyScript { resource, command, user, group, timeout_ms, .. } = script;
        let words: Vec<String> =
            command.iter().map(|word| word.replace(STATE_PLACEHOLDER, state.word())).collect();
        self.send_job(Job::Notify {
            resource: resource.clone(),
            script: script_of(&words, &user, &group, timeout_ms),
        });
        if self.thread.is_none() {
            self.door.tell(FailoverMessage::ScriptEnded { resource });
        }
    }
}

/// Warnings for the scripts that this node should run and does not have.
pub(super) fn missing_scripts(wanted: &Desired, own: &str) -> Vec<Finding> {
    let tracks = wanted.tracks.iter().filter(|it| it.runs_on(own));
    let tracks = tracks.map(|it| (&it.name, &it.command, "the tracked script"));
    let notify = wanted.notify_scripts.iter().filter(|it| it.runs_on(own));
    let notify = notify.map(|it| (&it.resource, &it.command, "the notify script"));
    let missing =
        tracks.chain(notify).filter_map(|(of, command, what)| program_at(of, command.first()?, what));
    let hint = "install it, or restrict the entry with `nodes`";
    missing.map(|finding| Finding { is_error: false, hint: hint.to_owned(), ..finding }).collect()
}
