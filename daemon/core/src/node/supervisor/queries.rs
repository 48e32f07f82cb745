//! What the supervisor's thread may read of it.

use ringbeat_cluster::detector::Detector;
use ringbeat_cluster::handshake::Handshake;
use ringbeat_cluster::keyring::Keyring;
use ringbeat_cluster::membership::Membership;

use super::{Gate, Supervisor};

impl Supervisor {
    /// The slots of the other configured nodes.
    pub fn peers(&self) -> impl Iterator<Item = u8> {
        self.config.detector.peers.iter().copied().filter(|slot| *slot != self.config.membership.own)
    }

    /// This node's slot.
    pub const fn own_slot(&self) -> u8 {
        self.config.membership.own
    }

    /// The failure detection timeout of a link, in ns.
    pub fn link_timeout_ns(&self, link: u8) -> Option<u64> {
        self.config.detector.links.iter().find(|times| times.link == link).map(|times| times.deadline_ns)
    }

    /// Whether this node is cut off from a client network, and runs no resource.
    pub const fn is_idle(&self) -> bool {
        self.is_idle
    }

    /// The state of links and peers.
    pub const fn detector(&self) -> &Detector {
        &self.detector
    }

    /// The handshake.
    pub const fn handshake(&self) -> &Handshake {
        &self.handshake
    }

    /// The keys of all nodes.
    pub const fn keyring(&self) -> &Keyring {
        &self.keyring
    }

    /// Views and quorum.
    pub const fn membership(&self) -> &Membership {
        &self.membership
    }

    /// The gates of the `[[address]]` entries.
    pub fn gates(&self) -> &[Gate] {
        &self.gates.all
    }

    /// Lease events that were lost, and made up for.
    pub const fn events_lost(&self) -> u64 {
        self.gates.events_lost
    }

    /// The incarnation of another machine with this node's id.
    pub const fn duplicate(&self) -> Option<u64> {
        self.duplicate
    }

    /// Whether a shutdown has begun.
    pub const fn is_stopping(&self) -> bool {
        self.shutdown.has_begun()
    }

    /// Whether the daemon has given up its gates and is about to exit.
    pub const fn is_leaving(&self) -> bool {
        self.shutdown.exit_at_ns.is_some()
    }

    /// Whether a graceful restart is announced.
    pub const fn is_handing_over(&self, now_ns: u64) -> bool {
        self.shutdown.handover_until_ns > now_ns
    }
}
