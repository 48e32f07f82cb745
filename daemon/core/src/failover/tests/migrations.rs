//! A live migration outlasts the plan that has begun it.

use super::operations::want;
use super::*;

/// All that is done to a guest which goes from n1 to n2.
const WAY: [(u8, Task); 3] = [(1, Task::MigrateTo), (2, Task::MigrateFrom), (1, Task::Stop)];

/// A guest that likes this node best. A migration that seems to have failed would have its target fenced.
fn guest(node: &str) -> String {
    format!(
        "{DUMMY}meta = {{ allow_migrate = true }}\n\
         operations = [{{ action = \"monitor\", interval_ms = 1000 }}, {{ action = \"migrate_from\", on_fail = \"fence\" }}]\n\
         [[location]]\nname = \"there\"\nresource = \"db\"\nnode = \"{node}\"\nscore = 100\n"
    )
}

/// The guest runs on n1, and the order to migrate is on the ring.
fn ordered() -> Cluster {
    let mut cluster = Cluster::new(3, &guest("n1"));
    assert_eq!(cluster.tasks(), [(1, Task::Start)]);
    let value: Arc<Desired> = Arc::new(toml::from_str(&guest("n2")).expect("TOML"));
    for slot in 0..3 {
        let version = Version { view: View::NONE, index: 2 };
        cluster.feed(slot, Input::Desired { version, value: value.clone() });
    }
    cluster
}

/// One thing happens: the token goes round, or an agent succeeds. False: nothing is left.
fn advance(cluster: &mut Cluster) -> bool {
    if !cluster.ring.is_empty() {
        cluster.pass();
        return true;
    }
    let next = cluster.acts.iter().position(|(_, act)| !matches!(act.task, Task::Monitor(_)));
    let Some((slot, act)) = next.map(|at| cluster.acts.remove(at)) else { return false };
    cluster.feed(slot, Input::Outcome { id: act.id, ended: Ended::Well, reason: String::new() });
    true
}

/// What is done in all if this happens, for each moment of the way.
fn at_each_moment(happen: impl Fn(&mut Cluster)) -> Vec<Vec<(u8, Task)>> {
    let history = |moment: usize| {
        let mut cluster = ordered();
        (0..moment).all(|_| advance(&mut cluster)).then(|| {
            happen(&mut cluster);
            cluster.turn();
            let tasks = cluster.tasks();
            assert_eq!(cluster.fences, [], "at moment {moment}");
            tasks
        })
    };
    let all: Vec<_> = (0..).map_while(history).collect();
    assert!(all.len() > 3 * WAY.len(), "each step is ordered, ends, and is told");
    all
}

#[test]
fn it_goes_on_whenever_there_is_a_new_plan() {
    let news: [fn(&mut Cluster); 4] = [
        |cluster| cluster.view(0b111),
        |cluster| cluster.view(0b110),
        |cluster| cluster.feed(0, Input::Cleanup { resource: None, slot: None }),
        |cluster| cluster.feed(0, Input::Attribute { name: "rack".into(), value: Some("a".into()) }),
    ];
    for (number, happen) in news.into_iter().enumerate() {
        let all = at_each_moment(happen);
        assert!(all.iter().all(|tasks| *tasks == WAY), "news {number}: {all:?}");
    }
}

#[test]
fn an_order_that_comes_too_late_is_given_again() {
    let all = at_each_moment(|cluster| {
        (0..3).for_each(|slot| cluster.feed(slot, Input::Transitional));
        cluster.pass();
        cluster.view(0b111);
    });
    assert_eq!(all[0], [&[(2, Task::Stop)], &WAY[..]].concat(), "the target had awaited it");
    assert!(all[1..].iter().all(|tasks| *tasks == WAY), "{all:?}");
}

#[test]
fn who_is_wanted_back_arrives_first() {
    let back = [(2, Task::MigrateTo), (1, Task::MigrateFrom), (2, Task::Stop)];
    let all = at_each_moment(|cluster| want(cluster, 3, &guest("n1")));
    assert!(all.iter().all(|tasks| *tasks == [WAY, back].concat()), "{all:?}");
}

