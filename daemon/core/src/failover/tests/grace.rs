//! The grace period, step by step.

use std::sync::Arc;

use super::{Cluster, DUMMY, Desired, Input, S, Task};

/// Time stands still in most tests, so they have a grace period only if they set one of their own.
pub(super) fn turn_off_default(input: &mut Input) {
    let states = match input {
        Input::Desired { value, .. } => vec![value],
        Input::Unread { value, last, .. } => last.iter_mut().map(|(_, last)| last).chain([value]).collect(),
        _ => Vec::new(),
    };
    let default_ms = Desired::default().cluster.grace_period_ms;
    for state in states.into_iter().filter(|state| state.cluster.grace_period_ms == default_ms) {
        Arc::make_mut(state).cluster.grace_period_ms = 0;
    }
}

/// Three nodes with a grace period, and a resource that needs fencing on the first one.
fn patient(cluster: &str) -> Cluster {
    let mut cluster = Cluster::new(3, &format!("[cluster]\ngrace_period_ms = 3001\n{cluster}\n{DUMMY}"));
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
    cluster
}

fn pass_time(cluster: &mut Cluster, time_ns: u64) {
    cluster.now_ns += time_ns;
    (0..3).for_each(|slot| cluster.feed(slot, Input::Timeout));
    cluster.turn();
}

#[test]
fn a_lost_node_is_fenced_after_the_grace_period() {
    let mut cluster = patient("");
    cluster.view(0b110);
    pass_time(&mut cluster, 2 * S);
    // A new view does not begin the wait anew.
    cluster.view(0b110);
    pass_time(&mut cluster, S);
    assert_eq!(cluster.fences, []);
    pass_time(&mut cluster, S / 100);
    assert_eq!(cluster.fences, [(1, 0)]);
}

#[test]
fn fencing_by_hand_ends_the_wait() {
    let mut cluster = patient("");
    cluster.view(0b110);
    cluster.feed(2, Input::Fence { slot: 0, reason: "by hand".to_string() });
    cluster.turn();
    assert_eq!(cluster.fences, [(2, 0)]);
    cluster.feed(2, Input::Fenced { slot: 0, began: None, is_dead: true, reason: String::new() });
    cluster.turn();
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
}

#[test]
fn a_node_without_quorum_stops_after_the_grace_period() {
    let mut cluster = patient("");
    cluster.view(0b001);
    pass_time(&mut cluster, 3 * S);
    assert_eq!(cluster.tasks(), []);
    pass_time(&mut cluster, S / 100);
    assert_eq!(cluster.tasks(), [(0, Task::Stop)]);
}

#[test]
fn the_coordinator_waits_for_an_extended_watchdog() {
    let mut cluster = patient("stonith_watchdog_timeout_ms = 2000");
    cluster.feed(0, Input::Watchdog { is_armed: true });
    cluster.turn();
    assert_eq!(cluster.coordinator().watchdog_extension_ms(), 2701);
    cluster.view(0b110);
    pass_time(&mut cluster, 6 * S);
    assert_eq!(cluster.tasks(), []);
    pass_time(&mut cluster, S);
    assert_eq!(cluster.tasks().len(), 1);
}

#[test]
fn a_node_that_its_watchdog_has_ended_needs_no_fencing() {
    let text = format!("[cluster]\nstonith_watchdog_timeout_ms = 4000\n{DUMMY}");
    for is_armed in [true, false] {
        let mut cluster = Cluster::new(3, &text);
        cluster.run();
        cluster.feed(0, Input::Watchdog { is_armed });
        cluster.turn();
        cluster.view(0b110);
        let lost_ns = cluster.now_ns;
        // The first timer compares the failures with the stored ones.
        cluster.now_ns += S / 10;
        cluster.feed(1, Input::Timeout);
        let due_ns = cluster.coordinator().next_timeout().expect("there is one");
        if is_armed {
            // 1.25 times 4 s, 1.25 times a lease of 5 ms, and the margin.
            assert_eq!(due_ns, lost_ns + 5_506_250_000);
        }
        cluster.now_ns = lost_ns + 5_506_250_000;
        cluster.feed(1, Input::Timeout);
        cluster.turn();
        assert_eq!(cluster.tasks().contains(&(1, Task::Start)), is_armed);
    }
}
