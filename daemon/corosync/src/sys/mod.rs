//! Memory that is shared with a client. This is all the unsafe code of the crate.
//!
//! The client owns the file, and may write to it or truncate it at any time. So no reference into the mapping leaves
//! this module, bytes are copied before they are checked, and SIGBUS is turned into an error.
#![expect(unsafe_code, reason = "mapped memory and a signal handler")]

use std::cell::Cell;
use std::ffi::c_void;
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::net::UnixStream;
use std::ptr::{self, NonNull};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, AtomicU64, Ordering, compiler_fence};

use rustix::mm::{self, MapFlags, ProtFlags};
use rustix::thread::futex;

thread_local! {
    /// Start and length of the mapping that this thread is accessing.
    static GUARDED: Cell<(usize, usize)> = const { Cell::new((0, 0)) };
    static HAS_FAULTED: Cell<bool> = const { Cell::new(false) };
}

static PREVIOUS_HANDLER: OnceLock<libc::sigaction> = OnceLock::new();

/// The file behind a mapping has been truncated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Truncated;

/// A shared, writable mapping of a whole file.
#[derive(Debug)]
pub(crate) struct SharedMapping {
    start: NonNull<u8>,
    length: usize,
    is_truncated: Cell<bool>,
}

impl SharedMapping {
    pub(crate) fn new(file: &File, length: usize) -> io::Result<Self> {
        PREVIOUS_HANDLER.get_or_init(install_handler);
        let access = ProtFlags::READ | ProtFlags::WRITE;
        // SAFETY: the kernel chooses an unused range.
        let start = unsafe { mm::mmap(ptr::null_mut(), length, access, MapFlags::SHARED, file, 0) }?;
        // The daemon locks all future mappings, but this is the client's memory.
        // SAFETY: the range was just mapped.
        let _ = unsafe { mm::munlock(start, length) };
        let start = NonNull::new(start.cast()).ok_or(io::ErrorKind::OutOfMemory)?;
        Ok(Self { start, length, is_truncated: Cell::new(false) })
    }

    pub(crate) const fn length(&self) -> usize {
        self.length
    }

    pub(crate) fn read(&self, offset: usize, into: &mut [u8]) -> Result<(), Truncated> {
        // SAFETY: `guarded` has checked the range, and no slice overlaps a mapping.
        self.guarded(offset, into.len(), |at| unsafe {
            ptr::copy_nonoverlapping(at, into.as_mut_ptr(), into.len())
        })
    }

    pub(crate) fn write(&self, offset: usize, from: &[u8]) -> Result<(), Truncated> {
        // SAFETY: as in `read`.
        self.guarded(offset, from.len(), |at| unsafe {
            ptr::copy_nonoverlapping(from.as_ptr(), at, from.len())
        })
    }

    pub(crate) fn load(&self, offset: usize) -> Result<u32, Truncated> {
        self.word(offset, |word| word.load(Ordering::Acquire))
    }

    pub(crate) fn store(&self, offset: usize, value: u32) -> Result<(), Truncated> {
        self.word(offset, |word| word.store(value, Ordering::Release))
    }

    /// Takes one count from glibc's 64-bit `sem_t` at `offset`, if it has one. The caller must be its only waiter.
    ///
    /// glibc's own functions are not used, because they abort the process on a corrupt semaphore.
    pub(crate) fn semaphore_take(&self, offset: usize) -> Result<bool, Truncated> {
        self.double_word(offset, |state| {
            let has_count = state.load(Ordering::Acquire) & u64::from(u32::MAX) != 0;
            if has_count {
                state.fetch_sub(1, Ordering::AcqRel);
            }
            has_count
        })
    }

    /// Adds `count` to that semaphore. Its lower half is the value, and its upper half the number of waiters.
    pub(crate) fn semaphore_post(&self, offset: usize, count: u32) -> Result<(), Truncated> {
        let before = self.double_word(offset, |state| state.fetch_add(count.into(), Ordering::AcqRel))?;
        if before >> 32 != 0 {
            let _ = self.word(offset, |value| futex::wake(value, futex::Flags::empty(), count))?;
        }
        Ok(())
    }

    fn word<T>(&self, offset: usize, access: impl FnOnce(&AtomicU32) -> T) -> Result<T, Truncated> {
        assert!(offset.is_multiple_of(4));
        // SAFETY: the word is aligned and inside the mapping, and this process accesses it from one thread.
        self.guarded(offset, 4, |at| access(unsafe { AtomicU32::from_ptr(at.cast()) }))
    }

