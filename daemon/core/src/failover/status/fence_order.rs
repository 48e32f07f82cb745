//! The order in which partitions fence each other, so that one of them survives.
//!
//! Each node has a turn, and a partition without a majority waits for the first turn of its members (`policy::preference`). No two
//! nodes may ever take the same turn, although they cannot ask each other once they are apart.
//!
//! The order follows from the nodes' `Serving` signals, as of the last view that had all of them. A signal is a safe message. So if one
//! node has delivered a change while that view stood, each other node delivers it too, at the latest when the view ends. A node that
//! gets a change only then, or misses a report, cannot tell which order the others have. It takes a late turn of its own, behind all
//! agreed ones. A new daemon does the same, and so does a node that has lost its clients together with its peers.

use ringbeat_policy::signal::{NodeSignal, SignalKind};
use ringbeat_policy::status::Status;

use super::book::Book;
use crate::failover::context::NodeContext;
use crate::mutation::Mutation;

/// The earliest first. Within a rank, the lower id goes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum NodeRank {
    /// It has no signal, as with an older release, which waits for no turn.
    Unannounced,
    Serving,
    Idle,
}

#[derive(Clone, Debug, Default)]
pub(super) struct FenceOrder {
    /// The slots in their order. None if another node may have a different one.
    agreed: Option<Vec<u8>>,
}

impl FenceOrder {
    /// To be called after each input.
    pub(super) fn follow(&mut self, context: &NodeContext, book: &Book) {
        if !context.has_mutual_fencing() {
            self.agreed = None;
            return;
        }
        if context.resource_nodes().any(|(slot, _)| !context.view.has(slot)) {
            let is_deaf = context.has_lost_clients && context.mutation != Mutation::DeafFencesFirst;
            // A sole survivor stays one until its peer has stored its return. It counts as a majority, and waits for no turn.
            if is_deaf || context.has_lost_survivor && context.mutation != Mutation::SurvivorRanked {
                self.agreed = None;
            }
            return;
        }
        let mut order: Vec<u8> = context.resource_nodes().map(|(slot, _)| slot).collect();
        if context.mutation != Mutation::ServingUnranked {
            order.sort_by_key(|slot| rank(book, *slot));
        }
        let is_shared = !context.is_over
            || self.agreed.as_ref() == Some(&order)
            || context.mutation == Mutation::FenceOrderAssumed;
        self.agreed = (book.is_whole() && is_shared).then_some(order);
    }

    /// A node's turn; none if partitions take no turns.
    pub(super) fn turn(&self, context: &NodeContext, slot: u8) -> Option<u32> {
        if !context.has_mutual_fencing() || context.mutation == Mutation::FenceTurnSkipped {
            return None;
        }
        // A majority never waits, so turn 0 is taken, unless no partition can be one.
        let votes: Vec<u32> = context.config.peers.values().map(|peer| peer.votes).collect();
        let first = u32::from(!matches!(votes[..], [one, other] if one == other));
        let slots = || context.resource_nodes().map(|(slot, _)| slot);
        let position = match self.agreed.iter().flatten().position(|other| *other == slot) {
            Some(agreed) => agreed,
            None => slots().count() + slots().position(|other| other == slot)?,
        };
        Some(first + position as u32)
    }

    /// Gives each node of the planner's status its turn.
    pub(super) fn add_turns(&self, context: &NodeContext, status: &mut Status) {
        for (slot, name) in context.resource_nodes() {
            let Some(turn) = self.turn(context, slot) else { return };
            if let Some(node) = status.nodes.iter_mut().find(|node| node.name == name) {
                node.fence_turn = Some(turn);
            }
        }
    }
}

fn rank(book: &Book, slot: u8) -> NodeRank {
    let name = SignalKind::Serving.prefix();
    let value = book.nodes.get(&slot).and_then(|node| node.standing.traits.attributes.get(name));
    match value.and_then(|value| NodeSignal::decode(name, value)) {
        Some(NodeSignal::Serving { is_serving: true }) => NodeRank::Serving,
        Some(_) => NodeRank::Idle,
        None => NodeRank::Unannounced,
    }
}
