//! A report in a file.

use ringbeat_cluster::slots::bits;
use ringbeat_common::view::View;
use serde::{Deserialize, Serialize};

use super::node::Standing;
use super::wire::{Fact, MARKS, Message};

/// The versions that releases have written. The last one is still written, because the previous release reads it.
const STORED_VERSIONS: [u8; 2] = [7, MARKS];

/// A report as it is sent in the ring, with its version and its view, or none. Files keep it, so every later build has to read it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "Vec<u8>")]
pub struct StoredReport(Vec<u8>);

/// Bytes that are no report.
#[derive(Debug, thiserror::Error)]
#[error("the report of other nodes is damaged, or of a later release")]
pub struct UnreadableReport;

impl TryFrom<Vec<u8>> for StoredReport {
    type Error = UnreadableReport;

    fn try_from(bytes: Vec<u8>) -> Result<Self, UnreadableReport> {
        let report = Self(bytes);
        if report.0.is_empty() || report.decode().is_some() { Ok(report) } else { Err(UnreadableReport) }
    }
}

impl StoredReport {
    pub(crate) fn new(view: View, facts: Vec<Fact>) -> Self {
        Self(Message::Report { is_last: true, facts }.to_bytes(MARKS, view).into())
    }

    /// The report that says only that these slots were fenced as of `view`.
    pub fn of_fenced(view: View, slots: u64) -> Self {
        let fenced = || Box::new(Standing { is_fenced: true, ..Standing::default() });
        Self::new(view, bits(slots).map(|slot| Fact::Node(slot, fenced())).collect())
    }

    /// No view and no facts if there is no report.
    pub(crate) fn read(&self) -> (View, Vec<Fact>) {
        self.decode().unwrap_or_default()
    }

    fn decode(&self) -> Option<(View, Vec<Fact>)> {
        let version = self.0.get(1).copied().filter(|it| STORED_VERSIONS.contains(it))?;
        match Message::from_bytes(version, self.0.clone().into())? {
            (view, Message::Report { facts, .. }) => Some((view, facts)),
            _ => None,
        }
    }
}
