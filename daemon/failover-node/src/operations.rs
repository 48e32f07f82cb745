//! Administrative operations on the control socket: their requests, and their progress in released types and in words.

use ringbeat_admin::outlook::short_list as list;
use ringbeat_admin::readiness::configuration_digest;
use ringbeat_admin::validate;
use ringbeat_cluster::limits::STATE_TEXT_MAX;
use ringbeat_cluster::slots::bits;
use ringbeat_cluster::state::{OWN_AUTHOR, Short, Standing};
use ringbeat_control::admin::{
    AdminAction, Operation, OperationCause as Cause, OperationKind, OperationReport, OperationState,
};
use ringbeat_control::{ErrorReply, StoreState, code};
use ringbeat_core::node::admin::{
    AdminOperation, AdminProgress, AdminRequest, FailureReason, HostAction, HostStep, OperationName,
    RecoveryCause, RefusalReason, Requester, RestartObstacle, WaitReason,
};
use ringbeat_core::node::controller::{Controller, NodeRequest};
use ringbeat_policy::desired::{self, Desired, StoredOperation};

use crate::requests::slot_of;

/// Carries out an action that is about an operation.
pub fn execute(action: AdminAction, controller: &mut Controller) -> Result<OperationReport, ErrorReply> {
    let unknown = || ErrorReply::new(code::BAD_REQUEST, "this daemon does not know that operation");
    let (operation, by) = match action {
        AdminAction::Begin { author, reason, .. } if author.len().max(reason.len()) > STATE_TEXT_MAX => {
            return Err(ErrorReply::new(
                code::TOO_LARGE,
                format!("an author or a reason is limited to {STATE_TEXT_MAX} bytes"),
            ));
        }
        AdminAction::Begin { operation, author, reason } => {
            // The history hides the cluster's own entries.
            let author = if author == OWN_AUTHOR { format!("user {author}") } else { author };
            (operation, Some(Requester { author, reason }))
        }
        AdminAction::Check { operation } => (operation, None),
        AdminAction::Progress { id } => {
            let text = "this node does not know the operation, as when no majority has stored it in time; check `ringbeat mon` before you repeat it";
            return reports(controller, Some(id))
                .pop()
                .ok_or_else(|| ErrorReply::new(code::OUT_OF_RANGE, text));
        }
        AdminAction::TryFenceDevices { configuration } => {
            return try_devices(configuration.as_deref(), controller);
        }
        _ => return Err(unknown()),
    };
    let request = match operation {
        Operation::StopCluster => AdminRequest::StopCluster,
        Operation::StartCluster => AdminRequest::StartCluster,
        Operation::RestartResource { name } => AdminRequest::RestartResource(name),
        Operation::RestartInstance { name, node } => {
            AdminRequest::RestartInstance(name, controller.nodes().name(slot_of(&node, controller)?))
        }
        Operation::Move { name, node, promoted } => {
            AdminRequest::Move { name, node: controller.nodes().name(slot_of(&node, controller)?), promoted }
        }
        Operation::Refresh { name, node } => {
            AdminRequest::Refresh(name, node.map(|it| slot_of(&it, controller)).transpose()?)
        }
        Operation::AbortDrill => AdminRequest::AbortDrill,
        Operation::FailDrill { id } => AdminRequest::FailDrill(id),
        Operation::Silence { node, ms } => {
            AdminRequest::Silence(controller.nodes().name(slot_of(&node, controller)?), ms)
        }
        Operation::Drill { resource, node } => {
            let digest = controller.configured().map_or(0, |it| configuration_digest(it));
            AdminRequest::Drill(resource, controller.nodes().name(slot_of(&node, controller)?), digest)
        }
        Operation::Recover { off } => {
            let off =
                off.iter().try_fold(0, |set, name| slot_of(name, controller).map(|slot| set | 1 << slot))?;
            AdminRequest::Recover(RecoveryCause::Command(off))
        }
        _ => return Err(unknown()),
    };
    Ok(begin(&request, by, controller))
}

fn try_devices(text: Option<&str>, controller: &mut Controller) -> Result<OperationReport, ErrorReply> {
    let nodes: Vec<String> = controller.nodes().names.values().cloned().collect();
    let parse = |text: &str| {
        validate::parse(text).and_then(|it| validate::check_plannable(&it, &nodes).map(|()| it.into()))
    };
    let desired = text.map(parse).transpose().map_err(|_| {
        ErrorReply::new(code::BAD_REQUEST, "the configuration is not valid; see `ringbeat config check`")
    })?;
    controller
        .request(NodeRequest::TryDevices(desired))
        .map_err(|error| ErrorReply::new(code::WRONG_STATE, error.to_string()))?;
    let mut report = OperationReport::default();
    report.state = OperationState::Done;
    Ok(report)
}

