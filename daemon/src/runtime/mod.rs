//! The main loop: one thread that waits, feeds the supervisor (`ringbeat_core::node::supervisor`), and carries out what it says.
//!
//! It follows the core's contract to the letter: everything that is waiting goes in first, then the timers. It never
//! blocks on a disk, a client or a peer. Its beat, which every frame carries to the peers, is the first thing of each
//! round, so a loop that hangs anywhere is told by the kernel as stalled.

mod address_table;
mod drift;
mod events;
mod faults;
mod files;
mod floating;
mod guest;
mod kernel;
mod keys;
mod links;
mod queued_packets;
mod quorum;
mod recovery;
mod reload;
mod report;
mod restart;
mod sleep;
mod test_requests;
mod test_session;
mod watchdog;
mod watchdog_thread;

use std::collections::BTreeSet;
use std::fs::File;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use ipnet::IpNet;
use ringbeat_agents::Tree;
use ringbeat_common::event::LEASE_CELL;
use ringbeat_common::limits::GATES_MAX;
use ringbeat_common::test_session::FIRST_TEST_CELL;
use ringbeat_config::Config;
use ringbeat_control::{DaemonState, Event, EventRecord, Realtime, incarnation_text};
use ringbeat_core::mutation::Mutation;
use ringbeat_core::node::admin::{DaemonRestart, KeyChange};
use ringbeat_core::node::floating::{self as addresses, FloatingIps};
use ringbeat_core::node::supervisor::{GateChange, Handover, Input, Output, Startup, Supervisor, ViewEvent};
use ringbeat_health::watch::StallWatch;
use ringbeat_mailbox::Mailbox;

use self::address_table::AddressTable;
use self::drift::DriftBound;
use self::events::{EventWriter, record};
use self::files::PendingWrites;
pub use self::files::StateFiles;
pub use self::floating::AddressPort;
use self::floating::{ThisHost, configured, event_of};
pub use self::kernel::KernelPort;
use self::links::Links;
use self::watchdog::WatchdogDevice;
use crate::address::AddressThread;
use crate::configuration::keys::Keys;
use crate::control::server::Ask;
use crate::corosync::CorosyncService;
use crate::disk::reserve;
use crate::frontend::journal::Journal;
use crate::messages::{FailoverDoor, Inbox, MainMessage, RingMessage};
use crate::netstack::carrier::Downcheck;
use crate::netstack::netlink::{GROUP_LINK, Subscription};
use crate::network::Network;
use crate::pacemaker::Pacemaker;
use crate::plane::Plane;
use crate::plane::features::KernelSupport;
use crate::plane::inbox::Datagram;
use crate::plane::pins::{BPFFS, Pins};
use crate::process::exit::{Exit, Refusal};
use crate::process::stop::{self, Stop};
use crate::ring::RingPlane;
use crate::sys::clock::boot_ns;
use crate::sys::realtime;

/// Between two looks over all cells for events that a full ring has lost.
const LOOK_NS: u64 = 100_000_000;
/// After this long without an event, the loop has a round only for a timer or a look.
const IDLE_AFTER_NS: u64 = 1_000_000_000;

/// What the start has found, for reports and for the exit.
pub struct NodeInfo {
    /// The configuration in force.
    pub config: Arc<Config>,
    /// The same for the other threads. Only the main loop replaces it.
    pub running: Arc<ArcSwap<Config>>,
    /// Where it was read.
    pub config_path: PathBuf,
    /// That is a corosync.conf whose version the daemons choose.
    pub has_automatic_version: bool,
    /// What this kernel has.
    pub support: KernelSupport,
    /// The incarnation to open as.
    pub incarnation: u64,
    /// Whether it is that of a daemon that handed over.
    pub adopted: bool,
    /// The previous daemon has handed over that this node may presume its peer down.
    pub may_presume: bool,
    /// The previous daemon has left running a resource that runs on only one node.
    pub is_holder: bool,
    /// Where the pins are.
    pub pins: Option<Pins>,
    /// Where resources have their cgroups, if there are any.
    pub cgroups: Option<Tree>,
    /// Why the main loop was refused real-time scheduling.
    pub loop_error: Option<String>,
    /// What real-time scheduling was granted to the thread of the probes.
    pub realtime: Arc<Mutex<Realtime>>,
    /// Held as long as the daemon runs.
    pub locks: Vec<File>,
}

