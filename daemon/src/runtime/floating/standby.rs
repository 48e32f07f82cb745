//! The addresses that wait on their interfaces, behind the gate that never opens, for this node to take them over.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ipnet::IpNet;

type Places = BTreeMap<IpAddr, (IpNet, String)>;

/// Which they are, each with the name of its interface.
#[derive(Debug, Default)]
pub(super) struct StandbySet {
    /// Those with `hot_standby` of which this node is the successor.
    hot: Places,
    /// Those whose starts wait for the lease.
    staged: Places,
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

    /// An address was started or stopped, so it waits no longer.
    pub(super) fn remove(&mut self, address: IpAddr) {
        self.hot.remove(&address);
        self.staged.remove(&address);
    }

    pub(super) fn all(&self) -> Places {
        self.hot.clone().into_iter().chain(self.staged.clone()).collect()
    }
}
