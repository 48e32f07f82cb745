//! The atomic instructions of the BPF machine, by their own names.
//!
//! `core::sync::atomic` offers no read-modify-write on this target; the intrinsics do, from CPU v3 on.

use core::intrinsics::{AtomicOrdering, atomic_cxchg, atomic_xadd, atomic_xchg};
use core::ptr;

use crate::ordered::{self, Barrier};

/// Tries of [`raise`]: the verifier wants an end.
const RAISES_MAX: usize = 3;

/// Compare and swap; true when `new` was written.
///
/// # Safety
/// `at` points to an aligned word of a map value, checked by the verifier.
#[inline(always)]
pub(crate) unsafe fn swap(at: *mut u64, old: u64, new: u64) -> bool {
    if cfg!(feature = "no-atomics") {
        // Two callers are left. A race in a gate's log loses a timestamp, and the latch has no other writer during an exit.
        // SAFETY: the caller's.
        return unsafe { (load(at) == old).then(|| store(at, new)).is_some() };
    }
    // SAFETY: the caller's.
    unsafe { atomic_cxchg::<u64, { AtomicOrdering::SeqCst }, { AtomicOrdering::SeqCst }>(at, old, new).1 }
}

/// Raises a word to `value`, and never lowers it. After [`RAISES_MAX`] others have come in between, their values stand.
///
/// # Safety
/// As [`swap`].
#[inline(always)]
pub(crate) unsafe fn raise(at: *mut u64, value: u64) {
    for _ in 0..RAISES_MAX {
        // SAFETY: the caller's.
        unsafe {
            let old = load(at);
            if old >= value || swap(at, old, value) {
                return;
            }
        }
    }
}

/// Adds, and gives the sum.
///
/// # Safety
/// As [`swap`].
#[inline(always)]
pub(crate) unsafe fn add(at: *mut u64, more: u64) -> u64 {
    if cfg!(feature = "no-atomics") {
        // Older kernels add atomically, but return nothing. The gates do not use the sum.
        // SAFETY: the caller's.
        unsafe { atomic_xadd::<u64, u64, { AtomicOrdering::Relaxed }>(at, more) };
        return 0;
    }
    // SAFETY: the caller's.
    unsafe { atomic_xadd::<u64, u64, { AtomicOrdering::SeqCst }>(at, more) }.wrapping_add(more)
}

/// One whole load of a word that others write.
///
/// # Safety
/// As [`swap`].
#[inline(always)]
pub(crate) unsafe fn load(at: *const u64) -> u64 {
    // SAFETY: the caller's.
    ordered::load(|| unsafe { ptr::read_volatile(at) }, barrier)
}

/// One whole store of a word that others read.
///
/// # Safety
/// As [`swap`].
#[inline(always)]
pub(crate) unsafe fn store(at: *mut u64, value: u64) {
    // SAFETY: the caller's.
    ordered::store(|| unsafe { ptr::write_volatile(at, value) }, barrier);
}

/// An exchange is a full barrier on every architecture. One on the stack contends with no other CPU.
#[inline(always)]
fn barrier(_place: Barrier) {
    if cfg!(feature = "ordered") {
        let mut word = core::mem::MaybeUninit::<u64>::uninit();
        // SAFETY: an aligned word of this stack.
        unsafe {
            ptr::write_volatile(word.as_mut_ptr(), 0);
            atomic_xchg::<u64, { AtomicOrdering::SeqCst }>(word.as_mut_ptr(), 0);
        }
    }
}
