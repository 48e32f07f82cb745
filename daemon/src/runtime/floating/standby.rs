//! The addresses that wait on their interfaces, behind the gate that never opens, for this node to take them over.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;

use crate::network::InterfaceTable;

type Places = BTreeMap<IpAddr, (IpNet, String)>;

/// Which they are, each with the name of its interface.
#[derive(Debug, Default)]
pub(super) struct StandbySet {
    /// Those with `hot_standby` of which this node is the successor.
    hot: Places,
    /// Those whose starts wait for the lease.
    staged: Places,
    /// Those that were logged as unsuited for `hot_standby`.
    refused: Places,
}

fn places(addresses: Vec<(IpNet, String)>) -> Places {
    addresses.into_iter().map(|place| (place.0.addr(), place)).collect()
}

impl StandbySet {
    /// Leaves out an address in whose subnet the interface has no address of its own. It would become the source of the node's
    /// traffic to that subnet, which its gate drops. On `lo`, a routing daemon would advertise it.
    pub(super) fn set_hot(&mut self, addresses: &[(IpNet, String)], interfaces: &InterfaceTable) {
        let is_beside_own = |(address, named): &(IpNet, String)| {
            interfaces.choose(None, address.addr()).is_ok_and(|found| named.is_empty() || found == *named)
        };
        let (hot, refused): (Vec<_>, Vec<_>) = addresses.iter().cloned().partition(is_beside_own);
        let before = std::mem::replace(&mut self.refused, places(refused));
        for address in self.refused.keys().filter(|address| !before.contains_key(address)) {
            tracing::warn!(%address, "hot_standby has no effect here: the interface has no address of its own in that subnet");
        }
        self.hot = places(hot);
    }

    pub(super) fn set_staged(&mut self, addresses: Vec<(IpNet, String)>) {
        self.staged = places(addresses);
    }

    /// An address was started or stopped, so it waits no longer.
    pub(super) fn remove(&mut self, address: IpAddr) {
        self.hot.remove(&address);
        self.staged.remove(&address);
    }

    pub(super) fn all(&self) -> Places {
        self.hot.clone().into_iter().chain(self.staged.clone()).collect()
    }
}
