//! Messages of views: their envelopes, which strangers may forge, and what peers say in them to a node that has a view.

use std::collections::VecDeque;
use std::sync::OnceLock;

use ringbeat_cluster::limits::CONFIRM_WAIT_NS;
use ringbeat_cluster::membership::electorate::Standing;
use ringbeat_cluster::membership::envelope::{MESSAGE_BYTES_MAX, Post, PostKey, PostOffice};
use ringbeat_cluster::membership::{Config, Input, Membership, NodeConfig, Output, ResourceConfig, Timing};
use ringbeat_cluster::protocol::Versions;
use ringbeat_cluster::quorum::Rule;
use ringbeat_common::view::View;

use crate::steps::{put, steps};

const MS: u64 = 1_000_000;
/// In `what`: from whom the message is, and what else happens.
const FROM: u8 = 0b11;
const STRANGER: u8 = 4;
const LATER: u8 = 8;
const HEARD: u8 = 16;
const RING_LOST: u8 = 32;
/// Messages that the three exchange until they are calm.
const MESSAGES_MAX: usize = 500;
/// What one input may make a node say.
const OUTPUTS_MAX: usize = 32;

const fn incarnation(slot: u8) -> u64 {
    1 << 32 | slot as u64
}

fn machine(own: u8) -> Membership {
    let nodes = (0..3).map(|slot| NodeConfig { slot, votes: 1, witness: false }).collect();
    Membership::new(Config {
        own,
        incarnation: incarnation(own),
        config_version: 1,
        lease_us: 5000,
        nodes,
        rule: Rule::default(),
        tracked: 0,
        resources: vec![ResourceConfig { failback: false }; 2],
        interval_ns: MS,
        timing: Timing::default(),
        ceiling: 0,
        announced_floor: 0,
        front: 0,
        mute_ns: 2000 * MS,
        promised_ns: CONFIRM_WAIT_NS,
        quiet_until_ns: 0,
        started_ns: 1000 * MS,
        standing: Standing { confirmed: true, again: false, sole: true },
        outgoing: None,
        adopted: None,
    })
}

/// The first node, about to be told something.
struct Moment {
    node: Membership,
    /// What it has announced last.
    announced: View,
    from: u8,
    bytes: Vec<u8>,
}

/// How three nodes agreed on their first view.
struct History {
    moments: Vec<Moment>,
    now_ns: u64,
}

fn history() -> &'static History {
    static HISTORY: OnceLock<History> = OnceLock::new();
    HISTORY.get_or_init(|| {
        let mut nodes: Vec<Membership> = (0..3).map(machine).collect();
        let (mut moments, mut wire, mut now_ns) = (Vec::new(), VecDeque::new(), 1000 * MS);
        let mut announced = View::NONE;
        for slot in 0..3 {
            for peer in (0..3).filter(|peer| *peer != slot) {
                let accepted = Input::Accepted { slot: peer, incarnation: incarnation(peer) };
                nodes[usize::from(slot)].handle(accepted, now_ns);
            }
            nodes[usize::from(slot)].handle(Input::Able { resources: 0b11 }, now_ns);
            nodes[usize::from(slot)].handle(Input::Row { heard: 0b111 }, now_ns);
        }
        for _ in 0..MESSAGES_MAX {
            for (slot, node) in nodes.iter_mut().enumerate() {
                while let Some(output) = node.poll_output() {
                    match output {
                        Output::Send { to, bytes, .. } => {
                            let targets = (0..3usize).filter(|target| to >> target & 1 == 1);
                            wire.extend(targets.map(|target| (slot as u8, target, bytes.clone())));
                        }
                        Output::Reserve { ceiling } => node.handle(Input::Reserved { ceiling }, now_ns),
                        Output::Announce { view, .. } if slot == 0 => announced = view,
                        _ => {}
                    }
                }
            }
            now_ns += MS / 10;
            match wire.pop_front() {
                Some((from, to, bytes)) => {
                    if to == 0 {
                        let node = nodes[0].clone();
                        moments.push(Moment { node, announced, from, bytes: bytes.clone() });
                    }
                    let incarnation = incarnation(from);
                    nodes[to].handle(Input::Message { from, incarnation, bytes }, now_ns);
                }
                None => nodes.iter_mut().for_each(|node| node.handle(Input::Timeout, now_ns)),
            }
        }
        moments.truncate(64);
        History { moments, now_ns }
    })
}

