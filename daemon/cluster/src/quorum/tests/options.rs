//! Each option by itself, at its borders.

use super::*;

fn plain() -> Rule {
    Rule::default()
}

fn lms() -> Rule {
    Rule { last_man_standing: true, wait_for_all: Some(true), ..plain() }
}

fn with_device(votes: u32, master_wins: bool) -> Rule {
    let device =
        Device { votes, timeout_ms: DEVICE_TIMEOUT_MS, sync_timeout_ms: DEVICE_SYNC_TIMEOUT_MS, master_wins };
    Rule { device: Some(device), ..plain() }
}

#[test]
fn more_than_half_is_a_quorum_and_half_is_not() {
    let mut cluster = of_votes(&[1; 4], plain());
    assert_eq!(cluster.verdict(0).why, Why::NoView);
    cluster.meet(&[0, 1]);
    cluster.meet(&[2, 3]);
    assert_eq!((cluster.quorate(), cluster.verdict(0).why), (vec![], Why::TooFew));
    cluster.meet(&[0, 1, 2]);
    assert_eq!((cluster.quorate(), cluster.counts(0)), (vec![0, 1, 2], (4, 3)));
    assert_eq!(cluster.verdict(0).takeover(), Takeover::Lease);
}

#[test]
fn votes_count_and_not_nodes() {
    let mut cluster = of_votes(&[3, 1, 1, 0], plain());
    cluster.meet(&[1, 2, 3]);
    assert!(cluster.quorate().is_empty());
    cluster.meet(&[0]);
    assert_eq!((cluster.quorate(), cluster.counts(0)), (vec![0], (5, 3)));
}

#[test]
fn more_expected_votes_ask_for_more() {
    let mut cluster = of_votes(&[1; 5], Rule { expected_votes: Some(7), ..plain() });
    cluster.meet(&[0, 1, 2]);
    assert_eq!((cluster.quorate(), cluster.counts(0)), (vec![], (7, 4)));
    assert!(
        cluster.verdict(0).majority,
        "of the nodes that there are; so a lease could last, and is not used"
    );
    cluster.meet(&[0, 1, 2, 3]);
    assert_eq!(cluster.quorate(), [0, 1, 2, 3]);
}

#[test]
fn either_of_two_nodes_goes_on_and_has_to_fence() {
    let mut cluster = of_votes(&[1; 2], Rule { two_node: true, ..plain() });
    cluster.meet(&[0]);
    cluster.meet(&[1]);
    assert_eq!(cluster.verdict(0).why, Why::WaitsForAll { missing: 0b10 }, "wait_for_all comes with it");
    cluster.meet(&[0, 1]);
    assert_eq!((cluster.quorate(), cluster.verdict(0).takeover()), (vec![0, 1], Takeover::Lease));
    cluster.meet(&[0]);
    cluster.meet(&[1]);
    assert_eq!(
        (cluster.quorate(), cluster.counts(0)),
        (vec![0, 1], (2, 1)),
        "both: nothing but fencing helps"
    );
    assert_eq!(cluster.verdict(0).takeover(), Takeover::Fenced);
    cluster.start(1);
    cluster.meet(&[1]);
    assert_eq!(cluster.quorate(), [0], "who was fenced does not fence back when it comes up alone");
    cluster.meet(&[0, 1]);
    assert_eq!(cluster.quorate(), [0, 1]);

    let mut cluster = of_votes(&[1; 2], Rule { two_node: true, wait_for_all: Some(false), ..plain() });
    cluster.meet(&[1]);
    assert_eq!(cluster.verdict(1).why, Why::TwoNode, "but not if it is set to false");
}

