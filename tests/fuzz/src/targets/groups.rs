//! Messages of process groups, as the ring delivers them: from other nodes, of any version, in any order.

use std::collections::BTreeSet;

use bytes::Bytes;
use ringbeat_cluster::cpg::{Groups, Member, Name, Output, Piece};

use crate::steps::{put, steps};

/// In `what`: whose message it is; else what the ring tells, or a program here asks.
const FROM: u8 = 0b111;
const TRANSITIONAL: u8 = 8;
const REGULAR: u8 = 16;
const JOIN: u8 = 32;
const LEAVE: u8 = 64;
const SEND: u8 = 128;

/// The node under trial is the first one.
struct Node {
    groups: Groups,
    /// Messages of its own, on their way round the ring.
    sent: Vec<Bytes>,
}

impl Node {
    /// Carries out what it says. Who is told to be in must be known to be in.
    fn drain(&mut self) {
        while let Some(output) = self.groups.poll_output() {
            match output {
                Output::First { bytes } => self.sent.insert(0, bytes),
                Output::Synced => {}
                Output::Configuration { members, left, joined, .. } => {
                    let all: BTreeSet<&Member> = members.iter().collect();
                    assert_eq!(all.len(), members.len(), "somebody is in twice");
                    assert!(joined.iter().all(|(member, _)| all.contains(member)), "who came is not in");
                    assert!(left.iter().all(|(member, _)| !all.contains(member)), "who went is in");
                    assert!(!left.is_empty() || !joined.is_empty(), "a change of nothing");
                }
                Output::Message { group, .. } => {
                    assert!(self.groups.all().any(|(name, _)| *name == group), "a message to no group");
                }
            }
        }
    }

    fn turn(&mut self) {
        for bytes in std::mem::take(&mut self.sent) {
            self.groups.delivered(0, bytes);
            self.drain();
        }
    }
}

pub(super) fn run(input: &[u8]) {
    let mut node = Node { groups: Groups::new(0), sent: Vec::new() };
    node.groups.regular(1);
    node.drain();
    node.turn();
    for (what, bytes) in steps(input) {
        let slots = u64::from(bytes.first().copied().unwrap_or(0)) | 1;
        let group = || Name::new(Bytes::copy_from_slice(bytes));
        if what & TRANSITIONAL != 0 {
            node.groups.transitional(slots);
        } else if what & REGULAR != 0 {
            node.groups.regular(slots);
        } else if what & JOIN != 0 {
            if let Some(group) = group()
                && let Ok(bytes) = node.groups.join(&group, 1)
            {
                node.groups.asked_in(group, 1);
                node.sent.push(bytes);
            }
        } else if what & LEAVE != 0 {
            node.sent.extend(group().and_then(|group| node.groups.leave(&group, 1, what & 1 != 0).ok()));
        } else if what & SEND != 0 {
            let piece = Piece { goes_on: what & 1 != 0, more: what & 2 != 0 };
            node.sent.extend(group().and_then(|group| node.groups.send(&group, 1, piece, bytes).ok()));
        } else {
            node.groups.delivered(what & FROM, Bytes::copy_from_slice(bytes));
        }
        node.drain();
        if what & FROM == 0 {
            node.turn();
        }
    }
    // Alone again, it knows of nobody else.
    node.groups.transitional(1);
    node.groups.regular(1);
    node.drain();
    node.turn();
    assert!(node.groups.knows_all(), "its own roll has come");
    let strangers = node.groups.all().flat_map(|(_, members)| members).filter(|member| member.slot != 0);
    assert_eq!(strangers.count(), 0, "ghosts of nodes that have gone");
}

pub(super) fn seeds() -> Vec<Vec<u8>> {
    let Some(log) = Name::new(Bytes::from_static(b"log")) else { return Vec::new() };
    let mut peer = Groups::new(1);
    let (mut talk, mut change) = (Vec::new(), Vec::new());
    put(&mut talk, JOIN, b"log");
    if let Ok(bytes) = peer.join(&log, 7) {
        put(&mut talk, 1, &bytes);
        peer.asked_in(log.clone(), 7);
        peer.delivered(1, bytes);
    }
    if let Ok(bytes) = peer.send(&log, 7, Piece::default(), b"hello") {
        put(&mut talk, 1, &bytes);
    }
    put(&mut talk, SEND, b"log");
    put(&mut change, REGULAR, &[0b11]);
    peer.regular(0b11);
    while let Some(output) = peer.poll_output() {
        if let Output::First { bytes } = output {
            put(&mut change, 1, &bytes);
        }
    }
    put(&mut change, JOIN, b"log");
    if let Ok(bytes) = peer.leave(&log, 7, true) {
        put(&mut change, 1, &bytes);
    }
    put(&mut change, TRANSITIONAL, &[0b1]);
    put(&mut change, REGULAR, &[0b101]);
    vec![talk, change]
}
