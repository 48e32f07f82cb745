//! What the cluster stores of a database.

use std::fmt;
use std::num::ParseIntError;
use std::str::FromStr;

use crate::{NodeId, NodeSet};

/// The last primary, and where its acknowledged writes are. Its text is `SYSTEM_ID PRIMARY HOLDER...`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PrimaryRecord {
    /// Identifies the database.
    pub system_id: u64,
    /// It has every acknowledged write.
    pub primary: NodeId,
    /// Each acknowledged write is on one of these at least. They include the primary while it may have the only copy of a write.
    pub holders: NodeSet,
}

impl PrimaryRecord {
    /// Whether this node may be promoted in the primary's place, once all holders have been compared.
    pub fn is_successor(&self, node: NodeId) -> bool {
        self.holders.contains(&node) && !self.holders.contains(&self.primary)
    }

    /// Whether this node may be promoted at all.
    pub fn is_candidate(&self, node: NodeId) -> bool {
        node == self.primary || self.is_successor(node)
    }
}

impl fmt::Display for PrimaryRecord {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", self.system_id, self.primary)?;
        self.holders.iter().try_for_each(|node| write!(out, " {node}"))
    }
}

impl FromStr for PrimaryRecord {
    type Err = ParseIntError;

    fn from_str(text: &str) -> Result<Self, ParseIntError> {
        let mut words = text.split(' ');
        Ok(Self {
            system_id: words.next().unwrap_or_default().parse()?,
            primary: words.next().unwrap_or_default().parse()?,
            holders: words.map(str::parse).collect::<Result<_, _>>()?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Clusters have stored this text, so it must stay readable.
    #[test]
    fn the_stored_text_is_read_and_written() {
        let text = "7321456789012345678 1 2 3";
        let record =
            PrimaryRecord { system_id: 7_321_456_789_012_345_678, primary: 1, holders: [2, 3].into() };
        assert_eq!((text.parse(), record.to_string()), (Ok(record), text.to_owned()));
        assert!("7 n1".parse::<PrimaryRecord>().is_err());
    }
}
