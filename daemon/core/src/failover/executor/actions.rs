//! From a dispatched action to its reported result.

use std::collections::BTreeSet;

use ringbeat_common::view::View;
use ringbeat_policy::desired::{Action, Moment};
use ringbeat_policy::plan::Task;

use super::Executor;
use super::interface::ExecutorOutput;
use crate::failover::catalogue::{Catalogue, on_death};
use crate::failover::context::NodeContext;
use crate::failover::message::{
    Ended, Key, Message, Order, Record, Refresh, Update, action_of, higher, short,
};
use crate::mutation::Mutation;

impl Executor {
    /// An order of the coordinator, to whomever.
    pub(super) fn receive(&mut self, order: Order, context: &NodeContext) {
        self.note_promotion(&order, context);
        let is_own: bool = order.slot == self.own.slot;
        let is_arriving: bool = order.task == Task::MigrateTo && order.target == self.own.slot;
        if !is_own && !is_arriving {
            return;
        }
        self.orders_received += 1;
        // Both ends note a migration even if it is too late to begin, for only together can they tell so.
        if let (Task::MigrateTo, Some(key)) = (order.task, &order.key) {
            let record: &mut Record = self.own.records.entry(key.clone()).or_default();
            if is_arriving {
                record.expect();
                self.own.note_sender(key, order.slot);
            } else {
                record.claim(&order);
            }
        }
        // What was done stays true when the view ends, and nobody may say it again.
        let is_news: bool = matches!(order.task, Task::NotifyAfter(_));
        let is_late: bool = context.is_over && !is_news && context.mutation != Mutation::OldOrdersObeyed;
        if is_own && !is_late {
            self.obey(order, context);
        }
    }

    /// An order to this node, in its own view.
    fn obey(&mut self, mut order: Order, context: &NodeContext) {
        let awaits_configuration: bool =
            context.catalogue.is_none() && context.partial.is_none() && context.authority.stored.is_some();
        match order.task {
            Task::Release => {
                self.own.traits.is_released = true;
                self.outputs.push_back(ExecutorOutput::Released);
            }
            // A daemon that has just started would fail for lack of devices, and use up the attempts.
            Task::Fence
                if order.target != self.own.slot && order.version.view.is_some() && awaits_configuration =>
            {
                self.own.postpone(order)
            }
            Task::Fence => {
                let Order { target: slot, is_preferred, stays_off, reason, .. } = order;
                self.fencing.insert(slot, context.view);
                self.outputs.push_back(ExecutorOutput::Fence { slot, is_preferred, stays_off, reason });
            }
            _ => {
                if context.mutation == Mutation::TurnIgnored {
                    order.after.clear();
                }
                order.version = context.version_for(&order);
                let news: Vec<Update> =
                    self.own.order(order, context.view, context.shelf(), &mut self.outputs);
                self.tell_news(news);
            }
        }
    }

    pub(super) fn obey_held(&mut self, context: &NodeContext) {
        let held: Vec<Order> = self.own.take_held();
        if !context.is_over {
            for order in held {
                self.obey(order, context);
            }
        }
    }

    pub(super) fn end_action(
        &mut self,
        id: u64,
        mut ended: Ended,
        reason: String,
        context: &NodeContext,
        known: Option<&Catalogue>,
        now: Moment,
    ) {
        if ended == Ended::Cancelled {
            // It has never passed a packet, and the former holder may be back.
            self.unreported.retain(|start| start.act.id != id);
        }
        if ended == Ended::Unable && context.mutation == Mutation::RefusedStartStopped {
            ended = Ended::Failed;
        }
        self.review_score(id, ended);
        let ended: Ended = self.own.note_failed_role(id, ended, known);
        let news: Option<Update> = match self.own.looked(id, (ended, &reason), known, now, &mut self.outputs)
        {
            Some(update) => Some(update),
            None => self.own.outcome(id, (ended, reason), known, now, &mut self.outputs),
        };
        if let Some(update) = &news {
            self.note_demotion(update, context);
        }
        self.go_on(news, context);
    }

