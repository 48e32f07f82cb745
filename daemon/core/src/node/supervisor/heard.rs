//! Follows which nodes are heard, and reports that to the controller.

use ringbeat_cluster::detector::PeerState;
use ringbeat_cluster::slots::bits;

use super::{Kernel, Output, Supervisor};
use crate::node::messages::ToController;

impl Supervisor {
    /// The nodes that have announced their shutdown, and that the controller still counts as running.
    pub fn departing_nodes(&self) -> impl Iterator<Item = u8> {
        let [machines, ..] = self.reported.running;
        self.peers().filter(move |slot| match self.detector.peer_state(*slot) {
            PeerState::Leaving => true,
            PeerState::Left => machines >> slot & 1 == 1,
            _ => false,
        })
    }

    /// Asks a member that another one has dropped. If its daemon has died, its kernel says so, and that ends the promise to it.
    pub(super) fn check_doubted(&mut self, kernel: &mut impl Kernel) {
        let doubted: u64 = self.membership.doubted();
        if doubted & !std::mem::replace(&mut self.reported.doubted, doubted) != 0 {
            kernel.probe_now();
        }
    }

    /// A stalled or dead daemon is not in the row, but its machine is on.
    pub(super) fn report_running(&mut self) {
        let daemons: u64 = self.membership.heard_by_members();
        let machines: u64 = daemons | self.detector.heard_without_daemon();
        let restarting: u64 = bits(machines)
            .filter(|slot| self.detector.peer_state(*slot) == PeerState::Handover)
            .fold(0, |set, slot| set | 1 << slot);
        let heard: [u64; 3] = [machines, daemons, restarting];
        if std::mem::replace(&mut self.reported.running, heard) != heard {
            self.outputs.push_back(Output::Controller(ToController::Heard { machines, daemons, restarting }));
        }
    }
}
