//! Cgroups of resources: where their processes are found, gated, and ended without exception.
//!
//! Cgroup v2 only. Below the daemon's own cgroup, or a folder that it is told, there are two branches: one stands
//! behind the gate of the lease, the other is for all else. Each resource has a cgroup in one of them, with one below
//! it for each action or service that runs:
//!
//! ```text
//! ringbeat/leased/                      the gate stands here, attached once, and everything below inherits it
//! ringbeat/leased/web.resource/         it goes when nothing of the resource runs
//! ringbeat/leased/web.resource/service  the built-in service's processes; its label names the main one
//! ringbeat/leased/web.resource/check    the program that says whether that is well, if it has one
//! ringbeat/free/db.resource/17-89123    order 17 at that time, and the daemons that its agent started
//! ringbeat/free/ipmi.device/18-89200    order 18, for a fence device: a gate would keep it from that just when it is needed
//! ```
//! Nothing is ever moved from one cgroup to another: the sockets that it had would stay outside of the gate.
//!
//! A label is an extended attribute, so it cannot outlive its cgroup, and a daemon that comes back finds both.
//! Deliberately not here: controllers (CPU, memory), which belong to whoever administers the machine.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::fd::{AsFd as _, AsRawFd as _, OwnedFd};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use rustix::fs::{Mode, OFlags, XattrFlags};
use thiserror::Error;
use tokio::time::{Instant, sleep};

use crate::kill_fallback::kill_each;
use crate::leased_unit::is_in_slice;
use crate::orphans::{self, CgroupObserver, Orphans};
use crate::sys::handle::open_cgroup;

/// A resource's folder ends like this, so that no resource is named like a file of the kernel.
const RESOURCE_END: &str = ".resource";
const DEVICE_END: &str = ".device";
const IDS_END: &str = ".ids";
const LEASED: &str = "leased";
const FREE: &str = "free";
const LABEL: &str = "user.ringbeat";
/// Longer ones are not ours.
const LABEL_MAX: usize = 256;
/// After SIGKILL. A process may be caught in the kernel for longer, by a file server that is gone for instance.
pub(crate) const KILL_PATIENCE: Duration = Duration::from_secs(5);
/// Between two looks whether a cgroup is empty; twice as long each time.
const LOOK_FIRST: Duration = Duration::from_micros(500);
const LOOK_LAST: Duration = Duration::from_millis(20);

/// Why there are no cgroups.
#[derive(Debug, Error)]
pub enum CgroupError {
    /// Version 1 alone, or none.
    #[error("cgroup v2 is not mounted (see cgroups(7)): mount it, for example at /sys/fs/cgroup/unified")]
    NotMounted,
    /// This process has none below that mount.
    #[error("/proc/self/cgroup has no cgroup v2 entry")]
    Nowhere,
    /// It may not be written.
    #[error("{path}: {error}; a systemd unit needs the setting Delegate=")]
    Refused {
        /// What could not be made.
        path: PathBuf,
        /// Why.
        error: io::Error,
    },
}

/// The cgroup below which all resources have theirs.
#[derive(Clone, Debug)]
pub struct Tree {
    root: PathBuf,
    id_folder: Option<PathBuf>,
    pub(crate) observer: Option<Arc<dyn CgroupObserver>>,
}

impl Tree {
    /// Below this process's own cgroup; `name` tells daemons on one machine apart.
    pub fn find(name: &str) -> Result<Self, CgroupError> {
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let own = fs::read_to_string("/proc/self/cgroup").unwrap_or_default();
        let mount = mount_point(&mounts).ok_or(CgroupError::NotMounted)?;
        let own = own.lines().find_map(|line| line.strip_prefix("0::/")).ok_or(CgroupError::Nowhere)?;
        Self::at(&mount.join(own).join(name))
    }

    /// At this place, which is made.
    pub fn at(root: &Path) -> Result<Self, CgroupError> {
        let refused = |error| CgroupError::Refused { path: root.to_owned(), error };
        for branch in [LEASED, FREE] {
            fs::create_dir_all(root.join(branch)).map_err(refused)?;
        }
        Ok(Self { root: root.to_owned(), id_folder: None, observer: None })
    }

    /// Lists the cgroups of leased services in this folder, for [`Self::close_orphans`] in the next daemon.
    #[must_use]
    pub fn with_id_folder(self, folder: PathBuf) -> Self {
        Self { id_folder: Some(folder), ..self }
    }

