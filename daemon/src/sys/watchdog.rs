//! The machine's watchdog (Documentation/watchdog/watchdog-api.rst of the kernel): it resets the machine unless it is fed.

use std::fs::{File, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use rustix::io::Errno;
use rustix::ioctl::{Opcode, Updater, ioctl, opcode};

/// WDIOC_SETTIMEOUT, in seconds; the driver answers with what it has made of it.
const SET_TIMEOUT: Opcode = opcode::read_write::<i32>(b'W', 6);
/// WDIOC_GETSUPPORT gives a `watchdog_info`: options, a version, and a name of 32 bytes.
const GET_SUPPORT: Opcode = opcode::read::<[u32; 10]>(b'W', 0);
/// WDIOF_SETTIMEOUT and WDIOF_MAGICCLOSE.
const HAS_TIMEOUT: u32 = 0x80;
const HAS_MAGIC_CLOSE: u32 = 0x100;
/// WDIOC_SETOPTIONS, and its WDIOS_DISABLECARD.
const SET_OPTIONS: Opcode = opcode::read::<i32>(b'W', 4);
const DISABLE: i32 = 1;
/// Written last, it disarms.
const MAGIC: &[u8] = b"V";
const FOOD: &[u8] = b"\n";

static HAS_STAND_INS: AtomicBool = AtomicBool::new(false);

/// Lets a plain file pass for a watchdog in this process: it records its time and what it is fed, and resets nothing. With the sticky bit it is
/// one that never stops. For the lab's daemon.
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
    /// There is none at this path, another program has it, its shortest time is longer, or it would stop with the daemon.
    pub fn arm(path: &Path, timeout_s: u32) -> io::Result<Self> {
        let device = OpenOptions::new().append(true).open(path)?;
        let mut granted = i32::try_from(timeout_s).map_err(io::Error::other)?;
        // SAFETY: the opcode takes and gives one int, which lives as long as the call.
        let answer = unsafe { ioctl(&device, Updater::<SET_TIMEOUT, i32>::new(&mut granted)) };
        let mut watchdog = Self { device, timeout_s };
        match answer {
            Err(Errno::NOTTY) if HAS_STAND_INS.load(Ordering::Relaxed) => {
                writeln!(watchdog.device, "{timeout_s} s")?;
            }
            // The others would take over from a node that nothing resets.
            Err(Errno::NOTTY) => {
                return Err(io::Error::other("not a watchdog device: correct `watchdog` in [cluster]"));
            }
            Ok(()) if granted.unsigned_abs() <= timeout_s => {}
            Ok(()) => {
                watchdog.disarm()?;
                return Err(io::Error::other(format!("its shortest timeout is {granted} s")));
            }
            Err(error) => {
                watchdog.disarm()?;
                return Err(error.into());
            }
        }
        if stops_when_closed(watchdog.options()) && watchdog.disarm().is_ok() {
            return Err(io::Error::other("it stops when the daemon dies: load its driver with nowayout=1"));
        }
        watchdog.feed()?;
        Ok(watchdog)
    }

    /// What its driver says that it can do; 0 if it does not say.
    fn options(&self) -> u32 {
        let mut support = [0; 10];
        // SAFETY: the opcode writes 40 bytes, which live as long as the call; any bits are numbers.
        let _ = unsafe { ioctl(&self.device, Updater::<GET_SUPPORT, [u32; 10]>::new(&mut support)) };
        support[0]
    }

    /// It begins anew.
    pub fn feed(&mut self) -> io::Result<()> {
        self.device.write_all(FOOD)
    }

    /// The machine goes on without it.
    ///
    /// # Errors
    /// Its driver was told never to stop (`nowayout`): it has to be fed on. Such a one takes the magic letter without a word.
    pub fn disarm(&mut self) -> io::Result<()> {
        let mut options = DISABLE;
        // SAFETY: the opcode reads one int, which lives as long as the call.
        let answer = unsafe { ioctl(&self.device, Updater::<SET_OPTIONS, i32>::new(&mut options)) };
        let plays_it =
            HAS_STAND_INS.load(Ordering::Relaxed) && self.device.metadata()?.mode() & libc::S_ISVTX != 0;
        if answer == Err(Errno::BUSY) || plays_it {
            return Err(io::Error::other("its driver was loaded with nowayout"));
        }
        self.device.write_all(MAGIC)
    }

    /// After so long without food it resets the machine, in seconds.
    pub const fn timeout_s(&self) -> u32 {
        self.timeout_s
    }
}

/// The kernel's watchdog core stops a driver without magic close at any close. One that has taken a timeout without saying that it can is
/// not of that core: IPMI's names no options at all, and knows the magic letter.
const fn stops_when_closed(options: u32) -> bool {
    options & (HAS_TIMEOUT | HAS_MAGIC_CLOSE) == HAS_TIMEOUT
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[cfg(any(target_arch = "x86_64", target_arch = "aarch64"))]
    fn opcodes_are_the_kernels() {
        assert_eq!([GET_SUPPORT, SET_OPTIONS, SET_TIMEOUT], [0x8028_5700, 0x8004_5704, 0xc004_5706]);
    }

    #[test]
    fn a_driver_without_magic_close_stops_with_the_daemon() {
        assert_eq!([0x8180, 0, 0x8080].map(stops_when_closed), [false, false, true]);
    }

    #[test]
    fn what_only_takes_the_food_is_not_armed() {
        let error = Watchdog::arm(Path::new("/dev/null"), 10).expect_err("it resets nothing");
        assert!(error.to_string().contains("not a watchdog"), "{error}");
    }
}
