//! The outputs of the machine, in order. Messages are encoded here.

use std::collections::VecDeque;

use bytes::Bytes;
use ringbeat_cluster::limits::RING_MESSAGE_MAX;

use super::context::NodeContext;
use super::interface::Output;
use super::message::{Message, Order, cut};
use crate::mutation::Mutation;

#[derive(Clone, Debug, Default)]
pub(super) struct OutputQueue(VecDeque<Output>);

impl OutputQueue {
    pub(super) fn push(&mut self, output: Output) {
        self.0.push_back(output);
    }

    pub(super) fn pop(&mut self) -> Option<Output> {
        self.0.pop_front()
    }

    pub(super) fn submit(&mut self, context: &NodeContext, message: Message) {
        self.send(context, message, false);
    }

    /// Sends a message to all members. A `safe` one is delivered only once all members have it.
    pub(super) fn send(&mut self, context: &NodeContext, message: Message, mut safe: bool) {
        // Without a regular configuration it would be lost, and the next report says it all.
        if context.is_over {
            return;
        }
        let bytes: Bytes = message.to_bytes(context.protocol, context.view);
        if let Message::Orders(mut orders) = message {
            safe &= context.mutation != Mutation::OrderedUnsafe;
            if bytes.len() > RING_MESSAGE_MAX
                && let Some(at) = cut(&orders)
            {
                let rest: Vec<Order> = orders.split_off(at);
                self.send(context, Message::Orders(orders), safe);
                return self.send(context, Message::Orders(rest), safe);
            }
        }
        self.push(Output::Submit { bytes, safe });
    }
}
