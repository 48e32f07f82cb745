//! The thread's own loop: news, what agents report, what is due; and what the machine makes of it.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::sync::Arc;

use ringbeat_admin::former_engine::TakeoverFiles;
use ringbeat_admin::stored;
use ringbeat_agents::Report;
use ringbeat_cluster::limits::WITNESS_ENTRIES_MAX;
use ringbeat_cluster::state::{Entry, History, Place};
use ringbeat_control::{FailoverReport, NodeBuild};
use ringbeat_core::failover::Version;
use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::admin::AdminRequest;
use ringbeat_core::node::controller::{self, PendingCleanup};
use ringbeat_core::node::floating::AddressOptions;
use ringbeat_core::node::messages::ToSupervisor;
use ringbeat_core::node::restart::Inheritance;
use ringbeat_failover_node::health::Obstacles;
use ringbeat_failover_node::node::{FailoverNode, NodeInput, NodeOutput, StoredHistory};
use ringbeat_failover_node::report::Reporter;
use ringbeat_failover_node::{operations, requests};
use ringbeat_mailbox::Sender;
use ringbeat_policy::desired::{Desired, Notes};
use rustix::event::{PollFd, PollFlags, poll};
use tokio::sync::oneshot::Receiver;
use tokio::sync::oneshot::error::TryRecvError;

use super::Seat;
use super::absent::AbsentFile;
use super::config_events::config_events;
use super::former_engine::{EngineHost, end_of_phase};
use super::inspect::Inspector;
use super::legacy_agents;
use super::read_ahead::Reader;
use super::reading::{self};
use super::roster::roster_of;
use super::runner::ActionRunner;
use super::saved::RestartFiles;
use super::scripts::Scripts;
use super::startups::Startups;
use super::waiters::Waiters;
use super::witness::{self, Shedding};
use crate::configuration::agreed::{config_id, digest_of};
use crate::control::state::{is_same_text, text_version, version};
use crate::messages::{Answer, FailoverMessage, Inbox, MainMessage, Reply, RingMessage, StateDoor};
use crate::netstack::carrier;
use crate::sys::clock::{boot_ns, timespec, wall_ns};
use crate::sys::realtime::Courtesy;
use crate::sys::sysrq::Sysrq;

/// The longest sleep, in ns: the calendar is looked at so often.
const SLEEP_NS: u64 = 1_000_000_000;
/// A daemon that has to end waits no longer for the reset of its machine, in ns: its gates close only then.
const RESET_NS: u64 = 10_000_000;

/// The previous daemon ran one of so many newest configurations. A store can be ahead of its controller.
const FORMER_MAX: usize = 3;

