//! The main loop's sleep between two rounds.
//!
//! A busy loop has a round every [`ROUND_NS`]. An idle one has a round only for a timer or for the look over the cells, and
//! otherwise wakes just to renew its beat, which costs a fraction of a round.

use std::os::fd::AsFd as _;

use ringbeat_cluster::limits::IDLE_ROUND_NS;
use ringbeat_core::node::supervisor::ROUND_NS;
use rustix::event::{PollFd, PollFlags, poll};

use super::{IDLE_AFTER_NS, LOOK_NS, Runtime};
use crate::netstack::netlink::Subscription;
use crate::sys::clock::{boot_ns, timespec};

/// The longest time between two beats. Peers notice a stall of an idle loop later by this time, less [`ROUND_NS`].
const BEAT_NS: u64 = 50_000_000;
/// The least time between two looks that share their rounds with timers.
const LOOK_MIN_NS: u64 = 10_000_000;

const _: () = assert!(LOOK_NS <= IDLE_ROUND_NS, "routine messages wait for the next look");

impl Runtime {
    /// Returns when a round is due.
    pub(super) fn wait(&mut self) {
        let now_ns: u64 = boot_ns();
        let timeouts: [Option<u64>; 3] =
            [self.supervisor.next_timeout(), Some(self.floating.next_timeout()), self.restart.next_timeout()];
        // The quorum of Corosync's clients expires unless each round renews it.
        let is_idle: bool = now_ns >= self.active_ns + IDLE_AFTER_NS && self.threads.corosync.is_none();
        let round_ns: u64 = if is_idle { self.look_ns } else { now_ns + ROUND_NS };
        let until_ns: u64 = timeouts.into_iter().flatten().fold(round_ns, u64::min);
        let has_timed_out: bool = self.sleep(until_ns);
        // A timer's round takes the next look along, which then needs no round of its own.
        if is_idle && has_timed_out && until_ns + LOOK_NS >= self.look_ns + LOOK_MIN_NS {
            self.look_ns = until_ns;
        }
    }

    /// Returns false if something has arrived before `until_ns`.
    fn sleep(&self, until_ns: u64) -> bool {
        let fds = [self.kernel.plane.events_fd(), self.threads.inbox.wake.as_fd()].into_iter();
        let fds =
            fds.chain(self.carrier.as_ref().map(Subscription::fd)).chain(self.links.fds(&self.kernel.plane));
        let mut fds: Vec<PollFd<'_>> = fds.map(|fd| PollFd::from_borrowed_fd(fd, PollFlags::IN)).collect();
        loop {
            let now_ns: u64 = boot_ns();
            let wake_ns: u64 = until_ns.min(now_ns + BEAT_NS);
            // Peers must not count the longer sleep towards a stall.
            self.kernel.plane.beat(wake_ns.saturating_sub(ROUND_NS).max(self.now_ns));
            if poll(&mut fds, Some(&timespec(wake_ns.saturating_sub(now_ns)))) != Ok(0) {
                break;
            }
            if wake_ns == until_ns {
                return true;
            }
        }
        if !fds[1].revents().is_empty() {
            self.threads.inbox.wake.clear();
        }
        false
    }
}
