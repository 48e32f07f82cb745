//! What a packet costs: three rings that pass sealed frames to one another, without a network between them.

use std::collections::VecDeque;

use bytes::{Bytes, BytesMut};
use ringbeat_cluster::membership::choice::bits;
use ringbeat_cluster::slab::Slab;
use ringbeat_cluster::srp::{Input, Output, Params, Ring};
use ringbeat_common::view::View;
use ringbeat_config::Cipher;

use super::seal::{Opener, Sealer, Secret};

const MEMBERS: u8 = 3;
const PAYLOAD: usize = 1400;

struct Member {
    ring: Ring,
    sealer: Sealer,
    opener: Opener,
    inbox: Slab,
    delivered: usize,
}

struct Room {
    members: Vec<Member>,
    wire: VecDeque<(u8, BytesMut)>,
    frame: Vec<u8>,
    now_ns: u64,
    packets: usize,
}

impl Room {
    fn new() -> Self {
        let secret = Secret { cluster_id: 1, key: [7; 32], cipher: Cipher::Aes256Gcm };
        let member = |slot| {
            let mut opener = Opener::new(vec![secret.clone()]);
            (0..MEMBERS).for_each(|slot| opener.accept(slot, 5));
            Member {
                ring: Ring::new(slot, Params::usual(5_000_000, 500_000_000, PAYLOAD)),
                sealer: Sealer::new(secret.clone(), slot, 5, 1),
                opener,
                inbox: Slab::default(),
                delivered: 0,
            }
        };
        let members = (0..MEMBERS).map(member).collect();
        let mut room = Self { members, wire: VecDeque::new(), frame: Vec::new(), now_ns: 1, packets: 0 };
        let view = View::new(1, 0, (1 << MEMBERS) - 1, 5000, 1);
        (0..MEMBERS).for_each(|slot| room.give(slot, Input::Form { view }));
        room.run(200);
        room
    }

    fn give(&mut self, slot: u8, input: Input) {
        self.members[usize::from(slot)].ring.handle(input, self.now_ns);
        self.drain(slot);
    }

    fn drain(&mut self, slot: u8) {
        while let Some(output) = self.members[usize::from(slot)].ring.poll_output() {
            let member = &mut self.members[usize::from(slot)];
            match output {
                Output::Send { to, bytes } => {
                    self.packets += usize::from(bytes.len() > PAYLOAD / 2);
                    self.frame.clear();
                    member.sealer.seal(0, &[&bytes], &mut self.frame);
                    for to in bits(to) {
                        let inbox = &mut self.members[usize::from(to)].inbox;
                        inbox.room(self.frame.len()).extend_from_slice(&self.frame);
                        self.wire.push_back((to, inbox.cut_mut()));
                    }
                }
                Output::Deliver { .. } => member.delivered += 1,
                _ => {}
            }
        }
    }

    /// So many frames arrive.
    fn run(&mut self, frames: usize) {
        for _ in 0..frames {
            let Some((to, frame)) = self.wire.pop_front() else { return };
            self.now_ns += 10_000;
            let (from, bytes) = self.members[usize::from(to)].opener.open(0, frame).expect("a frame");
            self.give(to, Input::Frame { from, bytes });
        }
    }

    /// Sends messages until so many packets have left.
    fn talk(&mut self, packets: usize, message: &Bytes) {
        let end = self.packets + packets;
        while self.packets < end {
            for slot in 0..MEMBERS {
                let member = &mut self.members[usize::from(slot)];
                while member.ring.backlog() < 64
                    && member.ring.submit(message.clone(), false, self.now_ns).is_ok()
                {}
                self.drain(slot);
            }
            self.run(100);
        }
    }
}

#[test]
fn packets_cost_no_allocation_each() {
    for length in [64, 1024, 16_384] {
        let message = Bytes::from(vec![3; length]);
        let mut room = Room::new();
        room.talk(5_000, &message);
        let before: usize = room.members.iter().map(|member| member.delivered).sum();
        let counted = allocation_counter::measure(|| room.talk(10_000, &message));
        let after: usize = room.members.iter().map(|member| member.delivered).sum();
        assert!(after - before > 10_000 * PAYLOAD / length, "{} messages came", after - before);
        assert!(counted.count_total < 100, "{length} bytes: {} allocations", counted.count_total);
    }
}
