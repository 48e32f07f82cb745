//! The order of the steps of `cluster takeover`, and the way out when one fails. The command carries them out.
//!
//! One engine has the resources before the other lets go, and at no time do both move them.

use std::collections::VecDeque;

use ringbeat_policy::desired::MigrationPhase::{self, Return, Takeover, Trial};

use self::EngineStep::{Claim, Finish, MarkVerified, Resume, Start, StopHolders, StopStandbys, Suspend};
use self::TakeoverStep::{Abandon, Commit, Done, Failed, Host, TestFencing, Verify};
use super::TakeoverStage;
use crate::mutation::Mutation;

/// The engine that is in charge.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ResourceOwner {
    /// This one.
    Ringbeat,
    /// keepalived or Pacemaker.
    Former,
}

impl ResourceOwner {
    /// None in the phases in between.
    pub const fn of(phase: Option<MigrationPhase>) -> Option<Self> {
        match phase {
            None => Some(Self::Ringbeat),
            Some(Trial) => Some(Self::Former),
            Some(Takeover | Return) => None,
        }
    }
}

/// A step on the hosts. All but the first fail on a node whose daemon has revoked the claim.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum EngineStep {
    /// Claims each node for this command, and records the stage.
    Claim(TakeoverStage),
    /// Disables the engine at boot, and suspends it if that is possible.
    Suspend,
    /// Records [`TakeoverStage::Verified`].
    MarkVerified,
    /// Stops keepalived where it is backup. It fails on a node that has become master.
    StopStandbys,
    /// Stops the engine on the other nodes, and records [`TakeoverStage::Retired`]. The resources keep running.
    StopHolders,
    /// Starts the engine so that it has the resources and cannot move them.
    Start,
    /// Enables the engine, and lets it fail over.
    Resume,
    /// Removes the claim and the stage.
    Finish(ResourceOwner),
}

/// What the command is to do next.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TakeoverStep {
    /// Asks each fence device for the status of its nodes.
    TestFencing,
    /// A step on the hosts.
    Host(EngineStep),
    /// Replaces the first phase by the second, and waits until all nodes have applied that. It fails if another phase is stored.
    Commit(Option<MigrationPhase>, Option<MigrationPhase>),
    /// Checks that Ringbeat has the resources as the other engine had them, and that all claims stand.
    Verify,
    /// Leaves the rest to the daemons, and waits for [`StepResult::Ended`].
    Abandon,
    /// The wanted engine is in charge.
    Done,
    /// This engine is in charge; none if the daemons have not decided yet.
    Failed(Option<ResourceOwner>),
}

/// How a step has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepResult {
    /// It is done.
    Passed,
    /// It may be done on some nodes.
    Failed,
    /// The same, and a node is no longer a member.
    NodeLost,
    /// The daemons have put this engine in charge.
    Ended(ResourceOwner),
}

/// One run of the command.
#[derive(Clone, Debug)]
pub struct TakeoverMachine {
    aim: ResourceOwner,
    step: TakeoverStep,
    rest: VecDeque<TakeoverStep>,
    /// The stored phase, as this command has left it.
    phase: Option<MigrationPhase>,
    has_claimed: bool,
    /// The former engine may be stopped on a holder.
    has_stopped: bool,
    has_failed_test: bool,
    is_rolling_back: bool,
}

impl TakeoverMachine {
    /// Passes the resources from `owner` to `aim`. Only the daemons end a phase that has no owner.
    pub fn new(owner: ResourceOwner, aim: ResourceOwner, mutation: Mutation) -> Self {
        let mut steps: Vec<TakeoverStep> = match (owner, aim) {
            (ResourceOwner::Former, ResourceOwner::Ringbeat) => vec![
                TestFencing,
                Host(Claim(TakeoverStage::Prepared)),
                Host(Suspend),
                Commit(Some(Trial), Some(Takeover)),
                Verify,
                Host(MarkVerified),
                Host(StopStandbys),
                Host(StopHolders),
                TestFencing,
                Verify,
                Commit(Some(Takeover), None),
            ],
            (ResourceOwner::Ringbeat, ResourceOwner::Former) => vec![
                Host(Claim(TakeoverStage::Retired)),
                Commit(None, Some(Return)),
                Host(Start),
                Commit(Some(Return), Some(Trial)),
                Host(Resume),
            ],
            // The daemons have reached the aim of an earlier run, or the former engine was started by mistake.
            (ResourceOwner::Former, ResourceOwner::Former) => {
                vec![Host(Claim(TakeoverStage::Prepared)), Host(Resume)]
            }
            (ResourceOwner::Ringbeat, ResourceOwner::Ringbeat) => {
                vec![Host(Claim(TakeoverStage::Retired)), Host(Suspend), Host(StopHolders), TestFencing]
            }
        };
        match mutation {
            Mutation::FencingUntested => steps.retain(|step| *step != TestFencing),
            Mutation::EngineResumedEarly if aim == ResourceOwner::Former => {
                steps.splice(1..1, [Host(Start), Host(Resume)]);
            }
            Mutation::EngineNotResumed => steps.retain(|step| *step != Host(Resume)),
            _ => {}
        }
        steps.extend([Host(Finish(aim)), Done]);
        Self {
            aim,
            step: steps.remove(0),
            rest: steps.into(),
            phase: (owner == ResourceOwner::Former).then_some(Trial),
            has_claimed: false,
            has_stopped: false,
            has_failed_test: false,
            is_rolling_back: false,
        }
    }

    /// The step to carry out.
    pub const fn step(&self) -> TakeoverStep {
        self.step
    }

    /// Whether a step has failed, and the resources return to the engine that had them.
    pub const fn is_rolling_back(&self) -> bool {
        self.is_rolling_back
    }

