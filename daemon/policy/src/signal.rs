//! Node signals: what a daemon tells the other members of its own work.
//!
//! They travel as transient node attributes whose names begin with `#`, because older peers and the released status carry them
//! so. Only this module knows those names and values. Agents and clients cannot write them.

use std::fmt;

use ipnet::IpNet;

use super::desired::OperationPhase::{
    self, Blocked, Cancelled, Done, NotStarted, NotStopped, Starting, Stopped, Stopping,
};
use super::desired::Resource;
use super::status::NodeStatus;

/// The signals of one node. The attributes of agents have a limit of their own.
pub const SIGNALS_MAX: usize = 2048;
/// The bytes of an attribute's or a signal's name and value together.
pub const ATTRIBUTE_BYTES_MAX: usize = 256;
/// By their numbers in a name. A new one goes last.
const PHASES: [OperationPhase; 8] =
    [Stopping, Blocked, Stopped, Starting, Done, NotStopped, NotStarted, Cancelled];

/// One signal of one node.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant explains its fields")]
pub enum NodeSignal {
    /// The node steadily reaches a gateway, or steadily reaches none.
    Gateways { is_reached: bool },
    /// The provider sends this floating IP to the node.
    Claimed { resource: String },
    /// A claim of this holder, or of an earlier one, may still take effect.
    Claiming { resource: String },
    /// `claim_check` fails on this standby.
    ClaimError { resource: String, error: String },
    /// A route or rule of this floating IP is not installed.
    RoutingError { resource: String, error: String },
    /// A notify script for MASTER may end, or may have ended, after that of the next holder.
    LateMaster { resource: String },
    /// The notify scripts of a drill's step have not all succeeded, its claims fail, or one of its services has exited.
    DrillScripts(DrillScripts),
    /// An operation has reached a phase that no majority could store. `unstopped` has a bit for each slot.
    Operation { id: u64, phase: OperationPhase, unstopped: u64 },
    /// The daemon has not been started anew since the cluster was stopped.
    ClusterStopped,
    /// The node hears these peers outside the view in a graceful restart.
    RestartingPeers { slots: u64 },
    /// Whether the node runs a primary, or a resource that runs on only one node. It decides which partition fences first.
    Serving { is_serving: bool },
    /// The node's part in the silence with this operation id.
    Silence { id: u64, stage: SilenceStage },
    /// This daemon has seen the node in this slot as the primary of a lease-protected resource, and no other promotion since.
    Primary { resource: String, slot: u8 },
    /// The node's instance was promoted in the view with this epoch, and has not been demoted since.
    Promoted { resource: String, epoch: u64 },
    /// The instance's promotion score is the one that its own start or demotion has set.
    StartScore { resource: String },
    /// Clients may not reach the node on this interface.
    FaultyPort(FaultyPort),
    /// In this view, the fence devices of this lost node have said that it is off.
    PoweredOff { node: String },
}

/// An interface for floating IPs that has a carrier, and may still be of no use.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FaultyPort {
    /// Its name.
    pub interface: String,
    /// What is wrong.
    pub fault: PortFault,
    /// The floating IPs that name no interface are on this one if they are in these subnets.
    pub subnets: Vec<IpNet>,
}

/// The faults of a [`FaultyPort`], from the least to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PortFault {
    /// The daemon has just started, and has checked no interface yet. Nothing that runs moves to it.
    Unchecked,
    /// It has just fallen silent, or has just recovered. Nothing moves to it, and nothing leaves it.
    Doubtful,
    /// Hosts that answer another node do not answer this one.
    CutOff,
    /// It has been cut off for the grace period.
    Lasting,
}

impl PortFault {
    const ALL: [Self; 4] = [Self::Unchecked, Self::Doubtful, Self::CutOff, Self::Lasting];

    const fn word(self) -> &'static str {
        match self {
            Self::Unchecked => "unchecked",
            Self::Doubtful => "doubtful",
            Self::CutOff => "cut-off",
            Self::Lasting => "lasting",
        }
    }
}

impl FaultyPort {
    /// Stands for all interfaces.
    pub const UNCHECKED: Self =
        Self { interface: String::new(), fault: PortFault::Unchecked, subnets: Vec::new() };

    /// Whether a resource is a floating IP on this interface.
    pub fn carries(&self, resource: &Resource) -> bool {
        resource.floating_ip().is_some_and(|(address, interface)| match interface {
            _ if self.fault == PortFault::Unchecked => true,
            "" => self.subnets.iter().any(|subnet| subnet.contains(&address)),
            named => named == self.interface,
        })
    }
}

