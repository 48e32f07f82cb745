//! The changes of attributes for which an agent's tool waits.
//!
//! A database agent records that a replica is gone, and then commits without that replica. So the tool returns only when the
//! members have the change. If they cannot get it, the tool does not return: the agent's run is ended, as a fencing would end it.
//! A failing tool would not do, because agents ignore its exit code or retry without end.

use ringbeat_cluster::state::Place;
use ringbeat_common::view::View;
use ringbeat_policy::desired::{Notes, Role};
use ringbeat_policy::plan::Task;

use super::attributes::AttributeScope;
use super::{Controller, Output};
use crate::failover::{Act, Ended, Input, InstanceState, Version};
use crate::mutation::Mutation;

/// The longest wait for a change that need not be confirmed, in ns. Clients of the control socket wait no longer either.
const WAIT_NS: u64 = 4_000_000_000;

/// An attribute that an agent sets or deletes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttributeChange {
    /// Whose it is, and how long it lasts.
    pub scope: AttributeScope,
    /// Its name.
    pub name: String,
    /// None deletes it.
    pub value: Option<String>,
}

/// A call of an agent's tool.
#[derive(Clone, Debug)]
pub struct AttributeRequest {
    /// Names it in [`Output::AttributeAnswer`]. None if no tool waits.
    pub id: Option<u64>,
    /// The action whose agent has called. None for any other run, such as a reload.
    pub action: Option<u64>,
    /// What is to change.
    pub change: AttributeChange,
    /// The time until that run times out, in ns.
    pub remaining_ns: u64,
}

/// Why an agent's run is ended in place of an answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "the messages explain the variants")]
pub enum AttributeRefusal {
    #[error(
        "the agent tried to change the cluster's attributes while this node was cut off from the majority"
    )]
    CutOff,
    #[error("another node may have been promoted while this one was away, so it must not serve again")]
    InDoubt,
    #[error("the members could not store an attribute that the agent set; run `ringbeat doctor`")]
    Unconfirmed,
    #[error("the promotion began before this node had the cluster's latest attributes")]
    Outdated,
    #[error("the action was cancelled")]
    Cancelled,
}

#[derive(Clone, Debug)]
struct PendingRequest {
    request: AttributeRequest,
    /// The end of its wait, in ns; none once that has passed.
    until_ns: Option<u64>,
    /// The view in which the change was sent.
    sent_in: Option<View>,
}

/// The requests that have no answer yet.
#[derive(Debug, Default)]
pub(super) struct AttributeRequests {
    pending: Vec<PendingRequest>,
    /// Changes that take effect only if the probe with this id finds a replica.
    deferred: Vec<(u64, AttributeChange)>,
    /// The promotions that ran when this node learnt of attributes from an earlier view.
    outdated: Vec<u64>,
    /// The action whose refusal was logged last. A monitor meets the same one at each interval.
    logged: Option<u64>,
}

impl AttributeRequests {
    pub(super) fn next_timeout(&self) -> Option<u64> {
        self.pending.iter().filter_map(|pending| pending.until_ns).min()
    }
}

