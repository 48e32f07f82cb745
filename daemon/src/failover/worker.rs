//! The thread's own loop: news, what agents report, what is due; and what the machine makes of it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::sync::Arc;

use ringbeat_adapters::health::Health;
use ringbeat_adapters::report::Reporter;
use ringbeat_adapters::scripts::notify_notice;
use ringbeat_adapters::trial::TrialWatch;
use ringbeat_adapters::{legacy, members, operations, orders, outcomes, requests};
use ringbeat_admin::stored;
use ringbeat_agents::{Outcome, Report};
use ringbeat_control::{DetailedFailoverReport, Event, NodeBuild};
use ringbeat_core::failover::inspection::{self, is_of_inspection};
use ringbeat_core::failover::{Input, Key, Version};
use ringbeat_core::limits::WITNESS_ENTRIES_MAX;
use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::admin::AdminRequest;
use ringbeat_core::node::controller::{
    self, Check, ClaimEvent, Controller, ControllerInput, FIRST_DEVICE_ORDER, Output, PendingCleanup,
};
use ringbeat_core::node::floating::AddressOptions;
use ringbeat_core::node::messages::{ToController, ToReplication, ToSupervisor};
use ringbeat_core::node::restart::{Inheritance, LoadedConfiguration};
use ringbeat_core::policy::desired::{Desired, Notes};
use ringbeat_core::state::{Entry, Place};
use ringbeat_mailbox::Sender;
use rustix::event::{PollFd, PollFlags, poll};

use super::Seat;
use super::absent::AbsentFile;
use super::config_events::config_events;
use super::inspect::Inspector;
use super::legacy_agents;
use super::proposer::NoteProposer;
use super::read_ahead::Reader;
use super::reading::{self, Reading};
use super::roster::roster_of;
use super::runner::ActionRunner;
use super::saved::RestartFiles;
use super::scripts::Scripts;
use super::witness::{self, Shedding};
use crate::agreed::{config_id, digest_of};
use crate::carrier;
use crate::messages::{FailoverMessage, Inbox, MainMessage, Reply, RingMessage, StateDoor};
use crate::state::{text_version, version};
use crate::sys::clock::{boot_ns, timespec, wall_ns};
use crate::sys::realtime::Courtesy;
use crate::sys::sysrq::Sysrq;

/// The longest sleep, in ns: the calendar is looked at so often.
const SLEEP_NS: u64 = 1_000_000_000;
/// A daemon that has to end waits no longer for the reset of its machine, in ns: its gates close only then.
const RESET_NS: u64 = 10_000_000;

/// The previous daemon ran one of so many newest configurations. A store can be ahead of its controller.
const FORMER_MAX: usize = 3;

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
    proposer: NoteProposer,
    /// Clean-ups that are answered once they are on the disks.
    cleanups: Vec<(PendingCleanup, Reply<DetailedFailoverReport>)>,
    inspector: Inspector,
    health: Health,
    trial: TrialWatch,
    scripts: Scripts,
    absent: AbsentFile,
    files: RestartFiles,
    shedding: Shedding,
    sysrq: Option<Sysrq>,
    /// Those of the configurations on disk at the start, until the first one is in force.
    former_options: AddressOptions,
}

