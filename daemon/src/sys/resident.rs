//! What the process holds in memory, and what it gives back of it.

use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::OnceLock;
use std::{fs, io};

use rustix::ioctl::opcode::read_write;
use rustix::mm::{UserfaultfdFlags, userfaultfd};

/// So much may be free at the end of a heap, in bytes.
const SPARE_BYTES_MAX: i32 = 32 << 10;
/// A block of so many bytes has pages of its own.
const OWN_PAGES_FROM: i32 = 32 << 10;

/// From now on the process holds little more than it uses, at the price of more system calls and page faults.
pub fn keep_little() {
    static WATCHED: OnceLock<Option<OwnedFd>> = OnceLock::new();
    WATCHED.get_or_init(|| {
        return_long_blocks();
        let watched = map_by_pages();
        watched.inspect_err(|error| tracing::info!(%error, "cannot release unused code pages; the daemon uses a few more MB of memory")).ok()
    });
}

/// Long blocks go back to the system when they are freed. By itself the library keeps more with each one that it has seen, in the heap of each
/// thread, and a trim does not shorten those of other threads (mallopt(3)).
fn return_long_blocks() {
    let settings = [
        (libc::M_MMAP_THRESHOLD, OWN_PAGES_FROM),
        (libc::M_TRIM_THRESHOLD, SPARE_BYTES_MAX),
        (libc::M_TOP_PAD, 0),
    ];
    for (setting, bytes) in settings {
        // SAFETY: no memory is passed.
        unsafe { libc::mallopt(setting, bytes) };
    }
}

/// For as long as the descriptor lives, only those pages of the program's files are mapped that are touched. By itself the kernel maps 64 KiB
/// to 2 MiB around each, and where memory is locked all of that stays.
///
/// It leaves that out where writes are tracked (ioctl_userfaultfd(2), Linux 6.7 on). There are none, so nothing is ever told or waited for.
fn map_by_pages() -> io::Result<OwnedFd> {
    // Of <linux/userfaultfd.h>.
    const API: u8 = 0xaa;
    const USER_MODE_ONLY: u32 = 1;
    const FEATURE_WP_ASYNC: u64 = 1 << 15;
    const REGISTER_MODE_WP: u64 = 1 << 1;

    fn ask<const WORDS: usize>(faults: &OwnedFd, number: u8, mut words: [u64; WORDS]) -> io::Result<()> {
        let request = read_write::<[u64; WORDS]>(API, number);
        // SAFETY: the request tells the size of the words, and the kernel knows none of another size than it reads and writes.
        let done = unsafe { libc::ioctl(faults.as_raw_fd(), request as _, words.as_mut_ptr()) };
        if done == 0 { Ok(()) } else { Err(io::Error::last_os_error()) }
    }

    // SAFETY: nobody is given the descriptor who would fill pages by it.
    let faults = unsafe {
        userfaultfd(UserfaultfdFlags::CLOEXEC | UserfaultfdFlags::from_bits_retain(USER_MODE_ONLY))
    }?;
    // UFFDIO_API, then UFFDIO_REGISTER.
    ask(&faults, 0x3f, [API.into(), FEATURE_WP_ASYNC, 0])?;
    for (start, length) in unchanged(&fs::read_to_string("/proc/self/smaps")?) {
        ask(&faults, 0, [start as u64, length as u64, REGISTER_MODE_WP, 0])?;
    }
    Ok(faults)
}

/// Gives the free memory of all heaps back to the kernel.
pub fn trim_heaps() {
    // SAFETY: it takes free memory only.
    unsafe { libc::malloc_trim(0) };
}

/// Gives back what only a start has needed: free memory between what is used, which came from reading kernel programs,
/// and what of the program's files was read once. What is needed again comes from those. Of locked memory nothing can be given
/// back.
pub fn shed() {
    trim_heaps();
    for (start, length) in unchanged(&fs::read_to_string("/proc/self/smaps").unwrap_or_default()) {
        // SAFETY: nobody can write there, and nobody has: the same bytes come back from the file.
        unsafe { libc::madvise(std::ptr::with_exposed_provenance_mut(start), length, libc::MADV_DONTNEED) };
    }
}

