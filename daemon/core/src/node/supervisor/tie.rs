//! What the [tie-breaking vote](ringbeat_cluster::membership::TieStanding) of two nodes reads from the lease table, and changes there.

use ringbeat_cluster::membership;
use ringbeat_common::lease;

use super::{Kernel, Supervisor, gates};

impl Supervisor {
    /// The lease table has the vote of the previous daemon, so nothing has to be saved for a graceful restart.
    pub(super) fn resume_tie_vote(&mut self, kernel: &impl Kernel) {
        if self.membership.installed().view.is_some() && gates::alone_from_ns(kernel).is_some() {
            self.membership.resume_tie_vote();
        }
    }

    /// Tells membership once the peer's promise covers all of this node's lease.
    pub(super) fn check_granted(&mut self, kernel: &mut impl Kernel, now_ns: u64) {
        if self.membership.awaits_grant()
            && gates::alone_from_ns(kernel).is_none()
            && lease::until_us(kernel) > kernel.load(lease::CARRIED_MAX_US)
        {
            let view = lease::installed(kernel);
            self.update_views(membership::Input::Granted { view }, kernel, now_ns);
        }
    }

    /// This node has got the vote, or is giving it up.
    pub(super) fn recount(&mut self, kernel: &mut impl Kernel) {
        let ballot = self.membership.ballot(&lease::installed(kernel));
        self.gates.recount(&ballot, self.config.membership.own, kernel);
    }
}
