//! Converts between the planner's status, which may grow, and its released form on the control socket.

mod frozen;

use std::collections::BTreeMap;

use ringbeat_control::{DetailedFailoverReport, ErrorScope, InstanceDetails, NodeDetails};
use ringbeat_core::policy::Status;
use ringbeat_core::policy::status::{HardError, Instance, NodeStatus};

use self::frozen::FrozenStatus;

/// Puts a status into an answer.
///
/// # Errors
/// If a number exceeds the range of TOML.
pub fn write(status: Status, answer: &mut DetailedFailoverReport) -> Result<(), toml::ser::Error> {
    answer.status_details.nodes = status.nodes.iter().filter_map(node_details).collect();
    answer.status_details.instances = status.instances.iter().filter_map(instance_details).collect();
    answer.report.status = Some(toml::to_string(&FrozenStatus::from(status))?);
    Ok(())
}

/// The status in an answer of any release; none while members have yet to report.
///
/// # Errors
/// If the text is no status.
pub fn read(answer: &DetailedFailoverReport) -> Result<Option<Status>, toml::de::Error> {
    let Some(text) = &answer.report.status else { return Ok(None) };
    let (mut status, details): (Status, _) = (toml::from_str(text)?, &answer.status_details);
    for node in &mut status.nodes {
        if let Some(it) = details.nodes.iter().find(|it| it.name == node.name) {
            (node.left_blocked, node.unreachable_ms) = (it.left_blocked, it.unreachable_ms);
            node.fence_turn = it.fence_turn;
            (node.may_rejoin, node.rejoin_ms, node.lost_tie) = (it.may_rejoin, it.rejoin_ms, it.lost_tie);
        }
    }
    let instances: BTreeMap<_, _> =
        details.instances.iter().map(|it| ((&it.resource, &it.node, it.copy), it)).collect();
    for instance in &mut status.instances {
        if let Some(it) = instances.get(&(&instance.resource, &instance.node, instance.copy)) {
            instance.hard_error = it.hard_error.map(|scope| match scope {
                ErrorScope::Cluster => HardError::Cluster,
                _ => HardError::Node,
            });
        }
    }
    Ok(Some(status))
}

fn node_details(node: &NodeStatus) -> Option<NodeDetails> {
    let mut it = NodeDetails::default();
    (it.left_blocked, it.unreachable_ms) = (node.left_blocked, node.unreachable_ms);
    it.fence_turn = node.fence_turn;
    (it.may_rejoin, it.rejoin_ms, it.lost_tie) = (node.may_rejoin, node.rejoin_ms, node.lost_tie);
    let has_any = it != NodeDetails::default();
    it.name.clone_from(&node.name);
    has_any.then_some(it)
}

fn instance_details(instance: &Instance) -> Option<InstanceDetails> {
    let mut it = InstanceDetails::default();
    it.hard_error = Some(match instance.hard_error? {
        HardError::Node => ErrorScope::Node,
        HardError::Cluster => ErrorScope::Cluster,
    });
    (it.resource, it.node, it.copy) = (instance.resource.clone(), instance.node.clone(), instance.copy);
    Some(it)
}
