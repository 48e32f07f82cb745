//! Rules other than a plain majority: who is quorate by them, and that no resource is owned without a lease for it.

use super::*;
use crate::quorum::{Device, Takeover, Why};

fn with_rule(count: u8, rule: Rule, mutation: Mutation) -> Cluster {
    let mut cluster = Cluster::new(0, 1);
    cluster.mutation = mutation;
    for own in 0..count {
        start(&mut cluster, own, count, 1, &rule);
    }
    cluster.up();
    cluster.run(300);
    cluster
}

fn start(cluster: &mut Cluster, own: u8, count: u8, life: u64, rule: &Rule) {
    cluster.boot(own, count, life, life * 5000, |config| {
        config.resources = vec![ResourceConfig { failback: false }];
        config.rule = rule.clone();
    });
}

fn judged(cluster: &Cluster, slot: u8) -> crate::quorum::Verdict {
    *cluster.machines[&slot].quorum().verdict()
}

/// These go on without the others, who have died.
fn left(cluster: &mut Cluster, slots: &[u8]) {
    cluster.machines.retain(|slot, _| slots.contains(slot));
    cluster.look();
    cluster.run(300);
}

fn two_node() -> Rule {
    Rule { two_node: true, ..Rule::default() }
}

#[test]
fn of_two_nodes_both_are_quorate_alone_and_neither_takes_over() {
    let mut cluster = with_rule(2, two_node(), Mutation::None);
    assert_eq!((cluster.views(), cluster.owner(0)), (vec![0b11; 2], 0));
    cluster.cut_both(0, 1);
    cluster.look();
    cluster.run(300);
    assert_eq!(cluster.views(), [0b01, 0b10]);
    for slot in 0..2 {
        assert_eq!(judged(&cluster, slot).takeover(), Takeover::Fenced);
        assert!(cluster.machines[&slot].is_quorate());
        assert_eq!(cluster.owner(slot), NOBODY, "until the other one is fenced, it may serve");
    }
    cluster.cut.clear();
    cluster.look();
    cluster.run(300);
    assert_eq!((cluster.views(), cluster.owner(1)), (vec![0b11; 2], 0));
}

#[test]
fn a_quorum_alone_gives_nothing_to_anybody() {
    let mut cluster = with_rule(2, two_node(), Mutation::OwnersByAnyQuorum);
    cluster.cut_both(0, 1);
    cluster.look();
    cluster.run(300);
    assert_eq!([cluster.owner(0), cluster.owner(1)], [0, 1], "the mutation would have two owners");
}

#[test]
fn the_last_of_five_are_quorate_without_a_lease() {
    let rule = Rule { last_man_standing: true, wait_for_all: Some(true), ..Rule::default() };
    let mut cluster = with_rule(5, rule.clone(), Mutation::None);
    left(&mut cluster, &[0, 1, 2]);
    cluster.run(10_500);
    assert_eq!((judged(&cluster, 0).expected, cluster.owner(0)), (3, 0));
    left(&mut cluster, &[1, 2]);
    let verdict = judged(&cluster, 1);
    assert_eq!((verdict.quorate, verdict.takeover(), cluster.owner(1)), (true, Takeover::Fenced, NOBODY));
    start(&mut cluster, 0, 5, 2, &rule);
    cluster.give(0, Input::Able { resources: 1 });
    cluster.look();
    cluster.run(1500);
    assert_eq!(
        judged(&cluster, 0).expected,
        3,
        "it learns what is expected, though it is the lowest, and proposes"
    );
    assert_eq!((cluster.views(), cluster.owner(2)), (vec![0b111; 3], 0));
}

#[test]
fn who_comes_back_first_in_line_takes_nothing_away() {
    let rule = Rule { wait_for_all: Some(true), ..Rule::default() };
    let mut cluster = with_rule(3, rule.clone(), Mutation::None);
    left(&mut cluster, &[1, 2]);
    assert_eq!(cluster.owner(1), 1);
    let installed = cluster.installed.len();
    start(&mut cluster, 0, 3, 2, &rule);
    cluster.look();
    cluster.run(1500);
    assert_eq!(cluster.views(), [0b111; 3]);
    assert!(cluster.installed[installed..].iter().all(|(_, view)| view.owners[0] == 1), "at no time");
}

