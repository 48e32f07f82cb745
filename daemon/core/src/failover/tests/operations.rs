//! How things are done: with which timeout, how many at once, and what follows from a failure.

use super::*;

/// A new desired state, known to all at once.
pub(super) fn want(cluster: &mut Cluster, index: u64, desired: &str) {
    let value: Arc<Desired> = Arc::new(toml::from_str(desired).expect("TOML"));
    for slot in 0..cluster.machines.len() as u8 {
        let version = Version { view: View::NONE, index };
        cluster.feed(slot, Input::Desired { version, value: value.clone() });
    }
    cluster.turn();
}

#[test]
fn what_runs_is_stopped_and_watched_as_it_is_configured_now() {
    let stop = |timeout_ms: u64, depth: u32| {
        let operations = format!(
            "[{{ action = \"stop\", timeout_ms = {timeout_ms} }}, \
             {{ action = \"monitor\", interval_ms = 1000, depth = {depth} }}]"
        );
        format!("{DUMMY}\noperations = {operations}")
    };
    let mut cluster = Cluster::new(2, &stop(20_000, 0));
    cluster.run();
    want(&mut cluster, 2, &stop(120_000, 10));
    assert_eq!(cluster.tasks(), [], "that is no reason to start it anew");
    assert!(
        matches!(cluster.acts[..], [(0, Act { task: Task::Monitor(1000), depth: 10, .. })]),
        "{:?}",
        cluster.acts
    );
    want(&mut cluster, 3, "");
    let stops: Vec<u64> = cluster
        .acts
        .iter()
        .filter(|(_, act)| act.task == Task::Stop)
        .map(|(_, act)| act.timeout.ms())
        .collect();
    assert_eq!(stops, [120_000]);
}

#[test]
fn what_is_given_up_stays_down_until_somebody_cleans_up() {
    let desired = WEB.replace("interval_ms = 1000", "interval_ms = 1000, on_fail = \"stop\"");
    let mut cluster = Cluster::new(2, &desired);
    cluster.run();
    cluster.answer(Task::Monitor(1000), Ended::Failed);
    assert_eq!(cluster.tasks(), [(0, Task::Stop)]);
    cluster.view(0b11);
    assert_eq!(cluster.tasks(), []);
    cluster.feed(0, Input::Cleanup { resource: Some("web".to_string()), slot: None });
    cluster.turn();
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
}

#[test]
fn what_was_mended_by_hand_is_left_alone() {
    let unmanaged = format!("{WEB}\nmeta = {{ is_managed = false }}");
    let mut cluster = Cluster::new(2, WEB);
    cluster.run();
    want(&mut cluster, 2, &unmanaged);
    let (slot, monitor) =
        cluster.acts.iter().find(|(_, act)| act.task == Task::Monitor(1000)).cloned().expect("it is watched");
    for ended in [Ended::Failed, Ended::Well] {
        cluster.feed(slot, Input::Outcome { id: monitor.id, ended, reason: String::new() });
        cluster.turn();
    }
    want(&mut cluster, 3, WEB);
    assert_eq!(cluster.tasks(), [], "it runs");
}

#[test]
fn no_more_move_alive_at_once_than_a_node_may_have() {
    let guest = |number| {
        format!(
            "[[resource]]\nname = \"guest{number}\"\nkind = \"ocf\"\nagent = \"heartbeat:Dummy\"\nmeta = {{ allow_migrate = true }}\n"
        )
    };
    let guests: String = (0..4).map(guest).collect();
    let desired = |standby| {
        format!("[cluster]\nmigration_limit = 1\n{guests}[[node]]\nname = \"n1\"\nstandby = {standby}\n")
    };
    let mut cluster = Cluster::new(2, &desired(true));
    cluster.run();
    want(&mut cluster, 2, &desired(false).replace("n1", "n0").replace("false", "true"));
    // On each node.
    let under_way = |cluster: &Cluster| {
        let moves = |task: Task| matches!(task, Task::MigrateTo | Task::MigrateFrom);
        let of = |slot: u8| cluster.acts.iter().filter(|(on, act)| *on == slot && moves(act.task)).count();
        of(0).max(of(1))
    };
    let mut moved = 0;
    while under_way(&cluster) > 0 {
        assert_eq!(under_way(&cluster), 1);
        let task =
            cluster.acts.iter().map(|(_, act)| act.task).find(|task| !matches!(task, Task::Monitor(_)));
        moved += usize::from(task == Some(Task::MigrateFrom));
        cluster.answer(task.expect("one is under way"), Ended::Well);
    }
    assert_eq!(moved, 4);
}

