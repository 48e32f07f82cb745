//! What people ask for: failures that are to be forgotten, and nodes that are to be fenced. And what agents ask of other nodes.
//!
//! Their messages may be lost with the view in which they were sent. A person's request that has not come back is sent again in the next one.

use std::collections::BTreeMap;

use ringbeat_policy::plan::Task;

use super::context::NodeContext;
use super::message::{CLEANUPS_MAX, Cleanup, Message, Order, Refresh, short};
use super::output_queue::OutputQueue;

/// Whoever fences a node expects it to begin within so long, in ns: later it would come as a surprise.
const FENCE_NS: u64 = 5_000_000_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Wishes {
    /// Clean-ups that wait until all members have reported.
    cleanups: Vec<Cleanup>,
    /// Those that were sent.
    sent: Vec<Cleanup>,
    /// Each with whether it was sent in this view.
    refreshes: Vec<(Refresh, bool)>,
    /// Whose fencing was ordered.
    fencing: BTreeMap<u8, Request>,
    /// Attributes that agents here have set for other nodes, by slot and name, until all have heard it.
    attributes: BTreeMap<(u8, String), Option<String>>,
}

#[derive(Clone, Debug)]
struct Request {
    reason: String,
    since_ns: u64,
    /// The request rests on the node's absence, and ends when the node joins.
    was_absent: bool,
}

impl Wishes {
    pub(super) fn wish_cleanup(&mut self, cleanup: Cleanup) {
        if self.cleanups.len() < CLEANUPS_MAX {
            self.cleanups.push(cleanup);
        }
    }

    pub(super) fn wish_refresh(&mut self, refresh: Refresh) {
        self.refreshed(&refresh);
        self.refreshes.push((refresh, false));
    }

    fn refreshed(&mut self, refresh: &Refresh) {
        self.refreshes.retain(|(it, _)| it != refresh);
    }

    pub(super) const fn has_refresh(&self) -> bool {
        !self.refreshes.is_empty()
    }

    pub(super) fn wish_fencing(
        &mut self,
        context: &NodeContext,
        outputs: &mut OutputQueue,
        slot: u8,
        reason: String,
        now_ns: u64,
    ) {
        let reason = short(reason);
        let request =
            Request { reason: reason.clone(), since_ns: now_ns, was_absent: !context.view.has(slot) };
        self.fencing.insert(slot, request);
        order_fencing(context, outputs, slot, reason);
    }

    /// A view has begun: what did not come back in the one before is lost.
    pub(super) fn wish_again(&mut self, context: &NodeContext, outputs: &mut OutputQueue, now_ns: u64) {
        let sent = std::mem::take(&mut self.sent);
        self.cleanups.extend(sent);
        self.refreshes.iter_mut().for_each(|(_, is_sent)| *is_sent = false);
        let view = context.view;
        self.fencing
            .retain(|slot, it| now_ns < it.since_ns + FENCE_NS && !(it.was_absent && view.has(*slot)));
        for (slot, Request { reason, .. }) in self.fencing.clone() {
            order_fencing(context, outputs, slot, reason);
        }
        // The controller decides whether their agents may still set them.
        self.attributes.clear();
    }

    /// All members have reported.
    pub(super) fn send_cleanups(&mut self, context: &NodeContext, outputs: &mut OutputQueue) {
        for (refresh, is_sent) in &mut self.refreshes {
            if !std::mem::replace(is_sent, true) {
                outputs.submit(context, Message::Refresh(refresh.clone()));
            }
        }
        for (resource, slot) in std::mem::take(&mut self.cleanups) {
            self.sent.push((resource.clone(), slot));
            outputs.submit(context, Message::Cleanup { resource, slot });
        }
    }

    pub(super) fn wish_attribute(
        &mut self,
        context: &NodeContext,
        outputs: &mut OutputQueue,
        slot: u8,
        name: String,
        value: Option<String>,
    ) {
        outputs.submit(context, Message::Attribute { slot, name: name.clone(), value: value.clone() });
        self.attributes.insert((slot, name), value);
    }

    /// Whether a change of a member's attribute has yet to come back.
    pub(super) fn is_sending_attribute(&self, slot: u8, name: &str) -> bool {
        self.attributes.contains_key(&(slot, name.to_owned()))
    }

    /// The ring has delivered a message of this node to all members.
    pub(super) fn acknowledge(&mut self, message: &Message) {
        match message {
            Message::Cleanup { resource, slot } => {
                self.sent.retain(|sent| (&sent.0, &sent.1) != (resource, slot))
            }
            Message::Refresh(refresh) => self.refreshed(refresh),
            Message::Orders(orders) => {
                for order in orders.iter().filter(|order| order.task == Task::Fence) {
                    self.fencing.remove(&order.target);
                }
            }
            Message::Attribute { slot, name, value } => {
                self.attributes.retain(|wish, wanted| (&wish.0, &wish.1) != (slot, name) || wanted != value)
            }
            _ => {}
        }
    }

    /// Nothing is on its way.
    pub(super) fn is_done(&self) -> bool {
        let Self { cleanups, sent, refreshes, fencing, attributes } = self;
        cleanups.is_empty()
            && sent.is_empty()
            && fencing.is_empty()
            && attributes.is_empty()
            && refreshes.is_empty()
    }
}

fn order_fencing(context: &NodeContext, outputs: &mut OutputQueue, slot: u8, reason: String) {
    let order = Order {
        motive: None,
        slot: context.config.own,
        task: Task::Fence,
        key: None,
        target: slot,
        after: Vec::new(),
        meta: BTreeMap::new(),
        is_preferred: false,
        stays_off: false,
        is_final_probe: false,
        version: context.catalogue.as_ref().map(|catalogue| catalogue.version).unwrap_or_default(),
        address: None,
        is_unleased: false,
        reason,
    };
    outputs.send(context, Message::Orders(vec![order]), true);
}
