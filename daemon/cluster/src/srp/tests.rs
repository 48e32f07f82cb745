//! Rings that turn in a room without a network, or with a bad one.

mod attacks;
mod params;

use std::collections::{BTreeMap, BinaryHeap};

use super::*;
use crate::limits::{RING_REQUESTS_MAX, RING_STORE_MAX};

const MS: u64 = 1_000_000;
const PARAMS: Params = Params::usual(5 * MS, 100 * MS, 1300);

/// What a member has been told.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Told {
    Message(u8, Bytes),
    Transitional(u64),
    Regular(View),
}

/// Numbers from a seed (SplitMix64).
struct Dice(u64);

impl Dice {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        z ^ (z >> 31)
    }

    fn permille(&mut self, permille: u64) -> bool {
        self.next() % 1000 < permille
    }
}

/// When, a number, from, to, what.
type OnItsWay = (u64, u64, u8, u8, Vec<u8>);

struct World {
    rings: BTreeMap<u8, Ring>,
    told: BTreeMap<u8, Vec<Told>>,
    /// Frames on their way.
    wire: BinaryHeap<std::cmp::Reverse<OnItsWay>>,
    number: u64,
    now_ns: u64,
    dice: Dice,
    loss_permille: u64,
    epoch: u64,
    lost: u64,
    /// Slots that no packet reaches.
    deaf: u64,
    /// What was sent, by whom.
    log: Vec<(u8, Bytes)>,
}

impl World {
    fn new(count: u8, seed: u64, loss_permille: u64) -> Self {
        Self::with(count, seed, loss_permille, |_| PARAMS)
    }

    fn with(count: u8, seed: u64, loss_permille: u64, params: impl Fn(u8) -> Params) -> Self {
        Self {
            rings: (0..count).map(|slot| (slot, Ring::new(slot, params(slot)))).collect(),
            told: (0..count).map(|slot| (slot, Vec::new())).collect(),
            wire: BinaryHeap::new(),
            number: 0,
            now_ns: MS,
            dice: Dice(seed),
            loss_permille,
            epoch: 0,
            lost: 0,
            deaf: 0,
            log: Vec::new(),
        }
    }

    fn give(&mut self, slot: u8, input: Input) {
        let now_ns = self.now_ns;
        if let Some(ring) = self.rings.get_mut(&slot) {
            ring.handle(input, now_ns);
        }
        self.drain(slot);
    }

    fn submit(&mut self, slot: u8, bytes: &[u8], safe: bool) -> bool {
        let now_ns = self.now_ns;
        let Some(ring) = self.rings.get_mut(&slot) else { return false };
        let taken = ring.submit(Bytes::copy_from_slice(bytes), safe, now_ns).is_ok();
        self.drain(slot);
        taken
    }

    fn drain(&mut self, slot: u8) {
        while let Some(output) = self.rings.get_mut(&slot).and_then(Ring::poll_output) {
            let told = self.told.get_mut(&slot).expect("a member");
            match output {
                Output::Send { to, bytes } => {
                    self.log.push((slot, bytes.clone()));
                    // The first byte is the kind: 1 is a packet.
                    let to = if bytes[0] == 1 { to & !self.deaf } else { to };
                    for to in crate::membership::choice::bits(to) {
                        if self.dice.permille(self.loss_permille) {
                            continue;
                        }
                        self.number += 1;
                        let late_ns = 20_000 + self.dice.next() % 40_000;
                        let frame = (self.now_ns + late_ns, self.number, slot, to, bytes.to_vec());
                        self.wire.push(std::cmp::Reverse(frame));
                    }
                }
                Output::Deliver { from, bytes } => told.push(Told::Message(from, bytes)),
                Output::Transitional { members } => told.push(Told::Transitional(members)),
                Output::Regular { view } => told.push(Told::Regular(view)),
                Output::Flush => {}
                Output::Lost { .. } => self.lost += 1,
            }
        }
    }

