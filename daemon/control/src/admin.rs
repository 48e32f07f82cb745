//! The request `admin`: administrative operations, and questions to all members.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::{ErrorReply, MeasureRequest, REQUEST_BYTES_MAX, code};

/// What `admin` asks for. On the socket it is `{"request": "admin", "action": NAME, ...}`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "action", rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum AdminAction {
    /// Begins an operation; answered at once by an [`OperationReport`]. `author` and `reason` go into the history.
    Begin {
        operation: Operation,
        author: String,
        #[serde(default)]
        reason: String,
    },
    /// Changes nothing; the report says `refused`, or `done` if the operation could begin.
    Check { operation: Operation },
    /// Answered by the report of the operation with this id, or by `out_of_range`.
    Progress { id: u64 },
    /// Each member checks itself; answered by an [`InspectionReport`](crate::InspectionReport), as the two below.
    CheckNodes {},
    /// Each member searches its event log for the last `count` changes of a node, or else of resources.
    History {
        node: Option<String>,
        #[serde(default)]
        resources: Vec<String>,
        count: u64,
        until_ms: Option<u64>,
    },
    /// Running resources read their own files again, on one node or all. Services get `signal`.
    ReloadResources { resources: Vec<String>, node: Option<String>, signal: Option<String> },
    /// The survivor of a pair fences its peer with the devices of a cluster configuration that it cannot store before that. Without one,
    /// it uses the stored devices again. Answered by a report that says `done`, or by `wrong_state`.
    TryFenceDevices { configuration: Option<String> },
    /// The members' meters answer; see [`MemberAnswers`].
    Measure { question: MeasureRequest },
    /// Each member says how far a takeover is, in [`MemberAnswers`]. `tester` tests the fence devices, once for each `id`.
    QueryTakeover { tester: Option<String>, id: u64 },
    /// Each member checks whether its `resources` could start, once for each `id`; answered by an
    /// [`InspectionReport`](crate::InspectionReport). An obstacle is an error, and a member that needs more time gives a warning.
    TestStarts { id: u64, resources: BTreeMap<String, Vec<String>> },
}

/// What the members have answered.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberAnswers<T> {
    /// By node. One that is not concerned has none.
    pub answers: BTreeMap<String, T>,
    /// The members that have not answered in time.
    pub silent: Vec<String>,
}

#[derive(Serialize, Deserialize)]
#[serde(tag = "request", rename_all = "snake_case")]
pub(crate) enum AdminLine<T> {
    Admin(T),
}

impl AdminAction {
    /// Reads a line; none if that is another request.
    pub fn parse(line: &[u8]) -> Option<Result<Self, ErrorReply>> {
        #[derive(Deserialize)]
        struct Head {
            request: String,
        }
        let is_admin =
            line.len() <= REQUEST_BYTES_MAX && serde_json::from_slice::<Head>(line).ok()?.request == "admin";
        is_admin.then(|| match serde_json::from_slice(line) {
            Ok(AdminLine::Admin(action)) => Ok(action),
            Err(error) => Err(ErrorReply::new(code::BAD_REQUEST, error.to_string())),
        })
    }
}

/// An operation that a client can begin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case", deny_unknown_fields)]
#[non_exhaustive]
pub enum Operation {
    /// Stops all resources, and then waits for the daemons to be stopped.
    StopCluster,
    /// Ends such a stop.
    StartCluster,
    /// Restarts a resource, group or clone.
    RestartResource {
        /// Its name.
        name: String,
    },
    /// Restarts one instance of a clone.
    RestartInstance {
        /// The clone.
        name: String,
        /// The instance's node.
        node: String,
    },
    /// Moves a resource, group or clone to a node, and leaves no constraint.
    Move {
        /// Its name.
        name: String,
        /// The target.
        node: String,
        /// Only the promoted role moves.
        promoted: bool,
    },
    /// Probes resources again, and clears their failures.
    Refresh {
        /// A resource, group or clone; none for all.
        name: Option<String>,
        /// None for all members.
        node: Option<String>,
    },
    /// One step of a drill.
    Drill {
        /// The resource, group or promotable clone that moves to the node and back. Without one the node is emptied, and the client then
        /// fences it with the reason `drill ID`.
        resource: Option<String>,
        /// The node that is tested.
        node: String,
    },
    /// Fails the step of a drill that is still testing its node, so that the resources return.
    AbortDrill,
    /// Records a step of a drill as failed after its end, because the command has found that it did not serve.
    FailDrill {
        /// The step's operation.
        id: u64,
    },
    /// One real failure of a benchmark: the node's kernel falls silent, and the placement is restored afterwards.
    Silence {
        /// The node.
        node: String,
        /// The length of the silence: two timeouts at least, and 30 s at most.
        ms: u32,
    },
    /// Lets the members go on without a majority of nodes or stores.
    Recover {
        /// The nodes that are known to be off. No other node may be absent.
        off: Vec<String>,
    },
}

