//! The state that all parts of the machine share, and the messages and actions that follow from it alone.

use std::collections::VecDeque;
use std::sync::Arc;

use ringbeat_common::view::View;

use super::authority::Authority;
use super::book::Book;
use super::catalogue::{Catalogue, Shelf, Version};
use super::memory::ByResource;
use super::own::Own;
use super::protection::ProtectionChanges;
use super::record::{Key, action_of, higher};
use super::wire::{Message, Order, STARVING, Update};
use super::{Config, Output, Timer, Told, short};
use crate::limits::RING_MESSAGE_MAX;
use crate::mutation::Mutation;
use crate::policy::desired::Moment;
use crate::policy::plan::Task;
use crate::protocol::Versions;
use crate::timers::Timers;

/// This node as a member of a view: its own resources, what all have reported, and the cluster configuration.
#[derive(Clone, Debug)]
pub struct Member {
    pub(super) config: Config,
    pub(super) mutation: Mutation,
    /// What the calendar showed, and when.
    pub(super) calendar: (Moment, u64),
    /// The version of messages that the ring speaks.
    pub(super) protocol: u8,
    pub(super) view: View,
    pub(super) quorate: bool,
    /// See [`Input::Survivor`](super::Input::Survivor).
    pub(super) has_survivor: bool,
    pub(super) authority: Authority,
    pub(super) protection: ProtectionChanges,
    /// The configuration is transitional: what comes is heard, and nothing is done.
    pub(super) is_over: bool,
    pub(super) book: Book,
    pub(super) own: Own,
    /// The last desired state that this build can read.
    pub(super) catalogue: Option<Arc<Catalogue>>,
    /// What it can read of a later one.
    pub(super) partial: Option<Arc<Catalogue>>,
    pub(super) timers: Timers<Timer>,
    pub(super) outputs: VecDeque<Output>,
}

impl Member {
    pub(super) fn new(config: Config, mutation: Mutation) -> Self {
        let mut member = Self {
            book: Book::new(config.peers.iter().map(|(slot, peer)| (*slot, peer.votes)).collect(), mutation),
            own: Own::new(config.own, config.actions_max),
            config,
            mutation,
            calendar: (Moment(0), 0),
            protocol: Versions::OWN.newest,
            view: View::NONE,
            quorate: false,
            has_survivor: false,
            authority: Authority::default(),
            protection: ProtectionChanges::default(),
            is_over: true,
            catalogue: None,
            partial: None,
            timers: Timers::new(),
            outputs: VecDeque::new(),
        };
        member.own.crash_loops.is_off = mutation == Mutation::CrashLoopIgnored;
        member.stand_aside();
        member
    }

    pub(super) fn tell_coordinator(&mut self) {
        if self.coordinator() == Some(self.config.own) {
            self.outputs.push_back(Output::Told(Told::Coordinates { view: self.view }));
        }
    }

    /// An order to this node, in its own view.
    pub(super) fn obey(&mut self, mut order: Order) {
        match order.task {
            Task::Release => {
                self.own.traits.is_released = true;
                self.outputs.push_back(Output::Released);
            }
            // A daemon that has just started would fail for lack of devices, and use up the attempts.
            Task::Fence
                if order.target != self.config.own
                    && order.version.view.is_some()
                    && self.known().is_none()
                    && self.authority.stored.is_some() =>
            {
                self.own.postpone(order)
            }
            Task::Fence => {
                self.own.fencing.insert(order.target, self.view);
                let Order { target: slot, is_preferred, reason, .. } = order;
                let starves =
                    slot == self.config.own && self.own.traits.is_armed && self.is_left_to_watchdog(slot);
                self.outputs.push_back(if starves {
                    Output::Starve { reason }
                } else {
                    Output::Fence { slot, is_preferred, reason }
                });
            }
            _ => {
                let after = if self.mutation == Mutation::TurnIgnored {
                    Vec::new()
                } else {
                    std::mem::take(&mut order.after)
                };
                let version = self.version_for(&order);
                let order = Order { after, version, ..order };
                let shelf = Shelf { whole: self.catalogue.as_deref(), partial: self.partial.as_deref() };
                let news = self.own.order(order, self.view, shelf, &mut self.outputs);
                for update in news {
                    self.tell_news(Some(update));
                }
            }
        }
    }

