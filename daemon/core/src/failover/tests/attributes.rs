//! What agents say of nodes, their own and others.

use ringbeat_policy::score::Score;
use ringbeat_policy::signal::{NodeSignal, SignalChange};
use ringbeat_policy::status::Status;

use super::*;

const CLONE: &str = "[[clone]]\nname = \"all\"\nof = \"db\"\npromotable = true";

fn said_of(slot: u8, value: &str) -> Input {
    Input::AttributeOf { slot, name: "master-db".to_string(), value: Some(value.to_string()) }
}

/// What a node knows of a score on another.
fn score(cluster: &Cluster, asked: usize, node: &str) -> (Option<String>, Option<Score>) {
    let machine = cluster.machines[asked].as_ref().expect("it is up");
    let Status { nodes, instances, .. } = machine.status(cluster.now_ns).expect("all have reported");
    let attributes = nodes.into_iter().find(|it| it.name == node).map(|it| it.attributes);
    let attribute = attributes.and_then(|all| all.get("master-db").map(ToString::to_string));
    (attribute, instances.iter().find(|it| it.node == node).and_then(|it| it.promotion_score))
}

#[test]
fn an_attribute_of_another_node_is_known_to_all_and_stays() {
    let mut cluster = Cluster::new(3, &format!("{DUMMY}\n{CLONE}"));
    cluster.run();
    cluster.feed(0, said_of(1, "-INFINITY"));
    cluster.turn();
    let wanted = (Some("-INFINITY".to_string()), Some(Score::MINUS_INFINITY));
    for asked in 0..3 {
        assert_eq!(score(&cluster, asked, "n1"), wanted);
    }
    // The node itself tells it from then on.
    cluster.view(0b110);
    assert_eq!(score(&cluster, 2, "n1"), wanted);
}

/// The controller sends it again, if its agent may still set it.
#[test]
fn an_attribute_that_a_view_has_lost_is_not_repeated_unchecked() {
    let mut cluster = Cluster::new(3, &format!("{DUMMY}\n{CLONE}"));
    cluster.run();
    cluster.feed(0, said_of(1, "7"));
    cluster.install(0b111);
    cluster.turn();
    assert_eq!(score(&cluster, 2, "n1"), (None, None));
}

#[test]
fn a_missed_view_leaves_only_a_score_that_the_start_has_set() {
    let own =
        |value: &str| Input::Attribute { name: "master-db".to_string(), value: Some(value.to_string()) };
    for (later, is_kept) in [(None, true), (Some((1, own("5"))), false), (Some((0, said_of(1, "5"))), false)]
    {
        let mut cluster = Cluster::new(3, &format!("{DUMMY}\n{CLONE}"));
        while cluster.acts.iter().any(|(_, act)| act.task == Task::Probe) {
            cluster.answer(Task::Probe, Ended::Stopped);
        }
        cluster.feed(0, own("10"));
        cluster.feed(1, own("5"));
        cluster.run();
        if let Some((slot, input)) = later {
            cluster.feed(slot, input);
            cluster.turn();
        }
        cluster.feed(1, Input::Silent { is_silent: true });
        cluster.view(0b111);
        assert_eq!(score(&cluster, 2, "n1").0.is_some(), is_kept);
    }
}

#[test]
fn an_agent_can_ban_its_resource_from_its_node_until_somebody_cleans_up() {
    let mut cluster = Cluster::new(3, &format!("{DUMMY}\n{CLONE}"));
    cluster.run();
    cluster.feed(1, Input::Ban { instance: "db".to_string() });
    let of = |begun: Vec<(u8, Task, String)>, wanted: Task| -> Vec<u8> {
        begun.into_iter().filter(|(_, task, _)| *task == wanted).map(|(slot, _, _)| slot).collect()
    };
    cluster.turn();
    assert_eq!(of(cluster.run(), Task::Stop), [1]);
    // Nor does it come back in another view.
    cluster.view(0b111);
    assert_eq!(of(cluster.run(), Task::Start), []);
    cluster.feed(2, Input::Cleanup { resource: Some("db".to_string()), slot: None });
    cluster.turn();
    assert_eq!(of(cluster.run(), Task::Start), [1]);
}

