//! Whether the own links can send: carrier and administrative state, as the kernel tells them by netlink.
//!
//! Asked again whenever the kernel says that something changed, and every `downcheck` should it not.

use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::Path;

use ipnet::IpNet;

use crate::sys::socket::{interface_flags, interface_index, interface_name, interface_type};

/// ARPHRD_ETHER of linux/if_arp.h.
const TYPE_ETHER: u16 = 1;
/// The number of the loopback interface in every network namespace.
pub const LOOPBACK: u32 = 1;

/// When interfaces are looked at: `downcheck` of corosync.conf(5), for what netlink has lost.
pub(crate) struct Downcheck {
    every_ns: u64,
    next_ns: u64,
}

impl Downcheck {
    /// For the first time at once.
    pub(crate) fn new(every_ms: u32) -> Self {
        Self { every_ns: u64::from(every_ms) * 1_000_000, next_ns: 0 }
    }

    /// Whether they are to be looked at now, as they are whenever the kernel has told something.
    pub(crate) const fn is_due(&mut self, is_told: bool, now_ns: u64) -> bool {
        let is_due = is_told || now_ns >= self.next_ns;
        if is_due {
            self.next_ns = now_ns + self.every_ns;
        }
        is_due
    }
}

/// The [`fault`] of an interface that is up.
pub const NO_CARRIER: &str = "no carrier";

/// Why the interface cannot send, if it cannot.
pub fn fault(interface: &str) -> Option<&'static str> {
    match interface_flags(interface) {
        Ok(flags) if flags & libc::IFF_UP == 0 => Some("administratively down"),
        Ok(flags) if flags & libc::IFF_RUNNING == 0 => Some(NO_CARRIER),
        Ok(_) => None,
        Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Some("no such interface"),
        // What cannot be told is not held against the link.
        Err(_) => None,
    }
}

/// The packets that an interface has received.
pub fn received_packets(interface: &str) -> Option<u64> {
    counter(interface, 1)
}

/// The packets that it has sent.
pub fn sent_packets(interface: &str) -> Option<u64> {
    counter(interface, 9)
}

/// Unlike netlink, this file does not wait for the RTNL lock.
fn counter(interface: &str, column: usize) -> Option<u64> {
    let table: String = std::fs::read_to_string("/proc/thread-self/net/dev").ok()?;
    let counters: &str =
        table.lines().find_map(|line| line.trim_start().strip_prefix(interface)?.strip_prefix(':'))?;
    counters.split_whitespace().nth(column)?.parse().ok()
}

/// Why no service address can be on the interface, whatever its state: its gate reads Ethernet headers. One on `lo` is gated
/// where its packets leave. An interface keeps what it is for as long as it has its number.
pub fn unsuited(ifindex: u32) -> Option<String> {
    let ask = || interface_type(&interface_name(ifindex).ok_or(rustix::io::Errno::NODEV)?);
    // It may be renamed between the two calls.
    match ask().or_else(|_| ask()) {
        Ok(TYPE_ETHER | libc::ARPHRD_LOOPBACK) => None,
        Ok(kind) => Some(format!("not an Ethernet interface (type {kind}); floating IPs need Ethernet")),
        Err(error) if error.raw_os_error() == Some(libc::ENODEV) => Some("no such interface".to_owned()),
        Err(error) => Some(format!("cannot read the interface type: {error}")),
    }
}

/// Refuses a floating IP with a subnet on `lo`: the kernel would answer for the whole subnet, past the gate.
///
/// # Errors
/// It has a shorter prefix than that of one host.
pub fn check_prefix(address: IpNet, interface: &str) -> Result<(), String> {
    if address.prefix_len() < address.max_prefix_len()
        && interface_index(interface).is_ok_and(|it| it == LOOPBACK)
    {
        let host = IpNet::from(address.addr());
        return Err(format!("a floating IP on the loopback interface needs a host prefix, as in {host}"));
    }
    Ok(())
}

/// Refuses an IPv6 address on an interface without IPv6.
///
/// # Errors
/// A sysctl, a boot option or a small MTU has switched IPv6 off there.
pub fn check_family(address: IpAddr, interface: &str) -> Result<(), String> {
    if address.is_ipv4() {
        return Ok(());
    }
    match std::fs::read(format!("/proc/sys/net/ipv6/conf/{interface}/disable_ipv6")) {
        Ok(value) if value.starts_with(b"1") => {
            Err(format!("IPv6 is off on {interface} (sysctl disable_ipv6)"))
        }
        Err(error)
            if error.kind() == ErrorKind::NotFound
                && Path::new("/proc/sys/net/ipv4/conf").join(interface).join("forwarding").exists() =>
        {
            Err(format!("{interface} has no IPv6: the kernel lacks it, or the MTU is below 1280"))
        }
        _ => Ok(()),
    }
}
#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interfaces_are_looked_at_without_a_word_from_the_kernel() {
        let mut downcheck = Downcheck::new(300);
        let mut looks = Vec::new();
        for now_ms in 1000..2000 {
            if downcheck.is_due(now_ms == 1400, now_ms * 1_000_000) {
                looks.push(now_ms);
            }
        }
        assert_eq!(looks, [1000, 1300, 1400, 1700]);
    }

    #[test]
    fn the_loopback_interface_takes_single_addresses() {
        assert_eq!(unsuited(LOOPBACK), None);
        let is_taken = |address: &str| check_prefix(address.parse().expect("an address"), "lo").is_ok();
        assert_eq!(
            ["10.0.0.7/32", "10.0.0.7/24", "fd00::7/128", "fd00::7/64"].map(is_taken),
            [true, false, true, false]
        );
        assert_eq!(unsuited(i32::MAX as u32).as_deref(), Some("no such interface"));
    }
}
