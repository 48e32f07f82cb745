//! Gives committed configurations to the controller, and turns its notes into changes of them.

use std::sync::Arc;

use ringbeat_admin::stored;
use ringbeat_cluster::state::{Change, Entry, History, OWN_AUTHOR};
use ringbeat_core::failover::Version;
use ringbeat_core::node::controller::{ControllerInput, Proposal};
use ringbeat_core::node::restart::LoadedConfiguration;
use ringbeat_policy::desired::{Desired, Notes};

use super::{FailoverNode, NodeOutput};

/// A state; or what can be read of it, and why it cannot be carried out.
pub type Reading = (Arc<Desired>, Option<String>);

/// The configurations on this node's disk.
#[derive(Clone, Copy)]
pub struct StoredHistory<'a> {
    /// The entries.
    pub history: &'a History,
    /// Parses one as far as this build can.
    pub read: &'a dyn Fn(&Entry) -> Reading,
}

impl StoredHistory<'_> {
    /// The last state before this one that can be read, if this node's disk still has it.
    fn last_read(self, version: Version) -> Option<(Version, Arc<Desired>)> {
        let mut before = self.history.entries().iter().rev().filter(|entry| version_of(entry) < version);
        before.find_map(|entry| match (self.read)(entry) {
            (desired, None) => Some((version_of(entry), desired)),
            (_, Some(_)) => None,
        })
    }
}

impl FailoverNode {
    /// The newest configuration on disk, for a new daemon. A witness reads none.
    pub fn load_newest(&mut self, stored: StoredHistory<'_>) -> Option<LoadedConfiguration> {
        let entry = stored.history.head().filter(|_| !self.controller.is_witness())?;
        Some(self.load(entry, (stored.read)(entry), stored))
    }

    /// Takes a committed configuration. Another build may have proposed it.
    pub fn commit(&mut self, entry: &Arc<Entry>, reading: Reading, stored: StoredHistory<'_>, now_ns: u64) {
        self.now_ns = now_ns;
        self.committed = Some(Arc::clone(entry));
        self.revision += 1;
        self.outputs.push_back(NodeOutput::StatusChanged);
        let loaded: LoadedConfiguration = self.load(entry, reading, stored);
        self.feed(ControllerInput::Committed(loaded));
        if self.read_error.is_none() {
            self.share_metadata();
        }
    }

    fn load(
        &mut self,
        entry: &Entry,
        (desired, error): Reading,
        stored: StoredHistory<'_>,
    ) -> LoadedConfiguration {
        let version: Version = version_of(entry);
        let is_partial: bool = error.is_some();
        self.read_error =
            error.map(|why| format!("this version cannot apply the cluster configuration: {why}"));
        let needs_fallback: bool = is_partial && self.controller.machine().member().is_unconfirmed();
        let fallback = if needs_fallback { stored.last_read(version) } else { None };
        LoadedConfiguration { version, desired, is_partial, fallback }
    }

    pub(super) fn propose(&mut self, proposal: Proposal) {
        let from: Version = proposal.from;
        match self.change(proposal) {
            Ok(change) => self.outputs.push_back(NodeOutput::Propose { from, change }),
            Err(why) => self.feed(ControllerInput::ProposalEnded { from, result: Err(why) }),
        }
    }

    fn change(&self, proposal: Proposal) -> Result<Change, String> {
        let last = self.committed.as_ref().ok_or("there is no cluster configuration to store it in")?;
        let last_text = last.change.text();
        let (text, notes) = Notes::split(&last_text);
        // The controller has not seen notes that this version cannot read, and would overwrite them.
        stored::parse_notes(notes).map_err(|error| error.to_string())?;
        let Proposal { notes, author, reason, .. } = proposal;
        let author = author.unwrap_or_else(|| OWN_AUTHOR.to_owned());
        let notes = stored::notes_text(&notes).map_err(|error| error.to_string())?;
        Ok(Change {
            from: last.version,
            author,
            time_ms: self.wall_ms(),
            reason,
            value: Notes::join(text, &notes).into(),
        })
    }
}

pub(super) fn version_of(entry: &Entry) -> Version {
    Version { view: entry.version.view, index: entry.version.index }
}
