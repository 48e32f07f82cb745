//! A change of nodes: the order of its host steps, how far it is, and which version its node configuration gets.

use ringbeat_cluster::membership::electorate::Tenure;
use ringbeat_cluster::membership::joint::{Stage, Underway};
use ringbeat_cluster::slots::bits;

use super::{AdminOperation, HostAction, HostStep, OperationName, WaitReason};
use crate::node::supervisor::Supervisor;

/// The nodes that a change concerns, as sets of slots.
#[derive(Clone, Copy, Debug, Default)]
pub struct NodeChange {
    /// Removed or replaced nodes that can be reached.
    pub leavers: u64,
    /// Nodes that stay, if the node configuration changes.
    pub members: u64,
    /// New machines.
    pub newcomers: u64,
    /// Those of them that have state from before their removal.
    pub returning: u64,
}

impl NodeChange {
    /// The steps. Each may be repeated, and the cluster is safe after any of them.
    ///
    /// Leavers stop before any file drops them, because a node that is not in the file is never fenced. All files are written
    /// before any daemon reads one, so a daemon's refusal can still be taken back.
    pub fn steps(self) -> impl Iterator<Item = HostStep> {
        let leave = |slot: u8| [HostAction::StopDaemon, HostAction::Retire].map(|action| (action, 1 << slot));
        let rest = [
            (HostAction::WriteFile, self.members),
            (HostAction::SetStateAside, self.returning),
            (HostAction::Install, self.newcomers),
            (HostAction::StartDaemon, self.newcomers),
            (HostAction::Reload, self.members),
        ];
        let all = bits(self.leavers).flat_map(leave).chain(rest);
        all.filter(|(_, nodes)| *nodes != 0).map(|(action, nodes)| HostStep { action, nodes })
    }
}

/// Why a node may still run resources.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaverError {
    /// A shutdown would leave them running.
    InMaintenance,
    /// It has neither shut down nor been fenced.
    Unclean,
}

/// Whether a node can be dropped. `will_stop`: it is a member, and its shutdown is still to come.
pub const fn check_leaver(is_maintained: bool, is_offline: bool, will_stop: bool) -> Result<(), LeaverError> {
    match (is_maintained, is_offline || will_stop) {
        (true, _) => Err(LeaverError::InMaintenance),
        (_, false) => Err(LeaverError::Unclean),
        _ => Ok(()),
    }
}

/// None once the loaded node configuration is in force. It waits for a start only if nothing but new nodes is missing.
pub fn change_progress(supervisor: &Supervisor, own: u8) -> Option<AdminOperation> {
    let (Underway { stage, awaited, can_begin }, quorum) =
        (supervisor.membership().underway()?, supervisor.membership().quorum());
    let (in_force, loaded) =
        (quorum.voters().everybody, supervisor.peers().fold(1u64 << own, |set, it| set | 1 << it));
    let reason = if stage != Stage::Ready || !can_begin || !quorum.verdict().quorate || awaited == 0 {
        WaitReason::Quorum
    } else if in_force & (awaited | !loaded) == 0 {
        HostAction::StartDaemon.on(awaited)
    } else {
        HostAction::Reload.on(awaited)
    };
    Some(AdminOperation::waiting(OperationName::ChangeNodes, reason))
}

/// The version for a corosync.conf whose own was not raised. No configuration id may come into force twice.
///
/// `pending` was chosen for a change that has not ended, and `tenure` says what this node has had to do with each version.
pub fn first_version(
    least: u64,
    pending: Option<u64>,
    tenure: impl Fn(u64) -> Option<Tenure>,
) -> Option<u64> {
    let pending =
        pending.filter(|it| *it >= least && matches!(tenure(*it), Some(Tenure::Next | Tenure::Joint)));
    pending.or_else(|| (least..=u32::MAX.into()).find(|version| tenure(*version) != Some(Tenure::Left)))
}

/// The higher version under which a peer has loaded this node's corosync.conf.
///
/// `version_at` gives the version in a peer's heartbeats, if the content is the same.
pub fn version_to_adopt(
    supervisor: &Supervisor,
    (own_id, own_version): (u32, u64),
    version_at: impl Fn(u8) -> Option<u64>,
) -> Option<u64> {
    let differs = |slot: &u8| {
        let row = supervisor.membership().row(*slot);
        row.is_some_and(|row| own_id != if row.incoming() == 0 { row.config } else { row.incoming() })
    };
    bits(supervisor.detector().heard())
        .filter(differs)
        .filter_map(version_at)
        .max()
        .filter(|it| *it > own_version)
}
