//! The node list of a cluster whose configuration file names no nodes.

use core::net::IpAddr;

use ringbeat_common::limits::{LINKS_MAX, NODES_MAX};
use serde::{Deserialize, Serialize};

use super::{DiscoveryError, wire};

const NAME_BYTES_MAX: usize = 63;

/// A node as it announces itself.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct NodeRecord {
    /// One address for each link. The first field, so that nodes sort by it.
    pub addresses: Vec<IpAddr>,
    /// Its host name.
    pub name: String,
    /// The id that Corosync's clients see; 0 to derive it from the first address.
    pub nodeid: u32,
    /// Its votes.
    pub votes: u8,
}

impl NodeRecord {
    /// Whether it fits a packet, and its name is safe to print.
    pub fn is_valid(&self) -> bool {
        (1..=LINKS_MAX).contains(&self.addresses.len())
            && (1..=NAME_BYTES_MAX).contains(&self.name.len())
            && self.name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-._".contains(&byte))
    }

    /// Whether the two are one machine.
    pub fn is(&self, other: &Self) -> bool {
        self.name.eq_ignore_ascii_case(&other.name) && self.addresses == other.addresses
    }
}

/// A node of a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListedNode {
    /// Its id, 1 to 64.
    pub id: u8,
    /// The rest.
    #[serde(flatten)]
    pub record: NodeRecord,
}

/// One version of a cluster's node list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeList {
    /// A digest of the first version. Lists with different origins belong to different clusters.
    pub origin: u64,
    /// Starts at 1, and rises with each change.
    pub version: u32,
    /// The id that was given out last. Ids of removed nodes are not reused until all have been given out.
    pub last_id: u8,
    /// In ascending order of ids.
    #[serde(rename = "node")]
    pub nodes: Vec<ListedNode>,
}

impl NodeList {
    /// The first version. Ids follow the addresses, so all nodes make the same list of the same records.
    pub fn first(mut records: Vec<NodeRecord>) -> Self {
        records.sort();
        let nodes: Vec<_> =
            (1..=u8::MAX).zip(records).map(|(id, record)| ListedNode { id, record }).collect();
        let mut list = Self { origin: 0, version: 1, last_id: nodes.last().map_or(0, |it| it.id), nodes };
        list.origin = list.digest();
        list
    }

    /// Identifies the list. It is never 0, and fits a TOML integer.
    pub fn digest(&self) -> u64 {
        (wire::digest(self) >> 1).max(1)
    }

    /// Whether it fits a packet and a node configuration.
    pub fn is_valid(&self) -> bool {
        let is_id = |id: u8| (1..=NODES_MAX).contains(&usize::from(id));
        !self.nodes.is_empty()
            && self.version != 0
            && self.origin >> 63 == 0
            && is_id(self.last_id)
            && self.nodes.is_sorted_by(|one, next| one.id < next.id)
            && self.nodes.iter().all(|node| is_id(node.id) && node.record.is_valid())
    }

    /// The entry of this machine.
    pub fn find(&self, record: &NodeRecord) -> Option<&ListedNode> {
        self.nodes.iter().find(|node| node.record.is(record))
    }

    /// The names, separated by commas.
    pub fn names(&self) -> String {
        self.nodes.iter().map(|node| node.record.name.as_str()).collect::<Vec<_>>().join(", ")
    }

    /// Refuses a list that no node could run.
    pub fn check(&self) -> Result<(), DiscoveryError> {
        if self.nodes.len() > NODES_MAX {
            return Err(DiscoveryError::TooManyNodes);
        }
        for (at, ListedNode { record, .. }) in self.nodes.iter().enumerate() {
            let mut earlier = self.nodes[..at].iter();
            if let Some(other) = earlier.find(|it| it.record.name.eq_ignore_ascii_case(&record.name)) {
                let addresses = [other.record.addresses[0], record.addresses[0]];
                return Err(DiscoveryError::SameName { name: record.name.clone(), addresses });
            }
        }
        Ok(())
    }

    /// The next version, with one node more.
    pub(super) fn with(&self, record: NodeRecord) -> Result<Self, DiscoveryError> {
        let ids = (self.last_id + 1..=NODES_MAX as u8).chain(1..=self.last_id);
        let mut free = ids.filter(|id| self.nodes.iter().all(|node| node.id != *id));
        let id = free.next().ok_or(DiscoveryError::TooManyNodes)?;
        let mut next = Self { version: self.version.saturating_add(1), last_id: id, ..self.clone() };
        next.nodes.push(ListedNode { id, record });
        next.nodes.sort_by_key(|node| node.id);
        next.check().map(|()| next)
    }

    /// The next version, with one node less.
    pub(super) fn without(&self, id: u8) -> Self {
        let mut next = Self { version: self.version.saturating_add(1), ..self.clone() };
        next.nodes.retain(|node| node.id != id);
        next
    }
}
