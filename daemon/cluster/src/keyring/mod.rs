//! Which keys each node uses and accepts, and which step of a key change would part it from others.
//!
//! A key is named by the cluster id that follows from it. A change goes in steps, each on every node: the next key is
//! accepted, then used, then the former one is dropped. Between two steps all nodes hear one another, whoever has made the
//! last one and whoever has not. A step that would end that is in the way of somebody: every node says what it holds, at
//! once when that changes and every [`KEYS_SAID_NS`], and what a node has not said in its present life is not assumed.
//!
//! DEVIATION from what others do: Serf and Consul hand the next key to all nodes by themselves, sealed with the present one.
//! Whoever has got hold of that one, which is why keys are changed, would have the next one too. So a key comes to a node by
//! its administrator's hands. Corosync's knet has the same two sets of keys, and no word of who is ready.
//!
//! Deliberately not here: keys, files, and the change itself (the shell's).

mod rotation;

use std::collections::VecDeque;

use ringbeat_common::limits::{KEYS_MAX, NODES_MAX};

pub use self::rotation::KeyRotation;
use crate::limits::KEYS_SAID_NS;
use crate::membership::choice::bits;

/// "RBKEYS01", as the first word: no message of membership begins like that.
const MAGIC: u64 = u64::from_le_bytes(*b"RBKEYS01");

/// The keys of a node, by their ids.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Held {
    /// Seals what it sends.
    pub used: u64,
    /// Accepted as well, and to be used next.
    pub next: Option<u64>,
    /// Accepted as well, and used before.
    pub former: Option<u64>,
}

/// A step that takes something away.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// The next key is used.
    Use,
    /// The former key is dropped.
    Drop,
    /// The next key is dropped: the change is given up.
    DropNext,
}

/// What goes in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// This node holds these keys from now on.
    Held(Held),
    /// The handshake has accepted a life: it may hold others than the one before.
    Accepted {
        /// Whose.
        slot: u8,
    },
    /// What a node has said, as [`Held::from_bytes`] reads it.
    Said {
        /// Who.
        from: u8,
        /// What.
        held: Held,
    },
    /// `next_timeout()` has come.
    Timeout,
}

/// Say this to these nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Output {
    /// A bit for each slot.
    pub to: u64,
    /// The message.
    pub bytes: Vec<u8>,
}

/// The state machine. See the module, and the crate for the driver's contract.
#[derive(Clone, Debug)]
pub struct Keyring {
    peers: u64,
    held: Held,
    said: Vec<Option<Held>>,
    say_at_ns: u64,
    outputs: VecDeque<Output>,
}

impl Held {
    /// Whether it accepts a key.
    pub fn accepts(&self, key: u64) -> bool {
        self.all().any(|held| held == key)
    }

    /// All of them, the one in use first.
    pub fn all(&self) -> impl Iterator<Item = u64> {
        [Some(self.used), self.next, self.former].into_iter().flatten()
    }

    /// What is held after a step; none if there is nothing that it could change.
    pub fn after(&self, step: Step) -> Option<Self> {
        match step {
            Step::Use => self.next.map(|next| Self { used: next, next: None, former: Some(self.used) }),
            Step::Drop => self.former.map(|_| Self { former: None, ..self.clone() }),
            Step::DropNext => self.next.map(|_| Self { next: None, ..self.clone() }),
        }
    }

    /// As a message: the mark, then the key in use, the next, the former; 0 for none.
    pub fn to_bytes(&self) -> Vec<u8> {
        let words = [MAGIC, self.used, self.next.unwrap_or(0), self.former.unwrap_or(0)];
        words.into_iter().flat_map(u64::to_le_bytes).collect()
    }

    /// From a message; none if it is no such one. What a later build says beyond this is passed over.
    pub fn from_bytes(bytes: &[u8]) -> Option<Self> {
        let (words, []) = bytes.as_chunks::<8>() else { return None };
        let [magic, used, next, former, ..] = words else { return None };
        let some = |word: &[u8; 8]| Some(u64::from_le_bytes(*word)).filter(|key| *key != 0);
        let is_ours = u64::from_le_bytes(*magic) == MAGIC;
        Some(Self { used: some(used).filter(|_| is_ours)?, next: some(next), former: some(former) })
    }
}

impl Keyring {
    /// Of a node with these peers, a bit for each slot.
    pub fn new(peers: u64, held: Held) -> Self {
        Self { peers, held, said: vec![None; NODES_MAX], say_at_ns: 0, outputs: VecDeque::new() }
    }

    /// Follows a reload. A new peer is told the keys when it is accepted.
    pub fn set_peers(&mut self, peers: u64) {
        bits(self.peers & !peers).for_each(|slot| self.said[usize::from(slot)] = None);
        self.peers = peers;
    }

    /// Takes one input.
    pub fn handle(&mut self, input: Input, now_ns: u64) {
        match input {
            Input::Held(held) => {
                if self.held != held {
                    self.held = held;
                    self.say(self.peers, now_ns);
                }
            }
            Input::Accepted { slot } => {
                if let Some(said) = self.said.get_mut(usize::from(slot)) {
                    *said = None;
                    self.say(self.peers & 1 << slot, now_ns);
                }
            }
            Input::Said { from, held } => {
                if let Some(said) = self.said.get_mut(usize::from(from)) {
                    *said = Some(held);
                }
            }
            Input::Timeout => {
                if now_ns >= self.say_at_ns {
                    self.say(self.peers, now_ns);
                }
            }
        }
    }

    /// The next output, until there is none.
    pub fn poll_output(&mut self) -> Option<Output> {
        self.outputs.pop_front()
    }

    /// When `Input::Timeout` is wanted.
    pub const fn next_timeout(&self) -> u64 {
        self.say_at_ns
    }

    /// What this node holds.
    pub const fn held(&self) -> &Held {
        &self.held
    }

    /// What a node has said in its present life.
    pub fn said(&self, slot: u8) -> Option<&Held> {
        self.said.get(usize::from(slot))?.as_ref()
    }

    /// The nodes that this one would be parted from if it held these keys, a bit for each slot: those that are not known to
    /// accept what it would use, or to use what it would accept. Nobody is in the way of a further key.
    pub fn in_the_way(&self, after: &Held) -> u64 {
        if after.used == self.held.used && self.held.all().all(|key| after.accepts(key)) {
            return 0;
        }
        let hears = |said: &Held| said.accepts(after.used) && after.accepts(said.used);
        let parted = bits(self.peers).filter(|slot| !self.said(*slot).is_some_and(hears));
        parted.fold(0, |set, slot| set | 1 << slot)
    }

    fn say(&mut self, to: u64, now_ns: u64) {
        if to == self.peers {
            self.say_at_ns = now_ns + KEYS_SAID_NS;
        }
        if to != 0 {
            self.outputs.push_back(Output { to, bytes: self.held.to_bytes() });
        }
    }
}

const _: () = assert!(KEYS_MAX > 3, "a node holds three keys, and one place is free for the next");

#[cfg(test)]
mod tests;
