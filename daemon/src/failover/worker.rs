//! The thread's own loop: news, what agents report, what is due; and what the machine makes of it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender};

use bytes::Bytes;
use ringbeat_agents::{Action, Agents, Code, Outcome, Report, Settings};
use ringbeat_common::view::View;
use ringbeat_control::{Event, Request};
use ringbeat_core::failover::inspection::{self, Inspection, is_of_inspection};
use ringbeat_core::failover::{self, Ended, Failover, Input, Key, Output, Version};
use ringbeat_core::limits::WITNESS_ENTRIES_MAX;
use ringbeat_core::policy::desired::{Desired, Kind, Moment, Notes, Resource};
use ringbeat_core::policy::plan::Task;
use ringbeat_core::state::Entry;
use rustix::event::{PollFd, PollFlags, poll};

use super::acts::{Running, ended_by};
use super::addresses::{Addresses, Heard};
use super::config_events::config_events;
use super::descriptions::Descriptions;
use super::fences::{FIRST_ORDER, Fenced, Fences};
use super::health::Health;
use super::inspect::InspectionReply;
use super::known::known;
use super::ledger::Ledger;
use super::looks::Looks;
use super::orders::key_of;
use super::outages::Outages;
use super::reach::Reaches;
use super::read_ahead::Reader;
use super::reading::{self, Reading};
use super::report::{Cleaning, is_watch};
use super::retries::Retries;
use super::roster::{Roster, names_of};
use super::scripts::Scripts;
use super::starts::Starts;
use super::survivor::Survival;
use super::teller::Teller;
use super::{FailoverDoor, Homes, Host, News, Said, Seat};
use crate::agreed::{config_id, digest_of};
use crate::ring::Submitter;
use crate::ring::state::StateDoor;
use crate::sys::clock::{boot_ns, timespec, wall_ns};
use crate::sys::realtime::Courtesy;
use crate::sys::sysrq::Sysrq;

/// The longest sleep, in ns: the calendar is looked at so often.
const SLEEP_NS: u64 = 1_000_000_000;
/// The wall clock was set if it differs by more than this from what was told, in ns.
const CLOCK_STEP_NS: u64 = 1_000_000_000;
/// Where the agents of Debian's packages are.
const OCF_ROOT: &str = "/usr/lib/ocf";
/// What agents are answered when they ask is no older than this, in ns, and never older than an order that is no probe.
const KNOWN_NS: u64 = 100_000_000;
/// A daemon that has to end waits no longer for the reset of its machine, in ns: its gates close only then.
const RESET_NS: u64 = 10_000_000;

