//! The thread's own loop: news, what agents report, what is due; and what the machine makes of it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::sync::Arc;

use ringbeat_agents::{Outcome, Report};
use ringbeat_control::{Event, FailoverReport};
use ringbeat_core::failover::inspection::{self, is_of_inspection};
use ringbeat_core::failover::{Input, Key, Version};
use ringbeat_core::limits::WITNESS_ENTRIES_MAX;
use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::controller::{
    self, Controller, FIRST_DEVICE_ORDER, InheritedAddress, Output, RunningAction,
};
use ringbeat_core::node::floating::AddressOptions;
use ringbeat_core::node::messages::{ToController, ToReplication, ToSupervisor};
use ringbeat_core::policy::desired::{Desired, Notes};
use ringbeat_core::state::Entry;
use ringbeat_mailbox::Sender;
use rustix::event::{PollFd, PollFlags, poll};

use super::Seat;
use super::absent::AbsentFile;
use super::config_events::config_events;
use super::drain::Drain;
use super::handover::{Bequest, is_of_check};
use super::health::Health;
use super::inspect::Inspector;
use super::ledger::Ledger;
use super::reach::Reaches;
use super::read_ahead::Reader;
use super::reading::{self, Reading};
use super::report::{self, Cleaning, Reporter};
use super::roster::roster_of;
use super::runner::{self, ActionRunner};
use super::saved::RestartFile;
use super::scripts::Scripts;
use super::witness::{self, Shedding};
use crate::agreed::{config_id, digest_of};
use crate::carrier;
use crate::messages::{FailoverMessage, Inbox, MainMessage, Reply, RingMessage, StateDoor};
use crate::persist::StateFile;
use crate::sys::clock::{boot_ns, timespec, wall_ns};
use crate::sys::realtime::Courtesy;
use crate::sys::sysrq::Sysrq;

/// The longest sleep, in ns: the calendar is looked at so often.
const SLEEP_NS: u64 = 1_000_000_000;
/// A daemon that has to end waits no longer for the reset of its machine, in ns: its gates close only then.
const RESET_NS: u64 = 10_000_000;

/// The controller, and the parts that do its I/O. Each part owns its state.
pub(super) struct Worker {
    controller: Controller,
    inbox: Inbox<FailoverMessage>,
    main: Sender<MainMessage>,
    state: StateDoor,
    runner: ActionRunner,
    reader: Reader,
    /// Why the last committed state is not carried out.
    trouble: Option<String>,
    ledger: Ledger,
    /// Clean-ups that are answered once they are on the disks.
    cleanups: Vec<(Cleaning, Reply<FailoverReport>)>,
    inspector: Inspector,
    health: Health,
    reaches: Reaches,
    scripts: Scripts,
    absent: AbsentFile,
    saved: RestartFile,
    drain: Drain,
    bequest: Bequest,
    shedding: Shedding,
    sysrq: Option<Sysrq>,
}

impl Worker {
    /// Also gives those of the inherited addresses that go on.
    pub(super) fn new(seat: Seat<'_>) -> io::Result<(Self, BTreeSet<IpAddr>)> {
        let Seat { config, in_force, door, inbox, state, main, inherited, saved, homes, host, sysrq } = seat;
        let own = config.own();
        let actions_max = 2 * std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let settings = controller::Config {
            own: own.slot(),
            roster: roster_of(in_force.unwrap_or(config)),
            next: in_force.map(|_| (digest_of(config_id(config)), roster_of(config))),
            actions_max: actions_max as u32,
            witness_entries_max: own.witness().then_some(WITNESS_ENTRIES_MAX),
            has_sysrq: sysrq.is_some(),
        };
        let cgroups = homes.cgroups.clone();
        let mut worker = Self {
            controller: Controller::new(settings, Mutation::None),
            inbox,
            main,
            state,
            runner: ActionRunner::start(config, homes, actions_max)?,
            reader: if own.witness() { Reader::default() } else { Reader::start()? },
            trouble: None,
            ledger: Ledger::default(),
            cleanups: Vec::new(),
            inspector: Inspector::new(own.slot(), host, door.clone()),
            health: Health::default(),
            reaches: Reaches::new(own.witness()),
            scripts: Scripts::new(door),
            absent: AbsentFile::new(config.cluster().state()),
            saved,
            drain: Drain::default(),
            bequest: Bequest(StateFile::volatile(config.cluster().control().with_extension("attributes"))),
            shedding: Shedding::default(),
            sysrq,
        };
        worker.controller.recall_absent(worker.absent.read(&worker.state.now()));
        worker.recall();
        worker.bequest.take(&mut worker.controller);
        worker.runner.report_left(cgroups.as_ref(), &mut worker.controller);
        let kept = worker.inherit(&inherited);
        worker.saved.restore(&mut worker.controller);
        Ok((worker, kept))
    }

