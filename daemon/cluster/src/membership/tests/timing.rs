//! Totem's timers of membership, by their usual names: that each of them does what it is for.

use super::*;
use crate::membership::message::{Message, Shown};

/// `join`: how often something is said when there is nothing new.
#[test]
fn a_quiet_cluster_speaks_once_in_a_join() {
    let in_a_second = |join_ms: u64| {
        let mut cluster = Cluster::with(3, |config| config.timing.join_ns = join_ms * MS);
        cluster.up();
        cluster.run(5000);
        let before = cluster.sent;
        cluster.run(1000);
        cluster.sent - before
    };
    assert_eq!((in_a_second(200), in_a_second(50)), (5 * 6, 20 * 6));
}

/// `send_join`: who says its news when.
#[test]
fn news_of_many_nodes_are_spread() {
    let says_after_ms = |own: u8, send_join_ms: u64| {
        let mut cluster = Cluster::with(64, |config| {
            config.timing.send_join_ns = send_join_ms * MS;
            // Whose repetition comes late, so that it is not taken for the news.
            config.interval_ns = 100 * MS;
        });
        cluster.run(3000);
        let machine = cluster.machines.get_mut(&own).expect("there");
        let mut says_at = |input: Option<Input>, mut now_ns: u64| {
            if let Some(input) = input {
                machine.handle(input, now_ns);
            }
            loop {
                let outputs: Vec<_> = std::iter::from_fn(|| machine.poll_output()).collect();
                if outputs.iter().any(|output| matches!(output, Output::Send { .. })) {
                    return now_ns;
                }
                now_ns = machine.next_timeout().expect("it has something to say");
                machine.handle(Input::Timeout, now_ns);
            }
        };
        // Right behind a repetition, so that the next one is far off.
        let begin_ns = says_at(None, cluster.now_ns);
        (says_at(Some(Input::Able { resources: 1 }), begin_ns) - begin_ns) / MS
    };
    assert_eq!([0, 63].map(|own| says_after_ms(own, 0)), [0, 0]);
    assert_eq!([0, 32, 63].map(|own| says_after_ms(own, 64)), [0, 32, 63]);
}

/// `consensus`: how long a node stands by what it has yielded to, though nothing comes of it.
#[test]
fn what_comes_to_nothing_is_given_up_after_a_consensus() {
    let gives_up_after_ms = |consensus_ms: u64| {
        let mut cluster = Cluster::with(3, |config| config.timing.consensus_ns = consensus_ms * MS);
        cluster.up();
        cluster.hung = 0b1;
        let (installed, ceiling) = (*cluster.machines[&0].installed(), cluster.machines[&0].ceiling);
        let incarnation = cluster.machines[&1].config.incarnation;
        cluster.machines.retain(|slot, _| *slot == 0);
        // It hears 2 no more. 1 still does, has announced all three, and the next id would not be on disk here.
        cluster.give(0, Input::Row { heard: 0b011 });
        let begin_ns = cluster.now_ns;
        let view = View { epoch: ceiling, ..installed.view };
        let message = Message {
            lives: 0,
            asks: false,
            shown: Shown::NOTHING,
            announced: Some(Announcement { view, ..installed }),
            front: 0,
            rows: Vec::new(),
        };
        cluster.give(0, Input::Message { from: 1, incarnation, bytes: message.to_bytes(0) });
        cluster.run(10);
        assert_eq!(cluster.machines[&0].announced(), view, "it yields");
        cluster.hung = 0;
        cluster.give(0, Input::Reserved { ceiling: ceiling + 10_000 });
        while cluster.machines[&0].announced() == view {
            cluster.run(1);
        }
        (cluster.now_ns - begin_ns) / MS
    };
    assert_eq!((gives_up_after_ms(300), gives_up_after_ms(900)), (300, 900));
}

#[test]
fn survivors_stay_together_when_a_long_timeout_ends_at_different_times() {
    for (dead, early, late) in [(0, 1, 2), (0, 2, 1), (1, 2, 0)] {
        let mut cluster = Cluster::new(3, 1);
        cluster.up();
        cluster.run(1000);
        cluster
            .machines
            .values_mut()
            .for_each(|it| it.set_pace(it.config.interval_ns, 31_000 * MS, 30_000 * MS));
        cluster.machines.remove(&dead);
        let (before, rest) = (cluster.installed.len(), 1 << early | 1 << late);
        for slot in [early, late] {
            cluster.give(slot, Input::Row { heard: rest });
            cluster.run(1000);
        }
        let views: Vec<u64> = cluster.installed[before..].iter().map(|(_, it)| it.view.members).collect();
        assert!(!views.is_empty() && views.iter().all(|members| *members == rest), "{views:?}");
    }
}

#[test]
fn the_first_to_miss_a_crashed_node_waits_for_the_others() {
    let views_of_first = |mutation: Mutation, lag_ms: u64| {
        let mut cluster = Cluster::new(3, 1);
        cluster.up();
        cluster.run(1);
        cluster.machines.remove(&0);
        cluster.look();
        cluster.mutation = mutation;
        cluster.boot(0, 3, 2, 9000, |config| config.resources = vec![ResourceConfig { failback: false }]);
        cluster.up();
        cluster.run(200);
        assert_eq!(cluster.owner(0), 1, "the choice prefers the holder");
        cluster.installed.clear();
        cluster.machines.remove(&1);
        cluster.give(0, Input::Row { heard: 0b101 });
        cluster.run(lag_ms);
        cluster.look();
        cluster.run(20);
        let own = cluster.installed.iter().filter(|(slot, _)| *slot == 0);
        let mut views: Vec<u64> = own.map(|(_, installed)| installed.view.members).collect();
        views.dedup();
        views
    };
    assert_eq!(views_of_first(Mutation::None, 200), [0b101]);
    assert_eq!(views_of_first(Mutation::None, 400), [0b001, 0b101], "the wait has an end");
    assert_eq!(views_of_first(Mutation::SlowerPeerUnawaited, 20), [0b001, 0b101]);
}
