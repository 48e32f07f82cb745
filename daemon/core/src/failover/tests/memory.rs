//! Failures and fencings that outlast all who have seen them.

use ringbeat_policy::desired::Failures;

use super::*;

const MS: u64 = 1_000_000;

impl Cluster {
    /// Time passes; whoever waits for it is woken.
    pub(super) fn pass_time(&mut self, time_ns: u64) {
        let end_ns = self.now_ns + time_ns;
        loop {
            let timeouts = self.machines.iter().flatten().filter_map(Failover::next_timeout);
            let Some(due_ns) = timeouts.min().filter(|due_ns| *due_ns <= end_ns) else { break };
            self.now_ns = self.now_ns.max(due_ns);
            for slot in 0..self.machines.len() as u8 {
                self.feed(slot, Input::Timeout);
            }
            self.turn();
        }
        self.now_ns = end_ns;
    }

    /// What was to be written down is committed: all have it from now on.
    pub(super) fn commit(&mut self, desired: &mut Desired, index: u64) {
        desired.notes.memory = self.remembered.take().expect("something to write down");
        let value = Arc::new(desired.clone());
        for slot in 0..self.machines.len() as u8 {
            let version = Version { view: View::NONE, index };
            self.feed(slot, Input::Desired { version, value: value.clone() });
        }
        self.turn();
    }

    fn count(&self, node: &str) -> u32 {
        let status = self.machines.iter().flatten().find_map(|machine| machine.status(self.now_ns));
        let status = status.expect("there is one");
        status.instances.iter().filter(|it| it.node == node).map(|it| it.fail_count).sum()
    }
}

fn written(desired: &Desired, node: &str, resource: &str) -> Option<Failures> {
    desired.notes.memory.failures.get(node)?.get(resource).copied()
}

#[test]
fn failures_outlast_a_restart_of_all_nodes_until_somebody_cleans_up() {
    let text = format!("[defaults]\nmigration_threshold = 2\n{WEB}");
    let mut desired: Desired = toml::from_str(&text).expect("TOML");
    let mut cluster = Cluster::new(3, &text);
    cluster.run();
    for _ in 0..2 {
        cluster.answer(Task::Monitor(1000), Ended::Failed);
        cluster.run();
    }
    assert_eq!(cluster.remembered, None, "nothing waits for it, and it comes a moment later");
    cluster.pass_time(200 * MS);
    cluster.commit(&mut desired, 2);
    assert_eq!(written(&desired, "n0", "web").map(|failures| failures.count), Some(2));
    cluster.view(0);
    (0..3).for_each(|slot| cluster.boot(slot, &desired));
    cluster.view(0b111);
    assert_eq!(cluster.tasks(), [(1, Task::Start)], "it has failed too often on n0");
    assert_eq!(cluster.count("n0"), 2);

    cluster.feed(2, Input::Cleanup { resource: None, slot: None });
    cluster.turn();
    assert_eq!(cluster.count("n0"), 0);
    cluster.commit(&mut desired, 3);
    assert!(desired.notes.memory.is_empty(), "{:?}", desired.notes.memory);
}

#[test]
fn what_the_disk_has_missed_is_made_up_for_and_new_failures_are_counted_on_top() {
    let mut desired: Desired = toml::from_str(WEB).expect("TOML");
    let failures = |count| Failures { count, last: Some(Moment(1)), ..Failures::default() };
    let mut cluster = Cluster::new(2, WEB);
    cluster.view(0b10);
    let config = cluster.coordinator().context.config.clone();
    cluster.machines[0] = Some(Failover::new(Config { own: 0, ..config }));
    cluster.feed(0, Input::Recalled { failures: [("web".to_string(), failures(5))].into() });
    cluster.view(0b11);
    assert_eq!(cluster.count("n0"), 5);
    let key = Key { resource: "web".to_string(), copy: None };
    for ended in [Ended::Well, Ended::Failed] {
        cluster.feed(0, Input::Changed { key: key.clone(), ended, reason: String::new() });
    }
    cluster.turn();
    assert_eq!(cluster.count("n0"), 6);
    // Somebody had cleaned up while the node was away, and it failed once since.
    cluster.remembered = Some(Memory {
        failures: [("n0".to_string(), [("web".to_string(), failures(1))].into())].into(),
        ..Memory::default()
    });
    cluster.commit(&mut desired, 2);
    assert_eq!(cluster.count("n0"), 2);
    cluster.pass_time(200 * MS);
    cluster.commit(&mut desired, 3);
    assert_eq!(written(&desired, "n0", "web").map(|failures| failures.count), Some(2));
}

