//! The daemons end a takeover, or its way back, whose command has vanished or has lost a node.
//!
//! Each daemon first revokes the command's claim on its node. One of them then commits the phase that puts an engine in charge, and
//! each takes the host steps that follow from the committed phase, also after a reboot. See docs/design/takeover.md.

use std::collections::{BTreeMap, BTreeSet};

use ringbeat_policy::desired::{Desired, MigrationPhase};

use super::{EngineKind, EngineState, ResourceOwner, TakeoverStage};
use crate::mutation::Mutation;

const MS: u64 = 1_000_000;
/// A command, a node or the quorum may be missing for so long. Members need a moment to report in each view.
const ABSENCE_NS: u64 = 2000 * MS;
/// The interval of a commit that has not taken effect, and the first one of a step that fails.
const RETRY_NS: u64 = 1000 * MS;
const RETRY_MAX_NS: u64 = 16_000 * MS;

/// A host step that a daemon takes on its own node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalStep {
    /// Removes the claim, so that no further step of the command begins here.
    Revoke,
    /// Stops keepalived, and gives up its addresses.
    Yield,
    /// Stops keepalived, and leaves the addresses to Ringbeat.
    Stop,
    /// Puts the engine back to work, and records [`TakeoverStage::Resumed`].
    Resume,
    /// Disables and stops the engine, and records [`TakeoverStage::Ended`].
    Retire,
    /// Enables the engine, puts it back to work, and records [`TakeoverStage::Ended`].
    Restore,
}

/// What the lone node of a pair puts in force, because it can commit nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationOverride {
    /// The fence devices. Once its peer is fenced, it can commit.
    Fencing,
    /// The whole configuration.
    Everything,
}

/// What the failover thread is to do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WatchAction {
    /// Takes a step, and calls [`TakeoverWatch::end_step`].
    Local(LocalStep),
    /// Proposes this phase in place of the committed one.
    Commit(Option<MigrationPhase>),
    /// Puts more of the configuration in force, and fences the peer if that has the devices.
    Override(MigrationOverride),
}

/// What one node knows.
#[derive(Debug)]
pub struct TakeoverFacts<'a> {
    /// The stored configuration.
    pub configured: &'a Desired,
    /// It is known to be committed, although a later one may be.
    pub is_committed: bool,
    /// This node's name.
    pub own: &'a str,
    /// The engine on this node.
    pub engine: &'a EngineState,
    /// The members that run resources, this node too, each with its report.
    pub members: BTreeMap<&'a str, Option<&'a EngineState>>,
    /// The other nodes that run resources.
    pub absent: BTreeSet<&'a str>,
    /// The members have quorum.
    pub is_quorate: bool,
    /// They can commit a change.
    pub can_commit: bool,
    /// This node is one of a pair, is quorate alone, and cannot commit.
    pub is_lone: bool,
    /// How long a lone node leaves its peer to fence first, in ms.
    pub turn_wait_ms: u64,
    /// The user accepts that both nodes of the pair serve during a partition.
    pub is_availability_first: bool,
    /// This daemon is shutting down.
    pub is_leaving: bool,
}

