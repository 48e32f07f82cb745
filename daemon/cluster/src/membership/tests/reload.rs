//! Reloads: nodes, lease length and addresses change in a running machine.

use super::electorates::{World, named, ones};
use super::*;
use crate::membership::electorate::Electorate;
use crate::membership::joint::Stage;

const DONE_MS: u64 = CONFIRM_WAIT_NS / MS + 1000;
const PLAIN: ResourceConfig = ResourceConfig { failback: false };

impl World {
    fn reload(&mut self, slot: u8, electorate: &Electorate) -> Result<(), ReloadError> {
        self.reload_with(slot, electorate, None, |_| {})
    }

    fn reload_with(
        &mut self,
        slot: u8,
        electorate: &Electorate,
        terms: Option<ViewTerms>,
        change: impl Fn(&mut Config),
    ) -> Result<(), ReloadError> {
        let machine = &self.cluster.machines[&slot];
        machine.check_reload(electorate.config().into(), false)?;
        let mut config = machine.config.clone();
        self.record(slot, electorate).expect("a change")(&mut config);
        change(&mut config);
        let machine = self.cluster.machines.get_mut(&slot).expect("there");
        machine.reconfigure(config, terms, self.cluster.now_ns);
        self.cluster.drain(slot);
        self.look();
        Ok(())
    }

    /// A reload that puts a new address before the only one, and lengthens the lease.
    fn reload_terms(&mut self, slot: u8, next: &Electorate) {
        let terms = ViewTerms { lease_us: 5000, resources: vec![PLAIN], positions: vec![Some(1)] };
        let change = |config: &mut Config| (config.lease_us, config.resources) = (9000, vec![PLAIN; 2]);
        self.reload_with(slot, next, Some(terms), change).expect("a change");
    }
}

#[test]
fn three_become_five_and_three_again_and_nothing_moves() {
    let (five, three) = (ones(0..5), named(ones(0..3), 2));
    let mut world = World::of(&ones(0..3));
    let before = world.cluster.installed.len();
    [3, 4].into_iter().for_each(|slot| world.start(slot, &five).expect("new"));
    for slot in [2, 0, 1] {
        assert_eq!(world.cluster.installed.len(), before, "no view changes until all are ready");
        world.reload(slot, &five).expect("a change");
        world.run(300);
    }
    world.run(DONE_MS);
    assert!(world.is_whole(&five), "{:?}", world.cluster.views());
    [3, 4].into_iter().for_each(|slot| world.stop(slot));
    (0..3).for_each(|slot| world.reload(slot, &three).expect("a change"));
    world.run(DONE_MS);
    assert!(world.is_whole(&three), "{:?}", world.cluster.views());
    for (slot, installed) in &world.cluster.installed[before..] {
        assert_eq!((installed.view.members & 0b111, installed.owners[0]), (0b111, 0), "on {slot}");
    }
}

#[test]
fn a_change_can_be_taken_back_until_it_has_begun() {
    let (first, second) = (ones(0..3), named(ones(0..3), 2));
    let mut world = World::of(&first);
    (0..2).for_each(|slot| world.reload(slot, &second).expect("a change"));
    world.reload(0, &first).expect("taken back");
    world.reload(2, &second).expect("a change");
    world.run(DONE_MS);
    assert_eq!(world.cluster.machines[&0].underway(), None);
    assert_eq!(
        world.cluster.machines[&1].underway().map(|it| (it.stage, it.awaited)),
        Some((Stage::Ready, 1))
    );
    world.reload(0, &second).expect("a change");
    world.run(100);
    assert_eq!(world.reload(1, &first), Err(ReloadError::InProgress));
    world.reload(1, &second).expect("the same one again");
    world.run(DONE_MS);
    assert!(world.is_whole(&second));
}

#[test]
fn a_node_that_has_never_joined_needs_a_restart() {
    let mut world = World::of(&ones(0..3));
    world.start(3, &ones(0..4)).expect("new");
    assert_eq!(world.reload(3, &ones(0..5)), Err(ReloadError::Unconfirmed));
}