#[test]
fn a_removed_resource_takes_its_failures_along() {
    // It fails on n0 and then runs there again, runs elsewhere, or n0 is lost.
    for (threshold, members) in [(5, 0b111), (1, 0b111), (1, 0b110)] {
        let text = format!("[defaults]\nmigration_threshold = {threshold}\n{WEB}");
        let mut cluster = Cluster::new(3, &text);
        cluster.run();
        cluster.answer(Task::Monitor(1000), Ended::Failed);
        cluster.run();
        assert_eq!(cluster.count("n0"), 1);
        cluster.view(members);
        for (index, text) in [(2, ""), (3, &text)] {
            let value: Arc<Desired> = Arc::new(toml::from_str(text).expect("TOML"));
            for slot in 0..3 {
                let version = Version { view: View::NONE, index };
                cluster.feed(slot, Input::Desired { version, value: value.clone() });
            }
            cluster.turn();
            cluster.run();
        }
        cluster.pass_time(5000 * MS);
        assert_eq!(cluster.count("n0"), 0, "{threshold} {members:b}");
        assert!(
            cluster.remembered.iter().all(|memory| memory.failures.is_empty()),
            "{threshold} {members:b}"
        );
    }
}

#[test]
fn a_failed_stop_of_a_removed_resource_is_not_forgotten() {
    let mut cluster = Cluster::new(3, WEB);
    cluster.run();
    let remove = |cluster: &mut Cluster, index| {
        for slot in 0..3 {
            cluster.feed(
                slot,
                Input::Desired { version: Version { view: View::NONE, index }, value: Arc::default() },
            );
        }
        cluster.turn();
    };
    remove(&mut cluster, 2);
    cluster.answer(Task::Stop, Ended::Failed);
    remove(&mut cluster, 3);
    assert_eq!(cluster.count("n0"), 1);
}

#[test]
fn many_failures_are_few_writes() {
    let endless = format!("{WEB}meta = {{ migration_threshold = 0 }}\n");
    let mut desired: Desired = toml::from_str(&endless).expect("TOML");
    let mut cluster = Cluster::new(3, &endless);
    cluster.run();
    let (mut writes, mut failures) = (0, 0);
    for _ in 0..1000 {
        cluster.answer(Task::Monitor(1000), Ended::Failed);
        cluster.run();
        failures += 1;
        cluster.pass_time(600 * MS);
        if cluster.remembered.is_some() {
            writes += 1;
            cluster.commit(&mut desired, 1 + writes);
        }
    }
    // Ten minutes: after 1, 2, 4 … s, and then once in 64 s.
    assert!((10..18).contains(&writes), "{writes}");
    cluster.pass_time(64 * S);
    cluster.commit(&mut desired, 2 + writes);
    assert_eq!(written(&desired, "n0", "web").map(|failures| failures.count), Some(failures));
    cluster.pass_time(200 * S);
    assert_eq!(cluster.remembered, None, "there is nothing new");
    // The next one does not wait.
    cluster.answer(Task::Monitor(1000), Ended::Failed);
    cluster.pass_time(200 * MS);
    assert!(cluster.remembered.is_some());
}

#[test]
fn what_was_lost_on_the_way_to_the_disks_is_tried_again_whoever_coordinates() {
    let mut cluster = Cluster::new(3, WEB);
    cluster.run();
    cluster.answer(Task::Monitor(1000), Ended::Failed);
    cluster.run();
    cluster.pass_time(200 * MS);
    let first = cluster.remembered.take().expect("it is written down");
    cluster.pass_time(5 * S);
    assert_eq!(cluster.remembered.take().as_ref(), Some(&first));
    cluster.view(0b110);
    cluster.pass_time(5 * S);
    let next = cluster.remembered.take().expect("by another one");
    assert_eq!(next.failures, first.failures, "the node is lost, and not what it has said");
}

#[test]
fn fencings_are_remembered_with_who_and_why() {
    let mut desired: Desired = toml::from_str(DUMMY).expect("TOML");
    let mut cluster = Cluster::new(3, DUMMY);
    cluster.run();
    cluster.feed(2, Input::Fence { slot: 0, reason: "it smokes".to_string() });
    cluster.turn();
    cluster.feed(2, Input::Fenced { slot: 0, began: None, is_dead: false, reason: "no answer".to_string() });
    cluster.turn();
    cluster.feed(2, Input::Fence { slot: 0, reason: "it burns".to_string() });
    cluster.turn();
    cluster.feed(2, Input::Fenced { slot: 0, began: None, is_dead: true, reason: String::new() });
    cluster.view(0b110);
    cluster.pass_time(2 * S);
    cluster.commit(&mut desired, 2);
    let told: Vec<_> =
        desired.notes.memory.fencings.iter().map(|it| (&*it.node, &*it.by, it.is_dead, &*it.why)).collect();
    assert_eq!(told, [("n0", "n2", false, "it smokes"), ("n0", "n2", true, "it burns")]);
    assert_eq!(desired.notes.memory.fencings[0].how, "no answer");
    // Once is enough.
    cluster.pass_time(200 * S);
    assert_eq!(cluster.remembered, None);
    assert_eq!(cluster.coordinator().fencings(), desired.notes.memory.fencings);
}