/// The main loop's ends of the other threads.
pub struct Threads {
    /// Their messages.
    pub inbox: Inbox<MainMessage>,
    /// The requests of the control socket.
    pub asks: Mailbox<Ask>,
    /// Whether this daemon was asked to stop.
    pub stop: Stop,
    /// The ordered ring.
    pub ring: RingPlane,
    /// What runs where.
    pub failover: FailoverDoor,
    /// The service for Corosync's client libraries, if it is on.
    pub corosync: Option<CorosyncService>,
    /// Pacemaker, if it may run on this daemon.
    pub pacemaker: Pacemaker,
}

/// The supervisor, and the parts that do its I/O. Each part owns its state.
pub struct Runtime {
    supervisor: Supervisor,
    info: NodeInfo,
    threads: Threads,
    kernel: KernelPort,
    keys: Keys,
    key_change: KeyChange,
    /// The keys that the last reload has read.
    reloaded_keys: Option<Keys>,
    links: Links,
    faults: faults::FaultWatch,
    stall_watch: StallWatch,
    address_port: AddressPort,
    floating: FloatingIps,
    files: StateFiles,
    writes: PendingWrites,
    stored_survivor: recovery::StoredSurvivor,
    reloading: Option<reload::PendingReload>,
    events: EventWriter,
    watchdog: WatchdogDevice,
    carrier: Option<Subscription>,
    downcheck: Downcheck,
    drift: DriftBound,
    /// When the last kernel event or message of another thread came.
    active_ns: u64,
    /// When the round under way began.
    now_ns: u64,
    look_ns: u64,
    restart: DaemonRestart,
    /// The end of the last announced restart.
    restart_until_ns: u64,
    /// The supervisor has said to exit, and whether that is for a graceful restart.
    exit: Option<bool>,
    /// When this daemon started.
    since_ns: u64,
    /// The longest round so far.
    round_max_ns: u64,
    /// Events found by the look over the cells.
    events_lost: u64,
    /// The last session of `ringbeat bench` or `ringbeat tune`.
    test_session: Option<test_session::TestSession>,
}

impl Runtime {
    /// Opens the plane, and goes on for a daemon that handed over. `kept` are the address resources that go on with it.
    pub fn open(
        (info, threads, files): (NodeInfo, Threads, StateFiles),
        (mut kernel, network, keys): (KernelPort, Network, Keys),
        (address_port, kept): (AddressPort, &BTreeSet<IpAddr>),
        journal: Journal,
    ) -> Result<Self, Refusal> {
        let (config, incarnation, adopted) = (&info.config, info.incarnation, info.adopted);
        let recovery = recovery::read(config.cluster().state());
        kernel.plane.open(incarnation).map_err(|error| Refusal::new(Exit::Failed, &error))?;
        let (own, now_ns) = (config.own().slot(), boot_ns());
        kernel.plane.beat(now_ns);
        let mut events =
            EventWriter::new(journal, config, files.electorate.outgoing().map(|(before, _)| before));
        events.tell_own(Event::DaemonStarted {
            version: env!("CARGO_PKG_VERSION").to_owned(),
            graceful: adopted,
        });
        let peers: Vec<u8> =
            config.nodes().iter().map(|node| node.slot()).filter(|slot| *slot != own).collect();
        let handover = adopted.then(|| Handover {
            peers: kernel.accepted(&peers),
            cells: kernel.missed_events(&peers, now_ns),
            standing: files.standing.under(kernel.plane.lease().installed().epoch),
        });
        let watchdog = WatchdogDevice::new(config, threads.inbox.wake.clone());
        let store = threads.ring.state().condition().role;
        let startup = Startup {
            keys: keys.held(),
            store,
            recovery,
            pauses: guest::read_pauses(config.cluster().state()),
            may_presume: info.may_presume,
            is_holder: info.is_holder,
            armed_watchdog: watchdog.left_armed(),
            handover,
        };
        let settings = files.supervisor_config(&info, keys.used.cluster_id);
        kernel.addresses = AddressTable::new(config.services());
        let carrier = Subscription::new(GROUP_LINK).inspect_err(
            |error| tracing::warn!(%error, "cannot subscribe to carrier changes; polling instead"),
        );
        let mut runtime = Self {
            stored_survivor: recovery::StoredSurvivor::of(recovery),
            writes: PendingWrites { ceiling: settings.membership.ceiling, ..PendingWrites::default() },
            supervisor: Supervisor::new(settings, startup, &mut kernel, Mutation::None, now_ns),
            links: Links::new(network, own, incarnation, &keys),
            floating: FloatingIps::new(config.own().witness(), Mutation::None),
            drift: DriftBound::apply(config, &kernel),
            active_ns: now_ns,
            faults: faults::FaultWatch::default(),
            stall_watch: StallWatch::default(),
            reloading: None,
            key_change: KeyChange::default(),
            reloaded_keys: None,
            carrier: carrier.ok(),
            downcheck: Downcheck::new(config.ring().totem().downcheck_ms),
            now_ns,
            look_ns: 0,
            restart: DaemonRestart::default(),
            restart_until_ns: 0,
            exit: None,
            since_ns: now_ns,
            round_max_ns: 0,
            events_lost: 0,
            test_session: None,
            info,
            threads,
            kernel,
            keys,
            address_port,
            files,
            events,
            watchdog,
        };
        // The start has given gates to the entries of the file, which may not be in force yet.
        runtime.feed_addresses(addresses::Input::List(configured(runtime.info.config.services())));
        runtime.follow_addresses();
        runtime.follow_links();
        let table = runtime.kernel.plane.gates().map(|gates| gates.desired().entries()).unwrap_or_default();
        runtime.feed_addresses(addresses::Input::TakeOver { table, kept: kept.clone() });
        runtime.feed_addresses(addresses::Input::Tick);
        runtime.carry_out();
        runtime.events.journal.publish();
        let (node, said) =
            (runtime.info.config.own().name(), incarnation_text(incarnation).unwrap_or_default());
        tracing::info!(node, incarnation = %said, adopted, "heartbeats started");
        Ok(runtime)
    }

