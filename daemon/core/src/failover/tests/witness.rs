//! What the others make of a witness that has forgotten what runs where, and of a node that is being made one.

use super::*;

const STOPPED: &str = "meta = { target_role = 'stopped' }\n";

/// Two nodes that have done what is wanted. Their witness has this slot, and this bound.
fn witnessed(witness: (u8, usize), text: &str) -> Cluster {
    let desired: Desired = toml::from_str(text).expect("TOML");
    let mut cluster = Cluster::new(3, text);
    (cluster.witness, cluster.acts) = (Some(witness), Vec::new());
    (0..3).for_each(|slot| cluster.boot(slot, &desired));
    cluster.view(0b111);
    cluster.run();
    cluster
}

/// Node 0 is cut off, and this goes on without it. Then node 1 is lost, and node 0 is with the witness again.
fn change_sides(cluster: &mut Cluster, meanwhile: impl FnOnce(&mut Cluster)) {
    let away = cluster.machines[0].take();
    cluster.view(0b110);
    meanwhile(cluster);
    cluster.fences.clear();
    cluster.machines[0] = away;
    cluster.view(0b101);
}

#[test]
fn whoever_was_with_a_lost_node_knows_better() {
    // The reports are joined in the order of their slots, so the witness has to be the first once, and the last once.
    for slot in [0, 2] {
        let mut cluster = witnessed((slot, 1), &format!("{DUMMY}{STOPPED}"));
        let witness = cluster.machines[usize::from(slot)].as_ref().expect("it runs");
        assert!(
            witness.source().book.nodes.values().all(|node| node.records.is_empty())
                && witness.status(0).is_none()
        );
        cluster.view(0b101);
        assert_eq!(cluster.fences, []);
    }
}

#[test]
fn a_node_that_only_the_witness_has_seen_last_may_run_anything() {
    for (entries_max, fences) in [(1, &[(0, 1)][..]), (3, &[])] {
        let mut cluster = witnessed((2, entries_max), &format!("{DUMMY}{STOPPED}"));
        change_sides(&mut cluster, |_| {});
        assert_eq!(cluster.fences, fences);
    }
}

/// A service is one record; for a moment there are two orders beside it.
#[test]
fn orders_that_are_under_way_count_against_the_bound() {
    let remembers = |entries_max| {
        let cluster = witnessed((2, entries_max), WEB);
        let witness = cluster.machines[2].as_ref().expect("it runs");
        witness.source().book.nodes.values().any(|node| !node.records.is_empty())
    };
    assert_eq!([2, 3].map(remembers), [false, true]);
}

#[test]
fn that_node_is_lost_and_not_one_that_was_never_seen() {
    let text = format!("[cluster]\nstartup_fencing = false\n{DUMMY}");
    let mut cluster = witnessed((2, 0), &text);
    cluster.view(0b110);
    cluster.fences.clear();
    cluster.boot(0, &toml::from_str(&text).expect("TOML"));
    cluster.view(0b101);
    assert_eq!((cluster.tasks(), cluster.fences), (vec![], vec![(0, 1)]));
}

#[test]
fn its_watchdog_ends_it_all_the_same() {
    let text = format!("[cluster]\nstonith_watchdog_timeout_ms = 4000\n{DUMMY}{STOPPED}");
    let mut cluster = witnessed((2, 0), &text);
    change_sides(&mut cluster, |cluster| {
        cluster.feed(1, Input::Watchdog { is_armed: true });
        cluster.turn();
    });
    cluster.now_ns += 6 * S;
    cluster.feed(0, Input::Timeout);
    cluster.turn();
    assert!(cluster.coordinator().source().book.nodes[&1].standing.is_fenced);
}

/// Its fencing takes long, and somebody has the lease do instead.
#[test]
fn what_it_may_hold_without_a_lease_waits_for_its_fencing() {
    let text = |fence: &str| format!("{WEB}meta = {{ fence = '{fence}' }}\n");
    let mut cluster = witnessed((2, 0), &text("required"));
    cluster.view(0b110);
    cluster.feed(1, Input::Fenced { slot: 0, began: None, is_dead: true, reason: String::new() });
    cluster.turn();
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
    cluster.boot(0, &toml::from_str(&text("required")).expect("TOML"));
    cluster.view(0b101);
    cluster.pass_time(2 * S);
    cluster.commit(&mut toml::from_str(&text("lease")).expect("TOML"), 2);
    assert_eq!(cluster.tasks(), []);
    cluster.feed(0, Input::Fenced { slot: 1, began: None, is_dead: true, reason: String::new() });
    cluster.turn();
    assert_eq!(cluster.tasks(), [(0, Task::Start)]);
}

#[test]
fn who_has_left_in_order_is_not_taken_for_lost() {
    let text = format!("[cluster]\nstartup_fencing = false\n{DUMMY}");
    let mut cluster = witnessed((2, 0), &text);
    cluster.feed(1, Input::Leaving);
    cluster.turn();
    cluster.run();
    assert_eq!(cluster.released, [1]);
    cluster.boot(0, &toml::from_str(&text).expect("TOML"));
    cluster.view(0b101);
    assert_eq!(cluster.fences, []);
}

/// Its daemon reads no desired state any more, while the others still count by the configuration before.
#[test]
fn a_node_that_becomes_a_witness_neither_plans_nor_is_planned_for() {
    let mut cluster = Cluster::new(3, &format!("{WEB}{DUMMY}"));
    cluster.run();
    let mut config = cluster.coordinator().context.config.clone();
    cluster.view(0b110);
    cluster.feed(1, Input::Fenced { slot: 0, began: None, is_dead: true, reason: String::new() });
    cluster.turn();
    cluster.run();
    config.entries_max = Some(100);
    cluster.machines[0] = Some(Failover::new(config));
    cluster
        .feed(0, Input::Desired { version: Version { view: View::NONE, index: 1 }, value: Arc::default() });
    cluster.view(0b111);
    assert_eq!((cluster.run(), cluster.coordinator().member().coordinator()), (vec![], Some(1)));
    cluster.view(0b101);
    assert!(cluster.tasks().iter().all(|(slot, _)| *slot == 2));
    assert!(cluster.machines[2].as_ref().is_some_and(|it| it.member().may_run(&Key::of("web"))));
    // Not even beside one that has only just started, and had no state when the view began.
    cluster.begin(1);
    cluster.view(0b011);
    let value = Arc::new(toml::from_str(DUMMY).expect("TOML"));
    cluster.feed(1, Input::Desired { version: Version { view: View::NONE, index: 1 }, value });
    cluster.turn();
    assert_eq!(cluster.fences.last(), Some(&(1, 2)));
}

/// The others take it for gone, so nobody would ever plan its release.
#[test]
fn a_node_that_becomes_a_witness_may_stop_at_once() {
    let mut cluster = Cluster::new(3, "");
    let config = Config { entries_max: Some(100), ..cluster.coordinator().context.config.clone() };
    cluster.machines[0] = Some(Failover::new(config));
    cluster
        .feed(0, Input::Desired { version: Version { view: View::NONE, index: 1 }, value: Arc::default() });
    cluster.view(0b111);
    cluster.feed(0, Input::Leaving);
    assert_eq!(cluster.released, [0]);
}
