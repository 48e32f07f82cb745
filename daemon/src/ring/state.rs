//! The cluster's state on the ring's thread: this node's replica, its store, and who waits for an answer.
//!
//! The ring delivers to it what is of the state, and takes what it has to say; the store's thread wakes the ring's once
//! something is durable. Readers look at a copy ([`StateDoor::now`]) and wait for nobody.
//!
//! Deliberately not here: the protocol (`ringbeat_core::state`), and what the value means.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};

use ringbeat_common::view::View;
use ringbeat_config::Config;
use ringbeat_core::limits::STATE_HISTORY_BYTES_OF_WITNESS;
use ringbeat_core::membership::electorate::Electorate;
use ringbeat_core::state::{
    self, Change, Entry, History, Input, Outcome, Output, Place, ProposeError, Replica, Standing, StoreRole,
};
use ringbeat_store::Store;
use rustix::event::{EventfdFlags, eventfd};
use tokio::sync::oneshot;

use super::{Order, RingError, Spec};
use crate::agreed::{config_id, digest_of};
use crate::failover::{FailoverDoor, News};
use crate::sys::clock::boot_ns;
use crate::sys::realtime::Courtesy;

/// What has become of a proposal, or why it was none.
pub type Answer = Result<Outcome, ProposeError>;

/// The state as this node knows it.
#[derive(Clone, Debug)]
pub struct StateNow {
    /// Whether changes come about, and if not, why.
    pub standing: Standing,
    /// The last change that is known to be committed.
    pub committed: Option<Arc<Entry>>,
    /// That one and those before it, as far as they are kept; perhaps some after it that are not committed yet.
    pub history: History,
    /// When the store has last written, in ns of the boot-time clock.
    pub durable_ns: Option<u64>,
    /// What keeps the store from writing.
    pub trouble: Option<String>,
    /// What the store may do without the other nodes.
    pub role: StoreRole,
    /// The store has had this cluster's state, even if that was empty.
    pub has_joined: bool,
}

/// Where other threads ask for the state, and for changes of it.
#[derive(Clone, Debug)]
pub struct StateDoor {
    pub(super) orders: Sender<Order>,
    pub(super) wake: Arc<OwnedFd>,
    pub(super) now: Arc<Mutex<StateNow>>,
}

impl StateDoor {
    /// A door with no ring behind it: there is no state, and whoever proposes one is told at once that nobody takes it.
    ///
    /// # Errors
    /// There are no descriptors left.
    pub fn without_ring() -> std::io::Result<Self> {
        let now = StateNow {
            standing: Standing::Apart,
            committed: None,
            history: History::default(),
            durable_ns: None,
            trouble: None,
            role: StoreRole::default(),
            has_joined: false,
        };
        let wake = eventfd(0, EventfdFlags::CLOEXEC | EventfdFlags::NONBLOCK)?;
        Ok(Self { orders: channel().0, wake: Arc::new(wake), now: Arc::new(Mutex::new(now)) })
    }

    /// The state.
    pub fn now(&self) -> StateNow {
        self.now.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Proposes a change. The answer comes once it is durable on a majority, or has lost to another one; until then
    /// it may take any time. Whoever drops the receiver withdraws the proposal; it may have come about all the same.
    pub fn propose(&self, change: Change) -> oneshot::Receiver<Answer> {
        let (reply, answered) = oneshot::channel();
        self.order(Order::Propose { change: Box::new(change), reply });
        answered
    }

    /// The life that a node had is over for certain; `view` was installed when its fencing began.
    pub fn fenced(&self, slot: u8, view: View) {
        self.order(Order::Fenced { slot, view });
    }

    fn order(&self, order: Order) {
        let _ = self.orders.send(order);
        let _ = rustix::io::write(&*self.wake, &1u64.to_ne_bytes());
    }
}

/// This node's part in the state.
pub(super) struct StateSeat {
    replica: Replica,
    store: Store,
    /// Whom the answers go to, by the numbers of their proposals.
    waiting: BTreeMap<u64, oneshot::Sender<Answer>>,
    now: Arc<Mutex<StateNow>>,
    /// Who carries out what it says.
    failover: FailoverDoor,
    /// The last version that was shown there before it was committed.
    ahead: Place,
    /// Its disk gets changes as they are: to pack one takes more memory than the change.
    is_witness: bool,
    /// As the main loop knows it.
    role: StoreRole,
}

impl StateSeat {
    /// Opens the store; `enter` is called by its thread before the first write, and gives the priority that it was granted.
    ///
    /// In views of the configuration that is not in force yet its voters vote. Below the store's place, the ceiling of the epochs is not
    /// the one that was beside it.
    pub(super) fn open(
        spec: &Spec<'_>,
        wake: Arc<OwnedFd>,
        enter: impl FnOnce() -> Option<i32> + Send + 'static,
    ) -> Result<Self, RingError> {
        let config = spec.config;
        let voters =
            |config: &Config| Electorate::new(config.nodes().iter().map(|node| (node.slot(), node.votes())));
        let electorate = voters(spec.in_force.unwrap_or(config));
        let next = spec.in_force.map(|_| (digest_of(config_id(config)), voters(config)));
        let woken = move || {
            let _ = rustix::io::write(&*wake, &1u64.to_ne_bytes());
        };
        let (mut enter, mut courtesy) = (Some(enter), None);
        let pace = move || {
            if let Some(enter) = enter.take() {
                courtesy = Some(Courtesy::new(enter()));
            }
            courtesy.iter_mut().for_each(|courtesy| courtesy.look(boot_ns()));
        };
        let (store, mut record) =
            Store::open(config.cluster().state(), boot_ns, pace, woken).map_err(RingError::State)?;
        if record.place.view.epoch > spec.ceiling {
            tracing::warn!(
                "the epoch file in the state directory was lost; this node's configuration store has no \
                 vote until it has synced"
            );
            record = record.without_vote();
        }
        // A daemon that goes on for another one has its incarnation, and counts its proposals anew.
        let life = getrandom::u64().map_err(RingError::Life)?;
        let own = config.own().slot();
        let mut seat = state::Config { next, ..state::Config::new(own, life, electorate) };
        let is_witness = config.own().witness();
        if is_witness {
            seat.history_bytes = STATE_HISTORY_BYTES_OF_WITNESS;
        }
        let replica = Replica::new(seat, record);
        let now = Arc::new(Mutex::new(now(&replica, &store)));
        let failover = spec.failover.clone();
        let (waiting, role) = (BTreeMap::new(), replica.role());
        Ok(Self { replica, store, waiting, now, failover, ahead: Place::NONE, is_witness, role })
    }

