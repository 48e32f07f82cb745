//! The queues between the server's thread and the real-time threads. The real-time side never waits.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::net::IpAddr;
use std::os::fd::{AsFd as _, BorrowedFd};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use bytes::Bytes;
use ringbeat_cluster::cpg::{Member, Name, Piece, Reason, Refused};
use ringbeat_config::Config;
use ringbeat_mailbox::{LOSSLESS, RecvTimeoutError, Sender, Wake};

use crate::{CommandError, Statistics, Validity};

/// The server takes no more messages from clients while this much waits for the ring.
const OUTBOUND_BYTES_MAX: usize = 512 << 10;
/// Messages are dropped while this much waits for the server, which then disconnects their receivers.
const INBOUND_BYTES_MAX: usize = 128 << 20;
/// What a queued item counts for, beside its message.
const ITEM_BYTES: usize = 128;

/// All groups with their members.
pub type Listing = Vec<(Name, Vec<Member>)>;

/// A question that the ring's thread answers at once, also while the ring is full or stopped.
#[derive(Debug)]
pub enum Call {
    /// Adds a process to a group.
    Join(Name, u32, Sender<Result<(), Refused>>),
    /// Lists the groups.
    List(Sender<Listing>),
}

/// What goes onto the ring in order, as it has room.
#[derive(Debug)]
#[expect(missing_docs, reason = "the fields are the arguments of `Groups::send` and `Groups::leave`")]
pub enum Outbound {
    Message { group: Name, pid: u32, piece: Piece, bytes: Bytes },
    Leave { group: Name, pid: u32, has_ended: bool },
}

impl Outbound {
    const fn weight(&self) -> usize {
        ITEM_BYTES + if let Self::Message { bytes, .. } = self { bytes.len() } else { 0 }
    }
}

/// A change of a group's members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupChange {
    /// The group.
    pub group: Name,
    /// Its members from here on.
    pub members: Vec<Member>,
    /// Those that left.
    pub left: Vec<(Member, Reason)>,
    /// Those that joined.
    pub joined: Vec<(Member, Reason)>,
}

/// A message to a group, or a piece of one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GroupMessage {
    /// The group.
    pub group: Name,
    /// The sender.
    pub from: Member,
    /// Which part of the message this is.
    pub piece: Piece,
    /// The contents.
    pub bytes: Bytes,
}

/// What the ring delivers, in its agreed order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Delivery {
    /// A message.
    Message(GroupMessage),
    /// Messages to this group were dropped here.
    Overrun(Name),
    /// A group's members have changed.
    Change(GroupChange),
    /// A membership change begins, and these slots go through it together.
    Transitional(u64),
    /// All members of the new view know each other's processes.
    Synced {
        /// The view's epoch.
        epoch: u64,
        /// Its slots.
        members: u64,
    },
}

impl Delivery {
    pub(crate) const fn weight(&self) -> usize {
        ITEM_BYTES + if let Self::Message(message) = self { message.bytes.len() } else { 0 }
    }
}

/// The quorum of the installed view.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuorumVerdict {
    /// The view's epoch; 0 before the first.
    pub epoch: u64,
    /// None while the quorum device has not answered.
    pub quorate: Option<bool>,
    /// The votes of the view.
    pub votes: u32,
    /// The expected votes.
    pub expected: u32,
    /// The votes that quorum needs.
    pub needed: u32,
    /// Quorum waits for absent nodes, whatever the votes are.
    pub is_waiting: bool,
}

/// Input of the server.
#[derive(Debug)]
pub enum Update {
    /// From the ring.
    Deliveries(Vec<Delivery>),
    /// From the main loop, at each change.
    Verdict(QuorumVerdict),
    /// For each slot, one bit per link on which it is heard.
    Connected(Vec<u8>),
    /// The resolved address of each slot and link id.
    Addresses(BTreeMap<(u8, u8), IpAddr>),
    /// The daemon is about to apply this configuration.
    Reloading(Box<Config>),
    /// The daemon has applied this configuration.
    Reloaded(Box<Config>),
    /// The result of this client's command.
    Completed(u64, Result<(), CommandError>),
    /// The counters that were asked for; none if the main loop does not answer.
    Statistics(Option<Box<Statistics>>),
    /// This daemon takes no part in the cluster any more.
    Excluded,
}

/// What the server has for the ring's thread.
#[derive(Debug, Default)]
struct Mailbox {
    calls: VecDeque<Call>,
    outbound: VecDeque<Outbound>,
}

impl Mailbox {
    fn take_from(&mut self, other: &mut Self) {
        self.calls.append(&mut other.calls);
        self.outbound.append(&mut other.outbound);
    }
}

#[derive(Debug)]
struct Shared {
    /// Not a channel, whose receiver would spin while the server is preempted in the middle of a send.
    mailbox: Mutex<Mailbox>,
    server_wake: Wake,
    outbound_bytes: AtomicUsize,
    inbound_bytes: AtomicUsize,
    validity: Validity,
}

/// Creates both ends. The server signals `ring_wake` when it has queued something. `clock` gives the time in ns.
pub fn open(ring_wake: Wake, clock: fn() -> u64) -> io::Result<(RingEnd, ServerEnd)> {
    let server_wake = Wake::new()?;
    let (outbound_bytes, inbound_bytes) = (AtomicUsize::new(0), AtomicUsize::new(0));
    let (mailbox, validity) = (Mutex::default(), Validity::new(clock));
    let shared = Arc::new(Shared { mailbox, server_wake, outbound_bytes, inbound_bytes, validity });
    let (update, updates) = ringbeat_mailbox::mailbox(LOSSLESS, Some(&shared.server_wake));
    let sender = UpdateSender { update, shared: Arc::clone(&shared) };
    let ring =
        RingEnd { taken: Mailbox::default(), updates: sender, batch: Vec::new(), has_freed_room: false };
    Ok((ring, ServerEnd { submitted: Mailbox::default(), updates, ring_wake, shared }))
}

