//! Failures that are nobody's in particular: an agent that refuses everything, a device that one node does not reach.

use std::collections::BTreeMap;
use std::sync::Arc;

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Desired, Health};
use ringbeat_policy::plan::Task;

use super::{Cluster, DUMMY, S};
use crate::failover::{Ended, Input, Version};

/// Answers all that is under way, until nothing is; what was begun.
fn answer_all(cluster: &mut Cluster, ended: fn(Task) -> Ended) -> BTreeMap<(u8, Task), u32> {
    while let Some((_, act)) = cluster.acts.first() {
        let task = act.task;
        cluster.answer(task, ended(task));
        assert!(cluster.begun.len() < 100, "it does not come to an end: {:?}", cluster.begun);
    }
    let mut counts = BTreeMap::new();
    for (slot, task, _) in std::mem::take(&mut cluster.begun) {
        *counts.entry((slot, task)).or_default() += 1;
    }
    counts
}

#[test]
fn a_wrong_parameter_costs_no_node_its_life() {
    let mut cluster = Cluster::new(3, DUMMY);
    let counts = answer_all(&mut cluster, |_| Ended::Refused);
    assert_eq!(cluster.fences, []);
    let each = |slot| [(slot, Task::Probe), (slot, Task::Stop), (slot, Task::Start)].map(|what| (what, 1));
    assert_eq!(counts, (0..3).flat_map(each).collect(), "each node has tried once");
    assert!(cluster.coordinator().plan().expect("there is one").is_idle());
    // With other parameters it is looked for anew: it may have run all the time.
    let right = DUMMY.replace("agent", "parameters = { state = \"/run/db\" }\nagent");
    let value: Arc<Desired> = Arc::new(toml::from_str(&right).expect("TOML"));
    for slot in 0..3 {
        let version = Version { view: View::NONE, index: 2 };
        cluster.feed(slot, Input::Desired { version, value: value.clone() });
    }
    cluster.turn();
    assert_eq!(cluster.acts.iter().filter(|(_, act)| act.task == Task::Probe).count(), 3);
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
}

#[test]
fn a_refusal_counts_only_where_nothing_was_begun() {
    let mut cluster = Cluster::new(3, DUMMY);
    cluster.run();
    let away = format!("{DUMMY}\n[[node]]\nname = \"n0\"\nstandby = true");
    let value: Arc<Desired> = Arc::new(toml::from_str(&away).expect("TOML"));
    for slot in 0..3 {
        let version = Version { view: View::NONE, index: 2 };
        cluster.feed(slot, Input::Desired { version, value: value.clone() });
    }
    cluster.turn();
    cluster.answer(Task::Stop, Ended::Refused);
    assert_eq!(cluster.fences, [(1, 0)], "it runs there still");
}

#[test]
fn an_agent_that_fails_everywhere_costs_no_node_its_life() {
    let mut cluster = Cluster::new(3, DUMMY);
    while let Some(place) = cluster.acts.iter().position(|(_, act)| act.task == Task::Probe) {
        let (slot, act) = cluster.acts.remove(place);
        cluster.feed(slot, Input::Outcome { id: act.id, ended: Ended::Failed, reason: String::new() });
    }
    cluster.turn();
    // The stops end at the same time.
    for (slot, act) in std::mem::take(&mut cluster.acts) {
        cluster.feed(slot, Input::Outcome { id: act.id, ended: Ended::Failed, reason: String::new() });
    }
    cluster.turn();
    answer_all(&mut cluster, |_| Ended::Failed);
    assert_eq!(cluster.fences, []);
}

#[test]
fn of_nodes_that_are_all_to_be_ended_one_is() {
    let there = |name: &str, node: &str| {
        let resource = DUMMY.replace("\"db\"", &format!("\"{name}\""));
        format!(
            "{resource}\n[[location]]\nname = \"{name}-there\"\nresource = \"{name}\"\nnode = \"{node}\"\nscore = 100\n"
        )
    };
    let both = there("one", "n0") + &there("two", "n1");
    let mut cluster = Cluster::new(2, &both);
    cluster.run();
    let stopped = format!("[defaults]\ntarget_role = \"stopped\"\n{both}");
    let value: Arc<Desired> = Arc::new(toml::from_str(&stopped).expect("TOML"));
    for slot in 0..2 {
        let version = Version { view: View::NONE, index: 2 };
        cluster.feed(slot, Input::Desired { version, value: value.clone() });
    }
    cluster.turn();
    let acts = cluster.pending();
    cluster.acts.clear();
    assert_eq!(
        acts.iter().map(|(slot, act)| (*slot, act.task)).collect::<Vec<_>>(),
        [(0, Task::Stop), (1, Task::Stop)]
    );
    for (slot, act) in acts {
        cluster.feed(slot, Input::Outcome { id: act.id, ended: Ended::Failed, reason: String::new() });
    }
    cluster.turn();
    assert_eq!(cluster.fences, [(1, 0)]);
}

#[test]
fn whoever_cannot_reach_a_device_is_not_the_only_one_to_try() {
    let mut cluster = Cluster::new(3, &format!("[cluster]\nstonith_max_attempts = 3\n{DUMMY}"));
    cluster.run();
    cluster.view(0b110);
    let fails = |cluster: &mut Cluster| {
        let (by, slot) = *cluster.fences.last().expect("there is one");
        cluster
            .feed(by, Input::Fenced { slot, began: None, is_dead: false, reason: "no answer".to_string() });
        cluster.turn();
    };
    for _ in 0..3 {
        fails(&mut cluster);
    }
    assert_eq!(cluster.fences, [(1, 0), (2, 0), (1, 0)], "and no more for now");
    // From time to time there is one more attempt, by the next one.
    for tried in 4..6 {
        cluster.now_ns += 1000 * S;
        cluster.feed(1, Input::Timeout);
        cluster.turn();
        assert_eq!(cluster.fences.len(), tried);
        fails(&mut cluster);
        assert_eq!(cluster.fences.len(), tried);
    }
    assert_eq!(cluster.fences[3..], [(2, 0), (1, 0)]);
}

#[test]
fn what_agents_say_of_a_node_s_health_counts() {
    let strategy = "[cluster]\nnode_health_strategy = \"migrate_on_red\"";
    let mut cluster = Cluster::new(2, &format!("{strategy}\n{DUMMY}"));
    cluster.run();
    for (name, value) in
        [("#health-smart", "red"), ("#health-cpu", "-5"), ("#health-x", "blue"), ("rack", "red")]
    {
        cluster.feed(0, Input::Attribute { name: name.to_string(), value: Some(value.to_string()) });
    }
    cluster.turn();
    let status = cluster.coordinator().status(cluster.now_ns).expect("there is one");
    let names: Vec<&str> = status.nodes[0].health.keys().map(String::as_str).collect();
    assert_eq!(names, ["#health-cpu", "#health-smart"]);
    assert_eq!(status.nodes[0].health["#health-smart"], Health::Red);
    assert_eq!(cluster.tasks(), [(0, Task::Stop), (1, Task::Start)]);
}
