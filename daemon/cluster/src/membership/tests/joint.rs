//! Nodes and votes that change while the cluster runs: it goes on, there are never two quorums, and it comes to an end.

use super::electorates::{World, named, ones};
use super::*;
use crate::membership::electorate::{Electorate, Unsafe};
use crate::membership::joint::Stage;

/// From the last node that runs the next configuration until it counts alone, and all are together, in ms.
const DONE_MS: u64 = CONFIRM_WAIT_NS / MS + 1000;

impl World {
    /// How far the change is on a node; none: there is none.
    fn stage(&self, slot: u8) -> Option<Stage> {
        self.cluster.machines[&slot].underway().map(|underway| underway.stage)
    }

    fn quorate_nodes(&self) -> u64 {
        let quorate = self.cluster.machines.iter().filter(|(_, machine)| machine.is_quorate());
        quorate.fold(0, |set, (slot, _)| set | 1 << slot)
    }

    /// The next daemon of a node goes on in its life.
    fn take_over(&mut self, slot: u8, electorate: &Electorate) {
        let machine = &self.cluster.machines[&slot];
        let adopted = Adopted {
            installed: *machine.installed(),
            announced: machine.announced(),
            heard: machine.hears,
            standing: None,
        };
        let incarnation = machine.config.incarnation;
        self.start_with(slot, electorate, |config| {
            (config.adopted, config.incarnation) = (Some(adopted), incarnation);
            config.ceiling = adopted.announced.epoch + 5000;
        })
        .expect("a change like any other");
    }
}

/// The pair that shows why: {1, 2} are a quorum of three, {3, 4, 5} one of five, and all of them are healthy and connected.
#[test]
fn two_of_three_and_three_of_five_are_never_quorate_at_once() {
    let (three, five) = (ones(0..3), ones(0..5));
    let mut world = World::of(&three);
    for slot in [2, 3, 4] {
        world.start(slot, &five).expect("a change");
    }
    // The judge looks at each ms.
    world.run(10_000);
    assert_eq!(world.quorate_nodes(), 0b00111, "the three go on, the restarted one among them");
    assert_eq!(world.cluster.machines[&2].underway().map(|underway| underway.awaited), Some(0b11));
    assert_eq!(world.cluster.views()[3..], [0, 0], "newcomers wait");
    world.start(0, &five).expect("a change");
    world.run(500);
    assert_eq!(world.quorate_nodes(), 0b00111);
    world.start(1, &five).expect("a change");
    world.run(1000);
    assert_eq!([0, 1, 2].map(|slot| world.stage(slot)), [Some(Stage::Joint); 3]);
    world.run(DONE_MS);
    assert!(world.is_whole(&five), "{:?}", world.cluster.views());
}

/// Each node is taken over by its next daemon, as in a planned restart: no view is without any of them, and the owner stays.
#[test]
fn nothing_moves_when_daemons_hand_over() {
    let heavy = named(Electorate::new([(0, 3), (1, 1), (2, 1)]), 1);
    for next in [ones(0..4), heavy] {
        let mut world = World::of(&ones(0..3));
        let owner = world.cluster.owner(0);
        let before = world.cluster.installed.len();
        if next.votes().len() == 4 {
            world.start(3, &next).expect("new");
        }
        for slot in 0..3 {
            world.take_over(slot, &next);
            world.run(300);
        }
        world.run(DONE_MS);
        assert!(world.is_whole(&next), "{:?}", world.cluster.views());
        for (slot, installed) in &world.cluster.installed[before..] {
            assert_eq!(installed.view.members & 0b111, 0b111, "{slot} had a view without somebody");
            assert_eq!(installed.owners[0], owner);
        }
    }
}