    /// Reports the cgroups of leased services to this observer.
    pub fn set_observer(&mut self, observer: Arc<dyn CgroupObserver>) {
        self.observer = Some(observer);
    }

    pub(crate) fn id_file(&self, name: &str) -> Option<PathBuf> {
        Some(self.id_folder.as_ref()?.join(format!("{name}{IDS_END}")))
    }

    /// Resets the connections of leased services that have ended without a complete stop. Call it before the gate opens.
    pub fn close_orphans(&self) {
        for file in self.id_folder.iter().flat_map(fs::read_dir).flatten().flatten() {
            if let Some(resource) = file.file_name().to_str().and_then(|it| it.strip_suffix(IDS_END))
                && !populated(&self.resource(resource, true))
                && !self.has_gated_unit(resource)
                && let Err(error) = Orphans::new(Some(file.path()), self.observer.clone()).end_now()
            {
                tracing::warn!(resource, %error, "cannot close the stopped service's connections");
            }
        }
    }

    /// Whether the resource is a systemd unit that still runs where a daemon has found it behind the gate.
    fn has_gated_unit(&self, name: &str) -> bool {
        let is_gated_unit = |id: u64| matches!(Former::find(id), Former::Running(path) if is_in_slice(&path));
        self.id_file(name).and_then(|file| orphans::read(&file)).into_iter().flatten().any(is_gated_unit)
    }

    /// Its folder.
    pub fn path(&self) -> &Path {
        &self.root
    }

    /// Takes away what is empty. What runs stays where it is.
    pub fn tidy(&self) {
        Cgroup::remove_if_empty(&self.root);
    }

    /// The cgroup that the gate is to stand on before any leased service starts.
    pub fn leased(&self) -> PathBuf {
        self.root.join(LEASED)
    }

    /// The resources of which something runs, in whichever branch, also those that nobody has configured any more.
    pub fn running(&self) -> Vec<String> {
        let branches = [LEASED, FREE].map(|branch| fs::read_dir(self.root.join(branch)));
        let folders = branches.into_iter().flatten().flatten().flatten();
        let mut names: Vec<String> = folders
            .filter(|folder| populated(&folder.path()))
            .filter_map(|folder| folder.file_name().to_str()?.strip_suffix(RESOURCE_END).map(str::to_owned))
            .collect();
        names.sort();
        names.dedup();
        names
    }

    /// By the id of each cgroup of a running resource: the name of that instance.
    pub fn owners(&self) -> BTreeMap<u64, String> {
        let mut owners: BTreeMap<u64, String> = BTreeMap::new();
        for name in self.running() {
            let cgroups = [true, false]
                .into_iter()
                .flat_map(|is_gated| Cgroup::children(&self.resource(&name, is_gated)));
            owners.extend(cgroups.filter_map(|cgroup| cgroup.id()).map(|id| (id, name.clone())));
        }
        owners
    }

    /// Moves the processes that an agent has started to a cgroup of no resource.
    pub fn disown(&self, name: &str) {
        let (from, to) = (self.resource(name, false), self.root.join(FREE).join("disowned"));
        // A process may fork meanwhile.
        for _ in (0..8).take_while(|_| populated(&from)) {
            let _ = fs::create_dir(&to);
            let below = fs::read_dir(&from).into_iter().flatten().flatten().map(|it| it.path());
            let pids: String = below
                .chain([from.clone()])
                .filter_map(|it| fs::read_to_string(it.join("cgroup.procs")).ok())
                .collect();
            pids.lines().for_each(|pid| drop(fs::write(to.join("cgroup.procs"), pid)));
        }
    }

    /// Whether anything of a resource runs in the open, where no gate is.
    pub fn is_in_the_open(&self, name: &str) -> bool {
        populated(&self.resource(name, false))
    }

    /// That of a resource behind the gate, or the one in the open, whether it is there or not.
    pub(crate) fn resource(&self, name: &str, is_gated: bool) -> PathBuf {
        self.root.join(if is_gated { LEASED } else { FREE }).join(format!("{name}{RESOURCE_END}"))
    }

    /// That of a fence device.
    pub(crate) fn device(&self, name: &str) -> PathBuf {
        self.root.join(FREE).join(format!("{name}{DEVICE_END}"))
    }
}

/// What has become of a cgroup that is known by its number alone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Former {
    /// It has been removed; the number is not given again.
    Gone,
    /// Nothing runs in it.
    Empty,
    /// Something runs in it, or that cannot be told. Its path, as far as it is known.
    Running(PathBuf),
}