/// Sends updates to the server.
#[derive(Clone, Debug)]
pub struct UpdateSender {
    update: Sender<Update>,
    shared: Arc<Shared>,
}

impl UpdateSender {
    /// Queues an update and wakes the server.
    pub fn send(&self, update: Update) {
        self.update.send(update);
    }

    /// The deadline of this node's quorum.
    pub fn validity(&self) -> &Validity {
        &self.shared.validity
    }
}

/// The end that the ring's thread holds.
#[derive(Debug)]
pub struct RingEnd {
    taken: Mailbox,
    updates: UpdateSender,
    batch: Vec<Delivery>,
    has_freed_room: bool,
}

impl RingEnd {
    /// For updates other than deliveries.
    pub const fn updates(&self) -> &UpdateSender {
        &self.updates
    }

    /// The next question. This also collects new items for the ring, so it is to be called in each round.
    pub fn next_call(&mut self) -> Option<Call> {
        // If the server holds the lock, it signals again afterwards.
        if let Ok(mut mailbox) = self.updates.shared.mailbox.try_lock() {
            self.taken.take_from(&mut mailbox);
        }
        self.taken.calls.pop_front()
    }

    /// Whether something waits to go onto the ring.
    pub fn has_outbound(&self) -> bool {
        !self.taken.outbound.is_empty()
    }

    /// The next item for the ring.
    pub fn next_outbound(&mut self) -> Option<Outbound> {
        let item = self.taken.outbound.pop_front()?;
        let before = self.updates.shared.outbound_bytes.fetch_sub(item.weight(), Ordering::AcqRel);
        self.has_freed_room |= before >= OUTBOUND_BYTES_MAX;
        Some(item)
    }

    /// Adds to what [`Self::flush`] sends.
    pub fn deliver(&mut self, delivery: Delivery) {
        let waiting = &self.updates.shared.inbound_bytes;
        let delivery = match delivery {
            Delivery::Message(message) if waiting.load(Ordering::Acquire) > INBOUND_BYTES_MAX => {
                Delivery::Overrun(message.group.kept())
            }
            other => other,
        };
        waiting.fetch_add(delivery.weight(), Ordering::AcqRel);
        self.batch.push(delivery);
    }

    /// Wakes the server if there is news for it. To be called in each round.
    pub fn flush(&mut self) {
        self.updates.validity().note_ring_round();
        let has_freed_room = std::mem::take(&mut self.has_freed_room);
        if !self.batch.is_empty() {
            self.updates.send(Update::Deliveries(std::mem::take(&mut self.batch)));
        } else if has_freed_room {
            self.updates.shared.server_wake.signal();
        }
    }
}

/// The end that the server holds.
#[derive(Debug)]
pub struct ServerEnd {
    submitted: Mailbox,
    updates: ringbeat_mailbox::Mailbox<Update>,
    ring_wake: Wake,
    shared: Arc<Shared>,
}

impl ServerEnd {
    pub(crate) fn wake(&self) -> BorrowedFd<'_> {
        self.shared.server_wake.as_fd()
    }

    /// The updates that have arrived.
    pub(crate) fn take_updates(&mut self) -> Vec<Update> {
        self.shared.server_wake.clear();
        let updates: Vec<Update> = std::iter::from_fn(|| self.updates.take()).collect();
        for update in &updates {
            if let Update::Deliveries(deliveries) = update {
                self.shared
                    .inbound_bytes
                    .fetch_sub(deliveries.iter().map(Delivery::weight).sum(), Ordering::AcqRel);
            }
        }
        updates
    }

    pub(crate) fn validity(&self) -> &Validity {
        &self.shared.validity
    }

    /// Waits for the answer of the ring's thread, unless the daemon has stalled.
    pub(crate) fn call<T>(&self, call: impl FnOnce(Sender<T>) -> Call) -> Option<T> {
        let (reply, mut answer) = ringbeat_mailbox::mailbox(1, None);
        let mut left = self.validity().left()?;
        self.post(&mut Mailbox { calls: [call(reply)].into(), outbound: VecDeque::new() });
        loop {
            match answer.recv_timeout(left) {
                Err(RecvTimeoutError::Timeout) => left = self.validity().left()?,
                result => return result.ok(),
            }
        }
    }

    fn post(&self, items: &mut Mailbox) {
        self.shared.mailbox.lock().unwrap_or_else(PoisonError::into_inner).take_from(items);
        self.ring_wake.signal();
    }

    pub(crate) fn has_room(&self) -> bool {
        self.shared.outbound_bytes.load(Ordering::Acquire) < OUTBOUND_BYTES_MAX
    }

    pub(crate) fn submit(&mut self, item: Outbound) {
        self.shared.outbound_bytes.fetch_add(item.weight(), Ordering::AcqRel);
        self.submitted.outbound.push_back(item);
    }

    /// Wakes the ring's thread if something was submitted.
    pub(crate) fn flush(&mut self) {
        if !self.submitted.outbound.is_empty() {
            let mut submitted = std::mem::take(&mut self.submitted);
            self.post(&mut submitted);
            self.submitted = submitted;
        }
    }
}
