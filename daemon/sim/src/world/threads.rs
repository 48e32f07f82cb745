//! The threads of a daemon. Each wakes some time after a message, feeds its machine, and has the world carry out the outputs.

use bytes::Bytes;
use ringbeat_cluster::membership::{self, choice::bits};
use ringbeat_cluster::srp;
use ringbeat_cluster::told::ToldKind;
use ringbeat_common::maps::latch;
use ringbeat_common::view::View;
use ringbeat_core::failover::inspection::health_report;
use ringbeat_core::node::messages::{AddressState, ToController, ToReplication, ToSupervisor};
use ringbeat_core::node::state_files::DurableFile;
use ringbeat_core::node::supervisor::{ClockReadings, Input, Output, PauseOutput, ROUND_NS, ViewEvent};
use ringbeat_core::node::{floating, replication};

use super::controller::Job;
use super::group_log::GroupTold;
use super::node::{Daemon, PAYLOAD};
use super::plan::{MS, US};
use super::strain::PAYLOADS;
use super::{BEGIN_NS, Event, World};
use crate::invariants::{Body, Told};

/// What the wall clock shows at the beginning, in ns.
const WALL_NS: u64 = 1_797_499_800 * 1000 * MS;
/// The interfaces are checked at least so often.
const DOWNCHECK_NS: u64 = 1000 * MS;
/// The same for the lease.
const LEASE_CHECK_NS: u64 = 100 * MS;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Thread {
    Main,
    Ring,
    Failover,
    Address,
}

fn name(view: &View) -> String {
    format!("{}.{} {:b}", view.epoch, view.proposer(), view.members)
}

impl World {
    pub(crate) fn daemon(&mut self, slot: u8) -> &mut Daemon {
        &mut self.nodes[usize::from(slot)].daemon
    }

    pub(crate) fn tell_main(&mut self, slot: u8, input: Input) {
        self.daemon(slot).inputs.push_back(input);
        self.wake(slot, Thread::Main);
    }

    pub(crate) fn tell_ring(&mut self, slot: u8, message: ToReplication) {
        self.daemon(slot).orders.push_back(message);
        self.wake(slot, Thread::Ring);
    }

    pub(crate) fn tell_failover(&mut self, slot: u8, job: impl Into<Job>) {
        self.daemon(slot).jobs.push_back(job.into());
        self.wake(slot, Thread::Failover);
    }

    /// A thread has something to do; it takes a moment until it runs, and now and then a long one.
    pub(crate) fn wake(&mut self, slot: u8, thread: Thread) {
        let is_late = self.is_stormy() && self.dice.permille(self.upper.story.late_permille);
        // The main loop may wait for real-time threads above it; failover's has nothing to lose but time.
        let most_ms = if thread == Thread::Failover { self.upper.story.late_ms } else { 40 };
        let wait_ns =
            if is_late { self.dice.within(1, most_ms) * MS } else { self.dice.within(5 * US, 60 * US) };
        if wait_ns > 40 * MS {
            self.busy_for(wait_ns);
        }
        self.wake_at(slot, thread, self.now_ns + wait_ns);
    }

    pub(crate) fn wake_at(&mut self, slot: u8, thread: Thread, at_ns: u64) {
        let node = &mut self.nodes[usize::from(slot)];
        if at_ns < node.daemon.alarms_ns[thread as usize] {
            node.daemon.alarms_ns[thread as usize] = at_ns;
            self.events.push(at_ns, Event::Wake { slot, session: node.session, thread });
        }
    }

    /// The same by the node's own clock.
    pub(crate) fn set_timer(&mut self, slot: u8, thread: Thread, local_ns: u64) {
        let at_ns = self.nodes[usize::from(slot)].clock.true_at(local_ns).max(self.now_ns + 1);
        self.wake_at(slot, thread, at_ns);
    }

