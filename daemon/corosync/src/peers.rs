//! What the servers of a cluster tell each other, in a process group of their own.
//!
//! ```text
//! byte 0   1 kill: the target's slot (1), the reason     2 device: flags (1), the device's name
//!          3 pause, 4 resume: a group's name                   5 reload
//! ```
//! A message of another kind is ignored.

use bytes::Bytes;
use ringbeat_cluster::cpg::{Name, Piece};

use crate::channel::{Call, Outbound, ServerEnd};

/// Clients can neither join nor list this group.
const GROUP: &[u8] = b"ringbeat-corosync";

/// One message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PeerMessage {
    /// `corosync_cfg_kill_node`.
    Kill { slot: u8, reason: Vec<u8> },
    /// The state of the sender's quorum device.
    Device { flags: u8, name: Vec<u8> },
    /// A client of the sender is behind with this group's messages, or has caught up.
    Flow { group: Name, is_paused: bool },
    /// `corosync_cfg_reload_config`.
    Reload,
}

impl PeerMessage {
    pub(crate) fn parse(bytes: &[u8]) -> Option<Self> {
        match bytes {
            [1, slot, reason @ ..] => Some(Self::Kill { slot: *slot, reason: reason.to_vec() }),
            [2, flags, name @ ..] => Some(Self::Device { flags: *flags, name: name.to_vec() }),
            [kind @ (3 | 4), group @ ..] => {
                Some(Self::Flow { group: Name::new(Bytes::copy_from_slice(group))?, is_paused: *kind == 3 })
            }
            [5, ..] => Some(Self::Reload),
            _ => None,
        }
    }

    /// Sends it to all servers, including this one.
    pub(crate) fn send(&self, ring: &mut ServerEnd) {
        let bytes = match self {
            Self::Kill { slot, reason } => [&[1, *slot], &reason[..]].concat(),
            Self::Device { flags, name } => [&[2, *flags], &name[..]].concat(),
            Self::Flow { group, is_paused } => [&[if *is_paused { 3 } else { 4 }], group.as_bytes()].concat(),
            Self::Reload => vec![5],
        };
        if let Some(group) = name() {
            let (pid, piece) = (std::process::id(), Piece::default());
            ring.submit(Outbound::Message { group, pid, piece, bytes: bytes.into() });
        }
    }
}

pub(crate) fn is_peer_group(group: &Name) -> bool {
    group.as_bytes() == GROUP
}

/// Joins the servers' group.
pub(crate) fn join(ring: &ServerEnd) {
    let joined = name().and_then(|group| ring.call(|reply| Call::Join(group, std::process::id(), reply)));
    if let Some(Err(error)) = joined {
        tracing::error!(%error, "cannot join the process group of the Corosync service");
    }
}

fn name() -> Option<Name> {
    Name::new(Bytes::from_static(GROUP))
}