    fn double_word<T>(&self, offset: usize, access: impl FnOnce(&AtomicU64) -> T) -> Result<T, Truncated> {
        assert!(offset.is_multiple_of(8));
        // SAFETY: as in `word`.
        self.guarded(offset, 8, |at| access(unsafe { AtomicU64::from_ptr(at.cast()) }))
    }

    fn guarded<T>(
        &self,
        offset: usize,
        length: usize,
        access: impl FnOnce(*mut u8) -> T,
    ) -> Result<T, Truncated> {
        assert!(offset <= self.length && length <= self.length - offset);
        GUARDED.set((self.start.addr().get(), self.length));
        // The handler runs on this thread, so only the compiler could reorder.
        compiler_fence(Ordering::SeqCst);
        let result = access(self.start.as_ptr().wrapping_add(offset));
        compiler_fence(Ordering::SeqCst);
        GUARDED.set((0, 0));
        if HAS_FAULTED.replace(false) {
            self.is_truncated.set(true);
        }
        if self.is_truncated.get() { Err(Truncated) } else { Ok(result) }
    }
}

impl Drop for SharedMapping {
    fn drop(&mut self) {
        // SAFETY: the range is this mapping, and no reference into it exists.
        let _ = unsafe { mm::munmap(self.start.as_ptr().cast(), self.length) };
    }
}

/// The pid, uid and gid of a socket's peer. The pid is 0 outside this PID namespace, which rustix cannot represent.
pub(crate) fn peer_credentials(socket: &UnixStream) -> io::Result<libc::ucred> {
    let mut peer = libc::ucred { pid: 0, uid: u32::MAX, gid: u32::MAX };
    let (fd, mut length) = (socket.as_raw_fd(), size_of::<libc::ucred>() as libc::socklen_t);
    // SAFETY: `length` is the size of `peer`.
    let result = unsafe {
        libc::getsockopt(fd, libc::SOL_SOCKET, libc::SO_PEERCRED, (&raw mut peer).cast(), &raw mut length)
    };
    if result == 0 { Ok(peer) } else { Err(io::Error::last_os_error()) }
}

fn install_handler() -> libc::sigaction {
    // SAFETY: all zeros are a valid `sigaction`, and the handler has the signature that SA_SIGINFO asks for.
    unsafe {
        let (mut action, mut previous): (libc::sigaction, libc::sigaction) = std::mem::zeroed();
        action.sa_sigaction = on_sigbus as *const () as usize;
        action.sa_flags = libc::SA_SIGINFO | libc::SA_ONSTACK;
        libc::sigaction(libc::SIGBUS, &raw const action, &raw mut previous);
        previous
    }
}

/// Puts anonymous memory in the place of a truncated mapping, so that the faulting access can finish.
extern "C" fn on_sigbus(_signal: i32, signal: *mut libc::siginfo_t, _context: *mut c_void) {
    let (start, length) = GUARDED.get();
    // SAFETY: the kernel passes a valid `siginfo_t`. The replaced range is the mapping being accessed, and all calls are
    // plain system calls.
    unsafe {
        let (access, flags) = (ProtFlags::READ | ProtFlags::WRITE, MapFlags::PRIVATE | MapFlags::FIXED);
        if (start..start + length).contains(&(*signal).si_addr().addr())
            && mm::mmap_anonymous(ptr::without_provenance_mut(start), length, access, flags).is_ok()
        {
            HAS_FAULTED.set(true);
            return;
        }
        // Any other fault happens again on return, and then gets the usual treatment.
        let default = std::mem::zeroed();
        libc::sigaction(libc::SIGBUS, PREVIOUS_HANDLER.get().unwrap_or(&default), ptr::null_mut());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_truncated_file_is_an_error_of_its_own_mapping() {
        let files = [(); 2].map(|()| tempfile::tempfile().expect("a file"));
        let [torn, whole] = files.each_ref().map(|file| {
            file.set_len(1 << 16).expect("room");
            SharedMapping::new(file, 1 << 16).expect("a mapping")
        });
        assert_eq!(torn.store(8, 7), Ok(()));
        files[0].set_len(0).expect("truncated");
        assert_eq!(torn.write(100, &[1; 30_000]), Err(Truncated));
        assert_eq!(torn.load(8), Err(Truncated));
        assert_eq!((whole.store(8, 7), whole.load(8)), (Ok(()), Ok(7)));
    }
}
