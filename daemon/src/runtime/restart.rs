//! Whether a graceful restart is possible, and the one that a signal asks for.

use ringbeat_core::membership::choice::bits;
use ringbeat_core::state::{Short, Standing};

use ringbeat_control::Event;
use ringbeat_core::node::supervisor::Input;

use super::Runtime;
use super::events::record;
use crate::messages::FailoverMessage;
use crate::plane::Mode;
use crate::sys::clock::boot_ns;

/// Between announcing a graceful restart and exiting, so that the failover thread can save its attributes.
const DELAY_NS: u64 = 30_000_000;
/// The least time that a restart by signal may take. After an upgrade the kernel verifies new programs, which on a busy
/// machine outlasts the default `daemon_stall_ms`; a late daemon would have its node fenced.
const WINDOW_MS: u32 = 10_000;

impl Runtime {
    /// Why the kernel could not stand in for this daemon during a restart.
    pub fn restart_obstacle(&self) -> Option<String> {
        let text = if self.info.config.corosync().is_some() {
            "the clients of the Corosync service would lose their connections, and Pacemaker would fence this \
             node; use a normal restart"
        } else if !self.kernel.plane.is_kernel() {
            "heartbeats use plain sockets, which stop with the daemon; use a normal restart"
        } else if self.info.pins.is_none() {
            "the BPF programs are not pinned, so they stop with the daemon; use a normal restart"
        } else if !self.supervisor.may_hand_over() || !self.files.reserve.is_written(self.writes.new_list) {
            "the [[address]] entries are being changed; wait until `ringbeat quorum` shows no change, or use a \
             normal restart"
        } else if self.lacks_votes_for_state() {
            "too few nodes are online for the restarted daemon to load the cluster configuration; start the \
             others or, with two nodes, power off the other one and run `ringbeat fence NODE --confirm`"
        } else {
            return self.socket_only_peer();
        };
        Some(text.to_owned())
    }

    fn lacks_votes_for_state(&self) -> bool {
        let state = self.threads.ring.state().now();
        state.standing == Standing::Short(Short::Votes)
            && state.committed.is_some()
            && self.quorum_report().quorate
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

    /// Announces a planned restart of this daemon; gives its end.
    pub(super) fn hand_over(&mut self, ms: u32) -> u64 {
        let until_ns = boot_ns() + u64::from(ms) * 1_000_000;
        self.feed(Input::HandOver(until_ns));
        self.threads.failover.tell(FailoverMessage::HandOver(until_ns));
        self.events.journal.tell(record(Event::Handover { ms }, boot_ns()));
        until_ns
    }

    /// Announces a graceful restart if a signal asks for one; true when the daemon is to exit, gracefully or not.
    pub(super) fn is_restart_due(&mut self) -> bool {
        let now_ns = self.now_ns;
        if let Some(successor) = self.threads.stop.take_restart().filter(|_| !self.supervisor.is_stopping()) {
            let obstacle = match successor {
                Ok(key) if key == self.keys.used.cluster_id => self.restart_obstacle(),
                Ok(_) => Some("the key file has changed".to_owned()),
                Err(why) => Some(why),
            };
            if let Some(why) = obstacle {
                tracing::warn!(why, "no graceful restart: this node's resources are stopped or moved");
                return true;
            }
            if !self.supervisor.is_leaving() {
                self.hand_over(self.info.config.cluster().daemon_stall_ms().max(WINDOW_MS));
                self.restart_at_ns = Some(now_ns + DELAY_NS);
            }
        }
        self.restart_at_ns.take_if(|at_ns| now_ns >= *at_ns).is_some()
    }
}
