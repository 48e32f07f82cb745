//! One run of a fence agent: its action, options and queue.

use std::collections::BTreeMap;

use ringbeat_policy::desired::{Desired, FenceDevice};
use serde::{Deserialize, Serialize};

/// What a fence agent is asked to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DeviceAction {
    /// `off`.
    Off,
    /// `reboot`, for an agent that cannot power off.
    Reboot,
    /// `status`.
    Status,
    /// `on`.
    On,
    /// `on` after a fencing.
    OnAgain,
}

/// What a run of a fence agent is for, and its number among those.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum DeviceJob {
    /// A fencing, or the power-on after it.
    Fencing(u64),
    /// An administrator's request to power a node on.
    PowerOn(u64),
    /// The power-on after a fencing by the previous daemon.
    Inherited(u64),
    /// This node's access to its storage.
    Unfencing(u64),
    /// Whether a lost node has power, during its grace period.
    PowerQuery(u64),
}

/// One run of a fence agent.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct DeviceOrder {
    /// The answer carries it.
    pub id: DeviceJob,
    /// The device's name.
    pub device: String,
    /// The first device that is the same switch. Their agents run one at a time, because many switches allow one session.
    pub queue: String,
    /// Its agent.
    pub agent: String,
    /// What it is to do.
    pub action: DeviceAction,
    /// The target's slot.
    pub target: u8,
    /// The agent's options.
    pub parameters: BTreeMap<String, String>,
    /// Of the configuration that has the device, which a sole survivor has yet to commit.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub environment: BTreeMap<String, String>,
    /// Its timeout.
    pub timeout_ms: u64,
}

impl DeviceOrder {
    pub(super) fn new(
        id: DeviceJob,
        action: DeviceAction,
        desired: &Desired,
        device: &str,
        target: (u8, &str),
    ) -> Option<Self> {
        let device = desired.fence_devices.iter().find(|found| found.name == device)?;
        let (parameters, timeout_ms) = (parameters_for(device, target.1), desired.cluster.stonith_timeout_ms);
        Some(Self {
            id,
            device: device.name.clone(),
            queue: switch_of(desired, device).to_owned(),
            agent: device.agent.clone(),
            environment: desired.agent_variables(),
            action,
            target: target.0,
            parameters,
            timeout_ms,
        })
    }
}

/// The name of the first device that is the same switch.
pub fn switch_of<'a>(desired: &'a Desired, device: &'a FenceDevice) -> &'a str {
    &desired.fence_devices.iter().find(|other| is_same_switch(other, device)).unwrap_or(device).name
}

/// They have parameters, and differ only in their outlets.
fn is_same_switch(one: &FenceDevice, other: &FenceDevice) -> bool {
    let [own, others] = [one, other].map(|it| {
        it.parameters
            .iter()
            .filter(|(name, _)| !["plug", "port", "nodename", "delay"].contains(&name.as_str()))
    });
    one.agent == other.agent
        && !one.parameters.contains_key("port_as_ip")
        && own.clone().next().is_some()
        && own.eq(others)
}

/// The options of a device's agent for an action on a node.
pub fn parameters_for(device: &FenceDevice, node: &str) -> BTreeMap<String, String> {
    let mut parameters: BTreeMap<String, String> =
        device.parameters.iter().map(|(name, value)| (name.clone(), value.to_string())).collect();
    // Older agents read `port`. To Debian's they are one option, and the last one wins.
    let names = ["plug", "port"];
    let given = names.iter().find_map(|name| parameters.get(*name)).cloned();
    // The node's own plug takes precedence. Otherwise the wrong outlet would be off, and confirm that.
    let plug =
        given.filter(|_| !device.plugs.contains_key(node)).unwrap_or_else(|| device.plug(node).to_owned());
    for name in names {
        parameters.insert(name.to_owned(), plug.clone());
    }
    parameters.entry("nodename".to_owned()).or_insert_with(|| node.to_owned());
    parameters
}
