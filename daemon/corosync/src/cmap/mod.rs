//! libcmap: the main map and the stats map. Both are local to the node, as in Corosync.

mod keys;
mod session;
mod stats;
mod store;

use std::collections::BTreeMap;
use std::time::Duration;

use ringbeat_config::is_cmap_key;

use self::session::{MapKind, Session};
use self::store::{KeyStore, Value};
use crate::Statistics;
use crate::channel::QuorumVerdict;
use crate::cluster::Cluster;
use crate::ipc::{ClientId, Clients, Connection, Credentials};
use crate::sync::Membership;
use crate::wire::{CsError, Fields, Handled, Outcome, Request, UNKNOWN_REQUEST, Violation};

const SET: u32 = 0;
const DELETE: u32 = 1;
const GET: u32 = 2;
const ADJUST: u32 = 3;
const ITERATION_BEGIN: u32 = 4;
const ITERATION_NEXT: u32 = 5;
const ITERATION_END: u32 = 6;
const TRACK_ADD: u32 = 7;
const TRACK_DELETE: u32 = 8;
const CHOOSE_MAP: u32 = 9;

/// Clients cannot make the main map larger than this, in bytes of keys and values.
const MAP_BYTES_MAX: usize = 2 << 20;
const SHUTDOWN_TIMEOUT_MS: u64 = 5000;

/// The service.
#[derive(Debug, Default)]
pub(crate) struct CmapService {
    main: KeyStore,
    /// The keys of the main map that come from the configuration.
    configured: Vec<String>,
    stats: KeyStore,
    sessions: BTreeMap<ClientId, Session>,
}

impl CmapService {
    pub(crate) fn new(cluster: &Cluster) -> Self {
        let mut service = Self::default();
        service.configure(cluster);
        service.stats.set("stats.ipcs.global.closed", 0u64);
        service
    }

    /// Follows a reload. Trackers such as corosync-qdevice read the keys again when the flags fall.
    pub(crate) fn reconfigure(&mut self, cluster: &Cluster) {
        const FLAGS: [&str; 2] = ["config.totemconfig_reload_in_progress", "config.reload_in_progress"];
        FLAGS.iter().for_each(|flag| self.main.set(*flag, true));
        self.configure(cluster);
        FLAGS.iter().for_each(|flag| self.main.set(*flag, false));
    }

    fn configure(&mut self, cluster: &Cluster) {
        let mut fresh = KeyStore::default();
        if let Some(settings) = cluster.config.corosync() {
            keys::set_configured(&mut fresh, cluster, settings);
        }
        for key in std::mem::take(&mut self.configured).iter().filter(|key| fresh.get(key).is_none()) {
            let _ = self.main.delete(key);
        }
        for (key, value) in fresh.into_values() {
            self.main.set(key.as_str(), value);
            self.configured.push(key);
        }
        self.set_connected(cluster);
    }

    /// Root may connect, and the users and groups in `uidgid`.
    pub(crate) fn may_connect(&self, peer: Credentials) -> bool {
        let is_set = |key: String| self.main.get(&key).and_then(Value::integer) == Some(1);
        let is_listed = |kind: &str, id: u32| {
            is_set(format!("uidgid.{kind}.{id}")) || is_set(format!("uidgid.config.{kind}.{id}"))
        };
        peer.uid == 0 || is_listed("uid", peer.uid) || is_listed("gid", peer.gid)
    }

    /// How long a shutdown waits for the answers of libcfg's clients.
    pub(crate) fn shutdown_timeout(&self) -> Duration {
        let set = self.main.get(keys::SHUTDOWN_TIMEOUT).and_then(Value::integer);
        Duration::from_millis(set.unwrap_or(SHUTDOWN_TIMEOUT_MS).min(u32::MAX.into()))
    }

