//! Whether the nodes could tell that one of them is cut off from the clients.

use ringbeat_control::{ClientNetworkReport, ClusterSnapshot};

use super::{Finding, Health};

const CHECK: &str = "client network";

/// None while there is a fault, which is a problem of the snapshot, and on a node without floating IPs or peers.
pub fn client_network_finding(snapshot: &ClusterSnapshot) -> Option<Finding> {
    let networks = &snapshot.status.client_networks;
    let servers = snapshot.nodes.iter().filter(|node| !node.witness).count();
    if networks.is_empty() || servers < 2 || !snapshot.status.client_network_faults.is_empty() {
        return None;
    }
    let names = |networks: &[&ClientNetworkReport]| {
        networks.iter().map(|network| network.interface.as_str()).collect::<Vec<_>>().join(", ")
    };
    // Two nodes that lose each other need a third host to tell which of them is at fault.
    let (watched, blind): (Vec<_>, Vec<_>) =
        networks.iter().partition(|network| network.has_gateway || network.neighbours > 1);
    // Where the clients' network is the only link, a node that loses it also loses its lease.
    let is_only_link = |network: &&ClientNetworkReport| matches!(&snapshot.links[..], [link] if link.interface == network.interface);
    // Not so the one of two nodes that has the tie-breaking vote, and its peer then has no quorum.
    if snapshot.quorum.tie_breaker.is_some()
        && let Some(ClientNetworkReport { interface, .. }) = networks.iter().find(is_only_link)
    {
        return Some(Finding::new(
            CHECK,
            Health::Good,
            format!(
                "{interface} is the only link of two nodes, so a floating IP stays on a node that is cut off there"
            ),
            "add a second [[link]] on a separate network, or a witness",
        ));
    }
    Some(if blind.iter().all(is_only_link) {
        let all = [watched, blind].concat();
        Finding::good(CHECK, format!("floating IPs leave a node that is cut off on {}", names(&all)))
    } else {
        Finding::new(
            CHECK,
            Health::Good,
            format!(
                "no gateway and no third node answers on {}, so only a lost carrier there moves a floating IP",
                names(&blind)
            ),
            "add a default route on that interface, with a high metric if there is another, or a witness in that network",
        )
    })
}