#[test]
fn the_monitor_at_the_source_may_miss_it() {
    let mut cluster = ordered();
    cluster.turn();
    cluster.answer(Task::MigrateTo, Ended::Well);
    cluster.answer(Task::Monitor(1000), Ended::Stopped);
    assert_eq!(cluster.tasks(), WAY);
}

#[test]
fn both_ends_are_told_of_one_another_by_the_next_coordinator() {
    let mut cluster = ordered();
    cluster.turn();
    advance(&mut cluster);
    cluster.view(0b110);
    let (_, take) = cluster.acts.iter().find(|(_, act)| act.task == Task::MigrateFrom).expect("ordered");
    assert_eq!([&take.meta["migrate_source"], &take.meta["migrate_target"]], ["n1", "n2"]);
}

#[test]
fn what_was_sent_to_a_node_that_is_lost_starts_anew() {
    let mut cluster = ordered();
    cluster.turn();
    cluster.answer(Task::MigrateTo, Ended::Well);
    cluster.view(0b011);
    assert_eq!(cluster.fences, [(0, 2)]);
    assert_eq!(cluster.tasks(), WAY[..2], "nothing is touched before the target is off");
    cluster.feed(0, Input::Fenced { slot: 2, began: None, is_dead: true, reason: String::new() });
    cluster.turn();
    assert!(matches!(cluster.tasks()[..], [(1, Task::Stop), (_, Task::Start)]));
}

#[test]
fn the_watchdog_of_the_target_counts_before_anything_is_done_there() {
    let needs = |cluster: &Cluster| -> Vec<bool> {
        cluster.machines.iter().flatten().map(|it| it.member().needs_fencing()).collect()
    };
    let mut cluster = ordered();
    assert_eq!(needs(&cluster), [false, true, false]);
    cluster.turn();
    assert_eq!(needs(&cluster), [false, true, true]);
    cluster.run();
    assert_eq!(needs(&cluster), [false, false, true]);
}

#[test]
fn a_view_ends_on_request() {
    let mut cluster = Cluster::new(3, &guest("n1"));
    cluster.feed(1, Input::Renew);
    cluster.turn();
    assert_eq!(cluster.renewed.len(), 3);
}

#[test]
fn a_target_that_has_started_anew_is_reminded() {
    let mut cluster = ordered();
    cluster.turn();
    cluster.boot(2, &toml::from_str(&guest("n2")).expect("TOML"));
    cluster.view(0b111);
    want(&mut cluster, 3, &guest("n2"));
    assert!(cluster.machines[2].as_ref().is_some_and(|it| it.member().needs_fencing()));
    assert_eq!(cluster.tasks(), WAY);
}

#[test]
fn a_target_leaves_only_once_nothing_can_arrive_any_more() {
    let mut cluster = ordered();
    cluster.turn();
    cluster.feed(2, Input::Leaving);
    cluster.turn();
    assert_eq!(cluster.released, []);
    assert!(cluster.tasks().contains(&(2, Task::Stop)));
    assert_eq!(cluster.released, [2]);
}

#[test]
fn to_be_awaited_puts_no_node_in_standby() {
    let all = at_each_moment(|cluster| want(cluster, 3, &guest("n2").replace("\"fence\"", "\"standby\"")));
    assert!(all.iter().all(|tasks| *tasks == WAY), "{all:?}");
}

/// Found by the simulation of the stack: the guest arrived after the probe, and was started elsewhere, too.
#[test]
fn a_target_is_reminded_though_the_source_is_lost() {
    let mut cluster = ordered();
    cluster.turn();
    cluster.boot(2, &toml::from_str(&guest("n2")).expect("TOML"));
    cluster.view(0b101);
    want(&mut cluster, 3, &guest("n0"));
    assert_eq!(cluster.tasks(), WAY[..1]);
    cluster.feed(0, Input::Fenced { slot: 1, began: None, is_dead: true, reason: String::new() });
    cluster.turn();
    assert_eq!(cluster.tasks(), [(2, Task::Stop), (0, Task::Start)]);
}

