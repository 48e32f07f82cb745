//! Pins: what outlives the daemon, so that its death is told and its successor takes over without a gap.
//!
//! The folder names the cluster and the map ABI. A pin of another layout crashes whoever reads it, so sizes are compared
//! before anything is opened; an ABI that this build does not know is refused, never guessed at.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::net::{IpAddr, Ipv6Addr};
use std::os::fd::AsFd as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};

use aya::maps::{HashMap, Map, MapData, MapError, MapInfo};
use ringbeat_agents::Former;
use ringbeat_common::limits::{
    DESIRED_FIRST_MAX, DESIRED_MORE_MAX, EVENT_RING_BYTES, GATES_MAX, KEYS_MAX, LINKS_MAX, LOWER_MAX,
    PASS_ROWS, RESETTING_MAX, SEGMENT_RING_BYTES, SLOTS_MAX, VIRTUAL_MACS_MAX,
};
use ringbeat_common::maps::{
    ABI, ABI_OLDEST, AddressKey, Counters, Drops, GateLog, GatePasses, GatePast, Latch, LeaseTable, Link,
    Node, Tick, Trips, Watches,
};
use ringbeat_common::slot::Slot;
use ringbeat_common::test_session::{TEST_ROWS, TestRow};
use ringbeat_common::trace::{LOG_RING_BYTES, TRACE_WORDS};
use rustix::fs::{FlockOperation, flock, statfs};
use rustix::io::Errno;
use rustix::process::geteuid;
use thiserror::Error;

use super::filter::{CLSACT, TcFilter, remove_unused_qdisc};
use super::service_cgroups::{GATED_CGROUPS_MAX, STOPPED_CGROUPS_MAX};
use crate::sys::bpf;

/// The gate of leased services.
pub(super) const GATE_CGROUP: &str = "gate_cgroup";
/// The program beside it, for socket options.
pub(super) const GATE_OPTIONS: &str = "gate_options";
/// The size of the ring buffer `DAEMON_EXITS`.
const DAEMON_EXITS_BYTES: usize = 65536;
/// A note beside the pins: every floating IP on this node has Ringbeat's mark. Release 0.1 sets no mark, and removes the note.
pub(super) const MARKED: &str = "marked";
/// A folder that release 0.5.0 makes beside that of the pins. It only kept still earlier releases from starting.
const GUARD: &str = "abi2-more-than-256-addresses";
/// Where bpffs is by custom.
pub const BPFFS: &str = "/sys/fs/bpf";
const BPFFS_MAGIC: i64 = 0xcafe_4a11;

/// Name, value size and number of values of every pinned map, as this build has them.
const LAYOUT: [(&str, usize, usize); 32] = [
    ("NODE", size_of::<Node>(), 1),
    ("LATCH", size_of::<Latch>(), 1),
    ("LINKS", size_of::<Link>(), LINKS_MAX),
    ("OWN_ADDRESSES", size_of::<AddressKey>(), LINKS_MAX),
    ("LOWER", 4, LOWER_MAX),
    ("KEYS", 16, KEYS_MAX),
    ("SLOTS", size_of::<Slot>(), SLOTS_MAX),
    ("WATCHES", size_of::<Watches>(), 1),
    ("TICK", size_of::<Tick>(), 1),
    ("COUNTERS", size_of::<Counters>(), SLOTS_MAX),
    ("TRIPS", size_of::<Trips>(), SLOTS_MAX),
    ("DROPS", size_of::<Drops>(), LINKS_MAX),
    ("LEASE", size_of::<LeaseTable>(), 1),
    ("GATE_LOGS", size_of::<GateLog>(), GATES_MAX),
    ("GATE_PASSES", size_of::<GatePasses>(), PASS_ROWS * GATES_MAX),
    ("GATE_PASTS", size_of::<GatePast>(), GATES_MAX),
    ("ADDRESSES", 8, GATES_MAX),
    ("DESIRED", 8, DESIRED_FIRST_MAX),
    ("DESIRED_MORE", 8, DESIRED_MORE_MAX),
    ("MACS", size_of::<AddressKey>(), 2 * VIRTUAL_MACS_MAX),
    ("TESTS", size_of::<TestRow>(), TEST_ROWS),
    ("LEADER_BEAT", size_of::<u64>(), 1),
    ("GATED_CGROUPS", size_of::<[u64; GATED_CGROUPS_MAX]>(), 1),
    ("STOPPED_CGROUPS", 1, STOPPED_CGROUPS_MAX),
    ("EVENTS", 0, EVENT_RING_BYTES),
    ("DAEMON_EXITS", 0, DAEMON_EXITS_BYTES),
    ("RESETTING", 1, RESETTING_MAX),
    ("SEGMENTS", 0, SEGMENT_RING_BYTES),
    ("ALARM", 16, 1),
    ("SILENCE", size_of::<u64>(), 1),
    ("TRACE", size_of::<u64>(), TRACE_WORDS),
    ("AYA_LOGS", 0, LOG_RING_BYTES),
];

