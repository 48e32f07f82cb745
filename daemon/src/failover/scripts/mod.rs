//! `[[track]]` and `[[notify]]` on this node: turns check results into attributes, and state changes into script runs.

mod runner;
mod state;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use ringbeat_core::failover::inspection::Finding;
use ringbeat_core::failover::{Input, Key};
use ringbeat_core::policy::desired::{
    Desired, Facts, Moment, NotifyScript, NotifyState, STATE_PLACEHOLDER, Track,
};
use ringbeat_core::policy::score::Score;
use ringbeat_mailbox::Sender;
use tokio::sync::watch;

use self::runner::{Batch, Job, script_of};
use self::state::Observation;
use super::looks::program_at;
use crate::messages::FailoverDoor;
use crate::sys::clock::{boot_ns, wall_ns};
use ringbeat_core::node::controller::Controller;

/// A holder counts as backup once it has not served for so long, in ns: a sole survivor regains quorum at once.
const OUTAGE_NS: u64 = 500_000_000;
/// A clean shutdown waits so long for notify scripts, in ns.
const STOP_WAIT_NS: u64 = 2_000_000_000;
/// Interval of polling for their end, in ns.
const STOP_POLL_NS: u64 = 10_000_000;
/// Starts the keys of notify states in the file for the next daemon. No attribute has such a name.
const SAVED_STATE: &str = "#notify ";

/// A check that the thread repeats.
struct RunningTrack {
    id: u64,
    track: Track,
    /// Dropping it ends the check.
    _cancel: watch::Sender<()>,
}

/// A resource or group that has notify scripts on this node.
struct Watched {
    members: Vec<Key>,
    /// The indexes of the location rules that can ban it.
    bans: Vec<usize>,
    scripts: Vec<NotifyScript>,
}

/// The last state for which the scripts of a resource were queued.
struct Notified {
    state: NotifyState,
    /// Cleared when another state follows, or when another node may have been master since.
    is_current: Arc<AtomicBool>,
    /// Each batch of these scripts that has not ended holds a clone.
    pending: Arc<()>,
}

impl Notified {
    fn new(state: NotifyState, pending: Arc<()>) -> Self {
        Self { state, is_current: Arc::new(AtomicBool::new(true)), pending }
    }

    fn is_current(&self) -> bool {
        self.is_current.load(Ordering::Acquire)
    }

    fn outdate(&self) {
        self.is_current.store(false, Ordering::Release);
    }

    fn is_idle(&self) -> bool {
        Arc::strong_count(&self.pending) == 1
    }
}

/// This node's checks and notify scripts.
pub(super) struct Scripts {
    door: FailoverDoor,
    thread: Option<Sender<Job>>,
    last_id: u64,
    tracks: BTreeMap<String, RunningTrack>,
    /// The configuration that `watched` was made from.
    desired: Arc<Desired>,
    watched: BTreeMap<String, Watched>,
    states: BTreeMap<String, Notified>,
    /// When this node will have been without quorum, or behind a shut gate, for long enough, in ns.
    backup_at_ns: Option<u64>,
    /// The node is released: the latest time at which the main loop is told, in ns.
    release_at_ns: Option<u64>,
}

impl Scripts {
    pub(super) fn new(door: FailoverDoor) -> Self {
        Self {
            door,
            thread: None,
            last_id: 0,
            tracks: BTreeMap::new(),
            desired: Arc::default(),
            watched: BTreeMap::new(),
            states: BTreeMap::new(),
            backup_at_ns: None,
            release_at_ns: None,
        }
    }

    /// To be called after each message of the ring, because a gate can shut and open again within one round.
    pub(super) fn follow(&mut self, controller: &Controller, now_ns: u64) {
        let machine = controller.machine();
        if !controller.view().is_some() {
            return;
        }
        self.backup_at_ns = (!machine.is_serving()).then(|| self.backup_at_ns.unwrap_or(now_ns + OUTAGE_NS));
        if !machine.is_serving() || machine.is_silent() || controller.is_availability_first() {
            for (name, notified) in self.states.iter().filter(|(_, it)| it.state == NotifyState::Master) {
                // A queued script could otherwise begin after that of the next holder.
                let is_late = !machine.is_serving() && !notified.is_idle();
                let has_rival = || self.watched.get(name).is_some_and(|it| it.has_rival(controller));
                if is_late || machine.is_silent() || controller.is_availability_first() && has_rival() {
                    notified.outdate();
                }
            }
        }
    }

    pub(super) fn is_idle(&self) -> bool {
        self.states.values().all(Notified::is_idle)
    }

    /// The node may exit once its scripts have ended.
    pub(super) fn release(&mut self) {
        self.release_at_ns.get_or_insert(boot_ns() + STOP_WAIT_NS);
    }

    pub(super) fn next_timeout(&self, now_ns: u64) -> Option<u64> {
        let backup = self.backup_at_ns.filter(|at_ns| *at_ns > now_ns && !self.watched.is_empty());
        self.release_at_ns.map(|_| now_ns + STOP_POLL_NS).or(backup)
    }

    pub(super) fn is_tracked(&self, attribute: &str) -> bool {
        self.tracks.contains_key(attribute)
    }

    /// The notify states, so that a graceful restart runs no script that has ended.
    pub(super) fn saved(&self) -> impl Iterator<Item = (String, String)> {
        let done = self.states.iter().filter(|(_, it)| it.is_idle() && it.is_current());
        done.map(|(name, it)| (format!("{SAVED_STATE}{name}"), it.state.word().to_owned()))
    }