    pub(crate) fn handle(
        &mut self,
        id: ClientId,
        request: &Request,
        clients: &Clients,
    ) -> Result<Handled, Violation> {
        let session = self.sessions.entry(id).or_default();
        let map = session.map;
        let store = if map == MapKind::Stats { &mut self.stats } else { &mut self.main };
        let key = || request.c_string(24, 256).map(|key| String::from_utf8_lossy(&key).into_owned());
        let uid = clients.get(id).map_or(u32::MAX, |connection| connection.peer.uid);
        let done = |result: Result<(), CsError>| result.map(|()| Fields::new());
        let outcome = match request.id {
            SET if map == MapKind::Stats => done(stats::clear(store, &key()?)),
            DELETE | ADJUST if map == MapKind::Stats => Err(CsError::NotSupported),
            SET => {
                let ([kind], key) = (request.array(288)?, key()?);
                let value = Value::parse(kind, &request.slice(296, request.u64(280)? as usize)?);
                if let Some(command) =
                    value.as_ref().ok().and_then(|value| keys::command_of(store, &key, value))
                {
                    return Ok(Handled::Deferred(SET, command));
                }
                done(value.and_then(|value| write(store, key, value, uid)))
            }
            DELETE => {
                let key = key()?;
                done(keys::check_write(&key, None, uid).and_then(|()| store.delete(&key)))
            }
            GET => read(store, &key()?, request.u64(280)?),
            ADJUST => {
                let (key, step) = (key()?, request.u32(280)?.cast_signed());
                let value = store.get(&key).ok_or(CsError::NotExist).and_then(|value| value.adjusted(step));
                done(value.and_then(|value| write(store, key, value, uid)))
            }
            ITERATION_BEGIN => session.begin_iteration(key()?),
            ITERATION_NEXT => session.next_key(request.u64(16)?, store),
            ITERATION_END => done(session.end_iteration(request.u64(16)?)),
            TRACK_ADD => session.add_tracker(key()?, request.u32(280)?, request.u64(288)?),
            TRACK_DELETE => session.remove_tracker(request.u64(16)?),
            CHOOSE_MAP => return Ok(Handled::status(10, session.choose_map(request.u32(16)?))),
            _ => return Err(UNKNOWN_REQUEST),
        };
        Ok(Handled::Reply(request.id, outcome))
    }

    /// A client of any service has connected.
    pub(crate) fn opened(&mut self, id: ClientId, connection: &Connection) {
        stats::set_connection(&mut self.stats, id, connection);
        stats::set_active(&mut self.stats, 1);
    }

    pub(crate) fn closed(&mut self, id: ClientId, connection: &Connection) {
        self.sessions.remove(&id);
        self.stats.delete_prefix(&stats::connection_prefix(id, connection));
        stats::increment(&mut self.stats, "stats.ipcs.global.closed");
        stats::set_active(&mut self.stats, -1);
    }

    pub(crate) fn set_membership(&mut self, membership: Membership, cluster: &Cluster) {
        keys::set_membership(&mut self.main, membership, cluster);
        if membership.epoch != 0 {
            stats::increment(&mut self.stats, "stats.srp.operational_entered");
        }
    }

    pub(crate) fn set_verdict(&mut self, verdict: QuorumVerdict, cluster: &Cluster) {
        keys::set_verdict(&mut self.main, verdict, cluster);
    }

    pub(crate) fn set_connected(&mut self, cluster: &Cluster) {
        stats::set_connected(&mut self.stats, cluster);
    }

    pub(crate) fn reads_stats(&self, id: ClientId) -> bool {
        self.sessions.get(&id).is_some_and(|session| session.map == MapKind::Stats)
    }

    pub(crate) fn tracks_stats(&self) -> bool {
        self.sessions.values().any(|session| session.map == MapKind::Stats && session.is_tracking())
    }

    /// Tells the trackers what has changed.
    pub(crate) fn notify(&mut self, clients: &mut Clients) {
        for (map, store) in [(MapKind::Main, &mut self.main), (MapKind::Stats, &mut self.stats)] {
            for change in std::mem::take(&mut store.changes) {
                for (id, session) in self.sessions.iter().filter(|(_, session)| session.map == map) {
                    session.notifications(&change).for_each(|event| clients.notify(*id, &event));
                }
            }
        }
    }

    pub(crate) fn set_statistics(&mut self, reading: &Statistics, clients: &Clients, cluster: &Cluster) {
        stats::refresh(&mut self.stats, reading, clients, cluster);
    }
}

/// With no `room`, the client asks only for the value's type and length.
fn read(store: &KeyStore, key: &str, room: u64) -> Outcome {
    let value = store.get(key).ok_or(CsError::NotExist)?;
    let fields = Fields::sized(40).count(24, value.bytes.len()).bytes(32, &[value.kind]);
    match room {
        0 => Ok(fields),
        _ if room < value.bytes.len() as u64 => Err(CsError::InvalidParam),
        _ => Ok(fields.bytes(40, &value.bytes)),
    }
}

fn write(store: &mut KeyStore, key: String, value: Value, uid: u32) -> Result<(), CsError> {
    keys::check_write(&key, Some(&value), uid)?;
    if !is_cmap_key(key.as_bytes()) {
        return Err(CsError::NameTooLong);
    }
    // A full map must not keep Pacemaker from granting access to its daemons.
    if store.bytes + key.len() + value.bytes.len() > MAP_BYTES_MAX && !key.starts_with("uidgid.") {
        return Err(CsError::NoSpace);
    }
    store.set(key, value);
    Ok(())
}
