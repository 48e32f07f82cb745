//! A call that finds no files.
//!
//! aya 0.14 reads and parses all types of the kernel whenever a loader is made, and can be told only afterwards that they are not
//! wanted. That is more memory than a witness may have in all. Where the file cannot be opened, it goes on without.
//!
//! Deliberately not here: protection. Where the kernel takes no filter, the call runs as any other.

use std::{io, panic, thread};

/// Calls `make` on a thread of its own, on which `openat` fails with ENOENT. No other thread is touched.
///
/// # Errors
/// There is no thread to be had.
pub fn without_files<T: Send>(make: impl FnOnce() -> T + Send) -> io::Result<T> {
    thread::scope(|scope| {
        let blind = thread::Builder::new().name("ringbeat-load".to_owned()).spawn_scoped(scope, || {
            if let Err(error) = refuse_opening() {
                tracing::debug!(%error, "cannot install the seccomp filter");
            }
            make()
        })?;
        Ok(blind.join().unwrap_or_else(|panicked| panic::resume_unwind(panicked)))
    })
}

/// For the calling thread, until it ends (seccomp(2)).
fn refuse_opening() -> io::Result<()> {
    let step = |code: u32, k: u32, skip_if_not: u8| libc::sock_filter {
        code: code as u16,
        jt: 0,
        jf: skip_if_not,
        k,
    };
    let mut steps = [
        // The number of the call is the first word of `seccomp_data`.
        step(libc::BPF_LD | libc::BPF_W | libc::BPF_ABS, 0, 0),
        step(libc::BPF_JMP | libc::BPF_JEQ | libc::BPF_K, libc::SYS_openat as u32, 1),
        step(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_ERRNO | libc::ENOENT as u32, 0),
        step(libc::BPF_RET | libc::BPF_K, libc::SECCOMP_RET_ALLOW, 0),
    ];
    let filter = libc::sock_fprog { len: steps.len() as u16, filter: steps.as_mut_ptr() };
    rustix::thread::set_no_new_privs(true)?;
    // SAFETY: the filter and its steps outlive the call, which copies them.
    let set =
        unsafe { libc::syscall(libc::SYS_seccomp, libc::SECCOMP_SET_MODE_FILTER, 0, &raw const filter) };
    if set == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_call_is_blind() {
        let had_privileges = rustix::thread::no_new_privs();
        let open = || std::fs::File::open("/proc/self/status").map(drop).map_err(|error| error.kind());
        assert_eq!(without_files(open).expect("a thread"), Err(io::ErrorKind::NotFound));
        assert_eq!(open(), Ok(()));
        // Agents need programs that change their user.
        assert_eq!(rustix::thread::no_new_privs(), had_privileges);
    }
}
