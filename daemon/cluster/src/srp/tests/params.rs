//! The parameters by their usual names: that each of them does what it is for.

use super::*;
use crate::srp::wire::PACKET_HEAD;

/// What members have sent, in the order in which it left.
fn sent(world: &World) -> Vec<(u8, Message)> {
    let read = |(slot, bytes): &(u8, Bytes)| Some((*slot, Message::from_bytes(bytes.clone())?.1));
    world.log.iter().filter_map(read).collect()
}

/// The most packets between two tokens of node 0, and the most of one visit.
fn busiest(params: Params, senders: u8) -> (u32, u32) {
    let mut world = World::with(3, 1, 0, |_| params);
    world.form(0b111);
    world.run(50);
    world.log.clear();
    for _ in 0..100 {
        for slot in 0..senders {
            assert!(world.submit(slot, &[slot; 1000], false));
        }
    }
    world.run(500);
    assert_eq!(world.messages(2).len(), 100 * usize::from(senders));
    let (mut rotation, mut visit, mut most) = (0, 0, (0, 0));
    for (slot, message) in sent(&world) {
        match message {
            Message::Packet { .. } => (rotation, visit) = (rotation + 1, visit + 1),
            Message::Token { .. } => {
                most = (rotation.max(most.0), visit.max(most.1));
                rotation = if slot == 0 { 0 } else { rotation };
                visit = 0;
            }
            _ => {}
        }
    }
    most
}

#[test]
fn window_size_bounds_a_rotation_and_max_messages_a_visit() {
    let with = |window_size, max_messages| Params { window_size, max_messages, ..PARAMS };
    assert_eq!(busiest(with(1, 1), 1), (1, 1));
    // One of each member whatever the window is: it may be what the others wait for.
    assert_eq!(busiest(with(1, 1), 3), (3, 1));
    assert_eq!(busiest(with(30, 7), 1), (7, 7));
    let (rotation, visit) = busiest(with(12, 12), 3);
    assert!((12..=14).contains(&rotation) && visit <= 12, "{rotation} in a rotation, {visit} in a visit");
}

#[test]
fn netmtu_narrows_packets() {
    for payload in [400, 1300, 8000] {
        let mut world = World::with(3, 1, 0, |_| Params { payload, ..PARAMS });
        world.form(0b111);
        assert!(world.submit(1, &[7; 50_000], false));
        world.run(200);
        assert_eq!(world.messages(2).len(), 1);
        let longest = world.log.iter().map(|(_, bytes)| bytes.len()).max();
        assert_eq!(longest, Some(payload + PACKET_HEAD), "filled, and no longer");
    }
}

/// What the links carry is not forgotten with the ring in which it was found.
#[test]
fn what_the_links_carry_outlives_a_view() {
    let mut world = World::with(3, 1, 0, |_| PARAMS);
    world.form(0b111);
    (0..3).for_each(|slot| world.give(slot, Input::Payload { bytes: 8000 }));
    world.form(0b111);
    assert!(world.submit(1, &[7; 50_000], false));
    world.run(200);
    let longest = world.log.iter().map(|(_, bytes)| bytes.len()).max();
    assert_eq!(longest, Some(8000 + PACKET_HEAD));
}

/// The rotations that pass in silence until the token rests.
#[test]
fn seqno_unchanged_const_lets_the_token_rest() {
    let rotations = |seqno_unchanged_const| {
        let mut world = World::with(3, 1, 0, |_| Params { seqno_unchanged_const, ..PARAMS });
        world.form(0b111);
        while world.rings[&0].held.is_none() {
            world.run_until(world.now_ns + 10_000);
        }
        let of_two = sent(&world).into_iter().filter(|(slot, _)| *slot == 2);
        of_two.filter(|(_, message)| matches!(message, Message::Token { .. })).count()
    };
    assert_eq!(rotations(30) - rotations(8), 22);
}

/// For how long, it is `hold` that says.
#[test]
fn hold_is_how_long_it_rests() {
    for hold_ms in [10, 40] {
        let mut world = World::with(3, 1, 0, |_| Params { hold_ns: hold_ms * MS, ..PARAMS });
        world.form(0b111);
        world.run(100);
        world.log.clear();
        world.run(2000);
        let rotations = sent(&world).iter().filter(|(slot, _)| *slot == 0).count() as u64;
        let usual = 2000 / hold_ms;
        assert!((usual * 9 / 10..=usual).contains(&rotations), "{rotations} rotations of {usual}");
    }
}

