//! Keeps a member in the view during its graceful restart.
//!
//! A handshake needs the daemon, so a restarting member cannot meet a daemon that starts meanwhile, and the choice may prefer that
//! one. But the member's kernel keeps its lease for as long as the installed view stays. So no view without the member is announced
//! until its next daemon has had time for the handshake.
//!
//! Safety does not rest on this file: it only delays an announcement. The member's kernel ends a restart that takes too long.

use super::Membership;
use super::choice::bits;
use super::row::Row;
use crate::limits::{NEWCOMER_WAIT_NS, YIELD_INTERVALS};
use crate::mutation::Mutation;

/// The peers whose graceful restart has just ended.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RestartWait {
    slots: u64,
    /// When the last of them ended, in ns.
    since_ns: u64,
}

impl Membership {
    /// These peers have ended their graceful restart.
    pub(super) fn restarts_ended(&mut self, slots: u64, now_ns: u64) {
        if slots != 0 {
            self.restart_wait = RestartWait { slots: slots | self.just_restarted(now_ns), since_ns: now_ns };
        }
    }

    /// Whether a view of these members has to wait, because it leaves out a node only for a graceful restart.
    pub(super) fn awaits_restart(&self, members: u64, now_ns: u64) -> bool {
        let (view, own) = (self.installed.view, self.own_row());
        let dropped = view.members & own.heard & !members;
        if dropped == 0 || matches!(self.mutation, Mutation::RestartingExcluded | Mutation::RestartUnawaited)
        {
            return false;
        }
        let ballot = self.ballot(&view);
        // The restarted node itself must not conclude that the others have left it out.
        let is_new = self.config.adopted.is_some() && now_ns < self.met_by_ns(self.config.started_ns);
        let awaited = if is_new && !ballot.has_quorum(members) {
            dropped
        } else {
            dropped & (self.restarting | self.just_restarted(now_ns))
        };
        // The wait is of no use to a node that is leaving, or that has no lease in the installed view anyway.
        let has_lease = |row: &Row| {
            row.hears(own.slot) && row.fits(&own) && ballot.has_quorum(view.members & own.heard & row.heard)
        };
        bits(awaited).filter_map(|slot| self.row(slot)).any(has_lease)
    }

    /// The times at which such a wait may end.
    pub(super) fn restart_timeouts(&self) -> impl Iterator<Item = u64> {
        let own = self.config.adopted.map(|_| self.config.started_ns);
        let peers = (self.restart_wait.slots != 0).then_some(self.restart_wait.since_ns);
        own.into_iter().chain(peers).map(|since_ns| self.met_by_ns(since_ns))
    }

    fn just_restarted(&self, now_ns: u64) -> u64 {
        if now_ns < self.met_by_ns(self.restart_wait.since_ns) { self.restart_wait.slots } else { 0 }
    }

    /// When a daemon that began at this time has met all others, and their rows say so.
    const fn met_by_ns(&self, since_ns: u64) -> u64 {
        since_ns + NEWCOMER_WAIT_NS + YIELD_INTERVALS * self.config.interval_ns
    }
}
