//! An administrator changes a machine or corrects the configuration, and the cluster takes notice.

use std::sync::Arc;

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Desired, Failures, Moment};
use ringbeat_policy::plan::Task::{self, Probe, Start, Stop};

use super::{Cluster, DUMMY, S};
use crate::failover::{Ended, Input, Refresh, Version};

const MAINTENANCE: &str = "[cluster]\nmaintenance_mode = true\n";
const CHANGED: &str = "parameters = { fake = 'new' }\n";
const STICKY: &str = "[defaults]\nresource_stickiness = 100\n";

fn running() -> Cluster {
    let mut cluster = Cluster::new(3, &format!("{DUMMY}{STICKY}"));
    assert_eq!(cluster.tasks(), [(0, Start)]);
    cluster
}

fn apply(cluster: &mut Cluster, parts: &[&str]) {
    let value: Arc<Desired> = Arc::new(toml::from_str(&(parts.concat() + STICKY)).expect("TOML"));
    cluster.now_ns += 1;
    let version = Version { view: View::NONE, index: cluster.now_ns };
    (0..3).for_each(|slot| cluster.feed(slot, Input::Desired { version, value: Arc::clone(&value) }));
    cluster.turn();
}

/// All nodes are probed before any other action, and one has the resource. Returns what follows.
fn found_on(cluster: &mut Cluster, holder: u8) -> Vec<(u8, Task)> {
    for _ in 0..3 {
        assert!(cluster.pending().iter().all(|it| it.1.task == Probe), "{:?}", cluster.begun);
        cluster.answer(Probe, if cluster.pending()[0].0 == holder { Ended::Well } else { Ended::Stopped });
    }
    cluster.tasks()
}

#[test]
fn what_was_moved_while_it_was_not_managed_is_found() {
    let node = "[[node]]\nname = 'n0'\nmaintenance = true\n";
    for parts in [[DUMMY, MAINTENANCE], [DUMMY, "meta = { is_managed = false }\n"], [DUMMY, node], ["", ""]] {
        let mut cluster = running();
        apply(&mut cluster, &parts);
        cluster.run();
        cluster.view(0b111);
        apply(&mut cluster, &[DUMMY]);
        assert_eq!(found_on(&mut cluster, 2), [], "{parts:?}");
    }
}

#[test]
fn a_stop_by_hand_that_a_monitor_has_seen_is_no_failure_to_recover() {
    let (mut cluster, monitor) =
        (running(), "operations = [{ action = 'monitor', interval_ms = 9, on_fail = 'fence' }]\n");
    apply(&mut cluster, &[DUMMY, monitor, "meta = { is_managed = false }\n"]);
    cluster.answer(Task::Monitor(9), Ended::Stopped);
    apply(&mut cluster, &[DUMMY, monitor]);
    assert_eq!((found_on(&mut cluster, 2), cluster.fences), (vec![], vec![]));
}

#[test]
fn a_node_is_probed_before_it_leaves_during_a_maintenance() {
    let mut cluster = running();
    apply(&mut cluster, &[DUMMY, MAINTENANCE]);
    cluster.feed(2, Input::Leaving);
    cluster.turn();
    assert_eq!(cluster.released, []);
    cluster.answer(Probe, Ended::Well);
    assert!(cluster.released.contains(&2));
    cluster.view(0b011);
    apply(&mut cluster, &[DUMMY]);
    assert_eq!(cluster.tasks(), []);
}

#[test]
fn a_new_maintenance_during_a_probe_starts_nothing() {
    let mut cluster = running();
    apply(&mut cluster, &[DUMMY, MAINTENANCE]);
    apply(&mut cluster, &[DUMMY]);
    cluster.acts.sort_by_key(|it| it.0 == 0);
    apply(&mut cluster, &[DUMMY, "[[node]]\nname = 'n0'\nmaintenance = true\n"]);
    assert_eq!(found_on(&mut cluster, 0), []);
}

#[test]
fn only_a_refresh_spares_a_changed_resource_its_restart() {
    for (is_refreshed, tasks) in [(true, &[][..]), (false, &[(0, Stop), (0, Start)])] {
        let mut cluster = running();
        apply(&mut cluster, &[DUMMY, CHANGED, MAINTENANCE]);
        if is_refreshed {
            cluster.feed(1, Input::Refresh(Refresh { resources: Vec::new(), slot: None }));
            // Its message is lost with the view.
            cluster.view(0b111);
            assert_eq!(found_on(&mut cluster, 0), []);
        }
        apply(&mut cluster, &[DUMMY, CHANGED]);
        assert_eq!(found_on(&mut cluster, 0), tasks);
    }
}

#[test]
fn a_node_lost_during_a_maintenance_is_fenced_before_a_start() {
    let mut cluster = running();
    apply(&mut cluster, &[DUMMY, MAINTENANCE]);
    cluster.view(0b011);
    assert_eq!(cluster.fences, []);
    apply(&mut cluster, &[DUMMY]);
    assert_eq!((cluster.tasks(), &cluster.fences[..]), (vec![], &[(0, 2)][..]));
}

