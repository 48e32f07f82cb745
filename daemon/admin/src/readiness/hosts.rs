//! The facts that only one node can observe. Its health report carries them to all members.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

/// The faults of one node's disks, networks and resources.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct HostFaults {
    /// Those that the main loop sees.
    pub network: NetworkFaults,
    /// Why the state directory cannot be written, other than for lack of space.
    pub disk_error: Option<String>,
    /// Those of its resources that no fail count shows.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub resources: Vec<ResourceFault>,
}

/// A fault of a resource that is no failure of an action.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ResourceFault {
    /// The resource, or its instance.
    pub resource: String,
    /// What is wrong.
    pub kind: ResourceFaultKind,
}

/// The kinds of a [`ResourceFault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ResourceFaultKind {
    /// It was restarted in place twice or more in the last ten minutes.
    RepeatedDeaths,
    /// Its stop has needed SIGKILL in the last ten minutes.
    KilledAtStop,
    /// Its agent has reported it as running after its own stop.
    RunsAfterStop,
    /// Of a later release.
    #[serde(other)]
    Unknown,
}

impl HostFaults {
    /// Whether the node has none.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// The faults of one node's links and floating IPs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct NetworkFaults {
    /// The links on which it cannot send.
    pub down: BTreeSet<u8>,
    /// Links, each with a member that is not heard on it.
    pub silent: BTreeSet<(u8, String)>,
    /// Links, each with a node to which it keeps failing. The node's own name stands for its carrier.
    pub flapping: BTreeSet<(u8, String)>,
    /// Links, each with a member that is heard on it and does not answer on the ring's port.
    pub ring_blocked: BTreeSet<(u8, String)>,
    /// The members that answer on the ring's port of no link.
    pub ring_unreachable: BTreeSet<String>,
    /// Address conflicts and missing gates.
    pub warnings: Vec<String>,
}
