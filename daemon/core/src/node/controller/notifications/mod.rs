//! `[[notify]]` on this node: what the scripts of each resource have been told, and which one runs next.

mod cable;
mod late;
mod queue;
mod state;

use core::net::IpAddr;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringbeat_policy::desired::{Desired, Facts, Kind, Moment, NotifyScript, NotifyState};
use ringbeat_policy::score::Score;
use ringbeat_policy::signal::{DrillScripts, SignalChange};

use self::cable::CableCheck;
use self::late::{MasterRuns, is_late_elsewhere};
use self::queue::Queue;
use self::state::Observation;
use super::addresses::place_of;
use crate::failover::{Failover, Key};
use crate::mutation::Mutation;
use crate::node::messages::ViewStatus;

/// A holder counts as backup once it has not served for so long, in ns: a sole survivor regains quorum at once.
const OUTAGE_NS: u64 = 500_000_000;
/// A clean shutdown waits so long for notify scripts, in ns.
const STOP_WAIT_NS: u64 = 2_000_000_000;

/// The present facts of this node.
pub(super) struct NodeFacts<'a> {
    pub(super) machine: &'a Failover,
    pub(super) is_leaving: bool,
    pub(super) now_ns: u64,
    pub(super) moment: Moment,
}

/// A resource or group that has notify scripts on this node.
struct Watched {
    members: Vec<Key>,
    /// The indexes of the location rules that can ban it.
    bans: Vec<usize>,
    scripts: Vec<NotifyScript>,
    /// The interface of a floating IP among the members is down.
    is_link_down: bool,
}

/// The last state for which the scripts of a resource were queued.
#[derive(Clone, Copy)]
struct Notified {
    state: NotifyState,
    /// Another node may have been master since.
    is_outdated: bool,
}

/// This node's notify scripts.
#[derive(Default)]
pub struct Notifications {
    mutation: Mutation,
    /// This node's name, and the configuration that `watched` was made from.
    node: String,
    desired: Arc<Desired>,
    watched: BTreeMap<String, Watched>,
    states: BTreeMap<String, Notified>,
    queues: BTreeMap<String, Queue>,
    /// The resources with a script that has failed since their last change of state.
    pub(super) failed: BTreeSet<String>,
    master_runs: MasterRuns,
    pub(super) cable: CableCheck,
    /// The last [`ViewStatus::gaps`].
    gaps: u32,
    /// When this node will have been without quorum, or behind a shut gate, for long enough, in ns.
    backup_at_ns: Option<u64>,
    /// The resources have left: the latest time at which the daemon may exit, in ns.
    release_at_ns: Option<u64>,
}

impl Notifications {
    pub(super) fn new(mutation: Mutation) -> Self {
        Self { mutation, ..Self::default() }
    }

    /// Whether the scripts of all configured resources have ended.
    pub fn is_idle(&self) -> bool {
        self.states.keys().all(|name| self.is_done(name))
    }

    /// The states that all scripts have seen, so that a graceful restart does not run them again.
    pub(super) fn saved(&self) -> impl Iterator<Item = (&str, NotifyState)> {
        let done = self.states.iter().filter(|(name, it)| self.is_done(name) && !it.is_outdated);
        done.map(|(name, it)| (name.as_str(), it.state))
    }

    pub(super) fn restore(&mut self, resource: String, state: NotifyState) {
        self.states.insert(resource, Notified { state, is_outdated: false });
    }

    fn is_done(&self, resource: &str) -> bool {
        self.queues.get(resource).is_none_or(Queue::is_idle)
    }

    /// New scripts get the current state.
    pub(super) fn configure(&mut self, desired: &Arc<Desired>, node: String) {
        let mut watched: BTreeMap<String, Watched> = BTreeMap::new();
        for script in desired.notify_scripts.iter().filter(|script| script.runs_on(&node)) {
            let entry = watched.entry(script.resource.clone());
            entry.or_insert_with_key(|name| Watched::new(name, desired)).scripts.push(script.clone());
        }
        self.states.retain(|name, _| watched.contains_key(name));
        (self.node, self.desired) = (node, Arc::clone(desired));
        for (name, before) in std::mem::replace(&mut self.watched, watched) {
            self.queue(&name, |script| !before.scripts.contains(script));
        }
    }

    /// A view begins.
    pub(super) fn enter(&mut self, ViewStatus { gaps, timeout_ns, .. }: ViewStatus) {
        self.master_runs.timeout_ns = timeout_ns;
        if std::mem::replace(&mut self.gaps, gaps) != gaps {
            self.states.values_mut().for_each(|it| it.is_outdated |= it.state == NotifyState::Master);
        }
    }