/// Where private mappings of files begin and how long they are, in bytes, that cannot be written to and never were: what the
/// dynamic linker has changed is not among them. proc_pid_smaps(5): addresses, rights, offset, device, inode and path, then sizes.
fn unchanged(mappings: &str) -> Vec<(usize, usize)> {
    let (mut found, mut last) = (Vec::new(), None);
    for line in mappings.lines() {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[..] {
            // The last line of each mapping.
            ["VmFlags:", ..] => found.extend(last.take()),
            // Pages of its own, in memory or put aside.
            ["Anonymous:" | "Swap:", size, "kB"] if size != "0" => last = None,
            [addresses, "r-xp" | "r--p", _, _, _, path, ..] => {
                last = range(addresses).filter(|_| path.starts_with('/'));
            }
            _ => {}
        }
    }
    found
}

fn range(addresses: &str) -> Option<(usize, usize)> {
    let (start, end) = addresses.split_once('-')?;
    let [start, end] = [start, end].map(|address| usize::from_str_radix(address, 16).ok());
    Some((start?, end?.checked_sub(start?)?))
}

/// The resident set, in KiB; 0 where /proc is not there.
pub fn resident_kib() -> u64 {
    field("VmRSS:")
}

/// The part of it that can grow, in KiB. The program's files have a fixed size, and memory shared with Corosync's clients is never locked.
pub fn lockable_kib() -> u64 {
    field("RssAnon:")
}

fn field(name: &str) -> u64 {
    field_in(&fs::read_to_string("/proc/self/status").unwrap_or_default(), name)
}

fn field_in(text: &str, name: &str) -> u64 {
    let line = text.lines().find(|line| line.starts_with(name));
    line.and_then(|line| line.split_whitespace().nth(1)).and_then(|kib| kib.parse().ok()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_what_nobody_has_changed_comes_back_by_itself() {
        let mapping = |rights: &str, path: &str, own: &str| {
            let sizes = format!("Rss: 8 kB\nAnonymous: 0 kB\nSwap: 0 kB\n{own}\nVmFlags: rd ex mr mw me");
            let mappings =
                format!("55d8f00cc000-55d8f00ce000 {rights} 00283000 fe:00 1234   {path}\n{sizes}\n");
            unchanged(&mappings)
        };
        let all = vec![(0x55d8_f00c_c000, 0x2000)];
        assert_eq!(mapping("r-xp", "/usr/bin/ringbeatd", ""), all);
        assert_eq!(mapping("r--p", "/usr/bin/ringbeatd", ""), all);
        for (rights, path, own) in [
            ("r--p", "/usr/bin/ringbeatd", "Anonymous: 4 kB"),
            ("r--p", "/usr/bin/ringbeatd", "Swap: 4 kB"),
            ("rw-p", "/usr/bin/ringbeatd", ""),
            ("r--s", "/usr/bin/ringbeatd", ""),
            ("r-xp", "[vdso]", ""),
            ("r--p", "", ""),
        ] {
            assert_eq!(mapping(rights, path, own), [], "{rights} {path} {own}");
        }
    }

    #[test]
    fn what_was_only_needed_once_is_given_back() {
        let mut pieces: Vec<Vec<u8>> = (0..1000).map(|_| vec![1; 16 << 10]).collect();
        // What lies behind the others keeps the heap from becoming shorter by itself.
        let last = pieces.pop().expect("the last one");
        drop(pieces);
        let before = resident_kib();
        shed();
        let after = resident_kib();
        assert!(after + (12 << 10) < before, "{before} KiB, then {after} KiB");
        assert!(last.iter().all(|byte| *byte == 1));
    }
}
