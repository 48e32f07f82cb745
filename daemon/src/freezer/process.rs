//! `ringbeatd --freeze-services`: keeps services and units frozen while the gate of services is shut.
//!
//! It reads only the kernel's state, so it freezes the services of a daemon that is dead or hangs, and not those of one that restarts
//! gracefully. It outlives its daemon until nothing is behind the gate, or the next daemon's freezer kills it.

use std::error::Error;
use std::fmt;
use std::io::{stdin, stdout};
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::str::FromStr;

use ringbeat_agents::{FreezableCgroups, FreezeState};
use ringbeat_mailbox::Wake;
use rustix::event::{PollFd, PollFlags, poll};

use crate::plane::gate_reader::ServiceGateReader;
use crate::plane::pins::{BPFFS, Pins};
use crate::process::stop::Stop;
use crate::sys::clock::{boot_ns, timespec};
use crate::sys::realtime::{self, LOOP_PRIORITY};

/// The name of the process. It differs from the daemon's, so that `killall ringbeatd` leaves the freezer alone.
pub(super) const NAME: &str = "ringbeat-freeze";
/// Its first line, unless it fails to start.
pub(super) const READY: &str = "ready";

/// Between two passes over the cgroups while the gate is shut. They find units that systemd has restarted, or is stopping.
const PASS_NS: u64 = 20_000_000;
/// The shortest time between two readings of the gate.
const POLL_MIN_NS: u64 = 250_000;
/// A pause lasts at most this fraction longer than the gate was shut.
const THAW_FRACTION: u64 = 8;
/// Between two searches for the slice of units, and two checks whether the freezer is still needed.
const REFRESH_NS: u64 = 1_000_000_000;

/// The value of `--freeze-services`.
#[derive(Clone, Debug)]
pub(crate) struct FreezerArguments {
    pub(super) cluster: String,
    /// The daemon's gated cgroup.
    pub(super) leased: PathBuf,
    pub(super) is_realtime: bool,
}

impl fmt::Display for FreezerArguments {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "{}:{}:{}", self.is_realtime, self.cluster, self.leased.display())
    }
}

impl FromStr for FreezerArguments {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (is_realtime, rest) = text.split_once(':')?;
            let (cluster, leased) = rest.split_once(':')?;
            Some(Self {
                cluster: cluster.to_owned(),
                leased: leased.into(),
                is_realtime: is_realtime.parse().ok()?,
            })
        };
        parse().ok_or("expected REALTIME:CLUSTER:CGROUP")
    }
}

/// Runs until SIGTERM, or until it is not needed any more. It leaves nothing frozen.
pub(crate) fn run(arguments: &FreezerArguments) -> ExitCode {
    match FreezerProcess::start(arguments) {
        Ok(mut freezer) => {
            say(READY);
            freezer.follow_gate();
            freezer.thaw();
            ExitCode::SUCCESS
        }
        Err(error) => {
            say(&error.to_string());
            ExitCode::FAILURE
        }
    }
}

/// A daemon that is dead or hangs loses the line.
fn say(line: &str) {
    let _ = rustix::io::write(stdout(), format!("{line}\n").as_bytes());
}

struct FreezerProcess<'a> {
    cluster: &'a str,
    gate: ServiceGateReader,
    cgroups: FreezableCgroups,
    stop: Stop,
    wake: Wake,
    /// The daemon that has started it has exited.
    is_orphan: bool,
}

impl<'a> FreezerProcess<'a> {
    fn start(arguments: &'a FreezerArguments) -> Result<Self, Box<dyn Error>> {
        // Signals to the daemon's terminal or process group must not reach it.
        let _ = rustix::process::setsid();
        rustix::thread::set_name(&std::ffi::CString::new(NAME)?)?;
        rustix::io::ioctl_fionbio(stdout(), true)?;
        let wake: Wake = Wake::new()?;
        let stop: Stop = Stop::listen(wake.clone())?;
        let gate = ServiceGateReader::open(&arguments.cluster)?.ok_or("the cluster has no BPF pins")?;
        let cgroups = FreezableCgroups::new(arguments.leased.clone())?;
        // After the other threads have started. The daemon reports it if real-time scheduling is not permitted.
        if arguments.is_realtime {
            let _ = realtime::lock_memory();
            let _ = realtime::enter(LOOP_PRIORITY);
        }
        cgroups.take_over();
        Ok(Self { cluster: &arguments.cluster, gate, cgroups, stop, wake, is_orphan: false })
    }