    /// A death, or a service that hangs, counts as if the monitor had found it that says what follows.
    pub(super) fn observe(
        &mut self,
        key: &Key,
        ended: Ended,
        reason: String,
        known: Option<&Catalogue>,
        now: Moment,
    ) {
        let resource = known.and_then(|catalogue| catalogue.resource(&key.resource));
        let monitor = resource
            .filter(|_| matches!(ended, Ended::Stopped | Ended::Failed))
            .and_then(|resource| on_death(resource));
        let interval_ms: u64 = monitor.map_or(0, |monitor| monitor.interval_ms);
        let news: Option<Update> = self.own.seen(key, interval_ms, ended, reason, known, now);
        self.tell_news(news);
    }

    pub(super) fn clean(&mut self, resource: Option<&str>, slot: Option<u8>, context: &NodeContext) {
        if slot.is_none_or(|slot| slot == self.own.slot) {
            let news: Vec<Update> =
                self.own.clean(resource, context.view, context.catalogue.as_deref(), &mut self.outputs);
            // News from before, on their way, would bring them back.
            self.tell_news(news);
        }
    }

    pub(super) fn refresh(&mut self, refresh: &Refresh) {
        let mut news: Vec<Update> = self.own.mark_refreshed(refresh);
        // The cleanup reports the others.
        news.retain(|update| update.record.failures().is_none());
        self.tell_news(news);
    }

    pub(super) fn recall_unnotified(&mut self, actions: Vec<(Key, Action)>) {
        for (key, action) in actions {
            if let Some(record) = self.own.records.get_mut(&key) {
                record.untold = Some(action);
            }
        }
    }

    pub(super) fn await_migration(&mut self, key: Key) {
        let record: &mut Record = self.own.records.entry(key.clone()).or_default();
        record.expect();
        // News from before, on their way, would take it back.
        let news = Update { key, record: record.clone(), ended: None, reason: String::new() };
        self.tell_news(Some(news));
    }

    /// After something has ended, or could not begin: what waited for it begins, and all is told.
    pub(super) fn go_on(&mut self, news: Option<Update>, context: &NodeContext) {
        let more = if context.is_over {
            Vec::new()
        } else {
            self.own.go_on(context.view, context.shelf(), &mut self.outputs)
        };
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
            self.fencing.insert(slot, began);
        }
        if let Some(began) = self.fencing.get(&slot).copied() {
            let message = Message::Fenced { slot, began, is_dead, reason: short(reason) };
            self.submit(message.clone());
            self.fenced.insert(slot, message);
        }
    }

    pub(super) fn tell_terms(&mut self, key: &Key) {
        if let Some(terms) = self.own.terms(key) {
            self.untold_terms.insert(key.clone());
            self.submit(terms);
        }
    }

    /// Sends the terms of all instances; or, beside those that the members may lack anyway, only of these.
    pub(super) fn repeat_terms(&mut self, only: Option<&BTreeSet<Key>>) {
        let mut keys: BTreeSet<Key> = std::mem::take(&mut self.untold_terms);
        match only {
            Some(changed) => keys.extend(changed.iter().cloned()),
            None => keys.extend(self.own.records.keys().cloned()),
        }
        for key in keys {
            self.tell_terms(&key);
        }
    }

    pub(super) fn tell_news(&mut self, updates: impl IntoIterator<Item = Update>) {
        for mut news in updates {
            if matches!(news.ended, Some((_, true))) {
                // Before it is known to run so.
                self.tell_terms(&news.key);
            }
            for order in self.own.coming(&news.key) {
                news.record.in_flight = higher(news.record.in_flight, action_of(order.task));
                news.record.claim(order);
            }
            self.submit(Message::Update(self.orders_received, Box::new(news)));
        }
    }
}
