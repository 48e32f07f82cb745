//! The IP addresses of resources. A snapshot lacks them, so they come from the configuration.

use std::collections::BTreeMap;
use std::net::IpAddr;

use ringbeat_control::ClusterSnapshot;

use crate::cluster::Cluster;

#[derive(Default)]
pub(crate) struct AddressLabels {
    version: Option<String>,
    addresses: BTreeMap<String, IpAddr>,
}

impl AddressLabels {
    /// By resource. The configuration is read only when it has changed.
    pub(crate) fn current(
        &mut self,
        cluster: &Cluster<'_>,
        snapshot: &ClusterSnapshot,
    ) -> &BTreeMap<String, IpAddr> {
        if self.version != snapshot.configuration.version && !snapshot.failover.resources.is_empty() {
            self.version.clone_from(&snapshot.configuration.version);
            let desired = cluster.desired().unwrap_or_default();
            self.addresses = desired
                .resources
                .iter()
                .filter_map(|it| Some((it.name.clone(), desired.whole(it).address()?)))
                .collect();
        }
        &self.addresses
    }

    /// A copy for display, with each address behind its agent.
    pub(super) fn add(&mut self, cluster: &Cluster<'_>, snapshot: &ClusterSnapshot) -> ClusterSnapshot {
        let addresses: &BTreeMap<String, IpAddr> = self.current(cluster, snapshot);
        let mut shown: ClusterSnapshot = snapshot.clone();
        for resource in &mut shown.failover.resources {
            resource.agent.extend(addresses.get(&resource.name).map(|it| format!(" {it}")));
        }
        shown
    }
}