fn answer_probe(cluster: &mut Cluster, slot: u8, ended: Ended) {
    let place = cluster.acts.iter().position(|(of, act)| (*of, act.task) == (slot, Task::Probe));
    let (_, act) = cluster.acts.remove(place.expect("a probe on that node"));
    cluster.feed(slot, Input::Outcome { id: act.id, ended, reason: String::new() });
    cluster.turn();
}

/// No daemon remembers the migration from n1 to n2. The machine n0 has rebooted, and n2 has not found the guest yet.
fn forgotten() -> Cluster {
    let mut cluster = Cluster::new(3, "");
    let desired =
        toml::from_str(&format!("[defaults]\nresource_stickiness = 1000\n{}", guest("n0"))).expect("TOML");
    (0..3).for_each(|slot| cluster.boot(slot, &desired));
    cluster.feed(0, Input::Booted);
    cluster.view(0b111);
    answer_probe(&mut cluster, 0, Ended::Stopped);
    answer_probe(&mut cluster, 2, Ended::Stopped);
    assert!(cluster.acts.iter().all(|(slot, _)| *slot == 1), "the source comes first");
    cluster
}

#[test]
fn a_forgotten_migration_is_found_after_the_probe_of_its_source() {
    for (found, tasks) in [(Ended::Well, &[][..]), (Ended::Stopped, &[(0, Task::Start)])] {
        let mut cluster = forgotten();
        answer_probe(&mut cluster, 1, Ended::Stopped);
        cluster.view(0b111);
        assert!(cluster.acts.iter().all(|(slot, _)| *slot != 0), "nothing reaches a rebooted machine");
        answer_probe(&mut cluster, 2, found);
        assert_eq!(cluster.tasks(), tasks);
    }
}

#[test]
fn a_forgotten_migration_is_found_after_the_fencing_of_its_source() {
    let mut cluster = forgotten();
    cluster.view(0b101);
    assert_eq!(cluster.fences, [(0, 1)]);
    cluster.feed(0, Input::Fenced { slot: 1, began: None, is_dead: true, reason: String::new() });
    cluster.turn();
    answer_probe(&mut cluster, 2, Ended::Well);
    assert_eq!(cluster.tasks(), []);
}

#[test]
fn the_target_of_a_forgotten_migration_stops_it_before_it_leaves() {
    let mut cluster = forgotten();
    cluster.feed(2, Input::Leaving);
    cluster.turn();
    assert!(cluster.acts.iter().all(|(slot, _)| *slot == 1), "the source comes first");
    answer_probe(&mut cluster, 1, Ended::Stopped);
    assert_eq!(cluster.released, []);
    answer_probe(&mut cluster, 2, Ended::Well);
    assert!(cluster.tasks().contains(&(2, Task::Stop)));
    assert_eq!(cluster.released, [2]);
}

#[test]
fn a_refresh_does_not_replace_the_probe_for_a_forgotten_migration() {
    let mut cluster = forgotten();
    cluster.feed(0, Input::Refresh(crate::failover::Refresh { resources: Vec::new(), slot: Some(2) }));
    cluster.turn();
    answer_probe(&mut cluster, 2, Ended::Stopped);
    answer_probe(&mut cluster, 1, Ended::Stopped);
    answer_probe(&mut cluster, 2, Ended::Well);
    assert_eq!(cluster.tasks(), []);
}

#[test]
fn the_target_of_a_forgotten_migration_stops_it_without_quorum() {
    let mut cluster = forgotten();
    cluster.view(0b100);
    cluster.feed(2, Input::Leaving);
    cluster.turn();
    assert_eq!(cluster.released, []);
    answer_probe(&mut cluster, 2, Ended::Well);
    assert!(cluster.tasks().contains(&(2, Task::Stop)));
    assert_eq!(cluster.released, [2]);
}
