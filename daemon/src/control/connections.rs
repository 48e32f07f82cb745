//! The limit on connections to the control socket. A new one closes the one that has been idle longest.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use tokio::sync::Notify;

/// Connections for requests at a time, and as many that follow events or snapshots.
pub(crate) const CONNECTIONS_MAX: usize = 64;

#[derive(Default)]
struct Table {
    last_id: u64,
    /// Since when each has waited for a request, and what closes it.
    open: BTreeMap<u64, (Option<Instant>, Arc<Notify>)>,
    followers: usize,
}

/// All connections.
#[derive(Clone, Default)]
pub(crate) struct Connections(Arc<Mutex<Table>>);

/// The place of one connection, until this is dropped.
pub(crate) struct ConnectionSlot {
    all: Connections,
    id: u64,
    evicted: Arc<Notify>,
    is_follower: bool,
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
        Some(ConnectionSlot { all: self.clone(), id, evicted, is_follower: false })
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

    /// Moves it to the places of followers. False if those are all taken.
    pub(crate) fn follow(&mut self) -> bool {
        let mut table = self.all.table();
        self.is_follower = table.followers < CONNECTIONS_MAX;
        table.followers += usize::from(self.is_follower);
        table.open.remove(&self.id);
        self.is_follower
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut table = self.all.table();
        table.followers -= usize::from(self.is_follower);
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
        let mut followers = admit();
        assert!(followers.iter_mut().all(ConnectionSlot::follow) && !all.admit().unwrap().follow());
        let (idle, newer) = (admit(), admit());
        let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
        assert_eq!(runtime.block_on(idle[0].idle(std::future::pending::<()>())), None);
        newer.iter().for_each(|it| it.set_idle(None));
        assert!(all.admit().is_none(), "a request in progress is not interrupted");
    }
}
