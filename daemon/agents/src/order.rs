//! What goes in and what comes out: plain values.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use crate::check::Check;
use crate::process::Exit;
use crate::service::Service;

/// Something to do with a resource, or with a fence device.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Order {
    /// Chosen by whoever orders; the outcome carries it, and it cancels.
    pub id: u64,
    /// The resource's name, `web` or `web:1`; at most [`RESOURCE_NAME_MAX`] bytes, without `/`.
    pub resource: String,
    /// What to do.
    pub action: Action,
    /// Who does it.
    pub agent: Agent,
    /// The resource's parameters, without the prefix `OCF_RESKEY_`.
    pub parameters: BTreeMap<String, String>,
    /// Meta attributes, without the prefix `CRM_meta_`, as agents for Pacemaker expect them.
    pub meta: BTreeMap<String, String>,
    /// Replaces the variables of [`Agents::set_environment`](crate::Agents::set_environment) for this action.
    pub environment: Option<BTreeMap<String, String>>,
    /// Counted from when it starts to run. After it whatever the action has started is ended.
    pub timeout: Duration,
    /// A monitor with an interval goes on until it is cancelled, or a stop is ordered.
    pub every: Option<Every>,
    /// It runs behind the gate of the lease: where that does not stand, nothing is started. Each order of a resource
    /// says the same; if that changes while it runs, a service is started anew with its next start, and what other
    /// agents have started is found where it is.
    pub is_gated: bool,
    /// It does not begin later than this, by [`Settings::clock`](crate::Settings::clock), and is [`Code::Cancelled`] then: while it has
    /// waited, or the process stood still, another node may have taken over.
    pub begin_by_ns: Option<u64>,
    /// The stop of a gated service succeeds once all its processes have been sent SIGKILL, even if some hang in the kernel. So does
    /// that of a gated instance which its OCF agent cannot stop.
    pub accepts_hung: bool,
    /// The cluster stops this resource at shutdown, so a running systemd unit gets a [drop-in](crate::ShutdownOrder).
    pub is_managed: bool,
    /// The timeout is only a default, which the agent's advice or the unit's own timeouts can raise.
    pub takes_advice: bool,
    /// The agent is not simply believed: the server's ports are watched, and a stop is verified.
    pub is_watched: bool,
    /// A unit that systemd has had to restart too often is reported as unable to run here.
    pub moves_after_repeats: bool,
}

impl Order {
    /// Whether its resource is in a promotable clone.
    pub(crate) fn is_promotable(&self) -> bool {
        self.meta.get("promotable").is_some_and(|value| value == "true")
    }

    /// An order without parameters, with [`TIMEOUT`].
    pub fn new(id: u64, resource: &str, action: Action, agent: Agent) -> Self {
        Self {
            id,
            resource: resource.to_owned(),
            action,
            agent,
            parameters: BTreeMap::new(),
            meta: BTreeMap::new(),
            environment: None,
            timeout: TIMEOUT,
            every: None,
            is_gated: false,
            begin_by_ns: None,
            accepts_hung: false,
            is_managed: false,
            takes_advice: false,
            is_watched: false,
            moves_after_repeats: false,
        }
    }
}

/// The timeout of actions for which nobody has said one, as Pacemaker has it.
pub const TIMEOUT: Duration = Duration::from_secs(20);

/// The bytes of a resource's name: it becomes a file name.
pub const RESOURCE_NAME_MAX: usize = 200;

/// How a monitor repeats. It tells its first result, each change, and a failure that lasts once a second.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Every {
    /// From the end of one run to the start of the next.
    pub interval: Duration,
    /// So many failures in a row are one; at least 1.
    pub failures: u32,
}

/// What agents can do; the names are those of the OCF resource agent API 1.1, the last six those of fence agents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names are the standard's")]
pub enum Action {
    Start,
    Stop,
    /// Is it running?
    Monitor {
        /// The role that it is expected in.
        role: Role,
        /// `OCF_CHECK_LEVEL`: 0 is the lightest.
        depth: u8,
    },
    Promote,
    Demote,
    Notify,
    ReloadAgent,
    /// The same of agents after API 1.0; later it is the service's own reload, and nobody here orders that.
    Reload,
    MigrateTo,
    MigrateFrom,
    ValidateAll,
    /// The description of the agent comes as the outcome's output; see [`crate::metadata`].
    MetaData,
    On,
    /// `on` as the second half of a reboot, if the agent says that it can `reboot`. One that cannot cuts a node off from its storage or
    /// its network, and would give that back to a node that still runs.
    OnAgain,
    Off,
    Reboot,
    /// 0: the node has power. 2: it has none.
    Status,
    /// What the device knows.
    List,
}