/// What the thread works on.
pub(super) struct Worker {
    pub(super) machine: Failover,
    /// Who is configured from the first view of this config version on.
    next: Option<(u32, Roster)>,
    /// The nodes' names by their slots.
    pub(super) names: BTreeMap<u8, String>,
    pub(super) acts: BTreeMap<u64, Running>,
    pub(super) version: Option<Version>,
    pub(super) desired: Option<Arc<Desired>>,
    reader: Reader,
    /// Why the last committed state is not carried out.
    pub(super) trouble: Option<String>,
    pub(super) is_apart: bool,
    pub(super) fences: Fences,
    pub(super) addresses: Addresses,
    pub(super) outages: Outages,
    pub(super) health: Health,
    pub(super) retries: Retries,
    pub(super) host: Host,
    pub(super) reaches: Reaches,
    pub(super) scripts: Scripts,
    pub(super) survival: Survival,
    pub(super) ledger: Ledger,
    pub(super) descriptions: Descriptions,
    pub(super) looks: Looks,
    pub(super) inspection: Inspection,
    /// Who waits for what the nodes say of a state, by the numbers of the questions.
    pub(super) inspecting: BTreeMap<u64, InspectionReply>,
    /// For threads that look at files.
    pub(super) door: FailoverDoor,
    /// Who waits until failures that he has had forgotten are so for good.
    pub(super) cleanups: Vec<Cleaning>,
    /// Since when agents may be answered something old, in ns.
    outdated_ns: Option<u64>,
    /// The view and the desired state of what they are answered.
    informed: Option<(View, Option<Version>)>,
    /// What runs here, or may, and is kept single by fencing alone.
    pub(super) dangerous: BTreeSet<Key>,
    /// All was looked for that may have run here before this daemon. Until then something may that needs fencing.
    is_searched: bool,
    /// While this node leaves: until when it has said that what it was ordered to do may take, in ns.
    pub(super) leaving: Option<u64>,
    /// What the desired state says of the watchdog, in ms.
    watchdog_ms: u64,
    /// The same as the main loop was told it, and whether something here needs fencing.
    wished: Option<(u64, u64, bool)>,
    sysrq: Option<Sysrq>,
    /// The file of attributes for the next daemon.
    pub(super) bequest: PathBuf,
    pub(super) own: u8,
    pub(super) is_witness: bool,
    /// When a witness looks at its memory, and from when on it may give back again, in ns.
    pub(super) shed_ns: Option<u64>,
    pub(super) may_shed_ns: u64,
    /// The ring's, as the last regular configuration had it.
    pub(super) view: View,
    pub(super) state: StateDoor,
    pub(super) agents: Agents,
    news: Receiver<News>,
    wake: Arc<OwnedFd>,
    pub(super) ring: Submitter,
    /// For the ring, in the order in which the machine has said it: what cannot even begin is told to it in between.
    messages: Vec<(Bytes, bool)>,
    pub(super) teller: Teller,
    /// The wall clock less the boot-time clock, as the machine was told, in ns.
    wall_ahead_ns: u64,
    pub(super) starts: Starts,
    /// What was found running at the start, until there is a desired state, and how it was started, if that is known.
    pub(super) left: Vec<(String, Option<Arc<Resource>>)>,
    /// What of that was looked at or ended, by the numbers of the orders.
    pub(super) looked: BTreeMap<u64, Key>,
}

impl Worker {
    pub(super) fn new(seat: Seat<'_>, say: Sender<Said>) -> io::Result<Self> {
        let Seat { config, in_force, door: (door, inbox), ring, main, face, homes, host, sysrq } = seat;
        let own = config.own();
        let next = in_force.map(|_| (digest_of(config_id(config)), Roster::of(config)));
        let Roster { peers, is_pair } = Roster::of(in_force.unwrap_or(config));
        let names = names_of(&peers);
        let processors = thread_count();
        let machine = Failover::new(failover::Config {
            own: own.slot(),
            peers,
            actions_max: 2 * processors as u32,
            entries_max: own.witness().then_some(WITNESS_ENTRIES_MAX),
            is_pair,
        });
        let cgroups = homes.cgroups.clone();
        let mut worker = Self {
            fences: Fences::new(own.slot(), names.clone()),
            addresses: Addresses::new(face),
            host,
            outages: Outages::default(),
            health: Health::default(),
            retries: Retries::default(),
            reaches: Reaches::new(own.witness()),
            scripts: Scripts::default(),
            survival: Survival::new(config, ring.state().now().role.is_sole),
            ledger: Ledger::default(),
            descriptions: Descriptions::default(),
            looks: Looks::default(),
            inspection: Inspection::new(own.slot()),
            inspecting: BTreeMap::new(),
            door,
            cleanups: Vec::new(),
            outdated_ns: None,
            informed: None,
            dangerous: BTreeSet::new(),
            is_searched: false,
            leaving: None,
            watchdog_ms: 0,
            wished: None,
            sysrq,
            bequest: config.cluster().control().with_extension("attributes"),
            machine,
            next,
            names,
            acts: BTreeMap::new(),
            version: None,
            desired: None,
            reader: if own.witness() { Reader::default() } else { Reader::start()? },
            trouble: None,
            is_apart: true,
            own: own.slot(),
            is_witness: own.witness(),
            shed_ns: None,
            may_shed_ns: 0,
            view: View::NONE,
            state: ring.state().clone(),
            agents: agents(config, homes, 2 * processors)?,
            news: inbox.news,
            wake: inbox.wake,
            ring: ring.submitter(),
            messages: Vec::new(),
            teller: Teller { say, main },
            wall_ahead_ns: 0,
            starts: Starts::new(config.cluster().control()),
            left: Vec::new(),
            looked: BTreeMap::new(),
        };
        worker.recall();
        worker.take_bequest();
        worker.report_left(cgroups.as_ref());
        Ok(worker)
    }