    pub(crate) fn wakes(&mut self, slot: u8, thread: Thread) {
        if self.now_ns < self.nodes[usize::from(slot)].daemon.alarms_ns[thread as usize] {
            return;
        }
        self.daemon(slot).alarms_ns[thread as usize] = u64::MAX;
        match thread {
            Thread::Main => self.main_round(slot),
            Thread::Ring => self.ring_round(slot, None),
            Thread::Address => match self.nodes[usize::from(slot)].daemon.address_busy_ns {
                until_ns if self.now_ns < until_ns => self.wake_at(slot, thread, until_ns),
                _ => self.address_round(slot),
            },
            Thread::Failover => {
                let mut stalls = self.upper.story.stalls.iter();
                match stalls.find(|(of, times)| *of == slot && times.contains(&(self.now_ns - BEGIN_NS))) {
                    Some((_, times)) => self.wake_at(slot, thread, BEGIN_NS + times.end),
                    None => self.failover_round(slot),
                }
            }
        }
    }

    fn read_clocks(&mut self, slot: u8) {
        let (wall_s, daemon) = (self.wall_ns() / (1000 * MS), self.daemon(slot));
        let transit_ns =
            daemon.supervisor.reference_cell().and_then(|cell| daemon.transits_ns.get(&cell).copied());
        let late_ns: u64 = std::mem::take(&mut daemon.beat_late_ns);
        self.supervise(
            slot,
            Input::Clocks(ClockReadings { wall_s, late_ns, transit_ns: transit_ns.unwrap_or(0) }),
        );
    }

    pub(crate) fn main_round(&mut self, slot: u8) {
        self.read_clocks(slot);
        let (now_ns, node) = (self.local_ns(slot), &mut self.nodes[usize::from(slot)]);
        node.kernel.latch.beat_ns = now_ns;
        let mut inputs: Vec<Input> = node.kernel.events.drain(..).map(Input::Kernel).collect();
        for input in node.daemon.inputs.drain(..) {
            match (inputs.last_mut(), input) {
                (Some(Input::Messages(all)), Input::Messages(more)) => all.extend(more),
                (_, input) => inputs.push(input),
            }
        }
        if now_ns >= node.daemon.lease_check_ns {
            node.daemon.lease_check_ns = now_ns + LEASE_CHECK_NS;
            inputs.push(Input::CheckLease);
        }
        inputs.into_iter().for_each(|input| self.supervise(slot, input));
        let Daemon { key_change, supervisor, .. } = &mut self.nodes[usize::from(slot)].daemon;
        if let Some(keys) = key_change.poll(supervisor, self.mutation) {
            self.wrong.extend(super::promises::operations::keys(self, slot, &keys));
            self.supervise(slot, Input::Keys(keys));
        }
        self.continue_restart(slot);
        let daemon = self.daemon(slot);
        let mut inputs = std::mem::take(&mut daemon.address_inputs);
        if now_ns >= daemon.downcheck_ns {
            daemon.downcheck_ns = now_ns + DOWNCHECK_NS;
            inputs.push_back(floating::Input::CheckInterfaces);
        }
        inputs.into_iter().for_each(|input| self.feed_addresses(slot, input));
        self.supervise(slot, Input::Tick);
        if self.nodes[usize::from(slot)].is_alive {
            self.feed_addresses(slot, floating::Input::Tick);
            self.drain_supervisor(slot);
        }
        let daemon = self.daemon(slot);
        let next_ns =
            daemon.supervisor.next_timeout().unwrap_or(u64::MAX).min(daemon.floating.next_timeout());
        self.set_timer(slot, Thread::Main, next_ns.min(now_ns + ROUND_NS));
    }

    pub(crate) fn supervise(&mut self, slot: u8, input: Input) {
        let (now_ns, node) = (self.local_ns(slot), &mut self.nodes[usize::from(slot)]);
        node.kernel.now_ns = now_ns;
        node.daemon.supervisor.handle(input, &mut node.kernel, now_ns);
        self.drain_supervisor(slot);
    }

    fn drain_supervisor(&mut self, slot: u8) {
        while let Some(output) = self.daemon(slot).supervisor.poll_output() {
            self.supervisor_says(slot, output);
        }
        self.look_at_gates(slot);
    }

