//! The cgroups by which the gates on interfaces recognise the packets of services. See `ebpf/src/service_queue.rs`.

use std::collections::VecDeque;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};

use aya::maps::{HashMap, MapData};
use ringbeat_agents::{CgroupObserver, Former};

use crate::sys::mapped::Mapped;

/// The size of the map `STOPPED_CGROUPS`.
pub(super) const STOPPED_CGROUPS_MAX: usize = 4096;

/// The ids in the map `GATED_CGROUPS`. A node has two, and a further one for each other cgroup that a daemon was started in.
pub(super) const GATED_CGROUPS_MAX: usize = 8;

/// The maps `GATED_CGROUPS` and `STOPPED_CGROUPS`.
#[derive(Debug)]
pub struct ServiceCgroups {
    gated: Mapped<[u64; GATED_CGROUPS_MAX]>,
    stopped: Mutex<StoppedCgroups>,
    has_interface_gates: AtomicBool,
}

#[derive(Debug)]
struct StoppedCgroups {
    map: HashMap<MapData, u64, u8>,
    /// The map's keys in the order of their eviction.
    ids: VecDeque<u64>,
}

impl ServiceCgroups {
    pub(super) fn new(gated: Mapped<[u64; GATED_CGROUPS_MAX]>, map: HashMap<MapData, u64, u8>) -> Self {
        let mut ids: Vec<u64> = map.keys().map_while(Result::ok).collect();
        ids.sort_unstable();
        Self {
            gated,
            stopped: Mutex::new(StoppedCgroups { map, ids: ids.into() }),
            has_interface_gates: AtomicBool::new(false),
        }
    }

    /// Each interface has its gate now, or has refused it.
    pub(super) fn set_interfaces_gated(&self) {
        self.has_interface_gates.store(true, Ordering::Release);
    }

    /// Adds a cgroup that has the gate of services. Sockets outlive their cgroup, so a removed one stays until its place is needed.
    pub(super) fn add_gated(&self, id: u64) -> io::Result<()> {
        let places: &[AtomicU64] = self.gated.words();
        let id_at = |place: &&AtomicU64| place.load(Ordering::SeqCst);
        if places.iter().any(|place| id_at(&place) == id) {
            return Ok(());
        }
        let is_free = |place: &&AtomicU64| id_at(place) == 0 || Former::find(id_at(place)) == Former::Gone;
        let place: &AtomicU64 = places.iter().filter(is_free).min_by_key(id_at).ok_or_else(|| {
            io::Error::other(format!(
                "{GATED_CGROUPS_MAX} cgroups have the gate already; stop the daemon, and run `ringbeatd --clear-pins`"
            ))
        })?;
        place.store(id, Ordering::SeqCst);
        Ok(())
    }
}

impl CgroupObserver for ServiceCgroups {
    fn is_ready(&self) -> bool {
        self.has_interface_gates.load(Ordering::Acquire)
    }

    fn in_use(&self, id: u64) {
        let mut stopped = self.stopped.lock().unwrap_or_else(PoisonError::into_inner);
        if stopped.map.remove(&id).is_ok() {
            stopped.ids.retain(|other| *other != id);
        }
    }

    fn stopped(&self, id: u64) {
        let mut stopped = self.stopped.lock().unwrap_or_else(PoisonError::into_inner);
        if stopped.ids.len() == STOPPED_CGROUPS_MAX
            && let Some(oldest) = stopped.ids.pop_front()
        {
            let _ = stopped.map.remove(&oldest);
        }
        match stopped.map.insert(&id, &1, 0) {
            Ok(()) => stopped.ids.push_back(id),
            Err(error) => tracing::warn!(%error, "cannot drop the queued packets of a stopped service"),
        }
    }
}
