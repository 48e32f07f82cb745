//! Every kind of event, with its typed fields.
//!
//! The subjects of an event (node, link, view, resource) and its times are in [`EventRecord`](crate::EventRecord). The table
//! below is also the source of docs/reference/events.md.

mod message;
mod script;
mod text;

use serde::{Deserialize, Serialize};

pub use self::message::Message;
pub use self::script::ScriptEvent;
use crate::PauseReport;

/// The log level of an event.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Severity {
    /// A change of state.
    Info,
    /// An administrator should act.
    Warning,
}

/// The description of one kind of event.
#[derive(Clone, Copy, Debug)]
pub struct EventKind {
    /// The value of `kind` in JSON.
    pub name: &'static str,
    /// Its log level.
    pub severity: Severity,
    /// What happened.
    pub meaning: &'static str,
    /// What to do; empty if nothing.
    pub advice: &'static str,
    /// The names of its fields in `details`.
    pub fields: &'static [&'static str],
}

/// Why a link counts as up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum LinkUpCause {
    /// The first heartbeat since the peer started.
    First,
    /// It was late, and answered before it counted as down; or one of the two nodes was paused.
    Recovered,
    /// It was down, and has been stable for the damping period.
    Damped,
}

/// What is behind a dispatched action, where the other events would not show it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ActionMotive {
    /// The resource's node shuts down.
    Shutdown,
    /// It is in standby.
    Standby,
    /// `target_role` or `stop_all_resources` stops the resource.
    Stopped,
    /// This location constraint moves it.
    Location(String),
    /// One does because this track or ping check fails.
    Check(String),
    /// Anything else.
    Other,
}

/// A change of the configuration by which the cluster begins or ends the silence of a benchmark.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum SilenceMark {
    /// This node is about to fall silent.
    Begin(String),
    /// It is back, or overdue.
    End,
}

macro_rules! events {
    ($($variant:ident $({ $($field:ident: $type:ty),+ })? = $name:literal, $severity:ident, $meaning:literal, $advice:literal;)+) => {
        /// What happened. In JSON it is an object with `kind` and the fields.
        #[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
        #[serde(tag = "kind")]
        #[expect(missing_docs, reason = "the description of each kind covers its fields")]
        pub enum Event {
            $(#[doc = $meaning] #[serde(rename = $name)] $variant $({ $($field: $type),+ })?,)+
            /// An event of another release, or a [`ScriptEvent`]: only `kind` and `text` of the record describe it.
            #[default]
            #[serde(other, rename = "unknown")]
            Unknown,
        }

        impl Event {
            /// All kinds, in the order of the reference.
            pub const KINDS: &[EventKind] = &[$(EventKind {
                name: $name,
                severity: Severity::$severity,
                meaning: $meaning,
                advice: $advice,
                fields: &[$($(stringify!($field)),+)?],
            }),+];

            /// The name of its kind.
            pub const fn kind(&self) -> &'static str {
                match self {
                    $(Self::$variant { .. } => $name,)+
                    Self::Unknown => "unknown",
                }
            }

            /// Its log level.
            pub const fn severity(&self) -> Severity {
                match self {
                    $(Self::$variant { .. } => Severity::$severity,)+
                    Self::Unknown => Severity::Info,
                }
            }
        }
    };
}