    fn supervisor_says(&mut self, slot: u8, output: Output) {
        self.record_supervisor(slot, &output);
        match output {
            Output::Transmit { target, frame, .. } => self.send_frame(slot, target, frame),
            Output::Send { to, bytes, is_routine } => {
                bits(to).for_each(|to| self.send_message(slot, to, &bytes, is_routine))
            }
            Output::Membership(output) => self.persist(slot, &output),
            Output::Edges(edges) => self.daemon(slot).edges = edges[..usize::from(self.plan.nodes)].to_vec(),
            Output::Address(order) => self.address_order(slot, order),
            Output::Gate { gate, change, .. } => {
                self.feed_addresses(slot, floating::Input::Gate { gate, change })
            }
            Output::Connectivity { from, bytes } => {
                self.feed_addresses(slot, floating::Input::Connectivity { from, bytes });
            }
            Output::AnnounceResources => self.feed_addresses(slot, floating::Input::AnnounceResources),
            Output::Stage(addresses) => self.feed_addresses(slot, floating::Input::Stage(addresses)),
            Output::Accepted { slot: peer, incarnation } => {
                self.daemon(slot).accepted.extend([(peer, incarnation)])
            }
            Output::Silence { from_ns, until_ns } => self.fall_silent(slot, until_ns - from_ns),
            Output::Pause(PauseOutput::Store(history)) => self.nodes[usize::from(slot)].disk.pauses = history,
            Output::Pause(output) => self.note(|| format!("{slot}: {output:?}")),
            Output::Stopping => self.note(|| format!("{slot} is stopping")),
            Output::Watchdog(action) => self.watchdog(slot, action),
            Output::Told(told) if matches!(told.kind, ToldKind::LinkLate | ToldKind::LinkUp { .. }) => {}
            Output::Told(told) => {
                self.note(|| format!("{slot}: {} {:?}", told.kind.name(), told.slot));
            }
            Output::Event { event, view, .. } => {
                self.note(|| format!("{slot} in {}: {event:?}", name(&view)));
                if let ViewEvent::Installed(before) = event {
                    self.feed_addresses(slot, floating::Input::Members { before, after: view.members });
                    self.daemon(slot).installed_ns = self.now_ns;
                    self.logs[self.nodes[usize::from(slot)].daemon.log].installed.push(view);
                }
            }
            Output::Exit { is_graceful: true } => {
                let mut saved = self.daemon(slot).failover.save();
                // As in the runtime file.
                saved.controller =
                    serde_json::to_value(saved.controller).and_then(serde_json::from_value).expect("JSON");
                self.upper.machines[usize::from(slot)].saved = saved;
                self.exits(slot, latch::HANDED_OVER);
            }
            Output::Exit { is_graceful: false } => {
                self.give_up_addresses(slot);
                self.exits(slot, latch::GONE);
            }
            Output::Replication(message) => {
                if matches!(message, ToReplication::Freeze) {
                    self.counts.announced_ns = self.now_ns;
                }
                if matches!(message, ToReplication::Recover(_)) {
                    self.discard_unknown_changes(slot);
                }
                self.tell_ring(slot, message);
            }
            Output::Controller(message) => {
                self.upper.met.refused +=
                    u64::from(matches!(message, ToController::MayBegin { may: false, .. }));
                self.upper.met.opened += u64::from(matches!(
                    message,
                    ToController::Address { result: Ok(AddressState::Open(_)), .. }
                ));
                if let ToController::TakenOver(starts) = &message {
                    self.upper.met.taken_over += starts.len() as u64;
                    self.note(|| format!("{slot} begins {} prepared starts", starts.len()));
                    self.wrong.extend(starts.iter().filter_map(|start| self.upper.plans.broken(slot, start)));
                    let acts = starts.iter().map(|start| (start.act.id, start.act.clone()));
                    self.daemon(slot).address_acts.extend(acts);
                    self.moment(slot);
                }
                self.tell_failover(slot, Job::Message(message));
            }
            Output::Duplicate(_) => {
                self.wrong.push(("duplicate", format!("{slot} stands aside for no other machine")))
            }
        }
    }