impl Action {
    /// As agents are called.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Start => "start",
            Self::Stop => "stop",
            Self::Monitor { .. } => "monitor",
            Self::Promote => "promote",
            Self::Demote => "demote",
            Self::Notify => "notify",
            Self::ReloadAgent => "reload-agent",
            Self::Reload => "reload",
            Self::MigrateTo => "migrate_to",
            Self::MigrateFrom => "migrate_from",
            Self::ValidateAll => "validate-all",
            Self::MetaData => "meta-data",
            Self::On | Self::OnAgain => "on",
            Self::Off => "off",
            Self::Reboot => "reboot",
            Self::Status => "status",
            Self::List => "list",
        }
    }
}

/// What a resource with roles is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Role {
    /// The only one of most resources.
    #[default]
    Started,
    /// One of many.
    Unpromoted,
    /// The one that writes.
    Promoted,
}

/// Who carries it out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Agent {
    /// A process that this daemon runs itself.
    Service(Box<Service>),
    /// An OCF agent: `ocf:PROVIDER:KIND`.
    Ocf {
        /// `heartbeat`, for instance.
        provider: String,
        /// `IPaddr2`, for instance.
        kind: String,
    },
    /// A script as in /etc/init.d, by name or path.
    Lsb(String),
    /// A unit of systemd's, `web` or `web.service`.
    Systemd(String),
    /// A look at something from inside this process. It can monitor, and no more.
    Check(Check),
    /// A fence agent, by name or path. The resource is the device then, and the parameters are its options.
    Fence(String),
}

/// How an action ended: the exit codes of OCF resource agents, and what happens to those who give none.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Code {
    /// 0: done; for a monitor: it runs.
    Success,
    /// 1: something went wrong.
    Generic,
    /// 2: parameters that make no sense on this node.
    Arguments,
    /// 3: the agent does not know this action.
    Unimplemented,
    /// 4: it lacks a right.
    Permission,
    /// 5: something that it needs is not on this node.
    Installed,
    /// 6: parameters that make no sense anywhere.
    Configured,
    /// 7: it does not run, and had not to.
    NotRunning,
    /// 8: it runs, promoted.
    RunningPromoted,
    /// 9: it is promoted, and has failed.
    FailedPromoted,
    /// 190: it runs, and will fail soon.
    Degraded,
    /// 191: the same, promoted.
    DegradedPromoted,
    /// It did not end in time.
    TimedOut,
    /// Somebody called it off.
    Cancelled,
}

impl Code {
    /// From the exit status of an OCF agent; what the standard does not know is [`Code::Generic`].
    pub const fn from_ocf(status: i32) -> Self {
        match status {
            0 => Self::Success,
            2 => Self::Arguments,
            3 => Self::Unimplemented,
            4 => Self::Permission,
            5 => Self::Installed,
            6 => Self::Configured,
            7 => Self::NotRunning,
            8 => Self::RunningPromoted,
            9 => Self::FailedPromoted,
            190 => Self::Degraded,
            191 => Self::DegradedPromoted,
            _ => Self::Generic,
        }
    }

    /// Whether a monitor that says this has found the resource at work.
    pub const fn is_running(self) -> bool {
        matches!(self, Self::Success | Self::RunningPromoted | Self::Degraded | Self::DegradedPromoted)
    }
}

/// What came of an order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The order's.
    pub id: u64,
    /// The order's.
    pub resource: String,
    /// The order's.
    pub action: Action,
    /// How it ended.
    pub code: Code,
    /// The exit status of the agent's process, if there was one and it exited.
    pub exit_status: Option<i32>,
    /// Why, for people; empty when all went well.
    pub reason: String,
    /// What the agent wrote to its standard output, at most [`crate::OUTPUT_MAX`] bytes, the last ones.
    pub output: String,
    /// The same of its standard error.
    pub errors: String,
    /// Of a connectivity check: what it reached.
    pub reached: Vec<IpAddr>,
    /// When it began to run, in ns of the daemon's clock; 0 if it never did.
    pub started_ns: u64,
    /// When it had ended.
    pub ended_ns: u64,
}