    /// To be called after each message of the ring, because a gate can shut and open again within one round.
    pub(super) fn follow(&mut self, machine: &Failover, is_availability_first: bool, now_ns: u64) {
        self.backup_at_ns =
            (!machine.member().is_serving()).then(|| self.backup_at_ns.unwrap_or(now_ns + OUTAGE_NS));
        self.master_runs.was_cut_off |= !machine.member().is_serving();
        if self.states.is_empty()
            || machine.member().is_serving() && !is_availability_first && !late::is_any(machine.member())
        {
            return;
        }
        for (name, notified) in self.states.iter_mut().filter(|(_, it)| it.state == NotifyState::Master) {
            let queue = self.queues.entry(name.clone()).or_default();
            // A queued script could otherwise begin after that of the next holder.
            let is_late = !machine.member().is_serving() && !queue.is_idle();
            let has_rival = || self.watched.get(name).is_some_and(|it| it.has_rival(machine));
            if is_late || machine.member().is_silent() || is_availability_first && has_rival() {
                notified.is_outdated = self.mutation != Mutation::MasterNotRepeated;
                queue.skip_master(name);
            }
            notified.is_outdated |= is_late_elsewhere(machine.member(), name);
        }
    }

    /// A master that loses its carrier goes straight to FAULT. A failed start or a track would ban it only after BACKUP.
    pub(super) fn check_interfaces(
        &mut self,
        machine: &Failover,
        mut is_up: impl FnMut(IpAddr, &str) -> bool,
    ) {
        for (name, watched) in &mut self.watched {
            let can_fault = match self.states.get(name).map(|it| it.state) {
                Some(NotifyState::Master) => {
                    !watched.members.iter().all(|key| machine.member().is_started(key))
                }
                state => state == Some(NotifyState::Fault),
            };
            let resources =
                watched.members.iter().filter_map(|key| machine.member().definition(&key.resource));
            let mut places =
                resources.filter(|it| it.0.kind == Some(Kind::Address)).flat_map(|it| place_of(&it.0));
            watched.is_link_down = can_fault && places.any(|(address, named)| !is_up(address.addr(), &named));
        }
    }

    /// See [`Controller::check_cables`](super::Controller::check_cables).
    pub(super) fn check_cables(
        &mut self,
        machine: &Failover,
        mut received: impl FnMut(IpAddr, &str) -> Option<u64>,
        now_ns: u64,
    ) {
        let count = |(name, watched): (&String, &Watched)| {
            let resources =
                watched.members.iter().filter_map(|key| machine.member().definition(&key.resource));
            let addresses = resources.filter(|(resource, _)| resource.kind == Some(Kind::Address));
            let places = addresses.flat_map(|(resource, _)| place_of(&resource));
            let counts = places.filter_map(|(address, interface)| received(address.addr(), &interface));
            Some((name.clone(), counts.reduce(u64::wrapping_add)?))
        };
        self.cable.count(|| self.watched.iter().filter_map(count).collect(), now_ns);
    }

    /// Queues the scripts of states that have changed.
    pub(super) fn update(&mut self, facts: &NodeFacts<'_>) {
        let changed = self.watched.iter().filter_map(|(name, watched)| {
            let (before, seen) = (self.states.get(name), self.observe(watched, facts));
            let state = seen.next_state(before.map(|it| it.state))?;
            let is_due = |it: &Notified| {
                it.state != state
                    || it.is_outdated
                        && seen.is_serving
                        && facts.machine.member().has_all_reports()
                        && !watched.has_rival(facts.machine)
                        && !is_late_elsewhere(facts.machine.member(), name)
            };
            before.is_none_or(is_due).then(|| (name.clone(), state))
        });
        for (resource, state) in changed.collect::<Vec<_>>() {
            if self.desired.migration.is_none() {
                tracing::info!(resource, state = state.word(), "running notify scripts");
            }
            self.queues.entry(resource.clone()).or_default().skip_master(&resource);
            self.failed.remove(&resource);
            self.restore(resource.clone(), state);
            self.queue(&resource, |_| true);
            let is_late =
                state == NotifyState::Master && is_late_elsewhere(facts.machine.member(), &resource);
            self.states.insert(resource, Notified { state, is_outdated: is_late });
        }
    }

    /// The signals that report a late run for MASTER.
    pub(super) fn late_runs(&mut self, machine: &Failover, now_ns: u64) -> Vec<SignalChange> {
        let is_held = |it: &Watched| {
            !it.has_rival(machine) && it.members.iter().all(|key| machine.member().is_started(key))
        };
        let changes = self.master_runs.changes(
            machine.member(),
            |name| self.watched.get(name).is_none_or(is_held),
            now_ns,
        );
        if self.mutation == Mutation::LateMasterUntold { Vec::new() } else { changes }
    }

    /// The scripts that may begin now.
    pub(super) fn start(&mut self) -> impl Iterator<Item = (NotifyState, NotifyScript)> {
        self.queues.retain(|_, queue| !queue.is_idle());
        let may_start = |(resource, queue): &(&String, &mut Queue)| {
            !(queue.is_master_next() && self.cable.is_in_doubt(resource))
        };
        self.queues.iter_mut().filter(may_start).filter_map(|(_, queue)| queue.start()).inspect(
            |(state, script)| {
                if *state == NotifyState::Master {
                    self.master_runs.begin(&script.resource);
                }
            },
        )
    }

