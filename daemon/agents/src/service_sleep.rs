//! Whether a service has finished its startup, as far as the scheduler shows that.
//!
//! A server reads its files and opens its sockets, and then sleeps until a client comes. One with a bad configuration exits before that.

use std::fs;
use std::path::Path;

use crate::cgroup::Tree;
use crate::home::Home;

/// The caller is a real-time thread, so a service with more threads is not examined.
const THREADS_MAX: usize = 64;

/// Whether all threads of a service have been asleep at one moment. False if it has none, or no cgroup.
pub fn is_service_asleep(tree: &Tree, resource: &str) -> bool {
    let cgroups = Home::new(resource, false, Some(tree)).find("service");
    let read = || {
        let list: String = fs::read_to_string(cgroups.first()?.0.path().join("cgroup.threads")).ok()?;
        sleeping_threads(Path::new("/proc"), &list)
    };
    // Threads are read in turn, and may wake each other. Equal counts show that none has run between the two readings.
    read().is_some_and(|first| read() == Some(first))
}

/// The id of each listed thread, and its count of context switches. None unless all of them sleep.
fn sleeping_threads(proc: &Path, list: &str) -> Option<Vec<(String, u64)>> {
    if !(1..=THREADS_MAX).contains(&list.lines().count()) {
        return None;
    }
    let sleeping = |id: &str| {
        let bytes: Vec<u8> = fs::read(proc.join(id).join("status")).ok()?;
        let status = String::from_utf8_lossy(&bytes);
        let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)).map(str::trim);
        let switches: u64 = field("voluntary_ctxt_switches:")?.parse().ok()?;
        field("State:")?.starts_with('S').then(|| (id.to_owned(), switches))
    };
    list.lines().map(sleeping).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_that_runs_or_waits_for_a_disk_is_not_asleep() {
        let proc = tempfile::tempdir().expect("a directory");
        for (id, state) in [("1", "S (sleeping)"), ("2", "R (running)"), ("3", "D (disk sleep)")] {
            fs::create_dir(proc.path().join(id)).expect("a directory");
            let status = format!("Name:\tweb\nState:\t{state}\nvoluntary_ctxt_switches:\t7\n");
            fs::write(proc.path().join(id).join("status"), status).expect("written");
        }
        assert_eq!(sleeping_threads(proc.path(), "1\n"), Some(vec![("1".to_owned(), 7)]));
        for list in ["", "1\n2\n", "3\n", "1\n4\n"] {
            assert_eq!(sleeping_threads(proc.path(), list), None, "{list:?}");
        }
    }
}
