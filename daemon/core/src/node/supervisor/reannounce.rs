//! Decides when the address resources that a node already holds are announced again.
//!
//! Neighbours can have another MAC address for one only if its gate was closed, or if a node that is a member now has held it too.
//! Neither follows from the loss of another node. Announcing then would cost every survivor seven packets for each of its addresses,
//! while the lost node's resources wait.

use std::mem;

use ringbeat_common::lease::{self, Words};
use ringbeat_common::limits::SERVICE_GATE;
use ringbeat_common::view::View;

/// The gate of resources needs both a lease and the controller's word, in either order. So each of the two repeats the announcements.
#[derive(Debug, Default)]
pub(super) struct Reannouncement {
    /// The controller's next opening of the gate changes nothing for the neighbours.
    is_opening_quiet: bool,
    /// The same for the next lease, if it comes before the carried one ends at this time. None: an announcement is due anyway.
    carried_until_ns: Option<u64>,
    /// The table's count of lapses at the last lease. An installation drops the events of the view before.
    lapses: u64,
}

impl Reannouncement {
    /// `view` has just been installed in the table, after `before`.
    pub(super) fn installed(&mut self, before: &View, view: &View, table: &impl Words, now_ns: u64) {
        let has_only_lost: bool = view.members != before.members && view.members & !before.members == 0;
        if !has_only_lost || !lease::is_open(table, SERVICE_GATE, now_ns) {
            (self.is_opening_quiet, self.carried_until_ns) = (false, None);
        } else if let Some(until_ns) = &mut self.carried_until_ns {
            *until_ns = table.load(lease::GATES + 2 * SERVICE_GATE + 1) * 1000;
        }
    }

    /// The controller has opened the gate, which `was_shut` until then. Returns whether to announce.
    pub(super) fn opened(&mut self, was_shut: bool) -> bool {
        !mem::replace(&mut self.is_opening_quiet, true) || was_shut
    }

    /// The lease has become valid at `stamp_ns`. Returns whether to announce.
    pub(super) fn leased(&mut self, table: &impl Words, stamp_ns: u64) -> bool {
        let lapses: u64 = table.load(lease::LAPSES);
        let has_lapsed: bool = mem::replace(&mut self.lapses, lapses) != lapses;
        // A further lease in this view follows a lapse.
        self.carried_until_ns.replace(0).is_none_or(|until_ns| stamp_ns >= until_ns) || has_lapsed
    }
}
