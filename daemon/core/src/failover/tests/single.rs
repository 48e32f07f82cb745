//! What may be on one node only, where its name alone does not say so.

use std::sync::Arc;

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Desired, Role};
use ringbeat_policy::plan::Task;

use super::{Cluster, WEB};
use crate::failover::{Ended, Input, Version};

/// One address by this name, on the node where it is wanted.
pub(super) fn address(name: &str, node: &str, ip: &str) -> String {
    format!(
        "[[resource]]\nname = \"{name}\"\nkind = \"address\"\n\
         parameters = {{ address = \"{ip}/24\", interface = \"eth0\" }}\n\
         [[location]]\nname = \"{name}-there\"\nresource = \"{name}\"\nnode = \"{node}\"\nscore = 100\n"
    )
}

pub(super) fn commit(cluster: &mut Cluster, slots: &[u8], index: u64, text: &str) {
    let value: Desired = toml::from_str(text).expect("TOML");
    assert_eq!(value.check(&[]), []);
    let value = Arc::new(value);
    for slot in slots {
        let version = Version { view: View::NONE, index };
        cluster.feed(*slot, Input::Desired { version, value: value.clone() });
    }
    cluster.turn();
}

#[test]
fn an_address_with_a_new_name_starts_once_the_old_one_has_stopped() {
    for (node, slot) in [("n0", 0), ("n1", 1)] {
        let mut cluster = Cluster::new(3, &address("vip", "n0", "192.0.2.1"));
        cluster.run();
        commit(&mut cluster, &[0, 1, 2], 2, &address("web-vip", node, "192.0.2.1"));
        assert_eq!(cluster.begun, [(0, Task::Stop, "vip".to_string())]);
        assert_eq!(cluster.tasks(), [(0, Task::Stop), (slot, Task::Start)]);
    }
}

#[test]
fn addresses_that_change_places_let_go_first() {
    let both = |one, two| address("one", "n0", one) + &address("two", "n1", two);
    let mut cluster = Cluster::new(2, &both("192.0.2.1", "192.0.2.2"));
    cluster.run();
    commit(&mut cluster, &[0, 1], 2, &both("192.0.2.2", "192.0.2.1"));
    cluster.answer(Task::Stop, Ended::Well);
    assert!(cluster.begun.iter().all(|(_, task, _)| *task == Task::Stop), "{:?}", cluster.begun);
    let tasks: Vec<Task> = cluster.tasks().into_iter().map(|(_, task)| task).collect();
    assert_eq!(tasks, [Task::Stop, Task::Stop, Task::Start, Task::Start]);
}

/// The node has a newer desired state than whoever gave the order, who cannot know that the address is taken.
#[test]
fn an_address_is_not_started_by_an_old_desired_state() {
    let mut cluster = Cluster::new(2, "");
    commit(&mut cluster, &[1], 3, &address("vip", "n1", "192.0.2.2"));
    commit(&mut cluster, &[0], 2, &address("vip", "n1", "192.0.2.1"));
    assert_eq!(cluster.begun, []);
    commit(&mut cluster, &[0], 3, &address("vip", "n1", "192.0.2.2"));
    // The coordinator has tried again and again, and waits a little by now.
    cluster.now_ns += 60 * super::S;
    cluster.feed(0, Input::Timeout);
    cluster.turn();
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
}

/// n0 was away, and silent; the others go on with `text` meanwhile. When it comes back it is told too.
fn comes_back(before: &str, text: &str) -> Cluster {
    let mut cluster = Cluster::new(3, before);
    cluster.run();
    let away = cluster.machines[0].take();
    cluster.view(0b110);
    commit(&mut cluster, &[1, 2], 2, text);
    cluster.run();
    cluster.machines[0] = away;
    cluster.feed(0, Input::Silent { is_silent: true });
    commit(&mut cluster, &[0], 2, text);
    cluster.opened.clear();
    cluster.view(0b111);
    cluster
}

#[test]
fn a_gate_stays_shut_while_others_have_the_address_under_a_new_name() {
    let (old, new) = (address("vip", "n0", "192.0.2.1"), address("web-vip", "n1", "192.0.2.1"));
    let kept = format!("[cluster]\nstop_orphan_resources = false\n{new}");
    for new in [&new, &kept] {
        let mut cluster = comes_back(&old, new);
        assert!(!cluster.opened.iter().any(|(slot, _)| *slot == 0), "{:?}", cluster.opened);
        assert_eq!(cluster.tasks(), [(0, Task::Stop)]);
        assert!(cluster.opened.iter().any(|(slot, _)| *slot == 0), "{:?}", cluster.opened);
    }
}