#[test]
fn of_a_pair_one_may_go_on_and_never_has_a_lease() {
    let two_node = Rule { two_node: true, ..plain() };
    let half = Rule { auto_tie_breaker: Some(TieBreaker::Lowest), ..plain() };
    let is_pair = |votes: &[u8], rule: &Rule| rule.is_pair(&Voters::new((0..).zip(votes.iter().copied())));
    for rule in [&two_node, &half, &with_device(1, false)] {
        assert!(is_pair(&[1, 1], rule), "{rule:?}");
    }
    assert!(is_pair(&[1, 1, 0], &half), "who has no vote keeps no lease alive");
    assert!(!is_pair(&[1, 1], &plain()), "nobody goes on alone");
    for votes in [&[1, 1, 1][..], &[1, 1, 1, 1], &[2, 1]] {
        assert!(
            !is_pair(votes, &half) && !is_pair(votes, &lms()),
            "{votes:?}: some may be lost, and the lease is not"
        );
    }
}

#[test]
fn nobody_starts_before_all_were_there_once() {
    let mut cluster = of_votes(&[1; 4], Rule { wait_for_all: Some(true), ..plain() });
    cluster.meet(&[0, 1, 2]);
    assert_eq!(cluster.verdict(0).why, Why::WaitsForAll { missing: 0b1000 });
    assert_eq!(
        cluster.verdict(0).why.to_string(),
        "waiting until all nodes have been seen together; missing: 4"
    );
    cluster.meet(&[0, 1, 2, 3]);
    cluster.only(&[0, 1, 2]);
    assert_eq!(cluster.quorate(), [0, 1, 2], "once is enough");
    cluster.only(&[0]);
    cluster.start(1);
    cluster.start(2);
    cluster.meet(&[0, 1, 2]);
    assert_eq!(cluster.quorate(), [0, 1, 2], "who has just started believes those who have seen all");
    cluster.start(0);
    cluster.start(1);
    cluster.start(2);
    cluster.meet(&[0, 1, 2]);
    assert!(cluster.quorate().is_empty(), "nobody is left who has");
}

#[test]
fn eight_nodes_go_down_to_two() {
    let mut cluster = of_votes(&[1; 8], lms());
    cluster.meet(&[0, 1, 2, 3, 4, 5, 6, 7]);
    assert_eq!(cluster.counts(0), (8, 5));
    cluster.only(&[0, 1, 2, 3, 4]);
    cluster.wait(9_999);
    assert_eq!(cluster.counts(0), (8, 5), "not before the window is over");
    cluster.wait(1);
    assert_eq!(cluster.counts(0), (5, 3));
    assert_eq!(cluster.verdict(0).takeover(), Takeover::Lease, "five of eight still are a majority");
    cluster.only(&[0, 1, 2]);
    assert_eq!(cluster.verdict(0).takeover(), Takeover::Fenced);
    cluster.wait(10_000);
    assert_eq!(cluster.counts(0), (3, 2));
    cluster.only(&[0, 1]);
    cluster.wait(10_000);
    assert_eq!((cluster.quorate(), cluster.counts(0)), (vec![0, 1], (2, 2)));
    cluster.only(&[0]);
    assert!(cluster.quorate().is_empty(), "one of two needs auto_tie_breaker");
    cluster.start(7);
    cluster.meet(&[0, 7]);
    assert_eq!(cluster.verdict(0).why, Why::WaitsForAll { missing: 0b0111_1110 });
}

#[test]
fn with_a_tie_breaker_one_is_left() {
    let rule = Rule { auto_tie_breaker: Some(TieBreaker::Lowest), ..lms() };
    let mut cluster = of_votes(&[1; 4], rule);
    for members in [&[0, 1, 2, 3][..], &[1, 2, 3], &[2, 3]] {
        cluster.meet(members);
        cluster.wait(10_000);
    }
    assert_eq!(cluster.counts(2), (2, 2));
    cluster.meet(&[3]);
    cluster.meet(&[2]);
    assert_eq!(cluster.verdict(2).why, Why::TieWon { by: 2 }, "the lowest of those who were left");
    assert_eq!(cluster.verdict(3).why, Why::TieLost { by: 2 });
    cluster.wait(10_000);
    assert_eq!(cluster.counts(2), (1, 1));
}

