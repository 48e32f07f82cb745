//! What follows a failure is done whole, and has an end.

use super::single::commit;
use super::*;

/// One copy, which is promoted.
fn primary(on_fail: &str) -> Cluster {
    let desired = format!(
        "{DUMMY}operations = [{{ action = 'monitor', interval_ms = 1000, role = 'promoted', on_fail = '{on_fail}' }}]\n\
         [[clone]]\nname = 'all'\nof = 'db'\npromotable = true"
    );
    let mut cluster = Cluster::new(1, &desired);
    cluster.run();
    cluster.feed(0, Input::Attribute { name: "master-db".to_string(), value: Some("5".to_string()) });
    cluster.turn();
    assert_eq!(cluster.tasks(), [(0, Task::Promote)]);
    cluster
}

#[test]
fn a_new_plan_amid_the_recovery_of_a_primary_goes_on_with_it() {
    for (on_fail, found, expected) in [
        ("restart", Ended::Failed, &[Task::Demote, Task::Stop, Task::Start, Task::Promote][..]),
        ("demote", Ended::Failed, &[Task::Demote, Task::Promote]),
        // It has demoted itself.
        ("demote", Ended::Well, &[Task::Promote]),
    ] {
        let mut cluster = primary(on_fail);
        cluster.answer(Task::Monitor(1000), found);
        // It ends before the next view is whole.
        cluster.install(1);
        cluster.answer(expected[0], Ended::Well);
        cluster.view(1);
        let tasks: Vec<Task> = cluster.tasks().into_iter().map(|(_, task)| task).collect();
        assert_eq!(tasks, expected, "{on_fail}");
    }
}

#[test]
fn a_stop_is_not_tried_for_ever() {
    for on_fail in ["restart", "stop", "standby"] {
        let desired = format!("{DUMMY}operations = [{{ action = 'stop', on_fail = '{on_fail}' }}]");
        let mut cluster = Cluster::new(3, &desired);
        cluster.run();
        cluster.feed(0, Input::Changed { key: Key::of("db"), ended: Ended::Failed, reason: String::new() });
        cluster.turn();
        cluster.answer(Task::Stop, Ended::Failed);
        cluster.answer(Task::Stop, Ended::Failed);
        assert!(cluster.pending().is_empty() && cluster.fences.is_empty(), "{on_fail}: {:?}", cluster.acts);
    }
}

#[test]
fn monitors_end_with_what_a_clean_up_finds_stopped() {
    let desired =
        format!("{DUMMY}operations = [{{ action = 'monitor', interval_ms = 1000, on_fail = 'block' }}]");
    let mut cluster = Cluster::new(1, &desired);
    cluster.run();
    cluster.feed(0, Input::Changed { key: Key::of("db"), ended: Ended::Failed, reason: String::new() });
    cluster.feed(0, Input::Cleanup { resource: None, slot: None });
    cluster.turn();
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
    assert_eq!(cluster.acts.len(), 1, "{:?}", cluster.acts);
}

#[test]
fn a_node_in_maintenance_may_leave_with_what_it_runs() {
    let mut cluster = Cluster::new(3, DUMMY);
    cluster.run();
    commit(&mut cluster, &[0, 1, 2], 2, &format!("{DUMMY}[[node]]\nname = 'n0'\nmaintenance = true"));
    cluster.feed(0, Input::Leaving);
    cluster.turn();
    cluster.view(0b110);
    assert!(cluster.tasks().is_empty() && cluster.fences.is_empty(), "{:?}", cluster.fences);
    commit(&mut cluster, &[1, 2], 3, DUMMY);
    assert_eq!((cluster.tasks(), &cluster.fences[..]), (vec![], &[(1, 0)][..]));
}

#[test]
fn a_ban_ends_when_the_clock_is_set_past_it() {
    let ban = "[[location]]\nname = 'ban'\nresource = 'db'\nnode = 'n0'\nscore = '-INFINITY'\nexpires = '2090-01-01T00:00:00Z'";
    let mut cluster = Cluster::new(1, &format!("{DUMMY}\n{ban}"));
    assert_eq!(cluster.tasks(), []);
    cluster.feed(0, Input::Calendar { now: ringbeat_policy::desired::Moment(4_000_000_000) });
    cluster.turn();
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
}

/// How many starts are tried while the clock stands still, and each fails.
fn starts_without_a_pause(resources: usize, cluster: &str) -> usize {
    let one = |number| format!("[[resource]]\nname = 'r{number}'\nkind = 'ocf'\nagent = 'heartbeat:Dummy'\n");
    let mut cluster = Cluster::new(2, &((0..resources).map(one).collect::<String>() + cluster));
    let mut starts = 0;
    while let Some(task) = cluster.acts.first().map(|(_, act)| act.task).filter(|_| starts < 1000) {
        starts += usize::from(task == Task::Start);
        cluster.answer(task, if task == Task::Start { Ended::Unable } else { Ended::Stopped });
    }
    starts
}

#[test]
fn plans_wait_for_what_fails_again_and_not_for_many_that_fail_once() {
    assert_eq!(starts_without_a_pause(100, ""), 200);
    let again = starts_without_a_pause(1, "[cluster]\nstart_failure_is_fatal = false");
    assert!((10..40).contains(&again), "{again}");
}
