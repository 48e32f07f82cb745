//! What the outcomes and attributes of agents mean to the controller.

use ringbeat_agents::{Action, Attribute, AttributeCall, Code, Outcome, Scope};
use ringbeat_core::failover::{Act, Ended, Input};
use ringbeat_core::fencing::Answer;
use ringbeat_core::node::controller::{
    ActionResult, AttributeChange, AttributeRequest, AttributeScope, CheckResult, Controller,
    ControllerInput, brings_up,
};
use ringbeat_policy::desired::Kind;
use ringbeat_policy::plan::Task;
use ringbeat_policy::status::HardError;

/// Reports the outcome of an action.
pub fn finish(outcome: Outcome, controller: &mut Controller, now_ns: u64) {
    let Outcome { id, code, reason, started_ns, exit_status, .. } = outcome;
    let Some(act) = controller.actions().get(&id).map(|running| &running.act) else { return };
    if code == Code::Cancelled && brings_up(act.task) {
        // These are never cancelled, so its permission has expired.
        return controller.handle(ControllerInput::ActionLate(id), now_ns);
    }
    let is_script = matches!(act.resource.kind, Some(Kind::Ocf | Kind::Lsb));
    let ended = match code {
        // No agent has run, so there is nothing to stop.
        _ if act.task == Task::Start && started_ns == 0 => Ended::Unable,
        Code::FailedPromoted if act.task == Task::Probe => Ended::FailedPromoted,
        // Half of it may have been done.
        Code::Permission if act.task != Task::Probe => Ended::Failed,
        // A script may miss an executable half-way, so it is asked to stop.
        Code::Installed if act.task == Task::Start && is_script => Ended::Refused,
        _ => ended_by(code),
    };
    let error = exit_status.and_then(|status| hard_error(act, status));
    controller.handle(ControllerInput::ActionEnded(ActionResult { id, ended, reason, error }), now_ns);
}

/// What the outcome of a reload means.
pub fn reload_result(outcome: Outcome) -> ControllerInput {
    let Outcome { id, code, reason, exit_status, .. } = outcome;
    let ended = if matches!(code, Code::Success | Code::Cancelled) { ended_by(code) } else { Ended::Failed };
    let reason = if reason.is_empty() { format!("exit code {}", exit_status.unwrap_or(1)) } else { reason };
    ControllerInput::ReloadEnded { id, ended, reason }
}

/// What the outcome of a fence agent means.
pub const fn device_answer(outcome: &Outcome) -> Answer {
    match (outcome.action, outcome.code) {
        (Action::Status, Code::Success) => Answer::IsOn,
        (Action::Status, Code::NotRunning) => Answer::IsOff,
        (_, Code::Success) => Answer::Done,
        _ => Answer::Failed,
    }
}

/// The ban that follows from an OCF agent's exit status. A probe bans nothing: passive nodes often lack what an agent validates.
fn hard_error(act: &Act, status: i32) -> Option<HardError> {
    let is_monitor = matches!(act.task, Task::Monitor(_));
    if act.resource.kind != Some(Kind::Ocf)
        || !(brings_up(act.task) || is_monitor || act.task == Task::Demote)
    {
        return None;
    }
    match status {
        3 if is_monitor => None,
        2..=5 => Some(HardError::Node),
        6 => Some(HardError::Cluster),
        _ => None,
    }
}

/// What an agent's exit code means to the cluster.
pub const fn ended_by(code: Code) -> Ended {
    match code {
        Code::Success | Code::Degraded => Ended::Well,
        Code::RunningPromoted | Code::DegradedPromoted => Ended::Promoted,
        Code::NotRunning => Ended::Stopped,
        Code::Installed => Ended::Unable,
        Code::Cancelled => Ended::Cancelled,
        Code::Arguments | Code::Unimplemented | Code::Permission | Code::Configured => Ended::Refused,
        Code::Generic | Code::FailedPromoted | Code::TimedOut => Ended::Failed,
    }
}

/// The result of a ping check.
pub fn ping_result(outcome: &Outcome) -> CheckResult {
    // An order that was refused never started.
    if outcome.started_ns != 0 && matches!(outcome.code, Code::Success | Code::Generic) {
        CheckResult::Reached(outcome.reached.len() as u32)
    } else {
        CheckResult::Failed(outcome.reason.clone())
    }
}

/// What a call of an agent's tool means to the controller. `action` is the one whose agent has called.
pub fn attribute_input(call: AttributeCall, action: Option<u64>) -> Option<ControllerInput> {
    let Attribute { scope, node, name, value } = call.attribute;
    let scope: AttributeScope = match scope {
        Scope::Passing => AttributeScope::Transient(node),
        Scope::Lasting => AttributeScope::Node(node),
        Scope::Ban => return value.map(|_| Input::Ban { instance: name }.into()),
        Scope::Cluster => AttributeScope::Cluster,
        Scope::NodeUtilization => AttributeScope::NodeUtilization(node),
        Scope::ResourceUtilization => AttributeScope::ResourceUtilization(node),
    };
    let remaining_ns: u64 = u64::try_from(call.remaining.as_nanos()).unwrap_or(u64::MAX);
    let change = AttributeChange { scope, name, value };
    Some(ControllerInput::Attribute(AttributeRequest { id: Some(call.id), action, change, remaining_ns }))
}