    /// Failures here in lives before this one, as this node's disk has them. Whether that is committed is known later.
    fn recall(&mut self) {
        let history = self.state.now().history;
        let Some(last) = history.head().filter(|_| !self.is_witness) else { return };
        let text = last.change.text();
        let notes: Notes = toml::from_str(Notes::split(&text).1).unwrap_or_default();
        let own = self.names.get(&self.own);
        if let Some(failures) = own.and_then(|own| notes.memory.failures.get(own)).cloned() {
            self.machine.handle(Input::Recalled { failures }, boot_ns());
        }
        // Else it would be given something to do before it hears that again.
        if let (partial, Some(why)) = reading::read(&text) {
            self.misread(version_of(last), partial, &why);
        }
    }

    /// Runs until the main loop has gone.
    pub(super) fn run(mut self, mut courtesy: Courtesy) {
        loop {
            let now_ns = boot_ns();
            courtesy.look(now_ns);
            self.look_at_calendar(now_ns);
            let _ = rustix::io::read(&*self.wake, &mut [0; 8]);
            // What is committed is among the news by now, and they come first.
            let committed = self.ledger.poll(&self.state, now_ns);
            while let Ok(news) = self.news.try_recv() {
                if matches!(news, News::End) {
                    return;
                }
                self.take(news);
                // There may be no end to them, and each may cost a plan.
                courtesy.look(boot_ns());
            }
            committed.into_iter().for_each(|outcome| self.finish(outcome));
            self.answer_cleanups();
            while let Some(report) = self.agents.next() {
                self.reported(report);
            }
            for heard in self.addresses.hear(self.view) {
                self.heard(heard);
            }
            if self.machine.next_timeout().is_some_and(|at| at <= boot_ns()) {
                self.give(Input::Timeout);
            }
            self.give_up_late();
            if self.inspection.next_timeout().is_some_and(|at| at <= boot_ns()) {
                self.inspect(inspection::Input::Timeout);
            }
            self.look_at_fences();
            self.run_unfencing();
            self.look_at_reaches();
            self.look_at_outages(boot_ns());
            self.retry_crash_loops(boot_ns());
            self.report_health(boot_ns());
            if self.outdated_ns.is_some_and(|since_ns| boot_ns() >= since_ns + KNOWN_NS) {
                self.inform();
            }
            self.shed_if_due();
            self.tell_busy();
            self.run_notify_scripts(boot_ns());
            self.wait();
        }
    }

    fn wait(&self) {
        let now_ns = boot_ns();
        let timeouts = [
            self.machine.next_timeout(),
            self.inspection.next_timeout(),
            self.fences.next_timeout(),
            self.reaches.next_timeout(),
            self.scripts.next_timeout(now_ns),
            self.outages.next_timeout(),
            self.health.next_timeout(),
            self.shed_ns,
            self.ledger.next_timeout(now_ns),
            self.cleanups.iter().map(|cleaning| cleaning.until_ns).min(),
            self.outdated_ns.map(|since_ns| since_ns + KNOWN_NS),
        ];
        let until_ns = timeouts.into_iter().flatten().min().unwrap_or(u64::MAX).min(now_ns + SLEEP_NS);
        let mut fds = [
            PollFd::from_borrowed_fd(self.wake.as_fd(), PollFlags::IN),
            PollFd::from_borrowed_fd(self.agents.fd(), PollFlags::IN),
            PollFd::from_borrowed_fd(self.addresses.fd(), PollFlags::IN),
        ];
        let _ = poll(&mut fds, Some(&timespec(until_ns.saturating_sub(now_ns))));
    }

