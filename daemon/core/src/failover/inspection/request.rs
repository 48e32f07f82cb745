//! What all members can be asked.

use bytes::{Bytes, BytesMut};

use crate::failover::message::{Wire, wire_struct};

/// A request that each member answers with findings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberRequest {
    /// Could the node run this configuration? That runs the agents which it names.
    Validate(String),
    /// A request that changes nothing and runs no program.
    Query(MemberQuery),
    /// Has resources read their own files again.
    Reload(ResourceReload),
    /// Has the node report measurements, or probe an address. It travels as a validation, which older releases refuse at once.
    Measure(String),
}

/// What read-only clients may ask.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberQuery {
    /// The checks of `doctor`.
    NodeCheck,
    /// The timelines of `why`.
    History(HistoryScope),
}

/// Which timelines are wanted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HistoryScope {
    /// Of this node; none: of `resources`.
    pub node: Option<String>,
    /// Resources or floating IPs.
    pub resources: Vec<String>,
    /// The most changes.
    pub count: u64,
    /// Later events are ignored, in ms since 1970.
    pub until_ms: Option<u64>,
}
wire_struct!(HistoryScope { node, resources, count, until_ms });

/// Which resources reload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ResourceReload {
    /// No groups or clones.
    pub resources: Vec<String>,
    /// None: on all nodes.
    pub node: Option<String>,
    /// For services. None: SIGHUP, if the process handles it.
    pub signal: Option<String>,
}
wire_struct!(ResourceReload { resources, node, signal });

impl MemberRequest {
    /// The kind of its message, and what follows the number.
    pub(super) fn encode(&self) -> (u8, BytesMut) {
        let mut bytes = BytesMut::new();
        let (kind, ()) = match self {
            Self::Validate(text) | Self::Measure(text) => (0, text.put(&mut bytes)),
            Self::Query(MemberQuery::NodeCheck) => (3, ()),
            Self::Query(MemberQuery::History(scope)) => (4, scope.put(&mut bytes)),
            Self::Reload(reload) => (5, reload.put(&mut bytes)),
        };
        (kind, bytes)
    }

    pub(super) fn decode(kind: u8, bytes: &mut Bytes) -> Option<Self> {
        let request = match kind {
            0 => Self::Validate(Wire::take(bytes)?),
            3 => Self::Query(MemberQuery::NodeCheck),
            4 => Self::Query(MemberQuery::History(Wire::take(bytes)?)),
            5 => Self::Reload(Wire::take(bytes)?),
            _ => return None,
        };
        bytes.is_empty().then_some(request)
    }
}