events! {
    DaemonStarted { version: String, graceful: bool } = "daemon_started", Info,
        "This node's daemon started, possibly as a graceful restart.", "";
    DaemonStopping = "daemon_stopping", Info,
        "This node's daemon began a clean shutdown.", "";
    Handover { ms: u32 } = "handover", Info,
        "A graceful restart of this node's daemon was announced.", "Restart the daemon within that time.";
    ConfigChanged { version: String, author: String, reason: String, silence: Option<SilenceMark> } = "config_changed", Info,
        "The cluster configuration changed.", "";
    Reloaded { version: u64, applied: Vec<String>, needs_restart: Vec<String> } = "reloaded", Info,
        "This node's daemon read its node configuration again.", "";
    ReloadFailed { reason: String } = "reload_failed", Warning,
        "The node configuration was refused. The daemon keeps the previous one.", "Fix the file, and run `ringbeat reload`.";
    Keys { used: String, accepted: Vec<String> } = "keys", Info,
        "This node uses or accepts different keys.", "";

    LinkLate = "link_late", Info,
        "One link to the peer missed its timeout; another link works.", "If it repeats, check that network for loss.";
    LinkDown = "link_down", Info,
        "The link missed a second timeout.", "Check the cable, the switch and both interfaces.";
    LinkUp { cause: LinkUpCause } = "link_up", Info,
        "The link to the peer is in use.", "";
    OwnLinkDown = "own_link_down", Info,
        "A link of this node has no carrier, is set down, or lacks its interface or address.", "Check this node's cable and interface.";
    OwnLinkUp = "own_link_up", Info,
        "That link works again.", "";
    LinkDatapath { reason: String } = "link_datapath", Warning,
        "XDP was attached again, or the link fell back to another datapath.", "If it repeats, check the driver and other XDP users.";
    Alone = "alone", Warning,
        "All links of this node are down, so it cannot judge its peers.", "Check this node's network.";
    NotAlone = "not_alone", Info,
        "A link works again after all were down.", "";

    PeerUp = "peer_up", Info,
        "The peer answers heartbeats.", "";
    PeerDown { missed: u32, links: u8 } = "peer_down", Warning,
        "The peer missed its heartbeats on all links.", "Check the host, then the networks that lead to it.";
    PeerGone = "peer_gone", Warning,
        "The peer's kernel reports that its daemon exited.", "Read the log on the peer, and start the daemon.";
    PeerStalled = "peer_stalled", Info,
        "The peer's kernel answers, but its daemon has not run for 100 ms.", "Check the peer for overload.";
    PeerFailed = "peer_failed", Warning,
        "The peer's daemon stalled for `daemon_stall_ms` and counts as failed.", "Check whether it is stopped or short of CPU or memory.";
    PeerRunning { was_failed: bool } = "peer_running", Info,
        "The peer's daemon runs again after a stall.", "";
    PeerLeaving = "peer_leaving", Info,
        "The peer announced a clean shutdown.", "";
    PeerLeft = "peer_left", Info,
        "The peer completed its clean shutdown.", "";
    PeerHandover = "peer_handover", Info,
        "The peer began a graceful restart.", "";
    PeerHandoverDone = "peer_handover_done", Info,
        "The peer completed its graceful restart.", "";
    PeerRestarted { previous: String } = "peer_restarted", Info,
        "The peer's daemon has a new incarnation.", "If the restart was not planned, read the peer's log.";
    NodePaused { ms: u32 } = "node_paused", Info,
        "With the profile `guest`: this node or its daemon did not run for 250 ms or more, as in a live migration.", "";
    FailoverWaits { wait_ms: u32, pause: Option<PauseReport> } = "failover_waits", Info,
        "The silent peer holds resources, and stays a member until the wait is over, because it may only be paused.", "";
    DuplicateSelf = "duplicate_self", Warning,
        "Another machine uses this node's id. This node leaves the cluster.", "Stop the wrong machine and restart the right one.";
    DuplicatePeer { superseded: String } = "duplicate_peer", Warning,
        "Two machines use one node's id.", "Look for a cloned disk or image.";
    IncarnationRolledBack { previous: String } = "incarnation_rolled_back", Warning,
        "The peer's incarnation counter went backwards. The peer is accepted.", "Check whether its disk was restored.";
    ConfigDiffers { version: u64, digest: u32 } = "config_differs", Info,
        "The peer's node configuration differs in version, nodes, votes, lease or addresses.", "Copy the same ringbeat.toml to all nodes.";

    Announce { grant_wait_us: u64 } = "announce", Info,
        "This node proposed a membership. Leases wait until the earlier ones have expired.", "";
    Install { members: Vec<String>, joined: Vec<String>, left: Vec<String> } = "install", Info,
        "All members agreed on the membership.", "";
    RingFormed = "ring_formed", Info,
        "The ring is operational in the new membership.", "";
    RingLost = "ring_lost", Info,
        "The token was lost or a member restarted; the ring forms again.", "If it repeats, check the firewall and `cipher`.";
    RingUnreachable { ports: Vec<u16> } = "ring_unreachable", Warning,
        "The peer answers heartbeats but not on the ring's port. A majority excludes it.", "Open the port, and check that `cipher` is the same on all nodes.";
    RingReachable = "ring_reachable", Info,
        "The peer answers on the ring's port again.", "";
    QuorumGained { rule: String, votes: u32, expected: u32, needed: u32, needs_fencing: bool } = "quorum_gained", Info,
        "The membership has quorum.", "";
    QuorumLost { rule: String, votes: u32, expected: u32, needed: u32 } = "quorum_lost", Info,
        "The membership has no quorum.", "Run `ringbeat quorum` to see which votes are missing.";
    QuorumJoint { from: u64, to: u64 } = "quorum_joint", Info,
        "A change of nodes, votes, lease length or addresses began. Quorum needs a majority of both configurations.", "";
    QuorumChanged { from: u64, to: u64 } = "quorum_changed", Info,
        "The change of the node configuration is complete.", "";
    SoleSurvivor { warning: String } = "sole_survivor", Warning,
        "The cluster runs on one node's vote.", "Bring the absent nodes back.";
    LeaseGained = "lease_gained", Info,
        "A majority granted this node its lease.", "";
    LeaseLost = "lease_lost", Info,
        "The lease expired. This node's floating IPs and lease-protected services are silenced.", "Run `ringbeat peers` to see whether this node is cut off.";

    GateOpened = "gate_opened", Info,
        "Packets of an `[[address]]` pass on this node.", "";
    GateClosed { first_pass_ns: u64, last_pass_ns: u64 } = "gate_closed", Info,
        "Packets of an `[[address]]` no longer pass on this node.", "";
    AddressAdded { was_removed: bool } = "address_added", Info,
        "A floating IP was added to its interface, possibly after another program removed it.", "";
    AddressRemoved = "address_removed", Info,
        "A floating IP was removed from its interface.", "";
    AddressFailed { reason: String } = "address_failed", Warning,
        "A floating IP cannot be added, or is removed repeatedly by another program.", "Check the interface and the network manager.";
    AddressStuck { reason: String } = "address_stuck", Warning,
        "A floating IP cannot be removed. Its gate stays closed.", "Remove it with `ip address del`.";
    AddressConflict { mac: String } = "address_conflict", Warning,
        "Another host answers for a floating IP.", "Find the host with that MAC address.";
    ClientNetworkLost { interface: String } = "client_network_lost", Warning,
        "A node is cut off from the network of floating IPs, which other nodes reach.", "Check that node's switch port and its VLAN.";
    ClientNetworkRestored { interface: String } = "client_network_restored", Info,
        "A node that was cut off reaches the network of floating IPs again.", "";

    Ordered { action: String, target: Option<String>, reason: String, motive: Option<ActionMotive> } = "ordered", Info,
        "The coordinator dispatched an action to a node.", "";
    ResourceStarted { from: Option<String> } = "resource_started", Info,
        "A resource started, possibly after running on another node.", "";
    ResourceStopped = "resource_stopped", Info,
        "A resource stopped.", "";
    Done { action: String } = "done", Info,
        "Another action succeeded, such as `promote`.", "";
    ResourceFailed { action: Option<String>, reason: String, exit_code: Option<i32> } = "resource_failed", Warning,
        "An action or a monitor failed. Only the resource's own node records the exit code.", "Fix the cause, then run `resource cleanup`.";
    ResourceNowhere { reason: String } = "resource_nowhere", Warning,
        "No node can run a resource. Only the coordinator records this.", "Run `explain` for the resource.";
    ServiceDied { exit: String, restart_in_ms: Option<u64> } = "service_died", Warning,
        "The process of a service on this node ended.", "Read the service's output in the log.";
    ServiceRestarted { pid: i32 } = "service_restarted", Info,
        "A service was restarted on this node.", "";
    ServiceKilled = "service_killed", Warning,
        "A service or unit did not end in time at its stop, and was killed.", "Check its data, and raise the timeout of its stop.";

    Fenced = "fenced", Info,
        "A node was fenced.", "Find out why it was lost before you start it.";
    FencingFailed { reason: String } = "fencing_failed", Warning,
        "A node could not be fenced. Resources that need fencing wait.", "Repair the device, or power the node off and use `fence --confirm`.";
    FenceDeviceFailed { tested_from: String, error: String } = "fence_device_failed", Warning,
        "A fence device failed its test.", "Check the device's address and credentials.";
    FenceDeviceRecovered { tested_from: String } = "fence_device_recovered", Info,
        "A fence device passed its test again.", "";
    WatchdogArmed { device: String, timeout_s: u64 } = "watchdog_armed", Info,
        "This node's watchdog was armed.", "";
    WatchdogDisarmed = "watchdog_disarmed", Info,
        "This node's watchdog was disarmed.", "";
    FaultBegan { fault: String, problem: String } = "fault_began", Warning,
        "This node has a fault that `mon` shows on all nodes.", "`ringbeat doctor` has the fix.";
    FaultEnded { fault: String, problem: String } = "fault_ended", Info,
        "That fault has ended.", "";
}