impl Worker {
    /// Also gives those of the inherited addresses that go on.
    pub(super) fn new(seat: Seat<'_>) -> io::Result<(Self, BTreeSet<IpAddr>)> {
        let Seat { config, in_force, door, inbox, state, main, inherited, saved, files, homes, host, sysrq } =
            seat;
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
        let mut worker = Self {
            controller: Controller::new(settings, Mutation::None),
            inbox,
            main,
            state,
            runner: ActionRunner::start(config, homes, actions_max)?,
            reader: if own.witness() { Reader::default() } else { Reader::start()? },
            trouble: None,
            proposer: NoteProposer::default(),
            cleanups: Vec::new(),
            inspector: Inspector::new(own.slot(), host, door.clone()),
            health: Health::new(NodeBuild::new(ringbeat_version::RELEASE, ringbeat_version::COMMIT)),
            trial: TrialWatch::default(),
            scripts: Scripts::new(door),
            absent: AbsentFile::new(config.cluster().state()),
            files,
            shedding: Shedding::default(),
            sysrq,
            former_options: AddressOptions::default(),
        };
        let store = worker.state.now();
        let head = store.history.head().filter(|_| !own.witness());
        let stored = head.map(|entry| worker.load(entry, reading::read(&entry.change.text())));
        let (agents, write) =
            legacy_agents::load(config.cluster().state(), stored.as_ref().map(|it| &*it.desired));
        worker.runner.legacy_agents = agents;
        write.into_iter().for_each(|it| worker.main.send(it));
        let entries = store.history.entries().iter().rev().filter(|_| !inherited.is_empty());
        let mut texts: Vec<String> =
            entries.map(|entry| Notes::split(&entry.change.text()).0.to_owned()).collect();
        // Most changes are of the notes behind them.
        texts.dedup();
        for entry in store.history.entries().iter().rev().take(FORMER_MAX).filter(|_| !own.witness()) {
            let text = entry.change.text();
            if ["routes", "rules", "mac"].iter().any(|it| text.contains(it)) {
                worker.former_options =
                    AddressOptions::of(&stored::in_part(Notes::split(&text).0)).after(worker.former_options);
            }
        }
        let found = Inheritance {
            absent: worker.absent.read(&store),
            stored,
            resources: worker.runner.left(),
            addresses: inherited,
            history: texts.iter().map(|text| stored::in_part(text)).collect(),
            saved,
        };
        let kept = worker.controller.restore(found, boot_ns());
        Ok((worker, kept))
    }

    fn feed(&mut self, input: ControllerInput) {
        self.controller.handle(input, boot_ns());
    }

    /// Also before each request, whose answer must not rest on an older condition of the store.
    fn begin_round(&mut self) {
        self.feed(ControllerInput::Round { store: self.state.condition(), wall_ns: wall_ns() });
    }

