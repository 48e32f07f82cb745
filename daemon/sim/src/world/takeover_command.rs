//! `cluster takeover`: the shipped machine, whose steps the world carries out. Its ssh works between all machines that are on.

use std::sync::Arc;

use ringbeat_cluster::slots::bits;
use ringbeat_cluster::state::{Change, Entry, Origin, Standing};
use ringbeat_control::FailoverPhase;
use ringbeat_core::failover::inspection::TakeoverQuery;
use ringbeat_core::node::admin::takeover::{
    EngineKind, EngineStep, ResourceOwner, StepResult, TakeoverMachine, TakeoverStage, TakeoverStep,
};
use ringbeat_policy::desired::{Desired, Migration, MigrationPhase, Notes};

use super::former_engine::EngineNode;
use super::{Thread, World};
use crate::world::plan::MS;

/// Longer than any outage may last, so that no service depends on it.
const SSH_TIMEOUT_NS: u64 = 60_000 * MS;
const STEP_TIMEOUT_NS: u64 = 6000 * MS;

/// One run.
#[derive(Clone, Debug)]
pub(crate) struct TakeoverCommand {
    pub(crate) machine: TakeoverMachine,
    /// The steps that have ended.
    pub(crate) steps: u64,
    /// The process is stopped, as by Ctrl-Z.
    pub(crate) is_suspended: bool,
    slot: u8,
    boot: u32,
    id: u64,
    holder: Option<u8>,
    since_ns: u64,
    /// The nodes on which the step has yet to happen.
    left: u64,
    has_failed: bool,
}

impl TakeoverCommand {
    pub(crate) fn is_present_on(&self, slot: u8) -> bool {
        self.slot == slot
            && !self.is_suspended
            && !self.has_ended()
            && self.machine.step() != TakeoverStep::Abandon
    }

    pub(crate) const fn has_ended(&self) -> bool {
        matches!(self.machine.step(), TakeoverStep::Done | TakeoverStep::Failed(_))
    }
}

impl World {
    /// Returns false where the real command would wait or refuse.
    pub(crate) fn begin_takeover(&mut self, slot: u8, aim: ResourceOwner) -> bool {
        let left: u64 = self.former().equipped;
        let Some(owner) = self
            .settled_owner(slot)
            .filter(|_| self.members_of(slot) & left == left && self.serving_nodes() != 0)
        else {
            return false;
        };
        self.former().command = Some(TakeoverCommand {
            machine: TakeoverMachine::new(owner, aim, self.mutation),
            steps: 0,
            is_suspended: false,
            slot,
            boot: self.upper.machines[usize::from(slot)].boot,
            id: self.now_ns,
            holder: bits(self.serving_nodes()).next(),
            since_ns: self.now_ns,
            left,
            has_failed: false,
        });
        true
    }

    /// The engine in charge, once the members have taken all their steps.
    pub(crate) fn settled_owner(&mut self, slot: u8) -> Option<ResourceOwner> {
        let phase: Option<MigrationPhase> =
            self.daemon(slot).failover.controller().configured()?.migration_phase();
        let members: u64 = self.members_of(slot) & self.former().equipped;
        let is_finished: bool = bits(members).all(|member| {
            let answer = self.daemon(member).failover.takeover_answer(&TakeoverQuery::default());
            answer.phase == phase && !answer.is_unfinished()
        });
        let has_store: bool = self.nodes[usize::from(slot)].replica().standing() == Standing::Settled;
        ResourceOwner::of(phase).filter(|_| members != 0 && is_finished && has_store)
    }

    fn members_of(&self, slot: u8) -> u64 {
        let alive: u64 = self.slots(|other| self.nodes[usize::from(other)].is_alive);
        let controller = self.nodes[usize::from(slot)].daemon.failover.controller();
        if alive >> slot & 1 == 0 || controller.is_apart() { 0 } else { controller.view().members & alive }
    }

