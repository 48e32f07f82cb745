//! What the daemon's threads send one another: the messages of `ringbeat_core::node`, and those about I/O and requests.

use std::io;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};

use ringbeat_cluster::state::{Change, Entry, History, Outcome, ProposeError, StoreCondition};
use ringbeat_common::limits::NODES_MAX;
use ringbeat_common::view::View;
use ringbeat_config::Config;
use ringbeat_control::admin::{AdminAction, OperationReport};
use ringbeat_control::{ErrorReply, Event, FailoverReport, InspectionReport, Request, WaitCondition, code};
use ringbeat_core::failover::Told;
use ringbeat_core::failover::inspection::{Finding, MemberRequest, Question};
use ringbeat_core::node::admin::takeover::{EngineState, LocalStep};
use ringbeat_core::node::admin::{RecoveryCause, Requester};
use ringbeat_core::node::controller::{CheckResult, ClaimResult};
use ringbeat_core::node::floating::AddressOptions;
use ringbeat_core::node::messages::{ToController, ToReplication, ToSupervisor};
use ringbeat_core::node::reload::ReloadRefusal;
use ringbeat_failover_node::report::FailoverSample;
use ringbeat_failover_node::scripts::ScriptNotice;
use ringbeat_health::watch::PortAnswers;
use ringbeat_mailbox::{LOSSLESS, Mailbox, Sender, Wake, mailbox};
use ringbeat_policy::desired::Alert;
use tokio::sync::oneshot;

use crate::configuration::keys::Keys;
use crate::netstack::sockets::LinkPath;

/// Where the answer to a request goes.
pub type Reply<T> = oneshot::Sender<Result<T, ErrorReply>>;

/// A thread's own end of its mailbox.
pub struct Inbox<T> {
    /// The messages.
    pub mailbox: Mailbox<T>,
    /// Readable when there may be some.
    pub wake: Wake,
}

/// Creates the mailbox of one of the three threads.
pub fn inbox<T>() -> io::Result<(Sender<T>, Inbox<T>)> {
    let wake = Wake::new()?;
    let (sender, mailbox) = mailbox(LOSSLESS, Some(&wake));
    Ok((sender, Inbox { mailbox, wake }))
}

/// A message for the main loop.
#[derive(Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum MainMessage {
    /// For the supervisor.
    Node(ToSupervisor),
    /// An event of failover. `exit_code` is that of a failure on this node.
    Told { told: Told, exit_code: Option<i32> },
    /// An event of a resource on this node that other nodes need not know.
    Noted { event: Event, resource: String, stamp_ns: u64 },
    /// A track or a notify script has a result.
    Script(ScriptNotice),
    /// An [`Event::ConfigChanged`].
    ConfigChanged(Event),
    /// The alerts of the cluster configuration.
    Alerts(Vec<Alert>),
    /// The labels and routes of its addresses.
    AddressOptions(AddressOptions),
    /// A changed node configuration.
    Reload(Box<Reload>),
    /// A reload has read these keys. The reply is the id of the key in use until now.
    Rekey { keys: Box<Keys>, dry_run: bool, reply: oneshot::Sender<u64> },
    /// An [`Event::Reloaded`] or [`Event::ReloadFailed`].
    Reloaded(Event),
    /// A fault of this node has begun or ended.
    Fault(Event),
    /// Replaces a file of the state directory, in the background.
    Write { path: PathBuf, text: String },
    /// Answers [`FailoverMessage::Drain`]: when the running actions time out, in ns; none once nothing is in progress.
    BusyUntil(Option<u64>),
    /// Answers [`RingMessage::CheckPorts`].
    PortAnswers(Box<PortAnswers>),
}

/// A validated node configuration for the running daemon.
#[derive(Debug)]
pub struct Reload {
    /// The configuration. Keys that need a restart have their running values.
    pub config: Arc<Config>,
    /// The text of the file.
    pub text: String,
    /// It is only checked.
    pub dry_run: bool,
    /// Whether it was applied. After an error nothing has changed.
    pub reply: oneshot::Sender<Result<(), ReloadFailure>>,
}

