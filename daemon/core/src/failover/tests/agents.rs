//! A resource keeps its name and gets another agent.

use std::sync::Arc;

use super::{Cluster, Ended, Input, Task, Version};

fn resource(rest: &str) -> String {
    format!("[[resource]]\nname = 'db'\n{rest}")
}

const DUMMY: &str = "kind = 'ocf'\nagent = 'heartbeat:Dummy'";

/// The coordinator gets the change first.
fn change(before: &str, after: &str) -> Cluster {
    let mut cluster = Cluster::new(3, &resource(before));
    cluster.run();
    let version = Version { view: cluster.coordinator().context.view, index: 99 };
    for slot in 0..3 {
        let value = Arc::new(toml::from_str(&resource(after)).expect("a configuration"));
        cluster.feed(slot, Input::Desired { version, value });
        cluster.turn();
    }
    cluster
}

#[test]
fn the_new_agent_probes_the_other_nodes_before_the_start() {
    let units = ["kind = 'systemd'\nagent = 'one'", "kind = 'systemd'\nagent = 'two'"];
    for [before, after] in [[DUMMY, "kind = 'ocf'\nagent = 'heartbeat:Other'"], [DUMMY, units[0]], units] {
        let begun = change(before, after).run();
        let start = begun.iter().position(|(_, task, _)| *task == Task::Start).expect("a start");
        for slot in [1, 2] {
            assert!(begun[..start].contains(&(slot, Task::Probe, "db".to_owned())), "{begun:?}");
        }
    }
}

#[test]
fn a_service_that_the_new_agent_finds_runs_once() {
    let mut cluster = change(DUMMY, "kind = 'ocf'\nagent = 'heartbeat:Other'");
    cluster.answer(Task::Probe, Ended::Well);
    cluster.run();
    let running = cluster.machines.iter().flatten().flat_map(|machine| machine.member().running());
    assert_eq!(running.count(), 1);
}

#[test]
fn other_parameters_cause_no_probe() {
    let begun = change(DUMMY, &format!("{DUMMY}\nparameters = {{ fake = 'x' }}")).run();
    assert_eq!(begun.iter().map(|(_, task, _)| *task).collect::<Vec<_>>(), [Task::Stop, Task::Start]);
}

#[test]
fn the_former_holder_is_probed_before_a_start_elsewhere() {
    let ban = "[[location]]\nname = 'ban'\nresource = 'db'\nnode = 'n0'\nscore = '-INFINITY'";
    let begun = change(DUMMY, &format!("kind = 'ocf'\nagent = 'heartbeat:Other'\n{ban}")).run();
    let start = begun.iter().position(|(_, task, _)| *task == Task::Start).expect("a start");
    assert!(begun[..start].contains(&(0, Task::Probe, "db".to_owned())), "{begun:?}");
}