    /// The store's role, once after each change.
    pub(super) fn changed_role(&mut self) -> Option<StoreRole> {
        let role = self.replica.role();
        (std::mem::replace(&mut self.role, role) != role).then_some(role)
    }

    /// The copy for readers.
    pub(super) fn shown(&self) -> Arc<Mutex<StateNow>> {
        Arc::clone(&self.now)
    }

    /// Takes an input; `submit` gets what the ring is to send, and whether that has to be safe.
    pub(super) fn give(&mut self, input: Input, submit: impl FnMut(bytes::Bytes, bool)) {
        self.replica.handle(input);
        self.carry_out(submit);
    }

    /// Takes a proposal.
    pub(super) fn propose(
        &mut self,
        change: &Change,
        reply: oneshot::Sender<Answer>,
        submit: impl FnMut(bytes::Bytes, bool),
    ) {
        match self.replica.propose(change) {
            Ok(number) => {
                self.waiting.insert(number, reply);
            }
            Err(error) => {
                let _ = reply.send(Err(error));
            }
        }
        self.carry_out(submit);
    }

    /// Looks what the disk has done, and who has lost patience.
    pub(super) fn look(&mut self, mut submit: impl FnMut(bytes::Bytes, bool)) {
        if self.store.take_written() {
            self.give(Input::Stored, &mut submit);
        }
        let gone: Vec<u64> =
            self.waiting.iter().filter(|(_, reply)| reply.is_closed()).map(|(number, _)| *number).collect();
        for number in gone {
            self.waiting.remove(&number);
            self.replica.withdraw(number);
            self.carry_out(&mut submit);
        }
    }

    fn carry_out(&mut self, mut submit: impl FnMut(bytes::Bytes, bool)) {
        while let Some(output) = self.replica.poll_output() {
            match output {
                Output::Submit { bytes, safe } => submit(bytes, safe),
                Output::Store(record) => {
                    if let Some(last) = record.history.head().filter(|last| last.version > self.ahead) {
                        self.ahead = last.version;
                        self.failover.tell(News::Ahead(Arc::clone(last)));
                    }
                    self.store.write(record, self.replica.may_pack() && !self.is_witness);
                }
                Output::Committed { .. } => {
                    if let Some(entry) = self.replica.committed() {
                        self.ahead = self.ahead.max(entry.version);
                        self.failover.tell(News::Committed(Arc::clone(entry)));
                    }
                }
                Output::Answer { number, outcome } => {
                    if let Some(reply) = self.waiting.remove(&number) {
                        // Whoever is told finds it there.
                        self.show();
                        let _ = reply.send(Ok(outcome));
                    }
                }
            }
        }
        self.show();
    }

    fn show(&self) {
        *self.now.lock().unwrap_or_else(PoisonError::into_inner) = now(&self.replica, &self.store);
    }
}

fn now(replica: &Replica, store: &Store) -> StateNow {
    StateNow {
        standing: replica.standing(),
        committed: replica.committed().cloned(),
        history: replica.record().history.clone(),
        durable_ns: store.durable_ns(),
        trouble: store.trouble(),
        role: replica.role(),
        has_joined: replica.record().lineage != 0,
    }
}
