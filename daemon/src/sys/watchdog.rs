//! The machine's watchdog (Documentation/watchdog/watchdog-api.rst of the kernel): it resets the machine unless it is fed.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::io::Errno;
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};

/// WDIOC_SETTIMEOUT, in seconds; the driver answers with what it has made of it.
const SET_TIMEOUT: Opcode = opcode::read_write::<i32>(b'W', 6);
/// Written last, it disarms.
const MAGIC: &[u8] = b"V";
const FOOD: &[u8] = b"\n";

static HAS_STAND_INS: AtomicBool = AtomicBool::new(false);

/// Lets a plain file pass for a watchdog in this process: it records what it is fed, and resets nothing. For the lab's daemon.
pub fn take_stand_ins() {
    HAS_STAND_INS.store(true, Ordering::Relaxed);
}

/// An armed watchdog. Dropped as it is, it stays armed, and is fed no more.
#[derive(Debug)]
pub struct Watchdog {
    device: File,
    timeout_s: u32,
}

impl Watchdog {
    /// Arms it: from here on it has to be fed within `timeout_s`.
    ///
    /// # Errors
    /// There is none at this path, another program has it, or its shortest time is longer.
    pub fn arm(path: &Path, timeout_s: u32) -> io::Result<Self> {
        let device = OpenOptions::new().append(true).open(path)?;
        let mut granted = i32::try_from(timeout_s).map_err(io::Error::other)?;
        // SAFETY: the opcode takes and gives one int, which lives as long as the call.
        let answer = unsafe { ioctl(&device, Updater::<SET_TIMEOUT, i32>::new(&mut granted)) };
        let mut watchdog = Self { device, timeout_s };
        match answer {
            Err(Errno::NOTTY) if HAS_STAND_INS.load(Ordering::Relaxed) => {}
            // The others would take over from a node that nothing resets.
            Err(Errno::NOTTY) => {
                return Err(io::Error::other("it is no watchdog: correct `watchdog` in [cluster]"));
            }
            Ok(()) if granted.unsigned_abs() <= timeout_s => {}
            Ok(()) => {
                watchdog.disarm()?;
                return Err(io::Error::other(format!("its shortest time is {granted} s")));
            }
            Err(error) => {
                watchdog.disarm()?;
                return Err(error.into());
            }
        }
        watchdog.feed()?;
        Ok(watchdog)
    }

    /// It begins anew.
    pub fn feed(&mut self) -> io::Result<()> {
        self.device.write_all(FOOD)
    }

    /// The machine goes on without it, unless its driver was told never to stop.
    pub fn disarm(&mut self) -> io::Result<()> {
        self.device.write_all(MAGIC)
    }

    /// After so long without food it resets the machine, in seconds.
    pub const fn timeout_s(&self) -> u32 {
        self.timeout_s
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_only_takes_the_food_is_not_armed() {
        let error = Watchdog::arm(Path::new("/dev/null"), 10).expect_err("it resets nothing");
        assert!(error.to_string().contains("no watchdog"), "{error}");
    }
}