    pub(crate) fn run_takeover_command(&mut self) {
        let Some(mut command) = self.former().command.take() else { return };
        if command.boot != self.upper.machines[usize::from(command.slot)].boot {
            return;
        }
        if !command.is_suspended
            && !command.has_ended()
            && let Some(result) = self.step_result(&mut command)
        {
            self.note(|| {
                format!("the command on {}: {:?}: {result:?}", command.slot, command.machine.step())
            });
            command.machine.advance(result);
            command = TakeoverCommand {
                steps: command.steps + 1,
                since_ns: self.now_ns,
                left: self.former().equipped,
                has_failed: false,
                ..command
            };
        }
        self.former().command = Some(command);
    }

    /// None while the step is under way.
    fn step_result(&mut self, command: &mut TakeoverCommand) -> Option<StepResult> {
        let equipped: u64 = self.former().equipped;
        let has_all_nodes: bool = self.members_of(command.slot) & equipped == equipped;
        let (has_passed, timeout_ns): (Option<bool>, u64) = match command.machine.step() {
            TakeoverStep::TestFencing => (self.test_fencing(command), STEP_TIMEOUT_NS),
            TakeoverStep::Host(step) => (
                self.take_host_step(command, step),
                if command.left == 0 { STEP_TIMEOUT_NS } else { SSH_TIMEOUT_NS },
            ),
            TakeoverStep::Commit(from, to) => (self.commit_phase(command, from, to), STEP_TIMEOUT_NS),
            TakeoverStep::Verify => (Some(has_all_nodes && self.verify_takeover(command)), 0),
            _ => match self.settled_owner(command.slot) {
                Some(owner) => return Some(StepResult::Ended(owner)),
                None => (None, 3 * STEP_TIMEOUT_NS),
            },
        };
        match has_passed {
            Some(true) => Some(StepResult::Passed),
            None if self.now_ns < command.since_ns + timeout_ns => None,
            _ if has_all_nodes => Some(StepResult::Failed),
            _ => Some(StepResult::NodeLost),
        }
    }

    fn test_fencing(&mut self, command: &mut TakeoverCommand) -> Option<bool> {
        for slot in bits(command.left) {
            let query = TakeoverQuery { tester: Some(format!("n{slot}")), id: command.since_ns };
            if self.members_of(command.slot) >> slot & 1 == 0 {
                return Some(false);
            }
            self.wake(slot, Thread::Failover);
            if !self.daemon(slot).failover.takeover_answer(&query).fencing_errors?.is_empty() {
                return Some(false);
            }
            command.left &= !(1 << slot);
        }
        Some(true)
    }

    fn take_host_step(&mut self, command: &mut TakeoverCommand, step: EngineStep) -> Option<bool> {
        for slot in bits(command.left) {
            if self.nodes[usize::from(slot)].is_up && self.dice.permille(200) {
                command.left &= !(1 << slot);
                let claim: Option<u64> = (!matches!(step, EngineStep::Claim(_))).then_some(command.id);
                let may_begin: bool =
                    self.former().node(slot).claim == claim && !self.engine_step_fails(slot);
                // It can also fail after it has had its effect.
                command.has_failed |=
                    !may_begin || !self.change_host(command, step, slot) || self.engine_step_fails(slot);
            }
        }
        let awaits_master: bool = step == EngineStep::Start
            && self.former().kind == EngineKind::Keepalived
            && self.former().master != command.holder;
        (command.left == 0 && (command.has_failed || !awaits_master)).then_some(!command.has_failed)
    }

