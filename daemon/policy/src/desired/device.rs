//! What turns nodes off: fence devices, and in which order they are tried.
//!
//! Deliberately not here: how a fencing goes (`ringbeat_core::fencing`), and when there has to be one, which is the planner's.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::Desired;
use super::resource::is_default;
use super::value::Value;

/// `[[fence_device]]`: a fence agent with what it has to be told.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FenceDevice {
    /// Its name.
    pub name: String,
    /// The fence agent, by name or path: `fence_ipmilan`.
    pub agent: String,
    /// What the agent is told, by the names of its own page.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub parameters: BTreeMap<String, Value>,
    /// The nodes that it can turn off. Default: all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nodes: Vec<String>,
    /// What the agent calls a node, by the node's name. Default: the same.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub plugs: BTreeMap<String, String>,
    /// How often it is tried. Default: 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub attempts: Option<u32>,
    /// It waits so long before its first use, in ms: of two nodes that fence one another the one that it is for has the lead.
    #[serde(default, skip_serializing_if = "is_default")]
    pub delay_ms: u64,
    /// Its agent cannot tell whether a node has power. Default: it can, and is asked.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_blind: bool,
    /// It fences by taking away access to storage, so each node runs its `on` action before it starts resources.
    #[serde(default, skip_serializing_if = "is_default")]
    pub unfence: bool,
    /// How often the device is tested, in ms; 0: never. Default: 60000.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub monitor_interval_ms: Option<u64>,
}

/// `[[fence_level]]`: devices that have to turn a node off together, two power supplies for instance. Levels are tried in the
/// order of the file. Without one for a node each of its devices is a level.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FenceLevel {
    /// The node.
    pub node: String,
    /// The names of the devices.
    pub devices: Vec<String>,
}

/// Attempts with a device that says nothing about it.
const ATTEMPTS: u32 = 2;

impl FenceDevice {
    /// Whether it can turn this node off.
    pub fn is_for(&self, node: &str) -> bool {
        self.nodes.is_empty() || self.nodes.iter().any(|name| name == node)
    }

    /// What the agent calls this node.
    pub fn plug<'a>(&'a self, node: &'a str) -> &'a str {
        self.plugs.get(node).map_or(node, String::as_str)
    }

    fn device(&self) -> Device {
        Device {
            name: self.name.clone(),
            attempts: self.attempts.unwrap_or(ATTEMPTS).max(1),
            delay_ns: self.delay_ms.saturating_mul(1_000_000),
            tells_power: !self.is_blind,
        }
    }
}

/// Something that turns a node off and on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Device {
    /// As it is configured.
    pub name: String,
    /// How often it is tried, once at the least.
    pub attempts: u32,
    /// In front of its first use for a target, in ns.
    pub delay_ns: u64,
    /// It can tell whether the power is on, and is asked.
    pub tells_power: bool,
}

/// Devices of which all must succeed.
pub type Level = Vec<Device>;

impl Desired {
    /// Whether both would fence a node with the same devices, environment and timeout.
    pub fn fences_alike(&self, other: &Self) -> bool {
        self.fence_devices == other.fence_devices
            && self.fence_levels == other.fence_levels
            && self.agent_environment == other.agent_environment
            && self.cluster.stonith_timeout_ms == other.cluster.stonith_timeout_ms
    }

    /// How long the devices of a level and their agents wait before they act, in ms.
    pub fn level_delay_ms(&self, level: &[Device]) -> u64 {
        let devices =
            self.fence_devices.iter().filter(|device| level.iter().any(|it| it.name == device.name));
        devices.fold(0, |sum, device| {
            let agent_s = device.parameters.get("delay").and_then(|it| it.to_string().parse::<u32>().ok());
            sum.saturating_add(device.delay_ms).saturating_add(1000 * u64::from(agent_s.unwrap_or(0)))
        })
    }

    /// The same of a node's first level; none if it has no device.
    pub fn fence_delay_ms(&self, node: &str) -> Option<u64> {
        self.fence_levels(node).iter().find(|level| !level.is_empty()).map(|level| self.level_delay_ms(level))
    }

    /// The levels by which a node is fenced; none: it cannot be.
    pub fn fence_levels(&self, node: &str) -> Vec<Level> {
        let named = |name: &String| self.fence_devices.iter().find(|device| device.name == *name);
        let levels = self.fence_levels.iter().filter(|level| level.node == node);
        let levels: Vec<Level> = levels
            .map(|level| level.devices.iter().filter_map(named).map(FenceDevice::device).collect())
            .collect();
        if !levels.is_empty() {
            return levels;
        }
        self.fence_devices
            .iter()
            .filter(|device| device.is_for(node))
            .map(|device| vec![device.device()])
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_device_is_a_level_unless_somebody_says_otherwise() {
        let desired: Desired = toml::from_str(
            r#"
            [[fence_device]]
            name = "ipmi"
            agent = "fence_ipmilan"
            nodes = ["n1"]
            [[fence_device]]
            name = "left"
            agent = "fence_apc"
            [[fence_device]]
            name = "right"
            agent = "fence_apc"
            plugs = { n2 = "7" }
            [[fence_level]]
            node = "n2"
            devices = ["left", "right"]
            "#,
        )
        .expect("a desired state");
        assert!(desired.check(&["n1", "n2"]).is_empty(), "{:?}", desired.check(&["n1", "n2"]));
        let names = |node: &str| -> Vec<Vec<String>> {
            let levels = desired.fence_levels(node);
            levels.into_iter().map(|level| level.into_iter().map(|device| device.name).collect()).collect()
        };
        assert_eq!(names("n1"), [["ipmi"], ["left"], ["right"]]);
        assert_eq!(names("n2"), [["left", "right"]]);
        assert_eq!((desired.fence_devices[2].plug("n2"), desired.fence_devices[2].plug("n1")), ("7", "n1"));
    }
}
