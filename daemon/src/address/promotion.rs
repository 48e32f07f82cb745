//! Keeps the host's own IPv4 addresses safe from a floating IP in the same subnet.
//!
//! The first address of a subnet on an interface is its primary one: the kernel uses it as the source of connections, and
//! deletes all later ones with it unless `promote_secondaries` is set. A floating IP becomes primary when the host's
//! address is added after it, as by DHCP or a restart of the network.

use std::collections::BTreeMap;
use std::fs;

use ipnet::IpNet;

use crate::netstack::netlink::{Found, Netlink, NetlinkError};
use crate::sys::socket::interface_name;

/// Removes one address and no other. `promote_secondaries` has its former value afterwards, if that can be read.
pub(super) fn remove_alone(netlink: &mut Netlink, found: &Found) -> Result<(), NetlinkError> {
    if !found.address.is_ipv4() || found.is_secondary || found.prefix_len == 32 {
        return netlink.remove(found);
    }
    let name = interface_name(found.ifindex).unwrap_or_default();
    let path = format!("/proc/sys/net/ipv4/conf/{name}/promote_secondaries");
    let was_set = fs::read_to_string(&path).ok().map(|text| text.trim() != "0");
    if was_set == Some(true) {
        return netlink.remove(found);
    }
    // Containers mount /proc/sys read-only. Netlink comes second because it wakes all who watch the interface.
    let set = |netlink: &mut Netlink, is_on: bool| {
        fs::write(&path, if is_on { "1" } else { "0" })
            .or_else(|_| netlink.promote_secondaries(found.ifindex, is_on))
    };
    set(netlink, true)?;
    let removed = netlink.remove(found);
    if was_set == Some(false) {
        let _ = set(netlink, false);
    }
    removed
}

/// The floating IPs that precede the host's own address in a subnet, primary ones last. Removing and adding each of them
/// in this order makes the host's address primary.
pub(super) fn ahead_of_host(there: &[Found], is_held: impl Fn(&Found) -> bool) -> Vec<&Found> {
    let mut subnets: BTreeMap<(u32, IpNet), Vec<&Found>> = BTreeMap::new();
    for found in there.iter().filter(|found| found.address.is_ipv4()) {
        let Ok(network) = IpNet::new(found.address, found.prefix_len) else { continue };
        subnets.entry((found.ifindex, network.trunc())).or_default().push(found);
    }
    let ahead = subnets.into_values().filter_map(|mut subnet| {
        // A marked address is another cluster's, whose daemon would move it back.
        let host = subnet.iter().position(|found| !is_held(found)).filter(|at| !subnet[*at].is_marked)?;
        subnet.truncate(host);
        Some(subnet.into_iter().rev())
    });
    ahead.flatten().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn floating_ips_give_way_to_the_host_s_address() {
        let ahead = |addresses: &[(&str, bool)]| {
            let there: Vec<Found> =
                addresses.iter().map(|(text, is_marked)| Found::at(text, 2, *is_marked)).collect();
            let is_held =
                |found: &Found| found.is_marked && found.address != std::net::IpAddr::from([10, 0, 0, 9]);
            ahead_of_host(&there, is_held).iter().map(|found| found.address.to_string()).collect::<Vec<_>>()
        };
        let [own, first, second] = [("10.0.0.1/24", false), ("10.0.0.7/24", true), ("10.0.0.8/24", true)];
        assert_eq!(ahead(&[first, second, own]), ["10.0.0.8", "10.0.0.7"]);
        assert_eq!(ahead(&[first, own, second]), ["10.0.0.7"]);
        assert!(ahead(&[own, first]).is_empty() && ahead(&[first, second]).is_empty());
        assert!(ahead(&[first, ("10.0.0.1/16", false)]).is_empty(), "another subnet");
        assert!(ahead(&[first, ("10.0.0.9/24", true)]).is_empty(), "another cluster's");
    }
}