    /// A view of these is announced, and then installed, everywhere.
    fn form(&mut self, members: u64) {
        self.epoch += 1;
        let view = View::new(self.epoch, members.trailing_zeros() as u8, members, 5000, 1);
        let slots: Vec<u8> = crate::membership::choice::bits(members).collect();
        for slot in &slots {
            self.give(*slot, Input::Freeze);
        }
        for slot in &slots {
            self.give(*slot, Input::Form { view });
        }
    }

    fn run(&mut self, ms: u64) {
        self.run_until(self.now_ns + ms * MS);
    }

    fn run_until(&mut self, end_ns: u64) {
        loop {
            let frame_ns = self.wire.peek().map(|frame| frame.0.0);
            let timer =
                self.rings.iter().filter_map(|(slot, ring)| Some((ring.next_timeout()?, *slot))).min();
            let next_ns = frame_ns.into_iter().chain(timer.map(|timer| timer.0)).min().unwrap_or(u64::MAX);
            if next_ns > end_ns {
                self.now_ns = end_ns;
                return;
            }
            self.now_ns = self.now_ns.max(next_ns);
            if frame_ns == Some(next_ns) {
                let Some(std::cmp::Reverse((_, _, from, to, bytes))) = self.wire.pop() else { return };
                self.give(to, Input::Frame { from, bytes: bytes.into() });
            } else if let Some((_, slot)) = timer {
                self.give(slot, Input::Timeout);
            }
        }
    }

    fn messages(&self, slot: u8) -> Vec<(u8, Bytes)> {
        let messages = self.told[&slot].iter().filter_map(|told| match told {
            Told::Message(from, bytes) => Some((*from, bytes.clone())),
            _ => None,
        });
        messages.collect()
    }
}

#[test]
fn one_alone_hears_itself_at_once() {
    let mut world = World::new(1, 1, 0);
    world.form(0b1);
    assert!(world.submit(0, b"hello", true));
    assert_eq!(world.messages(0), [(0, Bytes::from_static(b"hello"))]);
}

#[test]
fn all_hear_the_same_in_the_same_order() {
    for (count, loss) in [(2, 0), (3, 0), (3, 50), (5, 20), (8, 10)] {
        let mut world = World::new(count, u64::from(count) * 1000 + loss, loss);
        world.form((1 << count) - 1);
        let mut sent = 0u32;
        for round in 0..200u32 {
            for slot in 0..count {
                let bytes = vec![slot; 1 + (round as usize * 37 + usize::from(slot) * 911) % 5000];
                sent += u32::from(world.submit(slot, &bytes, round % 7 == 0));
            }
            world.run(2);
        }
        world.run(3000);
        assert_eq!(world.lost, 0, "{count} nodes, {loss} lost of 1000");
        let first = world.messages(0);
        assert_eq!(first.len() as u32, sent, "{count} nodes, {loss} lost of 1000");
        for slot in 1..count {
            assert!(world.messages(slot) == first, "{slot} of {count} heard another order");
        }
    }
}

#[test]
fn a_quiet_ring_rests_and_wakes_at_once() {
    let mut world = World::new(3, 7, 0);
    world.form(0b111);
    world.run(500);
    let before = world.number;
    world.run(1000);
    let frames = world.number - before;
    assert!(frames < 250, "{frames} frames in a second of silence");
    for slot in [2, 0, 1] {
        assert!(world.submit(slot, &[slot; 10], false));
        world.run(1);
        assert_eq!(world.messages(0).last().map(|message| message.0), Some(slot), "within a millisecond");
        world.run(500);
    }
}

/// Whatever frame of an idle ring is lost, a message waits no longer than two of the detector's deadlines, and not until the
/// token's rest is over. So for each frame after which a member begins to speak, with the next one lost, or all for a deadline.
#[test]
fn a_quiet_ring_wakes_whatever_is_lost() {
    for slot in [0, 1, 2] {
        for after in 0..12 {
            for deaf_ms in [0, 5] {
                let mut world = World::new(3, 7, 0);
                world.form(0b111);
                world.run(500);
                let quiet = world.number;
                // Somewhere in the one rotation between two rests.
                while world.number < quiet + after {
                    world.run_until(world.now_ns + 10_000);
                }
                let lose_until_ns = world.now_ns + deaf_ms * MS;
                assert!(world.submit(slot, b"up", false));
                match deaf_ms {
                    0 => _ = world.wire.pop(),
                    _ => {
                        while world.now_ns < lose_until_ns {
                            world.wire.clear();
                            world.run_until(world.now_ns + 10_000);
                        }
                        world.wire.clear();
                    }
                }
                let begun_ns = lose_until_ns - deaf_ms * MS;
                world.run_until(begun_ns + 10 * MS);
                for member in 0..3 {
                    let heard = world.messages(member);
                    assert_eq!(heard.len(), 1, "{slot} after {after} frames, {deaf_ms} ms lost: {member}");
                }
                assert_eq!(world.lost, 0);
            }
        }
    }
}

