//! The limit on connections to the control socket. A new one closes the one that has been idle longest.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tokio::sync::Notify;

/// Connections for requests at a time, and as many of each [`LastingUse`].
pub(crate) const CONNECTIONS_MAX: usize = 64;

/// A request that keeps its connection busy for long. Each kind has places of its own, so that it locks no other client out.
#[derive(Clone, Copy)]
pub(crate) enum LastingUse {
    /// It follows events or snapshots.
    Follower,
    /// It waits for a condition.
    Waiter,
}

#[derive(Default)]
struct Table {
    last_id: u64,
    /// Since when each has waited for a request, and what closes it.
    open: BTreeMap<u64, (Option<Instant>, Arc<Notify>)>,
    /// By [`LastingUse`].
    lasting: [usize; 2],
}

/// All connections.
#[derive(Clone, Default)]
pub(crate) struct Connections(Arc<Mutex<Table>>);

/// The place of one connection, until this is dropped.
pub(crate) struct ConnectionSlot {
    all: Connections,
    id: u64,
    evicted: Arc<Notify>,
    lasting: Option<LastingUse>,
}

impl Connections {
    fn table(&self) -> MutexGuard<'_, Table> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// None if every connection has a request in progress.
    pub(crate) fn admit(&self) -> Option<ConnectionSlot> {
        let mut table = self.table();
        if table.open.len() >= CONNECTIONS_MAX {
            let (_, id) = table.open.iter().filter_map(|(id, (since, _))| Some(((*since)?, *id))).min()?;
            table.open.remove(&id)?.1.notify_one();
        }
        table.last_id += 1;
        let (id, evicted) = (table.last_id, Arc::new(Notify::new()));
        table.open.insert(id, (Some(Instant::now()), Arc::clone(&evicted)));
        Some(ConnectionSlot { all: self.clone(), id, evicted, lasting: None })
    }
}

impl ConnectionSlot {
    /// Waits for the client's next bytes; none if a newer connection has taken this place.
    pub(crate) async fn idle<T>(&self, read: impl Future<Output = T>) -> Option<T> {
        self.set_idle(Some(Instant::now()));
        let result = tokio::select! {
            biased;
            result = read => Some(result),
            () = self.evicted.notified() => None,
        };
        self.set_idle(None);
        result
    }

    fn set_idle(&self, since: Option<Instant>) {
        self.all.table().open.entry(self.id).and_modify(|entry| entry.0 = since);
    }

    /// Moves it to the places of that use. False if those are all taken.
    pub(crate) fn keep_for(&mut self, usage: LastingUse) -> bool {
        let mut table = self.all.table();
        table.open.remove(&self.id);
        if table.lasting[usage as usize] < CONNECTIONS_MAX {
            table.lasting[usage as usize] += 1;
            self.lasting = Some(usage);
        }
        self.lasting.is_some()
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut table = self.all.table();
        if let Some(usage) = self.lasting {
            table.lasting[usage as usize] -= 1;
        }
        table.open.remove(&self.id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn neither_idle_connections_nor_followers_lock_a_client_out() {
        let all = Connections::default();
        let admit = || (0..CONNECTIONS_MAX).map(|_| all.admit().unwrap()).collect::<Vec<_>>();
        let _lasting = [LastingUse::Follower, LastingUse::Waiter].map(|usage| {
            let mut slots = admit();
            assert!(slots.iter_mut().all(|slot| slot.keep_for(usage)));
            assert!(!all.admit().unwrap().keep_for(usage));
            slots
        });
        let (idle, newer) = (admit(), admit());
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        assert_eq!(runtime.block_on(idle[0].idle(std::future::pending::<()>())), None);
        newer.iter().for_each(|it| it.set_idle(None));
        assert!(all.admit().is_none(), "a request in progress is not interrupted");
    }
}