/// What is known of a request at one moment.
#[derive(Clone, Copy, Debug)]
struct Situation {
    state: InstanceState,
    task: Option<Task>,
    /// The attribute is a transient one of this node.
    is_local: bool,
    /// The members have this value.
    is_confirmed: bool,
    /// The request has waited for as long as it may, or no majority can store it now.
    is_overdue: bool,
    /// The run may have read attributes that the cluster had replaced.
    is_outdated: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decision {
    /// The change is on its way, and the tool waits.
    Send,
    /// The change is held back, and the tool waits.
    Hold,
    /// The tool returns, and the change stays on its way.
    Accept,
    /// The tool returns, and only this run sees the change.
    Discard,
    /// The same, unless the probe finds a replica.
    Defer,
    /// The run is ended.
    Refuse(AttributeRefusal),
}

impl Situation {
    const fn decide(self) -> Decision {
        // An instance must be able to stop anywhere.
        let is_stopping: bool = matches!(self.task, Some(Task::Demote | Task::Stop));
        // These are repeated or have no result, and a stop would wait behind them.
        let is_expendable: bool =
            matches!(self.task, Some(Task::Monitor(_) | Task::NotifyBefore(_) | Task::NotifyAfter(_)));
        match self.state {
            InstanceState::InDoubt if self.is_local && matches!(self.task, Some(Task::Probe)) => {
                Decision::Defer
            }
            InstanceState::Current | InstanceState::Undecided | InstanceState::CutOff if self.is_outdated => {
                Decision::Refuse(AttributeRefusal::Outdated)
            }
            _ if self.is_confirmed => Decision::Discard,
            InstanceState::InDoubt if self.is_local || is_stopping => Decision::Discard,
            InstanceState::InDoubt => Decision::Refuse(AttributeRefusal::InDoubt),

            // The other side sees no attribute of this node, and the score ends when the node rejoins.
            InstanceState::CutOff if self.is_local => Decision::Accept,
            InstanceState::Undecided if self.is_local && self.is_overdue => Decision::Accept,
            InstanceState::CutOff if is_stopping => Decision::Discard,
            InstanceState::CutOff if is_expendable => Decision::Refuse(AttributeRefusal::CutOff),
            InstanceState::CutOff | InstanceState::Undecided if !self.is_overdue => Decision::Hold,
            InstanceState::Undecided if is_stopping => Decision::Discard,
            InstanceState::CutOff | InstanceState::Undecided => Decision::Refuse(AttributeRefusal::CutOff),

            InstanceState::Current | InstanceState::Unchecked if !self.is_overdue => Decision::Send,
            InstanceState::Current if is_expendable && !self.is_local => {
                Decision::Refuse(AttributeRefusal::Unconfirmed)
            }
            // A start, a probe or a promotion waits for slow disks until its own timeout.
            InstanceState::Current if !is_stopping && !self.is_local => Decision::Send,
            InstanceState::Current | InstanceState::Unchecked => Decision::Accept,
        }
    }
}

impl Controller {
    pub(super) fn request_attribute(&mut self, request: AttributeRequest) {
        // Half, so that the waits of one run never add up to its timeout.
        let until_ns: u64 = self.now_ns + WAIT_NS.min(request.remaining_ns / 2);
        let mut pending = PendingRequest { request, until_ns: Some(until_ns), sent_in: None };
        if self.follow_request(&mut pending) {
            self.attribute_requests.pending.push(pending);
        }
    }

    pub(super) fn run_attribute_requests(&mut self) {
        let mut pending: Vec<PendingRequest> = std::mem::take(&mut self.attribute_requests.pending);
        pending.retain_mut(|pending| self.follow_request(pending));
        // A change may have led to an action with requests of its own.
        pending.append(&mut self.attribute_requests.pending);
        self.attribute_requests.pending = pending;
    }

    /// An action has a result, which the members are about to get.
    pub(super) fn apply_deferred_attributes(&mut self, id: u64, ended: Ended) {
        let deferred = self.attribute_requests.deferred.extract_if(.., |(action, _)| *action == id);
        let changes: Vec<AttributeChange> = deferred.map(|(_, change)| change).collect();
        if ended == Ended::Well || self.mutation == Mutation::AttributesLate {
            for change in changes {
                self.set_attribute(change);
            }
        }
    }

    /// A version with these notes is committed, and the ledger has yet to take it. If it has attributes that this node has missed,
    /// nothing that agents have concluded from the former ones may lead to a promotion.
    pub(super) fn review_attributes(&mut self, notes: &Notes) {
        if self.has_latest_attributes() {
            return;
        }
        let expected: Option<Notes> = self.ledger.expected(notes);
        if expected.as_ref().is_none_or(|it| it.cluster != notes.cluster || it.nodes != notes.nodes) {
            let promotions = self.actions.running.iter().filter(|(_, it)| it.act.task == Task::Promote);
            self.attribute_requests.outdated = promotions.map(|(id, _)| *id).collect();
        }
        let own: String = self.nodes.own_name();
        if expected.is_some_and(|it| it.nodes.get(&own) != notes.nodes.get(&own))
            && self.mutation != Mutation::OutdatedScoreKept
        {
            self.give(Input::AttributesMissed);
        }
    }

