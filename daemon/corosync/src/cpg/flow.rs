//! Flow control across the cluster: senders wait for a receiver that is slow, but not for one that has stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringbeat_cluster::cpg::Name;

use crate::peers::PeerMessage;

/// A client with this much queued pauses its group, until it is down to the second figure.
const PAUSE_BYTES: usize = 2 << 20;
const RESUME_BYTES: usize = 512 << 10;
/// A client that takes no event for this long pauses nothing. Its queue then grows until it is disconnected.
const STALL_TIMEOUT: Duration = Duration::from_millis(500);

/// A local client with queued events.
pub(super) struct Backlog<'a> {
    pub(super) group: &'a Name,
    pub(super) bytes: usize,
    pub(super) stalled_for: Duration,
}

/// The groups that are paused.
#[derive(Debug, Default)]
pub(crate) struct FlowControl {
    own: BTreeSet<Name>,
    /// The slots that have asked for a pause.
    others: BTreeMap<Name, u64>,
}

impl FlowControl {
    pub(super) fn is_paused(&self, group: &Name) -> bool {
        self.own.contains(group) || self.others.contains_key(group)
    }

    /// Returns what the other nodes must be told.
    pub(super) fn update<'a>(&mut self, backlogs: impl Iterator<Item = Backlog<'a>>) -> Vec<PeerMessage> {
        let limit = |group: &Name| if self.own.contains(group) { RESUME_BYTES } else { PAUSE_BYTES };
        let behind = backlogs.filter(|it| it.bytes > limit(it.group) && it.stalled_for < STALL_TIMEOUT);
        let paused: BTreeSet<Name> = behind.map(|it| it.group.clone()).collect();
        let changed = paused.symmetric_difference(&self.own);
        let messages = changed
            .map(|group| PeerMessage::Flow { group: group.clone(), is_paused: paused.contains(group) });
        let messages = messages.collect();
        self.own = paused;
        messages
    }

    pub(crate) fn heard(&mut self, slot: u8, group: Name, is_paused: bool) {
        let slots = self.others.remove(&group).unwrap_or(0) & !(1 << slot) | u64::from(is_paused) << slot;
        if slots != 0 {
            self.others.insert(group, slots);
        }
    }

    /// Forgets the pauses of nodes that have left.
    pub(crate) fn set_servers(&mut self, servers: u64) {
        self.others.retain(|_, slots| {
            *slots &= servers;
            *slots != 0
        });
    }

    /// This node's pauses, for a node that has joined.
    pub(crate) fn announcements(&self) -> impl Iterator<Item = PeerMessage> {
        self.own.iter().map(|group| PeerMessage::Flow { group: group.clone(), is_paused: true })
    }
}