    /// This daemon is a witness, and by the configuration that is still in force it is none.
    pub(super) fn is_new_witness(&self) -> bool {
        self.config.is_witness() && self.config.peers.get(&self.config.own).is_some_and(|own| !own.is_witness)
    }

    /// Such a one tells the others that it can read no state, and has gone: so another one coordinates, and orders nothing there. It runs
    /// nothing, or its daemon would not have started.
    pub(super) fn stand_aside(&mut self) {
        if self.is_new_witness() {
            (self.own.traits.unread, self.own.traits.is_released) =
                (Version { view: View::NONE, index: 1 }, true);
        }
    }

    /// A member can read no state and has gone, as a new witness says of itself: it has no fence device to offer.
    pub(super) fn is_aside(&self, slot: u8) -> bool {
        self.cannot_read(slot)
            && self.book.nodes.get(&slot).is_some_and(|node| node.standing.traits.is_released)
    }

    pub(super) fn obey_held(&mut self) {
        for order in self.own.take_held().into_iter().filter(|_| !self.is_over).collect::<Vec<Order>>() {
            self.obey(order);
        }
    }

    /// The desired state that the coordinator plans by, as far as this node can read it.
    pub(super) fn known(&self) -> Option<Arc<Catalogue>> {
        let is_followed = self.coordinator().is_some_and(|slot| !self.cannot_read(slot));
        let (first, second) =
            if is_followed { (&self.partial, &self.catalogue) } else { (&self.catalogue, &self.partial) };
        first.clone().or_else(|| second.clone())
    }

    /// A member's build cannot read the desired state.
    pub(super) fn cannot_read(&self, slot: u8) -> bool {
        let traits = self.book.nodes.get(&slot).map(|node| &node.standing.traits);
        traits.is_some_and(|traits| traits.unread != Version::default())
    }

    pub(super) fn written_on(&self, slot: u8) -> Option<&ByResource> {
        let memory = &self.catalogue.as_ref()?.desired.notes.memory;
        memory.failures.get(&self.config.peers.get(&slot)?.name)
    }

    pub(super) fn moment(&self, now_ns: u64) -> Moment {
        let (moment, at_ns) = self.calendar;
        Moment(moment.0 + now_ns.saturating_sub(at_ns) / 1_000_000_000)
    }

    /// Who was in the view before and is not in this one, if both have quorum: a part without it has lost itself.
    pub(super) fn count_losses(&mut self, view: View, quorate: bool, now_ns: u64) {
        let cluster = self.catalogue.as_ref().map(|catalogue| &catalogue.desired.cluster);
        if let Some(cluster) = cluster.filter(|it| it.node_failure_threshold != 0 && self.quorate && quorate)
        {
            let lost = self.view.members & !view.members;
            self.book.lose(lost, self.moment(now_ns), cluster.node_failure_timeout_ms);
        }
    }

    /// An attribute of this node.
    pub(super) fn set_attribute(&mut self, name: &str, value: Option<String>) {
        // Agents say the same at every monitor.
        let is_new = self.own.traits.attributes.get(name) != value.as_ref();
        let news = self.own.attribute(name, value);
        if is_new {
            self.submit(&Message::Traits(self.own.traits.clone()));
        }
        self.tell_news(news);
    }

    /// Sends a message to all members. Without a regular configuration it would be lost, and the next report says it
    /// all.
    pub(super) fn submit(&mut self, message: &Message) {
        self.say(message, false);
    }

