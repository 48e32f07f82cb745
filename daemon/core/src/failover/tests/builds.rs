//! Nodes of another build that cannot read what is wanted, nodes that come and go, and what somebody has started by hand.

use ringbeat_policy::status::NodeStatus;

use super::*;

fn wanted(index: u64, text: &str) -> (Version, Arc<Desired>) {
    (Version { view: View::NONE, index }, Arc::new(toml::from_str(text).expect("TOML")))
}

impl Cluster {
    fn change(&mut self, slot: u8, index: u64, text: &str, is_read: bool) {
        let (version, value) = wanted(index, text);
        let input = if is_read {
            Input::Desired { version, value }
        } else {
            Input::Unread { version, value, last: None }
        };
        self.feed(slot, input);
    }

    fn node(&self, name: &str) -> NodeStatus {
        let status = self.coordinator().status(self.now_ns).expect("all have reported");
        status.nodes.into_iter().find(|node| node.name == name).expect("it is configured")
    }
}

#[test]
fn who_cannot_read_the_state_gives_away_what_it_has_and_the_next_one_coordinates() {
    let mut cluster = Cluster::new(3, WEB);
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
    let second = format!("{WEB}{DUMMY}");
    (0..3).for_each(|slot| cluster.change(slot, 2, &second, slot != 0));
    cluster.turn();
    assert_eq!(cluster.coordinator().member().coordinator(), Some(1));
    assert!(cluster.node("n0").outdated);
    let tasks = cluster.tasks();
    assert!(tasks.contains(&(0, Task::Stop)) && !tasks.contains(&(0, Task::Start)), "{tasks:?}");
    assert_eq!(tasks.iter().filter(|(slot, task)| *slot != 0 && *task == Task::Start).count(), 2);
    // Notes are written again and again: nobody plans anew for that.
    cluster.change(0, 3, &second, false);
    assert!(cluster.ring.is_empty());
    cluster.change(0, 4, &second, true);
    cluster.turn();
    assert!(!cluster.node("n0").outdated);
    assert_eq!(cluster.coordinator().member().coordinator(), Some(0));
}

#[test]
fn where_nobody_can_read_it_all_go_on_by_the_one_before() {
    let mut cluster = Cluster::new(3, WEB);
    cluster.run();
    (0..3).for_each(|slot| cluster.change(slot, 2, DUMMY, false));
    cluster.turn();
    assert_eq!((cluster.coordinator().member().coordinator(), cluster.node("n0").outdated), (Some(0), false));
    assert!(cluster.begun.is_empty(), "{:?}", cluster.begun);
    cluster.view(0b110);
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
}

#[test]
fn a_node_that_is_lost_too_often_runs_nothing_until_that_is_forgotten() {
    let text = format!(
        "[cluster]\nnode_failure_threshold = 2\n{WEB}[[location]]\nname = \"there\"\nresource = \"web\"\nnode = \"n2\"\nscore = 9\n"
    );
    let desired: Desired = toml::from_str(&text).expect("TOML");
    let mut cluster = Cluster::new(3, &text);
    for expected in [(2, false), (0, true)] {
        cluster.run();
        cluster.view(0b011);
        cluster.run();
        cluster.boot(2, &desired);
        cluster.view(0b111);
        let runs = cluster.run().iter().filter(|(_, task, _)| *task == Task::Start).map(|it| it.0).next();
        assert_eq!((runs.unwrap_or(0), cluster.node("n2").flapping), expected);
    }
    let losses = cluster.remembered.as_ref().map(|memory| memory.losses.clone()).unwrap_or_default();
    assert!(losses.get("n2").is_none_or(|losses| losses.count <= 2), "{losses:?}");
    cluster.feed(0, Input::Cleanup { resource: None, slot: Some(2) });
    cluster.turn();
    assert_eq!(
        (cluster.tasks(), cluster.node("n2").flapping),
        (vec![(0, Task::Stop), (2, Task::Start)], false)
    );
}

/// A monitor where nothing should run looks for what would be started now, and an error of it says nothing.
#[test]
fn what_was_started_by_hand_is_found_by_what_is_wanted_now() {
    let text = |fake: &str| {
        format!(
            "{DUMMY}parameters = {{ fake = \"{fake}\" }}\noperations = [{{ action = \"monitor\", interval_ms = 500, role = \"stopped\" }}]\n"
        )
    };
    let mut cluster = Cluster::new(2, &text("one"));
    cluster.run();
    let watch = |cluster: &Cluster| {
        let found = cluster.acts.iter().find(|(_, act)| matches!(act.task, Task::Monitor(500)));
        found.map(|(slot, act)| (*slot, act.id, act.resource.parameters["fake"].to_string()))
    };
    let (slot, id, fake) = watch(&cluster).expect("it is looked for");
    assert_eq!((slot, fake.as_str()), (1, "one"));
    cluster.feed(1, Input::Outcome { id, ended: Ended::Failed, reason: String::new() });
    cluster.turn();
    assert!(cluster.run().is_empty());

    (0..2).for_each(|slot| cluster.change(slot, 2, &text("two"), true));
    cluster.turn();
    cluster.run();
    let (_, id, fake) = watch(&cluster).expect("it is looked for");
    assert_eq!(fake, "two");
    cluster.feed(1, Input::Outcome { id, ended: Ended::Well, reason: String::new() });
    cluster.turn();
    assert!(cluster.tasks().contains(&(1, Task::Stop)));
}

/// A watchdog may be disarmed once all have heard that nobody is to count on it.
#[test]
fn nobody_counts_on_a_watchdog_that_all_know_not_to_be_armed() {
    let mut cluster = Cluster::new(3, WEB);
    cluster.feed(0, Input::Watchdog { is_armed: true });
    cluster.turn();
    assert!(cluster.unwatched.is_empty());
    cluster.feed(0, Input::Watchdog { is_armed: false });
    assert!(cluster.unwatched.is_empty());
    // The view ends before they have.
    cluster.view(0b101);
    assert_eq!(cluster.unwatched, [0]);
}
