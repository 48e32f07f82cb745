//! The stages of a clean shutdown and of a graceful restart.

use ringbeat_cluster::membership;
use ringbeat_common::frame::flags;
use ringbeat_common::lease::PROMISE_QUARTERS;

use super::{Kernel, Output, Supervisor};
use crate::mutation::Mutation;
use crate::node::messages::ToController;

/// A stopping node waits so long for its next action or its release, in ns. What still runs then stays behind a closed gate,
/// and the other nodes see a lost node.
const RELEASE_TIMEOUT_NS: u64 = 60_000_000_000;
/// A node without resources waits so long for the end of a change of the node configuration, in ns. A change takes 5.5 s at most,
/// unless a disk hangs.
const CHANGE_TIMEOUT_NS: u64 = 8_000_000_000;
/// A graceful restart waits at most so long for the installation of a view, in ns.
const VIEW_TIMEOUT_NS: u64 = 1_000_000_000;
/// Heartbeats say "leaving" for at least so many ns, and so many intervals.
const LEAVE_MIN_NS: u64 = 50_000_000;
const LEAVE_INTERVALS: u64 = 3;

#[derive(Debug, Default)]
pub(super) struct Shutdown {
    /// Set once a shutdown has begun: the end of the wait for the resources.
    release_by_ns: Option<u64>,
    pub(super) is_released: bool,
    /// A shutdown was asked for during a benchmark's silence, and begins at its end.
    pub(super) is_deferred: bool,
    /// Set once the gates are closed: when the daemon exits.
    pub(super) exit_at_ns: Option<u64>,
    /// The end of an announced graceful restart; 0 for none.
    pub(super) handover_until_ns: u64,
    /// The end of its wait for an announced view.
    view_by_ns: Option<u64>,
}

impl Supervisor {
    /// The controller moves the resources away first. In a graceful restart they stay.
    pub(super) fn stop(&mut self, kernel: &mut impl Kernel, now_ns: u64) {
        if self.shutdown.exit_at_ns.is_some() {
            return;
        }
        // The peers would not hear that a silent node leaves, and would fence it.
        let is_first: bool = !self.shutdown.has_begun() && !self.is_handing_over(now_ns);
        if is_first && self.silence.has_begun() && self.mutation != Mutation::SilentShutdown {
            self.shutdown.is_deferred = !self.shutdown.is_deferred;
            if self.shutdown.is_deferred {
                return tracing::info!("the shutdown waits for the end of the benchmark's silence");
            }
            self.outputs.extend([Output::Stopping, Output::Controller(ToController::Leaving)]);
            self.shutdown.stop_waiting(now_ns);
        } else if !is_first {
            self.shutdown.stop_waiting(now_ns);
        } else if self.duplicate.is_some() {
            self.leave(kernel, now_ns);
        } else {
            self.shutdown.wait_for_actions(0, now_ns);
            self.outputs.extend([Output::Stopping, Output::Controller(ToController::Leaving)]);
        }
    }

    fn leave(&mut self, kernel: &mut impl Kernel, now_ns: u64) {
        self.gates.release(kernel, &mut self.outputs);
        let membership::Config { interval_ns, lease_us, .. } = self.config.membership;
        let lease_us = self.config.previous.as_ref().map_or(0, |it| it.terms.lease_us).max(lease_us);
        self.shutdown.leave(interval_ns, u64::from(lease_us) * 1000, kernel.now_ns());
        tracing::info!("leaving the cluster");
        self.say(kernel);
        self.update_views(membership::Input::Leaving, kernel, now_ns);
    }

    /// Ends the daemon's part in the cluster, once a shutdown or a graceful restart has nothing left to wait for.
    pub(super) fn continue_shutdown(&mut self, kernel: &mut impl Kernel, now_ns: u64) {
        if self.shutdown.has_begun() && self.is_handing_over(now_ns) {
            // The others would install the announced view, and their grants would no longer count here.
            let is_mid_view = self.membership.announced() != self.membership.installed().view
                && self.mutation != Mutation::RestartedMidView;
            if !(is_mid_view && self.shutdown.waits_for_view(now_ns)) {
                self.shutdown.exit_at_ns.get_or_insert(now_ns);
            }
        } else if self.shutdown.may_leave(now_ns)
            && !(self.is_needed_by_change() && self.shutdown.waits_for_change(now_ns))
        {
            self.leave(kernel, now_ns);
        }
    }

    /// Whether the other members would lose their quorum without this node now, and might not once a change is over.
    fn is_needed_by_change(&self) -> bool {
        // The partner ends the change by its own clock. It can be the sole survivor once its store has seen a view of the new voters.
        let has_just_ended = self.config.previous.is_some() && self.membership.underway().is_none();
        (self.membership.is_needed_by_joint_quorum() || has_just_ended && self.membership.is_with_partner())
            && self.mutation != Mutation::LeftWhileJoint
    }
}

impl Shutdown {
    pub(super) const fn has_begun(&self) -> bool {
        self.release_by_ns.is_some()
    }

    /// A running action has its own timeout, however long that is.
    pub(super) fn wait_for_actions(&mut self, busy_until_ns: u64, now_ns: u64) {
        self.release_by_ns = Some(now_ns.max(busy_until_ns).saturating_add(RELEASE_TIMEOUT_NS));
    }

    pub(super) const fn stop_waiting(&mut self, now_ns: u64) {
        self.release_by_ns = Some(now_ns);
    }

    pub(super) fn may_leave(&self, now_ns: u64) -> bool {
        self.exit_at_ns.is_none()
            && self.release_by_ns.is_some_and(|by_ns| self.is_released || now_ns >= by_ns)
    }

    /// Shortens the wait to that for a change, and returns whether time is left. A second signal ends this wait too.
    fn waits_for_change(&mut self, now_ns: u64) -> bool {
        self.release_by_ns = self.release_by_ns.map(|by_ns| by_ns.min(now_ns + CHANGE_TIMEOUT_NS));
        self.release_by_ns.is_some_and(|by_ns| now_ns < by_ns)
    }

    /// Whether a graceful restart has time left to wait for a view. Most of its time is for the next daemon.
    fn waits_for_view(&mut self, now_ns: u64) -> bool {
        let wait_ns = (self.handover_until_ns.saturating_sub(now_ns) / 4).min(VIEW_TIMEOUT_NS);
        now_ns < *self.view_by_ns.get_or_insert(now_ns + wait_ns)
    }

    /// The gates have just been closed. The daemon stays until its last grant has expired.
    pub(super) fn leave(&mut self, interval_ns: u64, lease_ns: u64, now_ns: u64) {
        let promised_ns = lease_ns / 4 * PROMISE_QUARTERS + LEAVE_MIN_NS;
        self.exit_at_ns = Some(now_ns + promised_ns.max(LEAVE_INTERVALS * interval_ns));
    }

    /// The flags of this node's heartbeats.
    pub(super) const fn flags(&self, now_ns: u64) -> u8 {
        let leaving = if self.exit_at_ns.is_some() { flags::LEAVING | flags::RELEASED } else { 0 };
        if self.handover_until_ns > now_ns { leaving | flags::HANDOVER } else { leaving }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    #[test]
    fn a_long_stop_gets_its_own_timeout_and_then_time_for_the_next_action() {
        let mut shutdown = Shutdown::default();
        shutdown.wait_for_actions(125 * SECOND, 5 * SECOND);
        assert!(!shutdown.may_leave(124 * SECOND));
        shutdown.wait_for_actions(0, 95 * SECOND);
        assert!(!shutdown.may_leave(154 * SECOND) && shutdown.may_leave(155 * SECOND));
    }
}