    /// The same, delivered only once all members have it.
    pub(super) fn submit_safe(&mut self, message: &Message) {
        self.say(message, true);
    }

    pub(super) fn say(&mut self, message: &Message, safe: bool) {
        if !self.is_over {
            let bytes = message.to_bytes(self.protocol, self.view);
            self.outputs.push_back(Output::Submit { bytes, safe });
        }
    }

    /// Sends orders; `safe`: nobody begins before all members have them.
    pub(super) fn order(&mut self, mut orders: Vec<Order>, safe: bool) {
        if !self.is_over {
            let safe = safe && self.mutation != Mutation::OrderedUnsafe;
            let bytes = Message::Orders(orders.clone()).to_bytes(self.protocol, self.view);
            if bytes.len() > RING_MESSAGE_MAX
                && let Some(at) = cut(&orders)
            {
                let rest = orders.split_off(at);
                self.order(orders, safe);
                return self.order(rest, safe);
            }
            self.outputs.push_back(Output::Submit { bytes, safe });
        }
    }

    /// After something has ended, or could not begin: what waited for it begins, and all is told.
    pub(super) fn go_on(&mut self, news: Option<Update>) {
        let shelf = Shelf { whole: self.catalogue.as_deref(), partial: self.partial.as_deref() };
        let more =
            if self.is_over { Vec::new() } else { self.own.go_on(self.view, shelf, &mut self.outputs) };
        // Whoever hears that one thing has ended has to know what is under way instead.
        let news = news.map(|update| {
            let record = self.own.records.get(&update.key).cloned().unwrap_or_default();
            Update { record, ..update }
        });
        let about = news.as_ref().map(|update| update.key.clone());
        self.tell_news(news);
        for update in
            more.into_iter().filter(|update| Some(&update.key) != about.as_ref() || update.ended.is_some())
        {
            self.tell_news(Some(update));
        }
    }

    /// What has come of a fencing, if this node was at it.
    pub(super) fn tell_fenced(&mut self, slot: u8, began: Option<View>, is_dead: bool, reason: String) {
        if is_dead && let Some(began) = began {
            self.own.fencing.insert(slot, began);
        }
        if let Some(began) = self.own.fencing.get(&slot).copied() {
            let message = Message::Fenced { slot, began, is_dead, reason: short(reason) };
            self.submit(&message);
            self.own.fenced.insert(slot, message);
        }
    }

    pub(super) fn tell_terms(&mut self, key: &Key) {
        if let Some(terms) = self.own.terms(key) {
            self.submit(&terms);
        }
    }

    pub(super) fn tell_news(&mut self, news: Option<Update>) {
        if let Some(mut news) = news {
            if matches!(news.ended, Some((_, true))) {
                // Before it is known to run so.
                self.tell_terms(&news.key);
            }
            for order in self.own.coming(&news.key) {
                news.record.in_flight = higher(news.record.in_flight, action_of(order.task));
                news.record.claim(order);
            }
            self.submit(&Message::Update(self.book.calls.count(self.config.own), Box::new(news)));
        }
    }

    /// A member that no device can turn off is fenced by its own watchdog. The others then wait for it as for any lost node.
    pub(super) fn is_left_to_watchdog(&self, slot: u8) -> bool {
        let (Some(known), Some(peer)) = (self.known(), self.config.peers.get(&slot)) else { return false };
        let is_armed = self.book.nodes.get(&slot).is_some_and(|node| node.standing.traits.is_armed);
        is_armed
            && self.protocol >= STARVING
            && self.quorate
            && self.view.has(slot)
            && known.desired.cluster.stonith_watchdog_timeout_ms != 0
            && known.desired.fence_levels(&peer.name).is_empty()
    }
}

/// Where orders can be cut in two messages, near the middle: what waits on its node has to come with what it waits for.
pub(super) fn cut(orders: &[Order]) -> Option<usize> {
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