    /// How it is asked to stop.
    pub const fn stop(&self) -> &Stop {
        &self.threads.stop
    }

    /// Runs until a signal ends it.
    pub fn run(mut self) -> Result<(), Refusal> {
        stop::notify_ready(&self.unit_status());
        self.threads.pacemaker.service_is_up();
        stop::extend_watchdog(self.info.config.cluster().daemon_stall_ms());
        loop {
            self.events.journal.publish();
            self.wait();
            self.now_ns = boot_ns();
            self.kernel.plane.beat(self.now_ns);
            self.stall_watch.note_round(self.now_ns);
            self.read_clocks();
            self.take_all();
            let is_asked = self.threads.stop.take() | self.is_restart_due();
            if self.threads.pacemaker.stop_first(is_asked) {
                self.feed(Input::Stop);
            }
            self.feed(Input::Tick);
            self.feed_addresses(addresses::Input::Tick);
            self.carry_out();
            if let Some(corosync) = &self.threads.corosync {
                let has_peers = self.supervisor.membership().installed().view.members.count_ones() > 1;
                // A peer is heard some rounds before it is a member.
                if has_peers || self.supervisor.detector().heard().count_ones() > 1 {
                    corosync.renew(
                        &self.info.config,
                        self.now_ns,
                        has_peers.then(|| self.kernel.book.last_beat_ns()),
                    );
                } else {
                    corosync.clear_deadline();
                }
            }
            if let Some(is_graceful) = self.exit {
                return self.end(is_graceful);
            }
            self.events.journal.publish();
            while let Some(Ask { request, keys, reply }) = self.threads.asks.take() {
                // Whoever asked may be gone.
                let _ = reply.send(report::answer(&mut self, request, keys));
            }
            self.round_max_ns = self.round_max_ns.max(boot_ns() - self.now_ns);
        }
    }

    /// Everything that is waiting: events first, then frames, then what the looks find.
    fn take_all(&mut self) {
        self.follow_links();
        self.take_events();
        self.take_datagrams();
        while let Some(report) = self.address_port.thread.as_mut().and_then(AddressThread::take_report) {
            self.feed_addresses(addresses::Input::Report(report));
        }
        while let Some(message) = self.threads.inbox.mailbox.take() {
            // These answers come every second, and would keep the loop from ever being idle.
            if !matches!(message, MainMessage::PortAnswers(_)) {
                self.active_ns = self.now_ns;
            }
            self.take(message);
        }
        while let Some(input) = self.writes.poll(&self.files.reserve) {
            self.feed(Input::Membership(input));
        }
        while let Some(input) = self.watchdog.take_result(&mut self.events) {
            self.feed(input);
        }
        self.continue_reload();
        if self.downcheck.is_due(self.carrier.as_ref().is_some_and(Subscription::drain), self.now_ns) {
            self.look_at_carriers();
            self.feed_addresses(addresses::Input::CheckInterfaces);
            if realtime::unlock_if_over() {
                let mut said = self.info.realtime.lock().unwrap_or_else(PoisonError::into_inner);
                said.memory = format!("not locked: over {} MiB", realtime::LOCKED_MAX >> 20);
                said.granted = false;
            }
        }
        if self.now_ns >= self.look_ns {
            self.look_ns = self.now_ns + LOOK_NS;
            self.take_events();
            for event in self.kernel.missed_events(&self.peer_slots(), self.now_ns) {
                self.events_lost += 1;
                self.feed(Input::Kernel(event));
            }
            self.feed(Input::CheckLease);
            self.kernel.clear_silence(self.now_ns);
            if self.links.look_at_flow(&self.kernel, &self.supervisor) {
                self.look_at_carriers();
            }
            self.links.request_echoes(&self.kernel, &self.supervisor, self.now_ns);
            self.links.check_answers(&self.kernel, &self.supervisor, self.now_ns);
            self.drift.check(&self.info.config, &self.kernel, self.now_ns);
            self.watch_faults();
            self.continue_rotation();
            self.follow_version();
            self.follow_guest_profile();
            self.threads.stop.set_status(|| self.unit_status());
        }
    }