    /// Whether the ledger has all that earlier views have committed. It learns of the rest only once the members' disks have
    /// answered, and no failover waits for that.
    fn has_latest_attributes(&self) -> bool {
        let own: Option<Place> = self.ledger.version().map(|Version { view, index }| Place { view, index });
        matches!(self.mutation, Mutation::OutdatedAttributesTrusted | Mutation::AbsentScoreKept)
            || self.store.inherited.is_some_and(|(view, version)| view == self.view && own >= Some(version))
    }

    /// An action begins. If it promotes the only primary, the permanent scores of absent nodes date from the former primary.
    pub(super) fn retract_absent_scores(&mut self, act: &Act) {
        let is_due: bool = act.task == Task::Promote
            && self.machine.member().has_one_primary(&act.key.resource)
            && self.mutation != Mutation::PermanentScoreKept;
        let Some(desired) = self.desired.clone().filter(|_| is_due) else { return };
        let name: String = format!("master-{}", act.key.resource);
        let absent = self.machine.member().resource_nodes().filter(|(slot, _)| !self.view.has(*slot));
        let absent: Vec<String> = absent.map(|(_, node)| node.to_owned()).collect();
        for node in absent.into_iter().filter(|node| desired.notes.find(Some(node), &name).is_some()) {
            let change =
                AttributeChange { scope: AttributeScope::Node(node), name: name.clone(), value: None };
            let remaining_ns: u64 = act.timeout.ms().saturating_mul(1_000_000);
            self.request_attribute(AttributeRequest { id: None, action: Some(act.id), change, remaining_ns });
        }
    }

    /// Takes the next step of a request. Returns whether it is still pending.
    fn follow_request(&mut self, pending: &mut PendingRequest) -> bool {
        pending.until_ns.take_if(|until_ns| *until_ns <= self.now_ns);
        let decision: Decision = self.decide_request(pending);
        let AttributeRequest { id, action, ref change, .. } = pending.request;

        // What was sent in an earlier view may be lost, and a change that is held back must not be stored behind its agent's back.
        let is_sent: bool = pending.sent_in == Some(self.view);
        match decision {
            Decision::Send if !is_sent && !self.can_send(change) => {}
            Decision::Send | Decision::Accept if !is_sent => {
                pending.sent_in = Some(self.view);
                self.set_attribute(change.clone());
            }
            Decision::Send | Decision::Accept => {}
            Decision::Hold | Decision::Discard | Decision::Defer | Decision::Refuse(_) => {
                if pending.sent_in.take().is_some() && !self.has_attribute(change, true) {
                    self.withdraw_attribute(change);
                }
            }
        }

        let result: Result<(), AttributeRefusal> = match decision {
            Decision::Send | Decision::Hold => return true,
            Decision::Accept | Decision::Discard => Ok(()),
            Decision::Defer => {
                self.attribute_requests.deferred.extend(action.map(|action| (action, change.clone())));
                Ok(())
            }
            Decision::Refuse(refusal) => Err(refusal),
        };
        if let (Err(refusal), Some(running)) = (result, action.and_then(|id| self.actions.running.get(&id)))
            && std::mem::replace(&mut self.attribute_requests.logged, action) != action
        {
            let (resource, attribute) = (running.act.key.name(), &change.name);
            tracing::info!(resource, attribute, "ending the agent's {}: {refusal}", running.act.task);
        }
        self.outputs.extend(id.map(|id| Output::AttributeAnswer { id, result }));
        false
    }

