//! The machine of the main loop: from kernel events to views, the lease and the gates.
//!
//! The order matters. The lease table changes before a message announces a view, a view is installed there before the ring
//! forms, and an address is added only behind its closed gate.

mod admission;
mod continuity;
mod gates;
mod heard;
mod interface;
mod pauses;
mod prepared;
mod queries;
mod reannounce;
mod reload;
mod shutdown;
mod silence;
mod tie;
mod watchdog;

use std::collections::VecDeque;

use ringbeat_cluster::detector::{self, Detector, PeerState};
use ringbeat_cluster::handshake::{self, Handshake};
use ringbeat_cluster::keyring::{self, Held, Keyring};
use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::membership::{self, Adopted, Announcement, Membership, NOBODY};
use ringbeat_cluster::pause::PauseNotice;
use ringbeat_cluster::quorum::Verdict;
use ringbeat_cluster::told::ToldKind;
use ringbeat_common::event::LEASE_CELL;
use ringbeat_common::lease::{self, Whole};
use ringbeat_common::limits::{GATES_MAX, NODES_MAX};
use ringbeat_common::view::View;

use self::admission::Admission;
use self::continuity::Continuity;
use self::gates::Gates;
pub use self::gates::{EarlierLeases, Gate, crash_notice_ns};
pub use self::interface::{Config, GateChange, Handover, Input, Kernel, Output, Startup, ViewEvent};
use self::pauses::PauseWatch;
pub use self::pauses::{ClockReadings, FailoverWait, GuestConfig, PauseOutput};
use self::prepared::Takeover;
pub use self::reload::PreviousConfig;
use self::shutdown::Shutdown;
use self::silence::Silence;
use self::watchdog::{Conditions, Watchdog};
pub use self::watchdog::{WatchdogAction, WatchdogConfig};
use super::floating::is_connectivity_message;
use super::messages::{ToController, ToReplication, ToSupervisor, ViewStatus};
use crate::failover::has_lease;
use crate::mutation::{ClusterMutation, Mutation};

/// The longest time between two rounds, in ns. Peers report a daemon as stalled only after much longer.
pub const ROUND_NS: u64 = 20_000_000;

/// The machine of the main loop.
pub struct Supervisor {
    config: Config,
    detector: Detector,
    handshake: Handshake,
    keyring: Keyring,
    membership: Membership,
    gates: Gates,
    admission: Admission,
    takeover: Takeover,
    watchdog: Watchdog,
    shutdown: Shutdown,
    silence: Silence,
    continuity: Continuity,
    pauses: PauseWatch,
    reported: Reported,
    /// A view that is to be replaced, and whether that is because its ring was lost.
    to_renew: Option<(View, bool)>,
    /// The incarnation of another machine with this node's id.
    duplicate: Option<u64>,
    /// The addresses that this node can hold: as the thread has said, and as membership was told.
    able: (u64, u64),
    /// See [`ToSupervisor::Idle`].
    is_idle: bool,
    /// The last view whose ring has formed.
    ring_view: View,
    /// The members whose ring port is to be probed.
    ring_suspects: u64,
    /// When the links take the timing of a new configuration.
    interim_until_ns: Option<u64>,
    mutation: Mutation,
    outputs: VecDeque<Output>,
}

/// What was last passed on, so that only changes are.
struct Reported {
    row: u64,
    /// The peers in a graceful restart.
    restarting: u64,
    /// The members that another member no longer hears.
    doubted: u64,
    /// The nodes that cannot be declared off.
    running: [u64; 3],
    edges: [u8; NODES_MAX],
    view: View,
    quorate: bool,
    /// The quorum device is being asked.
    is_undecided: bool,
}

