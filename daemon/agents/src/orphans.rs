//! TCP connections that outlive their service: the kernel goes on sending what a closed socket still holds, for minutes.
//!
//! A node that was cut off stops its leased service behind a closed gate, which opens again when the node is back. What the service had
//! written without a lease ("committed") would reach its clients then, while another node serves them. So a stop ends such connections,
//! found by their cgroup (sock_diag(7)). The cgroups may be gone when the next daemon starts, so a file lists them: the boot ID
//! and their numbers, separated by white space.
//!
//! Packets of any protocol may also wait for address resolution. A [`CgroupObserver`] has the kernel drop those.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{fmt, fs, io};

use tokio::time::{Instant, sleep};

use crate::cgroup::Cgroup;
use crate::sock_diag::{Socket, cgroup_of, destroy, dump, field};

/// Lives of one service that are remembered; each has a cgroup of its own.
const LIVES_MAX: usize = 256;
/// For so long the last answers of a service may still leave, where the gate is open; and between two looks whether they have.
const DRAIN: Duration = Duration::from_millis(50);
const LOOK: Duration = Duration::from_millis(2);

const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

/// The states of a closed socket: `FIN_WAIT1`, `FIN_WAIT2`, `LAST_ACK`, `CLOSING`.
const CLOSED: u32 = 1 << 4 | 1 << 5 | 1 << 9 | 1 << 11;

/// Learns the cgroup ids of lease-protected services.
pub trait CgroupObserver: fmt::Debug + Send + Sync {
    /// False until queued packets can be dropped. Starts wait for that.
    fn is_ready(&self) -> bool;
    /// A service runs in this cgroup, or is about to.
    fn in_use(&self, id: u64);
    /// The service has stopped, and no more packets of this cgroup may leave the node.
    fn stopped(&self, id: u64);
}

/// The connections that one service may have left.
pub(crate) struct Orphans {
    /// The numbers of its cgroups behind the gate, since it was last stopped.
    lives: RefCell<VecDeque<u64>>,
    file: Option<PathBuf>,
    observer: Option<Arc<dyn CgroupObserver>>,
}

impl Orphans {
    /// Begins with the cgroups that an earlier daemon has listed in this file.
    pub(crate) fn new(file: Option<PathBuf>, observer: Option<Arc<dyn CgroupObserver>>) -> Self {
        Self { lives: RefCell::new(file.as_deref().and_then(read).unwrap_or_default()), file, observer }
    }

    /// Returns once the packets that a service leaves behind can be dropped.
    pub(crate) async fn await_observer(&self) {
        while self.observer.as_ref().is_some_and(|observer| !observer.is_ready()) {
            sleep(LOOK).await;
        }
    }

    /// The service runs in this cgroup, or has.
    pub(crate) fn note(&self, cgroup: &Cgroup) {
        let mut lives = self.lives.borrow_mut();
        if lives.len() == LIVES_MAX {
            lives.pop_front();
        }
        lives.extend(cgroup.id());
        if let (Some(observer), Some(id)) = (&self.observer, cgroup.id()) {
            observer.in_use(id);
        }
        if let Some(file) = &self.file
            && let Err(error) = write(file, &lives)
        {
            tracing::warn!(%error, file = %file.display(), "cannot record the service's cgroup; the next daemon cannot close its connections");
        }
    }

    /// The ids of the cgroups that were noted since the last stop.
    pub(crate) fn cgroups(&self) -> Vec<u64> {
        self.lives.borrow().iter().copied().collect()
    }

    /// The same as [`Self::note`] for a cgroup that may be known already.
    pub(crate) fn note_once(&self, cgroup: &Cgroup) {
        let is_known: bool = cgroup.id().is_some_and(|id| self.lives.borrow().contains(&id));
        if !is_known {
            self.note(cgroup);
        }
    }

    /// No process of it is left: comes back when no connection is either.
    ///
    /// # Errors
    /// The kernel cannot tell them, or end them (`CONFIG_INET_DIAG_DESTROY`).
    pub(crate) async fn end(&self) -> io::Result<()> {
        let (lives, end) = (self.lives.take(), Instant::now() + DRAIN);
        let mut left = closed_in(&lives);
        while left.as_ref().is_ok_and(|sockets| !sockets.is_empty()) && Instant::now() < end {
            sleep(LOOK).await;
            left = closed_in(&lives);
        }
        self.finish(&lives, left)
    }

    /// The same without time to drain.
    pub(crate) fn end_now(&self) -> io::Result<()> {
        let lives: VecDeque<u64> = self.lives.take();
        self.finish(&lives, closed_in(&lives))
    }

    /// The resets come first, because the observer would drop them too.
    fn finish(&self, lives: &VecDeque<u64>, left: io::Result<Vec<Socket>>) -> io::Result<()> {
        let result: io::Result<()> = left.and_then(|sockets| self.reset(sockets));
        if let Some(observer) = &self.observer {
            for id in lives {
                observer.stopped(*id);
            }
        }
        result
    }

    fn reset(&self, sockets: Vec<Socket>) -> io::Result<()> {
        let result = sockets.into_iter().try_for_each(|socket| match destroy(socket) {
            // It has ended by itself.
            Err(error) if matches!(error.raw_os_error(), Some(libc::ENOENT | libc::ESTALE)) => Ok(()),
            done => done,
        });
        let _ = self.file.as_ref().map(fs::remove_file);
        result
    }
}

/// After a reboot the numbers are those of other cgroups.
pub(crate) fn read(file: &Path) -> Option<VecDeque<u64>> {
    let text = fs::read_to_string(file).ok()?;
    let numbers = text.strip_prefix(&fs::read_to_string(BOOT_ID).ok()?)?;
    numbers.split_whitespace().take(LIVES_MAX).map(|it| it.parse().ok()).collect()
}

fn write(file: &Path, cgroups: &VecDeque<u64>) -> io::Result<()> {
    let (new, numbers) = (file.with_extension("new"), cgroups.iter().map(u64::to_string).collect::<Vec<_>>());
    file.parent().map(fs::create_dir_all).transpose()?;
    fs::write(&new, fs::read_to_string(BOOT_ID)? + &numbers.join(" "))?;
    fs::rename(new, file)
}

/// The closed sockets that were made in these cgroups.
fn closed_in(cgroups: &VecDeque<u64>) -> io::Result<Vec<Socket>> {
    let mut found = Vec::new();
    if cgroups.is_empty() {
        return Ok(found);
    }
    dump(CLOSED, &[], |message| {
        if cgroup_of(message).is_some_and(|cgroup| cgroups.contains(&cgroup)) {
            found.extend(field(message, 4).map(|id| (message[0], id)));
        }
    })?;
    Ok(found)
}