/// Carries out what it says: only rising views of which it is a member, and only such as it has announced.
fn drain(node: &mut Membership, announced: &mut View, now_ns: u64) {
    let mut count = 0;
    while let Some(output) = node.poll_output() {
        count += 1;
        assert!(count <= OUTPUTS_MAX, "one input has no end");
        match output {
            Output::Announce { view, .. } => {
                assert!(view > *announced && view.has(0), "{view:?} after {announced:?}");
                *announced = view;
            }
            Output::Install { installed, .. } => assert_eq!(installed.view, *announced),
            Output::Send { bytes, .. } => assert!(bytes.len() <= MESSAGE_BYTES_MAX, "{} bytes", bytes.len()),
            Output::Reserve { ceiling } => node.handle(Input::Reserved { ceiling }, now_ns),
            Output::Parted
            | Output::Confirmed
            | Output::Differs { .. }
            | Output::Judged(_)
            | Output::ProbeRing { .. }
            | Output::RingReach { .. }
            | Output::Outlived { .. }
            | Output::Withhold { .. }
            | Output::Recovered { .. }
            | Output::Recovery(_)
            | Output::Recount
            | Output::Track { .. } => {}
        }
    }
}

pub(super) fn run(input: &[u8]) {
    let Some((moment, input)) = input.split_first() else { return };
    let history = history();
    let moment = &history.moments[usize::from(*moment) % history.moments.len()];
    let (mut node, mut announced, mut now_ns) = (moment.node.clone(), moment.announced, history.now_ns);
    let post = Post { own: 0, incarnation: incarnation(0), speaks: Versions::OWN };
    let mut office = PostOffice::new(post, PostKey { cluster_id: 9, key: [5, 6] });
    for (what, bytes) in steps(input) {
        now_ns += if what & LATER != 0 { 50 * MS } else { MS / 10 };
        let from = what & FROM;
        if what & STRANGER != 0 {
            let opened = office.open(0, bytes, |slot| Some(incarnation(slot)));
            assert!(opened.is_err(), "a stranger's envelope was opened");
        } else if what & HEARD != 0 {
            let heard = u64::from(bytes.first().copied().unwrap_or(0) & 0b111) | 1;
            node.handle(Input::Row { heard }, now_ns);
        } else if what & RING_LOST != 0 {
            node.handle(Input::RingLost { view: announced }, now_ns);
        } else if from == 0 {
            node.handle(Input::Timeout, now_ns);
        } else {
            let incarnation = incarnation(from);
            node.handle(Input::Message { from, incarnation, bytes: bytes.to_vec() }, now_ns);
        }
        drain(&mut node, &mut announced, now_ns);
    }
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let history = history();
    let seed = |at: usize| {
        let mut seed = vec![at as u8];
        for moment in history.moments[at..].iter().take(3) {
            put(&mut seed, moment.from, &moment.bytes);
        }
        put(&mut seed, HEARD, &[0b011]);
        put(&mut seed, LATER, b"");
        seed
    };
    let mut seeds: Vec<Vec<u8>> = (0..history.moments.len()).step_by(4).map(seed).collect();
    let peer = Post { own: 1, incarnation: incarnation(1), speaks: Versions::OWN };
    let peer = PostOffice::new(peer, PostKey { cluster_id: 9, key: [7, 8] });
    let mut forged = vec![0];
    put(&mut forged, STRANGER, &peer.seal(1, 0, incarnation(0), 0, b"hello"));
    seeds.push(forged);
    seeds
}
