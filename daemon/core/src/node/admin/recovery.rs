//! A recovery declares all absent nodes off, or none. It is local, and needs no majority.

use ringbeat_cluster::state::{Short, Standing, StoreCondition};

use super::{
    AdminOperation, AdminProgress, ClusterFacts, FailureReason, HostAction, HostStep, OperationName,
    RecoveryCause, RefusalReason, WaitReason,
};

/// For the view that has quorum, and for the disk, in ns.
const TIMEOUT_NS: u64 = 10_000_000_000;

/// What the controller has to do.
#[derive(Clone, Copy, Debug)]
pub(crate) enum RecoveryPlan {
    Nothing,
    DeclareOff(u64),
    /// All voters are members, and this node's store is to count although a lost one may have had more.
    AdoptStore,
}

/// The step without which all voters together cannot go on.
pub(super) const fn next_step(store: StoreCondition) -> Option<HostStep> {
    let action = match store.standing {
        Standing::Short(Short::Lost) => HostAction::Recover,
        Standing::Short(Short::Strangers) => HostAction::SetStateAside,
        _ => return None,
    };
    Some(HostStep { action, nodes: store.advised })
}

pub(super) fn plan(cause: RecoveryCause, facts: &ClusterFacts<'_>) -> Result<RecoveryPlan, RefusalReason> {
    let (member, store, absent) = (facts.machine.member(), facts.store, facts.nodes & !facts.members);
    if facts.members == 0 || matches!(store.standing, Standing::Apart | Standing::Merging) {
        return Err(RefusalReason::NotReady);
    }
    let lacks_votes = store.standing == Standing::Short(Short::Votes);
    match (cause, next_step(store)) {
        (RecoveryCause::Command(_), Some(HostStep { action: HostAction::Recover, nodes }))
            if nodes == 1 << facts.own =>
        {
            return Ok(RecoveryPlan::AdoptStore);
        }
        (RecoveryCause::Command(_), Some(step)) => return Err(RefusalReason::Instead(step)),
        (RecoveryCause::Command(_), _) if !lacks_votes => {
            return Err(RefusalReason::NotNeeded(store.standing));
        }
        (RecoveryCause::Command(off), _) if absent & !off != 0 => {
            return Err(RefusalReason::Unconfirmed(absent & !off));
        }
        (RecoveryCause::ExpectedVotes, _)
            if member.votes_of(absent) == 0 || member.is_quorate() && has_majority(facts) =>
        {
            return Err(RefusalReason::HasMajority);
        }
        _ if is_in_force(cause, facts) => return Ok(RecoveryPlan::Nothing),
        _ => {}
    }
    if absent & facts.heard != 0 {
        return Err(RefusalReason::Heard(absent & facts.heard));
    }
    if lacks_votes && !store.role.is_current && !store.has_joined {
        return Err(RefusalReason::NeverJoined);
    }
    if absent == 0 { Err(RefusalReason::NotReady) } else { Ok(RecoveryPlan::DeclareOff(absent)) }
}

fn has_majority(facts: &ClusterFacts<'_>) -> bool {
    facts.machine.member().votes_of(facts.members) > facts.machine.member().votes_of(!facts.members)
}

fn is_in_force(cause: RecoveryCause, facts: &ClusterFacts<'_>) -> bool {
    facts.members != 0
        && facts.machine.member().is_quorate()
        && match cause {
            RecoveryCause::Command(_) => facts.store.standing == Standing::Settled && !facts.store.is_writing,
            RecoveryCause::Unblock => true,
            RecoveryCause::ExpectedVotes => has_majority(facts) || facts.machine.member().has_survivor(),
        }
}

/// The last recovery of this daemon.
#[derive(Debug)]
pub(super) struct RunningRecovery {
    pub(super) id: u64,
    cause: RecoveryCause,
    deadline_ns: u64,
    progress: AdminProgress,
}

impl RunningRecovery {
    pub(super) fn new(id: u64, cause: RecoveryCause, facts: &ClusterFacts<'_>) -> Self {
        let progress = AdminProgress::Waiting(WaitReason::Quorum);
        let mut recovery = Self { id, cause, deadline_ns: facts.now_ns + TIMEOUT_NS, progress };
        recovery.tick(facts);
        recovery
    }

    pub(super) fn tick(&mut self, facts: &ClusterFacts<'_>) {
        self.progress = match self.progress {
            AdminProgress::Waiting(_) if is_in_force(self.cause, facts) => AdminProgress::Done,
            AdminProgress::Waiting(_) if facts.now_ns >= self.deadline_ns => {
                AdminProgress::Failed(FailureReason::NotServing)
            }
            AdminProgress::Waiting(_) if facts.machine.member().is_quorate() => {
                AdminProgress::Waiting(WaitReason::Store)
            }
            _ => return,
        };
    }

    pub(super) fn report(&self) -> AdminOperation {
        AdminOperation::new(Some(self.id), OperationName::Recover, self.progress.clone())
    }
}
