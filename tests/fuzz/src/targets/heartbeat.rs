//! Heartbeat frames, by the rules that the kernel programs share, and the handshake behind them.
//!
//! Each step is a frame: of a peer who knows the key, or of a stranger, who must get nowhere.

use ringbeat_cluster::handshake::{self, Handshake};
use ringbeat_common::frame::{FRAME_BYTES, Frame, Kind, flags};
use ringbeatd::plane::table::{Outcome, Table};
use ringbeatd::plane::{FrameKeys, Identity, PlaneLink};

use crate::steps::{put, steps};

const KEY: [u64; 2] = [3, 4];
const CLUSTER: u64 = 9;
const MS: u64 = 1_000_000;
/// In `what`: the frame has the right tag.
const SEALED: u8 = 1;
/// It comes on the other link.
const OTHER_LINK: u8 = 2;
/// Time passes before it.
const LATER: u8 = 4;
/// What one frame may make the handshake send: a Confirm on each link, or Hellos and a Welcome.
const OUTPUTS_MAX: usize = 16;

const fn incarnation(slot: u8) -> u64 {
    (slot as u64 + 100) << 32 | 7
}

fn table(slot: u8) -> Table {
    let link = |id: u8| PlaneLink { id, port: 5405, interval_ns: MS, deadline_ns: 5 * MS, margin_ns: 0 };
    let identity = Identity { slot, config_version: 1, keys: FrameKeys::one(CLUSTER, KEY) };
    let mut table = Table::new(identity, &[link(0), link(1)]);
    table.node.incarnation = incarnation(slot);
    (0..3).filter(|peer| *peer != slot).for_each(|peer| table.accept(peer, incarnation(peer)));
    table
}

fn handshake(slot: u8) -> Handshake {
    let mut handshake = Handshake::new(&handshake::Config {
        own: slot,
        incarnation: incarnation(slot),
        cluster_id: CLUSTER,
        config_version: 1,
        merge_ns: 200 * MS,
        peers: vec![0, 1, 2],
        links: vec![0, 1],
    });
    handshake.handle(handshake::Input::Nonces((1..=128).collect()), 1000 * MS);
    while handshake.poll_output().is_some() {}
    handshake
}

pub(super) fn run(input: &[u8]) {
    let (mut table, mut handshake, mut now_ns) = (table(0), handshake(0), 1000 * MS);
    for (what, bytes) in steps(input) {
        let mut whole = [0; FRAME_BYTES];
        let length = bytes.len().min(FRAME_BYTES);
        whole[..length].copy_from_slice(&bytes[..length]);
        let Some(mut frame) = Frame::from_bytes(&whole) else { unreachable!("a frame's length") };
        if what & SEALED != 0 {
            frame.seal(KEY);
        }
        if what & LATER != 0 {
            now_ns += MS;
            table.expire(now_ns, now_ns);
            let _ = table.probe(0, 1, now_ns);
        }
        let is_authentic = frame.computed_tag(KEY) == frame.tag();
        let before = [0, 1].map(|link| [1, 2].map(|slot| table.slot(link, slot)));
        let asked = frame;
        match table.receive((what & OTHER_LINK) / OTHER_LINK, &mut frame, now_ns) {
            Outcome::Answer(answer) => {
                assert!(is_authentic, "an answer to a stranger");
                assert_eq!(answer.computed_tag(KEY), answer.tag(), "an answer without its tag");
                assert_eq!(
                    (answer.target(), answer.sender(), answer.sequence()),
                    (asked.sender(), 0, asked.sequence())
                );
                assert!(answer.flags() & flags::GONE == 0, "nobody has gone");
            }
            Outcome::Taken => assert!(is_authentic, "a stranger was believed"),
            Outcome::Handshake => {
                assert!(is_authentic, "a stranger's handshake");
                let link = frame.link();
                handshake.handle(handshake::Input::Frame { link, frame }, now_ns);
                assert!(std::iter::from_fn(|| handshake.poll_output()).count() <= OUTPUTS_MAX);
            }
            Outcome::Dropped => {
                let after = [0, 1].map(|link| [1, 2].map(|slot| table.slot(link, slot)));
                assert_eq!(before, after, "a dropped frame has changed something");
            }
        }
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let (mut peer, mut own) = (table(1), table(0));
    let mut probes = Vec::new();
    for number in 0..3 {
        let now_ns = 1000 * MS + number * MS;
        let Some(probe) = peer.probe(0, 0, now_ns) else { continue };
        put(&mut probes, SEALED | LATER, &probe.to_bytes());
        if let Outcome::Answer(mut answer) = own.receive(0, &mut probe.clone(), now_ns) {
            peer.receive(0, &mut answer, now_ns);
        }
    }
    let mut hellos = Vec::new();
    for (kind, nonce) in [(Kind::Hello, 5), (Kind::Welcome, 1), (Kind::Confirm, 2)] {
        let mut frame = Frame::new(kind);
        frame.set_cluster_id(CLUSTER);
        frame.set_config_version(1);
        frame.set_sender(1);
        frame.set_incarnation(incarnation(1));
        frame.set_target_incarnation(incarnation(0));
        frame.set_stamp(nonce);
        frame.set_returned(nonce);
        put(&mut hellos, SEALED, &frame.to_bytes());
    }
    vec![probes, hellos]
}
