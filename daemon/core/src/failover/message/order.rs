//! An action that the coordinator dispatches to one node.

use core::net::IpAddr;
use std::collections::BTreeMap;

use bytes::{Bytes, BytesMut};
use ringbeat_policy::plan::{Motive, Task};

use super::codec::Wire;
use super::key::Key;
use super::version::Version;

/// Something that one node is to do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Order {
    /// Who does it.
    pub(crate) slot: u8,
    pub(crate) task: Task,
    /// Nothing for what is done to a whole node.
    pub(crate) key: Option<Key>,
    /// Whom it is done to, or where it goes.
    pub(crate) target: u8,
    /// Orders to the same node that have to succeed first.
    pub(crate) after: Vec<(Key, Task)>,
    /// What its agent is told beside the parameters.
    pub(crate) meta: BTreeMap<String, String>,
    /// Of [`Task::Fence`]: the target is given time to be the one that fences.
    pub(crate) is_preferred: bool,
    /// Of [`Task::Fence`]: the target is not powered on again. Older releases ignore that.
    pub(crate) stays_off: bool,
    /// Of [`Task::Probe`]: its result settles whether a live migration may still arrive.
    pub(crate) is_final_probe: bool,
    /// The desired state that it follows from.
    pub(crate) version: Version,
    /// Of the start of an address: which one, by that desired state.
    pub(crate) address: Option<IpAddr>,
    /// Of a start: by that desired state fencing keeps it single.
    pub(crate) is_unleased: bool,
    pub(crate) reason: String,
    /// None from a ring that speaks a version without it. Only the list in a message carries it.
    pub(crate) motive: Option<Motive>,
}

impl Order {
    /// Whether this is `sent` as the ring has delivered it, which may have dropped the motive.
    pub(crate) fn is_delivery_of(&self, sent: &Self) -> bool {
        // The first test spares the copy for all other orders of a large plan.
        (self.slot, self.task, &self.key) == (sent.slot, sent.task, &sent.key)
            && *self == Self { motive: self.motive.clone(), ..sent.clone() }
    }
}

impl Wire for Order {
    fn put(&self, bytes: &mut BytesMut) {
        self.slot.put(bytes);
        self.task.put(bytes);
        self.key.put(bytes);
        self.target.put(bytes);
        self.after.put(bytes);
        self.meta.put(bytes);
        // No task has both flags, and they share one byte.
        (self.is_preferred || self.is_final_probe).put(bytes);
        self.version.put(bytes);
        self.address.put(bytes);
        // So do these.
        (self.is_unleased || self.stays_off).put(bytes);
        self.reason.put(bytes);
    }

    fn take(bytes: &mut Bytes) -> Option<Self> {
        let mut order = Self {
            slot: Wire::take(bytes)?,
            task: Wire::take(bytes)?,
            key: Wire::take(bytes)?,
            target: Wire::take(bytes)?,
            after: Wire::take(bytes)?,
            meta: Wire::take(bytes)?,
            is_preferred: Wire::take(bytes)?,
            stays_off: false,
            is_final_probe: false,
            version: Wire::take(bytes)?,
            address: Wire::take(bytes)?,
            is_unleased: Wire::take(bytes)?,
            reason: Wire::take(bytes)?,
            motive: None,
        };
        if order.task == Task::Probe {
            order.is_final_probe = std::mem::take(&mut order.is_preferred);
        }
        if order.task == Task::Fence {
            order.stays_off = std::mem::take(&mut order.is_unleased);
        }
        Some(order)
    }
}

impl Wire for Motive {
    fn put(&self, bytes: &mut BytesMut) {
        match self {
            Self::Other => 0_u8.put(bytes),
            Self::Shutdown => 1_u8.put(bytes),
            Self::Standby => 2_u8.put(bytes),
            Self::Stopped => 3_u8.put(bytes),
            Self::Location(name) => (4_u8, name.clone()).put(bytes),
            Self::Check(name) => (5_u8, name.clone()).put(bytes),
        }
    }

    fn take(bytes: &mut Bytes) -> Option<Self> {
        Some(match u8::take(bytes)? {
            0 => Self::Other,
            1 => Self::Shutdown,
            2 => Self::Standby,
            3 => Self::Stopped,
            4 => Self::Location(Wire::take(bytes)?),
            5 => Self::Check(Wire::take(bytes)?),
            _ => return None,
        })
    }
}

/// Where orders can be cut in two messages, near the middle: what waits on its node has to come with what it waits for.
pub(crate) fn cut(orders: &[Order]) -> Option<usize> {
    let is_apart = |at: &usize| {
        let (head, rest) = orders.split_at(*at);
        let leads = |(key, task): &(Key, Task)| {
            head.iter().any(|order| order.key.as_ref() == Some(key) && order.task == *task)
        };
        !rest.iter().any(|order| order.after.iter().any(leads))
    };
    let half = orders.len() / 2;
    (half.max(1)..orders.len()).chain((1..half).rev()).find(is_apart)
}
