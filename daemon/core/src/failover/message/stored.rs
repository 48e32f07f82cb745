//! A report in a file.

use ringbeat_common::view::View;
use serde::{Deserialize, Serialize};

use super::wire::{Fact, Message};
use crate::protocol::{OPERATIONS, Versions};

/// The last version that the previous release reads. It lacks the marks of stale records.
const STORED_PROTOCOL: u8 = 7;

/// A report as it is sent in the ring, with its version and its view. Files keep it, so every later build has to read it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct StoredReport(Vec<u8>);

impl StoredReport {
    pub(crate) fn new(view: View, facts: Vec<Fact>) -> Self {
        Self(Message::Report { is_last: true, facts }.to_bytes(STORED_PROTOCOL, view).into())
    }

    /// Keeps the marks of other nodes' stale records: a node that is lost with one has to be fenced.
    pub(crate) fn with_marks(view: View, own: u8, facts: Vec<Fact>) -> Self {
        if facts
            .iter()
            .any(|it| matches!(it, Fact::Record(slot, _, record) if *slot != own && record.stale.is_some()))
        {
            Self(Message::Report { is_last: true, facts }.to_bytes(OPERATIONS, view).into())
        } else {
            Self::new(view, facts)
        }
    }

    /// None if it is empty, damaged or of a later build.
    pub(crate) fn read(&self) -> Option<(View, Vec<Fact>)> {
        let protocol = self.0.get(1).copied().filter(|it| *it <= Versions::OWN.newest)?;
        match Message::from_bytes(protocol, self.0.clone().into())? {
            (view, Message::Report { facts, .. }) => Some((view, facts)),
            _ => None,
        }
    }
}
