//! The addresses of a node that can carry heartbeats, from the output of `ip -j address`.

use std::net::IpAddr;

use ipnet::IpNet;
use serde::Deserialize;

/// Name prefixes of the host-only bridges of container and virtual machine managers.
const HOST_BRIDGES: [&str; 7] = ["docker", "virbr", "podman", "cni", "lxcbr", "lxdbr", "incusbr"];
/// Docker names its other bridges `br-` and so many hexadecimal digits.
const DOCKER_ID_DIGITS: usize = 12;

/// One address on one interface.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct NodeAddress {
    pub(super) interface: String,
    /// The address with its prefix length.
    pub(super) cidr: IpNet,
    /// Whether the interface is up and has a carrier.
    pub(super) is_up: bool,
    pub(super) has_default_route: bool,
    /// Whether the node's host name resolves to this address.
    pub(super) has_host_name: bool,
}

impl NodeAddress {
    /// An address that the daemon puts on these ports.
    pub(super) fn on_ports(ports: &[&str], cidr: IpNet) -> Self {
        Self { interface: ports.join(","), cidr, is_up: true, has_default_route: false, has_host_name: false }
    }

    pub(super) fn ip(&self) -> IpAddr {
        self.cidr.addr()
    }

    /// `None` for a /32 or /128.
    pub(super) fn subnet(&self) -> Option<IpNet> {
        (self.cidr.prefix_len() < self.cidr.max_prefix_len()).then(|| self.cidr.trunc())
    }

    pub(super) fn is_on_host_bridge(&self) -> bool {
        let is_docker_id =
            |id: &str| id.len() == DOCKER_ID_DIGITS && id.bytes().all(|it| it.is_ascii_hexdigit());
        HOST_BRIDGES.iter().any(|prefix| self.interface.starts_with(prefix))
            || self.interface.strip_prefix("br-").is_some_and(is_docker_id)
    }
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IpInterface {
    ifname: String,
    flags: Vec<String>,
    addr_info: Vec<IpAddress>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct IpAddress {
    local: Option<IpAddr>,
    prefixlen: u8,
    scope: String,
    secondary: bool,
    nodad: bool,
    temporary: bool,
    deprecated: bool,
    dadfailed: bool,
}

impl IpAddress {
    /// The address, if it is stable and other nodes can reach it.
    fn usable(&self) -> Option<IpNet> {
        let ip = self.local?;
        let is_link_local = match ip {
            IpAddr::V4(ip) => ip.is_link_local(),
            IpAddr::V6(ip) => ip.is_unicast_link_local(),
        };
        let is_unstable = self.temporary || self.deprecated || self.dadfailed;
        if is_link_local || is_unstable || ip.is_loopback() || self.scope == "host" {
            return None;
        }
        IpNet::new(ip, self.prefixlen).ok()
    }
}

/// The usable addresses, best first. `routes` is the output of `ip route show default`, `hosts` that of `getent ahosts`.
pub(super) fn parse(json: &str, routes: &str, hosts: &str) -> serde_json::Result<Vec<NodeAddress>> {
    let route_words: Vec<&str> = routes.split_whitespace().collect();
    let named: Vec<IpAddr> = hosts.split_whitespace().filter_map(|word| word.parse().ok()).collect();
    let mut found = Vec::new();
    for interface in serde_json::from_str::<Vec<IpInterface>>(json)? {
        let has_flag = |flag: &str| interface.flags.iter().any(|it| it == flag);
        if has_flag("LOOPBACK") {
            continue;
        }
        for entry in &interface.addr_info {
            let Some(cidr) = entry.usable() else { continue };
            let address = NodeAddress {
                interface: interface.ifname.clone(),
                cidr,
                is_up: has_flag("UP") && !has_flag("NO-CARRIER"),
                has_default_route: route_words.windows(2).any(|pair| pair == ["dev", &interface.ifname]),
                has_host_name: named.contains(&cidr.addr()),
            };
            // Floating IPs are secondary (IPv4), skip duplicate address detection (IPv6), or have no subnet.
            let may_float = entry.secondary || entry.nodad || address.subnet().is_none();
            found.push(((cidr.addr().is_ipv6(), may_float), address));
        }
    }
    found.sort_by_key(|(rank, _)| *rank);
    Ok(found.into_iter().map(|(_, address)| address).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unusable_addresses_are_skipped_and_floating_ones_come_last() {
        let json = r#"[
            {"ifname":"lo","flags":["LOOPBACK","UP"],"addr_info":[{"local":"10.9.9.9","prefixlen":32}]},
            {},
            {"ifname":"eth0","flags":["UP"],"addr_info":[
                {"local":"169.254.1.1","prefixlen":16},
                {"local":"10.0.0.200","prefixlen":32},
                {"local":"10.0.0.1","prefixlen":24},
                {"local":"10.0.0.100","prefixlen":24,"secondary":true},
                {"local":"fd00::100","prefixlen":64,"nodad":true},
                {"local":"fd00::7","prefixlen":64,"temporary":true},
                {"local":"fd00::8","prefixlen":64,"deprecated":true},
                {"local":"fd00::1","prefixlen":64},
                {"local":"fe80::1","prefixlen":64}]}]"#;
        let found = parse(json, "default via 10.0.0.254 dev eth0", "10.0.0.1 STREAM n1").unwrap();
        let ips: Vec<String> = found.iter().map(|address| address.ip().to_string()).collect();
        assert_eq!(ips, ["10.0.0.1", "10.0.0.200", "10.0.0.100", "fd00::1", "fd00::100"]);
        assert!(found[0].has_default_route && found[0].has_host_name && !found[1].has_host_name);
    }
}