    /// Runs until the main loop has gone.
    pub(super) fn run(mut self, mut courtesy: Courtesy) {
        loop {
            let now_ns = boot_ns();
            courtesy.look(now_ns);
            self.begin_round();
            self.inbox.wake.clear();
            while let Some(message) = self.inbox.mailbox.take() {
                if let FailoverMessage::End(restart) = message {
                    return restart.iter().for_each(|it| {
                        self.files.save(self.controller.save(), self.state.condition().role, it.until_ns)
                    });
                }
                self.take(message);
                self.carry_out();
                // There may be no end to them, and each may cost a plan.
                courtesy.look(boot_ns());
            }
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
        self.proposer.poll(controller);
        let (interfaces, mut states) = (&self.inspector.host.interfaces, BTreeMap::new());
        let is_up = |address: IpAddr, named: &str| {
            interfaces.choose(Some(named), address).is_ok_and(|interface| {
                *states.entry(interface).or_insert_with_key(|name| carrier::fault(name).is_none())
            })
        };
        controller.check_interfaces(is_up, boot_ns());
        controller.handle(ControllerInput::Tick, boot_ns());
        if is_due(self.inspector.inspection.next_timeout()) {
            self.inspector.inspect(inspection::Input::Timeout);
        }
        let notices = self.trial.poll(&mut self.health, controller, boot_ns());
        notices.into_iter().for_each(|it| self.main.send(MainMessage::Script(it)));
        // Tests of devices are cancelled before a fencing uses one.
        let health = self.health.report(controller, &mut self.runner.descriptions, boot_ns());
        health.cancelled.into_iter().for_each(|id| self.runner.agents.cancel(id));
        health.orders.into_iter().for_each(|order| self.runner.agents.order(order));
        self.carry_out();
        self.submit(health.message.map(|bytes| (bytes, false)).into_iter().collect());
        let ledger = self.controller.ledger();
        let done: Vec<_> = self.cleanups.extract_if(.., |(it, _)| ledger.is_done(it, boot_ns())).collect();
        done.into_iter().for_each(|(_, reply)| drop(reply.send(self.reporter().report())));
        if is_due(self.runner.next_timeout()) {
            self.runner.inform(&self.controller);
        }
        self.shedding.shed_if_due();
    }

    fn wait(&self) {
        let now_ns = boot_ns();
        let timeouts = [
            self.controller.next_timeout(),
            self.inspector.inspection.next_timeout(),
            self.health.next_timeout(),
            self.shedding.at_ns,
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
            FailoverMessage::Obstacles(obstacles) => self.health.set_obstacles(obstacles),
            FailoverMessage::Observed(found) => {
                self.trial.observe(found, &mut self.health, &mut self.controller, boot_ns())
            }
            FailoverMessage::Tracked { id, name, result } => {
                if self.controller.check_ended(id, result.clone(), boot_ns()) {
                    self.health.note_track(name, &result, &self.controller);
                }
            }
            FailoverMessage::Claimed { id, result } => {
                self.scripts.stop(id);
                self.feed(ControllerInput::ClaimEnded { id, result });
            }
            FailoverMessage::ScriptEnded { resource, script, result } => {
                self.feed(ControllerInput::ScriptEnded {
                    resource: resource.clone(),
                    has_failed: result.is_err(),
                });
                self.main.send(MainMessage::Script(notify_notice(
                    resource,
                    &script,
                    result,
                    &self.controller,
                )));
            }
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
                self.files.save_checks(self.controller.save().checks, until_ns)
            }
            FailoverMessage::Drain => self.feed(ControllerInput::Drain),
            FailoverMessage::Asked { request, reply } => {
                self.begin_round();
                match requests::execute(request, &mut self.controller, boot_ns()) {
                    Ok(Some(cleaning)) => self.cleanups.push((cleaning, reply)),
                    // Whoever asked may be gone.
                    result => drop(reply.send(result.and_then(|_| self.reporter().report()))),
                }
            }
            FailoverMessage::Admin { action, reply } => {
                self.begin_round();
                let _ = reply.send(operations::execute(action, &mut self.controller));
            }
            FailoverMessage::Recover { cause, by, reply } => {
                self.begin_round();
                let _ = reply.send(Ok(operations::begin(
                    &AdminRequest::Recover(cause),
                    Some(by),
                    &mut self.controller,
                )));
            }
            FailoverMessage::Builds(reply) => drop(reply.send(self.health.builds(&self.controller))),
            FailoverMessage::Sample(reply) => drop(reply.send(self.reporter().sample())),
            FailoverMessage::Inspect { wanted, reply } => {
                self.inspector.ask_all(wanted, reply, &self.controller)
            }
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
        if let ToController::Deliver { from, bytes } = &message
            && let Some(events) = self.health.hear(*from, bytes, &self.controller)
        {
            let noted = |(event, resource)| MainMessage::Noted { event, resource, stamp_ns: boot_ns() };
            let tracks = events.tracks.into_iter().map(MainMessage::Script);
            return events.devices.into_iter().map(noted).chain(tracks).for_each(|it| self.main.send(it));
        }
        match &message {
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
        self.controller.handle(message, boot_ns());
    }

    fn carry_out(&mut self) {
        while let Some(output) = self.controller.poll_output() {
            match output {
                Output::Run { act, begin_by_ns } => self.runner.run(&act, begin_by_ns, &mut self.controller),
                Output::Reload(reload) => self.runner.reload(&reload, &mut self.controller),
                Output::Reloaded { question, results } => {
                    for (key, result) in &results {
                        match result {
                            Ok(()) => tracing::info!(resource = key.name(), "reloaded the resource"),
                            Err(reason) => tracing::warn!(
                                resource = key.name(),
                                reason = reason.to_string(),
                                "cannot reload the resource"
                            ),
                        }
                    }
                    self.inspector.inspect(inspection::Input::Looked {
                        question,
                        findings: members::reload_findings(results),
                    });
                }
                Output::WithdrawProposal => self.proposer.withdraw(),
                Output::Device(order) => self.runner.agents.order(orders::device_order(order)),
                Output::Cancel(id) => self.runner.agents.cancel(id),
                Output::Ended { act, ended } => self.runner.ended(&act, ended),
                Output::Script { state, script } => self.scripts.notify(state, script),
                Output::Forget(key) => self.runner.forget(&key, &self.controller),
                Output::Adopt { key, definition } => self.runner.adopt(key, definition),
                Output::Absent(report) => self.main.send(self.absent.write(report)),
                Output::Propose(proposal) => {
                    self.proposer.propose(&proposal, &self.state, &mut self.controller)
                }
                Output::Save(running) => self.files.save_running(running),
                Output::StartCheck { id, check: Check::Track(track) } => self.scripts.start_track(id, track),
                Output::StartCheck { id, check: Check::Ping(reach) } => {
                    self.runner.agents.order(orders::ping_order(id, &reach))
                }
                Output::StopCheck(id) if self.scripts.stop(id) => {}
                Output::StopCheck(id) => self.runner.agents.cancel(id),
                Output::Claim(run) => self.scripts.claim(run),
                Output::CancelClaim(id) => drop(self.scripts.stop(id)),
                Output::ClaimEvent { resource, event } => {
                    self.main.send(MainMessage::Noted {
                        event: claim_event(event),
                        resource,
                        stamp_ns: boot_ns(),
                    });
                }
                Output::Unconfirmed(desired) => {
                    tracing::warn!(
                        "no majority has confirmed the cluster configuration yet; this node monitors and stops its resources by the copy on its disk"
                    );
                    self.runner.outdate();
                    self.send_address_options(&desired);
                    self.main.send(MainMessage::Alerts(desired.in_force().alerts.clone()));
                    self.inspector.watch(&desired, self.controller.nodes().own_name());
                    self.update_services();
                }
                Output::Draining(until_ns) => self.main.send(MainMessage::BusyUntil(until_ns)),
                Output::Told(told) => {
                    let exit_code = self.health.note_told(&told, &self.controller, wall_ms());
                    self.main.send(MainMessage::Told { told, exit_code });
                }
                Output::Released => self.main.send(MainMessage::Node(ToSupervisor::Released)),
                Output::SelfFence(reason) => self.end(&reason),
                Output::Supervisor(message) => self.main.send(MainMessage::Node(message)),
                Output::Replication(message) => self.state.ring.send(RingMessage::Node(message)),
            }
        }
        let messages = self.inspector.carry_out(&mut self.controller, &mut self.runner);
        self.submit(messages);
    }

    fn submit(&self, messages: Vec<(bytes::Bytes, bool)>) {
        if !messages.is_empty() {
            self.state.ring.send(RingMessage::Node(ToReplication::Submit(messages)));
        }
    }

    /// Another build may have proposed it.
    fn committed(&mut self, entry: &Arc<Entry>, (desired, error): Reading) {
        self.proposer.committed = Some(Arc::clone(entry));
        self.runner.outdate();
        self.send_address_options(&desired);
        if let Some(error) = &error {
            tracing::error!(
                error,
                "this version cannot apply the cluster configuration, so no resource starts here; \
                 upgrade this node"
            );
        } else if !self.controller.is_witness() {
            self.inspector.watch(&desired, self.controller.nodes().own_name());
        }
        let (before, loaded) = (self.controller.desired().cloned(), self.load(entry, (desired, error)));
        self.feed(ControllerInput::Committed(loaded));
        if let Some(after) = self.controller.desired().filter(|_| self.trouble.is_none()) {
            let shown = text_version(&self.state.now().history, entry.version);
            config_events(before.as_deref(), after, entry, shown).for_each(|it| self.main.send(it));
            self.runner.share_metadata(&mut self.controller);
        }
        self.update_services();
    }

    fn send_address_options(&mut self, desired: &Desired) {
        let options = AddressOptions::of(desired).after(std::mem::take(&mut self.former_options));
        self.main.send(MainMessage::AddressOptions(options));
    }

    fn update_services(&mut self) {
        // A service that was left running is adopted first.
        self.carry_out();
        self.controller
            .machine()
            .member()
            .running()
            .for_each(|key| self.runner.set_care(key, &self.controller));
    }

    fn load(&mut self, entry: &Entry, (mut desired, error): Reading) -> LoadedConfiguration {
        let (version, is_partial) = (version_of(entry), error.is_some());
        self.trouble = error.map(|why| format!("this version cannot apply the cluster configuration: {why}"));
        if !is_partial {
            legacy::add_stop(&mut desired, &self.state.now().history, entry.version);
        }
        let needs_fallback = is_partial && self.controller.machine().member().is_unconfirmed();
        let fallback = if needs_fallback { self.last_read(version) } else { None };
        LoadedConfiguration { version, desired, is_partial, fallback }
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
        self.health.supervised(&report, wall_ms());
        match report {
            Report::Failing { .. } => {}
            Report::Outcome(outcome) => self.outcome(outcome),
            Report::Attributes(attributes) => {
                self.runner.outdate();
                attributes
                    .into_iter()
                    .for_each(|it| outcomes::set_attribute(it, &mut self.controller, boot_ns()));
            }
            Report::Died { resource, why, again_in, at_ns, .. } => {
                let restart_in_ms = again_in.map(|pause| pause.as_millis() as u64);
                let event = Event::ServiceDied { exit: why, restart_in_ms };
                self.main.send(MainMessage::Noted { event, resource, stamp_ns: at_ns });
            }
            Report::Changed { resource, code, reason } => {
                let changed =
                    Input::Changed { key: Key::of(&resource), ended: outcomes::ended_by(code), reason };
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
        if self.health.note_outcome(&outcome, controller, boot_ns(), wall_ms()) {
            return;
        }
        if outcome.id >= FIRST_DEVICE_ORDER {
            let answer = outcomes::device_answer(&outcome);
            self.feed(ControllerInput::DeviceAnswered { id: outcome.id, answer, reason: outcome.reason });
        } else if self.runner.descriptions.heard(&outcome) || self.inspector.looks.heard(&outcome) {
            self.runner.share_metadata(controller);
            self.inspector.end_looks(&self.runner.descriptions);
        } else if !controller.check_ended(outcome.id, outcomes::ping_result(&outcome), boot_ns())
            && !self.runner.adopted(&outcome, controller)
        {
            outcomes::finish(outcome, controller, boot_ns());
        }
    }

    fn reporter(&self) -> Reporter<'_> {
        let place = self.controller.version().map(|Version { view, index }| Place { view, index });
        let version = place.map(|place| version(text_version(&self.state.now().history, place)));
        Reporter {
            controller: &self.controller,
            health: &self.health,
            version,
            now_ns: boot_ns(),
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

fn claim_event(event: ClaimEvent) -> Event {
    let action = "claim".to_owned();
    match event {
        ClaimEvent::Pending(why) => {
            Event::Ordered { action, target: None, reason: format!("{why}; not serving until it is claimed") }
        }
        ClaimEvent::Held => Event::Done { action },
        ClaimEvent::Failed(reason) => Event::ResourceFailed { action: Some(action), reason, exit_code: None },
    }
}

fn wall_ms() -> u64 {
    wall_ns() / 1_000_000
}

fn version_of(entry: &Entry) -> Version {
    Version { view: entry.version.view, index: entry.version.index }
}