    /// Rules with times, and failures that are forgotten, go by the wall clock. It may be set.
    fn look_at_calendar(&mut self, now_ns: u64) {
        let ahead_ns = wall_ns().saturating_sub(now_ns);
        if ahead_ns.abs_diff(self.wall_ahead_ns) > CLOCK_STEP_NS {
            self.wall_ahead_ns = ahead_ns;
            self.give(Input::Calendar { now: Moment((now_ns + ahead_ns) / 1_000_000_000) });
        }
    }

    fn take(&mut self, news: News) {
        // All that the status is made of comes by these.
        let is_old = matches!(
            news,
            News::MayBegin { .. }
                | News::Asked { .. }
                | News::Sample(_)
                | News::Watchdog { .. }
                | News::Ahead(_)
        );
        if !is_old {
            self.outdated_ns.get_or_insert_with(boot_ns);
        }
        let Some(news) = self.take_as_witness(news) else { return };
        match news {
            News::Regular { view, quorate, is_silent, has_survivor, protocol } => {
                self.is_apart = false;
                quorate.into_iter().for_each(|quorate| self.scripts.set_quorate(quorate));
                self.view = view;
                if let Some((_, Roster { peers, is_pair })) =
                    self.next.take_if(|(config, _)| view.config() == *config)
                {
                    self.names = names_of(&peers);
                    self.fences.enrol(self.names.clone());
                    self.give(Input::Nodes { peers, is_pair });
                }
                self.enter_survival(view, has_survivor, protocol);
                self.give(Input::Silent { is_silent });
                self.give(Input::Speak { protocol });
                for (slot, begins) in self.fences.enter(view) {
                    self.give(Input::Delayed { slot, begins });
                }
                self.give(Input::Regular { view, quorate: quorate == Some(true) });
                if quorate.is_none() {
                    self.give(Input::Undecided);
                }
                self.declare_recalled();
                self.inspect(inspection::Input::Regular { members: view.members });
            }
            News::Quorum { quorate } => {
                self.scripts.set_quorate(quorate);
                self.give(Input::Quorum { quorate });
            }
            News::Tracked { id, is_up, reason } => self.tracked(id, is_up, &reason),
            News::Transitional => {
                self.is_apart = true;
                self.give(Input::Transitional);
            }
            News::Deliver { from, bytes } if self.hear_health(from, &bytes) => {}
            News::Deliver { from, bytes } if is_of_inspection(&bytes) => {
                self.inspect(inspection::Input::Deliver { from, bytes });
            }
            News::Inspect { wanted, reply } => self.ask_all(&wanted, reply),
            News::Seen { question, findings } => {
                self.looks.seen(question, findings);
                self.end_looks();
            }
            News::Checked { question, findings } => {
                self.inspect(inspection::Input::Looked { question, findings })
            }
            News::Deliver { from, bytes } => self.give(Input::Deliver { from, bytes }),
            // Whoever has made the change waits for the disks anyway, and not for this after them.
            News::Ahead(entry) => self.reader.begin(entry),
            News::Committed(entry) => {
                let read = self.reader.read(&entry);
                self.committed(&entry, read);
            }
            News::Renew => self.give(Input::Renew),
            News::MayBegin { id, may: true, at_ns } => self.let_begin(id, at_ns),
            News::MayBegin { id, may: false, .. } => {
                self.ended(id, Ended::Cancelled, "the membership changed".to_owned());
            }
            News::Watchdog { is_armed } => self.give(Input::Watchdog { is_armed }),
            News::HandOver { until_ns } => self.bequeath(until_ns),
            News::Leaving => {
                self.leaving = Some(0);
                self.give(Input::Leaving);
            }
            News::Asked { request: Request::Cleanup { resource, node }, reply } => {
                self.clean_up(resource, node, reply);
            }
            News::Asked { request, reply } => {
                let answer = self.answer(request);
                // Whoever asked may be gone.
                let _ = reply.send(answer);
            }
            News::Sample(reply) => drop(reply.send(self.sample())),
            News::End => {}
        }
    }

