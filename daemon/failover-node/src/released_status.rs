//! Converts between the planner's status and its form on the control socket.
//!
//! The command of release 0.5.0 refuses a status with a field that it does not know, so later fields travel only in the details.

use ringbeat_control::{ErrorScope, FailoverReport, InstanceDetails, NodeDetails};
use ringbeat_policy::Status;
use ringbeat_policy::status::{HardError, Instance, NodeStatus};

/// Puts a status into an answer.
///
/// # Errors
/// If a number exceeds the range of TOML.
pub fn write(mut status: Status, answer: &mut FailoverReport) -> Result<(), toml::ser::Error> {
    answer.status_details.nodes = status.nodes.iter().filter_map(node_details).collect();
    answer.status_details.instances = status.instances.iter().filter_map(instance_details).collect();
    for node in &mut status.nodes {
        (node.lost_tie, node.fence_turn) = (false, None);
    }
    for instance in &mut status.instances {
        instance.superseded = false;
    }
    answer.status = Some(toml::to_string(&status)?);
    Ok(())
}

/// The status in an answer; none while members have yet to report.
///
/// # Errors
/// If the text is no status.
pub fn read(answer: &FailoverReport) -> Result<Option<Status>, toml::de::Error> {
    let Some(text) = &answer.status else { return Ok(None) };
    let mut status: Status = toml::from_str(text)?;
    for node in &mut status.nodes {
        if let Some(it) = answer.status_details.nodes.iter().find(|it| it.name == node.name) {
            (node.rejoin_ms, node.lost_tie, node.fence_turn) = (it.rejoin_ms, it.lost_tie, it.fence_turn);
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The keys of a node and of an instance in release 0.5.0.
    const RELEASED_KEYS: [&str; 2] = [
        "name state standby flapping outdated leaving released left_blocked unreachable_ms may_rejoin rejoin_ms probed silent \
         notes attributes health",
        "resource node copy role failed cleaned fail_count start_failed hard_error last_failure in_flight migration \
         promotion_score changed monitors addresses unleased untold unsought unverified",
    ];
    const LATER_KEYS: [&str; 2] = ["lost_tie fence_turn", "superseded"];

    #[test]
    fn the_text_has_no_key_that_the_previous_release_refuses() {
        for (table, (released, later)) in
            ["node", "instance"].into_iter().zip(RELEASED_KEYS.into_iter().zip(LATER_KEYS))
        {
            // The error for an unknown key lists all that there are.
            let error = toml::from_str::<Status>(&format!("{table} = [{{ '?' = 0 }}]")).unwrap_err();
            for key in error.message().split('`').skip(3).step_by(2) {
                assert!(
                    released.split(' ').chain(later.split(' ')).any(|it| it == key),
                    "`write` must leave out {key}"
                );
            }
        }
        let status: Status = toml::from_str(
            "node = [{ name = 'n1', lost_tie = true, fence_turn = 1, rejoin_ms = 7 }]
             instance = [{ resource = 'a', node = 'n1', hard_error = 'node', superseded = true }]",
        )
        .unwrap();
        let mut answer = FailoverReport::default();
        write(status.clone(), &mut answer).unwrap();
        let text = answer.status.as_deref().unwrap();
        assert!(LATER_KEYS.iter().flat_map(|keys| keys.split(' ')).all(|key| !text.contains(key)), "{text}");
        assert_eq!(read(&answer).unwrap().unwrap().nodes, status.nodes);
    }
}