#[test]
fn who_comes_back_is_expected_again() {
    let mut cluster = of_votes(&[1; 5], lms());
    cluster.meet(&[0, 1, 2, 3, 4]);
    cluster.meet(&[3, 4]);
    cluster.meet(&[0, 1, 2]);
    cluster.wait(10_000);
    assert_eq!(cluster.counts(0), (3, 2));
    cluster.meet(&[0, 1, 2, 3]);
    assert_eq!((cluster.counts(0), cluster.counts(3)), ((4, 3), (4, 3)), "and it learns what is expected");
    assert_eq!(cluster.quorate(), [0, 1, 2, 3]);
}

#[test]
fn a_node_that_stood_still_lowers_nothing() {
    let mut cluster = of_votes(&[1; 5], lms());
    cluster.meet(&[0, 1, 2, 3, 4]);
    cluster.meet(&[0, 1, 2]);
    cluster.now_ns += 60_000 * MS;
    cluster.give(0, Input::Timeout);
    assert_eq!(cluster.nodes()[&0].own().standing.expected, 5, "its window begins anew");
    assert_eq!(cluster.nodes()[&0].next_timeout(), Some(cluster.now_ns + 10_000 * MS));
    cluster.now_ns += 10_000 * MS;
    cluster.give(0, Input::Timeout);
    cluster.talk(0b111);
    assert_eq!(cluster.counts(0), (5, 3), "the others have not lowered it yet");
    cluster.wait(20_000);
    assert_eq!(cluster.counts(0), (3, 2));
}

#[test]
fn half_goes_on_with_the_node_that_breaks_ties() {
    let breakers = [
        (TieBreaker::Lowest, vec![0, 1]),
        (TieBreaker::Highest, vec![2, 3]),
        (TieBreaker::Nodes(vec![2]), vec![2, 3]),
        (TieBreaker::Nodes(vec![1, 2]), vec![0, 1]),
    ];
    for (breaker, winners) in breakers {
        let mut cluster = of_votes(&[1; 4], Rule { auto_tie_breaker: Some(breaker.clone()), ..plain() });
        cluster.meet(&[0, 1, 2, 3]);
        cluster.meet(&[2, 3]);
        cluster.meet(&[0, 1]);
        assert_eq!(cluster.quorate(), winners, "{breaker:?}");
        assert_eq!(cluster.verdict(winners[0]).takeover(), Takeover::Fenced, "half is no majority");
        cluster.meet(&[0]);
        cluster.meet(&[2]);
        assert!(cluster.quorate().iter().all(|slot| [1, 3].contains(slot)), "less than half is not enough");
    }
}

#[test]
fn the_next_of_a_list_counts_if_the_first_was_not_there() {
    let rule = Rule { auto_tie_breaker: Some(TieBreaker::Nodes(vec![0, 2])), ..plain() };
    let mut cluster = of_votes(&[1; 4], rule);
    cluster.meet(&[0, 3]);
    assert!(cluster.quorate().is_empty(), "from no quorate view: somebody else may have one");
    cluster.meet(&[1, 2, 3]);
    cluster.meet(&[1, 2]);
    assert_eq!(cluster.verdict(1).why, Why::TieWon { by: 2 });
    cluster.meet(&[0, 3]);
    assert_eq!(cluster.quorate(), [1, 2], "0 was not there, so it is not asked");
}

