//! Who was in front when a view was installed, and so keeps the gate of services.

use super::*;

impl Cluster {
    /// What each node was told with the last view that it installed.
    fn keep(&self) -> Vec<bool> {
        self.machines.keys().map(|slot| self.keeps >> slot & 1 != 0).collect()
    }

    /// The next life of a node, on a machine whose kernel goes on; `front` is what its table says.
    fn restart(&mut self, own: u8, count: u8, front: u64) {
        let (ceiling, life) = (self.machines[&own].ceiling, self.machines[&own].config.incarnation >> 32);
        self.machines.remove(&own);
        self.boot(own, count, life + 1, ceiling, |config| config.front = front);
    }

    /// All that are cut off from one another are heard again.
    fn heal(&mut self) {
        self.cut.clear();
        self.look();
        self.run(50);
    }
}

fn five(mutation: Mutation) -> Cluster {
    let mut cluster = Cluster::new(0, 0);
    cluster.mutation = mutation;
    for own in 0..5 {
        cluster.boot(own, 5, 1, 0, |_| {});
    }
    cluster.up();
    cluster.run(10);
    assert_eq!(cluster.views(), [0b11111; 5]);
    cluster
}

fn part(cluster: &mut Cluster, one: u64, other: u64) {
    for (a, b) in bits(one).flat_map(|a| bits(other).map(move |b| (a, b))) {
        cluster.cut_both(a, b);
    }
    cluster.look();
    cluster.run(50);
}

#[test]
fn a_death_and_a_return_leave_all_others_in_front() {
    let mut cluster = five(Mutation::None);
    let front = cluster.machines[&3].front;
    cluster.machines.remove(&3);
    cluster.look();
    assert_eq!((cluster.views(), cluster.keep()), (vec![0b10111; 4], vec![true; 4]));
    cluster.run(50);
    cluster.boot(3, 5, 2, 9000, |config| config.front = front);
    cluster.up();
    cluster.run(50);
    assert_eq!(cluster.views(), [0b11111; 5]);
    assert_eq!(cluster.keep(), [true, true, true, false, true]);
    // Of a table that was lost with its machine nothing is known.
    let ceiling = cluster.machines[&4].ceiling;
    cluster.machines.remove(&4);
    cluster.look();
    cluster.run(50);
    cluster.boot(4, 5, 2, ceiling, |config| config.front = 0);
    cluster.up();
    cluster.run(50);
    assert_eq!((cluster.views(), cluster.keep()), (vec![0b11111; 5], vec![true, true, true, true, false]));
}

/// Who keeps its gate when three and two come together again; the two have gone through many views of their own.
fn after_a_partition(mutation: Mutation) -> Vec<bool> {
    let mut cluster = five(mutation);
    part(&mut cluster, 0b00011, 0b11100);
    assert_eq!(cluster.views(), [0b00011, 0b00011, 0b11100, 0b11100, 0b11100]);
    assert_eq!(cluster.keep(), [true; 5], "nobody knows better yet");
    for _ in 0..5 {
        let view = cluster.machines[&0].installed().view;
        cluster.give(0, Input::RingLost { view });
        cluster.run(1000);
    }
    let epochs = [0, 2].map(|slot| cluster.machines[&slot].installed().view.epoch);
    assert!(epochs[0] > epochs[1], "{epochs:?}");
    cluster.heal();
    assert_eq!(cluster.views(), [0b11111; 5]);
    cluster.keep()
}

#[test]
fn the_side_without_a_quorum_was_not_in_front_whatever_its_epochs() {
    assert_eq!(after_a_partition(Mutation::None), [false, false, true, true, true]);
    assert_eq!(after_a_partition(Mutation::AlwaysInFront), [true; 5]);
}

#[test]
fn where_nobody_had_a_quorum_nobody_was_behind() {
    let mut cluster = Cluster::new(2, 0);
    cluster.up();
    cluster.run(10);
    part(&mut cluster, 0b01, 0b10);
    assert_eq!(cluster.views(), [0b01, 0b10]);
    cluster.heal();
    assert_eq!((cluster.views(), cluster.keep()), (vec![0b11; 2], vec![true; 2]));
}

/// Node 0 is cut off while 1 and 2 go on; then only 2 comes back to it, with another daemon. What the one before had
/// installed is in the kernel's table, and counts. Without that table nothing rules such a view out.
#[test]
fn a_restart_does_not_hide_what_was_installed() {
    let mut cluster = Cluster::new(3, 0);
    cluster.up();
    cluster.run(10);
    part(&mut cluster, 0b001, 0b110);
    let front = cluster.machines[&2].front;
    for (front, keeps) in [(front, false), (0, false), (cluster.machines[&0].front, true)] {
        let mut cluster = cluster.clone();
        cluster.restart(2, 3, front);
        cluster.machines.remove(&1);
        cluster.heal();
        assert_eq!((cluster.views(), cluster.keep()[0]), (vec![0b101; 2], keeps));
    }
}

/// A daemon that goes on where another one stopped is where that one was.
#[test]
fn a_hand_over_stays_in_front() {
    let mut cluster = Cluster::new(3, 0);
    cluster.up();
    cluster.run(10);
    let before = &cluster.machines[&0];
    let (installed, ceiling, front) = (*before.installed(), before.ceiling, before.front);
    let adopted = Adopted { installed, announced: installed.view, heard: 0b111, standing: None };
    cluster.boot(0, 3, 1, ceiling, |config| (config.adopted, config.front) = (Some(adopted), front));
    cluster.look();
    cluster.run(50);
    cluster.machines.remove(&2);
    cluster.look();
    assert_eq!((cluster.views(), cluster.keep()), (vec![0b011; 2], vec![true; 2]));
}
