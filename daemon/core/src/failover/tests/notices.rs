//! Copies of a clone hear of one another, whatever changes meanwhile.

use ringbeat_policy::desired::Action;

use super::*;

const CLONE: &str = "[[clone]]\nname = \"all\"\nof = \"db\"\npromotable = true\nnotify = true";

const WEB: &str = "[[resource]]\nname = \"web\"\nkind = \"ocf\"\nagent = \"heartbeat:nginx\"";

fn score(value: &str) -> Input {
    Input::Attribute { name: "master-db".to_string(), value: Some(value.to_string()) }
}

/// What was begun of these, by slot.
fn told(begun: &[(u8, Task, String)], wanted: Task) -> Vec<u8> {
    let mut slots: Vec<u8> =
        begun.iter().filter(|(_, task, _)| *task == wanted).map(|(slot, _, _)| *slot).collect();
    slots.sort_unstable();
    slots
}

#[test]
fn agents_are_told_what_happens_to_their_clone() {
    let clone = "[[clone]]\nname = \"all\"\nof = \"db\"\npromotable = true\nnotify = true";
    let mut cluster = Cluster::new(2, &format!("{DUMMY}\n{clone}"));
    cluster.run();
    for (slot, value) in [(0, "10"), (1, "5")] {
        let (name, value) = ("master-db".to_string(), Some(value.to_string()));
        cluster.feed(slot, Input::Attribute { name, value });
    }
    cluster.turn();
    let (slot, act) = cluster.pending().remove(0);
    assert_eq!((slot, act.task), (0, Task::NotifyBefore(ringbeat_policy::desired::Action::Promote)));
    let expected = [
        ("clone", "0"),
        ("clone_max", "2"),
        ("on_node", "n0"),
        ("notify_type", "pre"),
        ("notify_operation", "promote"),
        ("notify_promote_resource", "db:0"),
        ("notify_promote_uname", "n0"),
        ("notify_active_resource", "db:0 db:1"),
        ("notify_slave_uname", "n0 n1"),
        ("notify_master_uname", " "),
        ("notify_inactive_resource", " "),
        ("notify_available_uname", "n0 n1"),
    ];
    for (name, value) in expected {
        assert_eq!(act.meta.get(name).map(String::as_str), Some(value), "{name}");
    }
}

/// Agents change their scores, and write down who they are, in the very action that promotes them.
#[test]
fn who_was_promoted_is_told_whatever_has_changed_since() {
    for has_failed in [false, true] {
        let mut cluster = Cluster::new(3, &format!("{DUMMY}\n{CLONE}\n{WEB}"));
        let started = cluster.run();
        cluster.feed(1, score("5"));
        cluster.turn();
        while cluster.acts.iter().any(|(_, act)| act.task == Task::NotifyBefore(Action::Promote)) {
            cluster.answer(Task::NotifyBefore(Action::Promote), Ended::Well);
        }
        cluster.begun.clear();
        cluster.feed(1, score("10"));
        if has_failed {
            let web = started.iter().find(|(_, task, name)| (*task, name.as_str()) == (Task::Start, "web"));
            let key = Key { resource: "web".to_string(), copy: None };
            let reason = String::new();
            cluster.feed(web.expect("it runs").0, Input::Changed { key, ended: Ended::Failed, reason });
            cluster.turn();
        }
        assert_eq!(cluster.answer(Task::Promote, Ended::Well), 1);
        assert_eq!(told(&cluster.run(), Task::NotifyAfter(Action::Promote)), [0, 1, 2], "{has_failed}");
    }
}

#[test]
fn all_starts_are_told_at_once_and_nobody_is_warned_of_what_runs() {
    let mut cluster = Cluster::new(3, &format!("{DUMMY}\n{CLONE}"));
    while cluster.acts.iter().any(|(_, act)| act.task == Task::Probe) {
        cluster.answer(Task::Probe, Ended::Stopped);
    }
    for slot in 0..3 {
        cluster.feed(slot, score("5"));
        cluster.turn();
        cluster.answer(Task::Start, Ended::Well);
    }
    let begun = cluster.run();
    assert_eq!(told(&begun, Task::NotifyBefore(Action::Start)), []);
    assert_eq!(told(&begun, Task::NotifyAfter(Action::Start)), [0, 1, 2]);
    assert_eq!(told(&begun, Task::NotifyBefore(Action::Promote)), [0, 1, 2], "once each");
    assert_eq!(told(&begun, Task::Promote).len(), 1);
    assert_eq!(told(&begun, Task::NotifyAfter(Action::Promote)), [0, 1, 2]);
}