/// The visits of the token at a node that misses a packet, until it asks for it.
#[test]
fn miss_count_const_is_how_long_a_packet_may_be_on_its_way() {
    let visits = |miss_count_const| {
        let mut world = World::with(3, 1, 0, |_| Params { miss_count_const, ..PARAMS });
        world.form(0b111);
        world.run(50);
        world.log.clear();
        world.deaf = 0b100;
        assert!(world.submit(0, b"lost on the way", false));
        world.run(20);
        let of_two = sent(&world).into_iter().filter(|(slot, _)| *slot == 2);
        let before = of_two.take_while(|(_, message)| match message {
            Message::Token { token, .. } => token.requests.is_empty(),
            _ => true,
        });
        before.count()
    };
    assert_eq!((visits(2) - visits(1), visits(7) - visits(1)), (1, 6));
}

/// The rotations in which somebody lacks a packet, until the ring is given up.
#[test]
fn fail_recv_const_is_when_a_ring_is_lost() {
    let rotations = |fail_recv_const| {
        let mut world = World::with(3, 1, 0, |_| Params { fail_recv_const, ..PARAMS });
        world.form(0b111);
        world.run(50);
        world.log.clear();
        world.deaf = 0b100;
        assert!(world.submit(0, b"never there", false));
        while world.lost == 0 {
            world.run_until(world.now_ns + 10_000);
        }
        let of_one = sent(&world).into_iter().filter(|(slot, _)| *slot == 1);
        of_one.filter(|(_, message)| matches!(message, Message::Token { .. })).count()
    };
    assert_eq!(rotations(200) - rotations(20), 180);
}

/// `token_retransmit`: so soon a token that was lost is there again.
#[test]
fn token_retransmit_is_how_long_a_lost_token_takes() {
    for retransmit_ms in [3, 30] {
        let mut world =
            World::with(3, 1, 0, |_| Params { token_retransmit_ns: retransmit_ms * MS, ..PARAMS });
        world.form(0b111);
        world.run(500);
        assert!(world.submit(0, b"awake", false));
        world.wire.clear();
        let begin_ns = world.now_ns;
        while world.messages(2).is_empty() {
            world.run_until(world.now_ns + 10_000);
        }
        let took_ms = (world.now_ns - begin_ns) / MS;
        assert!((retransmit_ms..retransmit_ms + 2).contains(&took_ms), "{took_ms} of {retransmit_ms} ms");
    }
}

/// Members of several builds speak what all of them know, and the new ones speak more once they are among themselves.
#[test]
fn who_knows_more_speaks_what_all_know() {
    let mut world = World::with(3, 1, 0, |slot| Params { protocol: 3 - u8::from(slot == 1), ..PARAMS });
    for (members, spoken) in [(0b111, 2), (0b101, 3), (0b011, 2)] {
        world.form(members);
        world.run(100);
        let said = world.rings.iter().filter(|(slot, _)| members >> **slot & 1 != 0);
        assert!(said.map(|(_, ring)| ring.params().protocol).all(|it| it == spoken), "{members:b}");
    }
}

/// Members whose files differ: the lowest one would let the token rest for longer than the others wait for it.
#[test]
fn different_times_do_not_lose_the_ring() {
    let (slow, fast) = (Params::usual(5 * MS, 1000 * MS, 1300), Params::usual(5 * MS, 100 * MS, 1300));
    for hasty in 0..3 {
        let mut world = World::with(3, 1, 0, |slot| if slot == hasty { fast } else { slow });
        world.form(0b111);
        world.run(5000);
        assert_eq!(world.lost, 0, "{hasty} has other times");
        for ring in world.rings.values() {
            assert_eq!((ring.params().token_ns, ring.params().hold_ns), (1000 * MS, 20 * MS));
        }
        // And without that one they are as they were.
        world.rings.remove(&hasty);
        world.form(0b111 & !(1 << hasty));
        world.run(100);
        assert!(world.rings.values().all(|ring| ring.params() == &slow));
    }
}