/// Why pins cannot be used.
#[derive(Debug, Error)]
pub enum PinError {
    /// No bpffs there.
    #[error("{0} is not a BPF file system; mount one with `mount -t bpf bpf {0}`")]
    NoBpffs(String),
    /// The folder is not usable.
    #[error("{path}: {source}")]
    Folder {
        /// Which.
        path: PathBuf,
        /// Why.
        source: io::Error,
    },
    /// The folder belongs to somebody who could put anything there.
    #[error("{path} belongs to user {owner}, not to the user of ringbeatd; remove it and start again")]
    Owner {
        /// Which.
        path: PathBuf,
        /// Whose.
        owner: u32,
    },
    /// Pins of an ABI that this build does not adopt.
    #[error(
        "{path} holds BPF pins of map ABI {found}; this daemon supports {ABI_OLDEST} to {ABI}. Stop the \
         daemon that owns them, then remove that directory"
    )]
    Abi {
        /// Where.
        path: PathBuf,
        /// Which.
        found: String,
    },
    /// A pinned map is not what its name says.
    #[error(
        "{path} does not match map ABI {ABI}: found {found}, expected {expected}; remove it and start again"
    )]
    Layout {
        /// Where.
        path: PathBuf,
        /// What is there.
        found: String,
        /// What should be.
        expected: String,
    },
    /// Another daemon on this machine has them.
    #[error(
        "another daemon on this machine uses {0}: ringbeatd is already running, or another cluster has the \
         same name and must be renamed ('.' and '_' in names count as the same)"
    )]
    Taken(PathBuf),
    /// A pinned map cannot be read.
    #[error("cannot read {path}: {source}")]
    Unreadable {
        /// Where.
        path: PathBuf,
        /// Why.
        source: MapError,
    },
}

/// The pins of one cluster's node.
#[derive(Clone, Debug)]
pub struct Pins {
    folder: PathBuf,
    /// False once the daemon has removed them: no other thread may attach anything then.
    is_open: Arc<RwLock<bool>>,
}

impl Pins {
    /// Has the folder for a cluster for this daemon alone, as long as the file is open. None where there can be no pins, or
    /// not ours: [`Self::open`] says why.
    pub fn lock(bpffs: &Path, cluster: &str) -> Result<Option<File>, PinError> {
        let home = home(bpffs, cluster);
        if !is_bpffs(bpffs) || DirBuilder::new().recursive(true).mode(0o700).create(&home).is_err() {
            return Ok(None);
        }
        let Ok(folder) = File::open(&home) else { return Ok(None) };
        match flock(&folder, FlockOperation::NonBlockingLockExclusive) {
            Err(Errno::WOULDBLOCK) => Err(PinError::Taken(home)),
            // Where folders know no locks, there is none.
            _ => Ok(Some(folder)),
        }
    }

    /// The folder for a cluster, made if it is not there; refuses what it cannot take over.
    pub fn open(bpffs: &Path, cluster: &str) -> Result<Self, PinError> {
        Self::check_mounted(bpffs)?;
        let home = home(bpffs, cluster);
        let folder = home.join(format!("abi{ABI}"));
        let error = |path: &Path| {
            let path = path.to_owned();
            move |source| PinError::Folder { path, source }
        };
        // bpffs may be open to all.
        let make = |folder: &Path| DirBuilder::new().recursive(true).mode(0o700).create(folder);
        make(&home).map_err(error(&home))?;
        let owner = fs::metadata(&home).map_err(error(&home))?.uid();
        if owner != geteuid().as_raw() {
            return Err(PinError::Owner { path: home, owner });
        }
        let _ = fs::remove_dir_all(home.join(GUARD));
        take_over_older(&home, &folder)?;
        make(&folder).map_err(error(&folder))?;
        for entry in fs::read_dir(&home).map_err(error(&home))? {
            let path = entry.map_err(error(&home))?.path();
            refuse_other_abi(&path, &folder)?;
        }
        let pins = Self { folder, is_open: Arc::new(RwLock::new(true)) };
        pins.check_layout()?;
        Ok(pins)
    }