/// All orders in which nodes come to run `next`.
fn orders(world: &World, left: &[u8], next: &Electorate, gap_ms: u64, ends: &mut u32) {
    if left.is_empty() {
        let mut world = world.clone();
        world.run(DONE_MS);
        assert!(world.is_whole(next), "{:?}", world.cluster.views());
        *ends += 1;
    }
    for slot in left {
        let mut world = world.clone();
        world.start(*slot, next).expect("a change");
        world.run(gap_ms);
        assert!(gap_ms < 300 || world.quorate_nodes() != 0, "an outage");
        let left: Vec<u8> = left.iter().copied().filter(|other| other != slot).collect();
        orders(&world, &left, next, gap_ms, ends);
    }
}

#[test]
fn three_become_five_in_any_order() {
    for gap_ms in [20, 1300] {
        let mut ends = 0;
        orders(&World::of(&ones(0..3)), &[0, 1, 2, 3, 4], &ones(0..5), gap_ms, &mut ends);
        assert_eq!(ends, 120);
    }
}

/// Those that are taken out run on: they lose the others, and have no quorum any more.
#[test]
fn five_become_three_in_any_order() {
    for gap_ms in [20, 1300] {
        let mut ends = 0;
        orders(&World::of(&ones(0..5)), &[0, 1, 2], &ones(0..3), gap_ms, &mut ends);
        assert_eq!(ends, 6);
    }
}

#[test]
fn votes_change_in_any_order() {
    let heavy = named(Electorate::new([(0, 3), (1, 1), (2, 1)]), 1);
    let mut ends = 0;
    orders(&World::of(&ones(0..3)), &[0, 1, 2], &heavy, 50, &mut ends);
    orders(&World::of(&heavy), &[0, 1, 2], &ones(0..3), 50, &mut ends);
    assert_eq!(ends, 12);
}

/// A change that cannot begin, for those that stay are no majority of the next votes, leaves all as it is.
#[test]
fn too_many_at_once_never_begin() {
    let mut world = World::of(&ones(0..3));
    let seven = ones(0..7);
    for slot in 0..7 {
        world.start(slot, &seven).expect("a change");
        world.run(300);
    }
    world.run(DONE_MS);
    assert_eq!(world.quorate_nodes(), 0b111);
    assert_eq!(world.cluster.machines[&0].underway().map(|underway| underway.can_begin), Some(false));
    let three = ones(0..3);
    for slot in 0..3 {
        world.start(slot, &three).expect("taken back");
        world.run(300);
    }
    world.run(1000);
    assert!(world.is_whole(&three));
}

/// What a majority has on its disks has to be known to one of those who vote afterwards.
#[test]
fn votes_are_never_taken_from_a_majority_at_once() {
    let of = |votes: [u8; 3], version| named(Electorate::new((0..3).zip(votes)), version);
    for (votes, can_begin) in [([1, 0, 0], false), ([1, 1, 0], true)] {
        let mut world = World::of(&ones(0..3));
        for slot in 0..3 {
            world.start(slot, &of(votes, 1)).expect("a change");
            world.run(300);
        }
        let underway = world.cluster.machines[&0].underway();
        assert_eq!(underway.map(|underway| underway.can_begin), Some(can_begin));
        world.run(DONE_MS);
        assert_eq!(world.stage(0), (!can_begin).then_some(Stage::Ready));
        assert_eq!(world.quorate_nodes(), 0b111);
    }
}

/// Once it has begun there is no way back, and no other change; whoever was away in the meantime finds its way.
#[test]
fn a_change_that_has_begun_goes_on_to_its_end() {
    let (three, five) = (ones(0..3), ones(0..5));
    let mut world = World::of(&three);
    for slot in 0..5 {
        world.start(slot, &five).expect("a change");
        world.run(100);
    }
    world.run(1000);
    assert_eq!(world.stage(0), Some(Stage::Joint));
    assert_eq!(world.start(0, &three), Err(Unsafe::Lasting));
    assert_eq!(world.start(0, &ones(0..4)), Err(Unsafe::Lasting));
    // Two majorities have parted, so two of the three are enough to finish it.
    world.run(DONE_MS);
    assert_eq!(world.quorate_nodes(), 0b11110);
    assert_eq!(world.stage(1), None);
    world.start(0, &five).expect("where it was");
    world.run(1000);
    assert!(world.is_whole(&five), "{:?}", world.cluster.views());
}