    /// Takes the result of [`Self::step`].
    pub fn advance(&mut self, result: StepResult) {
        self.has_claimed |= matches!(self.step, Host(Claim(_)));
        self.has_stopped |= self.step == Host(StopHolders);
        self.has_failed_test |= (self.step, result) == (TestFencing, StepResult::Failed);
        match (self.step, result) {
            (Done | Failed(_), _) => {}
            // After a failed test or verification, the aim is no success.
            (Abandon, StepResult::Ended(owner))
                if owner == self.aim && !self.is_rolling_back && !self.has_failed_test =>
            {
                self.rest = [Done].into()
            }
            (Abandon, StepResult::Ended(owner)) => self.rest = [Failed(Some(owner))].into(),
            (Abandon, _) => self.rest = [Failed(None)].into(),
            (Commit(_, next), StepResult::Passed) => self.phase = next,
            (_, StepResult::Passed) => {}
            _ if !self.has_claimed => self.rest = [Failed(ResourceOwner::of(self.phase))].into(),
            _ => self.rest = self.way_out(result).into(),
        }
        self.step = self.rest.pop_front().unwrap_or(self.step);
    }

    fn way_out(&mut self, result: StepResult) -> Vec<TakeoverStep> {
        // A commit that has failed may still take effect, and a node without a claim accepts no step.
        let is_state_unknown: bool =
            result != StepResult::Failed || matches!(self.step, Commit(..) | Host(Claim(_)));
        let has_reached_aim: bool = ResourceOwner::of(self.phase) == Some(self.aim);
        if is_state_unknown || has_reached_aim || self.is_rolling_back {
            return vec![Abandon];
        }
        self.is_rolling_back = true;
        let (mut steps, owner): (Vec<TakeoverStep>, ResourceOwner) = match self.phase {
            Some(Trial) => (vec![Host(Resume)], ResourceOwner::Former),
            Some(Takeover) if self.has_stopped => (
                vec![
                    Commit(Some(Takeover), Some(Return)),
                    Host(Start),
                    Commit(Some(Return), Some(Trial)),
                    Host(Resume),
                ],
                ResourceOwner::Former,
            ),
            Some(Takeover) => {
                (vec![Commit(Some(Takeover), Some(Trial)), Host(Resume)], ResourceOwner::Former)
            }
            Some(Return) | None => {
                (vec![Host(Suspend), Host(StopHolders), Commit(self.phase, None)], ResourceOwner::Ringbeat)
            }
        };
        steps.extend([Host(Finish(owner)), Failed(Some(owner))]);
        steps
    }
}

#[cfg(test)]
mod tests {
    use super::ResourceOwner::{Former, Ringbeat};
    use super::*;

    /// The steps after the one with this number, which alone does not pass.
    fn after(
        owner: ResourceOwner,
        aim: ResourceOwner,
        number: usize,
        result: StepResult,
    ) -> Vec<TakeoverStep> {
        let mut machine = TakeoverMachine::new(owner, aim, Mutation::None);
        for _ in 0..number {
            machine.advance(StepResult::Passed);
        }
        machine.advance(result);
        let mut steps = vec![machine.step()];
        while !matches!(machine.step(), Done | Failed(_) | Abandon) {
            machine.advance(StepResult::Passed);
            steps.push(machine.step());
        }
        steps
    }

    #[test]
    fn each_step_of_a_takeover_fails_once() {
        let resume = [Host(Resume), Host(Finish(Former)), Failed(Some(Former))];
        let cede = [&[Commit(Some(Takeover), Some(Trial))], &resume[..]].concat();
        let restart = [
            &[Commit(Some(Takeover), Some(Return)), Host(Start), Commit(Some(Return), Some(Trial))],
            &resume[..],
        ]
        .concat();
        let table: [&[TakeoverStep]; 12] = [
            &[Failed(Some(Former))],
            &[Abandon],
            &resume,
            &[Abandon],
            &cede,
            &cede,
            &cede,
            &restart,
            &restart,
            &restart,
            &[Abandon],
            &[Abandon],
        ];
        for (number, wanted) in table.into_iter().enumerate() {
            assert_eq!(after(Former, Ringbeat, number, StepResult::Failed), wanted, "step {number}");
            assert!(number == 0 || after(Former, Ringbeat, number, StepResult::NodeLost) == [Abandon]);
        }
        assert_eq!(after(Former, Ringbeat, 11, StepResult::Passed), [Done]);
    }

    #[test]
    fn each_step_of_the_way_back_fails_once() {
        let keep = [
            Host(Suspend),
            Host(StopHolders),
            Commit(Some(Return), None),
            Host(Finish(Ringbeat)),
            Failed(Some(Ringbeat)),
        ];
        let table: [&[TakeoverStep]; 6] = [&[Abandon], &[Abandon], &keep, &[Abandon], &[Abandon], &[Abandon]];
        for (number, wanted) in table.into_iter().enumerate() {
            assert_eq!(after(Ringbeat, Former, number, StepResult::Failed), wanted, "step {number}");
        }
        assert_eq!(after(Ringbeat, Former, 5, StepResult::Passed), [Done]);
    }

    #[test]
    fn a_rollback_that_the_daemons_reverse_is_no_success() {
        for (failures, wanted) in
            [(&[StepResult::NodeLost][..], Done), (&[StepResult::Failed; 2], Failed(Some(Ringbeat)))]
        {
            let mut machine = TakeoverMachine::new(Former, Ringbeat, Mutation::None);
            for result in [&[StepResult::Passed; 8], failures, &[StepResult::Ended(Ringbeat)]].concat() {
                machine.advance(result);
            }
            assert_eq!(machine.step(), wanted);
        }
    }
}