#[test]
fn who_leaves_in_good_order_is_expected_no_more() {
    let rule = Rule { expected_votes: Some(3), allow_downscale: true, wait_for_all: Some(true), ..plain() };
    let mut cluster = of_votes(&[1; 7], rule);
    let all: Vec<u8> = (0..7).collect();
    cluster.meet(&all);
    assert_eq!((cluster.counts(0), cluster.tracked[&0]), ((7, 4), 7), "raised, and kept");
    for left in (1..7).rev() {
        for slot in 0..7 {
            // Said on each link.
            cluster.give(slot, Input::Left { slot: left });
            cluster.give(slot, Input::Left { slot: left });
        }
        cluster.stop(left);
        cluster.meet(&all[..usize::from(left)]);
        let expected = u32::from(left.max(3));
        assert_eq!(cluster.counts(0), (expected, expected / 2 + 1));
    }
    assert_eq!(cluster.tracked[&0], 7, "never less");
    cluster.start(1);
    assert_eq!(cluster.nodes()[&1].own().standing.expected, 7);
    cluster.meet(&[0, 1]);
    assert!(cluster.quorate().is_empty(), "0 had lost its quorum");
}

/// Some hear it before the view without it, and some after.
#[test]
fn news_that_a_node_leaves_may_come_at_any_time() {
    for early in 0..8u8 {
        let rule = Rule { expected_votes: Some(2), allow_downscale: true, ..plain() };
        let mut cluster = of_votes(&[1; 4], rule);
        cluster.meet(&[0, 1, 2, 3]);
        for left in [3, 2] {
            let rest: Vec<u8> = (0..left).collect();
            let hear = |cluster: &mut Scene, is_early: bool| {
                for slot in rest.iter().filter(|slot| (early >> **slot & 1 != 0) == is_early) {
                    cluster.give(*slot, Input::Left { slot: left });
                    cluster.give(*slot, Input::Left { slot: left });
                }
            };
            hear(&mut cluster, true);
            cluster.stop(left);
            cluster.meet(&rest);
            hear(&mut cluster, false);
            cluster.talk((1 << left) - 1);
            let expected = u32::from(left);
            for slot in &rest {
                assert_eq!(cluster.counts(*slot), (expected, expected / 2 + 1), "{early:03b}");
            }
        }
        // One that was not there before has nothing to leave.
        cluster.give(0, Input::Left { slot: 3 });
        assert_eq!(cluster.counts(0), (2, 2));
    }
}

#[test]
fn a_node_that_is_cut_off_is_expected_on() {
    let rule = Rule { expected_votes: Some(3), allow_downscale: true, wait_for_all: Some(true), ..plain() };
    let mut cluster = of_votes(&[1; 7], rule);
    cluster.meet(&[0, 1, 2, 3, 4, 5, 6]);
    cluster.only(&[0, 1, 2, 3]);
    assert_eq!(cluster.counts(0), (7, 4));
    cluster.only(&[0, 1, 2]);
    assert!(cluster.quorate().is_empty());
}

#[test]
fn what_was_expected_once_is_expected_after_a_start() {
    let rule = Rule { expected_votes_tracking: true, ..plain() };
    let voters = Voters::new((0..3).map(|slot| (slot, 1)));
    let at_start = |rule: &Rule| {
        let mut quorum = Quorum::new(Config { own: 0, voters, rule: rule.clone(), tracked: 9 });
        quorum.handle(Input::View { epoch: 1, members: 0b111 }, 5);
        (quorum.verdict().expected, quorum.verdict().quorate, quorum.poll_output(), quorum.poll_output())
    };
    let (expected, quorate, judged, track) = at_start(&rule);
    assert_eq!((expected, quorate, track), (9, false, None), "all three, where there were nine once");
    assert!(matches!(judged, Some(Output::Judged(_))));
    assert_eq!(at_start(&plain()).0, 3, "a file that is left over says nothing");
}

