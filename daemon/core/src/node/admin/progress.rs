//! Requests, and what becomes of them. A `u64` is a set of slots.

use ringbeat_cluster::state::Standing;

/// What an administrator asks of the controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminRequest {
    /// Stops all resources, so that the daemons can stop without a failover.
    StopCluster,
    /// Ends such a stop.
    StartCluster,
    /// Fails the step of a drill that is still testing its node.
    AbortDrill,
    /// Records the step of a drill with this id as failed after its end.
    FailDrill(u64),
    /// Restarts a resource, group or clone.
    RestartResource(String),
    /// Restarts the instance of a clone on the node with this name.
    RestartInstance(String, String),
    /// Moves a resource, group or clone to a node.
    Move {
        /// Its name.
        name: String,
        /// The name of the target.
        node: String,
        /// Only the promoted role moves.
        promoted: bool,
    },
    /// Probes a resource, group or clone again, or all, in one slot or all.
    Refresh(Option<String>, Option<u8>),
    /// Moves a resource to the node with this name and back; without one, empties the node for its fencing. The number is a digest of the
    /// configuration.
    Drill(Option<String>, String, u32),
    /// Has the node with this name fall silent for so many ms, and restores the placement.
    Silence(String, u32),
    /// Declares all absent nodes off, or goes on from the newest store that is left.
    Recover(RecoveryCause),
}

/// How a recovery was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryCause {
    /// `cluster recover`, by an administrator who has confirmed that these nodes are off.
    Command(u64),
    /// `pcs quorum unblock`.
    Unblock,
    /// `pcs quorum expected-votes`.
    ExpectedVotes,
}

/// For the history.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Requester {
    /// Who asks.
    pub author: String,
    /// Why.
    pub reason: String,
}

/// The kinds of operations.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names explain the variants")]
pub enum OperationName {
    StopCluster,
    StartCluster,
    RestartResource(String, Option<String>),
    Move(String, String),
    Refresh,
    Recover,
    RotateKey,
    RestartDaemon,
    ChangeNodes,
    Drill(Option<String>, String),
    Silence(String),
    Trial,
    Takeover,
}

impl From<&AdminRequest> for OperationName {
    fn from(request: &AdminRequest) -> Self {
        match request {
            AdminRequest::StopCluster => Self::StopCluster,
            AdminRequest::StartCluster => Self::StartCluster,
            AdminRequest::RestartResource(name) => Self::RestartResource(name.clone(), None),
            AdminRequest::RestartInstance(name, node) => {
                Self::RestartResource(name.clone(), Some(node.clone()))
            }
            AdminRequest::Move { name, node, .. } => Self::Move(name.clone(), node.clone()),
            AdminRequest::Refresh(..) => Self::Refresh,
            AdminRequest::Drill(name, node, _) => Self::Drill(name.clone(), node.clone()),
            AdminRequest::AbortDrill | AdminRequest::FailDrill(_) => Self::Drill(None, String::new()),
            AdminRequest::Silence(node, _) => Self::Silence(node.clone()),
            AdminRequest::Recover(_) => Self::Recover,
        }
    }
}

/// An operation at one moment.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AdminOperation {
    /// By which it can be asked for again. None if it has not begun, or if its state is in files.
    pub id: Option<u64>,
    /// What it is.
    pub name: OperationName,
    /// How far it is.
    pub progress: AdminProgress,
    /// It holds its resources stopped.
    pub holds: bool,
}

impl AdminOperation {
    pub(super) const fn waiting(name: OperationName, reason: WaitReason) -> Self {
        Self::new(None, name, AdminProgress::Waiting(reason))
    }

    pub(crate) const fn new(id: Option<u64>, name: OperationName, progress: AdminProgress) -> Self {
        Self { id, name, progress, holds: false }
    }
}

/// How far an operation is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AdminProgress {
    /// It is under way.
    Waiting(WaitReason),
    /// It is in force.
    Done,
    /// Nothing was changed.
    Refused(RefusalReason),
    /// It has begun, and has not reached its aim.
    Failed(FailureReason),
}

