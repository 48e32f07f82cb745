//! Whether a graceful restart is possible, and the one that a signal asks for.

use std::time::Duration;

use ringbeat_core::membership::choice::bits;

use ringbeat_control::Event;
use ringbeat_core::node::supervisor::Input;

use ringbeat_mailbox::{RecvTimeoutError, mailbox};

use super::Runtime;
use super::events::record;
use crate::messages::{FailoverMessage, PendingRestart};
use crate::plane::Mode;
use crate::sys::clock::boot_ns;

/// Between announcing a graceful restart and exiting, so that the peers hear of it.
const DELAY_NS: u64 = 30_000_000;
/// The least time that a restart may take. After an upgrade the kernel verifies new programs, which on a busy
/// machine outlasts the default `daemon_stall_ms`; a late daemon would have its node fenced.
const WINDOW_MS: u32 = 10_000;
/// A restart by signal waits so long for actions and scripts, or until the running actions time out.
const DRAIN_NS: u64 = 30_000_000_000;
/// The longest wait for the failover thread to save its state.
const SAVE_NS: u64 = 2_000_000_000;

/// The stages of a graceful restart.
#[derive(Default)]
pub(super) struct RestartProgress {
    /// It waits for the failover thread: the cluster id of the next daemon's key, and the end of the wait.
    draining: Option<(u64, u64)>,
    /// When the daemon exits for a restart by signal.
    pub(super) exit_at_ns: Option<u64>,
    /// The end of the last announced restart.
    until_ns: u64,
}

impl RestartProgress {
    /// Takes [`MainMessage::BusyUntil`](crate::messages::MainMessage::BusyUntil).
    pub(super) fn set_busy(&mut self, busy_until_ns: Option<u64>) {
        if let Some((_, until_ns)) = &mut self.draining {
            *until_ns = busy_until_ns.map_or(0, |busy_ns| busy_ns.max(*until_ns));
        }
    }
}

impl Runtime {
    /// Why the kernel could not stand in for this daemon during a restart. `key` is the cluster id of the next daemon's key.
    pub fn restart_obstacle(&self, key: Option<u64>) -> Option<String> {
        if let Some(trouble) = self.threads.ring.state().now().trouble {
            return Some(format!("the next daemon could not open the configuration store: {trouble}"));
        }
        let text = if key.is_some_and(|key| key != self.keys.used.cluster_id) {
            "the key file has changed"
        } else if self.info.config.corosync().is_some() {
            "the clients of the Corosync service would lose their connections, and Pacemaker would fence this \
             node; use a normal restart"
        } else if !self.kernel.plane.is_kernel() {
            "heartbeats use plain sockets, which stop with the daemon; use a normal restart"
        } else if self.info.pins.is_none() {
            "the BPF programs are not pinned, so they stop with the daemon; use a normal restart"
        } else if !self.supervisor.may_hand_over() || !self.files.reserve.is_written(self.writes.new_list) {
            "the [[address]] entries are being changed; wait until `ringbeat quorum` shows no change, or use a \
             normal restart"
        } else {
            return self.socket_only_peer();
        };
        Some(text.to_owned())
    }

    /// Names a peer that only the daemon answers, because no link to it has XDP.
    pub fn socket_only_peer(&self) -> Option<String> {
        let links = self.kernel.links.iter().zip(&self.links.all);
        let with_xdp = links.filter(|(_, view)| view.binding.datapath.mode != Mode::Socket);
        let with_xdp = with_xdp.fold(0u8, |set, (link, _)| set | 1 << link.id);
        let mut peers = bits(self.supervisor.detector().heard() & !(1 << self.kernel.identity.slot));
        let slot = peers.find(|slot| self.supervisor.detector().links_of(*slot) & with_xdp == 0)?;
        let name = self.info.config.nodes().iter().find(|node| node.slot() == slot)?.name();
        Some(format!("heartbeats of {name} are answered only on sockets, which stop with the daemon"))
    }

    /// The longest graceful restart.
    pub(super) fn restart_window_ms(&self) -> u32 {
        self.info.config.cluster().daemon_stall_ms().max(WINDOW_MS)
    }

    /// Announces a planned restart of this daemon; gives its end.
    pub(super) fn hand_over(&mut self, ms: u32) -> u64 {
        let until_ns = boot_ns() + u64::from(ms) * 1_000_000;
        self.restart.until_ns = until_ns;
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
                self.restart.draining = Some((key, now_ns + DRAIN_NS));
                self.threads.failover.tell(FailoverMessage::Drain);
            }
            Some(Err(why)) => return refuse(&why),
            None => {}
        }
        if let Some((key, _)) =
            self.restart.draining.take_if(|(_, until_ns)| is_running && now_ns >= *until_ns)
        {
            if let Some(why) = self.restart_obstacle(Some(key)) {
                return refuse(&why);
            }
            if !self.supervisor.is_leaving() {
                self.hand_over(self.restart_window_ms());
                self.restart.exit_at_ns = Some(now_ns + DELAY_NS);
            }
        }
        self.restart.exit_at_ns.take_if(|at_ns| now_ns >= *at_ns).is_some()
    }

    /// Ends the failover thread. For a graceful restart, waits until that has saved its state.
    pub(super) fn end_failover(&self, is_graceful: bool) {
        let (done, mut saved) = mailbox(1, None);
        let restart = is_graceful.then_some(PendingRestart { until_ns: self.restart.until_ns, done });
        self.threads.failover.tell(FailoverMessage::End(restart));
        // The next daemon needs most of the time that is left.
        let wait_ns = SAVE_NS.min(self.restart.until_ns.saturating_sub(boot_ns()) / 4);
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