#[test]
fn a_permanent_score_counts_where_there_is_no_transient_one() {
    let text = format!("[[node]]\nname = \"n1\"\nattributes = {{ master-db = 5 }}\n{DUMMY}\n{CLONE}");
    let mut cluster = Cluster::new(3, &text);
    assert!(cluster.tasks().contains(&(1, Task::Promote)));
    let mut desired: Desired = toml::from_str(&text).expect("TOML");
    desired.notes.note(Some("n2"), "master-db", Some("1001"));
    let version = Version { view: View::NONE, index: 2 };
    (0..3).for_each(|slot| cluster.feed(slot, Input::Desired { version, value: Arc::new(desired.clone()) }));
    cluster.turn();
    assert_eq!(cluster.tasks(), [(1, Task::Demote), (2, Task::Promote)]);
    cluster.feed(0, said_of(2, "1"));
    cluster.turn();
    assert_eq!(cluster.tasks(), [(2, Task::Demote), (1, Task::Promote)]);
}

/// PAF recovers a crashed primary only by a demotion. Its old score must not take the role from its successor.
#[test]
fn a_probe_can_find_a_failed_primary() {
    for has_successor in [false, true] {
        let score = |node| format!("[[node]]\nname = \"{node}\"\nattributes = {{ master-db = 1001 }}\n");
        let mut cluster = Cluster::new(2, &format!("{}{}{DUMMY}\n{CLONE}", score("n0"), score("n1")));
        assert_eq!(cluster.answer(Task::Probe, Ended::FailedPromoted), 0);
        if !has_successor {
            cluster.feed(0, said_of(1, "1000"));
        }
        cluster.answer(Task::Probe, if has_successor { Ended::Promoted } else { Ended::Stopped });
        let tasks = cluster.tasks();
        let on = |wanted: u8| {
            tasks.iter().filter(|(slot, _)| *slot == wanted).map(|(_, task)| *task).collect::<Vec<_>>()
        };
        let recovery = [Task::Demote, Task::Stop, Task::Start, Task::Promote];
        assert_eq!(on(0), recovery[..if has_successor { 3 } else { 4 }]);
        assert_eq!(on(1).is_empty(), has_successor);
    }
}

#[test]
fn an_attribute_is_no_ban() {
    let mut cluster = Cluster::new(2, &format!("{DUMMY}\n{CLONE}"));
    cluster.run();
    for value in [None, Some("0".to_string()), None] {
        cluster.feed(1, Input::Attribute { name: "ban-db".to_string(), value });
        cluster.turn();
        assert_eq!(cluster.run(), []);
    }
}

#[test]
fn attributes_neither_forge_nor_crowd_out_signals() {
    let mut cluster = Cluster::new(2, DUMMY);
    cluster.run();
    let signals = |cluster: &mut Cluster| {
        cluster.turn();
        cluster.coordinator().status(cluster.now_ns).expect("a status").nodes[1].signals().collect::<Vec<_>>()
    };
    for from in [0, 1] {
        cluster
            .feed(from, Input::AttributeOf { slot: 1, name: "#claimed-ip".into(), value: Some("1".into()) });
        assert_eq!(signals(&mut cluster), []);
    }
    for number in 0..1030 {
        cluster.feed(1, Input::Attribute { name: format!("a{number}"), value: Some("1".into()) });
        cluster.ring.clear();
    }
    let claimed = NodeSignal::Claimed { resource: "ip".into() };
    cluster.feed(1, Input::Signal(SignalChange::Publish(claimed.clone())));
    cluster.feed(1, Input::Attribute { name: "#claimed-ip".into(), value: None });
    assert_eq!(signals(&mut cluster), [claimed]);
}
