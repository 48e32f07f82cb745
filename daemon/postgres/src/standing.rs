//! What an instance reports to the cluster: whether it may be promoted, and what its server does.

use crate::{ClusterFacts, NodeId, NodeSet};

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Standing {
    /// For the planner.
    pub score: Score,
    /// For the administrator.
    pub state: ServerState,
}

/// The claim to the promoted role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Score {
    /// It may lack an acknowledged write, or has no room for more.
    Never,
    /// It has been the primary and has no room, so any successor goes first.
    FullDisk,
    /// It can get every acknowledged write from the other replicas.
    Successor,
    /// It has been the primary, so its promotion makes no rewind necessary.
    LastPrimary,
    /// It is the primary.
    Primary,
}

impl Score {
    /// As the attribute's value. No location constraint outweighs `Never`.
    pub const fn text(self) -> &'static str {
        match self {
            Self::Never => "-INFINITY",
            Self::FullDisk => "1",
            Self::Successor => "100",
            Self::LastPrimary => "200",
            Self::Primary => "1000",
        }
    }

    /// The score of a server whose disk is full. A primary gives way only to a replica with room: if all disks are full, it must
    /// stay up for readers and for the administrator.
    pub(crate) fn without_room(self, cluster: &ClusterFacts) -> Self {
        let is_successor = |node: &NodeId| cluster.record.as_ref().is_some_and(|it| it.is_successor(*node));
        match self {
            Self::Primary if cluster.ready.iter().any(is_successor) => Self::Never,
            Self::Primary => self,
            // A promotion begins a new WAL segment.
            Self::Never | Self::Successor => Self::Never,
            Self::FullDisk | Self::LastPrimary => Self::FullDisk,
        }
    }
}

/// What a server does, or waits for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerState {
    /// It is the primary, and a commit waits for any one of these replicas.
    Primary(NodeSet),
    /// It follows this primary.
    Streaming(NodeId),
    /// It should follow this primary, and gets nothing.
    Disconnected(NodeId),
    /// It may be promoted.
    Ready,
    /// It is down, or accepts no connection yet.
    Starting,
    /// Its data is being created, copied or rewound.
    Busy,
    /// Only these nodes, together, or the last primary are known to have every acknowledged write.
    AwaitsWrites {
        /// The last primary.
        primary: NodeId,
        /// The holders that do not answer.
        missing: NodeSet,
    },
    /// It has no usable data, and there is no primary to copy.
    AwaitsPrimary(NodeId),
    /// These nodes have yet to say whether they have data.
    AwaitsReports(NodeSet),
    /// Its directory has another database, or something else.
    ForeignData,
    /// These nodes have different databases, or something else in their directories.
    DifferentData(NodeSet),
    /// These nodes have copies of one database, of which the newest is unknown.
    AmbiguousData(NodeSet),
    /// It runs as a primary, and the cluster has recorded another.
    Superseded,
}

impl ServerState {
    pub(crate) const fn with(self, score: Score) -> Standing {
        Standing { score, state: self }
    }
}
