//! No node gets more floating IPs than it can hold.

use ringbeat_policy::desired::{Desired, NODE_ADDRESSES_MAX, Role};
use ringbeat_policy::status::{Instance, NodeStatus};
use ringbeat_policy::{Plan, Status, plan};

/// So many addresses, `ip0` first, and more configuration.
fn addresses(count: usize, more: &str) -> Desired {
    let address = |at: usize| {
        let address = format!("10.0.{}.{}/16", at / 250, at % 250 + 1);
        format!("[[resource]]\nname = 'ip{at}'\nkind = 'address'\nparameters = {{ address = '{address}' }}\n")
    };
    toml::from_str(&format!("{more}\n{}", (0..count).map(address).collect::<String>())).unwrap()
}

/// These nodes, of which n1 runs those addresses.
fn status(nodes: &[&str], running: std::ops::Range<usize>) -> Status {
    let instance = |at| Instance {
        resource: format!("ip{at}"),
        node: "n1".to_owned(),
        role: Role::Started,
        ..Instance::default()
    };
    let nodes = nodes.iter().map(|name| NodeStatus::online(name)).collect();
    Status { nodes, instances: running.map(instance).collect(), ..Status::default() }
}

fn placed_on<'a>(plan: &'a Plan, node: Option<&str>) -> Vec<&'a str> {
    plan.placements.iter().filter(|it| it.node.as_deref() == node).map(|it| it.resource.as_str()).collect()
}

#[test]
fn a_new_address_does_not_displace_a_running_one() {
    let plan = plan(&addresses(NODE_ADDRESSES_MAX + 1, ""), &status(&["n1"], 1..NODE_ADDRESSES_MAX + 1));
    assert_eq!(placed_on(&plan, None), ["ip0"]);
    assert_eq!(plan.placements[0].reason, "all nodes are at the limit of 1024 floating IPs");
}

#[test]
fn a_group_goes_where_all_of_its_addresses_fit() {
    let more = "defaults = { resource_stickiness = 1 }\n\
                group = [{ name = 'both', members = ['ip0', 'ip1'] }]\n\
                location = [{ name = 'there', resource = 'both', node = 'n1', score = 100 }]";
    let plan =
        plan(&addresses(NODE_ADDRESSES_MAX + 1, more), &status(&["n1", "n2"], 2..NODE_ADDRESSES_MAX + 1));
    assert_eq!(placed_on(&plan, Some("n2")), ["ip0", "ip1"]);
}

#[test]
fn more_than_all_nodes_hold_are_refused() {
    let desired = addresses(NODE_ADDRESSES_MAX + 1, "");
    assert!(desired.check(&["n1"])[0].what.contains("at most 1024"));
    assert!(desired.check(&["n1", "n2"]).is_empty() && desired.check(&[]).is_empty());
}