/// The machine, and the parts that do its I/O. Each part owns its state.
pub(super) struct Worker {
    node: FailoverNode,
    inbox: Inbox<FailoverMessage>,
    main: Sender<MainMessage>,
    state: StateDoor,
    runner: ActionRunner,
    reader: Reader,
    /// The version from which the pending proposal was made, and its answer.
    proposal: Option<(Version, Receiver<Answer>)>,
    /// Clean-ups that are answered once they are on the disks.
    cleanups: Vec<(PendingCleanup, Reply<FailoverReport>)>,
    waiters: Waiters,
    startups: Startups,
    inspector: Inspector,
    engine: EngineHost,
    /// The answer to the end of a phase. Dropping it would withdraw the proposal.
    phase_proposal: Option<Receiver<Answer>>,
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
        let Seat {
            config,
            in_force,
            door,
            inbox,
            state,
            main,
            inherited,
            saved,
            files,
            homes,
            host,
            meter,
            sysrq,
        } = seat;
        let own = config.own();
        let actions_max = 2 * std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
        let settings = controller::Config {
            own: own.slot(),
            roster: roster_of(in_force.unwrap_or(config)),
            next: in_force.map(|_| (digest_of(config_id(config)), roster_of(config))),
            actions_max: actions_max as u32,
            witness_entries_max: own.witness().then_some(WITNESS_ENTRIES_MAX),
            has_sysrq: sysrq.is_some(),
            serves_corosync: config.corosync().is_some(),
        };
        let mut worker = Self {
            node: FailoverNode::new(
                settings,
                NodeBuild::new(ringbeat_version::RELEASE, ringbeat_version::COMMIT),
                Mutation::None,
            ),
            inbox,
            main,
            state,
            runner: ActionRunner::start(config, homes, actions_max)?,
            reader: if own.witness() { Reader::default() } else { Reader::start()? },
            proposal: None,
            cleanups: Vec::new(),
            waiters: Waiters::new(boot_ns()),
            startups: Startups::default(),
            engine: EngineHost::new(TakeoverFiles::new(&host.state, &host.control), door.clone()),
            phase_proposal: None,
            scripts: Scripts::new(door.clone(), ringbeat_agents::FreezeWatch::new(host.cgroups.as_ref())),
            inspector: Inspector::new(host, door, meter),
            absent: AbsentFile::new(config.cluster().state()),
            files,
            shedding: Shedding::default(),
            sysrq,
            former_options: AddressOptions::default(),
        };
        let store = worker.state.now();
        let stored = worker.node.load_newest(stored_history(&store.history));
        let (agents, write) =
            legacy_agents::load(config.cluster().state(), stored.as_ref().map(|it| &*it.desired));
        worker.node.set_legacy_agents(agents);
        write.into_iter().for_each(|it| worker.main.send(it));
        let entries = store.history.entries().iter().rev().filter(|_| !inherited.is_empty());
        let mut texts: Vec<String> =
            entries.map(|entry| Notes::split(&entry.change.text()).0.to_owned()).collect();
        // Most changes are of the notes behind them.
        texts.dedup();
        if let Some(newest) = &stored {
            worker.former_options = former_options(&newest.desired, &store.history);
        }
        let (absent, write) = worker.absent.read(&store);
        if let Some(write) = write {
            worker.main.send(write);
        }
        let found = Inheritance {
            absent,
            stored,
            resources: worker.runner.left(),
            addresses: inherited,
            history: texts.iter().map(|text| stored::in_part(text)).collect(),
            saved,
        };
        let kept = worker.node.controller_mut().restore(found, boot_ns());
        Ok((worker, kept))
    }

    fn feed(&mut self, input: NodeInput) {
        self.node.handle(input, boot_ns());
    }

    /// Also before each request, whose answer must not rest on an older condition of the store.
    fn begin_round(&mut self) {
        self.feed(NodeInput::Round { store: self.state.condition(), wall_ns: wall_ns() });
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
                    if let Some(restart) = restart {
                        self.files.save(self.node.save(), self.state.condition().role, restart.until_ns);
                    }
                    return;
                }
                self.take(message);
                self.carry_out();
                // There may be no end to them, and each may cost a plan.
                courtesy.look(boot_ns());
            }
            while let Some(report) = self.runner.agents.next() {
                if let Report::Died { resource, .. } = &report {
                    self.startups.note_exit(resource, boot_ns());
                }
                self.feed(NodeInput::Agent(report));
                self.carry_out();
                // An action that fails at once leads to the next, so this loop may not end soon either.
                courtesy.look(boot_ns());
            }
            self.end_round();
            self.wait();
        }
    }

    fn end_round(&mut self) {
        self.poll_proposal();
        let (interfaces, mut states) = (&self.inspector.host.interfaces, BTreeMap::new());
        let is_up = |address: IpAddr, named: &str| {
            interfaces.choose(Some(named), address).is_ok_and(|interface| {
                *states.entry(interface).or_insert_with_key(|name| carrier::fault(name).is_none())
            })
        };
        self.node.controller_mut().check_interfaces(is_up, boot_ns());
        let received = |address: IpAddr, named: &str| {
            let interface: String = interfaces.choose(Some(named), address).ok()?;
            interfaces.is_copper_link(&interface).then(|| carrier::received_packets(&interface))?
        };
        self.node.controller_mut().check_cables(received, boot_ns());
        self.feed(NodeInput::Tick);
        self.carry_out();
        let ledger = self.node.controller().ledger();
        let done: Vec<_> = self.cleanups.extract_if(.., |(it, _)| ledger.is_done(it, boot_ns())).collect();
        done.into_iter().for_each(|(_, reply)| drop(reply.send(self.reporter().report())));
        if self.runner.next_timeout().is_some_and(|at_ns| at_ns <= boot_ns()) {
            self.runner.inform(self.node.controller());
        }
        self.serve_waiters();
        self.shedding.shed_if_due();
    }

    /// Comes after the tick, so that this node's answer to a member follows all that the round has sent.
    fn serve_waiters(&mut self) {
        self.waiters.answer(&self.node);
        if self.waiters.is_quiet_awaited() {
            self.node.check_quiet(self.state.condition(), boot_ns());
        }
        self.startups.check_at_ns = None;
        let is_starting = || self.startups.is_any_pending(self.inspector.host.cgroups.as_ref(), boot_ns());
        self.node.answer_quiet_checks(is_starting, boot_ns());
        self.carry_out();
    }

    fn poll_proposal(&mut self) {
        let Some((from, answer)) = &mut self.proposal else { return };
        let result = match answer.try_recv() {
            Err(TryRecvError::Empty) => return,
            Err(TryRecvError::Closed) => Err("the ring has stopped".to_owned()),
            Ok(answer) => answer.map(drop).map_err(|error| error.to_string()),
        };
        self.node.handle(NodeInput::ProposalEnded { from: *from, result }, boot_ns());
        self.proposal = None;
    }

    fn wait(&self) {
        let now_ns = boot_ns();
        let timeouts = [
            self.node.next_timeout(),
            self.shedding.at_ns,
            self.startups.check_at_ns,
            self.cleanups.iter().map(|(cleaning, _)| cleaning.until_ns).min(),
            self.runner.next_timeout(),
        ];
        let until_ns = timeouts.into_iter().flatten().min().unwrap_or(u64::MAX).min(now_ns + SLEEP_NS);
        let fds = [self.inbox.wake.as_fd(), self.runner.agents.fd()];
        let mut fds = fds.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN));
        let _ = poll(&mut fds, Some(&timespec(until_ns.saturating_sub(now_ns))));
    }

    fn take(&mut self, message: FailoverMessage) {
        if self.node.controller().is_witness() && !matches!(message, FailoverMessage::Obstacles(_)) {
            self.shedding.worked();
        }
        match message {
            FailoverMessage::Node(message) => self.feed(NodeInput::Message(message)),
            FailoverMessage::Obstacles(Obstacles::Disks { full, error }) => {
                let error: Option<String> = error.or_else(|| self.state.now().trouble);
                self.feed(NodeInput::Obstacles(Obstacles::Disks { full, error }));
            }
            FailoverMessage::Obstacles(obstacles) => self.feed(NodeInput::Obstacles(obstacles)),
            FailoverMessage::Observed(found) => self.feed(NodeInput::Observed(found)),
            FailoverMessage::Engine(found) => self.feed(NodeInput::Engine(found)),
            FailoverMessage::EngineStepEnded { step, result } => {
                self.feed(NodeInput::EngineStepEnded { step, result })
            }
            FailoverMessage::Tracked { id, name, result } => {
                self.feed(NodeInput::Tracked { id, name, result })
            }
            FailoverMessage::Claimed { id, result } => {
                self.scripts.stop_claim(id);
                self.feed(NodeInput::Claimed { id, result });
            }
            FailoverMessage::ScriptEnded { resource, script, result } => {
                self.feed(NodeInput::ScriptEnded { resource, script, result })
            }
            // Whoever has made the change waits for the disks anyway, and not for this after them.
            FailoverMessage::Pending(entry) => self.reader.begin(entry),
            FailoverMessage::Committed(entry) => self.committed(&entry),
            FailoverMessage::HandOver(until_ns) => self.files.save_checks(self.node.save().checks, until_ns),
            FailoverMessage::Drain => self.feed(NodeInput::Drain),
            FailoverMessage::Asked { request, reply } => {
                self.begin_round();
                match requests::execute(request, self.node.controller_mut(), boot_ns()) {
                    Ok(Some(cleaning)) => self.cleanups.push((cleaning, reply)),
                    // Whoever asked may be gone.
                    result => drop(reply.send(result.and_then(|_| self.reporter().report()))),
                }
            }
            FailoverMessage::Admin { action, reply } => {
                self.begin_round();
                let _ = reply.send(operations::execute(action, self.node.controller_mut()));
            }
            FailoverMessage::Recover { cause, by, reply } => {
                self.begin_round();
                let _ = reply.send(Ok(operations::begin(
                    &AdminRequest::Recover(cause),
                    Some(by),
                    self.node.controller_mut(),
                )));
            }
            FailoverMessage::Wait { until, reply } => {
                self.waiters.add(until, reply, boot_ns());
                // A snapshot needs the revision, also while the mailbox does not get empty.
                self.waiters.answer(&self.node);
            }
            FailoverMessage::Sample(reply) => drop(reply.send(self.reporter().sample())),
            FailoverMessage::Inspect { wanted, reply } => {
                self.inspector.ask_all(wanted, reply, &mut self.node)
            }
            FailoverMessage::Seen { question, findings } => {
                self.feed(NodeInput::FilesChecked { question, findings })
            }
            FailoverMessage::Checked { question, findings } => {
                self.feed(NodeInput::Answer { question, findings })
            }
            FailoverMessage::End(_) => {}
        }
    }

    fn carry_out(&mut self) {
        while let Some(output) = self.node.poll_output() {
            self.runner.update_environment(self.node.controller());
            match output {
                NodeOutput::Run { act, order } => self.runner.run(&act, *order, self.node.controller()),
                NodeOutput::Job(order) => self.runner.agents.order(*order),
                NodeOutput::Cancel(id) => self.runner.agents.cancel(id),
                NodeOutput::Signal(reload) => {
                    let result: Result<(), String> = self.runner.signal(&reload);
                    self.feed(NodeInput::Signalled { id: reload.id, result });
                }
                NodeOutput::AttributeAnswer { id, result } => {
                    self.runner.answer(id, result, self.node.controller())
                }
                NodeOutput::StatusChanged => self.runner.outdate(),
                NodeOutput::Ended { act, ended } => {
                    self.runner.starts.note(&act, Some(ended));
                    self.startups.note(&act, ended, boot_ns());
                }
                NodeOutput::Forget(key) => self.runner.forget(&key, self.node.controller()),
                NodeOutput::Script { state, script } => self.scripts.notify(state, script),
                NodeOutput::StartTrack { id, track } => self.scripts.start_track(id, track),
                NodeOutput::StopTrack(id) => self.scripts.stop_track(id),
                NodeOutput::Claim(run) => self.scripts.claim(run),
                NodeOutput::CancelClaim(id) => self.scripts.stop_claim(id),
                NodeOutput::Propose { from, change } => {
                    self.proposal = Some((from, self.state.propose(change)))
                }
                NodeOutput::WithdrawProposal => self.proposal = None,
                NodeOutput::EndMigration { base, phase } => {
                    if let Some(change) = end_of_phase(&base, phase) {
                        self.phase_proposal = Some(self.state.propose(change));
                    }
                }
                NodeOutput::EngineStep(order) => self.engine.order(order),
                NodeOutput::InForce(desired) => self.send_address_options(&desired),
                NodeOutput::Ports(ports) => self.inspector.host.ports.store(Arc::new(ports)),
                NodeOutput::Absent(report) => self.main.send(self.absent.write(report)),
                NodeOutput::Save(running) => self.files.save_running(running),
                NodeOutput::Query { question, query } => {
                    self.inspector.query(question, query, self.node.controller())
                }
                NodeOutput::Validate { question, text } => {
                    self.inspector.validate(question, &text, &mut self.node)
                }
                NodeOutput::Measure { question, request } => self.inspector.measure(question, request),
                NodeOutput::StartTest { question, test } => {
                    self.inspector.test_starts(question, test, &mut self.node)
                }
                NodeOutput::Answers { number, findings } => {
                    self.inspector.answer_inspection(number, findings, self.node.controller())
                }
                NodeOutput::Unconfirmed(desired) => {
                    tracing::warn!(
                        "no majority has confirmed the cluster configuration yet; this node monitors and stops its resources by the copy on its disk"
                    );
                    self.runner.outdate();
                    self.send_address_options(&desired);
                    self.main.send(MainMessage::Alerts(desired.in_force().alerts.clone()));
                    self.engine.configure(&desired);
                    self.inspector.watch(&desired, self.node.controller().nodes().own_name());
                    self.update_services();
                }
                NodeOutput::Draining(until_ns) => self.main.send(MainMessage::BusyUntil(until_ns)),
                NodeOutput::Told { told, exit_code } => self.main.send(MainMessage::Told { told, exit_code }),
                NodeOutput::Event { event, resource, stamp_ns } => {
                    self.main.send(MainMessage::Noted { event, resource, stamp_ns })
                }
                NodeOutput::Fault(event) => self.main.send(MainMessage::Fault(event)),
                NodeOutput::Notice(notice) => self.main.send(MainMessage::Script(notice)),
                NodeOutput::Released => self.main.send(MainMessage::Node(ToSupervisor::Released)),
                NodeOutput::SelfFence(reason) => self.end(&reason),
                NodeOutput::Supervisor(message) => self.main.send(MainMessage::Node(message)),
                NodeOutput::Replication(message) => self.state.ring.send(RingMessage::Node(message)),
            }
        }
    }

    /// Another build may have proposed it.
    fn committed(&mut self, entry: &Arc<Entry>) {
        let (desired, error) =
            if self.node.controller().is_witness() { witness::read(entry) } else { self.reader.read(entry) };
        self.send_address_options(&desired);
        if let Some(error) = &error {
            tracing::error!(
                error,
                "this version cannot apply the cluster configuration, so no resource starts here; \
                 upgrade this node"
            );
        } else if !self.node.controller().is_witness() {
            self.engine.configure(&desired);
            self.inspector.watch(&desired, self.node.controller().nodes().own_name());
        }
        let before: Option<Arc<Desired>> = self.node.controller().desired().cloned();
        let is_whole: bool = error.is_none();
        let history = self.state.now().history;
        self.node.commit(entry, (desired, error), stored_history(&history), boot_ns());
        if is_whole && let Some(after) = self.node.controller().desired() {
            for event in config_events(before.as_deref(), after, entry, text_version(&history, entry.version))
            {
                self.main.send(event);
            }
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
        for key in self.node.controller().machine().member().running() {
            self.runner.set_care(key, self.node.controller());
        }
    }

    fn reporter(&self) -> Reporter<'_> {
        let place = self.node.controller().version().map(|Version { view, index }| Place { view, index });
        let version = place.map(|place| version(text_version(&self.state.now().history, place)));
        self.node.reporter(version, boot_ns())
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

fn stored_history(history: &History) -> StoredHistory<'_> {
    StoredHistory { history, read: &|entry| reading::read(&entry.change.text()) }
}

/// The routes and rules that the previous daemon may have installed.
fn former_options(newest: &Desired, history: &History) -> AddressOptions {
    let mut options = AddressOptions::of(newest);
    let entries = history.entries().iter().rev().take(FORMER_MAX);
    for (later, entry) in entries.clone().zip(entries.skip(1)) {
        // Most changes are of the notes, and a large text is slow to parse.
        if !is_same_text(later, entry) {
            options =
                AddressOptions::of(&stored::in_part(Notes::split(&entry.change.text()).0)).after(options);
        }
    }
    options
}
