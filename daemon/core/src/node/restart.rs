//! Everything that one daemon hands to the next, beside the kernel's maps and the state directory.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringbeat_cluster::state::Place;
use ringbeat_policy::desired::{Desired, NotifyState, Resource};
use serde::{Deserialize, Serialize};

use super::admin::SavedOperations;
use super::controller::{InheritedAddress, SavedController, UnmanagedAddress};
use crate::failover::{Key, SavedState, StoredAbsence, Version};

/// What a new daemon finds on its node. The controller needs it before the first view: a node that hears that nothing runs here
/// may start it elsewhere.
#[derive(Debug)]
pub struct Inheritance {
    /// What the state directory says of absent nodes.
    pub absent: StoredAbsence,
    /// The newest configuration on disk, which need not be committed.
    pub stored: Option<LoadedConfiguration>,
    /// The resources that the previous daemon left running.
    pub resources: Vec<LeftResource>,
    /// The same for addresses.
    pub addresses: Vec<InheritedAddress>,
    /// The configurations on disk, newest first, in which those addresses have their names.
    pub history: Vec<Desired>,
    /// What the previous daemon has saved.
    pub saved: RestartState,
}

/// A cluster configuration, as far as this build can read it.
#[derive(Clone, Debug)]
pub struct LoadedConfiguration {
    /// Its version.
    pub version: Version,
    /// With its notes.
    pub desired: Arc<Desired>,
    /// Only a part could be read, so the node keeps to the configuration before.
    pub is_partial: bool,
    /// If it is partial, and the daemon has had none yet: the newest readable one on disk.
    pub fallback: Option<(Version, Arc<Desired>)>,
}

impl LoadedConfiguration {
    /// One that could be read.
    pub const fn whole(version: Version, desired: Arc<Desired>) -> Self {
        Self { version, desired, is_partial: false, fallback: None }
    }
}

/// A resource that the previous daemon left running.
#[derive(Debug)]
pub struct LeftResource {
    /// The instance.
    pub key: Key,
    /// It is behind the gate of services.
    pub is_gated: bool,
    /// What it was started with.
    pub definition: Option<Arc<Resource>>,
    /// Its start was not seen to end.
    pub is_unfinished: bool,
}

/// What the next daemon on this machine cannot find out by itself. A reboot ends all of it.
#[derive(Clone, Debug, Default)]
pub struct RestartState {
    /// Counts after a crash or a clean shutdown too.
    pub running: RunningState,
    /// Counts in a graceful restart, also if the daemon is killed after announcing it.
    pub checks: CheckState,
    /// Counts only if the daemon has exited for a graceful restart, because it is outdated by any later input.
    pub failover: Option<SavedState>,
    /// Counts like `failover`.
    pub controller: SavedController,
    /// Counts like `failover`: with availability first, this node may go on without its peer.
    pub may_presume: bool,
    /// Counts like `failover`: a resource that runs on only one node runs here.
    pub is_holder: bool,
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
    /// Its part in administrative operations; none from a release without them.
    #[serde(default)]
    pub operations: Option<SavedOperations>,
}

/// The next daemon needs a moment to find this out again, and its first plan must not depend on that.
#[derive(Clone, Debug, Default)]
pub struct CheckState {
    /// The attributes of ping checks, tracks and node health.
    pub attributes: BTreeMap<String, String>,
    /// The state that all notify scripts of each resource have seen.
    pub notified: BTreeMap<String, NotifyState>,
}