#[test]
fn nothing_is_owned_before_all_were_there() {
    let rule = Rule { wait_for_all: Some(true), ..Rule::default() };
    let mut cluster = Cluster::new(0, 1);
    start(&mut cluster, 0, 3, 1, &rule);
    start(&mut cluster, 1, 3, 1, &rule);
    cluster.up();
    cluster.run(1500);
    assert_eq!((cluster.views(), cluster.owner(0)), (vec![0b011; 2], NOBODY));
    assert_eq!(judged(&cluster, 0).why, Why::WaitsForAll { missing: 0b100 });
    start(&mut cluster, 2, 3, 1, &rule);
    cluster.look();
    cluster.run(1500);
    assert_eq!((cluster.views(), cluster.owner(2)), (vec![0b111; 3], 0));
}

#[test]
fn a_holder_goes_on_until_the_device_has_answered() {
    let device = Device { votes: 2, timeout_ms: 10_000, sync_timeout_ms: 30_000, master_wins: false };
    let mut cluster = with_rule(3, Rule { device: Some(device), ..Rule::default() }, Mutation::None);
    left(&mut cluster, &[0, 1]);
    let answer = |cluster: &mut Cluster, votes: bool| {
        let before = cluster.announced.len();
        for slot in 0..2 {
            let epoch = cluster.machines[&slot].installed().view.epoch;
            cluster.give(slot, Input::Device { epoch, votes });
        }
        cluster.deliver();
        cluster.run(1000);
        cluster.announced.len() - before
    };
    assert_eq!((judged(&cluster, 0).why, cluster.owner(0)), (Why::DeviceAsked, 0));
    assert_eq!((answer(&mut cluster, true), cluster.owner(0)), (0, 0), "no view for a good answer");
    assert!(cluster.machines[&0].is_quorate());
    assert_eq!(
        (answer(&mut cluster, false), cluster.owner(0)),
        (2, NOBODY),
        "one, and no more, for a bad one"
    );
    assert!(!cluster.machines[&0].is_quorate());
}

#[test]
fn a_hand_over_keeps_the_standing() {
    let mut cluster = with_rule(2, two_node(), Mutation::None);
    left(&mut cluster, &[1]);
    let machine = &cluster.machines[&1];
    let standing = Some(machine.quorum().own().standing);
    let adopted =
        Adopted { installed: *machine.installed(), announced: machine.announced(), heard: 0b10, standing };
    let after = |cluster: &mut Cluster, adopted: Adopted| {
        cluster.boot(1, 2, 1, 5000, |config| (config.rule, config.adopted) = (two_node(), Some(adopted)));
        cluster.run(300);
        cluster.machines[&1].is_quorate()
    };
    assert!(after(&mut cluster, adopted));
    assert!(!after(&mut cluster, Adopted { standing: None, ..adopted }), "else it would wait for both");
}

#[test]
fn another_rule_is_no_company() {
    let mut cluster = with_rule(3, Rule::default(), Mutation::None);
    let higher = Rule { expected_votes: Some(4), ..Rule::default() };
    start(&mut cluster, 2, 3, 2, &higher);
    cluster.look();
    cluster.run(1500);
    assert_eq!(cluster.views(), [0b011, 0b011, 0b100]);
}

/// Another input always comes before the timer, as in a daemon that reads its sockets first.
fn run_busy(cluster: &mut Cluster, ms: u64) {
    for _ in 0..ms {
        cluster.now_ns += MS;
        for slot in cluster.machines.keys().copied().collect::<Vec<_>>() {
            cluster.give(slot, Input::Able { resources: 1 });
            assert!(cluster.machines[&slot].next_timeout() > Some(cluster.now_ns));
        }
        cluster.deliver();
    }
}

#[test]
fn a_busy_node_lowers_the_expected_votes_on_time() {
    let rule = Rule { last_man_standing: true, last_man_standing_window_ms: 1000, ..Rule::default() };
    let mut cluster = with_rule(5, rule, Mutation::None);
    left(&mut cluster, &[0, 1, 2]);
    run_busy(&mut cluster, 650);
    assert_eq!(judged(&cluster, 0).expected, 5);
    run_busy(&mut cluster, 150);
    assert_eq!(judged(&cluster, 0).expected, 3);
}

#[test]
fn a_busy_node_drops_the_vote_of_a_silent_device_on_time() {
    let device = Device { votes: 1, timeout_ms: 1000, sync_timeout_ms: 1000, master_wins: false };
    let mut cluster = with_rule(2, Rule { device: Some(device), ..Rule::default() }, Mutation::None);
    left(&mut cluster, &[0]);
    let epoch = cluster.machines[&0].installed().view.epoch;
    cluster.give(0, Input::Device { epoch, votes: true });
    run_busy(&mut cluster, 999);
    assert!(judged(&cluster, 0).quorate);
    run_busy(&mut cluster, 1);
    assert!(!judged(&cluster, 0).quorate);
}