/// One plan follows another while somebody is being told of the one before.
#[test]
fn a_notice_of_an_older_plan_makes_no_new_one() {
    let mut cluster = Cluster::new(3, &format!("{DUMMY}\n{CLONE}"));
    cluster.run();
    cluster.feed(1, score("5"));
    cluster.turn();
    // All are being told that it will be promoted there, and then it is somebody else.
    cluster.feed(2, score("7"));
    cluster.turn();
    let begun = cluster.run();
    assert_eq!(told(&begun, Task::Promote), [2]);
    let count = told(&begun, Task::NotifyBefore(Action::Promote)).len();
    assert_eq!(count, 6, "each is told twice, once for each of them");
}

/// An agent takes away what stops from what ran: a node that has died must not stay promoted in that sum.
#[test]
fn a_dead_primary_is_none_any_more() {
    for fencing in [false, true] {
        let cluster = format!("[cluster]\nstonith_enabled = {fencing}");
        let mut cluster = Cluster::new(3, &format!("{cluster}\n{DUMMY}\n{CLONE}"));
        cluster.run();
        for (slot, value) in [(0, "10"), (1, "5")] {
            cluster.feed(slot, score(value));
        }
        cluster.turn();
        cluster.run();
        cluster.view(0b110);
        // Of a fenced one they are told afterwards.
        for (by, slot) in std::mem::take(&mut cluster.fences) {
            cluster.feed(by, Input::Fenced { slot, began: None, is_dead: true, reason: String::new() });
            cluster.turn();
        }
        let mut told = cluster
            .acts
            .iter()
            .filter(|(_, act)| matches!(act.task, Task::NotifyBefore(_) | Task::NotifyAfter(_)));
        let (_, act) = told.next().expect("somebody is told").clone();
        let lists = ["master", "demote", "stop"].map(|list| act.meta.get(&format!("notify_{list}_uname")));
        assert!(lists.iter().all(|list| list.is_some() && *list == lists[0]), "{fencing}: {lists:?}");
        assert_eq!(lists[0].map(String::as_str), Some(if fencing { "n0" } else { " " }));
        assert_eq!(act.meta.get("notify_slave_uname").map(String::as_str), Some("n1 n2"));
    }
}

/// All run, and the one at slot 1 is being promoted.
fn promoting(fencing: bool) -> Cluster {
    let cluster = format!("[cluster]\nstonith_enabled = {fencing}");
    let mut cluster = Cluster::new(3, &format!("{cluster}\n{DUMMY}\n{CLONE}\n{WEB}"));
    cluster.run();
    cluster.feed(1, score("5"));
    cluster.turn();
    while cluster.acts.iter().any(|(_, act)| act.task == Task::NotifyBefore(Action::Promote)) {
        cluster.answer(Task::NotifyBefore(Action::Promote), Ended::Well);
    }
    cluster.begun.clear();
    cluster
}

/// The coordinator dies between a promotion and the notices, and the promotion may even end between two views.
#[test]
fn who_was_promoted_is_told_by_the_next_coordinator() {
    for (fencing, is_apart) in [(false, false), (false, true), (true, false)] {
        let mut cluster = promoting(fencing);
        if is_apart {
            cluster.feed(1, Input::Transitional);
        }
        let place = cluster.acts.iter().position(|(_, act)| act.task == Task::Promote).expect("there is one");
        let (slot, act) = cluster.acts.remove(place);
        cluster.feed(slot, Input::Outcome { id: act.id, ended: Ended::Well, reason: String::new() });
        cluster.pass();
        cluster.view(0b110);
        let told_of = |(_, act): &&(u8, Act)| act.task == Task::NotifyAfter(Action::Promote);
        let (_, notice) = cluster.acts.iter().find(told_of).expect("somebody is told").clone();
        let list = |name: &str| notice.meta.get(name).map(String::as_str);
        assert_eq!((list("notify_promote_uname"), list("notify_master_uname")), (Some("n1"), Some(" ")));
        // What runs on a node that is to be fenced ends with it.
        assert_eq!(list("notify_slave_uname"), Some(if fencing { "n0 n1 n2" } else { "n1 n2" }));
        assert_eq!(told(&cluster.run(), Task::NotifyAfter(Action::Promote)), [1, 2], "{is_apart}");
        cluster.view(0b110);
        assert_eq!(told(&cluster.run(), Task::NotifyAfter(Action::Promote)), [], "once is enough");
    }
}