    /// The folder of a cluster's pins, for a process that only reads them; none if no daemon has made them.
    pub(super) fn find(bpffs: &Path, cluster: &str) -> Result<Option<PathBuf>, PinError> {
        let home = home(bpffs, cluster);
        let folder = home.join(format!("abi{ABI}"));
        match fs::metadata(&home).map(|it| it.uid()) {
            Ok(owner) if owner != geteuid().as_raw() => Err(PinError::Owner { path: home, owner }),
            _ => check_layout(&folder).map(|()| folder.join("LATCH").exists().then_some(folder)),
        }
    }

    /// Refuses a path that is no BPF file system.
    pub fn check_mounted(bpffs: &Path) -> Result<(), PinError> {
        if is_bpffs(bpffs) { Ok(()) } else { Err(PinError::NoBpffs(bpffs.display().to_string())) }
    }

    /// Keeps the pins from being removed while something is attached.
    pub(crate) fn hold_open(&self) -> io::Result<RwLockReadGuard<'_, bool>> {
        let is_open = self.is_open.read().unwrap_or_else(PoisonError::into_inner);
        if *is_open { Ok(is_open) } else { Err(io::Error::other("the daemon is stopping")) }
    }

    /// The folder of the cluster, whatever the ABI.
    pub(super) fn cluster_folder(&self) -> &Path {
        self.folder.parent().unwrap_or(&self.folder)
    }

    /// The names of all pins.
    pub(super) fn names(&self) -> Vec<String> {
        let entries = fs::read_dir(&self.folder).into_iter().flatten().flatten();
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned()).collect()
    }

    /// Removes a pin, and detaches what it stands for.
    pub(super) fn remove(&self, name: &str) {
        remove_pin(&self.path(name));
    }

    /// Whether there is a pin or a note of this name.
    pub fn has(&self, name: &str) -> bool {
        self.path(name).symlink_metadata().is_ok()
    }

    /// Notes that an interface's clsact qdisc is Ringbeat's, and goes with the pins.
    pub(super) fn note_qdisc(&self, ifindex: u32) {
        let _ = std::os::unix::fs::symlink(CLSACT, self.path(&format!("{CLSACT}-{ifindex}")));
    }

    /// The path of a pin.
    pub fn path(&self, name: &str) -> PathBuf {
        self.folder.join(name)
    }

    /// The names of the maps to pin.
    pub fn maps() -> impl Iterator<Item = &'static str> {
        LAYOUT.iter().map(|(name, _, _)| *name)
    }

    /// Whether a former daemon left its maps here.
    pub fn are_there(&self) -> bool {
        self.path("LATCH").exists()
    }

    /// Whether the promises of a former daemon are here: without them nobody knows what this node has promised.
    pub fn have_promises(&self) -> bool {
        self.path("LEASE").exists()
    }

    /// Removes every link's pin that `keep` does not want: an interface that is no longer a link's.
    pub fn remove_links(&self, keep: impl Fn(&str) -> bool) {
        let is_map = |name: &str| LAYOUT.iter().any(|(map, _, _)| *map == name);
        self.names().iter().filter(|name| !is_map(name) && !keep(name)).for_each(|name| self.remove(name));
    }

    /// The addresses that a former daemon of a cluster had gates for, whatever configuration and desired state say by
    /// now. A map that is not ours is no gate's.
    pub fn leased(bpffs: &Path, cluster: &str) -> Result<Vec<IpAddr>, PinError> {
        let Ok(folders) = fs::read_dir(home(bpffs, cluster)) else { return Ok(Vec::new()) };
        let mut leased = Vec::new();
        let maps = folders
            .flatten()
            .flat_map(|folder| ["ADDRESSES", "DESIRED", "DESIRED_MORE"].map(|map| folder.path().join(map)));
        for path in maps {
            if !path.exists() {
                continue;
            }
            let map = MapData::from_pin(&path).and_then(Map::from_map_data);
            let map = map.map_err(|source| PinError::Unreadable { path: path.clone(), source })?;
            let Ok(map) = HashMap::<_, AddressKey, u64>::try_from(map) else { continue };
            for key in map.keys() {
                let key = key.map_err(|source| PinError::Unreadable { path: path.clone(), source })?;
                leased.push(address_of(key));
            }
        }
        Ok(leased)
    }

    /// Whether the floating IPs that a former daemon of a cluster has left all have Ringbeat's mark.
    pub fn are_marked(bpffs: &Path, cluster: &str) -> bool {
        Self::is_mark_note(&home(bpffs, cluster).join(format!("abi{ABI}")).join(MARKED))
    }

    /// Release 0.2 writes `yes` before Linux 5.18 too, where its addresses have no mark.
    fn mark_note() -> &'static Path {
        Path::new(if crate::sys::old_kernel::is_before([5, 18]) { "metric" } else { "yes" })
    }

    fn is_mark_note(path: &Path) -> bool {
        path.read_link().is_ok_and(|note| note == Self::mark_note())
    }

    /// Notes that they have.
    pub fn note_marked(&self) {
        let path = self.path(MARKED);
        if !Self::is_mark_note(&path) {
            let _ = fs::remove_file(&path);
            let _ = std::os::unix::fs::symlink(Self::mark_note(), path);
        }
    }

    /// Notes that one may lack it.
    pub fn note_unmarked(&self) {
        let _ = fs::remove_file(self.path(MARKED));
    }

    /// The cgroups that a former daemon of a cluster had put the gate on and in which something runs: it has to stay
    /// there. Before them come the drop-ins of units, which systemd may restart at any time.
    pub fn gated_services(bpffs: &Path, cluster: &str) -> Vec<PathBuf> {
        let ids: BTreeSet<u64> = Self::gated_cgroups(bpffs, cluster);
        let drop_ins: Vec<PathBuf> =
            if ids.is_empty() { Vec::new() } else { ringbeat_agents::leased_drop_ins() };
        let running = ids.into_iter().filter_map(|id| match Former::find(id) {
            Former::Running(path) => Some(path),
            Former::Empty | Former::Gone => None,
        });
        drop_ins.into_iter().chain(running).collect()
    }

    /// The ids of the cgroups that any daemon of a cluster has put the gate on.
    pub fn gated_cgroups(bpffs: &Path, cluster: &str) -> BTreeSet<u64> {
        let folders = fs::read_dir(home(bpffs, cluster)).into_iter().flatten().flatten();
        let pins = folders.flat_map(|folder| fs::read_dir(folder.path()).into_iter().flatten().flatten());
        pins.filter_map(|pin| gated_cgroup(pin.file_name().to_str()?)).collect()
    }

    /// Removes whatever is pinned for a cluster, of any ABI, and whoever made it.
    pub fn remove_home(bpffs: &Path, cluster: &str) -> io::Result<()> {
        let folders = fs::read_dir(home(bpffs, cluster)).into_iter().flatten().flatten();
        let pins = folders.flat_map(|folder| fs::read_dir(folder.path()).into_iter().flatten().flatten());
        remove_pins(pins.map(|pin| pin.path()));
        match fs::remove_dir_all(home(bpffs, cluster)) {
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    /// Removes everything: the plane is gone with the last descriptor.
    pub fn remove_all(&self) {
        self.remove_all_but(|_| false);
    }

    /// The same, except for the pins that `keep` wants. Nothing is attached afterwards.
    pub(super) fn remove_all_but(&self, keep: impl Fn(&str) -> bool) {
        *self.is_open.write().unwrap_or_else(PoisonError::into_inner) = false;
        remove_pins(self.names().iter().filter(|name| !keep(name)).map(|name| self.path(name)));
        let _ = fs::remove_dir(&self.folder);
        if let Some(home) = self.folder.parent() {
            let _ = fs::remove_dir(home);
        }
    }

    /// Where the pins are.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    fn check_layout(&self) -> Result<(), PinError> {
        check_layout(&self.folder)
    }
}

