//! The inputs and outputs of the failover thread.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringbeat_agents::listeners::ServicePorts;
use ringbeat_agents::{Order, Report};
use ringbeat_cluster::state::{Change, Entry, StoreCondition};
use ringbeat_control::{Event, MeasureRequest};
use ringbeat_core::failover::inspection::{Finding, MemberQuery, Question, StartTest};
use ringbeat_core::failover::{Act, Ended, Key, StoredReport, Told, Version};
use ringbeat_core::node::admin::ReloadOrder;
use ringbeat_core::node::admin::takeover::{EngineState, LocalStep};
use ringbeat_core::node::controller::{AttributeRefusal, CheckResult, ClaimResult, ClaimRun};
use ringbeat_core::node::messages::{ToController, ToReplication, ToSupervisor};
use ringbeat_core::node::restart::RunningState;
use ringbeat_policy::desired::{Desired, MigrationPhase, NotifyScript, NotifyState, Track};

use super::EngineOrder;
use crate::health::Obstacles;
use crate::scripts::ScriptNotice;
use crate::trial::Observation;

/// What has happened.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum NodeInput {
    /// A round begins.
    Round { store: StoreCondition, wall_ns: u64 },
    /// A message of the supervisor or of replication.
    Message(ToController),
    /// A report of the agents' thread.
    Agent(Report),
    /// A result of [`NodeOutput::StartTrack`].
    Tracked { id: u64, name: String, result: CheckResult },
    /// The result of [`NodeOutput::Claim`].
    Claimed { id: u64, result: ClaimResult },
    /// The result of [`NodeOutput::Script`]. `script` names it in the event.
    ScriptEnded { resource: String, script: String, result: Result<(), String> },
    /// The result of [`NodeOutput::Signal`].
    Signalled { id: u64, result: Result<(), String> },
    /// The answer to [`NodeOutput::Propose`].
    ProposalEnded { from: Version, result: Result<(), String> },
    /// A repeated check of this machine has a new result.
    Obstacles(Obstacles),
    /// During a trial, the other engine's resources have changed.
    Observed(Observation),
    /// The former engine on this node has changed. The phase and the error are left out.
    Engine(EngineState),
    /// The result of [`NodeOutput::EngineStep`]. It follows the observation of its effect.
    EngineStepEnded { step: LocalStep, result: Result<(), String> },
    /// The text of [`NodeOutput::Validate`] could be read. Its agents are asked while the thread checks its files.
    Validate { question: Question, wanted: Box<Desired> },
    /// Those files have been checked.
    FilesChecked { question: Question, findings: Vec<Finding> },
    /// This node's whole answer to a member's question.
    Answer { question: Question, findings: Vec<Finding> },
    /// A graceful restart is asked for.
    Drain,
    /// The round ends, after all waiting inputs.
    Tick,
}

/// What the thread is to do. [`Output`](ringbeat_core::node::controller::Output) explains the variants without a comment.
#[derive(Clone, Debug)]
#[expect(missing_docs, reason = "the controller's outputs explain the rest")]
pub enum NodeOutput {
    /// Runs an action on a resource.
    Run {
        act: Act,
        order: Box<Order>,
    },
    /// Runs any other job of the agents' thread.
    Job(Box<Order>),
    /// Cancels a job.
    Cancel(u64),
    AttributeAnswer {
        id: u64,
        result: Result<(), AttributeRefusal>,
    },
    /// Sends a service its reload signal.
    Signal(ReloadOrder),
    /// The status that agents can query may have changed.
    StatusChanged,
    Ended {
        act: Act,
        ended: Ended,
    },
    Forget(Key),
    Script {
        state: NotifyState,
        script: NotifyScript,
    },
    /// Repeats a tracked check, until it is stopped.
    StartTrack {
        id: u64,
        track: Track,
    },
    StopTrack(u64),
    Claim(ClaimRun),
    CancelClaim(u64),
    /// Proposes a change of the notes, made `from` this version.
    Propose {
        from: Version,
        change: Change,
    },
    WithdrawProposal,
    /// Proposes `base` with this phase. It needs no answer, because it is repeated until a commit follows.
    EndMigration {
        base: Arc<Entry>,
        phase: Option<MigrationPhase>,
    },
    /// Takes a host step of an unfinished takeover.
    EngineStep(EngineOrder),
    /// More of the configuration is in force than its phase says.
    InForce(Arc<Desired>),
    /// The ports that the readiness checks are to find free.
    Ports(ServicePorts),
    Absent(StoredReport),
    Save(RunningState),
    Unconfirmed(Arc<Desired>),
    /// A member asks something that only this machine knows.
    Query {
        question: Question,
        query: MemberQuery,
    },
    /// A member asks whether this node could run a configuration.
    Validate {
        question: Question,
        text: String,
    },
    /// A member asks for measurements.
    Measure {
        question: Question,
        request: MeasureRequest,
    },
    /// A drill asks whether resources could start here.
    StartTest {
        question: Question,
        test: StartTest,
    },
    /// The members' answers to this node's question, by slot. None for a member that has not answered.
    Answers {
        number: u64,
        findings: BTreeMap<u8, Option<Vec<Finding>>>,
    },
    /// An event of failover, with the exit code of a failure on this node.
    Told {
        told: Told,
        exit_code: Option<i32>,
    },
    /// Another event of a resource or fence device.
    Event {
        event: Event,
        resource: String,
        stamp_ns: u64,
    },
    /// A fault of this node has begun or ended.
    Fault(Event),
    /// An event of a script or a trial.
    Notice(ScriptNotice),
    Draining(Option<u64>),
    Released,
    SelfFence(String),
    Supervisor(ToSupervisor),
    Replication(ToReplication),
}
