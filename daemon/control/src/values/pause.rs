//! The pauses of virtual machines, and the wait that follows from them.

use serde::{Deserialize, Serialize};

/// How long a failover waits for a silent holder, with the profile `guest`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseWaitReport {
    /// From the holder's last heartbeat. 0 if only the timeout applies.
    pub wait_ms: u32,
    /// The longest pause of the last 30 days.
    pub pause: Option<PauseReport>,
    /// That pause has set the wait. Otherwise any wait is the least one for this node's hypervisor.
    pub is_set_by_pause: bool,
    /// What the profile adds to `grace_period_ms`.
    pub extra_grace_ms: u64,
}

/// One pause of one node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PauseReport {
    /// The node.
    pub node: String,
    /// Its length.
    pub ms: u32,
    /// When it ended, in seconds since 1970.
    pub time_s: u64,
}