    fn follow_links(&mut self) {
        if self.links.follow(&mut self.events, self.now_ns) {
            self.threads.ring.send(RingMessage::Paths(self.links.network.paths()));
            self.look_at_carriers();
        }
    }

    fn look_at_carriers(&mut self) {
        for input in self.links.look_at_carriers() {
            self.supervisor.handle(input, &mut self.kernel, self.now_ns);
        }
        self.carry_out();
    }

    fn take_events(&mut self) {
        while let Some(event) = self.kernel.next_event() {
            if event.cell >= FIRST_TEST_CELL {
                self.test_session.iter_mut().for_each(|session| session.take(&event, boot_ns()));
                continue;
            }
            if event.cell != LEASE_CELL && event.by_timer != 0 {
                self.test_session.iter_mut().for_each(|session| session.back_off(event.cell as usize));
            }
            self.active_ns = self.now_ns;
            tracing::trace!(?event, "cell");
            self.feed(Input::Kernel(event));
        }
    }

    /// Where many nodes speak at once, membership looks once for what follows from all of it.
    fn take_datagrams(&mut self) {
        let mut sealed = Vec::new();
        for (link, datagram) in self.links.receive(&self.kernel, self.now_ns) {
            match datagram {
                Datagram::Message(bytes) => sealed.push((link, bytes)),
                Datagram::Handshake(frame, is_from_own_address) => {
                    if is_from_own_address {
                        self.feed(Input::OwnAddress(frame.incarnation()));
                    }
                    self.feed(Input::Handshake { link, frame });
                }
            }
        }
        let open =
            |(link, bytes): &(u8, Vec<u8>)| self.links.open(*link, bytes, &self.supervisor, &self.kernel);
        let messages = sealed.iter().filter_map(open).collect();
        self.feed(Input::Messages(messages));
    }

    fn take(&mut self, message: MainMessage) {
        match message {
            MainMessage::Node(message) => self.feed(Input::Message(message)),
            MainMessage::Told { told, exit_code } => self.events.tell_failover(told, exit_code),
            MainMessage::Noted { event, resource, stamp_ns } => {
                let event =
                    EventRecord { resource: Some(resource), ..self.events.own_record(event, stamp_ns) };
                self.events.journal.tell(event);
            }
            MainMessage::Script(notice) => self.events.tell_script(notice),
            MainMessage::ConfigChanged(event) => {
                self.note_silence(&event);
                self.events.journal.tell(record(event, boot_ns()));
            }
            MainMessage::Fault(event) => self.events.tell_own(event),
            MainMessage::Reloaded(event) => self.events.tell_reload(event),
            MainMessage::Alerts(alerts) => self.events.journal.set_alerts(alerts),
            MainMessage::AddressOptions(options) => self.feed_addresses(addresses::Input::Options(options)),
            MainMessage::Reload(reload) => self.reload(*reload),
            MainMessage::Rekey { keys, dry_run, reply } => drop(reply.send(self.reload_keys(*keys, dry_run))),
            MainMessage::Write { path, text } => drop(self.files.reserve.write(path, text)),
            MainMessage::BusyUntil(until_ns) => self.restart.set_busy(until_ns),
            MainMessage::PortAnswers(answers) => {
                self.faults.links.ring_ports.take_answers(&answers, &self.supervisor);
            }
        }
    }

