//! Keeps a silent holder in the view for as long as it may only be [paused](crate::pause).
//!
//! The rows drop the holder as usual, and the others renew their leases under the installed view. If the holder returns in time, that
//! view is the choice again: nothing has moved, and its gates open with the next grants. A node that holds nothing is not waited for.
//!
//! Safety does not rest on this file: it only delays an announcement. A view needs the announcements of all its members, so where their
//! waits differ, the longest applies.

use std::collections::BTreeMap;

use super::Membership;
use crate::mutation::Mutation;

/// The silent holders, each with the end of its wait in ns.
#[derive(Clone, Debug, Default)]
pub(super) struct PauseWait(BTreeMap<u8, u64>);

impl PauseWait {
    /// The peer's incarnation is over, so it was not paused.
    pub(super) fn cancel(&mut self, slot: u8) {
        self.0.remove(&slot);
    }

    pub(super) fn timeouts(&self) -> impl Iterator<Item = u64> {
        self.0.values().copied()
    }
}

impl Membership {
    /// A peer has fallen silent. If it is a member and holds something, no view without it is announced before `until_ns`.
    /// Returns whether that is so.
    pub fn wait_for_pause(&mut self, slot: u8, until_ns: u64) -> bool {
        let is_holder: bool =
            self.installed.view.has(slot) && self.row(slot).is_some_and(|row| row.holds != 0);
        if is_holder {
            self.pause_wait.0.insert(slot, until_ns);
        }
        is_holder
    }

    /// Whether a view of these members has to wait.
    pub(super) fn awaits_pause(&self, members: u64, now_ns: u64) -> bool {
        let dropped: u64 = self.installed.view.members & !members;
        let is_awaited = |(slot, until_ns): (&u8, &u64)| dropped >> slot & 1 == 1 && now_ns < *until_ns;
        self.pause_wait.0.iter().any(is_awaited) && self.mutation != Mutation::PauseUnawaited
    }
}