    /// Hands the machine an input, and carries out what it says.
    pub(super) fn give(&mut self, input: Input) {
        self.machine.handle(input, boot_ns());
        self.is_searched = self.is_searched || self.machine.is_searched();
        // Before there is a desired state nobody knows what is wanted of the watchdog.
        if self.wished.is_some() {
            self.tell_watchdog();
        }
        while let Some(output) = self.machine.poll_output() {
            match output {
                Output::Submit { bytes, safe } => self.messages.push((bytes, safe)),
                Output::Act(act) => self.begin(act),
                Output::Cancel { id } => self.cancel(id),
                Output::Fence { slot, reason, .. } if slot == self.own => self.end(&reason),
                Output::Fence { slot, is_preferred, reason } => {
                    self.fences.fence(slot, self.view, is_preferred, &reason)
                }
                Output::Starve { reason } if self.sysrq.is_some() => self.end(&reason),
                Output::Starve { reason } => {
                    tracing::error!(
                        reason,
                        "self-fencing: the watchdog is no longer fed and will reset this node"
                    );
                    self.teller.tell(Said::Starve);
                }
                Output::Open { view } => self.addresses.open(view),
                Output::Remember(memory) => self.ledger.remember(memory),
                Output::Renew { view } => self.teller.tell(Said::Renew { view }),
                Output::Unwatched => self.teller.tell(Said::Unwatched),
                Output::Released => self.scripts.release(),
                // What others run would crowd its own events out.
                Output::Told(told) if self.is_witness && !matches!(told, failover::Told::Fenced { .. }) => {}
                Output::Told(told) => {
                    let exit_code = self.note_told(&told);
                    self.teller.tell(Said::Told { told, exit_code });
                }
            }
        }
        if !self.messages.is_empty() {
            self.ring.submit(std::mem::take(&mut self.messages));
        }
    }

    /// Another build may have proposed it.
    pub(super) fn committed(&mut self, entry: &Entry, read: Reading) {
        let version = version_of(entry);
        match read {
            (desired, None) => {
                config_events(self.desired.as_deref(), &desired, entry)
                    .for_each(|said| self.teller.tell(said));
                (self.version, self.trouble) = (Some(version), None);
                self.fences.configure(Arc::clone(&desired));
                self.addresses.prepare(&desired, self.view);
                self.watchdog_ms = desired.cluster.stonith_watchdog_timeout_ms;
                self.tell_watchdog();
                self.desired = Some(Arc::clone(&desired));
                self.give(Input::Desired { version, value: Arc::clone(&desired) });
                self.take_left();
                self.tell_restarts();
                self.reach(&desired);
                self.configure_scripts(&desired);
            }
            (partial, Some(error)) => {
                tracing::error!(
                    error,
                    "this version cannot apply the cluster configuration, so no resource starts here; \
                     upgrade this node"
                );
                self.addresses.prepare(&partial, self.view);
                self.misread(version, partial, &error);
                self.take_left();
                self.tell_restarts();
            }
        }
    }

    /// What this build cannot read is as much as nothing, but for what runs here, and for what was written down.
    fn misread(&mut self, version: Version, partial: Arc<Desired>, why: &str) {
        self.trouble = Some(format!("this version cannot apply the cluster configuration: {why}"));
        self.watchdog_ms = partial.cluster.stonith_watchdog_timeout_ms;
        self.tell_watchdog();
        let last = if self.desired.is_none() { self.last_read(version) } else { None };
        if let Some((_, desired)) = &last {
            self.fences.configure(Arc::clone(desired));
        }
        let known = self.desired.take().or_else(|| last.as_ref().map(|(_, desired)| Arc::clone(desired)));
        self.desired =
            known.map(|known| Arc::new(Desired { notes: partial.notes.clone(), ..Desired::clone(&known) }));
        self.give(Input::Unread { version, value: partial, last });
    }