impl fmt::Display for FaultyPort {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.fault {
            PortFault::Unchecked => out.write_str("the node has yet to check its client networks"),
            PortFault::Doubtful => {
                write!(out, "the client network on {} has just failed there", self.interface)
            }
            _ => write!(out, "cut off from the client network on {}", self.interface),
        }
    }
}

/// How far a node is in a benchmark's silence.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SilenceStage {
    /// It wants to fall silent.
    Asked,
    /// It protects the node that has asked.
    Granted,
    /// It was silent, and has its lease back.
    Done,
    /// It will not fall silent, or was overdue.
    Refused,
}

impl SilenceStage {
    const ALL: [Self; 4] = [Self::Asked, Self::Granted, Self::Done, Self::Refused];

    const fn word(self) -> &'static str {
        match self {
            Self::Asked => "asked",
            Self::Granted => "granted",
            Self::Done => "done",
            Self::Refused => "refused",
        }
    }
}

/// The state of a node's notify scripts for the resources of a step, unless all have succeeded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum DrillScripts {
    /// One has yet to end.
    Running,
    /// One has failed.
    Failed,
}

/// The variants of [`NodeSignal`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "`NodeSignal` explains them")]
pub enum SignalKind {
    Gateways,
    Claimed,
    Claiming,
    ClaimError,
    RoutingError,
    LateMaster,
    DrillScripts,
    Operation,
    ClusterStopped,
    RestartingPeers,
    Serving,
    Silence,
    Primary,
    Promoted,
    StartScore,
    FaultyPort,
    PoweredOff,
}

/// Which later daemon of the node starts with a signal. A reboot ends all signals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SignalLifetime {
    /// None. The daemon may have received a message that ends the signal, and not have acted on it.
    Daemon,
    /// That of a graceful restart. Any other has lost its floating IPs, and runs its checks again.
    GracefulRestart,
    /// Any that finds resources running, because the signal's cause outlives a crash.
    Resources,
}

/// Identifies a signal, whatever its value.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SignalName(String);

/// A change of this node's signals.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SignalChange {
    /// Adds a signal, or replaces the one with its name.
    Publish(NodeSignal),
    /// Removes one.
    Retract(SignalName),
}

impl SignalKind {
    const ALL: [Self; 17] = [
        Self::Gateways,
        Self::Claimed,
        Self::Claiming,
        Self::ClaimError,
        Self::RoutingError,
        Self::LateMaster,
        Self::DrillScripts,
        Self::Operation,
        Self::ClusterStopped,
        Self::RestartingPeers,
        Self::Serving,
        Self::Silence,
        Self::Primary,
        Self::Promoted,
        Self::StartScore,
        Self::FaultyPort,
        Self::PoweredOff,
    ];

    /// The kind for which the name of an attribute is reserved.
    pub fn of(attribute: &str) -> Option<Self> {
        attribute.strip_prefix('#')?;
        Self::ALL.into_iter().find(|kind| match kind {
            Self::Gateways
            | Self::DrillScripts
            | Self::ClusterStopped
            | Self::RestartingPeers
            | Self::Serving
            | Self::Silence => attribute == kind.prefix(),
            _ => attribute.starts_with(kind.prefix()),
        })
    }

    /// How long its signals last.
    pub const fn lifetime(self) -> SignalLifetime {
        match self {
            Self::Gateways
            | Self::Claimed
            | Self::Claiming
            | Self::ClaimError
            | Self::RoutingError
            | Self::DrillScripts
            | Self::ClusterStopped
            | Self::RestartingPeers
            | Self::FaultyPort
            | Self::Serving
            | Self::Silence => SignalLifetime::GracefulRestart,
            Self::LateMaster | Self::Operation | Self::Promoted | Self::StartScore => {
                SignalLifetime::Resources
            }
            Self::Primary | Self::PoweredOff => SignalLifetime::Daemon,
        }
    }

    /// The name of its signal about a resource.
    pub fn about(self, resource: &str) -> SignalName {
        SignalName([self.prefix(), resource].concat())
    }

    /// The name of its signal about the whole node.
    pub fn name(self) -> SignalName {
        self.about("")
    }