impl Supervisor {
    /// Starts on an open plane, after [`EarlierLeases::recover`].
    pub fn new(
        mut config: Config,
        startup: Startup,
        kernel: &mut impl Kernel,
        mutation: Mutation,
        now_ns: u64,
    ) -> Self {
        let own = config.membership.own;
        let mut detector = Detector::mutated(&config.detector, mutation.of_cluster())
            .with_blip_timeout(config.blip_timeout_ns);
        let mut handshake = Handshake::mutated(&config.handshake, mutation.of_cluster());
        let is_done = startup.handover.is_some()
            && lease::installed(kernel).config() == config.membership.config_version as u32;
        config.previous.take_if(|_| is_done);
        let mut gates = Gates::new(config.membership.resources.len());
        if let Some(terms) = config.other_list() {
            // The kernel has the configured list, behind closed gates. The outgoing one replaces it until the change is done.
            gates.change_list(&vec![None; terms.resources.len()], kernel, &mut VecDeque::new());
            gates.retired = terms.removed();
        }
        let adopted = startup.handover.map(|Handover { peers, cells, standing }| {
            for (slot, incarnation) in peers {
                handshake.handle(handshake::Input::Adopted { slot, incarnation }, now_ns);
                detector.handle(
                    detector::Input::Accepted { slot, incarnation, previous: None, stamp_ns: now_ns },
                    now_ns,
                );
            }
            cells.into_iter().for_each(|event| detector.handle(detector::Input::Cell(event), now_ns));
            let mut owners = [NOBODY; GATES_MAX];
            bits(lease::owned(kernel)).for_each(|gate| owners[usize::from(gate)] = own);
            let installed = Announcement { view: lease::installed(kernel), owners };
            let adopted =
                Adopted { installed, announced: lease::announced(kernel), heard: detector.heard(), standing };
            gates.adopt(kernel, now_ns);
            adopted
        });
        let peers = config.detector.peers.iter().fold(0, |set, slot| set | 1 << slot) & !(1 << own);
        let view = adopted.map_or(View::NONE, |adopted| adopted.installed.view);
        let mut supervisor = Self {
            detector,
            handshake,
            keyring: Keyring::new(peers, startup.keys),
            membership: membership_of(&config, adopted, kernel, mutation, now_ns),
            gates,
            admission: Admission::default(),
            takeover: Takeover::default(),
            watchdog: Watchdog::new(config.watchdog, startup.armed_watchdog, mutation),
            shutdown: Shutdown::default(),
            silence: Silence::default(),
            continuity: Continuity::default(),
            pauses: PauseWatch::new(startup.pauses),
            reported: Reported {
                row: 0,
                restarting: 0,
                doubted: 0,
                running: [0; 3],
                edges: [0; NODES_MAX],
                view,
                quorate: false,
                is_undecided: false,
            },
            to_renew: None,
            duplicate: None,
            able: (0, 0),
            is_idle: false,
            ring_view: View::NONE,
            ring_suspects: 0,
            interim_until_ns: None,
            config,
            mutation,
            outputs: VecDeque::new(),
        };
        if supervisor.config.previous.is_some() {
            supervisor.apply_timing(kernel);
        }
        if startup.is_holder {
            // Peers choose by the first row, which is out before the controller has said this.
            supervisor.membership.resume_serving();
        }
        supervisor.resume_tie_vote(kernel);
        // First, or a sole survivor would give up its view in a graceful restart.
        let stored = membership::Input::Stored(startup.store, startup.recovery, startup.may_presume);
        supervisor.update_views(stored, kernel, now_ns);
        for (slot, incarnation) in supervisor.accepted() {
            supervisor.outputs.push_back(Output::Accepted { slot, incarnation });
            supervisor.update_views(membership::Input::Accepted { slot, incarnation }, kernel, now_ns);
        }
        supervisor.aim(kernel);
        supervisor.peers_changed(kernel, now_ns);
        let view = supervisor.membership.installed().view;
        supervisor
            .outputs
            .extend(view.is_some().then_some(Output::Replication(ToReplication::Abandon(view))));
        if !supervisor.membership.is_confirmed() {
            tracing::info!("no quorum until every node has been seen once with these nodes and votes");
        }
        supervisor.drain_peers(kernel, now_ns);
        supervisor
    }