/// An operation at one moment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct OperationReport {
    /// For [`AdminAction::Progress`]; none if no client has begun it.
    pub id: Option<u64>,
    /// What it is.
    pub kind: OperationKind,
    /// The resource of a restart or a drill.
    pub resource: Option<String>,
    /// The node of a drill, or of the only instance that is restarted.
    pub instance_node: Option<String>,
    /// How far it is.
    pub state: OperationState,
    /// What it waits for, or why it was refused or has failed.
    pub cause: Option<OperationCause>,
    /// The nodes that the cause is about.
    pub nodes: Vec<String>,
    /// It holds its resource stopped, or all if it names none.
    pub holds_resources: bool,
    /// The cause in words.
    pub text: String,
    /// What an administrator has to do.
    pub next_step: Option<String>,
}

impl OperationReport {
    /// All of it on one line.
    pub fn line(&self) -> String {
        let name = match self.kind {
            OperationKind::StopCluster => "cluster stop",
            OperationKind::StartCluster => "cluster start",
            OperationKind::RestartResource => "restart of ",
            OperationKind::Move => "move of ",
            OperationKind::Refresh => "refresh",
            OperationKind::Recover => "recovery",
            OperationKind::RotateKey => "key rotation",
            OperationKind::RestartDaemon => "graceful restart",
            OperationKind::ChangeNodes => "change of the node configuration",
            OperationKind::Drill if self.resource.is_some() => "drill of ",
            OperationKind::Drill => "fencing drill",
            OperationKind::Trial => "trial",
            OperationKind::Takeover => "takeover",
            OperationKind::Benchmark => "benchmark",
            OperationKind::Unknown => "operation",
        };
        let step = self.next_step.as_ref().map(|it| format!("; {it}")).unwrap_or_default();
        format!("{name}{}: {}{step}", self.resource.as_deref().unwrap_or_default(), self.text)
    }
}

/// The kinds of operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
#[expect(missing_docs, reason = "the names explain the variants")]
pub enum OperationKind {
    StopCluster,
    StartCluster,
    RestartResource,
    Refresh,
    Recover,
    RotateKey,
    RestartDaemon,
    ChangeNodes,
    Drill,
    Trial,
    Takeover,
    Benchmark,
    Move,
    /// Of a later release.
    #[default]
    #[serde(other)]
    Unknown,
}

/// How far an operation is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum OperationState {
    /// It is in force.
    Done,
    /// Nothing was changed.
    Refused,
    /// It has begun, and has not reached its aim.
    Failed,
    /// It is under way.
    #[default]
    #[serde(other)]
    Waiting,
}

/// What an operation waits for, or why it was refused or has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum OperationCause {
    /// No majority has stored it.
    Store,
    /// There is no quorum.
    Quorum,
    /// Nodes are absent.
    AbsentNodes,
    /// Resources have not stopped.
    NotStopped,
    /// Resources have not started.
    NotStarted,
    /// Resources are not back on their former nodes.
    NotRestored,
    /// A node has to be fenced.
    Fencing,
    /// Other actions have to end.
    Actions,
    /// Daemons have to be stopped.
    StopDaemons,
    /// Daemons have to be started.
    StartDaemons,
    /// Another step on a host is needed.
    HostStep,
    /// The request can be repeated in a moment.
    NotReady,
    /// A member's release lacks the operation.
    OlderRelease,
    /// Another node has to be asked.
    WrongNode,
    /// The cluster configuration rules it out.
    Configuration,
    /// There is nothing to recover from.
    NotNeeded,
    /// An absent node is heard.
    Heard,
    /// Another operation has ended it.
    Superseded,
    /// It was stored too late, or a node of an older release has joined.
    Cancelled,
    /// Of a later release.
    #[serde(other)]
    Unknown,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_line_is_read_whole_or_refused() {
        let parse =
            |rest: &str| AdminAction::parse(format!(r#"{{"request":"admin",{rest}}}"#).as_bytes()).unwrap();
        let operation = Operation::RestartResource { name: "db".into() };
        assert_eq!(
            parse(r#""action":"check","operation":{"restart_resource":{"name":"db"}}"#),
            Ok(AdminAction::Check { operation })
        );
        assert!(
            parse(r#""action":"check","operation":{"restart_resource":{"name":"db","node":"n1"}}"#).is_err()
        );
        assert!(parse(r#""action":"check_nodes","all":true"#).is_err());
        assert_eq!(AdminAction::parse(br#"{"request":"status"}"#), None);
    }
}