    /// The last state before this one that can be read, if this node's disk still has it.
    fn last_read(&self, version: Version) -> Option<(Version, Arc<Desired>)> {
        let history = self.state.now().history;
        let before = history.entries().iter().rev().map(|entry| (version_of(entry), entry));
        before.filter(|(found, _)| *found < version).find_map(|(found, entry)| {
            match reading::read(&entry.change.text()) {
                (desired, None) => Some((found, desired)),
                _ => None,
            }
        })
    }

    /// What agents are answered when they ask, if there may be news.
    fn inform(&mut self) {
        // A template may say the kind.
        let asks = |desired: &&Arc<Desired>| {
            desired.resources.iter().any(|it| matches!(it.kind, Some(Kind::Ocf) | None))
        };
        if self.outdated_ns.take().is_some()
            && let Some(desired) = self.desired.as_ref().filter(asks)
            && let Some(mut status) = self.machine.status(boot_ns())
        {
            // What was set here a moment ago is still on its way to the others.
            let own = self.names.get(&self.own);
            if let Some(node) = status.nodes.iter_mut().find(|node| Some(&node.name) == own) {
                let set = self.machine.attributes().iter();
                node.attributes = set.map(|(name, value)| (name.clone(), value.as_str().into())).collect();
            }
            self.agents.inform(known(self.own, &self.names, desired, &status));
            self.informed = Some((self.view, self.version));
        }
    }

    /// Whoever is told that another one was promoted has to find it so. A probe is told nothing, and may know as little as a monitor: each
    /// of thousands would cost a status of all else.
    pub(super) fn inform_for(&mut self, task: Task) {
        if task != Task::Probe || self.informed != Some((self.view, self.version)) {
            self.inform();
        }
    }

    pub(super) fn tell_watchdog(&mut self) {
        let is_known = self.is_searched && self.left.is_empty();
        let needs_fencing = !is_known || !self.dangerous.is_empty() || self.machine.needs_fencing();
        let (wanted_ms, extension_ms) = (self.watchdog_ms, self.machine.watchdog_extension_ms());
        let wish = (wanted_ms, extension_ms, needs_fencing);
        if self.wished.replace(wish) != Some(wish) {
            self.teller.tell(Said::Watchdog { wanted_ms, extension_ms, needs_fencing });
        }
    }

    fn heard(&mut self, heard: Heard) {
        match heard {
            Heard::Open => self.give(Input::Silent { is_silent: false }),
            Heard::Ended { id, ended, reason, is_down } => {
                self.note_outage(id, ended, is_down);
                self.ended(id, ended, reason);
            }
            Heard::Lost { key, reason } => self.give(Input::Changed { key, ended: Ended::Failed, reason }),
            Heard::Conflict { address, mac } => {
                tracing::warn!(%address, mac, "address conflict: another host uses a floating IP")
            }
        }
    }

    fn reported(&mut self, report: Report) {
        self.health.supervised(&report);
        match report {
            Report::Failing { .. } => {}
            Report::Outcome(outcome) if self.note_outcome(&outcome) => {}
            Report::Outcome(outcome) => self.outcome(outcome),
            Report::Attributes(attributes) => {
                self.outdated_ns.get_or_insert_with(boot_ns);
                attributes.into_iter().for_each(|it| self.set_agent_attribute(it));
            }
            Report::Died { resource, exit, again_in, at_ns } => {
                let restart_in_ms = again_in.map(|pause| pause.as_millis() as u64);
                let event = Event::ServiceDied { exit: exit.to_string(), restart_in_ms };
                self.teller.tell(Said::Noted { event, resource, stamp_ns: at_ns });
            }
            Report::Changed { resource, code, reason } => {
                self.give(Input::Changed { key: key_of(&resource), ended: ended_by(code), reason });
            }
            Report::Restarted { resource, pid, at_ns } => {
                self.teller.tell(Said::Noted {
                    event: Event::ServiceRestarted { pid },
                    resource,
                    stamp_ns: at_ns,
                });
            }
            Report::Log { resource, text, dropped } => {
                if dropped > 0 {
                    tracing::info!(resource, dropped, "the resource wrote too much output; some was dropped");
                }
                text.lines().for_each(|line| tracing::info!(resource, "{line}"));
            }
        }
    }

