//! Administrative operations. Each is a pure machine with typed progress; the command only asks, waits and does host steps.
//!
//! | file | operations | state | runs in |
//! |---|---|---|---|
//! | `cluster` | stop and start of the cluster, restart of a resource | the configuration's notes | the controller |
//! | `drill` | the steps of a drill | the configuration's notes | the controller |
//! | `silence` | the real failures of a benchmark | the configuration's notes, and signals | the controller |
//! | `migration` | trial, takeover and the way back | the table `[migration]`, and `former-*` | the command, and the failover thread |
//! | `recovery` | recovery | the store | the controller |
//! | `refresh` | new probes of resources | the members' records | the controller |
//! | `resource_reload` | reload of a resource | none | the controller |
//! | `keys` | key rotation | the key files | the main loop |
//! | `daemon_restart` | graceful restart | none | the main loop |
//! | `node_change` | adding and removing nodes | the node configurations, and `electorate` | the main loop |
//!
//! These types are internal and may grow. `ringbeat-failover-node` converts them for the control socket.

mod cluster;
mod daemon_restart;
mod drill;
mod identity;
mod journal;
mod keys;
mod node_change;
mod phases;
mod placement;
mod precedence;
mod progress;
mod recovery;
mod refresh;
mod resource_reload;
mod silence;
pub mod takeover;
mod uncommitted;

pub use self::cluster::{AdminMachine, SavedOperations};
pub(crate) use self::cluster::{ClusterFacts, FirstStep};
pub use self::daemon_restart::{DaemonRestart, RestartConditions, RestartObstacle, RestartStep};
pub use self::drill::{drill_fencing_reason, drill_restarts, plan_drill};
pub use self::identity::IdentityChange;
pub use self::keys::KeyChange;
pub use self::node_change::{
    LeaverError, NodeChange, change_progress, check_leaver, first_version, version_to_adopt,
};
pub use self::placement::{plan_restart, rehearse};
pub use self::progress::{
    AdminOperation, AdminProgress, AdminRequest, FailureReason, HostAction, HostStep, OperationName,
    RecoveryCause, RefusalReason, Requester, WaitReason,
};
pub(crate) use self::recovery::RecoveryPlan;
pub(crate) use self::resource_reload::ResourceReloads;
pub use self::resource_reload::{ReloadError, ReloadOrder, ReloadResults};
pub use self::silence::{SILENCE_MAX_MS, plan_silence, silence_protection_ms};
pub(crate) use self::takeover::withheld;
