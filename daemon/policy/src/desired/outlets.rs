//! Finds fence devices that would switch the same machine for two nodes. The fencing of one would hit the other, and count as done.

use std::collections::BTreeMap;

use super::{Desired, Fault, FenceDevice};

/// Agents of management controllers, by the start of their names after `fence_`. They ignore the plug.
const CONTROLLERS: [&str; 10] =
    ["alom", "amt", "drac", "idrac", "ilo", "imm", "ipmilan", "redfish", "rsa", "rsb"];
/// These start alike, and can address the blades of a chassis.
const CHASSIS: [&str; 2] = ["drac5", "ilo_moonshot"];

impl FenceDevice {
    /// The outlet that its parameters name for every node without an entry in `plugs`.
    pub fn fixed_plug(&self) -> Option<&str> {
        self.parameter(&["plug", "port"])
    }

    /// What the agent switches when it is asked to fence this node.
    pub fn outlet<'a>(&'a self, node: &'a str) -> &'a str {
        let agent =
            self.agent.rsplit('/').next().and_then(|it| it.strip_prefix("fence_")).unwrap_or_default();
        let is_controller = CONTROLLERS.iter().any(|it| agent.starts_with(it))
            && !CHASSIS.contains(&agent)
            && self.parameter(&["port_as_ip"]).is_none_or(|it| ["0", "no", "off", "false"].contains(&it));
        let address = self.parameter(&["ip", "ipaddr"]).filter(|_| is_controller);
        address.or(self.plugs.get(node).map(String::as_str)).or(self.fixed_plug()).unwrap_or(node)
    }

    /// Two devices for which this is equal drive the same hardware.
    fn switch(&self) -> (&str, Vec<(&String, String)>) {
        let parameters =
            self.parameters.iter().filter(|(name, _)| !["plug", "port", "delay"].contains(&name.as_str()));
        (&self.agent, parameters.map(|(name, value)| (name, value.to_string())).collect())
    }

    fn parameter(&self, names: &[&str]) -> Option<&str> {
        names.iter().find_map(|name| self.parameters.get(*name)?.text().filter(|it| !it.is_empty()))
    }
}

impl Desired {
    /// One fault for each such device. This is not part of [`Self::check`], because a stored configuration must still run.
    pub fn shared_outlets(&self, nodes: &[&str]) -> Vec<Fault> {
        let mut users: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for node in nodes {
            for device in self.fence_levels(node).into_iter().flatten() {
                users.entry(device.name).or_default().push(node);
            }
        }
        let mut owners = BTreeMap::new();
        let faults = self.fence_devices.iter().filter_map(|device| {
            let ((first, one), other) = users.get(&device.name)?.iter().find_map(|node| {
                let owner = owners.insert((device.switch(), device.outlet(node)), (&device.name, node));
                Some((owner.filter(|owner| owner.1 != node)?, node))
            })?;
            let names =
                if *first == device.name { first.clone() } else { format!("{first} and {}", device.name) };
            Some(Fault {
                place: format!("fence device `{}`", device.name),
                what: format!("{names} would switch the same machine to fence {one} and to fence {other}"),
                hint: if *first == device.name {
                    "set `nodes` to the node that it controls, or give each node its own outlet in `plugs`"
                } else {
                    "give each device the address and the outlet of its own node"
                }
                .to_owned(),
            })
        });
        faults.collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_nodes_must_not_share_an_outlet() {
        let level =
            |node: &str, device: &str| format!("\n[[fence_level]]\nnode = '{node}'\ndevices = ['{device}']");
        let twins = |second: &str| {
            format!(
                "nodes = ['n1']\nparameters = {{ ip = 'pdu', plug = 3 }}\n[[fence_device]]\nname = 'b'\n\
                     agent = 'fence_apc'\nnodes = ['n2']\nparameters = {{ {second} }}"
            )
        };
        for (agent, rest, is_shared) in [
            ("fence_xvm", "", false),
            ("fence_xvm", "parameters.port = 'n1'", true),
            ("fence_xvm", "parameters.port = 'n1'\nnodes = ['n1']", false),
            ("fence_apc", "parameters.plug = 3\nnodes = ['n1', 'n2']", true),
            ("fence_apc", "parameters = { ip = 'pdu', plug = 3 }\nplugs.n2 = '4'", false),
            ("fence_apc", "plugs = { n1 = '4', n2 = '4' }", true),
            ("fence_apc", &format!("parameters.plug = 3{}", level("n2", "other")), false),
            ("fence_apc", &format!("parameters.plug = 3\nnodes = ['n1']{}", level("n2", "a")), true),
            ("/usr/sbin/fence_ilo4", "parameters.ipaddr = 'bmc'\nplugs.n2 = '4'", true),
            ("fence_ipmilan", "parameters = { ip = 'bmc', port_as_ip = 1 }", false),
            ("fence_apc", &twins("ip = 'pdu', port = 3"), true),
            ("fence_apc", &twins("ip = 'pdu', plug = 4"), false),
            ("fence_apc", &twins("ip = 'other', plug = 3"), false),
            ("fence_ilo_moonshot", "parameters.ip = 'chassis'", false),
        ] {
            let text = format!("[[fence_device]]\nname = 'a'\nagent = '{agent}'\n{rest}");
            let desired: Desired = toml::from_str(&text).expect("a configuration");
            assert_eq!(desired.shared_outlets(&["n1", "n2"]).len(), usize::from(is_shared), "{text}");
        }
    }
}
