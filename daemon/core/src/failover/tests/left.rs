//! What a daemon has left running when it died or handed over, and the next one finds.

use std::sync::Arc;

use ringbeat_policy::desired::Desired;
use ringbeat_policy::plan::Task;

use super::single::{address, commit};
use super::{Cluster, DUMMY, WEB};
use crate::failover::{Ended, Input, Key};

/// The node's next daemon, which has found the service before it knows any desired state.
fn restart(cluster: &mut Cluster, slot: u8) {
    cluster.boot(slot, &Desired::default());
    let key = Key { resource: "web".to_string(), copy: None };
    cluster.feed(slot, Input::Left { key, is_gated: true, definition: None, is_unfinished: false });
}

/// An address and a web server behind it.
fn shop() -> String {
    let group = "[[group]]\nname = \"shop\"\nmembers = [\"vip\", \"web\"]\n";
    format!("{}{WEB}{group}", address("vip", "n0", "192.0.2.1"))
}

/// The node's next daemon after a planned restart: it knows as what its address was started, and has yet to hear what is wanted.
fn hand_over(cluster: &mut Cluster, slot: u8, desired: &str) {
    cluster.begin(slot);
    let desired: Desired = toml::from_str(desired).expect("TOML");
    for resource in desired.resources {
        let key = Key { resource: resource.name.clone(), copy: None };
        let definition = resource.address().map(|_| Arc::new(resource));
        cluster.feed(slot, Input::Left { key, is_gated: true, definition, is_unfinished: false });
    }
}

#[test]
fn an_address_that_was_handed_over_goes_on_and_so_does_what_follows_it() {
    let desired = shop();
    let mut cluster = Cluster::new(2, &desired);
    assert_eq!(cluster.tasks(), [(0, Task::Start); 2]);
    hand_over(&mut cluster, 0, &desired);
    cluster.opened.clear();
    cluster.view(0b11);
    assert_eq!(cluster.tasks(), [], "by what the other one wants");
    assert!(cluster.opened.iter().any(|(slot, _)| *slot == 0), "{:?}", cluster.opened);
    commit(&mut cluster, &[0], 1, &desired);
    assert_eq!(cluster.tasks(), []);
    let status = cluster.coordinator().status(cluster.now_ns).expect("there is one");
    let here = status.instances.iter().filter(|it| it.role.is_active()).map(|it| it.node.as_str());
    assert_eq!(here.collect::<Vec<_>>(), ["n0"; 2]);
}

#[test]
fn an_address_that_was_handed_over_stops_if_it_is_not_wanted_like_this_any_more() {
    let before = address("vip", "n0", "192.0.2.1");
    for (wanted, expected) in [
        (address("vip", "n0", "192.0.2.9"), vec![(0, Task::Stop), (0, Task::Start)]),
        // Whatever it is called now, one node has it.
        (address("web-vip", "n1", "192.0.2.1"), vec![(0, Task::Stop), (1, Task::Start)]),
        (format!("[defaults]\nfence = \"required\"\n{before}"), vec![(0, Task::Stop), (0, Task::Start)]),
        (String::new(), vec![(0, Task::Stop)]),
    ] {
        let mut cluster = Cluster::new(2, &before);
        assert_eq!(cluster.tasks(), [(0, Task::Start)]);
        hand_over(&mut cluster, 0, &before);
        commit(&mut cluster, &[1], 2, &wanted);
        cluster.begun.clear();
        cluster.view(0b11);
        commit(&mut cluster, &[0], 2, &wanted);
        assert_eq!(cluster.tasks(), expected, "{wanted}");
    }
}

/// It was lost meanwhile, and another one has the address: whoever comes back is silent, and lets go.
#[test]
fn an_address_that_was_handed_over_is_silent_where_another_one_has_it_by_now() {
    let vip = address("vip", "n0", "192.0.2.1");
    // Wherever it is, it may stay.
    let before = vip.split("[[location]]").next().expect("the address");
    let mut cluster = Cluster::new(3, before);
    cluster.run();
    cluster.view(0b110);
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
    hand_over(&mut cluster, 0, before);
    cluster.feed(0, Input::Silent { is_silent: true });
    cluster.opened.clear();
    cluster.view(0b111);
    assert!(!cluster.opened.iter().any(|(slot, _)| *slot == 0), "{:?}", cluster.opened);
    commit(&mut cluster, &[0], 1, before);
    assert_eq!(cluster.tasks(), [(0, Task::Stop)]);
    assert!(cluster.opened.iter().any(|(slot, _)| *slot == 0), "{:?}", cluster.opened);
}

#[test]
fn it_is_stopped_once_nobody_wants_it_any_more() {
    let mut cluster = Cluster::new(2, WEB);
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
    restart(&mut cluster, 0);
    commit(&mut cluster, &[0, 1], 2, WEB);
    cluster.view(0b11);
    assert_eq!(cluster.tasks(), [], "it goes on");
    commit(&mut cluster, &[0, 1], 3, "");
    assert_eq!(cluster.tasks(), [(0, Task::Stop)]);
}

