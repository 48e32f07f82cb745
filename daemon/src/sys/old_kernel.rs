//! Differences of older kernels that cannot be probed without side effects.

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

/// Whether the running kernel is older than this major and minor version.
pub(crate) fn is_before(version: [u32; 2]) -> bool {
    let release = rustix::system::uname().release().to_string_lossy().into_owned();
    let numbers = release.split(|it: char| !it.is_ascii_digit()).map(|it| it.parse::<u32>().unwrap_or(0));
    numbers.take(2).lt(version)
}

/// Before Linux 5.11, the BPF maps and programs of all of a user's processes count against RLIMIT_MEMLOCK, even for
/// root, and systemd's default is 64 KiB. Agents and services still get the limit that the daemon started with.
pub(crate) fn allow_bpf_memory() {
    if is_before([5, 11]) {
        let raise_to = |bytes| setrlimit(Resource::Memlock, Rlimit { current: bytes, maximum: bytes });
        // Without CAP_SYS_RESOURCE the hard limit has to do. If it is too low, loading reports the error.
        let _ = raise_to(None).or_else(|_| raise_to(getrlimit(Resource::Memlock).maximum));
    }
}