    /// Takes an entry of [`Self::saved`]. False if it is none.
    pub(super) fn restore(&mut self, key: &str, value: &str) -> bool {
        let Some(name) = key.strip_prefix(SAVED_STATE) else { return false };
        let state = NotifyState::ALL.into_iter().find(|state| state.word() == value);
        self.states.extend(state.map(|state| (name.to_owned(), Notified::new(state, Arc::default()))));
        true
    }

    pub(super) fn configure(&mut self, desired: &Arc<Desired>, controller: &mut Controller) {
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

        let mut watched: BTreeMap<String, Watched> = BTreeMap::new();
        for script in desired.notify_scripts.iter().filter(|script| script.runs_on(&own)) {
            let entry = watched.entry(script.resource.clone());
            entry.or_insert_with_key(|name| Watched::new(name, desired)).scripts.push(script.clone());
        }
        self.states.retain(|name, _| watched.contains_key(name));
        self.desired = Arc::clone(desired);
        for (name, before) in std::mem::replace(&mut self.watched, watched) {
            self.queue(&name, |script| !before.scripts.contains(script));
        }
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

    /// To be called in each round: queues the scripts of states that have changed. Returns true once the node may exit.
    pub(super) fn notify(&mut self, controller: &Controller, now_ns: u64) -> bool {
        let changed = self.watched.iter().filter_map(|(name, watched)| {
            let (before, seen) = (self.states.get(name), self.observe(watched, controller, now_ns));
            let state = seen.next_state(before.map(|it| it.state))?;
            let is_due = |it: &Notified| {
                it.state != state || !it.is_current() && seen.is_serving && !watched.has_rival(controller)
            };
            before.is_none_or(is_due).then(|| (name.clone(), state))
        });
        for (resource, state) in changed.collect::<Vec<_>>() {
            tracing::info!(resource, state = state.word(), "running notify scripts");
            let before = self.states.remove(&resource).inspect(Notified::outdate);
            self.states.insert(
                resource.clone(),
                Notified::new(state, before.map(|it| it.pending).unwrap_or_default()),
            );
            self.queue(&resource, |_| true);
        }
        let is_idle = self.is_idle();
        self.release_at_ns.take_if(|at_ns| is_idle || now_ns >= *at_ns).is_some()
    }

    /// Queues some of a resource's scripts with its current state.
    fn queue(&mut self, resource: &str, is_wanted: impl Fn(&NotifyScript) -> bool) {
        let (Some(watched), Some(notified)) = (self.watched.get(resource), self.states.get(resource)) else {
            return;
        };
        let state = notified.state;
        let scripts = watched.scripts.iter().filter(|it| it.on.contains(&state) && is_wanted(it));
        let scripts = scripts.map(|it| {
            let words = it.command.iter().map(|word| word.replace(STATE_PLACEHOLDER, state.word()));
            script_of(&words.collect::<Vec<_>>(), &it.user, &it.group, it.timeout_ms)
        });
        let batch = Batch {
            scripts: scripts.collect(),
            is_master: (state == NotifyState::Master).then(|| Arc::clone(&notified.is_current)),
            pending: Arc::clone(&notified.pending),
        };
        if !batch.scripts.is_empty() {
            self.send_job(Job::Notify { resource: resource.to_owned(), batch });
        }
    }

    fn observe(&self, watched: &Watched, controller: &Controller, now_ns: u64) -> Observation {
        let (desired, attributes) = (&self.desired, controller.machine().attributes());
        let own = controller.names().get(&controller.own());
        let attribute = |name: &str| {
            let configured = desired.nodes.iter().find(|node| Some(&node.name) == own);
            let configured = || Some(configured?.attributes.get(name)?.to_string());
            if name == "#uname" { own.cloned() } else { attributes.get(name).cloned().or_else(configured) }
        };
        let facts = Facts { attribute: &attribute, now: Moment(wall_ns() / 1_000_000_000) };
        let mut bans = watched.bans.iter().map(|index| &desired.locations[*index]);
        let is_banned = bans.any(|ban| {
            ban.expires.is_none_or(|end| facts.now < end)
                && ban.rule.as_ref().is_some_and(|it| it.holds(&facts))
        });
        Observation {
            all_started: watched.members.iter().all(|key| controller.machine().is_started(key)),
            any_active: watched.members.iter().any(|key| controller.machine().may_run(key)),
            is_banned: is_banned
                || controller.machine().failed_starts().any(|key| watched.members.contains(key)),
            awaits_checks: self.tracks.keys().any(|name| !attributes.contains_key(name)),
            is_serving: controller.machine().is_serving(),
            is_cut_off: self.backup_at_ns.is_some_and(|at_ns| now_ns >= at_ns),
            is_leaving: controller.is_leaving(),
        }
    }
}

impl Watched {
    fn new(name: &String, desired: &Desired) -> Self {
        let members = desired.members_of(name);
        let group = desired.groups.iter().find(|group| group.members.contains(name));
        let is_about_it =
            |it: &String| it == name || members.contains(it) || group.is_some_and(|group| group.name == *it);
        let bans = desired.locations.iter().enumerate().filter(|(_, location)| {
            let score = location.rule.as_ref().and_then(|rule| rule.score.or(location.score));
            score == Some(Score::MINUS_INFINITY) && is_about_it(&location.resource)
        });
        Self {
            members: members.iter().map(|it| Key { resource: it.clone(), copy: None }).collect(),
            bans: bans.map(|(index, _)| index).collect(),
            scripts: Vec::new(),
        }
    }

    /// Whether another node runs it too, as after a partition in which both have served.
    fn has_rival(&self, controller: &Controller) -> bool {
        self.members.iter().any(|key| controller.machine().runs_elsewhere(key))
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
