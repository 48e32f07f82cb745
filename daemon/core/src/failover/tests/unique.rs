//! Copies that have numbers, while their clone changes.

use super::single::commit;
use super::*;

fn numbered(copies: u32) -> String {
    format!("{}globally_unique = true\nclone_node_max = 4\nclone_max = {copies}", alike())
}

fn alike() -> String {
    let watched = "operations = [{ action = 'monitor', interval_ms = 1000, on_fail = 'stop' }]";
    format!("{DUMMY}{watched}\n[[clone]]\nname = 'all'\nof = 'db'\n")
}

fn running(cluster: &Cluster) -> String {
    let mut names: Vec<String> =
        cluster.machines.iter().flatten().flat_map(|it| it.member().running()).map(Key::name).collect();
    names.sort();
    names.join(" ")
}

#[test]
fn all_of_one_shape_are_stopped_before_any_of_the_next_one_starts() {
    let four = (numbered(4), "db:0 db:1 db:2 db:3");
    for other in [(String::new(), ""), (DUMMY.to_string(), "db"), (alike(), "db db")] {
        let mut cluster = Cluster::new(2, &other.0);
        cluster.run();
        for (index, (desired, expected)) in (2..).zip([&four, &other, &four]) {
            let stops = vec![Task::Stop; running(&cluster).matches("db").count()];
            commit(&mut cluster, &[0, 1], index, desired);
            let tasks: Vec<Task> = cluster.tasks().into_iter().map(|(_, task)| task).collect();
            assert_eq!(
                tasks,
                [stops, vec![Task::Start; expected.matches("db").count()]].concat(),
                "{expected}"
            );
            assert_eq!(running(&cluster), *expected);
            assert!(cluster.coordinator().plan().is_some_and(|plan| plan.is_idle()));
        }
    }
}

#[test]
fn a_lost_node_with_copies_of_the_old_shape_is_fenced_first() {
    let mut cluster = Cluster::new(3, &numbered(6));
    cluster.run();
    commit(&mut cluster, &[0, 1, 2], 2, &alike());
    cluster.view(0b011);
    cluster.run();
    assert_eq!((running(&cluster).as_str(), &cluster.fences[..]), ("", &[(0, 2)][..]));
    cluster.feed(0, Input::Fenced { slot: 2, began: None, is_dead: true, reason: String::new() });
    cluster.turn();
    cluster.run();
    assert_eq!(running(&cluster), "db db");
}

#[test]
fn more_copies_are_looked_for_and_the_last_ones_go() {
    let mut cluster = Cluster::new(2, &numbered(2));
    cluster.run();
    commit(&mut cluster, &[0, 1], 2, &numbered(3));
    let tasks: Vec<Task> = cluster.run().into_iter().map(|(_, task, _)| task).collect();
    assert_eq!(tasks, [Task::Probe, Task::Probe, Task::Start]);
    // The one that stays has to go where one runs that does not.
    commit(&mut cluster, &[0, 1], 3, &format!("{}\n[[node]]\nname = 'n0'\nstandby = true", numbered(1)));
    cluster.run();
    assert_eq!(running(&cluster), "db:0");
}

#[test]
fn one_that_is_given_up_takes_no_other_with_it() {
    let mut cluster = Cluster::new(2, &numbered(4));
    cluster.run();
    let slot = cluster.answer(Task::Monitor(1000), Ended::Failed);
    assert_eq!(cluster.tasks(), [(slot, Task::Stop)]);
}

#[test]
fn a_node_that_was_away_with_the_old_shape_stays_silent() {
    let mut cluster =
        Cluster::new(3, &format!("{WEB}[[clone]]\nname = 'all'\nof = 'web'\nglobally_unique = true"));
    cluster.run();
    let away = cluster.machines[2].clone();
    cluster.view(0b011);
    commit(&mut cluster, &[0, 1], 2, WEB);
    cluster.run();
    cluster.machines[2] = away;
    cluster.feed(2, Input::Silent { is_silent: true });
    cluster.view(0b111);
    assert!(!cluster.opened.contains(&(2, cluster.epoch)));
    commit(&mut cluster, &[2], 2, WEB);
    cluster.run();
    assert!(cluster.opened.contains(&(2, cluster.epoch)) && running(&cluster) == "web");
}