/// It was started without a lease, and is to have one since; then all who know that start anew.
#[test]
fn who_may_hold_something_without_a_lease_is_fenced_first_whoever_remembers() {
    let text = |fence: &str| format!("{WEB}meta = {{ fence = \"{fence}\" }}\n");
    let mut desired: Desired = toml::from_str(&text("lease")).expect("TOML");
    let mut cluster = Cluster::new(3, &text("required"));
    cluster.run();
    cluster.install(0b110);
    let version = Version { view: View::NONE, index: 2 };
    for slot in 1..3 {
        cluster.feed(slot, Input::Desired { version, value: Arc::new(desired.clone()) });
    }
    cluster.turn();
    assert_eq!((cluster.tasks().len(), cluster.fences.len()), (0, 1), "no device answers yet");
    cluster.pass_time(200 * MS);
    cluster.commit(&mut desired, 3);
    cluster.view(0);
    cluster.fences.clear();
    cluster.boot(1, &desired);
    cluster.boot(2, &desired);
    cluster.view(0b110);
    assert_eq!((cluster.tasks(), &cluster.fences[..]), (vec![], &[(1, 0)][..]));
    cluster.feed(1, Input::Fenced { slot: 0, began: None, is_dead: true, reason: String::new() });
    cluster.turn();
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
    cluster.pass_time(5 * S);
    cluster.commit(&mut desired, 4);
    assert!(desired.notes.memory.unleased.is_empty());
}

/// The same of an address, of which one node remembers and one has forgotten, and which gets another name.
#[test]
fn an_address_without_a_lease_is_waited_for_under_any_name() {
    let text = |name: &str, fence: &str| {
        format!(
            "[[resource]]\nname = '{name}'\nkind = 'address'\nmeta = {{ fence = '{fence}' }}\n\
             parameters = {{ address = '192.0.2.1/24', interface = 'eth0' }}\n"
        )
    };
    let mut desired: Desired = toml::from_str(&text("new", "lease")).expect("TOML");
    desired.notes.memory.unleased.insert("n0".to_string(), ["old".to_string()].into());
    let mut cluster = Cluster::new(3, &text("old", "required"));
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
    cluster.view(0b110);
    cluster.boot(2, &desired);
    cluster.feed(
        1,
        Input::Desired { version: Version { view: View::NONE, index: 2 }, value: Arc::new(desired) },
    );
    cluster.ring.clear();
    cluster.view(0b110);
    assert_eq!(cluster.tasks(), []);
}

/// It has failed on n0, and that is written down.
fn failed_with(on_fail: &str) -> (Cluster, Desired) {
    let text = format!(
        "[defaults]\nresource_stickiness = 1\n{DUMMY}operations = [{{ action = 'monitor', interval_ms = 1000, on_fail = '{on_fail}' }}]"
    );
    let (mut cluster, mut desired) = (Cluster::new(3, &text), toml::from_str(&text).expect("TOML"));
    cluster.run();
    cluster.answer(Task::Monitor(1000), Ended::Failed);
    cluster.run();
    cluster.pass_time(200 * MS);
    cluster.commit(&mut desired, 2);
    (cluster, desired)
}

#[test]
fn what_was_given_up_stays_down_without_its_node() {
    let (mut cluster, desired) = failed_with("stop");
    cluster.feed(0, Input::Leaving);
    cluster.turn();
    cluster.view(0b110);
    assert_eq!(cluster.tasks(), []);
    for members in [0b111, 0b110] {
        (0..3).for_each(|slot| cluster.boot(slot, &desired));
        cluster.view(members);
        assert_eq!(cluster.tasks(), []);
    }
    // Failures that are remembered of a node do not say that nothing runs there.
    let mut forgiving = desired.clone();
    forgiving.resources[0].operations.clear();
    for (desired, is_fenced) in [(&forgiving, false), (&desired, true)] {
        (1..3).for_each(|slot| cluster.boot(slot, desired));
        cluster.view(0b110);
        cluster.feed(1, Input::Fenced { slot: 0, began: None, is_dead: is_fenced, reason: String::new() });
        cluster.turn();
        assert_eq!(cluster.tasks(), []);
    }
    cluster.feed(1, Input::Cleanup { resource: None, slot: None });
    cluster.turn();
    // The unseen node is fenced only now that a start waits for it.
    cluster.feed(1, Input::Fenced { slot: 0, began: None, is_dead: true, reason: String::new() });
    cluster.turn();
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
}

#[test]
fn a_standby_for_a_failure_outlasts_a_restart() {
    let (mut cluster, desired) = failed_with("standby");
    (0..3).for_each(|slot| cluster.boot(slot, &desired));
    cluster.view(0b111);
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
}

#[test]
fn a_disk_that_has_missed_a_clean_up_stops_nothing() {
    let (mut cluster, mut desired) = failed_with("stop");
    let failures = desired.notes.memory.failures["n0"].clone();
    cluster.view(0b110);
    cluster.feed(1, Input::Cleanup { resource: None, slot: None });
    cluster.turn();
    cluster.commit(&mut desired, 3);
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
    cluster.begin(0);
    cluster.feed(0, Input::Recalled { failures });
    cluster.view(0b111);
    assert_eq!(cluster.tasks(), []);
}
