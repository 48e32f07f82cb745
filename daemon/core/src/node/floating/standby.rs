//! The addresses that wait on their interfaces, behind the closed gate, for this node to take them over.

use core::net::IpAddr;
use std::collections::BTreeMap;

use ipnet::IpNet;

use super::interface::Host;
use super::scope;

/// Addresses, each with the name of its interface.
type Places = BTreeMap<IpAddr, (IpNet, String)>;

#[derive(Debug, Default)]
pub(super) struct StandbySet {
    /// Those with `hot_standby` of which this node is the successor.
    hot: Places,
    /// Those whose starts wait for the lease.
    staged: Places,
    /// Those that are unsuited for `hot_standby`.
    refused: Places,
}

fn places(addresses: Vec<(IpNet, String)>) -> Places {
    addresses.into_iter().map(|place| (place.0.addr(), place)).collect()
}

impl StandbySet {
    pub(super) fn set_hot(&mut self, addresses: Vec<(IpNet, String)>) {
        self.hot = places(addresses);
    }

    pub(super) fn set_staged(&mut self, addresses: Vec<(IpNet, String)>) {
        self.staged = places(addresses);
    }

    pub(super) fn unsuited(&self) -> impl Iterator<Item = IpAddr> {
        self.refused.keys().map(|address| scope::plain(*address))
    }

    /// An address was started or stopped, so it waits no longer.
    pub(super) fn remove(&mut self, address: IpAddr) {
        self.hot.remove(&address);
        self.staged.remove(&address);
    }

    /// Leaves out a hot address that would bring a route of its own. It would become the source of the node's traffic on that
    /// route, which its gate drops. On `lo`, a routing daemon would advertise it.
    pub(super) fn all(&mut self, host: &impl Host) -> Places {
        let own = if self.hot.is_empty() { Vec::new() } else { host.own_networks() };
        let is_suited = |(_, (address, named)): &(IpAddr, (IpNet, String))| {
            !host.is_on_loopback(address.addr())
                && own.iter().any(|(net, name)| {
                    (named.is_empty() || name == named) && is_covered(scope::plain_net(*address), *net)
                })
        };
        let (mut all, refused): (Places, Places) = self.hot.clone().into_iter().partition(is_suited);
        self.refused = refused;
        all.extend(self.staged.clone());
        all
    }
}

/// Whether the host's own address stays the source for all of a floating IP's subnet. An IPv4 route names its source, and
/// the longest prefix wins.
fn is_covered(floating: IpNet, own: IpNet) -> bool {
    let has_route = floating.addr().is_ipv4() && floating.prefix_len() < floating.max_prefix_len();
    own.contains(&floating) && (!has_route || own.prefix_len() == floating.prefix_len())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_standby_address_must_not_take_a_route_from_the_host() {
        for (floating, own, is_suited) in [
            ("10.1.2.9/24", "10.1.2.1/24", true),
            ("10.1.2.9/32", "10.1.2.1/24", true),
            ("10.1.2.9/24", "10.1.2.1/16", false),
            ("10.1.2.9/16", "10.1.2.1/24", false),
            ("fd00::9/96", "fd00::1/64", true),
            ("fd00::9/48", "fd00::1/64", false),
        ] {
            assert_eq!(
                is_covered(floating.parse().expect("a network"), own.parse().expect("a network")),
                is_suited,
                "{floating} {own}"
            );
        }
    }
}