/// What an operation waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WaitReason {
    /// The probes of these resources, each on a node.
    Probe(Vec<(String, String)>),
    /// A majority has to store it.
    Store,
    /// The members have no quorum, or are still reporting.
    Quorum,
    /// These nodes may join in a moment.
    Join(u64),
    /// These resources have to stop, each on a node.
    Stop(Vec<(String, String)>),
    /// These resources have to start.
    Start(Vec<String>),
    /// Other actions, fencings or scripts have to end.
    Actions,
    /// The former nodes of a drill's resources are not ready for them yet.
    Return,
    /// This node has to fall silent, and be back.
    Silence(u64),
    /// A step that no daemon can take.
    Host(HostStep),
}

/// A step that needs ssh, systemd or a person's decision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HostStep {
    /// What to do.
    pub action: HostAction,
    /// Where.
    pub nodes: u64,
}

/// What is done on a host. None of it deletes data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HostAction {
    /// Shuts the daemon down.
    StopDaemon,
    /// Starts it.
    StartDaemon,
    /// Renames the node configuration of a removed node, so that it cannot start.
    Retire,
    /// Writes the new node configuration.
    WriteFile,
    /// Installs the key and the node configuration on a new node.
    Install,
    /// Has the daemon read the new node configuration.
    Reload,
    /// Moves the files of the state directory into a subdirectory.
    SetStateAside,
    /// `cluster recover`.
    Recover,
    /// Replaces the key file, and reloads.
    ReloadKey,
    /// `key add`.
    AddKey,
    /// `key use`.
    UseKey,
    /// `key drop`.
    DropKey,
    /// Asks for the fencing of a drill.
    Fence,
    /// `cluster takeover`.
    TakeOver,
    /// The same, or its way back.
    EndTakeover,
}

impl HostAction {
    pub(super) const fn on(self, nodes: u64) -> WaitReason {
        WaitReason::Host(HostStep { action: self, nodes })
    }
}

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RefusalReason {
    /// The membership is changing, or this node has no readable configuration.
    NotReady,
    /// No majority can store the operation.
    NoMajority,
    /// A member's release lacks the operation.
    OlderRelease,
    /// A witness knows no resources.
    Witness,
    /// Too many operations are under way.
    TooMany,
    /// No resource, group or clone has the name.
    NoSuchResource,
    /// It is no clone, or has no instance on the node.
    NoInstance,
    /// `enable_startup_probes` is off.
    NoProbes,
    /// This node is no member.
    Absent(u64),
    /// The configuration or a cluster stop keeps the resource stopped.
    Disabled,
    /// These resources would keep running, each on a node.
    Unmanaged(Vec<(String, String)>),
    /// A drill cannot move this resource, for this reason.
    NotMovable(String, String),
    /// A benchmark's silence would do harm, or show nothing, for this reason.
    UnsafeSilence(String),
    /// Another operation or an action is under way.
    Busy,
    /// With `no_quorum_policy = "suicide"` the last node would fence itself.
    SelfFencing,
    /// The store is in this state, which needs no recovery.
    NotNeeded(Standing),
    /// Lower expected votes would be a change of the node configuration.
    HasMajority,
    /// These absent nodes are heard.
    Heard(u64),
    /// These nodes are absent too, and were not confirmed off.
    Unconfirmed(u64),
    /// This node has never had the cluster configuration.
    NeverJoined,
    /// This step is needed instead.
    Instead(HostStep),
}

/// Why an operation has not reached its aim.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FailureReason {
    /// These resources may still run, each on a node.
    NotStopped(Vec<(String, String)>),
    /// The resource may run, and does not.
    NotStarted,
    /// The resource does not run on the target of its move.
    NotMoved,
    /// The node has failed the test of a drill.
    TestFailed,
    /// The silence of this node has not begun, or the node has not returned in time.
    NotSilenced(u64),
    /// It has passed, but resources are not back on their former nodes.
    NotRestored,
    /// The cluster was started again.
    Superseded,
    /// It was committed too late, or a node of an older release has joined.
    Cancelled,
    /// The absent nodes are declared off, and the members still have no quorum or cannot write.
    NotServing,
}