#[test]
fn the_quorum_device_decides_between_two() {
    let mut cluster = of_votes(&[1; 2], with_device(1, false));
    cluster.meet(&[0, 1]);
    assert_eq!((cluster.quorate(), cluster.counts(0)), (vec![0, 1], (3, 2)), "two of three, without it");
    cluster.meet(&[0]);
    cluster.meet(&[1]);
    assert!(cluster.verdict(0).is_open() && cluster.quorate().is_empty());
    let (mine, theirs) = (cluster.nodes()[&1].own().epoch, cluster.nodes()[&0].own().epoch);
    cluster.give(1, Input::Device { epoch: theirs, votes: true });
    assert!(cluster.quorate().is_empty(), "it was asked for another view");
    cluster.give(1, Input::Device { epoch: mine, votes: true });
    cluster.give(0, Input::Device { epoch: theirs, votes: false });
    assert_eq!((cluster.quorate(), cluster.verdict(1).votes), (vec![1], 2));
    assert_eq!(cluster.verdict(1).takeover(), Takeover::Fenced, "its votes decide a quorum, never a lease");
    assert_eq!(cluster.verdict(0).why, Why::TooFew);
    cluster.wait(9_999);
    assert_eq!(cluster.quorate(), [1]);
    cluster.wait(1);
    assert!(cluster.quorate().is_empty(), "it has not said so again");
}

#[test]
fn the_first_answer_may_take_longer() {
    let mut cluster = of_votes(&[1; 2], with_device(1, false));
    cluster.meet(&[0]);
    cluster.wait(29_999);
    assert!(cluster.verdict(0).is_open());
    cluster.wait(1);
    assert_eq!(cluster.verdict(0).why, Why::TooFew);
    let epoch = cluster.epoch;
    cluster.give(0, Input::Device { epoch, votes: true });
    assert_eq!(cluster.quorate(), [0], "late is better than never");
}

#[test]
fn the_last_node_goes_on_with_the_device() {
    let mut cluster = of_votes(&[1; 4], with_device(3, false));
    cluster.meet(&[0, 1, 2, 3]);
    assert_eq!((cluster.quorate().len(), cluster.counts(0)), (4, (7, 4)), "all of them, without it");
    cluster.meet(&[0, 1, 2]);
    assert!(cluster.verdict(0).is_open() && cluster.verdict(0).majority);
    cluster.meet(&[3]);
    let epoch = cluster.epoch;
    cluster.give(3, Input::Device { epoch, votes: true });
    assert_eq!(cluster.quorate(), [3]);
}

#[test]
fn a_master_wins_with_fewer_votes() {
    let mut cluster = of_votes(&[1; 3], with_device(1, true));
    cluster.meet(&[1, 2]);
    cluster.meet(&[0]);
    assert!(cluster.verdict(0).is_open());
    let epoch = cluster.epoch;
    cluster.give(0, Input::Device { epoch, votes: true });
    assert_eq!((cluster.quorate(), cluster.verdict(0).why), (vec![0], Why::MasterWins));
}

