//! The faults of client networks on all nodes, for `mon` and the events. They do not travel in the ring, because a node that is cut
//! off need not be a member.

use std::collections::{BTreeMap, VecDeque};

use super::super::SECOND;
use super::super::interface::Output;
use super::message::PortState;

/// A node with a fault repeats it at least every second. One that it no longer repeats is dropped after this time.
const KEPT_NS: u64 = 3 * SECOND;

/// A fault of one node on one client network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NetworkFault {
    /// The node.
    pub slot: u8,
    /// Its interface.
    pub interface: String,
    /// What is known.
    pub kind: NetworkFaultKind,
}

/// What is known of a [`NetworkFault`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NetworkFaultKind {
    /// No host answers any more, and no other node is known to be better off.
    Silent,
    /// Hosts that answer another node do not answer this one.
    CutOff,
    /// The same, and the node still holds a floating IP there.
    CutOffHolder,
}

impl NetworkFaultKind {
    const fn is_cut_off(self) -> bool {
        !matches!(self, Self::Silent)
    }
}

#[derive(Debug, Default)]
pub(super) struct KnownFaults(BTreeMap<(u8, String), (NetworkFaultKind, u64)>);

impl KnownFaults {
    pub(super) fn set(
        &mut self,
        slot: u8,
        interface: &str,
        state: PortState,
        now_ns: u64,
        outputs: &mut VecDeque<Output>,
    ) {
        let kind = match state {
            PortState::Unknown => return,
            PortState::Connected if self.0.is_empty() => return,
            PortState::Connected => None,
            PortState::Silent => Some(NetworkFaultKind::Silent),
            PortState::CutOff => Some(NetworkFaultKind::CutOff),
            PortState::CutOffHolder => Some(NetworkFaultKind::CutOffHolder),
        };
        let key = (slot, interface.to_owned());
        let before = match kind {
            Some(kind) => self.0.insert(key, (kind, now_ns + KEPT_NS)),
            None => self.0.remove(&key),
        };
        let was_cut_off = before.is_some_and(|(kind, _)| kind.is_cut_off());
        if !was_cut_off && state.is_cut_off() || was_cut_off && kind.is_none() {
            let is_cut_off = !was_cut_off;
            outputs.push_back(Output::Connectivity { slot, interface: interface.to_owned(), is_cut_off });
        }
    }

    /// `heard` are the nodes whose word still counts.
    pub(super) fn expire(&mut self, heard: u64, now_ns: u64) {
        self.0.retain(|(slot, _), (_, until_ns)| heard >> slot & 1 == 1 && now_ns < *until_ns);
    }

    pub(super) fn all(&self) -> impl Iterator<Item = NetworkFault> {
        self.0.iter().map(|((slot, interface), (kind, _))| NetworkFault {
            slot: *slot,
            interface: interface.clone(),
            kind: *kind,
        })
    }
}
