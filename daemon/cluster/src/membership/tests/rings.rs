//! A ring that does not turn while all are heard: the same members agree anew, and nothing else changes.

use super::*;

fn lose(cluster: &mut Cluster) {
    for slot in cluster.machines.keys().copied().collect::<Vec<_>>() {
        let view = cluster.machines[&slot].installed().view;
        cluster.give(slot, Input::RingLost { view });
    }
    cluster.deliver();
}

#[test]
fn the_same_members_agree_anew_and_the_holder_stays() {
    let mut cluster = Cluster::new(3, 1);
    cluster.up();
    cluster.run(3000);
    let before = *cluster.machines[&0].installed();
    lose(&mut cluster);
    for machine in cluster.machines.values() {
        let after = machine.installed();
        assert_eq!((after.view.members, after.owners), (before.view.members, before.owners));
        assert!(after.view > before.view, "another ring has another id");
    }
    let announced = cluster.announced.len();
    cluster.run(5000);
    assert_eq!(cluster.announced.len(), announced, "and then there is peace");
}

#[test]
fn a_view_that_somebody_wants_to_end_ends_once() {
    let mut cluster = Cluster::new(3, 1);
    cluster.up();
    cluster.run(3000);
    let before = *cluster.machines[&0].installed();
    for _ in 0..2 {
        for slot in [1, 0, 2] {
            cluster.give(slot, Input::Renew { view: before.view });
        }
        cluster.run(1000);
        for machine in cluster.machines.values() {
            let after = machine.installed();
            assert_eq!((after.view.members, after.owners), (before.view.members, before.owners));
            assert_eq!(after.view.epoch, before.view.epoch + 1);
        }
    }
}

#[test]
fn what_was_lost_before_is_no_news() {
    let mut cluster = Cluster::new(3, 1);
    cluster.up();
    let old = cluster.machines[&0].installed().view;
    cluster.run(100);
    lose(&mut cluster);
    let announced = cluster.announced.len();
    cluster.give(0, Input::RingLost { view: old });
    cluster.give(0, Input::RingLost { view: View::NONE });
    cluster.run(20_000);
    assert_eq!(cluster.announced.len(), announced);
}

#[test]
fn a_ring_that_never_turns_disturbs_less_and_less() {
    let mut cluster = Cluster::new(3, 1);
    cluster.up();
    for _ in 0..600 {
        lose(&mut cluster);
        cluster.run(100);
    }
    let views = cluster.installed.iter().filter(|(slot, _)| *slot == 0).count();
    assert!((8..16).contains(&views), "{views} views in a minute");
    assert_eq!(cluster.views(), [0b111; 3]);
}

/// A member that has gone mad names the last epoch but one. What follows it is used once; found by `cargo xtask fuzz membership`.
#[test]
fn no_id_is_used_twice_where_no_epoch_is_left() {
    let mut cluster = Cluster::new(3, 0);
    cluster.up();
    let installed = *cluster.machines[&1].installed();
    let view = View { epoch: u64::MAX - 1, ..installed.view };
    let mad = message::Message {
        lives: 0,
        asks: false,
        shown: message::Shown::NOTHING,
        announced: Some(Announcement { view, ..installed }),
        front: 0,
        rows: Vec::new(),
    };
    let incarnation = cluster.machines[&1].config.incarnation;
    cluster.give(0, Input::Message { from: 1, incarnation, bytes: mad.to_bytes(0) });
    cluster.run(1000);
    cluster.machines.remove(&2);
    cluster.look();
    cluster.run(1000);
    let mine: Vec<View> =
        cluster.announced.iter().filter(|(by, _)| *by == 0).map(|(_, view)| *view).collect();
    assert_eq!(mine.last().map(|view| view.epoch), Some(u64::MAX));
    assert!(mine.is_sorted_by(|one, next| one.epoch < next.epoch), "{mine:?}");
}

#[test]
fn a_blocked_ring_port_is_waited_for_as_long_as_a_blip() {
    let mut cluster = Cluster::new(3, 0);
    let machines = std::mem::take(&mut cluster.machines).into_iter();
    cluster.machines = machines.map(|(slot, it)| (slot, it.with_blip_timeout(10_000 * MS))).collect();
    cluster.up();
    cluster.ring_blocked = 0b100;
    lose(&mut cluster);
    cluster.run(9900);
    assert_eq!(cluster.views(), [0b111; 3]);
    cluster.run(500);
    assert_eq!(cluster.views()[..2], [0b011; 2]);
}
