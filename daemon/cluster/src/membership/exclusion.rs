//! Leaves out a node that still answers heartbeats, without a gap in the leases of the others.
//!
//! A new view grants nothing until the promises to the excluded node have ended, 1.25 leases after the last grant. A member carries
//! only one lease into that view. So this node first stops granting to the excluded node, and announces the view when the rest of
//! that promise is shorter than a carried lease. Meanwhile the members renew their leases under the installed view.
//!
//! A member whose daemon is back at once is the same case, because a new view waits for the promise to its former incarnation. The new
//! daemon cannot tell its peers' incarnations from new ones, so it waits for all that its node has promised.
//!
//! The promise to a crashed node is old enough by the time of its detection, so a failover does not wait here.
//! Safety does not rest on this file: it only withholds grants, and delays an announcement.

use ringbeat_common::lease::{self, Words};
use ringbeat_common::limits::NODES_MAX;

use super::choice::bits;
use super::{Announcement, Membership, Output};
use crate::mutation::Mutation;

#[derive(Clone, Debug)]
pub(super) struct Exclusion {
    /// When the promise to each member of the installed view ends, in ns.
    promises_ns: [u64; NODES_MAX],
    /// When the promises to replaced incarnations end, in ns.
    replaced_ns: u64,
    /// The announcement that waits, and until when.
    pending: Option<(Announcement, u64)>,
}

impl Exclusion {
    pub(super) const NEW: Self = Self { promises_ns: [0; NODES_MAX], replaced_ns: 0, pending: None };

    pub(super) fn next_timeout(&self) -> Option<u64> {
        self.pending.map(|(_, due_ns)| due_ns)
    }

    /// Any announcement leads to a new view, in which the grants are given again.
    pub(super) const fn end(&mut self) {
        self.pending = None;
    }
}

impl Membership {
    /// Reads when the promises end. Call it before each input.
    pub fn read_promises(&mut self, table: &impl Words) {
        if self.mutation != Mutation::ReplacedAtOnce {
            self.exclusion.replaced_ns = table.load(lease::REPLACED_UNTIL_US) * 1000;
        }
        for slot in bits(self.installed.view.members) {
            self.exclusion.promises_ns[usize::from(slot)] = lease::promise_ns(table, slot);
        }
    }

    /// The members that this node hears, and another member no longer does.
    pub fn doubted(&self) -> u64 {
        let members: u64 = self.installed.view.members & self.hears;
        let rows = bits(members).filter_map(|slot| self.row(slot));
        rows.fold(0, |doubted, row| doubted | members & !row.heard)
    }

    /// Whether this announcement has to wait. If so, the grants to the nodes that it leaves out end now.
    pub(super) fn defers(&mut self, announcement: Announcement, now_ns: u64) -> bool {
        let (installed, members) = (self.installed.view, announcement.view.members);
        let peers: u64 = installed.members & !members;
        let promises = bits(peers).map(|slot| self.exclusion.promises_ns[usize::from(slot)]);
        // A new daemon has no lease to keep, but a sole survivor will need its grants.
        let joins_survivor =
            !installed.is_some() && self.survivors() & members & !(1 << self.config.own) != 0;
        let leased_view = if joins_survivor { announcement.view } else { installed };
        // A carried lease began with the last heartbeat before the installation. The rest covers that heartbeat's delay.
        let lease_ns: u64 = u64::from(leased_view.lease_us()) * 1000;
        let carried_ns: u64 = lease_ns.saturating_sub(self.config.interval_ns / 4 * 5);
        let due_ns: u64 = promises.fold(self.exclusion.replaced_ns, u64::max).saturating_sub(carried_ns);
        if due_ns <= now_ns || self.mutation == Mutation::ExcludedAtOnce {
            return false;
        }
        let keeps_leases: bool = carried_ns != 0 && self.ballot(&announcement.view).has_quorum(members);
        if keeps_leases {
            self.outputs.push_back(Output::Withhold { peers });
            self.exclusion.pending = Some((announcement, due_ns));
        }
        keeps_leases
    }

    /// The announcement whose wait is over. It is made even if the choice has changed, because only a new view renews the grants.
    pub(super) fn take_deferred(&mut self, now_ns: u64) -> Option<Announcement> {
        let (announcement, _) = self.exclusion.pending.take_if(|(_, due_ns)| *due_ns <= now_ns)?;
        let (view, own) = (announcement.view, self.own_row());
        let is_newer: bool = view > self.announced.view && view.epoch >= own.floor;
        // A reload causes a new view by itself.
        let is_configured: bool = view.lease_us() == own.lease_us && self.may_run(view.config());
        (is_newer && is_configured && !self.leaving).then_some(announcement)
    }
}