    /// Takes one input. `now_ns` is the time at which the round began.
    pub fn handle(&mut self, input: Input, kernel: &mut impl Kernel, now_ns: u64) {
        match input {
            Input::Kernel(event) if event.cell == LEASE_CELL => {
                self.gates.lease_event(&event, kernel, &mut self.outputs);
            }
            Input::Kernel(event) => self.detector.handle(detector::Input::Cell(event), now_ns),
            Input::OwnLink { link, up } => {
                self.detector.handle(detector::Input::OwnLink { link, up, stamp_ns: now_ns }, now_ns);
                self.update_views(membership::Input::OwnLink(up, self.detector.is_alone()), kernel, now_ns);
            }
            Input::Handshake { link, frame } => {
                self.handshake.handle(handshake::Input::Frame { link, frame }, now_ns)
            }
            Input::OwnAddress(life) => self.handshake.handle(handshake::Input::OwnAddress(life), now_ns),
            Input::Messages(messages) => self.take_messages(messages, kernel, now_ns),
            Input::Message(message) => self.receive(message, kernel, now_ns),
            Input::Membership(membership::Input::Able { resources }) => {
                self.set_able(resources, kernel, now_ns)
            }
            Input::Membership(input) => self.update_views(input, kernel, now_ns),
            Input::Keys(held) => self.update_keys(keyring::Input::Held(held), now_ns),
            Input::Deferred(order) => self.admission.parked.push(order),
            Input::WatchdogArmed(timeout_s) => self.watchdog.armed(timeout_s, now_ns),
            Input::WatchdogStuck(timeout_s) => self.watchdog.stuck(timeout_s),
            Input::HandOver(_) if !self.may_hand_over() => {}
            Input::HandOver(until_ns) => {
                self.shutdown.handover_until_ns = until_ns;
                kernel.hand_over(until_ns);
                self.say(kernel);
            }
            Input::Clocks(readings) => self.read_clocks(readings, now_ns),
            Input::Stop => self.stop(kernel, now_ns),
            Input::CheckLease => self.gates.check(kernel, now_ns, &mut self.outputs),
            Input::Tick => return self.tick(kernel, now_ns),
        }
        self.drain_peers(kernel, now_ns);
    }

    /// The next output, until there is none.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When the next round is due, if that is before [`ROUND_NS`] are over.
    pub fn next_timeout(&self) -> Option<u64> {
        let machines =
            [self.detector.next_timeout(), self.handshake.next_timeout(), self.membership.next_timeout()];
        machines
            .into_iter()
            .chain([self.gates.alone_at_ns, self.gates.step_at_ns, self.shutdown.exit_at_ns])
            .chain([self.silence.next_timeout(), self.pauses.notice_at_ns])
            .flatten()
            .min()
    }

    fn tick(&mut self, kernel: &mut impl Kernel, now_ns: u64) {
        let is_due = |at_ns: Option<u64>| at_ns.is_some_and(|at_ns| at_ns <= now_ns);
        self.continue_change(kernel, now_ns);
        self.renew_view(kernel, now_ns);
        self.check_granted(kernel, now_ns);
        if is_due(self.detector.next_timeout()) {
            self.detector.handle(detector::Input::Timeout, now_ns);
            self.drain_peers(kernel, now_ns);
        }
        if is_due(self.handshake.next_timeout()) {
            self.handshake.handle(handshake::Input::Timeout, now_ns);
            self.drain_peers(kernel, now_ns);
        }
        if self.gates.alone_at_ns.take_if(|at_ns| *at_ns <= now_ns).is_some() {
            self.gates.open(kernel, now_ns, &mut self.outputs);
        }
        if is_due(self.membership.next_timeout()) {
            self.update_views(membership::Input::Timeout, kernel, now_ns);
        }
        self.send_notice(now_ns);
        if self.keyring.next_timeout() <= now_ns {
            self.update_keys(keyring::Input::Timeout, now_ns);
        }
        if (1..=now_ns).contains(&self.shutdown.handover_until_ns) && self.shutdown.exit_at_ns.is_none() {
            // The restart was announced, and did not happen.
            self.shutdown.handover_until_ns = 0;
            self.say(kernel);
        }
        let stays: bool = !self.shutdown.has_begun() && !self.is_handing_over(now_ns);
        self.silence.tick(stays.then_some(self.membership.installed().view), kernel, &mut self.outputs);
        if !self.silence.has_begun() && std::mem::take(&mut self.shutdown.is_deferred) {
            self.stop(kernel, now_ns);
        }
        let conditions = Conditions {
            has_lease: has_lease(kernel, now_ns),
            is_silenced: self.silence.has_begun() && self.mutation != Mutation::SilenceStarves,
            is_stopping: self.shutdown.has_begun(),
            is_changing_nodes: self.membership.underway().is_some(),
        };
        self.watchdog.tick(conditions, now_ns, &mut self.outputs);
        self.continue_shutdown(kernel, now_ns);
        self.report_running();
        self.admission.poll(&self.membership, kernel, &mut self.outputs);
        if self.shutdown.exit_at_ns.is_some_and(|at_ns| kernel.now_ns() >= at_ns) {
            let is_graceful = self.is_handing_over(kernel.now_ns());
            if !is_graceful {
                kernel.close();
            }
            self.watchdog.exit(is_graceful, has_lease(kernel, kernel.now_ns()), now_ns, &mut self.outputs);
            self.outputs.push_back(Output::Exit { is_graceful });
        }
    }