    fn change_host(&mut self, command: &TakeoverCommand, step: EngineStep, slot: u8) -> bool {
        let is_standby: bool = self.former().kind == EngineKind::Keepalived && command.holder != Some(slot);
        let has_resource: bool = self.resource_nodes() >> slot & 1 == 1;
        let node: &mut EngineNode = self.former().node(slot);
        match step {
            EngineStep::Claim(stage) => {
                node.claim = Some(command.id);
                node.stage = Some(stage);
            }
            EngineStep::Suspend => self.suspend_engine(slot),
            EngineStep::MarkVerified => node.stage = Some(TakeoverStage::Verified),
            EngineStep::StopStandbys if is_standby && has_resource => return false,
            EngineStep::StopStandbys if is_standby => self.stop_engine(slot, false),
            EngineStep::StopHolders => {
                node.stage = Some(TakeoverStage::Retired);
                self.stop_engine(slot, !is_standby);
            }
            EngineStep::Start if !is_standby => self.start_engine(slot),
            EngineStep::StopStandbys | EngineStep::Start => {}
            EngineStep::Resume => {
                node.is_enabled = true;
                self.resume_engine(slot);
            }
            EngineStep::Finish(_) => {
                node.claim = None;
                node.stage = None;
            }
        }
        true
    }

    fn commit_phase(
        &mut self,
        command: &mut TakeoverCommand,
        from: Option<MigrationPhase>,
        to: Option<MigrationPhase>,
    ) -> Option<bool> {
        let slot: u8 = command.slot;
        if !self.nodes[usize::from(slot)].is_alive || self.former().node(slot).claim != Some(command.id) {
            return Some(false);
        }
        if std::mem::take(&mut command.left) != 0 {
            let base: Option<Arc<Entry>> = self.nodes[usize::from(slot)].replica().committed().cloned();
            let Some(base) = base.filter(|entry| {
                self.upper
                    .story
                    .value(&entry.change.value)
                    .is_some_and(|desired| desired.migration_phase() == from)
            }) else {
                return Some(false);
            };
            self.propose_phase(slot, &base, to, command.holder);
        }
        let equipped: u64 = self.former().equipped;
        let is_applied: bool = self.members_of(slot) & equipped == equipped
            && bits(equipped).all(|member| {
                self.daemon(member).failover.takeover_answer(&TakeoverQuery::default()).phase == to
            });
        let now_ns: u64 = self.local_ns(slot);
        (is_applied
            && self.daemon(slot).failover.reporter(None, now_ns).report().ok()?.standing
                == FailoverPhase::Idle)
            .then_some(true)
    }

    fn verify_takeover(&mut self, command: &TakeoverCommand) -> bool {
        let now_ns: u64 = self.local_ns(command.slot);
        let instances = self
            .daemon(command.slot)
            .failover
            .controller()
            .machine()
            .status(now_ns)
            .into_iter()
            .flat_map(|status| status.instances);
        let found = instances
            .filter(|instance| instance.role.is_active() && instance.failed.is_none())
            .map(|instance| instance.node);
        found.eq(command.holder.map(|slot| format!("n{slot}")))
            && bits(self.former().equipped).all(|slot| self.former().node(slot).claim == Some(command.id))
    }

    pub(crate) fn propose_phase(
        &mut self,
        slot: u8,
        base: &Entry,
        phase: Option<MigrationPhase>,
        holder: Option<u8>,
    ) {
        let first: &Desired = &self.upper.story.desired[0];
        let holder: Option<u8> =
            holder.filter(|_| first.resources[0].address().is_some() && ResourceOwner::of(phase).is_none());
        let holders =
            holder.map(|slot| (first.resources[0].name.clone(), format!("n{slot}"))).into_iter().collect();
        let next = Desired { migration: phase.map(|phase| Migration { phase, holders }), ..first.clone() };
        let text: String =
            Notes::join(&self.upper.story.desired.len().to_string(), Notes::split(&base.change.text()).1);
        self.upper.story.desired.push(Arc::new(next));
        self.note(|| format!("{slot} wants the phase {phase:?}"));
        let change = Change {
            from: base.version,
            author: "takeover".to_owned(),
            time_ms: 0,
            reason: String::new(),
            value: text.into(),
        };
        let now_ns: u64 = self.local_ns(slot);
        if let Ok(number) = self.daemon(slot).replication.propose(&change, now_ns) {
            let origin = Origin { slot, life: self.daemon(slot).proposer, number };
            self.upper.log.bases.insert(origin, change.from);
        }
        self.wake(slot, Thread::Ring);
    }
}
