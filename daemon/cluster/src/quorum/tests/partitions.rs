//! Random partitions, starts, and nodes that leave: rules that promise a single quorate partition keep that, and
//! those that do not are caught, as is each clause that is left out.

use super::*;

/// Numbers from a seed.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % end
    }
}

/// What came of the histories of one rule.
#[derive(Debug, Default)]
struct Tally {
    /// Times that two partitions were quorate at once.
    split: u32,
    /// Times that one was, with fewer than half of all votes.
    minority: u32,
    /// Times that one was.
    quorate: u32,
}

impl Tally {
    /// Looks at all groups. What is quorate has told all of its members so.
    fn look(&mut self, cluster: &Scene, groups: &[Vec<u8>]) {
        let mut quorate = 0;
        for group in groups {
            let verdicts: Vec<_> = group.iter().map(|slot| cluster.verdict(*slot)).collect();
            let count = verdicts.iter().filter(|verdict| verdict.quorate).count();
            // The quorum device answers each node by itself.
            if cluster.mutation == Mutation::None && !verdicts.iter().any(Verdict::is_open) {
                assert!(count == 0 || count == group.len(), "{group:?} do not agree: {verdicts:?}");
            }
            quorate += u32::from(count > 0);
            self.minority += u32::from(count > 0 && !verdicts[0].majority);
        }
        self.quorate += u32::from(quorate == 1);
        self.split += u32::from(quorate > 1);
    }
}

/// One history: in each step all who run are parted anew.
fn history(votes: &[u8], rule: &Rule, mutation: Mutation, seed: u64, tally: &mut Tally) {
    let mut dice = Dice(seed);
    let mut cluster = mutated(votes, rule.clone(), mutation);
    let count = votes.len() as u8;
    let everybody: Vec<u8> = (0..count).collect();
    if dice.below(4) != 0 {
        cluster.meet(&everybody);
    }
    for _ in 0..12 {
        for slot in 0..count {
            match dice.below(24) {
                0 => cluster.start(slot),
                1 => cluster.stop(slot),
                2 => cluster.leave(slot),
                3.. if !cluster.nodes().contains_key(&slot) && dice.below(3) == 0 => cluster.start(slot),
                _ => {}
            }
        }
        let parts = 1 + dice.below(3);
        let mut groups = vec![Vec::new(); parts as usize];
        for slot in cluster.nodes().keys() {
            groups[dice.below(parts) as usize].push(*slot);
        }
        groups.retain(|group| !group.is_empty());
        for group in &groups {
            cluster.meet(group);
        }
        tally.look(&cluster, &groups);
        if let Some(group) = groups.get(dice.below(groups.len().max(1) as u64) as usize) {
            cluster.side_with(group.iter().fold(0, |set, slot| set | 1 << slot));
        }
        tally.look(&cluster, &groups);
        cluster.wait([0, 500, 12_000, 12_000][dice.below(4) as usize]);
        if rule.device.is_none() {
            tally.look(&cluster, &groups);
        }
    }
}

fn histories(votes: &[u8], rule: &Rule, mutation: Mutation) -> Tally {
    let mut tally = Tally::default();
    for seed in 0..400 {
        history(votes, rule, mutation, seed, &mut tally);
    }
    tally
}

fn device(votes: u32, master_wins: bool) -> Option<Device> {
    Some(Device { votes, timeout_ms: 10_000, sync_timeout_ms: 30_000, master_wins })
}

/// Every rule worth telling apart, with votes for it.
fn rules() -> Vec<(&'static [u8], Rule)> {
    let plain = Rule::default();
    let all_first = Rule { wait_for_all: Some(true), ..plain.clone() };
    let lms = Rule { last_man_standing: true, ..plain.clone() };
    let down = Rule { allow_downscale: true, expected_votes: Some(3), ..plain.clone() };
    let mut rules: Vec<(&'static [u8], Rule)> = vec![
        (&[1; 2], plain.clone()),
        (&[1; 5], plain.clone()),
        (&[3, 2, 1, 1, 0], plain.clone()),
        (&[1; 4], Rule { expected_votes: Some(6), ..plain.clone() }),
        (&[1; 5], all_first.clone()),
        (&[1; 2], Rule { two_node: true, ..plain.clone() }),
        (&[1; 7], lms.clone()),
        (&[1; 7], Rule { wait_for_all: Some(true), ..lms.clone() }),
        (&[1; 7], down.clone()),
        (&[1; 7], Rule { wait_for_all: Some(true), ..down.clone() }),
        (&[1; 2], Rule { device: device(1, false), ..plain.clone() }),
        (&[1; 5], Rule { device: device(4, false), ..plain.clone() }),
        (&[2, 1, 1], Rule { device: device(3, true), ..all_first.clone() }),
        (&[1; 4], Rule { device: device(3, true), ..plain.clone() }),
    ];
    let breakers = [TieBreaker::Lowest, TieBreaker::Highest, TieBreaker::Nodes(vec![1, 3, 0])];
    for breaker in breakers.map(Some) {
        rules.push((&[1; 4], Rule { auto_tie_breaker: breaker.clone(), ..plain.clone() }));
        rules.push((&[2, 1, 1, 2], Rule { auto_tie_breaker: breaker.clone(), ..all_first.clone() }));
        let all_first = Some(true);
        let lms = Rule { auto_tie_breaker: breaker.clone(), wait_for_all: all_first, ..lms.clone() };
        rules.push((&[1; 6], lms));
        let down = Rule { auto_tie_breaker: breaker, wait_for_all: all_first, ..down.clone() };
        rules.push((&[1; 6], down));
    }
    rules
}

#[test]
fn who_promises_a_single_quorate_partition_keeps_it() {
    for (votes, rule) in rules() {
        let tally = histories(votes, &rule, Mutation::None);
        assert!(tally.quorate > 400, "{rule:?}: {tally:?}");
        assert_eq!(tally.split == 0, rule.is_exclusive(), "{votes:?} {rule:?}: {tally:?}");
        let voters = Voters::new((0..).zip(votes.iter().copied()));
        let is_plain = rule.least(&voters) > voters.all() / 2;
        assert_eq!(tally.minority == 0, is_plain, "{votes:?} {rule:?}: {tally:?}");
    }
}

#[test]
fn no_clause_can_be_left_out() {
    let clauses = [
        (Mutation::HalfIsEnough, 1),
        (Mutation::AnyHalfWins, 1),
        (Mutation::LossForgotten, 1),
        (Mutation::NewcomersCount, 1),
        (Mutation::DeviceAnswerKept, 1),
    ];
    for (mutation, least) in clauses {
        let exclusive = rules().into_iter().filter(|(_, rule)| rule.is_exclusive());
        let noticed = exclusive.filter(|(votes, rule)| histories(votes, rule, mutation).split > 0).count();
        assert!(noticed >= least, "{mutation:?} is not noticed");
    }
}

/// What a joint quorum is for, and why a majority by itself is not enough while nodes are added.
#[test]
fn quorums_of_two_rules_need_not_meet() {
    let (three, five) =
        (Voters::new((0..3).map(|slot| (slot, 1))), Voters::new((0..5).map(|slot| (slot, 1))));
    let (old, new) = (0b00011, 0b11100);
    assert!(three.is_majority(old) && five.is_majority(new) && old & new == 0);
}