    /// A message has an envelope for the incarnation that its sender knows. It travels on every link, and counts once.
    pub(crate) fn send_message(&mut self, from: u8, to: u8, bytes: &[u8], is_routine: bool) {
        let node = &self.nodes[usize::from(from)];
        let Some(lives) =
            node.daemon.supervisor.detector().incarnation(to).map(|it| (node.incarnation(from), it))
        else {
            return;
        };
        self.counts.view_messages += u64::from(ringbeat_cluster::keyring::Held::from_bytes(bytes).is_none());
        if let Some(wait_ns) = (0..self.plan.links).filter_map(|link| self.travels(link, from, to)).min() {
            let round_ns = ringbeat_cluster::limits::IDLE_ROUND_NS;
            let wait_ns = wait_ns + if is_routine { round_ns - self.local_ns(to) % round_ns } else { 0 };
            self.after(wait_ns, Event::Message { from, to, lives, bytes: bytes.to_vec() });
        }
    }

    fn persist(&mut self, slot: u8, output: &membership::Output) {
        let (wait_ns, node) = (self.write_ns(), &mut self.nodes[usize::from(slot)]);
        let (life, session) = (node.disk.life, node.session);
        match *output {
            membership::Output::Reserve { ceiling } => {
                node.daemon.writes += 1;
                // The others do not wait for so slow a disk.
                self.facts.episode.starved |= u64::from(wait_ns > 90 * MS) << slot;
                self.after(wait_ns, Event::Reserved { slot, life, session, ceiling });
            }
            membership::Output::Parted => {
                self.after(wait_ns, Event::Recorded { slot, session, is_done: false })
            }
            membership::Output::Confirmed => {
                let is_next = node.disk.is_next;
                self.use_addresses(slot, is_next);
                self.after(wait_ns, Event::Recorded { slot, session, is_done: true })
            }
            membership::Output::Recovery(mark) if self.disk_waits(slot, DurableFile::Recovery).is_none() => {
                self.nodes[usize::from(slot)].disk.recovery = mark;
            }
            membership::Output::ProbeRing { peers } => {
                bits(peers).for_each(|peer| self.probe_ring(slot, peer))
            }
            // No extra probe is simulated, so the first grants after leaving out a live node can be an interval late.
            membership::Output::RingReach { .. } => {
                self.note(|| format!("{slot}: {output:?}"));
                self.disturbed();
            }
            _ => self.note(|| format!("{slot}: {output:?}")),
        }
    }

    fn probe_ring(&mut self, slot: u8, peer: u8) {
        let is_open = self.wires.lets_ring(slot, peer) && self.wires.lets_ring(peer, slot);
        let answers = is_open && self.nodes[usize::from(peer)].is_alive && !self.stands_still(peer);
        let link = self.wires.between(self.plan.links, slot, peer).trailing_zeros() as u8;
        if let Some(wait_ns) =
            (answers && link < self.plan.links).then(|| self.travels(link, slot, peer)).flatten()
        {
            self.after(
                2 * wait_ns,
                Event::RingAnswer { slot, session: self.nodes[usize::from(slot)].session, peer },
            );
        }
    }

    /// Messages of other threads go before a frame.
    pub(crate) fn ring_round(&mut self, slot: u8, frame: Option<srp::Input>) {
        let (now_ns, wall_s) = (self.local_ns(slot), self.wall_ns() / (1000 * MS));
        self.drain_ring(slot);
        while let Some(message) = self.daemon(slot).orders.pop_front() {
            self.daemon(slot).replication.receive(message, now_ns, wall_s);
            self.drain_ring(slot);
        }
        frame.into_iter().for_each(|frame| self.daemon(slot).replication.handle(frame, now_ns));
        self.drain_ring(slot);
        if self.daemon(slot).replication.ring().next_timeout().is_some_and(|at_ns| at_ns <= now_ns) {
            self.daemon(slot).replication.handle(srp::Input::Timeout, now_ns);
            self.drain_ring(slot);
        }
        if let Some(role) = self.daemon(slot).replication.changed_role() {
            self.tell_main(slot, Input::Message(role));
        }
        if let Some(at_ns) = self.daemon(slot).replication.ring().next_timeout() {
            self.set_timer(slot, Thread::Ring, at_ns);
        }
    }

