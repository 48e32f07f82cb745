//! The thread's own loop: orders of the main loop, frames of the links, requests of programs, and what comes of all that.
//!
//! Each input's outputs are carried out before the next input, as the core's contract asks. What leaves, leaves at the end of
//! each round: frames first, programs then.

use std::os::fd::AsFd;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use bytes::{Bytes, BytesMut};
use ringbeat_client::wire::{self, Answer, Code, Request, kind};
use ringbeat_cluster::cpg::{self, Member, Name};
use ringbeat_cluster::path;
use ringbeat_cluster::srp::{self, Params};
use ringbeat_config::Cipher;
use ringbeat_control::{RingReport, RingState};
use ringbeat_core::node::messages::{ToController, ToSupervisor};
use ringbeat_core::node::replication::{Output, Replication};
use ringbeat_corosync::channel::Update;
use ringbeat_mailbox::Sender;
use rustix::event::{PollFd, PollFlags, poll};

use super::clients::{Client, Clients, Next, welcome};
use super::gateway::CorosyncGateway;
use super::links::Links;
use super::seal::{Opener, Refused, Sealer};
use super::state::StateSeat;
use crate::messages::{FailoverDoor, FailoverMessage, Inbox, MainMessage, RingMessage};
use crate::sys::clock::{boot_ns, timespec, wall_ns};
use crate::sys::realtime::Courtesy;

/// Datagrams of one link in one round.
const BURST_MAX: usize = 512;
/// Requests of one program in one round.
const REQUESTS_MAX: usize = 256;
/// The report is as old as this at the most while there is work, in ns.
const REPORT_NS: u64 = 100_000_000;
/// The longest sleep while nobody can be let in.
const SHUT_LOOK_NS: u64 = 20_000_000;
/// The longest sleep.
const SLEEP_NS: u64 = 1_000_000_000;
/// CPU time without a sleep after which the thread makes a pause of its own, in ns: a real-time thread that takes none loses its
/// priority, and all threads of the daemon theirs with it.
const BREATH_NS: u64 = 50_000_000;
/// That pause.
const PAUSE: Duration = Duration::from_micros(50);

/// What the thread works on.
pub(super) struct Worker {
    pub(super) node: u8,
    /// It hands on what is said in groups, and has nobody in one.
    pub(super) is_witness: bool,
    pub(super) machine: Replication,
    pub(super) cipher: Cipher,
    pub(super) state: StateSeat,
    pub(super) links: Links,
    pub(super) sealer: Sealer,
    pub(super) opener: Opener,
    pub(super) clients: Clients,
    pub(super) corosync: CorosyncGateway,
    pub(super) inbox: Inbox<RingMessage>,
    pub(super) failover: FailoverDoor,
    pub(super) main: Sender<MainMessage>,
    pub(super) report: Arc<Mutex<RingReport>>,
    /// With which program a round begins.
    pub(super) turn: usize,
    /// The peers whose answer to a probe the main loop waits for.
    pub(super) probed: u64,
    /// Whether the main loop has ordered something, and somebody knocks, as the last sleep has found.
    pub(super) has_orders: bool,
    pub(super) has_knocks: bool,
    pub(super) counts: Counts,
    /// Room for the frames of a round.
    pub(super) frames: Vec<(u8, BytesMut)>,
    pub(super) asleep: Asleep,
    /// And for what stands before a message that a program is told.
    pub(super) head: BytesMut,
}

/// Room for what the thread waits for, kept from one sleep to the next.
#[derive(Default)]
pub(super) struct Asleep {
    fds: Vec<PollFd<'static>>,
    /// The places of the programs that are waited for.
    places: Vec<usize>,
    ready: Vec<bool>,
}

/// What was counted.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Counts {
    pub(super) refused: u64,
    pub(super) replayed: u64,
    pub(super) let_go: u64,
}