impl TakeoverFacts<'_> {
    /// Whether keepalived is master of addresses that are behind this node's gate.
    pub fn has_gated_master(&self) -> bool {
        let is_keepalived: bool = self.engine.kind == Some(EngineKind::Keepalived);
        is_keepalived
            && self.engine.is_running
            && self.engine.stage.is_some()
            && self.holders().contains(self.own)
    }

    fn holders(&self) -> BTreeSet<&str> {
        self.configured
            .migration
            .iter()
            .flat_map(|migration| migration.holders.values())
            .map(String::as_str)
            .collect()
    }

    fn reports(&self) -> impl Iterator<Item = &EngineState> {
        self.members.values().flatten().copied()
    }

    fn has_stage(&self, stage: TakeoverStage) -> bool {
        self.reports().any(|report| report.stage == Some(stage))
    }

    fn is_attended(&self) -> bool {
        let mut needed = self.reports().flat_map(|report| report.claim.iter().flatten());
        let has_all_nodes: bool = !needed.any(|name| self.absent.contains(name.as_str()));
        // The command may hang in ssh long after it has lost a claim.
        let has_owner: bool = ResourceOwner::of(self.configured.migration_phase()).is_some();
        let has_all_claims: bool = has_owner || self.reports().all(|report| report.claim.is_some());
        self.is_quorate && has_all_nodes && has_all_claims && self.reports().any(|report| report.has_command)
    }

    /// Whether no step of the command can change what the members have reported.
    fn are_reports_final(&self) -> bool {
        self.members.values().all(|report| {
            report.is_some_and(|report| {
                // Pacemaker's steps can hang on a lost node, and each of them leaves it suspended.
                let is_changing: bool = report.is_busy && report.kind != Some(EngineKind::Pacemaker);
                report.phase == self.configured.migration_phase() && report.claim.is_none() && !is_changing
            })
        })
    }

    /// The engine that can be put in charge, whatever has happened on the absent nodes.
    fn safe_owner(&self, mutation: Mutation) -> ResourceOwner {
        let is_return: bool = self.configured.migration_phase() == Some(MigrationPhase::Return);
        let are_standbys_stopped: bool = is_return || self.has_stage(TakeoverStage::Retired);
        let is_verified: bool = are_standbys_stopped || self.has_stage(TakeoverStage::Verified);
        if !is_verified || self.has_stage(TakeoverStage::Resumed) {
            return ResourceOwner::Former;
        }
        // Pacemaker takes a node on which it was stopped for empty, and would start that node's resources a second time.
        if self.engine.kind == Some(EngineKind::Pacemaker) || mutation == Mutation::EngineUnobserved {
            return ResourceOwner::Ringbeat;
        }
        // keepalived must not be left where it could serve an address without a gate. A holder has gates for its own addresses only.
        let holders: BTreeSet<&str> = self.holders();
        let is_absence_harmless: bool = self
            .absent
            .iter()
            .all(|name| if holders.contains(name) { holders.len() == 1 } else { are_standbys_stopped });
        let mut running =
            self.members.iter().filter(|(_, report)| report.is_some_and(|report| report.is_running));
        let are_only_holders_left: bool =
            running.all(|(name, _)| are_standbys_stopped && holders.contains(name));
        if is_absence_harmless && are_only_holders_left {
            ResourceOwner::Ringbeat
        } else {
            ResourceOwner::Former
        }
    }
}

/// One daemon's part.
#[derive(Debug, Default)]
pub struct TakeoverWatch {
    mutation: Mutation,
    unattended_since_ns: Option<u64>,
    inquorate_since_ns: Option<u64>,
    lone_since_ns: Option<u64>,
    /// This daemon has seen its node without a claim. An older claim may be of a run that the others have ended.
    was_unclaimed: bool,
    owner: Option<ResourceOwner>,
    is_stepping: bool,
    retry_at_ns: u64,
    retry_pause_ns: u64,
}

impl TakeoverWatch {
    /// For a new daemon.
    pub fn new(mutation: Mutation) -> Self {
        Self { mutation, ..Self::default() }
    }

    /// The step has ended, and the next facts show its effect.
    pub fn end_step(&mut self, has_failed: bool, now_ns: u64) {
        self.is_stepping = false;
        self.retry_pause_ns =
            if has_failed { (2 * self.retry_pause_ns).clamp(RETRY_NS, RETRY_MAX_NS) } else { 0 };
        self.retry_at_ns = now_ns + self.retry_pause_ns;
    }

    /// To be called in each round.
    pub fn poll(&mut self, facts: &TakeoverFacts<'_>, now_ns: u64) -> Option<WatchAction> {
        let owner: Option<ResourceOwner> = ResourceOwner::of(facts.configured.migration_phase());
        if std::mem::replace(&mut self.owner, owner) != owner {
            self.retry_at_ns = 0;
        }
        let is_claimed: bool = facts.engine.claim.is_some();
        self.was_unclaimed |= !is_claimed;
        let is_under_way: bool = is_claimed || owner.is_none();
        let is_abandoned: bool =
            lasted_ns(&mut self.unattended_since_ns, is_under_way && !facts.is_attended(), now_ns)
                >= ABSENCE_NS;
        let is_cut_off: bool =
            lasted_ns(&mut self.inquorate_since_ns, !facts.is_quorate, now_ns) >= ABSENCE_NS / 2;
        let lone_ns: u64 = lasted_ns(&mut self.lone_since_ns, facts.is_lone, now_ns);
        if self.is_stepping || now_ns < self.retry_at_ns || self.mutation == Mutation::TakeoverUnwatched {
            return None;
        }
        // Behind a closed gate, a master only keeps its backups from serving. Without the gate, it would serve beside the next holder.
        let must_yield: bool = facts.has_gated_master()
            && (facts.is_leaving || is_cut_off)
            && self.mutation != Mutation::MasterUnyielding;
        let action: WatchAction = if is_claimed {
            (is_abandoned || must_yield || !self.was_unclaimed)
                .then_some(WatchAction::Local(LocalStep::Revoke))?
        } else if must_yield {
            WatchAction::Local(LocalStep::Yield)
        } else if let Some(owner) = owner {
            WatchAction::Local(self.last_step(facts, owner)?)
        } else if !is_abandoned || facts.engine.stage.is_none() || !facts.are_reports_final() {
            return None;
        } else if facts.can_commit {
            self.end_phase(facts)?
        } else {
            self.go_on_alone(facts, lone_ns)?
        };
        self.is_stepping = matches!(action, WatchAction::Local(_));
        self.retry_at_ns =
            now_ns + if matches!(action, WatchAction::Override(_)) { 2 * RETRY_NS } else { RETRY_NS };
        Some(action)
    }