    fn receive(&mut self, message: ToSupervisor, kernel: &mut impl Kernel, now_ns: u64) {
        let installed = self.membership.installed().view;
        match message {
            ToSupervisor::RingFormed { view, stamp_ns } => {
                self.ring_view = view;
                self.event(ViewEvent::RingFormed, view, stamp_ns);
            }
            ToSupervisor::RingLost(view) => {
                self.event(ViewEvent::RingLost, view, kernel.now_ns());
                self.to_renew = (self.mutation != Mutation::RingKeptWhenLost).then_some((view, true));
            }
            ToSupervisor::Renew(view) => drop(self.to_renew.get_or_insert((view, false))),
            ToSupervisor::RingAnswered(slot) => {
                self.update_views(membership::Input::RingAnswered { slot }, kernel, now_ns)
            }
            ToSupervisor::Store(role) => self.update_views(membership::Input::Store(role), kernel, now_ns),
            ToSupervisor::AvailabilityFirst(is_on) => {
                self.update_views(membership::Input::AvailabilityFirst(is_on), kernel, now_ns);
            }
            ToSupervisor::Holder(is) => self.update_views(membership::Input::Holder(is), kernel, now_ns),
            ToSupervisor::Idle(is_idle) => self.is_idle = is_idle,
            ToSupervisor::Tie(it) => self.update_views(membership::Input::TieDemand(it), kernel, now_ns),
            ToSupervisor::Listen => self.update_views(membership::Input::Listen, kernel, now_ns),
            ToSupervisor::Recover(members) => {
                self.update_views(membership::Input::Recover { members }, kernel, now_ns)
            }
            ToSupervisor::CancelWait(members) => {
                self.update_views(membership::Input::CancelWait { members }, kernel, now_ns);
            }
            ToSupervisor::MayBegin { id, beginning } => self.admission.beginnings.push((id, beginning)),
            ToSupervisor::Address(order) => {
                let takes_part: bool = self.takes_part();
                self.admission.order(
                    order,
                    takes_part,
                    &mut self.gates,
                    &self.membership,
                    kernel,
                    &mut self.outputs,
                );
            }
            ToSupervisor::Prepare { view, starts } => self.takeover.prepare(view, starts, installed),
            ToSupervisor::Withdraw(view) => {
                self.outputs.extend(self.takeover.withdraw(view, installed, self.mutation));
            }
            ToSupervisor::Watchdog(demand) => self.watchdog.set_demand(demand),
            ToSupervisor::Silence(order) => {
                self.silence = Silence::schedule(order, self.config.membership.interval_ns, now_ns);
            }
            ToSupervisor::ForgetPauses(slot) => self.forget_pauses(slot, now_ns),
            ToSupervisor::Starve => self.watchdog.starve(),
            ToSupervisor::Unwatched => self.watchdog.is_released = true,
            ToSupervisor::Busy(until_ns) => self.shutdown.wait_for_actions(until_ns, now_ns),
            ToSupervisor::Released => self.shutdown.is_released = true,
        }
    }

    /// Passes the outputs of the detector and the handshake to each other, and their result to membership.
    fn drain_peers(&mut self, kernel: &mut impl Kernel, now_ns: u64) {
        let mut has_changed = false;
        loop {
            if let Some(output) = self.detector.poll_output() {
                has_changed = true;
                self.detected(output, kernel, now_ns);
            } else if let Some(output) = self.handshake.poll_output() {
                match output {
                    handshake::Output::Transmit { link, target, broadcast, frame } => {
                        self.outputs.push_back(Output::Transmit { link, target, broadcast, frame });
                    }
                    handshake::Output::Accept { slot, incarnation, previous } => {
                        self.accept(slot, incarnation, previous, kernel);
                    }
                    handshake::Output::Told(told) => self.outputs.push_back(Output::Told(told)),
                    handshake::Output::DuplicateSelf { incarnation } => {
                        self.stand_aside(incarnation, kernel, now_ns)
                    }
                }
            } else if let wanted @ 1.. = self.handshake.nonces_wanted()
                && let Some(nonces) = kernel.nonces(wanted)
            {
                self.handshake.handle(handshake::Input::Nonces(nonces), now_ns);
            } else {
                break;
            }
        }
        if has_changed {
            self.peers_changed(kernel, now_ns);
        }
    }