#[test]
fn graceful_restarts_do_not_spare_a_node_lost_during_a_maintenance() {
    let mut cluster = running();
    apply(&mut cluster, &[DUMMY, MAINTENANCE]);
    cluster.view(0b011);
    for slot in [0, 1] {
        let saved = cluster.daemon(slot).save();
        cluster.restart_with(slot, &[DUMMY, MAINTENANCE, STICKY].concat(), |daemon| daemon.restore(&saved));
        apply(&mut cluster, &[DUMMY, MAINTENANCE]);
        cluster.view(0b011);
        cluster.run();
    }
    assert_eq!(cluster.fences, []);
    apply(&mut cluster, &[DUMMY]);
    assert_eq!((cluster.tasks(), &cluster.fences[..]), (vec![], &[(0, 2)][..]));
}

#[test]
fn no_edit_fences_a_node_that_has_left_in_maintenance() {
    let (mut cluster, away, other) =
        (running(), "[[node]]\nname = 'n0'\nmaintenance = true\n", DUMMY.replace("db", "other"));
    apply(&mut cluster, &[DUMMY, &other]);
    cluster.run();
    apply(&mut cluster, &[DUMMY, away]);
    cluster.run();
    cluster.feed(0, Input::Leaving);
    cluster.turn();
    cluster.view(0b110);
    apply(&mut cluster, &[&other, away]);
    assert_eq!(cluster.tasks(), [], "it may be the same service");
    apply(&mut cluster, &[DUMMY, &other, away]);
    assert_eq!((cluster.tasks(), cluster.fences), (vec![(1, Start)], vec![]));
}

#[test]
fn corrected_parameters_get_a_new_attempt() {
    let mut cluster = running();
    apply(&mut cluster, &[DUMMY, CHANGED]);
    for _ in 0..3 {
        cluster.answer(Stop, Ended::Well);
        cluster.answer(Start, Ended::Failed);
    }
    cluster.run();
    apply(&mut cluster, &[DUMMY, CHANGED, "meta = { priority = 5 }\n"]);
    assert_eq!(cluster.tasks(), []);
    apply(&mut cluster, &[DUMMY]);
    assert_eq!(cluster.tasks(), [(0, Start)]);
}

#[test]
fn a_reboot_ends_a_failed_start_and_no_ban_by_an_agent() {
    for (has_booted, last, holder) in
        [(true, Some(Moment(1)), 0), (false, Some(Moment(1)), 1), (true, None, 1)]
    {
        let (mut cluster, mut desired) = (running(), toml::from_str::<Desired>(DUMMY).expect("TOML"));
        let failures = Failures { count: 1, start_failed: true, last, ..Failures::default() };
        desired.notes.memory.failures.insert("n0".into(), [("db".into(), failures)].into());
        cluster.view(0);
        for slot in 0..3 {
            cluster.begin(slot);
            if has_booted {
                cluster.feed(slot, Input::Booted);
            }
            cluster.feed(
                slot,
                Input::Desired {
                    version: Version { view: View::NONE, index: 2 },
                    value: desired.clone().into(),
                },
            );
        }
        cluster.view(0b111);
        assert_eq!(cluster.tasks(), [(holder, Start)]);
    }
}

/// The seconds in which a fencing is tried, and fails.
fn attempts(cluster: &mut Cluster, seconds: u64) -> Vec<u64> {
    let is_tried = |_: &u64| {
        cluster.feed(1, Input::Timeout);
        cluster.turn();
        let fencing = cluster.fences.pop();
        if let Some((by, slot)) = fencing {
            cluster.feed(by, Input::Fenced { slot, began: None, is_dead: false, reason: String::new() });
            cluster.turn();
        }
        cluster.now_ns += S;
        fencing.is_some()
    };
    (0..seconds).filter(is_tried).collect()
}

#[test]
fn fencing_is_retried_every_minute_and_at_once_with_a_changed_device() {
    let (mut cluster, once) = (running(), "[cluster]\nstonith_max_attempts = 1\n");
    apply(&mut cluster, &[DUMMY, once]);
    cluster.view(0b110);
    assert_eq!(attempts(&mut cluster, 200), [0, 5, 15, 35, 75, 135, 195]);
    apply(&mut cluster, &[DUMMY, once, "[[fence_device]]\nname = 'pdu'\nagent = 'fence_dummy'\n"]);
    assert_eq!(attempts(&mut cluster, 10), [0, 5]);
}

#[test]
fn a_cluster_that_starts_waits_for_a_late_node() {
    let (mut cluster, text) = (running(), format!("{DUMMY}[cluster]\ngrace_period_ms = 2000\n"));
    cluster.view(0);
    (1..3).for_each(|slot| cluster.boot(slot, &toml::from_str(&text).expect("TOML")));
    cluster.view(0b110);
    assert_eq!(cluster.tasks(), []);
    assert_eq!(attempts(&mut cluster, 21), [20]);
}
