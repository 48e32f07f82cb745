//! Two nodes of which either goes on alone, and what changes between the lease and fencing.

use ringbeat_policy::desired::Fence;
use ringbeat_policy::plan::Task;

use super::single::{address, commit};
use super::{Cluster, DUMMY, WEB};
use crate::failover::{Ended, Input};

fn fenced(cluster: &mut Cluster, by: u8, slot: u8, is_dead: bool) {
    cluster.feed(by, Input::Fenced { slot, began: None, is_dead, reason: String::new() });
    cluster.turn();
}

/// A pair with this desired state; from now on either of them has a quorum.
fn pair(desired: &str) -> Cluster {
    let mut cluster = Cluster::under(2, true, desired);
    assert!(cluster.run().iter().any(|(slot, task, _)| (*slot, *task) == (0, Task::Start)));
    cluster.quorate = true;
    cluster
}

#[test]
fn the_one_that_is_left_serves_once_the_other_one_is_off() {
    let near = "[[group]]\nname = \"shop\"\nmembers = [\"vip\", \"web\"]\n";
    let mut cluster = pair(&format!("{}{WEB}{near}", address("vip", "n0", "192.0.2.1")));
    cluster.view(0b10);
    assert_eq!(cluster.fences, [(1, 0)]);
    fenced(&mut cluster, 1, 0, false);
    assert!(cluster.run().is_empty(), "its node may still run");
    fenced(&mut cluster, 1, 0, true);
    let is_unleased = cluster.acts.iter().all(|(_, act)| act.fence == Fence::Required);
    assert!(is_unleased, "no lease is waited for");
    assert_eq!(cluster.tasks(), [(1, Task::Start); 2]);
}

#[test]
fn the_fencing_of_a_former_life_does_not_count() {
    let mut cluster = pair(WEB);
    cluster.view(0b10);
    let began = Some(cluster.coordinator().context.view);
    cluster.boot(0, &toml::from_str(WEB).expect("a state"));
    cluster.view(0b11);
    cluster.run();
    cluster.view(0b10);
    cluster.feed(1, Input::Fenced { slot: 0, began, is_dead: true, reason: String::new() });
    cluster.turn();
    assert!(cluster.run().is_empty(), "it has been back since");
    fenced(&mut cluster, 1, 0, true);
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
}

#[test]
fn without_fencing_the_one_that_is_left_serves_nothing() {
    let mut cluster =
        pair(&format!("[cluster]\nstonith_enabled = false\n{}", address("vip", "n0", "192.0.2.1")));
    cluster.view(0b10);
    assert!(cluster.run().is_empty() && cluster.fences.is_empty());
    let reason =
        &cluster.coordinator().plan().expect("there is one").of("vip").next().expect("there is one").reason;
    assert!(reason.contains("fencing is disabled"), "{reason}");
}

/// The other one is lost, ran nothing, and may be starting the same just now. What runs here it leaves alone.
#[test]
fn what_ran_nowhere_waits_for_the_other_one_too() {
    let watched = format!(
        "{}operations = [{{ action = \"monitor\", interval_ms = 1000 }}]\n",
        DUMMY.trim_end_matches(' ')
    );
    let mut cluster = pair(&watched);
    cluster.view(0b01);
    assert_eq!(cluster.fences, [(0, 1)], "it may have a quorum, too");
    cluster.answer(Task::Monitor(1000), Ended::Failed);
    assert_eq!(cluster.tasks(), [(0, Task::Stop), (0, Task::Start)], "it starts anew where it is");
    commit(&mut cluster, &[0], 2, &format!("{watched}{WEB}"));
    assert!(cluster.run().is_empty(), "it may run elsewhere by now");
    fenced(&mut cluster, 0, 1, true);
    assert_eq!(cluster.run(), [(0, Task::Start, "web".to_string())]);
}

/// What was started without a lease is not ended by one, whatever is wanted by now.
#[test]
fn a_lost_node_keeps_what_it_holds_without_a_lease() {
    let vip = address("vip", "n0", "192.0.2.1");
    let mut cluster = Cluster::new(3, &format!("[defaults]\nfence = \"required\"\n{vip}"));
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
    commit(&mut cluster, &[0, 1, 2], 2, &vip);
    assert_eq!(cluster.begun, [(0, Task::Stop, "vip".to_string())], "it goes behind the lease's gate");
    cluster.begun.clear();
    cluster.view(0b110);
    assert_eq!((cluster.tasks(), &cluster.fences[..]), (vec![], &[(1, 0)][..]));
    fenced(&mut cluster, 1, 0, true);
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
    // Since then it lives on the lease.
    cluster.fences.clear();
    cluster.quorate = true;
    cluster.view(0b100);
    assert!(cluster.tasks().is_empty() && cluster.fences.is_empty(), "{:?}", cluster.fences);
}

/// The node knows that a lost node would have to be fenced first; whoever gave the order does not.
#[test]
fn nothing_starts_by_an_old_word_of_what_keeps_it_single() {
    let vip = address("vip", "n1", "192.0.2.1");
    let mut cluster = Cluster::new(2, "");
    commit(&mut cluster, &[1], 3, &format!("[defaults]\nfence = \"required\"\n{vip}"));
    commit(&mut cluster, &[0], 2, &vip);
    assert!(!cluster.run().contains(&(1, Task::Start, "vip".to_string())));
}