/// Why the main loop has not applied a [`Reload`].
#[derive(Debug, thiserror::Error)]
pub enum ReloadFailure {
    /// The state of the cluster forbids it, perhaps only for a moment.
    #[error(transparent)]
    Refused(#[from] ReloadRefusal),
    /// This host cannot carry it out.
    #[error("{0}")]
    Host(String),
}

/// A message for the ring thread.
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum RingMessage {
    /// For replication.
    Node(ToReplication),
    /// The handshake has accepted a peer's incarnation.
    Accepted { slot: u8, incarnation: u64 },
    /// The links on which each peer is heard, a bit for each link's id.
    Edges(Box<[u8; NODES_MAX]>),
    /// The links that can be used.
    Paths(Vec<LinkPath>),
    /// The links' priorities, multicast groups and ports after a reload. Their addresses come by [`Self::Paths`].
    Links(Arc<Config>),
    /// This daemon takes no part any more.
    Apart,
    /// Asks these peers for an answer on the ring's port.
    Probe(u64),
    /// The same for the health report: asks on every link, and does not change the links that the ring takes.
    CheckPorts(u64),
    /// The keys in force.
    Keys(Box<Keys>),
    /// A change of the cluster configuration.
    Propose { change: Box<Change>, reply: oneshot::Sender<Answer> },
    /// The main loop has ended.
    End,
}

/// A message for the failover thread.
#[derive(Debug)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum FailoverMessage {
    /// For the controller.
    Node(ToController),
    /// A cluster configuration is being written, and can be parsed meanwhile.
    Pending(Arc<Entry>),
    /// A cluster configuration is committed.
    Committed(Arc<Entry>),
    /// The running `[[track]]` check `id` has a result.
    Tracked { id: u64, name: String, result: CheckResult },
    /// The command `id` for a provider has ended.
    Claimed { id: u64, result: ClaimResult },
    /// The running notify script of this resource has ended.
    ScriptEnded { resource: String, script: String, result: Result<(), String> },
    /// A repeated check of this machine has a new result.
    Obstacles(ringbeat_failover_node::health::Obstacles),
    /// What the other engine has on this node during a trial.
    Observed(ringbeat_failover_node::trial::Observation),
    /// The former engine on this node has changed.
    Engine(EngineState),
    /// A host step of an unfinished takeover has ended.
    EngineStepEnded {
        /// The step.
        step: LocalStep,
        /// Why it has failed.
        result: Result<(), String>,
    },
    /// A graceful restart is announced until this time, in ns.
    HandOver(u64),
    /// A request of the control socket.
    Asked { request: Request, reply: Reply<FailoverReport> },
    /// Is answered with the revision at which the condition is met. Dropping the receiver ends the wait.
    Wait { until: WaitCondition, reply: Reply<u64> },
    /// The snapshot publisher asks for a copy of the current state.
    Sample(oneshot::Sender<FailoverSample>),
    /// Begins, checks or reports an operation.
    Admin { action: AdminAction, reply: Reply<OperationReport> },
    /// A client of the Corosync service asks for a recovery.
    Recover { cause: RecoveryCause, by: Requester, reply: Reply<OperationReport> },
    /// Asks all members.
    Inspect { wanted: MemberRequest, reply: Reply<InspectionReport> },
    /// This node's files were checked for such a question.
    Seen { question: Question, findings: Vec<Finding> },
    /// This node has checked itself for `doctor`.
    Checked { question: Question, findings: Vec<Finding> },
    /// A graceful restart waits for the running actions and scripts.
    Drain,
    /// The main loop has ended, for a graceful restart or for good.
    End(Option<PendingRestart>),
}

/// A graceful restart that waits for the failover thread to save its state.
#[derive(Debug)]
pub struct PendingRestart {
    /// The next daemon has to start before this time, in ns.
    pub until_ns: u64,
    /// Dropping it ends the wait.
    pub done: Sender<()>,
}

/// Where other threads reach the failover thread.
#[derive(Clone, Debug)]
pub struct FailoverDoor(pub Sender<FailoverMessage>);

impl FailoverDoor {
    /// Sends a message.
    pub fn tell(&self, message: FailoverMessage) {
        self.0.send(message);
    }