    /// How the scripts for MASTER of these resources stand.
    pub(super) fn drill_result(&self, resources: &BTreeSet<String>) -> Option<DrillScripts> {
        let moved =
            self.watched.iter().filter(|it| it.1.members.iter().any(|key| resources.contains(&key.resource)));
        let held = moved.filter(|it| self.states.get(it.0).is_some_and(|it| it.state == NotifyState::Master));
        let result = |name: &String| {
            self.failed
                .contains(name)
                .then_some(DrillScripts::Failed)
                .or((!self.is_done(name)).then_some(DrillScripts::Running))
        };
        held.filter_map(|it| result(it.0)).max()
    }

    pub(super) fn end(&mut self, resource: &str, has_failed: bool, now_ns: u64) {
        self.failed.extend(has_failed.then(|| resource.to_owned()));
        self.master_runs.end(resource, now_ns);
        self.queues.get_mut(resource).into_iter().for_each(Queue::end);
    }

    /// The resources have left this node.
    pub(super) fn release(&mut self, now_ns: u64) {
        self.release_at_ns.get_or_insert(now_ns + STOP_WAIT_NS);
    }

    /// True once, when the daemon may exit.
    pub(super) fn take_release(&mut self, now_ns: u64) -> bool {
        let is_idle = self.release_at_ns.is_some() && self.is_idle();
        self.release_at_ns.take_if(|at_ns| is_idle || now_ns >= *at_ns).is_some()
    }

    pub(super) fn next_timeout(&self, now_ns: u64) -> Option<u64> {
        let backup = self.backup_at_ns.filter(|at_ns| *at_ns > now_ns && !self.watched.is_empty());
        let release = self.release_at_ns.map(|at_ns| if self.is_idle() { now_ns } else { at_ns });
        release.into_iter().chain(backup).chain(self.cable.next_timeout(now_ns)).min()
    }

    /// Queues some of a resource's scripts with its current state. An outdated state is queued again for all of them.
    fn queue(&mut self, resource: &str, is_wanted: impl Fn(&NotifyScript) -> bool) {
        // During a takeover, the other engine has told the scripts already.
        let notified =
            self.states.get(resource).filter(|it| !it.is_outdated && self.desired.migration.is_none());
        if let Some((watched, Notified { state, .. })) = self.watched.get(resource).zip(notified) {
            let scripts = watched.scripts.iter().filter(|it| it.on.contains(state) && is_wanted(it));
            self.queues.entry(resource.to_owned()).or_default().push(
                resource,
                *state,
                scripts.cloned().collect(),
            );
        }
    }

    fn observe(&self, watched: &Watched, facts: &NodeFacts<'_>) -> Observation {
        let (desired, machine, attributes) =
            (&self.desired, facts.machine, facts.machine.member().attributes());
        let attribute = |name: &str| {
            let configured = desired.nodes.iter().find(|node| node.name == self.node);
            let configured = || Some(configured?.attributes.get(name)?.to_string());
            if name == "#uname" {
                Some(self.node.clone())
            } else {
                attributes.get(name).cloned().or_else(configured)
            }
        };
        let rule_facts = Facts { attribute: &attribute, now: facts.moment };
        let is_banned = watched.bans.iter().map(|index| &desired.locations[*index]).any(|ban| {
            ban.expires.is_none_or(|end| facts.moment < end)
                && ban.rule.as_ref().is_some_and(|it| it.holds(&rule_facts))
        });
        let mut tracks = desired.tracks.iter().filter(|track| track.runs_on(&self.node));
        Observation {
            all_started: watched.members.iter().all(|key| machine.member().is_started(key)),
            any_active: watched.members.iter().any(|key| machine.member().may_run(key)),
            is_banned: is_banned
                || watched.is_link_down
                || machine.member().failed_starts().any(|key| watched.members.contains(key)),
            awaits_checks: tracks.any(|track| !attributes.contains_key(&track.name)),
            is_serving: machine.member().is_serving()
                || self.mutation == Mutation::MasterBehindShutGate && machine.member().is_silent(),
            is_cut_off: self.backup_at_ns.is_some_and(|at_ns| facts.now_ns >= at_ns),
            is_leaving: facts.is_leaving,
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
            score == Some(Score::MINUS_INFINITY)
                && is_about_it(&location.resource)
                && !location.is_confinement()
        });
        Self {
            members: members.iter().map(|it| Key { resource: it.clone(), copy: None }).collect(),
            bans: bans.map(|(index, _)| index).collect(),
            scripts: Vec::new(),
            is_link_down: false,
        }
    }

    /// Whether another node runs it too, as after a partition in which both have served.
    fn has_rival(&self, machine: &Failover) -> bool {
        self.members.iter().any(|key| machine.member().runs_elsewhere(key))
    }
}