/// See [`Controller::begin_operation`].
pub fn begin(request: &AdminRequest, by: Option<Requester>, controller: &mut Controller) -> OperationReport {
    report(controller.begin_operation(request, by), |slot| controller.nodes().name(slot))
}

pub(crate) fn reports(controller: &Controller, id: Option<u64>) -> Vec<OperationReport> {
    controller.operations(id).into_iter().map(|it| report(it, |slot| controller.nodes().name(slot))).collect()
}

/// Changes a configuration as the planner sees it during an operation.
pub fn overlay(report: &OperationReport, desired: &mut Desired) {
    if report.holds_resources {
        let kind = report
            .resource
            .clone()
            .map_or(desired::OperationKind::StopCluster, desired::OperationKind::RestartResource);
        StoredOperation {
            node: report.instance_node.clone(),
            ..StoredOperation::new(report.id.unwrap_or(0), kind)
        }
        .overlay(desired);
    }
}

/// The advice where a real failure is refused.
pub const SAFER_TESTS: &str =
    "`ringbeat bench` simulates failures, and `ringbeat cluster drill` moves resources cleanly";

/// A cause, the nodes that it is about, its text, and the next step. In both texts, `@` stands for those nodes.
struct Wording(Cause, u64, String, &'static str);

/// The released form. `name` gives the name of a slot.
pub fn report(operation: AdminOperation, name: impl Fn(u8) -> String) -> OperationReport {
    let mut report = OperationReport::default();
    (report.id, report.holds_resources) = (operation.id, operation.holds);
    report.kind = match operation.name {
        OperationName::StopCluster => OperationKind::StopCluster,
        OperationName::StartCluster => OperationKind::StartCluster,
        OperationName::Recover => OperationKind::Recover,
        OperationName::RotateKey => OperationKind::RotateKey,
        OperationName::RestartDaemon => OperationKind::RestartDaemon,
        OperationName::ChangeNodes => OperationKind::ChangeNodes,
        OperationName::Trial => OperationKind::Trial,
        OperationName::Takeover => OperationKind::Takeover,
        OperationName::Drill(resource, node) => {
            (report.resource, report.instance_node) = (resource, Some(node));
            OperationKind::Drill
        }
        OperationName::Silence(node) => {
            report.instance_node = Some(node);
            OperationKind::Benchmark
        }
        OperationName::Move(resource, node) => {
            (report.resource, report.instance_node) = (Some(resource), Some(node));
            OperationKind::Move
        }
        OperationName::Refresh => OperationKind::Refresh,
        OperationName::RestartResource(resource, node) => {
            (report.resource, report.instance_node) = (Some(resource), node);
            OperationKind::RestartResource
        }
    };
    let (state, Wording(cause, nodes, text, step)) = match operation.progress {
        AdminProgress::Waiting(reason) => (OperationState::Waiting, wait(reason)),
        AdminProgress::Refused(reason) => (OperationState::Refused, refusal(reason)),
        AdminProgress::Failed(reason) => (OperationState::Failed, failure(reason)),
        AdminProgress::Done => {
            (report.state, report.text) = (OperationState::Done, "done".to_owned());
            return report;
        }
    };
    (report.state, report.cause, report.nodes) = (state, Some(cause), bits(nodes).map(name).collect());
    let names = report.nodes.join(", ");
    report.text = if nodes == 0 { text } else { text.replace('@', &names) };
    report.next_step = (!step.is_empty()).then(|| step.replace('@', &names));
    report
}

fn places(places: &[(String, String)]) -> String {
    list(places.iter().map(|(resource, node)| format!("{resource} on {node}")).collect())
}

fn wait(reason: WaitReason) -> Wording {
    let (cause, nodes, what) = match reason {
        WaitReason::Store => (Cause::Store, 0, "a majority to store it".to_owned()),
        WaitReason::Quorum => (Cause::Quorum, 0, "a majority; see `ringbeat quorum`".to_owned()),
        WaitReason::Join(0) => {
            (Cause::Actions, 0, "30 s, because `cluster stop` may still be running".to_owned())
        }
        WaitReason::Join(nodes) => (Cause::AbsentNodes, nodes, "@, 30 s at most".to_owned()),
        WaitReason::Stop(active) => (Cause::NotStopped, 0, format!("the stop of {}", places(&active))),
        WaitReason::Start(names) => (Cause::NotStarted, 0, format!("the start of {}", list(names))),
        WaitReason::Probe(open) => (Cause::Actions, 0, format!("the probe of {}", places(&open))),
        WaitReason::Actions => (Cause::Actions, 0, "pending actions".to_owned()),
        WaitReason::Silence(node) => (Cause::Actions, node, "@ to fall silent and return".to_owned()),
        WaitReason::Return => {
            (Cause::NotRestored, 0, "the former nodes to be ready, 60 s at most".to_owned())
        }
        WaitReason::Host(step) => return host_step(step),
    };
    Wording(cause, nodes, format!("waiting for {what}"), "")
}

fn host_step(HostStep { action, nodes }: HostStep) -> Wording {
    let (text, step) = match action {
        HostAction::StopDaemon => (
            "all resources have stopped",
            "run `ringbeat cluster stop --all` to stop the daemons, or `ringbeat cluster start --all` to go back",
        ),
        HostAction::StartDaemon | HostAction::Install => ("it waits for @", "start the daemon there"),
        HostAction::Reload | HostAction::WriteFile | HostAction::Retire => (
            "it waits for @",
            "start or reload them with the same node configuration, or remove them from it",
        ),
        HostAction::Recover => (
            "nodes have lost their configuration store, and @ has the newest one that is left",
            "run `ringbeat cluster recover` on @",
        ),
        HostAction::SetStateAside => (
            "the configuration store of @ is another cluster's",
            "stop ringbeatd there, rename state.redb to state.redb.former, and start it",
        ),
        HostAction::ReloadKey => ("the new key is missing on @", "copy the key file there, and reload"),
        HostAction::AddKey => ("the new key is missing on @", "run `ringbeat key add` there"),
        HostAction::UseKey => ("the former key is in use on @", "run `ringbeat key use` there"),
        HostAction::DropKey => ("@ still accepts the former key", "run `ringbeat key drop` there"),
        HostAction::Fence => ("@ is empty", "the command fences it now"),
        HostAction::TakeOver => ("another engine runs the resources", "see `ringbeat cluster trial`"),
        HostAction::EndTakeover => (
            "it has not ended, and nothing fails over until then",
            "if its command is gone, a majority of the daemons ends it; should this last, run `ringbeat cluster takeover`",
        ),
    };
    let cause = match action {
        HostAction::Fence => Cause::Fencing,
        HostAction::StopDaemon => Cause::StopDaemons,
        HostAction::StartDaemon => Cause::StartDaemons,
        _ => Cause::HostStep,
    };
    Wording(cause, nodes, text.to_owned(), step)
}

fn refusal(reason: RefusalReason) -> Wording {
    let (cause, nodes, text, step): (Cause, u64, &str, &'static str) = match reason {
        RefusalReason::NotReady => (
            Cause::NotReady,
            0,
            "this node has not joined a cluster yet, or lacks its configuration",
            "see `ringbeat status`, and try again",
        ),
        RefusalReason::NoMajority => {
            (Cause::Store, 0, "no majority of the nodes can store the operation", "see `ringbeat doctor`")
        }
        RefusalReason::OlderRelease => {
            (Cause::OlderRelease, 0, "a member runs a release without this operation", "upgrade it first")
        }
        RefusalReason::Witness => {
            (Cause::WrongNode, 0, "this node is a witness", "run the command on a node that runs resources")
        }
        RefusalReason::TooMany => {
            (Cause::NotReady, 0, "too many operations are under way", "see `ringbeat mon`, and try again")
        }
        RefusalReason::NoSuchResource => {
            (Cause::Configuration, 0, "no resource, group or clone has that name", "see `ringbeat resources`")
        }
        RefusalReason::NoInstance => (
            Cause::Configuration,
            0,
            "it is not a clone, or has no running instance on that node",
            "see `ringbeat resources`, or leave out the node",
        ),
        RefusalReason::NoProbes => (
            Cause::Configuration,
            0,
            "probes are turned off",
            "run `ringbeat property unset enable_startup_probes`",
        ),
        RefusalReason::Absent(nodes) => (
            Cause::AbsentNodes,
            nodes,
            "@ is not a cluster member",
            "start it; a daemon probes all resources when it starts",
        ),
        RefusalReason::Disabled => (
            Cause::Configuration,
            0,
            "the resource is disabled, or all resources are stopped",
            "see `ringbeat mon`",
        ),
        RefusalReason::Unmanaged(active) => (
            Cause::Configuration,
            0,
            &format!("unmanaged resources would keep running: {}", places(&active)),
            "end the maintenance, or manage them again",
        ),
        RefusalReason::NotMovable(name, why) => {
            (Cause::Configuration, 0, &format!("{name} cannot move: {why}"), "see `ringbeat explain`")
        }
        RefusalReason::UnsafeSilence(why) => (Cause::Configuration, 0, &why.clone(), SAFER_TESTS),
        RefusalReason::Busy => (
            Cause::NotReady,
            0,
            "another operation or an action is under way",
            "see `ringbeat mon`, and try again",
        ),
        RefusalReason::SelfFencing => (
            Cause::Configuration,
            0,
            "no_quorum_policy is suicide, so the last node would fence itself",
            "first run `ringbeat property set no_quorum_policy=stop`",
        ),
        RefusalReason::NotNeeded(standing) => (
            Cause::NotNeeded,
            0,
            &format!("the cluster has not lost its majority (its state is \"{}\")", store_state(standing)),
            "see `ringbeat status`; to declare one node off, use `ringbeat fence NODE --confirm`",
        ),
        RefusalReason::HasMajority => (
            Cause::NotNeeded,
            0,
            "the members are a majority",
            "to expect fewer votes, change corosync.conf on all nodes, and run `corosync-cfgtool -R`",
        ),
        RefusalReason::Heard(nodes) => (
            Cause::Heard,
            // One is enough to refuse.
            nodes.isolate_lowest_one(),
            "@ is not off: its heartbeats are received",
            "power it off, or find out why it does not join: `ringbeat doctor`",
        ),
        RefusalReason::Unconfirmed(nodes) => (
            Cause::AbsentNodes,
            nodes,
            "@ is absent too, and was not confirmed off",
            "check its power, and run the command again",
        ),
        RefusalReason::NeverJoined => (
            Cause::WrongNode,
            0,
            "this node has never had the cluster configuration, so a recovery would replace it with an empty one",
            "run the command on a node that has been a member",
        ),
        RefusalReason::Instead(step) => return host_step(step),
    };
    Wording(cause, nodes, text.to_owned(), step)
}

fn failure(reason: FailureReason) -> Wording {
    let (cause, text, step): (Cause, &str, &'static str) = match reason {
        FailureReason::NotStopped(active) => (
            Cause::NotStopped,
            &format!("no stop is confirmed for {}", places(&active)),
            "see `ringbeat resources`",
        ),
        FailureReason::NotStarted => {
            (Cause::NotStarted, "it has not started again", "see `ringbeat resources`")
        }
        FailureReason::NotMoved => {
            (Cause::NotStarted, "it does not run on that node", "see `ringbeat explain`")
        }
        FailureReason::TestFailed => {
            (Cause::NotStarted, "the node has failed the test", "see `ringbeat events`")
        }
        FailureReason::NotSilenced(node) => {
            let text: &str = "@ has not fallen silent, or has not returned in time";
            let step: &str =
                "see `ringbeat why @`; all nodes need this release, and @ needs the BPF datapath";
            return Wording(Cause::NotStarted, node, text.to_owned(), step);
        }
        FailureReason::NotRestored => {
            (Cause::NotRestored, "resources are not back on their former nodes", "see `ringbeat resources`")
        }
        FailureReason::Superseded => (Cause::Superseded, "the cluster was started again", ""),
        FailureReason::Cancelled => (
            Cause::Cancelled,
            "cancelled, because it was stored too late, a later command has overruled it, or a node of an older release has joined",
            "run the command again",
        ),
        FailureReason::NotServing => (
            Cause::Quorum,
            "any absent nodes are declared off, but that is not enough",
            "see `ringbeat quorum`",
        ),
    };
    Wording(cause, 0, text.to_owned(), step)
}

/// The state of the store, for reports.
pub const fn store_state(standing: Standing) -> StoreState {
    match standing {
        Standing::Apart => StoreState::Apart,
        Standing::Merging => StoreState::Merging,
        Standing::Founding => StoreState::Founding,
        Standing::Settled => StoreState::Settled,
        Standing::Short(Short::Votes) => StoreState::ShortOfVotes,
        Standing::Short(Short::Lost) => StoreState::Lost,
        Standing::Short(Short::Strangers) => StoreState::Strangers,
        Standing::Short(Short::Late) => StoreState::Late,
        Standing::Short(Short::Unreadable) => StoreState::Unreadable,
    }
}

/// Why there can be no graceful restart.
pub fn restart_obstacle(obstacle: RestartObstacle, name: impl Fn(u8) -> String) -> String {
    let text = match obstacle {
        RestartObstacle::Store(error) => {
            return format!("the next daemon could not open the configuration store: {error}");
        }
        RestartObstacle::SocketPeer(slot) => {
            return format!(
                "heartbeats of {} are answered only on sockets, which stop with the daemon",
                name(slot)
            );
        }
        RestartObstacle::KeyChanged => "the key file has changed",
        RestartObstacle::CorosyncClients => {
            "the clients of the Corosync service would lose their connections, and Pacemaker would fence this \
             node; use a normal restart"
        }
        RestartObstacle::Sockets => {
            "heartbeats use plain sockets, which stop with the daemon; use a normal restart"
        }
        RestartObstacle::Unpinned => {
            "the BPF programs are not pinned, so they stop with the daemon; use a normal restart"
        }
        RestartObstacle::AddressChange => {
            "the [[address]] entries are being changed; wait until `ringbeat quorum` shows no change, or use a \
             normal restart"
        }
    };
    text.to_owned()
}
