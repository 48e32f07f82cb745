//! What rings have told, in a form in which promises can be looked for.
//!
//! Every message carries which one it is. A *stay* is a configuration as one node lived it, from the moment in which it was told
//! until the next one.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use ringbeat_common::view::View;

/// Bytes of a message before what it carries.
const HEAD: usize = 10;

/// Which message it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct Body {
    pub(crate) slot: u8,
    /// Of its sender's ring.
    pub(crate) life: u32,
    pub(crate) counter: u32,
    pub(crate) safe: bool,
}

impl Body {
    /// The message with what it carries.
    pub(crate) fn to_bytes(self, rest: &[u8]) -> Bytes {
        let mut bytes = BytesMut::with_capacity(HEAD + rest.len());
        bytes.put_slice(&[self.slot, u8::from(self.safe)]);
        bytes.put_u32_le(self.life);
        bytes.put_u32_le(self.counter);
        bytes.put_slice(rest);
        bytes.freeze()
    }

    /// Which one it is, and what it carries; none if that cannot be.
    pub(crate) fn from_bytes(mut bytes: Bytes) -> Option<(Self, Bytes)> {
        if bytes.len() < HEAD || bytes[1] > 1 {
            return None;
        }
        let (slot, marks) = (bytes.get_u8(), bytes.get_u8());
        let (life, counter) = (bytes.get_u32_le(), bytes.get_u32_le());
        Some((Self { slot, life, counter, safe: marks & 1 != 0 }, bytes))
    }
}

/// What a node's ring has told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Told {
    /// None for one that is damaged.
    Message {
        from: u8,
        body: Option<Body>,
    },
    Transitional(u64),
    Regular(View),
}

/// All that one life of a node's ring has told.
#[derive(Clone, Debug, Default)]
pub(crate) struct Log {
    pub(crate) slot: u8,
    pub(crate) life: u32,
    pub(crate) told: Vec<Told>,
    /// How much had been told when each of its messages was taken.
    pub(crate) submits: Vec<usize>,
    /// The views that were installed under it, whatever became of their rings.
    pub(crate) installed: Vec<View>,
    pub(crate) has_died: bool,
    /// Its state directory was wiped afterwards, so the next daemon is that of a new node.
    pub(crate) was_wiped: bool,
}

impl Log {
    pub(crate) fn new(slot: u8, life: u32) -> Self {
        Self { slot, life, ..Self::default() }
    }

    /// How many of its own messages it has delivered.
    pub(crate) fn own(&self) -> usize {
        let own = |told: &&Told| matches!(told, Told::Message { from, .. } if *from == self.slot);
        self.told.iter().filter(own).count()
    }

    /// How many it has sent.
    pub(crate) const fn sent(&self) -> usize {
        self.submits.len()
    }

    /// How much had been told when this message of it was taken; none if it never was.
    pub(crate) fn submitted(&self, body: &Body) -> Option<usize> {
        self.submits.get(body.counter as usize).copied()
    }
}

/// A configuration as one node lived it.
#[derive(Clone, Debug)]
pub(crate) struct Stay {
    pub(crate) log: usize,
    pub(crate) view: View,
    /// The place of its first entry in the log.
    pub(crate) begin: usize,
    pub(crate) messages: Vec<Body>,
    /// Where each of them stands.
    pub(crate) places: BTreeMap<Body, usize>,
    /// Of them, so many came before the transitional configuration.
    pub(crate) regular: usize,
    /// Who went on together, once that was told.
    pub(crate) together: Option<u64>,
    pub(crate) next: Option<View>,
}

/// All that was told.
pub(crate) struct History<'a> {
    pub(crate) logs: &'a [Log],
    /// Those of one configuration beside one another.
    pub(crate) stays: Vec<Stay>,
}

impl<'a> History<'a> {
    pub(crate) fn new(logs: &'a [Log]) -> Self {
        let mut stays: Vec<Stay> = Vec::new();
        for (index, log) in logs.iter().enumerate() {
            let mut stay: Option<Stay> = None;
            for (place, told) in log.told.iter().enumerate() {
                match told {
                    Told::Regular(view) => {
                        let new = Stay {
                            log: index,
                            view: *view,
                            begin: place + 1,
                            messages: Vec::new(),
                            places: BTreeMap::new(),
                            regular: usize::MAX,
                            together: None,
                            next: None,
                        };
                        if let Some(mut before) = stay.replace(new) {
                            before.next = Some(*view);
                            stays.push(before);
                        }
                    }
                    Told::Transitional(members) => {
                        if let Some(stay) = &mut stay {
                            (stay.together, stay.regular) = (Some(*members), stay.messages.len());
                        }
                    }
                    Told::Message { body, .. } => {
                        if let (Some(stay), Some(body)) = (&mut stay, body) {
                            stay.places.insert(*body, stay.messages.len());
                            stay.messages.push(*body);
                        }
                    }
                }
            }
            stays.extend(stay);
        }
        for stay in &mut stays {
            stay.regular = stay.regular.min(stay.messages.len());
        }
        stays.sort_by_key(|stay| (stay.view.epoch, stay.view.proposer(), stay.log));
        Self { logs, stays }
    }

    /// The stays in each configuration.
    pub(crate) fn configurations(&self) -> impl Iterator<Item = &[Stay]> {
        let id = |stay: &Stay| (stay.view.epoch, stay.view.proposer());
        self.stays.chunk_by(move |one, other| id(one) == id(other))
    }

    /// Each two nodes that went on from one configuration to the next together.
    pub(crate) fn companions(&self) -> impl Iterator<Item = (&Stay, &Stay)> {
        self.configurations().flat_map(|stays| {
            stays.iter().enumerate().flat_map(|(at, one)| {
                let others = stays[at + 1..].iter();
                others
                    .filter(|other| one.next.is_some() && one.next == other.next)
                    .map(move |other| (one, other))
            })
        })
    }

    /// Who it was.
    pub(crate) fn slot(&self, stay: &Stay) -> u8 {
        self.logs[stay.log].slot
    }
}
