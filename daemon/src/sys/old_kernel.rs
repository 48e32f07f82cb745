//! Differences of older kernels that cannot be probed without side effects.

mod btf;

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

/// Before Linux 5.15, the first use of cgroup v1's `net_cls` or `net_prio` hides all new sockets from cgroup v2 programs.
pub(crate) fn check_socket_matching() -> Result<(), String> {
    if is_before([5, 15])
        && has_network_hierarchy(&std::fs::read_to_string("/proc/cgroups").unwrap_or_default())
        && !has_socket_matching_fix()
    {
        return Err(
            "net_cls or net_prio of cgroup v1 is mounted, which can disable the gate before Linux 5.15; \
                    boot with cgroup_no_v1=net_cls,net_prio"
                .to_owned(),
        );
    }
    Ok(())
}

/// Detects a backport of Linux commit 8520e224f547, which moved a socket's cgroup out of a union with the v1 data.
/// A kernel without readable BTF counts as unfixed.
fn has_socket_matching_fix() -> bool {
    let types = std::fs::read("/sys/kernel/btf/vmlinux").unwrap_or_default();
    btf::first_member(&types, "sock_cgroup_data") == Some("cgroup")
}

fn has_network_hierarchy(controllers: &str) -> bool {
    let mut rows = controllers.lines().map(str::split_whitespace);
    rows.any(|mut row| matches!(row.next(), Some("net_cls" | "net_prio")) && row.next() != Some("0"))
}

#[cfg(test)]
mod tests {
    use super::has_network_hierarchy;

    #[test]
    fn only_a_mounted_network_controller_counts() {
        assert!(!has_network_hierarchy("#subsys_name\thierarchy\ncpu\t3\t1\t1\nnet_cls\t0\t40\t1\n"));
        assert!(has_network_hierarchy("net_cls\t0\t1\t1\nnet_prio\t10\t1\t1\n"));
    }
}
