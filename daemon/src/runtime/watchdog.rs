//! The watchdog device. `ringbeat_core::node::supervisor` says when it is armed, fed and disarmed.
//!
//! As long as it may be armed a file beside the control socket says so: the next daemon may not want it, and has to disarm it all the same.

use std::path::{Path, PathBuf};

use ringbeat_config::Config;
use ringbeat_control::Event;
use ringbeat_core::node::state_files::RuntimeFile;
use ringbeat_core::node::supervisor::{Input, WatchdogAction};

use super::events::EventWriter;
use crate::persist::StateFile;
use crate::sys::watchdog::Watchdog;

pub(super) struct WatchdogDevice {
    device: Option<Watchdog>,
    configured: Option<PathBuf>,
    /// What stands in `mark` since before this daemon: which device was left armed, and with how many seconds.
    left: Option<(PathBuf, u32)>,
    mark: StateFile,
}

impl WatchdogDevice {
    /// The file beside the control socket goes with the machine's boot, as what it speaks of does.
    pub(super) fn new(config: &Config) -> Self {
        let mark = StateFile::volatile(RuntimeFile::Watchdog.beside(config.cluster().control()));
        let left = mark
            .text()
            .split_once(' ')
            .and_then(|(seconds, path)| Some((path.into(), seconds.parse().ok()?)));
        Self { device: None, configured: config.cluster().watchdog().map(Path::to_path_buf), left, mark }
    }

    /// The timeout of a device that was left armed, and whether it is the configured one.
    pub(super) fn left_armed(&self) -> Option<(u32, bool)> {
        self.left.as_ref().map(|(path, timeout_s)| (*timeout_s, self.configured.as_ref() == Some(path)))
    }

    /// Gives what the supervisor has to know of the result.
    pub(super) fn carry_out(&mut self, action: WatchdogAction, events: &mut EventWriter) -> Option<Input> {
        match action {
            WatchdogAction::Arm { timeout_s, is_inherited } => {
                // Closed like this it stays armed until it is opened again, at once.
                self.device = None;
                let path = if is_inherited {
                    self.left.take().map(|(path, _)| path)
                } else {
                    self.configured.clone()
                }?;
                if let Err(error) = self.mark.write(&format!("{timeout_s} {}", path.display())) {
                    // The next daemon arms and feeds a device that it needs, but would not disarm one that it does not.
                    tracing::error!(%error, file = %self.mark.path().display(), "cannot record that the watchdog is armed; a restart of ringbeatd may reset this machine");
                }
                let device = path.display().to_string();
                match Watchdog::arm(&path, timeout_s) {
                    Ok(armed) => {
                        self.device = Some(armed);
                        events.tell_own(Event::WatchdogArmed { device, timeout_s: timeout_s.into() });
                    }
                    Err(error) => tracing::warn!(%error, %device, "cannot arm the watchdog"),
                }
                return Some(Input::WatchdogArmed(self.device.as_ref().map(Watchdog::timeout_s)));
            }
            WatchdogAction::Feed => {
                if let Err(error) = self.device.as_mut()?.feed() {
                    tracing::error!(%error, "cannot feed the watchdog: it is about to reset this machine");
                }
            }
            WatchdogAction::Disarm => {
                let device = self.device.as_mut()?;
                if let Err(error) = device.disarm() {
                    tracing::error!(%error, "cannot disarm the watchdog: it will reset this machine after ringbeatd exits");
                    return Some(Input::WatchdogStuck(device.timeout_s()));
                }
                self.device = None;
                self.mark.remove();
                events.tell_own(Event::WatchdogDisarmed);
            }
        }
        None
    }
}