    fn detected(&mut self, output: detector::Output, kernel: &mut impl Kernel, now_ns: u64) {
        match output {
            detector::Output::Heard { slot } => {
                self.handshake.handle(handshake::Input::Heard { slot }, now_ns)
            }
            detector::Output::Silent { slot } => {
                self.handshake.handle(handshake::Input::Silent { slot }, now_ns)
            }
            detector::Output::Told(told) => {
                self.outputs.push_back(Output::Told(told));
                let Some(slot) = told.slot else { return };
                match told.kind {
                    ToldKind::PeerDown => self.wait_for_holder(slot, &told, now_ns),
                    ToldKind::PeerUp => self.share_pauses(slot, now_ns),
                    _ => {}
                }
                if told.kind == ToldKind::PeerLeaving {
                    self.update_views(membership::Input::Left { slot }, kernel, now_ns);
                }
                let is_gone = told.kind == ToldKind::PeerGone && !self.config.has_ungated_clients;
                if told.kind == ToldKind::PeerLeaving || is_gone {
                    self.update_views(
                        membership::Input::Ended { slot, incarnation: told.incarnation },
                        kernel,
                        now_ns,
                    );
                }
            }
        }
    }

    fn peers_changed(&mut self, kernel: &mut impl Kernel, now_ns: u64) {
        self.say(kernel);
        let mut edges = [0; NODES_MAX];
        self.peers().for_each(|slot| edges[usize::from(slot)] = self.detector.links_of(slot));
        if std::mem::replace(&mut self.reported.edges, edges) != edges {
            self.outputs.push_back(Output::Edges(Box::new(edges)));
        }
        let heard = if self.duplicate.is_some() { 0 } else { self.detector.heard() };
        let restarting = bits(heard).filter(|slot| self.detector.peer_state(*slot) == PeerState::Handover);
        let peers = restarting.fold(0, |set, slot| set | 1 << slot);
        if std::mem::replace(&mut self.reported.restarting, peers) != peers {
            self.update_views(membership::Input::Restarting { peers }, kernel, now_ns);
        }
        if std::mem::replace(&mut self.reported.row, heard) != heard {
            self.update_views(membership::Input::Row { heard }, kernel, now_ns);
        }
        self.gates.shorten_wait(kernel, now_ns);
    }

    fn accept(&mut self, slot: u8, incarnation: u64, previous: Option<u64>, kernel: &mut impl Kernel) {
        lease::replace::<Whole, _>(kernel, slot);
        if !kernel.accept(slot, incarnation) {
            return;
        }
        // Queued events are of the previous incarnation. The detector knows them by this stamp.
        let stamp_ns = kernel.now_ns();
        self.detector.handle(detector::Input::Accepted { slot, incarnation, previous, stamp_ns }, stamp_ns);
        self.aim(kernel);
        self.continuity.accept(slot);
        self.outputs.push_back(Output::Controller(ToController::Restarted(slot)));
        self.outputs.push_back(Output::Accepted { slot, incarnation });
        self.update_keys(keyring::Input::Accepted { slot }, stamp_ns);
        self.update_views(membership::Input::Accepted { slot, incarnation }, kernel, stamp_ns);
    }

    fn accepted(&self) -> Vec<(u8, u64)> {
        self.peers().filter_map(|slot| Some((slot, self.detector.incarnation(slot)?))).collect()
    }

    fn aim(&self, kernel: &mut impl Kernel) {
        let peers = self.accepted().into_iter().filter(|_| self.duplicate.is_none());
        kernel.aim(peers.fold(0, |set, (slot, _)| set | 1 << slot));
    }

    fn say(&self, kernel: &mut impl Kernel) {
        let flags = self.shutdown.flags(kernel.now_ns());
        kernel.say(self.detector.heard(), flags);
    }