    fn decide_request(&self, pending: &PendingRequest) -> Decision {
        let AttributeRequest { action, ref change, .. } = pending.request;
        let act: Option<&Act> =
            action.and_then(|id| self.actions.running.get(&id)).map(|running| &running.act);
        if action.is_some() && self.mutation == Mutation::AttributesLate {
            return Decision::Defer;
        }
        if action.is_some() && act.is_none() {
            return Decision::Refuse(AttributeRefusal::Cancelled);
        }
        let state: InstanceState =
            act.map_or(InstanceState::Unchecked, |act| self.machine.member().instance_state(act));
        let is_local: bool = self.is_local(change);
        // Only the probe of an instance without a role can turn out to be that of a replica.
        let is_unknown = |act: &Act| act.role == Role::Started;
        if state == InstanceState::InDoubt && is_local && act.is_some_and(|act| !is_unknown(act)) {
            return Decision::Discard;
        }
        let is_permanent: bool = !matches!(change.scope, AttributeScope::Transient(_));
        let is_member: bool = matches!(state, InstanceState::Current | InstanceState::Unchecked);
        // A local change is always sent, because a score that its agent repeats is no longer outdated. Only the members that
        // decide know another node's transient attributes.
        let may_be_confirmed: bool =
            if is_local { pending.sent_in.is_some() } else { is_permanent || is_member };
        let is_hopeless: bool = is_permanent && is_member && self.ledger.is_blocked();
        // A promotion's stored attributes are the point at which it finds out whether it has read the latest ones.
        let needs_latest: bool = is_permanent
            && state != InstanceState::Unchecked
            && act.is_some_and(|act| act.task == Task::Promote);
        let is_comparable: bool = may_be_confirmed && (!needs_latest || self.has_latest_attributes());
        Situation {
            state,
            task: act.map(|act| act.task),
            is_local,
            is_confirmed: is_comparable && self.has_attribute(change, pending.sent_in == Some(self.view)),
            is_overdue: pending.until_ns.is_none() || is_hopeless,
            is_outdated: needs_latest
                && action.is_some_and(|id| self.attribute_requests.outdated.contains(&id)),
        }
        .decide()
    }
}

#[cfg(test)]
mod tests {
    use ringbeat_policy::desired::Action;

    use super::*;

    const TASKS: [Task; 7] = [
        Task::Probe,
        Task::Monitor(1000),
        Task::NotifyAfter(Action::Start),
        Task::Start,
        Task::Promote,
        Task::Demote,
        Task::Stop,
    ];
    const CHECKED: [InstanceState; 4] =
        [InstanceState::Current, InstanceState::Undecided, InstanceState::CutOff, InstanceState::InDoubt];

    fn unconfirmed() -> impl Iterator<Item = Situation> {
        let flags = [(false, false), (false, true), (true, false), (true, true)];
        CHECKED.into_iter().flat_map(move |state| {
            TASKS.into_iter().flat_map(move |task| {
                flags.map(|(is_local, is_overdue)| Situation {
                    state,
                    task: Some(task),
                    is_local,
                    is_confirmed: false,
                    is_overdue,
                    is_outdated: false,
                })
            })
        })
    }

    #[test]
    fn only_a_stopping_instance_goes_on_without_a_confirmation() {
        for situation in unconfirmed().filter(|situation| !situation.is_local) {
            let goes_on =
                matches!(situation.decide(), Decision::Accept | Decision::Discard | Decision::Defer);
            assert!(!goes_on || matches!(situation.task, Some(Task::Demote | Task::Stop)), "{situation:?}");
        }
    }

    #[test]
    fn no_demotion_or_stop_is_ended_or_kept_waiting() {
        for situation in unconfirmed().filter(|it| matches!(it.task, Some(Task::Demote | Task::Stop))) {
            let decision = situation.decide();
            assert!(!matches!(decision, Decision::Refuse(_)), "{situation:?}");
            assert!(
                !situation.is_overdue || !matches!(decision, Decision::Send | Decision::Hold),
                "{situation:?}"
            );
        }
    }

    #[test]
    fn an_instance_in_doubt_sends_nothing() {
        for situation in unconfirmed().filter(|situation| situation.state == InstanceState::InDoubt) {
            assert!(!matches!(situation.decide(), Decision::Send | Decision::Accept), "{situation:?}");
        }
    }
}
