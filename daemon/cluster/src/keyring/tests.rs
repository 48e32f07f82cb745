//! A cluster whose administrators make steps in any order, and machines that restart in the middle.

use proptest::prelude::*;

use super::*;
use crate::membership::message::{Message, Shown};

const NODES: usize = 4;
const OLD: u64 = 7;
const NEW: u64 = 8;

#[derive(Clone, Copy, Debug)]
enum Act {
    Add,
    Step(Step),
    /// The daemon dies, and another one starts with the same files.
    Restart,
    /// What was said is lost this time; it is said again.
    Timeout,
}

struct Cluster {
    nodes: Vec<Keyring>,
    now_ns: u64,
}

impl Cluster {
    fn new() -> Self {
        let node = |own: usize| {
            Keyring::new(((1 << NODES) - 1) & !(1 << own), Held { used: OLD, next: None, former: None })
        };
        let mut cluster = Self { nodes: (0..NODES).map(node).collect(), now_ns: 1 };
        cluster.wait();
        cluster
    }

    /// Hands on what is said, among those who can read it.
    fn deliver(&mut self) {
        for from in 0..NODES {
            while let Some(said) = self.nodes[from].poll_output() {
                let used = self.nodes[from].held().used;
                for to in bits(said.to).map(usize::from) {
                    if self.nodes[to].held().accepts(used) {
                        let held = Held::from_bytes(&said.bytes).expect("a good message");
                        self.nodes[to].handle(Input::Said { from: from as u8, held }, self.now_ns);
                    }
                }
            }
        }
    }

    fn wait(&mut self) {
        self.now_ns += KEYS_SAID_NS;
        self.nodes.iter_mut().for_each(|node| node.handle(Input::Timeout, self.now_ns));
        self.deliver();
    }

    /// As the command does it: a step that is in somebody's way is not made. Whether it was made.
    fn act(&mut self, at: usize, act: Act) -> bool {
        let node = &mut self.nodes[at];
        let held = match act {
            Act::Add => {
                let other = if node.held().used == OLD { NEW } else { OLD };
                Some(Held { next: Some(other), former: None, ..node.held().clone() })
            }
            Act::Step(step) => node.held().after(step).filter(|after| node.in_the_way(after) == 0),
            Act::Timeout => {
                self.now_ns += KEYS_SAID_NS;
                node.handle(Input::Timeout, self.now_ns);
                while node.poll_output().is_some() {}
                None
            }
            Act::Restart => {
                *node = Keyring::new(node.peers, node.held().clone());
                for other in (0..NODES).filter(|other| *other != at) {
                    self.nodes[other].handle(Input::Accepted { slot: at as u8 }, self.now_ns);
                    self.nodes[at].handle(Input::Accepted { slot: other as u8 }, self.now_ns);
                }
                None
            }
        };
        let is_made = held.is_some();
        if let Some(held) = held {
            self.nodes[at].handle(Input::Held(held), self.now_ns);
        }
        self.deliver();
        is_made
    }

    fn in_the_way(&self, at: usize, step: Step) -> u64 {
        let node = &self.nodes[at];
        node.in_the_way(&node.held().after(step).expect("a step that changes something"))
    }

    fn all_hear_all(&self) -> bool {
        self.nodes.iter().all(|one| self.nodes.iter().all(|other| one.held().accepts(other.held().used)))
    }
}

proptest! {
    #[test]
    fn no_order_of_steps_parts_anybody(acts in proptest::collection::vec((0..NODES, prop_oneof![
        Just(Act::Add), Just(Act::Restart), Just(Act::Timeout),
        Just(Act::Step(Step::Use)), Just(Act::Step(Step::Drop)), Just(Act::Step(Step::DropNext)),
    ]), 0..60)) {
        let mut cluster = Cluster::new();
        for (at, act) in acts {
            cluster.act(at, act);
            prop_assert!(cluster.all_hear_all(), "after {act:?} on {at}");
        }
    }
}

/// The way through, on one node after the other; each step waits for the last of the step before.
#[test]
fn a_change_goes_through() {
    let mut cluster = Cluster::new();
    let everywhere = |cluster: &mut Cluster, act| (0..NODES).all(|at| cluster.act(at, act));
    assert!(cluster.act(0, Act::Add) && cluster.act(1, Act::Add) && cluster.act(2, Act::Add));
    assert_eq!(cluster.in_the_way(0, Step::Use), 0b1000, "one does not accept it yet");
    assert!(!cluster.act(0, Act::Step(Step::Use)));
    assert!(cluster.act(3, Act::Add));
    for at in 0..3 {
        assert!(cluster.act(at, Act::Step(Step::Use)));
    }
    assert_eq!(cluster.in_the_way(0, Step::Drop), 0b1000, "one uses the former one still");
    assert_eq!(cluster.in_the_way(3, Step::DropNext), 0b0111, "three use what it would give up");
    assert!(cluster.act(3, Act::Step(Step::Use)));
    assert!(everywhere(&mut cluster, Act::Step(Step::Drop)));
    let only = Held { used: NEW, next: None, former: None };
    assert!(cluster.nodes.iter().all(|node| *node.held() == only));
    assert!(!cluster.act(0, Act::Step(Step::Use)) && !cluster.act(0, Act::Step(Step::Drop)), "nothing left");
}

#[test]
fn who_has_not_spoken_in_this_life_is_in_the_way() {
    let mut cluster = Cluster::new();
    (0..NODES).for_each(|at| assert!(cluster.act(at, Act::Add)));
    assert_eq!(cluster.in_the_way(0, Step::Use), 0);
    cluster.nodes[0].handle(Input::Accepted { slot: 2 }, cluster.now_ns);
    assert_eq!(cluster.in_the_way(0, Step::Use), 0b0100);
    cluster.deliver();
    cluster.wait();
    assert_eq!(cluster.in_the_way(0, Step::Use), 0);
}

#[test]
fn a_message_is_of_keys_or_of_membership() {
    let held = Held { used: 3, next: None, former: Some(4) };
    let mut bytes = held.to_bytes();
    assert_eq!(Message::from_bytes(&bytes), None);
    assert_eq!(Held::from_bytes(&bytes), Some(held.clone()));
    bytes.extend([9; 8]);
    assert_eq!(Held::from_bytes(&bytes), Some(held), "of a later build");
    assert_eq!(Held::from_bytes(&bytes[..24]), None);
    let message =
        Message { lives: 1, asks: false, shown: Shown::NOTHING, announced: None, front: 0, rows: Vec::new() };
    assert_eq!(Held::from_bytes(&message.to_bytes(0)), None);
}
