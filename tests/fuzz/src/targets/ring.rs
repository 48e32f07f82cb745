//! Messages of the ring, given to a node in each state that a ring has: as members send them once their seals are open.
//!
//! A short history of three nodes is played once: a ring forms, turns, loses packets, and another one recovers them. An
//! input takes one of the moments of it in which the first node is told something, and tells it something else. Members are
//! trusted not to lie, so order may suffer; what must not is the node itself, nor its memory, nor the ring that it makes next.

use std::collections::VecDeque;
use std::sync::OnceLock;

use bytes::Bytes;
use ringbeat_cluster::srp::{Input, Output, Params, Ring};
use ringbeat_common::view::View;

use crate::steps::{put, steps};

const MS: u64 = 1_000_000;
const PAYLOAD: usize = 1300;
/// A frame has a packet's head, and in recovery another one.
const FRAME_MAX: usize = PAYLOAD + 48;
/// What one input may make a node send: a visit's packets and the token, or a commit token in pieces.
const SENDS_MAX: usize = 256;
/// Frames of the history.
const FRAMES_MAX: usize = 2000;
/// In `what`: from whom the frame is, and what else happens instead.
const FROM: u8 = 0b11;
const SUBMIT: u8 = 4;
const TIMEOUT: u8 = 8;
const FORM: u8 = 16;
const FREEZE: u8 = 32;

/// The first node, about to be told something.
struct Moment {
    ring: Ring,
    from: u8,
    bytes: Bytes,
}

/// Three nodes, and a wire that keeps the order.
struct Room {
    rings: Vec<Ring>,
    wire: VecDeque<(u8, u8, Bytes)>,
    moments: Vec<Moment>,
    now_ns: u64,
    /// Packets to the first node are lost.
    loses: bool,
}

impl Room {
    fn form(&mut self, epoch: u64, members: u64) {
        let view = View::new(epoch, members.trailing_zeros() as u8, members, 5000, 1);
        for input in [Input::Freeze, Input::Form { view }] {
            for slot in (0..3).filter(|slot| members >> slot & 1 == 1) {
                self.give(slot, input.clone());
            }
        }
    }

    fn give(&mut self, slot: u8, input: Input) {
        self.rings[usize::from(slot)].handle(input, self.now_ns);
        self.drain(slot);
    }

    fn say(&mut self, slot: u8, bytes: &'static [u8], safe: bool) {
        let taken = self.rings[usize::from(slot)].submit(Bytes::from_static(bytes), safe, self.now_ns);
        assert!(taken.is_ok(), "room for a message");
        self.drain(slot);
    }

    fn drain(&mut self, slot: u8) {
        while let Some(output) = self.rings[usize::from(slot)].poll_output() {
            let Output::Send { to, bytes } = output else { continue };
            let is_lost = |to: &u8| *to == 0 && self.loses && bytes.first() == Some(&1);
            let targets = (0..3).filter(|slot| to >> slot & 1 == 1 && !is_lost(slot));
            self.wire.extend(targets.map(|to| (slot, to, bytes.clone())));
        }
    }

    /// So many frames arrive, or all that are on their way.
    fn run(&mut self, frames: usize) {
        for _ in 0..frames {
            let Some((from, to, bytes)) = self.wire.pop_front() else { return };
            if to == 0 {
                let ring = self.rings[0].clone();
                self.moments.push(Moment { ring, from, bytes: bytes.clone() });
            }
            self.now_ns += 10_000;
            self.give(to, Input::Frame { from, bytes });
        }
    }
}

fn params() -> Params {
    let mut params = Params::usual(5 * MS, 100 * MS, PAYLOAD);
    // The history is short, and has no moment twice.
    params.seqno_unchanged_const = 2;
    params
}

fn moments() -> &'static [Moment] {
    static MOMENTS: OnceLock<Vec<Moment>> = OnceLock::new();
    MOMENTS.get_or_init(|| {
        let rings = (0..3).map(|slot| Ring::new(slot, params())).collect();
        let mut room = Room { rings, wire: VecDeque::new(), moments: Vec::new(), now_ns: MS, loses: false };
        room.form(1, 0b111);
        room.run(FRAMES_MAX);
        room.say(1, b"one", false);
        room.say(0, b"two", true);
        room.run(8);
        room.loses = true;
        room.say(2, &[7; 5000], false);
        room.say(1, b"three", true);
        room.run(12);
        room.loses = false;
        room.form(2, 0b111);
        room.run(FRAMES_MAX);
        room.moments
    })
}

/// Takes what a node says, and looks whether it is in bounds.
fn drain(ring: &mut Ring) -> Vec<Bytes> {
    let (mut sends, mut delivered) = (0, Vec::new());
    while let Some(output) = ring.poll_output() {
        match output {
            Output::Send { bytes, .. } => {
                assert!(bytes.len() <= FRAME_MAX, "{} bytes do not fit a frame", bytes.len());
                sends += 1;
            }
            Output::Deliver { bytes, .. } => delivered.push(bytes),
            _ => {}
        }
    }
    assert!(sends <= SENDS_MAX, "{sends} frames for one input");
    delivered
}

pub(super) fn run(input: &[u8]) {
    let Some((moment, input)) = input.split_first() else { return };
    let moments = moments();
    let mut ring = moments[usize::from(*moment) % moments.len()].ring.clone();
    let mut now_ns = 1000 * MS;
    for (what, bytes) in steps(input) {
        now_ns += 10_000;
        let frame = || Input::Frame { from: what & FROM, bytes: Bytes::copy_from_slice(bytes) };
        if what & SUBMIT != 0 {
            let _ = ring.submit(Bytes::copy_from_slice(bytes), what & 1 != 0, now_ns);
        } else if what & FREEZE != 0 {
            ring.handle(Input::Freeze, now_ns);
        } else if what & FORM != 0 {
            let members = u64::from(bytes.first().copied().unwrap_or(0) & 0b111) | 1;
            let epoch = ring.view().epoch + 1;
            ring.handle(Input::Form { view: View::new(epoch, 0, members, 5000, 1) }, now_ns);
        } else if what & TIMEOUT != 0 {
            now_ns = ring.next_timeout().unwrap_or(now_ns).max(now_ns);
            ring.handle(Input::Timeout, now_ns);
        } else {
            ring.handle(frame(), now_ns);
        }
        drain(&mut ring);
    }
    // Whatever it was told: on its own it has a ring, and hears itself.
    ring.handle(Input::Freeze, now_ns);
    ring.handle(Input::Form { view: View::new(u64::MAX, 0, 1, 5000, 1) }, now_ns);
    drain(&mut ring);
    ring.handle(Input::Timeout, now_ns);
    drain(&mut ring);
    assert!(ring.is_operational(), "it makes no ring any more");
    assert!(ring.submit(Bytes::from_static(b"after all"), true, now_ns).is_ok());
    assert!(drain(&mut ring).iter().any(|bytes| bytes == "after all"), "it does not hear itself any more");
}

/// Each moment with what really came then, and the next things after it.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let moments = moments();
    assert!(moments.len() < 256, "a byte chooses one");
    let seed = |at: usize| {
        let mut seed = vec![at as u8];
        for moment in moments[at..].iter().take(4) {
            put(&mut seed, moment.from, &moment.bytes);
        }
        put(&mut seed, SUBMIT, b"mine");
        put(&mut seed, TIMEOUT, b"");
        seed
    };
    (0..moments.len()).step_by(3).map(seed).collect()
}