#[test]
fn it_starts_anew_where_it_is_on_the_wrong_side_of_the_gate() {
    let fenced = format!("{WEB}meta = {{ fence = \"required\" }}\n");
    for (wanted, expected) in [(WEB, vec![]), (&fenced, vec![(0, Task::Stop), (0, Task::Start)])] {
        let mut cluster = Cluster::new(2, wanted);
        assert_eq!(cluster.tasks(), [(0, Task::Start)]);
        restart(&mut cluster, 0);
        commit(&mut cluster, &[0, 1], 2, wanted);
        cluster.view(0b11);
        assert_eq!(cluster.tasks(), expected);
    }
}

#[test]
fn who_does_not_know_the_devices_yet_fences_nobody() {
    let mut cluster = Cluster::new(4, DUMMY);
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
    cluster.begin(1);
    cluster.view(0b1110);
    assert_eq!(cluster.fences, [(2, 0)]);
}

/// Until then it may run something that needs fencing, and its watchdog has to know.
#[test]
fn a_new_daemon_is_searched_once_its_probes_have_ended() {
    let is_searched =
        |cluster: &Cluster| cluster.machines[0].as_ref().is_some_and(|it| it.member().is_searched());
    let mut cluster = Cluster::new(3, DUMMY);
    cluster.run();
    assert!(is_searched(&cluster));
    cluster.boot(0, &toml::from_str(DUMMY).expect("TOML"));
    cluster.view(0b111);
    assert!(!is_searched(&cluster), "it is being looked for");
    cluster.run();
    assert!(is_searched(&cluster));
}

/// The process in its cgroup may be that of a probe.
#[test]
fn an_agent_is_asked_before_what_was_left_counts() {
    let mut cluster = Cluster::new(2, DUMMY);
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
    cluster.begin(1);
    cluster
        .feed(1, Input::Left { key: Key::of("db"), is_gated: false, definition: None, is_unfinished: false });
    commit(&mut cluster, &[1], 1, DUMMY);
    cluster.view(0b11);
    assert_eq!(cluster.tasks(), [], "the one that runs is left alone");
    assert!(!cluster.machines[1].as_ref().is_some_and(|it| it.member().needs_fencing()));
}

#[test]
fn the_watchdog_guards_what_was_left_in_the_open() {
    for is_gated in [true, false] {
        let mut cluster = Cluster::new(3, WEB);
        cluster.begin(0);
        cluster
            .feed(0, Input::Left { key: Key::of("web"), is_gated, definition: None, is_unfinished: false });
        commit(&mut cluster, &[0], 1, WEB);
        assert_eq!(cluster.machines[0].as_ref().is_some_and(|it| it.member().needs_fencing()), !is_gated);
    }
}

/// The holder's next daemon has found `db`, and this is wanted by now.
fn heir(wanted: &str) -> Cluster {
    let mut cluster = Cluster::new(2, DUMMY);
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
    cluster.begin(0);
    cluster
        .feed(0, Input::Left { key: Key::of("db"), is_gated: false, definition: None, is_unfinished: false });
    cluster.feed(1, Input::Transitional);
    commit(&mut cluster, &[0, 1], 2, wanted);
    cluster.view(0b11);
    cluster
}

#[test]
fn what_follows_something_that_was_left_waits_for_its_probe() {
    let group = format!("{DUMMY}\n{WEB}[[group]]\nname = 'all'\nmembers = ['db', 'web']");
    let (db, web) = ((Task::Start, "db"), (Task::Start, "web"));
    for (found, expected) in [
        (Ended::Well, vec![web]),
        (Ended::Stopped, vec![db, web]),
        (Ended::Unable, vec![(Task::Stop, "db"), db, web]),
    ] {
        let mut cluster = heir(&group);
        cluster.answer(Task::Probe, found);
        let done = cluster.run();
        let done = done.iter().map(|(_, task, name)| (*task, name.as_str()));
        assert_eq!(
            done.filter(|(task, _)| matches!(task, Task::Start | Task::Stop)).collect::<Vec<_>>(),
            expected
        );
    }
}

#[test]
fn what_was_left_is_probed_also_where_nobody_is_to_look() {
    let ban = "[[location]]\nname = 'ban'\nresource = 'db'\nnode = 'n0'\nscore = '-INFINITY'\nresource_discovery = 'never'";
    let mut cluster = heir(&format!("{DUMMY}\n{ban}"));
    assert_eq!(cluster.answer(Task::Probe, Ended::Well), 0);
    assert_eq!(cluster.tasks(), [(0, Task::Stop), (1, Task::Start)]);
}

#[test]
fn what_is_with_something_that_was_left_waits_for_its_probe() {
    let with = "[[colocation]]\nname = 'with'\nresource = 'web'\nwith = 'db'\nscore = 'INFINITY'";
    let cluster = heir(&format!("{DUMMY}\n{WEB}{with}"));
    let plan = cluster.coordinator().plan().expect("a plan");
    let start = plan.steps.iter().find(|step| step.task == Task::Start).expect("that of web");
    assert!(start.after.iter().any(|first| plan.steps[*first as usize].task == Task::Probe), "{plan}");
}
