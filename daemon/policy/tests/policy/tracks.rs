//! Rules that read a `[[track]]` before its first result.

use ringbeat_policy::desired::{Desired, Role};
use ringbeat_policy::status::{Instance, NodeState, NodeStatus};
use ringbeat_policy::{Status, plan};

const DESIRED: &str = "
[[resource]]
name = 'ip'
kind = 'address'
parameters = { address = '10.0.0.1/24' }
[[track]]
name = 'proxy'
command = ['/bin/true']
[[location]]
name = 'needs-proxy'
resource = 'ip'
rule = { score = '-INFINITY', all = [{ attribute = { name = 'proxy', is = 'ne', value = '1' } }] }
[[location]]
name = 'prefers-n1'
resource = 'ip'
node = 'n1'
score = 100
";

/// `results` has a character for each of n1, n2 and n3: its result, `?` for none yet, or `-` if it is offline.
fn placed(results: &str, holder: Option<&str>) -> Option<String> {
    let node = |(index, result): (usize, char)| {
        let mut node = NodeStatus::online(&format!("n{}", index + 1));
        match result {
            '?' => {}
            '-' => node.state = NodeState::Offline,
            _ => node.attributes = toml::from_str(&format!("proxy = '{result}'")).unwrap(),
        }
        node
    };
    let instance = |node: &str| Instance {
        resource: "ip".to_owned(),
        node: node.to_owned(),
        role: Role::Started,
        ..Instance::default()
    };
    let nodes = results.chars().enumerate().map(node).collect();
    let status = Status { nodes, instances: holder.map(instance).into_iter().collect(), ..Status::default() };
    plan(&toml::from_str::<Desired>(DESIRED).unwrap(), &status).placements[0].node.clone()
}

#[test]
fn a_running_resource_stays_until_its_node_has_a_result() {
    assert_eq!(placed("???", Some("n2")).as_deref(), Some("n2"));
    assert_eq!(placed("1?1", Some("n2")).as_deref(), Some("n2"));
    assert_eq!(placed("?11", Some("n2")).as_deref(), Some("n2"));
    assert_eq!(placed("?01", Some("n2")).as_deref(), Some("n3"));
}

#[test]
fn a_first_start_waits_for_all_results_and_a_failover_does_not() {
    assert_eq!(placed("?11", None), None);
    assert_eq!(placed("111", None).as_deref(), Some("n1"));
    assert_eq!(placed("?-1", None).as_deref(), Some("n3"));
    assert_eq!(placed("?-0", None), None);
}