    fn drain_ring(&mut self, slot: u8) {
        let mut queued: Vec<(u64, Bytes)> = Vec::new();
        while let Some(output) = self.daemon(slot).replication.poll_output() {
            match output {
                replication::Output::Send { to, bytes } => queued.push((to, bytes)),
                replication::Output::Flush => {
                    queued.drain(..).for_each(|(to, bytes)| self.send_ring(slot, to, &bytes))
                }
                replication::Output::Pending(entry) => self.tell_failover(slot, Job::Pending(entry)),
                replication::Output::Group(output) => self.group_says(slot, output),
                replication::Output::Store(record) => self.store(slot, record),
                replication::Output::Committed(entry) => self.committed(slot, entry),
                replication::Output::Answer { number, outcome } => self.answered(slot, number, outcome),
                replication::Output::Supervisor(message) => {
                    self.counts.lost += u64::from(matches!(message, ToSupervisor::RingLost(_)));
                    self.tell_main(slot, Input::Message(message));
                }
                replication::Output::Controller(message) => self.delivered(slot, message),
            }
        }
        queued.into_iter().for_each(|(to, bytes)| self.send_ring(slot, to, &bytes));
    }

    /// The ring's invariants are checked on numbered messages that travel as health reports. The failover thread gets only the real ones.
    fn delivered(&mut self, slot: u8, message: ToController) {
        let log = self.daemon(slot).log;
        match &message {
            ToController::Deliver { from, bytes } => {
                if let Some(report) = health_report(bytes)
                    && !report.starts_with(b"{\"failures\"")
                {
                    let body = Body::from_bytes(bytes.slice_ref(report))
                        .filter(|(body, rest)| rest.iter().all(|byte| *byte == body.counter as u8))
                        .map(|(body, _)| body);
                    self.logs[log].told.push(Told::Message { from: *from, body });
                    return self.after_delivery(slot, *from, body.map_or(0, |body| body.counter));
                }
            }
            ToController::Transitional(members) => self.logs[log].told.push(Told::Transitional(*members)),
            ToController::Regular { view, status, .. } => {
                self.logs[log].told.push(Told::Regular(*view));
                self.group_logs[log].told.push(GroupTold::Regular(*view));
                self.after_ring_installed(*view);
                self.upper.met.survived += u64::from(status.has_survivor);
                self.moment(slot);
            }
            _ => {}
        }
        self.tell_failover(slot, Job::Message(message));
    }

    /// A frame goes by the lowest link on which its target is heard; by all if there is none.
    fn send_ring(&mut self, from: u8, to: u64, bytes: &Bytes) {
        // A commit token may be longer: the links cut it.
        if bytes[0] == 1 && bytes.len() > self.plan.strain.map_or(PAYLOAD, |_| PAYLOADS.1 as usize) + 48 {
            self.wrong.push(("frame", format!("{} bytes do not fit a frame", bytes.len())));
        }
        let session = self.nodes[usize::from(from)].session;
        for to in bits(to) {
            self.counts.ring_frames += 1;
            let heard = self.nodes[usize::from(from)].daemon.edges[usize::from(to)];
            let links = if heard == 0 { (1 << self.plan.links) - 1 } else { heard.isolate_lowest_one() };
            for link in bits(u64::from(links)) {
                let Some(wait_ns) = self.travels(link, from, to).filter(|_| self.wires.lets_ring(from, to))
                else {
                    continue;
                };
                let frame = || Event::Ring { from, session, to, bytes: bytes.clone() };
                if self.dice.permille(self.plan.twice_permille) {
                    let again_ns = self.dice.within(0, 4 * MS);
                    self.after(again_ns, frame());
                }
                self.after(wait_ns, frame());
            }
        }
    }

    pub(crate) const fn wall_ns(&self) -> u64 {
        WALL_NS + self.now_ns - BEGIN_NS
    }
}
