//! A new daemon that gets no committed configuration goes by the one on its disk: it is responsible for its node whatever the
//! peers and their disks do. `failover::authority` limits what it may do with it.

use std::sync::Arc;

use ringbeat_cluster::limits::PEER_WAIT_NS;
use ringbeat_policy::desired::Desired;

use crate::failover::Version;

/// A new daemon waits so long for a committed configuration, in ns. Healthy nodes need some milliseconds.
const COMMIT_WAIT_NS: u64 = 1_000_000_000;

/// The waits of a daemon until its first committed configuration.
#[derive(Debug, Default)]
pub(super) struct StartupWaits {
    /// The newest configuration on disk, until it is used.
    pub(super) stored: Option<(Version, Arc<Desired>)>,
    use_at_ns: Option<u64>,
    /// It has availability first, and this node does not presume its peer down yet.
    pub(super) awaits_peer: bool,
    presume_at_ns: Option<u64>,
}

impl StartupWaits {
    /// The stored configuration, once. The wait begins when it is needed.
    pub(super) fn take_stored(
        &mut self,
        is_needed: bool,
        waits: bool,
        now_ns: u64,
    ) -> Option<(Version, Arc<Desired>)> {
        self.use_at_ns = is_needed.then(|| self.use_at_ns.unwrap_or(now_ns + COMMIT_WAIT_NS));
        let at_ns = self.use_at_ns?;
        self.stored.take_if(|_| !waits || at_ns <= now_ns)
    }

    /// True once, when this node has been alone for long enough.
    pub(super) fn ends_peer_wait(&mut self, is_alone: bool, waits: bool, now_ns: u64) -> bool {
        self.presume_at_ns =
            (is_alone && self.awaits_peer).then(|| self.presume_at_ns.unwrap_or(now_ns + PEER_WAIT_NS));
        let ends = self.presume_at_ns.take_if(|at_ns| !waits || *at_ns <= now_ns).is_some();
        self.awaits_peer &= !ends;
        ends
    }

    pub(super) fn next_timeout(&self) -> Option<u64> {
        self.use_at_ns.filter(|_| self.stored.is_some()).or(self.presume_at_ns)
    }
}