impl Former {
    /// Looks for it.
    pub fn find(id: u64) -> Self {
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap_or_default();
        let Some(mount) = mount_point(&mounts) else { return Self::Gone };
        let folder = File::open(&mount).and_then(|mount| open_cgroup(mount.as_fd(), id));
        match folder {
            Ok(folder) => {
                let path = PathBuf::from(format!("/proc/self/fd/{}", folder.as_raw_fd()));
                let is_running = populated(&path);
                let path = fs::read_link(&path).unwrap_or(path);
                if is_running { Self::Running(path) } else { Self::Empty }
            }
            Err(error) if error.raw_os_error() == Some(libc::ESTALE) => Self::Gone,
            Err(_) => Self::Running(mount),
        }
    }
}

/// The path of the cgroup with this id.
pub fn path_of(id: u64) -> io::Result<PathBuf> {
    let mounts: String = fs::read_to_string("/proc/self/mountinfo")?;
    let mount: PathBuf = mount_point(&mounts).ok_or_else(|| io::Error::other(CgroupError::NotMounted))?;
    let folder: OwnedFd = open_cgroup(File::open(mount)?.as_fd(), id)?;
    fs::read_link(format!("/proc/self/fd/{}", folder.as_raw_fd()))
}

fn mount_point(mounts: &str) -> Option<PathBuf> {
    mounts.lines().find_map(|line| {
        // proc(5): after a lonely hyphen comes the type; the fourth field is what of it is mounted, the fifth where.
        let (front, back) = line.split_once(" - ")?;
        let mut front = front.split(' ').skip(3);
        let (root, place) = (front.next()?, front.next()?);
        (root == "/" && back.starts_with("cgroup2 ")).then(|| PathBuf::from(place))
    })
}

/// What cannot be read for another reason than that it is gone, for want of a descriptor for instance, may have processes.
pub(crate) fn populated(path: &Path) -> bool {
    match fs::read_to_string(path.join("cgroup.events")) {
        Ok(events) => events.contains("populated 1"),
        Err(error) => !matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ENODEV | libc::ENOTDIR)),
    }
}

/// A cgroup that is there.
#[derive(Debug)]
pub(crate) struct Cgroup {
    path: PathBuf,
    folder: OwnedFd,
}

impl Cgroup {
    /// Makes it if need be; whether it was new.
    pub(crate) fn make(path: PathBuf) -> io::Result<(Self, bool)> {
        let is_new = match fs::create_dir(&path) {
            Ok(()) => true,
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => false,
            Err(error) => return Err(error),
        };
        Ok((Self::open(path)?, is_new))
    }

