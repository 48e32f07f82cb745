//! Arms, feeds and disarms the watchdog from a thread. With `ipmi_watchdog` each call waits for the BMC, which can take seconds.

use std::path::{Path, PathBuf};
use std::sync::mpsc::{self, Receiver, Sender};
use std::time::Duration;
use std::{io, thread};

use ringbeat_health::{Fault, FaultKind};
use ringbeat_mailbox::Wake;

use crate::disk::persist::StateFile;
use crate::faults::FaultObserver;
use crate::sys::clock::boot_ns;
use crate::sys::realtime;
use crate::sys::watchdog::Watchdog;

/// A feed that could not begin within this time is dropped: the lease that allowed it may have run out since.
const FEED_DELAY_MAX: Duration = Duration::from_millis(100);
const STACK_BYTES: usize = 128 << 10;

/// They are carried out in order. Only a few can wait, because a device that takes no feed resets the machine.
pub(super) enum DeviceRequest {
    Arm { path: PathBuf, timeout_s: u32 },
    Feed { asked_ns: u64 },
    Disarm,
    Abandon,
    Flush(Sender<()>),
}

#[derive(Debug, PartialEq, Eq)]
pub(super) enum DeviceResult {
    Armed { device: String, timeout_s: u32 },
    NotArmed,
    Disarmed,
    Stuck { timeout_s: u32 },
}

/// Dropping it leaves an armed device armed.
pub(super) struct WatchdogThread {
    requests: Sender<DeviceRequest>,
    results: Receiver<DeviceResult>,
}

impl WatchdogThread {
    /// `priority` and `wake` are those of the main loop. `mark` exists while the device may be armed.
    pub(super) fn start(mark: StateFile, priority: Option<i32>, wake: Wake) -> io::Result<Self> {
        let ((requests, waiting), (finished, results)) = (mpsc::channel(), mpsc::channel());
        thread::Builder::new().name("ringbeat-wdog".to_owned()).stack_size(STACK_BYTES).spawn(move || {
            if let Some(priority) = priority {
                let _ = realtime::enter(priority);
            }
            let mut device = MarkedDevice { armed: None, mark, fault: FaultObserver::default() };
            for request in waiting {
                if let Some(result) = device.carry_out(request) {
                    let _ = finished.send(result);
                    wake.signal();
                }
            }
        })?;
        Ok(Self { requests, results })
    }

    pub(super) fn send(&self, request: DeviceRequest) {
        let _ = self.requests.send(request);
    }

    pub(super) fn take_result(&self) -> Option<DeviceResult> {
        self.results.try_recv().ok()
    }

    /// Waits until all requests are carried out.
    pub(super) fn flush(&self) {
        let (done, is_done) = mpsc::channel();
        self.send(DeviceRequest::Flush(done));
        let _ = is_done.recv();
    }
}

struct MarkedDevice {
    armed: Option<Watchdog>,
    mark: StateFile,
    fault: FaultObserver,
}

impl MarkedDevice {
    fn carry_out(&mut self, request: DeviceRequest) -> Option<DeviceResult> {
        match request {
            DeviceRequest::Arm { path, timeout_s } => return Some(self.arm(&path, timeout_s)),
            DeviceRequest::Disarm => return self.disarm(),
            DeviceRequest::Abandon => self.fault.report(None),
            DeviceRequest::Feed { asked_ns } => {
                let is_fresh: bool =
                    Duration::from_nanos(boot_ns().saturating_sub(asked_ns)) <= FEED_DELAY_MAX;
                if is_fresh && let Err(error) = self.armed.as_mut()?.feed() {
                    tracing::error!(%error, "cannot feed the watchdog: it is about to reset this machine");
                }
            }
            DeviceRequest::Flush(done) => _ = done.send(()),
        }
        None
    }

    fn arm(&mut self, path: &Path, timeout_s: u32) -> DeviceResult {
        // The device takes one user. Closed like this, it stays armed.
        self.armed = None;
        let device: String = path.display().to_string();
        if let Err(error) = self.mark.write(&format!("{timeout_s} {device}")) {
            // The next daemon arms and feeds a device that it needs, but would not disarm one that it does not.
            tracing::error!(%error, file = %self.mark.path().display(), "cannot record that the watchdog is armed; a restart of ringbeatd may reset this machine");
        }
        let result = Watchdog::arm(path, timeout_s);
        self.fault.report(
            result
                .as_ref()
                .err()
                .map(|error| Fault::new(FaultKind::WatchdogFailing).about(&device).with(error)),
        );
        match result {
            Ok(armed) => {
                self.armed = Some(armed);
                DeviceResult::Armed { device, timeout_s }
            }
            Err(_) => DeviceResult::NotArmed,
        }
    }

    fn disarm(&mut self) -> Option<DeviceResult> {
        let armed: &mut Watchdog = self.armed.as_mut()?;
        if let Err(error) = armed.disarm() {
            tracing::error!(%error, "cannot disarm the watchdog: it will reset this machine after ringbeatd exits");
            return Some(DeviceResult::Stuck { timeout_s: armed.timeout_s() });
        }
        self.armed = None;
        self.mark.remove();
        Some(DeviceResult::Disarmed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A FIFO plays the busy BMC: opening it waits for a reader.
    #[test]
    fn a_busy_device_holds_up_no_caller_and_gets_no_stale_feed() {
        crate::sys::watchdog::take_stand_ins();
        let directory = tempfile::tempdir().unwrap();
        let (path, mark) = (directory.path().join("device"), directory.path().join("mark"));
        rustix::fs::mkfifoat(rustix::fs::CWD, &path, rustix::fs::Mode::RWXU).unwrap();
        let watchdog = WatchdogThread::start(StateFile::volatile(&mark), None, Wake::new().unwrap()).unwrap();
        watchdog.send(DeviceRequest::Arm { path: path.clone(), timeout_s: 5 });
        watchdog.send(DeviceRequest::Feed { asked_ns: boot_ns() });
        watchdog.send(DeviceRequest::Disarm);
        thread::sleep(FEED_DELAY_MAX * 2);
        assert_eq!(watchdog.take_result(), None);
        assert_eq!(std::fs::read_to_string(&path).unwrap(), "5 s\n\nV");
        watchdog.flush();
        assert!(matches!(watchdog.take_result(), Some(DeviceResult::Armed { timeout_s: 5, .. })));
        assert_eq!((watchdog.take_result(), mark.exists()), (Some(DeviceResult::Disarmed), false));
    }
}
