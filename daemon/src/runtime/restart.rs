//! Carries out a graceful restart.

use std::time::Duration;

use ringbeat_control::Event;
use ringbeat_core::node::admin::{RestartConditions, RestartObstacle, RestartStep};
use ringbeat_core::node::supervisor::Input;
use ringbeat_failover_node::operations::restart_obstacle;

use ringbeat_mailbox::{RecvTimeoutError, mailbox};

use super::Runtime;
use super::events::record;
use crate::messages::{FailoverMessage, PendingRestart};
use crate::plane::Mode;
use crate::sys::clock::boot_ns;

/// The least time that a restart may take. After an upgrade the kernel verifies new programs, which on a busy
/// machine outlasts the default `daemon_stall_ms`; a late daemon would have its node fenced.
const WINDOW_MS: u32 = 10_000;
/// The longest wait for the failover thread to save its state.
const SAVE_NS: u64 = 2_000_000_000;

impl Runtime {
    pub(super) fn kernel_links(&self) -> u8 {
        let links = self.kernel.links.iter().zip(&self.links.all);
        let with_xdp = links.filter(|(_, view)| view.binding.datapath.mode != Mode::Socket);
        with_xdp.fold(0, |set, (link, _)| set | 1 << link.id)
    }

    pub(super) fn restart_conditions(&self) -> RestartConditions {
        RestartConditions {
            store_error: self.threads.ring.state().now().trouble,
            serves_corosync: self.info.config.corosync().is_some_and(|it| it.start_pacemaker)
                || self.threads.corosync.as_ref().is_some_and(|it| it.has_clients()),
            kernel_links: self.kernel.plane.is_kernel().then(|| self.kernel_links()),
            is_pinned: self.info.pins.is_some(),
            is_list_written: self.files.reserve.is_written(self.writes.new_list),
        }
    }

    pub(super) fn obstacle_text(&self, obstacle: RestartObstacle) -> String {
        restart_obstacle(obstacle, |slot| self.events.name_of(slot))
    }

    /// The longest graceful restart.
    pub(super) fn restart_window_ms(&self) -> u32 {
        self.info.config.cluster().daemon_stall_ms().max(WINDOW_MS)
    }

    /// Announces a planned restart of this daemon; gives its end.
    pub(super) fn hand_over(&mut self, ms: u32) -> u64 {
        let until_ns = boot_ns() + u64::from(ms) * 1_000_000;
        self.restart_until_ns = until_ns;
        self.feed(Input::HandOver(until_ns));
        self.threads.failover.tell(FailoverMessage::HandOver(until_ns));
        self.events.journal.tell(record(Event::Handover { ms }, boot_ns()));
        until_ns
    }

    /// Announces a graceful restart if a signal asks for one; true when the daemon is to exit, gracefully or not.
    pub(super) fn is_restart_due(&mut self) -> bool {
        let (now_ns, is_running) = (self.now_ns, !self.supervisor.is_stopping());
        match self.threads.stop.take_restart().filter(|_| is_running) {
            Some(Ok(key)) => {
                self.restart.begin(key, now_ns);
                self.threads.failover.tell(FailoverMessage::Drain);
            }
            Some(Err(why)) => return refuse(&why),
            None => {}
        }
        if self.restart.next_timeout().is_none_or(|at_ns| now_ns < at_ns) {
            return false;
        }
        let host = self.restart_conditions();
        match self.restart.poll(&self.supervisor, &host, now_ns) {
            Some(RestartStep::Announce) => _ = self.hand_over(self.restart_window_ms()),
            Some(RestartStep::ShutDown(obstacle)) => return refuse(&self.obstacle_text(obstacle)),
            Some(RestartStep::Exit) => return true,
            None => {}
        }
        false
    }

    /// Ends the failover thread. For a graceful restart, waits until that has saved its state.
    pub(super) fn end_failover(&self, is_graceful: bool) {
        let (done, mut saved) = mailbox(1, None);
        let restart = is_graceful.then_some(PendingRestart { until_ns: self.restart_until_ns, done });
        self.threads.failover.tell(FailoverMessage::End(restart));
        // The next daemon needs most of the time that is left.
        let wait_ns = SAVE_NS.min(self.restart_until_ns.saturating_sub(boot_ns()) / 4);
        if is_graceful && saved.recv_timeout(Duration::from_nanos(wait_ns)) == Err(RecvTimeoutError::Timeout)
        {
            tracing::warn!("the failover thread has not saved its state in time; absent nodes may be fenced");
        }
    }
}

/// The signal leads to a clean shutdown instead, because systemd would kill a daemon that stayed.
fn refuse(why: &str) -> bool {
    tracing::warn!(why, "no graceful restart: this node's resources are stopped or moved");
    true
}