    /// A phase that is out of date does no harm here: the command gets past no commit without this node's claim.
    fn last_step(&self, facts: &TakeoverFacts<'_>, owner: ResourceOwner) -> Option<LocalStep> {
        if !facts.engine.is_unfinished() || self.mutation == Mutation::LastStepSkipped {
            return None;
        }
        let may_resume: bool = facts.is_lone
            && facts.is_availability_first
            && facts.engine.stage != Some(TakeoverStage::Resumed);
        match (owner, facts.is_committed) {
            // `cluster trial --stop` has emptied the configuration.
            (_, true) if facts.configured.resources.is_empty() => Some(LocalStep::Restore),
            (ResourceOwner::Ringbeat, true) => Some(LocalStep::Retire),
            (ResourceOwner::Former, true) => Some(LocalStep::Restore),
            (ResourceOwner::Former, false) if may_resume => Some(LocalStep::Resume),
            (_, false) => None,
        }
    }

    fn end_phase(&self, facts: &TakeoverFacts<'_>) -> Option<WatchAction> {
        let owner: ResourceOwner = facts.safe_owner(self.mutation);
        let has_keepalived: bool = facts.engine.kind == Some(EngineKind::Keepalived)
            && facts.reports().any(|report| report.is_running);
        if owner == ResourceOwner::Ringbeat && has_keepalived && self.mutation != Mutation::EngineUnobserved {
            return facts.engine.is_running.then_some(WatchAction::Local(LocalStep::Stop));
        }
        let (proposer, _) =
            facts.members.iter().find(|(_, report)| report.is_some_and(|report| report.stage.is_some()))?;
        (*proposer == facts.own)
            .then_some(WatchAction::Commit((owner == ResourceOwner::Former).then_some(MigrationPhase::Trial)))
    }

    fn go_on_alone(&self, facts: &TakeoverFacts<'_>, lone_ns: u64) -> Option<WatchAction> {
        let cluster = &facts.configured.cluster;
        if cluster.stonith_enabled {
            let grace_ns = ABSENCE_NS.max(cluster.grace_period_ms.saturating_mul(MS));
            let is_due = lone_ns >= grace_ns.saturating_add(facts.turn_wait_ms.saturating_mul(MS));
            return is_due.then_some(WatchAction::Override(MigrationOverride::Fencing));
        }
        if lone_ns < ABSENCE_NS || facts.engine.stage == Some(TakeoverStage::Resumed) {
            return None;
        }
        // Without fencing the peer may decide otherwise. Such a pair has accepted that both nodes serve during a partition.
        if facts.engine.kind == Some(EngineKind::Keepalived) {
            let lacks_holder: bool = !facts.holders().is_disjoint(&facts.absent);
            return (facts.is_availability_first && lacks_holder)
                .then_some(WatchAction::Local(LocalStep::Resume));
        }
        Some(match facts.safe_owner(self.mutation) {
            ResourceOwner::Former => WatchAction::Local(LocalStep::Resume),
            ResourceOwner::Ringbeat => WatchAction::Override(MigrationOverride::Everything),
        })
    }
}

/// For how long a condition has held without a break.
fn lasted_ns(since_ns: &mut Option<u64>, holds: bool, now_ns: u64) -> u64 {
    *since_ns = holds.then(|| since_ns.unwrap_or(now_ns));
    now_ns.saturating_sub(since_ns.unwrap_or(now_ns))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_node_keeps_its_engine_after_the_trial_was_stopped() {
        let engine = EngineState {
            kind: Some(EngineKind::Keepalived),
            stage: Some(TakeoverStage::Prepared),
            ..EngineState::default()
        };
        for (text, step) in [("", LocalStep::Restore), ("resource = [{ name = 'ip' }]", LocalStep::Retire)] {
            let facts = TakeoverFacts {
                configured: &toml::from_str(text).expect("a configuration"),
                is_committed: true,
                own: "n1",
                engine: &engine,
                members: [("n1", Some(&engine))].into(),
                absent: BTreeSet::new(),
                is_quorate: true,
                can_commit: true,
                is_lone: false,
                turn_wait_ms: 0,
                is_availability_first: false,
                is_leaving: false,
            };
            assert_eq!(TakeoverWatch::default().poll(&facts, 0), Some(WatchAction::Local(step)));
        }
    }
}