    pub(crate) fn open(path: PathBuf) -> io::Result<Self> {
        let folder =
            rustix::fs::open(&path, OFlags::DIRECTORY | OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?;
        Ok(Self { path, folder })
    }

    /// Those right below.
    pub(crate) fn children(path: &Path) -> Vec<Self> {
        let folders = fs::read_dir(path).into_iter().flatten().flatten();
        let folders = folders.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        folders.filter_map(|folder| Self::open(folder.path()).ok()).collect()
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Its number, which is never given again.
    pub(crate) fn id(&self) -> Option<u64> {
        rustix::fs::fstat(&self.folder).ok().map(|folder| folder.st_ino)
    }

    /// Its folder, for a process that starts in it.
    pub(crate) fn folder(&self) -> io::Result<OwnedFd> {
        self.folder.try_clone()
    }

    /// Whether a process is in it, or in one below.
    pub(crate) fn is_populated(&self) -> bool {
        populated(&self.path)
    }

    /// The processes in it, without those below.
    pub(crate) fn pids(&self) -> Vec<i32> {
        let text: String = fs::read_to_string(self.path.join("cgroup.procs")).unwrap_or_default();
        text.lines().filter_map(|line| line.parse().ok()).collect()
    }

    /// Ends all that is in it and below (SIGKILL), also what starts in this moment. It is to be removed then, and not used again:
    /// Linux 6.18 was seen to kill each process that is cloned into such a cgroup ever after.
    pub(crate) fn kill(&self) -> io::Result<()> {
        match File::options().write(true).open(self.path.join("cgroup.kill")) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => kill_each(&self.path),
            file => file?.write_all(b"1"),
        }
    }

    /// Ends all that is in it and takes it away. False if something does not end within [`KILL_PATIENCE`].
    pub(crate) async fn clear(&self) -> bool {
        if self.is_populated() {
            let end = Instant::now() + KILL_PATIENCE;
            let mut pause = LOOK_FIRST;
            while self.is_populated() {
                if Instant::now() >= end {
                    return false;
                }
                // Each time, because without `cgroup.kill` a process that is just being forked can be missed.
                let _ = self.kill();
                sleep(pause).await;
                pause = (pause * 2).min(LOOK_LAST);
            }
        }
        Self::remove_if_empty(&self.path);
        true
    }

    /// Takes it away if it is empty; one that is not stays, with those who are in it.
    pub(crate) fn remove_if_empty(path: &Path) {
        for child in Self::children(path) {
            Self::remove_if_empty(&child.path);
        }
        let _ = fs::remove_dir(path);
    }

    pub(crate) fn set_label(&self, label: &str) -> io::Result<()> {
        Ok(rustix::fs::setxattr(&self.path, LABEL, label.as_bytes(), XattrFlags::empty())?)
    }

    pub(crate) fn label(&self) -> Option<String> {
        let mut label = [0; LABEL_MAX];
        let length = rustix::fs::getxattr(&self.path, LABEL, &mut label[..]).ok()?;
        String::from_utf8(label.get(..length)?.to_vec()).ok()
    }
}

/// When a process started, in ticks since boot: with its number it names one process for good. None: it has ended.
pub(crate) fn started_at(pid: i32) -> Option<u64> {
    let bytes = fs::read(format!("/proc/{pid}/stat")).ok()?;
    let text = String::from_utf8_lossy(&bytes);
    // proc_pid_stat(5): the name, in brackets, may hold anything; the state is the third field, the start the 22nd.
    let (_, fields) = text.rsplit_once(')')?;
    let mut fields = fields.split_whitespace();
    let state = fields.next()?;
    (!matches!(state, "Z" | "X")).then(|| fields.nth(18)?.parse().ok())?
}

/// None if the process has been reaped.
pub(crate) fn parent_of(pid: i32) -> Option<i32> {
    let bytes: Vec<u8> = fs::read(format!("/proc/{pid}/stat")).ok()?;
    // The fourth field; the second is the name.
    String::from_utf8_lossy(&bytes).rsplit_once(')')?.1.split_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt as _;

    use super::*;

    #[test]
    fn a_name_may_end_within_a_character() {
        let lives = std::thread::spawn(|| {
            fs::write("/proc/thread-self/comm", b"caf\xc3").expect("its own name");
            started_at(rustix::thread::gettid().as_raw_nonzero().get())
        });
        assert!(lives.join().expect("a thread").is_some());
    }

    #[test]
    fn only_version_2_and_only_as_a_whole() {
        let hybrid = "28 24 0:25 / /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids\n\
                      30 24 0:26 /part /mnt rw - cgroup2 cgroup2 rw\n\
                      29 24 0:26 / /sys/fs/cgroup/unified rw,relatime shared:9 - cgroup2 cgroup2 rw\n";
        assert_eq!(mount_point(hybrid), Some(PathBuf::from("/sys/fs/cgroup/unified")));
        assert_eq!(mount_point("28 24 0:25 / /sys/fs/cgroup/pids rw - cgroup cgroup rw,pids"), None);
    }

    #[test]
    fn a_cgroup_is_found_by_its_number() {
        let name = format!("ringbeat-unit-{}", std::process::id());
        let Ok(tree) = Tree::find(&name) else { return };
        let id = fs::metadata(tree.leased()).expect("a cgroup").ino();
        let found = Former::find(id);
        // It takes a right that root may lack in a container.
        if found
            != Former::Running(
                mount_point(&fs::read_to_string("/proc/self/mountinfo").expect("mounts")).expect("one"),
            )
        {
            assert_eq!(found, Former::Empty);
            tree.tidy();
            assert_eq!(Former::find(id), Former::Gone);
        }
        tree.tidy();
        assert!(!tree.path().exists());
    }

    #[test]
    fn only_what_is_gone_is_empty_unread() {
        let folder = tempfile::tempdir().expect("a folder");
        assert!(!populated(folder.path()));
        fs::create_dir(folder.path().join("cgroup.events")).expect("what cannot be read");
        assert!(populated(folder.path()));
    }

    #[test]
    fn a_process_is_named_by_its_start() {
        let own = started_at(std::process::id().cast_signed()).expect("it runs");
        assert!(own > 0);
        assert!(started_at(1).expect("the first one") <= own);
        assert_eq!(started_at(i32::MAX), None);
    }
}