/// Who answers at once gets the token for that: an answer leaves no rotation later than it could. And who has stopped to answer
/// holds it up no more.
#[test]
fn a_habit_of_answering_keeps_the_token() {
    let mut world = World::new(8, 7, 0);
    world.form(0xff);
    world.run(50);
    let round = |world: &mut World, answers: bool| {
        let (heard, asked_ns) = (world.messages(1).len(), world.now_ns);
        assert!(world.submit(0, b"question", false));
        while world.messages(1).len() == heard {
            world.run_until(world.now_ns + 1000);
        }
        world.run_until(world.now_ns + 45_000);
        if answers {
            assert!(world.submit(1, b"answer", false));
            while world.messages(0).len() < heard + 2 {
                world.run_until(world.now_ns + 1000);
            }
        }
        let took_ns = world.now_ns - asked_ns;
        world.run(20);
        took_ns
    };
    // A hop takes 20 to 60 us: question, program and answer 165 at the most, and 200 at the least if the token goes round first.
    let is_quick = |world: &mut World| round(world, true) <= 165_000;
    assert_eq!((0..3).filter(|_| is_quick(&mut world)).count(), 0, "nobody knows that it will answer");
    // Half of the time the token overtakes the question here. One round in five is quick on average, and none without the habit.
    let quick = (0..200).filter(|_| is_quick(&mut world)).count();
    assert!(quick > 20, "{quick} of 200");
    for _ in 0..4 {
        round(&mut world, false);
    }
    let answers = &world.rings[&1].answers;
    assert!(answers.clone().wait(world.now_ns).is_none(), "{answers:?}");
}

/// A program that waits for its own message before it says the next does not wait for a rotation each time; and who streams, or
/// is not alone, gets no more than its turn.
#[test]
fn a_visit_goes_on_for_who_waits_for_its_own() {
    let mut world = World::new(8, 7, 0);
    world.form(0xff);
    world.run(50);
    let write = |world: &mut World, pause_ns: u64| {
        let (told, said_ns) = (world.messages(3).len(), world.now_ns);
        assert!(world.submit(3, b"entry", false));
        while world.messages(3).len() == told {
            world.run_until(world.now_ns + 1000);
        }
        let took_ns = world.now_ns - said_ns;
        world.run_until(world.now_ns + pause_ns);
        took_ns
    };
    assert!((0..3).all(|_| write(&mut world, 45_000) > 0), "nobody knows that it will go on");
    let at_once = (0..60).filter(|_| write(&mut world, 45_000) == 0).count();
    assert!(at_once >= 40, "{at_once} of 60");
    // The token goes round all the same, and nobody has to wait for long.
    let ask = |world: &mut World, writes: bool| {
        let (told, said_ns) = (world.messages(5).len(), world.now_ns);
        assert!(world.submit(5, b"another", false));
        while !world.messages(5)[told..].iter().any(|message| message.0 == 5) {
            if writes { _ = write(world, 45_000) } else { world.run_until(world.now_ns + 1000) }
        }
        world.now_ns - said_ns
    };
    let longest = (0..20).map(|_| ask(&mut world, true)).max();
    assert!(longest < Some(1_200_000), "a rotation takes 480 us at the most, a visit 300: {longest:?}");
    // Who falls silent in the middle of it keeps the token for as long as its pauses were, twice.
    for _ in 0..20 {
        while write(&mut world, 45_000) > 0 {}
        let took_ns = ask(&mut world, false);
        assert!(took_ns < 600_000, "{took_ns}");
    }
    assert_eq!(world.lost, 0);
    // Four in a row that nobody waits for are a stream.
    for _ in 0..20 {
        (0..4).for_each(|_| assert!(world.submit(3, b"stream", false)));
        world.run_until(world.now_ns + 45_000);
    }
    let mut followers = world.rings[&3].followers.clone();
    assert_eq!(followers.stay(world.now_ns), None, "{followers:?}");
    world.run(20);
    for slot in 0..8 {
        assert_eq!(world.told[&slot], world.told[&3], "{slot}");
    }
}