    fn outcome(&mut self, outcome: Outcome) {
        if outcome.id >= FIRST_ORDER {
            self.fences.answered(&outcome);
            return;
        }
        if self.reaches.heard(&outcome, boot_ns()) {
            return;
        }
        if self.descriptions.heard(&outcome) || self.looks.heard(&outcome) {
            self.tell_reloadable();
            return self.end_looks();
        }
        if let Some(key) = self.looked.remove(&outcome.id) {
            let is_ended = outcome.action == Action::Stop && outcome.code == Code::Success;
            let ended = if is_ended { Ended::Stopped } else { ended_by(outcome.code) };
            self.give(Input::Changed { key, ended, reason: outcome.reason });
            return;
        }
        // A monitor that repeats has no end that anything waits for.
        let is_watch = self.acts.get(&outcome.id).is_some_and(is_watch);
        let done = if is_watch { Some(outcome) } else { self.ledger.hold(outcome, &self.state, boot_ns()) };
        if let Some(outcome) = done {
            self.finish(outcome);
        }
    }

    /// Orders for fence devices, and nodes whose fencing has ended.
    fn look_at_fences(&mut self) {
        if let Some(desired) = self.desired.as_ref().filter(|_| self.fences.pending().next().is_some()) {
            self.fences.learn(desired, &self.descriptions);
        }
        let (orders, called_off, fenced) = self.fences.poll();
        called_off.into_iter().for_each(|id| self.agents.cancel(id));
        orders.into_iter().for_each(|order| self.agents.order(order));
        for Fenced { slot, began, is_dead, reason } in fenced {
            if is_dead {
                self.survival.fenced(slot);
                self.state.fenced(slot, began);
            }
            self.give(Input::Fenced { slot, began: Some(began), is_dead, reason });
        }
    }

    /// This node has to end itself. The death of the daemon closes its gates. The rest ends with the machine: at once where `sysrq`
    /// is configured, else by a watchdog that nobody feeds.
    fn end(&self, reason: &str) -> ! {
        tracing::error!(reason, "self-fencing this node");
        if let Some(Err(error)) = self.sysrq.as_ref().map(|sysrq| sysrq.reset(RESET_NS)) {
            tracing::error!(%error, "cannot reset this machine through sysrq");
        }
        std::process::abort();
    }

    /// Its name; a number for a slot that is not configured.
    pub(super) fn node(&self, slot: u8) -> String {
        self.names.get(&slot).cloned().unwrap_or_else(|| format!("#{}", u32::from(slot) + 1))
    }
}

fn version_of(entry: &Entry) -> Version {
    Version { view: entry.version.view, index: entry.version.index }
}

/// Whoever carries out what is ordered here; nobody on a witness.
fn agents(config: &ringbeat_config::Config, homes: Homes, actions_max: usize) -> io::Result<Agents> {
    if config.own().witness() {
        return Agents::absent();
    }
    let settings = Settings {
        cgroups: homes.cgroups,
        gate: homes.gate,
        clock: boot_ns,
        actions_max,
        bus: None,
        ocf_root: OCF_ROOT.into(),
        agents_state: super::agent_state::directory(config.cluster().control()),
        agents_tools: config.cluster().state().join("tools"),
    };
    Agents::start(settings, || {})
}

fn thread_count() -> usize {
    std::thread::available_parallelism().map_or(1, std::num::NonZero::get)
}
