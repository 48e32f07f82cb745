//! The daemon's handle of the freezer, the process that freezes services and systemd units while their gate is shut.
//!
//! It is started with the first action on such a resource, or if an earlier daemon has left one, and again whenever it ends. Its
//! standard input is an eventfd that wakes it, and its standard output a pipe whose lines go to the daemon's log.

pub(crate) mod process;

use std::io::{self, BufRead as _, BufReader};
use std::os::fd::AsFd as _;
use std::os::unix::process::CommandExt as _;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use ringbeat_agents::{FreezableCgroups, FreezeState, Tree};
use ringbeat_config::Config;
use ringbeat_health::{Fault, FaultKind};
use ringbeat_mailbox::Wake;

use self::process::{FreezerArguments, NAME, READY};
use crate::faults::FaultObserver;
use crate::plane::pins::{BPFFS, Pins};
use crate::sys::realtime;

/// Before the next start of a freezer that has worked, and of one that has not.
const RESTART_PAUSE: Duration = Duration::from_millis(10);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// For any thread.
#[derive(Clone)]
pub struct Freezer(Arc<Shared>);

struct Shared {
    arguments: FreezerArguments,
    wake: Wake,
    is_started: AtomicBool,
    fault: FaultObserver,
}

impl Freezer {
    /// Starts nothing yet.
    pub fn new(config: &Config, tree: &Tree) -> io::Result<Self> {
        let arguments = FreezerArguments {
            cluster: config.cluster().name().to_owned(),
            leased: tree.leased(),
            is_realtime: config.cluster().realtime(),
        };
        let (is_started, fault) = (AtomicBool::new(false), FaultObserver::default());
        Ok(Self(Arc::new(Shared { arguments, wake: Wake::new()?, is_started, fault })))
    }

    /// Keeps a freezer running from now on. It does not wait.
    pub fn start(&self) {
        if self.0.is_started.swap(true, Ordering::AcqRel) {
            return;
        }
        let shared: Arc<Shared> = Arc::clone(&self.0);
        if let Err(error) = thread::Builder::new().name(NAME.to_owned()).spawn(move || shared.supervise()) {
            self.0.report(&error);
            self.0.is_started.store(false, Ordering::Release);
        }
    }

    /// The daemon has shut the gate before the end of its lease.
    pub fn wake(&self) {
        self.0.wake.signal();
    }
}

impl Shared {
    fn supervise(&self) {
        realtime::leave();
        loop {
            if let Err(error) = self.run() {
                self.report(&error);
                self.thaw();
                thread::sleep(RETRY_PAUSE);
            } else {
                tracing::warn!("the freezer of lease-protected services has ended; starting it again");
                thread::sleep(RESTART_PAUSE);
            }
        }
    }

    /// Returns when the process has ended. An error means that it never worked.
    fn run(&self) -> io::Result<()> {
        // This path is the running executable even after an upgrade has replaced the file.
        let mut command = Command::new("/proc/self/exe");
        command.arg0(NAME).arg("--freeze-services").arg(self.arguments.to_string());
        command.env_remove("NOTIFY_SOCKET").env_remove("WATCHDOG_USEC").current_dir("/");
        command.stdin(self.wake.as_fd().try_clone_to_owned()?).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut child: Child = command.spawn()?;
        let (mut is_ready, mut last_line): (bool, Option<String>) = (false, None);
        for line in child
            .stdout
            .take()
            .into_iter()
            .flat_map(|pipe| BufReader::new(pipe).lines().map_while(Result::ok))
        {
            if line == READY {
                is_ready = true;
                self.fault.report(None);
            } else if is_ready {
                tracing::info!("{line}");
            } else {
                last_line = Some(line);
            }
        }
        let status = child.wait()?;
        if is_ready { Ok(()) } else { Err(io::Error::other(last_line.unwrap_or_else(|| status.to_string()))) }
    }

    fn report(&self, error: &io::Error) {
        self.fault.report(Some(Fault::new(FaultKind::FreezerMissing).with(error)));
    }

    /// No process would thaw what the last freezer has left frozen.
    fn thaw(&self) {
        if let Ok(mut cgroups) = FreezableCgroups::new(self.arguments.leased.clone()) {
            cgroups.find_slices(&Pins::gated_cgroups(Path::new(BPFFS), &self.arguments.cluster));
            cgroups.thaw();
            cgroups.publish(FreezeState::Open);
        }
    }
}