    fn stand_aside(&mut self, other: u64, kernel: &mut impl Kernel, now_ns: u64) {
        self.duplicate = Some(other);
        self.gates.release(kernel, &mut self.outputs);
        kernel.close();
        self.outputs.push_back(Output::Replication(ToReplication::Freeze));
        self.update_views(membership::Input::Leaving, kernel, now_ns);
        self.aim(kernel);
        self.outputs.push_back(Output::Duplicate(other));
    }

    fn take_messages(
        &mut self,
        mut messages: Vec<(u8, u64, Vec<u8>)>,
        kernel: &mut impl Kernel,
        now_ns: u64,
    ) {
        if self.duplicate.is_some() {
            return;
        }
        for (from, _, bytes) in messages.extract_if(.., |(_, _, bytes)| is_connectivity_message(bytes)) {
            self.outputs.push_back(Output::Connectivity { from, bytes });
        }
        messages.retain(|(from, _, bytes)| {
            if let Some(notice) = PauseNotice::from_bytes(bytes) {
                self.take_notice(*from, &notice, kernel, now_ns);
                return false;
            }
            let Some(held) = Held::from_bytes(bytes) else { return true };
            self.update_keys(keyring::Input::Said { from: *from, held }, now_ns);
            false
        });
        if !messages.is_empty() {
            self.update_views(membership::Input::Messages(messages), kernel, now_ns);
            self.check_doubted(kernel);
        }
    }

    fn update_keys(&mut self, input: keyring::Input, now_ns: u64) {
        let is_routine = matches!(input, keyring::Input::Timeout);
        self.keyring.handle(input, now_ns);
        while let Some(keyring::Output { to, bytes }) = self.keyring.poll_output() {
            self.outputs.push_back(Output::Send { to, bytes, is_routine });
        }
    }

    fn update_views(&mut self, input: membership::Input, kernel: &mut impl Kernel, now_ns: u64) {
        // Another resource manager wants each view at once, and has no lease to keep.
        if !self.config.has_ungated_clients {
            self.membership.read_promises(kernel);
        }
        self.membership.allow_tie_vote(!self.config.has_ungated_clients);
        self.membership.handle(input, now_ns);
        self.drain_views(kernel);
    }

    fn drain_views(&mut self, kernel: &mut impl Kernel) {
        while let Some(output) = self.membership.poll_output() {
            match output {
                membership::Output::Announce { view, owned } => {
                    self.outputs.push_back(Output::Replication(ToReplication::Freeze));
                    if self.mutation != Mutation::SentBeforeAnnounce {
                        self.gates.announce(view, owned, kernel, &mut self.outputs);
                    }
                }
                membership::Output::Withhold { peers } => {
                    for slot in bits(peers) {
                        lease::withhold(kernel, slot);
                    }
                }
                membership::Output::Install { installed, owned, keeps } => {
                    self.install(installed.view, owned, keeps, kernel)
                }
                membership::Output::Recount => self.recount(kernel),
                membership::Output::Judged(verdict) => self.judged(&verdict, kernel.now_ns()),
                membership::Output::Send { to, bytes, is_routine } => {
                    self.outputs.push_back(Output::Send { to, bytes, is_routine })
                }
                membership::Output::Outlived { slot, view } => {
                    self.outputs.push_back(Output::Replication(ToReplication::Fenced { slot, view }));
                }
                membership::Output::Recovered { view } => {
                    self.outputs.push_back(Output::Replication(ToReplication::Recover(view)));
                }
                membership::Output::Confirmed => {
                    self.switch_list(kernel);
                    self.outputs.push_back(Output::Membership(membership::Output::Confirmed));
                }
                output => self.outputs.push_back(Output::Membership(output)),
            }
        }
    }

