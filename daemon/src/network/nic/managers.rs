//! Finds the ports that NetworkManager or systemd-networkd manages. Both remove the addresses that they have not set themselves.
//!
//! Their state is read from their files in /run, which costs no process and no connection to D-Bus.

use std::fs;

use ringbeat_admin::ports::{ManagedPort, PortManager};
use ringbeat_config::Config;

use super::super::interfaces::Interfaces;

/// The `ports` of this node on one link that have a manager.
pub(in crate::network) fn managed_ports(
    config: &Config,
    link: u8,
    interfaces: &Interfaces,
) -> Vec<ManagedPort> {
    let ports = config.own().ports().iter().filter(|port| port.link == link);
    let managed = ports.filter_map(|port| {
        let ifindex: u32 = interfaces.all.iter().find(|it| it.name == port.interface)?.ifindex;
        let manager: PortManager = PortManager::ALL.into_iter().find(|manager| manages(*manager, ifindex))?;
        Some(ManagedPort { interface: port.interface.clone(), manager })
    });
    managed.collect()
}

/// systemd keeps this link for as long as a service runs.
pub(super) fn is_running(service: &str) -> bool {
    fs::symlink_metadata(format!("/run/systemd/units/invocation:{service}.service")).is_ok()
}

/// The files outlive their manager.
fn manages(manager: PortManager, ifindex: u32) -> bool {
    is_running(manager.name()) && is_managed_in(manager, &state_of(manager, ifindex))
}

/// Empty if the manager has written none.
pub(super) fn state_of(manager: PortManager, ifindex: u32) -> String {
    let directory: &str = match manager {
        PortManager::NetworkManager => "/run/NetworkManager/devices",
        PortManager::Networkd => "/run/systemd/netif/links",
    };
    fs::read_to_string(format!("{directory}/{ifindex}")).unwrap_or_default()
}

fn is_managed_in(manager: PortManager, state: &str) -> bool {
    state.lines().any(|line| match manager {
        PortManager::NetworkManager => line == "managed=true",
        PortManager::Networkd => {
            matches!(line.strip_prefix("ADMIN_STATE="), Some("configuring" | "configured" | "failed"))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_port_with_a_configuration_is_managed() {
        for (manager, state, is_managed) in [
            (PortManager::NetworkManager, "[device]\nmanaged=true\nnm-owned=false\n", true),
            (PortManager::NetworkManager, "[device]\nmanaged=false\n", false),
            (PortManager::NetworkManager, "", false),
            (PortManager::Networkd, "ADMIN_STATE=configuring\nOPER_STATE=degraded\n", true),
            (PortManager::Networkd, "ADMIN_STATE=unmanaged\nOPER_STATE=routable\n", false),
            (PortManager::Networkd, "ADMIN_STATE=pending\n", false),
        ] {
            assert_eq!(is_managed_in(manager, state), is_managed, "{state}");
        }
    }
}
