//! The kinds of fault that the simulated world can cause, and the judge of each. A history that shows any other kind fails.

use ringbeat_health::FaultKind::{self, *};

use super::defects::Defect;

/// The states that a cluster passes through after a fault. `ok_again` and `advice_works` require that they end.
const CONSEQUENCES: &[FaultKind] = &[
    AnswerOutdated,
    FailoverBlocked,
    FencingPending,
    NodeFlapping,
    NodeKeptOff,
    NodeOutdated,
    NodeUnreported,
    OperationPending,
    ResourceFailures,
    RingNotOperational,
    StoreUnavailable,
];
/// `forecast_is_true` judges these.
const FORECASTS: &[FaultKind] = &[FailoverNotReady, StartBlocked];

impl Defect {
    /// The problems that describe it, of which `mon` has to show one.
    pub(super) const fn kinds(&self) -> &'static [FaultKind] {
        match self {
            Self::Unserved(_) => &[
                ResourceDown,
                ResourceDegraded,
                ResourceUnknown,
                ResourceNotPromoted,
                AddressDown,
                ClusterStopped,
                ResourcesStopped,
                MaintenanceMode,
                NodeMaintenance,
                OperationPending,
            ],
            Self::NodeDown(_) => &[NodeLost, NodeFenced, NodeOffline, NodeParted, NoQuorum],
            Self::FailingCheck(_) => &[CheckFailed],
            Self::BrokenPath(..) => &[LinkSilent, LinkDown],
            Self::BlockedRingPort(..) => &[RingPortBlocked],
            Self::FlappingLink => &[LinkFlapping],
            Self::LossyLink => &[LinkLossy],
            Self::FailingDevice => &[FenceDeviceFailed],
            Self::FullDisk(_) => &[DiskFull],
            Self::FailingDisk(_) => &[DiskFailing],
            Self::CutOff(_) => &[HolderCutOff, NodeCutOff, ClientNetworkSilent],
            Self::Standby(_) => &[NodeStandby],
            Self::Maintenance(_) => &[NodeMaintenance, MaintenanceMode],
            Self::ClusterMaintenance => &[MaintenanceMode],
            Self::Stopped => &[ClusterStopped, ResourcesStopped],
            Self::Restarting(_) => &[ResourceRestarting],
            Self::DetachedReplica(_) => &[ReplicaDetached],
        }
    }
}

/// Whether some promise is about the kind with this name.
pub(super) fn is_judged(name: &str) -> bool {
    use Defect::*;
    let defects: [Defect; 17] = [
        Unserved(String::new()),
        NodeDown(0),
        FailingCheck(0),
        BrokenPath(0, 0, 1),
        BlockedRingPort(0, 1),
        FlappingLink,
        LossyLink,
        FailingDevice,
        FullDisk(0),
        FailingDisk(0),
        CutOff(0),
        Standby(0),
        Maintenance(0),
        ClusterMaintenance,
        Stopped,
        Restarting(0),
        DetachedReplica(0),
    ];
    let mut kinds = defects.iter().flat_map(Defect::kinds).chain(CONSEQUENCES).chain(FORECASTS);
    kinds.any(|kind| kind.row().name == name)
}