    /// Sends one to the controller.
    pub fn send(&self, message: ToController) {
        self.tell(FailoverMessage::Node(message));
    }

    /// Asks, and waits for the answer.
    pub async fn ask(&self, request: Request) -> Result<FailoverReport, ErrorReply> {
        self.call(|reply| FailoverMessage::Asked { request, reply }).await.unwrap_or_else(stopping)
    }

    /// Waits for a condition, and returns the revision at which it is met.
    pub async fn wait(&self, until: WaitCondition) -> Result<u64, ErrorReply> {
        self.call(|reply| FailoverMessage::Wait { until, reply }).await.unwrap_or_else(stopping)
    }

    /// A copy of the current state; none if the daemon is stopping.
    pub async fn sample(&self) -> Option<FailoverSample> {
        self.call(FailoverMessage::Sample).await
    }

    /// Begins, checks or reports an operation.
    pub async fn admin(&self, action: AdminAction) -> Result<OperationReport, ErrorReply> {
        self.call(|reply| FailoverMessage::Admin { action, reply }).await.unwrap_or_else(stopping)
    }

    /// Begins a recovery.
    pub async fn recover(&self, cause: RecoveryCause, by: Requester) -> Result<OperationReport, ErrorReply> {
        self.call(|reply| FailoverMessage::Recover { cause, by, reply }).await.unwrap_or_else(stopping)
    }

    /// Asks all members, and waits for those that answer.
    pub async fn inspect(&self, wanted: MemberRequest) -> Result<InspectionReport, ErrorReply> {
        self.call(|reply| FailoverMessage::Inspect { wanted, reply }).await.unwrap_or_else(stopping)
    }

    async fn call<T>(&self, message: impl FnOnce(oneshot::Sender<T>) -> FailoverMessage) -> Option<T> {
        let (reply, answer) = oneshot::channel();
        self.tell(message(reply));
        answer.await.ok()
    }
}

fn stopping<T>() -> Result<T, ErrorReply> {
    Err(ErrorReply::new(code::INTERNAL, "the daemon is stopping"))
}

/// What has become of a proposal, or why it was none.
pub type Answer = Result<Outcome, ProposeError>;

/// The state as this node knows it.
#[derive(Clone, Debug)]
pub struct StateNow {
    /// Whether changes come about, and what the store may do alone.
    pub condition: StoreCondition,
    /// The last change that is known to be committed.
    pub committed: Option<Arc<Entry>>,
    /// That one and those before it, as far as they are kept; perhaps some after it that are not committed yet.
    pub history: History,
    /// When the store has last written, in ns of the boot-time clock.
    pub durable_ns: Option<u64>,
    /// What keeps the store from writing.
    pub trouble: Option<String>,
    /// The last view that the store has taken, if it has a vote.
    pub last_view: Option<View>,
}

/// Where other threads read the cluster configuration, and propose changes.
#[derive(Clone)]
pub struct StateDoor {
    pub(crate) ring: Sender<RingMessage>,
    pub(crate) now: Arc<Mutex<StateNow>>,
}

impl StateDoor {
    /// A door with no ring behind it: there is no configuration, and a proposal ends at once.
    pub fn without_ring() -> Self {
        let now = StateNow {
            condition: StoreCondition::default(),
            committed: None,
            history: History::default(),
            durable_ns: None,
            trouble: None,
            last_view: None,
        };
        Self { ring: mailbox(1, None).0, now: Arc::new(Mutex::new(now)) }
    }

    /// A copy of the replica's state.
    pub fn now(&self) -> StateNow {
        self.now.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The same for its condition alone.
    pub fn condition(&self) -> StoreCondition {
        self.now.lock().unwrap_or_else(PoisonError::into_inner).condition
    }

    /// Proposes a change. The answer comes once it is durable on a majority, or has lost to another one, which may take any
    /// time. Dropping the receiver withdraws the proposal; it may be committed all the same.
    pub fn propose(&self, change: Change) -> oneshot::Receiver<Answer> {
        let (reply, answer) = oneshot::channel();
        self.ring.send(RingMessage::Propose { change: Box::new(change), reply });
        answer
    }
}