impl Worker {
    /// Runs until the main loop has gone.
    pub(super) fn run(mut self, mut courtesy: Courtesy) {
        let mut reported_ns = 0;
        let mut awake_since_ns = boot_ns();
        loop {
            let has_slept = self.wait();
            let now_ns = boot_ns();
            if has_slept {
                awake_since_ns = now_ns;
            } else if now_ns > awake_since_ns + BREATH_NS {
                std::thread::sleep(PAUSE);
                awake_since_ns = boot_ns();
            }
            courtesy.look(now_ns);
            if !self.take_orders(now_ns) {
                return;
            }
            let now_ns = boot_ns();
            self.state.look(&mut self.machine, now_ns);
            self.carry_out();
            self.take_frames(now_ns);
            self.look_after_links(now_ns);
            if self.machine.ring().next_timeout().is_some_and(|at| at <= now_ns) {
                self.give(srp::Input::Timeout, now_ns);
            }
            self.take_requests(now_ns);
            self.take_corosync(now_ns);
            if let Some(role) = self.machine.changed_role() {
                self.main.send(MainMessage::Node(role));
            }
            let has_ease = self.machine.has_ease();
            self.clients.iter_mut().for_each(|client| client.tell_flow(has_ease));
            self.links.flush();
            self.corosync.flush();
            self.clients.iter_mut().for_each(Client::write);
            self.clients.bound();
            self.let_go(now_ns);
            self.links.flush();
            self.corosync.flush();
            if now_ns >= reported_ns + REPORT_NS || has_slept {
                reported_ns = now_ns;
                self.tell_report();
            }
        }
    }