    /// How the names of its attributes begin.
    pub const fn prefix(self) -> &'static str {
        match self {
            Self::Gateways => "#gateways",
            Self::Claimed => "#claimed-",
            Self::Claiming => "#claiming-",
            Self::ClaimError => "#claim-error-",
            Self::RoutingError => "#routing-error-",
            Self::LateMaster => "#late-master-",
            Self::DrillScripts => "#drill-scripts",
            Self::Operation => "#operation-",
            Self::ClusterStopped => "#cluster-stopped",
            Self::RestartingPeers => "#restarting-peers",
            Self::Serving => "#serving",
            Self::Silence => "#silence",
            Self::Primary => "#primary-",
            Self::Promoted => "#promoted-",
            Self::StartScore => "#start-score-",
            Self::FaultyPort => "#faulty-port-",
            Self::PoweredOff => "#powered-off-",
        }
    }
}

impl SignalName {
    /// The name of its attribute.
    pub fn attribute(&self) -> &str {
        &self.0
    }
}

impl NodeSignal {
    /// Its name.
    pub fn name(&self) -> SignalName {
        self.encode().0
    }

    /// Its name and the value of its attribute. An error is cut to fit.
    pub fn encode(&self) -> (SignalName, String) {
        let (name, value): (SignalName, &str) = match self {
            Self::Gateways { is_reached } => {
                (SignalKind::Gateways.name(), if *is_reached { "1" } else { "0" })
            }
            Self::Claimed { resource } => (SignalKind::Claimed.about(resource), "1"),
            Self::Claiming { resource } => (SignalKind::Claiming.about(resource), "1"),
            Self::ClaimError { resource, error } => (SignalKind::ClaimError.about(resource), error),
            Self::RoutingError { resource, error } => (SignalKind::RoutingError.about(resource), error),
            Self::LateMaster { resource } => (SignalKind::LateMaster.about(resource), "1"),
            Self::DrillScripts(DrillScripts::Running) => (SignalKind::DrillScripts.name(), "running"),
            Self::DrillScripts(DrillScripts::Failed) => (SignalKind::DrillScripts.name(), "failed"),
            Self::ClusterStopped => (SignalKind::ClusterStopped.name(), "1"),
            Self::RestartingPeers { slots } => {
                return (SignalKind::RestartingPeers.name(), slots.to_string());
            }
            Self::Serving { is_serving } => (SignalKind::Serving.name(), if *is_serving { "1" } else { "0" }),
            Self::Silence { id, stage } => {
                return (SignalKind::Silence.name(), format!("{}-{id}", stage.word()));
            }
            Self::Primary { resource, slot } => {
                return (SignalKind::Primary.about(resource), slot.to_string());
            }
            Self::StartScore { resource } => (SignalKind::StartScore.about(resource), "1"),
            Self::PoweredOff { node } => (SignalKind::PoweredOff.about(node), "1"),
            Self::FaultyPort(FaultyPort { interface, fault, subnets }) => {
                let (name, mut value) = (SignalKind::FaultyPort.about(interface), fault.word().to_owned());
                for subnet in subnets.iter().map(|subnet| format!(" {subnet}")) {
                    if name.0.len() + value.len() + subnet.len() <= ATTRIBUTE_BYTES_MAX {
                        value += &subnet;
                    }
                }
                return (name, value);
            }
            Self::Promoted { resource, epoch } => {
                return (SignalKind::Promoted.about(resource), epoch.to_string());
            }
            Self::Operation { id, phase, unstopped } => {
                let number: usize = PHASES.iter().position(|known| known == phase).unwrap_or(PHASES.len());
                (SignalKind::Operation.about(&format!("{id}-{number}-{unstopped}")), "1")
            }
        };
        let length: usize = value.floor_char_boundary(ATTRIBUTE_BYTES_MAX.saturating_sub(name.0.len()));
        (name, value[..length].to_owned())
    }

