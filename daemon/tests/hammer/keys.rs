//! Keys are rolled under programs that run: a frame under a key that stays is never refused, and each answer is whole.

use ringbeat_common::frame::Frame;
use ringbeatd::plane::{FrameKey, FrameKeys};

use super::frames::{answer_to, own, peer, probe};
use super::{SEQ, Steps, Tally, dawdle, hammer, inside, mount, plane};

const fn key(number: u64) -> FrameKey {
    FrameKey { cluster_id: 1000 + number, key: [number, !number] }
}

/// The keys after a step, the one that seals first: add, use, drop, and again with the next.
fn held(step: u64) -> Vec<u64> {
    let number = step.div_ceil(3).max(1);
    match step % 3 {
        _ if step == 0 => vec![1],
        1 => vec![number, number + 1],
        2 => vec![number + 1, number],
        _ => vec![number + 1],
    }
}

fn keys(numbers: &[u64]) -> FrameKeys {
    FrameKeys::new(numbers.iter().map(|number| key(*number)))
}

/// One side sends frames under keys of before, now and later, the other one rolls. `gap` forgets the former key for a moment.
fn roll(gap: bool) -> Tally {
    mount();
    let mut sender = plane();
    let mut daemon = plane();
    daemon.open(own(1)).expect("opened");
    daemon.accept(1, peer(2)).expect("accepted");
    daemon.rekey(keys(&held(0))).expect("taken");
    let steps = Steps::new(gap);
    hammer(
        &steps,
        |round, tally| {
            let done = steps.done.load(SEQ);
            let number = (done / 3 + round % 4).max(1);
            let mut frame: Frame = probe(2, own(1), round);
            frame.set_cluster_id(key(number).cluster_id);
            frame.seal(key(number).key);
            let answer = answer_to(&mut sender, &frame);
            let begun = steps.begun.load(SEQ);
            if begun > done + 1 {
                // A run that was held up for two steps may lose its frame: whoever is held up for months is not there.
                return;
            }
            let during = [held(done), held(begun)];
            match answer {
                None if during.iter().all(|held| held.contains(&number)) => {
                    tally.fail("a frame under a key in force was refused", || format!("{number} {during:?}"));
                }
                None => {}
                Some(answer) => {
                    tally.answers += 1;
                    if !during.iter().any(|held| held.contains(&number)) {
                        tally.fail("a frame under no key in force was answered", || {
                            format!("{number} {during:?}")
                        });
                    }
                    let of = key(answer.cluster_id().saturating_sub(1000));
                    let is_whole = answer.computed_tag(of.key) == answer.tag();
                    if !is_whole || !during.iter().any(|held| key(held[0]) == of) {
                        tally.fail("an answer under no key that seals", || format!("{of:?} {during:?}"));
                    }
                }
            }
        },
        |step, _| {
            steps.begun.store(step, SEQ);
            let held = held(step);
            if gap && step % 3 == 2 {
                daemon.rekey(keys(&held[..1])).expect("taken");
                dawdle();
            }
            daemon.rekey(keys(&held)).expect("taken");
            steps.done.store(step, SEQ);
            // Some packets see the table at rest.
            for _ in 0..2000 + step % 512 {
                std::hint::spin_loop();
            }
        },
    )
}

#[test]
fn a_roll_refuses_no_frame() {
    if inside() {
        roll(false).assert_sound();
    }
}

#[test]
fn mutation_a_gap_between_two_keys_is_noticed() {
    if inside() {
        let tally = roll(true);
        println!("{tally:?}");
        assert!(tally.count("a frame under a key in force was refused") > 0, "{tally:?}");
    }
}
