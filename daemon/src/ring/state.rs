//! The store of the cluster configuration, the copy of it for other threads, and the proposals that await an answer.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use ringbeat_cluster::limits::STATE_HISTORY_BYTES_OF_WITNESS;
use ringbeat_cluster::membership::electorate::Electorate;
use ringbeat_cluster::state::{self, Change, Outcome, Record};
use ringbeat_config::Config;
use ringbeat_core::node::replication::Replication;
use ringbeat_core::node::state_files::{DurableFile, WITNESS_STORE_BYTES};
use ringbeat_mailbox::Wake;
use ringbeat_store::Store;
use tokio::sync::oneshot;

use super::{RingError, Spec};
use crate::configuration::agreed::{config_id, digest_of};
use crate::messages::{Answer, StateNow};
use crate::sys::clock::boot_ns;
use crate::sys::realtime::Courtesy;

pub(super) fn voters(config: &Config) -> Electorate {
    Electorate::new(config.nodes().iter().map(|node| (node.slot(), node.votes())))
}

/// Opens the store; `enter` is called by its thread before the first write, and gives the priority that it was granted.
///
/// In views of the configuration that is not in force yet its voters vote. Below the store's place, the ceiling of the epochs is not
/// the one that was beside it.
pub(super) fn open(
    spec: &Spec<'_>,
    wake: Wake,
    enter: impl FnOnce() -> Option<i32> + Send + 'static,
) -> Result<(Store, state::Config, Record), RingError> {
    let config = spec.config;
    let (mut enter, mut courtesy) = (Some(enter), None);
    let pace = move || {
        if let Some(enter) = enter.take() {
            courtesy = Some(Courtesy::new(enter()));
        }
        courtesy.iter_mut().for_each(|courtesy| courtesy.look(boot_ns()));
    };
    let reserved =
        if config.own().witness() { WITNESS_STORE_BYTES } else { DurableFile::Store.reserved_bytes() };
    let (store, mut record) =
        Store::open(config.cluster().state(), reserved, boot_ns, pace, move || wake.signal())
            .map_err(RingError::State)?;
    if record.place.view.epoch > spec.ceiling {
        tracing::warn!(
            "the epoch file in the state directory was lost; this node's configuration store has no \
             vote until it has synced"
        );
        record = record.without_vote();
    }
    // A daemon that goes on for another one has its incarnation, and counts its proposals anew.
    let life = getrandom::u64().map_err(RingError::Life)?;
    let mut replica = state::Config::new(config.own().slot(), life, voters(spec.in_force.unwrap_or(config)));
    replica.next = spec.in_force.map(|_| (digest_of(config_id(config)), voters(config)));
    (replica.resumed, replica.committed) = (spec.resumed, spec.committed);
    if config.own().witness() {
        replica.history_bytes = STATE_HISTORY_BYTES_OF_WITNESS;
    }
    Ok((store, replica, record))
}

/// This node's part in the state.
pub(super) struct StateSeat {
    pub(super) store: Store,
    /// Whom the answers go to, by the numbers of their proposals.
    waiting: BTreeMap<u64, oneshot::Sender<Answer>>,
    pub(super) now: Arc<Mutex<StateNow>>,
    /// The revision that `now` shows.
    shown: u64,
}

impl StateSeat {
    pub(super) fn new(store: Store, machine: &Replication) -> Self {
        let now = Arc::new(Mutex::new(now(machine, &store)));
        Self { store, waiting: BTreeMap::new(), now, shown: machine.revision() }
    }

    pub(super) fn propose(
        &mut self,
        machine: &mut Replication,
        change: &Change,
        reply: oneshot::Sender<Answer>,
    ) {
        match machine.propose(change, boot_ns()) {
            Ok(number) => drop(self.waiting.insert(number, reply)),
            Err(error) => drop(reply.send(Err(error))),
        }
    }

    pub(super) fn answer(&mut self, machine: &Replication, number: u64, outcome: Outcome) {
        // Whoever is told finds it there.
        self.show(machine);
        self.waiting.remove(&number).map(|reply| reply.send(Ok(outcome)));
    }

    /// Looks what the disk has done, and who has lost patience.
    pub(super) fn look(&mut self, machine: &mut Replication, now_ns: u64) {
        if self.store.take_written() {
            machine.stored(now_ns);
        }
        self.waiting
            .extract_if(.., |_, reply| reply.is_closed())
            .for_each(|(number, _)| machine.withdraw(number));
    }

    pub(super) fn show(&mut self, machine: &Replication) {
        if std::mem::replace(&mut self.shown, machine.revision()) != machine.revision() {
            *self.now.lock().unwrap_or_else(PoisonError::into_inner) = now(machine, &self.store);
        }
    }
}

fn now(machine: &Replication, store: &Store) -> StateNow {
    let replica = machine.replica();
    StateNow {
        condition: replica.condition(),
        committed: replica.committed().cloned(),
        history: replica.record().history.clone(),
        durable_ns: store.durable_ns(),
        trouble: store.trouble(),
        last_view: replica.last_view(),
    }
}
