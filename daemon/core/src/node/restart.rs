//! Everything that one daemon hands to the next, beside the kernel's maps and the state directory.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::controller::UnmanagedAddress;
use crate::failover::SavedState;
use crate::policy::desired::NotifyState;
use crate::state::Place;

/// What the next daemon on this machine cannot find out by itself. A reboot ends all of it.
#[derive(Clone, Debug, Default)]
pub struct RestartState {
    /// Counts after a crash or a clean shutdown too.
    pub running: RunningState,
    /// Counts in a graceful restart, also if the daemon is killed after announcing it.
    pub checks: CheckState,
    /// Counts only if the daemon has exited for a graceful restart, because it is outdated by any later input.
    pub failover: Option<SavedState>,
    /// Counts like `failover`: with availability first, this node may go on without its peer.
    pub may_presume: bool,
    /// Counts like `failover`: the version of the last committed configuration.
    pub committed: Option<Place>,
}

/// What describes the resources that a daemon may leave behind. It is saved whenever it changes.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct RunningState {
    /// The attributes that agents have set, such as promotion scores.
    pub attributes: BTreeMap<String, String>,
    /// The addresses that no other node would take over.
    pub addresses: Vec<UnmanagedAddress>,
    /// A daemon of this boot has had a committed configuration, and none has begun to shut down or fenced itself since.
    #[serde(default)]
    pub is_active: bool,
}

/// The next daemon needs a moment to find this out again, and its first plan must not depend on that.
#[derive(Clone, Debug, Default)]
pub struct CheckState {
    /// The attributes of ping checks, tracks and node health.
    pub attributes: BTreeMap<String, String>,
    /// The state that all notify scripts of each resource have seen.
    pub notified: BTreeMap<String, NotifyState>,
}