#[test]
fn who_is_slow_to_hear_holds_up_nobody_else() {
    let mut cluster = promoting(true);
    cluster.answer(Task::Promote, Ended::Well);
    assert_eq!(told(&cluster.begun, Task::NotifyAfter(Action::Promote)), [0, 1, 2]);
    let key = Key { resource: "web".to_string(), copy: None };
    let runs =
        |slot: &u8| cluster.machines[usize::from(*slot)].as_ref().is_some_and(|it| it.member().may_run(&key));
    let slot = (0..3).find(runs).expect("it runs");
    cluster.feed(slot, Input::Changed { key, ended: Ended::Failed, reason: String::new() });
    cluster.turn();
    assert_eq!(cluster.answer(Task::Stop, Ended::Well), slot);
    assert_eq!(cluster.answer(Task::Start, Ended::Well), slot);
    assert_eq!(told(&cluster.run(), Task::NotifyAfter(Action::Promote)), [0, 1, 2], "nobody is told again");
}

/// The view ends while they are being told: all hear it then, or in the next one, and some in both: whoever hears it then may be alone.
#[test]
fn what_was_done_is_told_when_the_view_is_over() {
    let mut cluster = promoting(false);
    let place = cluster.acts.iter().position(|(_, act)| act.task == Task::Promote).expect("there is one");
    let (slot, act) = cluster.acts.remove(place);
    cluster.feed(slot, Input::Outcome { id: act.id, ended: Ended::Well, reason: String::new() });
    cluster.pass();
    (0..3).for_each(|slot| cluster.feed(slot, Input::Transitional));
    cluster.turn();
    cluster.view(0b110);
    let mut told = told(&cluster.run(), Task::NotifyAfter(Action::Promote));
    told.dedup();
    assert_eq!(told, [0, 1, 2]);
}

/// PAF publishes its WAL position in each of these notifications.
#[test]
fn an_attribute_set_before_a_promotion_keeps_the_plan() {
    let mut cluster = Cluster::new(3, &format!("{DUMMY}\n{CLONE}"));
    cluster.run();
    cluster.feed(1, score("5"));
    cluster.turn();
    for slot in 0..3 {
        cluster.feed(slot, Input::Attribute { name: "position".to_string(), value: Some("42".to_string()) });
        cluster.feed(1, score(&format!("1{slot}")));
        cluster.answer(Task::NotifyBefore(Action::Promote), Ended::Well);
    }
    let begun = cluster.run();
    assert_eq!(told(&begun, Task::NotifyBefore(Action::Promote)), [0, 1, 2]);
    assert_eq!(told(&begun, Task::Promote), [1]);
}

/// Slot 0 is promoted, and slot 1 comes next.
fn with_primary(operations: &str) -> Cluster {
    let mut cluster = Cluster::new(3, &format!("{DUMMY}\noperations = [{operations}]\n{CLONE}"));
    cluster.run();
    cluster.feed(0, score("10"));
    cluster.feed(1, score("5"));
    cluster.turn();
    cluster.run();
    cluster
}

#[test]
fn no_monitor_runs_on_a_demoted_instance_before_the_promotion() {
    for operations in [
        r#"{ action = "monitor", interval_ms = 1000 }"#,
        r#"{ action = "monitor", role = "promoted", interval_ms = 1000 },
           { action = "monitor", role = "unpromoted", interval_ms = 2000 }"#,
    ] {
        let mut cluster = with_primary(operations);
        let is_monitored = |cluster: &Cluster| {
            cluster.acts.iter().any(|(slot, act)| *slot == 0 && matches!(act.task, Task::Monitor(_)))
        };
        cluster.feed(1, score("20"));
        cluster.turn();
        (0..3).for_each(|_| _ = cluster.answer(Task::NotifyBefore(Action::Demote), Ended::Well));
        // As pgsql does while it demotes.
        cluster.feed(0, score("-INFINITY"));
        let (after, before) = (Task::NotifyAfter(Action::Demote), Task::NotifyBefore(Action::Promote));
        for task in [Task::Demote, after, after, after, before, before, before, Task::Promote] {
            assert!(!is_monitored(&cluster), "before {task:?}: {operations}");
            cluster.answer(task, Ended::Well);
        }
        cluster.run();
        assert!(is_monitored(&cluster), "{operations}");
    }
}

