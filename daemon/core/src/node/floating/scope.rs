//! The same link-local address on several interfaces.
//!
//! Within a node, a link-local resource is named by a *scoped* address, which has a digest of its interface's name in the 48 zero
//! bits of fe80::/64. So each has its own record, and its own entry in the gate table for the next daemon. Packets have the plain
//! address, whose entry is the [`shared_entry`] of them all.

use core::net::{IpAddr, Ipv6Addr};

use ipnet::IpNet;
use ringbeat_common::limits::SERVICE_GATE;
use ringbeat_common::maps::Desired as GateEntry;
use ringbeat_policy::desired::is_link_local;

/// The first 16 bits of a scoped address. No host forms an address in this corner of fe80::/10.
const PREFIX: u128 = 0xfebf << 112;
const HOST_BITS: u128 = u64::MAX as u128;

/// The name within this node of a resource's address. `interface` is the configured one, which may be empty.
pub fn scoped(address: IpAddr, interface: &str) -> IpAddr {
    match address {
        IpAddr::V6(plain) if is_link_local(address) => {
            // FNV-1a. It must stay the same, because the next daemon finds these in the gate table.
            let digest =
                ringbeat_common::fnv::extend_64(ringbeat_common::fnv::EMPTY_64, interface.as_bytes());
            Ipv6Addr::from_bits(PREFIX | u128::from(digest << 16) << 48 | plain.to_bits() & HOST_BITS).into()
        }
        _ => address,
    }
}

/// The address as interfaces and packets have it.
pub fn plain(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V6(scoped) if scoped.to_bits() >> 112 == PREFIX >> 112 => {
            Ipv6Addr::from_bits(0xfe80 << 112 | scoped.to_bits() & HOST_BITS).into()
        }
        _ => address,
    }
}

/// The same with its prefix length.
pub fn plain_net(address: IpNet) -> IpNet {
    IpNet::new_assert(plain(address.addr()), address.prefix_len())
}

/// The names that an address on this interface may have.
pub fn names_on(address: IpAddr, interface: &str) -> [IpAddr; 3] {
    [address, scoped(address, interface), scoped(address, "")]
}

/// The entry of a plain address, from those of its scoped ones. If any is held under the lease, the lease applies to all.
pub fn shared_entry(entries: impl Iterator<Item = GateEntry>) -> Option<GateEntry> {
    entries.min_by_key(|it| (it.gate() != SERVICE_GATE, it.is_fenced(), it.is_released()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_interface_has_its_own_name_for_a_link_local_address() {
        let [local, global]: [IpAddr; 2] =
            ["fe80::a:b:c:d", "fd00::1"].map(|it| it.parse().expect("valid input"));
        let names: std::collections::BTreeSet<_> =
            (0..4096).map(|vlan| scoped(local, &format!("eth0.{vlan}"))).collect();
        assert!(names.len() == 4096 && names.iter().all(|it| plain(*it) == local));
        assert_eq!(scoped(local, "").to_string(), "febf:9ce4:8422:2325:a:b:c:d");
        assert_eq!([scoped(global, "eth0"), plain(global), plain(local)], [global, global, local]);
    }
}
