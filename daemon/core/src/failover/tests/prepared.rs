//! Standby plans, step by step.

use super::{Cluster, Ended, Input, Key, S, Task, Told};

pub(super) const ADDRESS: &str = r#"
    [[resource]]
    name = "ip"
    kind = "address"
    parameters = { address = "192.0.2.1/24" }
"#;

/// Lets the timers run until a standby plan is delivered.
pub(super) fn rest(cluster: &mut Cluster) {
    for _ in 0..12 {
        cluster.now_ns += S / 10;
        (0..cluster.machines.len() as u8).for_each(|slot| cluster.feed(slot, Input::Timeout));
        cluster.turn();
    }
}

pub(super) fn idle(nodes: u8, desired: &str) -> Cluster {
    let mut cluster = Cluster::new(nodes, desired);
    cluster.run();
    rest(&mut cluster);
    cluster
}

fn successors(cluster: &Cluster) -> Vec<(&str, u8)> {
    cluster.coordinator().successors().collect()
}

#[test]
fn a_prepared_start_is_reported_logged_and_not_repeated() {
    let mut cluster = idle(3, ADDRESS);
    assert_eq!(successors(&cluster), [("ip", 1)]);
    let starts = cluster.prepared[&1].clone();
    let id = starts[0].act.id;
    cluster.feed(1, Input::TakenOver(starts));
    cluster.feed(1, Input::Outcome { id, ended: Ended::Well, reason: String::new() });
    cluster.view(0b110);
    assert_eq!(cluster.tasks(), []);
    let started = Told::Started { slot: 1, key: Key::of("ip"), from: Some(0) };
    assert_eq!(cluster.told.iter().filter(|told| **told == started).count(), 2);
}

#[test]
fn a_cancelled_takeover_leaves_the_address_with_its_holder() {
    let mut cluster = idle(3, ADDRESS);
    let starts = cluster.prepared[&1].clone();
    let id = starts[0].act.id;
    cluster.feed(1, Input::TakenOver(starts));
    cluster.feed(1, Input::Outcome { id, ended: Ended::Cancelled, reason: String::new() });
    cluster.told.clear();
    cluster.view(0b111);
    assert_eq!(cluster.tasks(), []);
    assert!(!cluster.told.iter().any(|told| matches!(told, Told::Ordered { .. })), "{:?}", cluster.told);
}

#[test]
fn an_address_moves_only_after_its_successor_has_given_the_plan_up() {
    let mut cluster = idle(3, ADDRESS);
    cluster.feed(0, Input::Leaving);
    cluster.turn();
    assert_eq!((cluster.tasks(), successors(&cluster)), (vec![], vec![]));
    let (slot, view) = cluster.withdrawing.pop().expect("the successor asks its supervisor");
    cluster.feed(slot, Input::Withdrawn { view });
    cluster.turn();
    assert_eq!(cluster.tasks(), [(0, Task::Stop), (1, Task::Start)]);
}

#[test]
fn a_plan_that_another_message_has_overtaken_is_ignored() {
    let mut cluster = Cluster::new(3, ADDRESS);
    cluster.run();
    while cluster.ring.is_empty() {
        cluster.now_ns += S / 10;
        cluster.feed(0, Input::Timeout);
    }
    cluster.feed(1, Input::Attribute { name: "rack".to_string(), value: Some("b".to_string()) });
    cluster.ring.rotate_right(1);
    cluster.turn();
    assert!(cluster.prepared.is_empty());
    rest(&mut cluster);
    assert_eq!(successors(&cluster), [("ip", 1)]);
}

#[test]
fn only_an_address_that_would_start_at_once_is_prepared() {
    let group = |members: &str| {
        let second = ADDRESS.replace("\"ip\"", "\"ip2\"").replace(".1/", ".2/");
        format!("{ADDRESS}{second}{}\n[[group]]\nname = 'all'\nmembers = {members}", super::WEB)
    };
    for (nodes, desired, prepared) in [
        (3, group("['ip', 'ip2', 'web']"), vec![("ip", 1), ("ip2", 1)]),
        (3, group("['ip', 'web', 'ip2']"), vec![("ip", 1)]),
        (3, format!("{ADDRESS}meta = {{ fence = 'required' }}"), vec![]),
        (3, format!("{ADDRESS}meta = {{ takeover_delay_ms = 100 }}"), vec![]),
        (2, ADDRESS.to_string(), vec![]),
    ] {
        assert_eq!(successors(&idle(nodes, &desired)), prepared, "{desired}");
    }
}