#[test]
fn the_fencing_of_a_primary_is_notified_as_a_demotion_and_a_stop() {
    let mut cluster = with_primary("");
    cluster.view(0b110);
    assert_eq!(cluster.tasks(), []);
    for (by, slot) in std::mem::take(&mut cluster.fences) {
        cluster.feed(by, Input::Fenced { slot, began: None, is_dead: true, reason: String::new() });
    }
    cluster.turn();
    let tasks: Vec<Task> =
        cluster.tasks().into_iter().filter(|(slot, _)| *slot == 1).map(|(_, task)| task).collect();
    let expected = [
        Task::NotifyAfter(Action::Demote),
        Task::NotifyAfter(Action::Stop),
        Task::NotifyBefore(Action::Promote),
        Task::Promote,
        Task::NotifyAfter(Action::Promote),
    ];
    assert_eq!(tasks, expected);
}

/// pgsql's replicas publish their WAL positions in that notification, and one that is ahead of the new primary bans itself.
#[test]
fn the_loss_of_a_primary_that_needs_no_fencing_is_notified_as_a_demotion() {
    let mut cluster = Cluster::new(3, &format!("{DUMMY}\nmeta = {{ fence = \"none\" }}\n{CLONE}"));
    cluster.run();
    cluster.feed(0, score("10"));
    cluster.feed(1, score("5"));
    cluster.turn();
    cluster.run();
    cluster.view(0b110);
    let demoted = Task::NotifyAfter(Action::Demote);
    let (_, notice) = cluster.acts.iter().find(|(_, act)| act.task == demoted).unwrap().clone();
    for (list, nodes) in [("demote", "n0"), ("stop", "n0"), ("master", "n0"), ("slave", "n1 n2")] {
        assert_eq!(notice.meta[&format!("notify_{list}_uname")], nodes, "{list}");
    }
    for slot in [1, 2] {
        cluster.feed(slot, Input::Attribute { name: "baseline".to_string(), value: Some("42".to_string()) });
        cluster.answer(demoted, Ended::Well);
    }
    let begun = cluster.run();
    assert_eq!(told(&begun, demoted), [1, 2], "once each");
    assert_eq!(told(&begun, Task::NotifyBefore(Action::Promote)), [1, 2]);
    assert_eq!(told(&begun, Task::Promote), [1]);

    // The lost node's record stays, and a later switch-over does not name it.
    cluster.feed(2, score("20"));
    cluster.turn();
    let demoting = Task::NotifyBefore(Action::Demote);
    let (_, notice) = cluster.acts.iter().find(|(_, act)| act.task == demoting).unwrap();
    assert_eq!(notice.meta["notify_demote_uname"], "n1");
}

/// Its start shows no primary, so an instance that missed the notification would follow none.
#[test]
fn an_instance_that_starts_during_a_promotion_is_notified_afterwards() {
    for has_ended in [false, true] {
        let text = format!("{DUMMY}\n{CLONE}");
        let mut cluster = Cluster::new(3, &format!("[[node]]\nname = \"n2\"\nstandby = true\n{text}"));
        cluster.run();
        cluster.feed(1, score("5"));
        cluster.turn();
        (0..2).for_each(|_| _ = cluster.answer(Task::NotifyBefore(Action::Promote), Ended::Well));
        if has_ended {
            let place = cluster.acts.iter().position(|(_, act)| act.task == Task::Promote);
            let (slot, act) = cluster.acts.remove(place.expect("there is one"));
            cluster.feed(slot, Input::Transitional);
            cluster.feed(slot, Input::Outcome { id: act.id, ended: Ended::Well, reason: String::new() });
            cluster.install(0b111);
        }
        let version = Version { view: View::NONE, index: 2 };
        let value: Arc<Desired> = Arc::new(toml::from_str(&text).expect("TOML"));
        (0..3).for_each(|slot| cluster.feed(slot, Input::Desired { version, value: Arc::clone(&value) }));
        cluster.turn();
        let tasks: Vec<Task> =
            cluster.tasks().into_iter().filter(|(slot, _)| *slot == 2).map(|(_, task)| task).collect();
        assert_eq!(tasks.first(), Some(&Task::Start), "{has_ended}");
        assert!(tasks.contains(&Task::NotifyAfter(Action::Promote)), "{has_ended}: {tasks:?}");
    }
}
