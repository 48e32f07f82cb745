//! Nodes that hear a sole survivor, and cannot share a view with it.

use super::*;

/// Gives a node a store that decides alone.
fn make_sole(cluster: &mut Cluster, slot: u8, count: u8, recovered_s: u64) {
    let electorate = Electorate::new((0..count).map(|slot| (slot, 1))).digest();
    cluster.give(slot, Input::Store(StoreRole { electorate, is_current: true, is_sole: true, recovered_s }));
}

/// The nodes whose view gives them a lease.
fn leased(cluster: &Cluster) -> Vec<u8> {
    let has_lease = |machine: &Membership| {
        let view = machine.installed().view;
        machine.ballot(&view).has_quorum(view.members)
    };
    cluster.machines.iter().filter(|(_, machine)| has_lease(machine)).map(|(slot, _)| *slot).collect()
}

/// Node 0 has another version of the node configuration than the others.
fn differing(count: u8, mutation: Mutation) -> Cluster {
    let mut cluster = Cluster::new(0, 0);
    cluster.mutation = mutation;
    for own in 0..count {
        cluster.boot(own, count, 1, 0, |config| config.config_version = 1 + u64::from(own == 0));
    }
    cluster
}

#[test]
fn a_majority_stands_back_for_a_survivor_that_it_hears() {
    for (mutation, expected) in [(Mutation::None, &[0][..]), (Mutation::SurvivorUnheeded, &[0, 1, 2])] {
        let mut cluster = differing(3, mutation);
        make_sole(&mut cluster, 0, 3, 1_800_000_000);
        cluster.up();
        cluster.run(1000);
        assert_eq!(cluster.views(), [0b001, 0b110, 0b110]);
        assert_eq!(leased(&cluster), expected);
    }
}

#[test]
fn of_two_survivors_the_later_recovery_goes_on() {
    for (recovered_s, expected) in [([0, 1_800_000_000], 1), ([1_800_000_100, 1_800_000_000], 0), ([0, 0], 0)]
    {
        let mut cluster = differing(2, Mutation::None);
        (0..).zip(recovered_s).for_each(|(slot, recovered_s)| make_sole(&mut cluster, slot, 2, recovered_s));
        cluster.up();
        cluster.run(1000);
        assert_eq!(leased(&cluster), [expected]);
    }
}