/// Qdiscs go after their filters.
fn remove_pins(paths: impl Iterator<Item = PathBuf>) {
    let qdisc =
        |path: PathBuf| path.file_name()?.to_str()?.strip_prefix(CLSACT)?.strip_prefix('-')?.parse().ok();
    let qdiscs: Vec<u32> = paths.inspect(|path| remove_pin(path)).filter_map(qdisc).collect();
    qdiscs.into_iter().for_each(|ifindex| drop(remove_unused_qdisc(ifindex)));
}

/// A tc filter outlives the note of it. An XDP link has to be gone before another can take its place.
fn remove_pin(path: &Path) {
    let filter = fs::read_link(path).ok().and_then(|target| target.to_str()?.parse::<TcFilter>().ok());
    if let Some(filter) = filter {
        filter.remove();
    } else if path.file_name().is_some_and(|name| name.as_encoded_bytes().starts_with(b"xdp-")) {
        let _ = bpf::open_pin(path).and_then(|link| bpf::detach(link.as_fd()));
    }
    let _ = fs::remove_file(path);
}

/// Adopts the pins of the version before this one. Its maps are all maps of this version, in the same layout; what this
/// version adds is made new, and a folder in bpffs is renamed in one step. Whatever runs goes on, as it is held by its
/// links.
fn take_over_older(home: &Path, folder: &Path) -> Result<(), PinError> {
    let older = home.join(format!("abi{ABI_OLDEST}"));
    let has_pins = |folder: &Path| fs::read_dir(folder).is_ok_and(|mut entries| entries.next().is_some());
    if !has_pins(&older) || has_pins(folder) {
        return Ok(());
    }
    check_layout(&older)?;
    let _ = fs::remove_dir(folder);
    fs::rename(&older, folder).map_err(|source| PinError::Folder { path: older.clone(), source })?;
    tracing::info!(from = ABI_OLDEST, to = ABI, "adopted the BPF pins of the previous version");
    Ok(())
}