impl Outcome {
    /// That of an order which starts now, and says nothing yet.
    pub(crate) fn of(order: &Order, started_ns: u64) -> Self {
        Self {
            id: order.id,
            resource: order.resource.clone(),
            action: order.action,
            code: Code::Success,
            exit_status: None,
            reason: String::new(),
            output: String::new(),
            errors: String::new(),
            reached: Vec::new(),
            started_ns,
            ended_ns: started_ns,
        }
    }
}

/// An attribute that an agent has set, or taken back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attribute {
    /// Whose it is, and for how long.
    pub scope: Scope,
    /// The node; empty for one of the whole cluster; the resource for [`Scope::ResourceUtilization`].
    pub node: String,
    /// Its name.
    pub name: String,
    /// None: it is taken back.
    pub value: Option<String>,
}

/// One call of an agent's tool.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttributeCall {
    /// The answer names it.
    pub id: u64,
    /// The order whose agent has called.
    pub order: u64,
    /// What is to change.
    pub attribute: Attribute,
    /// The time until that run of the agent times out.
    pub remaining: Duration,
}

/// Whose an attribute is, and for how long.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// A node's, until that starts anew.
    Passing,
    /// A node's, for good.
    Lasting,
    /// The whole cluster's, for good.
    Cluster,
    /// A node's capacity.
    NodeUtilization,
    /// What a resource needs of it.
    ResourceUtilization,
    /// `crm_resource --ban`: the resource of this name has to leave this node.
    Ban,
}

/// What comes out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Report {
    /// An order has come to its end; a monitor with an interval has something new.
    Outcome(Outcome),
    /// An agent's tool changes an attribute, and waits for [`Agents::answer`](crate::Agents::answer).
    Attribute(AttributeCall),
    /// The agent could not stop an instance behind the gate, so its processes were killed. It comes before that action's outcome.
    Killed {
        /// Which.
        resource: String,
    },
    /// An order has got the time that its agent advises.
    Extended {
        /// Its id.
        order: u64,
        /// Its new timeout.
        timeout: Duration,
    },
    /// A service or a unit has not ended in time at its stop, and was killed. It comes before that action's outcome.
    KilledAtStop {
        /// Which.
        resource: String,
    },
    /// An agent has been asked for a resource some time after it had stopped it.
    StopVerified {
        /// Which.
        resource: String,
        /// Its answer.
        is_running: bool,
    },
    /// A running unit was to be ordered before the daemon.
    UnitOrdered {
        /// Which.
        resource: String,
        /// Why that has failed.
        error: Option<String>,
    },
    /// A unit has died, and systemd has restarted it.
    UnitRestarted {
        /// Which.
        resource: String,
        /// When that was known.
        at_ns: u64,
    },
    /// An OCF agent has found its lease-protected resource running outside the gate. It comes before that action's outcome.
    Escaped {
        /// Which.
        resource: String,
    },
    /// The main process of a service has ended, and nobody had asked for it.
    Died {
        /// Which.
        resource: String,
        /// How.
        exit: Exit,
        /// The same in words, with the error of a failed check.
        why: String,
        /// How long until it is started again; None: it stays down.
        again_in: Option<Duration>,
        /// When that was known.
        at_ns: u64,
    },
    /// What a monitor would say of a service now, though nobody has asked: it stays down, or it is left alone and has no answer for
    /// its check any more, or has one again. [`Code::Installed`]: its restarts keep failing, and it cannot run on this node.
    Changed {
        /// Which.
        resource: String,
        /// How it is.
        code: Code,
        /// Why, for people.
        reason: String,
    },
    /// A service is being restarted and has not recovered yet, or it has. Follows the [`Report::Died`] that is the cause.
    Failing {
        /// Which.
        resource: String,
        /// False: it has recovered, or its restarts have ended.
        is_failing: bool,
    },
    /// It runs again.
    Restarted {
        /// Which.
        resource: String,
        /// Its main process.
        pid: i32,
        /// Since when.
        at_ns: u64,
    },
    /// Lines that a service wrote.
    Log {
        /// Which.
        resource: String,
        /// Whole lines.
        text: String,
        /// Bytes before these that nobody will see: it wrote too much.
        dropped: u64,
    },
}
