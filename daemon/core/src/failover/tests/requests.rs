//! Requests of an administrator that are lost with their view.

use super::*;

#[test]
fn what_people_ask_for_outlasts_the_view_in_which_it_was_lost() {
    let mut cluster = Cluster::new(3, DUMMY);
    cluster.run();
    let ask = |cluster: &mut Cluster| {
        cluster.feed(2, Input::Cleanup { resource: None, slot: None });
        cluster.feed(2, Input::Fence { slot: 1, reason: "by hand".to_string() });
        cluster.ring.clear();
    };
    ask(&mut cluster);
    cluster.view(0b111);
    assert_eq!(cluster.fences, [(2, 1)]);
    // Once is enough.
    cluster.view(0b111);
    assert_eq!(cluster.fences, [(2, 1)]);
    ask(&mut cluster);
    cluster.now_ns += 10_000_000_000;
    cluster.view(0b111);
    assert_eq!(cluster.fences, [(2, 1)], "nobody expects that any more");
    assert!(cluster.machines[2].as_ref().is_some_and(|machine| machine.by_hand.is_done()));
}

#[test]
fn a_request_to_fence_an_absent_node_ends_when_it_joins() {
    for (next, fenced) in [(0b111, &[][..]), (0b101, &[(2, 1)])] {
        let mut cluster = Cluster::new(3, "[cluster]\nstonith_enabled = false\n");
        cluster.run();
        cluster.view(0b101);
        cluster.feed(2, Input::Fence { slot: 1, reason: "confirmed off".to_string() });
        cluster.ring.clear();
        cluster.view(next);
        assert_eq!(cluster.fences, fenced);
    }
}
