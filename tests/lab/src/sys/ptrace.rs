//! Stops a single thread, which no signal can do.

use anyhow::{Result, ensure};

/// Holds one thread of a process until it is dropped. The caller's thread is its tracer.
pub struct HeldThread(i32);

impl HeldThread {
    /// Stops the thread with this id.
    pub fn new(tid: i32) -> Result<Self> {
        ensure!(
            trace(libc::PTRACE_SEIZE, tid) && trace(libc::PTRACE_INTERRUPT, tid),
            "cannot stop thread {tid}"
        );
        Ok(Self(tid))
    }
}

impl Drop for HeldThread {
    fn drop(&mut self) {
        trace(libc::PTRACE_DETACH, self.0);
    }
}

fn trace(request: libc::c_uint, tid: i32) -> bool {
    // SAFETY: these requests take no pointers.
    unsafe { libc::ptrace(request, tid, 0usize, 0usize) == 0 }
}
