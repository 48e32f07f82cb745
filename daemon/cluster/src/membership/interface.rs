//! The inputs and outputs of [`Membership`](super::Membership).

use ringbeat_common::view::View;

use super::{Announcement, RecoveryMark, StoreRole, TieDemand};
use crate::quorum::Verdict;

/// What goes in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// The own row, as the detector has it.
    Row {
        /// Whom this node hears, itself included.
        heard: u64,
    },
    /// The peers that are in a graceful restart, as the detector has it. They cannot speak, and do not count as mute.
    Restarting {
        /// A bit for each slot.
        peers: u64,
    },
    /// The handshake has accepted an incarnation.
    Accepted {
        /// Whose.
        slot: u8,
        /// Which.
        incarnation: u64,
    },
    /// An authentic, fresh message of the accepted incarnation of a node.
    Message {
        /// Whose.
        from: u8,
        /// Which life.
        incarnation: u64,
        /// As it came.
        bytes: Vec<u8>,
    },
    /// All such messages that are waiting, each as in `Message`: what follows from them is looked for once.
    Messages(Vec<(u8, u64, Vec<u8>)>),
    /// Epochs up to here are on disk now.
    Reserved {
        /// The ceiling.
        ceiling: u64,
    },
    /// What this node could serve now.
    Able {
        /// A bit for each resource.
        resources: u64,
    },
    /// The ring of a view does not turn, though all members are heard.
    RingLost {
        /// The view.
        view: View,
    },
    /// Another member has replaced a view whose ring did not work, before this node could.
    CheckRing {
        /// Its members.
        peers: u64,
    },
    /// A peer has answered [`Output::ProbeRing`].
    RingAnswered {
        /// Which.
        slot: u8,
    },
    /// A peer's kernel reports that its daemon is gone, or has released everything. Its gates stay closed in this incarnation.
    Ended {
        /// Which.
        slot: u8,
        /// The incarnation.
        incarnation: u64,
    },
    /// What this node's store may do without the others.
    Store(StoreRole),
    /// The first input: the store's role, and the last [`Output::Recovery`] that was persisted.
    /// Last comes whether the previous daemon has handed over [`Input::AvailabilityFirst`].
    Stored(StoreRole, RecoveryMark, bool),
    /// Whether one of two nodes takes over from a peer that is only silent.
    AvailabilityFirst(bool),
    /// Whether this node runs a resource that runs on only one node.
    Holder(bool),
    /// The controller's use for the tie-breaking vote.
    TieDemand(TieDemand),
    /// This node's lease needs the peer's grants, and these outlast any lease that was carried over.
    Granted {
        /// The installed view.
        view: View,
    },
    /// Whether a link of this node that has changed is up, and whether all are down.
    OwnLink(bool, bool),
    /// An interface or a check of this node has recovered.
    Listen,
    /// An administrator has confirmed that all other nodes are off.
    Recover {
        /// The members of the view in which that was confirmed.
        members: u64,
    },
    /// The same where no recovery is needed: see [`Quorum::confirm_absent`](crate::quorum::Quorum::confirm_absent).
    CancelWait {
        /// As above.
        members: u64,
    },
    /// Somebody wants this view to end, and one of the same members to follow.
    Renew {
        /// The view.
        view: View,
    },
    /// What [`Output::Parted`] told is on disk.
    Parted,
    /// This node leaves.
    Leaving,
    /// Another node leaves in good order.
    Left {
        /// Which.
        slot: u8,
    },
    /// The quorum device has answered for a view.
    Device {
        /// Its epoch.
        epoch: u64,
        /// Whether it gives its votes.
        votes: bool,
    },
    /// `next_timeout()` has come.
    Timeout,
}

/// What comes out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// To be done at once, before any later output: stop granting to nodes outside of the view, and close the gates of
    /// everything but `owned`.
    Announce {
        /// The view.
        view: View,
        /// The resources that it gives to this node.
        owned: u64,
    },
    /// To be done at once: stop granting to these nodes, because a view without them is about to be announced.
    Withhold {
        /// A bit for each slot.
        peers: u64,
    },
    /// Every member has announced the view that this node has announced last.
    Install {
        /// The view and its owners.
        installed: Announcement,
        /// The resources that it gives to this node.
        owned: u64,
        /// Whether this node was in front: no member had installed a later view with a majority of votes when it announced this
        /// one. Then nothing that runs here can have been started elsewhere, and the gate of services stays as it is.
        keeps: bool,
    },
    /// To be done at once: count the votes under the installed view by [`Membership::ballot`](super::Membership::ballot) anew.
    Recount,
    /// To be sent on every link to each of these slots.
    Send {
        /// A bit for each slot.
        to: u64,
        /// The message.
        bytes: Vec<u8>,
        /// It has no news, and may wait for the receiver's next round.
        is_routine: bool,
    },
    /// A wish for a ceiling on disk; `Reserved` comes when it is there.
    Reserve {
        /// The ceiling.
        ceiling: u64,
    },
    /// The electorate is confirmed, and the record should say so. If it was a change, it is done.
    Confirmed,
    /// This node counts by a joint quorum from here on, and does not go back; to be on disk, and `Parted` comes when it is.
    Parted,
    /// The installed view is quorate, or is not, for another reason or with other votes than before.
    Judged(Verdict),
    /// More votes are expected than ever; to be kept on disk, for `expected_votes_tracking`.
    Track {
        /// How many.
        expected: u32,
    },
    /// What is known of the latest recovery has changed; to be kept on disk.
    Recovery(RecoveryMark),
    /// A probe is to be sent to each of these on the ring's port.
    ProbeRing {
        /// A bit for each slot.
        peers: u64,
    },
    /// A peer that is heard has stopped answering on the ring's port, or answers again.
    RingReach {
        /// Which.
        slot: u8,
        /// Whether it answers.
        is_reachable: bool,
    },
    /// For the store, as [`state::Input::Fenced`](crate::state::Input::Fenced): the other one of two nodes has ended.
    Outlived {
        /// Its slot.
        slot: u8,
        /// The installed view.
        view: View,
    },
    /// For the store, as [`state::Input::Recover`](crate::state::Input::Recover).
    Recovered {
        /// The installed view.
        view: View,
    },
    /// A node runs another configuration and takes no part in views with this one.
    Differs {
        /// Which.
        slot: u8,
        /// Its config version, the lower half.
        config: u32,
        /// Its lease, in µs.
        lease_us: u32,
        /// Whether it has the same nodes and votes.
        same_votes: bool,
    },
}
