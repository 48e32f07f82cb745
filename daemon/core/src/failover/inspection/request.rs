//! What all members can be asked.

use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use serde::{Deserialize, Serialize};

use crate::failover::message::{Version, Wire, wire_struct};

/// A request that each member answers with findings.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MemberRequest {
    /// Could the node run this configuration? That runs the agents which it names.
    Validate(String),
    /// A request that changes nothing and runs no program.
    Query(MemberQuery),
    /// Has resources read their own files again.
    Reload(ResourceReload),
    /// Has the node report measurements, or probe an address. The question is JSON, and opaque here.
    Measure(String),
    /// How far is a takeover?
    Takeover(TakeoverQuery),
    /// Could these resources start?
    StartTest(StartTest),
    /// Is the node quiet? It answers once it has this configuration, and nothing left to do.
    Quiet(Version),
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

/// Asks how far each member is with a takeover.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct TakeoverQuery {
    /// The node that is to test the fence devices.
    pub tester: Option<String>,
    /// A repeated query with the same id gets the result of the first one's test.
    pub id: u64,
}
wire_struct!(TakeoverQuery { tester, id });

/// Has nodes repeat their readiness checks at once. Each obstacle is an error finding; a node that needs more time answers with a
/// warning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartTest {
    /// A repeated request with the same id gets the result of the first.
    pub id: u64,
    /// By node.
    pub resources: BTreeMap<String, Vec<String>>,
}
wire_struct!(StartTest { id, resources });

impl MemberRequest {
    /// The kind of its message, and what follows the number.
    pub(super) fn encode(&self) -> (u8, BytesMut) {
        let mut bytes = BytesMut::new();
        let (kind, ()) = match self {
            Self::Validate(text) => (0, text.put(&mut bytes)),
            Self::Query(MemberQuery::NodeCheck) => (3, ()),
            Self::Query(MemberQuery::History(scope)) => (4, scope.put(&mut bytes)),
            Self::Reload(reload) => (5, reload.put(&mut bytes)),
            Self::Measure(question) => (6, question.put(&mut bytes)),
            Self::Takeover(query) => (7, query.put(&mut bytes)),
            Self::StartTest(test) => (8, test.put(&mut bytes)),
            Self::Quiet(version) => (9, version.put(&mut bytes)),
        };
        (kind, bytes)
    }

    pub(super) fn decode(kind: u8, bytes: &mut Bytes) -> Option<Self> {
        let request = match kind {
            0 => Self::Validate(Wire::take(bytes)?),
            3 => Self::Query(MemberQuery::NodeCheck),
            4 => Self::Query(MemberQuery::History(Wire::take(bytes)?)),
            5 => Self::Reload(Wire::take(bytes)?),
            6 => Self::Measure(Wire::take(bytes)?),
            7 => Self::Takeover(Wire::take(bytes)?),
            8 => Self::StartTest(Wire::take(bytes)?),
            9 => Self::Quiet(Wire::take(bytes)?),
            _ => return None,
        };
        bytes.is_empty().then_some(request)
    }
}
