//! An action that the coordinator dispatches to one node.

use core::net::IpAddr;
use std::collections::BTreeMap;

use super::codec::wire_struct;
use super::key::Key;
use super::version::Version;
use crate::policy::plan::Task;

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
    /// Of [`Task::Probe`]: its result settles [`Record::may_arrive`].
    pub(crate) is_preferred: bool,
    /// The desired state that it follows from.
    pub(crate) version: Version,
    /// Of the start of an address: which one, by that desired state.
    pub(crate) address: Option<IpAddr>,
    /// Of a start: by that desired state fencing keeps it single.
    pub(crate) is_unleased: bool,
    pub(crate) reason: String,
}

wire_struct!(Order {
    slot,
    task,
    key,
    target,
    after,
    meta,
    is_preferred,
    version,
    address,
    is_unleased,
    reason
});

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
