//! Discovery never gives two clusters quorum, and it completes once the network works.

mod world;

use std::collections::BTreeSet;

use ringbeat_cluster::discovery::{Announcement, Discovery, DiscoveryError, NodeList};
use ringbeat_cluster::mutation::Mutation;

use self::world::{World, record};

/// One history. Returns whether a cluster had quorum, or the second at which a second cluster got it.
///
/// It stays within the assumption: a first list has more than half of all machines, where a wiped one counts twice.
fn history(seed: u64, mutation: Mutation) -> Result<bool, u64> {
    let (count, mut wipes) = [(2, 1), (3, 0), (3, 2), (4, 1), (5, 0), (7, 0)][seed as usize % 6];
    let least = (count + wipes) / 2 + 1;
    let is_automatic = (seed / 6).is_multiple_of(2);
    let mut world = World::new(seed, count, is_automatic.then_some(least as u32), mutation);
    let mut ever = BTreeSet::new();
    for step in 0..600 {
        let at = world.random.index(count);
        match world.random.within(0, 100) {
            0..8 if world.machines[at].daemon.is_none() => world.start(at),
            8 => world.machines[at].daemon = None,
            9 if wipes > 0 && world.random.permille(300) => {
                (world.machines[at].daemon, world.machines[at].disk, wipes) = (None, None, wipes - 1);
            }
            10..14 => world.machines[at].side = world.random.within(0, 2),
            14 => world.loss_permille = [0, 0, 200, 700][world.random.index(4)],
            15..30 if !world.recorded.is_empty() => {
                let bytes = world.recorded[world.random.index(world.recorded.len())].clone();
                world.deliver(at, &bytes);
            }
            _ => {}
        }
        // Administrators are quick, and work on several nodes at once.
        for at in (0..count).filter(|_| !is_automatic) {
            let list = world.machines[at].daemon.as_ref().and_then(|it| it.confirm(world.now_ns).ok());
            if let Some(list) = list.filter(|list| list.nodes.len() >= least && world.random.permille(300)) {
                world.keep(at, list);
                // The node may be cut off before it has announced the list.
                world.machines[at].side = world.random.within(0, 2);
            }
        }
        world.step();
        ever.extend(world.quorate());
        if ever.len() > 1 {
            return Err(step / 4);
        }
    }
    Ok(!ever.is_empty())
}

#[test]
fn never_two_quorate_clusters() {
    let seeds = crate::runner::seeds(300);
    let run = |seed| {
        history(seed, Mutation::None).unwrap_or_else(|at| panic!("seed {seed}: two clusters at {at} s"))
    };
    let quorate = seeds.clone().filter(|seed| run(*seed)).count() as u64;
    assert!(2 * quorate >= seeds.end - seeds.start - 1, "only {quorate} histories reached quorum");
}

#[test]
fn the_simulation_catches_its_mutations() {
    for mutation in [Mutation::DiscoveryKeptEarly, Mutation::DiscoveryOriginIgnored] {
        assert!((0..3000).any(|seed| history(seed, mutation).is_err()), "{mutation:?} was not caught");
    }
}

/// Three of four machines have started a minute apart, and run one list.
fn started(expected_votes: Option<u32>) -> World {
    let mut world = World::new(0, 4, expected_votes, Mutation::None);
    world.loss_permille = 100;
    for at in [2, 0, 1] {
        assert!(world.quorate().is_empty());
        world.start(at);
        world.run(60);
    }
    let all = NodeList::first((0..3).map(record).collect());
    assert!((0..3).all(|at| world.daemon(at).running() == Some(&all)));
    world
}

#[test]
fn without_expected_votes_quorum_waits_for_the_administrator() {
    let mut world = started(None);
    assert!(world.quorate().is_empty());
    let list = world.daemon(1).confirm(world.now_ns).expect("settled");
    world.keep(1, list);
    world.run(5);
    assert_eq!(world.quorate().len(), 1);
}

#[test]
fn a_silent_node_does_not_restart_the_provisional_others() {
    let mut world = started(None);
    world.machines[2].daemon = None;
    world.run(60);
    assert_eq!(world.daemon(0).running().map(|list| list.nodes.len()), Some(3));
}

#[test]
fn nodes_are_added_removed_and_wiped() {
    let mut world = started(Some(3));
    assert_eq!(world.quorate().len(), 1);
    world.start(3);
    world.run(10);
    assert_eq!(world.daemon(0).waiting().collect::<Vec<_>>(), [&record(3)]);
    assert_eq!(
        (world.daemon(3).running(), world.daemon(3).confirm(world.now_ns)),
        (None, Err(DiscoveryError::Confirmed))
    );
    assert_eq!(world.daemon(0).remove("n3"), Err(DiscoveryError::StillRunning("n3".to_owned())));
    world.machines[2].daemon = None;
    world.run(10);
    world.keep(0, world.daemon(0).remove("n3").expect("stopped"));
    world.run(10);
    world.keep(1, world.daemon(1).add("N4").expect("waiting"));
    world.machines[0].disk = None;
    world.start(0);
    world.start(2);
    world.run(20);
    for at in [0, 1, 3] {
        let list = world.daemon(at).running().expect("a member");
        assert_eq!((list.version, list.nodes.iter().map(|it| it.id).collect()), (3, vec![1, 2, 4]));
    }
    assert_eq!(world.daemon(2).running(), None, "the removed node waits");
}

#[test]
fn recorded_packets_bring_neither_nodes_nor_lists() {
    let recorded = started(Some(3)).recorded;
    for (mutation, is_fooled) in [(Mutation::None, false), (Mutation::DiscoveryReplayed, true)] {
        let mut world = World::new(1, 1, Some(3), mutation);
        world.start(0);
        world.step();
        recorded.iter().for_each(|bytes| world.deliver(0, bytes));
        let daemon = world.daemon(0);
        assert_eq!(daemon.kept().is_some() || daemon.hears(&record(1)), is_fooled);
    }
}

#[test]
fn two_clusters_that_meet_report_each_other() {
    let mut world = World::new(0, 2, None, Mutation::None);
    (0..2).for_each(|at| world.keep(at, NodeList::first(vec![record(at)])));
    world.run(10);
    for at in 0..2 {
        assert_eq!(world.daemon(at).foreign().collect::<Vec<_>>(), [&record(1 - at)]);
        assert_eq!(
            (world.daemon(at).waiting().count(), world.daemon(at).kept().map(|it| it.nodes.len())),
            (0, Some(1))
        );
    }
}

#[test]
fn a_packet_with_any_bit_changed_or_another_key_is_dropped() {
    let mut packet = Discovery::new(record(0), 7, None, None, 0).tick(0).expect("due");
    packet.list = Some(NodeList::first((0..3).map(record).collect()));
    let bytes = packet.seal([1, 2]);
    assert_eq!(Announcement::open(&bytes, &[[3, 4], [1, 2]]), Some(packet));
    assert_eq!(Announcement::open(&bytes, &[[3, 4]]), None);
    for bit in 0..bytes.len() * 8 {
        let mut changed = bytes.clone();
        changed[bit / 8] ^= 1 << (bit % 8);
        assert_eq!(Announcement::open(&changed, &[[1, 2]]), None);
    }
}
