//! What a run knows: of the cluster, of the local server and its data, and of the servers that it has asked.

use std::collections::{BTreeMap, BTreeSet};

use crate::PrimaryRecord;

/// A node's id in ringbeat.toml.
pub type NodeId = u8;
/// Some nodes.
pub type NodeSet = BTreeSet<NodeId>;
/// A position in the WAL.
pub type Lsn = u64;

/// When a commit is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Durability {
    /// Once any listed replica has it on disk.
    Synchronous,
    /// At once. A replica may be promoted if it lagged by no more than this at the primary's last monitor.
    Asynchronous {
        /// In bytes of WAL.
        max_lag: u64,
    },
}

/// The input of each step.
#[derive(Clone, Debug)]
pub struct Facts {
    /// As this node's daemon knows it.
    pub cluster: ClusterFacts,
    /// The local server.
    pub server: ServerFacts,
    /// The file system of its data has no room.
    pub is_disk_full: bool,
    /// Since the run began.
    pub elapsed_ms: u64,
}

/// The cluster's view of the resource.
#[derive(Clone, Debug, Default)]
pub struct ClusterFacts {
    /// This node.
    pub own: NodeId,
    /// None before the first primary was chosen.
    pub record: Option<PrimaryRecord>,
    /// The members with an instance. Its server need not run.
    pub running: NodeSet,
    /// The members with a promoted instance.
    pub promoted: NodeSet,
    /// The members whose instance has the score of a successor.
    pub ready: NodeSet,
    /// Each node that can run resources, with what it has reported of its data directory.
    pub data: BTreeMap<NodeId, Option<DataFacts>>,
    /// The administrator wants this node's data to be the database, whatever the others have.
    pub is_forced: bool,
}

impl ClusterFacts {
    /// The node that replicas may follow.
    pub fn primary(&self) -> Option<NodeId> {
        self.record.as_ref().map(|record| record.primary).filter(|node| self.promoted.contains(node))
    }
}

/// The contents of a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataFacts {
    /// Nothing, or only a copy that was interrupted.
    Empty,
    /// A database.
    Copy(CopyFacts),
    /// A copy of this database that cannot follow any more, as after an interrupted rewind.
    Broken,
    /// Something else. It is never touched.
    Unreadable,
}

/// From the control file of a database.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CopyFacts {
    /// All copies of a database have the same.
    pub system_id: u64,
    /// The newest one that it is known to have.
    pub timeline: u32,
    /// It has this much at least, and no more if it is clean.
    pub position: Lsn,
    /// It last ran as a primary.
    pub was_primary: bool,
    /// It was shut down.
    pub is_clean: bool,
}

/// A node's server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ServerFacts {
    /// It does not run.
    Down(DataFacts),
    /// Its data is being created, copied or rewound.
    Busy,
    /// It runs as a replica, and accepts no connection yet.
    Starting {
        /// The node that it is set to follow.
        source: Option<NodeId>,
    },
    /// It answers as a replica.
    Replica(ReplicaFacts),
    /// It answers as a primary.
    Primary(PrimaryFacts),
}

/// A server in recovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaFacts {
    /// The node that it is set to follow.
    pub source: Option<NodeId>,
    /// What its WAL receiver does, which can lag behind `source`.
    pub receiver: Receiver,
    /// The end of its WAL. None while it has yet to find that end.
    pub position: Option<Lsn>,
}

impl ReplicaFacts {
    /// Whether it can acknowledge nothing more to this node.
    pub fn has_left(&self, node: NodeId) -> bool {
        self.source != Some(node)
            && ![Receiver::Connecting, Receiver::Paused(node), Receiver::Streaming(node)]
                .contains(&self.receiver)
    }
}

/// A replica's WAL receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Receiver {
    /// It does not run.
    Absent,
    /// It is connecting, or its host is unknown.
    Connecting,
    /// It is connected to this node, and does not stream.
    Paused(NodeId),
    /// It streams from this node.
    Streaming(NodeId),
}

/// A server that accepts writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PrimaryFacts {
    /// A commit waits for any one of these. Without any it does not wait.
    pub synchronous: NodeSet,
    /// All its processes act on that list.
    pub is_applied: bool,
    /// The end of its WAL on disk.
    pub position: Lsn,
    /// Where its timeline began.
    pub fork: Lsn,
    /// The connected replicas.
    pub streams: BTreeMap<NodeId, StreamFacts>,
}

/// A replica as its primary sees it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StreamFacts {
    /// It has caught up once.
    pub is_streaming: bool,
    /// It has been sent this much.
    pub sent: Lsn,
    /// It has this much on disk, by its own report and on its own timeline.
    pub flushed: Lsn,
    /// It has applied this much.
    pub replayed: Lsn,
}

/// How a replica's WAL relates to its primary's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Lineage {
    /// It can follow, or the primary has not answered.
    Compatible,
    /// It has records that the primary lacks.
    Diverged,
    /// The primary no longer has the WAL that it needs.
    Outrun,
}
