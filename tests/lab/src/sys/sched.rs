//! Scheduling of the calling thread: which core, and how it stands beside others.

use std::io;

use rustix::thread::{CpuSet, sched_setaffinity};

/// Keeps the calling thread on one core.
pub(crate) fn pin_to(core: usize) -> io::Result<()> {
    let mut cores = CpuSet::new();
    cores.set(core);
    Ok(sched_setaffinity(None, &cores)?)
}

/// From now on the calling thread, and those that it starts, run only when nobody else in their group wants the core.
pub(crate) fn enter_idle() -> io::Result<()> {
    schedule(libc::SCHED_IDLE, 0)
}

/// From now on the calling thread comes before all normal ones, with this priority.
pub fn enter_fifo(priority: i32) -> io::Result<()> {
    schedule(libc::SCHED_FIFO, priority)
}

fn schedule(policy: libc::c_int, priority: i32) -> io::Result<()> {
    let param = libc::sched_param { sched_priority: priority };
    // SAFETY: a plain system call on a valid struct; 0 is the calling thread.
    if unsafe { libc::sched_setscheduler(0, policy, &param) } == 0 {
        Ok(())
    } else {
        Err(io::Error::last_os_error())
    }
}

/// The cores of this machine.
pub(crate) fn cores() -> usize {
    std::thread::available_parallelism().map_or(1, usize::from)
}
