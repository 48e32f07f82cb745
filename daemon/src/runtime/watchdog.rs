//! The watchdog device. `ringbeat_core::node::supervisor` says when it is armed, fed and disarmed.
//!
//! As long as it may be armed a file beside the control socket says so: the next daemon may not want it, and has to disarm it all the same.

use std::path::{Path, PathBuf};

use ringbeat_config::Config;
use ringbeat_control::Event;
use ringbeat_core::node::state_files::RuntimeFile;
use ringbeat_core::node::supervisor::{Input, WatchdogAction};
use ringbeat_mailbox::Wake;

use super::events::EventWriter;
use super::watchdog_thread::{DeviceRequest, DeviceResult, WatchdogThread};
use crate::disk::persist::StateFile;
use crate::sys::clock::boot_ns;
use crate::sys::realtime::LOOP_PRIORITY;

pub(super) struct WatchdogDevice {
    /// None until a device is first armed.
    thread: Option<WatchdogThread>,
    wake: Wake,
    priority: Option<i32>,
    configured: Option<PathBuf>,
    /// What stands in `mark` since before this daemon: which device was left armed, and with how many seconds.
    left: Option<(PathBuf, u32)>,
    mark: StateFile,
}

impl WatchdogDevice {
    /// The file beside the control socket goes with the machine's boot, as what it speaks of does.
    pub(super) fn new(config: &Config, wake: Wake) -> Self {
        let mark = StateFile::volatile(RuntimeFile::Watchdog.beside(config.cluster().control()));
        let left = mark
            .text()
            .split_once(' ')
            .and_then(|(seconds, path)| Some((path.into(), seconds.parse().ok()?)));
        Self {
            thread: None,
            wake,
            priority: config.cluster().realtime().then_some(LOOP_PRIORITY),
            configured: config.cluster().watchdog().map(Path::to_path_buf),
            left,
            mark,
        }
    }

    /// The timeout of a device that was left armed, and whether it is the configured one.
    pub(super) fn left_armed(&self) -> Option<(u32, bool)> {
        self.left.as_ref().map(|(path, timeout_s)| (*timeout_s, self.configured.as_ref() == Some(path)))
    }

    /// Does not wait for the device. Gives a result only if the device cannot even be asked.
    pub(super) fn carry_out(&mut self, action: WatchdogAction) -> Option<Input> {
        let request: DeviceRequest = match action {
            WatchdogAction::Arm { timeout_s, is_inherited } => {
                let path: Option<PathBuf> = if is_inherited {
                    self.left.take().map(|(path, _)| path)
                } else {
                    self.configured.clone()
                };
                if self.thread.is_none() {
                    let mark: StateFile = StateFile::volatile(self.mark.path());
                    match WatchdogThread::start(mark, self.priority, self.wake.clone()) {
                        Ok(thread) => self.thread = Some(thread),
                        Err(error) => {
                            tracing::warn!(%error, "cannot start the thread that arms the watchdog")
                        }
                    }
                }
                let Some(path) = path.filter(|_| self.thread.is_some()) else {
                    return Some(Input::WatchdogArmed(None));
                };
                DeviceRequest::Arm { path, timeout_s }
            }
            WatchdogAction::Feed => DeviceRequest::Feed { asked_ns: boot_ns() },
            WatchdogAction::Disarm => DeviceRequest::Disarm,
            WatchdogAction::Abandon => DeviceRequest::Abandon,
        };
        self.thread.as_ref()?.send(request);
        None
    }

    /// The next result that the supervisor has to know.
    pub(super) fn take_result(&self, events: &mut EventWriter) -> Option<Input> {
        loop {
            match self.thread.as_ref()?.take_result()? {
                DeviceResult::Armed { device, timeout_s } => {
                    events.tell_own(Event::WatchdogArmed { device, timeout_s: timeout_s.into() });
                    return Some(Input::WatchdogArmed(Some(timeout_s)));
                }
                DeviceResult::NotArmed => return Some(Input::WatchdogArmed(None)),
                DeviceResult::Stuck { timeout_s } => return Some(Input::WatchdogStuck(timeout_s)),
                DeviceResult::Disarmed => events.tell_own(Event::WatchdogDisarmed),
            }
        }
    }

    /// Waits for the last requests, before the daemon exits.
    pub(super) fn finish(&self, events: &mut EventWriter) {
        if let Some(thread) = &self.thread {
            thread.flush();
        }
        while self.take_result(events).is_some() {}
    }
}