#[test]
fn a_cleanup_asks_the_agent_before_anything_counts_on_what_had_failed() {
    let text = format!(
        "{DUMMY}operations = [{{ action = \"start\", on_fail = \"block\" }}]\n{WEB}\
         [[order]]\nname = \"first\"\nfirst = \"db\"\nthen = \"web\"\n"
    );
    for (found, wanted) in [
        (Ended::Well, &[][..]),
        (Ended::Stopped, &[Task::Start]),
        (Ended::Failed, &[Task::Stop, Task::Start]),
    ] {
        let mut cluster = Cluster::new(1, &text);
        cluster.answer(Task::Probe, Ended::Stopped);
        cluster.answer(Task::Start, Ended::Failed);
        cluster.run();
        cluster.feed(0, Input::Cleanup { resource: None, slot: None });
        cluster.turn();
        assert_eq!(std::mem::take(&mut cluster.begun), [(0, Task::Probe, "db".to_string())]);
        cluster.answer(Task::Probe, found);
        let done = cluster.run().into_iter().filter(|(_, _, of)| of == "db").map(|(_, task, _)| task);
        assert_eq!(done.collect::<Vec<Task>>(), wanted, "{found:?}");
        let status = cluster.coordinator().status(cluster.now_ns).expect("all have reported");
        assert!(status.instances.iter().all(|it| it.role == Role::Started && it.failed.is_none()));
    }
}

#[test]
fn a_promoted_copy_that_is_found_unpromoted_has_failed() {
    let text = format!(
        "{DUMMY}meta = {{ migration_threshold = 1 }}\n\
         operations = [{{ action = \"monitor\", interval_ms = 1000, role = \"promoted\" }}]\n\
         [[clone]]\nname = \"all\"\nof = \"db\"\npromotable = true\n"
    );
    let mut cluster = Cluster::new(2, &text);
    cluster.run();
    for (slot, score) in [(0, "10"), (1, "5")] {
        cluster.feed(slot, Input::Attribute { name: "master-db".into(), value: Some(score.into()) });
    }
    cluster.turn();
    assert_eq!(cluster.tasks(), [(0, Task::Promote)]);
    cluster.answer(Task::Monitor(1000), Ended::Well);
    assert_eq!(cluster.tasks(), [(0, Task::Stop), (1, Task::Promote)]);
}

#[test]
fn nobody_is_fenced_for_answering_a_cleanup_later_than_another() {
    let text = format!("{DUMMY}[[clone]]\nname = \"all\"\nof = \"db\"\n");
    let mut cluster = Cluster::new(2, &text);
    cluster.run();
    want(&mut cluster, 2, &format!("{text}meta = {{ target_role = \"stopped\" }}"));
    cluster.answer(Task::Stop, Ended::Failed);
    cluster.answer(Task::Stop, Ended::Failed);
    cluster.feed(0, Input::Cleanup { resource: None, slot: None });
    cluster.turn();
    cluster.answer(Task::Probe, Ended::Stopped);
    cluster.answer(Task::Probe, Ended::Stopped);
    assert_eq!(cluster.fences, []);
}

#[test]
fn monitors_have_the_parameters_of_a_reload() {
    let with = |fake| {
        format!(
            "{DUMMY}parameters = {{ fake = '{fake}' }}\noperations = [{{ action = 'monitor', interval_ms = 1000 }}]"
        )
    };
    let mut cluster = Cluster::new(1, &with("old"));
    cluster.feed(
        0,
        Input::Reloadable { agent: "heartbeat:Dummy".to_string(), parameters: vec!["fake".to_string()] },
    );
    cluster.run();
    single::commit(&mut cluster, &[0], 2, &with("new"));
    assert_eq!(cluster.tasks(), [(0, Task::Reload)]);
    let told: Vec<String> =
        cluster.acts.iter().map(|(_, act)| act.resource.parameters["fake"].to_string()).collect();
    assert_eq!(told, ["new"]);
}