    fn install(&mut self, view: View, owned: u64, keeps: bool, kernel: &mut impl Kernel) {
        let (ballot, own) = (self.membership.ballot(&view), self.config.membership.own);
        let waits = self.membership.waits_for_promises();
        // The addresses come first, because clients wait for them.
        self.gates.install((view, &ballot, own), (owned, keeps, waits), kernel, &mut self.outputs);
        if ballot.has_quorum(view.members)
            && self.mutation != Mutation::Cluster(ClusterMutation::ContinuityAssumed)
        {
            self.continuity.install(view.members, |slots| ballot.has_quorum(slots));
        }
        let status = ViewStatus {
            timeout_ns: self.config.longest_timeout_ns(),
            extra_grace_ms: self.extra_grace_ms(),
            gaps: self.continuity.gaps,
            quorate: self.membership.quorum().verdict().decided(),
            is_silent: !gates::serves(kernel),
            has_survivor: self.membership.survivor().is_some(),
            breaks_tie: self.membership.is_breaking_tie(),
            has_lost_survivor: self.membership.has_lost_survivor(),
            has_survivor_outside: self.membership.survivor_outside().is_some(),
        };
        let has_majority = status.quorate == Some(true) && ballot.has_quorum(view.members);
        // The gate has stayed open only if no member has been in a later view than that of the plan.
        let may_take = has_majority && !status.is_silent && self.takes_part() && !self.is_stopping();
        for order in self.takeover.install(view, may_take, &mut self.outputs) {
            match self.mutation {
                Mutation::TakeoverUnadmitted => self.outputs.push_back(Output::Address(order)),
                _ => self.admission.parked.push(order),
            }
        }
        let before = std::mem::replace(&mut self.reported.view, view);
        if before.members == view.members && before != self.ring_view {
            self.ring_suspects |= view.members;
        }
        self.event(ViewEvent::Installed(before.members), view, kernel.now_ns());
        self.outputs.push_back(Output::Replication(ToReplication::Form(view, status)));
    }

    fn judged(&mut self, verdict: &Verdict, now_ns: u64) {
        let was_undecided = std::mem::replace(&mut self.reported.is_undecided, verdict.is_open());
        let Some(quorate) = verdict.decided() else { return };
        if quorate {
            self.handshake.establish();
        }
        let has_changed = std::mem::replace(&mut self.reported.quorate, quorate) != quorate;
        let view = self.membership.installed().view;
        if has_changed || was_undecided {
            self.outputs.push_back(Output::Replication(ToReplication::Quorum { view, quorate }));
        }
        if has_changed {
            self.event(ViewEvent::Quorum(*verdict), view, now_ns);
        }
    }

    /// Replaces a view once all its members are up. A stalled or restarting one would leave an announcement that no node can
    /// install.
    fn renew_view(&mut self, kernel: &mut impl Kernel, now_ns: u64) {
        if let Some((view, true)) =
            self.to_renew.take_if(|(view, _)| *view != self.membership.installed().view)
        {
            self.ring_suspects |= view.members;
        }
        if self.ring_suspects != 0 && self.mutation != Mutation::RingLossMissed {
            let peers = std::mem::take(&mut self.ring_suspects);
            self.update_views(membership::Input::CheckRing { peers }, kernel, now_ns);
        }
        let own = 1 << self.config.membership.own;
        let are_up = |view: View| {
            bits(view.members & !own).all(|slot| self.detector.peer_state(slot) == PeerState::Up)
        };
        if let Some((view, is_lost)) = self.to_renew.take_if(|(view, _)| are_up(*view)) {
            let input = if is_lost {
                membership::Input::RingLost { view }
            } else {
                membership::Input::Renew { view }
            };
            self.update_views(input, kernel, now_ns);
        }
    }

    /// Whether this node has not given up its gates for good.
    const fn takes_part(&self) -> bool {
        self.duplicate.is_none() && self.shutdown.exit_at_ns.is_none()
    }

    fn event(&mut self, event: ViewEvent, view: View, stamp_ns: u64) {
        self.outputs.push_back(Output::Event { event, view, stamp_ns });
    }
}

fn membership_of(
    config: &Config,
    adopted: Option<Adopted>,
    kernel: &impl Kernel,
    mutation: Mutation,
    now_ns: u64,
) -> Membership {
    let membership = membership::Config {
        announced_floor: lease::announced(kernel).epoch,
        front: lease::front(kernel),
        started_ns: now_ns,
        adopted: adopted.filter(|adopted| adopted.installed.view.is_some()),
        ..config.membership.clone()
    };
    let terms = config.previous.as_ref().map(|previous| previous.terms.clone());
    Membership::with_terms(membership, terms, mutation.of_cluster()).with_blip_timeout(config.blip_timeout_ns)
}