#[test]
fn lease_and_list_switch_at_the_end_and_the_holder_stays() {
    let next = named(ones(0..3), 2);
    let mut world = World::of(&ones(0..3));
    // The holder is not the one that a lost `holds` would choose.
    for (slot, resources) in [(0, 0), (1, 0), (0, 1), (1, 1)] {
        world.cluster.give(slot, Input::Able { resources });
        world.run(50);
    }
    assert_eq!(world.cluster.owner(0), 2);
    let before = world.cluster.installed.len();
    for slot in 0..3 {
        world.reload_terms(slot, &next);
        world.run(100);
    }
    world.run(DONE_MS);
    assert!(world.is_whole(&next), "{:?}", world.cluster.views());
    for (_, Announcement { view, owners }) in &world.cluster.installed[before..] {
        let expected = if view.config() == next.config() { (9000, [NOBODY, 2]) } else { (5000, [2, NOBODY]) };
        assert_eq!((view.members, (view.lease_us(), [owners[0], owners[1]])), (0b111, expected));
    }
    world.cluster.give(1, Input::Able { resources: 0b11 });
    world.run(50);
    assert_eq!([0, 1].map(|at| world.cluster.machines[&0].owner_of(at)), [Some(1), Some(2)]);
}

/// The judge checks each millisecond that no two views have a quorum.
#[test]
fn a_partition_at_any_moment_leaves_one_quorum_and_the_change_ends() {
    let (five, start) = (ones(0..5), World::of(&ones(0..3)));
    for (alone, after_ms) in (0..3).flat_map(|alone| [0, 1, 2, 40, 2500, 2502].map(|ms| (alone, ms))) {
        let mut world = start.clone();
        (0..3).for_each(|slot| world.reload_terms(slot, &five));
        for slot in [3, 4] {
            world
                .start_with(slot, &five, |it| (it.lease_us, it.resources) = (9000, vec![PLAIN; 2]))
                .expect("new");
        }
        world.run(after_ms);
        // One old node with the new ones is a majority of five, and the other two are one of three.
        for (one, other) in
            (0..3).filter(|slot| *slot != alone).flat_map(|it| [(it, alone), (it, 3), (it, 4)])
        {
            world.cluster.cut_both(one, other);
        }
        world.look();
        world.run(DONE_MS);
        world.cluster.cut.clear();
        world.look();
        world.run(2 * DONE_MS);
        assert!(world.is_whole(&five), "{alone} after {after_ms} ms: {:?}", world.cluster.views());
    }
}

/// Without the judge: a start with the same voters needs no joint stage.
#[test]
fn a_ready_node_does_not_leave_a_member_for_one_that_started_with_the_new_file() {
    let next = named(ones(0..3), 2);
    let mut world = World::of(&ones(0..3));
    world.reload(0, &next).expect("a change");
    world.stop(1);
    world.run(100);
    world.start_with(1, &next, |it| (it.outgoing, it.standing.confirmed) = (None, true)).expect("a start");
    world.run(2000);
    assert_eq!(world.cluster.views(), [0b101, 0b010, 0b101]);
    let mut config = world.cluster.machines[&2].config.clone();
    world.record(2, &next).expect("a change")(&mut config);
    world.cluster.machines.get_mut(&2).expect("there").reconfigure(config, None, world.cluster.now_ns);
    world.cluster.drain(2);
    world.cluster.run(2000);
    assert!(world.is_whole(&next), "{:?}", world.cluster.views());
}

#[test]
fn one_becomes_two_without_losing_quorum() {
    let (mut world, two) = (World::of(&ones(0..1)), ones(0..2));
    world.reload(0, &two).expect("a change");
    world.start(1, &two).expect("new");
    for _ in 0..DONE_MS {
        world.run(1);
        assert!(world.cluster.machines[&0].is_quorate() && world.cluster.owner(0) == 0);
    }
    assert!(world.is_whole(&two), "{:?}", world.cluster.views());
}

/// With `two_node` both halves have quorum, and with availability first both presume to be the survivor.
#[test]
fn only_a_proven_survivor_removes_its_peer() {
    for mutation in [Mutation::None, Mutation::HalfShrinks] {
        let mut world = World::of(&ones(0..2));
        world.mutation = mutation;
        for slot in 0..2 {
            world.stop(slot);
            let rule = Rule { two_node: true, wait_for_all: Some(false), ..Rule::default() };
            let change =
                |config: &mut Config| config.outgoing.iter_mut().for_each(|it| it.rule = rule.clone());
            world.cluster.cut_both(0, 1);
            world.start_with(slot, &ones([slot]), change).expect("a change");
        }
        world.run(DONE_MS);
        assert_eq!(world.split.is_some(), mutation != Mutation::None);
        if mutation == Mutation::None {
            world.cluster.give(0, Input::AvailabilityFirst(true));
            world.run(DONE_MS);
            assert_eq!(world.cluster.machines[&0].underway().map(|it| it.stage), Some(Stage::Ready));
            world.cluster.give(0, Input::Recover { members: 1 });
            world.run(DONE_MS);
            assert!(world.is_whole(&ones([0])));
        }
    }
}
