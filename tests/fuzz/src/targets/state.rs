//! Messages about the cluster's state, as the ring delivers them: what members have, changes in pieces, votes for them.
//!
//! Members are trusted not to lie, so the state itself may suffer; what must not is the node, nor its memory, nor its word: a
//! change that it calls committed is one that it has taken itself, though its disk may still be at the one before.

use bytes::Bytes;
use ringbeat_cluster::membership::electorate::Electorate;
use ringbeat_cluster::state::{Change, Config, Input, Outcome, Output, Place, Record, Replica};
use ringbeat_common::view::View;

use crate::steps::{put, steps};

/// Pieces are short, so that changes go in several.
const PIECE: usize = 64;
const NODES: u8 = 3;
/// What one input may make a node say.
const OUTPUTS_MAX: usize = 2000;
/// In `what`: from whom the message is; or what happens instead.
const FROM: u8 = 0b11;
const STORED: u8 = 4;
const REGULAR: u8 = 8;
const TRANSITIONAL: u8 = 16;
const PROPOSE: u8 = 32;
const WITHDRAW: u8 = 64;

struct Node {
    replica: Replica,
    sent: Vec<Bytes>,
    is_writing: bool,
    proposed: u64,
}

impl Node {
    fn new(own: u8) -> Self {
        let electorate = Electorate::new((0..NODES).map(|slot| (slot, 1))).of(1);
        let config = Config { piece: PIECE, ..Config::new(own, u64::from(own) + 1, electorate) };
        let replica = Replica::new(config, Record::default());
        Self { replica, sent: Vec::new(), is_writing: false, proposed: 0 }
    }

    fn give(&mut self, input: Input) {
        self.replica.handle(input);
        self.drain();
    }

    fn drain(&mut self) {
        let mut outputs = 0;
        while let Some(output) = self.replica.poll_output() {
            outputs += 1;
            assert!(outputs <= OUTPUTS_MAX, "no end of outputs");
            match output {
                Output::Submit { bytes, .. } => self.sent.push(bytes),
                Output::Store(_) => {
                    assert!(!self.is_writing, "two writes at once");
                    self.is_writing = true;
                }
                Output::Answer { outcome: Outcome::Committed { version }, .. } => {
                    let taken = self.replica.record().place;
                    assert!(version <= taken, "{version:?} is committed, and this node is at {taken:?}");
                }
                Output::Answer { .. } | Output::Committed { .. } => {}
            }
        }
    }

    fn stored(&mut self) {
        if std::mem::take(&mut self.is_writing) {
            self.give(Input::Stored);
        }
    }

    fn view(&mut self, epoch: u64, members: u64) {
        self.give(Input::Transitional);
        self.give(Input::Regular { view: View::new(epoch, 0, members, 5000, 1) });
    }

    fn propose(&mut self, value: &[u8]) {
        let from = self.replica.committed().map_or(Place::NONE, |entry| entry.version);
        let value = Bytes::copy_from_slice(value);
        let change = Change { from, author: "somebody".to_owned(), value, ..Change::default() };
        self.proposed = self.replica.propose(&change).unwrap_or(self.proposed);
        self.drain();
    }

    fn turn(&mut self) {
        for bytes in std::mem::take(&mut self.sent) {
            self.give(Input::Deliver { from: 0, bytes });
        }
    }
}

pub(super) fn run(input: &[u8]) {
    let mut node = Node::new(0);
    let mut epoch = 1;
    node.view(epoch, 0b111);
    for (what, bytes) in steps(input) {
        match what & !FROM {
            STORED => node.stored(),
            REGULAR => {
                epoch += 1;
                node.view(epoch, u64::from(bytes.first().copied().unwrap_or(0)) & 0b111 | 1);
            }
            TRANSITIONAL => node.give(Input::Transitional),
            PROPOSE => node.propose(bytes),
            WITHDRAW => {
                node.replica.withdraw(node.proposed);
                node.drain();
            }
            _ if what & FROM == 0 => node.turn(),
            _ => node.give(Input::Deliver { from: what & FROM, bytes: Bytes::copy_from_slice(bytes) }),
        }
    }
}

/// What the first of three new nodes hears while they begin a state and change it, and while one is lost and comes back.
pub(super) fn seeds() -> Vec<Vec<u8>> {
    let mut nodes: Vec<Node> = (0..NODES).map(Node::new).collect();
    let mut play = |epoch: u64, members: u64, value: &[u8], seed: &mut Vec<u8>| {
        let there = |slot: usize| members >> slot & 1 != 0;
        for (slot, node) in nodes.iter_mut().enumerate().filter(|(slot, _)| there(*slot)) {
            node.view(epoch, members);
            if slot == 2 {
                node.propose(value);
            }
        }
        for _ in 0..10 {
            for from in (0..usize::from(NODES)).filter(|slot| there(*slot)) {
                let sent = std::mem::take(&mut nodes[from].sent);
                if from == 0 && !sent.is_empty() {
                    put(seed, 0, &[]);
                }
                for bytes in sent {
                    if from != 0 {
                        put(seed, from as u8, &bytes);
                    }
                    for (_, node) in nodes.iter_mut().enumerate().filter(|(slot, _)| there(*slot)) {
                        node.give(Input::Deliver { from: from as u8, bytes: bytes.clone() });
                    }
                }
            }
            for (slot, node) in nodes.iter_mut().enumerate().filter(|(slot, _)| there(*slot)) {
                if slot == 0 && node.is_writing {
                    put(seed, STORED, &[]);
                }
                node.stored();
            }
        }
    };
    let (mut begin, mut change) = (Vec::new(), Vec::new());
    play(1, 0b111, b"a = 1", &mut begin);
    put(&mut change, PROPOSE, &[b'#'; 200]);
    put(&mut change, REGULAR, &[0b101]);
    play(2, 0b101, &[b'#'; 200], &mut change);
    put(&mut change, REGULAR, &[0b111]);
    play(3, 0b111, b"b = 2", &mut change);
    vec![begin, change]
}