/// Refuses a folder with a map that is not what its name says.
fn check_layout(folder: &Path) -> Result<(), PinError> {
    for (name, size, values) in LAYOUT {
        let path = folder.join(name);
        if !path.exists() {
            continue;
        }
        let expected = format!("{values} values of {size} bytes");
        let found = match MapInfo::from_pin(&path) {
            Err(error) => format!("no map ({error})"),
            Ok(info) => format!("{} values of {} bytes", info.max_entries(), info.value_size()),
        };
        if found != expected {
            return Err(PinError::Layout { path, found, expected });
        }
    }
    Ok(())
}

/// The pin of the gate on a cgroup, in one of its directions.
pub(super) fn cgroup_pin(direction: &str, id: u64) -> String {
    format!("{GATE_CGROUP}-{direction}-{id}")
}

/// The number of the cgroup that a pin's gate is on.
pub(super) fn gated_cgroup(pin: &str) -> Option<u64> {
    pin.strip_prefix(GATE_CGROUP)?.rsplit_once('-')?.1.parse().ok()
}

/// The address of a key in `ADDRESSES`; an IPv4 one stands there as mapped into IPv6.
pub(super) fn address_of(key: AddressKey) -> IpAddr {
    let mut octets = [0; 16];
    for (bytes, word) in octets.as_chunks_mut::<4>().0.iter_mut().zip(key) {
        *bytes = word.to_ne_bytes();
    }
    Ipv6Addr::from(octets).to_canonical()
}

fn is_bpffs(path: &Path) -> bool {
    statfs(path).is_ok_and(|fs| fs.f_type == BPFFS_MAGIC)
}

/// The folder of a cluster. bpffs refuses dots in names.
fn home(bpffs: &Path, cluster: &str) -> PathBuf {
    bpffs.join(format!("ringbeat-{}", cluster.replace('.', "_")))
}

/// Refuses pins of an ABI outside of what this build adopts; removes the empty folder of another.
fn refuse_other_abi(path: &Path, own: &Path) -> Result<(), PinError> {
    if path == own || fs::remove_dir(path).is_ok() {
        return Ok(());
    }
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    Err(PinError::Abi { path: path.to_owned(), found: name.trim_start_matches("abi").to_owned() })
}

#[cfg(test)]
mod tests {
    use ringbeat_common::maps::ipv4_key;

    use super::*;

    #[test]
    fn the_gate_of_a_cgroup_is_known_by_its_pin() {
        assert_eq!(gated_cgroup(&cgroup_pin("out", 4711)), Some(4711));
        assert_eq!([GATE_CGROUP, "gate_out-3", "program-gate_cgroup-77"].map(gated_cgroup), [None; 3]);
    }

    #[test]
    fn keys_are_the_addresses_that_they_were_made_of() {
        let v4 = ipv4_key(u32::from_ne_bytes([10, 78, 0, 100]));
        assert_eq!(address_of(v4), IpAddr::from([10, 78, 0, 100]));
        let v6 = [0xfd78_0000_u32.to_be(), 0, 0, 0x100_u32.to_be()];
        assert_eq!(address_of(v6).to_string(), "fd78::100");
    }
}