    fn follow_gate(&mut self) {
        // None while the gate is open. The first round thaws what an earlier freezer has left.
        let mut shut_since_ns: Option<u64> = Some(boot_ns());
        let (mut pass_ns, mut refresh_ns): (u64, u64) = (0, 0);
        // The pins of a later daemon are other maps, and these would say "shut" for ever.
        while !self.stop.take() && (!self.is_orphan || self.gate.is_pinned()) {
            let now_ns: u64 = boot_ns();
            let next_ns: u64 = if let Some(until_ns) = self.gate.open_until_ns(now_ns) {
                if shut_since_ns.take().is_some() {
                    self.thaw();
                }
                until_ns.min(now_ns + REFRESH_NS)
            } else {
                if shut_since_ns.is_none() || now_ns >= pass_ns {
                    self.freeze(shut_since_ns.is_none() || now_ns >= refresh_ns);
                    pass_ns = boot_ns() + PASS_NS;
                }
                let shut_for_ns: u64 = now_ns - *shut_since_ns.get_or_insert(now_ns);
                pass_ns.min(now_ns + shut_for_ns / THAW_FRACTION)
            };
            if now_ns >= refresh_ns {
                if self.is_orphan && Pins::gated_services(Path::new(BPFFS), self.cluster).is_empty() {
                    return;
                }
                refresh_ns = now_ns + REFRESH_NS;
            }
            let was_orphan: bool = self.is_orphan;
            self.sleep(next_ns.saturating_sub(boot_ns()).max(POLL_MIN_NS));
            if self.is_orphan != was_orphan {
                refresh_ns = 0;
            }
        }
    }

    /// Services come first, because they need no search.
    fn freeze(&mut self, searches_slices: bool) {
        let has_services: bool = self.cgroups.freeze_services();
        if searches_slices {
            self.find_slices();
        }
        let has_units: bool = self.cgroups.freeze_units();
        let state = if has_services || has_units { FreezeState::Frozen } else { FreezeState::Shut };
        if self.cgroups.publish(state) != Some(state) && state == FreezeState::Frozen {
            say("lease-protected services are frozen until their gate opens");
        }
    }

    fn thaw(&mut self) {
        self.find_slices();
        self.cgroups.thaw();
        if self.cgroups.publish(FreezeState::Open) == Some(FreezeState::Frozen) {
            say("lease-protected services are thawed");
        }
    }

    fn find_slices(&mut self) {
        let gated = Pins::gated_cgroups(Path::new(BPFFS), self.cluster);
        // Without pins the last known slices are still to be thawed.
        if !gated.is_empty() {
            self.cgroups.find_slices(&gated);
        }
    }

    /// Ends early for a signal, a call of the daemon, or the exit of any daemon.
    fn sleep(&mut self, length_ns: u64) {
        let (calls, log) = (stdin(), stdout());
        let mut fds = vec![
            PollFd::new(&self.wake, PollFlags::IN),
            PollFd::new(&calls, PollFlags::IN),
            PollFd::from_borrowed_fd(self.gate.exits_fd(), PollFlags::IN),
        ];
        if !self.is_orphan {
            // A pipe without a reader reports an error.
            fds.push(PollFd::new(&log, PollFlags::empty()));
        }
        if poll(&mut fds, Some(&timespec(length_ns))) == Ok(0) {
            return;
        }
        self.is_orphan |= fds.get(3).is_some_and(|log| !log.revents().is_empty());
        self.wake.clear();
        let _ = rustix::io::read(&calls, &mut [0; 8]);
        self.gate.clear_exits();
    }
}