    /// Failures here in lives before this one, as this node's disk has them. Whether that is committed is known later.
    fn recall(&mut self) {
        let history = self.state.now().history;
        let Some(last) = history.head().filter(|_| !self.controller.is_witness()) else { return };
        let text = last.change.text();
        let notes: Notes = toml::from_str(Notes::split(&text).1).unwrap_or_default();
        if let Some(failures) =
            notes.memory.failures.get(&self.controller.name(self.controller.own())).cloned()
        {
            self.controller.handle(Input::Recalled { failures }, boot_ns());
        }
        // Else it would be given something to do before it hears that again.
        if let (partial, Some(why)) = reading::read(&text) {
            self.misread(version_of(last), partial, &why, false);
        }
    }

    fn inherit(&mut self, inherited: &[InheritedAddress]) -> BTreeSet<IpAddr> {
        let history = self.state.now().history;
        let entries = history.entries().iter().rev().filter(|_| !inherited.is_empty());
        let mut texts: Vec<String> =
            entries.map(|entry| Notes::split(&entry.change.text()).0.to_owned()).collect();
        // Most changes are of the notes behind them.
        texts.dedup();
        let history: Vec<Desired> = texts.iter().map(|text| reading::in_part(text)).collect();
        let kept = inherited.iter().filter(|it| self.controller.inherit(it, &history, boot_ns()));
        kept.map(|it| it.address.addr()).collect()
    }

    /// Runs until the main loop has gone.
    pub(super) fn run(mut self, mut courtesy: Courtesy) {
        loop {
            let now_ns = boot_ns();
            courtesy.look(now_ns);
            self.controller.set_clock(now_ns, wall_ns());
            self.inbox.wake.clear();
            // Messages come first: they usually bring the commit that these outcomes report.
            let committed = self.ledger.poll(&self.state, now_ns);
            while let Some(message) = self.inbox.mailbox.take() {
                if let FailoverMessage::End(restart) = message {
                    return restart.iter().for_each(|restart| self.save(restart.until_ns));
                }
                self.take(message);
                self.carry_out();
                // There may be no end to them, and each may cost a plan.
                courtesy.look(boot_ns());
            }
            committed.into_iter().for_each(|outcome| runner::finish(outcome, &mut self.controller));
            self.carry_out();
            while let Some(report) = self.runner.agents.next() {
                self.reported(report);
                self.carry_out();
                // An action that fails at once leads to the next, so this loop may not end soon either.
                courtesy.look(boot_ns());
            }
            self.end_round();
            self.wait();
        }
    }

    fn end_round(&mut self) {
        let (controller, is_due) =
            (&mut self.controller, |at_ns: Option<u64>| at_ns.is_some_and(|at| at <= boot_ns()));
        self.reaches.report(controller);
        let (interfaces, mut states) = (&self.inspector.host.interfaces, BTreeMap::new());
        let is_up = |address: IpAddr, named: &str| {
            interfaces.choose(Some(named), address).is_ok_and(|interface| {
                *states.entry(interface).or_insert_with_key(|name| carrier::fault(name).is_none())
            })
        };
        controller.check_interfaces(is_up, boot_ns());
        controller.tick(boot_ns());
        if is_due(self.inspector.inspection.next_timeout()) {
            self.inspector.inspect(inspection::Input::Timeout);
        }
        // Tests of devices are cancelled before a fencing uses one.
        let health = self.health.report(controller, &mut self.runner, boot_ns());
        self.carry_out();
        self.submit(health.map(|bytes| (bytes, false)).into_iter().collect());
        let mut cleanups = std::mem::take(&mut self.cleanups);
        self.reporter().answer_cleanups(&mut cleanups);
        self.cleanups = cleanups;
        if is_due(self.runner.next_timeout()) {
            self.runner.inform(&self.controller);
        }
        self.shedding.shed_if_due();
        self.save_attributes();
        let is_idle = || {
            self.controller.busy_until_ns().is_none()
                && self.controller.notifications().is_idle()
                && self.ledger.is_idle(&self.state)
        };
        if self.drain.ends(is_idle, boot_ns()) {
            self.main.send(MainMessage::BusyUntil(None));
        }
    }

    fn save_attributes(&mut self) {
        let attributes = self.controller.machine().attributes().iter();
        self.saved.update(attributes.filter(|(name, _)| !is_of_check(name, &self.controller, &self.scripts)));
    }

    /// Leaves this thread's state for a daemon that starts before `until_ns`.
    fn save(&mut self, until_ns: u64) {
        self.bequest.write(until_ns, &self.controller, &self.scripts);
        self.save_attributes();
        self.saved.save(&self.controller, self.state.now().role, until_ns);
    }