    /// Hands the supervisor an input, and carries out what it says.
    fn feed(&mut self, input: Input) {
        self.supervisor.handle(input, &mut self.kernel, self.now_ns);
        self.carry_out();
    }

    fn carry_out(&mut self) {
        while let Some(output) = self.supervisor.poll_output() {
            if let Some(result) = self.carry_out_one(output) {
                self.supervisor.handle(result, &mut self.kernel, self.now_ns);
            }
        }
        let quorum = self.supervisor.membership().quorum();
        self.files.standing.stand(quorum.own(), &self.files.reserve);
        if let Some(corosync) = &mut self.threads.corosync {
            corosync.set_verdict(quorum.own().epoch, quorum.verdict());
        }
    }

    /// Gives the result, if the supervisor has to know it.
    fn carry_out_one(&mut self, output: Output) -> Option<Input> {
        match output {
            Output::Transmit { link, target, broadcast, frame } => {
                self.links.transmit(link, target, broadcast, frame, &self.kernel);
            }
            Output::Send { to, bytes, is_routine } => {
                self.links.send(to, &bytes, is_routine, &self.supervisor)
            }
            Output::Membership(output) => self.persist_or_tell(output),
            Output::Accepted { slot, incarnation } => {
                self.threads.ring.send(RingMessage::Accepted { slot, incarnation })
            }
            Output::Edges(edges) => self.threads.ring.send(RingMessage::Edges(edges)),
            Output::Duplicate(other) => {
                self.threads.ring.send(RingMessage::Apart);
                let incarnation = incarnation_text(other);
                self.events
                    .journal
                    .tell(EventRecord { incarnation, ..record(Event::DuplicateSelf, boot_ns()) });
            }
            Output::Gate { gate, change, stamp_ns } => {
                self.feed_addresses(addresses::Input::Gate { gate, change });
                self.tell_gate(gate, change, stamp_ns);
            }
            Output::AnnounceResources => self.feed_addresses(addresses::Input::AnnounceResources),
            Output::Address(order) => self.feed_addresses(addresses::Input::Order(order)),
            Output::Stage(staged) => self.feed_addresses(addresses::Input::Stage(staged)),
            Output::Connectivity { from, bytes } => {
                self.feed_addresses(addresses::Input::Connectivity { from, bytes });
            }
            Output::Watchdog(action) => return self.watchdog.carry_out(action),
            Output::Told(told) => {
                self.faults.links.note(&told, self.kernel.identity.slot);
                self.events.tell(&told, &self.kernel.links, self.supervisor.detector());
            }
            Output::Event { event, view, stamp_ns } => {
                self.events.tell_view(self.events.names.view_event(event, &view), &view, None, stamp_ns);
                let ViewEvent::Installed(before) = event else { return None };
                self.feed_addresses(addresses::Input::Members { before, after: view.members });
                self.events.tell_view(
                    Event::SoleSurvivor { warning: self.survivor_warning()? },
                    &view,
                    None,
                    stamp_ns,
                );
            }
            Output::Silence { from_ns, until_ns } => self.events.tell_silence(from_ns, until_ns),
            Output::Pause(output) => self.store_or_log_pause(&output),
            Output::Stopping => self.events.tell_own(Event::DaemonStopping),
            Output::Exit { is_graceful } => self.exit = Some(is_graceful),
            Output::Replication(message) => self.threads.ring.send(RingMessage::Node(message)),
            Output::Controller(message) => self.threads.failover.send(message),
        }
        None
    }

    /// Hands the floating IP machine an input, and carries out what it says. The supervisor may have outputs afterwards.
    fn feed_addresses(&mut self, input: addresses::Input) {
        let (port, kernel) = (&mut self.address_port, &mut self.kernel);
        let mut host = ThisHost {
            port,
            kernel,
            config: &self.info.config,
            links: &self.links,
            pins: self.info.pins.as_ref(),
        };
        self.floating.handle(input, &self.supervisor, &mut host, boot_ns());
        self.carry_out_addresses();
    }

    fn carry_out_addresses(&mut self) {
        while let Some(output) = self.floating.poll_output() {
            match output {
                addresses::Output::Command(command) => {
                    if let Some(thread) = &self.address_port.thread {
                        thread.send(command);
                    }
                }
                addresses::Output::Supervisor(input) => {
                    self.supervisor.handle(input, &mut self.kernel, self.now_ns)
                }
                addresses::Output::Controller(message) => self.threads.failover.send(message),
                addresses::Output::Send { to, bytes, is_routine } => {
                    self.links.send(to, &bytes, is_routine, &self.supervisor);
                }
                addresses::Output::Connectivity { slot, interface, is_cut_off } => {
                    let event = ringbeat_failover_node::client_networks::event(interface, is_cut_off);
                    self.events.journal.tell(self.events.record_of(slot, event, boot_ns()));
                }
                addresses::Output::Event { address, event, stamp_ns } => {
                    self.tell_address(event_of(address, event), address, stamp_ns);
                }
            }
        }
    }