    /// The signal that an attribute stands for.
    pub fn decode(attribute: &str, value: &str) -> Option<Self> {
        let kind: SignalKind = SignalKind::of(attribute)?;
        let subject: String = attribute.strip_prefix(kind.prefix())?.to_owned();
        Some(match (kind, value) {
            (SignalKind::Gateways, "0" | "1") => Self::Gateways { is_reached: value == "1" },
            (SignalKind::Gateways, _) => return None,
            (SignalKind::Claimed, _) => Self::Claimed { resource: subject },
            (SignalKind::Claiming, _) => Self::Claiming { resource: subject },
            (SignalKind::ClaimError, _) => Self::ClaimError { resource: subject, error: value.to_owned() },
            (SignalKind::RoutingError, _) => {
                Self::RoutingError { resource: subject, error: value.to_owned() }
            }
            (SignalKind::LateMaster, _) => Self::LateMaster { resource: subject },
            (SignalKind::DrillScripts, "failed") => Self::DrillScripts(DrillScripts::Failed),
            (SignalKind::DrillScripts, _) => Self::DrillScripts(DrillScripts::Running),
            (SignalKind::ClusterStopped, _) => Self::ClusterStopped,
            (SignalKind::RestartingPeers, _) => Self::RestartingPeers { slots: value.parse().ok()? },
            (SignalKind::Serving, _) => Self::Serving { is_serving: value == "1" },
            (SignalKind::Silence, _) => {
                let (word, id) = value.split_once('-')?;
                let stage: SilenceStage = SilenceStage::ALL.into_iter().find(|stage| stage.word() == word)?;
                Self::Silence { id: id.parse().ok()?, stage }
            }
            (SignalKind::Primary, _) => Self::Primary { resource: subject, slot: value.parse().ok()? },
            (SignalKind::Promoted, _) => Self::Promoted { resource: subject, epoch: value.parse().ok()? },
            (SignalKind::StartScore, _) => Self::StartScore { resource: subject },
            (SignalKind::PoweredOff, _) => Self::PoweredOff { node: subject },
            (SignalKind::FaultyPort, _) => {
                let mut words = value.split(' ');
                let word = words.next()?;
                Self::FaultyPort(FaultyPort {
                    interface: subject,
                    fault: PortFault::ALL.into_iter().find(|fault| fault.word() == word)?,
                    subnets: words.filter_map(|subnet| subnet.parse().ok()).collect(),
                })
            }
            (SignalKind::Operation, _) => {
                let (id, rest) = subject.split_once('-')?;
                let (number, unstopped) = rest.split_once('-')?;
                Self::Operation {
                    id: id.parse().ok()?,
                    phase: *PHASES.get(number.parse::<usize>().ok()?)?,
                    unstopped: unstopped.parse().ok()?,
                }
            }
        })
    }
}

impl SignalChange {
    /// Publishes the signal, or without one retracts that of this name.
    pub fn to(signal: Option<NodeSignal>, name: &SignalName) -> Self {
        signal.map_or_else(|| Self::Retract(name.clone()), Self::Publish)
    }

    /// The attribute and its new value.
    pub fn encode(&self) -> (String, Option<String>) {
        match self {
            Self::Publish(signal) => {
                let (name, value) = signal.encode();
                (name.0, Some(value))
            }
            Self::Retract(name) => (name.0.clone(), None),
        }
    }
}

impl NodeStatus {
    /// The node's signal of this name. Configured and permanent attributes are no signals.
    pub fn signal(&self, name: &SignalName) -> Option<NodeSignal> {
        NodeSignal::decode(&name.0, &self.attributes.get(&name.0)?.to_string())
    }

    /// All of the node's signals.
    pub fn signals(&self) -> impl Iterator<Item = NodeSignal> {
        self.attributes.iter().filter_map(|(name, value)| NodeSignal::decode(name, &value.to_string()))
    }

    /// Whether a `claim_check` fails there. A standby tests no further address of a provider after an error.
    pub fn has_claim_error(&self) -> bool {
        self.signals().any(|signal| matches!(signal, NodeSignal::ClaimError { .. }))
    }

    /// The epoch of the view in which the cluster has promoted the node's instance of a resource.
    pub fn promotion_epoch(&self, resource: &str) -> Option<u64> {
        match self.signal(&SignalKind::Promoted.about(resource))? {
            NodeSignal::Promoted { epoch, .. } => Some(epoch),
            _ => None,
        }
    }

    /// The interfaces on which clients may not reach the node.
    pub fn faulty_ports(&self) -> Vec<FaultyPort> {
        let prefix = SignalKind::FaultyPort.prefix();
        let named = self.attributes.iter().filter(|(name, _)| name.starts_with(prefix));
        let ports = named.filter_map(|(name, value)| match NodeSignal::decode(name, &value.to_string())? {
            NodeSignal::FaultyPort(port) => Some(port),
            _ => None,
        });
        ports.collect()
    }

    /// None if the node has no `gateways`, or no steady result.
    pub fn reaches_gateway(&self) -> Option<bool> {
        self.signal(&SignalKind::Gateways.name())
            .map(|signal| signal == NodeSignal::Gateways { is_reached: true })
    }
}