/// It has the lowest slot, and takes what the others run for what nobody wants.
#[test]
fn whoever_was_away_does_not_bring_back_what_was_wanted_before() {
    let mut cluster = Cluster::new(3, WEB);
    cluster.run();
    let away = cluster.machines[0].take();
    cluster.view(0b110);
    let more = format!("{WEB}{}", WEB.replace("\"web\"", "\"more\""));
    commit(&mut cluster, &[1, 2], 2, &more);
    cluster.run();
    cluster.machines[0] = away;
    cluster.feed(0, Input::Silent { is_silent: true });
    cluster.view(0b111);
    assert_eq!(cluster.tasks(), [], "by what n0 knows, n1 runs what nobody wants");
    commit(&mut cluster, &[0], 2, &more);
    assert_eq!(cluster.tasks(), [(0, Task::Stop)], "what ran twice");
}

#[test]
fn the_only_copy_of_a_clone_is_as_single_as_any_other() {
    let clone = format!("{WEB}\n[[clone]]\nname = \"one\"\nof = \"web\"\nclone_max = 1");
    let mut cluster = comes_back(&clone, &clone);
    assert!(!cluster.opened.iter().any(|(slot, _)| *slot == 0), "{:?}", cluster.opened);
    assert_eq!(cluster.tasks().len(), 1, "one of them is stopped");
    assert!(cluster.opened.iter().any(|(slot, _)| *slot == 0), "{:?}", cluster.opened);
}

/// It is told to stop, and before it has, fencing is to keep it single: what was started under the lease is still behind the gate.
#[test]
fn a_gate_stays_shut_for_what_was_started_under_a_lease() {
    let mut cluster = comes_back(WEB, WEB);
    let fenced = format!("{WEB}meta = {{ fence = \"required\" }}\n");
    commit(&mut cluster, &[0, 1, 2], 3, &fenced);
    assert!(!cluster.opened.iter().any(|(slot, _)| *slot == 0), "{:?}", cluster.opened);
    cluster.run();
    assert!(cluster.opened.iter().any(|(slot, _)| *slot == 0), "{:?}", cluster.opened);
}

#[test]
fn what_could_not_be_stopped_behind_an_open_gate_is_started_nowhere() {
    let stubborn =
        WEB.replace("operations = [", "operations = [{ action = \"stop\", on_fail = \"ignore\" }, ");
    let mut cluster = Cluster::new(2, &stubborn);
    cluster.run();
    let away = format!(
        "{stubborn}\n[[location]]\nname = \"no\"\nresource = \"web\"\nnode = \"n0\"\nscore = \"-INFINITY\""
    );
    commit(&mut cluster, &[0, 1], 2, &away);
    assert_eq!(cluster.answer(Task::Stop, Ended::Failed), 0);
    assert_eq!(cluster.tasks(), [(0, Task::Stop)], "and no start");
    let status = cluster.coordinator().status(cluster.now_ns).expect("there is one");
    assert!(status.instances.iter().any(|it| it.node == "n0" && it.role == Role::Started));
}

#[test]
fn without_a_majority_nothing_is_started_that_needs_a_lease() {
    let group = "[[group]]\nname = \"shop\"\nmembers = [\"vip\", \"web\"]\n\
                 [[colocation]]\nname = \"near\"\nresource = \"db\"\nwith = \"shop\"\nscore = 50";
    let mut cluster =
        Cluster::new(2, &format!("{}{WEB}{group}\n{}", address("vip", "n0", "192.0.2.1"), super::DUMMY));
    assert!(cluster.run().contains(&(0, Task::Start, "db".to_string())));
    cluster.quorate = true;
    cluster.view(0b10);
    cluster.feed(1, Input::Fenced { slot: 0, began: None, is_dead: true, reason: String::new() });
    cluster.turn();
    assert_eq!(cluster.run().last(), Some(&(1, Task::Start, "db".to_string())));
    assert!(cluster.pending().is_empty(), "nothing waits for a lease: {:?}", cluster.acts);
    let plan = cluster.coordinator().plan().expect("there is one");
    assert!(plan.is_idle());
    let reason = &plan.of("vip").next().expect("there is one").reason;
    assert!(reason.contains("needs a lease"), "{reason}");
}
