//! A graceful restart: wait for the running actions, check that the kernel can stand in, announce the restart, and exit.

use super::{AdminOperation, OperationName, WaitReason};
use crate::node::supervisor::Supervisor;

/// Between the announcement and the exit, so that the peers hear of it, in ns.
const DELAY_NS: u64 = 30_000_000;
/// A restart waits so long for actions and scripts, or until the running actions time out, in ns.
const DRAIN_NS: u64 = 30_000_000_000;

/// What a restart needs of the host.
#[derive(Clone, Debug)]
pub struct RestartConditions {
    /// Why the store cannot write.
    pub store_error: Option<String>,
    /// A client of Corosync is connected, or the daemon starts Pacemaker.
    pub serves_corosync: bool,
    /// The ids of the links on which the kernel answers heartbeats; none if it has no BPF programs.
    pub kernel_links: Option<u8>,
    /// The BPF programs outlive the daemon.
    pub is_pinned: bool,
    /// The `[[address]]` entries in force are on disk.
    pub is_list_written: bool,
}

/// Why the kernel could not stand in for the daemon.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestartObstacle {
    /// The next daemon could not open the store.
    Store(String),
    /// The next daemon would use another key.
    KeyChanged,
    /// Corosync's clients would lose their connections.
    CorosyncClients,
    /// Heartbeats use sockets.
    Sockets,
    /// The BPF programs would end with the daemon.
    Unpinned,
    /// The `[[address]]` entries are being changed.
    AddressChange,
    /// This peer is heard only on links that use sockets.
    SocketPeer(u8),
}

impl RestartConditions {
    /// `key` is the id of the next daemon's key.
    pub fn obstacle(&self, supervisor: &Supervisor, key: Option<u64>) -> Option<RestartObstacle> {
        Some(if let Some(error) = &self.store_error {
            RestartObstacle::Store(error.clone())
        } else if key.is_some_and(|key| key != supervisor.keyring().held().used) {
            RestartObstacle::KeyChanged
        } else if self.serves_corosync {
            RestartObstacle::CorosyncClients
        } else if self.kernel_links.is_none() {
            RestartObstacle::Sockets
        } else if !self.is_pinned {
            RestartObstacle::Unpinned
        } else if !supervisor.may_hand_over() || !self.is_list_written {
            RestartObstacle::AddressChange
        } else {
            return RestartObstacle::socket_peer(supervisor, self.kernel_links?);
        })
    }
}

impl RestartObstacle {
    /// A peer that only the daemon answers.
    pub fn socket_peer(supervisor: &Supervisor, kernel_links: u8) -> Option<Self> {
        let detector = supervisor.detector();
        let mut heard = supervisor.peers().filter(|slot| detector.heard() >> slot & 1 == 1);
        heard.find(|slot| detector.links_of(*slot) & kernel_links == 0).map(Self::SocketPeer)
    }
}

/// What the main loop is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestartStep {
    /// Announces the restart to the peers.
    Announce,
    /// Stops the supervisor.
    Exit,
    /// Shuts down cleanly instead, because systemd would kill a daemon that stayed.
    ShutDown(RestartObstacle),
}

/// The restart that a signal has asked for.
#[derive(Debug, Default)]
pub struct DaemonRestart {
    /// The id of the next daemon's key, and the end of the wait for the controller.
    draining: Option<(u64, u64)>,
    exit_at_ns: Option<u64>,
}

impl DaemonRestart {
    /// Begins one. The controller has to be told to drain.
    pub const fn begin(&mut self, key: u64, now_ns: u64) {
        self.draining = Some((key, now_ns + DRAIN_NS));
    }

    /// Takes the controller's [`Output::Draining`](crate::node::controller::Output::Draining).
    pub fn set_busy(&mut self, busy_until_ns: Option<u64>) {
        if let Some((_, until_ns)) = &mut self.draining {
            *until_ns = busy_until_ns.map_or(0, |busy_ns| busy_ns.max(*until_ns));
        }
    }

    /// When [`Self::poll`] is due.
    pub fn next_timeout(&self) -> Option<u64> {
        self.exit_at_ns.or(self.draining.map(|(_, until_ns)| until_ns))
    }

    /// The step that is due.
    pub fn poll(
        &mut self,
        supervisor: &Supervisor,
        host: &RestartConditions,
        now_ns: u64,
    ) -> Option<RestartStep> {
        if self.exit_at_ns.take_if(|at_ns| *at_ns <= now_ns).is_some() {
            return Some(RestartStep::Exit);
        }
        let (key, _) = self.draining.take_if(|(_, until_ns)| *until_ns <= now_ns)?;
        if supervisor.is_stopping() || supervisor.is_leaving() {
            return None;
        }
        let obstacle = host.obstacle(supervisor, Some(key));
        self.exit_at_ns = obstacle.is_none().then_some(now_ns + DELAY_NS);
        Some(obstacle.map_or(RestartStep::Announce, RestartStep::ShutDown))
    }

    /// None unless it waits.
    pub fn report(&self) -> Option<AdminOperation> {
        self.draining.map(|_| AdminOperation::waiting(OperationName::RestartDaemon, WaitReason::Actions))
    }
}
