//! Peers that a view has left out during their graceful restart.
//!
//! A kernel cannot accept a daemon that has just started, so the view with that daemon may lack the restarting node. The members that
//! hear the node say so, and the coordinator does not fence it meanwhile.

use ringbeat_policy::signal::{NodeSignal, SignalChange, SignalKind};

use super::Controller;

/// The time that a node has to join after its restart.
const JOIN_NS: u64 = 1_000_000_000;

#[derive(Debug, Default)]
pub(super) struct RestartingPeers {
    restarting: u64,
    /// Those whose restart has just ended.
    joining: u64,
    pub(super) joined_by_ns: Option<u64>,
}

impl RestartingPeers {
    pub(super) const fn hear(&mut self, restarting: u64, daemons: u64, now_ns: u64) {
        let restarted: u64 = self.restarting & !restarting;
        if restarted != 0 {
            self.joined_by_ns = Some(now_ns + JOIN_NS);
        }
        self.joining = (self.joining | restarted) & daemons;
        self.restarting = restarting;
    }

    pub(super) fn signal(&mut self, members: u64, now_ns: u64) -> SignalChange {
        if self.joined_by_ns.take_if(|at_ns| *at_ns <= now_ns).is_some() {
            self.joining = 0;
        }
        let slots: u64 = (self.restarting | self.joining) & !members;
        SignalChange::to(
            (slots != 0).then_some(NodeSignal::RestartingPeers { slots }),
            &SignalKind::RestartingPeers.name(),
        )
    }
}

impl Controller {
    pub(super) fn report_restarting_peers(&mut self) {
        let change: SignalChange = self.restarting_peers.signal(self.view.members, self.now_ns);
        self.publish(change);
    }
}