    fn wait(&self) {
        let now_ns = boot_ns();
        let timeouts = [
            self.controller.next_timeout(),
            self.inspector.inspection.next_timeout(),
            self.reaches.next_timeout(),
            self.health.next_timeout(),
            self.shedding.at_ns,
            self.drain.next_timeout(now_ns),
            self.ledger.next_timeout(now_ns),
            self.cleanups.iter().map(|(cleaning, _)| cleaning.until_ns).min(),
            self.runner.next_timeout(),
        ];
        let until_ns = timeouts.into_iter().flatten().min().unwrap_or(u64::MAX).min(now_ns + SLEEP_NS);
        let fds = [self.inbox.wake.as_fd(), self.runner.agents.fd()];
        let mut fds = fds.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN));
        let _ = poll(&mut fds, Some(&timespec(until_ns.saturating_sub(now_ns))));
    }

    fn take(&mut self, message: FailoverMessage) {
        if self.controller.is_witness() {
            self.shedding.worked();
        }
        match message {
            FailoverMessage::Node(message) => self.receive(message),
            FailoverMessage::Tracked { id, is_up, reason } => {
                self.runner.outdate();
                self.scripts.tracked(id, is_up, &reason, &mut self.controller);
            }
            FailoverMessage::ScriptEnded { resource } => self.controller.script_ended(&resource),
            // Whoever has made the change waits for the disks anyway, and not for this after them.
            FailoverMessage::Pending(entry) => self.reader.begin(entry),
            FailoverMessage::Committed(entry) => {
                let read = if self.controller.is_witness() {
                    witness::read(&entry)
                } else {
                    self.reader.read(&entry)
                };
                self.committed(&entry, read);
            }
            FailoverMessage::HandOver(until_ns) => {
                self.bequest.write(until_ns, &self.controller, &self.scripts)
            }
            FailoverMessage::Drain => {
                self.drain.begin();
                self.main.send(MainMessage::BusyUntil(Some(self.controller.busy_until_ns().unwrap_or(0))));
            }
            FailoverMessage::Asked { request, reply } => {
                match report::execute(request, &mut self.controller, &self.state) {
                    Ok(Some(cleaning)) => self.cleanups.push((cleaning, reply)),
                    // Whoever asked may be gone.
                    result => drop(reply.send(result.and_then(|_| self.reporter().report()))),
                }
            }
            FailoverMessage::Builds(reply) => drop(reply.send(self.health.builds(&self.controller))),
            FailoverMessage::Sample(reply) => drop(reply.send(self.reporter().sample())),
            FailoverMessage::Inspect { wanted, reply } => self.inspector.ask_all(&wanted, reply),
            FailoverMessage::Seen { question, findings } => {
                self.inspector.looks.seen(question, findings);
                self.inspector.end_looks(&self.runner.descriptions);
            }
            FailoverMessage::Checked { question, findings } => {
                self.inspector.inspect(inspection::Input::Looked { question, findings });
            }
            FailoverMessage::End(_) => {}
        }
    }

    /// Other parts than the controller have messages in the ring too, and follow its views.
    fn receive(&mut self, message: ToController) {
        match &message {
            ToController::Deliver { from, bytes }
                if self.health.hear(*from, bytes, &self.controller, &self.main) =>
            {
                return;
            }
            ToController::Deliver { from, bytes } if is_of_inspection(bytes) => {
                return self
                    .inspector
                    .inspect(inspection::Input::Deliver { from: *from, bytes: bytes.clone() });
            }
            ToController::Regular { view, .. } => {
                self.inspector.inspect(inspection::Input::Regular { members: view.members });
            }
            _ => {}
        }
        if !matches!(message, ToController::MayBegin { .. } | ToController::Watchdog(_)) {
            self.runner.outdate();
        }
        self.controller.receive(message, boot_ns());
    }

    fn carry_out(&mut self) {
        while let Some(output) = self.drain.next(|| self.controller.poll_output(), boot_ns()) {
            match output {
                Output::Run { act, begin_by_ns } => self.runner.run(&act, begin_by_ns, &mut self.controller),
                Output::Device(order) => self.runner.run_device(order),
                Output::Cancel(id) => self.runner.agents.cancel(id),
                Output::Ended { act, ended } => self.runner.ended(&act, ended),
                Output::Script { state, script } => self.scripts.notify(state, script),
                Output::Forget(key) => self.runner.starts.forget(&key),
                Output::Adopt { key, definition } => self.runner.adopt(key, definition),
                Output::Absent(report) => self.main.send(self.absent.write(report)),
                Output::Remember(memory) => self.ledger.remember(memory),
                Output::Told(told) => {
                    let exit_code = self.health.note_told(&told, &self.controller);
                    self.main.send(MainMessage::Told { told, exit_code });
                }
                Output::Released => {
                    self.saved.update_addresses(&self.controller);
                    self.main.send(MainMessage::Node(ToSupervisor::Released));
                }
                Output::SelfFence(reason) => self.end(&reason),
                Output::Supervisor(message) => self.main.send(MainMessage::Node(message)),
                Output::Replication(message) => self.state.ring.send(RingMessage::Node(message)),
            }
        }
        let messages = self.inspector.carry_out(&self.controller, &mut self.runner);
        self.submit(messages);
    }

    fn submit(&self, messages: Vec<(bytes::Bytes, bool)>) {
        if !messages.is_empty() {
            self.state.ring.send(RingMessage::Node(ToReplication::Submit(messages)));
        }
    }

    /// Another build may have proposed it.
    fn committed(&mut self, entry: &Entry, (desired, error): Reading) {
        self.runner.outdate();
        self.main.send(MainMessage::AddressOptions(AddressOptions::of(&desired)));
        if let Some(error) = error {
            tracing::error!(
                error,
                "this version cannot apply the cluster configuration, so no resource starts here; \
                 upgrade this node"
            );
            self.misread(version_of(entry), desired, &error, true);
        } else {
            config_events(self.controller.desired().map(Arc::as_ref), &desired, entry)
                .for_each(|it| self.main.send(it));
            self.trouble = None;
            self.controller.configure(version_of(entry), &desired, boot_ns());
            self.runner.share_metadata(&mut self.controller);
            self.reaches.apply(&desired, &mut self.controller, &self.runner.agents);
            self.scripts.configure(&desired, &mut self.controller);
        }
        // A service that was left running is adopted first.
        self.carry_out();
        self.controller.machine().running().for_each(|key| self.runner.set_care(key, &self.controller));
        self.saved.update_addresses(&self.controller);
    }

    fn misread(&mut self, version: Version, partial: Arc<Desired>, why: &str, is_committed: bool) {
        self.trouble = Some(format!("this version cannot apply the cluster configuration: {why}"));
        let last = if self.controller.desired().is_none() { self.last_read(version) } else { None };
        self.controller.configure_partly((version, partial), last, is_committed, boot_ns());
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

    fn reported(&mut self, report: Report) {
        self.health.supervised(&report);
        match report {
            Report::Failing { .. } => {}
            Report::Outcome(outcome) => self.outcome(outcome),
            Report::Attributes(attributes) => {
                self.runner.outdate();
                attributes
                    .into_iter()
                    .for_each(|it| self.ledger.set_agent_attribute(it, &mut self.controller));
            }
            Report::Died { resource, exit, again_in, at_ns } => {
                let restart_in_ms = again_in.map(|pause| pause.as_millis() as u64);
                let event = Event::ServiceDied { exit: exit.to_string(), restart_in_ms };
                self.main.send(MainMessage::Noted { event, resource, stamp_ns: at_ns });
            }
            Report::Changed { resource, code, reason } => {
                let changed =
                    Input::Changed { key: Key::of(&resource), ended: runner::ended_by(code), reason };
                self.controller.handle(changed, boot_ns());
            }
            Report::Restarted { resource, pid, at_ns } => {
                self.main.send(MainMessage::Noted {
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

    /// Finds the part whose order has ended.
    fn outcome(&mut self, outcome: Outcome) {
        let controller = &mut self.controller;
        if self.health.note_outcome(&outcome, controller) {
            return;
        }
        if outcome.id >= FIRST_DEVICE_ORDER {
            controller.device_answered(
                outcome.id,
                runner::device_answer(&outcome),
                &outcome.reason,
                boot_ns(),
            );
        } else if self.runner.descriptions.heard(&outcome) || self.inspector.looks.heard(&outcome) {
            self.runner.share_metadata(controller);
            self.inspector.end_looks(&self.runner.descriptions);
        } else if !self.reaches.heard(&outcome, boot_ns()) && !self.runner.adopted(&outcome, controller) {
            // A monitor that repeats has no end that anything waits for.
            let is_monitor = controller.actions().get(&outcome.id).is_some_and(RunningAction::is_monitor);
            let done =
                if is_monitor { Some(outcome) } else { self.ledger.hold(outcome, &self.state, boot_ns()) };
            done.into_iter().for_each(|outcome| runner::finish(outcome, controller));
        }
    }

    fn reporter(&self) -> Reporter<'_> {
        Reporter {
            controller: &self.controller,
            health: &self.health,
            state: &self.state,
            trouble: &self.trouble,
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
}

fn version_of(entry: &Entry) -> Version {
    Version { view: entry.version.view, index: entry.version.index }
}