    /// Sleeps until there is something to do, and notes where. Whether it has slept at all.
    fn wait(&mut self) -> bool {
        let now_ns = boot_ns();
        let sleep_ns = SLEEP_NS.min(self.corosync.sleep_max_ns());
        let mut until_ns = self.machine.ring().next_timeout().unwrap_or(u64::MAX).min(now_ns + sleep_ns);
        until_ns = until_ns.min(self.links.next_timeout());
        let (has_room, is_open) = (self.machine.has_room(), self.clients.is_open(now_ns));
        if self.has_corosync_room() && self.corosync.has_outbound() {
            until_ns = now_ns;
        }
        let Asleep { fds, mut places, mut ready } = std::mem::take(&mut self.asleep);
        let mut fds = emptied(fds);
        fds.push(PollFd::from_borrowed_fd(self.inbox.wake.as_fd(), PollFlags::IN));
        let door = if is_open { PollFlags::IN } else { PollFlags::empty() };
        fds.push(PollFd::from_borrowed_fd(self.clients.fd(), door));
        if !is_open {
            until_ns = until_ns.min(now_ns + SHUT_LOOK_NS);
        }
        fds.extend(self.links.fds().map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)));
        let first_client = fds.len();
        for (place, client) in self.clients.iter().enumerate() {
            if client.has_work(has_room) {
                until_ns = now_ns;
            }
            let mut flags = PollFlags::empty();
            flags.set(PollFlags::IN, client.reads());
            flags.set(PollFlags::OUT, client.writes());
            // One that nothing is wanted of would wake the thread without end if it has gone.
            if !flags.is_empty() {
                places.push(place);
                fds.push(PollFd::from_borrowed_fd(client.fd(), flags));
            }
        }
        let timeout = timespec(until_ns.saturating_sub(now_ns));
        let before_ns = boot_ns();
        let is_told = poll(&mut fds, Some(&timeout)).is_ok();
        // A call that comes back at once has not slept.
        let has_slept = boot_ns() > before_ns + 5_000;
        ready.extend(fds.iter().map(|fd| is_told && !fd.revents().is_empty()));
        let fds = emptied(fds);
        let (shared, clients) = ready.split_at(first_client);
        (self.has_orders, self.has_knocks) = (shared[0], shared[1]);
        self.links.note_ready(&shared[2..]);
        for (place, ready) in places.drain(..).zip(clients) {
            if let Some((client, _)) = self.clients.at(place) {
                client.is_ready = *ready;
            }
        }
        ready.clear();
        self.asleep = Asleep { fds, places, ready };
        has_slept
    }

    /// False once the main loop has gone.
    fn take_orders(&mut self, now_ns: u64) -> bool {
        if !self.has_orders {
            return true;
        }
        self.inbox.wake.clear();
        while let Some(message) = self.inbox.mailbox.take() {
            match message {
                RingMessage::Node(message) => {
                    self.machine.receive(message, boot_ns(), wall_ns() / 1_000_000_000)
                }
                RingMessage::Accepted { slot, incarnation } => {
                    self.opener.accept(slot, incarnation);
                    self.links.forget(slot);
                }
                RingMessage::Edges(edges) => {
                    self.corosync.update(|| Update::Connected(edges.to_vec()));
                    self.links.set_edges(*edges, now_ns);
                }
                RingMessage::Paths(paths) => {
                    self.corosync.set_paths(&paths);
                    self.links.set_paths(&paths, now_ns);
                }
                RingMessage::Links(config) => {
                    let (totem, others) = (*config.ring().totem(), config.nodes().len() - 1);
                    self.links.reconfigure(config, now_ns);
                    let payload = Params::payload_in(self.links.ceiling());
                    self.machine.set_params(super::params(&totem, payload, others));
                }
                RingMessage::Apart => {
                    self.clients.stand_apart();
                    self.corosync.update(|| Update::Excluded);
                }
                RingMessage::Keys(keys) => {
                    let secrets = super::secrets(&keys, self.cipher);
                    if let Some(seals) = secrets.first() {
                        self.sealer.rekey(seals.clone());
                    }
                    self.opener.rekey(secrets);
                }
                RingMessage::Propose { change, reply } => {
                    self.state.propose(&mut self.machine, &change, reply)
                }
                RingMessage::Probe(peers) => {
                    self.probed = peers;
                    self.links.probe(peers, &mut self.sealer);
                }
                RingMessage::CheckPorts(peers) => {
                    let answers = self.links.check_ports(peers, &mut self.sealer);
                    self.main.send(MainMessage::PortAnswers(Box::new(answers)));
                }
                RingMessage::End => return false,
            }
            self.carry_out();
        }
        true
    }

    fn take_frames(&mut self, now_ns: u64) {
        let mut frames = std::mem::take(&mut self.frames);
        self.links.receive(BURST_MAX, |link, frame| frames.push((link, frame)));
        if crate::plane::silence::is_on() {
            frames.clear();
        }
        for (link, frame) in frames.drain(..) {
            match self.opener.open(link, frame) {
                Ok((from, bytes)) => {
                    if path::is_reach_answer(&bytes) {
                        self.links.answered(link, from);
                        if self.probed >> from & 1 != 0 {
                            self.probed &= !(1 << from);
                            self.main.send(MainMessage::Node(ToSupervisor::RingAnswered(from)));
                        }
                        continue;
                    }
                    if let Some(bytes) = self.links.hear(link, from, bytes, &mut self.sealer, now_ns) {
                        self.give(srp::Input::Frame { from, bytes }, now_ns);
                    }
                }
                Err(Refused::Replayed) => self.counts.replayed += 1,
                Err(why) => {
                    self.counts.refused += 1;
                    tracing::trace!(link, ?why, "cannot decrypt a ring frame");
                }
            }
        }
        self.frames = frames;
    }

    /// Packets are as long as the links carry them.
    fn look_after_links(&mut self, now_ns: u64) {
        let Some(room) = self.links.look(&mut self.sealer, now_ns) else { return };
        let bytes = Params::payload_in(room);
        self.give(srp::Input::Payload { bytes }, now_ns);
        let mut report = self.report.lock().unwrap_or_else(PoisonError::into_inner);
        report.payload = bytes as u64;
        report.links = self.links.reports().collect();
    }

    /// Hands the ring an input, and carries out what it says.
    fn give(&mut self, input: srp::Input, now_ns: u64) {
        self.machine.handle(input, now_ns);
        if self.machine.take_loss() {
            self.links.find_working_links(&mut self.sealer, now_ns);
        }
        self.carry_out();
    }

    fn carry_out(&mut self) {
        while let Some(output) = self.machine.poll_output() {
            // Other threads find the replica as new as what they are told.
            self.state.show(&self.machine);
            match output {
                Output::Send { to, bytes } => self.links.send(to, &bytes, &mut self.sealer),
                Output::Flush => self.links.flush(),
                Output::Group(output) => self.tell_groups(output),
                // A witness has too little memory to pack a change.
                Output::Store(record) => self.state.store.write(record, !self.is_witness),
                Output::Pending(entry) => self.failover.tell(FailoverMessage::Pending(entry)),
                Output::Committed(entry) => self.failover.tell(FailoverMessage::Committed(entry)),
                Output::Answer { number, outcome } => self.state.answer(&self.machine, number, outcome),
                Output::Supervisor(message) => self.main.send(MainMessage::Node(message)),
                Output::Controller(message) => {
                    match message {
                        ToController::Transitional(members) => self.corosync.transitional(members),
                        ToController::Regular { view, .. } => self.corosync.view = view,
                        _ => {}
                    }
                    self.failover.send(message);
                }
            }
        }
        self.state.show(&self.machine);
    }

    fn tell_groups(&mut self, output: cpg::Output) {
        self.corosync.forward(&output);
        match output {
            cpg::Output::First { .. } | cpg::Output::Synced => {}
            cpg::Output::Configuration { group, members, left, joined } => {
                self.configuration(&group, &members, &left, &joined);
                self.corosync.forget(&group, &left);
            }
            cpg::Output::Message { group, from, piece, bytes } => self.message(&group, from, piece, &bytes),
        }
    }

    fn message(&mut self, group: &Name, from: Member, piece: cpg::Piece, bytes: &Bytes) {
        let mut head = std::mem::take(&mut self.head);
        head.clear();
        let piece = wire::Piece { goes_on: piece.goes_on, more: piece.more };
        wire::put_message(&mut head, group.as_bytes(), outside(from), piece, bytes.len());
        let own = self.node - 1;
        for member in self.machine.groups().members(group).filter(|member| member.slot == own) {
            if let Some(client) =
                self.clients.of(member.pid).filter(|_| !self.corosync.serves(group, member.pid))
            {
                client.give(&head, bytes);
            }
        }
        self.head = head;
    }

    fn configuration(
        &mut self,
        group: &Name,
        members: &[Member],
        left: &[(Member, cpg::Reason)],
        joined: &[(Member, cpg::Reason)],
    ) {
        let change = |change: &(Member, cpg::Reason)| (outside(change.0), reason(change.1));
        let answer = Answer::Configuration {
            group: Bytes::copy_from_slice(group.as_bytes()),
            members: members.iter().copied().map(outside).collect(),
            left: left.iter().map(change).collect(),
            joined: joined.iter().map(change).collect(),
        };
        let own = self.node - 1;
        let concerned = members.iter().chain(left.iter().map(|(member, _)| member));
        for member in concerned.filter(|member| member.slot == own) {
            if let Some(client) =
                self.clients.of(member.pid).filter(|_| !self.corosync.serves(group, member.pid))
            {
                client.tell(&answer);
            }
        }
    }

    /// Lets in who knocks, and hears what programs ask. Those who send wait while the ring has no room; each round begins with
    /// another one.
    fn take_requests(&mut self, now_ns: u64) {
        let own = self.node - 1;
        let groups = self.machine.groups();
        if self.has_knocks {
            self.clients.accept(now_ns, |pid| groups.has_member(own, pid));
        }
        let count = self.clients.len();
        self.turn = self.turn.wrapping_add(1);
        let turn = self.turn;
        for place in (0..count).map(|place| place.wrapping_add(turn) % count) {
            if let Some((client, buffer)) = self.clients.at(place)
                && std::mem::take(&mut client.is_ready)
                && client.reads()
            {
                client.read(buffer);
            }
            for _ in 0..REQUESTS_MAX {
                let has_room = self.machine.has_room();
                let Some((client, _)) = self.clients.at(place) else { break };
                if client.ends.is_some() || client.is_pushed_back() {
                    break;
                }
                match client.next() {
                    Next::Request(request) if !has_room && is_message(&request) => {
                        client.held = Some(request);
                        break;
                    }
                    Next::Request(request) => self.request(place, request, now_ns),
                    Next::Broken => {
                        refuse(client, 0, Code::Protocol, "not a valid CPG request".to_owned());
                        client.ends = Some("protocol error");
                        break;
                    }
                    Next::Nothing => break,
                }
            }
            if let Some((client, _)) = self.clients.at(place)
                && client.is_done()
            {
                client.ends = client.ends.or(Some("the client disconnected"));
            }
        }
    }

    /// The same for the clients of Corosync's libraries.
    fn take_corosync(&mut self, now_ns: u64) {
        while let Some(bytes) = self.corosync.next_join(self.machine.groups_mut()) {
            self.submit_corosync(bytes, now_ns);
        }
        for _ in 0..REQUESTS_MAX {
            let message =
                self.has_corosync_room().then(|| self.corosync.next_message(self.machine.groups_mut()));
            let Some(bytes) = message.flatten() else { break };
            self.submit_corosync(bytes, now_ns);
        }
    }

    fn has_corosync_room(&self) -> bool {
        self.corosync.is_before_first_ring() || self.machine.has_room()
    }

    /// Before the first ring, these clients are a partition of one node without quorum, as under a Corosync that has just
    /// started. Pacemaker cannot wait: its controller exits when its own messages do not come back within 30 s. The first
    /// ring then merges the groups like those of any partition.
    fn submit_corosync(&mut self, bytes: Bytes, now_ns: u64) {
        if self.corosync.is_before_first_ring() {
            self.machine.groups_mut().delivered(self.node - 1, bytes);
            self.carry_out();
        } else {
            self.submit(bytes, now_ns);
        }
    }

    fn request(&mut self, place: usize, request: Request, now_ns: u64) {
        let node = self.node;
        let Some((client, _)) = self.clients.at(place) else { return };
        let pid = client.pid;
        if let Request::Hello { version } = request {
            if version != wire::VERSION || client.is_known {
                refuse(
                    client,
                    kind::HELLO,
                    Code::Protocol,
                    format!("this daemon supports CPG protocol version {}", wire::VERSION),
                );
                client.ends = Some("unsupported protocol version");
                return;
            }
            client.is_known = true;
            client.tell(&welcome(node, pid));
            return;
        }
        if !client.is_known {
            refuse(client, 0, Code::Protocol, "the first request must be a hello".to_owned());
            client.ends = Some("the client sent no hello");
            return;
        }
        match request {
            Request::Hello { .. } => {}
            Request::Join { .. } if self.is_witness => {
                let text =
                    "this node is a witness and serves no process groups; run the client on another node";
                refuse(client, kind::JOIN, Code::Full, text.to_owned());
            }
            Request::Join { group } => {
                let Some(group) = Name::new(group) else { return };
                match self.machine.groups().join(&group, pid) {
                    Ok(bytes) => {
                        self.machine.groups_mut().asked_in(group, pid);
                        self.done(place, kind::JOIN);
                        self.submit(bytes, now_ns);
                    }
                    Err(why) => self.refused(place, kind::JOIN, why),
                }
            }
            Request::Leave { group } => {
                let Some(group) = Name::new(group) else { return };
                match self.machine.groups_mut().leave(&group, pid, false) {
                    Ok(bytes) => {
                        self.done(place, kind::LEAVE);
                        self.submit(bytes, now_ns);
                    }
                    Err(why) => self.refused(place, kind::LEAVE, why),
                }
            }
            Request::Send { group, piece, bytes } => {
                let length = bytes.len();
                if length > wire::PIECE_MAX {
                    let text =
                        format!("a fragment of {length} bytes exceeds the limit of {}", wire::PIECE_MAX);
                    if let Some((client, _)) = self.clients.at(place) {
                        refuse(client, kind::SEND, Code::TooLong, text);
                    }
                    return;
                }
                let Some(group) = Name::new(group) else { return };
                match self.machine.groups_mut().send(
                    &group,
                    pid,
                    cpg::Piece { goes_on: piece.goes_on, more: piece.more },
                    &bytes,
                ) {
                    Ok(bytes) => self.submit(bytes, now_ns),
                    Err(why) => self.refused(place, kind::SEND, why),
                }
            }
            Request::List => {
                let groups = self.machine.groups().all().map(|(group, members)| {
                    let members = members.iter().copied().map(outside).collect();
                    (Bytes::copy_from_slice(group.as_bytes()), members)
                });
                let answer = Answer::Listing { groups: groups.take(usize::from(u16::MAX)).collect() };
                if let Some((client, _)) = self.clients.at(place) {
                    client.tell(&answer);
                }
            }
        }
    }

    fn submit(&mut self, bytes: Bytes, now_ns: u64) {
        self.machine.submit(bytes, now_ns);
        self.carry_out();
    }

    fn done(&mut self, place: usize, of: u8) {
        if let Some((client, _)) = self.clients.at(place) {
            client.tell(&Answer::Done { of });
        }
    }

    fn refused(&mut self, place: usize, of: u8, why: cpg::Refused) {
        let code = match why {
            cpg::Refused::Exists => Code::Exists,
            cpg::Refused::NotMember => Code::NotMember,
            cpg::Refused::Full | cpg::Refused::TooMany => Code::Full,
        };
        if let Some((client, _)) = self.clients.at(place) {
            refuse(client, of, code, why.to_string());
        }
    }

    /// Whoever has gone leaves its groups.
    fn let_go(&mut self, now_ns: u64) {
        while let Some(mut client) = self.clients.take_ended() {
            let pid = client.pid;
            let why = client.ends.unwrap_or_default();
            tracing::debug!(pid, why, "closing a CPG client connection");
            self.counts.let_go += 1;
            client.write();
            drop(client);
            let groups =
                self.machine.groups().places_of(pid).filter(|group| !self.corosync.serves(group, pid));
            let groups: Vec<Name> = groups.cloned().collect();
            for group in groups {
                if let Ok(bytes) = self.machine.groups_mut().leave(&group, pid, true) {
                    self.submit(bytes, now_ns);
                }
            }
        }
    }

    fn tell_report(&self) {
        let (links, groups) = (self.links.counts(), self.machine.groups().all().count() as u64);
        let mut report = self.report.lock().unwrap_or_else(PoisonError::into_inner);
        report.state = RingState::of(self.machine.ring().state());
        report.epoch = self.machine.ring().view().epoch;
        report.backlog = self.machine.ring().backlog() as u64;
        report.token_ms = self.machine.ring().params().token_ns / 1_000_000;
        report.hold_ms = self.machine.ring().params().hold_ns / 1_000_000;
        report.protocol = self.machine.ring().params().protocol.into();
        report.delivered = self.machine.counters().delivered;
        report.delivered_bytes = self.machine.counters().bytes;
        report.lost = self.machine.counters().lost;
        report.frames_sent = links.sent;
        report.frames_received = links.received;
        report.frames_unsent = links.refused;
        report.frames_refused = self.counts.refused;
        report.frames_replayed = self.counts.replayed;
        report.programs = self.clients.len() as u64;
        report.programs_let_go = self.counts.let_go;
        report.groups = groups;
    }
}

/// The room of a vector, for descriptors that are borrowed for another time. What collects from a vector writes into it.
fn emptied<'b>(mut fds: Vec<PollFd<'_>>) -> Vec<PollFd<'b>> {
    fds.clear();
    fds.into_iter().map_while(|_| None).collect()
}

/// Whether it is a message for the ring.
const fn is_message(request: &Request) -> bool {
    matches!(request, Request::Join { .. } | Request::Leave { .. } | Request::Send { .. })
}

fn refuse(client: &mut Client, of: u8, code: Code, text: String) {
    client.tell(&Answer::Refused { of, code, text });
}

/// A member as programs know it.
const fn outside(member: Member) -> wire::Member {
    wire::Member { node: member.slot + 1, pid: member.pid }
}

const fn reason(reason: cpg::Reason) -> wire::Reason {
    match reason {
        cpg::Reason::Join => wire::Reason::Join,
        cpg::Reason::Leave => wire::Reason::Leave,
        cpg::Reason::NodeDown => wire::Reason::NodeDown,
        cpg::Reason::NodeUp => wire::Reason::NodeUp,
        cpg::Reason::ProcessDown => wire::Reason::ProcessDown,
    }
}