#[test]
fn what_cannot_be_is_refused() {
    let two = Rule { two_node: true, ..plain() };
    let device = with_device(1, false);
    let atb = Some(TieBreaker::Lowest);
    let refused: [(&[u8], Rule, &str); 18] = [
        (&[1; 3], two.clone(), "two_node"),
        (&[1, 2], two.clone(), "two_node"),
        (&[1; 2], Rule { expected_votes: Some(3), ..two.clone() }, "two_node"),
        (&[1; 2], Rule { auto_tie_breaker: atb.clone(), ..two.clone() }, "two_node"),
        (&[1; 2], Rule { last_man_standing: true, ..two.clone() }, "two_node"),
        (&[1; 2], Rule { device: device.device, ..two }, "two_node"),
        (&[1, 1, 2], lms(), "last_man_standing"),
        (&[1, 1, 0], lms(), "last_man_standing"),
        (&[1; 4], Rule { device: device.device, ..lms() }, "last_man_standing"),
        (&[1; 4], Rule { auto_tie_breaker: atb, ..device.clone() }, "auto_tie_breaker"),
        (&[1; 4], Rule { allow_downscale: true, expected_votes: Some(3), ..device }, "allow_downscale"),
        (&[1; 4], Rule { allow_downscale: true, ..plain() }, "allow_downscale"),
        (&[1; 4], Rule { expected_votes: Some(3), ..plain() }, "expected_votes"),
        (&[1; 4], Rule { expected_votes: Some(8), ..plain() }, "expected_votes"),
        (&[1; 4], Rule { expected_votes: Some(4), ..with_device(1, false) }, "expected_votes"),
        (&[1; 4], with_device(4, false), "device.votes"),
        (&[1; 5], with_device(1, true), "device.master_wins"),
        (&[1, 1, 1, 0], with_device(2, true), "device.master_wins"),
    ];
    for (votes, rule, key) in refused {
        let voters = Voters::new((0..).zip(votes.iter().copied()));
        let odds = rule.check(&voters).expect_err(key);
        assert_eq!(odds.key, key, "{rule:?}: {odds:?}");
        assert!(!odds.why.is_empty() && !odds.help.is_empty());
    }
    let four = Voters::new((0..4).map(|slot| (slot, 1)));
    for rule in [Rule { expected_votes: Some(7), ..plain() }, with_device(3, false), with_device(3, true)] {
        assert_eq!(rule.check(&four), Ok(()), "{rule:?}");
    }
}

#[test]
fn a_rule_has_a_number_of_its_own() {
    let rules = [
        plain(),
        Rule { two_node: true, ..plain() },
        Rule { wait_for_all: Some(true), ..plain() },
        lms(),
        Rule { last_man_standing_window_ms: 20_000, ..lms() },
        Rule { auto_tie_breaker: Some(TieBreaker::Lowest), ..plain() },
        Rule { auto_tie_breaker: Some(TieBreaker::Nodes(vec![])), ..plain() },
        Rule { auto_tie_breaker: Some(TieBreaker::Nodes(vec![0])), ..plain() },
        Rule { expected_votes: Some(3), ..plain() },
        Rule { expected_votes: Some(3), allow_downscale: true, ..plain() },
        Rule { expected_votes_tracking: true, ..plain() },
        with_device(1, false),
        with_device(1, true),
        with_device(2, false),
    ];
    for (at, rule) in rules.iter().enumerate() {
        for other in &rules[at + 1..] {
            assert_ne!(rule.words(), other.words(), "{rule:?} {other:?}");
        }
    }
    assert_eq!(plain().digest(), 0);
    assert_eq!(rules[2].digest(), 0, "wait_for_all changes no quorum");
    assert_ne!(rules[1].digest(), 0);
}

#[test]
fn a_standing_goes_through_a_word() {
    for (quorate, complete) in [(false, true), (true, false)] {
        let standing = Standing { expected: 16_320, quorate, complete };
        assert_eq!(Standing::from_word(standing.to_word()), standing);
    }
    assert_eq!(Standing::from_word(u64::MAX).expected, u32::MAX);
}

/// One of the last quorate view has met the minority before the other one did, and has lost its quorum by that.
#[test]
fn all_together_are_quorate_however_they_have_met() {
    let rule = Rule { last_man_standing: true, ..Rule::default() };
    let window_ms = u64::from(rule.last_man_standing_window_ms) + 1;
    let mut scene = of_votes(&[1; 5], rule);
    scene.meet(&[0, 1, 2, 3, 4]);
    scene.meet(&[0, 1]);
    scene.meet(&[2, 3, 4]);
    scene.wait(window_ms);
    scene.meet(&[4]);
    scene.meet(&[2, 3]);
    scene.wait(window_ms);
    assert_eq!(scene.quorate(), [2, 3]);
    scene.meet(&[0, 1, 3]);
    assert_eq!(scene.quorate(), [2], "the two may go on elsewhere");
    scene.meet(&[0, 1, 2, 3, 4]);
    assert_eq!(scene.quorate(), [0, 1, 2, 3, 4]);
}