/// A node that was off while two changes were made, with its old record: it is told that all of it is over.
#[test]
fn who_missed_two_changes_gets_in() {
    let (three, other, five) = (ones(0..3), ones([0, 1, 3]), ones(0..5));
    let mut world = World::of(&three);
    world.stop(2);
    for next in [&other, &five] {
        for (slot, _) in next.votes().iter().filter(|(slot, _)| *slot != 2) {
            world.start(*slot, next).expect("a change");
            world.run(1300);
        }
        world.run(DONE_MS);
    }
    assert_eq!(world.stage(0), Some(Stage::Ready), "for all of the next nodes have to run it");
    // With its old configuration it is alone.
    world.start(2, &three).expect("as it was");
    world.run(3000);
    assert_eq!(world.quorate_nodes() & 0b100, 0);
    world.start(2, &five).expect("a change");
    world.run(DONE_MS + 1000);
    assert!(world.is_whole(&five), "{:?}", world.cluster.views());
}

/// Numbers from a seed.
struct Dice(u64);

impl Dice {
    fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.0 >> 33) % end
    }
}

/// Whatever is started, stopped, cut, and lost before it is on disk. Each configuration that is tried has a version of its own.
fn history(seed: u64, mutation: Mutation) -> (World, bool) {
    let mut dice = Dice(seed);
    let sets: [&[(u8, u8)]; 6] = [
        &[(0, 1), (1, 1), (2, 1)],
        &[(0, 1), (1, 1), (2, 1), (3, 1), (4, 1)],
        &[(1, 1), (2, 1), (3, 1)],
        &[(0, 1), (1, 1), (2, 1), (3, 1)],
        &[(2, 1), (3, 1), (4, 1)],
        &[(0, 3), (1, 1), (2, 1), (3, 1)],
    ];
    let file = |dice: &mut Dice, version: u32| {
        let votes = sets[dice.below(6) as usize].iter().copied();
        named(Electorate::new(votes), version)
    };
    let mut world = World::of(&ones(0..3));
    world.mutation = mutation;
    let mut files = vec![ones(0..3)];
    for step in 0..24 {
        let slot = dice.below(5) as u8;
        if dice.below(6) == 0 {
            files.push(file(&mut dice, step + 2));
        }
        match dice.below(12) {
            0..9 => {
                // Mostly what is new, now and then something old.
                let back = if dice.below(8) == 0 { dice.below(files.len() as u64) as usize } else { 0 };
                let next = &files[files.len() - 1 - back];
                if next.votes().iter().any(|(there, _)| *there == slot) {
                    let _ = world.start(slot, next);
                }
            }
            9 => {
                world.cluster.cut_both(slot, dice.below(5) as u8);
                world.cluster.cut.retain(|(from, to)| from != to);
            }
            10 => world.cluster.cut.clear(),
            _ => world.stop(slot),
        }
        world.look();
        let longest_ms = [5, 200, 3000][dice.below(3) as usize];
        world.run(dice.below(longest_ms));
    }
    // In the end all run the last one, those that may, and are connected.
    world.cluster.cut.clear();
    let last = named(Electorate::new(sets[1].iter().copied()), 99);
    let mut is_free = true;
    for _ in 0..2 {
        for slot in 0..5 {
            is_free &= world.start(slot, &last).is_ok();
            world.run(100);
        }
    }
    world.run(2 * DONE_MS);
    let is_whole = is_free && world.is_whole(&last);
    (world, is_whole)
}

#[test]
fn no_two_quorums_whatever_is_started_and_cut() {
    let (mut changed, mut ends) = (0, 0);
    for seed in 0..150 {
        let (world, is_whole) = history(seed, Mutation::None);
        changed += u32::from(world.quorate.len() > 2);
        ends += u32::from(is_whole);
    }
    assert!(changed > 30 && ends > 30, "{changed} {ends}");
}
