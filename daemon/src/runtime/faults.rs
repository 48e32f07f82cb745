//! Passes the faults that the main loop sees to the health report, so that `mon` shows them on every node.

use ringbeat_adapters::health::Obstacles;

use super::Runtime;
use crate::address::wire::mac_text;
use crate::freezer::Freezer;
use crate::messages::{FailoverMessage, RingMessage};

/// A health report has a size limit.
const WARNINGS_MAX: usize = 4;

impl Runtime {
    /// A missing gate or freezer, and address conflicts.
    pub(super) fn address_warnings(&self) -> impl Iterator<Item = String> {
        let gate: Option<String> =
            self.address_port.others.as_ref().and_then(|others| others.shared_fault().get());
        let conflicts = self.floating.conflicts(self.now_ns).map(|(address, mac)| {
            format!("address conflict: the host with MAC address {} uses {address} too", mac_text(mac))
        });
        gate.into_iter().chain(self.kernel.freezer.as_ref().and_then(Freezer::fault)).chain(conflicts)
    }

    /// An `[[address]]` with too short a prefix only gets a warning, because earlier releases have started with it.
    pub(super) fn prefix_warnings(&self) -> impl Iterator<Item = String> {
        let hidden = self.floating.configured().filter_map(|entry| {
            self.address_port.interfaces.snapshot().hidden_network(entry.address, &entry.interface)
        });
        hidden.map(|(why, prefix_len)| format!("{why}; use the prefix /{prefix_len} in ringbeat.toml"))
    }

    pub(super) fn share_faults(&mut self) {
        if let Some(peers) = self.link_watch.ring_ports.poll(&self.supervisor, self.now_ns) {
            self.threads.ring.send(RingMessage::CheckPorts(peers));
        }
        let warnings: Vec<String> = self.address_warnings().take(WARNINGS_MAX).collect();
        let links = self.kernel.links.iter().map(|link| link.id);
        if let Some(faults) =
            self.link_watch.poll(&self.supervisor, links, &self.events.names, warnings, self.now_ns)
        {
            self.threads.failover.tell(FailoverMessage::Obstacles(Obstacles::Network(faults)));
        }
    }
}
