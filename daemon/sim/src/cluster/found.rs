//! Histories that once went wrong, as they were shrunk.

use crate::cluster::{Tally, Without, history, plan_of};
use crate::world::plan::{Fault, MS, Plan};

fn holds(plan: Plan, seed: u64) {
    let (broken, trace) = history(plan, plan_of(seed).1, Without::nothing(), &mut Tally::default());
    assert!(broken.is_empty(), "{}\n{broken:#?}", trace.join("\n"));
}

/// One node stands still, and the other's daemon is replaced before there is any view. The first then announced a view that the new
/// daemon could not, for it begins above all reserved epochs, and waited for it for ever.
#[test]
fn a_daemon_is_replaced_before_there_is_a_view() {
    let faults = vec![(4_230_443, 152 * MS, Fault::Pause(0)), (23_892_296, 35 * MS, Fault::Replace(1))];
    let plan = Plan {
        nodes: 2,
        links: 2,
        votes: vec![1; 2],
        resources: 1,
        interval_ns: MS,
        slow_permille: 80,
        talk_ns: 100 * MS,
        trouble_ns: 102 * MS,
        faults,
        ..Plan::default()
    };
    holds(plan, 100_359);
}

/// A view was yielded to and installed, though one of its members had thought better of it: the ring of the two that were left
/// never turned, and neither of them ever thought again.
#[test]
fn who_has_yielded_thinks_again() {
    let faults = vec![(72_223_613, 82 * MS, Fault::Kill(4)), (9_795_696, 95 * MS, Fault::Pause(0))];
    let plan = Plan {
        nodes: 5,
        links: 1,
        votes: vec![1; 5],
        resources: 1,
        interval_ns: MS,
        drift: 40_910,
        loss_permille: 7,
        twice_permille: 28,
        talk_ns: 605_000,
        faults,
        trouble_ns: 149 * MS,
        lasting: Some(11_541_377_227_117_758_108),
        ..Plan::default()
    };
    holds(plan, 45_293);
}

/// Two nodes never hear one another again, and the third has no vote: whoever stood alone had the highest view of as many votes, and
/// drew it over, again and again.
#[test]
fn a_node_without_votes_stays_where_it_is() {
    let plan = Plan {
        nodes: 3,
        links: 1,
        votes: vec![1, 1, 0],
        resources: 1,
        interval_ns: MS,
        talk_ns: 100 * MS,
        trouble_ns: 242 * MS,
        lasting: Some(2_404_068_053_903_311_175),
        ..Plan::default()
    };
    holds(plan, 728);
}

/// Three pairs of six. Node 4 had yielded to a view of node 0, which then went on with node 1: its own choice, with node 5, never
/// counted again, and both stood in views that were over.
#[test]
fn who_yielded_and_is_left_behind_thinks_again() {
    let plan = Plan {
        nodes: 6,
        links: 1,
        votes: vec![1; 6],
        resources: 1,
        interval_ns: 2 * MS,
        loss_permille: 40,
        late_permille: 3,
        slow_permille: 120,
        talk_ns: 983_000,
        faults: vec![(41_562_102, 149 * MS, Fault::Replace(4))],
        trouble_ns: 126 * MS,
        lasting: Some(1_728_413_143_370_653_181),
        ..Plan::default()
    };
    holds(plan, 5052);
}

/// Four nodes hear one another in a circle, and two pairs have a majority. The view of the two that were left over broke the tie
/// for the other pair each time, so no majority ever formed.
#[test]
fn the_view_of_a_minority_breaks_no_tie() {
    let faults = vec![
        (39_572_178, 145 * MS, Fault::Leave(0)),
        (80_904_750, 89 * MS, Fault::Link(0, 16_737_386_285_919_396_455)),
        (12_176_542, 141 * MS, Fault::Kill(1)),
    ];
    let plan = Plan {
        nodes: 4,
        links: 1,
        votes: vec![1, 3, 2, 3],
        resources: 1,
        interval_ns: 2 * MS,
        drift: 74_086,
        loss_permille: 32,
        talk_ns: 100 * MS,
        faults,
        trouble_ns: 191 * MS,
        lasting: Some(7_173_878_391_859_526_890),
        ..Plan::default()
    };
    holds(plan, 12_948);
}

/// The holder loses its address in the instant of a graceful restart. The next daemon left it on the interface.
#[test]
fn a_removal_outlasts_a_graceful_restart() {
    let (plan, dice) = plan_of(22_199);
    assert_eq!(history(plan, dice, Without::nothing(), &mut Tally::default()).0, []);
}
