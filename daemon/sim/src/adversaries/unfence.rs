//! Two nodes share a disk that fences by keys. Their network splits and heals, daemons restart, and agents answer late.

use ringbeat_core::fencing::{Access, Act, Answer, NodeCondition, Unfencer};
use ringbeat_core::mutation::Mutation;

use crate::runner::seeds;
use crate::splitmix::SplitMix;

const DEVICE: &str = "scsi";

struct Node {
    unfencer: Unfencer,
    running: Option<Act>,
    has_key: bool,
    is_mounted: bool,
    /// Another node has written to the disk since this one mounted it.
    is_stale: bool,
    /// In a partition: it has fenced its peer, or restarts what it ran, which needs no fencing.
    may_mount: bool,
}

fn daemon(mutation: Mutation) -> Unfencer {
    let mut unfencer = Unfencer::mutated(mutation);
    unfencer.configure([(DEVICE.to_string(), false)]);
    unfencer
}

/// Runs one history, and returns how often a node has mounted the disk.
fn history(seed: u64, mutation: Mutation) -> Result<u32, &'static str> {
    let mut dice = SplitMix::new(seed);
    let mut nodes = [(); 2].map(|()| Node {
        unfencer: daemon(mutation),
        running: None,
        has_key: false,
        is_mounted: false,
        is_stale: false,
        may_mount: false,
    });
    let (mut is_split, mut now_ns, mut mounts) = (false, 0, 0);
    for _ in 0..400 {
        now_ns += dice.within(0, 2_000_000_000);
        nodes.rotate_left(dice.index(2));
        let [own, peer] = &mut nodes;
        match dice.index(16) {
            0 => {
                is_split = !is_split;
                own.unfencer.enter(false);
                peer.unfencer.enter(false);
                (own.may_mount, peer.may_mount) =
                    (own.is_mounted && !peer.is_mounted, peer.is_mounted && !own.is_mounted);
            }
            1 if dice.permille(300) => {
                (own.unfencer, own.running, own.may_mount) = (daemon(mutation), None, false)
            }
            2 | 3 if is_split && own.has_key && !own.unfencer.is_registering() => {
                (peer.has_key, own.may_mount) = (false, true);
                own.unfencer.fenced_peer();
            }
            4 | 5 if own.is_mounted => {
                (own.is_mounted, own.is_stale) = (false, false);
                own.unfencer.reconsider();
            }
            6..=8 => {
                let condition = NodeCondition { is_idle: !own.is_mounted, has_majority: !is_split };
                let due = own.unfencer.poll(condition, dice.permille(500), now_ns);
                own.running = due.first().map(|(_, act)| *act).or(own.running);
            }
            9..=11 => {
                let answer = match own.running.take() {
                    None => continue,
                    Some(_) if dice.permille(100) => Answer::Failed,
                    Some(Act::On) => Answer::Done,
                    Some(_) if own.has_key => Answer::IsOn,
                    Some(_) => Answer::IsOff,
                };
                own.has_key |= answer == Answer::Done;
                own.unfencer.answered(DEVICE, answer, now_ns);
            }
            12.. if own.unfencer.access(now_ns) == Access::Granted && !own.is_mounted => {
                own.is_mounted = if is_split { own.may_mount } else { !peer.is_mounted };
                mounts += u32::from(own.is_mounted);
            }
            _ => {}
        }
        peer.is_stale |= peer.is_mounted && own.is_mounted && own.has_key;
        own.is_stale |= own.is_mounted && peer.is_mounted && peer.has_key;
        if nodes.iter().any(|node| node.is_stale && node.has_key) {
            return Err("a node writes although another has written since it mounted the disk");
        }
    }
    Ok(mounts)
}

#[test]
fn a_stale_mount_never_regains_access() {
    let run = |seed| history(seed, Mutation::None).unwrap_or_else(|broken| panic!("seed {seed}: {broken}"));
    assert!(seeds(5000).map(run).sum::<u32>() > 0);
}

#[test]
fn each_rule_is_needed() {
    for mutation in
        [Mutation::UnfencedWhileActive, Mutation::UnfencedWithoutMajority, Mutation::UnfencedAfterFencing]
    {
        assert!((0..200_000).any(|seed| history(seed, mutation).is_err()), "{mutation:?} is not caught");
    }
}