    fn tell_gate(&mut self, gate: usize, change: GateChange, stamp_ns: u64) {
        let event = match change {
            GateChange::Assigned | GateChange::Revoked => return,
            GateChange::Opened => Event::GateOpened,
            GateChange::Closed => {
                let log = self.kernel.plane.gate_log(self.supervisor.kernel_gate(gate).unwrap_or(gate));
                Event::GateClosed { first_pass_ns: log.first_pass_ns, last_pass_ns: log.last_pass_ns }
            }
        };
        let address = self.floating.configured().nth(gate).map(|it| it.address);
        address.into_iter().for_each(|address| self.tell_address(event.clone(), address, stamp_ns));
    }

    fn tell_address(&mut self, event: Event, address: IpNet, stamp_ns: u64) {
        let view = self.supervisor.membership().installed().view;
        self.events.tell_view(event, &view, Some(address.to_string()), stamp_ns);
    }

    /// The slots of the other nodes.
    fn peer_slots(&self) -> Vec<u8> {
        self.supervisor.peers().collect()
    }

    /// Whether this node takes part.
    fn state(&self) -> DaemonState {
        if self.supervisor.duplicate().is_some() {
            DaemonState::Duplicate
        } else if self.supervisor.is_leaving() {
            DaemonState::Leaving
        } else if self.supervisor.detector().is_alone() {
            DaemonState::Alone
        } else {
            DaemonState::Running
        }
    }

    fn end(&mut self, is_graceful: bool) -> Result<(), Refusal> {
        self.test_session = None;
        self.watchdog.finish(&mut self.events);
        self.events.journal.flush();
        let socket = self.info.config.cluster().control();
        let _ = std::fs::remove_file(socket);
        self.end_failover(is_graceful);
        crate::network::delete_temporary_routes();
        if let (Plane::Kernel(plane), true) = (&self.kernel.plane, is_graceful) {
            tracing::info!("exiting for a graceful restart; resources keep running");
            plane.go();
            return Ok(());
        }
        let removals = self.floating.clear();
        self.carry_out_addresses();
        if let Some(thread) = &self.address_port.thread {
            let desired = self.kernel.plane.gates().map(|gates| gates.desired().all()).unwrap_or_default();
            let gone = removals.iter().map(|it| it.ticket.address).chain(desired).collect();
            // With the pins the gates would go.
            thread
                .clear(gone, BTreeSet::new(), removals.iter().filter_map(|it| it.added).collect())
                .map_err(|error| {
                    Refusal::because(
                        Exit::Failed,
                        format!("stopped, but cannot remove the floating IPs: {error}"),
                    )
                })?;
        }
        if let Some(cgroups) = &self.info.cgroups {
            cgroups.tidy();
        }
        let passes = (0..GATES_MAX).map(|gate| self.kernel.plane.gate_log(gate).last_pass_ns);
        if let Err(error) = queued_packets::await_neighbour_queues(passes.max().unwrap_or(0)) {
            tracing::warn!(%error, "cannot read the neighbour table; queued packets of stopped resources may still be sent");
        }
        let gated = Pins::gated_services(Path::new(BPFFS), self.info.config.cluster().name());
        match (&self.info.pins, &self.kernel.plane) {
            (Some(_), _) if !gated.is_empty() => {
                tracing::warn!(?gated, "lease-protected services are still running; their gate stays closed");
            }
            (Some(_), Plane::Kernel(plane)) => plane.park(&self.links.network.parked_ports()),
            (Some(pins), Plane::Socket(_)) => pins.remove_all(),
            (None, _) => {}
        }
        crate::network::AcceptLocal::of(&self.info.config).restore();
        crate::network::nic::release_nics(&self.info.config);
        if boot_ns() > self.kernel.plane.lease().promised_ns()
            && let Err(error) = reserve::note_clean(&self.files.clean_note)
        {
            tracing::warn!(%error, "cannot record the clean shutdown; the next start will wait for old leases to expire");
        }
        tracing::info!("stopped");
        Ok(())
    }
}