/// Of two who each wait for their own, none is served at the other one's cost, whoever was first.
#[test]
fn two_writers_take_turns() {
    for pause_ns in [25_000, 65_000, 120_000] {
        let mut world = World::new(2, 7, 0);
        world.form(0b11);
        world.run(50);
        let (end_ns, second_ns) = (world.now_ns + 40 * MS, world.now_ns + 4 * MS);
        // When each says its next: never while its last one is on the way.
        let (mut next_ns, mut said) = ([Some(world.now_ns), Some(second_ns)], [0; 2]);
        while world.now_ns < end_ns {
            for slot in 0..2 {
                let told = world.messages(slot).iter().filter(|message| message.0 == slot).count();
                let next = &mut next_ns[usize::from(slot)];
                if next.is_none() && told == said[usize::from(slot)] {
                    *next = Some(world.now_ns + pause_ns);
                }
                if next.is_some_and(|at_ns| at_ns <= world.now_ns) {
                    (*next, said[usize::from(slot)]) = (None, said[usize::from(slot)] + 1);
                    assert!(world.submit(slot, b"entry", false));
                }
            }
            world.run_until(world.now_ns + 5000);
        }
        // The first was alone for a tenth of the time.
        assert!(said[1] * 2 > said[0], "pauses of {pause_ns} ns: {said:?}");
    }
}

/// Those who go on together deliver the same, whatever a crash leaves half sent.
#[test]
fn a_crash_leaves_the_others_with_the_same() {
    for seed in 0..300 {
        let mut world = World::new(4, seed, 30);
        world.form(0b1111);
        world.run(400);
        assert!(world.rings.values().all(Ring::is_operational), "seed {seed}");
        for round in 0..40u8 {
            for slot in 0..4 {
                world.submit(slot, &[slot, round, 7, 7, 7], round % 3 == 0);
            }
            if round % 5 == 0 {
                world.run(1);
            }
        }
        let gone = (seed % 4) as u8;
        world.rings.remove(&gone);
        world.form(0b1111 & !(1 << gone));
        world.run(2000);
        let left: Vec<u8> = (0..4).filter(|slot| *slot != gone).collect();
        let first = world.told[&left[0]].clone();
        for slot in &left {
            assert!(world.told[slot] == first, "seed {seed}: {slot} was told otherwise");
            let own: Vec<(u8, Bytes)> =
                world.messages(*slot).into_iter().filter(|message| message.0 == *slot).collect();
            assert_eq!(own.len(), 40, "seed {seed}: {slot} has not heard all of its own");
        }
        assert_eq!(world.lost, 0, "seed {seed}");
    }
}

#[test]
fn a_resting_token_leaves_behind_all_that_was_said_at_once() {
    let mut world = World::new(3, 7, 0);
    world.form(0b111);
    world.run(500);
    let ring = world.rings.get_mut(&0).expect("a member");
    assert!(ring.held.is_some());
    let mut messages = [(Bytes::from_static(b"first"), false), (Bytes::from_static(b"last"), true)].into();
    assert!(ring.submit_all(&mut messages, world.now_ns) && messages.is_empty());
    let sent = std::iter::from_fn(|| ring.poll_output()).filter_map(|output| match output {
        Output::Send { to, .. } => Some(format!("{to:03b}")),
        Output::Flush => Some("flush".to_owned()),
        _ => None,
    });
    assert_eq!(sent.collect::<Vec<_>>(), ["110", "110", "flush", "010"]);
}
